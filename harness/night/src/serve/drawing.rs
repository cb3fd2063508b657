//! Shares time and memory between the pages that are being drawn, so that a hard history delays no other page.
//!
//! A page starts in one of a few *quick* slots. If it takes long, it moves to a *slow* slot, which frees the quick one.
//! A large history starts there. The search for a linearization is cancelled if it is slow and its visitor has left,
//! or if it gets no slow slot.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use ordeal_history::check::Interim;

use super::response::Error;

const QUICK_SLOTS: usize = 4;
/// A search may use 2 GiB of memory.
const SLOW_SLOTS: usize = 2;
/// Nearly every page is drawn in this time.
pub(super) const QUICK_TIME: Duration = Duration::from_secs(3);
/// A history that needs more memory than this starts in a slow slot.
const QUICK_BYTES_MAX: usize = 256 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Drawing {
    quick: Slots,
    slow: Slots,
    quick_time: Duration,
}

/// What the slots need to know about a page.
pub(super) struct Demand<'a> {
    /// An estimate of the memory for its histories.
    pub memory_bytes: usize,
    /// Its check, if it has one that can be cancelled.
    pub check: Option<&'a Interim>,
    pub has_visitor_left: &'a (dyn Fn() -> bool + Sync),
}

/// The number of free slots.
struct Slots(AtomicUsize);

/// A slot that is taken until this is dropped.
struct Slot<'a>(&'a Slots);

impl Drawing {
    pub fn new(quick_time: Duration) -> Drawing {
        Drawing { quick: Slots(QUICK_SLOTS.into()), slow: Slots(SLOW_SLOTS.into()), quick_time }
    }

    /// Waits for a slot, and draws a page in it.
    pub fn run<T>(&self, demand: &Demand<'_>, draw: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        let is_large = demand.memory_bytes > QUICK_BYTES_MAX;
        let slots = if is_large { &self.slow } else { &self.quick };
        let slot = loop {
            if let Some(slot) = slots.take() {
                break slot;
            }
            if (demand.has_visitor_left)() {
                return Err(left());
            }
            thread::sleep(POLL_INTERVAL);
        };
        thread::scope(|scope| {
            let (drawing, done) = channel::<()>();
            let supervisor = scope.spawn(move || self.supervise(demand, slot, is_large, &done));
            let page = draw();
            drop(drawing);
            // The page of a cancelled check would wrongly say that the history is too hard.
            supervisor.join().expect("the supervisor does not panic")?;
            page
        })
    }

    /// Holds a slot until the page is `done`. Returns the reason if it cancelled the check.
    fn supervise<'a>(
        &'a self,
        demand: &Demand<'_>,
        mut slot: Slot<'a>,
        mut has_slow_slot: bool,
        done: &Receiver<()>,
    ) -> Result<(), Error> {
        let started = Instant::now();
        let mut result = Ok(());
        while done.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if started.elapsed() < self.quick_time {
                continue;
            }
            // Make room for other pages.
            if !has_slow_slot && let Some(slow) = self.slow.take() {
                slot = slow;
                has_slow_slot = true;
            }
            // End a check that nobody waits for, or that would keep a quick slot.
            let Some(check) = demand.check else { continue };
            if (demand.has_visitor_left)() {
                check.cancel();
                result = Err(left());
            } else if !has_slow_slot {
                check.cancel();
                let message = format!(
                    "this check is slow, and {SLOW_SLOTS} other slow pages are being drawn\n\
                     hint: reload when one of them is done, or use `ordeal report`"
                );
                result = Err(Error::new(503, message));
            }
        }
        drop(slot);
        result
    }
}

impl Slots {
    fn take(&self) -> Option<Slot<'_>> {
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1)).ok()?;
        Some(Slot(self))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn left() -> Error {
    Error::new(503, "the page was not drawn, because the connection was closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAYS: &(dyn Fn() -> bool + Sync) = &|| false;

    fn wait_until(condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !condition() {
            assert!(Instant::now() < deadline, "the condition never held");
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Draws a page whose check ends only when it is cancelled, and returns the status.
    fn endless_check(drawing: &Drawing, has_visitor_left: &(dyn Fn() -> bool + Sync)) -> Option<u16> {
        let check = Interim::default();
        let demand = Demand { memory_bytes: 0, check: Some(&check), has_visitor_left };
        let draw = || {
            wait_until(|| check.is_cancelled());
            Ok(())
        };
        drawing.run(&demand, draw).err().map(|error| error.status)
    }

    #[test]
    fn slow_checks_leave_the_quick_slots_free_and_end_with_their_visitors() {
        let drawing = Drawing::new(Duration::ZERO);
        let have_left = std::sync::atomic::AtomicBool::new(false);
        let free = |slots: &Slots| slots.0.load(Ordering::Relaxed);
        thread::scope(|scope| {
            for _ in 0..SLOW_SLOTS {
                scope.spawn(|| {
                    assert_eq!(endless_check(&drawing, &|| have_left.load(Ordering::Relaxed)), Some(503));
                });
            }
            wait_until(|| free(&drawing.slow) == 0 && free(&drawing.quick) == QUICK_SLOTS);
            assert_eq!(endless_check(&drawing, STAYS), Some(503), "one slow check too many");
            let small = Demand { memory_bytes: 0, check: None, has_visitor_left: STAYS };
            assert_eq!(drawing.run(&small, || Ok(7)).ok(), Some(7));
            let large = Demand { memory_bytes: usize::MAX, check: None, has_visitor_left: &|| true };
            assert!(drawing.run(&large, || Ok(7)).is_err(), "it waits for a slow slot");
            have_left.store(true, Ordering::Relaxed);
        });
        assert_eq!((free(&drawing.quick), free(&drawing.slow)), (QUICK_SLOTS, SLOW_SLOTS));
    }
}
