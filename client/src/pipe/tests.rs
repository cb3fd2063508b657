//! Tests the core against scripted nodes in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use super::core::{Core, Effect};
use super::links::LinkId;
use super::ops::{Done, OPERATIONS_MAX, Operation};
use crate::config::ClientConfig;
use crate::error::{ClientError, LinkError};
use crate::wire::{
    Answer, ClusterId, FrameReader, GroupId, Layout, NodeId, Owner, ReadLevel, RefusalReason, Reply, Request,
    RequestBody, SESSION_WINDOW_MAX, SessionId, Version, Welcome, WriteOp, decode,
};

const SHARDS: u32 = 4;

/// A core with its virtual clock and the requests that it has sent.
struct Fixture {
    core: Core,
    now: Instant,
    links: BTreeMap<LinkId, (NodeId, FrameReader)>,
    /// Unanswered requests, in the order in which they were sent.
    requests: Vec<(LinkId, Request)>,
    done: Vec<Done>,
}

fn address(node: u32) -> String {
    format!("n{node}.test:1")
}

fn welcome(node: NodeId) -> Welcome {
    Welcome {
        cluster: ClusterId(7),
        node,
        members: (1..=3).map(|node| (NodeId(node), address(node))).collect(),
        layout: Layout { groups: 1, replicas: None, shards: SHARDS, kept_changes: None },
        owners: vec![Owner { group: GroupId(1), epoch: 1 }; SHARDS as usize],
        groups: vec![(GroupId(1), (1..=3).map(NodeId).collect())],
    }
}

impl Fixture {
    fn new(links_per_node: usize) -> Fixture {
        let now = Instant::now();
        let config = ClientConfig::new((1..=3).map(address));
        Fixture {
            core: Core::new(config, links_per_node, now),
            now,
            links: BTreeMap::new(),
            requests: Vec::new(),
            done: Vec::new(),
        }
    }

    fn put(&mut self, token: u64, key: &str) {
        let op = WriteOp::Put(token.to_string().into_bytes());
        self.core.submit(self.now, token, Operation::Write { key: key.into(), op }).expect("few");
    }

    /// Performs the core's effects: completes each handshake and records the requests.
    fn settle(&mut self) {
        loop {
            while let Some(effect) = self.core.effect() {
                match effect {
                    Effect::Dial { link, address, .. } => {
                        let node = NodeId(address[1..2].parse().expect("a digit"));
                        self.links.insert(link, (node, FrameReader::new()));
                        self.core.on_welcome(self.now, link, &welcome(node));
                    }
                    Effect::Hangup { link } => {
                        self.links.remove(&link);
                        self.requests.retain(|(other, _)| *other != link);
                    }
                }
            }
            let Some(link) = self.core.dirty() else { break };
            let writer = self.core.writer(link).expect("a link that is dirty");
            let bytes = writer.sealed().to_vec();
            writer.sent(bytes.len());
            let (_, reader) = self.links.get_mut(&link).expect("an open link");
            reader.feed(&bytes);
            while let Some(messages) = reader.next_frame().expect("frames") {
                let requests = messages.iter().map(|message| decode(&message.body).expect("a request"));
                self.requests.extend(requests.map(|request: Request| (link, request)));
            }
        }
        self.done.extend(std::iter::from_fn(|| self.core.done()));
    }

    /// Replies to the request at this index of `requests`.
    fn answer(&mut self, at: usize, reply: Reply) {
        let (link, request) = self.requests.remove(at);
        self.reply_on(link, request.id, reply);
    }

    fn reply_on(&mut self, link: LinkId, id: u64, reply: Reply) {
        let (node, _) = self.links[&link];
        self.core.answered(self.now, link, Answer { id, node, reply });
        self.settle();
    }

    fn pass(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
        self.core.tick(self.now);
        self.settle();
    }

    fn break_all(&mut self) {
        for link in self.links.keys().copied().collect::<Vec<_>>() {
            self.core.broken(self.now, link, &LinkError::Closed);
        }
        self.settle();
    }

