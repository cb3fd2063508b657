//! Triggers that wait for an event of any system, and the sequences of them that some episodes consist of.
//!
//! ```text
//! after rename "dump*" on leader: kill all
//! on 3 log "Sending snapshot": cut it
//! on receive "2888/bulk end": packets around it reset
//! unsynced rename "db": power it
//! episode compose during transfer on elected: pause it then before sync "wal/*" on follower: power it
//! ```

use std::fmt;
use std::num::NonZeroU64;

use ordeal_client::wire::NodeId;
use ordeal_cluster::observe::{Hit, Kind, Pattern, Seen, is_glob_match};
use ordeal_lab::disk::call::{CallKind, Side};
use ordeal_lab::net::kernel::turns::{BULK, TurnPoint};
use ordeal_output::secrets;

use super::{Conditions, Fault, SyntaxError, Victims, WalkStep, Words};

/// Far more than an episode has time for.
const STEPS_MAX: usize = 16;

/// Waits for the `count`th matching event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventTrigger {
    pub pattern: Pattern,
    pub count: u64,
    pub source: Source,
}

/// The nodes whose events count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Any,
    Nodes(Vec<NodeId>),
    Leader,
    /// A node that has started and does not lead.
    Follower,
    /// A node between its start and being ready, and one that is ready.
    Starting,
    Ready,
}

/// The explicit part of an episode, which follows its name. An episode that has none makes its own choices, and the
/// stored schedule has those that it made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sequence {
    pub conditions: Conditions,
    /// The phase in which it waits for its first event.
    pub during: Option<String>,
    /// The class of files that it corrupts.
    pub file: Option<String>,
    pub steps: Vec<Strike>,
    /// The steps of a walk, which has none of the above.
    pub walk: Vec<WalkStep>,
}

/// A step of a sequence: a fault at an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Strike {
    pub trigger: EventTrigger,
    pub fault: Fault,
}

impl Source {
    const NAMED: [(&str, Source); 4] = [
        ("leader", Source::Leader),
        ("follower", Source::Follower),
        ("starting", Source::Starting),
        ("ready", Source::Ready),
    ];

    fn read(words: &mut Words<'_>) -> Result<Source, SyntaxError> {
        if let Some((_, source)) = Source::NAMED.into_iter().find(|(name, _)| words.take(name)) {
            return Ok(source);
        }
        let nodes = Some(words.nodes()).filter(|nodes| !nodes.is_empty());
        let expected = "a node like n1, or one of leader, follower, starting, ready";
        nodes.map(Source::Nodes).ok_or_else(|| words.error(expected))
    }
}

impl EventTrigger {
    /// Parses an event trigger, unless the words begin with something else.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Option<EventTrigger>, SyntaxError> {
        let mut ahead = words.clone();
        let Some((kind, _)) = read_kind(&mut ahead) else { return Ok(None) };
        let is_numbered_sync = kind == Kind::Call(Side::Before, CallKind::Sync)
            && ahead.peek().is_some_and(|word| word.starts_with(|letter: char| letter.is_ascii_digit()));
        if is_numbered_sync {
            return Ok(None);
        }
        let (mut own, rest) =
            words.split_at_colon().ok_or_else(|| ahead.error("a trigger that ends with a colon"))?;
        let (kind, count) = read_kind(&mut own).ok_or_else(|| words.error("an event"))?;
        let no_point = own.error(r#"a point like "7000/3 end" or "*/bulk middle""#);
        let text = kind.has_text().then(|| own.string()).flatten().unwrap_or_default();
        let text = secrets::restore(&text).into_owned();
        if kind.is_turn() && !can_match_turn(&text) {
            return Err(no_point);
        }
        let source = match own.peek() {
            None => Source::Any,
            Some("on") => {
                own.must("on")?;
                Source::read(&mut own)?
            }
            Some(_) if kind.has_text() && text.is_empty() => {
                return Err(own.error("a pattern in double quotes"));
            }
            Some(_) => return Err(own.error("`on` or a colon")),
        };
        own.end()?;
        *words = rest;
        words.has_event = true;
        words.has_peer = kind.is_turn();
        Ok(Some(EventTrigger { pattern: Pattern { kind, text }, count, source }))
    }

    /// Returns the trigger that would have waited for a hit, on a node of the same role.
    pub fn of_hit(hit: &Hit) -> EventTrigger {
        let source = match hit.leads {
            // Either end of a turn may be the one that is starting, and its number already tells the roles apart.
            _ if hit.pattern.kind.is_turn() => Source::Any,
            _ if hit.is_starting => Source::Starting,
            Some(true) => Source::Leader,
            Some(false) => Source::Follower,
            None => Source::Ready,
        };
        EventTrigger { pattern: hit.pattern.clone(), count: 1, source }
    }

