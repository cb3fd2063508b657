//! Scripted tests of single migration steps.

use std::sync::Arc;

use ordeal_client::wire::{GroupId, MoveId, RefusalReason, Reply, SessionId, ShardId, Version, shard_of};

use super::moving::{Cursor, MigrationOutcome, Stage, Step};
use super::*;
use crate::kv::{Op, SESSIONS_MAX};

pub(super) const SHARDS: u32 = 2;
pub(super) const SHARD: ShardId = ShardId(1);

/// A chunk size so small that a shard of a few keys needs many chunks.
pub(super) const CHUNK_BYTES: usize = 100;

/// An encoded command, as stored in the log.
pub(super) type Encoded = Arc<[u8]>;

pub(super) fn step(id: u64, step: Step<'_>) -> Encoded {
    Command::Move { shard: SHARD, id: MoveId(id), step }.encode()
}

pub(super) fn apply(machine: &mut Machine, command: &Encoded) -> Applied {
    machine.apply(machine.applied() + 1, command)
}

pub(super) fn steps(machine: &mut Machine, id: u64, steps: &[Step<'_>]) {
    for &one in steps {
        apply(machine, &step(id, one));
    }
}

pub(super) fn answer(machine: &mut Machine, command: &Encoded) -> Reply {
    match apply(machine, command) {
        Applied::Reply(reply) => reply,
        Applied::Step(_) => panic!("a client command has a reply"),
    }
}

/// Keys of the shard that moves.
pub(super) fn keys() -> Vec<Vec<u8>> {
    let all = (0..).map(|number| format!("key-{number}").into_bytes());
    all.filter(|key| shard_of(key, SHARDS) == SHARD).take(12).collect()
}

pub(super) fn append(session: u64, sequence: u64, settled: u64, key: &[u8], tail: &str) -> Encoded {
    let (session, op) = (SessionId(session), Op::Append(tail.as_bytes()));
    Command::Write { shard: SHARD, session, sequence, settled, key, op }.encode()
}

fn donor() -> Machine {
    let mut machine = Machine::new(SHARDS, [SHARD]);
    answer(&mut machine, &Command::OpenSession { shard: SHARD }.encode());
    for (number, key) in (1..).zip(&keys()) {
        answer(&mut machine, &append(1, number, number - 1, key, "x"));
    }
    machine
}

pub(super) fn recipient() -> Machine {
    let mut machine = Machine::new(SHARDS, [ShardId(0)]);
    (1..=100).for_each(|index| machine.skip(index));
    machine
}

pub(super) const TO: GroupId = GroupId(2);
pub(super) const FROM: GroupId = GroupId(1);

/// Sends chunks until nothing is left.
fn copy(from: &Machine, to: &mut Machine, id: u64) {
    while let Stage::Arriving { cursor, .. } = to.stage(SHARD) {
        let chunk = from.chunk(SHARD, &cursor, CHUNK_BYTES).expect("the shard is leaving");
        if chunk.to == cursor {
            return;
        }
        steps(to, id, &[Step::chunk(&chunk.bytes)]);
    }
}

fn adopt(from: &Machine, to: &mut Machine, id: u64) {
    copy(from, to, id);
    let Stage::Arriving { cursor, .. } = to.stage(SHARD) else { panic!("the shard is arriving") };
    let chunk = from.chunk(SHARD, &cursor, CHUNK_BYTES).expect("the shard is frozen");
    let seal = from.seal(SHARD).expect("the shard is frozen");
    steps(to, id, &[Step::Adopt { seal, bytes: &chunk.bytes }]);
}

#[test]
fn a_shard_moves_with_its_sessions_and_versions_keep_increasing() {
    let (mut one, mut two) = (donor(), recipient());
    let key = &keys()[0];
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
    steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    copy(&one, &mut two, 1);
    // A write during the copy migrates with its cached reply, however late it is.
    let late = append(1, 13, 12, key, "y");
    let written = answer(&mut one, &late);
    let Reply::Written { created, replaced } = written else { panic!("the shard is served") };
    assert!(replaced < Some(created));
    steps(&mut one, 1, &[Step::Freeze]);
    let frozen = Reply::Refused(RefusalReason::Frozen { shard: SHARD });
    assert_eq!([answer(&mut one, &late), one.read(key)], [frozen.clone(), frozen]);
    adopt(&one, &mut two, 1);
    assert_eq!(two.stage(SHARD), Stage::Owned { epoch: 2 });
    assert_eq!(answer(&mut two, &late), written, "a retry at the new owner is answered as before");
    let next = answer(&mut two, &append(1, 14, 13, key, "z"));
    let version = Version { epoch: 2, index: two.applied() };
    assert_eq!(next, Reply::Written { created: version, replaced: Some(created) });
    assert_eq!(two.read(key), Reply::Value(Some((b"xyz".to_vec(), version))));
    let Reply::SessionOpened(other) = answer(&mut two, &Command::OpenSession { shard: SHARD }.encode())
    else {
        panic!("sessions are opened here now")
    };
    assert_ne!(other, SessionId(1), "session ids stay unique although the log indexes differ");
    steps(&mut one, 1, &[Step::ExportDone]);
    assert_eq!(one.stage(SHARD), Stage::Away { epoch: 2, to: TO });
    let moved = Reply::Refused(RefusalReason::Moved { shard: SHARD, epoch: 2, group: TO });
    assert_eq!([answer(&mut one, &late), one.read(key)], [moved.clone(), moved]);
    assert_eq!((one.keys(), two.keys()), (0, 12));
}

#[test]
fn a_cancelled_move_never_restarts() {
    let (mut one, mut two) = (donor(), recipient());
    let begin = Step::ExportBegin { epoch: 1, to: TO };
    steps(&mut one, 1, &[begin, Step::ExportCancel, begin]);
    assert_eq!(one.stage(SHARD), Stage::Owned { epoch: 1 });
    steps(&mut two, 1, &[Step::Refuse { epoch: 2 }, Step::ImportBegin { epoch: 2, from: FROM }]);
    assert_eq!(
        (two.stage(SHARD), two.migration_outcome(SHARD, MoveId(1), 2)),
        (Stage::Absent, MigrationOutcome::Refused)
    );
    // The next move starts, and cannot be cancelled once the shard is frozen.
    steps(&mut one, 2, &[begin, Step::Freeze, Step::ExportCancel, Step::Unfreeze]);
    assert_eq!(one.stage(SHARD), Stage::Owned { epoch: 1 });
    steps(&mut two, 2, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    assert!(matches!(two.stage(SHARD), Stage::Arriving { id: MoveId(2), .. }));
    steps(&mut one, 3, &[Step::ExportBegin { epoch: 2, to: TO }]);
    assert_eq!(one.stage(SHARD), Stage::Owned { epoch: 1 }, "the epoch differs");
    // The two steps that end a freeze have no effect on a shard that is still served.
    steps(&mut one, 3, &[begin, Step::ExportDone, Step::Unfreeze]);
    assert_eq!(one.stage(SHARD), Stage::Leaving { epoch: 1, id: MoveId(3), to: TO });
}

/// The session table holds the sessions used since some moment, so those that expire during the copy are
/// dropped.
#[test]
fn sessions_that_expire_during_a_move_are_dropped() {
    let (mut one, mut two) = (donor(), recipient());
    let open = Command::OpenSession { shard: SHARD }.encode();
    while one.sessions() < SESSIONS_MAX {
        answer(&mut one, &open);
    }
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
    steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    copy(&one, &mut two, 1);
    (0..5).for_each(|_| drop(answer(&mut one, &open)));
    let late = append(1, 13, 12, &keys()[0], "y");
    assert_eq!(answer(&mut one, &late), Reply::Refused(RefusalReason::SessionUnknown), "it has expired");
    steps(&mut one, 1, &[Step::Freeze]);
    adopt(&one, &mut two, 1);
    assert_eq!((two.stage(SHARD), two.sessions()), (Stage::Owned { epoch: 2 }, SESSIONS_MAX));
    assert_eq!(answer(&mut two, &late), Reply::Refused(RefusalReason::SessionUnknown));
}

#[test]
fn the_recipient_decides_once() {
    let (mut one, mut two) = (donor(), recipient());
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
    steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    steps(&mut one, 1, &[Step::Freeze]);
    let mut refused = two.clone();
    adopt(&one, &mut two, 1);
    steps(&mut two, 1, &[Step::Refuse { epoch: 2 }]);
    assert_eq!(
        (two.stage(SHARD), two.migration_outcome(SHARD, MoveId(1), 2)),
        (Stage::Owned { epoch: 2 }, MigrationOutcome::Adopted)
    );
    copy(&one, &mut refused, 1);
    let Stage::Arriving { cursor, .. } = refused.stage(SHARD) else { panic!("the shard is arriving") };
    let last = one.chunk(SHARD, &cursor, CHUNK_BYTES).expect("the shard is frozen");
    let seal = one.seal(SHARD).expect("the shard is frozen");
    steps(&mut refused, 1, &[Step::Refuse { epoch: 2 }, Step::Adopt { seal, bytes: &last.bytes }]);
    assert_eq!(
        (refused.stage(SHARD), refused.migration_outcome(SHARD, MoveId(1), 2)),
        (Stage::Absent, MigrationOutcome::Refused)
    );
}

#[test]
fn a_shard_that_differs_from_the_frozen_one_is_refused() {
    for case in 0..4 {
        let (mut one, mut two) = (donor(), recipient());
        steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }, Step::Freeze]);
        steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
        copy(&one, &mut two, 1);
        let Stage::Arriving { cursor, .. } = two.stage(SHARD) else { panic!("the shard is arriving") };
        let last = one.chunk(SHARD, &cursor, CHUNK_BYTES).expect("the shard is frozen");
        let mut seal = one.seal(SHARD).expect("the shard is frozen");
        match case {
            0 => seal.digest ^= 1,
            1 => seal.keys -= 1,
            2 => seal.oldest_use = u64::MAX,
            _ => {}
        }
        steps(&mut two, 1, &[Step::Adopt { seal, bytes: &last.bytes }]);
        let outcome = if case < 3 { MigrationOutcome::Refused } else { MigrationOutcome::Adopted };
        assert_eq!(two.migration_outcome(SHARD, MoveId(1), 2), outcome, "{case}");
    }
}

