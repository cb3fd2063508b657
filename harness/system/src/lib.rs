//! The [`System`] trait: how to start, probe and query a system under test.
//!
//! [`ExternalSystem`] is any system that a TOML file describes, and
//! [`MaelstromSystem`] is a node that was written for Maelstrom. [`running`] tests a cluster that is already up.
//!
//! A system declares its facts in [`Capabilities`], and its optional behaviour through small traits such as [`Hosting`] and
//! [`Readiness`]. The defaults describe a node that is one process, starts on an empty directory, and prints a ready line.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod build;
mod capabilities;
pub mod client_pause;
mod clients;
mod compose;
mod diagnostic;
pub mod faults;
pub mod file;
mod hosting;
pub mod injected_error;
pub mod maelstrom;
pub mod op;
pub mod python;
pub mod rotating_file;
pub mod running;
pub mod sdk;
mod signals;
pub mod stack_trace;
mod startup;
pub mod uncaught;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub use ordeal_base::text::{printable, quote_tail};
use ordeal_client::wire::{AdminChange, CommandId, Configuration, Decision, MoveStage, NodeId, ReadLevel};
use ordeal_history::{Call, Outcome};

pub use self::capabilities::{Capabilities, Copies, Feature, NodeRole};
pub use self::clients::adapters::{KeyValueClient, RoundRobin, Routing};
pub use self::diagnostic::{Diagnostic, NodeAccess};
pub use self::file::ExternalSystem;
pub use self::hosting::{Hosting, NodeSettings, ToleratedExits};
pub use self::maelstrom::MaelstromSystem;
pub use self::sdk::{Assertion, AssertionFailure, Assertions};
pub use self::signals::FatalSignal;
pub use self::startup::{Bootstrap, Provisioning, Readiness};
pub use self::workloads::{WorkloadPrograms, Workloads};
use crate::file::NodeProcess;
use crate::file::jobs::JobSettings;
use crate::file::states::RareState;
use crate::op::Client;
use crate::running::{Attachable, RunningSystem};
use crate::sdk::Reporting;

const NO_SHARDS: &str = "the system cannot migrate shards";

/// A system under test.
pub trait System: Send + Sync {
    /// Returns the name and version, for reports.
    fn name(&self) -> String;

    /// Returns a text that changes whenever the code under test does, such as a commit or a hash.
    fn build(&self) -> Option<String> {
        None
    }

    /// Returns the command that runs a node in the foreground. The cluster sets its namespace and captures
    /// its output.
    fn command(&self, place: &Place) -> Command;

    /// Returns the processes of a node that is about to start, the main one first. `bootstrap` marks a cluster's first start.
    fn processes(&self, place: &Place, _bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        Ok(vec![NodeProcess {
            command: self.command(place),
            machine: None,
            non_root: self.capabilities().non_root,
        }])
    }

    /// Returns the node's address if this line of its stdout announces that it is ready.
    fn ready(&self, line: &str) -> Option<SocketAddr>;

    /// Creates a client for one thread.
    fn client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>>;

    /// A client that sends every operation to `setup.prefer` and follows no redirects.
    ///
    /// # Errors
    /// If the client cannot be created.
    fn pinned_client(&self, mut setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        setup.members.retain(|node, _| *node == setup.prefer);
        self.client(setup)
    }

    /// Creates a client for the operations of any workload. By default it is built on the key-value client.
    ///
    /// # Errors
    /// If the client cannot be created.
    fn connect(&self, setup: ClientSetup, routing: Routing) -> anyhow::Result<Box<dyn Client>> {
        let client = if routing == Routing::Any { self.client(setup) } else { self.pinned_client(setup) };
        Ok(Box::new(KeyValueClient::new(client?)))
    }

    /// Returns what the system has, needs and tolerates.
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Returns the address for clients of a node that the network reaches at `address`.
    fn client_address(&self, address: SocketAddr) -> SocketAddr {
        address
    }

    /// Returns whether a line of a node's output means that it has crashed.
    fn is_crash_line(&self, _line: &str) -> bool {
        false
    }

