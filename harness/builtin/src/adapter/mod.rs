//! The adapter for the built-in store. It uses only the node's flags, its output and the public client.

pub(super) mod admin;
pub mod certificates;
pub(super) mod load;
mod running;
pub mod spec;
mod streams;
mod tuning;
pub(super) mod txn;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_client::wire::{
    ClusterId, GroupId, MemberChange, NodeId, ReadLevel, RoleName, ShardId, Version as WireVersion,
};
use ordeal_client::{CasAnswer, Client, ClientConfig, ClientError, Prefer, Written};
use ordeal_history::{Answer, Call, Claim, Outcome, Value, Version};
use ordeal_output::secrets::Foreign;
use ordeal_system::build::hash_files;
use ordeal_system::running::Attachable;
use ordeal_system::{
    Administrator, Capabilities, ClientSetup, ClusterAdmin, Contact, Copies, Diagnostic, Feature, Flood,
    GroupView, KeyValueClient, Moving, NodeAccess, NodeView, Place, Routing, System, SystemClient, Unmoved,
};

use self::certificates::Certificates;

/// Frames shown from the end of a log: the last half second of a busy one.
const FRAMES_SHOWN: &str = "200";
/// A node answers from memory, so only one that hangs takes this long.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The options for starting the built-in store's nodes and connecting to them.
#[derive(Debug, Clone)]
pub struct OrdealOptions {
    /// The executable: the harness's own, or another build.
    pub exe: PathBuf,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// Arguments passed to every node.
    pub node_args: Vec<String>,
    /// Data groups.
    pub groups: u32,
    /// Nodes per data group, or `None` for all.
    pub replicas: Option<u32>,
    /// Shards.
    pub shards: u32,
}

/// The built-in store as a system under test.
#[derive(Debug, Clone)]
pub struct OrdealSystem {
    options: OrdealOptions,
    /// The executables of the nodes that have not been upgraded yet.
    old: Arc<Mutex<BTreeMap<NodeId, PathBuf>>>,
    certificates: Option<Arc<Certificates>>,
    /// Whether its clients learn the cluster's id from the nodes, which were already running.
    learns_cluster: bool,
}

impl OrdealSystem {
    /// Creates the adapter.
    #[must_use]
    pub fn new(options: OrdealOptions) -> Self {
        OrdealSystem { options, old: Arc::default(), certificates: None, learns_cluster: false }
    }
}

impl System for OrdealSystem {
    fn name(&self) -> String {
        let exe = &self.options.exe;
        format!("ordeal {} ({})", env!("CARGO_PKG_VERSION"), exe.display())
    }

    fn build(&self) -> Option<String> {
        hash_files([self.options.exe.clone()])
    }

    fn command(&self, place: &Place) -> Command {
        let options = &self.options;
        let mut command = Command::new(self.old.locked().get(&place.node).unwrap_or(&options.exe));
        command.args(["node", "start", "--id", &place.node.to_string()]);
        command.args(["--cluster", &options.cluster.to_string(), "--listen", &place.listen]);
        command.arg("--dir").arg(&place.dir);
        command.args(["--groups", &options.groups.to_string(), "--shards", &options.shards.to_string()]);
        if let Some(replicas) = options.replicas {
            command.args(["--replicas", &replicas.to_string()]);
        }
        if place.joins {
            command.arg("--join");
        }
        for (node, address) in &place.members {
            command.args(["--member", &format!("{node}={address}")]);
        }
        for (node, address) in &place.dial {
            command.args(["--dial", &format!("{node}={address}")]);
        }
        if let Some(tls) = self.certificates.as_ref().map(|all| all.of_node(place.node)) {
            command.arg("--cert-file").args(tls.cert_file).arg("--key-file").args(tls.key_file);
            command.arg("--trusted-ca-file").args(tls.trusted_ca_file);
        }
        command.args(&options.node_args);
        command
    }