    /// Returns the filter of its trap.
    pub fn filter(&self) -> impl FnMut(&Seen<'_>) -> bool + Send + use<> {
        let EventTrigger { pattern, mut count, source } = self.clone();
        move |seen| {
            let is_source = match &source {
                Source::Any => true,
                Source::Nodes(nodes) => nodes.contains(&seen.node),
                Source::Leader => seen.leads == Some(true),
                Source::Follower => seen.leads != Some(true) && !seen.is_starting,
                Source::Starting => seen.is_starting,
                Source::Ready => !seen.is_starting,
            };
            let is_match =
                is_source && seen.kind == pattern.kind && seen.texts.iter().any(|text| pattern.matches(text));
            count = count.saturating_sub(is_match.into());
            is_match && count == 0
        }
    }

    /// Whether it needs the simulated disk.
    pub fn is_of_disks(&self) -> bool {
        matches!(self.pattern.kind, Kind::Call(..))
    }

    /// Whether it waits for a point in a bulk turn.
    pub fn is_of_bulk(&self) -> bool {
        self.pattern.kind.is_turn() && self.pattern.text.contains(BULK)
    }

    /// Whether it needs a leader probe.
    pub fn is_of_roles(&self) -> bool {
        self.pattern.kind == Kind::Leader || matches!(self.source, Source::Leader | Source::Follower)
    }
}

/// Returns whether a pattern matches any point of a turn, on a suitable port.
fn can_match_turn(text: &str) -> bool {
    let is_port = |port: &str| port.contains('*') || port.parse::<u16>().is_ok();
    let rest = match text.split_once('/') {
        Some((port, rest)) if is_port(port) => rest,
        Some(_) => return false,
        None if text.contains('*') => text.trim_start_matches(|letter: char| letter.is_ascii_digit()),
        None => text,
    };
    text.is_empty() || TurnPoint::names().iter().any(|name| is_glob_match(rest, name))
}

fn read_kind(words: &mut Words<'_>) -> Option<(Kind, u64)> {
    let preposition = words.next("").ok()?;
    let count = words.read::<NonZeroU64>("").map_or(1, NonZeroU64::get);
    let name = words.next("").ok()?.trim_end_matches(':');
    let kind = Kind::all().find(|kind| kind.preposition() == preposition && kind.to_string() == name)?;
    Some((kind, count))
}

/// Lists the events that can follow `before`, `after` or `on`, for an error message.
pub(super) fn names_after(preposition: &str) -> String {
    let kinds = Kind::all().filter(|kind| kind.preposition() == preposition);
    Vec::from_iter(kinds.map(|kind| kind.to_string())).join(", ")
}

impl fmt::Display for EventTrigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pattern = self.pattern.clone();
        if matches!(pattern.kind, Kind::Log | Kind::Call(..)) {
            pattern.text = secrets::mask_setting(&pattern.text);
        }
        let pattern = pattern.to_string();
        match self.count {
            1 => f.write_str(&pattern)?,
            count => f.write_str(&pattern.replacen(' ', &format!(" {count} "), 1))?,
        }
        if let Source::Nodes(nodes) = &self.source {
            write!(f, " on {}", Victims::Nodes(nodes.clone()))?;
        }
        for (name, source) in Source::NAMED {
            if source == self.source {
                write!(f, " on {name}")?;
            }
        }
        f.write_str(":")
    }
}

impl Sequence {
    /// Returns its faults at events, including those of a walk.
    pub fn strikes(&self) -> impl Iterator<Item = &Strike> {
        self.steps.iter().chain(self.walk.iter().filter_map(|step| step.strike.as_ref()))
    }

    /// Returns every fault that it spells out.
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        let degradations = self.walk.iter().filter_map(|step| step.degradation.as_ref());
        self.strikes().map(|strike| &strike.fault).chain(degradations)
    }

    pub(super) fn read(words: &mut Words<'_>) -> Result<Sequence, SyntaxError> {
        let mut sequence = Sequence::default();
        if words.take("with") {
            sequence.conditions = words.read(Conditions::SYNTAX)?;
        }
        if words.take("steps") {
            sequence.walk = WalkStep::read_all(words)?;
            return Ok(sequence);
        }
        if words.take("during") {
            sequence.during = Some(words.next("a phase like restart")?.to_owned());
        }
        if words.take("file") {
            let Some(class) = words.string() else { return Err(words.error("a class in double quotes")) };
            sequence.file = Some(class);
        }
        let mut is_required = matches!(words.peek(), Some("before" | "after" | "on" | "unsynced"));
        while is_required {
            if sequence.steps.len() == STEPS_MAX {
                return Err(words.error(&format!("at most {STEPS_MAX} steps")));
            }
            let trigger =
                EventTrigger::read(words)?.ok_or_else(|| words.error("a trigger like `on elected:`"))?;
            sequence.steps.push(Strike { trigger, fault: Fault::read(words)? });
            is_required = words.take("then");
        }
        Ok(sequence)
    }
}

