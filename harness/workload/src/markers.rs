//! Markers: keys that are written once and never overwritten. Some are deleted later.
//!
//! The hot keys of a workload are overwritten all the time, so a replica could skip many writes and soon look right
//! again. A slow, steady stream of markers leaves evidence from just before every fault, however that fault came about.
//! The final reads cover all of them. Between faults, the nemesis has some read in a *round* at the nodes that have returned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_history::{Answer, Call, Value};
use ordeal_system::op::{Completion, Op};
use rand::seq::IndexedRandom;

use super::Context;

const PREFIX: &str = "kept";
/// The time between two markers. A system that forgets this much of its last writes is caught.
const INTERVAL: Duration = Duration::from_millis(125);
/// Each marker is read from every node at the end, so a long run gets fewer once it has this many.
const DENSE_MARKERS_MAX: usize = 2_000;
const SPARSE_INTERVAL: Duration = Duration::from_millis(500);
/// The other operations between two markers, so that slow clients still contend for the hot keys.
const OTHER_OPERATIONS_MIN: u64 = 3;
/// Of so many markers in a row, one is never deleted. It must remain to show a loss.
const PERMANENT_STRIDE: usize = 2;
/// The markers among which a delete chooses.
const DELETE_RESERVE: usize = 6;
/// A marker is deleted only while it is among this many of the newest.
const DELETE_WINDOW: usize = 64;
/// A round reads at most this many of the markers that a node has not shown yet, and this many of those deleted last.
const NEW_READS_MAX: usize = 24;
const DELETED_READS_MAX: usize = 12;
/// The same as the first limit at a new leader. In many systems, only a leader answers from its own copy.
const LEADER_READS_MAX: usize = 96;

#[derive(Debug, Default)]
pub struct Markers {
    states: Vec<State>,
    /// The numbers of the markers, in the order in which their writes and deletes were acknowledged.
    changes: Vec<usize>,
    /// When the next marker is due. The first is due at once.
    due: Option<Instant>,
    is_delete_due: bool,
    other_operations: u64,
    nodes: BTreeMap<NodeId, NodeReads>,
    /// In a round of the whole cluster, the suspects that no node has got right so far.
    unconfirmed: BTreeSet<usize>,
}

#[derive(Debug, Clone, PartialEq)]
enum State {
    /// A write or a delete is in progress, or did not succeed.
    Unknown,
    Written(Value),
    Deleted,
}

#[derive(Debug, Default)]
struct NodeReads {
    /// The number of changes before the node's last complete round, and before its current one.
    checked_changes: usize,
    round_changes: usize,
    /// The number of changes when it was last elected, and whether it has had no round since.
    elected_changes: usize,
    is_new_leader: bool,
    /// The markers that the round has yet to read, the next one last, and those that it is reading.
    queue: Vec<usize>,
    open: BTreeSet<usize>,
    /// The markers whose last read there was wrong.
    wrong: BTreeSet<usize>,
    /// The newest marker that the node has shown in this round.
    newest_shown: Option<usize>,
    /// Whether it lacked an older one than that in the last round.
    has_gap: bool,
}

impl Markers {
    /// Returns the write or the delete of a marker, if one is due.
    pub(super) fn next(&mut self, context: &mut Context<'_>, value: &str, may_delete: bool) -> Option<Op> {
        let now = context.now?;
        if std::mem::take(&mut self.is_delete_due)
            && let Some(number) = self.choose_deletion(context)
        {
            self.states[number] = State::Unknown;
            return Some(Op::of_call(&key(number), Call::Delete));
        }
        if self.other_operations < OTHER_OPERATIONS_MIN || self.due.is_some_and(|due| now < due) {
            self.other_operations += 1;
            return None;
        }
        let number = self.states.len();
        self.due = Some(now + if number < DENSE_MARKERS_MAX { INTERVAL } else { SPARSE_INTERVAL });
        self.is_delete_due = may_delete;
        self.other_operations = 0;
        self.states.push(State::Unknown);
        Some(Op::of_call(&key(number), Call::Write(value.into())))
    }

    /// Makes the next write a marker, so that even a short absence misses one.
    pub fn make_due(&mut self) {
        self.due = None;
        self.other_operations = OTHER_OPERATIONS_MIN;
    }

    /// Takes the end of any operation of the workload.
    pub(super) fn complete(&mut self, op: &Op, completion: &Completion) {
        let Some(number) = self.number_of(op) else { return };
        self.states[number] = match op.call() {
            Some(Call::Write(value)) if completion.is_ok() => State::Written(value.clone()),
            Some(Call::Delete) if completion.is_ok() => State::Deleted,
            _ => return,
        };
        self.changes.push(number);
    }

    pub(super) fn keys(&self) -> Vec<String> {
        (0..self.states.len()).map(key).collect()
    }

