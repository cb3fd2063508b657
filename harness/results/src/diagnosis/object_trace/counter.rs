//! Infers from the reads of a growing counter which of its adds they include.
//!
//! Adds have no identity. A read misses one if it is below the sum of those that were acknowledged before it began.
//! An add that overlaps a read can hide such a deficit, so a sighting must cover the overlapping adds too.

use ordeal_workload::Operation;

use super::{Evidence, acknowledged_ns, look, result};

/// The running sum of some adds, by time.
struct Sums(Vec<(u64, i128)>);

/// Follows the deficit of the first `cited` read through the `related` operations of its counter.
pub(super) fn follow<'a>(cited: &[&'a Operation], related: &[&'a Operation]) -> Option<Evidence<'a>> {
    let (mut by_start, mut by_end) = (Vec::new(), Vec::new());
    for add in related.iter().filter(|operation| operation.op.f == "add") {
        // With a negative add, a low read proves nothing.
        let delta = i128::from(add.op.value.as_u64()?);
        if let Some(end_ns) = acknowledged_ns(add) {
            by_start.push((add.invoked_ns, delta));
            by_end.push((end_ns, delta));
        }
    }
    let (begun, ended) = (Sums::new(by_start), Sums::new(by_end));
    let mut looks = Vec::new();
    for read in related.iter().copied().filter(|operation| operation.op.f == "read") {
        let (Some(found), Some(end_ns)) = (result(read), read.returned_ns) else { continue };
        let value = i128::from(found.as_i64().unwrap_or(0));
        if value < ended.before(read.invoked_ns) {
            looks.push(look(read, false));
        } else if value >= begun.before(end_ns) {
            looks.push(look(read, true));
        }
    }
    let culprit = *cited.first()?;
    if !looks.iter().any(|look| look.item.id == culprit.id && !look.has_value) {
        return None;
    }
    Some(Evidence { value: None, write: None, looks, culprit })
}

impl Sums {
    fn new(mut deltas: Vec<(u64, i128)>) -> Sums {
        deltas.sort_unstable();
        let mut sum = 0;
        for (_, delta) in &mut deltas {
            sum += *delta;
            *delta = sum;
        }
        Sums(deltas)
    }

    fn before(&self, time_ns: u64) -> i128 {
        let count = self.0.partition_point(|(at_ns, _)| *at_ns < time_ns);
        self.0[..count].last().map_or(0, |(_, sum)| *sum)
    }
}
