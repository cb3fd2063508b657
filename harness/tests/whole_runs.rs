//! Tests whole runs with real processes, faults and checkers, the proxy backend, and a fake store. This file
//! has its own `main`, because it is several programs: the test runner, `lab-exec` and the nodes.

mod fake_store;
mod harness_failures;
mod runner;

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use fake_store::{Bug, FakeStore};
use ordeal_base::latch::Latch;
use ordeal_builtin::scenario::{ScenarioContext, find, perform};
use ordeal_client::wire::NodeId;
use ordeal_history::Budget;
use ordeal_lab as lab;
use ordeal_lab::{Choice, LabKind, NetChoice};
use ordeal_output::exit::Cause;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::progress::Screen;
use ordeal_plan::{
    Entry, Fault, FaultKind, Options, ReadLevel, Settings, Trigger, Victims, WorkloadName, draw,
};
use ordeal_report::text;
use ordeal_results::artifacts::{
    Event, RunResult, RunState, RunVerdict, RunsDir, Stop, Summary, Wait, spans,
};
use ordeal_results::verdict::{RunFacts, conclude};
use ordeal_run::spec::{Checks, Environment, TestSpec};
use ordeal_system::System;

/// Each bug of the fake store shows within this many operations.
const ENOUGH_OPERATIONS: u64 = 200;

const CASES: [(&str, fn()); 37] = [
    ("a_healthy_register_is_valid", || healthy(WorkloadName::REGISTER)),
    ("a_healthy_append_is_valid", || healthy(WorkloadName::APPEND)),
    ("a_healthy_cas_is_valid", || healthy(WorkloadName::CAS)),
    ("a_healthy_bank_is_valid", || healthy(WorkloadName::BANK)),
    ("the_bank_finds_partly_applied_transactions", || {
        bank(Bug::HalfTransactions, &["wrong total", "torn transaction"]);
    }),
    ("the_bank_finds_ignored_comparisons", || {
        bank(Bug::IgnoresCompares, &["wrong transaction", "wrong total"]);
    }),
    ("the_bank_finds_replies_to_other_transactions", || {
        bank(Bug::RepeatsPreviousReply, &["stale read", "wrong transaction", "inconsistent versions"]);
    }),
    ("membership_faults_are_refused_without_an_admin_api", refuses_changes),
    ("stale_reads_are_found_and_explained", stale_reads),
    ("two_leaders_in_one_term_are_found", || invariant_violation(Bug::TwoLeaders, "both lead in term 1")),
    ("replicas_that_differ_are_found", || invariant_violation(Bug::Diverges, "differ")),
    ("the_last_reads_wait_for_an_election", last_reads),
    ("an_unexpected_exit_is_found", crash),
    ("a_panic_during_shutdown_is_found", crash_at_the_end),
    ("a_node_that_does_not_start_is_a_setup_error", never_starts),
    ("a_missed_requirement_is_reported", requirement),
    ("slow_recovery_breaks_the_requirement", slow_recovery),
    ("fast_recovery_meets_the_requirement", fast_recovery),
    ("a_run_is_stopped_at_its_first_violation", stopped),
    ("a_healthy_run_is_checked_online_and_not_stopped", not_stopped),
    ("a_stop_that_the_final_check_does_not_confirm_is_an_internal_error", unconfirmed),
    ("an_interrupted_run_heals_and_is_checked", harness_failures::interrupted),
    ("a_crash_after_an_interruption_is_reported", harness_failures::crash_after_interruption),
    (
        "a_crash_after_an_interrupted_scenario_is_reported",
        harness_failures::scenario_crash_after_interruption,
    ),
    ("nodes_signalled_with_the_harness_have_not_crashed", harness_failures::interrupted_with_its_nodes),
    ("a_crash_is_reported_on_a_full_disk", harness_failures::crash_on_a_full_disk),
    ("a_crash_in_a_scenario_is_reported_on_a_full_disk", harness_failures::scenario_on_a_full_disk),
    ("a_manual_cluster_stops_without_its_directory", harness_failures::cluster_without_its_directory),
    ("an_event_that_does_not_fit_leaves_no_partial_line", harness_failures::event_that_does_not_fit),
    ("a_truncated_history_is_not_called_valid", harness_failures::truncated_history),
    ("a_violation_in_a_truncated_history_is_reported", harness_failures::violation_before_truncation),
    ("a_scenario_on_a_healthy_store_is_valid", scenario_healthy),
    ("a_scenario_finds_two_leaders_in_one_term", scenario_two_leaders),
    ("a_scenario_finds_replicas_that_differ", scenario_diverges),
    ("a_scenario_finds_an_acknowledged_write_that_is_lost", scenario_loses),
    ("a_lock_that_cannot_be_released_ends_its_scenario", scenario_silent),
    ("a_scenario_whose_network_does_nothing_is_an_error", scenario_without_effect),
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["lab-exec", ..] => ExitCode::from(lab::sandbox::exec::execute(std::env::args_os().skip(2))),
        ["node", ..] => fake_store::main(&args[1..]),
        ["ordeal", ..] => runner::execute(&args),
        ["case", name] => {
            runner::die_with_parent();
            let (_, case) =
                CASES.into_iter().find(|(case_name, _)| *case_name == name).expect("a known case");
            case();
            ExitCode::SUCCESS
        }
        _ => runner::run(&CASES.map(|(name, _)| name), &args),
    }
}

