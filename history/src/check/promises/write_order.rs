//! Decides `acknowledged` and `durable` by their definition, for a key that breaks none of the rules of
//! [`super::durable`]: its writes and its final reads must have an order that respects real time.
//!
//! Under `durable`, any other read shows a state from some time before it returned, so it counts as a read that
//! was invoked arbitrarily early. That makes both promises problems of linearizability, except that appends need
//! not keep their order.

use std::time::Instant;

use super::findings::{Findings, Kind, describe_observation};
use super::key::{ABSENT, INITIAL, Key, NEVER, Observation, Origin, Parse, Parser, Role, TextId};
use crate::check::decide::{Decision, by_time, map_positions};
use crate::check::problem::at_the_end;
use crate::display::{Excerpts, printable};
use crate::linear::{self, Entry, Limit, Limits, Model};
use crate::operation::{Answer, Call, Claim, ClientId, OpId, Operation, Outcome, Value};

/// Returns a violation if there is no such order.
///
/// # Errors
/// The reason why the key is undecided.
pub(super) fn check<'a>(
    key: &Key<'a>,
    final_reads: &[&Observation<'a>],
    limits: &Limits<'_>,
) -> Result<Findings, String> {
    let mut findings = Findings::default();
    if key.is_approximate || rules_suffice(key, final_reads) {
        return Ok(findings);
    }
    let steps = steps(key, final_reads);
    let evidence = match decide(key, &steps, limits) {
        Decision::Order(_) => return Ok(findings),
        Decision::NoOrder(evidence) => evidence,
        Decision::GaveUp(limit, ..) => {
            let (name, resource) =
                (printable(&key.name), if limit == Limit::Memory { "memory" } else { "time" });
            return Err(format!("the search for an order of the writes of {name} ran out of {resource}"));
        }
    };
    let cited = evidence.operations.into_iter().chain(evidence.stuck_at);
    let mut cited = Vec::from_iter(cited.filter_map(|at| steps[at].operation));
    cited.extend(steps.last().and_then(|last| last.operation).filter(|_| cited.is_empty()));
    findings.violation(Kind::LostWrite, cited.iter().copied(), || {
        let (culprit, excerpts) = (cited[0], Excerpts::of(&cited));
        let result = match key.observations.iter().find(|seen| seen.operation.id == culprit.id) {
            Some(seen) => format!("that {}", describe_observation(key, seen, &excerpts)),
            None => format!(
                "{} at {}",
                excerpts.describe_call(culprit, &key.notation),
                key.notation.moment(culprit.invoked_ns)
            ),
        };
        format!("on {}, no order that keeps all the writes explains {result}", key.name)
    });
    Ok(findings)
}

/// The rules miss nothing if the key has only writes or only appends, each value identifies them, and the final
/// reads agree and follow them all.
fn rules_suffice(key: &Key<'_>, final_reads: &[&Observation<'_>]) -> bool {
    let updates = &key.updates[INITIAL + 1..];
    let is_identified = |text: TextId| match key.parses(text) {
        [] => true,
        [Parse { base, pieces, .. }] => {
            key.sole_writer(*base).is_some() && pieces.iter().all(|&piece| key.sole_appender(piece).is_some())
        }
        _ => false,
    };
    let last_ns = updates.last().map_or(0, |last| last.invoked_ns);
    updates.iter().all(|update| update.expected.is_none() && update.is_append == updates[0].is_append)
        && key.observations.iter().all(|seen| seen.role.may_be_stale())
        && final_reads.iter().all(|read| read.text == final_reads[0].text && last_ns < read.invoked_ns)
        && (0..key.texts.len()).all(is_identified)
}

/// Something that takes effect within an interval, or, if that has no end, perhaps never.
struct Step<'a> {
    operation: Option<&'a Operation>,
    action: Action<TextId>,
    from_ns: u64,
    until_ns: u64,
}

/// `V` is a value that must be found.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Action<V> {
    Write(TextId),
    Append(TextId),
    Replace(V, TextId),
    Read(V),
    StaleRead(V),
}

