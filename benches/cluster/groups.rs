//! Write throughput of three nodes with one, two and four groups.

use std::time::Instant;

use super::nodes::Cluster;

const CONNECTIONS: usize = 4;
const IN_FLIGHT: usize = 1_000;
const WRITES: u64 = 200_000;
const BYTES: usize = 100;
const FLAGS: [&[&str]; 3] = [
    &["--groups", "1", "--shards", "8"],
    &["--groups", "2", "--shards", "8"],
    &["--groups", "4", "--shards", "8"],
];

pub fn groups() {
    let mut single_group_rate = None;
    for flags in FLAGS {
        let cluster = Cluster::start(flags);
        let key = |number: u64| format!("key-{number}").into_bytes();
        cluster.put_many(CONNECTIONS, IN_FLIGHT, WRITES / 10, key, BYTES);
        let started = Instant::now();
        cluster.put_many(CONNECTIONS, IN_FLIGHT, WRITES, key, BYTES);
        let rate = WRITES as f64 / started.elapsed().as_secs_f64();
        let ratio = rate / *single_group_rate.get_or_insert(rate);
        println!(
            "{} groups: {rate:.0} writes/s, {ratio:.2} times that of one group ({})",
            flags[1],
            cluster.cpu()
        );
    }
}
