//! Networks in which nodes can be cut from each other, and disks that forget what was not synced.
//!
//! * [`kernel`]: each node in a network namespace of its own, veth and bridge, cut by iptables. No root: the harness
//!   re-executes itself in a user, network, mount and pid namespace ([`enter`]).
//! * [`packets`]: what may befall single packets on a link.
//! * [`clocks`]: clocks of single processes that go wrong.
//! * [`strain`]: what a process can be short of.
//! * [`damage`]: files of a dead node that are damaged.
//! * [`proxy`]: where the kernel lab cannot be had: a TCP proxy for every directed link, on loopback.
//! * [`disk`]: a file system of our own under each node's data directory.

pub mod clocks;
pub mod corruption;
pub mod disk;
pub mod limits;
pub mod net;
pub mod sandbox;

// Paths of the first release.
#[doc(hidden)]
pub use corruption as damage;
#[doc(hidden)]
pub use limits as strain;
#[doc(hidden)]
pub use net::impairment as packets;
#[doc(hidden)]
pub use net::kernel;
#[doc(hidden)]
pub use net::partition as shape;
#[doc(hidden)]
pub use net::proxy;
#[doc(hidden)]
pub use sandbox::enter;
#[doc(hidden)]
pub use sandbox::exec;
#[doc(hidden)]
pub use sandbox::probe as trial;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

pub use net::impairment::Treatment;
pub use net::kernel::KernelLab;
pub use net::partition::Shape;
pub use net::proxy::{Count, Frames, Manner, ProxyLab, Tally, Traffic, Way, Weather};
pub use sandbox::enter::{Choice, NetChoice, choose, is_inside, reexec_inside};

/// How long a link must stay silent until it counts as cut: 100 × a probe's usual way of less than 1 ms, and short
/// enough that a partition is proven within 200 ms.
pub const SILENCE: Duration = Duration::from_millis(100);

/// How long a link that must answer is asked again: a lost packet or a busy machine is no cut link.
pub const PATIENCE: Duration = Duration::from_secs(2);

/// The impairment of each impaired link, with the seed of its random decisions.
pub type Impairments = BTreeMap<Link, (Treatment, u64)>;

/// A network of nodes.
pub trait Lab: Send + Sync {
    /// Which one it is.
    fn kind(&self) -> LabKind;

    /// What the node must listen on, as `ip:port`; port 0 where it may choose.
    fn listen(&self, node: NodeId) -> String;

    /// Where the harness's clients reach the nodes; never changes.
    fn members(&self) -> BTreeMap<NodeId, String>;

    /// Where this very process reaches the nodes, if that is elsewhere.
    fn reached(&self) -> BTreeMap<NodeId, String> {
        self.members()
    }

    /// Addresses that `node` must dial instead of the advertised ones.
    fn dial(&self, node: NodeId) -> BTreeMap<NodeId, String>;

    /// The network namespace that the node's process must enter.
    fn namespace(&self, node: NodeId) -> Option<PathBuf>;

    /// A node said that it listens here.
    fn listening(&self, node: NodeId, address: SocketAddr);

    /// Cuts exactly these directed links, and heals all others.
    ///
    /// # Errors
    /// When the rules could not be set.
    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()>;

    /// Whether a probe sent over the link arrives within `timeout`. Does not need the nodes to be alive.
    ///
    /// # Errors
    /// When no probe could be sent.
    fn probe(&self, link: Link, timeout: Duration) -> anyhow::Result<bool>;

    /// Probes every link between two nodes at once and returns those over which a probe arrived. Links in `silent` are
    /// listened to for [`SILENCE`]; the others are asked again until they answer, or until `patience` ends.
    ///
    /// # Errors
    /// When no probe could be sent, or the probing itself is broken so that silence would prove nothing.
    fn survey(&self, silent: &BTreeSet<Link>, patience: Duration) -> anyhow::Result<BTreeSet<Link>>;

    /// Treats the packets of exactly these links so, and all others not at all; every decision is drawn from the seed.
    ///
    /// # Errors
    /// When this lab cannot, with the reason, or the kernel refuses.
    fn treat(&self, _links: &BTreeSet<Link>, treatment: &Treatment, _seed: u64) -> anyhow::Result<()> {
        anyhow::ensure!(treatment.is_none(), "the {} lab treats no packets", self.kind());
        Ok(())
    }

    /// Proves by probes that these links treat their packets so, or that they leave them alone; what was seen, in words.
    ///
    /// # Errors
    /// When the probes show something else.
    fn prove_treated(&self, _links: &BTreeSet<Link>, _treatment: &Treatment) -> anyhow::Result<String> {
        Ok("this lab treats no packets".to_owned())
    }

