//! The arguments of `kv groups join`: `g3` rejoins, and `g3=n4,n5,n6` is created.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use crate::wire::ids::IdError;
use crate::wire::{GroupId, MEMBERS_MAX, NodeId};

/// A group that joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Joining {
    group: GroupId,
    /// The nodes of a new group; `None` for one that rejoins.
    nodes: Option<BTreeSet<NodeId>>,
}

impl FromStr for Joining {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let id = |error: IdError| error.to_string();
        let Some((group, list)) = text.split_once('=') else {
            return Ok(Joining { group: text.parse().map_err(id)?, nodes: None });
        };
        let group: GroupId = group.parse().map_err(id)?;
        if list.is_empty() {
            return Err(format!("no nodes are named for {group}: `{group}=n4,n5,n6`"));
        }
        let mut nodes = BTreeSet::new();
        for node in list.split(',') {
            let node: NodeId = node.parse().map_err(id)?;
            if !nodes.insert(node) {
                return Err(format!("{node} is named twice for {group}"));
            }
        }
        if nodes.len() > MEMBERS_MAX {
            return Err(format!("{} nodes are named for {group}, the limit is {MEMBERS_MAX}", nodes.len()));
        }
        Ok(Joining { group, nodes: Some(nodes) })
    }
}

/// The groups to create, with their nodes.
pub(super) type NewGroups = BTreeMap<GroupId, BTreeSet<NodeId>>;

/// Separates new from rejoining groups.
///
/// # Errors
/// A message and a hint, if a group is repeated or both kinds are given.
pub(super) fn split_new_and_rejoining(
    groups: &[Joining],
) -> Result<(NewGroups, BTreeSet<GroupId>), (String, &'static str)> {
    let (mut created, mut rejoining) = (NewGroups::new(), BTreeSet::new());
    for Joining { group, nodes } in groups {
        if created.contains_key(group) || rejoining.contains(group) {
            return Err((format!("{group} is named twice"), "name each group once"));
        }
        match nodes {
            Some(nodes) => drop(created.insert(*group, nodes.clone())),
            None => drop(rejoining.insert(*group)),
        }
    }
    match (created.first_key_value(), rejoining.first()) {
        (Some((new, _)), Some(old)) => {
            Err((format!("cannot create {new} and rejoin {old} at once"), "give two commands"))
        }
        _ => Ok((created, rejoining)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joining_group_is_parsed_with_or_without_nodes() {
        let parse = |text: &str| text.parse::<Joining>();
        let nodes = Some(BTreeSet::from([4, 5, 6].map(NodeId)));
        assert_eq!(parse("g3=n6,n4,n5"), Ok(Joining { group: GroupId(3), nodes }));
        assert_eq!(parse("g3"), Ok(Joining { group: GroupId(3), nodes: None }));
        assert_eq!(parse("g3="), Err("no nodes are named for g3: `g3=n4,n5,n6`".to_owned()));
        assert_eq!(parse("g3=n4,n5,n4"), Err("n4 is named twice for g3".to_owned()));
        let many: Vec<String> = (1..=18).map(|node| format!("n{node}")).collect();
        let message = "18 nodes are named for g3, the limit is 17".to_owned();
        assert_eq!(parse(&format!("g3={}", many.join(","))), Err(message));
        for invalid in ["", "g", "3=n4", "g3=4", "g3=n4,", "g3=n4;n5"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
