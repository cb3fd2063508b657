//! The mechanisms of fault injection. Use them through the module `lab` of `ordeal-harness`.
//!
//! [`net`] has the two network backends behind the [`Lab`] trait. [`disk`], [`clocks`], [`limits`] and
//! [`corruption`] provide the other faults, and [`sandbox`] the namespaces that make root unnecessary. `router`
//! is the network of Maelstrom nodes. `image` unpacks container images, and `machine` runs programs in them.
//! `stalls` holds single threads, and shares a node's `tracer` with the clocks. [`exec`] is the entry point of
//! their helper processes.
//!
//! Much of this code handles every packet or file-system call of a node, so development builds optimize this crate and
//! not the rest of the harness.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod clocks;
pub mod corruption;
pub mod directory;
pub mod disk;
pub mod exec;
pub mod exit_watch;
pub mod image;
pub mod limits;
pub mod machine;
pub mod net;
pub mod procfs;
pub mod python_path;
pub mod router;
pub mod sandbox;
mod seccomp;
pub mod stalls;
pub mod tracer;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

pub use self::net::existing::ExistingLab;
pub use self::net::impairment::Impairment;
pub use self::net::kernel::KernelLab;
use self::net::kernel::turns::TurnWatcher;
pub use self::net::partition::Shape;
pub use self::net::proxy::{Count, CutMode, Direction, FaultProfile, Frames, ProxyLab, Tally, Traffic};
pub use self::sandbox::command::{Choice, is_inside};
pub use self::sandbox::enter::{NetChoice, choose, reexec_beside, reexec_inside};

/// How long a link must stay silent to count as cut: 100 times a probe's usual latency.
pub const SILENCE: Duration = Duration::from_millis(100);

/// How long an open link is probed before it counts as silent. This allows for lost packets and a busy
/// machine.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The impairment of each impaired link, with the seed of its random decisions.
pub type Impairments = BTreeMap<Link, (Impairment, u64)>;

/// A network backend.
pub trait Lab: Send + Sync {
    /// Returns the kind of backend.
    fn kind(&self) -> LabKind;

    /// Returns the `ip:port` on which a node must listen. Port 0 lets the node choose.
    fn listen(&self, node: NodeId) -> String;

    /// Returns the fixed addresses at which clients reach the nodes.
    fn members(&self) -> BTreeMap<NodeId, String>;

    /// Returns the addresses at which this process reaches the nodes.
    fn reached(&self) -> BTreeMap<NodeId, String> {
        self.members()
    }

    /// Addresses that `node` must dial instead of the advertised ones.
    fn dial(&self, node: NodeId) -> BTreeMap<NodeId, String>;

    /// The network namespace that the node's process must enter.
    fn namespace(&self, node: NodeId) -> Option<PathBuf>;

    /// Records the address on which a node listens.
    fn listening(&self, node: NodeId, address: SocketAddr);

    /// Cuts exactly these directed links, and heals all others.
    ///
    /// # Errors
    /// When the rules could not be set.
    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()>;

    /// Makes most heals prompt, if the backend can: TCP connections resume at once rather than at their next
    /// retransmission. The seed determines which of the following heals are prompt. Call this on the thread
    /// that opened the network; later calls, which restart the sequence, may come from any thread.
    fn seed_heals(&self, _seed: u64) {}

    /// Describes whether the latest [`cut`](Lab::cut) or [`cut_clients`](Lab::cut_clients) healed promptly or
    /// late. Returns `None` if it healed nothing, or if heals are not [seeded](Lab::seed_heals).
    fn heal_evidence(&self) -> Option<String> {
        None
    }

    /// Whether a probe sent over the link arrives within `timeout`. Does not need the nodes to be alive.
    ///
    /// # Errors
    /// When no probe could be sent.
    fn probe(&self, link: Link, timeout: Duration) -> anyhow::Result<bool>;

    /// Probes all links at once and returns those on which a probe arrived. Links in `silent` are watched for
    /// [`SILENCE`]; the others are retried for up to `timeout`.
    ///
    /// # Errors
    /// If probing itself is broken, so that silence would prove nothing.
    fn survey(&self, silent: &BTreeSet<Link>, timeout: Duration) -> anyhow::Result<BTreeSet<Link>>;

    /// Impairs exactly these links. The seed determines what happens to each packet.
    ///
    /// # Errors
    /// If the backend does not support the impairment, or the kernel refuses it.
    fn impair_alike(
        &self,
        _links: &BTreeSet<Link>,
        impairment: &Impairment,
        _seed: u64,
    ) -> anyhow::Result<()> {
        anyhow::ensure!(impairment.is_none(), "the {} backend cannot impair packets", self.kind());
        Ok(())
    }

    /// Verifies an impairment, or its absence, with probes and describes the evidence.
    ///
    /// # Errors
    /// If the probes show anything else.
    fn prove_impairment(&self, _links: &BTreeSet<Link>, _impairment: &Impairment) -> anyhow::Result<String> {
        Ok("this backend cannot impair packets".to_owned())
    }

