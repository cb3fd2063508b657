//! Write throughput of the other shards while a 100 MB shard migrates, compared with a period without a
//! migration. Measured under a fixed rate and at saturation.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ordeal_client::ClientConfig;
use ordeal_client::wire::ShardId;

use super::TIMEOUT;
use super::load::Load;
use super::moves::{migrate_shard, tag};
use super::nodes::Cluster;

/// The number of migrations, each paired with a baseline period.
const ROUNDS: usize = 6;
const SHARDS: u32 = 4;
const FILL: (u64, usize) = (10_000, 10_000);
const BASELINE_TIME: Duration = Duration::from_secs(10);
/// The time after a migration that still counts towards it. It covers the remaining work, mainly the
/// recipient's snapshot.
const AFTER_MOVE_TIME: Duration = Duration::from_secs(8);

const LOADS: [Load; 2] = [Load::Offered(5_000), Load::Full(64)];

pub fn others() {
    LOADS.into_iter().for_each(measure);
}

/// Measures the other shards' throughput, alternately with and without a migration.
fn measure(load: Load) {
    let cluster = Cluster::start(&["--groups", "2", "--shards", "4"]);
    let mut administrator = cluster.client();
    let tags: Vec<String> = (0..SHARDS).map(|shard| tag(ShardId(shard), SHARDS)).collect();
    let (entries, bytes) = FILL;
    cluster.put_many(1, 64, entries, |number| format!("{{{}}}{number}", tags[0]).into_bytes(), bytes);
    let key = |number: u64| {
        let turn = usize::try_from(number).expect("the number fits a usize") % (tags.len() - 1);
        format!("{{{}}}{}", tags[1 + turn], number % 1_000).into_bytes()
    };
    let stop = AtomicBool::new(false);
    let config = ClientConfig { deadline: TIMEOUT, ..ClientConfig::new(cluster.endpoints()) };
    let (answers, windows) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| load.write(config, key, &stop));
        std::thread::park_timeout(AFTER_MOVE_TIME);
        let windows: Vec<[(Instant, Instant); 2]> = (0..ROUNDS)
            .map(|_| {
                let baseline_start = Instant::now();
                std::thread::park_timeout(BASELINE_TIME);
                let (move_start, _) = migrate_shard(&mut administrator);
                std::thread::park_timeout(AFTER_MOVE_TIME);
                [(baseline_start, move_start), (move_start, Instant::now())]
            })
            .collect();
        stop.store(true, Ordering::Relaxed);
        (writer.join().expect("the writer"), windows)
    });
    let rate = |(from, to): (Instant, Instant)| {
        let within = answers.partition_point(|at| *at < to) - answers.partition_point(|at| *at < from);
        within as f64 / (to - from).as_secs_f64()
    };
    println!("other shards, {}, during and just after a 100 MB migration", load.name());
    let mut sums = [0.0; 2];
    for [baseline_start, moving] in windows {
        let [before, during] = [baseline_start, moving].map(rate);
        sums = [sums[0] + before, sums[1] + during];
        let (took, ratio) = (moving.1 - moving.0, during / before);
        println!("  {before:.0} writes/s, then {during:.0} for {took:.1?}: {ratio:.2}");
    }
    println!("  overall {:.2}  (target: 0.95)", sums[1] / sums[0]);
}
