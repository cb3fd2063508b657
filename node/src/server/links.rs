//! All outbound connections: one to each member, and one to each peer that connected to us, since it may have
//! a newer configuration and need replies (thesis §4.1).
//!
//! A link that is down drops its messages. Raft retransmits whatever is still relevant.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::event::Event as Readiness;
use mio::{Registry, Token};
use ordeal_client::tls::ClientTls;
use ordeal_client::wire::{ClusterId, GroupId, Kind, NodeId};
use rand::RngExt;
use rand_pcg::Pcg64;
use serde::Serialize;
use tracing::{debug, info, warn};

use super::connection::End;
use super::incoming::Event;
use super::limits::{LINKS_MAX, PEER_OUT_BYTES_MAX, READ_BYTES, REDIAL_MS};
use super::link::{Link, LocalNode, Phase};
use super::quarantine::Voters;
use crate::config::UNRESOLVED;
use crate::raft;
use crate::storage::{InitialState, OperatorError};

/// All links of a node.
#[derive(Debug)]
pub(super) struct Links {
    us: LocalNode,
    pub(super) tls: Option<ClientTls>,
    /// Address overrides from `--dial`.
    dial: BTreeMap<NodeId, SocketAddr>,
    /// Addresses from `--member`, useful if the log's are out of date.
    flags: BTreeMap<NodeId, SocketAddr>,
    /// Advertised addresses of the members and, below, of the peers that connected to us.
    members: BTreeMap<NodeId, String>,
    inbounds: BTreeMap<NodeId, String>,
    /// Slots, which are reused. A slot's index determines its token.
    links: Vec<Link>,
    by_node: BTreeMap<NodeId, usize>,
    first_token: usize,
    rng: Pcg64,
    /// Unreported disconnections and, below, new connections.
    closed: Vec<NodeId>,
    up: Vec<NodeId>,
    /// Peers that know us with a different data directory, and the highest id that each knows.
    rejected_by: BTreeMap<NodeId, NodeId>,
    /// Peers that began with another state.
    mismatched: BTreeMap<NodeId, InitialState>,
    /// Whether any link has been up.
    was_accepted: bool,
    /// A peer that has seen a later state of our data directory.
    pub(super) outdated_by: Option<NodeId>,
}

impl Links {
    /// Creates an empty set that uses [`LINKS_MAX`] tokens from `first_token`.
    pub(super) fn new(
        us: LocalNode,
        dial: BTreeMap<NodeId, SocketAddr>,
        flags: BTreeMap<NodeId, SocketAddr>,
        first_token: usize,
        rng: Pcg64,
    ) -> Self {
        Links {
            us,
            tls: None,
            dial,
            flags,
            members: BTreeMap::new(),
            inbounds: BTreeMap::new(),
            links: Vec::new(),
            by_node: BTreeMap::new(),
            first_token,
            rng,
            closed: Vec::new(),
            up: Vec::new(),
            rejected_by: BTreeMap::new(),
            mismatched: BTreeMap::new(),
            was_accepted: false,
            outdated_by: None,
        }
    }

    /// Updates the members.
    pub(super) fn set_members(
        &mut self,
        members: &BTreeMap<NodeId, String>,
        registry: &Registry,
        now: Instant,
    ) {
        self.members.clone_from(members);
        self.members.remove(&self.us.identity.node);
        self.sync_links(registry, now);
    }

    /// Records that a peer connected to us, and ends the reconnect delay of our link to it.
    pub(super) fn peer_connected(
        &mut self,
        inbound: NodeId,
        address: Option<String>,
        registry: &Registry,
        now: Instant,
    ) {
        let link = self.by_node.get(&inbound).and_then(|&position| self.links.get_mut(position));
        if let Some(Link { phase: Phase::Backoff { until }, .. }) = link {
            *until = now;
        }
        if let Some(address) =
            address.filter(|_| inbound != self.us.identity.node && self.inbounds.len() < LINKS_MAX)
        {
            let advertised = address.parse().ok();
            self.inbounds.insert(inbound, address);
            self.sync_links(registry, now);
            let link = self.by_node.get(&inbound).and_then(|&position| self.links.get_mut(position));
            if let Some(link) = link.filter(|link| matches!(link.phase, Phase::Backoff { .. })) {
                // Prefer the address that the peer has just advertised.
                let position = link.addresses.iter().position(|address| Some(*address) == advertised);
                link.position = position.unwrap_or(link.position);
            }
        }
    }

