//! Faults as text, to be read by people and by [`Fault::read`]: what `--dry-run` prints is a schedule that can be played.
//!
//! ```text
//!  1.043 kill leader n3 for 2.104          at 1.043 s, for 2.104 s: whoever leads then; n3 where nobody does
//!  4.500 partition isolate leader n2 n1 n3 for 1.500     who leads stands in the first place of the shape, the others as named
//!  6.000 cut n1 n2 > rest for 1.000        nothing from n1 and n2 reaches the others; `<`: the other way; `<>`: both
//!  7.000 packets from leader delay=20ms,loss=1% for 1.000      see `packets.rs`
//!  8.000 remove n4 for 3.000               n4 leaves the cluster, and comes back; `add n6`: comes and goes
//!  7.000 clocks n1 jump=-3600000ms for 2.000      also strobe=250ms, leap=900ms, pace=150%; pace=0%: they stand still
//!  7.500 strain n2 cpu=20% for 1.000       a fifth of the processor time; also files=6, memory=64mb: so many more and no others
//!  9.000 move s3 +1 for 2.000              to the next group; also `leave g1`, `transfer n3 n1`, `kill-mover source s3 +1 frozen`
//!  9.500 power n1 n2 n3 for 0.000          their disks lose what was not synced; also `disk n2 full` and `damage n2 rot`, see `disks.rs`
//! ```
//!
//! A kind of fault has two things here: a line of [`fmt::Display`], and one of [`READERS`]. Where either needs more, it stands in the
//! file of that kind. A test reads everything that is ever drawn.

use std::fmt;

use ordeal_client::wire::{GroupId, NodeId, ShardId};

use super::faults::disk;
use super::faults::packets;
use super::faults::partition::Ways;
use super::lexer::{Unread, Words};
use super::victims::Victims;
use super::{Anchor, Asked, Fault, FaultKind, MembersChange, Moment, Part, Plan, PlannedFault, Script};
use crate::lab::Shape;
use crate::lab::clocks::Wrong;
use crate::lab::limits::Strain;

/// Reads what follows the first word of a fault.
type Reader = fn(&mut Words<'_>) -> Result<Fault, Unread>;

/// By their first words.
const READERS: [(&str, Reader); 16] = [
    ("kill", |words| Ok(Fault::Kill { victims: Victims::read(words)? })),
    ("pause", |words| Ok(Fault::Pause { victims: Victims::read(words)? })),
    ("power", disk::read_power),
    ("disk", disk::read_disk),
    ("damage", disk::read_damage),
    ("clocks", |words| {
        let victims = Victims::read(words)?;
        Ok(Fault::Clocks { victims, wrong: words.read(Wrong::EXPECTED)? })
    }),
    ("strain", |words| {
        let victims = Victims::read(words)?;
        Ok(Fault::Resources { victims, strain: words.read(Strain::EXPECTED)? })
    }),
    ("partition", |words| {
        Ok(Fault::Partition { shape: words.one_of(&Shape::ALL)?, around: Victims::read(words)? })
    }),
    ("cut", |words| {
        let (victims, ways) = (Victims::read(words)?, words.one_of(&Ways::ALL)?);
        words.must("rest").map(|()| Fault::Cut { victims, ways })
    }),
    ("packets", packets::read),
    ("add", |words| Ok(Fault::Members { change: MembersChange::Joins(words.read("a node like n6")?) })),
    ("remove", |words| Ok(Fault::Members { change: MembersChange::Leaves(Victims::read(words)?) })),
    ("transfer", |words| {
        let first: NodeId = words.read("a node like n3")?;
        Ok(Fault::Transfer { order: [vec![first], words.all()].concat() })
    }),
    ("move", |words| {
        let (shard, steps) = way(words)?;
        Ok(Fault::MoveShards { shard, steps })
    }),
    ("leave", |words| words.read("a group like g1").map(|GroupId(group)| Fault::JoinLeave { group })),
    ("kill-mover", |words| {
        let part = words.one_of(&[Part::Source, Part::Recipient, Part::Controller])?;
        let (shard, steps) = way(words)?;
        let moment = words.one_of(&[Moment::Opened, Moment::Copied, Moment::Frozen, Moment::Over])?;
        Ok(Fault::KillMover { shard, steps, part, moment })
    }),
];

/// A shard, and how many groups on it goes: `s3 +1`.
fn way(words: &mut Words<'_>) -> Result<(u32, u32), Unread> {
    let ShardId(shard) = words.read("a shard like s3")?;
    let steps = words.peek().and_then(|word| word.strip_prefix('+')).and_then(|steps| steps.parse().ok());
    let steps = steps.filter(|&steps| steps > 0);
    let steps = steps.ok_or_else(|| words.wrong("how many groups on, like +1"))?;
    words.next("it was seen a moment ago").map(|_| (shard, steps))
}

impl Fault {
    /// Reads what is printed; what follows it stays.
    ///
    /// # Errors
    /// [`Unread`], which names the word.
    pub fn read(words: &mut Words<'_>) -> Result<Fault, Unread> {
        let Some((name, read)) = READERS.into_iter().find(|(name, _)| words.peek() == Some(name)) else {
            let names = READERS.map(|(name, _)| name).join(", ");
            return Err(words.wrong(&format!("a fault: one of {names}")));
        };
        words.must(name)?;
        read(words)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill { victims } => write!(f, "kill {victims}"),
            Fault::Pause { victims } => write!(f, "pause {victims}"),
            Fault::Power { victims, loss } => disk::write_power(f, victims, loss),
            Fault::Disk { victims, trouble } => disk::write_disk(f, victims, *trouble),
            Fault::Damage { victims, harm, seed } => write!(f, "damage {victims} {harm} draw {seed}"),
            Fault::Clocks { victims, wrong } => write!(f, "clocks {victims} {wrong}"),
            Fault::Resources { victims, strain } => write!(f, "strain {victims} {strain}"),
            Fault::Partition { shape, around } => write!(f, "partition {shape} {around}"),
            Fault::Cut { victims, ways } => write!(f, "cut {victims} {ways} rest"),
            Fault::Packets { reach, victims, treatment, seed } => {
                write!(f, "packets {reach} {victims} {treatment} seed {seed}")
            }
            Fault::Members { change: MembersChange::Joins(node) } => write!(f, "add {node}"),
            Fault::Members { change: MembersChange::Leaves(who) } => write!(f, "remove {who}"),
            Fault::Transfer { order } => {
                write!(f, "transfer")?;
                order.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Fault::MoveShards { shard, steps } => write!(f, "move s{shard} +{steps}"),
            Fault::JoinLeave { group } => write!(f, "leave g{group}"),
            Fault::KillMover { shard, steps, part, moment } => {
                write!(f, "kill-mover {part} s{shard} +{steps} {moment}")
            }
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Part::Source => "source",
            Part::Recipient => "recipient",
            Part::Controller => "controller",
        })
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Moment::Opened => "opened",
            Moment::Copied => "copied",
            Moment::Frozen => "frozen",
            Moment::Over => "over",
        })
    }
}

