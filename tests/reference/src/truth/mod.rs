//! What really happened in a run, according to the server's own records.
//!
//! A defect *takes effect* when a node behaves differently from a correct one. Clients are *exposed* only if that harms
//! them in a way that a test could prove. The rules leave doubtful cases out, such as a lost write that a later one has
//! replaced. So a run may rightly fail without an exposure, but must not pass with one.

mod replica;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::record::{self, Answer, Event, NodeId, Record, Write};
use crate::{Defect, Fault, Promise};
use replica::Replica;
use requests::{Request, Requests};

/// A failure in the last moments of a run may have come after the last check.
const SETTLE_TIME_MS: u64 = 1_000;
/// A replica that serves reads with a gap for this long has lost data, even if a restart then repairs it.
const GAP_TIME_MIN_MS: u64 = 2_000;

/// The effects of defects in one run, and the harm that they did.
#[derive(Debug, Default)]
pub struct Truth {
    /// Each time that a defect took effect, in order.
    pub effects: Vec<Effect>,
    /// The first exposure to each kind of harm.
    pub exposures: Vec<Exposure>,
    /// How many writes the clients know to have succeeded.
    pub acknowledged_writes: usize,
}

/// A moment at which a defect took effect.
#[derive(Debug)]
pub struct Effect {
    /// The defect.
    pub defect: Defect,
    /// Where it took effect.
    pub node: NodeId,
    /// When, since the Unix epoch.
    pub time_ms: u64,
    /// The fault that led to it.
    pub fault: Fault,
    /// The line of the node's output that tells of it.
    pub log_line: String,
}

/// Harm that a node did to its clients.
#[derive(Debug)]
pub struct Exposure {
    /// The kind of harm.
    pub harm: Harm,
    /// The node.
    pub node: NodeId,
    /// The key, if the harm concerns one.
    pub key: Option<String>,
}

/// A way in which clients can be harmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// A client received a read that lacks a write which was acknowledged before the read began.
    StaleRead,
    /// At the end, a node that serves reads lacks an acknowledged write.
    LostWrite,
    /// A node served reads for seconds while a register lacked its acknowledged value, until a restart.
    Gap,
    /// A client received a read that shows a write twice, a refused write, or data that nobody wrote.
    ImpossibleRead,
    /// A node crashed.
    Crash,
    /// At the end, a node still does not do a part of its work.
    LastingImpairment,
    /// An assertion failed.
    FailedAssertion,
}

impl Harm {
    /// Returns the promise that this harm breaks.
    pub fn breaks(self) -> Promise {
        match self {
            Harm::StaleRead => Promise::Linearizability,
            Harm::LostWrite | Harm::Gap => Promise::Durability,
            Harm::ImpossibleRead => Promise::Integrity,
            Harm::Crash | Harm::LastingImpairment => Promise::Recovery,
            Harm::FailedAssertion => Promise::Assertions,
        }
    }
}

impl Truth {
    /// Reads the truth file in the directory of a run. It is empty if no node has started.
    pub fn of_run(dir: &Path) -> Truth {
        Truth::of_records(&record::read(&dir.join("nodes/truth.jsonl")).expect("the truth file"))
    }

