//! Benchmarks of a three-node cluster on this machine. Each result is printed with its baseline or target.
//!
//! ```sh
//! cargo bench -p ordeal --bench cluster -- put       # put latency, compared with a bare sync
//! cargo bench -p ordeal --bench cluster -- kill      # failover after kill -9 of the leader
//! cargo bench -p ordeal --bench cluster -- silent    # failover after pausing the leader
//! cargo bench -p ordeal --bench cluster -- moves     # write pause during migrations (`moves 100`: one size)
//! cargo bench -p ordeal --bench cluster -- groups    # write throughput with 1, 2 and 4 groups
//! cargo bench -p ordeal --bench cluster -- others    # other shards' throughput during a migration
//! cargo bench -p ordeal --bench cluster -- restart   # recovery of a million entries after kill -9
//! cargo bench -p ordeal --bench cluster -- scans     # listing and backing up a million keys
//! ```
//!
//! `ORDEAL_BENCH_DIR` sets the data directory. The default is the temporary directory.

mod groups;
mod load;
mod moves;
mod nodes;
mod others;
mod scans;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use nodes::{Cluster, NODES, cpu_of, ready};

const ROUNDS: usize = 20;
const ENTRIES: u64 = 1_000_000;
const RESTARTS: usize = 5;
/// The default of `ordeal node start`.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(60);

fn main() {
    // cargo passes `--bench`. Arguments other than flags select the benchmarks.
    let filters: Vec<String> = std::env::args().skip(1).filter(|filter| !filter.starts_with('-')).collect();
    let is_selected = |name: &str| filters.is_empty() || filters.iter().any(|filter| filter == name);
    if is_selected("put") {
        put();
    }
    if is_selected("kill") {
        let times = failover(Signal::SIGKILL);
        println!("kill -9 of the leader, next put done: {}  (target: 100 ms at the median)", summary(&times));
    }
    if is_selected("silent") {
        let times = failover(Signal::SIGSTOP);
        let ratio = quantile(&times, 50).as_secs_f64() / ELECTION_TIMEOUT.as_secs_f64();
        println!(
            "silent leader, next put done: {}  ({ratio:.2} of the election timeout, target: 1.5, and 400 ms)",
            summary(&times)
        );
    }
    if is_selected("moves") {
        let sizes: Vec<u64> = filters.iter().filter_map(|filter| filter.parse().ok()).collect();
        moves::moves(&sizes);
    }
    if is_selected("groups") {
        groups::groups();
    }
    if is_selected("others") {
        others::others();
    }
    if is_selected("scans") {
        scans::scans();
    }
    if is_selected("restart") {
        restart();
    }
}

fn put() {
    let cluster = Cluster::start(&[]);
    let mut client = cluster.client();
    let value = [7; 256];
    let bare = File::create(cluster.dir.path().join("bare")).expect("a file");
    let rounds = 2_000;
    for block in 0..rounds as u64 {
        bare.write_all_at(&[1; 4096], block * 4096).expect("space");
    }
    bare.sync_all().expect("a disk");
    let mut put = || {
        client.put(b"key", &value).expect("a put");
    };
    (0..200).for_each(|_| put());
    let (mut puts, mut syncs) = (Vec::new(), Vec::new());
    for block in 0..rounds as u64 {
        puts.push(timed(&mut put));
        syncs.push(timed(|| {
            bare.write_all_at(&[2; 4096], block * 4096).expect("space");
            bare.sync_data().expect("a disk");
        }));
    }
    let target = 2 * quantile(&syncs, 50) + Duration::from_micros(300);
    let ratio = quantile(&puts, 50).as_secs_f64() / target.as_secs_f64();
    println!("a put of 256 bytes: {}", summary(&puts));
    println!("a bare sync of 4 KiB: {}", summary(&syncs));
    println!("the put takes {ratio:.2} of two syncs and 300 µs, at the median");
}

/// Measures, in each round, the time from signalling the leader until the next put completes.
fn failover(signal: Signal) -> Vec<Duration> {
    let mut cluster = Cluster::start(&[]);
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let leader = cluster.settled();
        let mut client = cluster.client();
        client.put(b"key", b"before").expect("a put");
        let pid = Pid::from_raw(cluster.nodes[leader].id().cast_signed());
        times.push(timed(|| {
            kill(pid, signal).expect("the leader is running");
            client.put(b"key", b"after").expect("a put");
        }));
        if signal == Signal::SIGSTOP {
            kill(pid, Signal::SIGCONT).expect("the leader is only paused");
        } else {
            let _reaped = cluster.nodes[leader].wait();
            cluster.nodes[leader] = cluster.node(leader);
        }
    }
    times.sort_unstable();
    times
}

fn restart() {
    let mut cluster = Cluster::start(&[]);
    let started = Instant::now();
    cluster.put_many(4, 1_000, ENTRIES, |number| format!("key-{number}").into_bytes(), 100);
    println!("{ENTRIES} entries of 100 bytes: {:.1?}, {}", started.elapsed(), cluster.footprint());
    // Each restart replays the same log, because no node runs long enough to finish another snapshot.
    (0..RESTARTS).for_each(|_| restart_all(&mut cluster, "killed under load"));
    restart_one(&mut cluster, "killed under load");
    cluster.wait_until_quiesced();
    (0..RESTARTS).for_each(|_| restart_all(&mut cluster, "quiesced"));
    restart_one(&mut cluster, "quiesced");
    println!("afterwards: {}", cluster.footprint());
}

fn restart_all(cluster: &mut Cluster, label: &str) {
    cluster.end();
    let started = Instant::now();
    cluster.nodes = (0..NODES).map(|index| cluster.spawn(index)).collect();
    cluster.nodes.iter_mut().for_each(ready);
    let (up, cpu) = (started.elapsed(), cluster.cpu());
    cluster.client().put(b"key", b"value").expect("a put");
    let serving = started.elapsed();
    println!(
        "restart of all, {label}: ready after {up:.1?} ({cpu}), serving after {serving:.1?} ({})",
        cluster.cpu()
    );
}

/// Restarts a follower several times, and measures how long it takes to catch up with its leader.
fn restart_one(cluster: &mut Cluster, label: &str) {
    let index = (cluster.settled() + 1) % NODES;
    for _ in 0..RESTARTS {
        let node = &mut cluster.nodes[index];
        drop(node.kill().and_then(|()| node.wait()));
        let started = Instant::now();
        cluster.nodes[index] = cluster.node(index);
        let up = started.elapsed();
        cluster.settled();
        let (caught_up, cpu) = (started.elapsed(), cpu_of(&cluster.nodes[index]));
        println!("restart of one, {label}: ready after {up:.1?}, caught up after {caught_up:.1?} ({cpu})");
    }
}

fn timed(name: impl FnOnce()) -> Duration {
    let started = Instant::now();
    name();
    started.elapsed()
}

fn quantile(times: &[Duration], percent: usize) -> Duration {
    let mut times = times.to_vec();
    times.sort_unstable();
    times[(times.len() * percent / 100).min(times.len() - 1)]
}

fn summary(times: &[Duration]) -> String {
    let [p50, p90, p99, max] = [50, 90, 99, 100].map(|percent| quantile(times, percent));
    format!("p50 {p50:.2?}, p90 {p90:.2?}, p99 {p99:.2?}, max {max:.2?}")
}
