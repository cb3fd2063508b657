//! Tests the exit code of each command with valid and invalid flags and files.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use clap::{CommandFactory, Parser};
use ordeal_history::Budget;
use ordeal_plan::{FaultKind, Options, Plan, Schedule};
use ordeal_results::artifacts::{EventLog, RunDir, RunResult, RunVerdict, RunsDir, Summary};
use ordeal_results::verdict::{RunFacts, conclude};

use super::*;
use ordeal_output::exit::Cause;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_reproduce::replay::Replay;
use ordeal_reproduce::sought::{Gap, ReplayOutcome, Sought};

#[derive(Parser)]
#[command(name = "ordeal")]
struct Top {
    #[command(subcommand)]
    command: HarnessCommand,
}

fn execute(argv: &[&str]) -> ExitCode {
    Top::try_parse_from([&["ordeal"], argv].concat()).expect("valid flags").command.execute()
}

fn exits(argv: &[&str], code: u8) {
    assert_eq!(execute(argv), ExitCode::from(code), "{argv:?}");
}

const HEADER: &str = "{\"ordeal-history\":1,\"model\":\"key-value\"}\n";
const WRITE_A: &str = "{\"invoke\":{\"op\":0,\"client\":1,\"key\":\"k\",\"time_ns\":1000,\"call\":{\"write\":\"a\"}}}\n\
    {\"return\":{\"op\":0,\"time_ns\":2000,\"ok\":\"done\"}}\n";

const TORN: &str = "{\"invoke\":{\"op\":2,\"cli";

fn read_at_3000(answer: &str) -> String {
    format!(
        "{{\"invoke\":{{\"op\":1,\"client\":2,\"key\":\"k\",\"time_ns\":3000,\"call\":\"read\"}}}}\n\
         {{\"return\":{{\"op\":1,\"time_ns\":4000,\"ok\":{{\"value\":{answer}}}}}}}\n"
    )
}

fn checks(content: &str, code: u8) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("history.jsonl");
    fs::write(&file, content).unwrap();
    exits(&["check", file.to_str().unwrap()], code);
    exits(&["check", file.to_str().unwrap(), "--json"], code);
}

#[test]
fn check_accepts_minimal_histories() {
    checks(&format!("{HEADER}{WRITE_A}{}", read_at_3000("\"a\"")), 0);
    checks(&format!("{HEADER}{WRITE_A}{}", read_at_3000("null")), 10);
    checks(&format!("{HEADER}{WRITE_A}{}", read_at_3000("\"b\"")), 10);
    // An empty history proves nothing.
    checks(HEADER, 11);
}

#[test]
fn check_accepts_a_torn_tail_and_rejects_other_damage() {
    let good = format!("{HEADER}{WRITE_A}{}", read_at_3000("\"a\""));
    checks(&format!("{good}{TORN}"), 0);
    // A torn return may have been a violation, and so may the records that zeros stand for.
    let call = "{\"invoke\":{\"op\":2,\"client\":1,\"key\":\"x\",\"time_ns\":9000,\"call\":\"read\"}}\n";
    let torn_return = format!("{call}{{\"return\":{{\"op\":2,");
    checks(&format!("{good}{torn_return}"), 11);
    checks(&format!("{good}{TORN}\0\0"), 11);
    checks(&format!("{HEADER}{WRITE_A}{}{torn_return}", read_at_3000("null")), 10);
    // Without the reply to its only read, the history observes nothing.
    checks(&good[..good.len() - 20], 11);
    checks(&good.replacen("\"op\":0", "\"op\"0", 1), 3);
    checks(&good.replacen("{\"invoke\"", "{\"invented\"", 1), 3);
    checks("", 3);
    checks("no history\n", 3);
    let without_call = format!("{HEADER}{{\"return\":{{\"op\":7,\"time_ns\":2000,\"ok\":\"done\"}}}}\n");
    checks(&without_call, 3);
    exits(&["check", "/nowhere/history.jsonl", "--store", "/nowhere"], 3);
}

