//! Scripted tests of one mover, in which the test supplies its log and the other group.

use ordeal_client::wire::{AdminChange, CommandId, Mark, Members, NodeId, SessionId, Version, shard_of};

use super::message::ChunkRange;
use super::*;
use crate::controller;
use crate::kv::Op;
use crate::shard::moving::{Cursor, MigrationOutcome, Stage};

const SHARDS: u32 = 4;
/// The shard that the first move migrates.
const SHARD: ShardId = ShardId(0);
const MOVE: MoveId = MoveId(1);
pub(super) const DONOR: GroupId = GroupId(1);
pub(super) const RECIPIENT: GroupId = GroupId(2);
/// A group that is not involved in the move.
pub(super) const OTHER: GroupId = GroupId(3);

/// One group.
pub(super) struct Side {
    pub(super) machine: Machine,
    pub(super) mover: Mover,
    pub(super) controller: controller::Machine,
    /// The number of pending entries reported at each tick.
    pub(super) waiting: u64,
}

impl Side {
    fn new(group: GroupId, owned: &[ShardId]) -> Side {
        let members = Members::from([(NodeId(1), "127.0.0.1:1".to_owned())]);
        let all = [DONOR, RECIPIENT, OTHER].map(|group| (group, members.clone()));
        let mut side = Side {
            machine: Machine::new(SHARDS, owned.iter().copied()),
            mover: Mover::new(group),
            waiting: 0,
            controller: controller::Machine::new(SHARDS, &all.into()),
        };
        side.admin(AdminChange::Move { shard: SHARD, to: RECIPIENT });
        let open = side.controller.latest().moves[&SHARD];
        assert_eq!((open.id, open.from, open.to, open.epoch), (MOVE, DONOR, RECIPIENT, 1));
        side
    }

    /// Returns a donor with `keys` keys, each of which fills a chunk.
    fn donor(keys: u64) -> Side {
        let mut side = Side::new(DONOR, &[SHARD]);
        side.apply(&Command::OpenSession { shard: SHARD }.encode());
        (1..=keys).for_each(|number| side.put(number, CHUNK_BYTES));
        side
    }

    pub(super) fn recipient() -> Side {
        Side::new(RECIPIENT, &[])
    }

    pub(super) fn put(&mut self, number: u64, bytes: usize) {
        let mut keys = (0..).map(|salt| format!("{number}-{salt}"));
        let key =
            keys.find(|key| shard_of(key.as_bytes(), SHARDS) == SHARD).expect("some key hashes to the shard");
        let value = vec![0; bytes];
        let (session, op) = (SessionId(1), Op::Put(&value));
        let (sequence, settled, key) = (number, number - 1, key.as_bytes());
        self.apply(&Command::Write { shard: SHARD, session, sequence, settled, key, op }.encode());
    }

    pub(super) fn admin(&mut self, change: AdminChange) {
        let (id, base) = (CommandId(self.controller.applied()), self.controller.latest().number);
        let command = controller::Command::Admin { id, base, change };
        self.controller.apply(self.controller.applied() + 1, &command.encode());
    }

    /// Simulates a leader change. The new leader knows only the log.
    fn depose(&mut self) {
        self.mover = Mover::new(self.mover.group);
    }

    fn controller_ends(&mut self, end: MoveEnd) {
        let command = controller::Command::MoveEnd { shard: SHARD, id: MOVE, end };
        self.controller.apply(self.controller.applied() + 1, &command.encode());
    }

    fn apply(&mut self, command: &Arc<[u8]>) {
        self.machine.apply(self.machine.applied() + 1, command);
    }

    fn step(&mut self, step: Step<'_>) {
        self.apply(&Command::Move { shard: SHARD, id: MOVE, step }.encode());
    }

