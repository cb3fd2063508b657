//! The proxy backend: nodes on loopback, with a TCP listener for each directed link. It needs no privileges.
//!
//! A cut link leaves bytes unread and connections open. Cutting n1→n2 stops both directions of the
//! connections that n1 opened, and none that n2 opened. One thread moves all bytes, so none passes after
//! [`Lab::cut`] returns.
//!
//! [`ProxyLab::framed`] also decodes the store's frames, counts them, and drops, delays or reorders them one
//! by one.

mod delay;
mod frames;
mod pair;
mod pipe;
mod profile;
mod pump;
mod route;
mod switch;
mod traffic;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, bind, connect, getsockname, socket};
use ordeal_base::rng::{Stream, derive};
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::audience::Audience;
use ordeal_client::wire::NodeId;

use self::frames::FrameFaults;
pub use self::profile::{CutMode, FaultProfile};
use self::route::Route;
use self::switch::{Handle, Switch};
pub use self::traffic::{Count, Direction, Frames, Tally, Traffic};
use super::impairment::Impairment;
use super::impairment::stats::ProbeStats;
use crate::{Impairments, Lab, LabKind, Link, SILENCE, all_links, check_links, same_impairment};

/// The timeout for a command. The proxy thread never blocks, so it expires only if the thread has exited.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between probes of a link that should be open.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// A proxy for every directed link and for the clients of every node.
#[derive(Debug)]
pub struct ProxyLab {
    nodes: Vec<NodeId>,
    routes: BTreeMap<Route, SocketAddr>,
    handle: Arc<Handle>,
    nonce: AtomicU64,
    /// Whether any link has ever been impaired.
    was_impaired: AtomicBool,
    thread: Option<JoinHandle<()>>,
    /// The nodes' real addresses.
    direct: Mutex<BTreeMap<NodeId, SocketAddr>>,
    /// A bound port without a listener.
    nowhere: (OwnedFd, SocketAddr),
}

impl ProxyLab {
    /// Opens a listener for every link and every node and starts the thread that serves them. They answer only this
    /// process's user.
    ///
    /// # Errors
    /// If a socket or the thread cannot be created.
    pub fn new(nodes: &[NodeId]) -> anyhow::Result<ProxyLab> {
        ProxyLab::for_clients(nodes, Audience::Owner)
    }

    /// Like [`ProxyLab::new`], with this audience for the clients' listeners.
    ///
    /// # Errors
    /// As [`ProxyLab::new`].
    pub fn for_clients(nodes: &[NodeId], clients: Audience) -> anyhow::Result<ProxyLab> {
        ProxyLab::open(nodes, None, clients)
    }

    /// Like [`ProxyLab::new`], for nodes that speak the store's wire protocol. Frames are counted, and can be
    /// dropped, delayed or reordered as the seed determines. Cut links discard frames.
    ///
    /// # Errors
    /// As [`ProxyLab::new`].
    pub fn framed(nodes: &[NodeId], seed: u64) -> anyhow::Result<ProxyLab> {
        ProxyLab::open(nodes, Some(FrameFaults::new(seed)), Audience::Owner)
    }

    fn open(nodes: &[NodeId], net: Option<FrameFaults>, clients: Audience) -> anyhow::Result<ProxyLab> {
        let links = all_links(nodes).into_iter().map(Route::Link);
        let routes = links.chain(nodes.iter().map(|&node| Route::Client(node)));
        let switch = Switch::new(routes, net, clients).context("open the proxy's listeners")?;
        let (routes, handle) = (switch.addresses(), Arc::clone(&switch.handle));
        let thread = std::thread::Builder::new().name("proxy".to_owned()).spawn(move || switch.run());
        Ok(ProxyLab {
            nodes: nodes.to_vec(),
            routes,
            handle,
            nonce: AtomicU64::new(1),
            was_impaired: AtomicBool::new(false),
            thread: Some(thread.context("start the proxy's thread")?),
            direct: Mutex::default(),
            nowhere: nowhere()?,
        })
    }

    /// Returns a node's real address, which bypasses the proxy, or `None` while the node is down.
    #[must_use]
    pub fn direct(&self, node: NodeId) -> Option<SocketAddr> {
        self.direct.locked().get(&node).copied()
    }

