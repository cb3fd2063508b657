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
use crate::run::{SimResult, check_on_this_thread, play};
use crate::script::Script;

/// What came of a sweep.
#[derive(Debug, Default)]
pub struct Sum {
    pub seeds: u64,
    pub failed: u64,
    /// Of all that passed.
    pub events: u64,
    pub faults: u64,
    pub elections: u64,
    pub operations: u64,
    pub unknown: u64,
    pub refused: u64,
    pub parts: u64,
    pub beats: u64,
    pub rotted: u64,
    pub dead: u64,
    pub filled: u64,
    pub moved: u64,
    pub told: u64,
    pub created: u64,
    pub compared: u64,
    all: Speed,
    /// Of worlds of five nodes; and of those among them with one data group, whose clients are never silent.
    of_five: Speed,
    of_plain: Speed,
}

/// What some worlds came to, and the processor time that they took.
#[derive(Debug, Default)]
struct Speed {
    simulated: Duration,
    spent: Duration,
    operations: u64,
}

/// Plays seeds; tells of every one that fails, and how to see it again.
pub fn sweep(args: &Args, seeds: Range<u64>) -> Sum {
    let start = Instant::now();
    let (next, stop) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let mut sum = Sum::default();
    std::thread::scope(|scope| {
        let (sender, courses) = mpsc::channel();
        for _ in 0..args.threads {
            let (sender, next, stop, end) = (sender.clone(), &next, &stop, seeds.end);
            scope.spawn(move || {
                check_on_this_thread();
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        break;
                    }
                    let plan = Plan::new(seed, args.seconds);
                    let course = play(&plan, &Script::new(&plan), args.trace);
                    sender.send((seed, plan, course)).expect("somebody listens until all is told");
                }
            });
        }
        drop(sender);
        let (mut early, mut expected) = (BTreeMap::new(), seeds.start);
        for (seed, plan, course) in courses {
            early.insert(seed, (plan, course));
            while let Some((plan, course)) = early.remove(&expected) {
                if !stop.load(Ordering::Relaxed) {
                    sum.take(args, expected, &plan, &course);
                    stop.store(args.stop && sum.failed > 0, Ordering::Relaxed);
                    if sum.seeds.is_multiple_of(1_000) {
                        eprintln!("… {} seeds, {} failed, {:.0?}", sum.seeds, sum.failed, start.elapsed());
                    }
                }
                expected += 1;
            }
        }
    });
    sum.tell(args, start.elapsed());
    sum
}

impl Sum {
    fn take(&mut self, args: &Args, seed: u64, plan: &Plan, course: &SimResult) {
        self.seeds += 1;
        if let Some(failure) = &course.failure {
            self.failed += 1;
            println!("seed {seed} failed at {:.6} s: {}", course_seconds(failure.at_us), failure.words);
            println!("  again: {}", again(args, seed));
            return;
        }
        self.events += course.events;
        self.faults += course.faults;
        self.elections += course.elections;
        self.operations += course.operations;
        self.unknown += course.counts.unknown as u64;
        self.refused += course.counts.failed as u64;
        self.parts += course.parts;
        self.beats += course.beats;
        self.rotted += course.rotted;
        self.dead += course.dead;
        self.filled += course.filled;
        self.moved += course.moved;
        self.told += course.told;
        self.created += course.created;
        self.compared += course.compared;
        self.all.take(course);
        if plan.nodes == 5 {
            self.of_five.take(course);
            if plan.groups == 1 && plan.lull_seconds == 0 {
                self.of_plain.take(course);
            }
        }
    }

    fn tell(&self, args: &Args, took: Duration) {
        println!(
            "{} seeds, {} failed: {:.0} simulated s with {} faults, {} elections, {} operations ({} unknown, {} failed), \
             {} snapshot chunks, {} node heartbeats, {} corruptions ({} nodes lost to them), {} full disks, {} shards moved, {} watch events, {} groups created, {} states compared, \
             {} events",
            self.seeds,
            self.failed,
            self.all.simulated.as_secs_f64(),
            self.faults,
            self.elections,
            self.operations,
            self.unknown,
            self.refused,
            self.parts,
            self.beats,
            self.rotted,
            self.dead,
            self.filled,
            self.moved,
            self.told,
            self.created,
            self.compared,
            self.events,
        );
        let rate = self.all.simulated.div_duration_f64(took);
        println!("in {took:.1?} on {} threads: {rate:.0} simulated s a second; of one core", args.threads);
        self.all.tell("all worlds");
        self.of_five.tell("5 nodes");
        self.of_plain.tell("5 nodes, one data group, no lulls");
    }
}

impl Speed {
    fn take(&mut self, course: &SimResult) {
        self.simulated += Duration::from_micros(course.simulated_us);
        self.spent += course.spent;
        self.operations += course.operations;
    }

    fn tell(&self, worlds: &str) {
        if !self.spent.is_zero() {
            let rate = self.simulated.div_duration_f64(self.spent);
            let operations = self.operations as f64 / self.simulated.as_secs_f64();
            println!("{rate:>6.0} at {operations:.0} operations a simulated second: {worlds}");
        }
    }
}

fn course_seconds(at_us: u64) -> f64 {
    at_us as f64 / 1e6
}

/// The command that plays a seed again.
fn again(args: &Args, seed: u64) -> String {
    let seconds =
        if args.seconds == SECONDS { String::new() } else { format!(" --seconds={}", args.seconds) };
    format!("cargo sim --seed={seed}{seconds}")
}
