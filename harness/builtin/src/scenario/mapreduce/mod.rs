//! MapReduce: the seven tests of the suite's `test-mr.sh`, and faults that those leave out.

mod job;

use std::collections::BTreeSet;
use std::time::Duration;

use ordeal_plan::FaultKind;
use rand::RngExt;
use rand::seq::SliceRandom;

use self::job::{Job, Options, Role};
use super::context::Testbed;
use super::{Halt, Step};

scenarios! {
    defaults { source: "not in the suite", seconds: 2, nodes: 1 }

    /// Three workers count words; the output equals a sequential run's.
    "mr-word-count" { source: "test-mr.sh wc", script: |testbed| run(testbed, WORD_COUNT, 3) }
    /// Two workers build an inverted index; the output equals a sequential run's.
    "mr-indexer" { source: "test-mr.sh indexer", script: |testbed| run(testbed, INDEXER, 2) }
    /// Two workers run exactly two map tasks at a time.
    "mr-map-parallelism" { source: "test-mr.sh mtiming", script: |testbed| parallelism(testbed, 'm') }
    /// Two workers run exactly two reduce tasks at a time.
    "mr-reduce-parallelism" { source: "test-mr.sh rtiming", script: |testbed| parallelism(testbed, 'r') }
    /// Without faults, four workers that join in pairs run each of eight maps once.
    "mr-job-count" { source: "test-mr.sh jobcount", script: job_count }
    /// While one reducer is slow, no process exits and no partial output is visible.
    "mr-early-exit" { source: "test-mr.sh early_exit", seconds: 4, script: early_exit }
    /// A third of all attempts kill their worker and a third stall; the output is still correct.
    "mr-crash" { source: "test-mr.sh crash", seconds: 8, script: crash }
    /// A map and a reduce attempt hang while their workers stay alive; backup attempts finish the job.
    "mr-straggler" { script: straggler }
    /// A paused worker finishes a map task after its replacement has committed; its output is ignored.
    "mr-late-map" { seconds: 4, script: |testbed| late_attempt(testbed, 'm') }
    /// A paused worker finishes a reduce task after its replacement has committed; its output is ignored.
    "mr-late-reduce" { seconds: 4, script: |testbed| late_attempt(testbed, 'r') }
    /// A worker, the coordinator and the store's leader are each killed, paused and partitioned during a job.
    "mr-faults" { seconds: 12, nodes: 3, script: faults }
}

/// Leases and backups are slow enough that even a busy machine runs each task once.
const WORD_COUNT: Options = Options {
    mapper: r#"awk '{ for (i = 1; i <= NF; i++) print $i "\t1" }'"#,
    reducer: r#"awk '$1 != key { if (n) print key "\t" n; key = $1; n = 0 } { n += $2 } END { if (n) print key "\t" n }'"#,
    maps: 8,
    reducers: 3,
    lease: "60s",
    backup_after: "10m",
    crashes: false,
};

const INDEXER: Options = Options {
    mapper: r#"awk -v file="${mapreduce_map_input_file##*/}" '{ for (i = 1; i <= NF; i++) print $i "\t" file }'"#,
    reducer: r#"uniq | awk '$1 != key { if (key) print key files; key = $1; files = "" } { files = files "\t" $2 }
        END { if (key) print key files }'"#,
    ..WORD_COUNT
};

fn run(testbed: &mut Testbed<'_>, options: Options, workers: u32) -> Step {
    let mut job = Job::new(testbed, options)?;
    job.start_all(workers)?;
    job.finish()
}

fn parallelism(testbed: &mut Testbed<'_>, phase: char) -> Step {
    let mut job = Job::new(testbed, Options { maps: 3, ..WORD_COUNT })?;
    let tasks = tasks(phase, 3);
    tasks.iter().try_for_each(|task| job.hold(task))?;
    job.start_all(2)?;
    let running = |job: &Job<'_, '_>| tasks.iter().flat_map(|task| job.attempts(task)).collect::<Vec<_>>();
    job.wait_for("two tasks to overlap", |job| running(job).len() >= 2)?;
    job.observe(Duration::from_millis(300))?;
    let workers = running(&job);
    job.testbed.at_most("tasks at a time", workers.len() as f64, 2.0, "tasks");
    job.testbed.at_least("busy workers", BTreeSet::from_iter(workers).len() as f64, 2.0, "workers");
    tasks.iter().try_for_each(|task| job.release(task))?;
    job.finish()
}

fn job_count(testbed: &mut Testbed<'_>) -> Step {
    let mut job = Job::new(testbed, WORD_COUNT)?;
    let maps = tasks('m', WORD_COUNT.maps);
    maps[2..].iter().try_for_each(|task| job.hold(task))?;
    job.start_all(2)?;
    job.wait_for_start("m3")?;
    job.start(Role::Worker(3))?;
    job.start(Role::Worker(4))?;
    job.wait_for_start("m5")?;
    maps[2..].iter().try_for_each(|task| job.release(task))?;
    job.finish()?;
    let attempts: usize = maps.iter().map(|task| job.attempts(task).len()).sum();
    job.testbed.at_most("map attempts", attempts as f64, WORD_COUNT.maps.into(), "attempts");
    Ok(())
}

fn early_exit(testbed: &mut Testbed<'_>) -> Step {
    let mut job = Job::new(testbed, WORD_COUNT)?;
    job.hold("r0")?;
    job.start_all(3)?;
    job.wait_for_start("r2")?;
    job.observe(Duration::from_secs(2))?;
    job.release("r0")?;
    job.finish()
}