fn steps<'a>(key: &Key<'a>, final_reads: &[&Observation<'a>]) -> Vec<Step<'a>> {
    let mut steps = Vec::from_iter(key.updates.iter().map(|update| {
        let action = match update.expected {
            Some(expected) => Action::Replace(expected, update.text),
            None if update.is_append => Action::Append(update.text),
            None => Action::Write(update.text),
        };
        Step {
            operation: update.operation,
            action,
            from_ns: update.invoked_ns,
            until_ns: update.effective_ns,
        }
    }));
    let step = |seen: &Observation<'a>, action, from_ns| Step {
        operation: Some(seen.operation),
        action,
        from_ns,
        until_ns: seen.returned_ns,
    };
    let current = key.observations.iter().filter(|seen| seen.role == Role::Rewritten);
    steps.extend(
        current
            .chain(final_reads.iter().copied())
            .map(|seen| step(seen, Action::Read(seen.text), seen.invoked_ns)),
    );
    // Only the first read of a value adds a constraint.
    let mut stale = Vec::from_iter(
        key.observations.iter().filter(|seen| key.keeps_read_writes && seen.role.may_be_stale()),
    );
    stale.sort_unstable_by_key(|seen| (seen.text, seen.returned_ns));
    stale.dedup_by_key(|seen| seen.text);
    for seen in stale {
        let is_implied =
            key.texts[seen.text].writers.iter().any(|&id| key.updates[id].effective_ns <= seen.returned_ns);
        let from_ns = key.parses(seen.text).iter().map(|parse| key.updates[parse.newest].invoked_ns).min();
        steps.extend(
            from_ns.filter(|_| !is_implied).map(|from_ns| step(seen, Action::StaleRead(seen.text), from_ns)),
        );
    }
    steps.sort_by_key(|step| step.from_ns);
    steps
}

/// Most systems keep the order of appends, so the much faster checker of linearizability has the first try.
fn decide(key: &Key<'_>, steps: &[Step<'_>], limits: &Limits<'_>) -> Decision {
    if !key.updates.iter().any(|update| update.is_append) {
        return linearize(key, steps, limits);
    }
    let deadline = limits.deadline - limits.deadline.saturating_duration_since(Instant::now()) / 2;
    match linearize(key, steps, &Limits { deadline, ..*limits }) {
        order @ Decision::Order(_) => order,
        _ => search_unordered(key, steps, limits),
    }
}

fn linearize(key: &Key<'_>, steps: &[Step<'_>], limits: &Limits<'_>) -> Decision {
    let (value, name) =
        (|text: TextId| key.texts[text].text.map(Value::from), Value::from(key.name.as_str()));
    let present = |text| value(text).expect("only a transaction deletes conditionally");
    let operations = Vec::from_iter((0..).zip(steps).map(|(id, step)| {
        let (call, answer) = match step.action {
            Action::Write(text) => (value(text).map_or(Call::Delete, Call::Write), Answer::Done),
            Action::Append(text) => (Call::Append(present(text)), Answer::Done),
            Action::Replace(old, new) => {
                (Call::Cas { expected: value(old), new: present(new) }, Answer::CasDone)
            }
            Action::Read(text) | Action::StaleRead(text) => (Call::Read, Answer::Value(value(text))),
        };
        // The fast paths take no deletes, and every key starts absent.
        let (call, answer) = match (step.operation, call) {
            (None, Call::Delete) => (Call::Read, Answer::Value(None)),
            (_, call) => (call, answer),
        };
        Operation {
            id: OpId(id),
            client: step.operation.map_or(ClientId::INITIAL, |operation| operation.client),
            key: name.0.clone(),
            call,
            invoked_ns: step.from_ns,
            returned: (step.until_ns != NEVER)
                .then(|| (step.until_ns, Outcome::Ok(answer, Claim::default()))),
            node: None,
        }
    }));
    by_time(&at_the_end(&Vec::from_iter(&operations)), limits).0
}

