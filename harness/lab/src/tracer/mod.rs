//! The one tracer of a node's processes, which the clocks and the stalls share.
//!
//! The kernel allows a thread one tracer. The jobs of the clocks are short and urgent, and each traces one process, so
//! those of different processes run together. The job of the stalls traces all of them. It fills the time between the
//! urgent jobs, and ends when the tracer is wanted.
//!
//! Each job gets a new thread, because a tracer can detach only from a thread that has stopped, whereas its exit
//! releases all of them.

#[cfg_attr(target_arch = "x86_64", path = "x86.rs")]
#[cfg_attr(not(target_arch = "x86_64"), path = "unsupported.rs")]
mod registers;
#[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "the clocks need x86-64"))]
pub(crate) mod tracee;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock};

use anyhow::anyhow;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// Runs the jobs that trace one group of processes.
#[derive(Debug, Default)]
pub struct Tracer {
    /// Urgent jobs share it, and the background job holds it alone.
    turn: RwLock<()>,
    /// The urgent jobs that wait or run.
    urgent: AtomicUsize,
    is_interrupted: AtomicBool,
    has_background_job: AtomicBool,
}

/// Returns whether a child has exited, and leaves it to be reaped. While any thread of the harness traces the child, a
/// wait for its exit also returns its stops.
pub fn has_exited(child: i32, may_block: bool) -> bool {
    let Some(pid) = Pid::from_raw(child) else { return true };
    let mut options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    options.set(WaitIdOptions::NOHANG, !may_block);
    match waitid(WaitId::Pid(pid), options) {
        Ok(status) => status.is_some_and(|status| !status.trapped() && !status.stopped()),
        Err(error) => error != rustix::io::Errno::INTR,
    }
}

impl Tracer {
    /// Ends the background job soon. A process that was sent SIGSTOP reaches state T only when it is no longer traced.
    pub fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::SeqCst);
    }

    /// Waits until a background job that was interrupted has ended.
    pub fn await_release(&self) {
        while self.has_background_job.load(Ordering::SeqCst) && self.is_interrupted.load(Ordering::SeqCst) {
            std::thread::sleep(10 * tracee::POLL_INTERVAL);
        }
    }

    /// Runs an urgent job, as soon as the background job has released its threads. The caller must not run two jobs
    /// for one process at once.
    pub(crate) fn run(&self, job: impl FnOnce() -> anyhow::Result<()> + Send) -> anyhow::Result<()> {
        self.urgent.fetch_add(1, Ordering::SeqCst);
        let turn = self.turn.read().unwrap_or_else(PoisonError::into_inner);
        let result = run_on_new_thread(job);
        drop(turn);
        self.urgent.fetch_sub(1, Ordering::SeqCst);
        result
    }

    /// Runs a job that must end soon after [`is_wanted`](Self::is_wanted) holds.
    pub(crate) fn run_in_background(
        &self,
        job: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<()> {
        self.is_interrupted.store(false, Ordering::SeqCst);
        if self.is_wanted() {
            return Ok(());
        }
        self.has_background_job.store(true, Ordering::SeqCst);
        let turn = self.turn.write().unwrap_or_else(PoisonError::into_inner);
        let result = run_on_new_thread(job);
        drop(turn);
        self.has_background_job.store(false, Ordering::SeqCst);
        result
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.urgent.load(Ordering::SeqCst) > 0 || self.is_interrupted.load(Ordering::SeqCst)
    }
}

fn run_on_new_thread(job: impl FnOnce() -> anyhow::Result<()> + Send) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("tracer".to_owned()).spawn_scoped(scope, job)?;
        thread.join().map_err(|_| anyhow!("the tracer has panicked"))?
    })
}
