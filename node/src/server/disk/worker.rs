//! A disk thread: takes queued batches, writes and syncs them, and reports completions in order.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mio::Waker;

use super::super::limits::{DISK_FULL_BACKOFF, DISK_IDLE};
use super::{Queue, Shared, Store, weight};
use crate::engine::Batch;
use crate::storage::StorageError;

/// One of the threads.
pub(super) struct Worker<S> {
    pub(super) number: usize,
    pub(super) shared: Arc<Shared>,
    /// `None` after a failure.
    pub(super) store: Arc<Mutex<Option<S>>>,
    pub(super) waker: Arc<Waker>,
}

/// One unit of work.
struct Work {
    turn: u64,
    /// If empty, the work is to mark the last frame and check for space.
    batches: Vec<Batch>,
}

/// Why something was not done.
enum WorkError {
    /// There is no space for it now.
    Full,
    /// The disk has failed or is closed: it is time to end.
    Stopped,
}

impl<S: Store> Worker<S> {
    /// Works until the disk is closed, or fails.
    pub(super) fn work(self) {
        while let Some(work) = self.next() {
            if self.write(&work).is_err() {
                return;
            }
        }
        self.mark_last();
    }

    /// The last thread to exit marks the last frame, so that corruption while the node is down cannot pass
    /// for a torn write.
    fn mark_last(&self) {
        let mut queue = self.shared.queue();
        // A failed commit never ends.
        if queue.is_marked || queue.sync_slots.in_flight() > 0 {
            return;
        }
        queue.is_marked = true;
        drop(queue);
        // `with_store` reports a failure to the loop.
        let _marked = self.with_store(S::mark);
    }

    /// Waits for work: the queued batches, or a mark after an idle period. Returns `None` at shutdown.
    fn next(&self) -> Option<Work> {
        let mut queue = self.shared.queue();
        while !queue.closing {
            let delay = if queue.waiting.is_empty() {
                self.idle_timeout(&queue)
            } else {
                queue.sync_slots.delay(Instant::now())
            };
            let turn = queue.sync_slots.next();
            let mut is_over = delay == Some(Duration::ZERO);
            if !is_over {
                queue.idle[self.number] = true;
                (queue, is_over) = self.wait(queue, delay);
                queue.idle[self.number] = false;
            }
            // Unless the other thread has started a commit since.
            if is_over && turn == queue.sync_slots.next() && !queue.closing {
                let batches = std::mem::take(&mut queue.waiting);
                return Some(Work { turn: queue.sync_slots.begin(), batches });
            }
        }
        None
    }

    /// How long an idle thread waits before maintenance; `None` if there is none for it to do.
    fn idle_timeout(&self, queue: &Queue) -> Option<Duration> {
        let is_out_of_space = self.shared.is_out_of_space.load(Ordering::Relaxed);
        match queue.is_marked {
            _ if queue.sync_slots.in_flight() > 0 => None,
            false => Some(DISK_IDLE),
            true => is_out_of_space.then_some(DISK_FULL_BACKOFF),
        }
    }