/// Each part has a leading space.
impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.conditions != Conditions::default() {
            write!(f, " with {}", self.conditions)?;
        }
        if let Some(phase) = &self.during {
            write!(f, " during {phase}")?;
        }
        if let Some(class) = &self.file {
            write!(f, " file {}", serde_json::Value::from(class.as_str()))?;
        }
        for (position, step) in self.walk.iter().enumerate() {
            write!(f, " {} {step}", if position == 0 { "steps" } else { "then" })?;
        }
        for (position, Strike { trigger, fault }) in self.steps.iter().enumerate() {
            write!(f, "{} {trigger} {fault}", if position == 0 { "" } else { " then" })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Entry, Schedule};

    #[test]
    fn schedules_with_events_are_completed_and_survive_printing_and_json() {
        for (written, printed) in [
            (
                r#"after rename "dump*" on leader: kill all"#,
                r#"0.000 after rename "dump*" on leader: kill all for 1.000"#,
            ),
            (
                r#"on log "Sending #: \"x\"" : cut # why"#,
                r#"0.000 on log "Sending #: \"x\"": cut it <> rest for 1.000"#,
            ),
            (
                "2 before 3 sync on n2: disk it fails 1",
                "2.000 before 3 sync on n2: disk it fails 1 for 0.000",
            ),
            (
                r#"on receive "*/bulk end" on n2: kill peer"#,
                r#"0.000 on receive "*/bulk end" on n2: kill peer for 1.000"#,
            ),
            (r#"1 unsynced rename "db": power"#, r#"1.000 unsynced rename "db": power it for 0.000"#),
            ("1 kill first-leader for 2", "1.000 kill first-leader for 2.000"),
            (
                r#"episode interrupt during election on send "7/3 *": cut peer"#,
                r#"episode interrupt during election on send "7/3 *": cut peer <> rest seed 0"#,
            ),
            ("1 on start: power for 2", "1.000 on start: power it for 2.000"),
            ("1 before sync 3 of n1: kill n1 for 2", "1.000 before sync 3 of n1: kill n1 for 2.000"),
            (
                r#"episode compose during transfer on elected: cut then after write "a b": packets to it hold seed 1 seed 7"#,
                r#"episode compose during transfer on elected: cut it <> rest then after write "a b": packets to it hold seed 1 seed 7"#,
            ),
            (
                "episode interrupt with after=3ms,heal=gradual,syncs=0/12,waits=25%,load=reads,clock=stopped during election",
                "episode interrupt with load=reads,waits=25%,syncs=0/12,clock=stopped,heal=gradual,after=3ms during election seed 0",
            ),
            (r#"episode corrupt-replica file "wal/#""#, r#"episode corrupt-replica file "wal/#" seed 0"#),
        ] {
            let schedule: Schedule = written.parse().unwrap_or_else(|error| panic!("{written}: {error}"));
            assert_eq!(schedule.to_string().trim_end(), printed);
            assert_eq!(printed.parse(), Ok(schedule.clone()));
            let json = serde_json::to_string(&schedule.entries).unwrap();
            assert_eq!(serde_json::from_str::<Vec<Entry>>(&json).unwrap(), schedule.entries);
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (written, expected) in [
            ("after rename dump: kill", "a pattern in double quotes"),
            ("after rename \"dump: kill", "a pattern in double quotes"),
            ("after rename \"dump\" kill", "ends with a colon"),
            ("1 after renaming \"dump\": kill", "create, mkdir"),
            ("1 on logs \"x\": kill", "log, connect"),
            ("on ack \"x\": kill", "`on` or a colon"),
            ("on start on n1 leader: kill", "the end of the line"),
            ("on start: kill peer", "`peer`"),
            ("on send \"7/11 end\": kill", "a point like"),
            ("on send \"7/3\": kill", "a point like"),
            ("on receive \"peer/bulk end\": kill", "a point like"),
            ("1 unsynced write \"wal\": power", "create, remove, rename"),
            ("on start: kill ledaer", "`ledaer`"),
            ("on start: remove it", "a node or a role"),
            ("1 kill it for 1", "a node like n3"),
            ("episode figure-8 with load=some", "conditions like"),
            ("episode figure-8 with waits=99999%", "conditions like"),
            ("episode compose on ack: kill then", "a trigger like"),
            ("episode compose on ack: episode compose", "a fault"),
        ] {
            let error = written.parse::<Schedule>().expect_err(written).to_string();
            assert!(error.contains(expected), "{written}: {error}");
        }
    }
}
