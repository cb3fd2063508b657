//! A worker claims one task at a time, renews its lease while the task runs, and commits the result.
//!
//! An idle worker stays until the job has ended, because any running attempt may still fail.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::job::{Job, Output};
use crate::merge::Resources;
use crate::state::{Attempt, Outcome, State};
use crate::store::Store;
use crate::task::Task;
use crate::{log, mutant, random};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Renewals also discover that an attempt is no longer needed, so they are frequent even with a long lease.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The pause after a failure, which lets a healthier worker claim the retry.
const FAILURE_PAUSE: Duration = Duration::from_millis(150);

pub(crate) struct Worker<'a> {
    pub store: Store<'a>,
    pub output: &'a Output,
    pub job: &'a Job,
    /// Bytes for sorting and merging.
    pub memory: usize,
    /// The number of workers that share this process's file descriptors.
    pub siblings: usize,
    /// Ends the worker early, once no result is needed any more.
    pub stop: &'a AtomicBool,
}

/// Waits until a coordinator has registered a job. Returns `None` if the job has already succeeded.
pub(crate) fn await_job(store: &mut Store<'_>, output: &Output, timeout: Duration) -> Result<Option<Job>> {
    let started = Instant::now();
    loop {
        let (job, state) = (output.job()?, store.state()?);
        match (job, state) {
            (Some(job), Some(state)) if job.id == state.job => return Ok(Some(job)),
            (_, Some(State { outcome: Some(Outcome::Succeeded), .. })) if output.is_complete() => {
                return Ok(None);
            }
            // A failed job may be about to be resubmitted, so that is only reported after the timeout.
            _ if started.elapsed() < timeout => sleep(POLL_INTERVAL),
            (_, Some(State { outcome: Some(Outcome::Failed(reason)), .. })) => {
                return Err(Error::JobFailed(reason));
            }
            _ => return Err(Error::NoJob(output.0.clone())),
        }
    }
}

impl Worker<'_> {
    /// Works until the job ends or the worker is stopped, and returns the job's outcome if it has one.
    pub fn run(&mut self) -> Result<Option<Outcome>> {
        let id = random();
        let environment = match self.output.environment(self.job) {
            Ok(environment) => environment,
            // The files of a job are removed when it ends.
            Err(error) => return self.store.update(self.job, |_| ())?.0.outcome.map(Some).ok_or(error),
        };
        while !self.stop.load(Ordering::Relaxed) {
            match self.store.update(self.job, |state| state.claim(id))? {
                (_, Some(attempt)) => self.execute(&attempt, &environment)?,
                (State { outcome: Some(outcome), .. }, None) => return Ok(Some(outcome)),
                _ if mutant("mr-worker-exits-early") => break,
                _ => sleep(POLL_INTERVAL),
            }
        }
        Ok(None)
    }

    fn execute(&mut self, attempt: &Attempt, environment: &Environment) -> Result<()> {
        let (job, output, started) = (self.job, self.output, Instant::now());
        let maps = if attempt.task < job.maps { Vec::new() } else { self.store.commits(job, job.maps)? };
        let (cancelled, work_dir) = (AtomicBool::new(false), output.work_dir(job));
        let resources = Resources::new(self.memory, self.siblings, &work_dir, &cancelled);
        let streaming = &job.streaming()?;
        let task = Task { job, streaming, environment, output, attempt, maps: &maps, resources };
        let (running, finished) = mpsc::channel::<()>();
        let (is_held, result) = thread::scope(|scope| {
            let thread = scope.spawn(|| {
                let _running = running;
                task.run()
            });
            let is_held = self.hold_lease(attempt, &finished);
            cancelled.store(true, Ordering::Relaxed);
            (is_held, thread.join().unwrap_or_else(|_| Err(std::io::Error::other("the task panicked"))))
        });
        match (is_held?, result) {
            (true, Ok(counters)) => self.store.commit(job, attempt, started.elapsed(), &counters)?,
            (true, Err(error)) => {
                let reason = format!("{}: {error}", job.describe(attempt.task));
                let (state, ()) = self.store.update(job, |state| state.fail(attempt, &reason))?;
                if state.outcome.is_none() {
                    log(&format!("warning: {}", reason.lines().next().unwrap_or_default()));
                    sleep(FAILURE_PAUSE);
                }
            }
            (false, _) => {}
        }
        Ok(())
    }

    /// Renews the lease until the task's thread ends. Returns false if the attempt is no longer wanted.
    fn hold_lease(&mut self, attempt: &Attempt, finished: &mpsc::Receiver<()>) -> Result<bool> {
        let interval = (self.job.spec.lease / 4).min(RENEWAL_INTERVAL_MAX);
        let mut renewed = Instant::now();
        while finished.recv_timeout(interval.min(POLL_INTERVAL)) == Err(RecvTimeoutError::Timeout) {
            if self.stop.load(Ordering::Relaxed) {
                return Ok(false);
            }
            if renewed.elapsed() >= interval {
                renewed = Instant::now();
                if !self.store.update(self.job, |state| state.renew(attempt))?.1 {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