    /// Returns whether the user has accepted the death of a process or a thread that ends with this message.
    fn is_accepted_crash(&self, _message: &str) -> bool {
        false
    }

    /// Returns whether a line of a node's output reports corrupted files. A node that repairs them from its peers
    /// would otherwise hide a bug in its own recovery.
    fn is_corruption_line(&self, _line: &str) -> bool {
        false
    }

    /// Stores what a replay needs in the directory of a run.
    ///
    /// # Errors
    /// If it cannot be written.
    fn save(&self, _run: &Path) -> anyhow::Result<()> {
        Ok(())
    }

    /// Checks that no client or node has broken its protocol so far.
    ///
    /// # Errors
    /// The first such error.
    fn check_protocol(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Text that a node logs once for every snapshot that it installs from a peer.
    fn snapshot_marker(&self) -> Option<&str> {
        None
    }

    /// Whether clients resend a write whose reply was lost, relying on the system to apply it once. If so,
    /// some clients connect through a relay (`ClientSetup::dial`) that loses replies.
    fn retries_writes(&self) -> bool {
        false
    }

    /// The nodes that a rolling upgrade has not replaced yet.
    fn outdated(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Makes a stopped node use the new version from its next start.
    fn upgrade(&self, _node: NodeId) {}

    /// Whether the system's guarantees assume that monotonic clocks run at about the same rate, as leases do.
    /// Episodes then change only the wall clock.
    fn assumes_bounded_drift(&self) -> bool {
        false
    }

    /// Returns a node's status, or `None` if it does not answer in time. Used to aim faults and for reports.
    fn view(&self, address: SocketAddr, timeout: Duration) -> Option<NodeView>;

    /// Reads a number that [`view`](Self::view) does not report. `output` returns what the node has printed since
    /// it started.
    fn gauge(&self, _node: NodeId, _gauge: Gauge, _output: &dyn Fn() -> String) -> Option<u64> {
        None
    }

    /// Runs one of [`Capabilities::actions`] on a node, and returns the node's answer.
    ///
    /// # Errors
    /// If the action fails.
    fn action(&self, name: &str, _node: NodeId) -> anyhow::Result<String> {
        anyhow::bail!("{} has no action {name}", self.name())
    }

    /// Asks a node about its state, within a time limit. The node may be down.
    fn diagnostics(&self, _access: &NodeAccess) -> Vec<Diagnostic> {
        Vec::new()
    }

    /// Returns a command that prints the end of a node's write-ahead log, even while the node runs.
    fn inspect(&self, _data: &Path) -> Option<Command> {
        None
    }

    /// Returns the space-separated suffixes of the files that may be corrupted. Empty means all files.
    fn damaged_endings(&self) -> &str {
        ""
    }

    /// Creates pipelined clients for bulk writes, or returns `None` if the system has none.
    ///
    /// # Errors
    /// If the clients cannot be created.
    fn flood(&self, _setup: &ClientSetup, _clients: usize) -> anyhow::Result<Option<Box<dyn Flood>>> {
        Ok(None)
    }

    /// Creates a client of the shard controller.
    ///
    /// # Errors
    /// If the system has no controller.
    fn administrator(&self, _setup: &ClientSetup) -> anyhow::Result<Box<dyn Administrator>> {
        anyhow::bail!("{} has no shard controller", self.name())
    }

    /// Returns the API for membership changes and leadership transfer, or `None` if the system has none.
    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        None
    }

    /// Returns one of `nodes` that only some of the others list as a member, if they can be asked.
    fn disputed_member(&self, _nodes: &[NodeId]) -> Option<NodeId> {
        None
    }

    /// Returns whether the views must satisfy Raft's invariants: one leader per term, and equal digests at
    /// equal applied indexes.
    fn has_raft_invariants(&self) -> bool {
        true
    }

    /// Returns the name of a node or a job in messages.
    fn label(&self, node: NodeId) -> String {
        node.to_string()
    }

    /// Returns the surroundings of the nodes' processes.
    fn hosting(&self) -> &dyn Hosting {
        &Plain
    }

    /// Returns what fills the data directories, or `None` if a node starts on an empty one.
    fn provisioning(&self) -> Option<&dyn Provisioning> {
        None
    }

    /// Returns the order of the first starts, and the steps after them.
    fn bootstrap(&self) -> &dyn Bootstrap {
        &Plain
    }

    /// Returns the probes that replace the [`ready`](Self::ready) line.
    fn readiness(&self) -> Option<&dyn Readiness> {
        None
    }

    /// Returns the workloads that it declares, or `None` if it takes all general ones.
    fn workloads(&self) -> Option<&dyn Workloads> {
        None
    }

    /// Returns the connection to its assertions, or `None` if its processes report none.
    fn reporting(&self) -> Option<&Reporting> {
        None
    }

    /// Returns the rare states that the nodes' logs can show.
    fn rare_states(&self) -> Vec<RareState> {
        Vec::new()
    }

    /// Returns its promise about jobs, and the times to wait for them.
    fn job_settings(&self) -> anyhow::Result<JobSettings> {
        anyhow::bail!("the workload jobs needs a system file")
    }

    /// Moves the output of its client processes into their log, and quotes its end for an error message.
    fn client_log_tail(&self) -> String {
        String::new()
    }

    /// Saves its system file with the secrets, for a directory that only its owner can open and that must not depend on any
    /// other. Returns false if it has no such file.
    fn save_private(&self, _dir: &Path) -> anyhow::Result<bool> {
        Ok(false)
    }

    /// Returns this system if its nodes speak Maelstrom's protocol. Its router is then their only network.
    fn maelstrom(&self) -> Option<&MaelstromSystem> {
        None
    }

    /// Returns the way to test it on nodes that are already running, if it has one.
    fn attachable(&self) -> Option<&dyn Attachable> {
        None
    }

    /// Returns this system if its nodes are already running. They are then no processes of the cluster.
    fn running(&self) -> Option<&RunningSystem> {
        None
    }
}

/// The declarations of a system that has made none.
struct Plain;

impl Hosting for Plain {}

impl Bootstrap for Plain {}

/// A number that grows as a replica makes progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gauge {
    /// The highest index that it has applied.
    Applied,
    /// The index of its newest snapshot, or the number of its snapshots.
    Snapshots,
}

