//! Describes the consistency guarantees that are weaker than linearizability.

use ordeal_history::display::{Notation, counted, times};
use ordeal_history::{Guarantee, GuaranteeStatus, Guarantees};

/// Returns three lines: the verdict of each guarantee, the staleness of reads, and the counts of anomalies.
#[must_use]
pub fn describe_guarantees(guarantees: &Guarantees, notation: &Notation) -> Vec<String> {
    let verdicts = guarantees.verdicts.iter().map(|report| {
        let words = report.promise.words();
        match report.verdict {
            GuaranteeStatus::Kept => format!("{words} holds"),
            GuaranteeStatus::Unknown => format!("{words} unknown"),
            GuaranteeStatus::Broken if report.promise == Guarantee::SequentialConsistency => {
                format!("{words} violated on {}", counted(report.broken, "key"))
            }
            GuaranteeStatus::Broken => format!("{words} violated {}", times(report.broken)),
        }
    });
    let is_known = guarantees.verdicts.iter().any(|report| report.verdict != GuaranteeStatus::Unknown);
    let mut lines = vec![if is_known {
        verdicts.collect::<Vec<_>>().join(", ")
    } else {
        "the weaker guarantees are unknown: values do not identify their writes".to_owned()
    }];
    let staleness = &guarantees.staleness;
    let worst = if notation.follows_file() {
        notation.span(staleness.worst_ns)
    } else {
        format!("{:.1} ms", staleness.worst_ns as f64 / 1e6)
    };
    lines.push(match staleness.stale {
        0 if staleness.reads == 0 => "the staleness of reads is unknown".to_owned(),
        0 => format!("no stale read among {} whose write is known", counted(staleness.reads, "read")),
        stale => format!(
            "{stale} of {} {} stale, by at most {} and {}",
            counted(staleness.reads, "read"),
            if stale == 1 { "was" } else { "were" },
            worst,
            counted(staleness.worst_writes, "write")
        ),
    });
    lines.push(format!(
        "among the reported anomalies: {}, {}, {}",
        counted(guarantees.lost, "lost update"),
        counted(guarantees.duplicated, "duplicate append"),
        counted(guarantees.phantom, "phantom"),
    ));
    lines
}
