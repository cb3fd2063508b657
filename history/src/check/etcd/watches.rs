//! Applies the rules of the `watch` model to the watches of an etcd report.
//!
//! That model follows single keys with unique values. etcd's watches cover prefixes, and one revision may change several
//! keys, so the rules are stated here for the whole store. Replies and events each *claim* that a revision made a change.
//! All claims must agree, each needs a request that can have made it, and a watch must deliver every claimed change
//! between its start and its last revision.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use super::Exchange;
use super::revisions::{FIRST_REVISION, Revisions};
use crate::check::report::Verdict;
use crate::check::{Analysis, Violation};
use crate::display::{printable, shortened};
use crate::formats::etcd::watch::{Delivery, Event};
use crate::formats::jepsen::operations::Op;
use crate::models::etcd::{Action, Request, Response};
use crate::operation::Value;

/// The characters of a key or a value that a sentence shows.
const VALUE_CHARS: usize = 60;

/// The response of a watch, with its operation.
pub(in crate::check) struct Received<'a> {
    pub(in crate::check) delivery: Delivery,
    pub(in crate::check) op: &'a Op,
}

/// Returns the violations, if there are any. `requests` has the operation at each position of the trace.
pub(in crate::check) fn check(
    trace: &[Exchange],
    requests: &[&Op],
    received: &[Received<'_>],
) -> Option<Analysis> {
    let mut store = Store::default();
    let mut findings = Findings::default();

    // Collect the claims, the most reliable first.
    for (exchange, op) in trace.iter().zip(requests) {
        store.add_request(exchange, op);
    }
    for Received { delivery, op } in received {
        for event in &delivery.events {
            store.add_event(event, op, delivery.is_timed, &mut findings);
        }
    }
    for (exchange, op) in trace.iter().zip(requests) {
        store.add_read(exchange, op, &mut findings);
    }

    // The writes from before the history are unknown, so only a store that began empty must explain every change.
    if Revisions::of(trace).base(trace) == FIRST_REVISION {
        store.check_origins(&mut findings);
    }

    let mut sorted = Vec::from_iter(received);
    sorted.sort_by_key(|it| (it.delivery.watch, it.delivery.number));
    // Older reports lack the field, which then reads as false.
    let has_creates = received.iter().flat_map(|it| &it.delivery.events).any(|event| event.is_create);
    for watch in sorted.chunk_by(|one, other| one.delivery.watch == other.delivery.watch) {
        check_order(watch, &mut findings);
        store.check_gaps(watch, &mut findings);
        for Received { delivery, op } in watch.iter().copied() {
            for event in &delivery.events {
                store.check_predecessor(event, op, has_creates, &mut findings);
            }
        }
    }
    findings.into_analysis()
}

/// The kinds of violation, the gravest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Foreign,
    Conflicting,
    Duplicate,
    Unordered,
    Skipped,
    EarlyNotice,
    Split,
    PhantomValue,
    PhantomDelete,
    Future,
    Nonmonotonic,
    Predecessor,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Foreign => "foreign event",
            Kind::Conflicting => "conflicting revision",
            Kind::Duplicate => "duplicate event",
            Kind::Unordered => "unordered events",
            Kind::Skipped => "skipped event",
            Kind::EarlyNotice => "early progress notice",
            Kind::Split => "split revision",
            Kind::PhantomValue => "phantom value",
            Kind::PhantomDelete => "phantom delete",
            Kind::Future => "future value",
            Kind::Nonmonotonic => "nonmonotonic revision",
            Kind::Predecessor => "wrong previous value",
        }
    }
}

/// The first example of each kind.
#[derive(Default)]
struct Findings(BTreeMap<Kind, Violation>);

impl Findings {
    fn add(&mut self, kind: Kind, cited: &[&Op], sentence: &str) {
        let mut ids = Vec::from_iter(cited.iter().map(|op| op.id));
        ids.dedup();
        let culprit = ids.first().copied();
        let violation = Violation::new(kind.name(), printable(sentence), ids);
        self.0.entry(kind).and_modify(|first| first.repeat(culprit)).or_insert(violation);
    }

    fn into_analysis(self) -> Option<Analysis> {
        let mut violations = Vec::from_iter(self.0.into_values());
        for violation in violations.iter_mut().filter(|it| it.count > 1) {
            violation.sentence += &format!(" (and {} more)", violation.count - 1);
        }
        let explanation = Vec::from_iter(violations.iter().map(|it| format!("{}: {}", it.kind, it.sentence)));
        let counterexample = violations.first()?.operations.clone();
        let verdict = Analysis::new(Verdict::Invalid, &explanation[0]);
        Some(Analysis { counterexample, explanation, violations, ..verdict })
    }
}