    /// Chooses the markers that the clients of `nodes` read next.
    pub fn begin_round(&mut self, nodes: &[NodeId], is_whole_cluster: bool) {
        let suspects = self.suspects();
        if is_whole_cluster {
            self.unconfirmed.clone_from(&suspects);
        }
        let deleted = self.changes.iter().rev().filter(|&&number| self.states[number] == State::Deleted);
        let deleted: BTreeSet<usize> = deleted.take(DELETED_READS_MAX).copied().collect();
        for &node in nodes {
            let reads = self.nodes.entry(node).or_default();
            reads.round_changes = self.changes.len();
            let new = &self.changes[reads.checked_changes..];
            let mut numbers = deleted.clone();
            let limit =
                if std::mem::take(&mut reads.is_new_leader) { LEADER_READS_MAX } else { NEW_READS_MAX };
            numbers.extend(new.iter().rev().step_by(new.len().div_ceil(limit).max(1)));
            // After the suspects, the newest come first: a node that shows one has no excuse for lacking an older one.
            reads.queue = numbers.difference(&suspects).chain(&suspects).copied().collect();
        }
    }

    /// Makes the next round at a node sample all markers, since a restart may have cost those that it has shown.
    pub fn note_restart(&mut self, node: NodeId) {
        self.nodes.entry(node).or_default().checked_changes = 0;
    }

    /// Makes the next round at a node read the changes since its previous election. Its reads may have been forwarded.
    pub fn note_election(&mut self, node: NodeId) {
        let reads = self.nodes.entry(node).or_default();
        reads.checked_changes = reads.checked_changes.min(reads.elected_changes);
        reads.elected_changes = self.changes.len();
        reads.is_new_leader = true;
    }

    /// Returns the nodes that lack a marker although they have a newer one, which a mere lag does not explain.
    pub fn nodes_with_gaps(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, reads)| reads.has_gap).map(|(node, _)| *node).collect()
    }

    pub fn is_reading(&self) -> bool {
        self.nodes.values().any(|reads| !reads.queue.is_empty() || !reads.open.is_empty())
    }

    /// Returns the next read of the round at a node.
    pub(super) fn next_read(&mut self, node: NodeId) -> Option<Op> {
        let reads = self.nodes.get_mut(&node)?;
        while let Some(number) = reads.queue.pop() {
            if self.states[number] != State::Unknown {
                reads.open.insert(number);
                return Some(Op::of_call(&key(number), Call::Read));
            }
        }
        None
    }

    pub(super) fn complete_read(&mut self, node: NodeId, op: &Op, completion: &Completion) {
        let Some(number) = self.number_of(op) else { return };
        let reads = self.nodes.entry(node).or_default();
        if !reads.open.remove(&number) {
            return;
        }
        // Many nodes serve no reads, and the recovery check decides whether this one must.
        let Completion::Answered(Answer::Value(value), _) = completion else {
            reads.queue.clear();
            reads.open.clear();
            reads.wrong.clear();
            return;
        };
        if self.states[number] == value.clone().map_or(State::Deleted, State::Written) {
            reads.wrong.remove(&number);
            if value.is_some() {
                reads.newest_shown = reads.newest_shown.max(Some(number));
            }
            self.unconfirmed.remove(&number);
        } else {
            reads.wrong.insert(number);
        }
        if reads.queue.is_empty() {
            reads.checked_changes = reads.round_changes;
        }
    }

    /// Ends a round, and returns the nodes that have got a marker wrong.
    pub fn end_round(&mut self) -> Vec<NodeId> {
        // No peer can repair a marker that all nodes have lost, so the final reads will miss it too.
        for number in std::mem::take(&mut self.unconfirmed) {
            self.states[number] = State::Unknown;
        }
        let mut divergent = Vec::new();
        for (&node, reads) in &mut self.nodes {
            reads.queue.clear();
            reads.open.clear();
            reads.wrong.retain(|&number| self.states[number] != State::Unknown);
            let is_written = |number: &&usize| matches!(self.states[**number], State::Written(_));
            let oldest_lacked = reads.wrong.iter().find(is_written);
            let newest_shown = reads.newest_shown.take();
            // A round in which no marker is new changes nothing.
            reads.has_gap = oldest_lacked.is_some_and(|&lacked| reads.has_gap || Some(lacked) < newest_shown);
            if !reads.wrong.is_empty() {
                divergent.push(node);
            }
        }
        divergent
    }

    /// Returns the markers that any node has got wrong.
    fn suspects(&self) -> BTreeSet<usize> {
        self.nodes.values().flat_map(|reads| &reads.wrong).copied().collect()
    }

    fn choose_deletion(&self, context: &mut Context<'_>) -> Option<usize> {
        let window = self.states.len().saturating_sub(DELETE_WINDOW)..self.states.len();
        let mut candidates = Vec::new();
        for number in window {
            // A delete would destroy the evidence against a node, or change the answer to a read in progress.
            let is_needed = self
                .nodes
                .values()
                .any(|reads| reads.wrong.contains(&number) || reads.open.contains(&number));
            let is_written = matches!(self.states[number], State::Written(_));
            if !number.is_multiple_of(PERMANENT_STRIDE) && is_written && !is_needed {
                candidates.push(number);
            }
        }
        // With a reserve, most deletes hit a marker from before the last few faults.
        if candidates.len() < DELETE_RESERVE {
            return None;
        }
        candidates.choose(context.rng).copied()
    }

    fn number_of(&self, op: &Op) -> Option<usize> {
        op.key_str().strip_prefix(PREFIX)?.parse().ok().filter(|number| *number < self.states.len())
    }
}