/// Clients that keep many writes in flight.
pub trait Flood: Send {
    /// Makes each client submit `writes` writes to its own key, and returns how many were acknowledged within
    /// `time`. The rest are retried until this is dropped.
    ///
    /// # Errors
    /// If `writes` exceeds a client's window, or sockets run out.
    fn pour(&mut self, writes: usize, time: Duration) -> anyhow::Result<usize>;
}

/// A client of the shard controller. Commands are idempotent per id, so they can be retried.
pub trait Administrator: Send {
    /// Returns the configuration with this number, or the latest.
    ///
    /// # Errors
    /// If it does not exist or the request times out.
    fn configuration(&mut self, number: Option<u64>) -> Result<Configuration, String>;

    /// Waits up to a second for a configuration later than `after`, and otherwise returns the latest.
    ///
    /// # Errors
    /// If the request times out.
    fn watch(&mut self, after: u64) -> Result<Configuration, String>;

    /// Changes the shard assignment, provided that `base` is still the latest configuration.
    ///
    /// # Errors
    /// If the request times out. The change may still take effect.
    fn reshape(&mut self, id: CommandId, base: u64, change: &AdminChange) -> Result<Decision, String>;
}

impl Administrator for ordeal_client::Client {
    fn configuration(&mut self, number: Option<u64>) -> Result<Configuration, String> {
        Self::configuration(self, number).map_err(|error| error.to_string())
    }

    fn watch(&mut self, after: u64) -> Result<Configuration, String> {
        Self::watch(self, after).map_err(|error| error.to_string())
    }

    fn reshape(&mut self, id: CommandId, base: u64, change: &AdminChange) -> Result<Decision, String> {
        Self::reconfigure(self, id, base, change).map_err(|error| error.to_string())
    }
}