/// The first claim on a key at a revision.
#[derive(Clone, Copy)]
struct Claim<'a> {
    /// `None` for a delete.
    value: Option<&'a Value>,
    by: &'a Op,
    is_timed: bool,
}

/// What the history reveals about the changes of the store.
#[derive(Default)]
struct Store<'a> {
    claims: BTreeMap<i64, BTreeMap<&'a Value, Claim<'a>>>,
    /// The claimed revisions of each key.
    revisions: HashMap<&'a Value, BTreeSet<i64>>,
    /// The acknowledged write of a revision. Its reply shows all changes of that revision.
    writers: HashMap<i64, &'a Op>,
    /// The requests without a full reply that may have made a change, the oldest first.
    candidates: HashMap<(&'a Value, Option<&'a Value>), VecDeque<&'a Op>>,
    /// The oldest revocation of a lease, which may have deleted any key.
    first_revocation: Option<&'a Op>,
}

impl<'a> Store<'a> {
    fn add_request(&mut self, exchange: &'a Exchange, op: &'a Op) {
        if matches!(exchange.op, Request::Revoke(_)) {
            self.first_revocation.get_or_insert(op);
        }
        match &exchange.returned {
            Some((_, response @ Response { revision: Some(revision), is_partial: false, .. })) => {
                for action in exchange.op.writes(response) {
                    self.writers.insert(*revision, op);
                    self.claim(
                        *revision,
                        action.key(),
                        Claim { value: written(action), by: op, is_timed: true },
                    );
                }
            }
            Some((_, Response { refusal: Some(_), .. })) => {}
            _ => {
                for action in exchange.op.actions().filter(|action| action.is_write()) {
                    self.candidates.entry((action.key(), written(action))).or_default().push_back(op);
                }
            }
        }
    }

    fn add_event(&mut self, event: &'a Event, op: &'a Op, is_timed: bool, findings: &mut Findings) {
        let (revision, value) = (event.revision, event.value.as_ref());
        let has =
            || format!("the watch {} has {} at revision {revision}", cite(op), change(&event.key, value));
        if let Some((other, found)) = self.conflict(revision, &event.key, value) {
            findings.add(Kind::Conflicting, &[op, other], &format!("{}, but {found}", has()));
            return;
        }
        self.claim(revision, &event.key, Claim { value, by: op, is_timed });
        if let Some(&writer) = self.writers.get(&revision)
            && is_timed
            && op.returned_ns < writer.invoked_ns
        {
            findings.add(Kind::Future, &[op, writer], &format!("{} before {} began", has(), cite(writer)));
        }
    }

    /// A read claims the changes that it shows, and that none followed them up to its own revision.
    fn add_read(&mut self, exchange: &'a Exchange, op: &'a Op, findings: &mut Findings) {
        let (Request::Range(range, past), Some((_, response))) = (&exchange.op, &exchange.returned) else {
            return;
        };
        let Some(latest) = response.revision.filter(|_| !range.keys_only) else { return };
        let revision = if *past > 0 { *past } else { latest };
        for kv in response.results.iter().flat_map(|result| &result.kvs).filter(|kv| kv.revision > 0) {
            match self.contradiction(&kv.key, &kv.value, kv.revision, revision) {
                None => {
                    self.claim(
                        kv.revision,
                        &kv.key,
                        Claim { value: Some(&kv.value), by: op, is_timed: true },
                    );
                }
                Some((other, found)) => {
                    let (read, put) = (cite(op), change(&kv.key, Some(&kv.value)));
                    let sentence = format!(
                        "the read {read} of revision {revision} shows {put} from revision {}, but {found}",
                        kv.revision
                    );
                    findings.add(Kind::Conflicting, &[op, other], &sentence);
                }
            }
        }
    }

    fn claim(&mut self, revision: i64, key: &'a Value, claim: Claim<'a>) {
        self.claims.entry(revision).or_default().entry(key).or_insert(claim);
        self.revisions.entry(key).or_default().insert(revision);
    }

    /// Returns an operation that denies this change, and what it has instead.
    fn conflict(&self, revision: i64, key: &Value, value: Option<&Value>) -> Option<(&'a Op, String)> {
        let claims = self.claims.get(&revision)?;
        let (key, claim) = match claims.get_key_value(&key) {
            Some((_, claim)) if claim.value == value => return None,
            Some(other) => other,
            None if self.writers.contains_key(&revision) => claims.first_key_value()?,
            None => return None,
        };
        Some((claim.by, format!("{} has {} there", cite(claim.by), change(key, claim.value))))
    }

