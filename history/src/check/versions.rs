//! Checks the versions that a server reported. Each write names the version that it created and the one that
//! it replaced, and these must form one chain in real-time order. This finds lost writes that are never read.

use std::collections::{HashMap, HashSet};

use crate::check::report::{Anomaly, AnomalyKind, lateness};
use crate::cold_sort::ColdSort;
use crate::display::{
    Excerpts, Notation, describe_call, describe_observation, from_node, observed, value_after,
};
use crate::operation::{Answer, Call, Claim, OpId, Operation, Version, Versions};

/// The most anomalies reported per key. One lost write often causes many, and the first few explain it.
const PER_KEY_MAX: usize = 5;

/// Finds contradictions among the versions reported for one key, at most one per operation.
pub(crate) fn broken(operations: &[&Operation], notation: &Notation) -> Vec<Anomaly> {
    let has_claims =
        |operation: &&Operation| operation.claim().is_some_and(|claim| *claim != Claim::default());
    if !operations.iter().any(has_claims) {
        return Vec::new();
    }
    let chain = Chain::of(operations, notation);
    let mut found = Vec::new();
    let mut known: HashSet<OpId> = HashSet::new();
    let checks: [(AnomalyKind, Check); 8] = [
        (AnomalyKind::BrokenClaim, replaced_newer),
        (AnomalyKind::BrokenClaim, duplicate_version),
        (AnomalyKind::LostUpdate, out_of_chain),
        (AnomalyKind::BrokenClaim, unknown_version),
        (AnomalyKind::BrokenClaim, value_mismatch),
        (AnomalyKind::StaleRead, stale_reads),
        (AnomalyKind::NonMonotonicRead, read_regressions),
        (AnomalyKind::BrokenClaim, write_regressions),
    ];
    for (kind, check) in checks {
        for (operation, others, sentence) in check(&chain) {
            if known.insert(operation.id) {
                found.push(anomaly(kind, operation, &others, &sentence));
            }
        }
    }
    found.cold_sort_by_key(Anomaly::rank);
    found.truncate(PER_KEY_MAX);
    found
}

/// An operation whose reported version is wrong, the operations that contradict it, and a description.
type Violation<'a> = (&'a Operation, Vec<&'a Operation>, String);

/// Finds all violations of one kind.
type Check = for<'a> fn(&Chain<'a>) -> Vec<Violation<'a>>;

fn anomaly(kind: AnomalyKind, operation: &Operation, others: &[&Operation], sentence: &str) -> Anomaly {
    let preposition = if kind == AnomalyKind::BrokenClaim { "on" } else { "of" };
    Anomaly {
        key: operation.key.clone(),
        kind,
        sentence: format!("{} {preposition} {}: {sentence}", kind.words(), operation.key),
        operations: std::iter::once(operation.id).chain(others.iter().map(|other| other.id)).collect(),
        at_ns: operation.answered_ns().unwrap_or(operation.invoked_ns),
        late_ns: lateness(kind, operation, others.first().copied()),
    }
}

/// The versions reported for one key.
struct Chain<'a> {
    /// The acknowledged writes with the versions that they created, by ascending version.
    writes: Vec<(Version, &'a Operation)>,
    /// The reads and failed compare-and-sets that reported a version, by invocation time.
    reads: Vec<(Version, &'a Operation)>,
    /// The writes of unknown version: indeterminate, or acknowledged without one.
    unclaimed: Vec<&'a Operation>,
    notation: &'a Notation,
}

impl<'a> Chain<'a> {
    fn of(operations: &[&'a Operation], notation: &'a Notation) -> Self {
        let mut chain = Chain { writes: Vec::new(), reads: Vec::new(), unclaimed: Vec::new(), notation };
        for &operation in operations {
            let Versions { created, seen, .. } = claims(operation);
            let fails = matches!(operation.answer(), Some(Answer::CasFailed(_) | Answer::CasFailedAbsent));
            if matches!(operation.call, Call::Read) || fails {
                chain.reads.extend(seen.map(|seen| (seen, operation)));
            } else if let Some(created) = created {
                chain.writes.push((created, operation));
            } else if !operation.is_failed() {
                chain.unclaimed.push(operation);
            }
        }
        chain.writes.sort_by_key(|&(created, operation)| (created, operation.id));
        chain.reads.sort_by_key(|&(_, operation)| (operation.invoked_ns, operation.id));
        chain
    }

    /// Whether a delete of unknown version can have removed the key before this operation returned.
    fn may_be_deleted(&self, before: &Operation) -> bool {
        self.unclaimed
            .iter()
            .any(|other| matches!(other.call, Call::Delete) && Some(other.invoked_ns) <= before.answered_ns())
    }
}

fn claims(operation: &Operation) -> Versions {
    operation.claim().map(|claim| **claim).unwrap_or_default()
}

/// Finds writes that replaced a version not older than their own.
fn replaced_newer<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    let broken = chain.writes.iter().filter_map(|&(created, write)| {
        let replaced = claims(write).replaced.filter(|&replaced| replaced >= created)?;
        let sentence = format!(
            "{} created version {created}, which is not newer than the version {replaced} that it replaced",
            describe_call(write, chain.notation)
        );
        Some((write, Vec::new(), sentence))
    });
    broken.collect()
}

/// Finds pairs of writes that created the same version.
fn duplicate_version<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    let pairs = chain.writes.windows(2).filter(|pair| pair[0].0 == pair[1].0);
    let violations = pairs.map(|pair| {
        let [(created, write), (_, next)] = [pair[0], pair[1]];
        let excerpts = Excerpts::of(&[write, next]);
        let sentence = format!(
            "{} and {} both created version {created}",
            excerpts.describe_call(write, chain.notation),
            excerpts.describe_call(next, chain.notation)
        );
        (next, vec![write], sentence)
    });
    violations.collect()
}

