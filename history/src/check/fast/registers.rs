//! The fast path for keys on which each value is written once, by a write or a compare-and-set.
//!
//! A *cluster* is a write with all operations that observe its value; it is contiguous in every
//! linearization. A successful compare-and-set directly follows the cluster of its expected value, so
//! clusters form *blocks* with a forced order. Real time orders the blocks (see `zones`).
//!
//! * An unacknowledged write took effect if its value was observed, and can be dropped otherwise.
//! * A compare-and-set that failed without reporting a value is inserted afterwards, at a point where the key
//!   held another value than expected. If that fails, the search decides.

use rayon::prelude::*;
use rustc_hash::FxHashMap;

use super::Fast;
use super::values::{PREFETCH, Values};
use super::zones::{Zone, order};
use crate::check::problem::View;
use crate::operation::{Answer, Call};

const NONE: u32 = u32::MAX;

/// The cluster of the initial state, in which the key is absent.
const ABSENT: u32 = 0;

/// A key with fewer batches of lookups is not worth a second thread.
const BATCHES_PER_TASK: usize = 1024;

/// A value with its writer and its readers.
#[derive(Debug, Clone, Copy)]
struct Cluster {
    /// [`NONE`] for the absent key.
    writer: u32,
    /// The cluster that the writer replaced, if it is a compare-and-set.
    from: u32,
    /// The cluster that replaced this one by a compare-and-set.
    next: u32,
    /// The operations that observed the value: their count, their offset in [`Key::readers`], their zone, and
    /// the two that define its ends.
    readers: u32,
    begin: u32,
    zone: Zone,
    first: u32,
    last: u32,
    /// Whether the key certainly held the value at some time.
    is_present: bool,
}

struct Key<'a> {
    views: &'a [View<'a>],
    clusters: Vec<Cluster>,
    /// The cluster that each read-only operation observed.
    observed: Vec<u32>,
    readers: Vec<u32>,
    /// Whether a reader was invoked before an earlier one of its cluster.
    has_unsorted_readers: bool,
    /// The failed compare-and-sets that reported no value, each with the cluster that it expected.
    valueless_failures: Vec<(u32, u32)>,
}

/// Decides a key, if each value is written once.
pub(super) fn decide(views: &[View<'_>]) -> Option<Fast> {
    let (mut key, values) = Key::with_writers(views)?;
    if let Some(violation) = key.assign_readers(&values) {
        return Some(violation);
    }
    if let Some(violation) = key.link() {
        return Some(violation);
    }
    key.collect_readers();
    key.linearize()
}

/// Whether each value is written once, and each result names the value that it found.
pub(super) fn has_forced_blocks(views: &[View<'_>]) -> bool {
    let is_valueless = |view: &View<'_>| matches!(view.answer(), Some((_, Answer::CasFailed(None))));
    !views.iter().any(is_valueless) && Key::with_writers(views).is_some()
}

fn called(view: &View<'_>) -> u64 {
    view.operation.invoked_ns
}

fn returned(view: &View<'_>) -> u64 {
    view.answer().map_or(u64::MAX, |(ns, _)| ns.max(called(view)))
}

fn index(at: usize) -> u32 {
    u32::try_from(at).expect("the caller limits operations to 2^32")
}

/// Returns the value that an operation wrote or may have written.
fn written<'a>(view: &View<'a>) -> Option<&'a str> {
    match (&view.operation.call, view.answer()) {
        (Call::Write(value), _) => Some(value),
        (Call::Cas { new, .. }, None | Some((_, Answer::CasDone))) => Some(new),
        (Call::Cas { .. }, Some(_)) | (Call::Read | Call::Delete | Call::Append(_) | Call::Txn(_), _) => None,
    }
}

/// Returns the value that an operation observed.
fn seen<'a>(view: &View<'a>) -> Option<&'a str> {
    match view.answer() {
        Some((_, Answer::Value(value) | Answer::CasFailed(value))) => value.as_deref(),
        Some((_, Answer::Done | Answer::CasDone | Answer::CasFailedAbsent | Answer::Txn(_))) | None => None,
    }
}

