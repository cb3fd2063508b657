//! The core's view of connections. The driver maps their ids to sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::ops::OpId;
use crate::router::Destination;
use crate::wire::{FrameWriter, GroupId, Kind, NodeId, RequestBody, Vitals};

/// A connection. Numbers are not used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LinkId(pub(crate) u64);

/// A connection, dialled or open.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) destination: Destination,
    /// Its index among the connections to its node.
    pub(super) link_index: usize,
    /// The node, known after the handshake.
    pub(super) node: Option<NodeId>,
    /// When it was dialled, or last heard of.
    pub(super) last_received: Instant,
    /// Whether a reply is partly received.
    pub(super) is_receiving: bool,
    /// The node's latest vitals, and when they came.
    pub(super) vitals: Option<(Vitals, Instant)>,
    /// Operations waiting for the handshake.
    pub(super) waiting: Vec<OpId>,
    /// Requests that were sent and neither answered nor given up.
    pub(super) unanswered: usize,
    /// Queued output, bounded by the number of operations.
    writer: FrameWriter,
    /// Operations with a higher serial number were not given to the socket yet.
    pub(super) handed_out: u64,
    /// It takes no more requests, and ends when the last is answered.
    pub(super) retired: bool,
}

/// All connections.
#[derive(Debug, Default)]
pub(super) struct Links {
    all: BTreeMap<LinkId, Link>,
    /// Those that take requests.
    open: BTreeMap<(NodeId, usize), LinkId>,
    /// Those with something to send.
    pub(super) dirty: BTreeSet<LinkId>,
    count: u64,
}

impl Links {
    pub(super) fn dial(&mut self, destination: Destination, link_index: usize, now: Instant) -> LinkId {
        self.count += 1;
        let id = LinkId(self.count);
        let link = Link {
            destination,
            link_index,
            node: None,
            last_received: now,
            is_receiving: false,
            vitals: None,
            waiting: Vec::new(),
            unanswered: 0,
            writer: FrameWriter::new(),
            handed_out: 0,
            retired: false,
        };
        self.all.insert(id, link);
        id
    }

    pub(super) fn get(&mut self, id: LinkId) -> Option<&mut Link> {
        self.all.get_mut(&id)
    }

    pub(super) fn remove(&mut self, id: LinkId) -> Option<Link> {
        let link = self.all.remove(&id)?;
        self.dirty.remove(&id);
        self.close(id, &link);
        Some(link)
    }

    /// Marks a link as open to `node`, and returns the link that it replaces.
    pub(super) fn open(&mut self, id: LinkId, node: NodeId) -> Option<LinkId> {
        let link = self.all.get_mut(&id).expect("only a dialled link is opened");
        link.node = Some(node);
        self.open.insert((node, link.link_index), id)
    }

    /// Stops using a link for new requests. Returns whether it is idle.
    pub(super) fn retire(&mut self, id: LinkId) -> bool {
        let Some(link) = self.all.get_mut(&id) else { return false };
        link.retired = true;
        let (idle, node, link_index) = (link.unanswered == 0, link.node, link.link_index);
        if let Some(node) = node.filter(|&node| self.open.get(&(node, link_index)) == Some(&id)) {
            self.open.remove(&(node, link_index));
        }
        idle
    }

    /// The link to this node that takes requests.
    pub(super) fn to(&self, node: NodeId, link_index: usize) -> Option<LinkId> {
        self.open.get(&(node, link_index)).copied()
    }

    /// Any node to which a link is open.
    pub(super) fn any_open(&self, link_index: usize) -> Option<NodeId> {
        self.open.keys().find(|(_, index)| *index == link_index).map(|&(node, _)| node)
    }

    /// A link that is connecting to `address`, or to any address for `None`.
    pub(super) fn dialled(&self, address: Option<&str>, link_index: usize) -> Option<LinkId> {
        let matches = |link: &Link| {
            let is_at_address = address.is_none_or(|address| link.destination.address == address);
            link.node.is_none() && link.link_index == link_index && is_at_address
        };
        self.all.iter().find(|(_, link)| matches(link)).map(|(&id, _)| id)
    }

    /// Links that were dialled longer ago than `limit`, and are still not open.
    pub(super) fn dialled_too_long(&self, now: Instant, limit: Duration) -> Vec<LinkId> {
        let late =
            self.all.iter().filter(|(_, link)| link.node.is_none() && link.last_received + limit <= now);
        late.map(|(&id, _)| id).collect()
    }

    /// Puts a request into the link's frame.
    pub(super) fn push(&mut self, id: LinkId, group: GroupId, request: OpId, epoch: u64, body: &RequestBody) {
        let link = self.all.get_mut(&id).expect("requests go to links that are open");
        link.unanswered += 1;
        // Encodes like a `Request`, without owning the body.
        let queued = link.writer.push(Kind::Request, group, &(request.0, epoch, body), usize::MAX);
        assert!(queued, "only the number of operations is limited");
        self.dirty.insert(id);
    }

    /// The link's output, which from now on counts as possibly received.
    pub(super) fn writer(&mut self, id: LinkId, serial: u64) -> Option<&mut FrameWriter> {
        self.dirty.remove(&id);
        let link = self.all.get_mut(&id)?;
        link.handed_out = serial;
        Some(&mut link.writer)
    }

    fn close(&mut self, id: LinkId, link: &Link) {
        if let Some(node) = link.node.filter(|&node| self.open.get(&(node, link.link_index)) == Some(&id)) {
            self.open.remove(&(node, link.link_index));
        }
    }
}