const EDN: &str = "{:process 0, :type :invoke, :f :write, :value 3}\n\
    {:process 0, :type :ok, :f :write, :value 3}\n{:process 1, :type :invoke, :f :read, :value nil}\n";

#[test]
fn check_reads_the_formats_of_other_tools() {
    checks(&format!("{EDN}{{:process 1, :type :ok, :f :read, :value 3}}\n"), 0);
    checks(&format!("{EDN}{{:process 1, :type :ok, :f :read, :value 4}}\n"), 10);
    checks(&format!("{EDN}{{:process 1, :type :ok, :f :read, :value"), 3);
    checks("[]", 11);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("history");
    fs::write(&file, format!("{EDN}{{:process 1, :type :ok, :f :read, :value 3}}\n")).unwrap();
    exits(&["check", file.to_str().unwrap(), "--format", "maelstrom"], 0);
    exits(&["check", file.to_str().unwrap(), "--format", "elle"], 3);
}

/// A system that never replied has an unknown verdict. One that rejected every request is valid.
#[test]
fn check_is_unknown_without_an_observation() {
    let write = |kind: &str| {
        format!(
            "{{:process 0, :type :invoke, :f :write, :value 3}}\n{{:process 0, :type :{kind}, :f :write, :value 3}}\n"
        )
    };
    checks(&write("ok"), 11);
    checks(&write("fail"), 11);
    checks(&write("info"), 11);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("history.edn");
    fs::write(&file, write("info").replace(":write", ":enqueue")).unwrap();
    exits(&["check", file.to_str().unwrap(), "--model", "queue"], 11);
}

#[test]
fn reports_replace_reports_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("a.edn"), EDN).unwrap();
    exits(&["report", &path("a.edn"), "-o", &path("a.edn")], 2);
    exits(&["report", &path("a.edn"), "-o", &path("a.edn"), "--again"], 2);
    assert_eq!(fs::read_to_string(path("a.edn")).unwrap(), EDN);
    fs::write(path("b.html"), "").unwrap();
    for _ in 0..2 {
        exits(&["report", &path("a.edn"), "-o", &path("b.html")], 0);
        assert!(fs::read_to_string(path("b.html")).unwrap().ends_with("</html>\n"));
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "no partial file remains");
}

/// The history's directory may be full or read-only.
#[test]
fn an_unwritable_report_suggests_another_path() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.edn");
    fs::write(&file, EDN).unwrap();
    let argv = ["ordeal", "report", file.to_str().unwrap(), "-o", "/nowhere/report.html"];
    let Ok(Top { command: HarnessCommand::Report(args) }) = Top::try_parse_from(argv) else {
        panic!("it parses")
    };
    let error = report::execute(&args).expect_err("it cannot be written").error.to_string();
    assert!(error.contains("hint: use -o FILE") && error.contains("writable directory"), "{error}");
}

#[test]
fn convert_writes_whole_files_or_none() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("a.edn"), format!("{EDN}{{:process 1, :type :ok, :f :read, :value 3}}\n")).unwrap();
    for (from, to) in [("a.edn", "b.ohb"), ("b.ohb", "c.jsonl"), ("c.jsonl", "d.edn"), ("d.edn", "e.json")] {
        exits(&["convert", &path(from), &path(to)], 0);
        exits(&["convert", &path(from), &path(to)], 2);
        exits(&["convert", &path(from), &path(to), "--force", "--json"], 0);
        exits(&["check", &path(to)], 0);
    }
    exits(&["convert", &path("a.edn"), &path("f")], 2);
    exits(&["convert", &path("a.edn"), &path("f"), "--to", "etcd"], 2);
    exits(&["convert", &path("a.edn"), &path("f"), "--to", "jepsen-text"], 0);
    exits(&["convert", &path("a.edn"), "/nowhere/f.edn"], 13);
    exits(&["convert", &path("nothing"), &path("g.edn"), "--store", "/nowhere"], 3);
    fs::write(path("damaged.edn"), format!("{EDN}{{")).unwrap();
    exits(&["convert", &path("damaged.edn"), &path("g.edn")], 3);
    let mut names: Vec<_> = fs::read_dir(dir.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    assert_eq!(names, ["a.edn", "b.ohb", "c.jsonl", "d.edn", "damaged.edn", "e.json", "f"]);
}

