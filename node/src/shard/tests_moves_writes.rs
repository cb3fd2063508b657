//! Migrations under concurrent writes, with sessions larger than a chunk and replayed steps.

use ordeal_client::wire::txn::{Txn, TxnOp};
use ordeal_client::wire::{FRAME_BYTES_MAX, MoveId, RefusalReason, Reply, SessionId, VALUE_BYTES_MAX};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use super::moving::{Cursor, MigrationOutcome, Part, Stage, Step};
use super::tests_clients::Clients;
use super::tests_moves::{
    CHUNK_BYTES, Encoded, FROM, SHARD, SHARDS, TO, answer, append, apply, keys, recipient, step, steps,
};
use super::*;
use crate::kv::Op;

/// Whether a received chunk ends within a session.
fn is_cut(to: &Cursor) -> [bool; 2] {
    [
        matches!(to, Cursor::Sessions { after: Some((_, Some(_))) }),
        matches!(to, Cursor::Changes { part: Some(Part::Session { .. }), .. }),
    ]
}

/// The freeze may come while items, sessions or changes are being sent.
#[test]
fn concurrent_writes_migrate_with_their_cached_replies() {
    let (mut cut, mut changed) = ([0, 0], 0);
    for seed in 0..60 {
        let mut rng = Pcg32::seed_from_u64(seed);
        let (mut one, mut two) = (Machine::new(SHARDS, [SHARD]), recipient());
        let mut clients = Clients::new(3, 40, keys(), SHARDS);
        let send_request = |clients: &mut Clients, machine: &mut Machine, rng: &mut Pcg32| {
            clients.send_request(rng.random_range(0..clients.count()), machine, rng);
        };
        (0..200).for_each(|_| send_request(&mut clients, &mut one, &mut rng));
        steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
        steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
        let bytes_max = CHUNK_BYTES * rng.random_range(1..10);
        let freeze = rng.random_range(0..120);
        for round in 0.. {
            let Stage::Arriving { cursor, .. } = two.stage(SHARD) else { break };
            if round == freeze {
                steps(&mut one, 1, &[Step::Freeze]);
            }
            send_request(&mut clients, &mut one, &mut rng);
            let chunk = one.chunk(SHARD, &cursor, bytes_max).expect("the shard is leaving");
            for (count, cut) in cut.iter_mut().zip(is_cut(&chunk.to)) {
                *count += u32::from(cut);
            }
            changed += u32::from(matches!(chunk.to, Cursor::Changes { .. }));
            let (bytes, seal) = (&chunk.bytes, one.seal(SHARD));
            let is_last = one.left_to_send(SHARD, &chunk.to, 1) == Some(0);
            let last = seal.filter(|_| is_last).map(|seal| Step::Adopt { seal, bytes });
            steps(&mut two, 1, &[last.unwrap_or(Step::chunk(bytes))]);
        }
        assert_eq!(two.stage(SHARD), Stage::Owned { epoch: 2 }, "seed {seed}");
        clients.retry_all(&mut one);
        clients.retry_all(&mut two);
        steps(&mut one, 1, &[Step::ExportDone]);
        clients.retry_all(&mut one);
        (0..50).for_each(|_| send_request(&mut clients, &mut two, &mut rng));
    }
    assert!(
        cut[0] > 300 && cut[1] > 1_000 && changed > 2_000,
        "{cut:?} sessions split, {changed} chunks of changes"
    );
}

/// One entry may change more than a frame holds, for example by appending to many large values.
#[test]
fn the_changes_of_one_entry_are_split_across_chunks() {
    let (mut one, mut two) = (Machine::new(SHARDS, [SHARD]), recipient());
    answer(&mut one, &Command::OpenSession { shard: SHARD }.encode());
    let write = |sequence, key: &[u8], op| {
        let (session, settled) = (SessionId(1), 0);
        Command::Write { shard: SHARD, session, sequence, settled, key, op }.encode()
    };
    let long = vec![7; VALUE_BYTES_MAX - 1];
    for (sequence, key) in (1..).zip(&keys()) {
        answer(&mut one, &write(sequence, key, Op::Put(&long)));
    }
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }]);
    steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    let append = |key: &Vec<u8>| TxnOp::Append { key: key.clone(), tail: b"x".to_vec() };
    let txn = Txn { then: keys().iter().map(append).collect(), ..Txn::default() };
    let bytes = txn.to_bytes().expect("a valid transaction");
    let all = write(99, &keys()[0], Op::Txn(&bytes));
    let first = answer(&mut one, &all);
    steps(&mut one, 1, &[Step::Freeze]);
    let mut parts = 0;
    while let Stage::Arriving { cursor, .. } = two.stage(SHARD) {
        let chunk = one.chunk(SHARD, &cursor, 256 << 10).expect("the shard is frozen");
        assert!(chunk.bytes.len() < FRAME_BYTES_MAX - 1_000, "{} bytes", chunk.bytes.len());
        parts += u32::from(matches!(chunk.to, Cursor::Changes { .. }));
        let (bytes, seal) = (&chunk.bytes, one.seal(SHARD).expect("the shard is frozen"));
        let is_last = one.left_to_send(SHARD, &chunk.to, 1) == Some(0);
        steps(&mut two, 1, &[if is_last { Step::Adopt { seal, bytes } } else { Step::chunk(bytes) }]);
    }
    // The history retains 4 MiB of these changes.
    assert_eq!((two.stage(SHARD), parts), (Stage::Owned { epoch: 2 }, 13 + 3));
    assert_eq!(answer(&mut two, &all), first);
}