    /// Returns an operation that denies that a key had this value, written at `since`, at the revision `until`.
    fn contradiction(&self, key: &Value, value: &Value, since: i64, until: i64) -> Option<(&'a Op, String)> {
        self.conflict(since, key, Some(value)).or_else(|| {
            let (revision, claim) = self.last_claim(key, until).filter(|(revision, _)| *revision > since)?;
            Some((
                claim.by,
                format!("{} has {} at revision {revision}", cite(claim.by), change(key, claim.value)),
            ))
        })
    }

    /// Returns the last claim on a key up to a revision.
    fn last_claim(&self, key: &Value, until: i64) -> Option<(i64, Claim<'a>)> {
        let revision = *self.revisions.get(key)?.range(..=until).next_back()?;
        Some((revision, *self.claims.get(&revision)?.get(key)?))
    }

    /// Checks that each change without an acknowledged write has a request of its own that began in time.
    fn check_origins(&mut self, findings: &mut Findings) {
        for (&revision, claims) in &self.claims {
            if self.writers.contains_key(&revision) {
                continue;
            }
            for (&key, claim) in claims {
                let is_in_time = |request: &Op| !claim.is_timed || request.invoked_ns <= claim.by.returned_ns;
                if claim.value.is_none() && self.first_revocation.is_some_and(is_in_time) {
                    continue;
                }
                let has =
                    format!("{} has {} at revision {revision}", cite(claim.by), change(key, claim.value));
                match self.candidates.get_mut(&(key, claim.value)).and_then(VecDeque::pop_front) {
                    Some(request) if is_in_time(request) => {}
                    Some(request) => {
                        let sentence = format!("{has} before {} began", cite(request));
                        findings.add(Kind::Future, &[claim.by, request], &sentence);
                    }
                    None => self.report_unexplained(key, revision, *claim, &has, findings),
                }
            }
        }
    }

    fn report_unexplained(
        &self,
        key: &Value,
        revision: i64,
        claim: Claim<'a>,
        has: &str,
        findings: &mut Findings,
    ) {
        if claim.value.is_none() {
            findings.add(Kind::PhantomDelete, &[claim.by], &format!("{has}, which no request explains"));
            return;
        }
        for &other_revision in self.revisions[key].iter().filter(|other| **other != revision) {
            let other = self.claims[&other_revision][key];
            if other.value == claim.value {
                let sentence = format!("{has}, but {} has it at revision {other_revision}", cite(other.by));
                findings.add(Kind::Duplicate, &[claim.by, other.by], &sentence);
                return;
            }
        }
        findings.add(Kind::PhantomValue, &[claim.by], &format!("{has}, which nobody wrote"));
    }

