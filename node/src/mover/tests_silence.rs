//! The mover's behaviour when the other group or its own log stalls.

use ordeal_client::wire::{AdminChange, Members, NodeId};

use super::tests_scripted::{DONOR, OTHER, RECIPIENT, Side, again, offer, progress, sending, upto};
use super::*;
use crate::controller;
use crate::shard::moving::{Cursor, MigrationOutcome, Stage};

/// The first of three groups, which own every third shard.
fn donor_of(own: &[ShardId]) -> Side {
    let members = Members::from([(NodeId(1), "127.0.0.1:1".to_owned())]);
    let groups = [DONOR, RECIPIENT, OTHER].map(|group| (group, members.clone())).into();
    let shards = own.last().expect("some").0 + 1;
    Side {
        machine: Machine::new(shards, own.iter().copied()),
        mover: Mover::new(DONOR),
        controller: controller::Machine::new(shards, &groups),
        waiting: 0,
    }
}

/// This includes a recipient that keeps reporting the same cursor, as it does when its disk is full.
#[test]
fn a_stalled_recipient_does_not_block_other_exports() {
    for is_silent in [true, false] {
        check_export_beside_stalled_ones(is_silent);
    }
}

fn check_export_beside_stalled_ones(is_silent: bool) {
    let own: Vec<ShardId> = (0..).step_by(3).map(ShardId).take(EXPORTS_MAX + 1).collect();
    let (&last, others) = own.split_last().expect("some");
    let mut donor = donor_of(&own);
    others.iter().for_each(|&shard| donor.admin(AdminChange::Move { shard, to: OTHER }));
    donor.admin(AdminChange::Move { shard: last, to: RECIPIENT });
    let leaves = |donor: &Side| matches!(donor.machine.stage(last), Stage::Leaving { .. });
    let Message::Progress { cursor, .. } = upto(0) else { panic!("exactly one export starts") };
    let pass = |donor: &mut Side, ticks| {
        for _tick in 0..ticks {
            donor.pass(1);
            for &shard in others.iter().filter(|_| !is_silent) {
                if let Stage::Leaving { id, .. } | Stage::Frozen { id, .. } = donor.machine.stage(shard) {
                    donor.handle(
                        OTHER,
                        Message::Progress { shard, id, fate: MigrationOutcome::Open, cursor: cursor.clone() },
                    );
                }
            }
        }
    };
    pass(&mut donor, IMPORT_TIMEOUT_TICKS - 1);
    assert!(!leaves(&donor), "the concurrency limit holds");
    pass(&mut donor, RETRY_TICKS);
    assert!(leaves(&donor), "the other exports make no progress");
}

/// Each export costs memory, and time at every poll.
#[test]
fn few_exports_start_for_an_unreachable_recipient() {
    let own: Vec<ShardId> = (0..).step_by(3).map(ShardId).take(3 * EXPORTS_MAX).collect();
    let mut donor = donor_of(&own);
    own.iter().for_each(|&shard| donor.admin(AdminChange::Move { shard, to: OTHER }));
    donor.pass(3 * IMPORT_TIMEOUT_TICKS);
    assert_eq!(donor.machine.migrating_shards().count(), EXPORTS_MAX);
}

/// One shard's chunks could otherwise use the whole send budget.
#[test]
fn exports_take_turns() {
    let own: Vec<ShardId> = (0..).step_by(3).map(ShardId).take(EXPORTS_MAX).collect();
    let mut donor = donor_of(&own);
    own.iter().for_each(|&shard| donor.admin(AdminChange::Move { shard, to: OTHER }));
    let firsts = (0..RETRY_TICKS * EXPORTS_MAX as u64).filter_map(|_| {
        donor.pass(1).into_iter().find_map(|action| match action {
            Action::Send(_, Message::Offer { shard, .. }) => Some(shard),
            _ => None,
        })
    });
    let firsts: std::collections::BTreeSet<ShardId> = firsts.collect();
    assert!(firsts.len() > 1, "always {firsts:?} before the others");
}

/// A frozen shard is unavailable until all of it has been sent.
#[test]
fn writes_during_a_recipient_outage_are_sent_before_the_freeze() {
    let (mut donor, _) = sending(1);
    let begun = donor.machine.applied();
    (2..100).for_each(|number| donor.put(number, 1));
    donor.handle(RECIPIENT, upto(begun));
    donor.pass(17 * CATCH_UP_TICKS);
    (100..5_000).for_each(|number| donor.put(number, 1));
    donor.handle(RECIPIENT, upto(begun));
    assert!(matches!(donor.stage(), Stage::Leaving { .. }));
}

/// The dirty set would grow without bound in memory and in snapshots. The controller reopens the move, which
/// starts with an empty set.
#[test]
fn dirty_keys_are_bounded_while_the_recipient_is_unreachable() {
    let (mut donor, _) = sending(1);
    // Their session is dirty too.
    (2..2 + DIRTY_MAX as u64).for_each(|number| donor.put(number, 1));
    donor.pass(IMPORT_TIMEOUT_TICKS - 1);
    assert!(matches!(donor.stage(), Stage::Leaving { .. }), "the recipient may still return");
    let actions = donor.pass(1);
    assert!(actions.iter().any(|action| matches!(action, Action::Ended { end: MoveEnd::Cancelled, .. })));
    assert_eq!(donor.stage(), Stage::Owned { epoch: 1 });
}

/// A busy shard reaches the limit on dirty keys long before its copy completes.
#[test]
fn a_long_copy_outlasts_a_silence() {
    let (mut donor, _) = sending(1);
    let begun = donor.machine.applied();
    (2..3 + DIRTY_MAX as u64).for_each(|number| donor.put(number, 1));
    donor.handle(RECIPIENT, upto(begun));
    donor.pass(2 * IMPORT_TIMEOUT_TICKS);
    assert!(matches!(donor.stage(), Stage::Leaving { .. }));
}

/// The recipient drops every chunk and keeps reporting the same cursor.
#[test]
fn the_donor_backs_off_from_a_recipient_with_a_full_disk() {
    let (mut donor, _) = sending(2 * CHUNKS_MAX as u64);
    let mut sent = 0;
    for _tick in 0..1_000 {
        let mut actions = donor.pass(1);
        if actions.iter().any(|action| matches!(action, Action::Send(_, Message::Offer { .. }))) {
            actions.extend(donor.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(Cursor::START))));
        }
        let bytes = actions.iter().map(|action| match action {
            Action::Send(_, Message::Part { bytes, .. }) => bytes.len(),
            Action::Send(..) | Action::Propose(_) | Action::Ended { .. } => 0,
        });
        sent += bytes.sum::<usize>();
    }
    assert!(sent < 16 * CHUNKS_MAX * CHUNK_BYTES, "{sent} bytes, which is more than 16 tries");
}

/// When commits are slow, duplicate proposals would slow them further.
#[test]
fn a_chunk_awaiting_commit_is_not_proposed_again() {
    let Action::Send(_, part) = again(&mut sending(1).0).remove(0) else { panic!("a part") };
    let mut recipient = Side::recipient();
    recipient.handle(DONOR, offer());
    let proposes = |recipient: &mut Side| {
        recipient.mover.handle(&recipient.machine, DONOR, part.clone());
        recipient.mover.actions().any(|action| matches!(action, Action::Propose(_)))
    };
    assert!(proposes(&mut recipient));
    recipient.waiting = 1;
    recipient.pass(3 * RETRY_TICKS);
    assert!(!proposes(&mut recipient), "the chunk is already in the log");
}
