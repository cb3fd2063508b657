//! etcd's key-value and lease API as a sequential state machine.
//!
//! The store has one revision, which increases by one with each request that changes a key. Leases end only
//! by revocation. The state keeps no old revisions: [`mod@crate::check`] verifies reads of the past separately.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::linear::Model;
use crate::operation::Value;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Request {
    /// A read at the given revision, or at the current one if that is 0.
    Range(Range, i64),
    Txn {
        guards: Vec<Guard>,
        success: Vec<Action>,
        failure: Vec<Action>,
    },
    Grant(i64),
    Revoke(i64),
    Compact(i64),
    Defragment,
}

/// The keys from `start` up to `end`. An empty `end` selects one key, and `"\0"` has no upper bound.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Range {
    pub(crate) start: Value,
    pub(crate) end: Value,
    pub(crate) limit: Option<usize>,
    pub(crate) keys_only: bool,
}

/// Compares a key's version if `version` is positive, and else its modification revision, which is 0 if it is
/// absent.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Guard {
    pub(crate) key: Value,
    pub(crate) revision: i64,
    pub(crate) version: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Get(Range),
    Put { key: Value, value: Value, lease: i64 },
    Delete(Value),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Response {
    /// The revision of the store after the request, if the reply says.
    pub(crate) revision: Option<i64>,
    /// Whether a guard failed.
    pub(crate) failed: bool,
    pub(crate) results: Vec<RangeResult>,
    pub(crate) refusal: Option<Refusal>,
    /// Whether the request is known to have been applied, but its results are not known.
    pub(crate) is_partial: bool,
}

/// A definite error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Refusal {
    Compacted,
    FutureRevision,
    Other,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct RangeResult {
    pub(crate) kvs: Vec<KeyValue>,
    pub(crate) count: i64,
    pub(crate) deleted: i64,
}

/// A key with its modification revision and its version. In a reply, 0 means that the field was not recorded.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct KeyValue {
    pub(crate) key: Value,
    pub(crate) value: Value,
    pub(crate) revision: i64,
    pub(crate) version: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Etcd {
    pub(crate) revision: i64,
    compacted: i64,
    /// Each key with its lease, or 0.
    keys: Arc<BTreeMap<Value, Arc<(KeyValue, i64)>>>,
    leases: Arc<BTreeSet<i64>>,
}

impl Etcd {
    /// Returns an empty store. A new cluster is at revision 1.
    pub(crate) fn at(revision: i64) -> Etcd {
        Etcd { revision, ..Etcd::default() }
    }

    pub(crate) fn get(&self, key: &Value) -> Option<&KeyValue> {
        self.keys.get(key).map(|entry| &entry.0)
    }

    pub(crate) fn holds(&self, guard: &Guard) -> bool {
        let (revision, version) = self.get(&guard.key).map_or((0, 0), |kv| (kv.revision, kv.version));
        if guard.version > 0 { version == guard.version } else { revision == guard.revision }
    }

    /// Executes a request.
    pub(crate) fn apply(&mut self, request: &Request) -> Response {
        let refused = |refusal| Response { refusal: Some(refusal), ..Response::default() };
        let (mut response, mut is_changed) = (Response::default(), false);
        match request {
            Request::Range(range, 0) => response.results.push(self.range(range)),
            Request::Range(_, revision) | Request::Compact(revision) if *revision > self.revision => {
                return refused(Refusal::FutureRevision);
            }
            Request::Range(_, revision) if *revision < self.compacted => return refused(Refusal::Compacted),
            Request::Compact(revision) if *revision <= self.compacted && self.compacted > 0 => {
                return refused(Refusal::Compacted);
            }
            Request::Range(..) => response.is_partial = true,
            Request::Compact(revision) => self.compacted = *revision,
            Request::Defragment => {}
            Request::Grant(lease) => _ = Arc::make_mut(&mut self.leases).insert(*lease),
            Request::Revoke(lease) => {
                let before = self.keys.len();
                Arc::make_mut(&mut self.leases).remove(lease);
                Arc::make_mut(&mut self.keys).retain(|_, entry| *lease == 0 || entry.1 != *lease);
                is_changed = self.keys.len() < before;
            }
            Request::Txn { guards, .. } => {
                response.failed = !guards.iter().all(|guard| self.holds(guard));
                let is_lease_missing = |action: &Action| match action {
                    Action::Put { lease, .. } => *lease != 0 && !self.leases.contains(lease),
                    _ => false,
                };
                if request.branch(response.failed).iter().any(is_lease_missing) {
                    return refused(Refusal::Other);
                }
                for action in request.branch(response.failed) {
                    response.results.push(self.apply_action(action, &mut is_changed));
                }
            }
        }
        self.revision = self.revision.saturating_add(is_changed.into());
        Response { revision: Some(self.revision), ..response }
    }