    /// Polls the mover and applies its proposals until there are none. Returns the other actions.
    pub(super) fn reconcile(&mut self) -> Vec<Action> {
        let mut others = Vec::new();
        loop {
            self.mover.reconcile(&self.machine, self.controller.latest());
            let actions: Vec<Action> = self.mover.actions().collect();
            let before = self.machine.applied();
            for action in actions {
                match action {
                    Action::Propose(command) => self.apply(&command),
                    Action::Send(..) | Action::Ended { .. } => others.push(action),
                }
            }
            if self.machine.applied() == before {
                return others;
            }
        }
    }

    pub(super) fn handle(&mut self, from: GroupId, message: Message) -> Vec<Action> {
        self.mover.handle(&self.machine, from, message);
        self.reconcile()
    }

    /// Advances `ticks` ticks and returns the mover's actions.
    pub(super) fn pass(&mut self, ticks: u64) -> Vec<Action> {
        let tick = |_| {
            let applied = self.machine.applied();
            self.mover.tick(applied, applied + self.waiting);
            self.reconcile()
        };
        (0..ticks).flat_map(tick).collect()
    }

    pub(super) fn stage(&self) -> Stage {
        self.machine.stage(SHARD)
    }
}

pub(super) fn offer() -> Message {
    Message::Offer { shard: SHARD, id: MOVE, epoch: 2 }
}

fn decision_request() -> Message {
    Message::Ask { shard: SHARD, id: MOVE, epoch: 2 }
}

pub(super) fn progress(outcome: MigrationOutcome, cursor: Option<Cursor>) -> Message {
    Message::Progress { shard: SHARD, id: MOVE, fate: outcome, cursor }
}

/// The action that sends `message` to the recipient.
fn sends(message: Message) -> Action {
    Action::Send(RECIPIENT, message)
}

/// The action that sends the recipient's reply.
fn progress_reply(outcome: MigrationOutcome, cursor: Option<Cursor>) -> Action {
    Action::Send(DONOR, progress(outcome, cursor))
}

/// The action that reports the end of the move to the controller.
fn ended(end: MoveEnd) -> Action {
    Action::Ended { shard: SHARD, id: MOVE, end }
}

/// Returns the ranges of the chunks that the actions send.
fn ranges(actions: &[Action]) -> Vec<ChunkRange> {
    let range = |action: &Action| match action {
        Action::Send(_, Message::Part { way: range, .. } | Message::Last { way: range, .. }) => {
            Some(range.clone())
        }
        Action::Send(_, Message::Offer { .. } | Message::Ask { .. } | Message::Progress { .. })
        | Action::Propose(_)
        | Action::Ended { .. } => None,
    };
    actions.iter().filter_map(range).collect()
}

/// Returns a donor that is exporting to a recipient whose cursor is at the start.
pub(super) fn sending(keys: u64) -> (Side, Vec<ChunkRange>) {
    let mut donor = Side::donor(keys);
    assert_eq!(donor.reconcile(), [sends(offer())]);
    let sent = donor.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(Cursor::START)));
    (donor, ranges(&sent))
}

#[test]
fn the_donor_accepts_replies_only_from_the_recipient() {
    for frozen in [false, true] {
        let mut donor = Side::donor(2);
        donor.reconcile();
        if frozen {
            donor.step(Step::Freeze);
        }
        let stage = donor.stage();
        for outcome in [MigrationOutcome::Adopted, MigrationOutcome::Refused, MigrationOutcome::Open] {
            for sender in [OTHER, DONOR] {
                assert_eq!(donor.handle(sender, progress(outcome, Some(Cursor::START))), [], "{outcome:?}");
                assert_eq!(donor.stage(), stage, "{sender} says {outcome:?}");
            }
        }
        let of_another =
            Message::Progress { shard: SHARD, id: MoveId(2), fate: MigrationOutcome::Refused, cursor: None };
        let before = donor.machine.applied();
        donor.handle(RECIPIENT, of_another);
        assert_eq!(donor.machine.applied(), before, "a message about another move causes no proposal");
        assert_ne!(donor.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(Cursor::START))), []);
        donor.handle(RECIPIENT, progress(MigrationOutcome::Refused, None));
        assert_eq!(donor.stage(), Stage::Owned { epoch: 1 });
    }
}