    /// Returns the session, sequence number and settled number of each pending write.
    fn writes(&self) -> Vec<(u64, u64, u64)> {
        let number = |body: &RequestBody| match body {
            RequestBody::Write { session, sequence, settled, .. } => Some((session.0, *sequence, *settled)),
            _ => None,
        };
        self.requests.iter().filter_map(|(_, request)| number(&request.body)).collect()
    }

    /// Removes and returns the outcome with this token.
    fn outcome(&mut self, token: u64) -> Result<(NodeId, Reply), ClientError> {
        let at = self.done.iter().position(|done| done.token == token);
        self.done.remove(at.unwrap_or_else(|| panic!("{token} is not done: {:?}", self.done))).outcome
    }
}

fn written(index: u64) -> Reply {
    Reply::Written { created: Version { epoch: 1, index }, replaced: None }
}

fn opened(id: u64) -> Reply {
    Reply::SessionOpened(SessionId(id))
}

/// Starts puts 1 to `count` on one key, in session 100.
fn with_pending_puts(count: u64) -> Fixture {
    let mut fixture = Fixture::new(1);
    (1..=count).for_each(|token| fixture.put(token, "k"));
    fixture.settle();
    assert_eq!(fixture.requests.len(), 1, "one session for all: {:?}", fixture.requests);
    fixture.answer(0, opened(100));
    fixture
}

#[test]
fn concurrent_writes_share_a_session_and_complete_in_any_order() {
    let mut fixture = with_pending_puts(3);
    assert_eq!(fixture.writes(), [(100, 1, 0), (100, 2, 0), (100, 3, 0)]);
    fixture.answer(1, written(12));
    fixture.put(4, "k");
    fixture.settle();
    assert_eq!(fixture.writes()[2], (100, 4, 0), "1 may be retried, so nothing is settled");
    fixture.answer(0, written(11));
    fixture.put(5, "k");
    fixture.settle();
    assert_eq!(fixture.writes()[2], (100, 5, 2));
    for token in [1, 2] {
        assert_eq!(fixture.outcome(token).expect("answered").1, written(10 + token));
    }
    assert_eq!((fixture.core.in_flight(), fixture.done.len()), (3, 0));
}

/// Requests that open sessions do not count towards the limit.
#[test]
fn the_operation_limit_is_reachable_while_sessions_open() {
    let mut fixture = Fixture::new(1);
    let allowed = OPERATIONS_MAX as u64 / 2;
    let read = || Operation::Read { key: b"k".to_vec(), level: ReadLevel::Linearizable };
    fixture.core.submit(fixture.now, 0, read()).expect("the first");
    (1..allowed).for_each(|token| fixture.put(token, &format!("k{}", token % 100)));
    assert!(fixture.core.submit(fixture.now, allowed, read()).is_err(), "one too many");
    fixture.settle();
    let at =
        fixture.requests.iter().position(|(_, request)| matches!(request.body, RequestBody::Read { .. }));
    fixture.answer(at.expect("the read needs no session"), Reply::Value(None));
    assert!(fixture.core.submit(fixture.now, allowed, read()).is_ok(), "its slot is free");
}

#[test]
fn every_retry_carries_the_same_session_and_sequence() {
    let mut fixture = with_pending_puts(2);
    for fault in 0..5 {
        let mut writes = fixture.writes();
        writes.sort_unstable(); // backoffs differ
        assert_eq!(writes, [(100, 1, 0), (100, 2, 0)], "before failure {fault}");
        match fault {
            0 => (0..2).for_each(|_| fixture.answer(0, Reply::Refused(RefusalReason::Busy))),
            1 => fixture.break_all(),
            2 => (0..2).for_each(|_| fixture.answer(0, Reply::Unknown)),
            3 => (0..2).for_each(|_| fixture.answer(0, Reply::Value(None))),
            _ => fixture.pass(510),
        }
        assert_eq!(fixture.writes(), [], "a backoff comes first");
        fixture.pass(200);
        fixture.pass(0);
    }
    (0..2).for_each(|_| fixture.answer(0, written(9)));
    assert!(fixture.outcome(1).is_ok() && fixture.outcome(2).is_ok());
}

