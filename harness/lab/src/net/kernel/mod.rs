//! The kernel backend: one network namespace per node (10.77.0.N), bridged to the harness (10.77.0.254).
//!
//! Partitions drop packets at the receiver, so the sender gets no error and connections stay open. After a
//! late heal, TCP resumes at its next retransmission, which may take as long as the partition lasted. After a
//! prompt heal, `redelivery` makes it resume at once. Impaired links pass through `shaper`.

pub mod backoff;
pub mod connections;
pub(crate) mod firewall;
pub mod listeners;
mod lost_segments;
mod meter;
pub(crate) mod namespace;
mod probe_sockets;
pub(crate) mod prober;
mod queue;
mod recorder;
mod redelivery;
mod reset;
mod shaper;
pub mod sockets;
pub(crate) mod tool;
pub mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail};
use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use self::firewall::{Firewall, PROGRAMS, RuleSetter, Rules};
use self::listeners::Listeners;
use self::lost_segments::Route;
use self::meter::Meter;
use self::namespace::Namespace;
use self::prober::Prober;
use self::recorder::Recorder;
use self::redelivery::Redelivery;
use self::shaper::{Port, Shaper};
use self::turns::TurnWatcher;
use super::impairment::journal::Journal;
use super::impairment::{Impairment, JOURNAL};
use crate::sandbox::command::is_inside;
use crate::{
    Impairments, Keep, Lab, LabKind, Link, PROBE_TIMEOUT, SILENCE, all_links, check_links, same_impairment,
};

/// The port of every node. Each has its own network namespace, so there are no conflicts.
const PORT: u16 = 7000;
/// The port for partition probes, which bypass impairments.
const PROBE_PORT: u16 = 7001;
/// The port for impairment probes, which bypass partitions.
const METER_PORT: u16 = 7002;
/// The harness's address on the bridge.
pub const HARNESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);
/// The highest node id. The id is the last byte of the node's address, and 254 is the harness.
pub const NODE_MAX: u32 = 253;
/// The share of prompt heals. They save time, while late ones test links that come back one by one.
const PROMPT_HEALS_PERCENT: u32 = 75;

/// A bridge with a network namespace for each node.
#[derive(Debug)]
pub struct KernelLab {
    networks: BTreeMap<NodeId, NodeNetwork>,
    /// `None` with fewer than two nodes, where there is no link to cut.
    firewall: Option<Firewall>,
    prober: Prober,
    meter: Meter,
    state: Mutex<State>,
}

/// The active faults and the threads that serve them.
#[derive(Debug, Default)]
struct State {
    cut: BTreeSet<Link>,
    impaired: BTreeSet<Link>,
    /// The nodes that are cut off from the clients, and whether their requests still arrive.
    without_clients: (BTreeSet<NodeId>, bool),
    /// Whether unimpaired links also pass through the shaper.
    queues_all: bool,
    /// Whether they do so for good, because the turns of their conversations are watched.
    watches_turns: bool,
    /// The current rules of each node. An entry is missing after a failed update, so that it is retried.
    rules: BTreeMap<NodeId, Rules>,
    /// Whether any link has been impaired.
    has_impaired: bool,
    /// Started by the first impairment, or by the first watch of the turns.
    shaper: Option<Shaper>,
    journal: Option<Arc<Mutex<Journal>>>,
    recorder: Option<Recorder>,
    /// Chooses between prompt and late heals. Without it, all are late.
    heal_rng: Option<Pcg64Mcg>,
    /// Started with `heal_rng`, if the kernel has NFQUEUE.
    redelivery: Option<Redelivery>,
    /// The evidence of the latest heal, if the latest change of the cuts healed a link.
    heal_evidence: Option<String>,
}

#[derive(Debug)]
struct NodeNetwork {
    namespace: Arc<Namespace>,
    address: Ipv4Addr,
    rule_setter: RuleSetter,
}

