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
pub(crate) struct Destination {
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
    last_not_leader: BTreeMap<GroupId, NodeId>,
    /// End of each failed address's cooldown.
    cooldowns: BTreeMap<String, Instant>,
    cooldown: Duration,
    /// Whether some endpoint differs from its node's advertised address.
    forwarded: bool,
    /// Round-robin position in [`Router::destinations`].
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
            last_not_leader: BTreeMap::new(),
            cooldowns: BTreeMap::new(),
            cooldown: config.attempt_timeout,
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

    /// The preferred destination, when it is known and has not failed lately.
    pub(crate) fn preferred(&self, now: Instant) -> Option<Destination> {
        let destination = match self.prefer? {
            Prefer::Node(node) => self.destination_of(node),
            Prefer::Endpoint(index) => self.endpoints.get(index).map(Endpoint::destination),
        }?;
        (!self.is_in_cooldown(&destination.address, now)).then_some(destination)
    }

    /// Whether a node other than `node` is preferred and is known or may still be found. The handshake with
    /// `node` may just have revealed it.
    pub(crate) fn prefers_other_than(&self, node: NodeId, now: Instant) -> bool {
        let known = self.preferred(now).and_then(|destination| destination.node);
        known.map_or_else(|| self.is_preferred_undiscovered(now), |preferred| preferred != node)
    }

    /// Whether the preferred node is still to be found: it may be at an endpoint that has not introduced
    /// itself.
    pub(crate) fn is_preferred_undiscovered(&self, now: Instant) -> bool {
        let Some(Prefer::Node(node)) = self.prefer else { return false };
        let unknown =
            |endpoint: &Endpoint| endpoint.node.is_none() && !self.is_in_cooldown(&endpoint.address, now);
        self.destination_of(node).is_none() && self.endpoints.iter().any(unknown)
    }

    /// The presumed leader.
    pub(crate) fn leading(&self, group: GroupId) -> Option<NodeId> {
        self.leaders.get(&group).copied()
    }

    /// The presumed leader's address, unless it is in cooldown.
    pub(crate) fn leader(&self, group: GroupId, now: Instant) -> Option<Destination> {
        let destination = self.destination_of(*self.leaders.get(&group)?)?;
        (!self.is_in_cooldown(&destination.address, now)).then_some(destination)
    }