/// The cluster's admin API. Each method requests a state and is idempotent. After an error, the change may
/// still take effect.
pub trait ClusterAdmin: Send + Sync {
    /// Returns whether it has requests that add and remove nodes.
    fn changes_members(&self) -> bool {
        true
    }

    /// Makes a node a voter of a group.
    ///
    /// # Errors
    /// If it is not a voter by the deadline.
    fn add(&self, contact: &Contact, group: u32, node: NodeId, address: &str) -> Result<(), String>;

    /// Waits until a node that has started with new files is a member, if it has to ask for that itself.
    ///
    /// # Errors
    /// If it is not a member by the deadline.
    fn await_member(&self, _contact: &Contact, _node: NodeId) -> Result<(), String> {
        Ok(())
    }

    /// Removes a node from a group.
    ///
    /// # Errors
    /// If it is still a member at the deadline.
    fn remove(&self, contact: &Contact, group: u32, node: NodeId) -> Result<(), String>;

    /// Transfers the leadership of a group.
    ///
    /// # Errors
    /// If `to` does not lead by the deadline.
    fn transfer(&self, contact: &Contact, group: u32, to: NodeId) -> Result<(), String>;

    /// Migrates a shard to the group `steps` after its owner, and returns the evidence.
    ///
    /// # Errors
    /// If the migration does not finish.
    fn move_shard(&self, _contact: &Contact, _shard: u32, _steps: u32) -> Result<String, Unmoved> {
        Err(NO_SHARDS.to_owned().into())
    }

    /// Starts such a migration without waiting, or returns the one in progress.
    ///
    /// # Errors
    /// If the migration does not start.
    fn open_move(&self, _contact: &Contact, _shard: u32, _steps: u32) -> Result<Moving, Unmoved> {
        Err(NO_SHARDS.to_owned().into())
    }

    /// Waits until a shard's migration has ended, and returns the evidence.
    ///
    /// # Errors
    /// If it is still in progress.
    fn settle(&self, _contact: &Contact, _shard: u32) -> Result<String, String> {
        Err(NO_SHARDS.to_owned())
    }

    /// Migrates all shards away from a group, and returns the evidence.
    ///
    /// # Errors
    /// If the group still owns a shard.
    fn leave(&self, _contact: &Contact, _group: u32) -> Result<String, String> {
        Err(NO_SHARDS.to_owned())
    }

    /// Rebalances shards to a group, and returns the evidence.
    ///
    /// # Errors
    /// If the group does not get its share.
    fn join(&self, _contact: &Contact, _group: u32) -> Result<String, String> {
        Err(NO_SHARDS.to_owned())
    }

    /// Like [`ClusterAdmin::leave`], but waits until no migration needs the group's nodes.
    fn dissolve_group(&self, _contact: &Contact, _group: u32) -> Result<String, String> {
        Err(NO_SHARDS.to_owned())
    }

    /// Creates a group on one node, or lets it rejoin, and returns the evidence once it has its share of the shards.
    fn create_group(&self, _contact: &Contact, _group: u32, _node: NodeId) -> Result<String, String> {
        Err(NO_SHARDS.to_owned())
    }
}

/// Removes the groups in which only `node` votes from all views. No other node joins such a group, and `node` cannot leave it.
pub fn forget_own_groups(views: &mut BTreeMap<NodeId, NodeView>, node: NodeId) {
    let mut shared = Vec::new();
    for replica in views.values().flat_map(|view| &view.groups) {
        if replica.voters.iter().any(|voter| *voter != node) {
            shared.push(replica.group);
        }
    }
    for view in views.values_mut() {
        view.groups.retain(|replica| shared.contains(&replica.group));
    }
}

/// The reason why a shard did not migrate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unmoved {
    /// All other groups have left. The migration is possible once one rejoins.
    #[error("{0}")]
    NowhereToGo(String),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

impl From<String> for Unmoved {
    fn from(reason: String) -> Unmoved {
        Unmoved::Failed(reason)
    }
}

