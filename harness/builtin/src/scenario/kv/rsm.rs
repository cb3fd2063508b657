//! Operations that are pending when their leader is lost (`kvraft1/rsm`). The counter is a key to which each
//! operation appends a word.

use std::time::{Duration, Instant};

use ordeal_base::threads::alongside;
use ordeal_history::{Call, Outcome, Value};

use crate::scenario::context::client::{RecordingClient, is_ok};
use crate::scenario::context::{ELECTION, Testbed, ms};
use crate::scenario::{Halt, Step};

scenarios! {
    defaults {}

    /// A hundred operations wait at an isolated leader; none is acknowledged during the partition, and all
    /// end in time.
    "rsm-leader-partition" {
        source: "TestLeaderPartition 4A, TestLeaderFailure 4A", seconds: 8, script: leader_partition
    }
    /// After 100 increments all nodes are killed and restarted; the next increment gives 101.
    "rsm-restart-replay" { source: "TestRestartReplay 4A, TestBasic 4A", seconds: 4, script: restart_replay }
    /// All nodes are killed with a hundred operations pending; each ends within 11 s.
    "rsm-shutdown" { source: "TestShutdown 4A", seconds: 6, script: shutdown }
    /// All nodes are killed twice, the second time with a hundred operations pending; no reply goes to the
    /// wrong request.
    "rsm-restart-submit" {
        source: "TestRestartSubmit 4A, TestConcurrent 4A", seconds: 8, script: restart_submit
    }
    /// After 100 increments with a 1000-byte log all nodes are killed and restarted; the next increment gives
    /// 101.
    "rsm-snapshot" {
        source: "TestSnapshot 4C", seconds: 4, node_args: &["--snapshot-bytes", "1000"], script: snapshot
    }
}

const MANY: usize = 100;
/// How far a client may overrun its timeout.
const LATE_MAX: Duration = Duration::from_secs(1);
/// The suite's limit for pending operations to end after a shutdown.
const END_TIME_MAX: Duration = Duration::from_secs(11);

/// Appends a word, and returns the new number of words.
fn increment(testbed: &mut Testbed<'_>, key: &str) -> Step<usize> {
    testbed.words += 1;
    let word = format!("i{},", testbed.words);
    if !testbed.client.append(key, &word)? {
        return Halt::limit_missed(format!("an increment of {key} was not acknowledged within 10 s"));
    }
    match testbed.client.get(key)? {
        Some(value) => Ok(value.unwrap_or_default().matches(',').count()),
        None => Halt::limit_missed(format!("{key} could not be read within 10 s")),
    }
}

fn increments(testbed: &mut Testbed<'_>, key: &str) -> Step {
    for number in 1..=MANY {
        let counted = increment(testbed, key)?;
        if counted != number {
            return Halt::violation(format!("after {number} increments {key} counts {counted}"));
        }
    }
    Ok(())
}

/// Creates clients that reach only the leader and already have a session.
fn open_clients(testbed: &mut Testbed<'_>, timeout: Duration) -> Step<Vec<RecordingClient>> {
    let leader = testbed.one_leader()?;
    (0..MANY)
        .map(|number| {
            let mut client = testbed.factory.client_at(&[leader], timeout)?;
            client.append(&format!("crowd{number}"), "first,")?;
            Ok(client)
        })
        .collect()
}

/// An operation's outcome and completion time.
type TimedOutcome = (Outcome, Instant);