impl KernelLab {
    /// Builds the network and finds a firewall program whose rules have an effect.
    ///
    /// # Errors
    /// Outside the sandbox, if a node id exceeds [`NODE_MAX`], or if the kernel refuses a device or rule.
    pub fn new(nodes: &[NodeId]) -> anyhow::Result<KernelLab> {
        if !is_inside() {
            bail!("the kernel backend runs only inside the harness's sandbox, never in the host's network");
        }
        let mut networks = BTreeMap::new();
        for &node in nodes {
            networks.insert(node, NodeNetwork::new(node)?);
        }
        build_bridge(&networks)?;
        let (mut probes, mut meters) = (BTreeMap::new(), BTreeMap::new());
        for (&node, network) in &networks {
            let sockets = network.namespace.within(|| {
                build_device(network)?;
                let bind = |port| UdpSocket::bind((network.address, port)).context("bind a probe socket");
                Ok((bind(PROBE_PORT)?, bind(METER_PORT)?))
            });
            let (probe, meter) = sockets.with_context(|| format!("network of {node}"))?;
            probes.insert(node, probe);
            meters.insert(node, meter);
        }
        let (prober, meter) = (Prober::new(HARNESS, probes)?, Meter::new(meters)?);
        let mut lab = KernelLab { networks, firewall: None, prober, meter, state: Mutex::default() };
        lab.find_firewall()?;
        Ok(lab)
    }

    /// Returns the name of the program that sets the rules.
    #[must_use]
    pub fn firewall(&self) -> &str {
        self.firewall.as_ref().map_or("no firewall", |firewall| firewall.name)
    }

    /// Selects the first program that can cut and heal a link, as verified by probes.
    fn find_firewall(&mut self) -> anyhow::Result<()> {
        let nodes: Vec<NodeId> = self.networks.keys().copied().collect();
        let [from, to, ..] = nodes[..] else { return Ok(()) };
        let link = Link { from, to };
        let mut reasons = Vec::new();
        for name in PROGRAMS {
            let tried = Firewall::named(name).and_then(|firewall| {
                self.firewall = Some(firewall);
                self.try_firewall(link)
            });
            match tried {
                Ok(()) => return Ok(()),
                Err(error) => reasons.push(format!("{error:#}")),
            }
            // State left by this program must not make the next one appear to work.
            self.state = Mutex::default();
        }
        bail!("no iptables program has an effect: {}", reasons.join("; "))
    }

    fn try_firewall(&self, link: Link) -> anyhow::Result<()> {
        let name = self.firewall();
        let none = BTreeSet::new();
        let others = all_links(&[link.from, link.to]);
        let arrived = self.prober.survey(&others, &none, PROBE_TIMEOUT)?;
        anyhow::ensure!(arrived == others, "{name}: before any rule only {arrived:?} answered");
        let cut = BTreeSet::from([link]);
        self.cut(&cut)?;
        let arrived = self.prober.survey(&others, &cut, PROBE_TIMEOUT)?;
        anyhow::ensure!(!arrived.contains(&link), "{name} accepts a rule that has no effect");
        self.cut(&none)?;
        let arrived = self.prober.survey(&others, &none, PROBE_TIMEOUT)?;
        anyhow::ensure!(arrived == others, "{name} removed a rule, but {link} stays cut");
        Ok(())
    }

    /// Changes the cuts. If that heals a route, decides whether its connections resume at once.
    fn change_cuts(&self, change: impl FnOnce(&mut State)) -> anyhow::Result<()> {
        let state = &mut *self.state.locked();
        let before = self.cut_routes(state);
        change(state);
        state.heal_evidence = None;
        if let Err(error) = self.apply(state) {
            // A kernel may have the queue but lack the iptables target that fills it.
            let Some(redelivery) = state.redelivery.take() else { return Err(error) };
            if self.apply(state).is_err() {
                state.redelivery = Some(redelivery);
                return Err(error);
            }
            tracing::debug!(%error, "all heals will be late");
        }
        let cut = self.cut_routes(state);
        let Some(rng) = state.heal_rng.as_mut().filter(|_| !before.is_subset(&cut)) else { return Ok(()) };
        let is_prompt = rng.random_ratio(PROMPT_HEALS_PERCENT, 100);
        state.heal_evidence = Some(match &state.redelivery {
            Some(redelivery) if is_prompt => {
                format!("prompt heal: TCP segments redelivered: {}", redelivery.deliver(&cut))
            }
            Some(redelivery) => {
                redelivery.discard(&cut);
                "late heal: TCP resumes at its next retransmission".to_owned()
            }
            None => "late heal: NFQUEUE is unavailable".to_owned(),
        });
        Ok(())
    }

    /// Returns the routes on which TCP is dropped, including those of the clients.
    fn cut_routes(&self, state: &State) -> BTreeSet<Route> {
        let address = |node| self.network(node).address;
        let mut routes =
            BTreeSet::from_iter(state.cut.iter().map(|link| (address(link.from), address(link.to))));
        let (nodes, keeps_requests) = &state.without_clients;
        for (_, network) in self.networks.iter().filter(|(node, _)| nodes.contains(node)) {
            routes.insert((network.address, HARNESS));
            routes.extend((!keeps_requests).then_some((HARNESS, network.address)));
        }
        routes
    }

