//! Runs many seeds in parallel and reports them in order.
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the speed is measured in real time"
)]

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::args::{Args, SECONDS};
use crate::plan::Plan;
use crate::run::{SimResult, simulate};
use crate::script::Script;

/// The totals of a sweep.
#[derive(Debug, Default)]
pub struct Totals {
    pub seeds: u64,
    pub failed: u64,
    /// This and the following counts cover the seeds that passed.
    pub events: u64,
    pub faults: u64,
    pub elections: u64,
    pub operations: u64,
    pub unknown: u64,
    pub refused: u64,
    pub chunks: u64,
    pub heartbeats: u64,
    pub corrupted: u64,
    pub dead: u64,
    pub filled: u64,
    pub moved: u64,
    pub watch_events: u64,
    pub created: u64,
    pub compared: u64,
    all: Speed,
    /// The speed with five nodes, and among those runs with one data group and no idle periods.
    five_nodes: Speed,
    five_nodes_plain: Speed,
}

/// The simulated time and operations of some runs, and the CPU time that they took.
#[derive(Debug, Default)]
struct Speed {
    simulated: Duration,
    spent: Duration,
    operations: u64,
}

/// Runs seeds, and prints each failure with the command that reproduces it.
pub fn sweep(args: &Args, seeds: Range<u64>) -> Totals {
    let start = Instant::now();
    let (next, stop) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let mut totals = Totals::default();
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for _ in 0..args.threads {
            let (sender, next, stop, end) = (sender.clone(), &next, &stop, seeds.end);
            scope.spawn(move || {
                test_support::check_on_this_thread();
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        break;
                    }
                    let plan = Plan::new(seed, args.seconds);
                    let result = simulate(&plan, &Script::new(&plan), args.trace);
                    sender.send((seed, plan, result)).expect("the receiver outlives the workers");
                }
            });
        }
        drop(sender);
        let (mut early, mut expected) = (BTreeMap::new(), seeds.start);
        for (seed, plan, result) in results {
            early.insert(seed, (plan, result));
            while let Some((plan, result)) = early.remove(&expected) {
                if !stop.load(Ordering::Relaxed) {
                    totals.add(args, expected, &plan, &result);
                    stop.store(args.stop && totals.failed > 0, Ordering::Relaxed);
                    if totals.seeds.is_multiple_of(1_000) {
                        eprintln!(
                            "… {} seeds, {} failed, {:.0?}",
                            totals.seeds,
                            totals.failed,
                            start.elapsed()
                        );
                    }
                }
                expected += 1;
            }
        }
    });
    totals.print(args, start.elapsed());
    totals
}

impl Totals {
    fn add(&mut self, args: &Args, seed: u64, plan: &Plan, result: &SimResult) {
        self.seeds += 1;
        if let Some(failure) = &result.failure {
            self.failed += 1;
            println!("seed {seed} failed at {:.6} s: {}", to_seconds(failure.at_us), failure.message);
            println!("  reproduce: {}", reproduce_command(args, seed));
            return;
        }
        self.events += result.events;
        self.faults += result.faults;
        self.elections += result.elections;
        self.operations += result.operations;
        self.unknown += result.counts.unknown as u64;
        self.refused += result.counts.failed as u64;
        self.chunks += result.chunks;
        self.heartbeats += result.heartbeats;
        self.corrupted += result.corrupted;
        self.dead += result.dead;
        self.filled += result.filled;
        self.moved += result.moved;
        self.watch_events += result.watch_events;
        self.created += result.created;
        self.compared += result.compared;
        self.all.add(result);
        if plan.nodes == 5 {
            self.five_nodes.add(result);
            if plan.groups == 1 && plan.lull_seconds == 0 {
                self.five_nodes_plain.add(result);
            }
        }
    }

    fn print(&self, args: &Args, took: Duration) {
        println!(
            "{} seeds, {} failed: {:.0} simulated s with {} faults, {} elections, \
             {} operations ({} unknown, {} failed), {} snapshot chunks, {} node heartbeats, \
             {} corruptions ({} nodes lost to them), {} full disks, {} shards moved, {} watch events, \
             {} groups created, {} states compared, \
             {} events",
            self.seeds,
            self.failed,
            self.all.simulated.as_secs_f64(),
            self.faults,
            self.elections,
            self.operations,
            self.unknown,
            self.refused,
            self.chunks,
            self.heartbeats,
            self.corrupted,
            self.dead,
            self.filled,
            self.moved,
            self.watch_events,
            self.created,
            self.compared,
            self.events,
        );
        let rate = self.all.simulated.div_duration_f64(took);
        println!("in {took:.1?} on {} threads: {rate:.0} simulated s per second; per core:", args.threads);
        self.all.print("all runs");
        self.five_nodes.print("5 nodes");
        self.five_nodes_plain.print("5 nodes, one data group, no idle periods");
    }
}

impl Speed {
    fn add(&mut self, result: &SimResult) {
        self.simulated += Duration::from_micros(result.simulated_us);
        self.spent += result.spent;
        self.operations += result.operations;
    }

    fn print(&self, label: &str) {
        if !self.spent.is_zero() {
            let rate = self.simulated.div_duration_f64(self.spent);
            let operations = self.operations as f64 / self.simulated.as_secs_f64();
            println!("{rate:>6.0} at {operations:.0} operations per simulated second: {label}");
        }
    }
}

fn to_seconds(at_us: u64) -> f64 {
    at_us as f64 / 1e6
}

/// The command that reproduces a seed.
fn reproduce_command(args: &Args, seed: u64) -> String {
    let seconds =
        if args.seconds == SECONDS { String::new() } else { format!(" --seconds={}", args.seconds) };
    format!("cargo sim --seed={seed}{seconds}")
}
