//! The network of a cluster that was already running. It only knows the addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use ordeal_client::wire::NodeId;

use crate::{Choice, Lab, LabKind, Link};

const NOT_OURS: &str = "the network is not the run's own";

/// The address of each node.
pub struct ExistingLab(pub BTreeMap<NodeId, SocketAddr>);

impl ExistingLab {
    pub fn choice() -> Choice {
        Choice {
            kind: LabKind::Existing,
            why: "the nodes were already running".to_owned(),
            pids: false,
            impairment_obstacle: Some(NOT_OURS.to_owned()),
        }
    }
}

impl Lab for ExistingLab {
    fn kind(&self) -> LabKind {
        LabKind::Existing
    }

    fn listen(&self, node: NodeId) -> String {
        self.0[&node].to_string()
    }

    fn members(&self) -> BTreeMap<NodeId, String> {
        self.0.iter().map(|(node, address)| (*node, address.to_string())).collect()
    }

    fn dial(&self, _node: NodeId) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn namespace(&self, _node: NodeId) -> Option<PathBuf> {
        None
    }

    fn listening(&self, _node: NodeId, _address: SocketAddr) {}

    fn cut(&self, _links: &BTreeSet<Link>) -> anyhow::Result<()> {
        bail!(NOT_OURS)
    }

    fn probe(&self, _link: Link, _timeout: Duration) -> anyhow::Result<bool> {
        bail!(NOT_OURS)
    }

    fn survey(&self, _silent: &BTreeSet<Link>, _timeout: Duration) -> anyhow::Result<BTreeSet<Link>> {
        bail!(NOT_OURS)
    }
}