/// A migration in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moving {
    /// The shard.
    pub shard: u32,
    /// The donor group.
    pub from: u32,
    /// The recipient group.
    pub to: u32,
}

/// The connection settings of an admin request.
#[derive(Debug, Clone)]
pub struct Contact {
    /// The addresses of all nodes, including spares.
    pub members: BTreeMap<NodeId, String>,
    /// How long a change may take.
    pub deadline: Duration,
}

/// The directory and addresses of a node.
#[derive(Debug, Clone)]
pub struct Place {
    /// The node.
    pub node: NodeId,
    /// Its data directory; exists.
    pub dir: PathBuf,
    /// The `ip:port` to listen on. Port 0 lets the node choose.
    pub listen: String,
    /// The advertised addresses of the nodes, including this one.
    pub members: BTreeMap<NodeId, String>,
    /// Whether the node starts empty and joins an existing cluster.
    pub joins: bool,
    /// Addresses that this node must dial instead, to reach other nodes.
    pub dial: BTreeMap<NodeId, String>,
}

/// The settings of a client.
#[derive(Debug, Clone)]
pub struct ClientSetup {
    /// The initial endpoints.
    pub members: BTreeMap<NodeId, String>,
    /// Addresses to dial instead of those that the nodes advertise.
    pub dial: BTreeMap<NodeId, String>,
    /// The consistency level of reads.
    pub read_level: ReadLevel,
    /// The node to try first. Stale reads always use it.
    pub prefer: NodeId,
    /// Seed of its jitter.
    pub seed: u64,
    /// How long one operation may take before its outcome counts as unknown.
    pub deadline: Duration,
}

/// A client of one thread.
pub trait SystemClient: Send {
    /// Performs one operation. Returns its outcome and the node that answered.
    fn call(&mut self, key: &str, call: &Call) -> (Outcome, Option<NodeId>);
}

/// The status that a node reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    /// The node.
    pub node: NodeId,
    /// Its groups. Group 0 is the controller and holds no data.
    pub groups: Vec<GroupView>,
}

impl GroupView {
    /// Returns whether `node` is a voter or a learner.
    #[must_use]
    pub fn is_of(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}

impl NodeView {
    /// Its groups that hold data.
    pub fn data(&self) -> impl Iterator<Item = &GroupView> {
        self.groups.iter().filter(|group| group.group > 0)
    }
}

/// The status of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupView {
    /// Number of the group.
    pub group: u32,
    /// Current term.
    pub term: u64,
    /// Whether this node leads.
    pub leads: bool,
    /// The voters, including outgoing ones during a joint configuration.
    pub voters: BTreeSet<NodeId>,
    /// Whether a membership change is in progress.
    pub changing: bool,
    /// The non-voting members.
    pub learners: BTreeSet<NodeId>,
    /// Last index of its log.
    pub last: u64,
    /// Highest index applied.
    pub applied: u64,
    /// Checksum of the state at `applied`.
    pub digest: u64,
    /// Bytes of the commands in its log.
    pub log_bytes: u64,
    /// Index of its newest snapshot; 0: none.
    pub snapshot: u64,
    /// Length of that snapshot.
    pub snapshot_bytes: u64,
    /// Shards that it owns.
    pub shards: u64,
    /// Keys in its state.
    pub keys: u64,
    /// The migrations in progress, by shard.
    pub moves: BTreeMap<u32, MoveStage>,
}

/// Returns the term and leader of each group. Of several claimants, the one with the highest term wins.
#[must_use]
pub fn leaders(views: &BTreeMap<NodeId, NodeView>) -> BTreeMap<u32, (u64, NodeId)> {
    let mut leaders: BTreeMap<u32, (u64, NodeId)> = BTreeMap::new();
    for view in views.values() {
        for group in view.groups.iter().filter(|group| group.leads) {
            let newest = leaders.entry(group.group).or_insert((group.term, view.node));
            *newest = (*newest).max((group.term, view.node));
        }
    }
    leaders
}
