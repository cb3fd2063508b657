//! Locks built on compare-and-set (`kvsrv1/lock`). An in-process count of holders checks mutual exclusion
//! independently of the store.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ordeal_base::threads::concurrently;

use crate::scenario::context::Testbed;
use crate::scenario::context::client::RecordingClient;
use crate::scenario::{Halt, Step};

scenarios! {
    defaults { seconds: 6 }

    /// One client acquires and releases a lock for 2 s.
    "lock-one-client" { source: "TestOneClientReliable lock", script: |testbed| lock(testbed, 1, false) }
    /// Ten clients compete for a lock for 2 s; at most one holds it at a time.
    "lock-many-clients" { source: "TestManyClientsReliable lock", script: |testbed| lock(testbed, 10, false) }
    /// One client acquires and releases a lock over a network that loses requests and replies.
    "lock-one-client-unreliable" {
        source: "TestOneClientUnreliable lock", script: |testbed| lock(testbed, 1, true)
    }
    /// Ten clients compete for a lock over a lossy network; at most one holds it at a time.
    "lock-many-clients-unreliable" {
        source: "TestManyClientsUnreliable lock", script: |testbed| lock(testbed, 10, true)
    }
}

const TIME: Duration = Duration::from_secs(2);
/// Longer, because one operation in five has to time out and retry.
const TIME_UNRELIABLE: Duration = Duration::from_secs(5);
/// Allows four attempts, which all fail about once in 700 operations.
const TIMEOUT: Duration = Duration::from_millis(1_200);
/// How long the lock is held.
const HOLD: Duration = Duration::from_millis(10);
/// The pause between attempts to acquire the lock.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// The holder's attempts at each write, read or release.
const TRIES: u32 = 10;

/// In-process counters shared by all clients.
#[derive(Default)]
struct Counters {
    holders: AtomicU64,
    turns: AtomicU64,
}

fn lock(testbed: &mut Testbed<'_>, clients: usize, unreliable: bool) -> Step {
    testbed.one_leader()?;
    if unreliable {
        testbed.unreliable_for_all(true)?;
    }
    let time = if unreliable { TIME_UNRELIABLE } else { TIME };
    let (counters, until) = (Counters::default(), Instant::now() + time);
    concurrently(
        testbed.factory.clients(clients, TIMEOUT)?.into_iter().enumerate(),
        |(number, mut client)| {
            for turn in 0u32.. {
                // A unique name per turn, so that a delayed operation of an earlier turn cannot be mistaken for this one's.
                let name = format!("c{number}-{turn}");
                if Instant::now() >= until || !acquire(&mut client, &name, until)? {
                    break;
                }
                hold(&mut client, &name, &counters)?;
                release(&mut client, &name)?;
            }
            Step::Ok(())
        },
    )?;
    testbed.at_least("lock acquisitions", counters.turns.into_inner() as f64, 3.0, "");
    Ok(())
}

/// Acquires the lock. Returns false if `until` passes first.
fn acquire(client: &mut RecordingClient, name: &str, until: Instant) -> Step<bool> {
    loop {
        let holder = client.get("lock")?;
        match holder {
            Some(Some(holder)) if holder == name => return Ok(true),
            // The lock is absent or released.
            Some(free @ (None | Some(_))) if free.as_deref().is_none_or(str::is_empty) => {
                // After an unknown outcome, the next iteration reads the holder.
                if client.cas("lock", free.as_deref(), name)? == Some(true) {
                    return Ok(true);
                }
            }
            _ => std::thread::sleep(RETRY_INTERVAL),
        }
        if Instant::now() >= until {
            // A delayed compare-and-set may still take the lock, but no client needs it any more.
            return Ok(false);
        }
    }
}

fn hold(client: &mut RecordingClient, name: &str, counters: &Counters) -> Step {
    if counters.holders.fetch_add(1, Ordering::SeqCst) > 0 {
        return Halt::violation(format!("{name} and another client both hold the lock"));
    }
    expect(client, name, "")?;
    put(client, name)?;
    std::thread::sleep(HOLD);
    expect(client, name, name)?;
    put(client, "")?;
    counters.holders.fetch_sub(1, Ordering::SeqCst);
    counters.turns.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

/// Retries until acknowledged. An earlier attempt cannot take effect after a later one of the same session.
fn put(client: &mut RecordingClient, value: &str) -> Step {
    for _ in 0..TRIES {
        if client.put("l0", value)? {
            return Ok(());
        }
    }
    Halt::limit_missed(format!("a put was not acknowledged in {TRIES} tries"))
}

fn expect(client: &mut RecordingClient, name: &str, expected: &str) -> Step {
    for _ in 0..TRIES {
        match client.get("l0")? {
            Some(found) if found.as_deref().unwrap_or("") == expected => return Ok(()),
            Some(found) => {
                return Halt::violation(format!(
                    "{name} holds the lock and finds {found:?}, not `{expected}`"
                ));
            }
            None => {}
        }
    }
    Halt::limit_missed(format!("a read was not answered in {TRIES} tries"))
}

/// Releases the lock and verifies the release.
fn release(client: &mut RecordingClient, name: &str) -> Step {
    for _ in 0..TRIES {
        // A mismatch means that an earlier attempt succeeded. A timeout proves nothing.
        let released = client.cas("lock", Some(name), "")?.is_some();
        if released && client.get("lock")?.is_some_and(|holder| holder.as_deref() != Some(name)) {
            return Ok(());
        }
    }
    Halt::limit_missed(format!("the lock's release was not confirmed in {TRIES} tries"))
}
