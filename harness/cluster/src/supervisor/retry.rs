//! Decides when a node with `retries_start` has started, after which its exit is a crash.
//!
//! A typical one is a worker that exits until its database is up. An open port or a `ready` probe shows that it has come
//! through. Without those, the only sign is that it stays up. It has then *settled*.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_system::ExternalSystem;

use crate::process::{ExitAllowance, Process};

/// How long a node without ports must stay up.
const UPTIME_MIN: Duration = Duration::from_secs(3);
/// The same for one that has ports and opens none of them. Docker too calls a start successful after this time.
const CLOSED_UPTIME_MIN: Duration = Duration::from_secs(10);

/// Whether the start of one node may still be repeated.
#[derive(Default)]
pub(super) struct Retry(Mutex<State>);

#[derive(Default, Clone, Copy)]
struct State {
    /// Since when none of its starts has succeeded, if such starts are repeated.
    starting_since: Option<Instant>,
    /// Whether its first start may still be repeated, although the cluster is ready.
    is_settling: bool,
}

impl Retry {
    /// Lets the next start of a node end in an exit, if the node may retry and has not done so for too long.
    pub(super) fn allow(&self, system: &ExternalSystem, process: &Process) {
        let node = process.node();
        let mut state = self.0.locked();
        let since = &mut state.starting_since;
        if is_silent(system, node) {
            // Otherwise a crash that recurs would pass for a slow start.
            if !process.crashed_after().is_empty() {
                return;
            }
            // Nobody may have seen that the last start stayed up until a fault ended it.
            if !process.has_failed_stop() {
                *since = None;
            }
        }
        // A node that can never start must become a crash in the end.
        if system.tolerated_exits(node).0
            && since.get_or_insert_with(Instant::now).elapsed() < system.start_timeout()
        {
            process.allow_exit_after_next_start(ExitAllowance::Restarts);
        }
    }

    /// Notes that a starting cluster is ready. A node that has no probe to show it must still settle.
    pub(super) fn note_ready(&self, system: &ExternalSystem, process: &Process) {
        let node = process.node();
        if system.exits_only_at_start(node) && !system.has_ready_probe(node) {
            self.0.locked().is_settling = true;
        } else {
            self.note_started(system, process);
        }
    }

    pub(super) fn is_settling(&self) -> bool {
        self.0.locked().is_settling
    }

    pub(super) fn note_settled(&self, system: &ExternalSystem, process: &Process) {
        self.0.locked().is_settling = false;
        self.note_started(system, process);
    }

    /// Notes that a start has succeeded, after which an exit is a crash unless the node may always exit.
    pub(super) fn note_started(&self, system: &ExternalSystem, process: &Process) {
        self.0.locked().starting_since = None;
        if !system.tolerated_exits(process.node()).1 {
            process.expect_to_stay();
        }
    }

    /// Returns whether a running node `accepts` connections, or shows in another way that it has started.
    pub(super) fn has_started(
        &self,
        system: &ExternalSystem,
        process: &Process,
        accepts: impl FnOnce() -> bool,
    ) -> bool {
        if is_silent(system, process.node()) {
            let state = *self.0.locked();
            // `Supervisor::await_settled` looks after the first start.
            if state.is_settling {
                return true;
            }
            if state.starting_since.is_some() && !process.has_stayed_up(UPTIME_MIN) {
                return false;
            }
        }
        let is_listening = accepts();
        if is_listening {
            self.note_started(system, process);
        }
        is_listening
    }
}

/// Returns whether a restarted node shows no sign of its start, and if so lets it exit for some seconds more. Waiting
/// for it instead would hold up the restart of its database.
pub(super) fn allow_late(system: &ExternalSystem, process: &Process) -> bool {
    let is_silent = is_silent(system, process.node());
    if is_silent {
        process.withdraw_allowance(ExitAllowance::Restarts);
    }
    is_silent
}

/// Returns whether a node has run for long enough to settle without an open port.
pub(super) fn has_stayed_up(system: &ExternalSystem, process: &Process) -> bool {
    process.has_stayed_up(if system.has_ports(process.node()) { CLOSED_UPTIME_MIN } else { UPTIME_MIN })
}

/// Returns whether a node may retry its start, and has no port that would show its success.
fn is_silent(system: &ExternalSystem, node: NodeId) -> bool {
    system.exits_only_at_start(node) && !system.has_ports(node)
}