    fn inspect(&self, data: &Path) -> Option<Command> {
        let mut command = Command::new(&self.options.exe);
        command.args(["node", "inspect", "wal"]).arg(data).args(["--last", FRAMES_SHOWN]);
        Some(command)
    }

    fn diagnostics(&self, access: &NodeAccess) -> Vec<Diagnostic> {
        let Some(address) = access.address else { return Vec::new() };
        let status = || {
            let status = ordeal_client::status(&address.to_string(), STATUS_TIMEOUT)?;
            anyhow::Ok(serde_json::to_string_pretty(&status)?)
        };
        vec![match status() {
            Ok(text) => Diagnostic::new(access.node, "status", &Foreign::new(text), None),
            Err(error) => {
                Diagnostic::new(access.node, "status", &Foreign::default(), Some(&error.to_string()))
            }
        }]
    }

    fn is_corruption_line(&self, line: &str) -> bool {
        // Without syncs, a power loss does corrupt the files.
        ["damage in the log", "a snapshot is damaged"].iter().any(|text| line.contains(text))
            && line.contains("ERROR")
            && !self.options.node_args.iter().any(|arg| arg.ends_with("never"))
    }

    fn damaged_endings(&self) -> &str {
        ".wal .snap"
    }

    /// The line is `ready n1 127.0.0.1:43117`.
    fn ready(&self, line: &str) -> Option<SocketAddr> {
        let mut words = line.split_whitespace();
        let ready = words.next() == Some("ready") && words.next()?.parse::<NodeId>().is_ok();
        if ready { words.next()?.parse().ok() } else { None }
    }

    fn client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        let client = Client::new(self.config(&setup))?;
        Ok(Box::new(OrdealClient { client, read_levels: VecDeque::from([setup.read_level]) }))
    }

    fn pinned_client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        let mut client = Client::new(self.config(&setup))?;
        client.pin(setup.prefer);
        Ok(Box::new(OrdealClient { client, read_levels: pinned_read_levels(setup.read_level, setup.seed) }))
    }

    fn connect(
        &self,
        mut setup: ClientSetup,
        routing: Routing,
    ) -> anyhow::Result<Box<dyn ordeal_system::op::Client>> {
        let config = self.config(&setup);
        let mut addresses = setup.members.clone();
        addresses.extend(setup.dial.clone());
        let transactions = (routing == Routing::Replica).then(|| self.client(setup.clone())).transpose()?;
        let transactions = transactions.map(KeyValueClient::new);
        if routing == Routing::Replica && setup.read_level == ReadLevel::Linearizable {
            setup.read_level = ReadLevel::Follower;
        }
        let client = if routing == Routing::Any { self.client(setup) } else { self.pinned_client(setup) };
        Ok(Box::new(streams::Operations {
            keys: KeyValueClient::new(client?),
            transactions,
            config,
            addresses,
            streams: None,
            watch: None,
        }))
    }

    fn capabilities(&self) -> Capabilities {
        capabilities()
    }

    fn snapshot_marker(&self) -> Option<&str> {
        Some("installed a snapshot from the leader")
    }

    fn outdated(&self) -> Vec<NodeId> {
        self.old.locked().keys().copied().collect()
    }

    fn upgrade(&self, node: NodeId) {
        self.old.locked().remove(&node);
    }

    fn retries_writes(&self) -> bool {
        true
    }

    fn assumes_bounded_drift(&self) -> bool {
        self.options.node_args.join("=").contains("--reads=lease")
    }

    fn view(&self, address: SocketAddr, timeout: Duration) -> Option<NodeView> {
        let status = ordeal_client::status(&address.to_string(), timeout).ok()?;
        let groups = status.groups.iter().map(|group| GroupView {
            group: group.group.0,
            term: group.term,
            leads: group.role == RoleName::Leader,
            voters: group.voters.iter().chain(&group.outgoing).copied().collect(),
            changing: !group.outgoing.is_empty(),
            learners: group.learners.iter().copied().collect(),
            last: group.last,
            applied: group.applied,
            digest: group.digest,
            log_bytes: group.log_bytes,
            snapshot: group.snapshot,
            snapshot_bytes: group.snapshot_bytes,
            shards: group.shards,
            keys: group.keys,
            moves: group.moves.iter().map(|migration| (migration.shard.0, migration.stage)).collect(),
        });
        Some(NodeView { node: status.node, groups: groups.collect() })
    }

    fn flood(&self, setup: &ClientSetup, clients: usize) -> anyhow::Result<Option<Box<dyn Flood>>> {
        Ok(Some(self.clients(setup, clients)?))
    }

    fn administrator(&self, setup: &ClientSetup) -> anyhow::Result<Box<dyn Administrator>> {
        Ok(Box::new(Client::new(self.config(setup))?))
    }

    fn attachable(&self) -> Option<&dyn Attachable> {
        Some(self)
    }

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        Some(self)
    }
}

