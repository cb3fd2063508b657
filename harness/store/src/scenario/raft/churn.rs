//! Writes while nodes crash and disconnect: TestReliableChurn, TestUnreliableChurn.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::latch::Latch;
use crate::scenario::context::Testbed;
use crate::scenario::{Halt, Layout, Scenario, Step};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "churn-reliable",
        what: "Three clients write while nodes are randomly isolated, killed, restarted and reconnected; no acknowledged write is lost.",
        source: "TestReliableChurn 2C/3C",
        seconds: 20,
        nodes: 5,
        node_args: &[],
        layout: Layout::ONE,
        script: |testbed| churn(testbed, false),
    },
    Scenario {
        name: "churn-unreliable",
        what: "Like churn-reliable, with messages between nodes dropped and delayed.",
        source: "TestUnreliableChurn 2C/3C",
        seconds: 20,
        nodes: 5,
        node_args: &[],
        layout: Layout::ONE,
        script: |testbed| churn(testbed, true),
    },
];

const ROUNDS: u32 = 20;
const ROUND: Duration = Duration::from_millis(700);
const CLIENTS: usize = 3;
/// The suite waits 380 ms for a commit before it moves on.
const TIMEOUT: Duration = Duration::from_millis(400);
/// The pause between one client's writes.
const PAUSE: Duration = Duration::from_millis(5);

fn churn(testbed: &mut Testbed<'_>, unreliable: bool) -> Step {
    testbed.unreliable(unreliable)?;
    testbed.one_leader()?;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(testbed.factory.client(TIMEOUT)?);
    }
    let (stop, acknowledged) = (Latch::new(), AtomicU64::new(0));
    std::thread::scope(|scope| -> Step {
        let mut threads = Vec::new();
        for (number, mut client) in clients.into_iter().enumerate() {
            let (stop, acknowledged) = (&stop, &acknowledged);
            threads.push(scope.spawn(move || -> Step {
                for iteration in 0u64.. {
                    if stop.wait(PAUSE) {
                        break;
                    }
                    let key = format!("churn{number}-{iteration}");
                    if client.put(&key, &key)? {
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                }
                Ok(())
            }));
        }
        let result = rounds(testbed);
        stop.set();
        let results: Vec<Step> =
            threads.into_iter().map(|thread| thread.join().unwrap_or(Err(Halt::Stopped))).collect();
        result.and_then(|()| results.into_iter().collect())
    })?;
    testbed.connect_all_quickly()?;
    let down = testbed.down();
    testbed.restart_all(&down)?;
    let all = testbed.nodes().len();
    testbed.agree(all)?;
    // suite: only checks that acknowledged writes survive, which is vacuous if there are none.
    testbed.at_least("writes acknowledged", acknowledged.into_inner() as f64, 50.0, "");
    Ok(())
}

fn rounds(testbed: &mut Testbed<'_>) -> Step {
    let mut isolated = BTreeSet::new();
    for round in 0..ROUNDS {
        let nodes = testbed.nodes();
        if testbed.random_percent(20) {
            isolated.insert(testbed.random_node(&nodes));
        }
        if testbed.random_percent(50) {
            let node = testbed.random_node(&nodes);
            if testbed.down().contains(&node) {
                testbed.restart(node)?;
            }
            isolated.remove(&node);
        }
        testbed.isolate_quickly(isolated.clone())?;
        if testbed.random_percent(20) {
            let node = testbed.random_node(&nodes);
            if testbed.up().contains(&node) {
                testbed.crash(node)?;
            }
        }
        testbed.progress(|| format!("round {round} of {ROUNDS}"));
        testbed.pause(ROUND)?;
    }
    Ok(())
}
