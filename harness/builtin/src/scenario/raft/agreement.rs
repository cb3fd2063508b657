//! Agreement while nodes disconnect and reconnect: TestBasicAgree to TestCount.

use std::time::{Duration, Instant};

use ordeal_base::threads::concurrently;
use ordeal_client::wire::Kind;
use ordeal_history::{Call, Value};

use crate::scenario::context::expect::Request;
use crate::scenario::context::{ELECTION, Testbed, ms};
use crate::scenario::{Halt, Step};

scenarios! {
    defaults {}

    /// Three sequential operations take consecutive indexes, and none is applied before it is submitted.
    "basic-agree" { source: "TestBasicAgree 2B/3B", seconds: 1, script: basic_agree }
    /// Ten values of 5000 bytes are sent to each follower about once, measured on the wire.
    "rpc-bytes" { source: "TestRPCBytes 2B/3B", seconds: 1, script: rpc_bytes }
    /// Followers are disconnected one by one; the leader alone acknowledges nothing.
    "follower-failure" { source: "TestFollowerFailure 2B/3B", seconds: 7, script: follower_failure }
    /// Two leaders are disconnected in turn; afterwards no node acknowledges anything.
    "leader-failure" { source: "TestLeaderFailure 2B/3B", seconds: 7, script: leader_failure }
    /// A follower misses four operations, and catches up within 10 s of reconnecting.
    "fail-agree" { source: "TestFailAgree 2B/3B", seconds: 4, script: fail_agree }
    /// With three of four followers disconnected nothing is acknowledged; after they reconnect all five
    /// agree.
    "fail-no-agree" { source: "TestFailNoAgree 2B/3B", seconds: 5, nodes: 5, script: fail_no_agree }
    /// Five clients append concurrently in one term; every node applies each word.
    "concurrent-starts" { source: "TestConcurrentStarts 2B/3B", seconds: 1, script: concurrent_starts }
    /// An isolated leader with three uncommitted operations rejoins after its successor is isolated.
    "rejoin" { source: "TestRejoin 2B/3B", seconds: 6, script: rejoin }
    /// Logs diverge twice by a hundred entries, and are then repaired.
    "backup" { source: "TestBackup 2B/3B", seconds: 15, nodes: 5, script: backup }
    /// An election, twelve operations and an idle second each need few messages, counted on the wire.
    "count" { source: "TestCount 2B/3B", seconds: 3, script: count }
}

/// Divergent entries on each side. suite: 50.
const DIVERGENT: usize = 100;
/// Attempts at a measurement that a change of term invalidates.
const TRIES: usize = 5;

fn basic_agree(testbed: &mut Testbed<'_>) -> Step {
    // suite: requires indexes 1, 2 and 3, which forbids a new leader's no-op entry. Here they must be
    // consecutive.
    let mut last = testbed.agree(3)?;
    for _ in 0..3 {
        let (key, word) = testbed.next_word(0);
        if testbed.count_applied(&key, &word)? > 0 {
            return Halt::violation(format!("`{word}` was applied before it was submitted"));
        }
        testbed.words -= 1;
        let index = testbed.agree(3)?;
        if index != last + 1 {
            return Halt::limit_missed(format!(
                "an operation took index {index}, which does not follow {last}"
            ));
        }
        last = index;
    }
    Ok(())
}

fn rpc_bytes(testbed: &mut Testbed<'_>) -> Step {
    const VALUES: usize = 10;
    const BYTES: usize = 5_000;
    testbed.agree(3)?;
    let before = testbed.lab.traffic()?.between_nodes(|_| true).bytes;
    for _ in 0..VALUES {
        testbed.agree_on_bytes(3, BYTES)?;
    }
    let sent = testbed.lab.traffic()?.between_nodes(|_| true).bytes - before;
    // Each value once per node, plus an allowance for overhead.
    testbed.at_most("bytes between nodes", sent as f64, (3 * VALUES * BYTES + 50_000) as f64, "bytes");
    Ok(())
}

