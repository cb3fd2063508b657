//! The kernel backend: one network namespace per node (10.77.0.N), bridged to the harness (10.77.0.254).
//!
//! Partitions drop packets at the receiver, so the sender gets no error and connections stay open. After
//! healing, TCP resumes at its next retransmission, which may take as long as the partition lasted. Impaired
//! links pass through `shaper`.

pub(crate) mod firewall;
mod meter;
pub(crate) mod namespace;
pub(crate) mod prober;
mod queue;
mod recorder;
mod shaper;
pub(crate) mod tool;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail};

use self::firewall::{Firewall, Gate, PROGRAMS, Rules};
use self::meter::Meter;
use self::namespace::Namespace;
use self::prober::Prober;
use self::recorder::Recorder;
use self::shaper::{Port, Shaper};
use super::impairment::Treatment;
use super::impairment::journal::Journal;
use crate::lab::sandbox::enter;
use crate::lab::{Impairments, Keep, Lab, LabKind, Link, PATIENCE, all_links, check_links, same_impairment};
use crate::node_id::NodeId;

/// The port of every node: each has a network of its own, so none can clash.
const PORT: u16 = 7000;
/// Where a node's namespace hears probes of cuts, which no treatment slows down.
const PROBE_PORT: u16 = 7001;
/// And where those that measure a treatment, which no cut stops.
const METER_PORT: u16 = 7002;
/// The harness's address on the bridge.
const HARNESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);
/// Highest number of a node: the last byte of its address, below the harness's.
pub const NODE_MAX: u32 = 253;

/// A bridge with a network namespace for each node.
#[derive(Debug)]
pub struct KernelLab {
    seats: BTreeMap<NodeId, Seat>,
    /// Absent with less than two nodes: no link to cut.
    firewall: Option<Firewall>,
    prober: Prober,
    meter: Meter,
    state: Mutex<State>,
}

/// What is in force.
#[derive(Debug, Default)]
struct State {
    cut: BTreeSet<Link>,
    treated: BTreeSet<Link>,
    /// Whether unimpaired links also pass through the shaper.
    queues_all: bool,
    /// What each node was last told; absent when setting it failed, so that it is set again.
    rules: BTreeMap<NodeId, Rules>,
    /// Started by the first treatment.
    shaper: Option<Shaper>,
    journal: Option<Arc<Mutex<Journal>>>,
    recorder: Option<Recorder>,
}

#[derive(Debug)]
struct Seat {
    namespace: Arc<Namespace>,
    address: Ipv4Addr,
    gate: Gate,
}

impl KernelLab {
    /// Builds it, and finds the firewall program whose rules have an effect.
    ///
    /// # Errors
    /// When not inside namespaces of our own, a node's number is beyond [`NODE_MAX`], or a device or rule is refused.
    pub fn new(nodes: &[NodeId]) -> anyhow::Result<KernelLab> {
        if !enter::is_inside() {
            bail!(
                "a kernel lab is only built in namespaces of the harness's own, never in the host's network"
            );
        }
        let mut seats = BTreeMap::new();
        for &node in nodes {
            seats.insert(node, Seat::new(node)?);
        }
        build_bridge(&seats)?;
        let (mut probes, mut meters) = (BTreeMap::new(), BTreeMap::new());
        for (&node, seat) in &seats {
            let sockets = seat.namespace.within(|| {
                build_device(seat)?;
                let bind = |port| UdpSocket::bind((seat.address, port)).context("bind a probe socket");
                Ok((bind(PROBE_PORT)?, bind(METER_PORT)?))
            });
            let (probe, meter) = sockets.with_context(|| format!("network of {node}"))?;
            probes.insert(node, probe);
            meters.insert(node, meter);
        }
        let (prober, meter) = (Prober::new(HARNESS, probes)?, Meter::new(meters)?);
        let mut lab = KernelLab { seats, firewall: None, prober, meter, state: Mutex::default() };
        lab.find_firewall()?;
        Ok(lab)
    }

    /// The program that sets the rules.
    #[must_use]
    pub fn firewall(&self) -> &str {
        self.firewall.as_ref().map_or("no firewall", |firewall| firewall.name)
    }

