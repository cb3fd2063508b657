//! The mover's behaviour when the other group or its own log stalls.

use ordeal_client::wire::{AdminChange, Members, NodeId};

use super::tests_scripted::{DONOR, OTHER, RECIPIENT, Side, again, offer, progress, sending, upto};
use super::*;
use crate::controller;
use crate::shard::moving::{Cursor, Fate, Stage};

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

/// Nor does one that always says the same: its disk may be full.
#[test]
fn a_recipient_that_takes_nothing_takes_nobodys_place() {
    for is_silent in [true, false] {
        leaves_beside_others_that_wait(is_silent);
    }
}

fn leaves_beside_others_that_wait(is_silent: bool) {
    let own: Vec<ShardId> = (0..).step_by(3).map(ShardId).take(EXPORTS_MAX + 1).collect();
    let (&last, others) = own.split_last().expect("some");
    let mut donor = donor_of(&own);
    others.iter().for_each(|&shard| donor.admin(AdminChange::Move { shard, to: OTHER }));
    donor.admin(AdminChange::Move { shard: last, to: RECIPIENT });
    let leaves = |donor: &Side| matches!(donor.machine.stage(last), Stage::Leaving { .. });
    let Message::Progress { cursor, .. } = upto(0) else { panic!("that is one") };
    let pass = |donor: &mut Side, ticks| {
        for _tick in 0..ticks {
            donor.pass(1);
            for &shard in others.iter().filter(|_| !is_silent) {
                if let Stage::Leaving { id, .. } | Stage::Frozen { id, .. } = donor.machine.stage(shard) {
                    donor.hear(
                        OTHER,
                        Message::Progress { shard, id, fate: Fate::Open, cursor: cursor.clone() },
                    );
                }
            }
        }
    };
    pass(&mut donor, FORSAKEN_TICKS - 1);
    assert!(!leaves(&donor), "so many at a time, and no more");
    pass(&mut donor, AGAIN_TICKS);
    assert!(leaves(&donor), "the others get nowhere");
}

/// Each that leaves takes memory, and time at each look.
#[test]
fn few_shards_leave_for_a_recipient_that_is_away() {
    let own: Vec<ShardId> = (0..).step_by(3).map(ShardId).take(3 * EXPORTS_MAX).collect();
    let mut donor = donor_of(&own);
    own.iter().for_each(|&shard| donor.admin(AdminChange::Move { shard, to: OTHER }));
    donor.pass(3 * FORSAKEN_TICKS);
    assert_eq!(donor.machine.on_their_way().count(), EXPORTS_MAX);
}

/// All that is sent at a time may be parts of one shard.
#[test]
fn shards_that_leave_take_turns() {
    let own: Vec<ShardId> = (0..).step_by(3).map(ShardId).take(EXPORTS_MAX).collect();
    let mut donor = donor_of(&own);
    own.iter().for_each(|&shard| donor.admin(AdminChange::Move { shard, to: OTHER }));
    let firsts = (0..AGAIN_TICKS * EXPORTS_MAX as u64).filter_map(|_| {
        donor.pass(1).into_iter().find_map(|wish| match wish {
            Action::Tell(_, Message::Offer { shard, .. }) => Some(shard),
            _ => None,
        })
    });
    let firsts: std::collections::BTreeSet<ShardId> = firsts.collect();
    assert!(firsts.len() > 1, "always {firsts:?} before the others");
}

/// A frozen shard is closed to its clients until all of it has been sent.
#[test]
fn what_was_written_while_the_recipient_was_away_is_sent_before_the_shard_is_frozen() {
    let (mut donor, _) = sending(1);
    let begun = donor.machine.applied();
    (2..100).for_each(|number| donor.put(number, 1));
    donor.hear(RECIPIENT, upto(begun));
    donor.pass(17 * CATCH_UP_TICKS);
    (100..5_000).for_each(|number| donor.put(number, 1));
    donor.hear(RECIPIENT, upto(begun));
    assert!(matches!(donor.stage(), Stage::Leaving { .. }));
}

/// It would grow without end, in memory and in snapshots. The controller opens the move again, and that begins with nothing noted.
#[test]
fn what_changes_is_not_noted_for_ever_for_a_recipient_that_is_away() {
    let (mut donor, _) = sending(1);
    // And their session.
    (2..2 + NOTED_MAX as u64).for_each(|number| donor.put(number, 1));
    donor.pass(FORSAKEN_TICKS - 1);
    assert!(matches!(donor.stage(), Stage::Leaving { .. }), "it may come back");
    let wishes = donor.pass(1);
    assert!(wishes.iter().any(|wish| matches!(wish, Action::Ended { end: MoveEnd::Cancelled, .. })));
    assert_eq!(donor.stage(), Stage::Owned { epoch: 1 });
}

/// A shard that is written to a lot has that much noted long before all of it is copied.
#[test]
fn a_long_copy_outlasts_a_silence() {
    let (mut donor, _) = sending(1);
    let begun = donor.machine.applied();
    (2..3 + NOTED_MAX as u64).for_each(|number| donor.put(number, 1));
    donor.hear(RECIPIENT, upto(begun));
    donor.pass(2 * FORSAKEN_TICKS);
    assert!(matches!(donor.stage(), Stage::Leaving { .. }));
}

/// It drops all that it is sent, and says each time that it is where it was.
#[test]
fn a_recipient_whose_disk_is_full_is_sent_less_and_less() {
    let (mut donor, _) = sending(2 * PARCELS_MAX as u64);
    let mut sent = 0;
    for _tick in 0..1_000 {
        let mut wishes = donor.pass(1);
        if wishes.iter().any(|wish| matches!(wish, Action::Tell(_, Message::Offer { .. }))) {
            wishes.extend(donor.hear(RECIPIENT, progress(Fate::Open, Some(Cursor::START))));
        }
        let bytes = wishes.iter().map(|wish| match wish {
            Action::Tell(_, Message::Part { bytes, .. }) => bytes.len(),
            Action::Tell(..) | Action::Propose(_) | Action::Ended { .. } => 0,
        });
        sent += bytes.sum::<usize>();
    }
    assert!(sent < 16 * PARCELS_MAX * PARCEL_BYTES, "{sent} bytes, which is more than 16 tries");
}

/// Where commits are slow, copies of what waits for them would make them slower still.
#[test]
fn a_part_that_waits_for_its_commit_is_not_proposed_again() {
    let Action::Tell(_, part) = again(&mut sending(1).0).remove(0) else { panic!("a part") };
    let mut recipient = Side::recipient();
    recipient.hear(DONOR, offer());
    let proposes = |recipient: &mut Side| {
        recipient.mover.hear(&recipient.machine, DONOR, part.clone());
        recipient.mover.wishes().any(|wish| matches!(wish, Action::Propose(_)))
    };
    assert!(proposes(&mut recipient));
    recipient.waiting = 1;
    recipient.pass(3 * AGAIN_TICKS);
    assert!(!proposes(&mut recipient), "it stands in the log");
}