/// Returns the cluster of a value. Cluster 0 is the absent key.
fn cluster_of(values: &Values<'_>, value: &str) -> Option<u32> {
    values.number(value).map(|number| number + 1)
}

/// Returns for each operation the cluster of the value that it observed: [`ABSENT`] if it observed no value,
/// and [`NONE`] if that was never written. The lookups mostly wait for memory, so they run on all cores.
fn seen_clusters(views: &[View<'_>], values: &Values<'_>) -> Vec<u32> {
    let mut clusters = vec![ABSENT; views.len()];
    let batches = clusters.par_chunks_mut(PREFETCH).zip(views.par_chunks(PREFETCH));
    batches.with_min_len(BATCHES_PER_TASK).for_each(|(clusters, views)| {
        values.prefetch(views.iter().filter_map(seen));
        for (cluster, view) in clusters.iter_mut().zip(views) {
            *cluster = seen(view).map_or(ABSENT, |value| cluster_of(values, value).unwrap_or(NONE));
        }
    });
    clusters
}

impl<'a> Key<'a> {
    /// Creates a cluster for each written value. Returns `None` if a value is written twice, or if there are
    /// deletes, appends or transactions.
    fn with_writers(views: &'a [View<'a>]) -> Option<(Self, Values<'a>)> {
        let cluster = Cluster {
            writer: NONE,
            from: NONE,
            next: NONE,
            readers: 0,
            begin: 0,
            zone: Zone::EMPTY,
            first: NONE,
            last: NONE,
            is_present: false,
        };
        // Capacity that stays unused costs less than a pass that counts the writes.
        let mut clusters = Vec::with_capacity(views.len() + 1);
        clusters.push(Cluster { is_present: true, ..cluster });
        let mut texts = Vec::with_capacity(views.len());
        for (at, view) in views.iter().enumerate() {
            if matches!(view.operation.call, Call::Delete | Call::Append(_) | Call::Txn(_)) {
                return None;
            }
            let Some(value) = written(view) else { continue };
            texts.push(value);
            clusters.push(Cluster { writer: index(at), is_present: view.answer().is_some(), ..cluster });
        }
        let values = Values::of_distinct(texts)?;
        let key = Key {
            views,
            clusters,
            observed: vec![NONE; views.len()],
            readers: Vec::new(),
            has_unsorted_readers: false,
            valueless_failures: Vec::new(),
        };
        Some((key, values))
    }

    /// Assigns each result to the cluster that it observed.
    fn assign_readers(&mut self, values: &Values<'_>) -> Option<Fast> {
        let mut expectations: Vec<(u32, u32)> = Vec::new();
        for ((at, view), cluster) in (0..).zip(self.views).zip(seen_clusters(self.views, values)) {
            let find = |value: Option<&str>| value.map_or(Some(ABSENT), |value| cluster_of(values, value));
            let call = &view.operation.call;
            let expected = match call {
                Call::Cas { expected, .. } => find(expected.as_deref()),
                Call::Read | Call::Write(_) | Call::Append(_) | Call::Delete | Call::Txn(_) => None,
            };
            match view.answer().map(|(_, answer)| answer) {
                Some(Answer::Value(_) | Answer::CasFailed(Some(_)) | Answer::CasFailedAbsent) => {}
                Some(Answer::CasFailed(None)) => {
                    self.valueless_failures.extend(expected.map(|expected| (at, expected)));
                    // The key never held a value that was never written, so the failure is valid anywhere.
                    self.valueless_failures.extend(expected.is_none().then_some((at, NONE)));
                    continue;
                }
                Some(Answer::CasDone) => {
                    let Some(expected) = expected else { return Some(Fast::NoOrder(vec![at])) };
                    expectations.push((at, expected));
                    self.clusters[expected as usize].is_present = true;
                    continue;
                }
                None => {
                    expectations.extend(expected.map(|expected| (at, expected)));
                    continue;
                }
                Some(Answer::Done | Answer::Txn(_)) => continue,
            }
            if cluster == NONE || expected == Some(cluster) {
                return Some(Fast::NoOrder(vec![at]));
            }
            self.add_reader(at, cluster);
        }
        self.resolve_cas(expectations, values)
    }

    /// Adds a reader to a cluster.
    fn add_reader(&mut self, at: u32, cluster: u32) {
        let (from, to) = (called(&self.views[at as usize]), returned(&self.views[at as usize]));
        self.observed[at as usize] = cluster;
        let cluster = &mut self.clusters[cluster as usize];
        cluster.is_present = true;
        cluster.readers += 1;
        self.has_unsorted_readers |= from < cluster.zone.last_call;
        if to < cluster.zone.first_return {
            cluster.first = at;
        }
        if from > cluster.zone.last_call || cluster.last == NONE {
            cluster.last = at;
        }
        cluster.zone.add(from, to);
    }

    /// Resolves compare-and-sets, given the cluster that each expects. An unacknowledged one took effect if
    /// the key held its new value.
    fn resolve_cas(&mut self, expectations: Vec<(u32, u32)>, values: &Values<'_>) -> Option<Fast> {
        let own = |at: u32| match &self.views[at as usize].operation.call {
            Call::Cas { new, .. } => cluster_of(values, new),
            Call::Read | Call::Write(_) | Call::Append(_) | Call::Delete | Call::Txn(_) => None,
        };
        let expectations: Vec<(u32, u32, u32)> =
            expectations.into_iter().filter_map(|(at, expected)| Some((at, own(at)?, expected))).collect();
        for &(_, own, expected) in &expectations {
            self.clusters[own as usize].from = expected;
        }
        // Propagate backward: if the key held the new value, it held the expected one before.
        let is_present = |own: &u32| self.clusters[*own as usize].is_present;
        let mut present: Vec<u32> = expectations.iter().map(|&(_, own, _)| own).filter(is_present).collect();
        while let Some(own) = present.pop() {
            let from = self.clusters[own as usize].from;
            if from != NONE && !std::mem::replace(&mut self.clusters[from as usize].is_present, true) {
                present.push(from);
            }
        }
        // A compare-and-set that expects a value that was never written cannot take effect, so its new value
        // is a phantom.
        let phantom = (1..self.clusters.len()).find(|&cluster| {
            let cluster = &self.clusters[cluster];
            let writer = &self.views[cluster.writer as usize];
            cluster.is_present && cluster.from == NONE && matches!(writer.operation.call, Call::Cas { .. })
        });
        phantom.map(|cluster| {
            let Cluster { writer, first, .. } = self.clusters[cluster];
            Fast::NoOrder(if first == NONE { vec![writer] } else { vec![first, writer] })
        })
    }

    /// Links the clusters into chains. Two successful compare-and-sets from the same value are a violation.
    fn link(&mut self) -> Option<Fast> {
        for own in 1..self.clusters.len() {
            let Cluster { from, writer, is_present, .. } = self.clusters[own];
            if !is_present || from == NONE {
                continue;
            }
            let before = self.clusters[from as usize];
            if before.next != NONE {
                let (other, source) = (self.clusters[before.next as usize], before.writer);
                // The readers of their values prove that both took effect.
                let evidence = [writer, other.writer, source, self.clusters[own].first, other.first];
                return Some(Fast::NoOrder(evidence.into_iter().filter(|&at| at != NONE).collect()));
            }
            self.clusters[from as usize].next = index(own);
        }
        None
    }

    /// Groups the readers by cluster, each group sorted by invocation time.
    fn collect_readers(&mut self) {
        let mut begin = 0;
        for cluster in &mut self.clusters {
            cluster.begin = begin;
            begin += cluster.readers;
        }
        self.readers = vec![NONE; begin as usize];
        let mut filled: Vec<u32> = self.clusters.iter().map(|cluster| cluster.begin).collect();
        for (at, &cluster) in self.observed.iter().enumerate().filter(|(_, cluster)| **cluster != NONE) {
            let next_slot = &mut filled[cluster as usize];
            self.readers[*next_slot as usize] = index(at);
            *next_slot += 1;
        }
        if !self.has_unsorted_readers {
            return;
        }
        let views = self.views;
        for cluster in &self.clusters {
            let readers =
                &mut self.readers[cluster.begin as usize..(cluster.begin + cluster.readers) as usize];
            readers.sort_by_key(|&at| called(&views[at as usize]));
        }
    }

    fn linearize(&self) -> Option<Fast> {
        let (mut roots, mut zones, mut walked) = (Vec::new(), Vec::new(), 0);
        for (at, cluster) in self.clusters.iter().enumerate() {
            if !cluster.is_present || cluster.from != NONE {
                continue;
            }
            match self.walk(index(at)) {
                Ok((zone, length)) => {
                    roots.push(index(at));
                    zones.push(zone);
                    walked += length;
                }
                Err(evidence) => return Some(Fast::NoOrder(evidence)),
            }
        }
        if walked < self.clusters.iter().filter(|cluster| cluster.is_present).count() {
            return Some(Fast::NoOrder(self.cycle(&roots)));
        }
        // The absent key comes first, as if it had been written before everything else.
        zones[0].first_return = 0;
        zones.iter_mut().skip(1).for_each(|zone| zone.first_return = zone.first_return.saturating_add(1));
        zones.iter_mut().for_each(|zone| zone.last_call = zone.last_call.saturating_add(1));
        match order(&zones) {
            Ok(order) => {
                let mut whole = Vec::with_capacity(self.views.len());
                for block in order {
                    for cluster in self.chain(roots[block as usize]) {
                        whole.extend(Some(cluster.writer).filter(|&writer| writer != NONE));
                        whole.extend_from_slice(self.readers_of(cluster));
                    }
                }
                self.insert_failures(whole).map(Fast::Order)
            }
            Err((one, other)) => {
                Some(Fast::NoOrder(self.evidence(roots[one as usize], roots[other as usize])))
            }
        }
    }

    fn readers_of(&self, cluster: &Cluster) -> &[u32] {
        &self.readers[cluster.begin as usize..(cluster.begin + cluster.readers) as usize]
    }

    /// The clusters of a block.
    fn chain(&self, root: u32) -> impl Iterator<Item = &Cluster> {
        let get = |at: u32| self.clusters.get(at as usize).filter(|_| at != NONE);
        std::iter::successors(get(root), move |cluster| get(cluster.next))
    }

    /// Returns the zone of a block and its number of clusters, or the operations that contradict its order.
    fn walk(&self, root: u32) -> Result<(Zone, usize), Vec<u32>> {
        let mut zone = Zone::EMPTY;
        let mut length = 0;
        // The latest invocation so far. No later operation in the order may have returned before it.
        let (mut latest, mut latest_at) = (0, NONE);
        for cluster in self.chain(root) {
            length += 1;
            if cluster.writer != NONE {
                let writer = &self.views[cluster.writer as usize];
                if returned(writer) < latest {
                    return Err(vec![cluster.writer, latest_at]);
                }
                if called(writer) > latest || latest_at == NONE {
                    (latest, latest_at) = (called(writer), cluster.writer);
                }
                zone.add(called(writer), returned(writer));
            }
            if cluster.readers > 0 {
                if cluster.zone.first_return < latest {
                    return Err([cluster.first, latest_at, cluster.writer]
                        .into_iter()
                        .filter(|&at| at != NONE)
                        .collect());
                }
                if cluster.zone.last_call > latest || latest_at == NONE {
                    (latest, latest_at) = (cluster.zone.last_call, cluster.last);
                }
                zone.join(cluster.zone);
            }
        }
        Ok((zone, length))
    }

    /// Returns the operations of a cycle of compare-and-sets, each of which expects the value of another.
    fn cycle(&self, roots: &[u32]) -> Vec<u32> {
        let mut is_walked = vec![false; self.clusters.len()];
        for &root in roots {
            let mut at = root;
            while at != NONE {
                is_walked[at as usize] = true;
                at = self.clusters[at as usize].next;
            }
        }
        let start = (0..self.clusters.len())
            .find(|&at| self.clusters[at].is_present && !is_walked[at])
            .expect("some cluster is not in a chain");
        let mut writers = Vec::new();
        let mut at = start;
        while !std::mem::replace(&mut is_walked[at], true) {
            writers.push(self.clusters[at].writer);
            writers.extend(Some(self.clusters[at].first).filter(|&first| first != NONE));
            at = self.clusters[at].from as usize;
        }
        writers
    }

    /// Returns the operations that show that two blocks must precede each other: the ends of their zones, and
    /// their writers.
    fn evidence(&self, one: u32, other: u32) -> Vec<u32> {
        let mut evidence = Vec::new();
        for root in [one, other] {
            let members = self.chain(root).flat_map(|cluster| {
                let own = [cluster.writer, cluster.first, cluster.last];
                own.into_iter().filter(|&at| at != NONE)
            });
            let members: Vec<u32> = members.collect();
            let view = |at: &u32| &self.views[*at as usize];
            evidence.extend(members.iter().min_by_key(|at| returned(view(at))));
            evidence.extend(members.iter().max_by_key(|at| called(view(at))));
            evidence.extend(self.chain(root).map(|cluster| cluster.writer).filter(|&writer| writer != NONE));
        }
        // The operation that completed last is the culprit.
        let blame = |at: &u32| self.views[*at as usize].answer().map(|(ns, _)| ns);
        evidence.sort_by_key(|at| (std::cmp::Reverse(blame(at)), *at));
        evidence.dedup();
        evidence
    }

    /// Inserts the failed compare-and-sets that reported no value. Returns `None` if this greedy pass cannot
    /// place one.
    fn insert_failures(&self, order: Vec<u32>) -> Option<Vec<u32>> {
        if self.valueless_failures.is_empty() {
            return Some(order);
        }
        // For each gap in the order: the latest invocation before it, the earliest return after it, and the
        // current value.
        let count = order.len();
        let view = |at: u32| &self.views[at as usize];
        let mut call_before = vec![0; count + 1];
        let mut return_after = vec![u64::MAX; count + 1];
        let mut value = vec![ABSENT; count + 1];
        let written: FxHashMap<u32, u32> =
            self.clusters.iter().enumerate().map(|(at, cluster)| (cluster.writer, index(at))).collect();
        for (at, &operation) in order.iter().enumerate() {
            call_before[at + 1] = call_before[at].max(called(view(operation)));
            value[at + 1] = written.get(&operation).copied().unwrap_or(value[at]);
        }
        for (at, &operation) in order.iter().enumerate().rev() {
            return_after[at] = return_after[at + 1].min(returned(view(operation)));
        }
        let mut valueless_failures = self.valueless_failures.clone();
        valueless_failures.sort_by_key(|&(at, _)| (called(view(at)), at));
        let mut placed: Vec<(usize, u32)> = Vec::new();
        for (at, expected) in valueless_failures {
            let (from, to) = (called(view(at)), returned(view(at)));
            let first = return_after.partition_point(|&ns| ns < from);
            let end = call_before.partition_point(|&ns| ns <= to);
            // It must follow the inserted operations that returned before it was invoked.
            let earlier = placed.iter().rev().take(64).filter(|(_, other)| returned(view(*other)) < from);
            let first = earlier.map(|(gap, _)| *gap).max().unwrap_or(0).max(first);
            let gap = (first..end).find(|&gap| value[gap] != expected)?;
            placed.push((gap, at));
        }
        placed.sort_by_key(|&(gap, at)| (gap, called(view(at))));
        let mut whole = Vec::with_capacity(count + placed.len());
        let mut placed = placed.into_iter().peekable();
        for gap in 0..=count {
            while let Some((_, at)) = placed.next_if(|(other, _)| *other == gap) {
                whole.push(at);
            }
            whole.extend(order.get(gap));
        }
        Some(whole)
    }
}
