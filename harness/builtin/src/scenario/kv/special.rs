//! The store's tests with their own scripts: TestSpeed, TestUnreliableOneKey, TestOnePartition,
//! TestSnapshotRPC and TestSnapshotSize.

use std::path::Path;
use std::time::{Duration, Instant};

use ordeal_base::threads::concurrently;
use ordeal_lab::Lab;

use crate::scenario::context::expect::AGREE_TIME_MAX;
use crate::scenario::context::{ELECTION, Testbed, ms};
use crate::scenario::{Halt, LOG_BYTES_MAX, SHORT_LOGS, Step};

scenarios! {
    defaults {}

    /// A thousand sequential appends average at most 33.3 ms, or three per 100 ms heartbeat.
    "kv-speed" { source: "TestSpeed 3A/4B", seconds: 10, script: speed }
    /// A thousand sequential appends with a 1000-byte log average at most 33.3 ms.
    "kv-speed-snapshots" { source: "TestSpeed 3B/4C", seconds: 10, node_args: SHORT_LOGS, script: speed }
    /// Five clients append ten words each to one key over an unreliable network; every word appears once, in
    /// its client's order.
    "kv-unreliable-one-key" { source: "TestUnreliableOneKey 3A", seconds: 10, script: one_key }
    /// The leader is in the minority: its clients block while the majority's proceed, and complete once the
    /// partition heals.
    "one-partition" { source: "TestOnePartition 3A/4B", seconds: 8, nodes: 5, script: one_partition }
    /// A node that missed fifty puts catches up from a snapshot, and is immediately needed for a majority.
    "snapshot-rpc" {
        source: "TestSnapshotRPC 3B/4C", seconds: 8, node_args: SHORT_LOGS, script: snapshot_rpc
    }
    /// Four hundred puts to one key leave a snapshot of at most 500 bytes: old values and replies do not
    /// accumulate.
    "snapshot-size" {
        source: "TestSnapshotSize 3B/4C", seconds: 8, node_args: SHORT_LOGS, script: snapshot_size
    }
}

/// The suite's limit for a snapshot with one key and one client.
const SNAPSHOT_BYTES_MAX: f64 = 500.0;
/// 100 ms / 3.
const OP_MS_MAX: f64 = 33.3;

fn speed(testbed: &mut Testbed<'_>) -> Step {
    const APPENDS: u32 = 1_000;
    testbed.agree(3)?;
    let since = Instant::now();
    for number in 0..APPENDS {
        if !testbed.client.append("speed", &format!("{number},"))? {
            return Halt::limit_missed(format!("append {number} did not complete within 10 s"));
        }
    }
    testbed.at_most("time of an append", ms(since.elapsed() / APPENDS), OP_MS_MAX, "ms");
    let expected: String = (0..APPENDS).map(|number| format!("{number},")).collect();
    match testbed.client.get("speed")?.flatten() {
        Some(found) if found == expected => Ok(()),
        found => Halt::violation(format!(
            "after {APPENDS} sequential appends the key has a wrong value of {} bytes",
            found.map_or(0, |found| found.len())
        )),
    }
}

fn one_key(testbed: &mut Testbed<'_>) -> Step {
    const WORDS: u32 = 10;
    testbed.one_leader()?;
    testbed.unreliable_for_all(true)?;
    concurrently(
        testbed.factory.clients(5, AGREE_TIME_MAX)?.into_iter().enumerate(),
        |(writer, mut client)| {
            for word in 0..WORDS {
                if !client.append("shared", &format!("c{writer}-{word},"))? {
                    return Halt::limit_missed(format!(
                        "client {writer}: append {word} did not complete within 10 s"
                    ));
                }
            }
            Ok(())
        },
    )?;
    let found = testbed.client.get("shared")?.flatten().unwrap_or_default();
    for writer in 0..5u32 {
        let own = format!("c{writer}-");
        let words: Vec<&str> = found.split(',').filter(|word| word.starts_with(&own)).collect();
        let expected: Vec<String> = (0..WORDS).map(|word| format!("c{writer}-{word}")).collect();
        if words != expected {
            return Halt::violation(format!(
                "client {writer} appended {expected:?}, but the key has {words:?}"
            ));
        }
    }
    Ok(())
}