#[test]
fn the_recipient_accepts_messages_only_from_the_donor() {
    let mut recipient = Side::recipient();
    assert_eq!(
        recipient.handle(DONOR, offer()),
        [progress_reply(MigrationOutcome::Open, Some(Cursor::START))]
    );
    let stage = recipient.stage();
    let (_, sent) = sending(1);
    let invalid = || Message::Part { shard: SHARD, id: MOVE, way: sent[0].clone(), bytes: vec![7] };
    for message in [offer(), decision_request(), invalid()] {
        assert_eq!(recipient.handle(OTHER, message), []);
        assert_eq!(recipient.stage(), stage);
    }
    assert_eq!(
        recipient.handle(DONOR, offer()),
        [progress_reply(MigrationOutcome::Open, Some(Cursor::START))]
    );
    recipient.handle(DONOR, invalid());
    assert_eq!(recipient.machine.migration_outcome(SHARD, MOVE, 2), MigrationOutcome::Refused);
}

/// The donor cannot distinguish a lost chunk from one that arrived but never committed.
#[test]
fn lost_chunks_are_resent_from_the_recipients_cursor() {
    let (mut donor, sent) = sending(CHUNKS_MAX as u64);
    assert_eq!(sent.len(), TICK_BYTES / CHUNK_BYTES);
    assert_eq!(ranges(&again(&mut donor)), sent);
}

/// After chunks are lost, the donor asks for the recipient's cursor and resumes from it.
pub(super) fn again(donor: &mut Side) -> Vec<Action> {
    assert!(donor.pass(RETRY_TICKS).contains(&sends(offer())), "the donor asks for the cursor");
    donor.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(Cursor::START)))
}

#[test]
fn an_uncommitted_or_early_chunk_is_requested_again() {
    let (mut donor, mut recipient) = (Side::donor(2), Side::recipient());
    donor.reconcile();
    recipient.handle(DONOR, offer());
    let here = || Some(Cursor::START);
    let sent = donor.handle(RECIPIENT, progress(MigrationOutcome::Open, here()));
    let [Action::Send(_, part), next, ..] = &sent[..] else { panic!("chunks are sent") };
    recipient.mover.handle(&recipient.machine, DONOR, part.clone());
    assert!(matches!(recipient.mover.actions().next(), Some(Action::Propose(_))), "a deposed leader");
    assert_eq!(recipient.pass(RETRY_TICKS), [progress_reply(MigrationOutcome::Open, here())]);
    let second = ranges(std::slice::from_ref(next)).remove(0);
    let early = Message::Part { shard: SHARD, id: MOVE, way: second, bytes: Vec::new() };
    assert_eq!(
        recipient.handle(DONOR, early),
        [progress_reply(MigrationOutcome::Open, here())],
        "the chunk is out of order"
    );
    recipient.handle(DONOR, part.clone());
    assert!(matches!(recipient.stage(), Stage::Arriving { cursor, .. } if cursor != Cursor::START));
}

#[test]
fn chunks_in_flight_and_bytes_per_tick_are_limited() {
    let values = 2 * CHUNKS_MAX as u64;
    let (mut donor, mut sent) = sending(values);
    assert_eq!(sent.len(), TICK_BYTES / CHUNK_BYTES);
    sent.extend(ranges(&donor.pass(RESEND_TICKS - 1)));
    assert_eq!(sent.len(), CHUNKS_MAX);
    let first = progress(MigrationOutcome::Open, Some(sent[0].to.clone()));
    sent.extend(ranges(&donor.handle(RECIPIENT, first)));
    assert_eq!(sent.len(), CHUNKS_MAX + 1, "one has arrived");
    assert!(sent.windows(2).all(|two| two[0].to == two[1].from), "the chunks are consecutive");
    // A frozen shard does not wait for its turn.
    let mut frozen = Side::donor(values);
    frozen.step(Step::ExportBegin { epoch: 1, to: RECIPIENT });
    frozen.step(Step::Freeze);
    let sent = frozen.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(Cursor::START)));
    assert_eq!(ranges(&sent), [], "its leader has offered nothing yet");
    let sent = frozen.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(Cursor::START)));
    assert_eq!(ranges(&sent).len(), CHUNKS_MAX);
}

