//! Tells the two reasons for unknown outcomes apart, because their remedies differ.
//!
//! An operation that times out needs more time. One that is unknown long before its timeout got an error, such as "not
//! the leader", which the client has not recognized as a refusal.

use ordeal_history::display::Status;
use ordeal_results::artifacts::{Summary, Weakness};

use super::entry::Entry;
use super::errors::{ErrorCount, error_excerpt};
use super::listing::Listing;

/// An error gets about a line of the summary.
const ERROR_CHARS_MAX: usize = 100;

/// If an error is why few operations completed, quotes it in that weakness, and replaces the advice of a longer timeout.
pub fn name_unrecognized_error(weaknesses: &mut [Weakness], summary: &Summary) {
    let Some(weakness) = weaknesses.iter_mut().find(|weakness| weakness.kind == Weakness::FEW_OPERATIONS)
    else {
        return;
    };
    if summary.operations.unknown <= summary.operations.failed {
        return;
    }
    let Ok(listing) = Listing::of_run(&summary.run_dir()) else { return };
    if let Some(error) = frequent_error(&listing.entries(), summary.settings.op_timeout_ms) {
        let reason = format!("{}; many were unknown after: {error}", weakness.reason);
        let hint = "answering `fail` in the client, if that error means that nothing was done";
        *weakness = Weakness::new(Weakness::FEW_OPERATIONS, reason, hint);
    }
}

/// If most unknown outcomes came within half of the timeout, returns the most frequent error among those.
fn frequent_error(operations: &[&dyn Entry], timeout_ms: u64) -> Option<String> {
    let limit_ns = timeout_ms * 1_000_000 / 2;
    let mut quick = Vec::new();
    let mut slow_count = 0;
    for &operation in operations {
        let facts = operation.facts();
        if facts.status != Status::Unknown {
            continue;
        }
        if facts.returned_ns.is_some() && facts.end_ns() - facts.invoked_ns < limit_ns {
            quick.push(operation);
        } else {
            slow_count += 1;
        }
    }
    if quick.len() <= slow_count {
        return None;
    }
    let counts = ErrorCount::all(&quick);
    Some(error_excerpt(&counts.first()?.reason, ERROR_CHARS_MAX))
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Call, ClientId, OpId, Operation, Outcome};

    use super::*;

    fn unknown(after_ms: u64, error: &str) -> Operation {
        Operation {
            id: OpId(0),
            client: ClientId(0),
            key: "k".into(),
            call: Call::Read,
            invoked_ns: 0,
            returned: Some((after_ms * 1_000_000, Outcome::Unknown(error.to_owned()))),
            node: None,
        }
    }

    #[test]
    fn an_error_is_named_only_if_most_unknown_outcomes_are_not_timeouts() {
        for (refusals, timeouts, expected) in [(3, 2, Some("not primary")), (2, 3, None), (0, 0, None)] {
            let mut operations = vec![unknown(5, "n2: not primary"); refusals];
            operations.extend(vec![unknown(500, "timed out"); timeouts]);
            let entries = Vec::from_iter(operations.iter().map(|operation| operation as &dyn Entry));
            assert_eq!(frequent_error(&entries, 500).as_deref(), expected);
        }
    }
}
