//! Decides whether a node is started again, given up on, or allowed to exit. It has no clock, threads or files.
//!
//! The supervisor keeps one [`Policy`] for each node. It reports each [`Event`] with the time and an [`Observation`] of
//! the node, and carries out the answer. The rules are those of a service manager:
//!
//! - A node that has crashed, or has exited over a fault that is over, is restarted.
//! - One that hangs at its start, or whose restarts keep crashing early, is *lost*: nothing starts it again, and nothing
//!   more is expected of it, unless the run replaces it.
//! - A node with `retries_start`, such as a worker that exits until its database is up, may exit until a start has
//!   succeeded, but only within the start timeout. An open port or a `ready` probe shows that success. Without those,
//!   the only sign is that it stays up. It has then *settled*.

use std::time::{Duration, Instant};

use ordeal_system::ToleratedExits;

use crate::liveness::{Liveness, Observation};

/// A node is lost when this many restarts in a row have crashed early.
const EARLY_CRASHES_MAX: usize = 2;
/// A crash is early within this time of the start, on top of twice the time of the first start.
const EARLY: Duration = Duration::from_secs(2);
/// How long a node without ports must stay up.
const UPTIME_MIN: Duration = Duration::from_secs(3);
/// The same for one that has ports and opens none of them. Docker too calls a start successful after this time.
const CLOSED_UPTIME_MIN: Duration = Duration::from_secs(10);

/// The supervisor's knowledge of one node.
#[derive(Debug)]
pub(super) struct Policy {
    rules: Rules,
    /// [`Liveness::Lost`] or [`Liveness::Abandoned`], which hide the state of its processes.
    given_up: Option<Liveness>,
    /// Since when none of its starts has succeeded, if such starts are repeated.
    starting_since: Option<Instant>,
    /// Whether its first start may still be repeated, although the cluster is ready.
    is_settling: bool,
}

/// The declarations that apply to a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub(super) exits: ToleratedExits,
    pub(super) has_ports: bool,
    pub(super) start_timeout: Duration,
    /// Whether it must recover even on corrupted files.
    pub(super) repairs_damage: bool,
    pub(super) is_spare: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// Its processes are about to be spawned.
    Spawning,
    /// The supervisor begins to wait for its restart.
    Restarting,
    /// It accepts connections, or has no port at which it could.
    Listening,
    /// All nodes of a starting cluster are ready.
    ClusterReady { has_ready_probe: bool },
    /// The wait for a starting cluster to settle is over.
    Settled,
    /// It has not recovered.
    Failed,
    /// A step of the harness has failed on it.
    Abandoned,
    /// It has rejoined with new files.
    Replaced,
}

/// A change to what counts as a crash of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    /// Its next start may end in an exit.
    AllowExit,
    /// It may exit for some seconds more.
    AllowExitBriefly,
    /// From now on, its exit is a crash.
    ForbidExit,
}

/// What to do about a node that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    Restart,
    GiveUp,
}

/// What to do about a node that has exited while the whole cluster starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BootExit {
    Respawn,
    LeaveOut,
    FailBoot,
}

/// Whether the latest start of a running node has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StartProgress {
    Started,
    Starting,
    /// It has started if it accepts connections.
    AskPorts,
}

impl Policy {
    pub(super) fn new(rules: Rules) -> Policy {
        Policy { rules, given_up: None, starting_since: None, is_settling: false }
    }

    /// Takes note of an event.
    pub(super) fn step(&mut self, event: Event, node: &Observation, now: Instant) -> Option<Command> {
        match event {
            Event::Spawning => return self.spawn(node, now),
            // Waiting for it instead would hold up the restart of its database.
            Event::Restarting if self.is_silent() => return Some(Command::AllowExitBriefly),
            Event::Restarting => {}
            Event::Listening => return self.finish_start(),
            Event::ClusterReady { has_ready_probe: false } if self.rules.exits == ToleratedExits::AtStart => {
                self.is_settling = true;
            }
            Event::ClusterReady { .. } => return self.finish_start(),
            Event::Settled => {
                self.is_settling = false;
                return self.finish_start();
            }
            Event::Failed => self.given_up = self.given_up.or(Some(Liveness::Lost)),
            Event::Abandoned => self.given_up = Some(Liveness::Abandoned),
            Event::Replaced => self.given_up = None,
        }
        None
    }

    /// Returns the state of the node. `start_time` is how long the first start of a node took.
    pub(super) fn liveness(&self, node: &Observation, start_time: Duration) -> Liveness {
        match self.given_up {
            Some(liveness) => liveness,
            None if node.liveness == Liveness::Crashed && is_crash_loop(node, start_time) => {
                Liveness::CrashLoop
            }
            None => node.liveness,
        }
    }

