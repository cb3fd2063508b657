//! Simulated packets and links.

use std::sync::Arc;

use ordeal_client::wire::{GroupId, NodeId};
use ordeal_node::mover::Envelope;
use ordeal_node::raft::Message;

/// A message between nodes.
#[derive(Debug, Clone)]
pub enum Packet {
    Message(GroupId, Message),
    /// A migration message. Boxed because it is rare and large.
    Migration(GroupId, Box<Envelope>),
    Control(Arc<[u8]>),
    /// A node-level heartbeat.
    NodeHeartbeat,
}

/// A directed link. A broken connection starts a new epoch, which drops all packets in flight.
#[derive(Debug, Clone, Copy)]
pub struct Link {
    pub from: NodeId,
    pub to: NodeId,
    pub epoch: u32,
}

/// An exclusive upper bound on node ids.
pub const NODES_MAX: usize = 17;

/// The index of a link in a table of all links.
pub fn link_index(from: NodeId, to: NodeId) -> usize {
    from.0 as usize * NODES_MAX + to.0 as usize
}

/// A number that nearly always distinguishes messages of the same kind and term.
pub fn discriminator(message: &Message) -> u64 {
    match message {
        Message::AppendEntries { previous, entries, commit, .. } => {
            (previous.index << 32 | entries.len() as u64) ^ commit.rotate_left(48)
        }
        Message::Heartbeat { round, .. } | Message::HeartbeatReply { round, .. } => *round,
        Message::InstallSnapshot { offset, .. } => *offset,
        Message::InstallSnapshotReply { received, .. } => *received,
        _ => 0,
    }
}