#[test]
fn a_donor_with_many_pending_entries_copies_more_slowly() {
    let bytes_with_backlog = |waiting| {
        let mut donor = Side { waiting, ..Side::donor(0) };
        (1..=400).for_each(|number| donor.put(number, 1 << 10));
        donor.pass(100);
        let sent = donor.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(Cursor::START)));
        let bytes = sent.iter().filter_map(|action| match action {
            Action::Send(_, Message::Part { bytes, .. }) => Some(bytes.len()),
            Action::Send(..) | Action::Propose(_) | Action::Ended { .. } => None,
        });
        bytes.sum::<usize>()
    };
    let item = 2 << 10;
    for (waiting, bytes) in [(0, TICK_BYTES), (BACKLOG_MAX - 1, TICK_BYTES), (BACKLOG_MAX, YIELDING_BYTES)] {
        let sent = bytes_with_backlog(waiting);
        assert!(
            (bytes - item..bytes + item).contains(&sent),
            "{sent} bytes while {waiting} wait, not {bytes}"
        );
    }
}

/// Acknowledges all changes up to `index`.
pub(super) fn upto(index: u64) -> Message {
    let watch_mark = Mark::after(Version { epoch: 1, index });
    progress(MigrationOutcome::Open, Some(Cursor::Changes { upto: index, part: None, watch_mark }))
}

#[test]
fn a_shard_freezes_when_little_remains_to_send() {
    let (mut donor, sent) = sending(1);
    let frozen = |donor: &Side| matches!(donor.stage(), Stage::Frozen { .. });
    donor.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(sent[0].to.clone())));
    assert!(!frozen(&donor), "keys and sessions have not arrived yet");
    // Each write counts twice: as a dirty key and as a change in the history.
    let writes = FREEZE_CHANGES_MAX as u64 / 2;
    (2..2 + writes).for_each(|number| donor.put(number, 1));
    let begun = donor.machine.applied() - writes;
    donor.handle(RECIPIENT, upto(begun));
    assert!(!frozen(&donor), "one change too many, and their session");
    let mut slow = donor.machine.clone();
    donor.handle(RECIPIENT, upto(begun + 1));
    assert!(frozen(&donor));
    std::mem::swap(&mut donor.machine, &mut slow);
    donor.mover = Mover::new(DONOR);
    donor.reconcile();
    for _ in 0..CATCH_UP_TICKS {
        assert!(!frozen(&donor));
        donor.handle(RECIPIENT, upto(begun));
        donor.pass(1);
    }
    donor.handle(RECIPIENT, upto(begun));
    assert!(frozen(&donor), "the move must end even under constant writes");
}

/// Clients wait for everything that remains to be sent when the shard freezes.
#[test]
fn one_large_value_delays_the_freeze() {
    let (mut donor, _) = sending(1);
    let before = donor.machine.applied();
    donor.put(2, TICK_BYTES);
    donor.handle(RECIPIENT, upto(before));
    assert!(matches!(donor.stage(), Stage::Leaving { .. }));
    donor.handle(RECIPIENT, upto(before + 1));
    assert!(matches!(donor.stage(), Stage::Frozen { .. }));
}