#[test]
fn convert_preserves_links_and_pipes() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("a.edn"), EDN).unwrap();
    fs::write(path("old.edn"), "").unwrap();
    std::os::unix::fs::symlink("old.edn", path("link.edn")).unwrap();
    exits(&["convert", &path("a.edn"), &path("link.edn"), "--force"], 0);
    assert!(fs::symlink_metadata(path("link.edn")).unwrap().is_symlink());
    assert!(fs::read_to_string(path("old.edn")).unwrap().contains(":write"));

    let pipe = path("pipe.edn");
    nix::unistd::mkfifo(pipe.as_str(), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let reader = std::thread::spawn(move || fs::read_to_string(&pipe).unwrap());
    exits(&["convert", &path("a.edn"), &path("pipe.edn")], 0);
    assert!(reader.join().unwrap().contains(":write"));
    exits(&["convert", &path("a.edn"), dir.path().to_str().unwrap(), "--to", "jepsen"], 13);
    exits(&["convert", &path("a.edn"), "-", "--to", "jepsen", "--json"], 2);
}

/// The reader behaves like `head`.
#[test]
fn a_closed_pipe_is_success() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    // More than fits into a pipe.
    let write = |n: u32, kind: &str| format!("{{:process 0, :type :{kind}, :f :write, :value {n}}}\n");
    let long: String = (0..2_000).map(|n| write(n, "invoke") + &write(n, "ok")).collect();
    fs::write(path("a.edn"), long).unwrap();
    let pipe = path("pipe.edn");
    nix::unistd::mkfifo(pipe.as_str(), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let reader = std::thread::spawn(move || File::open(&pipe).unwrap().read_exact(&mut [0]).unwrap());
    exits(&["convert", &path("a.edn"), &path("pipe.edn")], 0);
    reader.join().unwrap();
}

#[test]
fn the_time_flag_truncates_a_schedule() {
    let dir = tempfile::tempdir().unwrap();
    let schedule = dir.path().join("schedule");
    fs::write(&schedule, "1.0 kill n1 for 5.0\n4.0 kill n2 for 1.0\n").unwrap();
    let faults = |more: &[&str]| {
        let argv = [&["ordeal", "run", "--schedule", schedule.to_str().unwrap()], more].concat();
        let Top { command: HarnessCommand::Run(args) } = Top::try_parse_from(argv).unwrap() else {
            panic!("a run")
        };
        let written = resolved(&args).expect("a schedule").plan().entries;
        Vec::from_iter(written.iter().map(|planned| (planned.at_ms, planned.for_ms)))
    };
    assert_eq!(faults(&["--time", "3s"]), [(1_000, 2_000)]);
    assert_eq!(faults(&[]), [(1_000, 5_000), (4_000, 1_000)]);
}

/// A pipe, for example, could not be read twice.
#[test]
fn a_schedule_must_be_a_regular_file() {
    exits(&["run", "--schedule", "/dev/null", "--dry-run"], 3);
}