/// A snapshot taken during a move round-trips and detects corruption like any other.
#[test]
fn a_damaged_snapshot_of_a_move_is_an_error() {
    let (mut one, mut two) = (donor(), recipient());
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }, Step::ExportCancel]);
    steps(&mut one, 2, &[Step::ExportBegin { epoch: 1, to: TO }]);
    answer(&mut one, &append(1, 13, 12, &keys()[0], "y"));
    steps(&mut one, 2, &[Step::Freeze]);
    steps(&mut two, 2, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    copy(&one, &mut two, 2);
    let mut three = one.clone();
    steps(&mut three, 2, &[Step::ExportDone]);
    for machine in [one, two, three] {
        let bytes = machine.snapshot();
        assert_eq!(Machine::restore(&bytes), Ok(machine.clone()));
        for cut in 0..bytes.len() {
            assert!(Machine::restore(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            if let Ok(restored) = Machine::restore(&damaged) {
                assert_ne!(restored.applied(), machine.applied(), "byte {at} went unnoticed");
            }
        }
    }
}

#[test]
fn an_invalid_chunk_is_rejected() {
    let mut one = donor();
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
    let chunk = one.chunk(SHARD, &Cursor::START, CHUNK_BYTES).expect("the shard is leaving").bytes;
    assert!(super::import::Contents::read(&chunk, SHARD, SHARDS).is_ok());
    for cut in 0..chunk.len() {
        assert!(super::import::Contents::read(&chunk[..cut], SHARD, SHARDS).is_err(), "cut at {cut}");
    }
    assert!(super::import::Contents::read(&chunk, ShardId(0), SHARDS).is_err(), "keys of another shard");
}