impl Moment {
    /// In a sentence.
    #[must_use]
    pub fn told(self) -> &'static str {
        match self {
            Moment::Opened => "as soon as the move is open",
            Moment::Copied => "while it is copied",
            Moment::Frozen => "while it is frozen",
            Moment::Over => "as soon as it is served again",
        }
    }
}

impl PlannedFault {
    /// Reads what is printed.
    ///
    /// # Errors
    /// [`Unread`], which names the word.
    pub fn read(words: &mut Words<'_>) -> Result<PlannedFault, Unread> {
        let (at_ms, anchor, fault) = (words.seconds()?, Anchor::read(words)?, Fault::read(words)?);
        words.must("for")?;
        let for_ms = words.seconds()?;
        words.end().map(|()| PlannedFault { at_ms, for_ms, anchor, fault })
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", digits(self.at_ms))?;
        if let Some(anchor) = &self.anchor {
            write!(f, "{anchor} ")?;
        }
        write!(f, "{} for {}", self.fault, digits(self.for_ms))
    }
}

/// Milliseconds as seconds with three digits: `12.401 s`.
#[must_use]
pub fn seconds(ms: u64) -> String {
    format!("{} s", digits(ms))
}

fn digits(ms: u64) -> String {
    format!("{}.{:03}", ms / 1_000, ms % 1_000)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        if let Some(scenario) = &self.scenario {
            return write!(f, "seed {}: scenario {scenario}, {} nodes", settings.seed, settings.nodes);
        }
        let script = Script { asked: Asked::of(settings), faults: self.faults.clone() };
        write!(f, "{script}")?;
        // Of one group nobody expects that shards move.
        let kinds = FaultKind::ALL.into_iter().filter(|&kind| !kind.is_of_groups() || self.count(kind) > 0);
        let counts: Vec<String> = kinds.map(|kind| kind.counted(self.count(kind))).collect();
        let last_ms = self.faults.iter().map(PlannedFault::until_ms).max().unwrap_or(0);
        write!(f, "# {} faults: {}", self.faults.len(), counts.join(", "))?;
        match self.faults.len() {
            0 => Ok(()),
            _ => write!(f, "; all undone by {}", seconds(last_ms)),
        }
    }
}
