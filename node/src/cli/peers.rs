//! Turns the hosts of `--member` and `--dial` into addresses at start-up.
//!
//! A peer that is down, or has not been created yet, may have no name. That must not keep this node from starting, so a
//! founder without an address is recorded as [`UNRESOLVED`]. A node waits only for its own name, which it advertises.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_client::wire::address::{resolve, resolve_member};
use tracing::warn;

use crate::config::UNRESOLVED;
use crate::storage::recorded_first_members;

/// Lookups of a node's own name. That of a container may appear a moment after it has started.
const LOOKUPS_MAX: u32 = 60;
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Each node's `HOST:PORT`.
pub(super) type Hosts = BTreeMap<NodeId, String>;

/// Parses `NODE=HOST:PORT`. A well-formed host name is not looked up.
pub(super) fn parse(text: &str) -> Result<(NodeId, String), String> {
    if let Some((node, address)) = text.split_once('=')
        && let Ok(node) = node.parse()
        && is_name(address)
    {
        return Ok((node, address.to_owned()));
    }
    resolve_member(text).map(|(node, address)| (node, address.to_string()))
}

/// Whether this is a host name with a port, rather than an IP address or a mistake.
pub(super) fn is_name(address: &str) -> bool {
    let Some((host, port)) = address.split_once(':') else { return false };
    port.parse::<u16>().is_ok()
        && host.chars().any(|c| c.is_ascii_alphabetic())
        && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// Resolves the `--member` flags of the node `own`, whose data directory is `dir`.
pub(super) fn resolve_members(
    hosts: &Hosts,
    own: NodeId,
    dir: &Path,
    joins: bool,
) -> Result<BTreeMap<NodeId, SocketAddr>, String> {
    // Opening the directory reports an unreadable list.
    let first = recorded_first_members(dir);
    let is_founding = !joins && matches!(first, Ok(None));
    let first = first.ok().flatten().unwrap_or_default();
    let mut members = BTreeMap::new();
    for (&node, host) in hosts {
        let address = match resolve(host) {
            Ok(address) => Some(address),
            Err(_) if node == own => Some(await_name(node, host)?),
            Err(_) if is_founding => {
                warn_unresolved(node, host);
                Some(UNRESOLVED)
            }
            Err(_) => {
                warn_unresolved(node, host);
                // A flag with the initial address does not override the log.
                first.get(&node).and_then(|address| address.parse().ok())
            }
        };
        if let Some(address) = address {
            members.insert(node, address);
        }
    }
    Ok(members)
}

/// Resolves the `--member` flags of a restore. The start that follows looks up the missing names.
pub(super) fn resolve_founders(hosts: &Hosts) -> BTreeMap<NodeId, SocketAddr> {
    hosts.iter().map(|(&node, host)| (node, resolve(host).unwrap_or(UNRESOLVED))).collect()
}

/// Resolves the `--dial` flags.
pub(super) fn resolve_dial(hosts: &Hosts) -> BTreeMap<NodeId, SocketAddr> {
    let mut dial = BTreeMap::new();
    for (&node, host) in hosts {
        let address = resolve(host).inspect_err(|_| warn_unresolved(node, host));
        dial.insert(node, address.unwrap_or(UNRESOLVED));
    }
    dial
}

fn warn_unresolved(peer: NodeId, host: &str) {
    warn!(%peer, host, "its host name does not resolve, will retry");
}

#[expect(clippy::disallowed_methods, reason = "sleeps; the ban is for the sans-I/O modules")]
fn await_name(node: NodeId, host: &str) -> Result<SocketAddr, String> {
    warn!(%node, host, "waiting for this node's own host name");
    for _ in 0..LOOKUPS_MAX {
        std::thread::sleep(LOOKUP_INTERVAL);
        if let Ok(address) = resolve(host) {
            return Ok(address);
        }
    }
    Err(format!("--member {node}: `{host}` does not resolve, and a node needs its own address"))
}