/// Two groups and all steps that each has applied.
struct Two {
    groups: [Machine; 2],
    received: [Vec<Encoded>; 2],
}

impl Two {
    fn send(&mut self, to: usize, id: u64, one: Step<'_>) {
        let command = step(id, one);
        apply(&mut self.groups[to], &command);
        self.received[to].push(command);
    }

    /// Moves the shard to the other group, which will own it in this epoch.
    fn move_to(&mut self, to: usize, id: u64, epoch: u64) {
        let (from, group) = (1 - to, |position: usize| [FROM, TO][position]);
        self.send(from, id, Step::ExportBegin { epoch: epoch - 1, to: group(to) });
        self.send(to, id, Step::ImportBegin { epoch, from: group(from) });
        self.send(from, id, Step::Freeze);
        while let Stage::Arriving { cursor, .. } = self.groups[to].stage(SHARD) {
            let chunk = self.groups[from].chunk(SHARD, &cursor, CHUNK_BYTES).expect("the shard is frozen");
            let left = self.groups[from].left_to_send(SHARD, &chunk.to, 1).expect("the shard is frozen");
            let (bytes, seal) = (&chunk.bytes, self.groups[from].seal(SHARD).expect("the shard is frozen"));
            self.send(to, id, if left == 0 { Step::Adopt { seal, bytes } } else { Step::chunk(bytes) });
        }
        self.send(from, id, Step::ExportDone);
        assert_eq!(self.groups[to].stage(SHARD), Stage::Owned { epoch });
    }

    /// Replays all earlier steps, in order and individually, and checks that none has an effect.
    fn replay_all(&mut self) {
        for (machine, received) in self.groups.iter_mut().zip(&self.received) {
            let before = (machine.digest(), machine.stage(SHARD));
            for command in received.iter().chain(received.iter().rev()) {
                apply(machine, command);
                assert_eq!(
                    (machine.digest(), machine.stage(SHARD)),
                    before,
                    "{:?}",
                    Command::decode(command)
                );
            }
        }
    }
}

/// A shard returns, and duplicates of the steps that moved it away arrive late.
#[test]
fn steps_of_a_finished_move_have_no_effect() {
    let mut rng = Pcg32::seed_from_u64(1);
    let mut clients = Clients::new(2, 10, keys(), SHARDS);
    let mut two =
        Two { groups: [Machine::new(SHARDS, [SHARD]), recipient()], received: [Vec::new(), Vec::new()] };
    for id in 1..=4 {
        let to = usize::try_from(id % 2).expect("0 or 1");
        (0..60).for_each(|_| clients.send_request(0, &mut two.groups[1 - to], &mut rng));
        two.move_to(to, id, id + 1);
        two.replay_all();
        (0..60).for_each(|_| clients.send_request(1, &mut two.groups[to], &mut rng));
        two.replay_all();
        two.groups.iter_mut().for_each(|group| clients.retry_all(group));
    }
}

/// The recipient rejects out-of-order chunks and serves nothing until it has the whole shard.
#[test]
fn chunks_apply_in_order_and_nothing_is_served_before_the_last() {
    let (mut one, mut two) = (Machine::new(SHARDS, [SHARD]), recipient());
    let mut clients = Clients::new(1, 40, keys(), SHARDS);
    let mut rng = Pcg32::seed_from_u64(1);
    (0..100).for_each(|_| clients.send_request(0, &mut one, &mut rng));
    steps(&mut one, 1, &[Step::ExportBegin { epoch: 1, to: TO }, Step::Freeze]);
    steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
    let (seal, mut at, mut parts) =
        (one.seal(SHARD).expect("the shard is frozen"), Cursor::START, Vec::new());
    loop {
        let chunk = one.chunk(SHARD, &at, CHUNK_BYTES).expect("the shard is frozen");
        at = chunk.to.clone();
        parts.push(chunk);
        if one.left_to_send(SHARD, &at, 1) == Some(0) {
            break;
        }
    }
    let wrong_group = Reply::Refused(RefusalReason::WrongGroup { shard: SHARD });
    for (number, part) in parts.iter().enumerate() {
        let before = two.digest();
        for other in parts.iter().filter(|other| *other != part) {
            let bytes = &other.bytes;
            steps(&mut two, 1, &[Step::chunk(bytes), Step::Adopt { seal, bytes }]);
        }
        steps(&mut two, 1, &[Step::ImportBegin { epoch: 2, from: FROM }]);
        assert_eq!(two.digest(), before, "only chunk {number} is accepted");
        let write = append(1, 100, 0, &keys()[0], "x");
        assert_eq!(
            [answer(&mut two, &write), two.read(&keys()[0])],
            [wrong_group.clone(), wrong_group.clone()]
        );
        assert_eq!(two.migration_outcome(SHARD, MoveId(1), 2), MigrationOutcome::Open);
        let bytes = &part.bytes;
        let is_last = number + 1 == parts.len();
        steps(&mut two, 1, &[if is_last { Step::Adopt { seal, bytes } } else { Step::chunk(bytes) }]);
    }
    assert_eq!(two.stage(SHARD), Stage::Owned { epoch: 2 });
    clients.retry_all(&mut two);
}
