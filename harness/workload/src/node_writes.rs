//! Records how each node answers the writes that are sent to it, to find one that has stopped taking them.
//!
//! Roles move, so a node that no longer writes is excused if a standby has begun to write in its place.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_system::op::{Completion, Op};

/// The first so many writes of a node, within this time and before any fault, show whether it is meant to take writes.
const SAMPLE_WRITES_MAX: usize = 8;
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(5);
const SAMPLE_SUCCESSES_MIN: usize = 3;
/// A node with fewer successes for each failure is a standby, or has only some of the shards.
const SUCCESSES_PER_FAILURE_MIN: usize = 3;
/// The shortest time between two failures that are kept.
const FAILURE_INTERVAL: Duration = Duration::from_millis(250);
/// After this time without another, the clients are no longer trying.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(5);

/// The records by the node that was asked, which may have passed a request on.
#[derive(Clone, Default)]
pub struct NodeWrites(BTreeMap<NodeId, WriteRecord>);

#[derive(Clone, Default)]
pub struct WriteRecord {
    sample: Vec<Attempt>,
    first_success: Option<Instant>,
    pub last_success: Option<Instant>,
    /// The writes that have not succeeded since then, and the error of the last.
    pub failure_count: usize,
    pub last_error: String,
    failures: Vec<Failure>,
    last_read: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Attempt {
    at: Instant,
    is_ok: bool,
}

#[derive(Clone, Copy)]
struct Failure {
    at: Instant,
    /// When the node had last answered a read.
    last_read: Option<Instant>,
}

impl NodeWrites {
    pub fn note(&mut self, node: NodeId, op: &Op, completion: &Completion, now: Instant) {
        let record = self.0.entry(node).or_default();
        match completion {
            Completion::Failed(error) | Completion::Unknown(error) if op.is_write() => {
                record.note_failure(error, now);
            }
            Completion::Failed(_) | Completion::Unknown(_) => {}
            _ if op.has_written(completion) => record.note_success(now),
            _ => record.last_read = Some(now),
        }
    }

    pub fn of(&self, node: NodeId) -> &WriteRecord {
        &self.0[&node]
    }

    /// Returns those of `nodes` that took writes at first and whose last write failed, unless as many standbys have
    /// taken over.
    pub fn stopped(&self, nodes: &[NodeId], first_fault: Option<Instant>) -> Vec<NodeId> {
        let mut stopped = Vec::new();
        for (node, record) in &self.0 {
            let (successes, is_standby) = record.judge_sample(first_fault);
            let took_writes = !is_standby && successes >= SAMPLE_SUCCESSES_MIN;
            if took_writes && record.failure_count > 0 && nodes.contains(node) {
                stopped.push(*node);
            }
        }
        let since = stopped.iter().filter_map(|node| self.0[node].last_success).min();
        let is_successor = |record: &&WriteRecord| {
            let (_, was_standby) = record.judge_sample(first_fault);
            (was_standby || record.first_success > since) && record.last_success > since
        };
        if self.0.values().filter(is_successor).count() >= stopped.len() {
            stopped.clear();
        }
        stopped
    }
}

impl WriteRecord {
    /// Returns for how long its writes have failed since it first answered a read after `healed`. A node that answers
    /// nothing may still be starting.
    pub fn refusal_time(&self, healed: Instant) -> Duration {
        let first = self.failures.iter().find(|failure| failure.last_read >= Some(healed));
        first.zip(self.failures.last()).map_or(Duration::ZERO, |(first, last)| last.at - first.at)
    }

    /// Returns whether it has just refused a write, although it has answered a read since `healed`.
    pub fn is_refusing(&self, healed: Instant) -> bool {
        let last = self.failures.last();
        last.is_some_and(|last| last.last_read >= Some(healed) && last.at.elapsed() < REFUSAL_AGE_MAX)
    }

    fn note_success(&mut self, now: Instant) {
        self.add_to_sample(Attempt { at: now, is_ok: true });
        self.first_success.get_or_insert(now);
        self.last_success = Some(now);
        self.failure_count = 0;
        self.failures.clear();
    }