/// Submits one operation per client and runs `action` while they are pending. Returns their outcomes and the
/// action's result.
fn while_pending(
    testbed: &mut Testbed<'_>,
    clients: Vec<RecordingClient>,
    action: impl FnOnce(&mut Testbed<'_>) -> Step<Instant>,
) -> Step<(Vec<TimedOutcome>, Instant)> {
    let submit = |(number, mut client): (usize, RecordingClient), _: &_| {
        let call = Call::Append(Value::from(format!("pending-{number},")));
        Ok((client.request(&format!("crowd{number}"), &call)?, Instant::now()))
    };
    alongside(clients.into_iter().enumerate(), submit, || action(testbed))
}

/// The time from `moment` until the last operation ended.
fn last_after(results: &[TimedOutcome], moment: Instant) -> Duration {
    results.iter().map(|(_, at)| at.saturating_duration_since(moment)).max().unwrap_or_default()
}

fn leader_partition(testbed: &mut Testbed<'_>) -> Step {
    let timeout = Duration::from_secs(3);
    let clients = open_clients(testbed, timeout)?;
    let first = testbed.one_leader()?;
    testbed.disconnect(&[first])?;
    let started_at = Instant::now();
    let (results, healing) = while_pending(testbed, clients, |testbed| {
        // The majority continues, while the old leader must acknowledge nothing.
        increment(testbed, "rsm")?;
        testbed.pause(ELECTION)?;
        let healing = Instant::now();
        testbed.connect(&[first])?;
        Ok(healing)
    })?;
    // A client that is still retrying may succeed once the partition heals.
    if results.iter().any(|(outcome, at)| is_ok(outcome) && *at < healing) {
        return Halt::violation("a leader that was cut off acknowledged an operation");
    }
    let took = last_after(&results, started_at);
    testbed.at_most("operations of a cut-off leader end", ms(took), ms(timeout + LATE_MAX), "ms");
    increment(testbed, "rsm")?;
    testbed.converge()
}

fn restart_replay(testbed: &mut Testbed<'_>) -> Step {
    increments(testbed, "rsm")?;
    restart_all_after_a_second(testbed)?;
    next_is(testbed, "rsm", MANY + 1)
}

fn restart_all_after_a_second(testbed: &mut Testbed<'_>) -> Step {
    let all = testbed.nodes();
    testbed.crash_all(&all)?;
    testbed.pause(ELECTION)?;
    testbed.restart_all(&all)
}

fn next_is(testbed: &mut Testbed<'_>, key: &str, expected: usize) -> Step {
    match increment(testbed, key)? {
        counted if counted == expected => Ok(()),
        counted => Halt::violation(format!("{key} counts {counted} after {expected} increments")),
    }
}

fn shutdown(testbed: &mut Testbed<'_>) -> Step {
    let clients = open_clients(testbed, Duration::from_secs(2))?;
    let (results, since) = while_pending(testbed, clients, |testbed| {
        let all = testbed.nodes();
        let since = Instant::now();
        testbed.crash_all(&all)?;
        Ok(since)
    })?;
    let before = results.iter().filter(|(outcome, _)| is_ok(outcome)).count();
    testbed.note("acknowledged before the kill", before as f64, "");
    testbed.at_most("pending operations end", ms(last_after(&results, since)), ms(END_TIME_MAX), "ms");
    let all = testbed.nodes();
    testbed.restart_all(&all)
}

fn restart_submit(testbed: &mut Testbed<'_>) -> Step {
    restart_replay(testbed)?;
    let clients = open_clients(testbed, Duration::from_secs(2))?;
    while_pending(testbed, clients, |testbed| {
        restart_all_after_a_second(testbed)?;
        Ok(Instant::now())
    })?;
    // Catches a node that matches requests from before its restart with new entries.
    next_is(testbed, "rsm", MANY + 2)
}

fn snapshot(testbed: &mut Testbed<'_>) -> Step {
    increments(testbed, "rsm")?;
    let longest = testbed.monitor.invariants().log_bytes_max;
    // suite: checked only at the end. Here it is checked throughout.
    testbed.at_most("longest log", longest as f64, 2_000.0, "bytes");
    restart_all_after_a_second(testbed)?;
    next_is(testbed, "rsm", MANY + 1)?;
    let newest = testbed.monitor.invariants().snapshot_max;
    testbed.at_least("newest snapshot", newest as f64, 1.0, "");
    Ok(())
}