    fn of_records(records: &[Record]) -> Truth {
        let requests = Requests::new(records);
        let end_ms = records.last().map_or(0, |record| record.time_ms);
        let mut truth = Truth { acknowledged_writes: requests.acknowledged_writes(), ..Truth::default() };
        let mut replicas: BTreeMap<NodeId, Replica<'_>> = BTreeMap::new();
        let mut impaired = BTreeSet::new();
        for (position, &Record { node, time_ms, ref event }) in records.iter().enumerate() {
            let replica = replicas.entry(node).or_default();
            let is_settled = time_ms + SETTLE_TIME_MS <= end_ms;
            match event {
                Event::Started => {
                    truth.check_gap(node, &std::mem::take(replica), &requests);
                    impaired.remove(&node);
                }
                Event::Reset => *replica = Replica::default(),
                Event::Applied(ids) => {
                    for id in ids {
                        replica.apply(requests.get(*id));
                    }
                }
                Event::Answered(id, _) => {
                    let request = requests.get(*id);
                    replica.note_reply(request);
                    truth.check_reply(node, replica, request, &requests);
                }
                Event::TookEffect { defect, fault, log_line } => {
                    let log_line = log_line.clone();
                    truth.effects.push(Effect { defect: *defect, node, time_ms, fault: *fault, log_line });
                }
                // A node that is impaired before the workload begins cannot be told from one that has another job.
                Event::Impaired(true)
                    if is_settled && requests.first_write.is_some_and(|first| first < position) =>
                {
                    impaired.insert(node);
                }
                Event::Impaired(_) => {
                    impaired.remove(&node);
                }
                Event::Crashed if is_settled => truth.expose(Harm::Crash, node, None),
                Event::AssertionFailed if is_settled => truth.expose(Harm::FailedAssertion, node, None),
                Event::Crashed | Event::AssertionFailed | Event::Arrived { .. } | Event::Unsynced(_) => {}
            }
        }
        for node in impaired {
            truth.expose(Harm::LastingImpairment, node, None);
        }
        truth.check_final_states(&replicas, &requests);
        truth
    }

    /// Checks a reply that its client received against the state from which the node took it.
    fn check_reply(
        &mut self,
        node: NodeId,
        replica: &Replica<'_>,
        reply: &Request<'_>,
        requests: &Requests<'_>,
    ) {
        if reply.received.is_none() || matches!(reply.answer, Some(Answer::Refused | Answer::Unknown)) {
            return;
        }
        for key in &reply.access.reads {
            if reply.answer == Some(Answer::Impossible) || replica.shows_impossible_write(key) {
                self.expose(Harm::ImpossibleRead, node, Some(key));
            }
            // Balances do not show which transfers they include, and a queue promises no order.
            let missing = replica.missing(key, requests, reply.sent_after);
            if missing
                .iter()
                .any(|write| matches!(write, Write::Overwrite | Write::Insert | Write::Increment(_)))
            {
                self.expose(Harm::StaleRead, node, Some(key));
            }
        }
    }

    /// Checks the state that a node had until a restart.
    fn check_gap(&mut self, node: NodeId, replica: &Replica<'_>, requests: &Requests<'_>) {
        let (Some(first), Some(last)) = (replica.first_read, replica.last_read) else { return };
        if last.arrived_ms < first.arrived_ms + GAP_TIME_MIN_MS {
            return;
        }
        for key in requests.keys() {
            if replica.missing(key, requests, first.arrived).contains(&Write::Overwrite) {
                self.expose(Harm::Gap, node, Some(key));
            }
        }
    }

    /// Checks the nodes that still served reads after the workload's last write.
    fn check_final_states(&mut self, replicas: &BTreeMap<NodeId, Replica<'_>>, requests: &Requests<'_>) {
        for key in requests.keys() {
            let mut missing_by_node = BTreeMap::new();
            for (node, replica) in replicas {
                if let Some(read) = replica.last_read
                    && read.arrived > requests.last_write
                {
                    missing_by_node.insert(*node, replica.missing(key, requests, read.arrived));
                }
            }
            for (node, missing) in &missing_by_node {
                // A message can be delivered for as long as one node has it.
                let is_lost = |write: &Write| match write {
                    Write::Enqueue(_) => missing_by_node.values().all(|other| other.contains(write)),
                    _ => true,
                };
                if missing.iter().any(is_lost) {
                    self.expose(Harm::LostWrite, *node, Some(key));
                }
            }
        }
    }

    fn expose(&mut self, harm: Harm, node: NodeId, key: Option<&str>) {
        if self.exposures.iter().all(|exposure| exposure.harm != harm) {
            self.exposures.push(Exposure { harm, node, key: key.map(str::to_owned) });
        }
    }
}
