//! Migrates a shard back and forth between two groups under 1,000 writes per second. Measures the longest gap
//! between replies and checks that no write fails. The baseline is the same writer's longest gap without a
//! migration.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ordeal_client::wire::{AdminChange, CommandId, Decision, GroupId, ShardId, shard_of};
use ordeal_client::{Client, ClientConfig};

use super::load::Load;
use super::nodes::Cluster;
use super::{TIMEOUT, summary};

const SHARDS: u32 = 2;
/// Shard sizes in MB, each with its number of migrations.
const CASES: [(u64, usize); 3] = [(1, 200), (10, 60), (100, 40)];
const FILL_BYTES: usize = 10_000;
/// The write load.
const LOAD: Load = Load::Offered(1_000);
/// The number of keys that are overwritten in turn.
const KEYS: u64 = 500;
/// The pause between migrations, so that they do not overlap.
const PAUSE: Duration = Duration::from_millis(50);

/// Runs the cases with these shard sizes in MB, or all if none are given.
pub fn moves(sizes: &[u64]) {
    for (megabytes, rounds) in CASES.into_iter().filter(|(size, _)| sizes.is_empty() || sizes.contains(size))
    {
        let cluster = Cluster::start(&["--groups", "2", "--shards", "2"]);
        let mut administrator = cluster.client();
        let entries = megabytes * 1_000_000 / FILL_BYTES as u64;
        cluster.put_many(1, 64, entries, |number| key(KEYS + number), FILL_BYTES);
        let stop = AtomicBool::new(false);
        let config = ClientConfig { deadline: TIMEOUT, ..ClientConfig::new(cluster.endpoints()) };
        let (answers, windows) = std::thread::scope(|scope| {
            let writer = scope.spawn(|| LOAD.write(config, |number| key(number % KEYS), &stop));
            let mut windows = Vec::new();
            let mut rest = 4 * PAUSE;
            for _ in 0..rounds {
                std::thread::park_timeout(rest);
                let (from, to) = migrate_shard(&mut administrator);
                windows.push((from, to));
                // An equally long period without a migration, as the baseline.
                rest = 2 * PAUSE + (to - from);
            }
            stop.store(true, Ordering::Relaxed);
            (writer.join().expect("the writer"), windows)
        });
        let longest_gap = |(from, to): (Instant, Instant)| {
            let within = answers.iter().copied().filter(|at| (from..=to).contains(at));
            let times: Vec<Instant> = [from].into_iter().chain(within).chain([to]).collect();
            times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
        };
        let gaps = |windows: &[(Instant, Instant)]| {
            summary(&windows.iter().copied().map(longest_gap).collect::<Vec<_>>())
        };
        let took: Vec<Duration> = windows.iter().map(|&(from, to)| to - from).collect();
        let moves: Vec<_> = windows.iter().map(|&(from, to)| (from, to + PAUSE)).collect();
        let baseline: Vec<_> = windows.windows(2).map(|pair| (pair[0].1 + PAUSE, pair[1].0)).collect();
        let ends: Vec<_> =
            windows.iter().map(|&(_, to)| (to.checked_sub(PAUSE).unwrap_or(to), to + PAUSE)).collect();
        let [copying, quiet] = [&windows, &baseline]
            .map(|windows| windows.iter().flat_map(|&(from, to)| pieces(from, to)).collect::<Vec<_>>());
        println!("{megabytes} MB, {rounds} moves, {} writes, none failed", answers.len());
        println!("  migration time            {}", summary(&took));
        println!("  longest gap at handover   {}  (target: p50 10 ms, p99 50 ms)", gaps(&ends));
        println!("  same window, copying      {}", gaps(&copying));
        println!("  same window, baseline     {}", gaps(&quiet));
        println!("  longest gap in migration  {}", gaps(&moves));
        println!("  same window, baseline     {}", gaps(&baseline));
    }
}

/// Splits a period into windows as long as the one measured around a handover.
fn pieces(from: Instant, to: Instant) -> impl Iterator<Item = (Instant, Instant)> {
    let ends = std::iter::successors(Some(from), |at| Some(*at + 2 * PAUSE));
    ends.map(|at| (at, at + 2 * PAUSE)).take_while(move |piece| piece.1 <= to)
}

/// Returns a key of the first shard.
fn key(number: u64) -> Vec<u8> {
    format!("{{{}}}{number}", tag(ShardId(0), SHARDS)).into_bytes()
}

/// Returns a tag that maps keys to `shard` in a cluster of `shards` shards.
pub fn tag(shard: ShardId, shards: u32) -> String {
    let mut tags = (0..).map(|number: u32| number.to_string());
    tags.find(|tag| shard_of(format!("{{{tag}}}").as_bytes(), shards) == shard)
        .expect("some tag hashes to the shard")
}

/// Migrates the first shard to the other group. Returns the times of the command and of the controller's
/// confirmation.
pub fn migrate_shard(administrator: &mut Client) -> (Instant, Instant) {
    let mut now = administrator.configuration(None).expect("a configuration");
    let owner = now.owner(ShardId(0)).expect("the shard");
    let to = if owner.group == GroupId(1) { GroupId(2) } else { GroupId(1) };
    let change = AdminChange::Move { shard: ShardId(0), to };
    let started = Instant::now();
    let decided = administrator.reconfigure(CommandId::new(), now.number, &change).expect("a decision");
    assert!(matches!(decided, Decision::Done { .. }), "{decided:?}");
    while now.owner(ShardId(0)).is_none_or(|owner| owner.group != to) {
        now = administrator.watch(now.number).expect("news");
    }
    (started, Instant::now())
}
