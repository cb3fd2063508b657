//! Checks that every shard serves, with one linearizable read each, and collects the leaders' alarms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use crate::client::Client;
use crate::error::ClientError;
use crate::shards::CONTROLLER;
use crate::wire::{Alarm, NodeId, ReadLevel, Reply, RequestBody, ShardId, shard_of};

/// The result of [`Client::health`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The number of shards.
    pub shards: u32,
    /// The shards that did not serve a read, each with the reason.
    pub unavailable: BTreeMap<ShardId, String>,
    /// The alarms of the nodes that lead shards. Those shards refuse puts, but serve reads and deletes.
    pub alarms: Vec<(NodeId, Alarm)>,
}

impl Health {
    /// Whether every shard serves reads and writes.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.unavailable.is_empty() && self.alarms.is_empty()
    }
}

impl Client {
    /// Probes every shard without writing. Takes the deadline plus an eighth of it per unavailable shard; a
    /// group that fails its first two probes is not probed further.
    ///
    /// # Errors
    /// If no node answers.
    pub fn health(&mut self) -> Result<Health, ClientError> {
        let (started, deadline) = (Instant::now(), self.deadline);
        let time = || deadline.saturating_sub(started.elapsed()).max(deadline / 8);
        let (_, shards) = self.caller.cluster(deadline)?;
        let mut health = Health { shards, unavailable: BTreeMap::new(), alarms: Vec::new() };
        let (mut leaders, mut serving) = (BTreeSet::new(), BTreeSet::new());
        let mut failures: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (shard, key) in probe_keys(shards) {
            let group = self.caller.router.group(shard);
            if let Some([_, reason]) = failures.get(&group).map(Vec::as_slice)
                && !serving.contains(&group)
            {
                health.unavailable.insert(shard, reason.clone());
                continue;
            }
            let read = RequestBody::Read { key, level: ReadLevel::Linearizable };
            let outcome = self.caller.query(shard, read, time());
            // The probe may have followed a migration.
            let group = self.caller.router.group(shard);
            match outcome {
                Ok((leader, _)) => {
                    leaders.insert(leader);
                    serving.insert(group);
                }
                Err(error) => {
                    failures.entry(group).or_default().push(error.to_string());
                    health.unavailable.insert(shard, error.to_string());
                }
            }
        }
        for leader in leaders {
            let alarms = self.caller.usage(leader, time()).map(|usage| usage.alarms).unwrap_or_default();
            health.alarms.extend(alarms.into_iter().map(|alarm| (leader, alarm)));
        }
        Ok(health)
    }

    /// Whether `node` belongs to the cluster, or `None` if that is unknown. A removed node may never learn of its
    /// removal, so this asks a shard's leader. Every member is in the controller's group.
    pub(crate) fn is_member(&mut self, node: NodeId) -> Option<bool> {
        let leader = self.get(b"health", ReadLevel::Linearizable).ok()?.node;
        let Reply::Status(status) = self.caller.query_node(leader, RequestBody::Status, self.deadline)?
        else {
            return None;
        };
        let members = &status.groups.iter().find(|group| group.group == CONTROLLER)?.members;
        (!members.is_empty()).then(|| members.iter().any(|&(member, _)| member == node))
    }
}

/// Finds one key in each shard.
fn probe_keys(shards: u32) -> BTreeMap<ShardId, Vec<u8>> {
    let mut keys = BTreeMap::new();
    for key in (0_u64..).map(|number| format!("health-{number}").into_bytes()) {
        keys.insert(shard_of(&key, shards), key);
        if keys.len() == shards as usize {
            break;
        }
    }
    keys
}
