//! Limits the gateway's connections. At the limit, a new connection evicts the one that has waited longest
//! for its client, so that idle or stalled clients cannot lock others out.
//!
//! A connection is never evicted while its request executes, and an evicted one starts no further call to the cluster.
//!
//! Without a majority, every request for the cluster executes until its timeout. Such requests may therefore take only
//! some of the slots, and the rest stay open to *probes*, which need no majority.

use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// Each connection may hold a client, and a node accepts 400 of those.
const PERSISTENT_MAX: usize = 128;
/// Further connections, which serve one request each.
const OVERFLOW_MAX: usize = 16;
/// How many of those may execute something other than a probe.
const OVERFLOW_CALLS_MAX: usize = OVERFLOW_MAX / 2;
/// A persistent connection is safe from eviction for this long, since its next request may be on the way.
const GRACE_TIME: Duration = Duration::from_secs(1);
/// The same for the other connections, or clients that retry at once would evict a probe before it is sent.
const OVERFLOW_GRACE_TIME: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The open connections. Only the accepting thread uses the list.
#[derive(Default)]
pub(super) struct Slots {
    open: Vec<Weak<Slot>>,
    overflow_calls: Arc<AtomicUsize>,
}

/// One connection. Dropping it closes the socket and frees the slot.
pub(super) struct Slot {
    pub(super) socket: TcpStream,
    pub(super) is_persistent: bool,
    state: Mutex<State>,
    overflow_calls: Arc<AtomicUsize>,
}

/// The right to execute a request for the cluster. It holds the counter to which it returns, if any.
pub(super) struct Permit<'a>(Option<&'a AtomicUsize>);

#[derive(Clone, Copy)]
enum State {
    /// Waits for the client. An eviction shuts down the given direction, which wakes the thread.
    Waiting(Instant, Shutdown),
    Executing,
    /// Has sent its last response, and only waits for the client to close. It gets no grace time.
    Lingering(Instant),
    Evicted,
}

impl Slots {
    /// Finds a slot for a connection, or returns it if all others are in use. It may wait for a short grace time to end.
    pub(super) fn admit(&mut self, socket: TcpStream) -> Result<Arc<Slot>, TcpStream> {
        let is_persistent = loop {
            self.open.retain(|slot| slot.upgrade().is_some_and(|slot| !slot.is_evicted()));
            if self.make_space(true, PERSISTENT_MAX, GRACE_TIME) {
                break true;
            }
            if self.make_space(false, OVERFLOW_MAX, OVERFLOW_GRACE_TIME) {
                break false;
            }
            if self.of_kind(false).filter(|slot| slot.waiting_since().is_none()).count() >= OVERFLOW_MAX {
                return Err(socket);
            }
            thread::sleep(POLL_INTERVAL);
        };
        let state = Mutex::new(State::Waiting(Instant::now(), Shutdown::Read));
        let overflow_calls = Arc::clone(&self.overflow_calls);
        let slot = Arc::new(Slot { socket, is_persistent, state, overflow_calls });
        self.open.push(Arc::downgrade(&slot));
        Ok(slot)
    }

    fn make_space(&self, is_persistent: bool, limit: usize, grace: Duration) -> bool {
        if self.of_kind(is_persistent).count() < limit {
            return true;
        }
        let slots = self.of_kind(is_persistent);
        let mut waiting: Vec<_> = slots.filter_map(|slot| Some((slot.waiting_since()?, slot))).collect();
        waiting.sort_by_key(|&(since, _)| since);
        waiting.iter().any(|(_, slot)| slot.evict(grace))
    }

    fn of_kind(&self, is_persistent: bool) -> impl Iterator<Item = Arc<Slot>> {
        self.open.iter().filter_map(Weak::upgrade).filter(move |slot| slot.is_persistent == is_persistent)
    }
}

impl Slot {
    /// Notes that the connection waits from now on for the client to send (`Read`) or to receive (`Both`).
    pub(super) fn wait(&self, direction: Shutdown) {
        self.enter(State::Waiting(Instant::now(), direction));
    }

    /// Notes that the last response has been sent.
    pub(super) fn linger(&self) {
        self.enter(State::Lingering(Instant::now()));
    }

    /// Protects the connection from eviction. Returns false if that comes too late.
    pub(super) fn execute(&self) -> bool {
        self.enter(State::Executing)
    }

    /// Like [`Slot::execute`], for a request that may wait for the cluster. Also fails if too many do.
    pub(super) fn execute_call(&self) -> Option<Permit<'_>> {
        let mut permit = Permit(None);
        if !self.is_persistent {
            permit.0 = Some(&self.overflow_calls);
            if self.overflow_calls.fetch_add(1, Ordering::Relaxed) >= OVERFLOW_CALLS_MAX {
                return None;
            }
        }
        self.execute().then_some(permit)
    }

    pub(super) fn is_evicted(&self) -> bool {
        matches!(*self.state(), State::Evicted)
    }

    fn waiting_since(&self) -> Option<Instant> {
        match *self.state() {
            State::Waiting(since, _) | State::Lingering(since) => Some(since),
            State::Executing | State::Evicted => None,
        }
    }

    fn evict(&self, grace: Duration) -> bool {
        let mut state = self.state();
        let direction = match *state {
            State::Waiting(since, direction) if since.elapsed() >= grace => direction,
            State::Lingering(_) => Shutdown::Read,
            State::Waiting(..) | State::Executing | State::Evicted => return false,
        };
        *state = State::Evicted;
        let _already_reset = self.socket.shutdown(direction);
        true
    }

    fn enter(&self, next: State) -> bool {
        let mut state = self.state();
        let is_open = !matches!(*state, State::Evicted);
        if is_open {
            *state = next;
        }
        is_open
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some(calls) = self.0 {
            calls.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