/// Finds writes that the next one in the chain did not replace. They are lost, regardless of later reads.
fn out_of_chain<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    let mut broken = Vec::new();
    for pair in chain.writes.windows(2) {
        let [(created, write), (next_created, next)] = [pair[0], pair[1]];
        if created == next_created {
            continue;
        }
        let is_delete = matches!(write.call, Call::Delete);
        let replaced = claims(next).replaced;
        let sibling = match replaced {
            Some(replaced) if replaced < created => {
                let mut others = chain.writes.iter().map(|&(_, other)| other);
                others.find(|other| other.id != next.id && claims(other).replaced == Some(replaced))
            }
            None if !is_delete && !chain.may_be_deleted(next) => None,
            Some(_) | None => continue,
        };
        let excerpts = Excerpts::of(&[write, next, sibling.unwrap_or(write)]);
        let found = match (replaced, sibling.filter(|sibling| sibling.id != write.id)) {
            (Some(replaced), Some(sibling)) => {
                format!(
                    "replaced the older version {replaced}, as did {}",
                    excerpts.describe_call(sibling, chain.notation)
                )
            }
            (Some(replaced), None) => format!("replaced the older version {replaced}"),
            (None, _) => "found the key absent".to_owned(),
        };
        let sentence = format!(
            "{} was acknowledged as version {created}, but {}, which created version {next_created}, {found}",
            excerpts.describe_call(write, chain.notation),
            excerpts.describe_call(next, chain.notation),
        );
        broken.push((next, vec![write], sentence));
    }
    broken
}

/// Finds replaced or observed versions that no write can have created.
fn unknown_version<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    let is_created =
        |version: Version| chain.writes.binary_search_by_key(&version, |&(created, _)| created).is_ok();
    let can_be_created =
        |by: &Operation| chain.unclaimed.iter().any(|write| Some(write.invoked_ns) <= by.answered_ns());
    let replaced = chain.writes.iter().filter_map(|&(_, write)| Some((claims(write).replaced?, write, true)));
    let named = replaced.chain(chain.reads.iter().map(|&(seen, read)| (seen, read, false)));
    let unknown = named.filter(|(version, by, _)| !is_created(*version) && !can_be_created(by));
    let violations = unknown.map(|(version, by, is_write)| {
        let clause = if is_write {
            format!("{} replaced", describe_call(by, chain.notation))
        } else {
            format!("{} as", describe_observation(by, chain.notation))
        };
        (by, Vec::new(), format!("{clause} version {version}, which no write can have created"))
    });
    violations.collect()
}

/// Finds reads whose value differs from that of the write, or of another read, of the same version.
fn value_mismatch<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    let created: HashMap<Version, &Operation> = chain.writes.iter().copied().collect();
    let mut first: HashMap<Version, &Operation> = HashMap::new();
    let broken = chain.reads.iter().filter_map(|&(seen, read)| {
        let Some(&write) = created.get(&seen) else {
            let value = observed(read)?;
            let other = *first.entry(seen).or_insert(read);
            return (observed(other) != Some(value)).then(|| {
                let excerpts = Excerpts::of(&[other, read]);
                let (one, two) = (
                    excerpts.describe_observation(other, chain.notation),
                    excerpts.describe_observation(read, chain.notation),
                );
                (read, vec![other], format!("{one} and {two}, both as version {seen}"))
            });
        };
        let value = observed(read)?;
        let fits = match &write.call {
            Call::Write(written) | Call::Cas { new: written, .. } => value == Some(written),
            Call::Append(text) => value.is_some_and(|value| value.ends_with(text.as_str())),
            Call::Delete => value.is_none(),
            Call::Read | Call::Txn(_) => true,
        };
        (!fits).then(|| {
            let excerpts = Excerpts::of(&[read, write]);
            let (observation, call) = (
                excerpts.describe_observation(read, chain.notation),
                excerpts.describe_call(write, chain.notation),
            );
            (read, vec![write], format!("{observation} as version {seen}, but {call} created that version"))
        })
    });
    broken.collect()
}

