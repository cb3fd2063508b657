//! A simulation's faults and client operations, generated from a seed or read from a file.
//!
//! ```text
//! 0.500 c3 write 1                    client 3 writes the current key of slot 1
//! 12.340 crash n2 after 3 for 0.800   n2 crashes after 3 more disk operations; see `crashes.rs`
//! 12.900 crash leader writing after 0 for 0.200
//!                                     at its next write: messages are sent, the write is lost
//! 12.950 crash n2 voting after all for 1.000
//!                                     after its next vote, if that is within a second; restarts at once
//! 13.000 cut n1 n2 > rest for 1.000   drops messages from n1 and n2 to the others; `<`: inbound; `<>`: both
//! 13.500 stall n3 for 2.000           its disk completes no writes
//! 14.000 transfer n3                  asks all leaders to transfer leadership to n3
//! 14.500 remove n2                    asks all leaders to remove n2; `add` adds a voter, `learn` a learner
//! 15.000 enroll n4                    adds n4 to the controller, but to no data group
//! ```
//!
//! A fault and its end share a line, so that shrinking removes both.

use std::fmt;

use ordeal_client::wire::NodeId;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg32;

use crate::admin::request_around_elections;
use crate::crashes::{CrashMode, add_disk_faults, fill_disks};
use crate::plan::{OPERATIONS_PER_SECOND, Plan, SECOND_US};
use crate::shards::{ShardCommand, shard_commands};

/// All lines, by ascending time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Script(pub Vec<Line>);

/// A timed action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub at_us: u64,
    pub action: ScriptAction,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScriptAction {
    /// Once it is idle, a client starts an operation on the current key of a slot.
    Call { client: usize, call: CallKind, slot: usize },
    /// A fault and its duration.
    Fault { fault: Fault, lasts_us: u64 },
    /// An admin command that changes shard ownership.
    ShardCommand(ShardCommand),
}

/// The kind of a client operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    Read,
    Write,
    Append,
    Cas,
    Delete,
}

/// The nodes that a fault targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Nodes(Vec<NodeId>),
    /// The current leader of the first data group, in the highest term. Without a leader, the fault is
    /// skipped.
    Leader,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// A process crash or a power failure.
    Crash { target: Target, when: CrashPoint, mode: CrashMode },
    /// A disk write or sync fails, after `after` more operations.
    FailDisk { target: Target, after: u64 },
    /// Another process uses up all free disk space.
    Fill { target: Target },
    /// Acknowledged data is silently corrupted.
    Rot { target: Target },
    /// Processes are paused. On resuming, they receive all buffered inputs at once.
    Pause { target: Target },
    /// Links drop all messages.
    Cut { target: Target, directions: Directions },
    /// Disks complete no writes.
    Stall { target: Target },
    /// All connections of live nodes are reset, which drops the messages in flight.
    Reset { target: Target },
    /// Clocks jump ahead by `ticks`.
    Jump { target: Target, ticks: u64 },
    /// An admin request about the target is sent to all leaders, and repeated until they decide.
    Admin { target: Target, what: AdminRequest },
}

/// An admin request about one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminRequest {
    /// Transfers leadership to the node.
    Transfer,
    /// These three make the node a voter, a learner or a non-member.
    Add,
    Learn,
    Remove,
    /// Makes the node a voter of the controller only.
    Enroll,
}

/// When a node crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashPoint {
    Now,
    /// Right after it submits its next write. Its messages are sent, but the write is not synced.
    Writing,
    /// Right after it grants a vote. It restarts immediately.
    Voting,
}

/// The directions that are cut between the target and the other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directions {
    Out,
    In,
    Both,
}

/// The fault mix of one seed.
struct Weights {
    kinds: Vec<Kind>,
    every_us: u64,
    /// Faults per ten that target the leader.
    leader_of_ten: u32,
}

#[derive(Clone, Copy)]
enum Kind {
    Crash,
    CrashWriting,
    CrashVoting,
    Pause,
    Cut,
    CutOneWay,
    Stall,
    Reset,
    Jump,
    Transfer,
    Members,
}

impl Script {
    /// Generates the script for a plan.
    pub fn new(plan: &Plan) -> Self {
        let mut lines = faults(plan);
        add_disk_faults(plan, &mut lines);
        fill_disks(plan, &mut lines);
        request_around_elections(plan, &mut lines);
        lines.extend(calls(plan));
        lines.extend(shard_commands(plan));
        lines.sort_by_key(|line| line.at_us);
        Script(lines)
    }
}