impl ClusterAdmin for OrdealSystem {
    fn add(&self, contact: &Contact, group: u32, node: NodeId, address: &str) -> Result<(), String> {
        self.change(contact, group, &MemberChange::Add { node, address: address.to_owned() })
    }

    fn remove(&self, contact: &Contact, group: u32, node: NodeId) -> Result<(), String> {
        self.change(contact, group, &MemberChange::Remove { node })
    }

    fn transfer(&self, contact: &Contact, group: u32, to: NodeId) -> Result<(), String> {
        let result = self.administrator(contact)?.transfer(GroupId(group), Some(to));
        result.map(|_| ()).map_err(|error| error.to_string())
    }

    fn move_shard(&self, contact: &Contact, shard: u32, steps: u32) -> Result<String, Unmoved> {
        admin::move_shard(&mut self.administrator(contact)?, ShardId(shard), steps)
    }

    fn open_move(&self, contact: &Contact, shard: u32, steps: u32) -> Result<Moving, Unmoved> {
        admin::open_move(&mut self.administrator(contact)?, ShardId(shard), steps)
    }

    fn settle(&self, contact: &Contact, shard: u32) -> Result<String, String> {
        admin::settle(&mut self.administrator(contact)?, ShardId(shard))
    }

    fn leave(&self, contact: &Contact, group: u32) -> Result<String, String> {
        admin::leave(&mut self.administrator(contact)?, GroupId(group))
    }

    fn join(&self, contact: &Contact, group: u32) -> Result<String, String> {
        let nodes: Vec<String> = contact.members.values().cloned().collect();
        admin::join(&mut self.administrator(contact)?, GroupId(group), &nodes)
    }

    fn dissolve_group(&self, contact: &Contact, group: u32) -> Result<String, String> {
        admin::dissolve(&mut self.administrator(contact)?, GroupId(group))
    }

    fn create_group(&self, contact: &Contact, group: u32, node: NodeId) -> Result<String, String> {
        let nodes: Vec<String> = contact.members.values().cloned().collect();
        admin::create(&mut self.administrator(contact)?, GroupId(group), node, &nodes)
    }
}

impl OrdealSystem {
    fn config(&self, setup: &ClientSetup) -> ClientConfig {
        let mut config = ClientConfig::new(setup.members.values().cloned());
        config.cluster = if self.learns_cluster { None } else { Some(self.options.cluster) };
        config.prefer = Some(Prefer::Node(setup.prefer));
        config.seed = setup.seed;
        config.deadline = setup.deadline;
        config.attempt_timeout = attempt_timeout(setup.deadline);
        // Nodes advertise the addresses for their peers. The network backend supplies those for clients.
        config.dial = setup.dial.clone();
        config
    }

    fn change(&self, contact: &Contact, group: u32, change: &MemberChange) -> Result<(), String> {
        let result = self.administrator(contact)?.change_members(GroupId(group), change);
        result.map(|_| ()).map_err(|error| error.to_string())
    }

