//! Chooses the operations that a page embeds, if a history has too many.

use std::collections::HashSet;

use ordeal_history::display::Status;

use super::entry::Entry;

const OPERATIONS_MAX: usize = 200_000;

/// Operations by invocation time.
pub(super) struct Sample<'a> {
    pub entries: Vec<&'a dyn Entry>,
    /// The number of operations that each stands for. It is empty if none was left out.
    pub weights: Vec<usize>,
}

impl<'a> Sample<'a> {
    /// Keeps the `cited` operations, those around `focus_ns`, and an even sample of the rest. Errors are sampled apart
    /// from successes, so that rare ones all remain.
    pub fn of(all: &[&'a dyn Entry], cited: &HashSet<u64>, focus_ns: u64) -> Sample<'a> {
        let mut all = all.to_vec();
        all.sort_by_key(|op| op.facts().invoked_ns);
        if all.len() <= OPERATIONS_MAX {
            return Sample { entries: all, weights: Vec::new() };
        }
        let focus = all.partition_point(|op| op.facts().invoked_ns < focus_ns);
        let radius = if cited.is_empty() { 0 } else { OPERATIONS_MAX / 4 };
        let space = OPERATIONS_MAX - 2 * radius;
        let errors = all.iter().filter(|op| op.facts().status != Status::Ok).count();
        let error_step = errors.div_ceil(space / 2).max(1);
        let steps = [(all.len() - errors).div_ceil(space - errors.div_ceil(error_step)).max(1), error_step];
        let mut seen = [0_usize; 2];
        let mut sample = Sample { entries: Vec::new(), weights: Vec::new() };
        for (at, op) in all.into_iter().enumerate() {
            let facts = op.facts();
            let class = usize::from(facts.status != Status::Ok);
            let is_whole = at.abs_diff(focus) < radius || cited.contains(&facts.id);
            if is_whole || seen[class].is_multiple_of(steps[class]) {
                sample.entries.push(op);
                sample.weights.push(if is_whole { 1 } else { steps[class] });
            }
            seen[class] += usize::from(!is_whole);
        }
        sample
    }
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Call, Claim, ClientId, OpId, Operation, Outcome};

    use super::*;
    use crate::listing::entries;

    #[test]
    fn a_sample_keeps_rare_errors_and_its_weights_add_up() {
        let operation = |id: u64| {
            let outcome = match id % 10_000 {
                1 => Outcome::Failed(String::new()),
                _ => Outcome::Ok(Answer::Value(None), Claim::default()),
            };
            let (client, key, returned) = (ClientId(0), "k".into(), Some((id, outcome)));
            Operation { id: OpId(id), client, key, call: Call::Read, invoked_ns: id, returned, node: None }
        };
        let operations = Vec::from_iter((0..500_000).map(operation));
        let sample = Sample::of(&entries(&operations), &HashSet::from([3, 250_000]), 250_000);
        assert!(sample.entries.len() <= OPERATIONS_MAX && sample.entries.iter().any(|op| op.facts().id == 3));
        assert_eq!(sample.entries.iter().filter(|op| op.error().is_some()).count(), 50);
        assert!(sample.weights.iter().sum::<usize>().abs_diff(500_000) < 10);
    }
}