    /// Sets the cluster id of our handshakes, which a joining node learns from its first peer.
    pub(super) fn set_cluster(&mut self, cluster: ClusterId) {
        self.us.identity.cluster = cluster;
    }

    /// The address at which a peer answers, or the one that it advertises if it is dialled through a proxy.
    pub(super) fn address_of(&self, peer: NodeId) -> Option<SocketAddr> {
        if self.dial.contains_key(&peer) {
            return self.inbounds.get(&peer)?.parse().ok();
        }
        Some(&self.links[*self.by_node.get(&peer)?]).filter(|link| link.is_up()).map(Link::address)
    }

    /// Whether we need a link to this peer, and have none that is up.
    pub(super) fn is_unreachable(&self, peer: NodeId) -> bool {
        let is_needed = self.members.contains_key(&peer) || self.inbounds.contains_key(&peer);
        is_needed && !self.by_node.get(&peer).is_some_and(|&position| self.links[position].is_up())
    }

    /// Records the current address of the host name in a peer's `--dial`, or else in its `--member`.
    pub(super) fn set_resolved(
        &mut self,
        peer: NodeId,
        address: SocketAddr,
        registry: &Registry,
        now: Instant,
    ) {
        let addresses = if self.dial.contains_key(&peer) { &mut self.dial } else { &mut self.flags };
        if addresses.insert(peer, address) != Some(address) {
            info!(%peer, %address, "its host name has a new address");
            self.sync_links(registry, now);
        }
    }

    /// Records that a peer's inbound connection ended.
    pub(super) fn gone(&mut self, inbound: NodeId, registry: &Registry, now: Instant) {
        self.inbounds.remove(&inbound);
        self.sync_links(registry, now);
    }

    /// Opens and closes links to match the members and connected peers.
    fn sync_links(&mut self, registry: &Registry, now: Instant) {
        let mut wanted = self.wanted();
        for (node, position) in self.by_node.clone() {
            let link = &mut self.links[position];
            let current =
                wanted.get(&node).and_then(|wanted| wanted.iter().position(|it| *it == link.address()));
            if let Some(position) = current {
                // If the peer has moved, this link fails and the next attempt uses the new address.
                (link.position, link.addresses) =
                    (position, wanted.remove(&node).expect("looked up just now"));
                continue;
            }
            info!(peer = %node, address = %link.address(), "link closed");
            if let Phase::Connecting { connection, .. }
            | Phase::Greeting { connection, .. }
            | Phase::Up { connection, .. } = std::mem::replace(&mut link.phase, Phase::Vacant)
            {
                connection.close(registry);
            }
            self.by_node.remove(&node);
            self.rejected_by.remove(&node);
            self.mismatched.remove(&node);
        }
        for (to, addresses) in wanted {
            let phase = Phase::Backoff { until: now };
            let link = Link {
                to,
                addresses,
                position: 0,
                phase,
                heartbeats: Vec::new(),
                refused: String::new(),
                is_receiving: false,
                dropped: 0,
                voters: Voters::default(),
            };
            let vacant = self.links.iter().position(|link| matches!(link.phase, Phase::Vacant));
            let position = match vacant {
                Some(position) => {
                    self.links[position] = link;
                    position
                }
                None if self.links.len() < LINKS_MAX => {
                    self.links.push(link);
                    self.links.len() - 1
                }
                None => {
                    warn!(peer = %to, limit = LINKS_MAX, "cannot open a link: too many links");
                    continue;
                }
            };
            self.by_node.insert(to, position);
        }
    }

