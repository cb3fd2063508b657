//! Queries, watches and changes the shard map.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::{Client, status};
use crate::error::ClientError;
use crate::retry::{RetryState, Stop, Target, WATCH_TIME};
use crate::survey::freshest_groups;
use crate::wire::{
    AdminChange, CommandId, Configuration, Decision, GroupId, Members, NodeId, NodeStatus, Reply, RequestBody,
};

/// The group of the controller.
pub const CONTROLLER: GroupId = GroupId(0);

/// Timeout for one node's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// A group's members, according to the most up-to-date of `nodes`.
///
/// # Errors
/// A message if no node knows the group or a member is unreachable.
pub fn members_of(nodes: &[String], group: GroupId) -> Result<Members, String> {
    members_among(&statuses_of(nodes), group)
}

/// Like [`members_of`], for the nodes that have `answered`.
pub(crate) fn members_among(answered: &[NodeStatus], group: GroupId) -> Result<Members, String> {
    let members = known_members(answered, group);
    if members.is_empty() {
        return Err(format!("no node that answers has a member of {group}"));
    }
    match members.iter().find(|(node, _)| answered.iter().all(|status| status.node != **node)) {
        Some((node, address)) => Err(format!("{node} at {address}, a member of {group}, does not answer")),
        None => Ok(members),
    }
}

/// Builds the command that creates groups on the given nodes. It fetches each node's directory id, so that no
/// other directory can bootstrap the group.
///
/// # Errors
/// A message if a node is not in the cluster or is unreachable.
pub fn creation(
    nodes: &[String],
    groups: &BTreeMap<GroupId, BTreeSet<NodeId>>,
) -> Result<AdminChange, String> {
    creation_among(&statuses_of(nodes), groups)
}

/// Like [`creation`], for the nodes that have `answered`.
pub(crate) fn creation_among(
    answered: &[NodeStatus],
    groups: &BTreeMap<GroupId, BTreeSet<NodeId>>,
) -> Result<AdminChange, String> {
    let cluster = known_members(answered, CONTROLLER);
    let mut created = BTreeMap::new();
    let mut directories = BTreeMap::new();
    for (&group, named) in groups {
        let members: &mut Members = created.entry(group).or_default();
        for &node in named {
            let address =
                cluster.get(&node).ok_or_else(|| format!("{node} is not a member of the cluster"))?;
            let status = answered.iter().find(|status| status.node == node).ok_or_else(|| {
                format!("{node} at {address}, which is to be a member of {group}, does not answer")
            })?;
            directories.insert(node, status.directory);
            members.insert(node, address.clone());
        }
    }
    Ok(AdminChange::Create { groups: created, directories })
}

fn statuses_of(nodes: &[String]) -> Vec<NodeStatus> {
    thread::scope(|scope| {
        let send = |node: &String| {
            let node = node.clone();
            scope.spawn(move || status(&node, STATUS_TIMEOUT))
        };
        let threads: Vec<_> = nodes.iter().map(send).collect();
        threads.into_iter().filter_map(|thread| thread.join().ok()?.ok()).collect()
    })
}

/// A group's members according to its most up-to-date replica; empty if there is none.
fn known_members(answered: &[NodeStatus], group: GroupId) -> Members {
    freshest_groups(answered)
        .get(&group)
        .map(|replica| replica.members.iter().cloned().collect())
        .unwrap_or_default()
}

impl Client {
    /// The configuration of this number, or the newest one. Linearizable.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if this configuration does not exist yet.
    pub fn configuration(&mut self, number: Option<u64>) -> Result<Configuration, ClientError> {
        self.request_configuration(RequestBody::Configuration { number })
    }

    /// Waits up to a second for a configuration newer than `after`, and otherwise returns the latest.
    ///
    /// # Errors
    /// If no node answers.
    pub fn watch(&mut self, after: u64) -> Result<Configuration, ClientError> {
        let configuration = self.request_configuration(RequestBody::Watch { after })?;
        // The node may be partitioned or removed, so confirm with a linearizable query.
        if configuration.number > after {
            Ok(configuration)
        } else {
            self.configuration(None).or(Ok(configuration))
        }
    }

    /// Changes the shard assignment, unless an administrator has changed it since `base`. Idempotent per id.
    /// Does not wait for migrations.
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], retry with the same id to learn the outcome.
    pub fn reconfigure(
        &mut self,
        id: CommandId,
        base: u64,
        change: &AdminChange,
    ) -> Result<Decision, ClientError> {
        let body = RequestBody::Admin { id, base, change: change.clone() };
        match self.request_from(Target::Group(CONTROLLER), body)? {
            (_, Reply::Decided(decision)) => Ok(decision),
            (node, reply) => panic!("{node} answered {reply:?}, which does not match the request"),
        }
    }

    fn request_configuration(&mut self, body: RequestBody) -> Result<Configuration, ClientError> {
        match self.request_from(Target::Any, body)? {
            (_, Reply::Configuration(configuration)) => Ok(*configuration),
            (node, reply) => panic!("{node} answered {reply:?}, which does not match the request"),
        }
    }

    fn request_from(&mut self, target: Target, body: RequestBody) -> Result<(NodeId, Reply), ClientError> {
        // Allow for the long poll.
        let more = if matches!(body, RequestBody::Watch { .. }) { WATCH_TIME } else { Duration::ZERO };
        let mut retry = RetryState::new(Instant::now(), self.deadline + more);
        let changes = matches!(body, RequestBody::Admin { .. });
        self.caller.send(&mut retry, target, body).map_err(|stop| {
            // A query has no effect, and a refusal is definite despite earlier attempts.
            retry.may_be_received &= changes && !matches!(stop, Stop::Refused { .. });
            retry.error(stop, Instant::now())
        })
    }
}