fn follower_failure(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    let leader = testbed.one_leader()?;
    let first = testbed.others(&[leader])[0];
    testbed.disconnect(&[first])?;
    testbed.agree(2)?;
    testbed.pause(ELECTION)?;
    testbed.agree(2)?;
    let leader = testbed.one_leader()?;
    let request = testbed.prepare_request(leader)?;
    let second = testbed.others(&[leader, first])[0];
    testbed.disconnect(&[second])?;
    testbed.must_not_complete(vec![request])
}

fn leader_failure(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    let first = testbed.one_leader()?;
    testbed.disconnect(&[first])?;
    testbed.agree(2)?;
    testbed.pause(ELECTION)?;
    testbed.agree(2)?;
    let second = testbed.one_leader()?;
    let requests = testbed.nodes().into_iter().map(|node| testbed.prepare_request(node));
    let requests = requests.collect::<Step<Vec<Request>>>()?;
    testbed.disconnect(&[second])?;
    testbed.must_not_complete(requests)
}

fn fail_agree(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    let leader = testbed.one_leader()?;
    let isolated = testbed.others(&[leader])[0];
    testbed.disconnect(&[isolated])?;
    testbed.agree(2)?;
    testbed.agree(2)?;
    testbed.pause(ELECTION)?;
    testbed.agree(2)?;
    testbed.agree(2)?;
    testbed.connect(&[isolated])?;
    // With PreVote, the returning node causes no election.
    let since = Instant::now();
    testbed.agree(3)?;
    testbed.note("caught up", ms(since.elapsed()), "ms");
    testbed.pause(ELECTION)?;
    testbed.agree(3)?;
    Ok(())
}

fn fail_no_agree(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(5)?;
    let leader = testbed.one_leader()?;
    let request = testbed.prepare_request(leader)?;
    let isolated = testbed.others(&[leader])[..3].to_vec();
    testbed.disconnect(&isolated)?;
    testbed.must_not_complete(vec![request])?;
    testbed.connect(&isolated)?;
    testbed.agree(5)?;
    testbed.agree(5)?;
    Ok(())
}

/// Prepares `count` appends, whose clients already have a session with the leader.
fn prepare_requests(testbed: &mut Testbed<'_>, count: usize) -> Step<Vec<Request>> {
    let leader = testbed.one_leader()?;
    (0..count).map(|_| testbed.prepare_request(leader)).collect()
}

/// Submits the operations concurrently, and returns whether all were acknowledged.
fn submit_all(requests: &mut [Request]) -> Step<bool> {
    Ok(concurrently(requests, Request::perform)?.iter().all(crate::scenario::context::client::is_ok))
}

/// Repeats a step until it completes within one term.
fn in_one_term(testbed: &mut Testbed<'_>, mut step: impl FnMut(&mut Testbed<'_>) -> Step) -> Step {
    for _ in 0..TRIES {
        testbed.one_leader()?;
        let term = testbed.one_term()?;
        step(testbed)?;
        if testbed.one_term()? == term {
            return Ok(());
        }
    }
    Halt::limit_missed(format!("the term changed {TRIES} times without a fault"))
}

fn concurrent_starts(testbed: &mut Testbed<'_>) -> Step {
    in_one_term(testbed, |testbed| {
        let mut requests = prepare_requests(testbed, 5)?;
        let key = format!("together-{}", testbed.words);
        for (number, request) in requests.iter_mut().enumerate() {
            request.key.clone_from(&key);
            request.call = Call::Append(Value::from(format!("c{number}-{},", testbed.words)));
        }
        let since = Instant::now();
        if !submit_all(&mut requests)? {
            return Halt::limit_missed("not all of five concurrent appends completed within 2 s");
        }
        for number in 0..requests.len() {
            testbed.applied_by(3, &key, &format!("c{number}-{},", testbed.words), since)?;
        }
        testbed.check()
    })
}

