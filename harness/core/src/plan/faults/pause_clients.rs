//! `pause-clients odd`: pauses half of the clients between two operations, while the others carry on.

use std::fmt;
use std::time::Duration;

use rand::RngExt;

use super::added::{AddedKind, Episode, Injectable, Injected};
use crate::cluster::{Cluster, until};
use crate::node_id::NodeId;
use crate::plan::FaultKind;

pub(super) const KIND: AddedKind = AddedKind {
    name: "pause-clients",
    noun: ("client pause", "client pauses"),
    nearest: FaultKind::Pause,
    has_victims: false,
    read: Some(|words| Ok(Box::new(Half { is_odd: words.one_of(&["even", "odd"])? == "odd" }))),
    episode: Some(Episode {
        weight: 1,
        nodes_min: 1,
        is_general: false,
        suits: |role| role.serves_clients,
        draw: |draw| (Vec::new(), Box::new(Half { is_odd: draw.rng.random() && draw.clients > 1 })),
    }),
};

/// A client finishes its operation before it pauses.
const OPERATION_TIME_MAX: Duration = Duration::from_secs(2);

struct Half {
    is_odd: bool,
}

impl Injectable for Half {
    fn inject(&self, cluster: &Cluster, _nodes: &[NodeId]) -> anyhow::Result<Injected> {
        let Some(pause) = cluster.client_pause.get() else {
            return Ok(Injected::Skipped("no clients run".to_owned()));
        };
        pause.begin(self.is_odd);
        Ok(match until(OPERATION_TIME_MAX, || pause.waiting(), |count| *count > 0) {
            (count, true) => Injected::Verified(format!("waiting clients: {count}")),
            (_, false) => Injected::Skipped("no client was paused".to_owned()),
        })
    }

    fn heal(&self, cluster: &Cluster, _nodes: &[NodeId]) -> anyhow::Result<String> {
        Ok(format!(
            "clients that were waiting: {}",
            cluster.client_pause.get().map_or(0, |pause| pause.end())
        ))
    }
}

impl fmt::Display for Half {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_odd { "odd" } else { "even" })
    }
}