#[test]
fn writes_beyond_the_window_wait() {
    let mut fixture = with_pending_puts(SESSION_WINDOW_MAX + 2);
    let window = usize::try_from(SESSION_WINDOW_MAX).expect("small");
    assert_eq!(fixture.writes().len(), window);
    fixture.answer(1, written(2));
    assert_eq!(fixture.writes().len(), window - 1, "1 holds the window");
    fixture.answer(0, written(1));
    assert_eq!(fixture.writes().len(), window, "1 and 2 are settled: two more");
    assert_eq!(fixture.writes()[window - 1], (100, SESSION_WINDOW_MAX + 2, 2));
}

#[test]
fn a_late_reply_is_ignored() {
    let mut fixture = with_pending_puts(1);
    let (link, first) = fixture.requests[0].clone();
    fixture.answer(0, Reply::Refused(RefusalReason::Busy));
    fixture.reply_on(link, first.id, written(66));
    fixture.pass(200);
    fixture.reply_on(link, first.id, written(66));
    assert!(fixture.done.is_empty(), "{:?}", fixture.done);
    fixture.answer(0, written(7));
    assert_eq!(fixture.outcome(1).expect("answered").1, written(7));
    // The next operation reuses its slot.
    fixture.put(2, "k");
    fixture.settle();
    fixture.reply_on(link, first.id, written(66));
    assert!(fixture.done.is_empty(), "{:?}", fixture.done);
}

#[test]
fn hints_are_followed_at_once() {
    let mut fixture = with_pending_puts(2);
    let requests = fixture.links[&fixture.requests[0].0].0;
    let leader = NodeId(requests.0 % 3 + 1);
    let hint = RefusalReason::NotLeader { group: GroupId(1), leader: Some((leader, address(leader.0))) };
    (0..2).for_each(|_| fixture.answer(0, Reply::Refused(hint.clone())));
    assert_eq!(fixture.writes(), [(100, 1, 0), (100, 2, 0)]);
    assert!(fixture.requests.iter().all(|(link, _)| fixture.links[link].0 == leader));
}

#[test]
fn a_lost_attempt_is_unknown_and_a_refused_one_failed() {
    let mut fixture = with_pending_puts(2);
    let (link, second) = fixture.requests[1].clone();
    fixture.reply_on(link, second.id, Reply::Refused(RefusalReason::Busy));
    fixture.break_all();
    for _ in 0..1_000 {
        fixture.pass(10);
        (0..fixture.requests.len()).for_each(|_| fixture.answer(0, Reply::Refused(RefusalReason::Busy)));
    }
    assert!(fixture.outcome(1).expect_err("never answered").may_have_happened());
    let error = fixture.outcome(2).expect_err("always refused");
    assert!(!error.may_have_happened() && error.to_string().contains("busy"), "{error}");
}

/// A request that never reached the socket cannot have been received.
#[test]
fn a_broken_link_does_not_make_an_unsent_write_unknown() {
    let mut fixture = with_pending_puts(1);
    fixture.put(2, "k"); // the link breaks before this is sent
    let link = fixture.requests[0].0;
    fixture.core.broken(fixture.now, link, &LinkError::Closed);
    fixture.settle();
    for _ in 0..1_000 {
        fixture.pass(10);
        (0..fixture.requests.len()).for_each(|_| fixture.answer(0, Reply::Refused(RefusalReason::Busy)));
    }
    assert!(fixture.outcome(1).expect_err("lost once").may_have_happened());
    assert!(!fixture.outcome(2).expect_err("refused").may_have_happened());
}

