//! The background thread that serializes, stores and restores snapshots, one at a time. It works on
//! copy-on-write clones of the state.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::thread::JoinHandle;

use mio::Waker;

use super::error::{ServerError, loop_error};
use super::limits::DISK_FULL_BACKOFF;
use crate::config::GROUPS_MAX;
use crate::engine::{Input, RestoreJob, SnapshotJob, StoreJob, TakenSnapshot};
use crate::storage::{SnapshotFiles, Snapshots, StorageError};

/// Each group has at most one job of each kind.
const JOBS_MAX: usize = 3 * (GROUPS_MAX as usize + 1);

/// Lower priority than the event loop: a 100 MB state takes a core for 100 ms.
const NICE: i32 = 10;

/// A job for the thread.
#[derive(Debug)]
enum Job {
    Take(Box<SnapshotJob>),
    Store(StoreJob),
    Restore(RestoreJob),
}

/// How many jobs wait for the thread.
#[derive(Debug, Default)]
struct Waiting {
    /// Jobs for received snapshots, which block their group.
    urgent: AtomicUsize,
    /// Whether the current job is overdue.
    is_late: AtomicBool,
    /// Whether a received snapshot waits for disk space.
    is_out_of_space: AtomicBool,
}

impl Waiting {
    fn of(&self, job: &Job) -> Option<&AtomicUsize> {
        match job {
            Job::Take(_) => None,
            Job::Store(_) | Job::Restore(_) => Some(&self.urgent),
        }
    }
}

/// The event loop's handle. Dropping it aborts the current job and joins the thread.
#[derive(Debug)]
pub(super) struct SnapshotThread {
    files: Snapshots,
    jobs: Option<SyncSender<Job>>,
    waiting: Arc<Waiting>,
    done: Receiver<Result<Input, StorageError>>,
    thread: Option<JoinHandle<()>>,
}

impl SnapshotThread {
    /// Starts the thread, which wakes the loop with `waker`.
    ///
    /// # Errors
    /// [`ServerError::Loop`] if it cannot be spawned.
    pub(super) fn start(files: Snapshots, waker: Arc<Waker>) -> Result<SnapshotThread, ServerError> {
        let (jobs, theirs) = sync_channel(JOBS_MAX);
        let (done_sender, done) = channel();
        let (ours, waiting) = (files.clone(), Arc::<Waiting>::default());
        let worker_waiting = Arc::clone(&waiting);
        let thread = std::thread::Builder::new()
            .name("snapshots".to_owned())
            .spawn(move || work(&files, &theirs, &worker_waiting, &done_sender, &waker))
            .map_err(loop_error("snapshot thread"))?;
        Ok(SnapshotThread { files: ours, jobs: Some(jobs), waiting, done, thread: Some(thread) })
    }

    /// Queues a state for serialization.
    pub(super) fn take(&self, job: SnapshotJob) {
        self.submit(Job::Take(Box::new(job)));
    }

    /// Queues a received snapshot for storing.
    pub(super) fn store(&self, job: StoreJob) {
        self.submit(Job::Store(job));
    }

    /// Queues a snapshot for decoding.
    pub(super) fn restore(&self, job: RestoreJob) {
        self.submit(Job::Restore(job));
    }

    /// Disables throttling while `is_late`.
    pub(super) fn set_urgent(&self, is_late: bool) {
        self.waiting.is_late.store(is_late, Ordering::Relaxed);
    }

    /// Whether a received snapshot waits for disk space.
    pub(super) fn is_out_of_space(&self) -> bool {
        self.waiting.is_out_of_space.load(Ordering::Relaxed)
    }

    fn submit(&self, job: Job) {
        if let Some(waiting) = self.waiting.of(&job) {
            waiting.fetch_add(1, Ordering::Relaxed);
        }
        let sent = self.jobs.as_ref().is_some_and(|jobs| jobs.try_send(job).is_ok());
        assert!(sent, "the queue holds all jobs, and the thread lives as long as the server");
    }

    /// Returns a finished job, if any.
    ///
    /// # Errors
    /// A fatal write error.
    pub(super) fn poll_result(&self) -> Result<Option<Input>, ServerError> {
        match self.done.try_recv() {
            Ok(done) => Ok(Some(done?)),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => panic!("the snapshot thread panicked"),
        }
    }
}

fn work(
    files: &Snapshots,
    jobs: &Receiver<Job>,
    waiting: &Waiting,
    done: &Sender<Result<Input, StorageError>>,
    waker: &Waker,
) {
    // On Linux this affects only the calling thread. Failure is harmless.
    let _ = rustix::process::setpriority_process(None, NICE);
    // At most one per group.
    let mut stuck: VecDeque<StoreJob> = VecDeque::new();
    while let Some(job) = next(jobs, waiting, &mut stuck).filter(|_| !files.is_stopping()) {
        let result = match job {
            Job::Take(job) => {
                let group = job.group();
                match take(files, *job, waiting) {
                    Err(error) if error.is_no_space() => {
                        tracing::warn!(reason = %error, "snapshot abandoned");
                        Ok(Input::SnapshotGivenUp(group))
                    }
                    taken => taken.map(Input::SnapshotTaken),
                }
            }
            Job::Store(job) => match files.write(job.group, &job.snapshot) {
                // The snapshot has already replaced the log, so it must wait for space.
                Err(error) if error.is_no_space() => {
                    stuck.push_back(job);
                    waiting.is_out_of_space.store(true, Ordering::Relaxed);
                    continue;
                }
                written => {
                    waiting.is_out_of_space.store(!stuck.is_empty(), Ordering::Relaxed);
                    written.map(|()| Input::SnapshotStored(job.done()))
                }
            },
            Job::Restore(job) => Ok(Input::SnapshotRestored(job.run())),
        };
        if done.send(result).is_err() {
            return;
        }
        if let Err(error) = waker.wake() {
            // The loop also checks at the next tick.
            tracing::warn!(reason = %error, "cannot wake the event loop after a snapshot");
        }
    }
}

fn take(files: &Snapshots, job: SnapshotJob, waiting: &Waiting) -> Result<TakenSnapshot, StorageError> {
    if job.is_long() {
        let is_waiting =
            || waiting.urgent.load(Ordering::Relaxed) > 0 || waiting.is_late.load(Ordering::Relaxed);
        let bytes = files.write_state(job.group(), &job.head(), &is_waiting, |to| {
            let mut written = Ok(());
            job.stream_state(&mut |bytes| {
                if written.is_ok() {
                    written = to.write_all(bytes);
                }
            });
            written
        })?;
        return Ok(job.written(bytes));
    }
    // The snapshot is small, or a follower needs it in memory.
    let taken = job.run();
    files.write(taken.group, &taken.snapshot)?;
    Ok(taken)
}

/// The next job, periodically retrying those that wait for space. `None` at shutdown.
fn next(jobs: &Receiver<Job>, waiting: &Waiting, stuck: &mut VecDeque<StoreJob>) -> Option<Job> {
    let job = if stuck.is_empty() {
        jobs.recv().ok()?
    } else {
        match jobs.recv_timeout(DISK_FULL_BACKOFF) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout) => return stuck.pop_front().map(Job::Store),
            Err(RecvTimeoutError::Disconnected) => return None,
        }
    };
    if let Some(waiting) = waiting.of(&job) {
        waiting.fetch_sub(1, Ordering::Relaxed);
    }
    Some(job)
}

impl Drop for SnapshotThread {
    fn drop(&mut self) {
        self.files.end();
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The panic has already been reported.
            let _panicked = thread.join();
        }
    }
}
