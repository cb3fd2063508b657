//! The routing table: nodes, addresses, shard owners, leaders and recent failures. Sans-I/O.
//!
//! A node's address is its configured override, else the endpoint that identified itself as that node, else
//! its advertised address. Once an endpoint turns out to be a forwarded port, advertised addresses are
//! avoided while unidentified endpoints remain. A node that has moved is dialled at its new address.
//!
//! A failed address gets a cooldown if there are alternatives, so a paused node costs only one attempt. A
//! leader hint ends the cooldown.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::config::{ClientConfig, Prefer};
use crate::wire::{GroupId, NodeId, Owner, ShardId, Welcome, shard_of};

/// Limit on remembered members, so that a faulty node cannot exhaust memory.
const MEMBERS_MAX: usize = 1_024;

/// An address and the node expected there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) address: String,
    pub(crate) node: Option<NodeId>,
}

#[derive(Debug)]
struct Endpoint {
    address: String,
    /// The node that last answered here.
    node: Option<NodeId>,
    /// Whether the last attempt here failed.
    is_silent: bool,
}

#[derive(Debug)]
pub(crate) struct Router {
    endpoints: Vec<Endpoint>,
    dial: BTreeMap<NodeId, String>,
    prefer: Option<Prefer>,
    /// Advertised addresses.
    members: BTreeMap<NodeId, String>,
    /// Each shard's owner in the latest known epoch. Empty before the first handshake.
    owners: Vec<Owner>,
    /// Each group's members.
    groups: BTreeMap<GroupId, Vec<NodeId>>,
    leaders: BTreeMap<GroupId, NodeId>,
    /// The node that last replied `NotLeader` for each group.
    passed: BTreeMap<GroupId, NodeId>,
    /// End of each failed address's cooldown.
    resting: BTreeMap<String, Instant>,
    rest: Duration,
    /// Whether some endpoint differs from its node's advertised address.
    forwarded: bool,
    /// Round-robin position in [`Router::places`].
    cursor: usize,
}

impl Router {
    pub(crate) fn new(config: ClientConfig) -> Router {
        let endpoints =
            config.endpoints.into_iter().map(|address| Endpoint { address, node: None, is_silent: false });
        let endpoints: Vec<Endpoint> = endpoints.collect();
        let count = u64::try_from(endpoints.len()).expect("a list's length fits 64 bits");
        let cursor = usize::try_from(config.seed % count).expect("less than a list's length");
        Router {
            endpoints,
            dial: config.dial,
            prefer: config.prefer,
            members: BTreeMap::new(),
            owners: Vec::new(),
            groups: BTreeMap::new(),
            leaders: BTreeMap::new(),
            passed: BTreeMap::new(),
            resting: BTreeMap::new(),
            rest: config.attempt_timeout,
            forwarded: false,
            cursor,
        }
    }

