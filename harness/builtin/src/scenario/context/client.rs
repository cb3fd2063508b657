//! Recording clients, which can be restricted to some nodes like the suite's clerks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ordeal_base::rng::{Stream, derive};
use ordeal_base::threads::Lock;
use ordeal_client::wire::{Configuration, GroupId, Members, NodeId, ReadLevel};
use ordeal_history::{Answer, Call, ClientId, Outcome, Recorder, Value};
use ordeal_system::{ClientSetup, Flood, System, SystemClient};

use crate::scenario::Step;

/// Creates the scenario's clients.
#[derive(Clone)]
pub(crate) struct ClientFactory {
    pub(crate) system: Arc<dyn System>,
    pub(crate) recorder: Arc<Recorder>,
    /// The nodes' addresses, through the proxy.
    pub(crate) members: BTreeMap<NodeId, String>,
    /// An address that refuses connections.
    pub(crate) unreachable_address: String,
    pub(crate) seed: u64,
    pub(crate) shared: Arc<Shared>,
}

/// State shared by all clients of a scenario.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    next_client: AtomicU32,
    next_stream: AtomicU32,
    /// Keys that were written, or may have been.
    written: Mutex<BTreeSet<Arc<str>>>,
    /// Every configuration that an admin client has received, by number.
    pub(crate) configurations: Mutex<BTreeMap<u64, Configuration>>,
    /// Each group's last known members.
    pub(crate) members: Mutex<BTreeMap<GroupId, Members>>,
    /// The latency and kind of the slowest admin request.
    pub(crate) slowest_admin_request: Mutex<(Duration, &'static str)>,
}

/// A client that records its operations in the history.
pub(crate) struct RecordingClient {
    client: Box<dyn SystemClient>,
    id: ClientId,
    factory: ClientFactory,
}

impl ClientFactory {
    /// Creates a client that reaches all nodes.
    pub(crate) fn client(&self, timeout: Duration) -> Step<RecordingClient> {
        let all: Vec<NodeId> = self.members.keys().copied().collect();
        self.client_at(&all, timeout)
    }

    /// Creates `count` clients that reach all nodes.
    pub(crate) fn clients(&self, count: usize, timeout: Duration) -> Step<Vec<RecordingClient>> {
        (0..count).map(|_| self.client(timeout)).collect()
    }

    /// Creates a client that reaches only `nodes`, and tries the first one first.
    pub(crate) fn client_at(&self, nodes: &[NodeId], timeout: Duration) -> Step<RecordingClient> {
        let number = self.shared.next_stream.fetch_add(1, Ordering::Relaxed);
        let client =
            self.system.client(self.setup(nodes, &self.members, ReadLevel::Linearizable, number, timeout))?;
        Ok(RecordingClient { client, id: self.next_client(), factory: self.clone() })
    }

    /// Creates a client that reaches `nodes` directly, trying the first one first, and the others through
    /// `routes`.
    pub(crate) fn client_via(
        &self,
        nodes: &[NodeId],
        routes: BTreeMap<NodeId, String>,
        timeout: Duration,
    ) -> Step<RecordingClient> {
        let rest: Vec<NodeId> = self.members.keys().copied().filter(|node| !nodes.contains(node)).collect();
        let mut members = self.members.clone();
        members.extend(routes.into_iter().filter(|(node, _)| rest.contains(node)));
        ClientFactory { members, ..self.clone() }.client_at(&[nodes, &rest].concat(), timeout)
    }

    /// Creates an unrecorded client that reads one node's local state, bypassing the proxy.
    pub(crate) fn local_reader(&self, node: NodeId, address: String) -> Step<Box<dyn SystemClient>> {
        const TIMEOUT: Duration = Duration::from_millis(300);
        let addresses = BTreeMap::from([(node, address)]);
        Ok(self.system.client(self.setup(&[node], &addresses, ReadLevel::Stale, u32::MAX, TIMEOUT))?)
    }

