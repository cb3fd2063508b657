//! Finds and reports the nodes of the built-in store that run, but refuse to serve from a copied data directory.

use std::path::Path;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_output::progress::say;

use super::control::NodeStatus;
use super::dir_flag;

/// The state of such a node in a status.
pub(super) const STATE: &str = "quarantined";

/// A quarantined node holds back its answer for a second after it starts.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The nodes of a cluster that was copied as a whole accept each other within this time.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Asks a running node.
pub(super) fn is_quarantined(cluster: &Cluster, node: NodeId) -> bool {
    let address =
        cluster.network().address(node).filter(|_| cluster.system().capabilities().quarantines_copies);
    address.is_some_and(|address| {
        ordeal_client::welcome(&address.to_string(), ANSWER_TIMEOUT)
            .is_err_and(|error| error.is_quarantined())
    })
}

/// Warns of each node of a new cluster that stays in quarantine.
pub(super) fn warn_at_start(cluster: &Cluster, dir: &Path) {
    let (mut nodes, deadline) = (cluster.nodes().to_vec(), Instant::now() + SETTLE_TIME);
    loop {
        nodes.retain(|&node| is_quarantined(cluster, node));
        if nodes.is_empty() || Instant::now() >= deadline {
            return nodes.into_iter().for_each(|node| warn(node, dir));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The quarantined nodes of a status.
pub(super) fn among(nodes: &[NodeStatus]) -> impl Iterator<Item = NodeId> {
    nodes.iter().filter(|line| line.state == STATE).map(|line| line.node)
}

pub(super) fn warn(node: NodeId, dir: &Path) {
    say(&format!(
        "warning: {node} is quarantined, because its data directory is a copy. It neither votes nor serves; for the \
         remedies, see: ordeal cluster logs {node}{}",
        dir_flag(dir)
    ));
}