    /// Impairs exactly these links, each in its own way. Packets on a link whose impairment is unchanged keep
    /// waiting, and delayed packets on a link that is now held are held too.
    ///
    /// # Errors
    /// If the backend does not support an impairment.
    fn impair(&self, links: &Impairments) -> anyhow::Result<()> {
        let (treatment, seed) = links.values().next().copied().unwrap_or_default();
        anyhow::ensure!(
            links.values().all(|(other, _)| *other == treatment),
            "this network supports one impairment at a time"
        );
        self.treat(&links.keys().copied().collect(), &treatment, seed)
    }

    /// Verifies that links are `held`, or have been released, as quickly as the backend can.
    ///
    /// # Errors
    /// If a probe shows otherwise.
    fn prove_hold(&self, links: &BTreeSet<Link>, held: bool) -> anyhow::Result<String> {
        self.prove_treated(links, &Treatment { hold: held, ..Treatment::default() })
    }

    /// Keeps records of packets from now on.
    ///
    /// # Errors
    /// When they cannot be written.
    fn keep(&self, keep: &Keep) -> anyhow::Result<()> {
        anyhow::ensure!(
            !keep.pcap,
            "the {} lab sees no packets\nhint: leave out --pcap, and faults that wait for messages",
            self.kind()
        );
        Ok(())
    }

    /// How many messages of a kind went over a link so far, where packets are recorded.
    fn passed(&self, _link: Link, _message: &str) -> u64 {
        0
    }

    /// A node's process has ended: until the next `listening` nobody listens for it.
    fn ended(&self, _node: NodeId) {}
}

/// Where a lab keeps what became of packets.
#[derive(Debug, Clone)]
pub struct Keep {
    /// The directory of the records, which is there.
    pub dir: PathBuf,
    /// The beginning of the run.
    pub origin: Instant,
    /// Whether all packets are recorded, and not only what becomes of those under treatment.
    pub pcap: bool,
}

impl Keep {
    fn journal(&self) -> PathBuf {
        self.dir.join(net::impairment::JOURNAL)
    }
}

/// Builds the lab that was chosen. The kernel lab is only built inside the harness's own namespaces.
///
/// # Errors
/// When it cannot be built: namespaces refused, tools missing, no free ports.
pub fn open(kind: LabKind, nodes: &[NodeId]) -> anyhow::Result<Arc<dyn Lab>> {
    Ok(match kind {
        LabKind::Kernel => Arc::new(KernelLab::new(nodes)?),
        LabKind::Proxy => Arc::new(ProxyLab::new(nodes)?),
    })
}

/// Does something that opens a lab, where another one may have been opened before: what that one left is out of sight.
///
/// # Errors
/// Those of the work, and when there is no network for it.
pub fn apart<T: Send>(kind: LabKind, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    match kind {
        // Threads and processes that it starts stay in the network that it is in.
        LabKind::Kernel => net::kernel::namespace::Namespace::new()?.within(work),
        LabKind::Proxy => work(),
    }
}

/// All directed links between different nodes.
#[must_use]
pub fn all_links(nodes: &[NodeId]) -> BTreeSet<Link> {
    let pairs = nodes.iter().flat_map(|&from| nodes.iter().map(move |&to| Link { from, to }));
    pairs.filter(|link| link.from != link.to).collect()
}

/// Refuses links that do not connect two different nodes of the lab.
fn check_links(links: &BTreeSet<Link>, known: impl Fn(NodeId) -> bool) -> anyhow::Result<()> {
    for link in links {
        anyhow::ensure!(link.from != link.to, "link {link}: a node cannot be cut from itself");
        for node in [link.from, link.to] {
            anyhow::ensure!(known(node), "link {link}: no node {node} in this lab");
        }
    }
    Ok(())
}

/// A directed link between two nodes, prints as `n1→n2`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Link {
    /// Who sends.
    pub from: NodeId,
    /// Who receives.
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

/// Which lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LabKind {
    /// Namespaces and iptables.
    Kernel,
    /// A proxy for every link.
    Proxy,
}

impl fmt::Display for LabKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LabKind::Kernel => "kernel",
            LabKind::Proxy => "proxy",
        })
    }
}

fn same_impairment(links: &BTreeSet<Link>, treatment: &Treatment, seed: u64) -> Impairments {
    links.iter().filter(|_| !treatment.is_none()).map(|&link| (link, (*treatment, seed))).collect()
}