    /// Takes the first program that cuts a link and heals it again, seen by probes.
    fn find_firewall(&mut self) -> anyhow::Result<()> {
        let nodes: Vec<NodeId> = self.seats.keys().copied().collect();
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
            // Whatever it left behind must not make the next one look as if it worked.
            self.state = Mutex::default();
        }
        bail!("no iptables program has an effect: {}", reasons.join("; "))
    }

    fn try_firewall(&self, link: Link) -> anyhow::Result<()> {
        let name = self.firewall();
        let none = BTreeSet::new();
        let others = all_links(&[link.from, link.to]);
        let arrived = self.prober.survey(&others, &none, PATIENCE)?;
        anyhow::ensure!(arrived == others, "{name}: before any rule only {arrived:?} answered");
        let cut = BTreeSet::from([link]);
        self.cut(&cut)?;
        let arrived = self.prober.survey(&others, &cut, PATIENCE)?;
        anyhow::ensure!(!arrived.contains(&link), "{name} accepts a rule that has no effect");
        self.cut(&none)?;
        let arrived = self.prober.survey(&others, &none, PATIENCE)?;
        anyhow::ensure!(arrived == others, "{name} takes a rule away, but {link} stays cut");
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the rules of all nodes for which they change, all at once.
    fn apply(&self, state: &mut State) -> anyhow::Result<()> {
        let Some(firewall) = &self.firewall else { return Ok(()) };
        if let Some(journal) = &state.journal {
            journal.lock().unwrap_or_else(PoisonError::into_inner).in_force(&state.cut, &state.treated);
        }
        let all = all_links(&Vec::from_iter(self.seats.keys().copied()));
        let mut changes: Vec<(NodeId, Rules)> = Vec::new();
        for &node in self.seats.keys() {
            let senders = |links: &BTreeSet<Link>| {
                links.iter().filter(|link| link.to == node).map(|link| self.seat(link.from).address).collect()
            };
            let rules = Rules {
                silenced: senders(&state.cut),
                treated: senders(if state.queues_all { &all } else { &state.treated }),
            };
            if state.rules.get(&node) != Some(&rules) {
                state.rules.remove(&node);
                changes.push((node, rules));
            }
        }
        let results: Vec<_> = std::thread::scope(|scope| {
            let start = |(node, rules): (NodeId, Rules)| {
                scope.spawn(move || {
                    let done = self.seat(node).gate.replace(firewall, &rules);
                    done.map(|()| (node, rules)).with_context(|| format!("rules of {node}"))
                })
            };
            let threads: Vec<_> = changes.into_iter().map(start).collect();
            threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect()
        });
        for result in results {
            let (node, rules) =
                result.map_err(|_| anyhow::anyhow!("a thread that sets rules panicked"))??;
            self.seat(node).gate.prepare(firewall);
            state.rules.insert(node, rules);
        }
        Ok(())
    }

    fn open_shaper(&self, journal: Option<Arc<Mutex<Journal>>>) -> anyhow::Result<Shaper> {
        let port = |(&node, seat): (&NodeId, &Seat)| {
            let port = seat.namespace.within(|| Port::open(node, seat.address));
            port.with_context(|| format!("treat packets to {node}"))
        };
        let ports = self.seats.iter().map(port).collect::<anyhow::Result<Vec<Port>>>()?;
        Shaper::new(ports, journal)
    }

    fn seat(&self, node: NodeId) -> &Seat {
        self.seats.get(&node).unwrap_or_else(|| panic!("{node} is no node of this lab"))
    }
}

impl Seat {
    fn new(node: NodeId) -> anyhow::Result<Seat> {
        let number = u8::try_from(node.0).ok().filter(|&byte| byte > 0 && u32::from(byte) <= NODE_MAX);
        let number = number.with_context(|| format!("{node}: a lab's nodes are n1 to n{NODE_MAX}"))?;
        let namespace = Arc::new(Namespace::new()?);
        let gate = Gate::new(Arc::clone(&namespace))?;
        Ok(Seat { namespace, address: Ipv4Addr::new(10, 77, 0, number), gate })
    }
}

/// The bridge's end of a node's pair of devices.
fn port_of(node: NodeId) -> String {
    format!("ordeal{}", node.0)
}

/// The node with this address, if one has it.
fn node_at(address: Ipv4Addr) -> Option<NodeId> {
    let [a, b, c, number] = address.octets();
    let is_node = [a, b, c] == HARNESS.octets()[..3] && (1..=NODE_MAX).contains(&number.into());
    is_node.then_some(NodeId(number.into()))
}

/// The bridge and, for each node, a pair of devices with one end in its namespace.
fn build_bridge(seats: &BTreeMap<NodeId, Seat>) -> anyhow::Result<()> {
    let mut text = format!(
        "link set lo up\nlink add ordeal type bridge\naddr add {HARNESS}/24 dev ordeal\nlink set ordeal up\n"
    );
    for (node, seat) in seats {
        let (device, place) = (port_of(*node), seat.namespace.path());
        writeln!(text, "link add {device} type veth peer name eth0 netns {}", place.display())?;
        writeln!(text, "link set {device} master ordeal up")?;
    }
    ip_batch(&text).context("build the bridge")
}