    fn note_failure(&mut self, error: &str, now: Instant) {
        self.add_to_sample(Attempt { at: now, is_ok: false });
        self.failure_count += 1;
        error.clone_into(&mut self.last_error);
        if self.failures.last().is_none_or(|last| now >= last.at + FAILURE_INTERVAL) {
            self.failures.push(Failure { at: now, last_read: self.last_read });
        }
    }

    fn add_to_sample(&mut self, attempt: Attempt) {
        let is_early = self.sample.first().is_none_or(|first| attempt.at < first.at + SAMPLE_TIME_MAX);
        if is_early && self.sample.len() < SAMPLE_WRITES_MAX {
            self.sample.push(attempt);
        }
    }

    /// Returns the successes in its sample, and whether it may have been a standby.
    fn judge_sample(&self, first_fault: Option<Instant>) -> (usize, bool) {
        let attempts =
            self.sample.iter().filter(|attempt| first_fault.is_none_or(|fault| attempt.at < fault));
        let successes = attempts.clone().filter(|attempt| attempt.is_ok).count();
        let failures = attempts.count() - successes;
        (successes, successes == 0 || successes < SUCCESSES_PER_FAILURE_MIN * failures)
    }
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Call, Claim};

    use super::*;

    const STEP: Duration = Duration::from_millis(500);

    /// Each node has one operation in each step: a write that succeeds (W) or fails (w), a read (R), a compare-and-set
    /// that finds another value (M), or none (-).
    fn recorded(nodes: &[&str], start: Instant) -> NodeWrites {
        let mut writes = NodeWrites::default();
        let answered = |answer| Completion::Answered(answer, Claim::default());
        for (node, steps) in (1..).zip(nodes) {
            for (step, letter) in (0..).zip(steps.chars()) {
                let (call, completion) = match letter {
                    'W' => (Call::Write("a".into()), answered(Answer::Done)),
                    'w' => (Call::Write("a".into()), Completion::Failed("no".to_owned())),
                    'R' => (Call::Read, answered(Answer::Value(None))),
                    'M' => (Call::Cas { expected: None, new: "a".into() }, answered(Answer::CasFailed(None))),
                    _ => continue,
                };
                writes.note(NodeId(node), &Op::of_call("k", call), &completion, start + STEP * step);
            }
        }
        writes
    }

    #[test]
    fn a_node_has_stopped_unless_it_is_a_standby_or_was_replaced() {
        // The first fault comes after four steps.
        let cases: [(&str, [&str; 2], &[u32]); 8] = [
            ("one is stuck", ["WWWWWWWW", "WWWWwwww"], &[2]),
            ("a mismatch is no write", ["WWWWWWWW", "WWWWwwwM"], &[2]),
            ("both are stuck", ["WWWWwwww", "WWWWwwww"], &[1, 2]),
            ("it came back", ["WWWWWWWW", "WWWWwwwW"], &[]),
            ("a standby", ["WWWWWWWW", "wwwwwwww"], &[]),
            ("a failover", ["WWWWwwww", "wwwwwWWW"], &[]),
            ("a failover to a node without clients", ["WWWWwwww", "-----WWW"], &[]),
            ("its shards have moved", ["WwWwWWWW", "wWWWwwww"], &[]),
        ];
        let start = Instant::now();
        for (case, nodes, expected) in cases {
            let stopped = recorded(&nodes, start).stopped(&[1, 2].map(NodeId), Some(start + STEP * 4));
            assert_eq!(Vec::from_iter(stopped.iter().map(|node| node.0)), expected, "{case}");
        }
    }

    #[test]
    fn failures_count_once_the_healed_node_answers_reads() {
        let start = Instant::now();
        let writes = recorded(&["WRwwwwRwwwww"], start);
        assert_eq!(writes.of(NodeId(1)).refusal_time(start + STEP * 3), STEP * 4);
        assert_eq!(writes.of(NodeId(1)).refusal_time(start + STEP * 7), Duration::ZERO);
    }
}