fn faults(plan: &Plan) -> Vec<Line> {
    let mut rng = Pcg32::new(plan.seed, 11);
    let all = [
        Kind::Crash,
        Kind::CrashWriting,
        Kind::CrashVoting,
        Kind::Pause,
        Kind::Cut,
        Kind::CutOneWay,
        Kind::Stall,
        Kind::Reset,
        Kind::Jump,
        Kind::Transfer,
        Kind::Members,
    ];
    let mut kinds: Vec<Kind> = all.into_iter().filter(|_| rng.random_range(0..3) > 0).collect();
    kinds.retain(|kind| plan.leases == 0 || !matches!(kind, Kind::Jump));
    if kinds.is_empty() {
        return Vec::new();
    }
    let every_us = [150_000, 400_000, 1_000_000, 3_000_000][rng.random_range(0..4)];
    let weights = Weights { kinds, every_us, leader_of_ten: rng.random_range(0..=6) };
    let mut lines = Vec::new();
    let mut at_us = SECOND_US;
    loop {
        at_us += rng.random_range(weights.every_us / 10..=weights.every_us * 19 / 10);
        if at_us >= plan.end_us() {
            return lines;
        }
        let fault = draw(plan, &weights, &mut rng);
        let lasts_us = match fault {
            Fault::Reset { .. } | Fault::Jump { .. } | Fault::Admin { .. } => 0,
            _ => [SECOND_US / 4, SECOND_US, 3 * SECOND_US][rng.random_range(0..3)],
        };
        let lasts_us = rng.random_range(lasts_us / 10..=lasts_us);
        lines.push(Line { at_us, action: ScriptAction::Fault { fault, lasts_us } });
    }
}

fn draw(plan: &Plan, weights: &Weights, rng: &mut Pcg32) -> Fault {
    let mut nodes: Vec<NodeId> = plan.node_ids().collect();
    nodes.shuffle(rng);
    // Usually one node, and sometimes any number up to all.
    let count = if rng.random_range(0..4) > 0 { 1 } else { rng.random_range(1..=nodes.len()) };
    nodes.truncate(count);
    nodes.sort();
    let at_leader = rng.random_range(0..10) < weights.leader_of_ten;
    let target = if at_leader { Target::Leader } else { Target::Nodes(nodes) };
    let after = match rng.random_range(0..4) {
        0 => None,
        1 => Some(rng.random_range(1..=6)),
        _ => Some(0),
    };
    let mode = CrashMode { after, power: None };
    match weights.kinds.choose(rng).expect("there is a kind") {
        Kind::Crash => Fault::Crash { target, when: CrashPoint::Now, mode },
        Kind::CrashWriting => Fault::Crash { target, when: CrashPoint::Writing, mode },
        // Targets all nodes, since any but the leader may vote next.
        Kind::CrashVoting => {
            Fault::Crash { target: Target::Nodes(plan.node_ids().collect()), when: CrashPoint::Voting, mode }
        }
        Kind::Pause => Fault::Pause { target },
        Kind::Cut => Fault::Cut { target, directions: Directions::Both },
        Kind::CutOneWay => Fault::Cut {
            target,
            directions: if rng.random_range(0..2) == 0 { Directions::Out } else { Directions::In },
        },
        Kind::Stall => Fault::Stall { target },
        Kind::Reset => Fault::Reset { target },
        Kind::Jump => Fault::Jump { target, ticks: rng.random_range(1..=30) },
        Kind::Transfer => Fault::Admin { target: one(plan, rng), what: AdminRequest::Transfer },
        Kind::Members => {
            // Additions outweigh removals, so that groups stay near their original size.
            let what = [
                AdminRequest::Remove,
                AdminRequest::Remove,
                AdminRequest::Add,
                AdminRequest::Add,
                AdminRequest::Add,
                AdminRequest::Learn,
            ];
            Fault::Admin { target: one(plan, rng), what: what[rng.random_range(0..what.len())] }
        }
    }
}

fn one(plan: &Plan, rng: &mut Pcg32) -> Target {
    let nodes: Vec<NodeId> = plan.node_ids().collect();
    Target::Nodes(nodes.choose(rng).copied().into_iter().collect())
}

/// Generates the default client workload.
pub fn calls(plan: &Plan) -> Vec<Line> {
    let mut rng = Pcg32::new(plan.seed, 13);
    let clients = usize::try_from(plan.clients).expect("clients are few");
    let slots = usize::try_from(plan.slots).expect("slots are few");
    let mut lines = Vec::new();
    for client in 0..clients {
        // The total number of operations is the same with and without idle periods.
        let mean_us = SECOND_US * plan.clients / OPERATIONS_PER_SECOND * (10 - plan.lull_seconds) / 10;
        let mut at_us = SECOND_US / 2 + rng.random_range(0..=mean_us);
        while at_us < plan.end_us() {
            let call = match rng.random_range(0..100) {
                0..40 => CallKind::Read,
                40..60 => CallKind::Write,
                60..80 => CallKind::Append,
                80..95 => CallKind::Cas,
                _ => CallKind::Delete,
            };
            let action = ScriptAction::Call { client, call, slot: rng.random_range(0..slots) };
            if !plan.is_idle_period(at_us) {
                lines.push(Line { at_us, action });
            }
            at_us += rng.random_range(0..=2 * mean_us);
        }
    }
    lines
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", Seconds(self.at_us))?;
        match &self.action {
            ScriptAction::Call { client, call, slot } => write!(f, "c{client} {} {slot}", call.name()),
            ScriptAction::ShardCommand(command) => write!(f, "{command}"),
            ScriptAction::Fault { fault, lasts_us: 0 } => write!(f, "{fault}"),
            ScriptAction::Fault { fault, lasts_us } => write!(f, "{fault} for {}", Seconds(*lasts_us)),
        }
    }
}