/// Finds reads of a version older than a write that was acknowledged before their invocation. Each cites the
/// first such acknowledgement, which made the version stale.
fn stale_reads<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    // For each write, the earliest acknowledgement of its version or a newer one.
    let mut first_from: Vec<(u64, Version, &Operation)> = Vec::with_capacity(chain.writes.len());
    for &(created, write) in chain.writes.iter().rev() {
        let own = (write.answered_ns().unwrap_or(u64::MAX), created, write);
        first_from.push(first_from.last().copied().filter(|&(ns, ..)| ns <= own.0).unwrap_or(own));
    }
    first_from.reverse();
    let broken = chain.reads.iter().filter_map(|&(seen, read)| {
        let newer = chain.writes.partition_point(|&(created, _)| created <= seen);
        let &(acknowledged_ns, created, write) = first_from.get(newer)?;
        let late_ns = read.invoked_ns.checked_sub(acknowledged_ns).filter(|&late_ns| late_ns > 0)?;
        let excerpts = Excerpts::of(&[read, write]);
        let sentence = format!(
            "{} as version {seen}, {} after version {created} ({}) had been acknowledged to {}",
            excerpts.describe_observation(read, chain.notation),
            chain.notation.span(late_ns),
            content(write, &excerpts),
            chain.notation.client(write.client),
        );
        Some((read, vec![write], sentence))
    });
    broken.collect()
}

/// Finds writes whose version is not newer than one returned before their invocation.
fn write_regressions<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    regressions(chain).filter(|(_, is_write)| *is_write).map(|(broken, _)| broken).collect()
}

/// Finds reads whose version is older than one returned before their invocation. Those that miss an
/// acknowledged write are reported as stale instead.
fn read_regressions<'a>(chain: &Chain<'a>) -> Vec<Violation<'a>> {
    regressions(chain).filter(|(_, is_write)| !is_write).map(|(broken, _)| broken).collect()
}

/// Finds both kinds of version regression, each with whether the operation is a write.
fn regressions<'a>(chain: &Chain<'a>) -> impl Iterator<Item = (Violation<'a>, bool)> + use<'a> {
    let claimed = || {
        let writes = chain.writes.iter().map(|&(created, write)| (created, write, true));
        writes.chain(chain.reads.iter().map(|&(seen, read)| (seen, read, false)))
    };
    let mut returns: Vec<(u64, Version, &Operation)> = claimed()
        .filter_map(|(version, operation, _)| Some((operation.answered_ns()?, version, operation)))
        .collect();
    returns.sort_by_key(|&(ns, _, operation)| (ns, operation.id));
    let mut calls: Vec<(u64, OpId, Version, &Operation, bool)> = claimed()
        .map(|(version, operation, is_write)| {
            (operation.invoked_ns, operation.id, version, operation, is_write)
        })
        .collect();
    calls.sort_by_key(|&(ns, id, ..)| (ns, id));
    let mut returned = returns.into_iter().peekable();
    let mut newest: Option<(Version, &Operation)> = None;
    let mut broken = Vec::new();
    for (invoked_ns, _, version, operation, is_write) in calls {
        while let Some((_, version, earlier)) = returned.next_if(|&(ns, ..)| ns < invoked_ns) {
            newest = newest.filter(|&(newest, _)| newest >= version).or(Some((version, earlier)));
        }
        let Some((known, earlier)) = newest else { continue };
        let is_valid = if is_write { version > known } else { version >= known };
        if !is_valid {
            let sentence = describe_regression(operation, version, is_write, earlier, known, chain.notation);
            broken.push(((operation, vec![earlier], sentence), is_write));
        }
    }
    broken.into_iter()
}

fn describe_regression(
    operation: &Operation,
    version: Version,
    is_write: bool,
    earlier: &Operation,
    known: Version,
    notation: &Notation,
) -> String {
    let excerpts = Excerpts::of(&[operation, earlier]);
    let clause = if is_write {
        let (at, node) = (notation.moment(operation.invoked_ns), from_node(operation));
        format!("{} at {at}{node} created version {version}", excerpts.describe_call(operation, notation))
    } else {
        format!("{} as version {version}", excerpts.describe_observation(operation, notation))
    };
    let returned = notation.moment(earlier.answered_ns().unwrap_or_default());
    let (content, client) = (content(earlier, &excerpts), notation.client(earlier.client));
    format!("{clause}, although version {known} ({content}) had been returned to {client} at {returned}")
}

/// Describes the version that an operation reported by the value that it wrote, or else by the one that it read.
fn content(operation: &Operation, excerpts: &Excerpts<'_>) -> String {
    match (&operation.call, value_after(operation).or(observed(operation))) {
        (Call::Append(text), _) => format!("the append of {}", excerpts.quoted(text)),
        (Call::Delete, _) => "a delete".to_owned(),
        (_, Some(Some(value))) => excerpts.quoted(value),
        (_, Some(None)) => "an absent key".to_owned(),
        (_, None) => "an unreported value".to_owned(),
    }
}
