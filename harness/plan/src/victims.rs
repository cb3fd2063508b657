//! The targets of a fault: named nodes (`n2 n4`), or a role with optional fallbacks (`leader n3`).
//!
//! After an event trigger, `it` is the node of the event. Until the event comes, that is an empty list of nodes.

use std::fmt;

use ordeal_base::text::write_name;
use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use super::lexer::{SyntaxError, Words};

/// The nodes that a fault targets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Victims {
    /// These nodes.
    Nodes(Vec<NodeId>),
    /// The nodes that have a role when the fault is injected.
    Role {
        /// The role.
        role: Role,
        /// The fallback if no node has the role, and the order of preference if several do.
        otherwise: Vec<NodeId>,
    },
}

/// A node's role in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The leader of the most data groups.
    Leader,
    /// Any node other than the leader.
    Follower,
    /// The largest set of nodes that leaves a majority.
    Minority,
    /// Enough nodes that the rest are not a majority.
    Majority,
    /// The leader of the controller group.
    Controller,
    /// The leader of a group that is donating a shard.
    Source,
    /// The leader of a group that is receiving a shard.
    Recipient,
    /// The most recently started node.
    Fresh,
    /// Every node.
    All,
    /// The node that `leader` stood for in the first timed fault that used that word, and before that the leader.
    #[serde(rename = "first-leader")]
    FirstLeader,
    /// The other end of the turn that has triggered the fault.
    Peer,
}

impl Role {
    /// The roles that any fault can name.
    pub const ALL: [Role; 10] = [
        Role::Leader,
        Role::Follower,
        Role::Minority,
        Role::Majority,
        Role::Controller,
        Role::Source,
        Role::Recipient,
        Role::Fresh,
        Role::All,
        Role::FirstLeader,
    ];

    /// Returns how many nodes have this role in a cluster of `nodes`.
    #[must_use]
    pub fn count(self, nodes: usize) -> usize {
        match self {
            Role::Leader
            | Role::Follower
            | Role::Controller
            | Role::Source
            | Role::Recipient
            | Role::Fresh
            | Role::FirstLeader
            | Role::Peer => 1,
            Role::Minority => (nodes.saturating_sub(1) / 2).max(1),
            Role::Majority => nodes / 2 + 1,
            Role::All => nodes,
        }
    }
}

impl Victims {
    /// The node of the triggering event.
    pub const IT: Victims = Victims::Nodes(Vec::new());

    /// The other end of the triggering turn.
    pub const PEER: Victims = Victims::Role { role: Role::Peer, otherwise: Vec::new() };

    /// Targets the leader, or `otherwise` if there is none.
    #[must_use]
    pub fn leader(otherwise: NodeId) -> Victims {
        Victims::Role { role: Role::Leader, otherwise: vec![otherwise] }
    }

    /// Returns the number of victims in a cluster of `nodes`.
    #[must_use]
    pub fn count(&self, nodes: usize) -> usize {
        match self {
            Victims::Nodes(named) => named.len(),
            Victims::Role { role, .. } => role.count(nodes),
        }
    }

    /// Returns the named nodes, or the fallbacks of a role.
    #[must_use]
    pub fn named(&self) -> &[NodeId] {
        match self {
            Victims::Nodes(nodes) | Victims::Role { otherwise: nodes, .. } => nodes,
        }
    }

    /// Returns a copy that names `nodes`, the result of resolving the victims at injection time.
    #[must_use]
    pub fn found(&self, nodes: &[NodeId]) -> Victims {
        match self {
            Victims::Nodes(_) => Victims::Nodes(nodes.to_vec()),
            Victims::Role { role, .. } => Victims::Role { role: *role, otherwise: nodes.to_vec() },
        }
    }

    /// Parses victims in their printed form.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Victims, SyntaxError> {
        if let Ok(role) = words.one_of(&Role::ALL) {
            // `all` ignores the numbers after it, but `all worker` must not hit other roles.
            if role == Role::All && words.peek_name().is_some() {
                return Ok(Victims::Nodes(words.nodes()));
            }
            return Ok(Victims::Role { role, otherwise: words.nodes() });
        }
        if words.has_event && words.take("it") {
            return Ok(Victims::IT);
        }
        if words.has_peer && words.take("peer") {
            return Ok(Victims::PEER);
        }
        let nodes = words.nodes();
        if nodes.is_empty() && !words.has_event {
            return Err(words.error(match words.names {
                Some(_) => "a name, a node like n3, or one of leader, follower, minority, all",
                None => "a node like n3, or a role like leader, follower, minority, all",
            }));
        }
        Ok(Victims::Nodes(nodes))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, f)
    }
}

impl fmt::Display for Victims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named: Vec<String> = self.named().iter().map(NodeId::to_string).collect();
        match self {
            Victims::Role { role, .. } if named.is_empty() => write!(f, "{role}"),
            Victims::Role { role, .. } => write!(f, "{role} {}", named.join(" ")),
            Victims::Nodes(_) if named.is_empty() => f.write_str("it"),
            Victims::Nodes(_) => f.write_str(&named.join(" ")),
        }
    }
}
