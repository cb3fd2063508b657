//! Watchers get every change once and in order, across migrations.

use ordeal_client::wire::txn::{Txn, TxnOp};
use ordeal_client::wire::{Change, Interest, Mark, RefusalReason, SessionId, ShardId, Version};

use super::moving::{Stage, Step};
use super::tests_moves::{
    CHUNK_BYTES, FROM, SHARD, SHARDS, TO, answer, append, keys, recipient, step, steps,
};
use super::*;
use crate::kv::{Kept, Op};

const ALL: Interest = Interest::Prefix(Vec::new());

fn whole(epoch: u64, index: u64) -> Mark {
    Mark::after(Version { epoch, index })
}

fn changes_after(machine: &Machine, behind: Mark) -> ChangeBatch {
    machine.changes(SHARD, &ALL, Some(behind), usize::MAX).expect("the changes are available")
}

/// Returns the changes that a watcher gets with a tiny limit per request.
fn changes_in_pieces(machine: &Machine, mut behind: Mark) -> Vec<Change> {
    let mut all = Vec::new();
    loop {
        let ChangeBatch { changes, upto, .. } =
            machine.changes(SHARD, &ALL, Some(behind), 1).expect("the changes are available");
        assert!(upto > behind || changes.is_empty(), "{upto} is after {behind}");
        assert!(changes.len() <= 1, "one byte is enough");
        behind = upto;
        if changes.is_empty() {
            return all;
        }
        all.extend(changes);
    }
}

/// Session 1, entries 2 to 6: two keys, of which the second is removed, and a transaction over three.
fn example() -> Machine {
    applied(Machine::new(SHARDS, [SHARD]))
}

fn applied(mut machine: Machine) -> Machine {
    let keys = keys();
    let write = |sequence, key: &[u8], op: Op<'_>| {
        let (session, settled) = (SessionId(1), sequence - 1);
        Command::Write { shard: SHARD, session, sequence, settled, key, op }.encode()
    };
    let put = |key: &Vec<u8>| TxnOp::Put { key: key.clone(), value: b"t".to_vec() };
    let txn = Txn { then: keys[..3].iter().map(put).collect(), ..Txn::default() };
    let txn = txn.to_bytes().expect("a valid transaction");
    for command in [
        Command::OpenSession { shard: SHARD }.encode(),
        write(1, &keys[0], Op::Put(b"a")),
        write(2, &keys[1], Op::Append(b"b")),
        write(3, &keys[1], Op::Delete),
        write(4, &keys[0], Op::Txn(&txn)),
        // None of these changes anything.
        write(4, &keys[0], Op::Txn(&txn)),
        write(5, &keys[4], Op::Delete),
        write(6, &keys[4], Op::Cas { expected: Some(b"x"), new: b"y" }),
    ] {
        answer(&mut machine, &command);
    }
    machine
}

/// A new leader may not yet have applied changes that its predecessor reported.
#[test]
fn a_watcher_ahead_of_the_replica_keeps_its_position() {
    let machine = example();
    let ahead = whole(1, machine.applied() + 2);
    assert_eq!(changes_after(&machine, ahead), ChangeBatch { changes: Vec::new(), upto: ahead, bytes: 0 });
}

#[test]
fn a_lower_retention_limit_survives_a_snapshot_restore() {
    let mut machine = applied(Machine::keeping(SHARDS, Kept::changes(2), [SHARD]));
    let mut restored = Machine::restore(&machine.snapshot()).expect("it was written just now");
    assert!(machine.snapshot().len() < example().snapshot().len());
    let put = Op::Put(b"z");
    let write = Command::Write {
        shard: SHARD,
        session: SessionId(1),
        sequence: 7,
        settled: 6,
        key: &keys()[0],
        op: put,
    }
    .encode();
    for machine in [&mut machine, &mut restored] {
        answer(machine, &write);
        let Err(RefusalReason::Compacted { oldest, .. }) =
            machine.changes(SHARD, &ALL, Some(Mark::BEGINNING), usize::MAX)
        else {
            panic!("most are gone")
        };
        assert_eq!(changes_after(machine, oldest).changes.len(), 2);
    }
    assert_eq!(machine.digest(), restored.digest());
}

