//! Decides whether one order of all operations, across all keys, keeps the order of each client and explains
//! every result (Lamport's sequential consistency).
//!
//! An operation with an unknown outcome follows the earlier operations of its client, but may take effect after
//! later ones, or never. The dependencies that unique values reveal go to the scheduler, which refutes the
//! history or finds an order. If values repeat, it runs again with guesses, and a small history finally gets an
//! exhaustive search. An order counts only after it has been replayed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::exhaustive::{self, Outcome};
use super::findings::{Findings, Kind};
use super::key::{Key, NEVER, Origin, Role, TextId, shifted};
use super::schedule::{Failure, Mode, Node, Problem, Requirement, Step, Version, VersionId, schedule};
use crate::check::Budget;
use crate::cold_sort::ColdSort;
use crate::display::{Excerpts, Notation, describe_call, observed};
use crate::history::History;
use crate::operation::{Answer, Call, ClientId, OpId, Operation};

/// The most guesses in a row that are revised without getting further.
const STALLS_MAX: usize = 200;
/// The most operations that a sentence describes.
const DESCRIBED_MAX: usize = 8;
/// The most operations of a counterexample.
const CITED_MAX: usize = 40;

/// Records a violation if there is no order.
///
/// # Errors
/// The reason why the history is undecided.
pub(super) fn check(
    history: &History,
    keys: &[Key<'_>],
    budget: &Budget,
    findings: &mut Findings,
) -> Result<(), String> {
    let deadline = Instant::now() + budget.time.min(Duration::from_secs(365 * 24 * 3600));
    let operations = history.operations.as_slice();
    let notation = &history.notation;
    let mut report = |nodes: &[Node], claim: &str| {
        let cited = nodes.iter().take(CITED_MAX).map(|&node| &operations[node]);
        findings.violation(Kind::NotSequential, cited, || claim.to_owned());
        Ok(())
    };
    let problem = match Builder::build(operations, keys) {
        Ok(problem) => problem,
        Err(nodes) => return report(&nodes, &contradiction(operations, &nodes, notation)),
    };
    match schedule(&problem, Mode::Refute, deadline) {
        Ok(order) if is_legal(operations, &problem, &order) => return Ok(()),
        Ok(_) => {
            let is_proven = |mode| {
                guess(problem.clone(), mode, deadline)
                    .is_some_and(|order| is_legal(operations, &problem, &order))
            };
            if is_proven(Mode::GuessInRealTime) || is_proven(Mode::Guess) {
                return Ok(());
            }
        }
        Err((Failure::Fork(one, other), _)) => {
            let witness = |node: Node| witness(operations, node);
            let nodes = [witness(one), witness(other), one, other];
            let (one, other) = (&operations[one], &operations[other]);
            let excerpts = Excerpts::of(&[one, other]);
            let (key, one, other) =
                (&one.key, excerpts.describe_call(one, notation), excerpts.describe_call(other, notation));
            return report(
                &nodes,
                &format!("on {key}, {one} and {other} were both applied to the same value"),
            );
        }
        Err((Failure::Cycles { cycles, is_proof: true }, _)) => {
            let cycles: Vec<Vec<Node>> = cycles.into_iter().map(|cycle| shorten(operations, cycle)).collect();
            let mut nodes = cycles.concat();
            let sources: Vec<Node> = nodes.iter().filter_map(|&node| source(&problem, node)).collect();
            nodes.extend(sources);
            // The last observation is the one that made the history impossible.
            let culprit = (0..nodes.len()).max_by_key(|&at| {
                let operation = &operations[nodes[at]];
                (observed(operation).is_some(), operation.answered_ns())
            });
            nodes[..=culprit.unwrap_or(0)].rotate_right(1);
            return report(&nodes, &impossible(operations, &nodes, notation));
        }
        Err(_) => {}
    }
    match exhaustive::search(operations, budget.memory_bytes, deadline) {
        Outcome::Order => Ok(()),
        Outcome::Stuck(nodes) => {
            let stuck = describe(operations, &nodes, notation);
            report(
                &nodes,
                &format!("no single order explains all results, and the longest stops before this: {stuck}"),
            )
        }
        Outcome::GaveUp if Instant::now() >= deadline => {
            Err("no write is lost, but the search for a sequential order ran out of time".to_owned())
        }
        Outcome::GaveUp => Err("no write is lost, but a sequential order was neither found nor ruled out; \
             that needs unique values and no transactions"
            .to_owned()),
    }
}

/// Schedules with guesses. Where one fails, its operation is tied to each of its alternatives in turn. The
/// search over these ties always continues from the attempt that got furthest.
fn guess(mut problem: Problem, mode: Mode, deadline: Instant) -> Option<Vec<Node>> {
    // Each attempt adds one tie to those of an earlier attempt.
    let mut attempts: Vec<(Option<usize>, Node, VersionId)> = Vec::new();
    let (mut pending, mut attempt) = (BinaryHeap::new(), None);
    let (mut furthest, mut stalls) = (0, 0);
    while stalls < STALLS_MAX {
        let mut untied = Vec::new();
        for index in std::iter::successors(attempt, |&index: &usize| attempts[index].0) {
            let (_, node, version) = attempts[index];
            untied.push((
                node,
                std::mem::replace(&mut problem.steps[node].requirement, Requirement::Version(version)),
            ));
        }
        let result = schedule(&problem, mode, deadline);
        untied.into_iter().for_each(|(node, requirement)| problem.steps[node].requirement = requirement);
        stalls += 1;
        match result {
            Ok(order) => return Some(order),
            Err((Failure::Timeout, _)) => return None,
            Err((Failure::Fork(..) | Failure::Cycles { .. }, _)) => {}
            Err((Failure::Guesses(guesses), progress)) => {
                if progress > furthest {
                    (furthest, stalls) = (progress, 0);
                }
                for (node, versions) in guesses {
                    for version in versions {
                        pending.push((progress, Reverse(attempts.len())));
                        attempts.push((attempt, node, version));
                    }
                }
            }
        }
        let (_, Reverse(next)) = pending.pop()?;
        attempt = Some(next);
    }
    None
}

/// Replays an order, which must hold every completed operation once and keep the order of each client.
fn is_legal(operations: &[Operation], problem: &Problem, order: &[Node]) -> bool {
    let mut is_done = vec![false; operations.len()];
    let mut values: FxHashMap<&str, Option<String>> = FxHashMap::default();
    for &node in order {
        let operation = &operations[node];
        let is_early = problem.steps[node].previous.is_some_and(|previous| !is_done[previous]);
        let value = values.entry(&operation.key).or_default();
        let is_wrong =
            observed(operation).is_some_and(|seen| seen.map(|seen| seen.as_str()) != value.as_deref());
        if is_early || is_wrong || operation.is_failed() || std::mem::replace(&mut is_done[node], true) {
            return false;
        }
        match &operation.call {
            Call::Read => {}
            Call::Write(new) => *value = Some(new.to_string()),
            Call::Append(piece) => value.get_or_insert_default().push_str(piece),
            Call::Delete => *value = None,
            Call::Cas { expected, new } if expected.as_deref() == value.as_deref() => {
                if operation.answer().is_some_and(|answer| *answer != Answer::CasDone) {
                    return false;
                }
                *value = Some(new.to_string());
            }
            Call::Cas { .. } => {}
            Call::Txn(_) => return false,
        }
    }
    operations.iter().zip(is_done).all(|(operation, is_done)| is_done || operation.answer().is_none())
}

/// Translates a history into a [`Problem`].
struct Builder<'a> {
    operations: &'a [Operation],
    nodes: FxHashMap<OpId, Node>,
    problem: Problem,
}

