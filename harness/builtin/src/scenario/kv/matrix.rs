//! The suite's `GenericTest`: continuous clients under combinations of an unreliable network, partitions,
//! restarts and short logs.
//!
//! suite: clients pause during kills and each has its own key. Here they continue, up to four share a key,
//! and the log size is checked throughout.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_lab::Lab;
use ordeal_output::exit::Cause;
use ordeal_plan::{ReadLevel, Settings, WorkloadName};
use ordeal_workload::{KeyPool, Workers, WorkersConfig, final_reads};

use crate::scenario::context::{ELECTION, Testbed};
use crate::scenario::{LOG_BYTES_MAX, SHORT_LOGS, Step};

/// One combination of settings.
#[derive(Clone, Copy)]
struct Row {
    clients: u32,
    unreliable: bool,
    crash: bool,
    partitions: bool,
    short_logs: bool,
    random_keys: bool,
}

const PLAIN: Row = Row {
    clients: 5,
    unreliable: false,
    crash: false,
    partitions: false,
    short_logs: false,
    random_keys: false,
};

/// Disables snapshots, like a `maxraftstate` of -1.
const NEVER: &[&str] = &["--snapshot-entries", "1000000000", "--snapshot-bytes", "1000000000000"];

scenarios! {
    defaults { nodes: 5, node_args: NEVER }

    /// One client.
    "kv-basic" {
        source: "TestBasic 3A/4B", seconds: 9, script: |testbed| generic(testbed, Row { clients: 1, ..PLAIN })
    }
    /// Five clients.
    "kv-concurrent" { source: "TestConcurrent 3A/4B", seconds: 9, script: |testbed| generic(testbed, PLAIN) }
    /// Five clients, an unreliable network.
    "kv-unreliable" {
        source: "TestUnreliable 3A/4B",
        seconds: 9,
        script: |testbed| generic(testbed, Row { unreliable: true, ..PLAIN }),
    }
    /// One client, random partitions.
    "kv-partitions-one-client" {
        source: "TestManyPartitionsOneClient 3A/4B",
        seconds: 14,
        script: |testbed| generic(testbed, Row { clients: 1, partitions: true, ..PLAIN }),
    }
    /// Five clients, random partitions.
    "kv-partitions-many-clients" {
        source: "TestManyPartitionsManyClients 3A/4B",
        seconds: 14,
        script: |testbed| generic(testbed, Row { partitions: true, ..PLAIN }),
    }
    /// One client, all nodes killed and restarted.
    "kv-persist-one-client" {
        source: "TestPersistOneClient 3A/4B",
        seconds: 12,
        script: |testbed| generic(testbed, Row { clients: 1, crash: true, ..PLAIN }),
    }
    /// Five clients, all nodes killed and restarted.
    "kv-persist-concurrent" {
        source: "TestPersistConcurrent 3A/4B",
        seconds: 12,
        script: |testbed| generic(testbed, Row { crash: true, ..PLAIN }),
    }
    /// Five clients, all nodes killed and restarted, an unreliable network.
    "kv-persist-concurrent-unreliable" {
        source: "TestPersistConcurrentUnreliable 3A/4B",
        seconds: 12,
        script: |testbed| generic(testbed, Row { crash: true, unreliable: true, ..PLAIN }),
    }
    /// Five clients, random partitions, all nodes killed and restarted.
    "kv-persist-partition" {
        source: "TestPersistPartition 3A/4B",
        seconds: 17,
        script: |testbed| generic(testbed, Row { crash: true, partitions: true, ..PLAIN }),
    }
    /// Five clients, random partitions, all nodes killed and restarted, an unreliable network.
    "kv-persist-partition-unreliable" {
        source: "TestPersistPartitionUnreliable 3A/4B",
        seconds: 17,
        script: |testbed| generic(testbed, Row { crash: true, partitions: true, unreliable: true, ..PLAIN }),
    }
    /// Like kv-persist-partition-unreliable, with fifteen clients, seven nodes and compare-and-sets.
    "kv-persist-partition-unreliable-linearizable" {
        source: "TestPersistPartitionUnreliableLinearizable 3A/4B",
        seconds: 20,
        nodes: 7,
        script: |testbed| generic(testbed, Row {
            clients: 15, crash: true, partitions: true, unreliable: true, random_keys: true, ..PLAIN
        }),
    }
    /// One client, short logs, all nodes killed and restarted.
    "kv-snapshot-recover" {
        source: "TestSnapshotRecover 3B/4C",
        seconds: 12,
        node_args: SHORT_LOGS,
        script: |testbed| generic(testbed, Row { clients: 1, crash: true, short_logs: true, ..PLAIN }),
    }
    /// Twenty clients, short logs, all nodes killed and restarted.
    "kv-snapshot-recover-many-clients" {
        source: "TestSnapshotRecoverManyClients 3B/4C",
        seconds: 12,
        node_args: SHORT_LOGS,
        script: |testbed| generic(testbed, Row { clients: 20, crash: true, short_logs: true, ..PLAIN }),
    }
    /// Five clients, short logs, an unreliable network.
    "kv-snapshot-unreliable" {
        source: "TestSnapshotUnreliable 3B/4C",
        seconds: 9,
        node_args: SHORT_LOGS,
        script: |testbed| generic(testbed, Row { unreliable: true, short_logs: true, ..PLAIN }),
    }
    /// Five clients, short logs, all nodes killed and restarted, an unreliable network.
    "kv-snapshot-unreliable-recover" {
        source: "TestSnapshotUnreliableRecover 3B/4C",
        seconds: 12,
        node_args: SHORT_LOGS,
        script: |testbed| generic(testbed, Row { crash: true, unreliable: true, short_logs: true, ..PLAIN }),
    }
    /// Five clients, short logs, random partitions, all nodes killed and restarted, an unreliable network.
    "kv-snapshot-unreliable-recover-partition" {
        source: "TestSnapshotUnreliableRecoverConcurrentPartition 3B/4C",
        seconds: 17,
        node_args: SHORT_LOGS,
        script: |testbed| generic(testbed, Row {
            crash: true, partitions: true, unreliable: true, short_logs: true, ..PLAIN
        }),
    }
    /// Like kv-snapshot-unreliable-recover-partition, with fifteen clients, seven nodes and compare-and-sets.
    "kv-snapshot-unreliable-recover-partition-linearizable" {
        source: "TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable 3B/4C",
        seconds: 20,
        nodes: 7,
        node_args: SHORT_LOGS,
        script: |testbed| generic(testbed, Row {
            clients: 15, crash: true, partitions: true, unreliable: true, short_logs: true, random_keys: true
        }),
    }
}