/// A run of the fake store, whose faults are drawn from its settings.
struct Case {
    settings: Settings,
    checks: Checks,
    /// The last fault waits for this many operations, and the run for it, however slow the machine is.
    operations: Option<u64>,
    store: PathBuf,
}

impl Case {
    fn run(&self, system: Arc<dyn System>) -> anyhow::Result<Summary> {
        let environment = Environment { net: NetChoice::Proxy, ..Environment::at(self.store.clone()) };
        let mut entries = draw(&self.settings).entries;
        if let Some(count) = self.operations {
            let mut last =
                entries.pop().unwrap_or(Entry::timed(0, 0, Fault::pause(Victims::Nodes(vec![NodeId(1)]))));
            last.trigger = Some(Trigger::Answered(count));
            entries.push(last);
        }
        let spec =
            TestSpec::new(Arc::new(system), Options::default(), self.settings.clone(), &entries, environment);
        let mut spec = spec.map_err(|failure| failure.error)?;
        spec.is_written = false;
        spec.node_bin = "/proc/self/exe".into();
        spec.checks = self.checks.clone();
        Ok(spec.run(proxy(), &Screen::new())?.summary)
    }
}

/// Returns a configuration in which the harness injects no faults.
fn without_faults(store: &Path, time_ms: u64) -> Case {
    let mut config = config(store, WorkloadName::REGISTER);
    config.settings.faults = vec![];
    config.settings.time_ms = time_ms;
    config
}

fn config(store: &Path, workload: WorkloadName) -> Case {
    Case {
        store: store.to_owned(),
        checks: Checks::default(),
        operations: None,
        settings: Settings {
            seed: 7,
            nodes: 3,
            clients: 4,
            time_ms: 3_000,
            workload,
            faults: vec![FaultKind::Kill, FaultKind::Pause, FaultKind::Partition],
            rate: 200,
            keys: 2,
            read_level: ReadLevel::Linearizable,
            groups: 1,
            replicas: None,
            shards: 1,
            op_timeout_ms: 500,
        },
    }
}

fn run_fake(config: &Case, bug: Bug) -> Summary {
    config.run(Arc::new(FakeStore::new(bug))).expect("the run can begin")
}

fn proxy() -> Choice {
    Choice {
        kind: LabKind::Proxy,
        why: "chosen by the test".to_owned(),
        pids: false,
        impairment_obstacle: None,
    }
}

/// Checks the artifacts that every run leaves, and returns its report.
fn check_stored(config: &Case, summary: &Summary) -> String {
    let run = RunsDir::at(&config.store).find("latest").expect("latest leads to the run");
    assert!(matches!(run.state().unwrap(), RunState::Judged(stored) if stored.summary == summary.clone()));
    assert_eq!(run.read_plan().unwrap().settings, config.settings);
    assert!(run.nodes().join("n1/log").exists());
    let kept = run.nodes().join("n1/data").exists();
    assert_eq!(kept, summary.exit != 0, "data directories stay exactly when the run failed");
    std::fs::read_to_string(run.report()).expect("every run has a report")
}

/// Membership faults are refused for a system without an admin API.
fn refuses_changes() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::REGISTER);
    config.settings.faults.push(FaultKind::Members);
    let fake = Arc::new(FakeStore::new(Bug::None));
    let error = config.run(fake).expect_err("it is refused").to_string();
    assert!(
        error.contains("`members`") && error.contains("fake store") && error.contains("hint:"),
        "{error}"
    );
}

