//! The sequence number window of one shard's session.
//!
//! ```text
//! 1 ... settled │ settled + 1 ... next - 1 │ next ...
//! finished      │ issued; some finished    │ not yet issued
//! ```

use std::collections::VecDeque;

use super::ops::OpId;
use crate::wire::{SESSION_WINDOW_MAX, SessionId};

/// A session of a shard, or one that is being opened.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// `None` while it is being opened.
    pub(super) id: Option<SessionId>,
    settled: u64,
    /// Whether each issued number from `settled + 1` on has finished. The first has not.
    finished: VecDeque<bool>,
    /// Writes that wait for the session to be opened, or for space in its window.
    pub(super) waiting: VecDeque<OpId>,
}

impl Session {
    /// The next number, if the session is open and its window is not full.
    pub(super) fn number(&mut self) -> Option<(SessionId, u64)> {
        let id = self.id.filter(|_| self.available() > 0)?;
        self.finished.push_back(false);
        let issued = u64::try_from(self.finished.len()).expect("at most one window");
        Some((id, self.settled + issued))
    }

    /// The free capacity of the window.
    pub(super) fn available(&self) -> usize {
        usize::try_from(SESSION_WINDOW_MAX).expect("a window is small") - self.finished.len()
    }

    /// All writes up to this number have finished.
    pub(super) fn settled(&self) -> u64 {
        self.settled
    }

    /// Marks a write as answered or abandoned.
    pub(super) fn settle(&mut self, sequence: u64) {
        let index = usize::try_from(sequence - self.settled - 1).expect("an issued number");
        self.finished[index] = true;
        while self.finished.front() == Some(&true) {
            self.finished.pop_front();
            self.settled += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_issued_once_and_settled_in_any_order() {
        let mut session = Session::default();
        assert_eq!(session.number(), None, "not open yet");
        session.id = Some(SessionId(7));
        for sequence in 1..=SESSION_WINDOW_MAX {
            assert_eq!(session.number(), Some((SessionId(7), sequence)));
        }
        assert_eq!((session.number(), session.available()), (None, 0), "the window is full");
        session.settle(2);
        assert_eq!((session.settled(), session.available()), (0, 0), "1 may be retried");
        session.settle(1);
        assert_eq!((session.settled(), session.available()), (2, 2));
        assert_eq!(session.number(), Some((SessionId(7), SESSION_WINDOW_MAX + 1)));
    }
}