/// Formats microseconds as exact seconds.
struct Seconds(u64);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / SECOND_US, self.0 % SECOND_US)
    }
}

impl CallKind {
    pub const ALL: [CallKind; 5] =
        [CallKind::Read, CallKind::Write, CallKind::Append, CallKind::Cas, CallKind::Delete];

    /// The script keyword.
    pub fn name(self) -> &'static str {
        match self {
            CallKind::Read => "read",
            CallKind::Write => "write",
            CallKind::Append => "append",
            CallKind::Cas => "cas",
            CallKind::Delete => "delete",
        }
    }
}

impl AdminRequest {
    pub const ALL: [AdminRequest; 5] = [
        AdminRequest::Transfer,
        AdminRequest::Add,
        AdminRequest::Learn,
        AdminRequest::Remove,
        AdminRequest::Enroll,
    ];

    pub fn changes_membership(self) -> bool {
        match self {
            AdminRequest::Transfer => false,
            AdminRequest::Add | AdminRequest::Learn | AdminRequest::Remove | AdminRequest::Enroll => true,
        }
    }

    /// The script keyword.
    pub fn name(self) -> &'static str {
        match self {
            AdminRequest::Transfer => "transfer",
            AdminRequest::Add => "add",
            AdminRequest::Learn => "learn",
            AdminRequest::Remove => "remove",
            AdminRequest::Enroll => "enroll",
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Leader => write!(f, "leader"),
            Target::Nodes(nodes) => {
                write!(f, "{}", nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" "))
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Crash { target, when, mode } => {
                let what = if mode.power.is_some() { "power" } else { "crash" };
                let when = match when {
                    CrashPoint::Now => "",
                    CrashPoint::Writing => " writing",
                    CrashPoint::Voting => " voting",
                };
                write!(f, "{what} {target}{when} {mode}")
            }
            Fault::FailDisk { target, after } => write!(f, "fail {target} after {after}"),
            Fault::Fill { target } => write!(f, "fill {target}"),
            Fault::Rot { target } => write!(f, "rot {target}"),
            Fault::Pause { target } => write!(f, "pause {target}"),
            Fault::Cut { target, directions: Directions::Out } => write!(f, "cut {target} > rest"),
            Fault::Cut { target, directions: Directions::In } => write!(f, "cut {target} < rest"),
            Fault::Cut { target, directions: Directions::Both } => write!(f, "cut {target} <> rest"),
            Fault::Stall { target } => write!(f, "stall {target}"),
            Fault::Reset { target } => write!(f, "reset {target}"),
            Fault::Jump { target, ticks } => write!(f, "jump {target} ticks {ticks}"),
            Fault::Admin { target, what } => write!(f, "{} {target}", what.name()),
        }
    }
}

impl Fault {
    pub fn target(&self) -> &Target {
        match self {
            Fault::Crash { target, .. }
            | Fault::FailDisk { target, .. }
            | Fault::Fill { target }
            | Fault::Rot { target }
            | Fault::Pause { target }
            | Fault::Cut { target, .. }
            | Fault::Stall { target }
            | Fault::Reset { target }
            | Fault::Jump { target, .. }
            | Fault::Admin { target, .. } => target,
        }
    }

    pub fn target_mut(&mut self) -> &mut Target {
        match self {
            Fault::Crash { target, .. }
            | Fault::FailDisk { target, .. }
            | Fault::Fill { target }
            | Fault::Rot { target }
            | Fault::Pause { target }
            | Fault::Cut { target, .. }
            | Fault::Stall { target }
            | Fault::Reset { target }
            | Fault::Jump { target, .. }
            | Fault::Admin { target, .. } => target,
        }
    }
}

impl Script {
    /// Adapts the script to a smaller plan, by dropping missing clients and nodes and remapping slots.
    pub fn fit(&self, plan: &Plan) -> Script {
        let mut lines = self.0.clone();
        lines.retain_mut(|line| match &mut line.action {
            ScriptAction::Call { client, slot, .. } => {
                *slot %= usize::try_from(plan.slots).expect("slots are few");
                (*client as u64) < plan.clients
            }
            ScriptAction::ShardCommand(command) => command.fits(plan),
            ScriptAction::Fault { fault, .. } => match fault.target_mut() {
                Target::Leader => true,
                Target::Nodes(nodes) => {
                    nodes.retain(|node| u64::from(node.0) <= plan.nodes);
                    !nodes.is_empty()
                }
            },
        });
        Script(lines)
    }
}