    /// Checks that a watch has every change from its start up to its last event or progress notice.
    fn check_gaps(&self, watch: &[&Received<'_>], findings: &mut Findings) {
        let events = watch.iter().flat_map(|it| &it.delivery.events);
        let mut delivered: BTreeMap<i64, BTreeSet<&Value>> = BTreeMap::new();
        for event in events {
            delivered.entry(event.revision).or_default().insert(&event.key);
        }
        // The first revision that the watch has not yet passed. A new store's own revision has no change.
        let mut next =
            Some(watch[0].delivery.from).filter(|from| *from > 0).map(|it| it.max(FIRST_REVISION + 1));
        for Received { delivery, op } in watch.iter().copied() {
            let last_event = delivery.events.last().map(|event| event.revision);
            let Some(last) = delivery.progress.or(last_event) else { continue };
            // A watch without a start is bound by its first response.
            let first_event = delivery.events.first().map(|event| event.revision);
            let first = next.or(first_event).unwrap_or(last.saturating_add(1));
            next = Some(first.max(last.saturating_add(1)));
            if first > last {
                continue;
            }
            let (kind, reached) = match delivery.progress {
                Some(_) => (Kind::EarlyNotice, "reported progress to"),
                None => (Kind::Skipped, "reached"),
            };
            let passed = format!("the watch {} {reached} revision {last} without", cite(op));
            let is_missed = |revision: i64, key: &Value| {
                delivery.covers(key) && !delivered.get(&revision).is_some_and(|keys| keys.contains(key))
            };
            let mut claims = self
                .claims
                .range(first..=last)
                .flat_map(|(revision, claims)| claims.iter().map(|(key, claim)| (*revision, *key, claim)));
            if let Some((revision, key, claim)) = claims.find(|(revision, key, _)| is_missed(*revision, key))
            {
                let missed = change(key, claim.value);
                let sentence =
                    format!("{passed} {missed} at revision {revision}, which {} has", cite(claim.by));
                findings.add(kind, &[op, claim.by], &sentence);
            } else if delivery.is_prefix
                && delivery.key.is_empty()
                && let Some(revision) = (first..=last).find(|revision| !delivered.contains_key(revision))
            {
                // Every revision changes a key, so a watch of all keys must have each.
                findings.add(kind, &[op], &format!("{passed} an event of revision {revision}"));
            }
        }
    }

    /// Checks what an event says about the state of its key before it.
    fn check_predecessor(&self, event: &Event, op: &Op, has_creates: bool, findings: &mut Findings) {
        let before = event.revision.saturating_sub(1);
        let says = |what: &str| {
            let change = change(&event.key, event.value.as_ref());
            format!("the watch {} says that {change} at revision {} {what}", cite(op), event.revision)
        };
        if let Some((value, since @ 1..)) = &event.previous
            && let Some((other, found)) = self.contradiction(&event.key, value, *since, before)
        {
            let replaced = format!("replaced {} from revision {since}", quoted(value));
            findings.add(Kind::Predecessor, &[op, other], &format!("{}, but {found}", says(&replaced)));
        }

        // Whether the key existed is known only if every revision since its last change has a claim.
        let last = self.last_claim(&event.key, before);
        let existed = last.is_some_and(|(_, claim)| claim.value.is_some());
        if !has_creates || event.value.is_none() || event.is_create != existed {
            return;
        }
        let since = last.map_or(FIRST_REVISION, |(revision, _)| revision);
        let may_have_changed = |revision: i64| match self.claims.get(&revision) {
            _ if self.writers.contains_key(&revision) => false,
            Some(_) => self.has_unknown_writes_of(&event.key),
            None => true,
        };
        if (since + 1..event.revision).any(may_have_changed) {
            return;
        }
        let what = if existed {
            "created the key, which existed"
        } else {
            "did not create the key, which was absent"
        };
        findings.add(Kind::Predecessor, &[op, last.map_or(op, |(_, claim)| claim.by)], &says(what));
    }

    fn has_unknown_writes_of(&self, key: &Value) -> bool {
        self.first_revocation.is_some() || self.candidates.keys().any(|(other, _)| *other == key)
    }
}

/// Checks the rules that concern one watch alone.
fn check_order(watch: &[&Received<'_>], findings: &mut Findings) {
    let mut seen: BTreeSet<(i64, &Value)> = BTreeSet::new();
    let mut last_event: Option<(i64, &Op)> = None;
    let mut last_notice: Option<(i64, &Op)> = None;
    for Received { delivery, op } in watch.iter().copied() {
        for Event { key, revision, .. } in &delivery.events {
            let returned = |rest: &str| format!("the watch {} returned revision {revision}{rest}", cite(op));
            let is_new = seen.insert((*revision, key));
            if !delivery.covers(key) {
                let rest = format!(" of the key {}, which it does not watch", quoted(key));
                findings.add(Kind::Foreign, &[op], &returned(&rest));
            } else if *revision < delivery.from {
                let rest = format!(", although it asked for those from {} on", delivery.from);
                findings.add(Kind::Unordered, &[op], &returned(&rest));
            } else if let Some((last, earlier)) = last_event {
                if !is_new {
                    findings.add(Kind::Unordered, &[op, earlier], &returned(" twice"));
                } else if *revision < last {
                    findings.add(Kind::Unordered, &[op, earlier], &returned(&format!(" after {last}")));
                } else if *revision == last && earlier.id != op.id {
                    let rest = format!(", of which its response {} already had a part", cite(earlier));
                    findings.add(Kind::Split, &[op, earlier], &returned(&rest));
                }
            }
            if let Some((progress, notice)) = last_notice
                && *revision <= progress
            {
                let rest =
                    format!(" after its response {} had reported progress to {progress}", cite(notice));
                findings.add(Kind::EarlyNotice, &[op, notice], &returned(&rest));
            }
            last_event = Some((*revision, op));
        }
        if let Some(progress) = delivery.progress {
            let mut earlier = last_event.into_iter().chain(last_notice);
            if let Some((revision, earlier)) = earlier.find(|(revision, _)| *revision > progress) {
                let sentence = format!(
                    "the watch {} reported progress to revision {progress} after {revision}",
                    cite(op)
                );
                findings.add(Kind::Nonmonotonic, &[op, earlier], &sentence);
            }
            last_notice = Some((progress, op));
        }
    }
}

fn written(action: &Action) -> Option<&Value> {
    if let Action::Put { value, .. } = action { Some(value) } else { None }
}

fn cite(op: &Op) -> String {
    op.cite(op.invoked_ns.unwrap_or_default())
}

fn change(key: &Value, value: Option<&Value>) -> String {
    match value {
        Some(value) => format!("the put of {} = {}", quoted(key), quoted(value)),
        None => format!("the delete of {}", quoted(key)),
    }
}

fn quoted(value: &Value) -> String {
    format!("{:?}", shortened(value, VALUE_CHARS))
}