#[test]
fn wrong_flags_are_usage_errors() {
    for argv in [
        ["run", "--seed", "soon"],
        ["run", "--time", "30"],
        ["run", "--faults", "fire"],
        ["run", "--net", "ether"],
        ["check", "x", "--fast"],
        ["check", "x", "--format=rot13"],
        ["convert", "x", "--to=jepsen"],
        ["run", "--scenario=all", "--nodes=5"],
    ] {
        let error = Top::try_parse_from([&["ordeal"], &argv[..]].concat()).err().expect("a wrong flag");
        assert_eq!(error.exit_code(), 2, "{argv:?}");
    }
    exits(&["run", "--workload", "stack", "--dry-run"], 2);
    exits(&["run", "--nodes", "0", "--dry-run"], 2);
    exits(&["run", "--nodes", "1", "--faults", "partition", "--dry-run"], 2);
    exits(&["run", "--keys", "1", "--clients", "10", "--dry-run"], 2);
    exits(&["run", "--pcap", "--net", "proxy", "--dry-run"], 2);
    exits(&["run", "--node-bin", "/nowhere/ordeal", "--dry-run"], 13);
    exits(&["run", "--seed", "42", "--dry-run"], 0);
    exits(&["run", "--seed", "42", "--dry-run", "--json"], 0);
    exits(&["run", "--scenario", "figure9", "--dry-run"], 2);
    exits(&["run", "--scenario", "figure8", "--scenario", "all", "--dry-run"], 0);
    exits(&["catalog"], 0);
    exits(&["catalog", "--json"], 0);
}

#[test]
fn every_help_has_two_examples_that_parse() {
    for command in Top::command().get_subcommands() {
        let name = command.get_name();
        let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let examples: Vec<&str> =
            after.lines().map(str::trim).filter(|line| line.starts_with("ordeal ")).collect();
        assert!(examples.len() >= 2, "{name} has {} examples", examples.len());
        for example in examples {
            let parsed = Top::try_parse_from(shlex::split(example).expect("a shell command"));
            assert!(parsed.is_ok(), "`{example}`: {:?}", parsed.err().map(|error| error.to_string()));
        }
    }
}

#[test]
fn requirements_are_validated_before_the_run() {
    let refused = |argv: &[&str], part: &str| {
        let error = match Top::try_parse_from([&["ordeal", "run"], argv].concat()) {
            Err(error) => error.to_string(),
            Ok(Top { command: HarnessCommand::Run(args) }) => {
                let failure = resolved(&args).err().expect("an invalid requirement");
                assert_eq!(failure.cause, Cause::Usage, "{argv:?}");
                failure.error.to_string()
            }
            Ok(_) => panic!("expected the run command"),
        };
        assert!(error.contains(part) && error.contains("hint:"), "{argv:?}: {error}");
    };
    refused(&["--require", "recover>5s"], "`recover>5s` has no limit");
    refused(&["--require", "gap<1s,speed<5s"], "no metric is named `speed`");
    refused(&["--require", "lost<5s"], "`5s` is not a valid limit for lost");
    refused(&["--faults", "kill", "--require", "partition.gap<1s"], "the run has no such fault");
    refused(&["--faults", "none", "--require", "gap<1s"], "the run has no such fault");
    let argv = ["ordeal", "run", "--require", "gap<1s,kill.lost<5%", "--require", "first<2s"];
    let Ok(Top { command: HarnessCommand::Run(args) }) = Top::try_parse_from(argv) else {
        panic!("it parses")
    };
    let spec = resolved(&args).expect("valid requirements");
    let parsed: Vec<String> = spec.checks.require.iter().map(ToString::to_string).collect();
    assert_eq!(parsed, ["gap<1s", "kill.lost<5%", "first<2s"]);
}

/// A node that leaves and rejoins would become a member of every group.
#[test]
fn membership_faults_need_every_node_in_every_group() {
    let config = |replicas: &str, faults: &str| {
        let argv =
            ["ordeal", "run", "--strategy=uniform", "--groups=2", "--replicas", replicas, "--faults", faults];
        let Ok(Top { command: HarnessCommand::Run(args) }) = Top::try_parse_from(argv) else {
            panic!("it parses")
        };
        resolved(&args).map(|spec| spec.plan().count(FaultKind::Members))
    };
    assert_eq!(config("3", "all").expect("the others are left"), 0);
    assert!(config("5", "all").expect("each node is in both groups") > 0);
    let error = config("3", "members").expect_err("it is refused").error.to_string();
    assert!(error.contains("each group has nodes of its own\nhint: leave --replicas out"), "{error}");
}