#[test]
fn a_silent_recipient_of_a_frozen_shard_is_asked_and_decides() {
    let mut donor = Side::donor(1);
    donor.reconcile();
    donor.step(Step::Freeze);
    donor.reconcile();
    assert!(!donor.pass(DECISION_TIMEOUT_TICKS - 1).contains(&sends(decision_request())));
    assert!(donor.pass(1).contains(&sends(decision_request())));
    assert!(donor.pass(RETRY_TICKS).contains(&sends(decision_request())), "the message may be lost");
    assert!(matches!(donor.stage(), Stage::Frozen { .. }), "a timeout never decides the outcome");
    let mut adopted = donor.machine.clone();
    assert_eq!(
        donor.handle(RECIPIENT, progress(MigrationOutcome::Refused, None)),
        [ended(MoveEnd::Cancelled)]
    );
    assert_eq!(donor.stage(), Stage::Owned { epoch: 1 });
    std::mem::swap(&mut donor.machine, &mut adopted);
    donor.mover = Mover::new(DONOR);
    assert!(
        donor.handle(RECIPIENT, progress(MigrationOutcome::Adopted, None)).contains(&ended(MoveEnd::Adopted))
    );
    assert_eq!(donor.stage(), Stage::Away { epoch: 2, to: RECIPIENT });
}

#[test]
fn the_controller_can_resolve_a_frozen_shard() {
    let mut donor = Side::donor(1);
    donor.reconcile();
    donor.step(Step::Freeze);
    donor.controller_ends(MoveEnd::Adopted);
    donor.reconcile();
    assert_eq!(donor.stage(), Stage::Away { epoch: 2, to: RECIPIENT });
}

#[test]
fn a_recipient_asked_to_decide_refuses_an_incomplete_shard() {
    for arriving in [false, true] {
        let mut recipient = Side::recipient();
        if arriving {
            recipient.handle(DONOR, offer());
        }
        assert_eq!(
            recipient.handle(DONOR, decision_request()),
            [progress_reply(MigrationOutcome::Refused, None)]
        );
        assert_eq!(
            recipient.handle(DONOR, offer()),
            [progress_reply(MigrationOutcome::Refused, None)],
            "for good"
        );
    }
}

#[test]
fn an_obsolete_move_is_cancelled() {
    for begun in [false, true] {
        let mut donor = Side::donor(1);
        if begun {
            donor.reconcile();
        }
        donor.admin(AdminChange::Move { shard: SHARD, to: DONOR });
        assert!(donor.controller.latest().moves[&SHARD].unwanted);
        assert_eq!(donor.reconcile(), [ended(MoveEnd::Cancelled)]);
        assert_eq!(donor.stage(), Stage::Owned { epoch: 1 });
        assert!(donor.pass(RETRY_TICKS).contains(&ended(MoveEnd::Cancelled)), "the message may be lost");
    }
}

/// A mover's volatile state may be lost between any two steps. Its successor recovers from the log.
#[test]
fn a_new_leader_resumes_the_move() {
    let (mut donor, mut recipient) = (Side::donor(1), Side::recipient());
    donor.reconcile();
    donor.depose();
    assert_eq!(donor.reconcile(), [sends(offer())]);
    recipient.handle(DONOR, offer());
    recipient.depose();
    assert_eq!(recipient.reconcile(), [progress_reply(MigrationOutcome::Open, Some(Cursor::START))]);
    donor.step(Step::Freeze);
    donor.depose();
    assert_eq!(donor.reconcile(), [sends(offer())]);
    assert!(donor.pass(DECISION_TIMEOUT_TICKS).contains(&sends(decision_request())));
    donor.depose();
    donor.reconcile();
    let mut cursor = Cursor::START;
    while let Stage::Arriving { .. } = recipient.stage() {
        for action in donor.handle(RECIPIENT, progress(MigrationOutcome::Open, Some(cursor.clone()))) {
            let Action::Send(RECIPIENT, message) = action else { panic!("{action:?}") };
            recipient.handle(DONOR, message);
        }
        if let Stage::Arriving { cursor: now, .. } = recipient.stage() {
            assert_ne!(now, cursor, "the move makes progress");
            cursor = now;
        }
    }
    recipient.depose();
    assert_eq!(
        recipient.reconcile(),
        [ended(MoveEnd::Adopted), progress_reply(MigrationOutcome::Adopted, None)]
    );
    let range = ChunkRange { from: Cursor::START, to: Cursor::START };
    let late = Message::Part { shard: SHARD, id: MOVE, way: range, bytes: Vec::new() };
    recipient.controller_ends(MoveEnd::Adopted);
    recipient.pass(RETRY_TICKS);
    assert_eq!(
        recipient.handle(DONOR, late),
        [progress_reply(MigrationOutcome::Adopted, None)],
        "its donor may not know"
    );
    donor.handle(RECIPIENT, progress(MigrationOutcome::Adopted, None));
    donor.depose();
    assert_eq!(donor.reconcile(), [ended(MoveEnd::Adopted)]);
}

