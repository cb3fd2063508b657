//! `sync-stall n2`: makes a node's syncs hang. Episodes do that to time a power loss.

use std::fmt;
use std::time::Duration;

use super::added::{AddedKind, Injectable, Injected};
use crate::cluster::{Cluster, until};
use crate::node_id::NodeId;
use crate::plan::FaultKind;

pub(crate) const KIND: AddedKind = AddedKind {
    name: "sync-stall",
    noun: ("sync stall", "sync stalls"),
    nearest: FaultKind::Disk,
    has_victims: true,
    read: Some(|_| Ok(Box::new(Stall))),
    episode: None,
};

const NEXT_SYNC_TIME_MAX: Duration = Duration::from_secs(2);

struct Stall;

impl Injectable for Stall {
    fn inject(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<Injected> {
        nodes.iter().for_each(|&node| cluster.hold_sync(node, Some(1)));
        let waiting = || nodes.iter().find(|node| cluster.holds_sync(**node));
        Ok(match until(NEXT_SYNC_TIME_MAX, waiting, Option::is_some).0 {
            Some(node) => Injected::Verified(format!("{node} waits for a sync")),
            None => Injected::Skipped("no node made a sync".to_owned()),
        })
    }

    fn heal(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<String> {
        nodes.iter().for_each(|&node| cluster.hold_sync(node, None));
        Ok("the syncs are released".to_owned())
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}