    /// Creates unrecorded pipelined clients that reach only `node`.
    pub(crate) fn flood(&self, node: NodeId, clients: usize) -> Step<Box<dyn Flood>> {
        let setup = self.setup(&[node], &self.members, ReadLevel::Linearizable, u32::MAX, Duration::ZERO);
        let flood = self.system.flood(&setup, clients)?;
        Ok(flood.ok_or_else(|| anyhow::anyhow!("{} has no clients for many writes", self.system.name()))?)
    }

    pub(crate) fn setup(
        &self,
        nodes: &[NodeId],
        addresses: &BTreeMap<NodeId, String>,
        read_level: ReadLevel,
        number: u32,
        deadline: Duration,
    ) -> ClientSetup {
        let reachable = |node: &NodeId| nodes.contains(node).then(|| addresses.get(node).cloned()).flatten();
        let dial =
            |node: &NodeId| (*node, reachable(node).unwrap_or_else(|| self.unreachable_address.clone()));
        ClientSetup {
            members: nodes.iter().filter_map(|node| Some((*node, reachable(node)?))).collect(),
            dial: self.members.keys().map(dial).collect(),
            read_level,
            prefer: nodes[0],
            seed: derive(self.seed, Stream::Retries(number)),
            deadline,
        }
    }

    fn next_client(&self) -> ClientId {
        ClientId(self.shared.next_client.fetch_add(1, Ordering::Relaxed))
    }

    /// Keys that were written, or may have been.
    pub(crate) fn written(&self) -> Vec<Arc<str>> {
        self.shared.written.locked().iter().cloned().collect()
    }
}

impl RecordingClient {
    /// Performs and records one operation.
    pub(crate) fn request(&mut self, key: &str, call: &Call) -> Step<Outcome> {
        let op = self.factory.recorder.invoke(self.id, key, call.clone())?;
        let (outcome, node) = self.client.call(key, call);
        let node = node.map(|node| node.to_string());
        self.factory.recorder.returned(op, outcome.clone(), node.as_deref())?;
        if *call != Call::Read && !matches!(outcome, Outcome::Failed(_)) {
            // Adds the key to the final reads.
            self.factory.shared.written.locked().insert(Arc::from(key));
        }
        if let Outcome::Unknown(_) = outcome {
            // The operation stays open forever, so later ones need a new client id.
            self.id = self.factory.next_client();
        }
        Ok(outcome)
    }

    /// Sets a key, and returns whether the write was acknowledged.
    pub(crate) fn put(&mut self, key: &str, value: &str) -> Step<bool> {
        Ok(is_ok(&self.request(key, &Call::Write(Value::from(value)))?))
    }

    /// Appends to a key, and returns whether the write was acknowledged.
    pub(crate) fn append(&mut self, key: &str, value: &str) -> Step<bool> {
        Ok(is_ok(&self.request(key, &Call::Append(Value::from(value)))?))
    }

    /// Reads a key. The outer `None` means that the read failed.
    pub(crate) fn get(&mut self, key: &str) -> Step<Option<Option<String>>> {
        Ok(match self.request(key, &Call::Read)? {
            Outcome::Ok(Answer::Value(value), _) => Some(value.map(|value| value.as_str().to_owned())),
            Outcome::Ok(..) | Outcome::Failed(_) | Outcome::Unknown(_) => None,
        })
    }

    /// Compares and sets. `None` means that the outcome is unknown.
    pub(crate) fn cas(&mut self, key: &str, expected: Option<&str>, new: &str) -> Step<Option<bool>> {
        let call = Call::Cas { expected: expected.map(Value::from), new: Value::from(new) };
        Ok(match self.request(key, &call)? {
            Outcome::Ok(Answer::CasDone, _) => Some(true),
            Outcome::Ok(..) | Outcome::Failed(_) => Some(false),
            Outcome::Unknown(_) => None,
        })
    }
}

pub(crate) fn is_ok(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Ok(..))
}
