//! Builds the [`Topology`] of a running cluster from the shard map and the statuses of its nodes.
//!
//! No single node can describe a cluster. The shard map learns of a group's members late and forgets a group that has
//! left, and a node that was removed may never hear of it. So each group is taken from its most recent replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::cli::status::query_statuses;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::shards::CONTROLLER;
use crate::topology::{Group, GroupState, Refusal, Topology};
use crate::wire::{
    Configuration, GroupId, GroupStatus, MemberChange, NodeId, NodeStatus, RequestBody, RoleName, Usage,
};

/// How long a node may take to answer before it counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the shard map may take to answer before the nodes are asked why it does not.
const CONFIGURATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The endpoints, the members that they name, and the members that only those know.
const ROUNDS_MAX: usize = 3;

/// A cluster, as its nodes have described it.
#[derive(Debug, Clone)]
pub struct Survey {
    /// The groups and their members.
    pub topology: Topology,
    /// The shard map.
    pub configuration: Configuration,
    /// The nodes that have answered, by ascending id.
    pub statuses: Vec<NodeStatus>,
    /// Where they have answered.
    reached_at: BTreeMap<NodeId, String>,
}

/// Why a cluster cannot be changed now.
#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    /// The shard map does not answer, although its group may have a majority.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The cluster's state rules it out.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Survey {
    /// Asks the cluster at `endpoints`, and the `newcomer` address of a node that may not be a member yet.
    ///
    /// # Errors
    /// If the controller's group has no majority, or does not answer within `timeout`.
    pub fn take(
        endpoints: &[String],
        newcomer: Option<&str>,
        timeout: Duration,
    ) -> Result<Survey, SurveyError> {
        let started = Instant::now();
        let deadline = timeout.min(CONFIGURATION_TIMEOUT);
        let mut client = Client::new(ClientConfig { deadline, ..ClientConfig::new(endpoints) })?;
        loop {
            let configuration = client.configuration(None);
            let (statuses, reached_at) = query_cluster(endpoints, newcomer, STATUS_TIMEOUT);
            let topology = topology_of(&statuses, configuration.as_ref().ok());
            let is_controller_known = !topology.groups[&CONTROLLER].voters.is_empty();
            if is_controller_known || configuration.is_ok() {
                topology.check_majority(CONTROLLER)?;
            }
            match configuration {
                Ok(configuration) => return Ok(Survey { topology, configuration, statuses, reached_at }),
                Err(ClientError::Unavailable(_)) if started.elapsed() < timeout => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The addresses at which members have answered. Unlike the given endpoints, these include no removed node.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        let members = self.reached_at.iter().filter(|(node, _)| self.topology.has_member(**node));
        members.map(|(_, address)| address.clone()).collect()
    }

    /// Asks a node that has answered for its use of memory.
    #[must_use]
    pub fn usage(&self, node: NodeId) -> Option<Usage> {
        self.connect(node)?.caller.usage(node, STATUS_TIMEOUT)
    }

    /// Checks that the nodes know [`MemberChange::Replace`]. A leader that does not would leave the change half made.
    ///
    /// # Errors
    /// If a node is too old.
    pub fn check_replace_is_supported(&self) -> Result<(), Refusal> {
        let is_closed = |node| {
            // No such group exists, so the request has no effect.
            let change = MemberChange::Replace { old: node, new: node };
            let probe = RequestBody::ChangeMembers { group: GroupId(u32::MAX), change };
            self.connect(node)
                .is_some_and(|mut client| client.caller.is_closed_by(node, probe, STATUS_TIMEOUT))
        };
        // A node that is stopping also closes a connection, but does not accept the next one.
        let too_old = self.reached_at.keys().find(|&&node| is_closed(node) && is_closed(node));
        too_old.map_or(Ok(()), |&node| Err(Refusal::TooOld(node)))
    }

    fn connect(&self, node: NodeId) -> Option<Client> {
        let mut client = Client::new(ClientConfig::new([self.reached_at.get(&node)?])).ok()?;
        client.caller.cluster(STATUS_TIMEOUT).ok()?;
        Some(client)
    }
}

/// Returns the statuses of the endpoints, of the `newcomer` and of all members that they name, and where each has
/// answered.
pub(crate) fn query_cluster(
    endpoints: &[String],
    newcomer: Option<&str>,
    timeout: Duration,
) -> (Vec<NodeStatus>, BTreeMap<NodeId, String>) {
    let mut statuses: Vec<NodeStatus> = Vec::new();
    let mut reached_at = BTreeMap::new();
    let mut contacted = BTreeSet::new();
    let mut addresses = endpoints.to_vec();
    for _ in 0..ROUNDS_MAX {
        addresses.retain(|address| contacted.insert(address.clone()));
        for (address, answer) in query_statuses(&addresses, timeout) {
            let Ok(status) = answer else { continue };
            // The address of a member that is down may belong to another cluster by now.
            let is_ours = statuses.first().is_none_or(|first| first.cluster == status.cluster);
            if is_ours && !reached_at.contains_key(&status.node) {
                reached_at.insert(status.node, address.to_owned());
                statuses.push(status);
            }
        }
        let members = statuses.iter().flat_map(|status| &status.groups).flat_map(|group| &group.members);
        let silent = members.filter(|(node, _)| !reached_at.contains_key(node));
        addresses = silent.map(|(_, address)| address.clone()).collect();
        // Only the endpoints decide which cluster this is.
        if !statuses.is_empty() {
            addresses.extend(newcomer.map(str::to_owned));
        }
    }
    statuses.sort_by_key(|status| status.node);
    (statuses, reached_at)
}

/// Returns each group as its leader sees it, or else its most recent replica. A group has ended if only removed nodes
/// are in it, and then has no entry.
pub(crate) fn freshest_groups(statuses: &[NodeStatus]) -> BTreeMap<GroupId, &GroupStatus> {
    let all = freshest_among(statuses.iter());
    let Some(controller) = all.get(&CONTROLLER) else { return all };
    let nodes: BTreeSet<NodeId> = controller.members.iter().map(|(node, _)| *node).collect();
    // A removed node that has not heard of it counts only for a group that no other node knows.
    let mut groups = all;
    groups.extend(freshest_among(statuses.iter().filter(|status| nodes.contains(&status.node))));
    groups.retain(|_, group| group.members.iter().any(|(node, _)| nodes.contains(node)));
    groups
}

fn freshest_among<'a>(statuses: impl Iterator<Item = &'a NodeStatus>) -> BTreeMap<GroupId, &'a GroupStatus> {
    let mut replicas: Vec<&GroupStatus> = statuses.flat_map(|status| &status.groups).collect();
    replicas.retain(|replica| !replica.members.is_empty());
    // After a restart, no replica knows what is committed until there is a leader.
    replicas.sort_by_key(|replica| {
        (replica.term, replica.role == RoleName::Leader, replica.commit, replica.last)
    });
    let mut groups = BTreeMap::new();
    for replica in replicas {
        groups.insert(replica.group, replica);
    }
    groups
}

