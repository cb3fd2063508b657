//! Keeps a failure that comes again and again from taking the night's time.
//!
//! A node that is stuck or does not start costs a long wait, and often the rest of its run. Once the night has seen such a
//! failure, most runs stop waiting for it early. The others wait in full, because another bug may begin in the same way.

use std::collections::BTreeSet;

/// The last run of this many waits in full.
const FULL_WAIT_CYCLE: u64 = 10;

/// The signatures of tonight's failures of the cluster.
#[derive(Default)]
pub(super) struct Repeats(BTreeSet<String>);

impl Repeats {
    pub(super) fn note(&mut self, signature: &str) {
        self.0.insert(signature.to_owned());
    }

    /// Returns the known signatures, unless the run with this number must wait in full.
    pub(super) fn known(&self, run: u64) -> Option<Vec<&str>> {
        if (run + 1).is_multiple_of(FULL_WAIT_CYCLE) {
            return None;
        }
        Some(self.0.iter().map(String::as_str).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_runs_stop_waiting_after_one_sighting() {
        let mut repeats = Repeats::default();
        repeats.note("stuck");
        assert_eq!(Vec::from_iter((0..100).filter_map(|run| repeats.known(run))), [["stuck"]; 90]);
    }
}
