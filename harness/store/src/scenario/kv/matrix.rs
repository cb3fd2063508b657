//! The suite's `GenericTest`: continuous clients under combinations of an unreliable network, partitions,
//! restarts and short logs.
//!
//! suite: clients pause during kills and each has its own key. Here they continue, up to four share a key,
//! and the log size is checked throughout.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::exit::Cause;
use crate::lab::Lab;
use crate::plan::{ReadLevel, Settings, WorkloadKind};
use crate::scenario::context::{ELECTION, Testbed};
use crate::scenario::{Layout, SHORT_LOGS, Scenario, Step};
use crate::workload::{KeyPool, Workers, WorkersConfig, final_reads};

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

/// Builds the scenario for one combination.
macro_rules! row {
    ($name:literal, $source:literal, $seconds:literal, $nodes:literal, $args:expr, $what:literal, $row:expr) => {
        Scenario {
            name: $name,
            what: $what,
            source: $source,
            seconds: $seconds,
            nodes: $nodes,
            node_args: $args,
            layout: Layout::ONE,
            script: |testbed| generic(testbed, $row),
        }
    };
}

/// Disables snapshots, like a `maxraftstate` of -1.
const NEVER: &[&str] = &["--snapshot-entries", "1000000000", "--snapshot-bytes", "1000000000000"];

pub(crate) const SCENARIOS: &[Scenario] = &[
    row!("kv-basic", "TestBasic 3A/4B", 9, 5, NEVER, "One client.", Row { clients: 1, ..PLAIN }),
    row!("kv-concurrent", "TestConcurrent 3A/4B", 9, 5, NEVER, "Five clients.", PLAIN),
    row!(
        "kv-unreliable",
        "TestUnreliable 3A/4B",
        9,
        5,
        NEVER,
        "Five clients, an unreliable network.",
        Row { unreliable: true, ..PLAIN }
    ),
    row!(
        "kv-partitions-one-client",
        "TestManyPartitionsOneClient 3A/4B",
        14,
        5,
        NEVER,
        "One client, random partitions.",
        Row { clients: 1, partitions: true, ..PLAIN }
    ),
    row!(
        "kv-partitions-many-clients",
        "TestManyPartitionsManyClients 3A/4B",
        14,
        5,
        NEVER,
        "Five clients, random partitions.",
        Row { partitions: true, ..PLAIN }
    ),
    row!(
        "kv-persist-one-client",
        "TestPersistOneClient 3A/4B",
        12,
        5,
        NEVER,
        "One client, all nodes killed and restarted.",
        Row { clients: 1, crash: true, ..PLAIN }
    ),
    row!(
        "kv-persist-concurrent",
        "TestPersistConcurrent 3A/4B",
        12,
        5,
        NEVER,
        "Five clients, all nodes killed and restarted.",
        Row { crash: true, ..PLAIN }
    ),
    row!(
        "kv-persist-concurrent-unreliable",
        "TestPersistConcurrentUnreliable 3A/4B",
        12,
        5,
        NEVER,
        "Five clients, all nodes killed and restarted, an unreliable network.",
        Row { crash: true, unreliable: true, ..PLAIN }
    ),
    row!(
        "kv-persist-partition",
        "TestPersistPartition 3A/4B",
        17,
        5,
        NEVER,
        "Five clients, random partitions, all nodes killed and restarted.",
        Row { crash: true, partitions: true, ..PLAIN }
    ),
    row!(
        "kv-persist-partition-unreliable",
        "TestPersistPartitionUnreliable 3A/4B",
        17,
        5,
        NEVER,
        "Five clients, random partitions, all nodes killed and restarted, an unreliable network.",
        Row { crash: true, partitions: true, unreliable: true, ..PLAIN }
    ),
    row!(
        "kv-persist-partition-unreliable-linearizable",
        "TestPersistPartitionUnreliableLinearizable 3A/4B",
        20,
        7,
        NEVER,
        "Like kv-persist-partition-unreliable, with fifteen clients, seven nodes and compare-and-sets.",
        Row { clients: 15, crash: true, partitions: true, unreliable: true, random_keys: true, ..PLAIN }
    ),
    row!(
        "kv-snapshot-recover",
        "TestSnapshotRecover 3B/4C",
        12,
        5,
        SHORT_LOGS,
        "One client, short logs, all nodes killed and restarted.",
        Row { clients: 1, crash: true, short_logs: true, ..PLAIN }
    ),
    row!(
        "kv-snapshot-recover-many-clients",
        "TestSnapshotRecoverManyClients 3B/4C",
        12,
        5,
        SHORT_LOGS,
        "Twenty clients, short logs, all nodes killed and restarted.",
        Row { clients: 20, crash: true, short_logs: true, ..PLAIN }
    ),
    row!(
        "kv-snapshot-unreliable",
        "TestSnapshotUnreliable 3B/4C",
        9,
        5,
        SHORT_LOGS,
        "Five clients, short logs, an unreliable network.",
        Row { unreliable: true, short_logs: true, ..PLAIN }
    ),
    row!(
        "kv-snapshot-unreliable-recover",
        "TestSnapshotUnreliableRecover 3B/4C",
        12,
        5,
        SHORT_LOGS,
        "Five clients, short logs, all nodes killed and restarted, an unreliable network.",
        Row { crash: true, unreliable: true, short_logs: true, ..PLAIN }
    ),
    row!(
        "kv-snapshot-unreliable-recover-partition",
        "TestSnapshotUnreliableRecoverConcurrentPartition 3B/4C",
        17,
        5,
        SHORT_LOGS,
        "Five clients, short logs, random partitions, all nodes killed and restarted, an unreliable network.",
        Row { crash: true, partitions: true, unreliable: true, short_logs: true, ..PLAIN }
    ),
    row!(
        "kv-snapshot-unreliable-recover-partition-linearizable",
        "TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable 3B/4C",
        20,
        7,
        SHORT_LOGS,
        "Like kv-snapshot-unreliable-recover-partition, with fifteen clients, seven nodes and compare-and-sets.",
        Row {
            clients: 15,
            crash: true,
            partitions: true,
            unreliable: true,
            short_logs: true,
            random_keys: true
        }
    ),
];

const ROUNDS: u32 = 3;
/// The length of a round. It doubles with partitions, so that several occur.
const ROUND: Duration = Duration::from_secs(2);
/// Operations per second of all clients together, low enough to record every one.
const RATE: u32 = 1_000;
/// The minimum of replies per client and round, so that the check is not vacuous. It allows for a 4 s outage.
const ANSWERS_MIN: u32 = 2;
/// 8 × 1000 bytes, as in the suite.
const LOG_BYTES_MAX: f64 = 8_000.0;
const FINAL_READS_TIME_MAX: Duration = Duration::from_secs(60);

fn generic(testbed: &mut Testbed<'_>, row: Row) -> Step {
    testbed.one_leader()?;
    if row.unreliable {
        testbed.unreliable_for_all(true)?;
    }
    let settings = settings(testbed, row);
    let config = WorkersConfig {
        keys: Arc::new(KeyPool::new(row.clients, settings.keys, settings.workload)),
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
        workload: if row.random_keys { WorkloadKind::Cas } else { WorkloadKind::Append },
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
