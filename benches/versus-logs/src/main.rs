//! Measures durable commit latency for Ordeal's WAL, other logs, and a bare file as the lower bound. Each
//! round commits once to each log, so that background load affects all alike. On a noisy machine only the
//! ratios are meaningful.
//!
//! Usage: `versus-logs DIR`, with `DIR` on the disk to measure.

mod logs;
#[path = "../../../wal/src/mmap.rs"]
mod mmap;

use std::path::Path;
use std::time::{Duration, Instant};

use logs::{Log, all};

/// Measured rounds per table row.
const ROUNDS: usize = 300;
/// Rounds for commits of a megabyte.
const ROUNDS_LONG: usize = 60;
/// Unmeasured initial rounds.
const WARM_UP: usize = 5;

fn main() {
    let Some(parent) = std::env::args().nth(1) else {
        eprintln!("error: missing directory\nhint: versus-logs DIR, with DIR on the disk to measure");
        std::process::exit(2);
    };
    println!(
        "p50 of a durable commit in µs, with the ratio to ours in parentheses (above 1: ours is faster)"
    );
    for bytes in [64, 256, 4096] {
        for count in [1, 16, 256] {
            let dir = tempfile::tempdir_in(&parent).expect("a directory to write to");
            cell(dir.path(), bytes, count);
        }
    }
}

fn cell(dir: &Path, bytes: usize, count: usize) {
    let rounds = if bytes * count > 1 << 19 { ROUNDS_LONG } else { ROUNDS };
    let mut logs = all(dir, bytes, count, rounds + WARM_UP);
    if (bytes, count) == (64, 1) {
        println!("| entry × a commit | {} |", names(&logs));
        println!("| --- |{}", " ---: |".repeat(logs.len()));
    }
    let mut times: Vec<Vec<Duration>> = vec![Vec::new(); logs.len()];
    for round in 0..rounds + WARM_UP {
        // Rotate the order, because each commit is affected by the disk state that the previous one left.
        for turn in 0..logs.len() {
            let at = (round + turn) % logs.len();
            let started = Instant::now();
            logs[at].1.commit();
            if round >= WARM_UP {
                times[at].push(started.elapsed());
            }
        }
    }
    let medians: Vec<f64> = times.iter_mut().map(|times| median(times)).collect();
    let cells = medians.iter().enumerate().map(|(at, median)| match at {
        0 => format!("{median:.0}"),
        _ => format!("{median:.0} ({:.2})", median / medians[0]),
    });
    println!("| {bytes} B × {count} | {} |", cells.collect::<Vec<_>>().join(" | "));
}

fn names(logs: &[(&'static str, Box<dyn Log>)]) -> String {
    logs.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(" | ")
}

fn median(times: &mut [Duration]) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e6
}