    /// Whether a group has members on some nodes only.
    pub(crate) fn is_on_subset(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|members| members.len() < self.members.len())
    }

    /// Whether the preferred node is known to be a member of this group, and has not failed lately.
    pub(crate) fn prefers_member_of(&self, group: GroupId, now: Instant) -> bool {
        let preferred = self.preferred(now).and_then(|destination| destination.node);
        preferred.is_some_and(|node| self.groups.get(&group).is_some_and(|members| members.contains(&node)))
    }

    /// For a group that is not on every node, the member after the one that last replied `NotLeader`, which
    /// may be partitioned. After the last member there is none, so that other nodes get a turn: the group may have
    /// new members.
    pub(crate) fn member(&self, group: GroupId, now: Instant) -> Option<Destination> {
        let members = self.groups.get(&group).filter(|_| self.is_on_subset(group))?;
        let last_not_leader = self.last_not_leader.get(&group);
        let next = members.iter().position(|node| Some(node) == last_not_leader).map_or(0, |at| at + 1);
        let mut destinations = members[next..].iter().filter_map(|&node| self.destination_of(node));
        destinations.find(|destination| !self.is_in_cooldown(&destination.address, now))
    }

    /// The next address in round-robin order that is not in cooldown, or else the one whose cooldown ends
    /// first.
    pub(crate) fn next_round_robin(&mut self, now: Instant) -> Destination {
        let destinations = self.destinations();
        let count = destinations.len();
        let start = self.cursor;
        let available = (0..count)
            .map(|step| (start + step) % count)
            .find(|&at| !self.is_in_cooldown(&destinations[at].address, now));
        let at = available.unwrap_or_else(|| {
            (0..count)
                .min_by_key(|&at| self.cooldowns.get(&destinations[at].address))
                .expect("at least one endpoint")
        });
        self.cursor = (at + 1) % count;
        destinations[at].clone()
    }

    /// Updates the table from a handshake.
    pub(crate) fn on_welcome(&mut self, address: &str, welcome: &Welcome) {
        self.cooldowns.remove(address);
        for (node, address) in &welcome.members {
            self.update_address(*node, address);
        }
        self.members = welcome.members.iter().take(MEMBERS_MAX).cloned().collect();
        if self.owners.is_empty() {
            self.owners.clone_from(&welcome.owners);
        }
        for (known, reported) in self.owners.iter_mut().zip(&welcome.owners) {
            *known = known.max_epoch(*reported);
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
    pub(crate) fn failed(&mut self, destination: &Destination, now: Instant) {
        self.cooldowns.retain(|_, until| *until > now);
        self.cooldowns.insert(destination.address.clone(), now + self.cooldown);
        self.leaders.retain(|_, leader| Some(*leader) != destination.node);
        for endpoint in self.endpoints.iter_mut().filter(|endpoint| endpoint.address == destination.address) {
            endpoint.is_silent = true;
        }
    }

    /// Forgets an endpoint's identity after a different node answered there.
    pub(crate) fn forget_identity(&mut self, address: &str) {
        for endpoint in self.endpoints.iter_mut().filter(|endpoint| endpoint.address == address) {
            endpoint.node = None;
        }
    }

    /// Records a group's leader.
    pub(crate) fn set_leader(&mut self, group: GroupId, node: NodeId) {
        self.leaders.insert(group, node);
    }

    /// Records a `NotLeader` reply. Returns whether it named another node.
    pub(crate) fn hinted(&mut self, from: NodeId, group: GroupId, hint: Option<&(NodeId, String)>) -> bool {
        if self.leaders.get(&group) == Some(&from) {
            self.leaders.remove(&group);
        }
        self.last_not_leader.insert(group, from);
        let Some((leader, address)) = hint.filter(|(leader, _)| *leader != from) else { return false };
        self.update_address(*leader, address);
        if self.members.len() < MEMBERS_MAX || self.members.contains_key(leader) {
            self.members.insert(*leader, address.clone());
        }
        self.leaders.insert(group, *leader);
        // If the address is unknown, it is among the unidentified endpoints, so still retry at once.
        if let Some(destination) = self.destination_of(*leader) {
            self.cooldowns.remove(&destination.address);
        }
        true
    }

    /// Forgets a group's leader.
    pub(crate) fn forget_leader(&mut self, group: GroupId) {
        self.leaders.remove(&group);
    }

    /// Where to dial this node, as far as is known.
    pub(crate) fn destination_of(&self, node: NodeId) -> Option<Destination> {
        let endpoint = || self.endpoints.iter().find(|endpoint| endpoint.node == Some(node));
        let address = if let Some(address) = self.dial.get(&node) {
            address
        } else if let Some(endpoint) = endpoint() {
            &endpoint.address
        } else if self.forwarded && self.endpoints.iter().any(Endpoint::may_identify_itself) {
            return None;
        } else {
            self.members.get(&node)?
        };
        Some(Destination { address: address.clone(), node: Some(node) })
    }

    /// All endpoints in order, then the remaining members. If no endpoint answers, the cluster may have moved to other
    /// nodes, so those with a configured address follow.
    pub(crate) fn destinations(&self) -> Vec<Destination> {
        let mut destinations: Vec<Destination> = self.endpoints.iter().map(Endpoint::destination).collect();
        let mut nodes: Vec<NodeId> = self.members.keys().copied().collect();
        if self.endpoints.iter().all(|endpoint| endpoint.is_silent) {
            nodes.extend(self.dial.keys());
        }
        for destination in nodes.into_iter().filter_map(|node| self.destination_of(node)) {
            if destinations
                .iter()
                .all(|known| known.address != destination.address && known.node != destination.node)
            {
                destinations.push(destination);
            }
        }
        destinations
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
    fn update_address(&mut self, node: NodeId, to: &str) {
        let Some(before) = self.members.get(&node).filter(|before| *before != to) else { return };
        for endpoint in self.endpoints.iter_mut().filter(|endpoint| endpoint.address == *before) {
            endpoint.node = endpoint.node.filter(|&other| other != node);
        }
    }

    fn is_in_cooldown(&self, address: &str, now: Instant) -> bool {
        self.cooldowns.get(address).is_some_and(|&until| until > now)
    }
}

impl Endpoint {
    /// An unidentified endpoint accepts any node.
    fn destination(&self) -> Destination {
        Destination { address: self.address.clone(), node: self.node }
    }

    fn may_identify_itself(&self) -> bool {
        self.node.is_none() && !self.is_silent
    }
}
