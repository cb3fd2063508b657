//! Selects the stalls that may have caused a failure, and reports a weakness if stalls had no effect.

use super::weak::SKIPPED_FAULTS;
use crate::artifacts::{Coverage, Stall, Suggestion, Weakness};
use crate::hint;

const SUSPECTS_MAX: usize = 5;
/// How long before the window of a diagnosis a stall may have ended.
const LEAD_NS: u64 = 3_000_000_000;
/// A stall that ended this long before the failure counts half.
const HALF_WEIGHT_NS: u64 = 500_000_000;

/// Returns the last long stalls before a failure, in order, and at most one for each function.
pub(crate) fn suspects(stalls: impl Iterator<Item = Stall>, from_ns: u64, until_ns: u64) -> Vec<Stall> {
    let mut near =
        Vec::from_iter(stalls.filter(|it| it.at_ns <= until_ns && it.until_ns + LEAD_NS >= from_ns));
    let weight = |stall: &Stall| {
        // The cause is most likely near the write in question, or near the failure.
        let distance_ns = until_ns.saturating_sub(stall.until_ns).min(2 * from_ns.abs_diff(stall.until_ns));
        stall.length_ns() as f64 / (distance_ns + HALF_WEIGHT_NS) as f64
    };
    near.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
    let mut suspects = Vec::<Stall>::new();
    for stall in near {
        if suspects.len() < SUSPECTS_MAX && suspects.iter().all(|other| other.function != stall.function) {
            suspects.push(stall);
        }
    }
    suspects.sort_by_key(|stall| stall.at_ns);
    suspects
}

pub(super) fn missing_stalls(coverage: &Coverage) -> Option<Weakness> {
    let stalls = coverage.stalls.as_ref()?;
    let (reason, hint) = match stalls.refused.first() {
        Some(reason) if stalls.count == 0 => {
            (format!("no stalls in {reason}"), hint!["a run without stalls"])
        }
        _ if !stalls.unmatched.is_empty() => (
            format!("no function matches {}", stalls.unmatched.join(", ")),
            hint![
                "a name from stalls.jsonl of a run without ",
                Suggestion::flag("stall-at"),
                "; inlined functions have none"
            ],
        ),
        _ if stalls.count == 0 && stalls.python_processes == 0 => (
            "no thread was stalled".to_owned(),
            hint![
                "a longer ",
                Suggestion::Time(None),
                ", a ",
                Suggestion::flag("stall-at"),
                " that matches a function which runs, or a role that allows `pause`"
            ],
        ),
        _ => return None,
    };
    Some(Weakness::new(SKIPPED_FAULTS, reason, hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspects_are_long_and_recent_and_name_each_function_once() {
        let stall = |function: &str, at_ms: u64, length_ms: u64| Stall {
            at_ns: at_ms * 1_000_000,
            until_ns: (at_ms + length_ms) * 1_000_000,
            node: "n1".to_owned(),
            thread: 1,
            function: function.to_owned(),
        };
        let mut stalls = vec![stall("old", 100, 900), stall("late", 10_100, 900), stall("cause", 9_600, 300)];
        stalls.extend((0..9).map(|index| stall(&format!("short{index}"), 9_900 + index, 1)));
        stalls.extend([stall("cause", 9_000, 200), stall("long", 7_000, 900)]);
        let suspects = suspects(stalls.into_iter(), 5_000_000_000, 10_000_000_000);
        let names = Vec::from_iter(suspects.iter().map(|it| it.function.as_str()));
        assert_eq!(names, ["long", "cause", "short6", "short7", "short8"]);
        assert_eq!(suspects[1].at_ns, 9_600_000_000);
    }
}
