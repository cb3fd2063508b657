//! The findings of a check that is still running, for a caller that may have to end it early.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::Analysis;
use super::report::Verdict;

/// The violation found so far, and whether the check is still wanted. Clones share both.
#[derive(Debug, Clone, Default)]
pub struct Interim {
    violation: Arc<Mutex<Option<String>>>,
    is_cancelled: Arc<AtomicBool>,
}

impl Interim {
    /// Returns the reason why the history is invalid, once that is proven.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.violation.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the reason for an invalid verdict. Later ones replace it, because they explain more.
    pub(super) fn note(&self, verdict: Verdict, reason: impl FnOnce() -> String) {
        if verdict == Verdict::Invalid {
            self.set(Some(reason()));
        }
    }

    /// Ends the search for a linearization, which leaves the undecided keys unknown.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Whether [`Interim::cancel`] has been called.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    pub(super) fn stop_flag(&self) -> &AtomicBool {
        &self.is_cancelled
    }

    pub(super) fn note_analysis(&self, analysis: &Analysis) {
        self.note(analysis.verdict, || analysis.reason.clone());
    }

    pub(super) fn set(&self, reason: Option<String>) {
        *self.violation.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }
}