#[test]
fn an_incomplete_import_is_abandoned_when_the_controller_ends_the_move() {
    let mut recipient = Side::recipient();
    recipient.handle(DONOR, offer());
    recipient.pass(IMPORT_TIMEOUT_TICKS);
    assert!(matches!(recipient.stage(), Stage::Arriving { .. }), "the move is open");
    recipient.controller_ends(MoveEnd::Cancelled);
    recipient.pass(1);
    assert_eq!(recipient.stage(), Stage::Absent);
}

/// The next leader may know an older configuration than the donor, and the donor may never return.
#[test]
fn a_recipient_abandons_an_unlisted_move_when_the_donor_is_silent() {
    let mut recipient = Side::recipient();
    recipient.handle(DONOR, offer());
    recipient.controller_ends(MoveEnd::Cancelled);
    recipient.depose();
    recipient.handle(DONOR, offer());
    recipient.pass(IMPORT_TIMEOUT_TICKS - 1);
    assert!(matches!(recipient.stage(), Stage::Arriving { .. }), "the donor was heard from");
    recipient.pass(1);
    assert_eq!(recipient.stage(), Stage::Absent);
}

/// Moves beyond the concurrency limit wait for their turn.
#[test]
fn concurrent_exports_are_limited() {
    let members = Members::from([(NodeId(1), "127.0.0.1:1".to_owned())]);
    let two = [GroupId(1), GroupId(2)].map(|group| (group, members.clone()));
    let shards = 64;
    let mut controller = controller::Machine::new(shards, &two.into());
    let mut machine = Machine::new(shards, (0..shards).step_by(2).map(ShardId));
    let id = CommandId(1);
    let leave = controller::Command::Admin { id, base: 1, change: AdminChange::Leave([GroupId(1)].into()) };
    controller.apply(1, &leave.encode());
    assert_eq!(controller.latest().moves.len(), 32);
    let mut mover = Mover::new(GroupId(1));
    for _ in 0..50 {
        mover.tick(0, 0);
        mover.reconcile(&machine, controller.latest());
        for action in mover.actions().collect::<Vec<_>>() {
            if let Action::Propose(command) = action {
                machine.apply(machine.applied() + 1, &command);
            }
        }
        assert!(machine.migrating_shards().count() <= EXPORTS_MAX);
    }
    assert_eq!(machine.migrating_shards().count(), EXPORTS_MAX);
}

/// Proposing invalid bytes from a peer would stop every replica.
#[test]
fn invalid_or_mismatched_chunks_are_not_proposed() {
    let (mut donor, sent) = sending(2);
    let Action::Send(_, Message::Part { bytes, .. }) = again(&mut donor).remove(0) else { panic!("a part") };
    let other = ChunkRange { to: Cursor::Sessions { after: None }, ..sent[0].clone() };
    for (range, bytes) in [(sent[0].clone(), b"nonsense".to_vec()), (other, bytes)] {
        let mut recipient = Side::recipient();
        recipient.handle(DONOR, offer());
        recipient.handle(DONOR, Message::Part { shard: SHARD, id: MOVE, way: range, bytes });
        assert_eq!(recipient.stage(), Stage::Absent);
        assert_eq!(recipient.machine.migration_outcome(SHARD, MOVE, 2), MigrationOutcome::Refused);
    }
}
