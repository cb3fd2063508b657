//! Converts between the entries of a plan and the released types that JSON and the public API use.
//!
//! The released enums cannot get another variant, so they hold three things as text. No other file knows these encodings.
//!
//! | Typed | Released |
//! | --- | --- |
//! | A fault that no variant can hold | An episode whose name is `#` and the fault's words, which no schedule can name |
//! | An episode's conditions and steps | Words after its name |
//! | An event trigger | A count of messages from `n0` to `n0`, with the trigger's words as the message |

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::faults::{AdminChange, clocks, damage, disk, kill, packets, partition, pause, power, resources};
use super::{
    Entry, EventTrigger, Fault, FaultKind, Item, PLAN_VERSION, Plan, PlannedEpisode, PlannedFault, Sequence,
    Settings, SettingsError, SyntaxError, Trigger, TypedFault, TypedTrigger, Words, timing, validate,
};
use crate::lab::Link;
use crate::lab::clocks::Speed;
use crate::node_id::NodeId;

const FAULT_MARK: char = '#';
const NO_LINK: Link = Link { from: NodeId(0), to: NodeId(0) };

/// Returns the kinds of these faults, sorted and without duplicates.
#[must_use]
pub fn kinds(faults: &[PlannedFault]) -> Vec<FaultKind> {
    BTreeSet::from_iter(faults.iter().map(|planned| planned.fault.kind())).into_iter().collect()
}

/// Checks that the nodes and groups that faults and triggers name exist with these settings.
///
/// # Errors
/// The first node or group that does not exist.
pub fn check_written(faults: &[PlannedFault], settings: &Settings) -> Result<(), SettingsError> {
    check_written_for(faults, settings, &settings.node_ids())
}

/// Like [`check_written`], for a cluster whose nodes need not count from `n1`.
pub fn check_written_for(
    faults: &[PlannedFault],
    settings: &Settings,
    cluster: &[NodeId],
) -> Result<(), SettingsError> {
    validate::check_nodes(&to_entries(faults), settings, cluster)
}

/// Returns whether a schedule has episodes rather than timed faults.
pub fn has_episodes(faults: &[PlannedFault]) -> bool {
    faults.iter().any(|planned| planned.fault.kind() == FaultKind::Episode)
}

/// Returns an episode that keeps its conditions, but chooses its own events and faults.
pub fn without_steps(planned: &PlannedFault) -> PlannedFault {
    let mut entry = Entry::from(planned);
    // A walk is nothing but its steps.
    if let Item::Episode(episode) = &mut entry.item
        && episode.sequence.walk.is_empty()
    {
        episode.sequence =
            Sequence { conditions: episode.sequence.conditions.clone(), ..Sequence::default() };
    }
    entry.into()
}

/// Returns the number of a walk's written steps, and zero for any other entry.
pub fn walk_length(planned: &PlannedFault) -> usize {
    Entry::from(planned).episode().map_or(0, |episode| episode.sequence.walk.len())
}

/// Returns the walks that lack a half, a quarter or an eighth of this one's steps. Any other entry has none.
pub fn shorter_walks(planned: &PlannedFault) -> Vec<PlannedFault> {
    let entry = Entry::from(planned);
    let Some(episode) = entry.episode() else { return Vec::new() };
    let count = episode.sequence.walk.len();
    let mut walks = Vec::new();
    if count < 2 {
        return walks;
    }
    for parts in [2, 4, 8] {
        let size = count.div_ceil(parts);
        for start in (0..count).step_by(size) {
            let mut shorter = episode.clone();
            shorter.sequence.walk.drain(start..count.min(start + size));
            let for_ms = (entry.for_ms * shorter.sequence.walk.len() as u64).div_ceil(count as u64);
            walks.push(Entry { for_ms, item: Item::Episode(shorter), ..entry.clone() }.into());
        }
    }
    walks
}

/// Returns the length of one round of faults that are repeated.
pub fn round_ms(faults: &[PlannedFault]) -> u64 {
    timing::round_ms(&to_entries(faults))
}

