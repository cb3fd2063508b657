//! Stops all nodes briefly so that their state can be collected. Actions on a frozen node wait until it
//! continues.

use std::sync::{MutexGuard, TryLockError};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;

use super::running::Slot;
use super::{Cluster, NodeState};

/// How long to wait for an action in progress before leaving its node out. All nodes should stop within 100
/// ms.
const LOCK_TIME_MAX: Duration = Duration::from_millis(50);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Stopped nodes. They continue when this is dropped.
#[derive(Default)]
pub struct Frozen<'a> {
    locked: Vec<LockedNode<'a>>,
    /// A description of each node's state, in id order.
    pub descriptions: Vec<(NodeId, String)>,
}

/// A locked node.
struct LockedNode<'a> {
    node: NodeId,
    slot: &'a Slot,
    /// The process that the freeze stopped, if any.
    pid: Option<i32>,
    _guard: MutexGuard<'a, ()>,
}

impl Cluster {
    /// Stops all running nodes and verifies it. A node that is busy with a long action is reported as left
    /// out.
    #[must_use]
    pub fn freeze(&self) -> Frozen<'_> {
        let deadline = Instant::now() + LOCK_TIME_MAX;
        let mut frozen = Frozen::default();
        let mut moving: Vec<(NodeId, &Slot)> = self.slots.iter().map(|(&node, slot)| (node, slot)).collect();
        loop {
            moving.retain(|&(node, slot)| !frozen.stop(node, slot));
            if moving.is_empty() || Instant::now() >= deadline {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let left_out = |(node, _)| (node, "left out: it was being started, stopped or killed".to_owned());
        frozen.descriptions.extend(moving.into_iter().map(left_out));
        frozen.prove();
        frozen.descriptions.sort();
        frozen
    }
}

impl<'a> Frozen<'a> {
    /// Stops a node. Returns `false` if another action holds its lock.
    fn stop(&mut self, node: NodeId, slot: &'a Slot) -> bool {
        let action_lock = match slot.action_lock.try_lock() {
            Ok(action_lock) => action_lock,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return false,
        };
        let (pid, description) = match slot.process.state() {
            NodeState::Up { .. } => match slot.process.signal(Signal::SIGSTOP) {
                Ok(pid) => (Some(pid), None),
                Err(error) => (None, Some(format!("not stopped: {error:#}"))),
            },
            NodeState::Paused { pid } => (None, Some(format!("pid {pid} was paused by a fault"))),
            NodeState::Down => (None, Some("down".to_owned())),
            NodeState::Crashed { how: cause, .. } => (None, Some(format!("has crashed: {cause}"))),
        };
        // `prove` describes the stopped nodes.
        self.descriptions.extend(description.map(|description| (node, description)));
        self.locked.push(LockedNode { node, slot, pid, _guard: action_lock });
        true
    }

    /// Waits until every thread has stopped, and records the evidence.
    fn prove(&mut self) {
        for &LockedNode { node, slot, pid, .. } in &self.locked {
            let Some(pid) = pid else { continue };
            let description = match slot.process.verify_stopped() {
                Ok(proof) => format!("pid {pid} is stopped, {proof}"),
                Err(error) => format!("pid {pid} is NOT stopped: {error}"),
            };
            self.descriptions.push((node, description));
        }
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        for locked in self.locked.iter().filter(|locked| locked.pid.is_some()) {
            // The node may have exited.
            let _ = locked.slot.process.signal(Signal::SIGCONT);
        }
    }
}