fn rejoin(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    let first = testbed.one_leader()?;
    let requests = prepare_requests(testbed, 3)?;
    testbed.disconnect(&[first])?;
    // The isolated leader must acknowledge nothing. Its entries are discarded later.
    testbed.must_not_complete(requests)?;
    testbed.agree(2)?;
    let second = testbed.one_leader()?;
    testbed.disconnect(&[second])?;
    testbed.connect(&[first])?;
    testbed.agree(2)?;
    testbed.connect(&[second])?;
    testbed.agree(3)?;
    Ok(())
}

fn backup(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(5)?;
    let first = testbed.one_leader()?;
    let requests = prepare_requests(testbed, DIVERGENT)?;
    let follower = testbed.others(&[first])[0];
    let three = testbed.others(&[first, follower]);
    testbed.disconnect(&three)?;
    testbed.must_not_complete(requests)?;
    testbed.connect_only(&three)?;
    commit_many(testbed, 3)?;
    let second = testbed.one_leader()?;
    let requests = prepare_requests(testbed, DIVERGENT)?;
    let other = testbed.others(&[first, follower, second])[0];
    testbed.disconnect(&[other])?;
    testbed.must_not_complete(requests)?;
    testbed.connect_only(&[first, follower, other])?;
    commit_many(testbed, 3)?;
    testbed.connect_all()?;
    let since = Instant::now();
    testbed.agree(5)?;
    testbed.note("all logs repaired", ms(since.elapsed()), "ms");
    Ok(())
}

/// Commits `DIVERGENT` operations, and waits until `nodes` nodes have applied the last.
fn commit_many(testbed: &mut Testbed<'_>, nodes: usize) -> Step {
    for _ in 1..DIVERGENT {
        let (key, word) = testbed.next_word(0);
        if !testbed.client.append(&key, &word)? {
            return Halt::limit_missed(format!("`{word}` was not acknowledged within 10 s"));
        }
    }
    testbed.agree(nodes).map(|_| ())
}

fn is_request(kind: Kind) -> bool {
    !kind.is_reply() && !matches!(kind, Kind::Hello | Kind::Ping)
}

fn count(testbed: &mut Testbed<'_>) -> Step {
    testbed.one_leader()?;
    let votes = testbed.lab.traffic()?.between_nodes(|kind| kind == Kind::RequestVote).messages;
    testbed.at_least("vote requests seen on the wire", votes as f64, 1.0, "messages");
    // The suite's limit of 30 applies to each group, including the controller.
    let groups = f64::from(testbed.layout.groups + 1);
    testbed.at_most("vote requests in an election", votes as f64, 30.0 * groups, "messages");
    let mut worst = 0;
    in_one_term(testbed, |testbed| {
        // The suite's 1 + 11 operations. Opening the sessions and catching up happen before the count starts.
        let mut requests = prepare_requests(testbed, 12)?;
        testbed.agree(3)?;
        let before = testbed.lab.traffic()?.between_nodes(is_request).messages;
        if !submit_all(&mut requests)? {
            return Halt::limit_missed("not all of twelve concurrent appends completed within 2 s");
        }
        worst = testbed.lab.traffic()?.between_nodes(is_request).messages - before;
        Ok(())
    })?;
    // (10 + 1 + 3) × 3, as in the suite.
    testbed.at_most("requests for twelve operations at once", worst as f64, 42.0, "messages");
    testbed.converge()?;
    let before = testbed.lab.traffic()?.between_nodes(is_request).messages;
    testbed.pause(Duration::from_secs(1))?;
    let idle = testbed.lab.traffic()?.between_nodes(is_request).messages - before;
    // The suite's 3 × 20, for each node that leads. A node batches the heartbeats of all its groups.
    let limit = 60.0 * testbed.leading_now() as f64;
    testbed.at_most("requests in an idle second", idle as f64, limit, "messages");
    Ok(())
}
