//! Knows on which ports the nodes listen, and so which of the two ports of a connection names it.
//!
//! The size of a port says little: Linux draws outgoing ports from 32768 to 60999, and servers listen below, within and
//! above that range. Listeners are therefore read from the kernel when a watch begins, and then learned from handshakes.

use std::collections::HashSet;

use ordeal_client::wire::NodeId;

use super::sockets;
use crate::Lab;

/// One end of a TCP connection: a node and its port.
pub(super) type End = (NodeId, u16);

/// The ends that have been seen to accept connections.
#[derive(Debug, Default)]
pub struct Listeners(HashSet<End>);

impl Listeners {
    /// Returns those that listen now.
    ///
    /// # Errors
    /// If the sockets of a node cannot be listed.
    pub fn read(lab: &dyn Lab) -> anyhow::Result<Listeners> {
        let mut listeners = Listeners::default();
        for node in lab.members().into_keys() {
            for socket in sockets::parse(&sockets::read_tables(lab, node)?) {
                if socket.is_listening {
                    listeners.insert((node, socket.local.port()));
                }
            }
        }
        Ok(listeners)
    }

    pub(super) fn insert(&mut self, end: End) {
        self.0.insert(end);
    }

    /// Returns the port that accepted a connection. If both ends listen, or neither does, it is the lower one.
    pub(super) fn port_of(&self, one: End, other: End) -> u16 {
        match (self.0.contains(&one), self.0.contains(&other)) {
            (true, false) => one.1,
            (false, true) => other.1,
            _ => one.1.min(other.1),
        }
    }
}
