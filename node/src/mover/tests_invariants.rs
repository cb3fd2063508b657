//! Global invariants of the migration protocol. `shard::tests_clients` checks the replies to reads and
//! writes.

use std::collections::BTreeMap;

use ordeal_client::wire::{Configuration, GroupId, MoveId, ShardId};

use super::tests::Group;
use crate::shard::Command;
use crate::shard::moving::{MigrationOutcome, Stage, Step};
use crate::shard::tests_clients::Clients;

/// The observations that the invariants are checked against.
#[derive(Default)]
pub(super) struct Seen {
    /// The latest epoch known to each group and to the controller.
    epochs: BTreeMap<(Option<GroupId>, ShardId), u64>,
    /// The recipient's decision on an open migration.
    decided: BTreeMap<(ShardId, MoveId), MigrationOutcome>,
    /// The tick at which each frozen shard was frozen.
    frozen: BTreeMap<ShardId, u64>,
    pub(super) longest_frozen: u64,
}

impl Seen {
    /// Checks a command that a group has applied, given the shard's previous stage.
    pub(super) fn step(
        &mut self,
        groups: &BTreeMap<GroupId, Group>,
        (group, command, before): (GroupId, &Command<'_>, Stage),
        clients: &Clients,
    ) {
        let (machine, shard) = (&groups[&group].machine, command.shard());
        let after = machine.stage(shard);
        match (&before, &after) {
            // The adopted shard equals the frozen one.
            (Stage::Arriving { id, from, .. }, Stage::Owned { epoch }) => {
                let frozen = Stage::Frozen { epoch: epoch - 1, id: *id, to: group };
                assert_eq!(groups[from].machine.stage(shard), frozen, "{group} has adopted {shard}");
                clients.read_all(machine);
            }
            // The donor deletes the shard only after its adoption.
            (Stage::Frozen { id, to, .. }, Stage::Away { epoch, to: by }) => {
                assert_eq!(
                    (groups[to].machine.migration_outcome(shard, *id, *epoch), by),
                    (MigrationOutcome::Adopted, to)
                );
            }
            // The donor unfreezes only after a refusal.
            (Stage::Frozen { epoch, id, to }, Stage::Owned { epoch: now }) => {
                let outcome = groups[to].machine.migration_outcome(shard, *id, epoch + 1);
                assert_eq!(
                    (outcome, now),
                    (MigrationOutcome::Refused, epoch),
                    "{shard} is served by {group} again"
                );
            }
            (Stage::Owned { epoch } | Stage::Leaving { epoch, .. }, now) => {
                assert!(
                    serves(now) == Some(*epoch) || matches!(now, Stage::Frozen { .. }),
                    "{before:?}, {now:?}"
                );
            }
            (Stage::Absent | Stage::Away { .. }, now) => assert_eq!(serves(now), None, "{before:?}"),
            (Stage::Arriving { .. }, Stage::Absent | Stage::Away { .. }) => {
                let adopts = matches!(command, Command::Move { step: Step::Adopt { .. }, .. });
                assert!(
                    !adopts,
                    "the received shard differs from the frozen one: only a bug can cause a seal mismatch"
                );
            }
            (Stage::Frozen { .. } | Stage::Arriving { .. }, _) => {}
        }
        self.check_single_server(groups, shard);
        if let Some(epoch) = latest_epoch(&after) {
            self.check_epoch_monotonic(Some(group), shard, epoch);
        }
    }

    /// At most one group serves a shard, and it has the latest epoch.
    fn check_single_server(&self, groups: &BTreeMap<GroupId, Group>, shard: ShardId) {
        let stages: Vec<Stage> = groups.values().map(|group| group.machine.stage(shard)).collect();
        let serving: Vec<u64> = stages.iter().filter_map(serves).collect();
        let newest = stages.iter().filter_map(latest_epoch).max();
        assert!(
            serving.is_empty() || serving == newest.as_slice(),
            "{shard} is served in {serving:?} of {newest:?}"
        );
    }

    fn check_epoch_monotonic(&mut self, observer: Option<GroupId>, shard: ShardId, epoch: u64) {
        let newest = self.epochs.entry((observer, shard)).or_insert(epoch);
        assert!(epoch >= *newest, "{shard} fell from epoch {newest} to {epoch}, as {observer:?} knows it");
        *newest = epoch;
    }

    /// Checks the invariants after a tick.
    pub(super) fn tick(&mut self, now: u64, groups: &BTreeMap<GroupId, Group>, latest: &Configuration) {
        for (shard, owner) in latest.shards() {
            self.check_epoch_monotonic(None, shard, owner.epoch);
            let stages: Vec<Stage> = groups.values().map(|group| group.machine.stage(shard)).collect();
            let newest = stages.iter().filter_map(latest_epoch).max();
            assert!(
                newest >= Some(owner.epoch),
                "the controller knows {shard} in {owner:?}, groups in {newest:?}"
            );
            let frozen = stages.iter().any(|stage| matches!(stage, Stage::Frozen { .. }));
            if frozen && stages.iter().all(|stage| serves(stage).is_none()) {
                let since = *self.frozen.entry(shard).or_insert(now);
                self.longest_frozen = self.longest_frozen.max(now - since + 1);
            } else {
                self.frozen.remove(&shard);
            }
        }
        self.decided.retain(|(shard, id), _| latest.moves.get(shard).is_some_and(|open| open.id == *id));
        for (&shard, open) in &latest.moves {
            let outcome = groups[&open.to].machine.migration_outcome(shard, open.id, open.epoch + 1);
            let first = *self.decided.entry((shard, open.id)).or_insert(outcome);
            assert!(
                first == outcome || first == MigrationOutcome::Open,
                "{} was {first:?}, and is {outcome:?}",
                open.id
            );
            self.decided.insert((shard, open.id), outcome);
        }
    }
}

/// Every migration has ended without leftovers, and ownership matches the controller's.
pub(super) fn assert_settled(groups: &BTreeMap<GroupId, Group>, latest: &Configuration) {
    assert!(latest.moves.is_empty(), "moves do not end: {:?}", latest.moves);
    for (shard, owner) in latest.shards() {
        for (&id, group) in groups {
            let stage = group.machine.stage(shard);
            let fits = if id == owner.group {
                stage == Stage::Owned { epoch: owner.epoch }
            } else {
                matches!(stage, Stage::Away { .. } | Stage::Absent)
            };
            assert!(fits, "{shard} of {owner:?} at {id}: {stage:?}");
        }
    }
}

/// Returns the epoch in which the shard is served, if it is.
fn serves(stage: &Stage) -> Option<u64> {
    match *stage {
        Stage::Owned { epoch } | Stage::Leaving { epoch, .. } => Some(epoch),
        Stage::Frozen { .. } | Stage::Arriving { .. } | Stage::Away { .. } | Stage::Absent => None,
    }
}

/// Returns the latest ownership epoch that the stage records.
fn latest_epoch(stage: &Stage) -> Option<u64> {
    match *stage {
        Stage::Owned { epoch }
        | Stage::Leaving { epoch, .. }
        | Stage::Frozen { epoch, .. }
        | Stage::Away { epoch, .. } => Some(epoch),
        Stage::Arriving { .. } | Stage::Absent => None,
    }
}
