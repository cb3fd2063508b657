//! Pipelined writes apply exactly once despite reordering and duplication. Examples first, then random cases
//! against a simple model.

use ordeal_client::wire::{
    RefusalReason, Reply, SESSION_WINDOW_MAX, SessionId, VALUE_BYTES_MAX, Version, WriteOp, encode,
};
use proptest::prelude::*;

use super::session::{Limits, Session};
use super::tests::{rebuild_history, write_op};
use super::*;

const PAST: Reply = Reply::Refused(RefusalReason::SequencePast);
const UNKNOWN: Reply = Reply::Refused(RefusalReason::SessionUnknown);
const FULL: Reply = Reply::Refused(RefusalReason::WindowFull { limit: SESSION_WINDOW_MAX });

fn version(index: u64) -> Version {
    Version { epoch: 1, index }
}

fn done(created: u64, replaced: Option<u64>) -> Reply {
    Reply::Written { created: version(created), replaced: replaced.map(version) }
}

/// An append to the key `k`: sequence, settled, suffix.
type Step = (u64, u64, &'static str);

fn append(kv: &mut Kv, index: u64, session: u64, (sequence, settled, tail): Step) -> Reply {
    let claim = Claim { session: SessionId(session), sequence, settled };
    write_op(kv, index, claim, b"k", &WriteOp::Append(tail.into()))
}

/// Opens session 1, appends from index 2 on, and checks each reply and that `k` ends up as `value`.
fn check(steps: &[(Step, Reply)], value: &str) -> Kv {
    let mut kv = Kv::new(Kept::of(1));
    kv.open_session(1);
    for (index, (step, expected)) in (2..).zip(steps) {
        assert_eq!(append(&mut kv, index, 1, *step), *expected, "entry {index}: {step:?}");
    }
    assert_eq!(kv.read(b"k").map(|(value, _)| value), Some(value.into()));
    kv
}

/// With several writes in flight, a lower sequence number may be new, and a duplicate need not be the latest.
#[test]
fn writes_in_a_window_apply_once_in_any_order() {
    let kv = check(
        &[
            ((3, 0, "c"), done(2, None)),
            ((1, 0, "a"), done(3, Some(2))),
            ((3, 0, "c"), done(2, None)),
            ((2, 0, "b"), done(5, Some(3))),
            ((1, 0, "a"), done(3, Some(2))),
            ((2, 0, "b"), done(5, Some(3))),
            ((4, 2, "d"), done(8, Some(5))),
            ((3, 2, "c"), done(2, None)),
        ],
        "cabd",
    );
    let remembered: Vec<u64> = kv
        .sessions()
        .iter()
        .flat_map(|(_, session)| session.replies())
        .map(|(sequence, _)| sequence)
        .collect();
    assert_eq!(remembered, [3, 4], "only settled replies are discarded");
}

/// This includes a write with an unknown outcome: once its client has abandoned it and moved on, it never
/// applies.
#[test]
fn a_settled_write_never_applies_later() {
    check(
        &[
            ((1, 0, "a"), done(2, None)),
            ((4, 2, "d"), done(3, Some(2))), // 2 was abandoned
            ((2, 0, "b"), PAST),             // but arrives late
            ((1, 0, "a"), PAST),
            ((3, 0, "c"), done(6, Some(3))), // a smaller `settled` has no effect
            ((2, 1, "b"), PAST),
            ((5, 5, "e"), PAST), // the client settles the write that it sends
            ((4, 0, "d"), PAST),
        ],
        "adc",
    );
}

/// Sequence number 0 is not a write, and must not match an empty session's state.
#[test]
fn sequence_zero_is_not_a_write() {
    let kv = check(&[((0, 0, "x"), PAST), ((1, 0, "a"), done(3, None)), ((0, 0, "x"), PAST)], "a");
    assert_eq!(kv.sessions().iter().map(|(_, session)| session.replies().count()).sum::<usize>(), 1);
}

#[test]
fn a_write_beyond_the_window_waits_until_others_are_settled() {
    let window = SESSION_WINDOW_MAX;
    check(
        &[
            ((window + 1, 0, "x"), FULL),
            ((window, 0, "a"), done(3, None)),
            ((u64::MAX, 0, "x"), FULL),
            ((window + 1, 1, "b"), done(5, Some(3))),
            ((window + 1, 0, "b"), done(5, Some(3))),
            ((u64::MAX, u64::MAX - window, "c"), done(7, Some(5))),
            ((u64::MAX, u64::MAX, "c"), PAST),
        ],
        "abc",
    );
}

#[test]
fn an_operation_never_creates_a_session() {
    let mut kv = Kv::new(Kept::of(1));
    kv.open_session(1);
    let digest = kv.digest();
    for (index, session) in [(2, 0), (3, 2), (4, u64::MAX)] {
        assert_eq!(append(&mut kv, index, session, (1, 0, "x")), UNKNOWN);
    }
    assert_eq!((kv.sessions().len(), kv.keys(), kv.digest()), (1, 0, digest));
}

/// An expired session has lost its cached replies, so none of its writes may be retried.
#[test]
fn an_expired_session_rejects_writes_and_its_id_is_not_reused() {
    let mut kv = Kv::with_limits(Limits { sessions: 2, remembered_bytes: REMEMBERED_BYTES_MAX });
    kv.open_session(1);
    assert_eq!(append(&mut kv, 2, 1, (1, 0, "a")), done(2, None));
    assert_eq!([kv.open_session(3), kv.open_session(4)], [SessionId(3), SessionId(4)]);
    assert_eq!(
        append(&mut kv, 5, 1, (1, 0, "a")),
        UNKNOWN,
        "a write whose reply was discarded must not apply again"
    );
    assert_eq!(append(&mut kv, 6, 1, (2, 1, "b")), UNKNOWN);
    assert_eq!(kv.read(b"k"), Some((b"a".to_vec(), version(2))));
}

/// A single session can exceed the cache limit. It then expires, and its client finds out at its next write.
#[test]
fn a_window_of_the_largest_replies_expires_its_own_session() {
    let mut kv = Kv::new(Kept::of(1));
    kv.open_session(1);
    let write = |kv: &mut Kv, sequence, op| {
        let claim = Claim { session: SessionId(1), sequence, settled: 0 };
        write_op(kv, sequence + 1, claim, b"k", &op)
    };
    write(&mut kv, 1, WriteOp::Put(vec![b'x'; VALUE_BYTES_MAX]));
    let fails = WriteOp::Cas { expected: None, new: Vec::new() };
    let most = (REMEMBERED_BYTES_MAX / VALUE_BYTES_MAX) as u64;
    for sequence in 2..=most {
        assert!(matches!(write(&mut kv, sequence, fails.clone()), Reply::CasFailed { .. }));
        assert_eq!(kv.sessions().len(), 1, "{sequence}");
    }
    // Each reply has a few bytes of overhead, so one fewer than the quotient fits.
    assert!(matches!(write(&mut kv, most + 1, fails.clone()), Reply::CasFailed { .. }));
    assert_eq!(write(&mut kv, most + 2, fails), UNKNOWN);
    assert_eq!(kv.sessions().len(), 0);
}

/// A naive reference model of sessions, with linear searches and sizes recomputed each time.
#[derive(Debug, Default)]
struct Model {
    sessions: Vec<ModelSession>,
    value: Option<(String, u64)>,
}

#[derive(Debug)]
struct ModelSession {
    id: u64,
    settled: u64,
    used: u64,
    answers: Vec<(u64, Reply)>,
}

const LIMITS: Limits = Limits { sessions: 3, remembered_bytes: 8 * REPLY_BYTES };

impl Model {
    fn open(&mut self, index: u64) {
        self.sessions.push(ModelSession { id: index, settled: 0, used: index, answers: Vec::new() });
        self.expire();
    }

    fn write(&mut self, index: u64, session: u64, sequence: u64, settled: u64, op: &WriteOp) -> Reply {
        let Some(at) = self.sessions.iter().position(|existing| existing.id == session) else {
            return UNKNOWN;
        };
        let existing = &mut self.sessions[at];
        existing.used = index;
        existing.settled = existing.settled.max(settled);
        existing.answers.retain(|(answered, _)| *answered > existing.settled);
        if sequence <= existing.settled {
            return PAST;
        }
        if let Some((_, answer)) = existing.answers.iter().find(|(answered, _)| *answered == sequence) {
            return answer.clone();
        }
        if sequence - existing.settled > SESSION_WINDOW_MAX {
            return FULL;
        }
        let replaced = self.value.as_ref().map(|(_, index)| version(*index));
        let answer = match op {
            WriteOp::Append(tail) => {
                let before = self.value.take().map_or(String::new(), |(value, _)| value);
                let tail = std::str::from_utf8(tail).expect("text");
                self.value = Some((before + tail, index));
                Reply::Written { created: version(index), replaced }
            }
            WriteOp::Delete => {
                self.value = None;
                Reply::Written { created: version(index), replaced }
            }
            // The test generates these only in forms that fail.
            WriteOp::Put(_) | WriteOp::Cas { .. } | WriteOp::Txn(_) => {
                let found = self.value.as_ref().map(|(value, index)| (value.clone().into(), version(*index)));
                Reply::CasFailed { found }
            }
        };
        self.sessions[at].answers.push((sequence, answer.clone()));
        self.expire();
        answer
    }

    fn expire(&mut self) {
        while self.sessions.len() > LIMITS.sessions || self.bytes() > LIMITS.remembered_bytes {
            let oldest = self.sessions.iter().map(|session| session.used).min();
            self.sessions.retain(|session| Some(session.used) != oldest);
        }
    }

    fn bytes(&self) -> usize {
        let answers = self.sessions.iter().flat_map(|session| &session.answers);
        let weigh = |(_, answer): &(u64, Reply)| match answer {
            Reply::Written { .. } => REPLY_BYTES,
            other => REPLY_BYTES + encode(other).len(),
        };
        answers.map(weigh).sum()
    }
}

/// Rebuilds the state from the contents of a snapshot.
fn rebuilt(kv: &Kv) -> Kv {
    let mut copy = Kv::with_limits(LIMITS);
    kv.iter().for_each(|item| assert!(copy.push(item.clone()), "in order"));
    for (id, session) in kv.sessions().iter() {
        let mut same = Session::new(session.settled(), session.used());
        session.replies().for_each(|(sequence, reply)| same.remember(sequence, reply.clone()));
        assert!(copy.sessions().takes(id, &same), "{id:?}");
        copy.insert_session(id, same);
    }
    rebuild_history(&mut copy, kv);
    copy
}

#[derive(Debug, Clone)]
enum Action {
    Open,
    /// A write by one of the most recently opened sessions.
    Write {
        session: usize,
        sequence: u64,
        lag: u64,
        op: WriteOp,
    },
}

fn action() -> impl Strategy<Value = Action> {
    let sequence = prop_oneof![6 => 0..8_u64, 1 => SESSION_WINDOW_MAX - 1..SESSION_WINDOW_MAX + 4];
    let op = prop_oneof![
        6 => "[a-z]".prop_map(|tail| WriteOp::Append(tail.into())),
        1 => Just(WriteOp::Delete),
        2 => Just(WriteOp::Cas { expected: Some(b"never".to_vec()), new: Vec::new() }),
    ];
    let lag = prop_oneof![5 => 1..6_u64, 1 => Just(0), 1 => Just(u64::MAX)];
    let write = (0..5_usize, sequence, lag, op);
    prop_oneof![
        1 => Just(Action::Open),
        6 => write.prop_map(|(session, sequence, lag, op)| Action::Write { session, sequence, lag, op }),
    ]
}

proptest! {
    #[test]
    fn random_requests_match_the_reference_model(actions in prop::collection::vec(action(), 1..120)) {
        let (mut kv, mut model) = (Kv::with_limits(LIMITS), Model::default());
        let mut opened = Vec::new();
        for (index, action) in (1..).zip(actions) {
            match action {
                Action::Open => {
                    prop_assert_eq!(kv.open_session(index), SessionId(index));
                    model.open(index);
                    opened.push(index);
                }
                Action::Write { session, sequence, lag, op } => {
                    // Choose a recent session, or one that never existed.
                    let session = opened.iter().rev().nth(session).copied().unwrap_or(1_000);
                    let settled = sequence.saturating_sub(lag);
                    let expected = model.write(index, session, sequence, settled, &op);
                    let claim = Claim { session: SessionId(session), sequence, settled };
                    prop_assert_eq!(write_op(&mut kv, index, claim, b"k", &op), expected, "entry {}", index);
                }
            }
            let value = model.value.as_ref().map(|(value, index)| (value.clone().into(), version(*index)));
            prop_assert_eq!(kv.read(b"k"), value);
            prop_assert_eq!(kv.sessions().len(), model.sessions.len());
            let copy = rebuilt(&kv);
            prop_assert_eq!(copy.digest(), kv.digest());
            prop_assert_eq!(&copy, &kv);
        }
    }
}