impl<'a> Builder<'a> {
    /// Returns the problem, or operations whose results contradict each other in any order.
    fn build(operations: &'a [Operation], keys: &[Key<'_>]) -> Result<Problem, Vec<Node>> {
        let nodes = operations.iter().enumerate().map(|(node, operation)| (operation.id, node)).collect();
        let mut builder = Builder { operations, nodes, problem: Problem::default() };
        builder.add_steps();
        let mut indexes: FxHashMap<&str, (&Key<'_>, usize)> = FxHashMap::default();
        for key in keys.iter().filter(|key| is_exact(key)) {
            indexes.insert(&key.name, (key, builder.problem.keys.len()));
            builder.add_key(key)?;
        }
        for (node, operation) in operations.iter().enumerate() {
            let (Call::Cas { expected, .. }, Some(answer)) = (&operation.call, operation.answer()) else {
                continue;
            };
            if *answer != Answer::CasDone && observed(operation) == Some(expected.as_ref()) {
                return Err(vec![node]);
            }
            if let (Answer::CasFailed(None), Some(&(key, index))) = (answer, indexes.get(&*operation.key)) {
                let step = &mut builder.problem.steps[node];
                (step.key, step.requirement) =
                    (index, key.id(expected.as_deref()).map_or(Requirement::Nothing, Requirement::OtherThan));
            }
        }
        let Problem { steps, required, .. } = &mut builder.problem;
        required.extend((0..steps.len()).filter(|&node| steps[node].effective_ns != NEVER));
        required.sort_by_key(|&node| steps[node].effective_ns);
        Ok(builder.problem)
    }

    fn add_steps(&mut self) {
        let mut last: FxHashMap<ClientId, Node> = FxHashMap::default();
        for (node, operation) in self.operations.iter().enumerate() {
            let previous = last.get(&operation.client).copied();
            let effective_ns = operation.answered_ns().map_or(NEVER, shifted);
            // The keys start with their initial values, so those writes come first.
            let effective_ns = if operation.client == ClientId::INITIAL { 0 } else { effective_ns };
            if effective_ns != NEVER {
                last.insert(operation.client, node);
            }
            let invoked_ns = shifted(operation.invoked_ns);
            self.problem.steps.push(Step { previous, invoked_ns, effective_ns, ..Step::default() });
        }
    }

    fn add_key(&mut self, key: &Key<'_>) -> Result<(), Vec<Node>> {
        let (index, first) = (self.problem.keys.len(), self.problem.versions.len());
        self.problem.keys.push(first..first + key.updates.len());
        for update in &key.updates {
            let writer = update.operation.map(|operation| self.nodes[&operation.id]);
            if let Some(writer) = writer {
                let step = &mut self.problem.steps[writer];
                (step.key, step.creates) = (index, Some(self.problem.versions.len()));
                // An update that may never have happened is scheduled only if a guess asks for it.
                step.effective_ns = update.effective_ns;
                step.requirement = update.expected.map_or(Requirement::Nothing, Requirement::Value);
            }
            self.problem.versions.push(Version { writer, value: (!update.is_append).then_some(update.text) });
        }
        let of_base = |base: TextId| {
            key.sole_writer(base)
                .map_or(Requirement::Value(base), |writer| Requirement::Version(first + writer))
        };
        let mut requirements: Vec<Option<Requirement>> = vec![None; key.texts.len()];
        // The first observation of each append.
        let mut witnesses: FxHashMap<VersionId, Node> = FxHashMap::default();
        for seen in &key.observations {
            let (node, Some(parse)) = (self.nodes[&seen.operation.id], key.sole_parse(seen.text)) else {
                continue;
            };
            let mut requirement = requirements[seen.text].unwrap_or_else(|| of_base(parse.base));
            for &piece in parse.pieces.iter().filter(|_| requirements[seen.text].is_none()) {
                let version = first + key.texts[piece].appenders[0];
                let append = self.problem.versions[version].writer.expect("an append has an operation");
                let witness = *witnesses.entry(version).or_insert(node);
                if witness != node && self.problem.steps[append].requirement != requirement {
                    return Err(vec![node, witness, append]);
                }
                (self.problem.steps[append].requirement, requirement) =
                    (requirement, Requirement::Version(version));
            }
            requirements[seen.text] = Some(requirement);
            if let (Requirement::Version(version), false) = (requirement, parse.pieces.is_empty()) {
                self.problem.versions[version].value = Some(seen.text);
            }
            let step = &mut self.problem.steps[node];
            assert_eq!(
                step.creates.is_some(),
                seen.role == Role::Replaced,
                "only a replacement makes a version"
            );
            (step.key, step.requirement) = (index, requirement);
        }
        Ok(())
    }
}