    fn apply_action(&mut self, action: &Action, is_changed: &mut bool) -> RangeResult {
        let mut result = RangeResult::default();
        match action {
            Action::Get(range) => result = self.range(range),
            Action::Put { key, value, lease } => {
                let (revision, version) =
                    (self.revision.saturating_add(1), self.get(key).map_or(1, |kv| kv.version + 1));
                let kv = KeyValue { key: key.clone(), value: value.clone(), revision, version };
                Arc::make_mut(&mut self.keys).insert(key.clone(), Arc::new((kv, *lease)));
                *is_changed = true;
            }
            Action::Delete(key) if self.keys.contains_key(key) => {
                Arc::make_mut(&mut self.keys).remove(key);
                (result.deleted, *is_changed) = (1, true);
            }
            Action::Delete(_) => {}
        }
        result
    }

    fn range(&self, range: &Range) -> RangeResult {
        let found = self.keys.range(range.start.clone()..).take_while(|(key, _)| range.contains(key));
        let shown = |kv: &KeyValue| {
            if range.keys_only { KeyValue { value: "".into(), ..kv.clone() } } else { kv.clone() }
        };
        let kvs =
            found.clone().take(range.limit.unwrap_or(usize::MAX)).map(|(_, entry)| shown(&entry.0)).collect();
        RangeResult { kvs, count: found.map(|_| 1).sum(), deleted: 0 }
    }
}

impl Model for Etcd {
    type Op = Request;
    type Ret = Response;

    fn step(&self, request: &Request, response: Option<&Response>) -> Option<Self> {
        let mut next = self.clone();
        match response {
            Some(Response { refusal: Some(Refusal::Other), .. }) => Some(next),
            Some(Response { revision: Some(revision), .. })
                if !(0..=1).contains(&(revision - self.revision)) =>
            {
                None
            }
            _ => {
                let expected = next.apply(request);
                response.is_none_or(|response| response.matches(&expected)).then_some(next)
            }
        }
    }

    fn is_pure(request: &Request, response: Option<&Response>) -> bool {
        match (request, response.filter(|response| !response.is_partial)) {
            (Request::Range(..) | Request::Defragment, _) | (_, Some(Response { refusal: Some(_), .. })) => {
                true
            }
            (Request::Txn { .. }, Some(response)) => request.writes(response).next().is_none(),
            (Request::Txn { .. }, None) => !request.actions().any(Action::is_write),
            _ => false,
        }
    }

    fn heap_bytes(&self) -> usize {
        self.keys.len() * 48 + 256
    }
}

impl Request {
    pub(crate) fn guards(&self) -> &[Guard] {
        if let Request::Txn { guards, .. } = self { guards } else { &[] }
    }

    /// Returns the actions of one branch of a transaction.
    pub(crate) fn branch(&self, failed: bool) -> &[Action] {
        match self {
            Request::Txn { failure, .. } if failed => failure,
            Request::Txn { success, .. } => success,
            _ => &[],
        }
    }

    /// Returns the actions of both branches.
    pub(crate) fn actions(&self) -> impl Iterator<Item = &Action> {
        self.branch(false).iter().chain(self.branch(true))
    }

    /// Returns the puts, and the deletes that found their key.
    pub(crate) fn writes<'a>(&'a self, response: &'a Response) -> impl Iterator<Item = &'a Action> {
        let done = self.branch(response.failed).iter().zip(&response.results);
        done.filter(|(action, result)| matches!(action, Action::Put { .. }) || result.deleted > 0)
            .map(|(action, _)| action)
    }

