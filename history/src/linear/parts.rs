//! Checks independent objects separately (Herlihy and Wing's locality; Horn and Kroening, "Faster
//! linearizability checking via P-compositionality").

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;

use rayon::prelude::*;

use super::{Decision, Entry, Limits, Model, Stuck, Trace, decide};

/// A map of independent objects as one model. An operation is a key and an operation on that object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Keyed<K: Ord, M> {
    /// The initial state of every object.
    initial: M,
    /// The objects that are not in the initial state.
    objects: BTreeMap<K, M>,
}

impl<K: Ord, M> Keyed<K, M> {
    /// Returns a map in which every object has the given initial state.
    pub fn new(initial: M) -> Self {
        Keyed { initial, objects: BTreeMap::new() }
    }
}

impl<K, M> Model for Keyed<K, M>
where
    K: Ord + Clone + Hash + Debug + Send + Sync,
    M: Model,
{
    type Op = (K, M::Op);
    type Ret = M::Ret;

    fn step(&self, (key, op): &(K, M::Op), ret: Option<&M::Ret>) -> Option<Self> {
        let next = self.objects.get(key).unwrap_or(&self.initial).step(op, ret)?;
        let mut all = self.clone();
        // Objects in the initial state are not stored, so that equal states compare equal.
        if next == self.initial {
            all.objects.remove(key);
        } else {
            all.objects.insert(key.clone(), next);
        }
        Some(all)
    }

    fn is_pure((_, op): &(K, M::Op), ret: Option<&M::Ret>) -> bool {
        M::is_pure(op, ret)
    }

    /// The operations of each object.
    fn groups(trace: &Trace<Self>) -> Option<Vec<Vec<usize>>> {
        let mut groups: BTreeMap<&K, Vec<usize>> = BTreeMap::new();
        trace.iter().enumerate().for_each(|(at, entry)| groups.entry(&entry.op.0).or_default().push(at));
        Some(groups.into_values().collect())
    }

    fn heap_bytes(&self) -> usize {
        self.objects.values().map(|object| size_of::<(K, M)>() + object.heap_bytes()).sum()
    }
}

/// Checks the groups of a trace in sequence and merges their linearizations. Also returns the total steps.
pub(super) fn decide_groups<M: Model>(
    initial: &M,
    trace: &Trace<M>,
    groups: &[Vec<usize>],
    limits: &Limits<'_>,
) -> (Decision, u64) {
    let mut steps = 0;
    let mut gave_up = None;
    // Each operation with its linearization point: the latest invocation up to it in its group's order.
    let mut points: Vec<(u64, usize)> = Vec::with_capacity(trace.len());
    for group in groups {
        let entries: Vec<Entry<M::Op, M::Ret>> = group.iter().map(|&at| trace[at].clone()).collect();
        let remaining = Limits { steps: limits.steps.saturating_sub(steps), ..*limits };
        let (decision, taken) = decide(initial, &entries, &remaining);
        steps += taken;
        match decision {
            Decision::Order(order) => {
                let mut latest = 0;
                points.extend(order.into_iter().map(|at| {
                    latest = entries[at].called.max(latest);
                    (latest, group[at])
                }));
            }
            Decision::NoOrder(stuck) => return (Decision::NoOrder(in_whole(stuck, group)), steps),
            Decision::GaveUp(limit, stuck) => {
                gave_up = gave_up.or(Some(Decision::GaveUp(limit, in_whole(stuck, group))));
            }
        }
    }
    // The stable sort keeps a group's order among equal linearization points.
    points.sort_by_key(|&(point, _)| point);
    let order = || Decision::Order(points.into_iter().map(|(_, at)| at).collect());
    (gave_up.unwrap_or_else(order), steps)
}

/// Maps positions in a group to positions in the whole trace.
fn in_whole(stuck: Stuck, positions: &[usize]) -> Stuck {
    Stuck {
        returns: stuck.returns,
        culprit: stuck.culprit.map(|at| positions[at]),
        order: stuck.order.into_iter().map(|at| positions[at]).collect(),
    }
}

/// Checks each object separately and in parallel. Keys ascend, and orders are positions in the whole trace.
pub fn decide_in_parts<K, M>(
    initial: &M,
    trace: &Trace<Keyed<K, M>>,
    limits: &Limits<'_>,
) -> Vec<(K, Decision)>
where
    K: Ord + Clone + Hash + Debug + Send + Sync,
    M: Model,
{
    let mut parts: BTreeMap<&K, Vec<usize>> = BTreeMap::new();
    for (at, entry) in trace.iter().enumerate() {
        parts.entry(&entry.op.0).or_default().push(at);
    }
    let parts: Vec<(&K, Vec<usize>)> = parts.into_iter().collect();
    let decided = parts.par_iter().map(|(key, positions)| {
        let entries: Vec<Entry<M::Op, M::Ret>> = positions
            .iter()
            .map(|&at| Entry {
                op: trace[at].op.1.clone(),
                called: trace[at].called,
                returned: trace[at].returned.clone(),
            })
            .collect();
        let decision = match decide(initial, &entries, limits).0 {
            Decision::Order(order) => Decision::Order(order.into_iter().map(|at| positions[at]).collect()),
            Decision::NoOrder(stuck) => Decision::NoOrder(in_whole(stuck, positions)),
            Decision::GaveUp(limit, stuck) => Decision::GaveUp(limit, in_whole(stuck, positions)),
        };
        ((*key).clone(), decision)
    });
    decided.collect()
}
