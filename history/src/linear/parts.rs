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
    /// What every object is at first.
    initial: M,
    /// Those that are something else.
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
        // One that is as it was at first is not kept, so that equal states are equal.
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

/// Judges each group of a trace for itself, one after the other, and puts their orders together. The steps are those of all.
pub(super) fn decide_groups<M: Model>(
    initial: &M,
    trace: &Trace<M>,
    groups: &[Vec<usize>],
    limits: &Limits<'_>,
) -> (Decision, u64) {
    let mut steps = 0;
    let mut gave_up = None;
    // Each operation with a moment at which it can take effect: none before it in its order was called later.
    let mut moments: Vec<(u64, usize)> = Vec::with_capacity(trace.len());
    for group in groups {
        let few: Vec<Entry<M::Op, M::Ret>> = group.iter().map(|&at| trace[at].clone()).collect();
        let left = Limits { steps: limits.steps.saturating_sub(steps), ..*limits };
        let (decision, taken) = decide(initial, &few, &left);
        steps += taken;
        match decision {
            Decision::Order(order) => {
                let mut latest = 0;
                moments.extend(order.into_iter().map(|at| {
                    latest = few[at].called.max(latest);
                    (latest, group[at])
                }));
            }
            Decision::NoOrder(stuck) => return (Decision::NoOrder(in_whole(stuck, group)), steps),
            Decision::GaveUp(limit, stuck) => {
                gave_up = gave_up.or(Some(Decision::GaveUp(limit, in_whole(stuck, group))));
            }
        }
    }
    // Those of one group at one moment stay in their order.
    moments.sort_by_key(|&(moment, _)| moment);
    let order = || Decision::Order(moments.into_iter().map(|(_, at)| at).collect());
    (gave_up.unwrap_or_else(order), steps)
}

/// With places of the whole trace for those of a part of it.
fn in_whole(stuck: Stuck, places: &[usize]) -> Stuck {
    Stuck {
        returns: stuck.returns,
        culprit: stuck.culprit.map(|at| places[at]),
        order: stuck.order.into_iter().map(|at| places[at]).collect(),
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
    let decided = parts.par_iter().map(|(key, places)| {
        let entries: Vec<Entry<M::Op, M::Ret>> = places
            .iter()
            .map(|&at| Entry {
                op: trace[at].op.1.clone(),
                called: trace[at].called,
                returned: trace[at].returned.clone(),
            })
            .collect();
        let decision = match decide(initial, &entries, limits).0 {
            Decision::Order(order) => Decision::Order(order.into_iter().map(|at| places[at]).collect()),
            Decision::NoOrder(stuck) => Decision::NoOrder(in_whole(stuck, places)),
            Decision::GaveUp(limit, stuck) => Decision::GaveUp(limit, in_whole(stuck, places)),
        };
        ((*key).clone(), decision)
    });
    decided.collect()
}
