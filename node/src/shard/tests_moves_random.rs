//! Random migrations among three groups, with unreliable messages, deposed leaders and retrying clients.

use ordeal_client::wire::{GroupId, MoveId};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use super::moving::{MigrationOutcome, Stage, Step};
use super::tests_clients::Clients;
use super::tests_moves::{CHUNK_BYTES, Encoded, SHARD, SHARDS, apply, keys, step};
use super::*;

/// The donor freezes when no more changes than this are left to be sent.
const FREEZE_CHANGES_MAX: usize = 3;

/// Three groups and every message sent so far, any of which may be delivered at any time.
struct World {
    rng: Pcg32,
    groups: Vec<Machine>,
    /// Past states of some groups, which act as leaders that do not know that they are deposed.
    former: Vec<(usize, Machine)>,
    sent: Vec<(usize, Encoded)>,
    clients: Clients,
    /// The donor's chunk size. Small chunks split sessions.
    chunk_bytes: usize,
    /// The open move: its id, donor, recipient and the recipient's epoch.
    open: Option<(u64, usize, usize, u64)>,
    moves: u64,
    adopted: u64,
    refused: u64,
    epoch: u64,
}

fn group(position: usize) -> GroupId {
    GroupId(u32::try_from(position).expect("there are three groups") + 1)
}

impl World {
    fn new(seed: u64) -> World {
        let mut groups =
            vec![Machine::new(SHARDS, [SHARD]), Machine::new(SHARDS, []), Machine::new(SHARDS, [])];
        let mut rng = Pcg32::seed_from_u64(seed);
        for machine in &mut groups {
            let ahead = rng.random_range(0..1_000);
            (1..=ahead).for_each(|index| machine.skip(index));
        }
        let chunk_bytes = [CHUNK_BYTES, 5 * CHUNK_BYTES, 50 * CHUNK_BYTES][rng.random_range(0..3)];
        World {
            rng,
            groups,
            former: Vec::new(),
            sent: Vec::new(),
            clients: Clients::new(4, 6, keys(), SHARDS),
            chunk_bytes,
            open: None,
            moves: 0,
            adopted: 0,
            refused: 0,
            epoch: 1,
        }
    }

    fn one_in(&mut self, many: u32) -> bool {
        self.rng.random_range(0..many) == 0
    }

    /// Sends a command to a group. It is delivered immediately, later, both or never.
    fn send(&mut self, to: usize, command: Encoded) {
        if !self.one_in(4) {
            self.deliver(to, &command);
        }
        self.sent.push((to, command));
    }

    /// Applies a step to a group.
    fn deliver(&mut self, to: usize, command: &Encoded) {
        let before = self.groups[to].stage(SHARD);
        let applied = apply(&mut self.groups[to], command);
        assert!(matches!(applied, Applied::Step(_)), "only steps are sent");
        if let (Stage::Arriving { .. }, Ok(Command::Move { step: Step::Adopt { .. }, .. })) =
            (before, Command::decode(command))
        {
            let after = self.groups[to].stage(SHARD);
            let taken = matches!(after, Stage::Arriving { .. } | Stage::Owned { .. });
            assert!(
                taken,
                "the received shard differs from the frozen one: only a bug can cause a seal mismatch"
            );
        }
        self.check();
    }

    /// At most one group serves the shard, and epochs never fall.
    fn check(&mut self) {
        for Machine { held, arriving, away, .. } in &self.groups {
            let elsewhere = |shard| arriving.contains_key(shard) || away.contains_key(shard);
            assert!(!held.keys().any(elsewhere), "a shard that is held is neither arriving nor away");
        }
        let owned = |stage: &Stage| match *stage {
            Stage::Owned { epoch } | Stage::Leaving { epoch, .. } => Some(epoch),
            Stage::Frozen { .. } | Stage::Arriving { .. } | Stage::Away { .. } | Stage::Absent => None,
        };
        let serving: Vec<u64> = self
            .groups
            .iter()
            .map(|machine| machine.stage(SHARD))
            .filter_map(|stage| owned(&stage))
            .collect();
        assert!(serving.len() <= 1, "two groups serve the shard, in epochs {serving:?}");
        if let [epoch] = serving[..] {
            assert!(epoch == self.epoch || epoch == self.epoch + 1, "epoch {epoch} after {}", self.epoch);
            self.epoch = epoch;
        }
    }

