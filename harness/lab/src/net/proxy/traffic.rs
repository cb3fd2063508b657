//! Message, byte and frame counters per direction.

use std::collections::BTreeMap;
use std::fmt;

use ordeal_client::wire::{Kind, NodeId};

use crate::Link;

/// A direction of traffic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// From node to node.
    Peers(Link),
    /// From the clients to a node.
    ToNode(NodeId),
    /// From a node to its clients.
    FromNode(NodeId),
}

/// A number of messages and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// The number of messages.
    pub messages: u64,
    /// Their total size, including headers.
    pub bytes: u64,
}

/// Frame counts by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Frames {
    /// Frames sent.
    pub sent: u64,
    /// Frames dropped by the fault profile.
    pub lost: u64,
    /// Frames delayed.
    pub delayed: u64,
    /// Frames overtaken by a later one.
    pub overtaken: u64,
    /// Frames discarded on a cut link.
    pub swallowed: u64,
}

/// The counters of one direction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// The messages sent, by kind.
    pub kinds: BTreeMap<Kind, Count>,
    /// The frames, by outcome.
    pub frames: Frames,
}

/// The counters of all directions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The counters by direction.
    pub ways: BTreeMap<Direction, Tally>,
    /// Connections that were reset or refused on cut links.
    pub resets: u64,
}

impl Traffic {
    /// Returns the frame counts summed over all directions.
    #[must_use]
    pub fn frames(&self) -> Frames {
        self.ways.values().fold(Frames::default(), |sum, tally| {
            let of = tally.frames;
            Frames {
                sent: sum.sent + of.sent,
                lost: sum.lost + of.lost,
                delayed: sum.delayed + of.delayed,
                overtaken: sum.overtaken + of.overtaken,
                swallowed: sum.swallowed + of.swallowed,
            }
        })
    }

    /// Counts the messages between nodes whose kind is `wanted`.
    #[must_use]
    pub fn between_nodes(&self, wanted: impl Fn(Kind) -> bool) -> Count {
        let peers = self.ways.iter().filter(|(direction, _)| matches!(direction, Direction::Peers(_)));
        let counts = peers.flat_map(|(_, tally)| &tally.kinds).filter(|(kind, _)| wanted(**kind));
        counts.fold(Count::default(), |sum, (_, count)| Count {
            messages: sum.messages + count.messages,
            bytes: sum.bytes + count.bytes,
        })
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Direction::Peers(link) => write!(f, "{link}"),
            Direction::ToNode(node) => write!(f, "clients→{node}"),
            Direction::FromNode(node) => write!(f, "{node}→clients"),
        }
    }
}

impl fmt::Debug for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
