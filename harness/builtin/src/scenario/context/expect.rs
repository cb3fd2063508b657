//! Expectations with the suite's limits: a leader within 5 s, agreement within 10 s, and none without a
//! majority.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_base::threads::concurrently;
use ordeal_client::wire::NodeId;
use ordeal_cluster::NodeState;
use ordeal_history::{Answer, Call, Outcome, Value};
use ordeal_system::NodeView;

use super::client::RecordingClient;
use super::{Testbed, ms};
use crate::scenario::{Halt, Step};

/// The time limit for electing a leader.
const LEADER_TIME_MAX: Duration = Duration::from_secs(5);
/// The time limit for committing an operation.
pub(crate) const AGREE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long to check that something does not happen.
pub(crate) const NO_REPLY_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Words per key: few enough for the checker to decide each key in milliseconds.
const WORDS_PER_KEY: u64 = 50;
/// A leader without a quorum steps down within two election timeouts (CheckQuorum). Doubled for busy
/// machines.
const STEP_DOWN_TIME_MAX: Duration = Duration::from_secs(1);

impl Testbed<'_> {
    /// The status of the connected nodes.
    fn connected_views(&self) -> BTreeMap<NodeId, NodeView> {
        let mut views = self.monitor.poll();
        views.retain(|node, _| !self.isolated.contains(node));
        views
    }

    /// The connected leader with the highest term, if there is one.
    pub(crate) fn leader_now(&self) -> Option<NodeId> {
        let views = self.connected_views();
        let groups = views.values().flat_map(|view| view.data().map(|replica| (view.node, replica)));
        let leaders = groups.filter(|(_, replica)| replica.leads);
        leaders.max_by_key(|(_, replica)| replica.term).map(|(node, _)| node)
    }

    /// The number of connected nodes that lead any group, including the controller.
    pub(crate) fn leading_now(&self) -> usize {
        let views = self.connected_views();
        views.values().filter(|view| view.groups.iter().any(|replica| replica.leads)).count()
    }

    /// Waits up to 5 s for a leader among the connected nodes.
    pub(crate) fn one_leader(&mut self) -> Step<NodeId> {
        let since = Instant::now();
        loop {
            let leader = self.leader_now();
            self.check()?;
            if let Some(leader) = leader {
                self.at_most("leader elected", ms(since.elapsed()), ms(LEADER_TIME_MAX), "ms");
                return Ok(leader);
            }
            if since.elapsed() >= LEADER_TIME_MAX {
                return Halt::limit_missed(format!("no leader within {} s", LEADER_TIME_MAX.as_secs()));
            }
            self.pause(POLL_INTERVAL)?;
        }
    }

    /// Waits up to 5 s for a leader among `nodes`.
    pub(crate) fn one_leader_of(&mut self, nodes: &[NodeId]) -> Step<NodeId> {
        let since = Instant::now();
        while since.elapsed() < LEADER_TIME_MAX {
            let views = self.monitor.poll();
            let leads =
                |node: &&NodeId| views.get(node).is_some_and(|view| view.data().any(|replica| replica.leads));
            if let Some(&leader) = nodes.iter().find(leads) {
                self.at_most("leader elected", ms(since.elapsed()), ms(LEADER_TIME_MAX), "ms");
                return Ok(leader);
            }
            self.pause(POLL_INTERVAL)?;
        }
        Halt::limit_missed(format!("no leader within {} s", LEADER_TIME_MAX.as_secs()))
    }

    /// Checks that no connected node leads.
    pub(crate) fn no_leader(&mut self) -> Step {
        match self.leader_now() {
            Some(leader) => Halt::limit_missed(format!("{leader} leads without a majority")),
            None => Ok(()),
        }
    }

    /// Waits for an isolated leader to step down. The suite cannot observe this on a disconnected server.
    pub(crate) fn steps_down(&mut self, node: NodeId) -> Step {
        let since = Instant::now();
        self.retry(LEADER_TIME_MAX, POLL_INTERVAL, || match self.monitor.poll().get(&node) {
            Some(view) if view.data().any(|replica| replica.leads) => {
                Halt::limit_missed(format!("{node} still leads {} s after it was cut off", 5))
            }
            _ => Ok(()),
        })?;
        self.at_most("cut-off leader steps down", ms(since.elapsed()), ms(STEP_DOWN_TIME_MAX), "ms");
        Ok(())
    }

    /// Waits until all connected nodes are in the same term, and returns it.
    pub(crate) fn one_term(&mut self) -> Step<u64> {
        self.retry(SLACK, POLL_INTERVAL, || {
            let views = self.connected_views();
            let mut terms: Vec<u64> =
                views.values().flat_map(|view| view.data().map(|replica| replica.term)).collect();
            terms.dedup();
            match terms[..] {
                [term] if views.len() + self.isolated.len() == self.nodes().len() => Ok(term),
                _ => Halt::limit_missed(format!("the nodes do not agree on a term: {terms:?}")),
            }
        })
    }

    /// Appends a word and waits until `nodes` nodes have applied it, all within 10 s. Returns its log index.
    pub(crate) fn agree(&mut self, nodes: usize) -> Step<u64> {
        self.agree_on_bytes(nodes, 0)
    }

    /// Like [`Testbed::agree`], with a word of `bytes` bytes.
    pub(crate) fn agree_on_bytes(&mut self, nodes: usize, bytes: usize) -> Step<u64> {
        let (key, word) = self.next_word(bytes);
        let since = Instant::now();
        let outcome = self.client.request(&key, &Call::Append(Value::from(word.clone())))?;
        let index = match &outcome {
            Outcome::Ok(_, claim) => claim.created.map_or(0, |created| created.index),
            Outcome::Failed(reason) | Outcome::Unknown(reason) => {
                self.check()?;
                return Halt::limit_missed(format!(
                    "no agreement within {} s: {reason}",
                    AGREE_TIME_MAX.as_secs()
                ));
            }
        };
        self.applied_by(nodes, &key, &word, since)?;
        self.at_most("agreement", ms(since.elapsed()), ms(AGREE_TIME_MAX), "ms");
        self.check()?;
        Ok(index)
    }

    /// Returns a key and a new unique word.
    pub(crate) fn next_word(&mut self, bytes: usize) -> (String, String) {
        self.words += 1;
        let word = format!("w{}", self.words);
        let padding = "x".repeat(bytes.saturating_sub(word.len() + 1));
        (format!("log{}", self.words / WORDS_PER_KEY), format!("{word}{padding},"))
    }

    /// Waits until `nodes` nodes have applied the word.
    pub(crate) fn applied_by(&mut self, nodes: usize, key: &str, word: &str, since: Instant) -> Step {
        loop {
            let have = self.count_applied(key, word)?;
            if have >= nodes {
                return Ok(());
            }
            self.pause(POLL_INTERVAL)?;
            if since.elapsed() >= AGREE_TIME_MAX {
                let limit = AGREE_TIME_MAX.as_secs();
                return Halt::limit_missed(format!("{have} of {nodes} nodes have `{word}` after {limit} s"));
            }
        }
    }

    /// Counts the running nodes that have applied the word.
    pub(crate) fn count_applied(&mut self, key: &str, word: &str) -> Step<usize> {
        let mut have = 0;
        for node in self.nodes() {
            let is_up = matches!(self.cluster.processes().state(node), NodeState::Up { .. });
            if is_up && self.read_local(node, key)?.is_some_and(|value| value.contains(word)) {
                have += 1;
            }
        }
        Ok(have)
    }

    /// Reads a node's local state. Returns `None` if the key is absent or the node does not reply.
    fn read_local(&mut self, node: NodeId, key: &str) -> Step<Option<String>> {
        let Some(address) = self.lab.direct(node) else { return Ok(None) };
        if self.local_readers.get(&node).is_none_or(|(cached, _)| *cached != address) {
            let client = self.factory.local_reader(node, address.to_string())?;
            self.local_readers.insert(node, (address, client));
        }
        let Some((_, client)) = self.local_readers.get_mut(&node) else { return Ok(None) };
        Ok(match client.call(key, &Call::Read) {
            (Outcome::Ok(Answer::Value(value), _), Some(from)) if from == node => {
                value.map(|value| value.as_str().to_owned())
            }
            _ => None,
        })
    }

    /// Submits operations concurrently, and checks that none is acknowledged and that each times out
    /// promptly.
    pub(crate) fn must_not_complete(&mut self, requests: Vec<Request>) -> Step {
        let count = requests.len();
        let since = Instant::now();
        let perform = |mut request: Request| Step::Ok((request.key.clone(), request.perform()?));
        for result in concurrently(requests, perform)? {
            if let (key, Outcome::Ok(..)) = result {
                return Halt::violation(format!("an operation on {key} was acknowledged without a majority"));
            }
        }
        self.note("operations rejected or timed out without a majority", count as f64, "operations");
        self.at_most("time until they end", ms(since.elapsed()), ms(NO_REPLY_TIME + SLACK), "ms");
        self.check()
    }

    /// Prepares an append through a client that reaches only `node`. If the node leads, the session is opened
    /// now, so that after a partition it is the append itself that enters the node's log.
    pub(crate) fn prepare_request(&mut self, node: NodeId) -> Step<Request> {
        let (_, word) = self.next_word(0);
        // A separate key, because an unknown outcome makes its key's history costlier to check.
        let key = format!("at-{node}-{}", self.words);
        let mut client = self.factory.client_at(&[node], NO_REPLY_TIME)?;
        if self.leader_now() == Some(node) {
            client.append(&key, "first,")?;
        }
        Ok(Request { client, key, call: Call::Append(Value::from(word)) })
    }

    /// Waits up to 10 s until all nodes are up with equal applied indexes and digests.
    pub(crate) fn converge(&mut self) -> Step {
        let since = Instant::now();
        loop {
            let views = self.monitor.poll();
            self.check()?;
            // A node keeps an empty replica of each group that it is not a member of.
            let members =
                views.values().flat_map(|view| view.data().filter(|replica| replica.is_of(view.node)));
            let mut states: Vec<(u32, u64, u64)> =
                members.map(|replica| (replica.group, replica.applied, replica.digest)).collect();
            states.sort_unstable();
            states.dedup();
            let groups = u32::try_from(states.len()).expect("few groups");
            if views.len() == self.nodes().len() && groups == self.layout.groups {
                self.at_most("replicas equal", ms(since.elapsed()), ms(AGREE_TIME_MAX), "ms");
                return Ok(());
            }
            if since.elapsed() >= AGREE_TIME_MAX {
                let limit = AGREE_TIME_MAX.as_secs();
                return Halt::limit_missed(format!("the replicas are not equal after {limit} s: {states:?}"));
            }
            self.pause(POLL_INTERVAL)?;
        }
    }
}

/// How long nodes may take to agree on a term, and how far a client may overrun its timeout.
const SLACK: Duration = Duration::from_secs(1);

/// An operation and the client that will submit it.
pub(crate) struct Request {
    pub(crate) client: RecordingClient,
    pub(crate) key: String,
    pub(crate) call: Call,
}

impl Request {
    pub(crate) fn perform(&mut self) -> Step<Outcome> {
        self.client.request(&self.key, &self.call)
    }
}