    /// Returns an address that refuses all connections for as long as this proxy exists.
    #[must_use]
    pub fn nowhere(&self) -> SocketAddr {
        self.nowhere.1
    }

    /// Sets the fault profile for frames.
    ///
    /// # Errors
    /// If the proxy thread has exited.
    pub fn set_profile(&self, profile: FaultProfile) -> anyhow::Result<()> {
        self.query(move |switch| {
            if let Some(net) = &mut switch.net {
                net.profile = profile;
            }
        })
    }

    /// Sets the behaviour of links that are cut from now on.
    ///
    /// # Errors
    /// If the proxy thread has exited.
    pub fn set_cut_mode(&self, cut_mode: CutMode) -> anyhow::Result<()> {
        self.handle.send_command(move |switch| {
            if let Some(net) = &mut switch.net {
                net.cut_mode = cut_mode;
            }
        })
    }

    /// Drops the replies of exactly these nodes to their clients.
    ///
    /// # Errors
    /// If the proxy thread has exited.
    pub fn set_mute(&self, nodes: &BTreeSet<NodeId>) -> anyhow::Result<()> {
        let nodes = nodes.clone();
        self.query(move |switch| {
            if let Some(net) = &mut switch.net {
                net.mute = nodes;
            }
        })
    }

    /// Returns the traffic counters, which are empty for an unframed proxy.
    ///
    /// # Errors
    /// If the proxy thread has exited.
    pub fn traffic(&self) -> anyhow::Result<Traffic> {
        self.query(|switch| switch.net.as_ref().map(|net| net.traffic.clone()).unwrap_or_default())
    }

    fn address(&self, route: Route) -> SocketAddr {
        *self.routes.get(&route).unwrap_or_else(|| panic!("{route:?} is not a route of this proxy"))
    }

    fn has_node(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
    }

    /// Sends one probe to the link's listener. The proxy echoes it unless the link is cut.
    fn probe_once(&self, link: Link, timeout: Duration) -> anyhow::Result<bool> {
        let Some(mut stream) = self.dial_as_probe(link, None)? else { return Ok(false) };
        let probe = self.nonce.fetch_add(1, Ordering::Relaxed).to_le_bytes();
        let mut answer = [0; 8];
        // Any error on the connection just means that no echo arrived.
        let sent = stream.set_read_timeout(Some(timeout)).and_then(|()| stream.write_all(&probe));
        Ok(sent.and_then(|()| stream.read_exact(&mut answer)).is_ok() && answer == probe)
    }

    /// Opens a probe connection. Its source port is registered with the proxy first, so no marker is needed
    /// in the stream and the nodes may speak any protocol.
    fn dial_as_probe(&self, link: Link, forward_to: Option<SocketAddr>) -> anyhow::Result<Option<TcpStream>> {
        let to = self.address(Route::Link(link));
        let fd = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)
            .context("open a probe socket")?;
        let raw = std::os::fd::AsRawFd::as_raw_fd(&fd);
        bind(raw, &SockaddrIn::from(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)))
            .context("bind a probe socket")?;
        let port = getsockname::<SockaddrIn>(raw).context("port of a probe socket")?.port();
        self.handle.expect_probe(port, forward_to);
        let SocketAddr::V4(to) = to else { bail!("the proxy listens on IPv4 only") };
        if connect(raw, &SockaddrIn::from(to)).is_err() {
            self.handle.forget_probe(port);
            return Ok(None);
        }
        Ok(Some(TcpStream::from(fd)))
    }

    /// Runs `request` on the proxy thread, and waits for its result.
    fn query<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut Switch) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let (answer, reply) = mpsc::channel();
        // The caller may have timed out.
        self.handle.send_command(move |switch| drop(answer.send(request(switch))))?;
        reply.recv_timeout(REPLY_TIMEOUT).context("the proxy's thread has ended")
    }
}

impl Lab for ProxyLab {
    fn kind(&self) -> LabKind {
        LabKind::Proxy
    }

    fn listen(&self, _node: NodeId) -> String {
        "127.0.0.1:0".to_owned()
    }

    fn members(&self) -> BTreeMap<NodeId, String> {
        self.nodes.iter().map(|&node| (node, self.address(Route::Client(node)).to_string())).collect()
    }

