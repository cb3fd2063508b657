//! Finds out which nodes connect to which, so that faults can aim at links that carry traffic.
//!
//! The evidence is the table of TCP sockets in each node's network namespace. It has the connections that are open,
//! however old, and for a minute those that have closed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use ordeal_client::wire::NodeId;
use ordeal_lab::Link;
use ordeal_lab::net::kernel::{node_at, sockets};

use crate::NodeState;

/// The connections that have been seen, each from the node that connects to the one that listens.
#[derive(Debug, Clone, Default)]
pub struct Traffic(BTreeSet<Link>);

/// The TCP sockets of one node.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Sockets {
    listening: BTreeSet<u16>,
    /// The local port, the other node and its port.
    connected: Vec<(u16, NodeId, u16)>,
}

impl Traffic {
    /// Returns whether any connection between nodes was seen. If not, they may talk in another way, such as UDP.
    pub fn is_known(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns whether a node of one set has a connection with a node of the other, whichever opened it.
    pub fn connects(&self, some: &[NodeId], others: &[NodeId]) -> bool {
        let joins = |from, to| some.contains(from) && others.contains(to);
        self.0.iter().any(|link| joins(&link.from, &link.to) || joins(&link.to, &link.from))
    }

    /// Returns whether a node outside of a set connects to one in it.
    pub fn serves_others(&self, nodes: &[NodeId]) -> bool {
        self.0.iter().any(|link| nodes.contains(&link.to) && !nodes.contains(&link.from))
    }

    pub(crate) fn add(&mut self, sockets: &BTreeMap<NodeId, Sockets>) {
        for (&node, own) in sockets {
            for &(port, peer, peer_port) in own.connected.iter().filter(|(_, peer, _)| *peer != node) {
                if own.listening.contains(&port) {
                    self.0.insert(Link { from: peer, to: node });
                } else if sockets.get(&peer).is_some_and(|other| other.listening.contains(&peer_port)) {
                    self.0.insert(Link { from: node, to: peer });
                }
            }
        }
    }
}

impl Sockets {
    /// Returns the sockets of a node, unless it is down.
    pub(crate) fn of(state: &NodeState) -> Option<Sockets> {
        let (NodeState::Up { pid } | NodeState::Paused { pid }) = state else { return None };
        // The node may have just exited, and the kernel may have no IPv6.
        let read = |name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
        Some(Sockets::parse(&(read("tcp") + &read("tcp6"))))
    }

    fn parse(table: &str) -> Sockets {
        let mut sockets = Sockets::default();
        for socket in sockets::parse(table) {
            if socket.is_listening {
                sockets.listening.insert(socket.local.port());
            } else if let Some(peer) = node_at(*socket.remote.ip()) {
                sockets.connected.push((socket.local.port(), peer, socket.remote.port()));
            }
        }
        sockets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTEN: &str = "0A";

    fn line(port: u16, peer: u8, peer_port: u16, state: &str) -> String {
        let address = u32::from_ne_bytes([10, 77, 0, peer]);
        let remote = format!("0000000000000000FFFF0000{address:08X}:{peer_port:04X}");
        format!("0: 00000000:{port:04X} {remote} {state} 0:0 00:0 0 0 0 7\n")
    }

    #[test]
    fn a_connection_is_seen_from_either_end_and_points_to_the_listener() {
        let header = "sl local_address rem_address st\n".to_owned();
        let server =
            header + &line(80, 0, 0, LISTEN) + &line(80, 2, 40_000, "01") + &line(80, 254, 40_000, "01");
        // The third node has closed its connection. The fourth had a listener once.
        let tables = [server, String::new(), line(40_001, 1, 80, "06"), line(80, 2, 40_002, "06")];
        let mut traffic = Traffic::default();
        traffic.add(&(1..).map(NodeId).zip(tables.iter().map(|table| Sockets::parse(table))).collect());
        assert_eq!(format!("{:?}", traffic.0), "{n2→n1, n3→n1}");
        let [n1, n2, n3] = [1, 2, 3].map(|id| [NodeId(id)]);
        assert!(traffic.connects(&n1, &n2) && !traffic.connects(&n2, &n3));
        assert!(traffic.serves_others(&n1) && !traffic.serves_others(&n2));
    }
}