fn one_partition(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(5)?;
    expect_put(testbed, "13")?;
    let leader = testbed.one_leader()?;
    let others = testbed.others(&[leader]);
    let (minority, majority) = ([leader, others[0]], others[1..].to_vec());
    let mut majority_client = testbed.factory.client_at(&majority, AGREE_TIME_MAX)?;
    // The minority's clients reach the majority over the leader's links, so the partition cuts them off too.
    let mut putter = testbed.factory.client_via(&minority, testbed.lab.dial(leader), AGREE_TIME_MAX)?;
    let mut getter = testbed.factory.client_via(&minority, testbed.lab.dial(leader), AGREE_TIME_MAX)?;
    // Opens the session before the partition, so that the put itself is what blocks.
    putter.put("other", "1")?;
    testbed.partition(&minority, &majority)?;
    testbed.one_leader_of(&majority)?;
    let mut put_and_get = |put: &str| -> Step {
        match (majority_client.put("1", put)?, majority_client.get("1")?.flatten().as_deref() == Some(put)) {
            (true, true) => Ok(()),
            (false, _) => Halt::limit_missed("the majority did not complete a put within 10 s"),
            (true, false) => Halt::violation(format!("the majority wrote {put} but read another value")),
        }
    };
    put_and_get("14")?;
    let started_at = Instant::now();
    let (put_done, get_done, healed) = std::thread::scope(|scope| -> Step<_> {
        let put = scope.spawn(move || Ok::<_, Halt>((putter.put("1", "15")?, Instant::now())));
        let get = scope.spawn(move || Ok::<_, Halt>((getter.get("1")?, Instant::now())));
        testbed.pause(ELECTION)?;
        let early = put.is_finished() || get.is_finished();
        put_and_get("16")?;
        testbed.connect_all()?;
        let healed = Instant::now();
        // suite: its last `select` has a `default:` and never waits for the get. Here both are awaited.
        let put = put.join().unwrap_or(Err(Halt::Stopped))?;
        let get = get.join().unwrap_or(Err(Halt::Stopped))?;
        if early {
            return Halt::violation("an operation in the minority ended before the partition healed");
        }
        Ok((put, get, healed))
    })?;
    let after = |at: Instant| at.saturating_duration_since(healed);
    testbed.at_most("blocked put completes after the partition heals", ms(after(put_done.1)), 3_000.0, "ms");
    testbed.at_most("blocked get completes after the partition heals", ms(after(get_done.1)), 3_000.0, "ms");
    if !put_done.0 || get_done.0.is_none() {
        return Halt::limit_missed(format!(
            "a blocked operation timed out after {} ms",
            ms(started_at.elapsed())
        ));
    }
    // 16 was acknowledged before the partition healed, and 15 after.
    match testbed.client.get("1")?.flatten().as_deref() {
        Some("15") => Ok(()),
        found => Halt::violation(format!("the key is {found:?}, expected 15, which was put last")),
    }
}

fn expect_put(testbed: &mut Testbed<'_>, value: &str) -> Step {
    match testbed.client.put("1", value)? {
        true => Ok(()),
        false => Halt::limit_missed("a put did not complete within 10 s"),
    }
}

fn snapshot_rpc(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    let leader = testbed.one_leader()?;
    let [second, lagging] = testbed.others(&[leader])[..] else { unreachable!("three nodes") };
    let put = |testbed: &mut Testbed<'_>, key: &str, value: &str| match testbed.client.put(key, value)? {
        true => Ok(()),
        false => Halt::limit_missed(format!("put {key} did not complete within 10 s")),
    };
    put(testbed, "a", "A")?;
    testbed.partition(&[leader, second], &[lagging])?;
    for number in 0..50 {
        put(testbed, &number.to_string(), &number.to_string())?;
    }
    testbed.pause(ELECTION)?;
    put(testbed, "b", "B")?;
    // Compaction must not wait for the partitioned node.
    testbed.monitor.poll();
    let longest = testbed.monitor.invariants().log_bytes_max;
    testbed.at_most("longest log", longest as f64, LOG_BYTES_MAX, "bytes");
    let newest = testbed.monitor.invariants().snapshot_max;
    testbed.at_least("newest snapshot", newest as f64, 1.0, "");
    // The majority now depends on the lagging node.
    testbed.partition(&[leader, lagging], &[second])?;
    put(testbed, "c", "C")?;
    put(testbed, "d", "D")?;
    for (key, value) in [("a", "A"), ("b", "B"), ("1", "1"), ("49", "49")] {
        expect(testbed, key, value)?;
    }
    testbed.connect_all()?;
    put(testbed, "e", "E")?;
    for (key, value) in [("c", "C"), ("e", "E"), ("1", "1")] {
        expect(testbed, key, value)?;
    }
    Ok(())
}

fn expect(testbed: &mut Testbed<'_>, key: &str, value: &str) -> Step {
    match testbed.client.get(key)? {
        Some(found) if found.as_deref() == Some(value) => Ok(()),
        Some(found) => Halt::violation(format!("{key} is {found:?}, expected {value}")),
        None => Halt::limit_missed(format!("{key} was not read in 10 s")),
    }
}

fn snapshot_size(testbed: &mut Testbed<'_>) -> Step {
    testbed.one_leader()?;
    for _ in 0..200 {
        for value in ["0", "1"] {
            expect_put(testbed, value)?;
            expect(testbed, "1", value)?;
        }
    }
    testbed.converge()?;
    testbed.pause(Duration::from_millis(200))?;
    let longest = testbed.monitor.invariants().log_bytes_max;
    testbed.at_most("longest log", longest as f64, LOG_BYTES_MAX, "bytes");
    let largest = testbed.nodes().iter().map(|&node| snapshot_bytes(&testbed.cluster.data_dir(node))).max();
    let largest = largest.unwrap_or(0);
    testbed.at_least("largest snapshot file", largest as f64, 1.0, "bytes");
    testbed.at_most("largest snapshot", largest as f64, SNAPSHOT_BYTES_MAX, "bytes");
    Ok(())
}

/// The size of a node's largest snapshot file. Files may disappear during the listing.
fn snapshot_bytes(data: &Path) -> u64 {
    let files = std::fs::read_dir(data.join("snapshots")).into_iter().flatten().flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.len())).max().unwrap_or(0)
}
