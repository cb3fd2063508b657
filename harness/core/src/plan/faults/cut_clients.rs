//! `cut-clients n1 n2`: cuts the clients off from some nodes. With `replies`, their requests still arrive.

use std::collections::BTreeSet;
use std::fmt;

use rand::RngExt;

use super::added::{AddedKind, Episode, Injectable, Injected};
use crate::cluster::Cluster;
use crate::node_id::NodeId;
use crate::plan::FaultKind;

pub(super) const KIND: AddedKind = AddedKind {
    name: "cut-clients",
    noun: ("client partition", "client partitions"),
    nearest: FaultKind::Partition,
    has_victims: true,
    read: Some(|words| Ok(Box::new(Cut { keeps_requests: words.take("replies") }))),
    episode: Some(Episode {
        weight: 1,
        nodes_min: 2,
        is_general: false,
        suits: |role| role.serves_clients || role.serves_commands,
        draw: |draw| {
            let nodes = if draw.rng.random_ratio(1, 3) { draw.nodes.to_vec() } else { vec![draw.node()] };
            (nodes, Box::new(Cut { keeps_requests: draw.rng.random() }))
        },
    }),
};

struct Cut {
    keeps_requests: bool,
}

impl Injectable for Cut {
    fn inject(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<Injected> {
        cluster.cut_clients(&nodes.iter().copied().collect(), self.keeps_requests)?;
        Ok(Injected::Verified("connections time out there, and nowhere else".to_owned()))
    }

    fn heal(&self, cluster: &Cluster, _nodes: &[NodeId]) -> anyhow::Result<String> {
        cluster.cut_clients(&BTreeSet::new(), false)?;
        let heal = cluster.lab().heal_evidence().map(|heal| format!("; {heal}")).unwrap_or_default();
        Ok(format!("every node answers{heal}"))
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.keeps_requests { "replies" } else { "" })
    }
}
