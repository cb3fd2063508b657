//! Makes the published ports of a system reachable on the host's loopback address.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use anyhow::Context;
use ordeal_client::audience::Audience;
use ordeal_client::wire::NodeId;
use ordeal_output::progress::say;
use ordeal_plan::node_names::NodeNames;
use ordeal_system::{ExternalSystem, System};
use serde::{Deserialize, Serialize};

use super::forward;

/// The outer process writes it at each start, and the inner one reads it.
const FILE: &str = "published.json";

#[derive(Serialize, Deserialize)]
pub(super) struct PublishedPort {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) address: String,
}

impl PublishedPort {
    fn channel(&self) -> String {
        format!("{}-{}", self.node, self.port)
    }
}

/// Binds the ports on the host. One that is taken, as by another replica, is replaced by a free one.
pub(super) fn listen(
    dir: &Path,
    system: &ExternalSystem,
    nodes: &[NodeId],
    audience: Audience,
) -> anyhow::Result<()> {
    let (names, mut published) = (NodeNames::of(&system.capabilities()), Vec::new());
    for &node in nodes {
        for (host, port) in system.definition().published_ports(node) {
            let name = names.label(node);
            let listener = forward::rebind(&format!("127.0.0.1:{host}")).or_else(|error| {
                say(&format!("warning: {name} gets another port than {host}: {error}"));
                TcpListener::bind("127.0.0.1:0").context("bind a loopback port")
            })?;
            let entry = PublishedPort { node, name, port, address: listener.local_addr()?.to_string() };
            forward::relay(listener, dir, entry.channel(), audience)?;
            published.push(entry);
        }
    }
    let path = dir.join(FILE);
    std::fs::write(&path, serde_json::to_string(&published)?)
        .with_context(|| format!("write {}", path.display()))
}

/// Returns the address in the sandbox of each published port, by its channel.
pub(super) fn targets(dir: &Path, members: &BTreeMap<NodeId, String>) -> Vec<(String, String)> {
    let target = |it: PublishedPort| {
        let node: SocketAddr = members.get(&it.node)?.parse().ok()?;
        Some((it.channel(), SocketAddr::new(node.ip(), it.port).to_string()))
    };
    read(dir).into_iter().filter_map(target).collect()
}

/// The built-in store has no such file.
pub(super) fn read(dir: &Path) -> Vec<PublishedPort> {
    std::fs::read(dir.join(FILE))
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}
