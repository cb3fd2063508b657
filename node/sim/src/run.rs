//! Runs one simulation to its verdict.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use ordeal_history::{Budget, Counts, History, Report, Verdict, check};

use crate::admin::Attempts;
use crate::plan::Plan;
use crate::script::Script;
use crate::watcher::Watcher;
use crate::world::World;

/// The outcome and statistics of one simulation.
#[derive(Debug)]
pub struct SimResult {
    pub hash: u64,
    pub events: u64,
    pub operations: u64,
    pub faults: u64,
    pub elections: u64,
    /// State comparisons between nodes, and delivered snapshot chunks.
    pub compared: u64,
    pub chunks: u64,
    /// Delivered node-level heartbeats, which stand in for quiesced groups.
    pub heartbeats: u64,
    /// Injected corruptions, and nodes that could not restart because of them.
    pub corrupted: u64,
    pub dead: u64,
    pub filled: u64,
    /// Completed shard migrations.
    pub moved: u64,
    /// Groups created during the run.
    pub created: u64,
    /// Changes delivered to watchers.
    pub watch_events: u64,
    pub admin_requests: Vec<Attempts>,
    pub counts: Counts,
    /// The simulated time, and the CPU time of the simulation and the checker.
    pub simulated_us: u64,
    pub spent: Duration,
    pub failure: Option<Failure>,
}

/// A failed check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The name of the check. It is the same wherever and whenever a given bug shows.
    pub check: String,
    /// The full message.
    pub message: String,
    pub at_us: u64,
}

thread_local! {
    /// Whether this thread is simulating, in which case a panic is reported as a failed check.
    static SIMULATING: Cell<bool> = const { Cell::new(false) };
    /// The location and message of this thread's last panic.
    static PANIC: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
}

/// Installs a hook that records panics, and prints only those outside a simulation.
pub fn catch_panics() {
    std::panic::set_hook(Box::new(|info| {
        let location = info.location().map_or_else(String::new, |at| format!("{}:{}", at.file(), at.line()));
        let message = info.payload_as_str().unwrap_or("no reason given").to_owned();
        if !SIMULATING.get() {
            eprintln!("{location}: {message}");
        }
        PANIC.set(Some((location, message)));
    }));
}

/// Takes this thread's last panic message.
pub fn last_panic() -> String {
    PANIC.take().map_or_else(String::new, |(location, message)| format!("{location}: {message}"))
}

/// Runs one simulation and checks its history.
pub fn simulate(plan: &Plan, script: &Script, print: bool) -> SimResult {
    let cpu_start = cpu_time();
    let mut world = World::new(plan, script, print);
    SIMULATING.set(true);
    let failure = catch_unwind(AssertUnwindSafe(|| world.run())).err().map(|_| {
        let (location, message) = PANIC.take().unwrap_or_default();
        // The simulator's own assertions start with the name of the check. Other panics are identified by
        // location.
        let named = message.split_once(": ").map(|(name, _)| name).filter(|_| location.contains("node/sim/"));
        Failure { check: named.map_or(location, str::to_owned), message, at_us: world.now_us }
    });
    SIMULATING.set(false);
    let (failure, counts) = match failure {
        Some(failure) => (Some(failure), Counts::default()),
        None => check_history(&mut world),
    };
    SimResult {
        hash: world.trace.hash(),
        events: world.trace.events(),
        operations: world.operations,
        faults: world.faults,
        elections: world.checks.elections,
        compared: world.checks.compared,
        chunks: world.chunks,
        heartbeats: world.heartbeats,
        corrupted: world.corrupted,
        filled: world.filled,
        moved: world.checks.owners.moves(),
        created: world.created(),
        watch_events: world.watchers.iter().map(Watcher::received).sum(),
        dead: world.nodes.iter().filter(|node| node.dead).count() as u64,
        admin_requests: std::mem::take(&mut world.admin_requests),
        counts,
        simulated_us: world.now_us,
        spent: cpu_time().saturating_sub(cpu_start),
        failure,
    }
}

fn check_history(world: &mut World) -> (Option<Failure>, Counts) {
    let history = match History::from_events(std::mem::take(&mut world.history)) {
        Ok(history) => history,
        Err(error) => {
            let message = format!("history: {error}");
            let failure = Failure { check: "history".to_owned(), message, at_us: world.now_us };
            return (Some(failure), Counts::default());
        }
    };
    let budget = Budget { time: Duration::from_secs(30), memory_bytes: 1 << 30 };
    let report = check(&history, &budget, &|_| {});
    let failure = (report.verdict != Verdict::Valid).then(|| failure_of(&report, world.now_us));
    (failure, report.counts)
}

fn failure_of(report: &Report, end_us: u64) -> Failure {
    match report.anomalies.first() {
        Some(anomaly) => {
            let message = format!("history: {}: {}", anomaly.kind, anomaly.sentence);
            Failure { check: "history".to_owned(), message, at_us: end_us }
        }
        None => {
            let message = "the checker reached no verdict".to_owned();
            Failure { check: "no verdict".to_owned(), message, at_us: end_us }
        }
    }
}

/// The CPU time that this thread has used.
fn cpu_time() -> Duration {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_THREAD) else { return Duration::ZERO };
    [usage.user_time(), usage.system_time()]
        .iter()
        .map(|time| {
            let seconds = u64::try_from(time.tv_sec()).unwrap_or_default();
            Duration::from_secs(seconds)
                + Duration::from_micros(u64::try_from(time.tv_usec()).unwrap_or_default())
        })
        .sum()
}