fn topology_of(statuses: &[NodeStatus], configuration: Option<&Configuration>) -> Topology {
    let mut topology =
        Topology { up: statuses.iter().map(|status| status.node).collect(), ..Topology::default() };
    // Every node has a replica of every group that has ever existed, if only an empty one.
    for replica in statuses.iter().flat_map(|status| &status.groups) {
        topology.groups.insert(replica.group, Group { state: GroupState::Left, ..Group::default() });
    }
    topology.groups.insert(CONTROLLER, Group::default());
    // The shard map's members count only for a group none of whose replicas answers.
    for (&id, info) in configuration.iter().flat_map(|configuration| &configuration.groups) {
        let state = if info.leaving { GroupState::Leaving } else { GroupState::Active };
        topology
            .groups
            .insert(id, Group { state, voters: info.members.keys().copied().collect(), ..Group::default() });
    }
    for (id, replica) in freshest_groups(statuses) {
        let group = topology.groups.entry(id).or_default();
        group.voters = replica.voters.iter().copied().collect();
        group.learners = replica.learners.iter().copied().collect();
        if id == CONTROLLER {
            topology.addresses = replica.members.iter().cloned().collect();
        }
    }
    topology
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{ClusterId, DirectoryId};

    /// Returns a follower that has just restarted.
    fn replica(group: u32, last: u64, members: &[NodeId]) -> GroupStatus {
        GroupStatus {
            group: GroupId(group),
            role: RoleName::Follower,
            term: 2,
            leader: None,
            is_quiesced: false,
            lost: 0,
            commit: 0,
            applied: 0,
            first: 1,
            last,
            log_bytes: 0,
            snapshot: 0,
            snapshot_bytes: 0,
            digest: 0,
            shards: 0,
            keys: 0,
            sessions: 0,
            members: members.iter().map(|node| (*node, node.to_string())).collect(),
            voters: members.to_vec(),
            outgoing: Vec::new(),
            learners: Vec::new(),
            peers: Vec::new(),
            moves: Vec::new(),
        }
    }

    fn status(node: NodeId, groups: Vec<GroupStatus>) -> NodeStatus {
        NodeStatus {
            cluster: ClusterId(1),
            node,
            directory: DirectoryId(1),
            version: String::new(),
            uptime_ms: 0,
            log_disk_bytes: 0,
            configuration: 0,
            groups,
        }
    }

    #[test]
    fn a_group_without_a_leader_is_not_described_by_a_node_that_missed_its_removal() {
        let [n1, n2, n3] = [1, 2, 3].map(NodeId);
        let campaigning = GroupStatus { term: 3, ..replica(1, 5, &[n1, n2, n3]) };
        let statuses = [
            status(n1, vec![replica(0, 9, &[n1, n2]), replica(1, 6, &[n1, n2])]),
            status(n2, vec![replica(0, 9, &[n1, n2]), replica(1, 5, &[n1, n2, n3])]),
            status(n3, vec![replica(0, 8, &[n1, n2, n3]), campaigning]),
        ];
        let groups = freshest_groups(&statuses);
        assert_eq!(groups[&CONTROLLER].voters, [n1, n2]);
        assert_eq!(groups[&GroupId(1)].voters, [n1, n2]);
    }
}
