//! Formats a controller configuration: shard owners and open migrations.

use serde_json::{Map, Value, json};

use super::outcome::line_without_key;
use crate::wire::{Configuration, Members, Owner};

/// Formats a configuration as text.
pub(super) fn as_text(configuration: &Configuration) -> String {
    let mut text = format!("configuration {}\n", configuration.number);
    for &group in configuration.groups.keys() {
        let owned: Vec<u32> = (configuration.shards())
            .filter(|(_, Owner { group: owner, .. })| *owner == group)
            .map(|(shard, _)| shard.0)
            .collect();
        text += &format!("{group}  {} shards  {}\n", owned.len(), ranges(&owned));
    }
    for (shard, open) in &configuration.moves {
        let unwanted = if open.unwanted { ", cancelled" } else { "" };
        text += &format!("{shard} moves from {} to {}{unwanted}\n", open.from, open.to);
    }
    text
}

/// Formats shards as ranges: `s0-s3 s7`.
fn ranges(shards: &[u32]) -> String {
    let runs = shards.chunk_by(|one, next| one + 1 == *next);
    let parts = runs.map(|run| match run {
        [one] => format!("s{one}"),
        [first, .., last] => format!("s{first}-s{last}"),
        [] => String::new(),
    });
    parts.collect::<Vec<_>>().join(" ")
}

/// Formats a configuration as JSON.
pub(super) fn as_json(command: &str, configuration: &Configuration) -> Map<String, Value> {
    let mut line = line_without_key(command, "done");
    line.insert("number".into(), json!(configuration.number));
    let owners = configuration.owners.iter();
    let owners = owners.map(|owner| json!({"group": owner.group.to_string(), "epoch": owner.epoch}));
    line.insert("owners".into(), owners.collect());
    let moves = configuration.moves.iter().map(|(shard, open)| {
        json!({"shard": shard.to_string(), "from": open.from.to_string(), "to": open.to.to_string(), "unwanted": open.unwanted})
    });
    line.insert("moves".into(), moves.collect());
    let groups = configuration.groups.iter().map(|(group, info)| {
        (group.to_string(), json!({"members": members_as_json(&info.members), "leaving": info.leaving}))
    });
    line.insert("groups".into(), groups.collect::<Map<_, _>>().into());
    line
}

pub(super) fn members_as_json(members: &Members) -> Value {
    let members = members.iter().map(|(node, address)| (node.to_string(), json!(address)));
    members.collect::<Map<_, _>>().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_lists_are_abbreviated() {
        assert_eq!(ranges(&[0, 1, 2, 3, 7, 9, 10]), "s0-s3 s7 s9-s10");
        assert_eq!(ranges(&[]), "");
    }
}