/// Returns as many rounds of the faults as fit into `time_ms`, and at least one.
pub fn repeated(faults: &[PlannedFault], time_ms: u64) -> Vec<PlannedFault> {
    to_planned(&timing::repeated(&to_entries(faults), time_ms))
}

/// Converts the faults and the time of a schedule to another speed.
pub fn rescale(faults: &mut Vec<PlannedFault>, time: Option<&mut Duration>, from: Speed, to: Speed) {
    let mut entries = to_entries(faults);
    timing::rescale(&mut entries, time, from, to);
    *faults = to_planned(&entries);
}

pub(crate) fn to_entries(faults: &[PlannedFault]) -> Vec<Entry> {
    faults.iter().map(Entry::from).collect()
}

pub(crate) fn to_planned(entries: &[Entry]) -> Vec<PlannedFault> {
    entries.iter().cloned().map(PlannedFault::from).collect()
}

impl Plan {
    pub(crate) fn of(settings: &Settings, entries: &[Entry]) -> Plan {
        Plan {
            version: PLAN_VERSION,
            scenario: None,
            settings: settings.clone(),
            faults: to_planned(entries),
        }
    }

    pub(crate) fn entries(&self) -> Vec<Entry> {
        to_entries(&self.faults)
    }
}

impl PlannedFault {
    /// Parses a planned fault in its printed form.
    ///
    /// # Errors
    /// The first unexpected word.
    pub fn read(words: &mut Words<'_>) -> Result<PlannedFault, SyntaxError> {
        Entry::read(words).map(PlannedFault::from)
    }
}

impl Fault {
    /// Parses a fault in its printed form, leaving the words after it.
    ///
    /// # Errors
    /// The first unexpected word.
    pub fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
        Item::read(words).map(Fault::from)
    }
}

impl From<&PlannedFault> for Entry {
    fn from(planned: &PlannedFault) -> Entry {
        Entry {
            at_ms: planned.at_ms,
            for_ms: planned.for_ms,
            trigger: planned.anchor.as_ref().map(TypedTrigger::from),
            item: Item::from(&planned.fault),
        }
    }
}

impl From<Entry> for PlannedFault {
    fn from(entry: Entry) -> PlannedFault {
        PlannedFault {
            at_ms: entry.at_ms,
            for_ms: entry.for_ms,
            anchor: entry.trigger.map(Trigger::from),
            fault: entry.item.into(),
        }
    }
}

impl From<&Fault> for Item {
    fn from(fault: &Fault) -> Item {
        Item::Fault(match fault.clone() {
            Fault::Kill { victims } => kill::of(victims),
            Fault::Pause { victims } => pause::of(victims),
            Fault::Power { victims, loss } => power::of(victims, loss),
            Fault::Disk { victims, trouble: disk_fault } => disk::of(victims, disk_fault),
            Fault::Damage { victims, harm: corruption, seed } => damage::of(victims, corruption, seed),
            Fault::Clocks { victims, wrong: clock_fault } => clocks::of(victims, clock_fault),
            Fault::Resources { victims, strain: limit } => resources::of(victims, limit),
            Fault::Partition { shape, around } => partition::in_shape(around, shape),
            Fault::Cut { victims, ways } => partition::between(victims, ways, Vec::new()),
            Fault::Packets { reach, victims, treatment: impairment, seed } => {
                packets::of(victims, reach, impairment, seed)
            }
            change @ Fault::Members { .. } => admin_change(FaultKind::Members, change),
            change @ Fault::Transfer { .. } => admin_change(FaultKind::Transfer, change),
            change @ Fault::MoveShards { .. } => admin_change(FaultKind::MoveShards, change),
            change @ Fault::JoinLeave { .. } => admin_change(FaultKind::JoinLeave, change),
            change @ Fault::KillMover { .. } => admin_change(FaultKind::KillMover, change),
            Fault::Episode { name, seed } => match name.strip_prefix(FAULT_MARK).and_then(decode_fault) {
                Some(encoded) => encoded,
                None => return Item::Episode(decode_episode(&name, seed)),
            },
        })
    }
}