    /// Waits for a wake-up or a timeout, and returns whether it timed out.
    fn wait<'a>(
        &self,
        queue: MutexGuard<'a, Queue>,
        delay: Option<Duration>,
    ) -> (MutexGuard<'a, Queue>, bool) {
        let wakeup = &self.shared.wakeups[self.number];
        let Some(delay) = delay else {
            return (wakeup.wait(queue).unwrap_or_else(PoisonError::into_inner), false);
        };
        let (queue, waited) = wakeup.wait_timeout(queue, delay).unwrap_or_else(PoisonError::into_inner);
        (queue, waited.timed_out())
    }

    /// Makes batches durable and reports them after all earlier ones.
    fn write(&self, work: &Work) -> Result<(), WorkError> {
        let Work { turn, batches } = work;
        let begun = if batches.is_empty() { None } else { self.with_store(|store| store.begin(batches))? };
        let mut took = None;
        if let Some(begun) = begun {
            let since = Instant::now();
            self.note_syncing(since);
            let synced = S::sync(begun);
            took = Some(since.elapsed());
            self.await_earlier(*turn)?;
            self.with_store(|store| store.end(synced))?;
        } else {
            self.await_earlier(*turn)?;
            self.write_exclusive(batches)?;
        }
        if let Some(newest) = batches.last() {
            self.shared.waiting_bytes.fetch_sub(batches.iter().map(weight).sum(), Ordering::Relaxed);
            self.shared.durable.store(newest.ticket.0, Ordering::Release);
            self.wake();
        }
        let (has_space, log_bytes) =
            self.with_store(|store| Ok((store.reclaim_space()?, store.log_disk_bytes())))?;
        self.shared.log_bytes.store(log_bytes, Ordering::Relaxed);
        self.note_space(has_space);
        self.end_turn(took, batches.is_empty());
        Ok(())
    }

    /// Makes batches durable, waiting for space if necessary. Without batches, marks the last frame.
    fn write_exclusive(&self, batches: &[Batch]) -> Result<(), WorkError> {
        loop {
            let done =
                self.with_store(
                    |store| if batches.is_empty() { store.mark() } else { store.persist_all(batches) },
                );
            match done {
                Err(WorkError::Full) => {
                    self.note_space(false);
                    if self.wait(self.shared.queue(), Some(DISK_FULL_BACKOFF)).0.closing {
                        return Err(WorkError::Stopped);
                    }
                }
                done => return done,
            }
        }
    }

    /// Calls the store. A failure drops the store and is reported to the loop.
    fn with_store<T>(
        &self,
        operation: impl FnOnce(&mut S) -> Result<T, StorageError>,
    ) -> Result<T, WorkError> {
        let mut guard = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        // Take the store out, so that a panic also drops it.
        let mut store = guard.take().ok_or(WorkError::Stopped)?;
        match operation(&mut store) {
            Err(failure) if !failure.is_no_space() => {
                self.shared.queue().failure = Some(failure);
                Err(WorkError::Stopped)
            }
            answer => {
                *guard = Some(store);
                answer.map_err(|_| WorkError::Full)
            }
        }
    }

    /// Allows another sync to overlap this one.
    fn note_syncing(&self, since: Instant) {
        let mut queue = self.shared.queue();
        queue.sync_slots.note_syncing(since);
        if !queue.waiting.is_empty() {
            self.shared.notify_one(&queue);
        }
    }

    /// Waits until all earlier commits have ended.
    fn await_earlier(&self, turn: u64) -> Result<(), WorkError> {
        let mut queue = self.shared.queue();
        while !queue.sync_slots.is_first(turn) {
            if queue.ended {
                return Err(WorkError::Stopped);
            }
            (queue, _) = self.wait(queue, None);
        }
        Ok(())
    }

    fn end_turn(&self, took: Option<Duration>, is_marked: bool) {
        let mut queue = self.shared.queue();
        queue.sync_slots.end(took);
        queue.is_marked = is_marked;
        if queue.sync_slots.in_flight() > 0 {
            // The other thread may be waiting for this commit.
            self.shared.notify_all();
        }
    }

    fn note_space(&self, has_space: bool) {
        if self.shared.is_out_of_space.swap(!has_space, Ordering::Relaxed) == has_space {
            self.wake();
        }
    }
}

impl<S> Worker<S> {
    fn wake(&self) {
        if let Err(error) = self.waker.wake() {
            // The loop also checks at the next tick.
            tracing::warn!(reason = %error, "cannot wake the event loop after a sync");
        }
    }
}

impl<S> Drop for Worker<S> {
    /// Also runs on a panic, so that neither the loop nor the other thread waits forever.
    fn drop(&mut self) {
        self.shared.queue().ended = true;
        self.shared.close();
        self.wake();
    }
}