/// The node's end of its pair; run inside its namespace.
fn build_device(seat: &Seat) -> anyhow::Result<()> {
    ip_batch(&format!("link set lo up\naddr add {}/24 dev eth0\nlink set eth0 up\n", seat.address))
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
        format!("{}:{PORT}", self.seat(node).address)
    }

    fn members(&self) -> BTreeMap<NodeId, String> {
        self.seats.keys().map(|&node| (node, self.listen(node))).collect()
    }

    fn dial(&self, _node: NodeId) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn namespace(&self, node: NodeId) -> Option<PathBuf> {
        Some(self.seat(node).namespace.path())
    }

    fn listening(&self, _node: NodeId, _address: SocketAddr) {}

    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        check_links(links, |node| self.seats.contains_key(&node))?;
        let mut state = self.state();
        state.cut.clone_from(links);
        self.apply(&mut state)
    }

    fn treat(&self, links: &BTreeSet<Link>, treatment: &Treatment, seed: u64) -> anyhow::Result<()> {
        self.state().queues_all = false;
        self.impair(&same_impairment(links, treatment, seed))
    }

    fn impair(&self, impairments: &Impairments) -> anyhow::Result<()> {
        let links: BTreeSet<Link> = impairments.keys().copied().collect();
        check_links(&links, |node| self.seats.contains_key(&node))?;
        anyhow::ensure!(
            impairments.values().all(|(treatment, _)| treatment.broken.is_none()),
            "the kernel network impairs packets and cannot break connections\nhint: use --net proxy"
        );
        let mut state = self.state();
        if state.shaper.is_none() && !links.is_empty() {
            state.shaper = Some(self.open_shaper(state.journal.clone())?);
        }
        // The shaper changes before the rules, so that no packet overtakes one that is still queued.
        if let Some(shaper) = &state.shaper {
            shaper.treat(impairments.clone())?;
        }
        // Replacing rules is slow and may drop queued packets, so after the first hold every link stays queued.
        state.queues_all |= impairments.values().any(|(treatment, _)| treatment.hold);
        state.treated = links;
        self.apply(&mut state)
    }

    fn prove_hold(&self, links: &BTreeSet<Link>, held: bool) -> anyhow::Result<String> {
        if !held {
            self.meter.ping(links, |arrived| Ok(arrived == links)).context("a released link is silent")?;
            return Ok(format!("probes arrive over {} released links", links.len()));
        }
        self.meter.ping(links, |arrived| {
            anyhow::ensure!(arrived.is_empty(), "probes arrive over held links: {arrived:?}");
            Ok(self.state().shaper.as_ref().context("no link is held")?.holding()?.is_superset(links))
        })?;
        Ok(format!("packets wait in the queue on all {} held links", links.len()))
    }

    fn prove_treated(&self, links: &BTreeSet<Link>, treatment: &Treatment) -> anyhow::Result<String> {
        check_links(links, |node| self.seats.contains_key(&node))?;
        if treatment.is_none() && self.state().shaper.is_none() {
            return Ok("no packet was ever treated".to_owned());
        }
        self.meter.prove(links, treatment)
    }

    fn keep(&self, keep: &Keep) -> anyhow::Result<()> {
        let mut state = self.state();
        let journal = Arc::new(Mutex::new(Journal::create(keep.journal(), keep.origin)?));
        if keep.pcap {
            let ports: Vec<String> = self.seats.keys().map(|&node| port_of(node)).collect();
            state.recorder =
                Some(Recorder::new(&ports, keep.dir.join("packets.pcap"), Arc::clone(&journal))?);
        }
        state.journal = Some(journal);
        Ok(())
    }

    fn passed(&self, link: Link, message: &str) -> u64 {
        let journal = self.state().journal.clone();
        journal
            .map_or(0, |journal| journal.lock().unwrap_or_else(PoisonError::into_inner).passed(link, message))
    }

    fn probe(&self, link: Link, timeout: Duration) -> anyhow::Result<bool> {
        let links = BTreeSet::from([link]);
        check_links(&links, |node| self.seats.contains_key(&node))?;
        Ok(!self.prober.survey(&links, &BTreeSet::new(), timeout)?.is_empty())
    }

    fn survey(&self, silent: &BTreeSet<Link>, patience: Duration) -> anyhow::Result<BTreeSet<Link>> {
        let nodes: Vec<NodeId> = self.seats.keys().copied().collect();
        self.prober.survey(&all_links(&nodes), silent, patience)
    }
}