/// For the variants that our own code writes. A fault from a user may be an episode, and becomes an `Item`.
impl From<Fault> for TypedFault {
    fn from(fault: Fault) -> TypedFault {
        match Item::from(&fault) {
            Item::Fault(typed) => typed,
            Item::Episode(_) => unreachable!("`{fault}` is not a single fault"),
        }
    }
}

impl From<Item> for Fault {
    fn from(item: Item) -> Fault {
        match item {
            Item::Fault(fault) => match fault.variant() {
                Some(variant) => variant,
                None => Fault::Episode { name: format!("{FAULT_MARK}{fault}"), seed: 0 },
            },
            Item::Episode(PlannedEpisode { name, sequence, seed }) => {
                Fault::Episode { name: format!("{name}{sequence}"), seed }
            }
        }
    }
}

impl From<&Trigger> for TypedTrigger {
    fn from(trigger: &Trigger) -> TypedTrigger {
        if let Trigger::Passed { message, link: NO_LINK, .. } = trigger
            && let Ok(Some(event)) = EventTrigger::read(&mut Words::of(message))
        {
            return TypedTrigger::Event(event);
        }
        match trigger.clone() {
            Trigger::Answered(count) => TypedTrigger::Answered(count),
            Trigger::Leads { node, group } => TypedTrigger::Leads { node, group },
            Trigger::Passed { count, message, link } => TypedTrigger::Messages { count, message, link },
            Trigger::BeforeSync { count, node } => TypedTrigger::BeforeSync { count, node },
        }
    }
}

impl From<TypedTrigger> for Trigger {
    fn from(trigger: TypedTrigger) -> Trigger {
        match trigger {
            TypedTrigger::Answered(count) => Trigger::Answered(count),
            TypedTrigger::Leads { node, group } => Trigger::Leads { node, group },
            TypedTrigger::Messages { count, message, link } => Trigger::Passed { count, message, link },
            TypedTrigger::BeforeSync { count, node } => Trigger::BeforeSync { count, node },
            TypedTrigger::Event(event) => {
                Trigger::Passed { count: event.count, message: event.to_string(), link: NO_LINK }
            }
        }
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Entry::from(self).fmt(f)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Item::from(self).fmt(f)
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        TypedTrigger::from(self).fmt(f)
    }
}

/// The JSON of a plan's fault. One that no variant can hold has its released kind, its true kind and its words.
pub(super) mod json {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Fault, Item, decode_fault};

    pub(in crate::plan) fn serialize<S: Serializer>(fault: &Fault, serializer: S) -> Result<S::Ok, S::Error> {
        let (Fault::Episode { .. }, Item::Fault(encoded)) = (fault, Item::from(fault)) else {
            return fault.serialize(serializer);
        };
        let json = serde_json::json!({
            "kind": encoded.kind.released,
            "true_kind": encoded.kind.name,
            "victims": encoded.victims,
            "text": encoded.to_string(),
        });
        json.serialize(serializer)
    }

    pub(in crate::plan) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Fault, D::Error> {
        let json = serde_json::Value::deserialize(deserializer)?;
        let Some(text) = json["text"].as_str() else {
            return serde_json::from_value(json).map_err(Error::custom);
        };
        match decode_fault(text) {
            Some(fault) => Ok(Item::Fault(fault).into()),
            None => Err(Error::custom(format!("unknown fault {text:?}"))),
        }
    }
}

fn admin_change(family: FaultKind, mut change: Fault) -> TypedFault {
    let victims = change.victims_mut().cloned();
    TypedFault { kind: family.base(), victims, parameters: Arc::new(AdminChange(change)) }
}

fn decode_fault(text: &str) -> Option<TypedFault> {
    let mut words = Words::of(text);
    // Its victim may be the node of an event.
    words.has_event = true;
    TypedFault::read(&mut words).ok()
}

fn decode_episode(text: &str, seed: u64) -> PlannedEpisode {
    match text.split_once(' ') {
        Some((name, sequence)) => {
            PlannedEpisode { name: name.to_owned(), sequence: Sequence::of(sequence), seed }
        }
        None => PlannedEpisode { name: text.to_owned(), sequence: Sequence::default(), seed },
    }
}