    /// Updates, in parallel, the rules of every node whose rules have changed.
    fn apply(&self, state: &mut State) -> anyhow::Result<()> {
        let Some(firewall) = &self.firewall else { return Ok(()) };
        if let Some(journal) = &state.journal {
            journal.locked().set_faults(&state.cut, &state.impaired);
        }
        let all = all_links(&Vec::from_iter(self.networks.keys().copied()));
        let mut changes: Vec<(NodeId, Rules)> = Vec::new();
        for &node in self.networks.keys() {
            let senders = |links: &BTreeSet<Link>| {
                let incoming = links.iter().filter(|link| link.to == node);
                incoming.map(|link| self.network(link.from).address).collect()
            };
            let dropped: BTreeSet<Ipv4Addr> = senders(&state.cut);
            let drops_replies = state.without_clients.0.contains(&node);
            let rules = Rules {
                copies_dropped: state.redelivery.is_some() && (drops_replies || !dropped.is_empty()),
                dropped,
                impaired: senders(if state.queues_all || state.watches_turns {
                    &all
                } else {
                    &state.impaired
                }),
                drops_requests: drops_replies && !state.without_clients.1,
                drops_replies,
            };
            if state.rules.get(&node) != Some(&rules) {
                state.rules.remove(&node);
                changes.push((node, rules));
            }
        }
        let results: Vec<_> = std::thread::scope(|scope| {
            let start = |(node, rules): (NodeId, Rules)| {
                scope.spawn(move || {
                    let done = self.network(node).rule_setter.replace(firewall, &rules);
                    done.map(|()| (node, rules)).with_context(|| format!("rules of {node}"))
                })
            };
            let threads: Vec<_> = changes.into_iter().map(start).collect();
            threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect()
        });
        for result in results {
            let (node, rules) =
                result.map_err(|_| anyhow::anyhow!("a thread that sets rules panicked"))??;
            self.network(node).rule_setter.prepare(firewall);
            state.rules.insert(node, rules);
        }
        Ok(())
    }

    fn open_shaper(&self, journal: Option<Arc<Mutex<Journal>>>) -> anyhow::Result<Shaper> {
        let port = |(&node, network): (&NodeId, &NodeNetwork)| {
            let port = network.namespace.within(|| Port::open(node, network.address));
            port.with_context(|| format!("open the packet queue of {node}"))
        };
        let ports = self.networks.iter().map(port).collect::<anyhow::Result<Vec<Port>>>()?;
        Shaper::new(ports, journal)
    }

    fn network(&self, node: NodeId) -> &NodeNetwork {
        self.networks.get(&node).unwrap_or_else(|| panic!("{node} is not in this network"))
    }
}

impl NodeNetwork {
    fn new(node: NodeId) -> anyhow::Result<NodeNetwork> {
        let number = u8::try_from(node.0).ok().filter(|&byte| byte > 0 && u32::from(byte) <= NODE_MAX);
        let number =
            number.with_context(|| format!("{node}: the kernel backend supports nodes n1 to n{NODE_MAX}"))?;
        let namespace = Arc::new(Namespace::new()?);
        let rule_setter = RuleSetter::new(Arc::clone(&namespace))?;
        Ok(NodeNetwork { namespace, address: Ipv4Addr::new(10, 77, 0, number), rule_setter })
    }
}

/// Returns the name of the bridge's end of a node's veth pair.
fn port_of(node: NodeId) -> String {
    format!("ordeal{}", node.0)
}

/// Returns the address that a node has in every network, if it can have one.
pub fn address_of(node: NodeId) -> Option<Ipv4Addr> {
    let [a, b, c, _] = HARNESS.octets();
    let address = Ipv4Addr::new(a, b, c, node.0.try_into().ok()?);
    node_at(address).map(|_| address)
}

/// Returns the node that has this address, if any.
pub fn node_at(address: Ipv4Addr) -> Option<NodeId> {
    let [a, b, c, number] = address.octets();
    let is_node = [a, b, c] == HARNESS.octets()[..3] && (1..=NODE_MAX).contains(&number.into());
    is_node.then_some(NodeId(number.into()))
}

/// Brings up the loopback device of this thread's network namespace.
pub fn start_loopback() -> anyhow::Result<()> {
    ip_batch("link set lo up\n").context("bring up the loopback device")
}

