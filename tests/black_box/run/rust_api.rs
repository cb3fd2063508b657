//! `ordeal_harness::Test`: its typed settings, its outcomes, and the calls of a user's episode.

use std::panic::catch_unwind;
use std::time::Duration;

use clap::ValueEnum;
use ordeal_harness::DiskModel;
use ordeal_harness::LabKind;
use ordeal_harness::NetChoice;
use ordeal_harness::ReadLevel;
use ordeal_harness::Strategy;
use ordeal_harness::{
    BuiltinWorkload, Consistency, Fault, FaultKind, Nemesis, NemesisContext, NodeId, Outcome, Step, Test,
    TestResult, Victims,
};
use tempfile::TempDir;

use crate::{execute, ordeal};

/// An episode for a run that allows only pauses.
struct Script(fn(&mut NemesisContext<'_>) -> Step);

impl Nemesis for Script {
    fn name(&self) -> &str {
        "script"
    }

    fn needs(&self) -> &[&[FaultKind]] {
        &[&[FaultKind::Pause]]
    }

    fn run(&self, cluster: &mut NemesisContext<'_>) -> Step {
        self.0(cluster)
    }
}

/// An episode that needs a kind which is no base kind.
struct Deploy;

impl Nemesis for Deploy {
    fn name(&self) -> &str {
        "deploy"
    }

    fn needs(&self) -> &[&[FaultKind]] {
        &[&[FaultKind::Stop]]
    }

    fn run(&self, cluster: &mut NemesisContext<'_>) -> Step {
        cluster.inject(&Fault::stop(Victims::Nodes(vec![NodeId(1)]))).map(drop)
    }
}

/// The processes that a test starts again have no use for a store of their own, and exit without dropping it.
fn store() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Returns a short test of one node of the built-in store.
fn short(store: &TempDir) -> Test {
    let test = Test::default().nodes(1).builtin_workload(BuiltinWorkload::Register).net(NetChoice::Proxy);
    test.time(Duration::from_secs(1)).op_timeout(Duration::from_secs(5)).store(store)
}

fn with_script(store: &TempDir, script: fn(&mut NemesisContext<'_>) -> Step) -> TestResult {
    let test = short(store).fault_kinds([FaultKind::Pause]).failover(Duration::from_millis(100));
    test.time(Duration::from_secs(2)).nemesis(Script(script)).execute()
}

fn pause(node: NodeId) -> Fault {
    Fault::pause(Victims::Nodes(vec![node]))
}

#[track_caller]
fn panic_message(result: &TestResult, assertion: fn(&TestResult)) -> String {
    *catch_unwind(|| assertion(result)).expect_err("the assertion fails").downcast::<String>().unwrap()
}

#[track_caller]
fn assert_unreached(result: &TestResult, reason: &str) {
    let Outcome::Weak(weak) = &result.outcome else { panic!("{result}") };
    assert!(weak.iter().any(|it| it.kind == "unreached-episodes" && it.reason.contains(reason)), "{result}");
}

#[test]
fn typed_settings_reach_the_run() {
    let store = store();
    let test = short(&store).builtin_workload(BuiltinWorkload::Cas).clients(3).keys(2).rate(5).seed(7);
    let test = test.read_level(ReadLevel::Follower).fault_kinds([]).strategy(Strategy::Aimed).audit(false);
    let test = test.consistency_model(Consistency::Durable).disk_model(DiskModel::Ext4).require_ops(1);
    let result = test.check_time(Duration::from_secs(20)).execute();
    result.assert_valid();
    let summary = result.summary.as_ref().unwrap();
    let it = &summary.settings;
    assert_eq!((it.nodes, it.clients, it.keys, it.rate, it.seed), (1, 3, 2, 5, 7));
    assert_eq!((it.time_ms, it.op_timeout_ms, &it.faults), (1_000, 5_000, &Vec::new()));
    assert_eq!((it.workload.as_str(), it.read_level), ("cas", ReadLevel::Follower));
    assert_eq!((summary.lab, summary.require_ops), (Some(LabKind::Proxy), Some(1)));
    let schedule = std::fs::read_to_string(result.dir.as_ref().unwrap().join("schedule")).unwrap();
    for line in ["set consistency-models durable", "set disk-model ext4", "set strategy aimed"] {
        assert!(schedule.contains(line), "{schedule}");
    }
    assert!(panic_message(&result, TestResult::assert_violation).contains("report.html"));
}

#[test]
fn an_episode_can_need_and_inject_any_kind() {
    let store = store();
    let deploy = |kind| {
        short(&store).fault_kinds([kind]).auto_time().failover(Duration::from_millis(100)).nemesis(Deploy)
    };
    let result = deploy(FaultKind::Stop).execute();
    result.assert_valid_or_weak();
    let events = std::fs::read_to_string(result.dir.as_ref().unwrap().join("events.jsonl")).unwrap();
    assert!(events.contains(r#""kind":"kill","true_kind":"stop""#), "{events}");
    assert_eq!(deploy(FaultKind::Pause).execute().outcome, Outcome::Error);
}

#[test]
fn every_built_in_workload_has_a_variant() {
    let help = execute(&mut ordeal(["run", "--help"])).exits(0).stdout;
    let section = help.split("--workload <").nth(1).unwrap().split("\n      --").next().unwrap();
    let listed = section.lines().filter_map(|line| Some(line.trim().strip_prefix("- ")?.split_once(':')?.0));
    let variants = BuiltinWorkload::value_variants().iter().map(ToString::to_string);
    assert_eq!(Vec::from_iter(variants), Vec::from_iter(listed));
}

#[test]
fn a_weak_run_fails_assert_valid() {
    let store = store();
    let schedule = store.path().join("schedule");
    std::fs::write(&schedule, "0 pause n1 for 0.1\n0 on log \"no node prints this\": kill it for 0.1\n")
        .unwrap();
    let result = short(&store).schedule(&schedule).execute();
    let Outcome::Weak(weak) = &result.outcome else { panic!("{result}") };
    assert!(weak.iter().any(|it| it.kind == "skipped-faults"), "{weak:?}");
    assert_eq!(result.summary.as_ref().unwrap().exit, 0);
    let message = panic_message(&result, TestResult::assert_valid);
    let report = result.report.as_ref().unwrap();
    assert!(weak.iter().all(|it| message.contains(&it.reason)), "{message}");
    assert!(report.is_file() && message.contains(report.to_str().unwrap()), "{message}");
    result.assert_valid_or_weak();
}

#[test]
fn a_run_that_cannot_start_is_an_error() {
    let store = store();
    let result = Test::compose("no-such-compose.yaml").auto_time().store(&store).execute();
    assert_eq!((&result.outcome, &result.dir), (&Outcome::Error, &None));
    assert!(panic_message(&result, TestResult::assert_valid_or_weak).contains("no-such-compose.yaml"));
    let result = short(&store).fault_kinds([]).require("recover<5s".parse().unwrap()).execute();
    assert!(result.outcome == Outcome::Error && result.explanation.contains("recover<5s"), "{result}");
    assert!(short(&store).nodes(0).run().unwrap_err().to_string().contains("nodes"));
}

#[test]
fn run_returns_the_summary_of_a_run_that_fails() {
    let store = store();
    let test = || short(&store).fault_kinds([]).require_ops(1_000_000);
    assert_eq!(test().run().unwrap().exit, 14);
    assert_eq!(test().execute().outcome, Outcome::RequirementMissed);
}

#[test]
fn a_restart_that_the_run_does_not_allow_is_an_error() {
    let result = with_script(&store(), |cluster| cluster.restart(&cluster.nodes()));
    assert_eq!(result.outcome, Outcome::Error, "{result}");
    assert!(result.explanation.contains("`restart` needs kill or power"), "{result}");
}

#[test]
#[ignore = "long"]
fn an_episode_that_asks_for_the_impossible_is_an_error() {
    let store = store();
    let assert_refused = |result: TestResult, reason: &str| {
        assert!(result.outcome == Outcome::Error && result.explanation.contains(reason), "{result}");
    };
    assert_refused(with_script(&store, |cluster| cluster.isolate(&[NodeId(9)])), "no node n9");
    assert_refused(with_script(&store, |cluster| cluster.crash(&[NodeId(9)]).map(drop)), "no node n9");
    let nested = |cluster: &mut NemesisContext<'_>| {
        cluster.inject(&Fault::remove(Victims::Nodes(vec![NodeId(1)]))).map(drop)
    };
    assert_refused(with_script(&store, nested), "not a fault that an episode can inject");
}

#[test]
fn an_isolation_that_blocks_no_link_makes_the_run_weak() {
    let result = with_script(&store(), |cluster| {
        let fault = cluster.inject(&pause(cluster.leader()))?;
        cluster.undo(fault)?;
        cluster.isolate(&cluster.nodes())
    });
    assert_unreached(&result, "`isolate` blocked no link");
}

#[test]
#[ignore = "long"]
fn an_episode_is_reached_only_if_its_calls_have_an_effect() {
    let store = store();
    let resumed = Script(|cluster| {
        let fault = cluster.inject(&pause(cluster.leader()))?;
        cluster.undo(fault)?;
        cluster.serve(1)
    });
    // `serve` waits for a few failover times, and returns at the first write.
    let patient = || {
        let test = short(&store).fault_kinds([FaultKind::Pause]).failover(Duration::from_secs(2));
        test.until("faults=1".parse().unwrap()).time(Duration::from_mins(3))
    };
    patient().nemesis(resumed).execute().assert_valid();
    let result = with_script(&store, |cluster| {
        cluster.inject(&pause(cluster.leader()))?;
        // Replies that were sent before the pause arrive.
        cluster.wait(3.0)?;
        cluster.serve(1)
    });
    assert_unreached(&result, "no write was acknowledged");
    let twice = Script(|cluster| {
        cluster.inject(&pause(NodeId(1)))?;
        cluster.inject(&pause(NodeId(1))).map(drop)
    });
    assert_unreached(&patient().nodes(3).nemesis(twice).execute(), "n1 is not running");
}