    /// Each peer's candidate addresses: from the log, from its handshake, then from the flags.
    fn wanted(&self) -> BTreeMap<NodeId, Vec<SocketAddr>> {
        let mut wanted: BTreeMap<NodeId, Vec<SocketAddr>> = BTreeMap::new();
        for (&node, text) in self.members.iter().chain(&self.inbounds) {
            match self.dial.get(&node).copied().map_or_else(|| text.parse(), Ok) {
                Ok(address) => wanted.entry(node).or_default().push(address),
                Err(_) => warn!(peer = %node, address = text, "no address to dial"),
            }
        }
        for (node, addresses) in &mut wanted {
            addresses.extend(self.flags.get(node).filter(|_| !self.dial.contains_key(node)));
            let mut seen = BTreeSet::new();
            addresses.retain(|address| *address != UNRESOLVED && seen.insert(*address));
        }
        wanted.retain(|_, addresses| !addresses.is_empty());
        wanted
    }

    /// Records a readiness event.
    pub(super) fn note(&mut self, event: &Readiness) {
        let position = event.token().0.checked_sub(self.first_token);
        if let Some(link) = position.and_then(|position| self.links.get_mut(position))
            && let Some(connection) = link.connection()
        {
            connection.note(event);
        }
    }

    /// Queues a message, or drops it where the link is down or full.
    pub(super) fn send(&mut self, to: NodeId, group: GroupId, message: raft::Message) {
        if matches!(message.kind(), Kind::Heartbeat | Kind::HeartbeatReply) {
            if let Some(link) = self.link_up(to) {
                link.heartbeats.push((group, message));
            }
            return;
        }
        self.send_best_effort(to, message.kind(), group, &message);
    }

    /// Queues a non-Raft message, or drops it if the link is down or full. The sender retries.
    pub(super) fn send_best_effort(&mut self, to: NodeId, kind: Kind, group: GroupId, body: &impl Serialize) {
        let Some(link) = self.link_up(to) else { return };
        let Phase::Up { connection, .. } = &mut link.phase else { return };
        let sent = connection.send(kind, group, body, PEER_OUT_BYTES_MAX);
        link.count(sent);
    }

    /// The link to a node, if something can be sent over it.
    fn link_up(&mut self, to: NodeId) -> Option<&mut Link> {
        let Some(link) = self.by_node.get(&to).and_then(|&position| self.links.get_mut(position)) else {
            // A removed member, or a peer that has disconnected.
            debug!(%to, "message dropped: no link");
            return None;
        };
        if !link.is_up() {
            link.dropped += 1;
            return None;
        }
        Some(link)
    }

    /// Sends a node-level heartbeat for the quiesced groups, if the link allows.
    pub(super) fn heartbeat(&mut self, to: NodeId) {
        let link = self.by_node.get(&to).and_then(|&position| self.links.get_mut(position));
        if let Some(Link { phase: Phase::Up { connection, .. }, .. }) = link {
            let _full = connection.send(Kind::Beat, GroupId(0), &(), PEER_OUT_BYTES_MAX);
        }
    }

    /// Reads replies and runs handshakes, reconnects, pings and timeouts.
    pub(super) fn turn(
        &mut self,
        registry: &Registry,
        scratch: &mut [u8; READ_BYTES],
        now: Instant,
        events: &mut Vec<Event>,
    ) {
        for position in 0..self.links.len() {
            let link = &mut self.links[position];
            let was_up = link.is_up();
            if let Err(end) = link.turn(&self.us, scratch, now) {
                self.end(position, &end, registry, now);
            } else if std::mem::take(&mut link.is_receiving) {
                events.push(Event::LongMessage(link.to));
            } else if link.is_up() && !was_up {
                self.up.push(link.to);
                self.rejected_by.remove(&link.to);
                self.mismatched.remove(&link.to);
                self.was_accepted = true;
            } else if let Phase::Backoff { until } = link.phase
                && until <= now
                && let Err(end) =
                    link.dial(self.tls.as_ref(), registry, Token(self.first_token + position), now)
            {
                self.end(position, &end, registry, now);
            }
        }
    }

    /// Writes queued output.
    pub(super) fn flush(&mut self, registry: &Registry, now: Instant) {
        for position in 0..self.links.len() {
            let link = &mut self.links[position];
            link.send_heartbeats();
            let flushed = match &mut link.phase {
                Phase::Up { connection, .. } | Phase::Greeting { connection, .. } => connection.flush(),
                Phase::Vacant | Phase::Backoff { .. } | Phase::Connecting { .. } => Ok(()),
            };
            if let Err(end) = flushed {
                self.end(position, &end, registry, now);
            }
        }
    }