fn crash(testbed: &mut Testbed<'_>) -> Step {
    const KILL: &str = "kill -s KILL $PPID; exit 1";
    let mut job =
        Job::new(testbed, Options { lease: "1s", backup_after: "1s", crashes: true, ..WORD_COUNT })?;
    for task in [tasks('m', WORD_COUNT.maps), tasks('r', WORD_COUNT.reducers)].concat() {
        for attempt in 1..=5 {
            // suite: stalls last up to 10 s, which is one lease there.
            let stall = format!("sleep {:.2}", job.testbed.rng.random_range(0.0..2.0));
            let script = [KILL, &stall, ""][job.testbed.rng.random_range(0..3)];
            job.script(&task, attempt, script)?;
        }
    }
    job.script("r0", 1, KILL)?;
    job.start_all(4)?;
    job.finish()?;
    job.testbed.at_least("workers killed by their task", job.crashes.into(), 1.0, "workers");
    Ok(())
}

fn straggler(testbed: &mut Testbed<'_>) -> Step {
    let mut job = Job::new(testbed, Options { maps: 3, backup_after: "200ms", ..WORD_COUNT })?;
    job.hold("forever")?;
    job.script("m0", 1, "held forever")?;
    job.script("r0", 1, "held forever")?;
    job.start_all(3)?;
    job.finish()?;
    let backups = job.counter("backup_attempts");
    job.testbed.at_least("backup attempts", backups.into(), 2.0, "attempts");
    Ok(())
}

/// The stale attempt writes an extra line, so the output shows if it is ever used.
fn late_attempt(testbed: &mut Testbed<'_>, phase: char) -> Step {
    let mut job = Job::new(testbed, Options { maps: 3, lease: "1s", ..WORD_COUNT })?;
    let tasks = tasks(phase, 3);
    job.script(&tasks[0], 1, r"printf 'stale\t1\n'; held stale")?;
    job.hold("stale")?;
    job.hold(&tasks[1])?;
    job.start_all(1)?;
    job.wait_for_start(&tasks[0])?;
    job.inject(Role::Worker(1), FaultKind::Pause)?;
    job.wait_for("the lease to expire", |job| {
        job.counter("lost_attempts") > 0 && job.counter("running") == 0
    })?;
    // A worker that starts the next task has finished with the previous one.
    job.start(Role::Worker(2))?;
    job.wait_for_start(&tasks[1])?;
    job.release("stale")?;
    job.recover(Role::Worker(1))?;
    job.wait_for_start(&tasks[2])?;
    job.release(&tasks[1])?;
    job.finish()
}

/// Three rounds of three overlapping faults. One task is released with each fault and each recovery, so the job
/// spans them all, and workers try to commit during each.
fn faults(testbed: &mut Testbed<'_>) -> Step {
    let options = Options { maps: 9, reducers: 9, lease: "400ms", backup_after: "1s", ..WORD_COUNT };
    let mut job = Job::new(testbed, options)?;
    let tasks = [tasks('m', options.maps), tasks('r', options.reducers)].concat();
    tasks.iter().try_for_each(|task| job.hold(task))?;
    job.start_all(3)?;
    // `None` stands for the store.
    let mut targets = [None, Some(Role::Coordinator), Some(Role::Worker(1))].map(|target| {
        let mut kinds = [FaultKind::Kill, FaultKind::Pause, FaultKind::Partition];
        kinds.shuffle(&mut job.testbed.rng);
        (target, kinds)
    });
    for (round, tasks) in tasks.chunks(2 * targets.len()).enumerate() {
        job.wait_for_start(&tasks[0])?;
        for (is_recovery, tasks) in [false, true].into_iter().zip(tasks.chunks(targets.len())) {
            targets.shuffle(&mut job.testbed.rng);
            for ((target, kinds), task) in targets.into_iter().zip(tasks) {
                let delay_ms = job.testbed.rng.random_range(0..600);
                job.observe(Duration::from_millis(delay_ms))?;
                match (target, is_recovery) {
                    (Some(role), false) => job.inject(role, kinds[round])?,
                    (Some(role), true) => job.recover(role)?,
                    (None, false) => disrupt_leader(job.testbed, kinds[round])?,
                    (None, true) => job.testbed.heal()?,
                }
                job.release(task)?;
            }
        }
    }
    // This kill lands near the publication of the output.
    job.wait_for_start(&tasks[tasks.len() - 1])?;
    job.testbed.pause_up_to(200)?;
    job.inject(Role::Coordinator, FaultKind::Kill)?;
    job.recover(Role::Coordinator)?;
    job.finish()?;
    for (name, counter) in [("expired leases", "lost_attempts"), ("backup attempts", "backup_attempts")] {
        let count = job.counter(counter);
        job.testbed.note(name, count.into(), "attempts");
    }
    match job.counter("failed_attempts") {
        0 => Ok(()),
        failed => Halt::limit_missed(format!("{failed} attempts failed, although no program did")),
    }
}

fn disrupt_leader(testbed: &mut Testbed<'_>, kind: FaultKind) -> Step {
    let leader = testbed.one_leader()?;
    match kind {
        FaultKind::Kill => testbed.crash(leader),
        FaultKind::Pause => testbed.pause_all(&[leader]),
        _ => testbed.disconnect(&[leader]),
    }
}

/// The names of a phase's tasks: `m0`, `m1`, and so on.
fn tasks(phase: char, count: u32) -> Vec<String> {
    (0..count).map(|index| format!("{phase}{index}")).collect()
}
