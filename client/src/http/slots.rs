//! Limits the gateway's connections. At the limit, a new connection evicts the one that has waited longest
//! for its client, so that idle or stalled clients cannot lock others out.
//!
//! A connection is never evicted while its request executes, and an evicted one executes no further request.

use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// Each connection may hold a client, and a node accepts 400 of those.
const PERSISTENT_MAX: usize = 128;
/// Further connections, which serve one request each.
const OVERFLOW_MAX: usize = 16;
/// A persistent connection is safe from eviction for this long, since its next request may be on the way.
const GRACE_TIME: Duration = Duration::from_secs(1);

/// The open connections. Only the accepting thread uses the list.
#[derive(Default)]
pub(super) struct Slots(Vec<Weak<Slot>>);

/// One connection. Dropping it closes the socket and frees the slot.
pub(super) struct Slot {
    pub(super) socket: TcpStream,
    pub(super) is_persistent: bool,
    state: Mutex<State>,
}

#[derive(Clone, Copy)]
enum State {
    /// Waits for the client. An eviction shuts down the given direction, which wakes the thread.
    Waiting(Instant, Shutdown),
    Executing,
    Evicted,
}

impl Slots {
    /// Finds a slot for a connection, or returns it if all others are in use.
    pub(super) fn admit(&mut self, socket: TcpStream) -> Result<Arc<Slot>, TcpStream> {
        self.0.retain(|slot| slot.upgrade().is_some_and(|slot| !slot.is_evicted()));
        let is_persistent = self.make_space(true, PERSISTENT_MAX, GRACE_TIME);
        if !is_persistent && !self.make_space(false, OVERFLOW_MAX, Duration::ZERO) {
            return Err(socket);
        }
        let state = Mutex::new(State::Waiting(Instant::now(), Shutdown::Read));
        let slot = Arc::new(Slot { socket, is_persistent, state });
        self.0.push(Arc::downgrade(&slot));
        Ok(slot)
    }

    fn make_space(&self, is_persistent: bool, limit: usize, grace: Duration) -> bool {
        let slots =
            || self.0.iter().filter_map(Weak::upgrade).filter(|slot| slot.is_persistent == is_persistent);
        if slots().count() < limit {
            return true;
        }
        let mut waiting: Vec<_> = slots().filter_map(|slot| Some((slot.waiting_since()?, slot))).collect();
        waiting.sort_by_key(|&(since, _)| since);
        waiting.iter().any(|(_, slot)| slot.evict(grace))
    }
}

impl Slot {
    /// Notes that the connection waits from now on for the client to send (`Read`) or to receive (`Both`).
    pub(super) fn wait(&self, direction: Shutdown) {
        self.enter(State::Waiting(Instant::now(), direction));
    }

    /// Protects the connection from eviction. Returns false if that comes too late.
    pub(super) fn execute(&self) -> bool {
        self.enter(State::Executing)
    }

    pub(super) fn is_evicted(&self) -> bool {
        matches!(*self.state(), State::Evicted)
    }

    fn waiting_since(&self) -> Option<Instant> {
        if let State::Waiting(since, _) = *self.state() { Some(since) } else { None }
    }

    fn evict(&self, grace: Duration) -> bool {
        let mut state = self.state();
        match *state {
            State::Waiting(since, direction) if since.elapsed() >= grace => {
                *state = State::Evicted;
                let _already_reset = self.socket.shutdown(direction);
                true
            }
            State::Waiting(..) | State::Executing | State::Evicted => false,
        }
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
