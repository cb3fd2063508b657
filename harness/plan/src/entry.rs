//! One line of a schedule: a fault or an episode, with its time.
//!
//! ```text
//! 1.5 on answer 987: kill leader for 2s     TIME [TRIGGER:] FAULT [for TIME]
//! episode figure-8 seed 7
//! ```
//!
//! Without a time, an episode follows the previous one if the run has time left. A stored schedule gives each episode the
//! start and duration that it had; such an episode always runs, and not before that start.

use std::fmt;

use ordeal_system::faults::Driver;

use super::text::digits;
use super::{
    AdminChange, EventTrigger, Fault, FaultKind, KindSet, Sequence, SyntaxError, Trigger, Victims, Words,
};

/// The episode that needs the simulated disk although it injects only kills.
pub const KILL_POINT: &str = "kill-point";
/// The duration of a fault that follows an event, unless its line has one.
const DEFAULT_FOR_MS: u64 = 1_000;
/// The latest start and the longest duration. It is far beyond any run, and keeps sums of times from overflowing.
const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

/// An entry of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The start, in milliseconds since the workload began.
    pub at_ms: u64,
    pub for_ms: u64,
    /// The condition that it waits for after its start.
    pub trigger: Option<Trigger>,
    pub item: Item,
}

/// The thing that an entry does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    Fault(Fault),
    Episode(PlannedEpisode),
}

/// One turn of an episode of the aimed nemesis, which owns their catalogue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedEpisode {
    pub name: String,
    pub sequence: Sequence,
    pub seed: u64,
}

/// Returns whether a plan has episodes rather than timed faults.
pub fn has_episodes(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| entry.episode().is_some())
}

/// Returns the number of faults in a plan, as shrinking counts them. See [`Entry::fault_count`].
pub fn fault_count(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::fault_count).sum()
}

/// Returns the kinds of the faults that a plan spells out.
pub fn kinds_of(entries: &[Entry]) -> KindSet {
    entries.iter().flat_map(Entry::faults).map(|fault| fault.kind).collect()
}

/// Returns the families of a plan's timed faults, sorted.
pub fn timed_families(entries: &[Entry]) -> Vec<FaultKind> {
    entries.iter().filter_map(Entry::fault).map(|fault| fault.kind).collect::<KindSet>().families()
}

impl Entry {
    /// The duration of a fault whose line has none. A run replaces it by the rest of its time.
    pub const UNTIL_END: u64 = YEAR_MS + 1;

    pub fn timed(at_ms: u64, for_ms: u64, fault: Fault) -> Entry {
        Entry { at_ms, for_ms, trigger: None, item: Item::Fault(fault) }
    }

    pub fn untimed(item: Item) -> Entry {
        Entry { at_ms: 0, for_ms: 0, trigger: None, item }
    }

