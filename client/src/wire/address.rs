//! Resolves the `HOST:PORT` of a node. Logs and handshakes carry only IP addresses, so that a node's event
//! loop never waits for DNS.

use std::net::{SocketAddr, ToSocketAddrs};

use super::ids::NodeId;

/// Resolves `HOST:PORT`, preferring IPv4 so that every node chooses the same address of a dual-stack host.
///
/// # Errors
/// A message if the text is not an address or the name is unknown.
pub fn resolve(text: &str) -> Result<SocketAddr, String> {
    let invalid = |reason: &dyn std::fmt::Display| {
        format!("`{}` is not an address like 127.0.0.1:7101 or host:7101: {reason}", text.escape_debug())
    };
    let found = text.to_socket_addrs().map_err(|error| invalid(&error))?;
    found.min().ok_or_else(|| invalid(&"the name has no address"))
}

/// Parses `NODE=HOST:PORT`.
///
/// # Errors
/// As [`resolve`], and if the node id is missing or invalid.
pub fn resolve_member(text: &str) -> Result<(NodeId, SocketAddr), String> {
    let (node, address) = text.split_once('=').ok_or_else(|| {
        format!("`{}` is invalid, expected a node and address like n1=127.0.0.1:7101", text.escape_debug())
    })?;
    Ok((node.parse().map_err(|error| format!("{error}"))?, resolve(address)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_nodes_with_addresses_or_names() {
        for text in ["n4=127.0.0.1:7104", "n4=localhost:7104"] {
            assert_eq!(resolve_member(text), Ok((NodeId(4), ([127, 0, 0, 1], 7104).into())));
        }
        for invalid in ["n4", "4=127.0.0.1:1", "n4=127.0.0.1", "n4=localhost:port"] {
            assert!(resolve_member(invalid).is_err(), "{invalid}");
        }
    }
}