    /// Takes the next step of the open move as the current leader or as a deposed one. A deposed leader only
    /// sends to the recipient.
    fn drive(&mut self) {
        let Some((id, from, to, epoch)) = self.open else { return self.begin() };
        let arrived = self.groups[to].stage(SHARD);
        let stale =
            self.one_in(3).then(|| self.former.iter().rposition(|(owner, _)| *owner == from)).flatten();
        let seen = stale.map_or(&self.groups[from], |at| &self.former[at].1).clone();
        match seen.stage(SHARD) {
            Stage::Owned { epoch: at } if stale.is_none() && at + 1 == epoch => {
                self.continue_from_owned(id, from, to, epoch);
            }
            Stage::Leaving { id: of, .. } if of == MoveId(id) => {
                let Stage::Arriving { id: of, cursor, .. } = arrived else {
                    return self.send(to, step(id, Step::ImportBegin { epoch, from: group(from) }));
                };
                assert_eq!(of, MoveId(id), "one move at a time");
                let chunk = seen.chunk(SHARD, &cursor, self.chunk_bytes).expect("the shard is leaving");
                self.send(to, step(id, Step::chunk(&chunk.bytes)));
                let left =
                    seen.left_to_send(SHARD, &cursor, FREEZE_CHANGES_MAX + 1).expect("the shard is leaving");
                if stale.is_none() && self.one_in(20) {
                    self.send(from, step(id, Step::ExportCancel));
                } else if stale.is_none() && left <= FREEZE_CHANGES_MAX {
                    self.send(from, step(id, Step::Freeze));
                }
            }
            Stage::Frozen { id: of, .. } if of == MoveId(id) => {
                match self.groups[to].migration_outcome(SHARD, MoveId(id), epoch) {
                    MigrationOutcome::Adopted if stale.is_none() => {
                        self.send(from, step(id, Step::ExportDone));
                    }
                    MigrationOutcome::Refused if stale.is_none() => self.send(from, step(id, Step::Unfreeze)),
                    MigrationOutcome::Open | MigrationOutcome::Adopted | MigrationOutcome::Refused => {
                        self.send_the_last(&seen, id, to, epoch);
                    }
                }
            }
            Stage::Away { epoch: at, .. } if stale.is_none() && at == epoch => {
                (self.open, self.adopted) = (None, self.adopted + 1);
            }
            Stage::Owned { .. }
            | Stage::Leaving { .. }
            | Stage::Frozen { .. }
            | Stage::Away { .. }
            | Stage::Arriving { .. }
            | Stage::Absent => {}
        }
    }

    /// Continues a move that the donor has not begun or has finished.
    fn continue_from_owned(&mut self, id: u64, from: usize, to: usize, epoch: u64) {
        self.send(from, step(id, Step::ExportBegin { epoch: epoch - 1, to: group(to) }));
        if matches!(self.groups[from].stage(SHARD), Stage::Owned { .. }) {
            // The move is spent or its messages were lost, so the recipient refuses it.
            self.send(to, step(id, Step::Refuse { epoch }));
            if self.groups[to].migration_outcome(SHARD, MoveId(id), epoch) == MigrationOutcome::Refused {
                // Another move can begin only once this one never can.
                self.deliver(from, &step(id, Step::ExportBegin { epoch: epoch - 1, to: group(to) }));
                self.deliver(from, &step(id, Step::ExportCancel));
                (self.open, self.refused) = (None, self.refused + 1);
            }
        }
    }

    fn send_the_last(&mut self, seen: &Machine, id: u64, to: usize, epoch: u64) {
        if self.one_in(6) {
            return self.send(to, step(id, Step::Refuse { epoch }));
        }
        let Stage::Arriving { cursor, .. } = self.groups[to].stage(SHARD) else { return };
        let chunk = seen.chunk(SHARD, &cursor, self.chunk_bytes).expect("the shard is frozen");
        let left = seen.left_to_send(SHARD, &chunk.to, 1).expect("the shard is frozen");
        let bytes = &chunk.bytes;
        let seal = seen.seal(SHARD).expect("the shard is frozen");
        self.send(to, step(id, if left == 0 { Step::Adopt { seal, bytes } } else { Step::chunk(bytes) }));
    }

    /// Opens the next move from the shard's current owner.
    fn begin(&mut self) {
        let owner =
            self.groups.iter().position(|machine| matches!(machine.stage(SHARD), Stage::Owned { .. }));
        let from = owner.expect("no move is open");
        let to = (from + self.rng.random_range(1..3)) % 3;
        self.moves += 1;
        self.open = Some((self.moves, from, to, self.epoch + 1));
    }

    fn random_step(&mut self) {
        match self.rng.random_range(0..12) {
            0..4 => {
                let client_index = self.rng.random_range(0..self.clients.count());
                let to = self.rng.random_range(0..self.groups.len());
                self.clients.send_request(client_index, &mut self.groups[to], &mut self.rng);
            }
            4 => {
                let from = self.rng.random_range(0..self.groups.len());
                self.clients.read_all(&self.groups[from]);
            }
            5 => {
                let client_index = self.rng.random_range(0..self.groups.len());
                self.former.push((client_index, self.groups[client_index].clone()));
                let restored = Machine::restore(&self.groups[client_index].snapshot()).expect("our own");
                assert_eq!(restored, self.groups[client_index], "a snapshot holds the whole state");
                self.groups[client_index] = restored;
            }
            6 if !self.sent.is_empty() => {
                let client_index = self.rng.random_range(0..self.sent.len());
                let (to, command) = self.sent[client_index].clone();
                self.deliver(to, &command);
            }
            _ => self.drive(),
        }
    }
}

#[test]
fn one_group_serves_and_writes_apply_once_despite_loss_delay_and_duplication() {
    let (mut adopted, mut refused) = (0, 0);
    for seed in 0..200 {
        let mut world = World::new(seed);
        for _ in 0..600 {
            world.random_step();
        }
        (adopted, refused) = (adopted + world.adopted, refused + world.refused);
    }
    assert!(adopted > 1_000 && refused > 100, "{adopted} moves were adopted, {refused} refused");
}