fn healthy(workload: WorkloadName) {
    let dir = tempfile::tempdir().unwrap();
    let config = Case { operations: Some(ENOUGH_OPERATIONS), ..config(dir.path(), workload) };
    let summary = run_fake(&config, Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 0), "{summary:#?}");
    assert!(summary.operations.completed > 100, "{summary:#?}");
    assert!(summary.recovery_ms.is_some() && summary.keys_unread == 0);
    for count in &summary.faults {
        assert!(
            count.planned > 0 && count.planned == count.verified && count.planned == count.undone,
            "{count:?}"
        );
    }
    assert_eq!(summary.faults.len(), 3);
    assert!(check_stored(&config, &summary).contains("✓ Valid"));
    let events = RunsDir::at(dir.path()).find("latest").unwrap().read_events().unwrap();
    assert!(spans(&events).iter().all(|span| span.asked_ns() <= span.applied_ns()));
    assert!(spans(&events).iter().all(|span| span.applied_ns() <= span.verified_ns()));
}

/// A transaction bug is found and classified as at least one of `names`.
fn bank(bug: Bug, names: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::BANK);
    config.settings.faults = vec![];
    config.operations = Some(ENOUGH_OPERATIONS);
    let summary = run_fake(&config, bug);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotLinearizable, 10), "{summary:#?}");
    let kinds: Vec<&str> = summary.anomalies.iter().map(|anomaly| anomaly.kind.as_str()).collect();
    assert!(kinds.iter().any(|kind| names.contains(kind)), "{kinds:?}");
    assert!(check_stored(&config, &summary).contains("{b"));
}

fn stale_reads() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::REGISTER);
    config.settings.faults = vec![FaultKind::Partition];
    config.operations = Some(ENOUGH_OPERATIONS);
    let summary = run_fake(&config, Bug::StaleReads);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotLinearizable, 10), "{summary:#?}");
    let html = check_stored(&config, &summary);
    assert!(
        html.contains("✗ Not linearizable") && html.contains("<td>▶ #") && html.contains("the partition ")
    );
}

/// A violated invariant in the nodes' own status fails the run, even if the history is linearizable.
fn invariant_violation(bug: Bug, what: &str) {
    let dir = tempfile::tempdir().unwrap();
    let config = without_faults(dir.path(), 1_000);
    let summary = run_fake(&config, bug);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Unsafe, 10), "{summary:#?}");
    assert!(summary.sentence.contains(what), "{}", summary.sentence);
    check_stored(&config, &summary);
}

fn last_reads() {
    let dir = tempfile::tempdir().unwrap();
    let config = without_faults(dir.path(), 1_000);
    let summary = run_fake(&config, Bug::RefusesLastReads);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 0), "{summary:#?}");
    assert!(summary.operations.failed >= 10, "the reads did fail: {summary:#?}");
}

fn crash() {
    let dir = tempfile::tempdir().unwrap();
    let config = without_faults(dir.path(), 8_000);
    let summary = run_fake(&config, Bug::CrashesEarly);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 12), "{summary:#?}");
    assert!(summary.findings[0].what.contains("n2 exited unexpectedly"), "{:?}", summary.findings);
    assert!(summary.clients_ms >= 8_000 && summary.findings.len() == 1, "the run goes on: {summary:#?}");
    check_stored(&config, &summary);
}

fn crash_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let config = without_faults(dir.path(), 1_000);
    let summary = run_fake(&config, Bug::CrashesAtTheEnd);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 12), "{summary:#?}");
    assert!(
        summary.findings[0].what.contains("n2 exited unexpectedly: exit code 101"),
        "{:?}",
        summary.findings
    );
    check_stored(&config, &summary);
}

fn never_starts() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), WorkloadName::REGISTER);
    let summary = run_fake(&config, Bug::NeverStarts);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotJudged, 13), "{summary:#?}");
    assert!(summary.sentence.contains("I will not start"), "{}", summary.sentence);
    assert_eq!(summary.warnings, Vec::<String>::new(), "faults had no time to come");
    check_stored(&config, &summary);
}

fn requirement() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = without_faults(dir.path(), 1_000);
    config.checks.require_ops = Some(1_000_000);
    let summary = run_fake(&config, Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 14), "{summary:#?}");
    check_stored(&config, &summary);
    // A summary from an older version does not record the required number of operations.
    let run = RunsDir::at(dir.path()).find("latest").unwrap();
    run.write_result(&RunResult::load(Summary { require_ops: None, ..summary })).unwrap();
    let output = runner::output_of(&["ordeal", "replay", run.path().to_str().unwrap(), "--net=proxy"]);
    assert_eq!(output.status.code(), Some(Cause::BadInput.code().into()));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("--require-ops in an older version") && error.contains("hint: "), "{error}");
}