#[test]
fn after_a_session_is_lost_only_unreceived_writes_are_retried() {
    let mut fixture = with_pending_puts(3);
    let lost = fixture.requests[0].clone();
    fixture.reply_on(lost.0, lost.1.id, Reply::Unknown);
    fixture.pass(20);
    let gone = || Reply::Refused(RefusalReason::SessionUnknown);
    while let Some(at) = fixture
        .requests
        .iter()
        .position(|(_, request)| matches!(request.body, RequestBody::Write { session: SessionId(100), .. }))
    {
        fixture.answer(at, gone());
    }
    assert!(fixture.outcome(1).expect_err("the outcome is unknown").may_have_happened());
    fixture.pass(20);
    fixture.answer(0, opened(200));
    assert_eq!(fixture.writes(), [(200, 1, 0), (200, 2, 0)]);
    fixture.put(4, "k");
    fixture.settle();
    assert_eq!(fixture.writes()[2], (200, 3, 0));
}

#[test]
fn writes_fail_definitely_if_their_session_cannot_be_opened() {
    let mut fixture = Fixture::new(2);
    (1..=3).for_each(|token| fixture.put(token, "k"));
    fixture.settle();
    for _ in 0..1_000 {
        (0..fixture.requests.len()).for_each(|_| fixture.answer(0, Reply::Refused(RefusalReason::DiskFull)));
        fixture.pass(10);
    }
    for token in 1..=3 {
        let error = fixture.outcome(token).expect_err("no session");
        assert!(!error.may_have_happened() && error.to_string().contains("disk full"), "{error}");
    }
    assert_eq!(fixture.core.in_flight(), 0);
}

#[test]
fn a_silent_link_costs_one_attempt_and_a_busy_link_is_kept() {
    let mut fixture = with_pending_puts(2);
    fixture.pass(100);
    fixture.answer(1, written(2));
    let before: BTreeSet<LinkId> = fixture.links.keys().copied().collect();
    fixture.pass(60);
    assert_eq!(fixture.links.keys().copied().collect::<BTreeSet<_>>(), before, "it answered in between");
    (0..4).for_each(|_| fixture.pass(160));
    assert!(fixture.links.keys().all(|link| !before.contains(link)), "a link that stays silent is replaced");
}

#[test]
fn an_attempt_does_not_time_out_while_its_reply_is_arriving() {
    let mut fixture = Fixture::new(1);
    let operation = Operation::Read { key: b"k".to_vec(), level: ReadLevel::Linearizable };
    fixture.core.submit(fixture.now, 1, operation).expect("the only one");
    fixture.settle();
    let (link, requests) = fixture.requests[0].clone();
    for _ in 0..30 {
        fixture.core.receiving(fixture.now, link);
        fixture.pass(100);
        assert_eq!(fixture.requests, [(link, requests.clone())], "one attempt");
    }
    (0..7).for_each(|_| fixture.pass(100));
    assert_eq!(fixture.requests.len(), 2, "half a second without a byte is the end of an attempt");
}

/// With 256 concurrent values of 64 KiB, replies take a second. Resending the queued writes would multiply
/// the load.
#[test]
fn a_request_queued_behind_others_is_not_resent() {
    let mut fixture = with_pending_puts(2);
    for token in 3..13 {
        fixture.put(token, "k");
        fixture.settle();
        fixture.pass(70);
        let last = fixture.requests.len() - 1;
        fixture.answer(last, written(token));
        let sequences: Vec<u64> = fixture.writes().into_iter().map(|(_, sequence, _)| sequence).collect();
        assert_eq!(sequences, [1, 2], "one attempt for each");
    }
    (0..2).for_each(|_| fixture.answer(0, written(1)));
    assert!(fixture.outcome(1).is_ok() && fixture.outcome(2).is_ok());
}

/// A model of one group that applies each write once, however often it arrives, and records what it applied.
#[derive(Default)]
struct Cluster {
    sessions: BTreeMap<u64, (u64, BTreeMap<u64, Reply>)>,
    applied: BTreeMap<Vec<u8>, u64>,
    index: u64,
}

