//! The record of a node's starts and exits, and of the faults that allow an exit.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant, SystemTime};

use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;

use super::{Watchers, single};
use crate::NodeState;
use crate::crash::Crash;
use crate::liveness::{Liveness, Observation};

/// How long any node may take for an exit that it began just before a fault ended.
const EXIT_LAG_MAX: Duration = Duration::from_secs(2);

pub(super) struct Life {
    pub(super) state: NodeState,
    /// Counts the node's starts.
    pub(super) generation: u64,
    /// Unexpected exits, oldest first.
    pub(super) crashes: Vec<Crash>,
    /// Describes each exit that would have been a crash without a fault, or without the user's acceptance.
    pub(super) excused: Vec<String>,
    /// How long each of the latest starts lasted, as far back as all of them ended in a crash.
    pub(super) crashed_after: Vec<Duration>,
    /// How long the latest start lasted that has ended, if the node exited by itself and that was no crash.
    pub(super) exited_after: Duration,
    /// Whether an external system's files were corrupted. It may then stop or refuse to start at any time.
    pub(super) corrupted: bool,
    /// Whether its files are on a simulated disk, and only the node itself has ever changed them.
    pub(super) has_intact_files: bool,
    /// How long after a fault its exit is still attributed to that fault.
    pub(super) attribution_window: Duration,
    /// An allowance that applies from the next start.
    pub(super) next_allowance: Option<ExitAllowance>,
    pub(super) current: Incarnation,
}

/// State that is reset at each start.
#[derive(Default)]
pub(super) struct Incarnation {
    /// The processes that the harness started, the main one first.
    pub(super) roots: Vec<i32>,
    /// The same until they are reaped, unless a router has them.
    pub(super) children: Vec<Child>,
    /// Present until one of them has exited.
    pub(super) watchers: Option<Watchers>,
    pub(super) halted: Option<single::Halted>,
    /// Those that a fault has killed on their own.
    pub(super) ignored_exits: BTreeSet<i32>,
    /// The processes that were sent SIGKILL.
    pub(super) killed: BTreeSet<i32>,
    /// The signal with which the harness asked the node to exit.
    pub(super) requested_signal: Option<Signal>,
    pub(super) allowances: BTreeSet<ExitAllowance>,
    /// When each earlier allowance was withdrawn.
    pub(super) withdrawn: BTreeMap<ExitAllowance, Instant>,
    pub(super) allowed_until: Option<Instant>,
    /// Whether the node may exit with an error code instead of becoming ready.
    pub(super) may_refuse: bool,
    /// Whether the node exited because of an injected fault.
    pub(super) failed_stop: bool,
    /// The position of its crash among the node's.
    pub(super) crash: Option<usize>,
    /// Whether it was killed because it never became ready.
    pub(super) hung: bool,
    pub(super) started: Option<Instant>,
    /// When it began to listen, on the clock of file times.
    pub(super) serving_since: Option<SystemTime>,
    pub(super) ended: Option<ExitStatus>,
}

/// An injected fault that allows a node to exit. An external system may also abort; other nodes must use
/// an exit code, since an abort means a panic. No fault excuses a [`FatalSignal`](ordeal_system::FatalSignal).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ExitAllowance {
    /// Its disk fails or is full.
    Disk,
    /// It is out of memory or descriptors. This also allows an abort.
    Resources,
    /// A sync or another call has failed. The node may notice that at any time until it restarts.
    FailedSync,
    /// It was removed from the cluster, or runs on outdated files. It is not restarted if it exits.
    Discarded,
    /// No fault: the system relies on a service manager to start it again.
    Restarts,
}

impl Life {
    pub(super) fn begin(&mut self, roots: Vec<i32>, may_refuse: bool) {
        self.state = NodeState::Up { pid: roots[0] };
        self.generation += 1;
        let allowances = BTreeSet::from_iter(self.next_allowance.take());
        let started = Some(Instant::now());
        self.current = Incarnation { roots, may_refuse, allowances, started, ..Incarnation::default() };
    }

    /// Returns the crash of the current start, which is recorded with `cause` if it is new.
    pub(super) fn crash(&mut self, node: NodeId, cause: &str) -> &mut Crash {
        let at = *self.current.crash.get_or_insert_with(|| {
            self.crashes.push(Crash::new(node, cause.to_owned()));
            self.crashes.len() - 1
        });
        &mut self.crashes[at]
    }

    pub(super) fn liveness(&self) -> Liveness {
        let current = &self.current;
        // Nothing ends these two, and so nothing would restart the node.
        let is_lasting =
            |it: &ExitAllowance| matches!(it, ExitAllowance::FailedSync | ExitAllowance::Restarts);
        match self.state {
            NodeState::Up { .. } | NodeState::Paused { .. } => Liveness::Running,
            _ if current.hung => Liveness::Hung,
            NodeState::Crashed { .. } => Liveness::Crashed,
            NodeState::Down if !current.failed_stop => Liveness::Stopped,
            NodeState::Down if current.allowances.iter().all(is_lasting) => Liveness::Exited,
            NodeState::Down => Liveness::Faulted,
        }
    }

    pub(super) fn observe(&self) -> Observation {
        let current = &self.current;
        Observation {
            liveness: self.liveness(),
            uptime: if current.ended.is_none() { current.started.map(|at| at.elapsed()) } else { None },
            exited_after: self.exited_after,
            crashed_after: self.crashed_after.clone(),
            last_crash: self.crashes.iter().map(|crash| crash.at).max(),
            is_discarded: current.allowances.contains(&ExitAllowance::Discarded),
            is_corrupted: self.corrupted,
        }
    }

    pub(super) fn is_exit_allowed(&self) -> bool {
        let Incarnation { may_refuse, allowed_until, .. } = &self.current;
        self.corrupted
            || *may_refuse
            || self.current.allowances_now().next().is_some()
            || allowed_until.is_some_and(|until| Instant::now() < until)
    }

    /// Returns whether only faults that have ended could excuse an exit, and the node has since taken a write, the last of
    /// which was sent at this time.
    pub(super) fn has_outlived_faults(&self, last_write_sent: Option<Instant>) -> bool {
        let Incarnation { may_refuse, allowances, withdrawn, .. } = &self.current;
        let is_allowed_anyway = self.corrupted
            || *may_refuse
            || !allowances.is_empty()
            || withdrawn.contains_key(&ExitAllowance::Restarts);
        !is_allowed_anyway && withdrawn.values().all(|ended| last_write_sent > Some(*ended))
    }
}

impl Incarnation {
    /// Returns whether a disk or resource fault has hit this start.
    pub(super) fn has_met_fault(&self) -> bool {
        let is_fault = |it: &ExitAllowance| !matches!(it, ExitAllowance::Discarded | ExitAllowance::Restarts);
        self.allowances.iter().chain(self.withdrawn.keys()).any(is_fault)
    }

    /// Returns the allowances that cover an exit which ends now.
    pub(super) fn allowances_now(&self) -> impl Iterator<Item = ExitAllowance> {
        let recent = self.withdrawn.iter().filter(|(_, at)| at.elapsed() < EXIT_LAG_MAX);
        self.allowances.iter().chain(recent.map(|(allowance, _)| allowance)).copied()
    }
}