fn search_unordered(key: &Key<'_>, steps: &[Step<'_>], limits: &Limits<'_>) -> Decision {
    let (mut parser, mut is_ambiguous) = (Parser::new(key), false);
    let mut parses = |text| match parser.origin(key, text) {
        Origin::Parses(parses) => parses,
        origin => {
            is_ambiguous |= matches!(origin, Origin::Ambiguous);
            Vec::new()
        }
    };
    let trace = Vec::from_iter(steps.iter().map(|step| {
        let op = match step.action {
            Action::Write(text) => Action::Write(text),
            Action::Append(text) => Action::Append(text),
            Action::Replace(old, new) => Action::Replace(parses(old), new),
            Action::Read(text) => Action::Read(parses(text)),
            Action::StaleRead(text) => Action::StaleRead(parses(text)),
        };
        Entry { op, called: step.from_ns, returned: (step.until_ns != NEVER).then_some((step.until_ns, ())) }
    }));
    match linear::decide(&Unordered::of(ABSENT), &trace, limits).0 {
        linear::Decision::NoOrder(_) if is_ambiguous => Decision::GaveUp(Limit::Steps, 0, steps.len()),
        decision => map_positions(decision, &Vec::from_iter(0..steps.len()), steps.len()),
    }
}

/// A key whose appends get their order only when a read that is not stale shows it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Unordered {
    base: TextId,
    /// All pieces, sorted.
    pieces: Vec<TextId>,
    /// The pieces of the last such read.
    ordered: Vec<TextId>,
}

impl Unordered {
    fn of(base: TextId) -> Unordered {
        Unordered { base, pieces: Vec::new(), ordered: Vec::new() }
    }

    fn includes(&self, parse: &Parse) -> bool {
        let (mut wanted, mut own) = (parse.pieces.clone(), self.pieces.iter());
        wanted.sort_unstable();
        parse.base == self.base && wanted.iter().all(|piece| own.any(|other| other == piece))
    }

    fn find<'a>(&self, parses: &'a [Parse]) -> Option<&'a Parse> {
        let mut whole = parses.iter().filter(|parse| parse.pieces.len() == self.pieces.len());
        whole.find(|parse| parse.pieces.starts_with(&self.ordered) && self.includes(parse))
    }
}

impl Model for Unordered {
    type Op = Action<Vec<Parse>>;
    type Ret = ();

    fn step(&self, op: &Self::Op, _: Option<&()>) -> Option<Self> {
        match op {
            Action::Write(base) => Some(Unordered::of(*base)),
            Action::Append(piece) => {
                let mut next = self.clone();
                next.pieces.insert(self.pieces.partition_point(|other| other < piece), *piece);
                Some(next)
            }
            Action::Replace(parses, base) => self.find(parses).map(|_| Unordered::of(*base)),
            Action::Read(parses) => {
                Some(Unordered { ordered: self.find(parses)?.pieces.clone(), ..self.clone() })
            }
            Action::StaleRead(parses) => {
                parses.iter().any(|parse| self.includes(parse)).then(|| self.clone())
            }
        }
    }

    fn is_pure(op: &Self::Op, _: Option<&()>) -> bool {
        matches!(op, Action::StaleRead(_))
    }

    fn is_blind(op: &Self::Op) -> bool {
        matches!(op, Action::Write(_))
    }

    fn is_out_of_sight(op: &Self::Op, others: &linear::Trace<Self>) -> bool {
        let Action::Append(piece) = op else { return false };
        others.iter().all(|other| match &other.op {
            Action::Write(_) | Action::Append(_) => true,
            Action::Replace(parses, _) | Action::Read(parses) | Action::StaleRead(parses) => {
                parses.iter().all(|parse| !parse.pieces.contains(piece))
            }
        })
    }

    fn heap_bytes(&self) -> usize {
        size_of_val(&self.pieces[..]) + size_of_val(&self.ordered[..])
    }
}