fn key(number: usize) -> String {
    format!("{PREFIX}{number}")
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};
    use ordeal_history::Claim;

    use super::*;

    type Replica = BTreeMap<String, Value>;

    /// Returns the markers after a run, and the data of a correct replica.
    fn run(seconds: u64, rate: u64, may_delete: bool) -> (Markers, Replica) {
        let start = Instant::now();
        let mut rng = generator(1, Stream::Lane(0));
        let mut markers = Markers::default();
        let mut replica = Replica::new();
        for operation in 0..seconds * rate {
            let now = Some(start + Duration::from_micros(operation * 1_000_000 / rate));
            let mut context = Context { now, ..Context::new(0, 0, &mut rng) };
            let Some(op) = markers.next(&mut context, "value", may_delete) else { continue };
            match op.call() {
                Some(Call::Write(value)) => {
                    assert!(replica.insert(op.key_str().into(), value.clone()).is_none());
                }
                _ => assert!(replica.remove(op.key_str()).is_some()),
            }
            markers.complete(&op, &Completion::Ok(().into()));
        }
        (markers, replica)
    }

    fn round(markers: &mut Markers, replicas: [&Replica; 2]) -> Vec<NodeId> {
        let nodes = [NodeId(1), NodeId(2)];
        markers.begin_round(&nodes, true);
        for (node, replica) in nodes.into_iter().zip(replicas) {
            while let Some(op) = markers.next_read(node) {
                let answer = Answer::Value(replica.get(op.key_str()).cloned());
                markers.complete_read(node, &op, &Completion::Answered(answer, Claim::default()));
            }
        }
        assert!(!markers.is_reading());
        markers.end_round()
    }

    #[test]
    fn markers_follow_the_time_but_take_at_most_a_quarter_of_the_operations() {
        for (seconds, rate, expected) in [(10, 1_000, 80), (10, 10_000, 80), (10, 8, 20), (1_250, 200, 4_000)]
        {
            assert_eq!(run(seconds, rate, false).0.keys().len(), expected, "{seconds} s at rate {rate}");
        }
    }

    #[test]
    fn a_node_diverges_while_it_lacks_a_marker_or_has_a_deleted_one() {
        let (_, correct) = run(2, 1_000, true);
        let (_, without_deletes) = run(2, 1_000, false);
        let mut with_gap = correct.clone();
        with_gap.remove("kept6").unwrap();
        for broken in [&with_gap, &without_deletes] {
            let (mut markers, _) = run(2, 1_000, true);
            for _ in 0..3 {
                assert_eq!(round(&mut markers, [&correct, broken]), [NodeId(2)]);
            }
            assert_eq!(round(&mut markers, [&correct, &correct]), []);
        }
    }

    #[test]
    fn a_node_that_only_lags_has_no_gap() {
        let (_, correct) = run(2, 1_000, false);
        for (lacked, expected) in [("kept15", &[][..]), ("kept6", &[NodeId(2)])] {
            let (mut markers, _) = run(2, 1_000, false);
            let mut replica = correct.clone();
            replica.remove(lacked).unwrap();
            assert_eq!(round(&mut markers, [&correct, &replica]), [NodeId(2)]);
            assert_eq!(markers.nodes_with_gaps(), expected);
            round(&mut markers, [&correct, &correct]);
            assert_eq!(markers.nodes_with_gaps(), []);
        }
    }

    #[test]
    fn a_marker_that_is_made_due_comes_before_its_time() {
        let mut rng = generator(1, Stream::Lane(0));
        let mut context = Context { now: Some(Instant::now()), ..Context::new(0, 0, &mut rng) };
        let mut markers = Markers::default();
        for _ in 0..3 {
            markers.make_due();
            assert!(markers.next(&mut context, "value", false).is_some());
            assert!(markers.next(&mut context, "value", false).is_none());
        }
    }

    #[test]
    fn a_loss_on_all_nodes_is_left_to_the_final_reads() {
        let (mut markers, _) = run(2, 1_000, false);
        let empty = Replica::new();
        round(&mut markers, [&empty, &empty]);
        assert_eq!(round(&mut markers, [&empty, &empty]), []);
    }
}