impl Cluster {
    fn apply(&mut self, body: &RequestBody) -> Reply {
        self.index += 1;
        match body {
            RequestBody::OpenSession { .. } => {
                self.sessions.insert(self.index, (0, BTreeMap::new()));
                opened(self.index)
            }
            RequestBody::Write { session, sequence, settled, op: WriteOp::Put(value), .. } => {
                let Some((past, replies)) = self.sessions.get_mut(&session.0) else {
                    return Reply::Refused(RefusalReason::SessionUnknown);
                };
                *past = (*past).max(*settled);
                assert!(*sequence - *settled <= SESSION_WINDOW_MAX, "a client stays within its window");
                if sequence <= past {
                    return Reply::Refused(RefusalReason::SequencePast);
                }
                replies.retain(|sequence, _| sequence > past);
                let (applied, index) = (&mut self.applied, self.index);
                let effect = || {
                    *applied.entry(value.clone()).or_default() += 1;
                    written(index)
                };
                replies.entry(*sequence).or_insert_with(effect).clone()
            }
            RequestBody::Read { .. } => Reply::Value(None),
            other => panic!("unexpected request {other:?}"),
        }
    }
}

/// Combines lost, duplicated and delayed messages, broken links and expired sessions. A successful write must
/// be applied exactly once, a failed one never, and an unknown one at most once.
#[test]
fn outcomes_are_accurate_under_random_faults() {
    let (mut done, mut failed, mut unknown) = (0, 0, 0);
    for seed in 0..150 {
        let mut rng = Pcg32::seed_from_u64(seed);
        let (mut fixture, mut cluster) = (Fixture::new(2), Cluster::default());
        // Requests that the network delays.
        let mut kept: Vec<RequestBody> = Vec::new();
        for step in 0..400 {
            if step < 200 {
                fixture.put(step, &format!("k{}", rng.random_range(0..6)));
                fixture.settle();
            }
            while !fixture.requests.is_empty() && rng.random_bool(0.7) {
                let at = rng.random_range(0..fixture.requests.len());
                let (link, request) = fixture.requests.remove(at);
                // For some seeds, the disk eventually fills up.
                let refused = seed % 3 == 0 && step > 150;
                match rng.random_range(0..100) {
                    _ if refused => {
                        fixture.reply_on(link, request.id, Reply::Refused(RefusalReason::DiskFull));
                    }
                    0..4 => fixture.reply_on(link, request.id, Reply::Refused(RefusalReason::Busy)),
                    4..6 => kept.push(request.body), // delayed
                    6..10 => {
                        cluster.apply(&request.body); // the answer is lost
                    }
                    10..12 => {
                        let reply = cluster.apply(&request.body);
                        fixture.reply_on(link, request.id, Reply::Unknown);
                        if fixture.links.contains_key(&link) {
                            fixture.reply_on(link, request.id, reply); // too late
                        }
                    }
                    _ => {
                        let reply = cluster.apply(&request.body);
                        fixture.reply_on(link, request.id, reply);
                    }
                }
            }
            match rng.random_range(0..100) {
                0..3 => fixture.break_all(),
                3 => {
                    cluster.sessions.pop_first();
                }
                4..8 if !kept.is_empty() => {
                    let copy = kept.swap_remove(rng.random_range(0..kept.len()));
                    cluster.apply(&copy);
                }
                _ => {}
            }
            fixture.pass(rng.random_range(0..60));
        }
        while fixture.core.in_flight() > 0 {
            fixture.pass(20);
        }
        kept.iter().for_each(|body| drop(cluster.apply(body)));
        for Done { token, outcome, .. } in fixture.done {
            let times = cluster.applied.get(token.to_string().as_bytes()).copied().unwrap_or(0);
            let (count, truth) = match &outcome {
                Ok(_) => (&mut done, times == 1),
                Err(error) if error.may_have_happened() => (&mut unknown, times <= 1),
                Err(_) => (&mut failed, times == 0),
            };
            assert!(truth, "seed {seed}: write {token} happened {times} times: {outcome:?}");
            *count += 1;
        }
    }
    assert_eq!(done + failed + unknown, 150 * 200, "each has one outcome");
    assert!(done > 20_000 && failed > 10 && unknown > 100, "{done} {failed} {unknown}");
}