fn expected() -> Vec<Change> {
    let keys = keys();
    let change = |key: usize, value: Option<&str>, mark| {
        let value = value.map(|value| value.as_bytes().to_vec());
        Change { key: keys[key].clone(), value, mark }
    };
    let within = |delivered| Mark { version: Version { epoch: 1, index: 5 }, delivered };
    vec![
        change(0, Some("a"), whole(1, 2)),
        change(1, Some("b"), whole(1, 3)),
        change(1, None, whole(1, 4)),
        change(0, Some("t"), within(1)),
        change(1, Some("t"), within(2)),
        change(2, Some("t"), whole(1, 5)),
    ]
}

#[test]
fn every_change_is_reported_once_followed_by_progress() {
    let (machine, expected) = (example(), expected());
    let ChangeBatch { changes, upto, .. } = changes_after(&machine, Mark::BEGINNING);
    assert_eq!((&changes, upto), (&expected, whole(1, 8)));
    assert_eq!(changes_in_pieces(&machine, Mark::BEGINNING), expected);
    for (at, change) in expected.iter().enumerate() {
        assert_eq!(changes_after(&machine, change.mark).changes, expected[at + 1..], "after {}", change.mark);
    }
    let now = machine.changes(SHARD, &ALL, None, usize::MAX).expect("the changes are available");
    assert_eq!((now.changes, now.upto), (vec![], whole(1, 8)));
    // A watcher that is ahead of this replica keeps its position.
    let ahead = changes_after(&machine, whole(1, 99));
    assert_eq!((ahead.changes, ahead.upto), (vec![], whole(1, 99)));
    let one = machine.changes(SHARD, &Interest::Key(keys()[1].clone()), Some(whole(1, 3)), usize::MAX);
    assert_eq!(one.expect("the changes are available").changes, [expected[2].clone(), expected[4].clone()]);
    let other = machine.changes(ShardId(0), &ALL, None, usize::MAX);
    assert_eq!(other, Err(RefusalReason::WrongGroup { shard: ShardId(0) }));
}

#[test]
fn a_restart_from_a_snapshot_loses_no_change() {
    let machine = example();
    let restored = Machine::restore(&machine.snapshot()).expect("a valid snapshot");
    assert_eq!(restored, machine);
    assert_eq!(changes_in_pieces(&restored, Mark::BEGINNING), expected());
}

/// Migrates the shard in small chunks.
fn migrate(from: &mut Machine, to: &mut Machine, id: u64) {
    let mut chunks = 0_u32;
    while let Stage::Arriving { cursor, .. } = to.stage(SHARD) {
        let chunk = from.chunk(SHARD, &cursor, CHUNK_BYTES).expect("the shard is leaving");
        let (bytes, is_last) = (&chunk.bytes, from.left_to_send(SHARD, &chunk.to, 1) == Some(0));
        match from.seal(SHARD).filter(|_| is_last) {
            Some(seal) => steps(to, id, &[Step::Adopt { seal, bytes }]),
            None if chunk.to == cursor => steps(from, id, &[Step::Freeze]),
            None => steps(to, id, &[Step::chunk(bytes)]),
        }
        // Either side may restart from a snapshot at any time. After each of thousands of chunks, that is quadratic.
        chunks += 1;
        if chunks < 100 || chunks.is_multiple_of(100) || !matches!(to.stage(SHARD), Stage::Arriving { .. }) {
            *to = Machine::restore(&to.snapshot()).expect("a valid snapshot");
        }
    }
}