    /// Parses a whole line.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Entry, SyntaxError> {
        if words.peek() == Some("episode") {
            let item = Item::read(words)?;
            words.end()?;
            return Ok(Entry::untimed(item));
        }
        // A line that waits for an event may leave out both of its times.
        let begins_with_event = EventTrigger::read(&mut words.clone())?.is_some();
        let at_ms = if begins_with_event { 0 } else { read_time(words)? };
        let trigger = Trigger::read(words)?;
        let item = read_triggered(words, trigger.as_ref())?;
        let for_ms = if words.peek().is_none() {
            default_duration_ms(&item, words.has_event)
        } else {
            words.must("for")?;
            read_time(words)?
        };
        words.end()?;
        Ok(Entry { at_ms, for_ms, trigger, item })
    }

    pub fn fault(&self) -> Option<&Fault> {
        match &self.item {
            Item::Fault(fault) => Some(fault),
            Item::Episode(_) => None,
        }
    }

    pub fn fault_mut(&mut self) -> Option<&mut Fault> {
        match &mut self.item {
            Item::Fault(fault) => Some(fault),
            Item::Episode(_) => None,
        }
    }

    pub fn episode(&self) -> Option<&PlannedEpisode> {
        match &self.item {
            Item::Fault(_) => None,
            Item::Episode(episode) => Some(episode),
        }
    }

    /// Returns its fault, or those of its episode's steps.
    pub fn faults(&self) -> Vec<&Fault> {
        match &self.item {
            Item::Fault(fault) => vec![fault],
            Item::Episode(episode) => episode.sequence.faults().collect(),
        }
    }

    /// Returns its event trigger, or those of its episode's steps.
    pub fn event_triggers(&self) -> Vec<&EventTrigger> {
        match (&self.item, &self.trigger) {
            (Item::Episode(episode), _) => episode.sequence.strikes().map(|step| &step.trigger).collect(),
            (Item::Fault(_), Some(Trigger::Event(trigger))) => vec![trigger],
            (Item::Fault(_), _) => Vec::new(),
        }
    }

    pub fn is_untimed_episode(&self) -> bool {
        self.episode().is_some() && self.until_ms() == 0 && self.trigger.is_none()
    }

    /// Returns whether it waits for file-system calls, which only the simulated disk shows.
    pub(crate) fn watches_disks(&self) -> bool {
        matches!(self.trigger, Some(Trigger::BeforeSync { .. }))
            || self.event_triggers().into_iter().any(EventTrigger::is_of_disks)
            || self.episode().is_some_and(|episode| episode.name == KILL_POINT)
    }

    /// Returns whether its trigger needs messages to be counted.
    pub fn counts_messages(&self) -> bool {
        matches!(self.trigger, Some(Trigger::Messages { .. }))
    }

    pub fn until_ms(&self) -> u64 {
        self.at_ms + self.for_ms
    }

    /// Returns the entry at another time. A trigger that counts operations holds only for the original time.
    pub fn moved_to(&self, at_ms: u64) -> Entry {
        let mut moved = Entry { at_ms, ..self.clone() };
        if let Some(Trigger::Answered(_)) = moved.trigger {
            moved.trigger = None;
        }
        moved
    }

    /// Returns the entry that repeats this one at the same point of the workload: after `answered` operations.
    pub fn as_executed(&self, at_ms: u64, answered: u64) -> Entry {
        let for_ms = match self.trigger {
            // A late fault ended on time, so it was shorter. A duration that was not zero stays so.
            None => self.until_ms().saturating_sub(at_ms).clamp(self.for_ms.min(1), self.for_ms),
            // A triggered fault kept its full duration.
            Some(Trigger::Answered(_)) => self.for_ms,
            // Any other trigger finds the point again.
            Some(_) => return self.clone(),
        };
        Entry { at_ms, for_ms, trigger: Some(Trigger::Answered(answered)), item: self.item.clone() }
    }

    /// Returns the number of faults that it stands for: the steps of a walk that are faults, and otherwise one.
    pub fn fault_count(&self) -> usize {
        match self.episode() {
            Some(episode) if !episode.sequence.walk.is_empty() => {
                episode.sequence.walk.iter().filter(|step| step.is_fault()).count()
            }
            _ => 1,
        }
    }

    /// Returns whether it is an episode whose steps are written out.
    pub fn has_steps(&self) -> bool {
        self.episode()
            .is_some_and(|episode| !episode.sequence.walk.is_empty() || !episode.sequence.steps.is_empty())
    }
}

impl Item {
    /// Parses a fault or an episode, leaving the words after it.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Item, SyntaxError> {
        if !words.take("episode") {
            return Fault::read(words).map(Item::Fault);
        }
        let name = words.next("an episode like figure-8")?.to_owned();
        let sequence = Sequence::read(words)?;
        let seed = if words.take("seed") { words.read("a number like 7")? } else { 0 };
        Ok(Item::Episode(PlannedEpisode { name, sequence, seed }))
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_untimed_episode() {
            return self.item.fmt(f);
        }
        write!(f, "{} ", digits(self.at_ms))?;
        if let Some(trigger) = &self.trigger {
            write!(f, "{trigger} ")?;
        }
        if self.for_ms == Entry::UNTIL_END {
            return self.item.fmt(f);
        }
        write!(f, "{} for {}", self.item, digits(self.for_ms))
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Fault(fault) => fault.fmt(f),
            Item::Episode(PlannedEpisode { name, sequence, seed }) => {
                write!(f, "episode {name}{sequence} seed {seed}")
            }
        }
    }
}

/// Parses the item after a trigger, which may give the word `it` a meaning.
fn read_triggered(words: &mut Words<'_>, trigger: Option<&Trigger>) -> Result<Item, SyntaxError> {
    let start = words.clone();
    let item = Item::read(words)?;
    if let Item::Fault(fault) = &item
        && fault.victims == Some(Victims::IT)
    {
        // This trigger names its node. That of an event is known only when the event comes.
        if let Some(Trigger::BeforeSync { node, .. }) = trigger {
            return Ok(Item::Fault(fault.with_victims(Victims::Nodes(vec![*node]))));
        }
        if fault.kind.driver() == Driver::Admin {
            return Err(start.error("a membership change of a node or a role"));
        }
    }
    Ok(item)
}

/// Returns the duration of a line without `for`.
fn default_duration_ms(item: &Item, follows_event: bool) -> u64 {
    match item {
        Item::Fault(fault) if follows_event && fault.is_instant() => 0,
        _ if follows_event => DEFAULT_FOR_MS,
        Item::Fault(fault) if !fault.parameters().is_some_and(AdminChange::is_instant) => Entry::UNTIL_END,
        Item::Fault(_) | Item::Episode(_) => 0,
    }
}

fn read_time(words: &mut Words<'_>) -> Result<u64, SyntaxError> {
    let start = words.clone();
    let ms = words.seconds()?;
    if ms > YEAR_MS {
        return Err(start.error("a time of at most a year"));
    }
    Ok(ms)
}
