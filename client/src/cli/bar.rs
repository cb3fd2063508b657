//! A one-line progress bar for shard migrations.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::status;
use crate::wire::{Configuration, GroupId, MoveStage, ShardId};

/// Timeout for one node's status. Slow nodes are ignored.
const STATUS_TIMEOUT: Duration = Duration::from_millis(200);
/// The bar's width in characters.
const WIDTH: usize = 24;

/// Returns a line such as `[######------------------]  25 %  1 of 4 shards migrated, s7: 12 of 4000 keys`.
pub(super) fn bar(now: &Configuration, affected: &BTreeSet<ShardId>, total: usize) -> String {
    let moving: Vec<ShardId> =
        affected.iter().copied().filter(|shard| now.moves.contains_key(shard)).collect();
    let migrated = total.saturating_sub(moving.len());
    let reports = reports(now, &moving);
    let parts = moving.iter().map(|&shard| copied(&reports, shard));
    let shares = parts
        .clone()
        .map(|(keys, keys_total)| if keys_total == 0 { 0.0 } else { keys as f64 / keys_total as f64 });
    let share = (migrated as f64 + shares.sum::<f64>()) / total.max(1) as f64;
    let keys = moving.iter().zip(parts).find(|(_, (_, keys_total))| *keys_total > 0);
    let keys = keys
        .map(|(shard, (keys, keys_total))| format!(", {shard}: {keys} of {keys_total} keys"))
        .unwrap_or_default();
    format!("{}  {migrated} of {total} shards migrated{keys}", draw(share))
}

/// A replica's report on a shard: its stage and key count.
type MoveReport = (ShardId, MoveStage, u64);

/// Collects reports from the groups involved in these migrations.
fn reports(now: &Configuration, moving: &[ShardId]) -> Vec<MoveReport> {
    let open = moving.iter().filter_map(|shard| now.moves.get(shard));
    let groups: BTreeSet<GroupId> = open.flat_map(|open| [open.from, open.to]).collect();
    let members =
        groups.iter().filter_map(|group| now.groups.get(group)).flat_map(|info| info.members.values());
    let addresses: BTreeSet<&String> = members.collect();
    let nodes = addresses.into_iter().filter_map(|address| status(address, STATUS_TIMEOUT).ok());
    let moves = nodes.flat_map(|node| node.groups).flat_map(|group| group.moves);
    moves.map(|migration| (migration.shard, migration.stage, migration.keys)).collect()
}

/// Keys copied and total keys. The total is 0 if unknown.
fn copied(reports: &[MoveReport], shard: ShardId) -> (u64, u64) {
    let max_keys = |is_counted: fn(MoveStage) -> bool| {
        let keys = reports.iter().filter(|(reported, stage, _)| *reported == shard && is_counted(*stage));
        keys.map(|(.., keys)| *keys).max().unwrap_or(0)
    };
    let migrated = max_keys(|stage| matches!(stage, MoveStage::Leaving | MoveStage::Frozen));
    (max_keys(|stage| stage == MoveStage::Arriving).min(migrated), migrated)
}

/// Draws a fraction from 0 to 1 as a bar.
fn draw(share: f64) -> String {
    let share = share.clamp(0.0, 1.0);
    let full = (0..WIDTH).filter(|&at| (at as f64) < share * WIDTH as f64).count();
    format!("[{}{}] {:3.0} %", "#".repeat(full), "-".repeat(WIDTH - full), share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_is_filled_in_proportion() {
        assert_eq!(draw(0.0), "[------------------------]   0 %");
        assert_eq!(draw(0.25), "[######------------------]  25 %");
        assert_eq!(draw(1.5), "[########################] 100 %");
    }

    #[test]
    fn progress_is_the_maximum_over_members_and_at_most_the_total() {
        let (s1, s2) = (ShardId(1), ShardId(2));
        let reports = [
            (s1, MoveStage::Leaving, 40),
            (s1, MoveStage::Leaving, 41),
            (s1, MoveStage::Arriving, 7),
            (s1, MoveStage::Arriving, 9),
            (s2, MoveStage::Frozen, 5),
            (s2, MoveStage::Arriving, 6),
        ];
        assert_eq!((copied(&reports, s1), copied(&reports, s2)), ((9, 41), (5, 5)));
        assert_eq!(copied(&reports, ShardId(3)), (0, 0));
    }
}
