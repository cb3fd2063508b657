//! Pauses half of the clients between two of their operations, as a long garbage collection would. They keep their
//! locks, sessions and connections, while the others carry on.

use std::sync::{Condvar, Mutex, PoisonError};

use ordeal_base::threads::Lock;

use crate::op::Client;

#[derive(Default)]
pub struct Pause {
    /// The remainder of the paused clients' numbers when divided by two, and how many of them are waiting.
    state: Mutex<(Option<usize>, usize)>,
    ended: Condvar,
}

impl Pause {
    pub fn begin(&self, is_odd: bool) {
        self.state.locked().0 = Some(is_odd.into());
    }

    pub fn waiting(&self) -> usize {
        self.state.locked().1
    }

    /// Returns the number of clients that were waiting.
    pub fn end(&self) -> usize {
        let mut state = self.state.locked();
        state.0 = None;
        self.ended.notify_all();
        state.1
    }

    /// Waits for as long as the client with this number is paused.
    pub fn obey(&self, number: usize, client: &mut dyn Client) {
        let (mut state, is_paused) =
            (self.state.locked(), |state: &mut (_, usize)| state.0 == Some(number % 2));
        if is_paused(&mut state) {
            client.set_paused(true);
            state.1 += 1;
            self.ended.wait_while(state, is_paused).unwrap_or_else(PoisonError::into_inner).1 -= 1;
            client.set_paused(false);
        }
    }
}