    /// The peers that closed their connection since the last call.
    pub(super) fn take_closed(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.closed)
    }

    /// The links to the peers that [`Links::take_connected`] would return.
    pub(super) fn newly_up(&self) -> impl Iterator<Item = &Link> {
        self.up.iter().filter_map(|peer| self.links.get(*self.by_node.get(peer)?))
    }

    /// The peers whose link came up since the last call.
    pub(super) fn take_connected(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.up)
    }

    /// If a majority of peers reject our data directory, returns one of them and the highest id that they
    /// know. One peer is enough if we started empty.
    pub(super) fn rejected_by(&self, started_empty: bool) -> Option<(NodeId, NodeId)> {
        let is_rejected = started_empty || 2 * self.rejected_by.len() > self.by_node.len();
        let newest = self.rejected_by.values().max().filter(|_| is_rejected)?;
        Some((*self.rejected_by.first_key_value()?.0, *newest))
    }

    /// Fails if most peers began with another state. One peer is enough if we started empty and have not
    /// been accepted by any, so that empty nodes do not outvote a restored one.
    pub(super) fn check_initial_state(&self, started_empty: bool) -> Result<(), OperatorError> {
        let Some((&by, &theirs)) = self.mismatched.first_key_value() else { return Ok(()) };
        if (started_empty && !self.was_accepted) || 2 * self.mismatched.len() > self.by_node.len() {
            return Err(OperatorError::InitialState { ours: self.us.initial, by, theirs });
        }
        Ok(())
    }

    /// Whether there is unread input or an unreported event.
    pub(super) fn has_work(&self) -> bool {
        let has_unreported = !self.closed.is_empty() || !self.up.is_empty();
        has_unreported
            || self.links.iter().any(|link| match &link.phase {
                Phase::Up { connection, .. } | Phase::Greeting { connection, .. } => connection.has_work(),
                Phase::Vacant | Phase::Backoff { .. } | Phase::Connecting { .. } => false,
            })
    }

    fn end(&mut self, position: usize, end: &End, registry: &Registry, now: Instant) {
        let delay = Duration::from_millis(self.rng.random_range(REDIAL_MS));
        let link = &mut self.links[position];
        let phase = std::mem::replace(&mut link.phase, Phase::Backoff { until: now + delay });
        let address = link.address();
        if !matches!(phase, Phase::Up { .. }) {
            link.position = (link.position + 1) % link.addresses.len();
        }
        match phase {
            Phase::Up { connection, .. } => {
                warn!(peer = %link.to, %address, reason = %end, "link down");
                if matches!(end, End::Closed | End::Io(_)) {
                    self.closed.push(link.to);
                }
                connection.close(registry);
            }
            Phase::Connecting { connection, .. } => {
                debug!(peer = %link.to, %address, reason = %end, "dial failed");
                connection.close(registry);
            }
            Phase::Greeting { connection, .. } => {
                match end {
                    End::Disowned { newest } => drop(self.rejected_by.insert(link.to, *newest)),
                    End::InitialState { theirs } => drop(self.mismatched.insert(link.to, *theirs)),
                    End::Outdated => self.outdated_by = Some(link.to),
                    _ => {}
                }
                // TLS errors are not the operating system's, and are worth a warning.
                let is_network_error = matches!(end, End::Io(error) if error.raw_os_error().is_some());
                if is_network_error || matches!(end, End::Closed | End::Silent) {
                    debug!(peer = %link.to, %address, reason = %end, "dial failed");
                } else if std::mem::replace(&mut link.refused, end.to_string()) != end.to_string() {
                    // Log once, not at every attempt.
                    warn!(peer = %link.to, %address, reason = %end, "dial refused");
                }
                connection.close(registry);
            }
            Phase::Vacant | Phase::Backoff { .. } => {
                debug!(peer = %link.to, %address, reason = %end, "dial failed");
            }
        }
    }
}