/// Returns a configuration with one kill and enough time to recover.
fn with_kills(store: &Path, require: &[&str]) -> Case {
    let mut config = config(store, WorkloadName::REGISTER);
    config.settings.faults = vec![FaultKind::Kill];
    config.settings.time_ms = 6_000;
    config.checks.require = require.iter().map(|text| text.parse().expect("a requirement")).collect();
    config
}

/// Returns the exit code of `ordeal check` for the latest run.
fn recheck(store: &Path) -> ExitCode {
    let run = RunsDir::at(store).find("latest").expect("latest leads to the run");
    let args = ["ordeal", "check", run.path().to_str().expect("a UTF-8 path")];
    runner::execute(&args)
}

fn slow_recovery() {
    let dir = tempfile::tempdir().unwrap();
    // The fake store's outage starts before the restart, but the metric counts from the end of the restart.
    let config = with_kills(dir.path(), &["recover<300ms", "kill.first<1m"]);
    let summary = run_fake(&config, Bug::SlowRecovery);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 15), "{summary:#?}");
    let [finding] = &summary.findings[..] else { panic!("{:?}", summary.findings) };
    let assert_mentions = |part: &str| assert!(finding.what.contains(part), "{part}: {}", finding.what);
    assert_mentions("recover<300ms is violated: it took ");
    assert_mentions(" from the end of kill n");
    let [worst] = &summary.availability.as_ref().expect("it is measured").worst[..] else {
        panic!("one kind")
    };
    let ns = |wait: Option<Wait>| wait.expect("it is measured").ns;
    assert!(ns(worst.metrics.gap) >= ns(worst.metrics.recover), "{worst:?}");
    assert!(worst.metrics.lost_permille > Some(0), "{worst:?}");
    assert!(check_stored(&config, &summary).contains("<h2>Availability</h2>"));
    assert_eq!(recheck(dir.path()), ExitCode::from(15), "the requirement is stored");
}

fn fast_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let config = with_kills(dir.path(), &["recover<1m", "kill.gap<1m", "first<1m"]);
    let summary = run_fake(&config, Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 0), "{summary:#?}");
    assert_eq!(summary.warnings, Vec::<String>::new(), "all of it was measured");
    assert_eq!(summary.availability.as_ref().map(|all| all.faults_count), Some(1), "{summary:#?}");
    check_stored(&config, &summary);
    assert_eq!(recheck(dir.path()), ExitCode::SUCCESS);
}

/// Runs until the first violation. The time is only a limit.
fn until_violation(store: &Path, bug: Bug) -> (Case, Summary) {
    let mut config = config(store, WorkloadName::REGISTER);
    config.settings.time_ms = 120_000;
    config.settings.faults = vec![];
    config.checks.stop_at_violation = true;
    let summary = run_fake(&config, bug);
    (config, summary)
}

fn stopped() {
    let dir = tempfile::tempdir().unwrap();
    let (config, summary) = until_violation(dir.path(), Bug::StaleReads);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotLinearizable, 10), "{summary:#?}");
    let stop = summary.stopped.clone().expect("it was stopped");
    assert!(summary.anomalies.iter().any(|anomaly| anomaly.key == stop.key), "{stop:?}");
    assert!(summary.clients_ms < config.settings.time_ms / 2, "stale reads come early: {summary:#?}");
    assert!(stop.returned_ns <= stop.found_ns && stop.found_ns <= stop.frozen_ns, "{stop:?}");
    let run = RunsDir::at(&config.store).find("latest").unwrap();
    let status = std::fs::read_to_string(run.stopped().join("status")).expect("the nodes' status");
    assert_eq!(status.matches(" is stopped, all ").count(), 3, "{status}");
    let stderr = std::fs::read_to_string(run.stopped().join("n2.stderr")).expect("the node's stderr");
    assert!(stderr.contains("n2 starts as pid "), "{stderr}");
    let page = check_stored(&config, &summary);
    let latency = format!("all nodes stopped {:.1} ms after its return", stop.late_ms());
    assert!(page.contains(&latency) && page.contains("n2 starts as pid "), "{latency}");
    assert!(text::result(&RunResult::load(summary)).contains(&latency), "{latency}");
}