/// Gives this thread's node a default route, from which some servers learn their address. It leads nowhere.
pub(crate) fn add_default_route() -> anyhow::Result<()> {
    ip_batch(&format!("route add default via {HARNESS} dev eth0\n"))
}

/// Creates the bridge and, for each node, a veth pair with one end in the node's namespace.
fn build_bridge(networks: &BTreeMap<NodeId, NodeNetwork>) -> anyhow::Result<()> {
    let mut text = format!(
        "link set lo up\nlink add ordeal type bridge\naddr add {HARNESS}/24 dev ordeal\nlink set ordeal up\n"
    );
    for (node, network) in networks {
        let (device, place) = (port_of(*node), network.namespace.path());
        writeln!(text, "link add {device} type veth peer name eth0 netns {}", place.display())?;
        writeln!(text, "link set {device} master ordeal up")?;
    }
    ip_batch(&text).context("build the bridge")
}

/// Configures the node's end of its veth pair. Must run inside its namespace.
fn build_device(network: &NodeNetwork) -> anyhow::Result<()> {
    ip_batch(&format!("link set lo up\naddr add {}/24 dev eth0\nlink set eth0 up\n", network.address))
}

fn ip_batch(text: &str) -> anyhow::Result<()> {
    let mut command = Command::new(tool::find("ip")?);
    command.args(["-batch", "-"]);
    tool::run(command, text)
}

impl Lab for KernelLab {
    fn kind(&self) -> LabKind {
        LabKind::Kernel
    }

    fn listen(&self, node: NodeId) -> String {
        format!("{}:{PORT}", self.network(node).address)
    }

    fn members(&self) -> BTreeMap<NodeId, String> {
        self.networks.keys().map(|&node| (node, self.listen(node))).collect()
    }

    fn dial(&self, _node: NodeId) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn namespace(&self, node: NodeId) -> Option<PathBuf> {
        Some(self.network(node).namespace.path())
    }

