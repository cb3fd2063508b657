//! The test cases for `cargo test`: a sample of seeds, and tests of the simulator itself.

use ordeal_client::wire::{GroupId, NodeId};

use crate::admin::{Outcome, admin_line};
use crate::args::{Args, SECONDS};
use crate::crashes::CrashMode;
use crate::plan::{Plan, SECOND_US};
use crate::run::{SimResult, simulate};
use crate::script::{AdminRequest, CrashPoint, Directions, Fault, Line, Script, ScriptAction, Target, calls};
use crate::script_file;
use crate::shards::ShardCommand;
use crate::shrink;
use crate::sweep;

/// The number of seeds in `cargo test`, and their simulated seconds in a debug build. They take a few real
/// seconds.
const SEEDS: u64 = 20;
const SECONDS_SLOW: u64 = 20;

/// A test's name and body.
type Case = (&'static str, fn(&Args));

const CASES: [Case; 8] = [
    ("every_seed_is_linearizable_and_keeps_the_invariants", every_seed),
    ("only_safe_requests_are_accepted_around_an_election", requests_around_an_election),
    ("a_cluster_grows_through_crashes_and_partitions", growth),
    ("the_same_seed_gives_the_same_trace", determinism),
    ("stale_reads_are_found", stale_reads),
    ("a_failing_seed_is_shrunk", shrinking),
    ("a_script_round_trips", script_round_trip),
    ("a_harness_schedule_runs_in_the_simulator", harness_schedule),
];

/// Runs the selected cases and returns whether all passed.
pub fn run(args: &Args) -> bool {
    let chosen = |name: &str| {
        let fits = |filter: &String| if args.exact { name == filter } else { name.contains(filter.as_str()) };
        (args.filters.is_empty() || args.filters.iter().any(fits))
            && !args.skip.iter().any(fits)
            && !args.ignored
    };
    let cases: Vec<_> = CASES.into_iter().filter(|(name, _)| chosen(name)).collect();
    if args.list {
        cases.iter().for_each(|(name, _)| println!("{name}: test"));
        return true;
    }
    let mut failed = 0;
    for (name, case) in &cases {
        let passed = std::panic::catch_unwind(|| case(args));
        println!("test {name} ... {}", if passed.is_ok() { "ok" } else { "FAILED" });
        if passed.is_err() {
            failed += 1;
            println!("  {}", crate::run::last_panic());
        }
    }
    println!(
        "test result: {}. {} passed; {failed} failed",
        if failed == 0 { "ok" } else { "FAILED" },
        cases.len() - failed
    );
    failed == 0
}

fn seconds() -> u64 {
    if cfg!(debug_assertions) { SECONDS_SLOW } else { SECONDS }
}

fn simulate_seed(seed: u64) -> SimResult {
    let plan = Plan::new(seed, seconds());
    simulate(&plan, &Script::new(&plan), false)
}

fn every_seed(args: &Args) {
    let totals = sweep::sweep(&Args { seconds: seconds(), ..args.clone() }, 0..SEEDS);
    assert!(totals.failed == 0, "{} of {SEEDS} seeds failed, see above", totals.failed);
    // Guard against vacuous runs: each kind of event must have occurred.
    let rare = [
        totals.operations,
        totals.faults,
        totals.elections,
        totals.unknown,
        totals.refused,
        totals.chunks,
        totals.heartbeats,
        totals.corrupted,
        totals.filled,
        totals.moved,
        totals.watch_events,
        totals.compared,
    ];
    assert!(rare.iter().all(|&count| count > 20), "some kind of event is too rare: {rare:?}");
}

/// n1 leads every group and then fails. Before, during or after the election, an operator names it or a survivor.
fn requests_around_an_election(_: &Args) {
    const FAILS_AT_US: u64 = 3 * SECOND_US / 2;
    const DECIDED_WITHIN_US: u64 = 2 * SECOND_US;
    test_support::check_on_this_thread();
    let (failed, survivor) = (NodeId(1), NodeId(2));
    let target = Target::Nodes(vec![failed]);
    let faults = [
        Fault::Crash { target: target.clone(), when: CrashPoint::Now, mode: CrashMode::AT_ONCE },
        Fault::Pause { target },
    ];
    let requests = [
        (AdminRequest::Remove, survivor, Outcome::Refused),
        (AdminRequest::Remove, failed, Outcome::Accepted),
        (AdminRequest::Transfer, failed, Outcome::Refused),
        (AdminRequest::Transfer, survivor, Outcome::Accepted),
    ];
    let mut seed = 0;
    for fault in faults {
        for delay_us in [0, 50_000, 300_000, 450_000] {
            for (what, node, expected) in requests {
                seed += 1;
                let plan = reliable_plan(seed);
                let action = ScriptAction::Fault { fault: fault.clone(), lasts_us: plan.end_us() };
                let at_us = FAILS_AT_US + delay_us;
                let mut lines = vec![
                    admin_line(SECOND_US / 2, AdminRequest::Transfer, failed),
                    Line { at_us: FAILS_AT_US, action },
                    admin_line(at_us, what, node),
                ];
                lines.extend(calls(&plan).into_iter().step_by(10));
                lines.sort_by_key(|line| line.at_us);
                let result = simulate(&plan, &Script(lines), false);
                let case = format!("{} {node}, {delay_us} µs after `{fault}`", what.name());
                assert_eq!(result.failure, None, "{case}");
                assert_eq!(
                    result.admin_requests.last().map(|request| request.first_us),
                    Some(at_us),
                    "{case}"
                );
                for request in result.admin_requests.iter().filter(|request| request.first_us == at_us) {
                    let in_time = request.outcome.filter(|&(_, end_us)| end_us <= at_us + DECIDED_WITHIN_US);
                    assert_eq!(in_time.map(|(outcome, _)| outcome), Some(expected), "{case}: {request:?}");
                }
            }
        }
    }
}

/// Three new nodes get a group of their own and half of the shards, while the nodes crash or are cut off in turn.
fn growth(_: &Args) {
    test_support::check_on_this_thread();
    let new = vec![NodeId(4), NodeId(5), NodeId(6)];
    for seed in 0..6_u32 {
        let plan = Plan {
            nodes: 6,
            joiners: 3,
            // Makes the checks follow the owners of shards.
            reshape_ms: 1,
            groups: 2,
            late: 1,
            shards: 6,
            seconds: 8,
            ..reliable_plan(seed.into())
        };
        let mut lines = calls(&plan);
        // The operator repeats the commands, since a fault may swallow them.
        for round in 1..14 {
            let at_us = u64::from(round) * SECOND_US / 2;
            lines.extend(new.iter().map(|&node| admin_line(at_us, AdminRequest::Enroll, node)));
            let create = ShardCommand::Create { group: GroupId(2), nodes: new.clone() };
            lines.push(Line { at_us, action: ScriptAction::ShardCommand(create) });
            let target = Target::Nodes(vec![NodeId(1 + (seed + round) % 6)]);
            let fault = match round % 2 {
                0 => Fault::Crash { target, when: CrashPoint::Now, mode: CrashMode::AT_ONCE },
                _ => Fault::Cut { target, directions: Directions::Both },
            };
            let action = ScriptAction::Fault { fault, lasts_us: 400_000 };
            lines.push(Line { at_us: at_us + 5_000 * u64::from(seed), action });
        }
        lines.sort_by_key(|line| line.at_us);
        let result = simulate(&plan, &Script(lines), false);
        assert_eq!((result.failure, result.created, result.moved), (None, 1, 3), "seed {seed}");
    }
}

/// Three nodes and one data group, whose network and disks have no faults of their own.
fn reliable_plan(seed: u64) -> Plan {
    Plan {
        nodes: 3,
        groups: 1,
        late: 0,
        replicas: 0,
        reshape_ms: 0,
        election_ticks: 25,
        lost_permille: 0,
        late_permille: 0,
        slow_sync_permille: 0,
        lull_seconds: 0,
        ..Plan::new(seed, 4)
    }
}

fn determinism(_: &Args) {
    let [one, other] = [simulate_seed(3), simulate_seed(3)];
    assert_eq!((one.hash, one.events), (other.hash, other.events));
    assert_ne!(one.hash, simulate_seed(4).hash, "different seeds give different traces");
}

/// Finds a failing simulation whose clients read the nearest node's local state.
fn failing_simulation() -> (Plan, Script, SimResult) {
    test_support::check_on_this_thread();
    let plans = (0..10).map(|seed| Plan { stale_reads: 1, ..Plan::new(seed, 20) });
    let runs = plans.map(|plan| {
        let script = Script::new(&plan);
        let result = simulate(&plan, &script, false);
        (plan, script, result)
    });
    let found = runs.into_iter().find(|(_, _, result)| result.failure.is_some());
    found.expect("one of ten simulations with stale reads fails")
}

/// Negative control: the checker detects stale reads.
fn stale_reads(_: &Args) {
    let failure = failing_simulation().2.failure.expect("the simulation failed");
    assert!(failure.check == "history", "expected a history violation: {failure:?}");
}

fn shrinking(_: &Args) {
    let (plan, script, result) = failing_simulation();
    let failure = result.failure.expect("the simulation failed");
    let shrunk = shrink::shrink(&plan, &script, &failure);
    // A stale read needs only a write, a read and a fault that makes a node lag.
    let lines = shrunk.script.0.len();
    assert!(
        lines <= 12,
        "the shrunk script still has {lines} lines:\n{}",
        script_file::print(&shrunk.plan, &shrunk.script)
    );
    let (plan, script) =
        script_file::parse(&script_file::print(&shrunk.plan, &shrunk.script)).expect("a script");
    let again = simulate(&plan, &script, false).failure.expect("the shrunk script fails too");
    assert!(again == shrunk.failure, "{again:?} is not {:?}", shrunk.failure);
}

fn script_round_trip(_: &Args) {
    for seed in 0..50 {
        let plan = Plan::new(seed, 60);
        let script = Script::new(&plan);
        let text = script_file::print(&plan, &script);
        assert_eq!(script_file::parse(&text), Ok((plan, script)), "seed {seed}");
    }
    for invalid in
        ["set nodes 3\nset x 1", "set nodes x", "1.0 crash", "1.0 crash n1", "1.0 cut n1 = rest", "x y z"]
    {
        assert!(script_file::parse(invalid).is_err(), "{invalid}");
    }
}

/// The tests of `ordeal run --schedule` use the same file.
fn harness_schedule(_: &Args) {
    test_support::check_on_this_thread();
    let text = include_str!("../../../tests/schedules/both_worlds.schedule");
    let (plan, script) = script_file::parse(text).expect("a schedule");
    assert_eq!((plan.nodes, plan.clients, plan.seconds), (3, 4, 8));
    let result = simulate(&plan, &script, false);
    assert_eq!(result.failure, None);
    assert_eq!(result.faults, 6, "each fault hit a node");
    let error = script_file::parse("1 partition ring n1 n2 n3 n4 for 1")
        .expect_err("the simulator lacks ring partitions");
    assert!(error.contains("`1.000 partition ring ") && error.contains("does not support ring"), "{error}");
}