fn not_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::REGISTER);
    config.checks.stop_at_violation = true;
    config.operations = Some(ENOUGH_OPERATIONS);
    let summary = run_fake(&config, Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 0), "{summary:#?}");
    assert_eq!(summary.stopped, None);
    // On a busy machine some faults may not have been injected.
    assert!(
        summary.warnings.iter().all(|warning| warning.contains("this kind was not tested")),
        "{summary:#?}"
    );
    let run = RunsDir::at(&config.store).find("latest").unwrap();
    let checked = run.read_events().unwrap().into_iter().find_map(|event| match event {
        Event::JudgedMeanwhile { events, keys_left_out, lost, .. } => Some((events, keys_left_out, lost)),
        _ => None,
    });
    let (events, keys_left_out, lost) = checked.expect("the run was checked online");
    // Each operation has two events. The final reads come after the online check.
    assert!(events >= 200 && keys_left_out == 0 && lost.is_none(), "{events} {keys_left_out} {lost:?}");
    assert!(!run.stopped().exists());
}

fn unconfirmed() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), WorkloadName::REGISTER);
    let summary = run_fake(&config, Bug::None);
    assert_eq!(summary.exit, 0);
    let run = RunsDir::at(&config.store).find("latest").unwrap();
    let key = ordeal_history::read_file(&run.history()).unwrap().history.operations[0].key.to_string();
    let (what, ns) = ("a value was there before and after another one".to_owned(), 1_000_000_000);
    let stop = Stop { op: 0, other: None, key, what, returned_ns: ns, found_ns: ns, frozen_ns: ns };
    let line = serde_json::to_string(&Event::Stopped { stop }).unwrap() + "\n";
    OpenOptions::new().append(true).open(run.events()).unwrap().write_all(line.as_bytes()).unwrap();
    let summary = conclude(&run, RunFacts::default(), &Budget::default(), &|_| {}).unwrap().result.summary;
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 16), "{summary:#?}");
    assert!(summary.findings[0].what.starts_with("a bug in Ordeal: "), "{:?}", summary.findings);
    assert!(
        text::result(&RunResult::load(summary)).contains("a bug in Ordeal: the run was stopped for #0 on ")
    );
}

fn run_scenario_in(store: &Path, name: &str, bug: Bug) -> Summary {
    let stop = Arc::new(Latch::new());
    let context = ScenarioContext {
        seed: 7,
        store,
        system: Arc::new(FakeStore::new(bug)),
        budget: Budget::default(),
        interrupt: &Interrupt::watch(Arc::clone(&stop)).unwrap(),
        stop: &stop,
        screen: &Screen::new(),
    };
    perform(find(name).expect("a known scenario"), &context).expect("it can begin").summary
}

fn run_scenario(name: &str, bug: Bug) -> Summary {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_scenario_in(dir.path(), name, bug);
    let run = RunsDir::at(dir.path()).find("latest").expect("latest leads to the run");
    assert!(matches!(run.state().unwrap(), RunState::Judged(stored) if stored.summary == summary));
    assert_eq!(run.read_plan().unwrap().scenario.as_deref(), Some(name));
    assert!(std::fs::read_to_string(run.report()).unwrap().contains(name));
    summary
}

fn scenario_healthy() {
    let summary = run_scenario("basic-agree", Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 0), "{summary:#?}");
    assert!(summary.operations.completed >= 5, "{summary:#?}");
    let elected = summary.measures.iter().find(|measure| measure.name == "leader elected");
    assert!(elected.is_some_and(|measure| measure.at_most == Some(5_000.0)), "{:?}", summary.measures);
}

fn scenario_two_leaders() {
    let summary = run_scenario("basic-agree", Bug::TwoLeaders);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Unsafe, 10), "{summary:#?}");
    assert!(summary.sentence.contains("both lead g1 in term 1"), "{}", summary.sentence);
}

fn scenario_diverges() {
    let summary = run_scenario("basic-agree", Bug::Diverges);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Unsafe, 10), "{summary:#?}");
    assert!(summary.sentence.contains("differ"), "{}", summary.sentence);
}

fn scenario_loses() {
    let summary = run_scenario("single-put", Bug::LosesWrites);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotLinearizable, 10), "{summary:#?}");
}

fn scenario_silent() {
    let summary = run_scenario("lock-one-client", Bug::StopsReplying);
    assert_eq!(summary.exit, 14, "{summary:#?}");
    assert!(summary.findings[0].what.contains("release was not confirmed"), "{:?}", summary.findings);
}

fn scenario_without_effect() {
    let summary = run_scenario("single-unreliable-puts", Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 13), "{summary:#?}");
    assert!(summary.findings[0].what.contains("lost no frame"), "{:?}", summary.findings);
}