/// Whether each value of the key identifies its base and its appends.
fn is_exact(key: &Key<'_>) -> bool {
    !key.is_approximate
        && key.texts.iter().all(|text| match &text.origin {
            Origin::Unobserved => true,
            Origin::Parses(parses) => {
                parses.len() == 1 && parses[0].pieces.iter().all(|&piece| key.sole_appender(piece).is_some())
            }
            _ => false,
        })
}

/// Returns the writer of the version that an operation found.
fn source(problem: &Problem, node: Node) -> Option<Node> {
    let Requirement::Version(version) = problem.steps[node].requirement else { return None };
    problem.versions[version].writer
}

/// Returns the first operation that observed an append, or else the operation itself.
fn witness(operations: &[Operation], node: Node) -> Node {
    let Operation { key, call: Call::Append(piece), .. } = &operations[node] else { return node };
    let shows =
        |other: &Operation| observed(other).flatten().is_some_and(|value| value.contains(piece.as_str()));
    operations.iter().position(|other| other.key == *key && shows(other)).unwrap_or(node)
}

/// Shortens a cycle by going from each completed operation straight to the last later one of its client.
fn shorten(operations: &[Operation], mut cycle: Vec<Node>) -> Vec<Node> {
    let earliest = (0..cycle.len()).min_by_key(|&at| cycle[at]).unwrap_or(0);
    cycle.rotate_left(earliest);
    let last: FxHashMap<ClientId, usize> =
        cycle.iter().enumerate().map(|(at, &node)| (operations[node].client, at)).collect();
    let (mut short, mut at) = (Vec::new(), 0);
    while let Some(&node) = cycle.get(at) {
        short.push(node);
        let later = last[&operations[node].client];
        at = if cycle[later] > node && operations[node].answer().is_some() { later } else { at + 1 };
    }
    short
}

