//! Stops all nodes briefly so that their state can be collected. Actions on a frozen node wait until it
//! continues.

use std::sync::{MutexGuard, TryLockError};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::running::Seat;
use super::{Cluster, NodeState};
use crate::node_id::NodeId;

/// How long to wait for an action in progress before leaving its node out. All nodes should stop within 100
/// ms.
const TURN_TIME_MAX: Duration = Duration::from_millis(50);
/// The polling interval.
const LOOK: Duration = Duration::from_millis(1);

/// Stopped nodes. They continue when this is dropped.
#[derive(Default)]
pub struct Frozen<'a> {
    still: Vec<Still<'a>>,
    /// A description of each node's state, in id order.
    pub told: Vec<(NodeId, String)>,
}

/// A locked node.
struct Still<'a> {
    node: NodeId,
    seat: &'a Seat,
    /// The process that the freeze stopped, if any.
    pid: Option<i32>,
    _turn: MutexGuard<'a, ()>,
}

impl Cluster {
    /// Stops all running nodes and verifies it. A node that is busy with a long action is reported as left
    /// out.
    #[must_use]
    pub fn freeze(&self) -> Frozen<'_> {
        let deadline = Instant::now() + TURN_TIME_MAX;
        let mut frozen = Frozen::default();
        let mut moving: Vec<(NodeId, &Seat)> = self.seats.iter().map(|(&node, seat)| (node, seat)).collect();
        loop {
            moving.retain(|&(node, seat)| !frozen.stop(node, seat));
            if moving.is_empty() || Instant::now() >= deadline {
                break;
            }
            std::thread::sleep(LOOK);
        }
        let left_out = |(node, _)| (node, "left out: it was being started, stopped or killed".to_owned());
        frozen.told.extend(moving.into_iter().map(left_out));
        frozen.prove();
        frozen.told.sort();
        frozen
    }
}

impl<'a> Frozen<'a> {
    /// Stops a node. Returns `false` if another action holds its lock.
    fn stop(&mut self, node: NodeId, seat: &'a Seat) -> bool {
        let turn = match seat.turn.try_lock() {
            Ok(turn) => turn,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return false,
        };
        let (pid, told) = match seat.process.state() {
            NodeState::Up { .. } => match seat.process.signal(Signal::SIGSTOP) {
                Ok(pid) => (Some(pid), None),
                Err(error) => (None, Some(format!("not stopped: {error:#}"))),
            },
            NodeState::Paused { pid } => (None, Some(format!("pid {pid} was paused by a fault"))),
            NodeState::Down => (None, Some("down".to_owned())),
            NodeState::Crashed { how, .. } => (None, Some(format!("has crashed: {how}"))),
        };
        // `prove` describes the stopped nodes.
        self.told.extend(told.map(|told| (node, told)));
        self.still.push(Still { node, seat, pid, _turn: turn });
        true
    }

    /// Waits until every thread has stopped, and records the evidence.
    fn prove(&mut self) {
        for &Still { node, seat, pid, .. } in &self.still {
            let Some(pid) = pid else { continue };
            let told = match seat.process.verify_stopped() {
                Ok(proof) => format!("pid {pid} is stopped, {proof}"),
                Err(error) => format!("pid {pid} is NOT stopped: {error}"),
            };
            self.told.push((node, told));
        }
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        for still in self.still.iter().filter(|still| still.pid.is_some()) {
            // The node may have exited.
            let _ = still.seat.process.signal(Signal::SIGCONT);
        }
    }
}
