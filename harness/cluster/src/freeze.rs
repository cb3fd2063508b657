//! Stops all nodes briefly so that their state can be collected. Actions on a frozen node wait until it
//! continues.

use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;

use crate::NodeState;
use crate::process::Process;

/// How long to wait for an action in progress before leaving its node out. All nodes should stop within 100
/// ms.
const LOCK_TIME_MAX: Duration = Duration::from_millis(50);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Stopped nodes. They continue when this is dropped.
#[derive(Default)]
pub(crate) struct Frozen<'a> {
    locked: Vec<LockedNode<'a>>,
    descriptions: Vec<(NodeId, String)>,
}

/// A locked node.
struct LockedNode<'a> {
    process: &'a Process,
    /// The process that the freeze stopped, if any.
    pid: Option<i32>,
    _guard: MutexGuard<'a, ()>,
}

impl<'a> Frozen<'a> {
    /// Stops those of the nodes that run, and verifies it.
    pub(crate) fn new(mut moving: Vec<&'a Process>) -> Frozen<'a> {
        let deadline = Instant::now() + LOCK_TIME_MAX;
        let mut frozen = Frozen::default();
        loop {
            moving.retain(|process| !frozen.stop(process));
            if moving.is_empty() || Instant::now() >= deadline {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        for process in moving {
            let description = "left out: it was being started, stopped or killed";
            frozen.descriptions.push((process.node(), description.to_owned()));
        }
        frozen.prove();
        frozen.descriptions.sort();
        frozen
    }

    /// Returns a description of each node's state, in id order.
    pub(crate) fn descriptions(&self) -> &[(NodeId, String)] {
        &self.descriptions
    }

    /// Stops a node. Returns `false` if another action holds its lock.
    fn stop(&mut self, process: &'a Process) -> bool {
        let Some(action_lock) = process.try_lock_actions() else { return false };
        let (pid, description) = match process.state() {
            NodeState::Up { .. } => match process.signal(Signal::SIGSTOP) {
                Ok(pid) => (Some(pid), None),
                Err(error) => (None, Some(format!("not stopped: {error:#}"))),
            },
            NodeState::Paused { pid } => (None, Some(format!("pid {pid} was paused by a fault"))),
            NodeState::Down => (None, Some("down".to_owned())),
            NodeState::Crashed { how: cause, .. } => (None, Some(format!("has crashed: {cause}"))),
        };
        // `prove` describes the stopped nodes.
        self.descriptions.extend(description.map(|description| (process.node(), description)));
        self.locked.push(LockedNode { process, pid, _guard: action_lock });
        true
    }

    /// Waits until every thread has stopped, and records the evidence.
    fn prove(&mut self) {
        for &LockedNode { process, pid, .. } in &self.locked {
            let Some(pid) = pid else { continue };
            let description = match process.verify_stopped() {
                Ok(proof) => format!("pid {pid} is stopped, {proof}"),
                Err(error) => format!("pid {pid} is NOT stopped: {error}"),
            };
            self.descriptions.push((process.node(), description));
        }
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        for locked in self.locked.iter().filter(|locked| locked.pid.is_some()) {
            // The node may have exited.
            let _ = locked.process.signal(Signal::SIGCONT);
        }
    }
}
