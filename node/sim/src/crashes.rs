//! Crash modes and disk faults. They use a separate random stream, so that changing them leaves the rest of a
//! seed intact.
//!
//! ```text
//! 12.340 crash n2 after 3 for 0.800             the process dies after 3 more disk operations
//! 12.900 crash leader writing after 0 for 0.200 at its next write: messages are sent, the write is lost
//! 13.000 crash n1 voting after all for 1.000    after it votes: pending writes complete
//! 13.100 power n1 n2 n3 after 2 torn 512 keep 40 again 5 for 0.500
//!                              power fails on all three, and each unsynced 512 bytes survive with a
//!                              probability of 40%; it fails again 5 operations into the restart
//! 14.000 fail n2 after 7       the 8th disk operation from now fails, and the node crashes and restarts
//! 14.500 fill n1 n2 for 3.000  their disks are full
//! 15.000 rot n3                acknowledged data is corrupted, which the next start detects
//! ```

use std::fmt;

use ordeal_client::wire::NodeId;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg32;

use crate::plan::{Plan, SECOND_US};
use crate::script::{CrashPoint, Fault, Line, ScriptAction, Target};

/// How a node crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CrashMode {
    /// The number of disk operations that still complete, or `None` for all pending ones.
    pub after: Option<u64>,
    /// If set, the power fails too, and some unsynced data is lost.
    pub power: Option<PowerLoss>,
}

/// A power failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PowerLoss {
    /// The atomic write unit: 512 or 4096 bytes.
    pub torn_bytes: u64,
    /// The percentage of unsynced units that survive.
    pub keep_percent: u64,
    /// If not 0, the power fails again after this many operations of the next start.
    pub again: u64,
}

impl CrashMode {
    /// The process dies without any further disk operation.
    pub const AT_ONCE: CrashMode = CrashMode { after: Some(0), power: None };
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Power,
    PowerWriting,
    PowerOfAll,
    Fail,
    Rot,
}

/// Adds disk faults. A run with corruption has no membership changes, so that only a minority of the voters
/// can be lost.
pub fn add_disk_faults(plan: &Plan, lines: &mut Vec<Line>) {
    let mut rng = Pcg32::new(plan.seed, 15);
    let all = [Kind::Power, Kind::PowerWriting, Kind::PowerOfAll, Kind::Fail, Kind::Rot];
    let kinds: Vec<Kind> = all.into_iter().filter(|_| rng.random_range(0..2) > 0).collect();
    let every_us = [700_000, 2_000_000, 5_000_000][rng.random_range(0..3)];
    let mut nodes: Vec<NodeId> = plan.node_ids().collect();
    nodes.shuffle(&mut rng);
    let corruptible = nodes[..(plan.voters_min() - 1) / 2].to_vec();
    let kinds: Vec<Kind> =
        kinds.into_iter().filter(|kind| *kind != Kind::Rot || !corruptible.is_empty()).collect();
    if kinds.contains(&Kind::Rot) {
        lines.retain(|line| {
            !matches!(&line.action, ScriptAction::Fault { fault: Fault::Admin { what, .. }, .. }
                if what.changes_membership())
        });
    }
    let mut at_us = SECOND_US;
    while !kinds.is_empty() {
        at_us += rng.random_range(every_us / 10..=every_us * 19 / 10);
        if at_us >= plan.end_us() {
            return;
        }
        let kind = *kinds.choose(&mut rng).expect("there is a kind");
        let fault = draw(kind, &nodes, &corruptible, &mut rng);
        let lasts_us = match fault {
            Fault::FailDisk { .. } | Fault::Rot { .. } => 0,
            _ => rng.random_range(SECOND_US / 50..=SECOND_US),
        };
        lines.push(Line { at_us, action: ScriptAction::Fault { fault, lasts_us } });
    }
}

/// Adds periods in which some or all disks are full.
pub fn fill_disks(plan: &Plan, lines: &mut Vec<Line>) {
    let mut rng = Pcg32::new(plan.seed, 16);
    if rng.random_range(0..3) > 0 {
        return;
    }
    let every_us = [2_000_000, 6_000_000][rng.random_range(0..2)];
    let mut at_us = SECOND_US;
    loop {
        at_us += rng.random_range(every_us / 10..=every_us * 19 / 10);
        if at_us >= plan.end_us() {
            return;
        }
        let mut nodes: Vec<NodeId> = plan.node_ids().collect();
        nodes.shuffle(&mut rng);
        nodes.truncate(rng.random_range(1..=nodes.len()));
        nodes.sort();
        let lasts_us = rng.random_range(SECOND_US / 10..=5 * SECOND_US);
        let action = ScriptAction::Fault { fault: Fault::Fill { target: Target::Nodes(nodes) }, lasts_us };
        lines.push(Line { at_us, action });
    }
}

fn draw(kind: Kind, nodes: &[NodeId], corruptible: &[NodeId], rng: &mut Pcg32) -> Fault {
    let mut some = nodes.to_vec();
    some.shuffle(rng);
    some.truncate(rng.random_range(1..=nodes.len()));
    some.sort();
    let one = |of: &[NodeId], rng: &mut Pcg32| Target::Nodes(of.choose(rng).copied().into_iter().collect());
    let power = PowerLoss {
        torn_bytes: [512, 4096][rng.random_range(0..2)],
        keep_percent: [0, 30, 50, 80, 100][rng.random_range(0..5)],
        again: if rng.random_range(0..3) == 0 { rng.random_range(1..=30) } else { 0 },
    };
    let after = if rng.random_range(0..4) == 0 { None } else { Some(rng.random_range(0..=8)) };
    let mode = CrashMode { after, power: Some(power) };
    match kind {
        Kind::Power => Fault::Crash { target: Target::Nodes(some), when: CrashPoint::Now, mode },
        Kind::PowerWriting => Fault::Crash { target: Target::Nodes(some), when: CrashPoint::Writing, mode },
        Kind::PowerOfAll => {
            let mut all = nodes.to_vec();
            all.sort();
            Fault::Crash { target: Target::Nodes(all), when: CrashPoint::Now, mode }
        }
        Kind::Fail => Fault::FailDisk { target: one(nodes, rng), after: rng.random_range(0..=40) },
        Kind::Rot => Fault::Rot { target: one(corruptible, rng) },
    }
}

impl fmt::Display for CrashMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.after {
            None => write!(f, "after all")?,
            Some(operations) => write!(f, "after {operations}")?,
        }
        let Some(PowerLoss { torn_bytes, keep_percent, again }) = self.power else { return Ok(()) };
        write!(f, " torn {torn_bytes} keep {keep_percent} again {again}")
    }
}

impl CrashMode {
    /// Parses the `Display` form.
    pub fn parse(words: &[&str]) -> Option<CrashMode> {
        let number = |word: &&str| word.parse().ok();
        let after = |word: &&str| if *word == "all" { Some(None) } else { number(word).map(Some) };
        Some(match words {
            ["after", operations] => CrashMode { after: after(operations)?, power: None },
            ["after", operations, "torn", torn, "keep", keep, "again", again] => {
                let power = PowerLoss {
                    torn_bytes: number(torn)?,
                    keep_percent: number(keep)?,
                    again: number(again)?,
                };
                CrashMode { after: after(operations)?, power: Some(power) }
            }
            _ => return None,
        })
    }
}
