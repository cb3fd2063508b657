//! Writes while nodes crash and disconnect: TestReliableChurn, TestUnreliableChurn.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ordeal_base::latch::Latch;
use ordeal_base::threads::alongside;

use crate::scenario::Step;
use crate::scenario::context::Testbed;
use crate::scenario::context::client::RecordingClient;

scenarios! {
    defaults { nodes: 5 }

    /// Three clients write while nodes are randomly isolated, killed, restarted and reconnected; no
    /// acknowledged write is lost.
    "churn-reliable" {
        source: "TestReliableChurn 2C/3C", seconds: 20, script: |testbed| churn(testbed, false)
    }
    /// Like churn-reliable, with messages between nodes dropped and delayed.
    "churn-unreliable" {
        source: "TestUnreliableChurn 2C/3C", seconds: 20, script: |testbed| churn(testbed, true)
    }
}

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
    let (clients, acknowledged) = (testbed.factory.clients(CLIENTS, TIMEOUT)?, AtomicU64::new(0));
    let write = |(number, mut client): (usize, RecordingClient), stop: &Latch| {
        for iteration in (0u64..).take_while(|_| !stop.wait(PAUSE)) {
            let key = format!("churn{number}-{iteration}");
            acknowledged.fetch_add(client.put(&key, &key)?.into(), Ordering::Relaxed);
        }
        Ok(())
    };
    alongside(clients.into_iter().enumerate(), write, || rounds(testbed))?;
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
