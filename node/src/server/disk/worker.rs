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
enum Undone {
    /// There is no space for it now.
    Full,
    /// The disk has failed or is closed: it is time to end.
    Over,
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
        if queue.is_marked || queue.turns.under_way() > 0 {
            return;
        }
        queue.is_marked = true;
        drop(queue);
        // `ask` reports a failure to the loop.
        let _marked = self.ask(S::mark);
    }

    /// Waits for work: the queued batches, or a mark after an idle period. Returns `None` at shutdown.
    fn next(&self) -> Option<Work> {
        let mut queue = self.shared.queue();
        while !queue.closing {
            let delay = if queue.waiting.is_empty() {
                self.patience(&queue)
            } else {
                queue.turns.delay(Instant::now())
            };
            let turn = queue.turns.next();
            let mut is_over = delay == Some(Duration::ZERO);
            if !is_over {
                queue.idle[self.number] = true;
                (queue, is_over) = self.wait(queue, delay);
                queue.idle[self.number] = false;
            }
            // Unless the other thread has started a commit since.
            if is_over && turn == queue.turns.next() && !queue.closing {
                let batches = std::mem::take(&mut queue.waiting);
                return Some(Work { turn: queue.turns.begin(), batches });
            }
        }
        None
    }

    /// How long an idle thread waits before maintenance; `None` if there is none for it to do.
    fn patience(&self, queue: &Queue) -> Option<Duration> {
        let lacks_space = self.shared.lacks_space.load(Ordering::Relaxed);
        match queue.is_marked {
            _ if queue.turns.under_way() > 0 => None,
            false => Some(DISK_IDLE),
            true => Some(DISK_FULL_BACKOFF).filter(|_| lacks_space),
        }
    }

    /// Waits for a wake-up or a timeout, and returns whether it timed out.
    fn wait<'a>(
        &self,
        queue: MutexGuard<'a, Queue>,
        delay: Option<Duration>,
    ) -> (MutexGuard<'a, Queue>, bool) {
        let bell = &self.shared.bells[self.number];
        let Some(delay) = delay else {
            return (bell.wait(queue).unwrap_or_else(PoisonError::into_inner), false);
        };
        let (queue, waited) = bell.wait_timeout(queue, delay).unwrap_or_else(PoisonError::into_inner);
        (queue, waited.timed_out())
    }

    /// Makes batches durable and reports them after all earlier ones.
    fn write(&self, work: &Work) -> Result<(), Undone> {
        let Work { turn, batches } = work;
        let begun = if batches.is_empty() { None } else { self.ask(|store| store.begin(batches))? };
        let mut took = None;
        if let Some(begun) = begun {
            let since = Instant::now();
            self.note_syncing(since);
            let synced = S::sync(begun);
            took = Some(since.elapsed());
            self.await_others(*turn)?;
            self.ask(|store| store.end(synced))?;
        } else {
            self.await_others(*turn)?;
            self.write_alone(batches)?;
        }
        if let Some(newest) = batches.last() {
            self.shared.waiting_bytes.fetch_sub(batches.iter().map(weight).sum(), Ordering::Relaxed);
            self.shared.durable.store(newest.ticket.0, Ordering::Release);
            self.wake();
        }
        let (has_room, log_bytes) = self.ask(|store| Ok((store.make_room()?, store.log_disk_bytes())))?;
        self.shared.log_bytes.store(log_bytes, Ordering::Relaxed);
        self.note_space(has_room);
        self.end_turn(took, batches.is_empty());
        Ok(())
    }

    /// Makes batches durable, waiting for space if necessary. Without batches, marks the last frame.
    fn write_alone(&self, batches: &[Batch]) -> Result<(), Undone> {
        loop {
            let done =
                self.ask(|store| if batches.is_empty() { store.mark() } else { store.persist_all(batches) });
            match done {
                Err(Undone::Full) => {
                    self.note_space(false);
                    if self.wait(self.shared.queue(), Some(DISK_FULL_BACKOFF)).0.closing {
                        return Err(Undone::Over);
                    }
                }
                done => return done,
            }
        }
    }

    /// Calls the store. A failure drops the store and is reported to the loop.
    fn ask<T>(&self, what: impl FnOnce(&mut S) -> Result<T, StorageError>) -> Result<T, Undone> {
        let mut place = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        // Take the store out, so that a panic also drops it.
        let mut store = place.take().ok_or(Undone::Over)?;
        match what(&mut store) {
            Err(failure) if !failure.is_no_space() => {
                self.shared.queue().failure = Some(failure);
                Err(Undone::Over)
            }
            answer => {
                *place = Some(store);
                answer.map_err(|_| Undone::Full)
            }
        }
    }

    /// Allows another sync to overlap this one.
    fn note_syncing(&self, since: Instant) {
        let mut queue = self.shared.queue();
        queue.turns.note_syncing(since);
        if !queue.waiting.is_empty() {
            self.shared.ring_one(&queue);
        }
    }

    /// Waits until all earlier commits have ended.
    fn await_others(&self, turn: u64) -> Result<(), Undone> {
        let mut queue = self.shared.queue();
        while !queue.turns.is_first(turn) {
            if queue.ended {
                return Err(Undone::Over);
            }
            (queue, _) = self.wait(queue, None);
        }
        Ok(())
    }

    fn end_turn(&self, took: Option<Duration>, is_marked: bool) {
        let mut queue = self.shared.queue();
        queue.turns.end(took);
        queue.is_marked = is_marked;
        if queue.turns.under_way() > 0 {
            // The other thread may be waiting for this commit.
            self.shared.ring_all();
        }
    }

    fn note_space(&self, has_room: bool) {
        if self.shared.lacks_space.swap(!has_room, Ordering::Relaxed) == has_room {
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
