//! Versioned puts, as compare-and-set, on one node over an unreliable link (`kvsrv1`). Session tests cover
//! TestMemPutManyClients.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ordeal_base::threads::concurrently;
use ordeal_output::exit::Cause;

use crate::scenario::context::Testbed;
use crate::scenario::context::client::RecordingClient;
use crate::scenario::context::expect::AGREE_TIME_MAX;
use crate::scenario::{Halt, Step};

scenarios! {
    defaults { nodes: 1 }

    /// A compare-and-set succeeds once with the current value, and fails with any other.
    "single-put" { source: "TestReliablePut kvsrv1", seconds: 1, script: reliable }
    /// Ten clients increment a counter for 1 s; it ends equal to the number of successes.
    "single-concurrent-puts" { source: "TestPutConcurrentReliable kvsrv1", seconds: 2, script: concurrent }
    /// A hundred compare-and-sets over a network that loses requests and replies: each takes effect once.
    "single-unreliable-puts" { source: "TestUnreliableNet kvsrv1", seconds: 15, script: unreliable }
}

fn reliable(testbed: &mut Testbed<'_>) -> Step {
    testbed.one_leader()?;
    let mut expect = |expected: Option<&str>, new: &str, outcome: bool| -> Step {
        match testbed.client.cas("k", expected, new)? {
            Some(done) if done == outcome => Ok(()),
            Some(_) => Halt::violation(format!(
                "compare-and-set {expected:?} → {new}: expected success to be {outcome}"
            )),
            None => Halt::limit_missed("no answer on a healthy network"),
        }
    };
    expect(Some("0"), "1", false)?;
    expect(None, "0", true)?;
    expect(None, "0", false)?;
    expect(Some("0"), "1", true)?;
    expect(Some("0"), "2", false)?;
    match testbed.client.get("k")? {
        Some(Some(value)) if value == "1" => Ok(()),
        other => Halt::violation(format!("k is {other:?}, expected 1")),
    }
}

fn concurrent(testbed: &mut Testbed<'_>) -> Step {
    testbed.one_leader()?;
    let successes = AtomicU64::new(0);
    let until = Instant::now() + Duration::from_secs(1);
    concurrently(testbed.factory.clients(10, AGREE_TIME_MAX)?, |mut client| {
        while Instant::now() < until {
            let Some(current) = client.get("count")? else { continue };
            let count: u64 = current.as_deref().unwrap_or("0").parse().unwrap_or(0);
            match client.cas("count", current.as_deref(), &(count + 1).to_string())? {
                Some(true) => successes.fetch_add(1, Ordering::Relaxed),
                Some(false) => 0,
                None => return Halt::limit_missed("no answer on a healthy network"),
            };
        }
        Ok(())
    })?;
    let (counter, succeeded) =
        (testbed.client.get("count")?.flatten().unwrap_or_default(), successes.into_inner());
    if counter != succeeded.to_string() {
        testbed.report(
            Cause::NotLinearizable,
            format!("the counter is {counter}, but {succeeded} increments succeeded"),
        );
    }
    testbed.at_least("increments", succeeded as f64, 10.0, "");
    Ok(())
}

/// Allows two attempts, which are both lost about once in 30 operations.
const TIMEOUT: Duration = Duration::from_millis(200);

fn unreliable(testbed: &mut Testbed<'_>) -> Step {
    testbed.one_leader()?;
    let mut client = testbed.factory.client(TIMEOUT)?;
    testbed.unreliable_for_all(true)?;
    let mut unknowns = 0u32;
    for number in 0..100u32 {
        unknowns += put_once(testbed, &mut client, number)?;
    }
    testbed.note("attempts with an unknown outcome", f64::from(unknowns), "");
    Ok(())
}

/// Advances the key to `number`, and returns how many attempts had an unknown outcome. suite: retrying a put
/// that took effect must give a version error. Here the retry must fail and the key must hold the number.
fn put_once(testbed: &mut Testbed<'_>, client: &mut RecordingClient, number: u32) -> Step<u32> {
    let (before, new) = ((number > 0).then(|| (number - 1).to_string()), number.to_string());
    let mut unknowns = 0;
    loop {
        testbed.check()?;
        match client.cas("k", before.as_deref(), &new)? {
            Some(true) => return Ok(unknowns),
            Some(false) => {}
            None => unknowns += 1,
        }
        match client.get("k")? {
            Some(found) if found.as_deref() == Some(new.as_str()) && unknowns > 0 => return Ok(unknowns),
            // The write has not taken effect yet.
            Some(found) if found == before => {}
            Some(found) => {
                return Halt::violation(format!(
                    "k is {found:?} while changing it from {before:?} to {number}"
                ));
            }
            None => {}
        }
    }
}