    fn dial(&self, node: NodeId) -> BTreeMap<NodeId, String> {
        let others = self.nodes.iter().filter(|&&other| other != node);
        let route = |to| Route::Link(Link { from: node, to });
        others.map(|&to| (to, self.address(route(to)).to_string())).collect()
    }

    fn namespace(&self, _node: NodeId) -> Option<PathBuf> {
        None
    }

    fn listening(&self, node: NodeId, address: SocketAddr) {
        self.direct.locked().insert(node, address);
        // If the proxy thread has exited, the next cut or probe reports it.
        let _ = self.handle.send_command(move |switch| _ = switch.targets.insert(node, address));
    }

    fn ended(&self, node: NodeId) {
        self.direct.locked().remove(&node);
        let _ = self.handle.send_command(move |switch| _ = switch.targets.remove(&node));
    }

    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        check_links(links, |node| self.has_node(node))?;
        let links = links.clone();
        self.query(move |switch| switch.set_cut(links))
    }

    fn impair_alike(&self, links: &BTreeSet<Link>, impairment: &Impairment, seed: u64) -> anyhow::Result<()> {
        self.impair(&same_impairment(links, impairment, seed))
    }

    fn impair(&self, impairments: &Impairments) -> anyhow::Result<()> {
        let links: BTreeSet<Link> = impairments.keys().copied().collect();
        check_links(&links, |node| self.has_node(node))?;
        anyhow::ensure!(
            impairments.values().all(|(impairment, _)| impairment.shares() == [0; 4]),
            "the proxy network carries TCP streams and cannot impair single packets\n\
             hint: it supports delay, jitter, rate, hold, reset and half-open; the others need --net kernel"
        );
        self.was_impaired.fetch_or(!links.is_empty(), Ordering::Relaxed);
        let seeded = impairments.iter().map(|(&link, &(impairment, seed))| {
            (link, (impairment, derive(seed, Stream::Link(link.from.0, link.to.0))))
        });
        let seeded = seeded.collect();
        self.query(move |switch| switch.impair(seeded))
    }

    fn prove_impairment(&self, links: &BTreeSet<Link>, impairment: &Impairment) -> anyhow::Result<String> {
        if !self.was_impaired.load(Ordering::Relaxed) {
            return Ok("no stream has been impaired".to_owned());
        }
        let link_stats = links.iter().map(|&link| self.measure(link, impairment));
        let sum = link_stats.sum::<anyhow::Result<ProbeStats>>()?;
        Ok(sum.proof(impairment))
    }

    fn probe(&self, link: Link, timeout: Duration) -> anyhow::Result<bool> {
        check_links(&BTreeSet::from([link]), |node| self.has_node(node))?;
        self.probe_once(link, timeout)
    }

    fn survey(&self, silent: &BTreeSet<Link>, timeout: Duration) -> anyhow::Result<BTreeSet<Link>> {
        let links = all_links(&self.nodes);
        let start = Instant::now();
        let answers = |link: Link| {
            if silent.contains(&link) {
                return self.probe_once(link, SILENCE.min(timeout));
            }
            loop {
                let left = timeout.saturating_sub(start.elapsed()).max(Duration::from_millis(1));
                if self.probe_once(link, left)? {
                    return Ok(true);
                }
                if start.elapsed() >= timeout {
                    return Ok(false);
                }
                std::thread::sleep(PROBE_INTERVAL);
            }
        };
        let probe =
            |link| anyhow::Ok(answers(link).with_context(|| format!("probe {link}"))?.then_some(link));
        Ok(concurrently(links, probe)?.into_iter().flatten().collect())
    }
}

/// Reserves a port without listening on it, so that connections to it are refused.
fn nowhere() -> anyhow::Result<(OwnedFd, SocketAddr)> {
    let fd = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)
        .context("open a socket to reserve a port")?;
    let raw = std::os::fd::AsRawFd::as_raw_fd(&fd);
    bind(raw, &SockaddrIn::from(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0))).context("reserve a port")?;
    let port = getsockname::<SockaddrIn>(raw).context("read the reserved port")?.port();
    Ok((fd, SocketAddr::from((Ipv4Addr::LOCALHOST, port))))
}

impl Drop for ProxyLab {
    fn drop(&mut self) {
        if self.handle.send_command(|switch| switch.is_stopped = true).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests;