    pub(crate) fn keys(&self) -> BTreeSet<&Value> {
        match self {
            Request::Range(range, _) => [&range.start].into(),
            _ => {
                self.actions().map(Action::key).chain(self.guards().iter().map(|guard| &guard.key)).collect()
            }
        }
    }
}

impl Action {
    pub(crate) fn is_write(&self) -> bool {
        !matches!(self, Action::Get(_))
    }

    pub(crate) fn key(&self) -> &Value {
        let (Action::Get(Range { start: key, .. }) | Action::Put { key, .. } | Action::Delete(key)) = self;
        key
    }
}

impl Range {
    pub(crate) fn contains(&self, key: &Value) -> bool {
        match self.end.as_str() {
            "" => *key == self.start,
            end => *key >= self.start && (end == "\0" || key.as_str() < end),
        }
    }
}

impl Response {
    fn matches(&self, expected: &Response) -> bool {
        let same_kv = |(kv, expected): (&KeyValue, &KeyValue)| {
            (&kv.key, &kv.value) == (&expected.key, &expected.value)
                && [0, expected.revision].contains(&kv.revision)
                && [0, expected.version].contains(&kv.version)
        };
        let same_result = |(result, expected): (&RangeResult, &RangeResult)| {
            (result.count, result.deleted, result.kvs.len())
                == (expected.count, expected.deleted, expected.kvs.len())
                && result.kvs.iter().zip(&expected.kvs).all(same_kv)
        };
        let same_results = || {
            (self.failed, self.results.len()) == (expected.failed, expected.results.len())
                && self.results.iter().zip(&expected.results).all(same_result)
        };
        (self.revision.is_none() || self.revision == expected.revision)
            && (self.is_partial || self.refusal == expected.refusal)
            && (self.is_partial || expected.is_partial || self.refusal.is_some() || same_results())
    }
}

fn joined<T: fmt::Display>(parts: impl IntoIterator<Item = T>) -> String {
    parts.into_iter().map(|part| part.to_string()).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Range(range, 0) => range.fmt(f),
            Request::Range(range, revision) => write!(f, "{range} at revision {revision}"),
            Request::Txn { guards, success, .. } if guards.is_empty() => f.write_str(&joined(success)),
            Request::Txn { guards, success, failure } => {
                let guards = guards.iter().map(|Guard { key, revision, version }| match version {
                    1.. => format!("version({key:?}) = {version}"),
                    _ => format!("mod_revision({key:?}) = {revision}"),
                });
                let otherwise = if failure.is_empty() { "" } else { " else " };
                write!(f, "txn if {} then {}{otherwise}{}", joined(guards), joined(success), joined(failure))
            }
            Request::Grant(lease) => write!(f, "grant lease {lease}"),
            Request::Revoke(lease) => write!(f, "revoke lease {lease}"),
            Request::Compact(revision) => write!(f, "compact {revision}"),
            Request::Defragment => f.write_str("defragment"),
        }
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.end.as_str(), self.limit) {
            ("", _) => write!(f, "get {:?}", self.start),
            (end, None) => write!(f, "list {:?}..{end:?}", self.start),
            (end, Some(limit)) => write!(f, "list {:?}..{end:?} limit {limit}", self.start),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Get(range) => range.fmt(f),
            Action::Put { key, value, lease: 0 } => write!(f, "put {key:?} {value:?}"),
            Action::Put { key, value, lease } => write!(f, "put {key:?} {value:?} with lease {lease}"),
            Action::Delete(key) => write!(f, "delete {key:?}"),
        }
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::from_iter(self.revision.map(|revision| format!("revision {revision}")));
        parts.extend(self.refusal.map(|refusal| format!("error {refusal:?}")));
        parts.extend(self.failed.then(|| "guard failed".to_owned()));
        for result in &self.results {
            parts.extend((result.deleted != 0).then(|| format!("deleted {}", result.deleted)));
            parts.extend((result.count != 0).then(|| format!("count {}", result.count)));
            parts.extend(result.kvs.iter().map(|KeyValue { key, value, revision, version }| {
                let version = if *version > 0 { format!(", version {version}") } else { String::new() };
                format!("{key:?} = {value:?} (modified at {revision}{version})")
            }));
        }
        f.write_str(&joined(parts))
    }
}