fn resolved(args: &run::RunArgs) -> Result<ordeal_run::spec::TestSpec, Failure> {
    run::resolve(args.request.0.load(super::DEFAULT_RUNS.into())?)
}

fn plan() -> Plan {
    let Ok(Top { command: HarnessCommand::Run(args) }) =
        Top::try_parse_from(["ordeal", "run", "--seed", "42", "--strategy", "uniform"])
    else {
        panic!("the default run parses")
    };
    resolved(&args).expect("valid defaults").plan()
}

/// Creates the files that a killed harness leaves behind.
fn interrupted(store: &Path, history: &str) -> RunDir {
    let when = jiff::civil::date(2026, 11, 22).at(7, 0, 12, 0);
    let run = RunsDir::prepare(store).unwrap().create_run(when, 42).unwrap();
    run.write_plan(&plan()).unwrap();
    EventLog::create(&run.events()).unwrap();
    fs::write(run.history(), history).unwrap();
    run
}

#[test]
fn a_killed_run_can_be_listed_shown_checked_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    exits(&["list", "--store", store], 0);
    exits(&["show", "--store", store], 3);
    let torn = format!("{HEADER}{WRITE_A}{}{TORN}", read_at_3000("\"a\""));
    let run = interrupted(dir.path(), &torn);
    for argv in [
        ["list", "--json"],
        ["show", "--json"],
        ["show", "latest"],
        ["check", "latest"],
        ["report", "latest"],
    ] {
        exits(&[&argv[..], &["--store", store]].concat(), 0);
    }
    let html = fs::read_to_string(run.report()).unwrap();
    assert!(html.contains("exited before the final check"), "{html}");
    assert!(!run.path().join("verdict.json").exists(), "a report must not store a verdict");
    // Killed before anything was recorded.
    fs::remove_file(run.history()).unwrap();
    fs::remove_file(run.events()).unwrap();
    exits(&["show", "--store", store], 0);
    exits(&["check", "latest", "--store", store], 3);
}

/// This matches `ordeal check`. The lack of replies is the finding unless another cause explains it.
#[test]
fn a_run_without_a_known_outcome_is_unknown() {
    let dir = tempfile::tempdir().unwrap();
    let (write, _) = WRITE_A.split_once('\n').unwrap();
    let run = interrupted(dir.path(), &format!("{HEADER}{write}\n"));
    let result = conclude(&run, RunFacts::default(), &Budget::default(), &|_| {}).unwrap().result;
    let summary = &result.summary;
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotJudged, 11), "{summary:#?}");
    assert_eq!(summary.sentence, "No operation has a known outcome.");
}

/// Diverged replicas and two leaders do not show in the history, but must survive a second check.
#[test]
fn an_unsafe_run_stays_unsafe_when_checked_again() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    let run = interrupted(dir.path(), &format!("{HEADER}{WRITE_A}{}", read_at_3000("\"a\"")));
    let problems = vec![Problem::of(Cause::NotLinearizable, "n1 and n2 both lead g1 in term 7")];
    let facts = RunFacts { problems, ..RunFacts::default() };
    let result = conclude(&run, facts, &Budget::default(), &|_| {}).unwrap().result;
    let summary = &result.summary;
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Unsafe, 10), "{summary:#?}");
    assert!(summary.warnings.iter().any(|line| line.starts_with("kill: none of ")), "{:?}", summary.warnings);
    run.write_result(&result).unwrap();
    exits(&["check", "latest", "--store", store], 10);
    exits(&["check", "latest", "latest", "--store", store, "--json"], 10);
    exits(&["check", "latest", "--key", "k", "--store", store], 0);
}