    /// Impairs exactly these links, each in its own way. Packets on a link whose impairment is unchanged keep
    /// waiting, and delayed packets on a link that is now held are held too.
    ///
    /// # Errors
    /// If the backend does not support an impairment.
    fn impair(&self, links: &Impairments) -> anyhow::Result<()> {
        let (impairment, seed) = links.values().next().copied().unwrap_or_default();
        anyhow::ensure!(
            links.values().all(|(other, _)| *other == impairment),
            "this network supports one impairment at a time"
        );
        self.impair_alike(&links.keys().copied().collect(), &impairment, seed)
    }

    /// Resets the TCP connections that are open on these links, and returns the number of sockets that it has aborted.
    ///
    /// # Errors
    /// If the backend cannot do that.
    fn reset(&self, _links: &BTreeSet<Link>) -> anyhow::Result<usize> {
        anyhow::bail!("the {} backend cannot reset connections at once", self.kind())
    }

    /// Offers the turns of the conversations between nodes to a watcher, and numbers them from now on.
    ///
    /// # Errors
    /// If the backend cannot hold packets.
    fn watch_turns(&self, _watcher: Arc<dyn TurnWatcher>) -> anyhow::Result<()> {
        anyhow::bail!("the {} backend cannot hold a part of a connection", self.kind())
    }

    /// Cuts exactly these nodes off from the clients, and verifies that. With `keeps_requests`, only replies are lost.
    ///
    /// # Errors
    /// If the backend cannot do that, or a probe shows otherwise.
    fn cut_clients(&self, _nodes: &BTreeSet<NodeId>, _keeps_requests: bool) -> anyhow::Result<()> {
        anyhow::bail!("the {} backend cannot cut the clients off", self.kind())
    }

    /// Verifies that links are `held`, or have been released, as quickly as the backend can.
    ///
    /// # Errors
    /// If a probe shows otherwise.
    fn prove_hold(&self, links: &BTreeSet<Link>, held: bool) -> anyhow::Result<String> {
        self.prove_impairment(links, &Impairment { hold: held, ..Impairment::default() })
    }

    /// Starts recording packets.
    ///
    /// # Errors
    /// If the records cannot be written.
    fn keep(&self, keep: &Keep) -> anyhow::Result<()> {
        anyhow::ensure!(
            !keep.pcap,
            "the {} backend cannot capture packets\nhint: leave out --pcap, and faults that wait for messages",
            self.kind()
        );
        Ok(())
    }

    /// Stops recording packets, and completes the files.
    fn stop_recording(&self) {}

    /// Returns how many messages of a kind have crossed a link, if packets are recorded.
    fn passed(&self, _link: Link, _message: &str) -> u64 {
        0
    }

    /// Records that a node has exited.
    fn ended(&self, _node: NodeId) {}
}

/// The settings of packet recording.
#[derive(Debug, Clone)]
pub struct Keep {
    /// An existing directory for the records.
    pub dir: PathBuf,
    /// The beginning of the run.
    pub origin: Instant,
    /// Whether to capture all packets, rather than only log the impaired ones.
    pub pcap: bool,
}

/// Creates a network. The kernel backend works only inside the sandbox.
///
/// # Errors
/// If namespaces, tools or ports are unavailable.
pub fn open(kind: LabKind, nodes: &[NodeId]) -> anyhow::Result<Arc<dyn Lab>> {
    Ok(match kind {
        LabKind::Kernel => Arc::new(KernelLab::new(nodes)?),
        LabKind::Proxy => Arc::new(ProxyLab::new(nodes)?),
        LabKind::Existing => anyhow::bail!("an existing network cannot be created"),
    })
}

/// Runs `work`, which creates a network, in isolation from networks that were created earlier.
///
/// # Errors
/// If `work` fails or no namespace can be created.
pub fn apart<T: Send>(kind: LabKind, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    match kind {
        // Threads and processes inherit the namespace.
        LabKind::Kernel => net::kernel::namespace::Namespace::new()?.within(work),
        LabKind::Proxy | LabKind::Existing => work(),
    }
}

/// All directed links between different nodes.
#[must_use]
pub fn all_links(nodes: &[NodeId]) -> BTreeSet<Link> {
    let pairs = nodes.iter().flat_map(|&from| nodes.iter().map(move |&to| Link { from, to }));
    pairs.filter(|link| link.from != link.to).collect()
}

/// Refuses links that do not connect two different nodes of the lab.
fn check_links(links: &BTreeSet<Link>, is_known: impl Fn(NodeId) -> bool) -> anyhow::Result<()> {
    for link in links {
        anyhow::ensure!(link.from != link.to, "link {link}: a node cannot be cut from itself");
        for node in [link.from, link.to] {
            anyhow::ensure!(is_known(node), "link {link}: no node {node} in this network");
        }
    }
    Ok(())
}

/// A directed link between two nodes, prints as `n1→n2`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Link {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}→{}", self.from, self.to)
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A kind of network backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LabKind {
    /// Namespaces and iptables.
    Kernel,
    /// A proxy for every link.
    Proxy,
    /// The network of a cluster that was already running.
    Existing,
}

impl fmt::Display for LabKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ordeal_base::text::write_name(self, f)
    }
}

fn same_impairment(links: &BTreeSet<Link>, impairment: &Impairment, seed: u64) -> Impairments {
    links.iter().filter(|_| !impairment.is_none()).map(|&link| (link, (*impairment, seed))).collect()
}