const ROUNDS: u32 = 3;
/// The length of a round. It doubles with partitions, so that several occur.
const ROUND: Duration = Duration::from_secs(2);
/// Operations per second of all clients together, low enough to record every one.
const RATE: u32 = 1_000;
/// The minimum of replies per client and round, so that the check is not vacuous. It allows for a 4 s outage.
const ANSWERS_MIN: u32 = 2;
const FINAL_READS_TIME_MAX: Duration = Duration::from_secs(60);

fn generic(testbed: &mut Testbed<'_>, row: Row) -> Step {
    testbed.one_leader()?;
    if row.unreliable {
        testbed.unreliable_for_all(true)?;
    }
    let settings = settings(testbed, row);
    let kind = settings.workload.key_kind().expect("the rows have key-value workloads");
    let config = WorkersConfig {
        keys: Arc::new(KeyPool::new(row.clients, settings.keys, kind)),
        settings,
        members: testbed.lab.members(),
        read_level: ordeal_client::wire::ReadLevel::Linearizable,
        system: Arc::clone(&testbed.factory.system),
        recorder: Arc::clone(&testbed.factory.recorder),
    };
    let workers = Workers::start(&config)?;
    let result = (0..ROUNDS).try_for_each(|round| {
        testbed.progress(|| format!("round {} of {ROUNDS}", round + 1));
        run_round(testbed, row)
    });
    let answered = workers.tally().counts().0;
    let workers = workers.stop();
    result?;
    let answers_min = f64::from(row.clients * ROUNDS * ANSWERS_MIN);
    testbed.at_least("operations answered", answered as f64, answers_min, "");
    logs(testbed, row);
    testbed.heal()?;
    testbed.one_leader()?;
    let until = Instant::now() + FINAL_READS_TIME_MAX;
    let unread = final_reads(workers?, &|| Instant::now() >= until)?;
    if unread > 0 {
        testbed.report(Cause::Cluster, format!("{unread} keys could not be read at the end"));
    }
    Ok(())
}

fn settings(testbed: &Testbed<'_>, row: Row) -> Settings {
    Settings {
        seed: testbed.factory.seed,
        nodes: u32::try_from(testbed.nodes().len()).expect("a small count"),
        clients: row.clients,
        time_ms: 0,
        workload: if row.random_keys { WorkloadName::CAS } else { WorkloadName::APPEND },
        faults: Vec::new(),
        rate: RATE,
        keys: row.clients,
        read_level: ReadLevel::Linearizable,
        groups: 1,
        replicas: None,
        shards: 1,
        // An attempt gets a quarter of this. Short attempts keep clients active when frames are lost.
        op_timeout_ms: if row.unreliable { 1_000 } else { 5_000 },
    }
}

fn run_round(testbed: &mut Testbed<'_>, row: Row) -> Step {
    let until = Instant::now() + ROUND;
    if row.partitions {
        let until = until + ROUND;
        while Instant::now() < until {
            let (left, right): (Vec<_>, Vec<_>) =
                testbed.nodes().into_iter().partition(|_| testbed.random_percent(50));
            testbed.partition_quickly(&left, &right)?;
            testbed.pause(ELECTION)?;
            testbed.pause_up_to(200)?;
        }
        testbed.connect_all_quickly()?;
        testbed.pause(ELECTION)?;
    } else {
        testbed.pause(until.saturating_duration_since(Instant::now()))?;
    }
    if row.crash {
        let all = testbed.nodes();
        testbed.crash_all(&all)?;
        testbed.pause(ELECTION / 2)?;
        testbed.restart_all(&all)?;
        testbed.one_leader()?;
    }
    Ok(())
}

fn logs(testbed: &mut Testbed<'_>, row: Row) {
    let (longest, newest) = {
        let invariants = testbed.monitor.invariants();
        (invariants.log_bytes_max, invariants.snapshot_max)
    };
    if row.short_logs {
        testbed.at_most("longest log under load", longest as f64, LOG_BYTES_MAX, "bytes");
        testbed.at_least("newest snapshot", newest as f64, 1.0, "");
    } else {
        testbed.at_most("unnecessary snapshots", newest as f64, 0.0, "");
    }
}
