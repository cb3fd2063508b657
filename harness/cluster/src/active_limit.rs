//! The resource limit that is in force on a node.
//!
//! A harness thread throttles the CPU with SIGSTOP and SIGCONT. It holds the node's lock while the node is
//! stopped, so that no other action sees the node in that state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustix::process::{Resource, Rlimit};

use super::process::Process;
use super::{NodeState, describe_state};

/// The period of CPU throttling.
const THROTTLE_PERIOD: Duration = Duration::from_millis(50);

/// An active resource limit.
#[derive(Debug)]
pub(crate) enum ActiveLimit {
    /// CPU throttling, which ends when this is dropped.
    Time(Throttle),
    /// A lowered rlimit, with the main pid and each process's previous limit.
    Limited { resource_kind: Limited, main: i32, before: BTreeMap<i32, Rlimit> },
}

/// A resource that has an rlimit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limited {
    Files,
    Memory,
}

impl Limited {
    pub(super) fn resource(self) -> Resource {
        match self {
            Limited::Files => Resource::Nofile,
            Limited::Memory => Resource::As,
        }
    }

    /// As the kernel names it in `/proc/PID/limits`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Limited::Files => "Max open files",
            Limited::Memory => "Max address space",
        }
    }
}

/// A thread that throttles a node.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// Dropping this stops the thread.
    end: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Throttle {
    /// The receiver gets the evidence of the first stop.
    pub(super) fn start(
        process: &Arc<Process>,
        percent: u32,
    ) -> anyhow::Result<(Throttle, Receiver<anyhow::Result<String>>)> {
        let ((end, ended), (proof_sender, verification)) = (mpsc::channel(), mpsc::channel());
        let process = Arc::clone(process);
        let thread = std::thread::Builder::new().name("slow a node".to_owned());
        let thread = thread.spawn(move || throttle(&process, percent, &ended, &proof_sender))?;
        Ok((Throttle { end: Some(end), thread: Some(thread) }, verification))
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.end.take();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn throttle(
    process: &Process,
    percent: u32,
    ended: &Receiver<()>,
    proof_sender: &Sender<anyhow::Result<String>>,
) {
    let runs = THROTTLE_PERIOD * percent / 100;
    let is_over = |pause| ended.recv_timeout(pause) != Err(RecvTimeoutError::Timeout);
    for round in 0u64.. {
        {
            let _guard = process.lock_actions();
            // A node that is paused or down needs no throttling.
            let pid = match process.state() {
                NodeState::Up { .. } => process.signal(Signal::SIGSTOP),
                state @ (NodeState::Down | NodeState::Paused { .. } | NodeState::Crashed { .. }) => {
                    Err(anyhow::anyhow!("{}", describe_state(&state)))
                }
            };
            if round == 0 {
                // The receiver may be gone.
                let started = pid.as_ref().map_err(|error| anyhow::anyhow!("{error:#}"));
                let _ = proof_sender.send(started.and_then(|_| process.verify_stopped()));
            }
            let over = is_over(THROTTLE_PERIOD - runs);
            if pid.is_ok() {
                // The node may have just exited.
                let _ = process.signal(Signal::SIGCONT);
            }
            if over {
                return;
            }
        }
        if is_over(runs) {
            return;
        }
    }
}