    /// Decides whether the node needs a start. With `is_healed` no fault is active, so none will start it.
    pub(super) fn repair(&self, node: &Observation, start_time: Duration, is_healed: bool) -> Option<Repair> {
        // Its files are about to be replaced, and a start on them could only fail again.
        if node.is_discarded {
            return None;
        }
        match self.liveness(node, start_time) {
            Liveness::Crashed | Liveness::Exited => Some(Repair::Restart),
            Liveness::Stopped | Liveness::Faulted if is_healed && self.is_expected(node) => {
                Some(Repair::Restart)
            }
            Liveness::Hung | Liveness::CrashLoop => Some(Repair::GiveUp),
            Liveness::Stopped
            | Liveness::Faulted
            | Liveness::Running
            | Liveness::Lost
            | Liveness::Abandoned => None,
        }
    }

    /// Decides about an exit while the cluster starts. A node that `has_finished` has exited with 0.
    pub(super) fn boot_exit(
        &self,
        node: &Observation,
        has_finished: bool,
        may_start_partly: bool,
    ) -> BootExit {
        if node.liveness.is_excused_exit() && (self.rules.exits == ToleratedExits::Always || !has_finished) {
            BootExit::Respawn
        } else if node.liveness == Liveness::Crashed && may_start_partly {
            BootExit::LeaveOut
        } else {
            BootExit::FailBoot
        }
    }

    /// Returns whether a restart that has ended in an exit is repeated.
    pub(super) fn repeats_restart(&self, node: &Observation) -> bool {
        node.liveness == Liveness::Exited && self.rules.exits != ToleratedExits::Never
    }

    pub(super) fn start_progress(&self, node: &Observation) -> StartProgress {
        if !self.is_silent() {
            StartProgress::AskPorts
        } else if self.is_settling {
            // The wait for the cluster to settle looks after the first start.
            StartProgress::Started
        } else if self.starting_since.is_some() && !self.has_stayed_up(node) {
            StartProgress::Starting
        } else {
            StartProgress::AskPorts
        }
    }

    /// Returns whether the node has run for long enough to settle without an open port, and for clearly longer than its
    /// last start, if that failed.
    pub(super) fn has_stayed_up(&self, node: &Observation) -> bool {
        let least = if self.rules.has_ports { CLOSED_UPTIME_MIN } else { UPTIME_MIN };
        let needed = least.max((2 * node.exited_after).min(node.exited_after + least));
        node.uptime.is_some_and(|uptime| uptime >= needed)
    }

    /// Returns whether the node may retry its start, and has no port that would show its success.
    pub(super) fn is_silent(&self) -> bool {
        self.rules.exits == ToleratedExits::AtStart && !self.rules.has_ports
    }

    pub(super) fn is_settling(&self) -> bool {
        self.is_settling
    }

    /// Returns whether the node is lost or abandoned.
    pub(super) fn is_given_up(&self) -> bool {
        self.given_up.is_some()
    }

    /// Returns whether the node must work while no fault is active.
    pub(super) fn is_expected(&self, node: &Observation) -> bool {
        let is_beyond_repair = node.is_corrupted && !self.rules.repairs_damage;
        !(self.rules.is_spare || self.is_given_up() || node.is_discarded || is_beyond_repair)
    }

    /// Returns whether the node is to blame for an error in work that began at `since`. An abandoned one is not.
    pub(super) fn is_to_blame(&self, node: &Observation, since: Instant) -> bool {
        self.given_up == Some(Liveness::Lost) || node.last_crash.is_some_and(|at| at >= since)
    }

    fn spawn(&mut self, node: &Observation, now: Instant) -> Option<Command> {
        if self.is_silent() {
            // Otherwise a crash that recurs would pass for a slow start.
            if !node.crashed_after.is_empty() {
                return None;
            }
            // Nobody may have seen that the last start stayed up until a fault ended it.
            if !node.liveness.is_excused_exit() {
                self.starting_since = None;
            }
        }
        if self.rules.exits == ToleratedExits::Never {
            return None;
        }
        // A node that can never start must become a crash in the end.
        let since = *self.starting_since.get_or_insert(now);
        (now.saturating_duration_since(since) < self.rules.start_timeout).then_some(Command::AllowExit)
    }

    fn finish_start(&mut self) -> Option<Command> {
        self.starting_since = None;
        (self.rules.exits != ToleratedExits::Always).then_some(Command::ForbidExit)
    }
}

/// The first crash of a series ended a start that had worked, and so does not count.
fn is_crash_loop(node: &Observation, start_time: Duration) -> bool {
    let restarts = node.crashed_after.iter().skip(1).rev();
    restarts.take_while(|&&uptime| uptime < EARLY + 2 * start_time).count() >= EARLY_CRASHES_MAX
}

#[cfg(test)]
mod tests;
