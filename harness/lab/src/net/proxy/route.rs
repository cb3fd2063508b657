//! The connections that one listener of the proxy serves.

use ordeal_client::wire::NodeId;

use super::traffic::Direction;
use crate::Link;

/// The traffic that a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    /// Connections from one node to another.
    Link(Link),
    /// Connections from clients to a node.
    Client(NodeId),
}

impl Route {
    pub(super) fn target(self) -> NodeId {
        match self {
            Route::Link(link) => link.to,
            Route::Client(node) => node,
        }
    }
}

/// Returns the two directions of a route: from the connecting side, and back.
pub(super) fn directions_of(route: Route) -> [Direction; 2] {
    match route {
        Route::Link(Link { from, to }) => {
            [Direction::Peers(Link { from, to }), Direction::Peers(Link { from: to, to: from })]
        }
        Route::Client(node) => [Direction::ToNode(node), Direction::FromNode(node)],
    }
}
