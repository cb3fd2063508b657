//! Recognizes a log line that only reports an error that a fault has injected, such as a full disk.
//!
//! Such a line is new and sounds alarming, but a healthy system logs it too. It is a clue only to what that fault did.

use ordeal_plan::FaultKind;
use ordeal_system::injected_error;

use crate::artifacts::{FaultSpan, LogLine};

/// A program may report an error this long after its fault has ended. A later report shows that it has not recovered.
const LAG_NS: u64 = 2_000_000_000;

/// How a line relates to the injected errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reaction {
    /// It reports none, or an error that no fault explains.
    None,
    /// Its fault is the only suspect.
    Related,
    /// Its fault is one of several that may be the cause.
    Possible,
    /// Its fault is no suspect.
    Unrelated,
}

impl Reaction {
    /// `suspects_ns` has the starts of the suspects among `faults`. Without any, a fault of the window, which begins at
    /// `from_ns`, may be the cause.
    pub(super) fn of(line: &LogLine, faults: &[FaultSpan], suspects_ns: &[u64], from_ns: u64) -> Reaction {
        let Some(at_ns) = line.at_ns else { return Reaction::None };
        let is_source = |fault: &&FaultSpan| {
            matches!(fault.kind.category(), FaultKind::Disk | FaultKind::Resources)
                && fault.asked_ns() <= at_ns
                && fault.undone_ns().is_none_or(|undone_ns| at_ns <= undone_ns.saturating_add(LAG_NS))
        };
        let sources = Vec::from_iter(faults.iter().filter(is_source));
        if sources.is_empty() || !injected_error::is_reported_in(&line.text) {
            return Reaction::None;
        }
        let is_suspect = sources.iter().any(|fault| suspects_ns.contains(&fault.asked_ns()));
        match suspects_ns.len() {
            0 if at_ns >= from_ns => Reaction::Possible,
            1 if is_suspect => Reaction::Related,
            _ if is_suspect => Reaction::Possible,
            _ => Reaction::Unrelated,
        }
    }
}