    fn administrator(&self, contact: &Contact) -> Result<Client, String> {
        let mut config = ClientConfig::new(contact.members.values().cloned());
        config.cluster = Some(self.options.cluster);
        config.deadline = contact.deadline;
        config.attempt_timeout = attempt_timeout(contact.deadline);
        config.dial = contact.members.clone();
        Client::new(config).map_err(|error| error.to_string())
    }
}

fn capabilities() -> Capabilities {
    Capabilities {
        features: Feature::ALL.into(),
        durable_copies: Some(Copies::Majority),
        quarantines_copies: true,
        creates_groups: true,
        ..Capabilities::default()
    }
}

/// A quarter of the deadline, so that a dead node costs one attempt in four. Capped at half a second, which
/// is many commits long.
fn attempt_timeout(deadline: Duration) -> Duration {
    (deadline / 4).clamp(Duration::from_millis(1), Duration::from_millis(500))
}

/// Returns the levels that the reads of a pinned client take in turn.
///
/// Follower reads are linearizable too, and take another path through the node. Every client makes them. If only some did,
/// a node without those would answer nothing as a follower, and the check of recovery would take it for stuck.
fn pinned_read_levels(level: ReadLevel, seed: u64) -> VecDeque<ReadLevel> {
    if level != ReadLevel::Linearizable {
        return VecDeque::from([level]);
    }
    let mut levels = VecDeque::from([ReadLevel::Follower, level, level]);
    levels.rotate_left((seed % 3) as usize);
    levels
}

struct OrdealClient {
    client: Client,
    /// The levels that its reads take in turn.
    read_levels: VecDeque<ReadLevel>,
}

type CallResult = Result<(Answer, Claim, NodeId), ClientError>;

impl SystemClient for OrdealClient {
    fn call(&mut self, key: &str, call: &Call) -> (Outcome, Option<NodeId>) {
        outcome_of(self.send(key.as_bytes(), call))
    }
}

impl OrdealClient {
    fn send(&mut self, key: &[u8], call: &Call) -> CallResult {
        match call {
            Call::Read => {
                self.read_levels.rotate_left(1);
                let got = self.client.get(key, self.read_levels[0])?;
                let claim = Claim::seen(got.version.map(version));
                Ok((Answer::Value(got.value.as_deref().map(text)), claim, got.node))
            }
            Call::Write(value) => self.client.put(key, value.as_bytes()).map(write_reply),
            Call::Append(value) => self.client.append(key, value.as_bytes()).map(write_reply),
            Call::Delete => self.client.delete(key).map(write_reply),
            Call::Cas { expected, new } => {
                let expected_bytes = expected.as_ref().map(|value| value.as_bytes());
                self.client.cas(key, expected_bytes, new.as_bytes()).map(cas_reply)
            }
            Call::Txn(txn) => {
                let to_request = txn::to_request(key, txn);
                self.client.txn(&to_request).map(|answer| {
                    let node = answer.node;
                    (txn::to_answer(txn, &answer), Claim::default(), node)
                })
            }
        }
    }
}

fn write_reply(written: Written) -> (Answer, Claim, NodeId) {
    (Answer::Done, claim_of(&written), written.node)
}

fn cas_reply(answer: CasAnswer) -> (Answer, Claim, NodeId) {
    match answer {
        CasAnswer::Done(written) => (Answer::CasDone, claim_of(&written), written.node),
        CasAnswer::Failed { found: Some((value, seen)), node } => {
            let claim = Claim::seen(Some(version(seen)));
            (Answer::CasFailed(Some(text(&value))), claim, node)
        }
        // Recorded as reported, even if the call expected an absent key. The checker finds the contradiction.
        CasAnswer::Failed { found: None, node } => (Answer::CasFailedAbsent, Claim::default(), node),
    }
}

fn claim_of(written: &Written) -> Claim {
    Claim::created(Some(version(written.created)), written.replaced.map(version))
}

