//! Time and peak client memory of `kv list` and `kv backup`, with 100,000 keys and with a million.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::ENTRIES;
use super::nodes::Cluster;

pub fn scans() {
    let cluster = Cluster::start(&[]);
    let file = cluster.dir.path().join("backup");
    let mut written = 0;
    for keys in [ENTRIES / 10, ENTRIES] {
        let key = |number: u64| format!("key-{}", written + number).into_bytes();
        cluster.put_many(4, 1_000, keys - written, key, 100);
        written = keys;
        for args in [["list", "--values"], ["backup", file.to_str().expect("a UTF-8 path")]] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_ordeal"));
            command.arg("kv").args(args).env("ORDEAL_ENDPOINTS", cluster.endpoints().join(","));
            let started = Instant::now();
            let peak_kib = peak_memory_kib(command.stdout(Stdio::null()));
            println!(
                "kv {} of {keys} keys: {:.2?}, peak client memory {peak_kib} KiB",
                args[0],
                started.elapsed()
            );
        }
    }
}

/// Runs a command and returns its high-water mark of resident memory, sampled every millisecond.
fn peak_memory_kib(command: &mut Command) -> u64 {
    let mut child = command.spawn().expect("the client starts");
    let (path, mut peak) = (format!("/proc/{}/status", child.id()), 0);
    while child.try_wait().expect("a child").is_none() {
        let status = std::fs::read_to_string(&path).unwrap_or_default();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        peak = kib.and_then(|kib| kib.parse().ok()).unwrap_or(peak);
        std::thread::park_timeout(Duration::from_millis(1));
    }
    assert!(child.wait().expect("a child").success(), "{command:?} failed");
    peak
}