    fn listening(&self, _node: NodeId, _address: SocketAddr) {}

    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        check_links(links, |node| self.networks.contains_key(&node))?;
        self.change_cuts(|state| state.cut.clone_from(links))
    }

    fn seed_heals(&self, seed: u64) {
        let mut state = self.state.locked();
        // Node ids start at 1, so no link uses this stream.
        let is_first = state.heal_rng.replace(generator(seed, Stream::Link(0, 0))).is_none();
        if is_first {
            let nodes = self.networks.values().map(|network| (network.address, &*network.namespace));
            let started = Redelivery::new(nodes);
            state.redelivery =
                started.inspect_err(|error| tracing::debug!(%error, "all heals will be late")).ok();
        }
    }

    fn heal_evidence(&self) -> Option<String> {
        self.state.locked().heal_evidence.clone()
    }

    fn impair_alike(&self, links: &BTreeSet<Link>, impairment: &Impairment, seed: u64) -> anyhow::Result<()> {
        self.state.locked().queues_all = false;
        self.impair(&same_impairment(links, impairment, seed))
    }

    fn impair(&self, impairments: &Impairments) -> anyhow::Result<()> {
        let links: BTreeSet<Link> = impairments.keys().copied().collect();
        check_links(&links, |node| self.networks.contains_key(&node))?;
        anyhow::ensure!(
            impairments.values().all(|(impairment, _)| impairment.broken.is_none()),
            "the kernel network impairs packets and cannot break connections\nhint: use --net proxy"
        );
        let mut state = self.state.locked();
        if state.shaper.is_none() && !links.is_empty() {
            state.shaper = Some(self.open_shaper(state.journal.clone())?);
        }
        // The shaper changes before the rules, so that no packet overtakes one that is still queued.
        if let Some(shaper) = &state.shaper {
            shaper.impair(impairments.clone())?;
        }
        // Replacing rules is slow and may drop queued packets, so after the first hold every link stays
        // queued.
        state.queues_all |= impairments.values().any(|(impairment, _)| impairment.hold);
        state.has_impaired |= !links.is_empty();
        state.impaired = links;
        self.apply(&mut state)
    }

    fn watch_turns(&self, watcher: Arc<dyn TurnWatcher>) -> anyhow::Result<()> {
        let mut state = self.state.locked();
        if state.shaper.is_none() {
            state.shaper = Some(self.open_shaper(state.journal.clone())?);
        }
        let was_watching = std::mem::replace(&mut state.watches_turns, true);
        // A kernel may have the queue but lack the iptables target that fills it.
        if let Err(error) = self.apply(&mut state) {
            state.watches_turns = false;
            self.apply(&mut state)?;
            return Err(error);
        }
        // From here on, the shaper sees each handshake.
        let listeners = if was_watching { Listeners::default() } else { Listeners::read(self)? };
        match &state.shaper {
            Some(shaper) => shaper.watch_turns(watcher, listeners),
            None => Ok(()),
        }
    }

    fn reset(&self, links: &BTreeSet<Link>) -> anyhow::Result<usize> {
        check_links(links, |node| self.networks.contains_key(&node))?;
        // Both ends abort, since the link may be blocked. An end that gets the other's reset first counts once.
        let aborted = concurrently(&self.networks, |(&node, network)| {
            let is_peer = |&(&peer, _): &(&NodeId, _)| {
                links.contains(&Link { from: node, to: peer })
                    || links.contains(&Link { from: peer, to: node })
            };
            let peers = Vec::from_iter(self.networks.iter().filter(is_peer).map(|(_, peer)| peer.address));
            if peers.is_empty() { Ok(0) } else { reset::abort(&network.namespace, &peers) }
        })?;
        Ok(aborted.into_iter().sum())
    }

    fn cut_clients(&self, nodes: &BTreeSet<NodeId>, keeps_requests: bool) -> anyhow::Result<()> {
        self.change_cuts(|state| state.without_clients = (nodes.clone(), keeps_requests))?;
        // A refusal is an answer too, so this needs no process on the node.
        let verify = |(node, network): (&NodeId, &NodeNetwork)| {
            let is_cut = nodes.contains(node);
            let timeout = if is_cut { SILENCE } else { PROBE_TIMEOUT };
            let connected = TcpStream::connect_timeout(&(network.address, PROBE_PORT).into(), timeout);
            let is_silent = connected.is_err_and(|error| error.kind() == std::io::ErrorKind::TimedOut);
            anyhow::ensure!(
                is_silent == is_cut,
                "{node} {}",
                if is_cut { "still answers" } else { "is silent" }
            );
            Ok(())
        };
        concurrently(&self.networks, verify).map(drop)
    }

    fn prove_hold(&self, links: &BTreeSet<Link>, held: bool) -> anyhow::Result<String> {
        if !held {
            self.meter.ping(links, |arrived| Ok(arrived == links)).context("a released link is silent")?;
            return Ok(format!("probes arrive over {} released links", links.len()));
        }
        self.meter.ping(links, |arrived| {
            anyhow::ensure!(arrived.is_empty(), "probes arrive over held links: {arrived:?}");
            Ok(self.state.locked().shaper.as_ref().context("no link is held")?.holding()?.is_superset(links))
        })?;
        Ok(format!("packets wait in the queue on all {} held links", links.len()))
    }

    fn prove_impairment(&self, links: &BTreeSet<Link>, impairment: &Impairment) -> anyhow::Result<String> {
        check_links(links, |node| self.networks.contains_key(&node))?;
        if impairment.is_none() && !self.state.locked().has_impaired {
            return Ok("no packet has been impaired".to_owned());
        }
        self.meter.prove(links, impairment)
    }

    fn keep(&self, keep: &Keep) -> anyhow::Result<()> {
        let mut state = self.state.locked();
        let journal = Arc::new(Mutex::new(Journal::create(keep.dir.join(JOURNAL), keep.origin)?));
        if keep.pcap {
            let ports: Vec<String> = self.networks.keys().map(|&node| port_of(node)).collect();
            state.recorder =
                Some(Recorder::new(&ports, keep.dir.join("packets.pcap"), Arc::clone(&journal))?);
        }
        state.journal = Some(journal);
        Ok(())
    }

    fn stop_recording(&self) {
        let mut state = self.state.locked();
        state.recorder = None;
        if let Some(journal) = state.journal.take() {
            journal.locked().flush();
        }
    }

    fn passed(&self, link: Link, message: &str) -> u64 {
        let journal = self.state.locked().journal.clone();
        journal.map_or(0, |journal| journal.locked().passed(link, message))
    }

    fn probe(&self, link: Link, timeout: Duration) -> anyhow::Result<bool> {
        let links = BTreeSet::from([link]);
        check_links(&links, |node| self.networks.contains_key(&node))?;
        Ok(!self.prober.survey(&links, &BTreeSet::new(), timeout)?.is_empty())
    }

    fn survey(&self, silent: &BTreeSet<Link>, timeout: Duration) -> anyhow::Result<BTreeSet<Link>> {
        let nodes: Vec<NodeId> = self.networks.keys().copied().collect();
        self.prober.survey(&all_links(&nodes), silent, timeout)
    }
}
