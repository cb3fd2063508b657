//! Elections: TestInitialElection, TestReElection, TestManyElections.

use std::time::Duration;

use ordeal_output::exit::Cause;

use crate::scenario::context::{ELECTION, Testbed};
use crate::scenario::{Halt, Step};

scenarios! {
    defaults {}

    /// Three nodes elect one leader and agree on its term; neither changes while the cluster is idle.
    "initial-election" { source: "TestInitialElection 2A/3A", seconds: 12, script: initial_election }
    /// The leader is isolated, reconnected, and isolated with a follower; only a majority has a leader, and
    /// an isolated leader steps down.
    "re-election" { source: "TestReElection 2A/3A", seconds: 5, script: re_election }
    /// Like re-election, with cuts that reset connections instead of dropping frames.
    "re-election-resets" {
        source: "TestReElection 2A/3A",
        seconds: 5,
        script: |testbed| {
            testbed.cut_by_resets()?;
            re_election(testbed)
        },
    }
    /// In each of nine rounds three random nodes of seven are isolated, and the rest elect a leader.
    "many-elections" { source: "TestManyElections 2A/3A", seconds: 10, nodes: 7, script: many_elections }
}

/// How long an idle cluster keeps its leader. suite: 2 s, and a change is only a warning; here it fails.
const IDLE: Duration = Duration::from_secs(10);
/// A stall this long may also have delayed heartbeats, so the test is repeated.
const STALL: Duration = Duration::from_millis(100);
const TRIES: u32 = 3;

fn initial_election(testbed: &mut Testbed<'_>) -> Step {
    for _ in 0..TRIES {
        let leader = testbed.one_leader()?;
        testbed.pause(Duration::from_millis(50))?;
        let term = testbed.one_term()?;
        testbed.at_least("term", term as f64, 1.0, "");
        testbed.monitor.invariants().stall_max = Duration::ZERO;
        testbed.pause(IDLE)?;
        let (later, same) = (testbed.one_term()?, testbed.one_leader()? == leader);
        let stall = testbed.monitor.invariants().stall_max;
        if later == term && same {
            return Ok(());
        }
        if stall < STALL {
            return Halt::limit_missed(format!(
                "the idle cluster went from term {term}, led by {leader}, to term {later}"
            ));
        }
    }
    let description =
        format!("the leader changed in all {TRIES} attempts, but each time the machine had stalled");
    Err(Halt::Fails(Cause::Undecided, description))
}

fn re_election(testbed: &mut Testbed<'_>) -> Step {
    let first = testbed.one_leader()?;
    testbed.disconnect(&[first])?;
    testbed.one_leader()?;
    testbed.steps_down(first)?;
    testbed.connect(&[first])?;
    let second = testbed.one_leader()?;
    let other = testbed.others(&[second])[0];
    testbed.disconnect(&[second, other])?;
    testbed.pause(2 * ELECTION)?;
    testbed.no_leader()?;
    testbed.steps_down(second)?;
    testbed.connect(&[other])?;
    testbed.one_leader()?;
    testbed.connect(&[second])?;
    testbed.one_leader()?;
    Ok(())
}

fn many_elections(testbed: &mut Testbed<'_>) -> Step {
    let nodes = testbed.nodes();
    testbed.one_leader()?;
    for _ in 0..9 {
        // As in the suite, a node may be drawn twice.
        let isolated: Vec<_> = (0..3).map(|_| testbed.random_node(&nodes)).collect();
        testbed.disconnect(&isolated)?;
        testbed.one_leader()?;
        testbed.connect_all()?;
    }
    testbed.one_leader()?;
    Ok(())
}
