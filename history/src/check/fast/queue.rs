//! Checks a queue without a search if its items are distinct, and puts a violation into words.

use crate::check::search::{Found, replayed, search};
use crate::display::{counted, printable, shortened};
use crate::linear::{Limits, Trace};
use crate::models::draining::Draining;
use crate::models::queue::violation::{Anomaly, Violation};
use crate::operation::Value;

/// The most items that a sentence names.
const NAMED_MAX: usize = 4;

/// The length from which an item is shortened.
const ITEM_CHARS: usize = 60;

/// Decides a queue. Only one whose items repeat needs the search.
pub(in crate::check) fn check(
    initial: &Draining,
    trace: &Trace<Draining>,
    limits: &Limits<'_>,
    may_minimize: bool,
) -> Found {
    match initial.decide_distinct(trace) {
        Some(Ok(order)) => replayed(initial, trace, &order),
        Some(Err(Violation { anomaly, answered, open })) => {
            Found::Invalid { reason: Some(sentence(&anomaly)), culprits: answered, open }
        }
        None => search(initial, trace, limits, may_minimize),
    }
}

fn sentence(anomaly: &Anomaly<&Value>) -> String {
    match anomaly {
        Anomaly::Phantom(item) => format!("phantom item: {} was dequeued, but never enqueued", name(item)),
        Anomaly::Duplicate(item) => {
            format!("duplicate item: {} was enqueued once and dequeued twice", name(item))
        }
        Anomaly::Future(item) => format!("future item: {} was dequeued before its enqueue began", name(item)),
        Anomaly::Reordered { earlier, later } => format!(
            "reordered items: {} was dequeued before {}, which was enqueued first",
            name(later),
            name(earlier)
        ),
        Anomaly::Skipped { earlier, later } => format!(
            "skipped item: {} was dequeued while {}, which was enqueued first, was still in the queue",
            name(later),
            name(earlier)
        ),
        Anomaly::NotEmpty(items) => {
            let held = if items.len() == 1 { "" } else { "at least one of " };
            format!("missed item: the queue was found empty while it held {held}{}", names(items))
        }
        Anomaly::Unordered(items) => format!("no order of the items {} explains the results", names(items)),
    }
}

fn name(item: &Value) -> String {
    printable(&shortened(item, ITEM_CHARS))
}

fn names(items: &[&Value]) -> String {
    let named: Vec<String> = items.iter().take(NAMED_MAX).map(|item| name(item)).collect();
    match items.len() - named.len() {
        0 => named.join(", "),
        others => format!("{} and {}", named.join(", "), counted(others, "other")),
    }
}