fn contradiction(operations: &[Operation], nodes: &[Node], notation: &Notation) -> String {
    match nodes {
        [one, other, append] => format!(
            "{} was applied to two different values: {}",
            describe_call(&operations[*append], notation),
            describe(operations, &[*one, *other], notation)
        ),
        _ => {
            let cas = &operations[nodes[0]];
            format!(
                "on {}, {} failed, although it found the value that it expected",
                cas.key,
                describe_call(cas, notation)
            )
        }
    }
}

fn impossible(operations: &[Operation], nodes: &[Node], notation: &Notation) -> String {
    format!("no single order explains what these clients saw: {}", describe(operations, nodes, notation))
}

/// Describes operations client by client: `c0 wrote "1" to x, then read nothing from y; c1 …`.
fn describe(operations: &[Operation], nodes: &[Node], notation: &Notation) -> String {
    let mut nodes = nodes.to_vec();
    let mut seen = rustc_hash::FxHashSet::default();
    nodes.retain(|&node| seen.insert(node));
    let omitted = nodes.split_off(nodes.len().min(DESCRIBED_MAX)).len();
    nodes.cold_sort_by_key(|&node| (operations[node].client, node));
    let excerpts = Excerpts::of(&Vec::from_iter(nodes.iter().map(|&node| &operations[node])));
    let mut clauses: Vec<String> = nodes
        .chunk_by(|&one, &other| operations[one].client == operations[other].client)
        .map(|nodes| {
            let actions: Vec<String> =
                nodes.iter().map(|&node| action(&operations[node], &excerpts)).collect();
            format!("{} {}", notation.client(operations[nodes[0]].client), actions.join(", then "))
        })
        .collect();
    clauses.extend((omitted > 0).then(|| format!("and {omitted} more")));
    clauses.join("; ")
}

fn action(operation: &Operation, excerpts: &Excerpts<'_>) -> String {
    let (key, quoted) = (&operation.key, |value: &str| excerpts.quoted(value));
    match (&operation.call, operation.answer(), observed(operation)) {
        (Call::Write(value), ..) => format!("wrote {} to {key}", quoted(value)),
        (Call::Append(piece), ..) => format!("appended {} to {key}", quoted(piece)),
        (Call::Delete, ..) => format!("deleted {key}"),
        (Call::Cas { expected, new }, None | Some(Answer::CasDone), _) => match expected {
            Some(expected) => format!("changed {key} from {} to {}", quoted(expected), quoted(new)),
            None => format!("found {key} absent and set it to {}", quoted(new)),
        },
        (Call::Cas { expected, .. }, _, None) => match expected {
            Some(expected) => format!("did not find {} in {key}", quoted(expected)),
            None => format!("found {key} present"),
        },
        (Call::Cas { .. }, _, Some(Some(seen))) => format!("found {} in {key}", quoted(seen)),
        (Call::Cas { .. }, _, Some(None)) => format!("found {key} absent"),
        (Call::Read, _, seen) => {
            format!("read {} from {key}", excerpts.shown(seen.flatten().map(|it| it.as_str())))
        }
        (Call::Txn(_), ..) => format!("ran transaction {} on {key}", operation.id),
    }
}
