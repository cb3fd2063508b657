//! The targets of a fault: named nodes (`n2 n4`), or a role with optional fallbacks (`leader n3`).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::lexer::{Unread, Words};
use crate::node_id::NodeId;

/// Whom a fault concerns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Victims {
    /// These nodes.
    Nodes(Vec<NodeId>),
    /// Whoever has a role when the moment has come.
    Role {
        /// Which.
        role: Role,
        /// Who is taken where nobody has it, and who comes first where there is a choice.
        otherwise: Vec<NodeId>,
    },
}

/// What a node can be to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It leads most groups with data.
    Leader,
    /// It does not.
    Follower,
    /// So many that the others are still a majority, and one more would be too many.
    Minority,
    /// So many that the others are none.
    Majority,
    /// It leads the controller's group.
    Controller,
    /// It leads a group that gives a shard away just now.
    Source,
    /// It leads a group that gets one.
    Recipient,
    /// It was started last.
    Fresh,
    /// Every node.
    All,
}

impl Role {
    /// All of them.
    pub const ALL: [Role; 9] = [
        Role::Leader,
        Role::Follower,
        Role::Minority,
        Role::Majority,
        Role::Controller,
        Role::Source,
        Role::Recipient,
        Role::Fresh,
        Role::All,
    ];

    /// How many nodes of a cluster have it at a time.
    #[must_use]
    pub fn count(self, nodes: usize) -> usize {
        match self {
            Role::Leader
            | Role::Follower
            | Role::Controller
            | Role::Source
            | Role::Recipient
            | Role::Fresh => 1,
            Role::Minority => (nodes.saturating_sub(1) / 2).max(1),
            Role::Majority => nodes / 2 + 1,
            Role::All => nodes,
        }
    }
}

impl Victims {
    /// The leader, or this node where nobody leads.
    #[must_use]
    pub fn leader(otherwise: NodeId) -> Victims {
        Victims::Role { role: Role::Leader, otherwise: vec![otherwise] }
    }

    /// How many they are of a cluster of so many nodes.
    #[must_use]
    pub fn count(&self, nodes: usize) -> usize {
        match self {
            Victims::Nodes(named) => named.len(),
            Victims::Role { role, .. } => role.count(nodes),
        }
    }

    /// The nodes that are named: all, or those that stand in.
    #[must_use]
    pub fn named(&self) -> &[NodeId] {
        match self {
            Victims::Nodes(nodes) | Victims::Role { otherwise: nodes, .. } => nodes,
        }
    }

    /// The same with these nodes in place, as they were found when the moment had come.
    #[must_use]
    pub fn found(&self, nodes: &[NodeId]) -> Victims {
        match self {
            Victims::Nodes(_) => Victims::Nodes(nodes.to_vec()),
            Victims::Role { role, .. } => Victims::Role { role: *role, otherwise: nodes.to_vec() },
        }
    }

    /// Reads what is printed.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Victims, Unread> {
        let role = Role::ALL.into_iter().find(|role| words.peek() == Some(role.to_string().as_str()));
        if let Some(role) = role {
            words.next("a role")?;
            return Ok(Victims::Role { role, otherwise: words.all() });
        }
        let mut nodes = vec![words.read("a node like n3, or a role like leader, follower, minority, all")?];
        nodes.extend(words.all::<NodeId>());
        Ok(Victims::Nodes(nodes))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Minority => "minority",
            Role::Majority => "majority",
            Role::Controller => "controller",
            Role::Source => "source",
            Role::Recipient => "recipient",
            Role::Fresh => "fresh",
            Role::All => "all",
        })
    }
}

impl fmt::Display for Victims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named: Vec<String> = self.named().iter().map(NodeId::to_string).collect();
        match self {
            Victims::Role { role, .. } if named.is_empty() => write!(f, "{role}"),
            Victims::Role { role, .. } => write!(f, "{role} {}", named.join(" ")),
            Victims::Nodes(_) => f.write_str(&named.join(" ")),
        }
    }
}