pub(super) fn version(wire: WireVersion) -> Version {
    Version { epoch: wire.epoch, index: wire.index }
}

/// Clients write only text, so the checker will report any other bytes as a value that was never written.
pub(super) fn text(bytes: &[u8]) -> Value {
    Value::from(String::from_utf8_lossy(bytes).into_owned())
}

fn outcome_of(result: CallResult) -> (Outcome, Option<NodeId>) {
    match result {
        Ok((answer, claim, node)) => (Outcome::Ok(answer, claim), Some(node)),
        Err(error) if error.may_have_happened() => (Outcome::Unknown(error.to_string()), None),
        Err(error) => (Outcome::Failed(error.to_string()), None),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn system() -> OrdealSystem {
        OrdealSystem::new(OrdealOptions {
            exe: PathBuf::from("/bin/ordeal"),
            cluster: ClusterId(0xc0ffee),
            node_args: vec!["--tick-ms".to_owned(), "10".to_owned()],
            groups: 2,
            replicas: Some(3),
            shards: 8,
        })
    }

    #[test]
    fn the_command_has_every_required_flag() {
        let place = Place {
            node: NodeId(2),
            dir: PathBuf::from("/tmp/n2"),
            listen: "10.0.0.2:7000".to_owned(),
            members: BTreeMap::from([(NodeId(1), "10.0.0.1:7000".to_owned())]),
            joins: false,
            dial: BTreeMap::from([(NodeId(1), "127.0.0.1:9".to_owned())]),
        };
        let words = |place: &Place| {
            let command = system().command(place);
            let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
            args.join(" ")
        };
        assert_eq!(
            words(&place),
            "node start --id n2 --cluster 0000000000c0ffee --listen 10.0.0.2:7000 --dir /tmp/n2 \
             --groups 2 --shards 8 --replicas 3 --member n1=10.0.0.1:7000 --dial n1=127.0.0.1:9 --tick-ms 10"
        );
        let joins = words(&Place { joins: true, ..place });
        assert!(joins.contains(" --join --member n1=10.0.0.1:7000 "), "{joins}");
    }

    #[test]
    fn every_pinned_client_makes_follower_reads_in_place_of_some_linearizable_ones() {
        for seed in 0..6 {
            let levels = pinned_read_levels(ReadLevel::Linearizable, seed);
            assert!(levels.contains(&ReadLevel::Follower) && levels.contains(&ReadLevel::Linearizable));
            assert_eq!(pinned_read_levels(ReadLevel::Stale, seed), [ReadLevel::Stale]);
        }
    }

    #[test]
    fn only_the_ready_line_signals_readiness() {
        let system = system();
        assert_eq!(system.ready("ready n1 127.0.0.1:43117"), Some("127.0.0.1:43117".parse().unwrap()));
        for line in
            ["", "ready", "ready n1", "ready n1 nowhere", "ready x 127.0.0.1:1", "not ready n1 127.0.0.1:1"]
        {
            assert_eq!(system.ready(line), None, "`{line}`");
        }
    }

    #[test]
    fn a_failed_cas_on_an_absent_key_is_recorded_whatever_it_expected() {
        let (answer, ..) = cas_reply(CasAnswer::Failed { found: None, node: NodeId(1) });
        assert_eq!(answer, Answer::CasFailedAbsent, "the outcome is known");
    }

    #[test]
    fn outcomes_are_distinguished() {
        let config_error = ClientError::Config("no".to_owned());
        assert!(matches!(outcome_of(Err(config_error)), (Outcome::Failed(_), None)));
        let tries = ordeal_client::Tries { attempts: 3, after: Duration::from_secs(2), last: None };
        assert!(matches!(
            outcome_of(Err(ClientError::Unavailable(tries.clone()))),
            (Outcome::Failed(_), None)
        ));
        assert!(matches!(outcome_of(Err(ClientError::Unknown(tries))), (Outcome::Unknown(_), None)));
    }
}
