//! Table-driven tests of a shard's writes and replies.

use ordeal_client::wire::{RefusalReason, Reply, SessionId, VALUE_BYTES_MAX, Version, WriteOp};

use super::session::SequenceStatus;
use super::*;

/// One write in a test table: session, sequence, key, operation.
type Step = (u64, u64, &'static str, WriteOp);

fn put(value: &str) -> WriteOp {
    WriteOp::Put(value.into())
}

fn append(value: &str) -> WriteOp {
    WriteOp::Append(value.into())
}

fn cas(expected: Option<&str>, new: &str) -> WriteOp {
    WriteOp::Cas { expected: expected.map(Into::into), new: new.into() }
}

fn version(index: u64) -> Version {
    Version { epoch: 1, index }
}

fn done(created: u64, replaced: Option<u64>) -> Reply {
    Reply::Written { created: version(created), replaced: replaced.map(version) }
}

fn failed(found: Option<(&str, u64)>) -> Reply {
    Reply::CasFailed { found: found.map(|(value, index)| (value.into(), version(index))) }
}

/// Writes as the state machine does, from a command that ends with the put's key and value.
pub(super) fn write_op(kv: &mut Kv, index: u64, claim: Claim, key: &[u8], op: &WriteOp) -> Reply {
    let value: &[u8] = if let WriteOp::Put(value) = op { value } else { b"" };
    kv.write(version(index), claim, key, op.into(), &[key, value].concat().into())
}

fn write(kv: &mut Kv, index: u64, (session, sequence, key, op): Step) -> Reply {
    let claim = Claim { session: SessionId(session), sequence, settled: sequence.saturating_sub(1) };
    write_op(kv, index, claim, key.as_bytes(), &op)
}

/// Copies the change history of `of` into `kv`.
pub(super) fn rebuild_history(kv: &mut Kv, of: &Kv) {
    let (floor, history) = (of.history().floor(), of.history());
    assert!(kv.stage_history(floor, history.behind(floor).cloned().collect()), "they ascend");
}

/// Opens sessions 1 and 2, applies the steps from index 3 on, and checks each reply.
fn check(steps: impl IntoIterator<Item = (Step, Reply)>) -> Kv {
    let mut kv = Kv::new(Kept::of(1));
    assert_eq!([kv.open_session(1), kv.open_session(2)], [SessionId(1), SessionId(2)]);
    for (index, (step, expected)) in (3..).zip(steps) {
        let label = format!("entry {index}: {step:?}");
        assert_eq!(write(&mut kv, index, step), expected, "{label}");
    }
    kv
}

#[test]
fn writes_return_the_new_and_the_previous_version() {
    let kv = check([
        ((1, 1, "a", put("x")), done(3, None)),
        ((1, 2, "a", append("y")), done(4, Some(3))),
        ((2, 1, "a", cas(Some("xy"), "z")), done(5, Some(4))),
        ((2, 2, "a", cas(Some("xy"), "w")), failed(Some(("z", 5)))),
        ((2, 3, "b", cas(Some("xy"), "w")), failed(None)),
        ((2, 4, "b", cas(None, "w")), done(8, None)),
        ((2, 5, "b", cas(None, "v")), failed(Some(("w", 8)))),
        ((1, 3, "c", append("new")), done(10, None)),
        ((1, 4, "b", WriteOp::Delete), done(11, Some(8))),
        ((1, 5, "b", WriteOp::Delete), done(12, None)),
        ((1, 6, "b", put("")), done(13, None)),
    ]);
    assert_eq!(kv.read(b"a"), Some((b"z".to_vec(), version(5))));
    assert_eq!(kv.read(b"b"), Some((Vec::new(), version(13))));
    assert_eq!(kv.read(b"d"), None);
    assert_eq!(kv.keys(), 3);
}

#[test]
fn a_retried_write_applies_once() {
    let kv = check([
        ((1, 1, "a", append("x")), done(3, None)),
        ((1, 1, "a", append("x")), done(3, None)),
        ((2, 1, "a", append("y")), done(5, Some(3))),
        ((1, 1, "a", append("x")), done(3, None)),
        ((1, 2, "a", append("z")), done(7, Some(5))),
        ((1, 1, "a", append("x")), Reply::Refused(RefusalReason::SequencePast)),
        ((1, 0, "a", append("x")), Reply::Refused(RefusalReason::SequencePast)),
        ((9, 1, "a", append("x")), Reply::Refused(RefusalReason::SessionUnknown)),
    ]);
    assert_eq!(kv.read(b"a").map(|(value, _)| value), Some(b"xyz".to_vec()));
}

#[test]
fn a_retried_cas_gets_its_original_reply_after_the_value_changes() {
    check([
        ((1, 1, "a", cas(None, "x")), done(3, None)),
        ((1, 1, "a", cas(None, "x")), done(3, None)),
        ((2, 1, "a", cas(Some("y"), "z")), failed(Some(("x", 3)))),
        ((1, 2, "a", put("y")), done(6, Some(3))),
        ((2, 1, "a", cas(Some("y"), "z")), failed(Some(("x", 3)))),
        ((1, 1, "a", cas(None, "x")), Reply::Refused(RefusalReason::SequencePast)),
    ]);
}

#[test]
fn an_oversized_append_is_rejected_and_the_reply_is_cached() {
    let almost = WriteOp::Put(vec![b'x'; VALUE_BYTES_MAX - 1]);
    let too_long = Reply::Refused(RefusalReason::TooLong {
        what: "value".to_owned(),
        bytes: VALUE_BYTES_MAX as u64 + 1,
        limit: VALUE_BYTES_MAX as u64,
    });
    check([
        ((1, 1, "a", almost), done(3, None)),
        ((2, 1, "a", append("yz")), too_long.clone()),
        ((1, 2, "a", WriteOp::Delete), done(5, Some(3))),
        ((2, 1, "a", append("yz")), too_long),
        ((2, 2, "a", append("yz")), done(7, None)),
    ]);
}

#[test]
fn one_session_too_many_expires_the_one_least_recently_used() {
    let mut kv = Kv::new(Kept::of(1));
    let count = SESSIONS_MAX as u64;
    for index in 1..=count {
        kv.open_session(index);
    }
    // Session 1 is used again, so session 2 is the oldest.
    assert_eq!(write(&mut kv, count + 1, (1, 1, "a", put("x"))), done(count + 1, None));
    kv.open_session(count + 2);
    assert_eq!(kv.sessions().len(), SESSIONS_MAX);
    assert_eq!(
        write(&mut kv, count + 3, (2, 1, "a", put("y"))),
        Reply::Refused(RefusalReason::SessionUnknown)
    );
    assert_eq!(write(&mut kv, count + 4, (1, 1, "a", put("x"))), done(count + 1, None));
    assert_eq!(write(&mut kv, count + 5, (3, 1, "a", put("z"))), done(count + 5, Some(count + 1)));
}

#[test]
fn cached_replies_are_bounded_by_expiring_the_oldest_session() {
    let mut kv = Kv::new(Kept::of(1));
    kv.open_session(1);
    write(&mut kv, 2, (1, 1, "a", WriteOp::Put(vec![b'x'; VALUE_BYTES_MAX])));
    let most = (REMEMBERED_BYTES_MAX / VALUE_BYTES_MAX) as u64;
    let mut index = 2;
    for _ in 0..most + 3 {
        let session = kv.open_session(index + 1);
        index += 2;
        write(&mut kv, index, (session.0, 1, "a", cas(None, "y")));
    }
    // Each reply has a few bytes of overhead, so one fewer than the quotient fits.
    assert_eq!(kv.sessions().len() as u64, most - 1);
    assert_eq!(
        write(&mut kv, index + 1, (1, 2, "a", put("z"))),
        Reply::Refused(RefusalReason::SessionUnknown)
    );
}

#[test]
fn a_write_attempt_refreshes_its_session() {
    let mut sessions = session::Sessions::default();
    let claim = Claim { session: sessions.open(1), sequence: 1, settled: 0 };
    assert_eq!(sessions.turn(claim), SequenceStatus::Fresh);
    sessions.note(claim, 5, Some(&Reply::Unknown));
    assert_eq!(sessions.turn(claim), SequenceStatus::Again(Reply::Unknown));
    sessions.note(claim, 7, None);
    assert_eq!(sessions.iter().next().map(|(_, session)| session.used()), Some(7));
}

#[test]
fn digests_are_equal_exactly_when_states_are_equal() {
    let base = || check([((1, 1, "a", put("x")), done(3, None)), ((2, 1, "b", put("y")), done(4, None))]);
    // Reach the same data and sessions in two ways: write "xy" in two steps and in one.
    let one =
        check([((1, 1, "a", append("x")), done(3, None)), ((1, 2, "a", append("y")), done(4, Some(3)))]);
    let mut other = Kv::new(Kept::of(1));
    other.open_session(1);
    other.open_session(2);
    assert!(other.push(Item::new(b"a", b"xy", version(4))));
    let mut sessions = one.sessions().iter();
    let (_, used) = sessions.next().expect("session 1");
    let mut rebuilt = Kv::new(Kept::of(1));
    assert!(rebuilt.push(Item::new(b"a", b"xy", version(4))));
    rebuilt.insert_session(SessionId(1), used.clone());
    rebuilt.insert_session(SessionId(2), Session::new(0, 2));
    assert_ne!(rebuilt.digest(), one.digest(), "the digest covers the change history");
    rebuild_history(&mut rebuilt, &one);
    assert_eq!(rebuilt, one);
    assert_eq!(rebuilt.digest(), one.digest());
    assert_ne!(other.digest(), one.digest(), "sessions count");

    let mut digests = vec![Kv::new(Kept::of(1)).digest(), base().digest(), one.digest()];
    for step in [
        (1, 2, "a", put("x")), // only the version differs
        (1, 2, "b", put("x")),
        (1, 2, "b", WriteOp::Delete),
        (1, 1, "a", put("x")), // a retry: only the last use differs
        (1, 2, "a", cas(None, "z")),
        (1, 2, "a", cas(Some("y"), "z")),
    ] {
        let mut kv = base();
        write(&mut kv, 5, step);
        digests.push(kv.digest());
    }
    // The last two states are equal: both cache the same failure.
    assert_eq!(digests.pop(), digests.last().copied());
    let count = digests.len();
    digests.sort_unstable();
    digests.dedup();
    assert_eq!(digests.len(), count, "a difference is missed");
}