#[test]
fn a_watcher_resumes_at_the_next_owner() {
    let (mut one, mut two) = (example(), recipient());
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
    steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    let arriving = two.changes(SHARD, &ALL, Some(Mark::BEGINNING), usize::MAX);
    assert_eq!(
        arriving,
        Err(RefusalReason::WrongGroup { shard: SHARD }),
        "an incoming shard reports no changes yet"
    );
    for sequence in 7..10 {
        answer(&mut one, &append(1, sequence, sequence - 1, &keys()[3], "w"));
    }
    let before = changes_after(&one, Mark::BEGINNING).changes;
    assert_eq!(before.len(), expected().len() + 3);
    migrate(&mut one, &mut two, 1);
    assert_eq!(two.stage(SHARD), Stage::Owned { epoch: 2 });
    let frozen = one.changes(SHARD, &ALL, Some(Mark::BEGINNING), usize::MAX);
    assert_eq!(frozen, Err(RefusalReason::Frozen { shard: SHARD }));
    answer(&mut two, &append(1, 10, 9, &keys()[3], "n"));
    let after = changes_in_pieces(&two, Mark::BEGINNING);
    assert_eq!(after[..before.len()], before);
    assert_eq!(after.len(), before.len() + 1);
    assert_eq!(
        (after.last().expect("one").mark, changes_after(&two, whole(1, 8)).upto),
        (whole(2, two.applied()), whole(2, two.applied()))
    );
    for (at, change) in after.iter().enumerate() {
        assert_eq!(changes_after(&two, change.mark).changes, after[at + 1..], "after {}", change.mark);
    }
    super::tests_moves::apply(&mut one, &step(1, Step::ExportDone));
    let moved = Err(RefusalReason::Moved { shard: SHARD, epoch: 2, group: TO });
    assert_eq!(one.changes(SHARD, &ALL, None, usize::MAX), moved);
}

/// During the copy the donor evicts both sent and unsent changes. Both sides must end with the same history.
#[test]
fn changes_evicted_during_a_move_are_reported_as_such_by_the_next_owner() {
    let (mut one, mut two) = (example(), recipient());
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
    steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    let mut sequence = 6;
    let mut write = |machine: &mut Machine, times: u64| {
        for _ in 0..times {
            sequence += 1;
            let op = Op::Put(b"x");
            let (session, settled, key) = (SessionId(1), sequence - 1, &keys()[3][..]);
            answer(machine, &Command::Write { shard: SHARD, session, sequence, settled, key, op }.encode());
        }
    };
    for round in 0..100 {
        let Stage::Arriving { cursor, .. } = two.stage(SHARD) else { panic!("the shard is arriving") };
        let chunk = one.chunk(SHARD, &cursor, 10 * CHUNK_BYTES).expect("the shard is leaving");
        steps(&mut two, 1, &[Step::chunk(&chunk.bytes)]);
        write(&mut one, if round == 50 { 9_000 } else { 1 });
    }
    migrate(&mut one, &mut two, 1);
    assert_eq!(two.stage(SHARD), Stage::Owned { epoch: 2 });
    let compacted = two.changes(SHARD, &ALL, Some(Mark::BEGINNING), usize::MAX);
    let Err(RefusalReason::Compacted { shard: SHARD, oldest }) = compacted else { panic!("{compacted:?}") };
    let left = changes_after(&two, oldest).changes;
    assert_eq!(left.len(), 8_192, "the retention limit of one of two shards");
    assert!(left.iter().all(|change| change.mark > oldest));
    let marks: Vec<u64> = left.iter().map(|change| change.mark.version.index).collect();
    assert!(marks.windows(2).all(|pair| pair[0] + 1 == pair[1]), "none is missing");
    assert_eq!(marks[0], oldest.version.index + 1);
    let before = Mark { version: Version { index: oldest.version.index - 1, ..oldest.version }, ..oldest };
    assert_eq!(
        two.changes(SHARD, &ALL, Some(before), 1),
        Err(RefusalReason::Compacted { shard: SHARD, oldest })
    );
}