/// The anomaly in the history is the headline, and the violated invariant is listed separately.
#[test]
fn two_violations_are_each_reported_once() {
    let dir = tempfile::tempdir().unwrap();
    let run = interrupted(dir.path(), &format!("{HEADER}{WRITE_A}{}", read_at_3000("null")));
    let problems = vec![Problem::of(Cause::NotLinearizable, "n1 and n2 both lead g1 in term 7")];
    let facts = RunFacts { problems, ..RunFacts::default() };
    let result = conclude(&run, facts, &Budget::default(), &|_| {}).unwrap().result;
    let summary = &result.summary;
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotLinearizable, 10), "{summary:#?}");
    let text = ordeal_report::text::result(&result);
    for what in ["Stale read", "both lead"] {
        assert_eq!(text.matches(what).count(), 1, "{text}");
    }
}

/// A replay with a different result counts only if it had the same faults.
#[test]
fn a_replay_that_missed_faults_is_inconclusive() {
    let dir = tempfile::tempdir().unwrap();
    let run = interrupted(dir.path(), &format!("{HEADER}{WRITE_A}{}", read_at_3000("null")));
    let failed = conclude(&run, RunFacts::default(), &Budget::default(), &|_| {}).unwrap().result;
    run.write_result(&failed).unwrap();
    run.write_schedule(&Schedule { options: Options::of(&plan().settings), entries: plan().entries }, "")
        .unwrap();
    let original = Replay::of(&run).unwrap();
    let mut other = RunResult::load(Summary { exit: 0, findings: vec![], ..failed.summary.clone() });
    other.problems.clear();
    other.summary.checks.clear();
    assert_eq!(original.sought.assess(&other), ReplayOutcome::Passed);
    other.summary.faults[0].missed = 1;
    assert_eq!(original.sought.assess(&other), ReplayOutcome::Inconclusive(Gap::Faults));
    let mut again = failed;
    again.summary.faults[0].missed = 1;
    assert_eq!(original.sought.assess(&again), ReplayOutcome::Recurred);

    // An anomaly without a name is the same whichever operation is blamed, but is none that has a name.
    let unnamed = Sought {
        kind: Some("violation".to_owned()),
        ..Sought::of_group(10, "violation: no order explains take of #")
    };
    assert!(matches!(unnamed.assess(&again), ReplayOutcome::OtherFailure { .. }));
    again.diagnosis.as_mut().unwrap().kinds = vec!["violation".to_owned()];
    assert_eq!(unnamed.assess(&again), ReplayOutcome::Recurred);

    // A crash is the same only by its signature, and shows that another failure is gone only if it left out no check.
    let crash = |text: &str| Problem::new(ProblemKind::Crash, text);
    let mut crashed = RunResult { problems: vec![crash("the log is torn")], ..other };
    crashed.summary.exit = Cause::Cluster.code();
    let assess =
        |text, replay: &RunResult| Sought::of_group(12, &crash(text).signature).assess(replay).has_recurred();
    assert_eq!([assess("the log is torn", &crashed), assess("no lock", &crashed)], [Some(true), Some(false)]);
    crashed.problems.push(Problem::new(ProblemKind::SetUp, "a fault failed"));
    assert_eq!([assess("the log is torn", &crashed), assess("no lock", &crashed)], [Some(true), None]);
}

#[test]
fn the_uniform_strategy_has_the_documented_defaults() {
    let plan = plan();
    assert_eq!((plan.settings.nodes, plan.settings.clients, plan.settings.time_ms), (5, 10, 30_000));
    // A test cannot enter namespaces or re-execute itself as the binary does, so packet and clock faults may
    // be unavailable here.
    let capabilities = ordeal_run::capabilities(5, 1, ordeal_lab::NetChoice::Auto);
    let is_available =
        |kind: &FaultKind| !kind.is_of_groups() && capabilities.obstacle(*kind, true).is_none();
    let single_group_kinds = FaultKind::families().filter(is_available);
    assert!(plan.settings.faults.iter().copied().eq(single_group_kinds) && plan.entries.len() >= 25);
}
