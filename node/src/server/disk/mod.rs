//! Group commit on background threads. A thread takes all queued batches, appends them, syncs once and
//! reports the last ticket. Nothing waits for a batch to fill. If syncs are slow, a second thread starts
//! halfway through the first one's sync (`sync_slots.rs`).
//!
//! ```text
//!   loop ── Batch ──▶ queue ──▶ thread: append all, one sync ──▶ ticket, wake-up ──▶ loop: Input::Persisted
//! ```
//!
//! When idle, a thread appends a mark that proves the last frame durable, so that its corruption cannot pass
//! for a torn write.
//!
//! The event loop keeps running during a sync. A failed write or sync ends the threads, and then the process.

mod sync_slots;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use mio::Waker;

use self::sync_slots::SyncSlots;
use self::worker::Worker;
use super::error::{ServerError, loop_error};
use super::limits::DISK_QUEUE_BYTES_MAX;
use crate::engine::{Batch, BatchTicket};
use crate::storage::StorageError;

/// The WAL allows two overlapping syncs.
const THREADS: usize = 2;

/// The storage interface of the threads.
pub(super) trait Store: Send + 'static {
    /// Batches that are appended, and whose sync is still to come.
    type Begun;
    /// The result of a sync.
    type Synced;

    /// Appends batches in order. Returns `None`, doing nothing, if they need several syncs or cannot overlap
    /// the current one.
    fn begin(&mut self, batches: &[Batch]) -> Result<Option<Self::Begun>, StorageError>;
    /// Syncs without borrowing the store.
    fn sync(begun: Self::Begun) -> Self::Synced;
    /// Records a sync's result. Commits must end in the order in which they began.
    fn end(&mut self, synced: Self::Synced) -> Result<(), StorageError>;
    /// Makes these batches durable, in order, while nothing else is in progress.
    fn persist_all(&mut self, batches: &[Batch]) -> Result<(), StorageError>;
    /// Records that the last frame is durable.
    fn mark(&mut self) -> Result<(), StorageError>;
    /// Frees obsolete data and returns whether there is space for further writes. May be slow.
    fn reclaim_space(&mut self) -> Result<bool, StorageError>;
    /// Bytes of the log on the disk.
    fn log_disk_bytes(&self) -> u64;
}

/// The event loop's handle. Dropping it finishes running syncs and marks the last frame.
#[derive(Debug)]
pub(super) struct Disk {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// The last ticket reported to the loop.
    reported: BatchTicket,
}

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    /// One wake-up signal per thread.
    wakeups: [Condvar; THREADS],
    /// Bytes of the batches that are not durable yet.
    waiting_bytes: AtomicUsize,
    /// Number of the newest durable batch.
    durable: AtomicU64,
    log_bytes: AtomicU64,
    is_out_of_space: AtomicBool,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<Batch>,
    sync_slots: SyncSlots,
    /// Threads that wait for something to do.
    idle: [bool; THREADS],
    /// The last frame is proved durable, or there is none.
    is_marked: bool,
    closing: bool,
    failure: Option<StorageError>,
    /// A thread has ended: from then on nothing more becomes durable.
    ended: bool,
}

impl Disk {
    /// Starts the threads, which wake the loop with `waker`.
    ///
    /// # Errors
    /// [`ServerError::Loop`] if a thread cannot be spawned.
    pub(super) fn start<S: Store>(store: S, waker: &Arc<Waker>) -> Result<Disk, ServerError> {
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue { is_marked: true, ..Queue::default() }),
            wakeups: Default::default(),
            waiting_bytes: AtomicUsize::new(0),
            durable: AtomicU64::new(0),
            log_bytes: AtomicU64::new(store.log_disk_bytes()),
            is_out_of_space: AtomicBool::new(false),
        });
        let store = Arc::new(Mutex::new(Some(store)));
        let mut disk = Disk { shared, threads: Vec::new(), reported: BatchTicket(0) };
        for number in 0..THREADS {
            let (shared, store, waker) = (Arc::clone(&disk.shared), Arc::clone(&store), Arc::clone(waker));
            let worker = Worker { number, shared, store, waker };
            let thread = std::thread::Builder::new().name("disk".to_owned()).spawn(move || worker.work());
            disk.threads.push(thread.map_err(loop_error("disk thread"))?);
        }
        Ok(disk)
    }

    /// Queues a batch.
    pub(super) fn write(&self, batch: Batch) {
        self.shared.waiting_bytes.fetch_add(weight(&batch), Ordering::Relaxed);
        let mut queue = self.shared.queue();
        queue.waiting.push(batch);
        self.shared.notify_one(&queue);
    }

    /// Whether the queue is full, so that the loop must apply backpressure.
    pub(super) fn is_full(&self) -> bool {
        self.shared.waiting_bytes.load(Ordering::Relaxed) > DISK_QUEUE_BYTES_MAX
    }

    /// The latest batch that became durable since the last call.
    ///
    /// # Errors
    /// The fatal error that ended a thread.
    pub(super) fn poll_result(&mut self) -> Result<Option<BatchTicket>, ServerError> {
        let durable = BatchTicket(self.shared.durable.load(Ordering::Acquire));
        if durable > self.reported {
            self.reported = durable;
            return Ok(Some(durable));
        }
        let mut queue = self.shared.queue();
        if let Some(failure) = queue.failure.take() {
            return Err(failure.into());
        }
        assert!(!queue.ended, "a disk thread panicked");
        Ok(None)
    }

    /// Whether the disk was full at the last check.
    pub(super) fn is_out_of_space(&self) -> bool {
        self.shared.is_out_of_space.load(Ordering::Relaxed)
    }

    /// Bytes of the log on the disk, as of the last sync.
    pub(super) fn log_disk_bytes(&self) -> u64 {
        self.shared.log_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.shared.close();
        for thread in self.threads.drain(..) {
            // The panic has already been reported.
            let _panicked = thread.join();
        }
    }
}

impl Shared {
    /// Locks the queue. Poisoning is ignored, because every update is a single step.
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes an idle thread if a sync may start soon. A thread that finishes a sync checks by itself.
    fn notify_one(&self, queue: &Queue) {
        if queue.sync_slots.has_free_slot()
            && let Some(idle) = queue.idle.iter().position(|&idle| idle)
        {
            self.wakeups[idle].notify_one();
        }
    }

    fn notify_all(&self) {
        self.wakeups.iter().for_each(Condvar::notify_one);
    }

    fn close(&self) {
        self.queue().closing = true;
        self.notify_all();
    }
}

/// A batch's approximate memory use.
fn weight(batch: &Batch) -> usize {
    /// Overhead per entry.
    const ENTRY_BYTES: usize = 64;
    let of = |persist: &crate::raft::Persist| {
        // Snapshots are not counted, because their bytes are shared with the replica.
        let entries =
            persist.entries.iter().chain(&persist.repairs).map(|entry| entry.payload.len() + ENTRY_BYTES);
        ENTRY_BYTES + entries.sum::<usize>()
    };
    batch.groups.iter().map(|(_, persist)| of(persist)).sum()
}
