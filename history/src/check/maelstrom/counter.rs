//! An eventually consistent counter: each final read is the sum of the acknowledged adds and of some subset of
//! the adds whose outcome is unknown.

use super::{Checker, Findings, Witness, brief, function, no_final_read, unexpected};
use crate::check::Analysis;
use crate::check::report::Verdict;
use crate::display::Status;
use crate::formats::Form;
use crate::formats::jepsen::line::Line;
use crate::formats::jepsen::operations::Op;

/// The limit on disjoint ranges of possible sums. Small deltas merge into a few.
const RANGES_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Counter {
    acknowledged: i128,
    /// The adds that did not fail, and whether each was acknowledged.
    adds: Vec<(i128, bool, Witness)>,
    reads: Vec<(i128, Witness)>,
}

impl Checker for Counter {
    fn add(&mut self, op: &Op, _: &Line, at: Witness, _: &mut Findings) -> Result<(), String> {
        let integer = |form: &Form| {
            form.integer().map(i128::from).ok_or_else(|| format!("{} is not an integer", brief(form)))
        };
        match (function(op), op.status) {
            ("add" | "read", Status::Failed) | ("read", Status::Unknown) => {}
            ("add", status) => {
                let delta = integer(&op.argument)?;
                self.acknowledged += if status == Status::Ok { delta } else { 0 };
                self.adds.push((delta, status == Status::Ok, at));
            }
            ("read", Status::Ok) => self.reads.push((integer(&op.result)?, at)),
            _ => return Err(unexpected(op, "add or read")),
        }
        Ok(())
    }

    fn finish(&mut self, findings: &mut Findings) -> Analysis {
        self.check_bounds(findings);
        let finals: Vec<_> = self.reads.iter().filter(|(_, read)| read.is_final).collect();
        let Some((first_value, first)) = finals.first() else { return no_final_read() };
        let Some(ranges) = self.possible_sums() else {
            return Analysis::new(Verdict::Unknown, "the adds with unknown outcomes allow too many sums");
        };
        for (value, read) in &finals {
            if !ranges.iter().any(|(low, high)| (low..=high).contains(&value)) {
                findings.violation("wrong final value", &[read], || {
                    format!("the final read {read} returned {value}, but {}", self.expectation(&ranges))
                });
            } else if value != first_value {
                findings.strict("divergent final reads", &[read, first], || {
                    format!("the final reads {first} and {read} returned {first_value} and {value}")
                });
            }
        }
        Analysis::new(Verdict::Valid, &format!("all {} final reads match the adds", finals.len()))
    }
}

impl Counter {
    /// Returns the possible final values as sorted, inclusive ranges.
    fn possible_sums(&self) -> Option<Vec<(i128, i128)>> {
        let mut ranges = vec![(self.acknowledged, self.acknowledged)];
        for (delta, ..) in self.adds.iter().filter(|(_, is_acknowledged, _)| !is_acknowledged) {
            ranges.extend(ranges.clone().into_iter().map(|(low, high)| (low + delta, high + delta)));
            ranges.sort_unstable();
            ranges.dedup_by(|next, last| {
                let touches = next.0 <= last.1 + 1;
                if touches {
                    last.1 = last.1.max(next.1);
                }
                touches
            });
            if ranges.len() > RANGES_MAX {
                return None;
            }
        }
        Some(ranges)
    }

    fn expectation(&self, ranges: &[(i128, i128)]) -> String {
        let count = self.adds.iter().filter(|(_, is_acknowledged, _)| *is_acknowledged).count();
        let sum = format!("the {count} acknowledged adds sum to {}", self.acknowledged);
        let range = |(low, high): &(i128, i128)| match low == high {
            true => low.to_string(),
            false => format!("{low} to {high}"),
        };
        let allowed = brief(Vec::from_iter(ranges.iter().map(range)).join(", "));
        match self.adds.len() - count {
            0 => sum,
            unknown => format!("{sum}, and {unknown} with unknown outcomes allow only {allowed}"),
        }
    }

    /// Checks that no read exceeds what the adds invoked before its completion can sum to.
    fn check_bounds(&mut self, findings: &mut Findings) {
        self.adds.sort_by_key(|(.., add)| add.invoked_ns);
        let (mut adds, mut low, mut high) = (self.adds.iter().peekable(), 0, 0);
        for (value, read) in self.reads.iter().filter(|(_, read)| !read.is_final) {
            while let Some((delta, ..)) = adds.next_if(|(.., add)| add.invoked_ns < read.returned_ns) {
                *if *delta < 0 { &mut low } else { &mut high } += delta;
            }
            if !(low..=high).contains(value) {
                findings.strict("impossible read", &[read], || {
                    format!("the read {read} returned {value}, but the adds until then allow {low} to {high}")
                });
            }
        }
    }
}
