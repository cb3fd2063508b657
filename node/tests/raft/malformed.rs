//! No malformed message makes a replica panic, corrupt its log or grow without bound.

use std::sync::Arc;

use ordeal_node::raft::{AppendResult, Entry, LogId, Message, Payload, Role};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use crate::member::{Member, config, entries, entry, id, n, voters};
use crate::messages::{append, heartbeat, matched, vote};

/// Self-contradictory requests get no reply, and change neither the log nor the term.
#[test]
fn malformed_requests_are_ignored() {
    let huge = u64::MAX;
    for message in [
        append(2, id(1, 1), vec![entry(3, 1)], 0),              // a gap
        append(2, id(1, 1), vec![entry(2, 1), entry(4, 1)], 0), // a gap inside
        append(2, id(1, 1), vec![entry(2, 2), entry(3, 1)], 0), // a decreasing term
        append(2, id(1, 1), vec![entry(2, 3)], 0),              // an entry from a future term
        append(2, id(1, 3), vec![], 0),                         // the same
        append(2, id(0, 1), vec![], 0),                         // index 0
        append(2, id(1, 0), vec![], 0),                         // term 0
        append(2, LogId::ZERO, vec![Entry { id: id(1, 0), payload: Payload::Noop }], 0),
        append(2, id(huge, 1), vec![], 0),
        append(2, id(huge, 1), vec![entry(0, 1)], 0),
        vote(2, id(1, 3)),
    ] {
        let mut member = Member::lone(1, 1, &[1]);
        member.step(n(2), message.clone());
        assert_eq!(member.flush(), [], "{message:?}");
        assert_eq!((member.status().term, member.terms()), (1, vec![1]), "{message:?}");
    }
}

/// Requests that contradict committed entries are ignored.
#[test]
fn committed_entries_are_never_overwritten() {
    let mut member = Member::lone(1, 2, &[1, 1, 2]);
    member.step(n(2), heartbeat(2, 2, 1));
    member.flush();
    for message in [
        append(2, id(1, 1), vec![entry(2, 2)], 0),
        append(2, id(1, 2), vec![], 0),
        append(2, LogId::ZERO, entries(&[1, 2, 2]), 3),
    ] {
        member.step(n(2), message);
        assert_eq!((member.flush().len(), member.terms()), (0, vec![1, 1, 2]));
    }
}

#[test]
fn messages_from_self_are_ignored() {
    let mut member = Member::lone(1, 1, &[]);
    member.step(n(1), heartbeat(9, 0, 1));
    member.step(n(1), vote(9, id(9, 8)));
    assert_eq!((member.flush().len(), member.status().term), (0, 1));
}

/// The maximum term is accepted. The replica then cannot campaign, as there is no next term.
#[test]
fn the_maximum_term_does_not_overflow() {
    let mut member = Member::lone(1, 1, &[]);
    member.step(n(2), heartbeat(u64::MAX, u64::MAX, u64::MAX));
    (0..100).for_each(|_| member.tick());
    assert_eq!((member.status().term, member.status().role), (u64::MAX, Role::Follower));
    member.step(n(2), append(u64::MAX, LogId::ZERO, vec![entry(1, u64::MAX)], u64::MAX));
    member.flush();
    assert_eq!(member.status().applied, 1);
}

/// A number that a faulty peer might send: small and so near a real value, or at a boundary.
fn number(rng: &mut Pcg32) -> u64 {
    match rng.random_range(0..10) {
        0 => u64::MAX - rng.random_range(0..3),
        1 => (1 << 62) + rng.random_range(0..2),
        _ => rng.random_range(0..8),
    }
}

fn any_id(rng: &mut Pcg32) -> LogId {
    id(number(rng), number(rng))
}

fn any_entries(rng: &mut Pcg32, previous: LogId) -> Vec<Entry> {
    let well_formed = rng.random_range(0..4) > 0;
    (1..rng.random_range(1..5))
        .map(|offset| {
            let near = id(previous.index.saturating_add(offset), previous.term);
            let id = if well_formed { near } else { any_id(rng) };
            let membership = Arc::new(voters(rng.random_range(0..5)));
            let payload = if rng.random() { Payload::Noop } else { Payload::Membership(membership) };
            Entry { id, payload }
        })
        .collect()
}

fn any_message(rng: &mut Pcg32, term: u64) -> Message {
    let term = if rng.random_range(0..3) > 0 { term } else { number(rng).min(term.saturating_add(2)) };
    let (flag, pre): (bool, bool) = (rng.random(), rng.random());
    match rng.random_range(0..11) {
        9 => {
            let ids = (0..rng.random_range(0..3)).map(|_| any_id(rng)).collect();
            Message::Fetch { term, ids, state: flag.then(|| any_id(rng)) }
        }
        10 => {
            let previous = any_id(rng);
            let absent = (0..rng.random_range(0..3)).map(|_| any_id(rng)).collect();
            let covered = flag.then(|| (any_id(rng), Arc::new(voters(rng.random_range(0..4)))));
            Message::Fetched { term, entries: any_entries(rng, previous), absent, covered }
        }
        8 => Message::TimeoutNow { term },
        0 => Message::RequestVote { term, last: any_id(rng), pre, is_transfer: flag },
        1 => Message::RequestVoteReply { term, request_term: number(rng), pre, granted: flag },
        2 | 3 => {
            let previous = any_id(rng);
            append(term, previous, any_entries(rng, previous), number(rng))
        }
        4 => Message::Heartbeat { term, commit: number(rng), round: number(rng), rest: flag },
        5 => Message::HeartbeatReply { term, round: number(rng), rest: flag, promise: rng.random() },
        6 if flag => matched(term, number(rng)),
        6 => {
            let result = AppendResult::Conflict { previous: number(rng), hint: any_id(rng) };
            Message::AppendEntriesReply { term, result }
        }
        _ if flag => {
            let (total_bytes, offset) = (number(rng), number(rng));
            // The test state machine parses snapshots as digits.
            let membership = Arc::new(voters(rng.random_range(0..4)));
            let data: Arc<[u8]> = vec![b'1'; rng.random_range(1..5)].into();
            Message::InstallSnapshot { term, last: any_id(rng), membership, total_bytes, offset, data }
        }
        _ => {
            let (last, received) = (any_id(rng), number(rng));
            Message::InstallSnapshotReply { term, last, received, installed: pre }
        }
    }
}

/// Sends 200,000 random messages to members in every role. None panics or writes an invalid log.
#[test]
fn no_message_makes_a_member_panic() {
    for seed in 0..400 {
        let mut rng = Pcg32::seed_from_u64(seed);
        let mut config = config(1, 3);
        (config.trailing_entries, config.chunk_bytes) = (1, 2);
        let mut member = Member::lone_with(config, 2, &[1, 1, 2]);
        if seed % 2 == 0 {
            member.disk.lost.extend([2, 3]);
            member.crash(0, None);
        }
        for _ in 0..500 {
            let from = n(rng.random_range(0..5));
            let term = member.status().term;
            member.step(from, any_message(&mut rng, term));
            match rng.random_range(0..12) {
                0 => member.tick(),
                1 => member.persist(),
                2 => member.persist_all(),
                3 if rng.random_range(0..4) == 0 => {
                    member.campaign_if_follower();
                    member.grant_votes();
                }
                4 if member.status().role == Role::Leader && member.status().lost == 0 => {
                    member.propose("x");
                }
                5 if member.status().applied > 0 => member.compact(),
                6 => {
                    let _may_not_lead = member.raft.read(seed);
                }
                _ => {}
            }
            member.take_sent();
        }
    }
}