    /// Addresses of all endpoints.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &String> {
        self.endpoints.iter().map(|endpoint| &endpoint.address)
    }

    /// A key's shard, once the shard count is known.
    pub(crate) fn shard(&self, key: &[u8]) -> Option<ShardId> {
        let shards = u32::try_from(self.owners.len()).ok().filter(|&shards| shards > 0)?;
        Some(shard_of(key, shards))
    }

    /// The group that owns a shard, as far as is known.
    pub(crate) fn group(&self, shard: ShardId) -> Option<GroupId> {
        self.owners.get(usize::try_from(shard.0).ok()?).map(|owner| owner.group)
    }

    /// A shard's latest known epoch, or 0.
    pub(crate) fn epoch(&self, shard: ShardId) -> u64 {
        let known = usize::try_from(shard.0).ok().and_then(|shard| self.owners.get(shard));
        known.map_or(0, |owner| owner.epoch)
    }

    /// All groups, the controller's among them.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.groups.keys().copied().collect()
    }

    /// Records a shard's new owner. Returns whether its epoch is newer.
    pub(crate) fn moved(&mut self, shard: ShardId, to: Owner) -> bool {
        let known = usize::try_from(shard.0).ok().and_then(|shard| self.owners.get_mut(shard));
        let Some(known) = known.filter(|known| known.epoch < to.epoch) else { return false };
        *known = to;
        true
    }

    /// The number of shards, once known.
    pub(crate) fn shards(&self) -> Option<usize> {
        (!self.owners.is_empty()).then_some(self.owners.len())
    }

    /// The place that is preferred, when it is known and has not failed lately.
    pub(crate) fn preferred(&self, now: Instant) -> Option<Place> {
        let place = match self.prefer? {
            Prefer::Node(node) => self.place_of(node),
            Prefer::Endpoint(index) => self.endpoints.get(index).map(Endpoint::place),
        }?;
        (!self.is_resting(&place.address, now)).then_some(place)
    }

    /// Whether a node other than `node` is preferred and is known or may still be found. The handshake with
    /// `node` may just have revealed it.
    pub(crate) fn would_rather_than(&self, node: NodeId, now: Instant) -> bool {
        let known = self.preferred(now).and_then(|place| place.node);
        known.map_or_else(|| self.is_preferred_hidden(now), |preferred| preferred != node)
    }

    /// Whether the preferred node is still to be found: it may be at an endpoint that has not introduced
    /// itself.
    pub(crate) fn is_preferred_hidden(&self, now: Instant) -> bool {
        let Some(Prefer::Node(node)) = self.prefer else { return false };
        let unknown =
            |endpoint: &Endpoint| endpoint.node.is_none() && !self.is_resting(&endpoint.address, now);
        self.place_of(node).is_none() && self.endpoints.iter().any(unknown)
    }

    /// The presumed leader.
    pub(crate) fn leading(&self, group: GroupId) -> Option<NodeId> {
        self.leaders.get(&group).copied()
    }

    /// The presumed leader's address, unless it is in cooldown.
    pub(crate) fn leader(&self, group: GroupId, now: Instant) -> Option<Place> {
        let place = self.place_of(*self.leaders.get(&group)?)?;
        (!self.is_resting(&place.address, now)).then_some(place)
    }

    /// Whether a group has members on some nodes only.
    pub(crate) fn is_on_some(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|members| members.len() < self.members.len())
    }

    /// Whether the preferred node is known to be a member of this group, and has not failed lately.
    pub(crate) fn prefers_member_of(&self, group: GroupId, now: Instant) -> bool {
        let preferred = self.preferred(now).and_then(|place| place.node);
        preferred.is_some_and(|node| self.groups.get(&group).is_some_and(|members| members.contains(&node)))
    }

    /// For a group that is not on every node, the member after the one that last replied `NotLeader`, which
    /// may be partitioned.
    pub(crate) fn member(&self, group: GroupId, now: Instant) -> Option<Place> {
        let members = self.groups.get(&group).filter(|_| self.is_on_some(group))?;
        let passed = self.passed.get(&group);
        let next = members.iter().position(|node| Some(node) == passed).map_or(0, |at| at + 1);
        let (before, behind) = members.split_at(next);
        let mut places = behind.iter().chain(before).filter_map(|&node| self.place_of(node));
        places.find(|place| !self.is_resting(&place.address, now))
    }

    /// The next address in round-robin order that is not in cooldown, or else the one whose cooldown ends
    /// first.
    pub(crate) fn next_in_turn(&mut self, now: Instant) -> Place {
        let places = self.places();
        let count = places.len();
        let start = self.cursor;
        let awake = (0..count)
            .map(|step| (start + step) % count)
            .find(|&at| !self.is_resting(&places[at].address, now));
        let at = awake.unwrap_or_else(|| {
            (0..count).min_by_key(|&at| self.resting.get(&places[at].address)).expect("at least one endpoint")
        });
        self.cursor = (at + 1) % count;
        places[at].clone()
    }

    /// Updates the table from a handshake.
    pub(crate) fn welcomed(&mut self, address: &str, welcome: &Welcome) {
        self.resting.remove(address);
        for (node, address) in &welcome.members {
            self.has_moved(*node, address);
        }
        self.members = welcome.members.iter().take(MEMBERS_MAX).cloned().collect();
        if self.owners.is_empty() {
            self.owners.clone_from(&welcome.owners);
        }
        for (known, told) in self.owners.iter_mut().zip(&welcome.owners) {
            *known = known.max_epoch(*told);
        }
        self.groups = welcome.groups.iter().take(MEMBERS_MAX).cloned().collect();
        let advertised = self.members.get(&welcome.node);
        if advertised.is_some_and(|advertised| advertised != address)
            && !self.dial.contains_key(&welcome.node)
        {
            self.forwarded = true;
        }
        for endpoint in &mut self.endpoints {
            if endpoint.address == address {
                (endpoint.node, endpoint.is_silent) = (Some(welcome.node), false);
            } else if endpoint.node == Some(welcome.node) {
                endpoint.node = None;
            }
        }
        self.recognise_endpoints();
    }

    /// Starts an address's cooldown and forgets its node's leaderships.
    pub(crate) fn failed(&mut self, place: &Place, now: Instant) {
        self.resting.retain(|_, until| *until > now);
        self.resting.insert(place.address.clone(), now + self.rest);
        self.leaders.retain(|_, leader| Some(*leader) != place.node);
        for endpoint in self.endpoints.iter_mut().filter(|endpoint| endpoint.address == place.address) {
            endpoint.is_silent = true;
        }
    }

    /// Forgets an endpoint's identity after a different node answered there.
    pub(crate) fn mistaken(&mut self, address: &str) {
        for endpoint in self.endpoints.iter_mut().filter(|endpoint| endpoint.address == address) {
            endpoint.node = None;
        }
    }

    /// Records a group's leader.
    pub(crate) fn leads(&mut self, group: GroupId, node: NodeId) {
        self.leaders.insert(group, node);
    }

    /// Records a `NotLeader` reply. Returns whether it named another node.
    pub(crate) fn hinted(&mut self, from: NodeId, group: GroupId, hint: Option<&(NodeId, String)>) -> bool {
        if self.leaders.get(&group) == Some(&from) {
            self.leaders.remove(&group);
        }
        self.passed.insert(group, from);
        let Some((leader, address)) = hint.filter(|(leader, _)| *leader != from) else { return false };
        self.has_moved(*leader, address);
        if self.members.len() < MEMBERS_MAX || self.members.contains_key(leader) {
            self.members.insert(*leader, address.clone());
        }
        self.leaders.insert(group, *leader);
        // If the address is unknown, it is among the unidentified endpoints, so still retry at once.
        if let Some(place) = self.place_of(*leader) {
            self.resting.remove(&place.address);
        }
        true
    }

    /// Forgets a group's leader.
    pub(crate) fn forget_leader(&mut self, group: GroupId) {
        self.leaders.remove(&group);
    }

    /// Where to dial this node, as far as is known.
    pub(crate) fn place_of(&self, node: NodeId) -> Option<Place> {
        let endpoint = || self.endpoints.iter().find(|endpoint| endpoint.node == Some(node));
        let address = if let Some(address) = self.dial.get(&node) {
            address
        } else if let Some(endpoint) = endpoint() {
            &endpoint.address
        } else if self.forwarded && self.endpoints.iter().any(Endpoint::may_introduce_itself) {
            return None;
        } else {
            self.members.get(&node)?
        };
        Some(Place { address: address.clone(), node: Some(node) })
    }

    /// All endpoints in order, then the remaining members.
    fn places(&self) -> Vec<Place> {
        let mut places: Vec<Place> = self.endpoints.iter().map(Endpoint::place).collect();
        for place in self.members.keys().filter_map(|&node| self.place_of(node)) {
            if places.iter().all(|known| known.address != place.address && known.node != place.node) {
                places.push(place);
            }
        }
        places
    }

    /// Identifies endpoints that equal a member's advertised address.
    fn recognise_endpoints(&mut self) {
        for (&node, advertised) in &self.members {
            if self.endpoints.iter().any(|endpoint| endpoint.node == Some(node)) {
                continue;
            }
            let unknown =
                |endpoint: &&mut Endpoint| endpoint.node.is_none() && endpoint.address == *advertised;
            if let Some(endpoint) = self.endpoints.iter_mut().find(unknown) {
                endpoint.node = Some(node);
            }
        }
    }

    /// If the node's address changed, dissociates it from its old endpoint.
    fn has_moved(&mut self, node: NodeId, to: &str) {
        let Some(before) = self.members.get(&node).filter(|before| *before != to) else { return };
        for endpoint in self.endpoints.iter_mut().filter(|endpoint| endpoint.address == *before) {
            endpoint.node = endpoint.node.filter(|&there| there != node);
        }
    }

    fn is_resting(&self, address: &str, now: Instant) -> bool {
        self.resting.get(address).is_some_and(|&until| until > now)
    }
}

impl Endpoint {
    /// An unidentified endpoint accepts any node.
    fn place(&self) -> Place {
        Place { address: self.address.clone(), node: self.node }
    }

    fn may_introduce_itself(&self) -> bool {
        self.node.is_none() && !self.is_silent
    }
}
