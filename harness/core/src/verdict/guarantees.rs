//! Describes the consistency guarantees that are weaker than linearizability.

use ordeal_history::{Kept, Promises};

/// Returns three lines: the verdict of each guarantee, the staleness of reads, and the counts of anomalies.
#[must_use]
pub fn describe_guarantees(promises: &Promises) -> Vec<String> {
    let verdicts = promises.verdicts.iter().map(|report| {
        let words = report.promise.words();
        match report.verdict {
            Kept::Kept => format!("{words} holds"),
            Kept::Unknown => format!("{words} unknown"),
            Kept::Broken => format!("{words} violated ({})", report.broken),
        }
    });
    let is_known = promises.verdicts.iter().any(|report| report.verdict != Kept::Unknown);
    let mut lines = vec![if is_known {
        verdicts.collect::<Vec<_>>().join(", ")
    } else {
        "the weaker guarantees are unknown: values do not identify their writes".to_owned()
    }];
    let staleness = &promises.staleness;
    lines.push(match staleness.stale {
        0 if staleness.reads == 0 => "the staleness of reads is unknown".to_owned(),
        0 => format!("none of the {} reads with a known source was stale", staleness.reads),
        stale => format!(
            "{stale} of {} reads were stale, by at most {:.1} ms and {} writes",
            staleness.reads,
            staleness.worst_ns as f64 / 1e6,
            staleness.worst_writes
        ),
    });
    let (lost, duplicated, phantom) = (promises.lost, promises.duplicated, promises.phantom);
    lines.push(format!(
        "among the reported anomalies: {lost} lost, {duplicated} duplicated, {phantom} phantom"
    ));
    lines
}
