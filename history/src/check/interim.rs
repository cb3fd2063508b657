//! The findings of a check that is still running, for a caller that may have to end it early.

use std::sync::{Arc, Mutex, PoisonError};

use super::Analysis;
use super::report::Verdict;

/// The violation found so far. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Interim(Arc<Mutex<Option<String>>>);

impl Interim {
    /// Returns a sentence such as `invalid: …`, once a violation is proven.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the sentence of an invalid verdict. Later ones replace it, because they explain more.
    pub fn note(&self, verdict: Verdict, sentence: impl FnOnce() -> String) {
        if verdict == Verdict::Invalid {
            self.set(Some(sentence()));
        }
    }

    pub(super) fn note_analysis(&self, analysis: &Analysis) {
        self.note(analysis.verdict, || analysis.sentence.clone());
    }

    pub(super) fn set(&self, sentence: Option<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = sentence;
    }
}
