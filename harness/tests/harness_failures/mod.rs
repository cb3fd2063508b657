//! Runs in which the harness itself is interrupted or its disk fills up. Findings up to that point must be
//! reported.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_base::latch::Latch;
use ordeal_output::interrupt::Interrupt;
use ordeal_plan::{FaultKind, WorkloadName};
use ordeal_results::artifacts::{Event, EventLog, RunDir, RunVerdict, RunsDir, Summary, read_events};

use super::fake_store::Bug;
use super::{check_stored, config, run_fake, run_scenario, run_scenario_in};

/// Calls `then` from a background thread once the latest run has logged a matching event.
fn on_event(
    store: &Path,
    matches: impl Fn(&Event) -> bool + Send + 'static,
    then: impl FnOnce(&RunDir) + Send + 'static,
) {
    let store = RunsDir::at(store);
    std::thread::spawn(move || {
        loop {
            let run = store.find("latest").ok();
            if let Some(run) = run.filter(|run| run.read_events().unwrap_or_default().iter().any(&matches)) {
                return then(&run);
            }
            Latch::new().wait(Duration::from_millis(20));
        }
    });
}

fn interrupt() {
    kill(Pid::this(), Signal::SIGINT).expect("a process may signal itself");
}

/// Starts a long run and sends SIGINT as soon as a fault is active.
fn interrupted_with(bug: Bug) -> Summary {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::REGISTER);
    config.settings.time_ms = 60_000;
    on_event(dir.path(), |event| matches!(event, Event::FaultBegan { .. }), |_| interrupt());
    let summary = run_fake(&config, bug);
    check_stored(&config, &summary);
    summary
}

pub fn interrupted() {
    let summary = interrupted_with(Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 130), "{summary:#?}");
    assert!(summary.clients_ms < 30_000 && summary.recovery_ms.is_some(), "{summary:#?}");
    assert!(summary.faults.iter().all(|count| count.verified == count.undone), "{:?}", summary.faults);
}

/// n2 panics on SIGTERM, which is a crash even after an interruption.
pub fn crash_after_interruption() {
    let summary = interrupted_with(Bug::CrashesAtTheEnd);
    assert_eq!(summary.exit, 12, "{summary:#?}");
    assert!(
        summary.findings[0].what.contains("n2 exited unexpectedly: exit code 101"),
        "{:?}",
        summary.findings
    );
    assert!(summary.findings.iter().any(|finding| finding.code == 130), "{:?}", summary.findings);
}

/// Signals every process, as `systemctl stop` does.
pub fn interrupted_with_its_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::REGISTER);
    config.settings.time_ms = 60_000;
    config.settings.faults = vec![FaultKind::Partition];
    on_event(
        dir.path(),
        |event| matches!(event, Event::FaultBegan { .. }),
        |run| {
            interrupt();
            for node in ["n1", "n2", "n3"] {
                let log = std::fs::read_to_string(run.nodes().join(node).join("log")).expect("a log");
                let pid =
                    log.lines().find_map(|line| line.split_once(" starts as pid ")?.1.split(' ').next());
                let pid = pid.expect("its pid").parse().expect("a number");
                kill(Pid::from_raw(pid), Signal::SIGTERM).expect("it runs");
            }
        },
    );
    let summary = run_fake(&config, Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::Valid, 130), "{summary:#?}");
    assert!(summary.findings.iter().all(|finding| finding.code != 12), "{:?}", summary.findings);
}

/// A local cluster shuts down even if its directory has been removed.
pub fn cluster_without_its_directory() {
    let top = tempfile::tempdir().unwrap();
    let (dir, node) = (top.path().join("cluster"), top.path().join("node"));
    // Its arguments are: node start --id n1 --cluster ID --listen ADDRESS …
    std::fs::write(&node, "#!/bin/sh\necho ready $4 $8\nexec sleep 600\n").unwrap();
    std::fs::set_permissions(&node, PermissionsExt::from_mode(0o755)).unwrap();
    let cluster = |args: &[&str]| {
        let dir = ["--dir", dir.to_str().expect("a UTF-8 path")];
        crate::runner::execute(&[&["ordeal", "cluster"], args, &dir].concat())
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Once the cluster answers, its signal handlers are installed.
            while cluster(&["status"]) != ExitCode::SUCCESS {
                Latch::new().wait(Duration::from_millis(20));
            }
            // It answers while it still writes the files of its start, whose end `env` waits for.
            let started = cluster(&["env"]);
            std::fs::remove_dir_all(&dir).unwrap();
            interrupt();
            assert_eq!(started, ExitCode::SUCCESS);
        });
        let node = node.to_str().expect("a UTF-8 path");
        assert_eq!(cluster(&["up", "--net", "proxy", "--node-bin", node]), ExitCode::SUCCESS);
    });
}

pub fn scenario_crash_after_interruption() {
    let stop = Arc::new(Latch::new());
    Interrupt::watch(Arc::clone(&stop)).expect("signals can be watched");
    interrupt();
    assert!(stop.wait(Duration::from_secs(10)), "the signal is received");
    let summary = run_scenario("basic-agree", Bug::CrashesAtTheEnd);
    assert_eq!(summary.exit, 12, "{summary:#?}");
}

/// Limits the size of the files that this process writes.
fn limit_files(bytes: u64) {
    // By default, SIGXFSZ kills the process.
    signal_hook::flag::register(Signal::SIGXFSZ as i32, Arc::default()).expect("it can be caught");
    setrlimit(Resource::RLIMIT_FSIZE, bytes, RLIM_INFINITY).expect("a limit can be lowered");
}

/// An event that does not fit leaves no partial line, so later events can be read.
pub fn event_that_does_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("events.jsonl");
    let log = EventLog::create(&path).unwrap();
    let phase = |name: &str| log.write(&Event::Phase { at_ns: 1, phase: name.to_owned() });
    phase("start").unwrap();
    limit_files(std::fs::metadata(&path).unwrap().len() + 5);
    phase("clients").expect_err("the event does not fit");
    limit_files(RLIM_INFINITY);
    phase("heal").unwrap();
    assert_eq!(read_events(&path).unwrap().len(), 2);
}

/// Runs with a file size limit that holds a few hundred operations.
fn with_a_full_disk(bug: Bug) -> Summary {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::REGISTER);
    config.settings.faults = vec![];
    config.settings.time_ms = 20_000;
    limit_files(100_000);
    let summary = run_fake(&config, bug);
    let what = "cannot record the history: File too large";
    let reported =
        summary.findings.iter().filter(|finding| finding.code == 13 && finding.what.contains(what));
    assert_eq!(reported.count(), 1, "{:?}", summary.findings);
    assert!(summary.operations.completed > 100 && summary.clients_ms < 15_000, "{summary:#?}");
    summary
}

pub fn truncated_history() {
    let summary = with_a_full_disk(Bug::None);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotJudged, 13), "{summary:#?}");
}

pub fn violation_before_truncation() {
    let summary = with_a_full_disk(Bug::StaleReads);
    assert_eq!((summary.verdict, summary.exit), (RunVerdict::NotLinearizable, 10), "{summary:#?}");
}

/// Makes every write fail once the clients have started.
fn fill_disk_early(store: &Path) {
    let matches = |event: &Event| matches!(event, Event::Phase { phase, .. } if phase == "clients");
    on_event(store, matches, |_| limit_files(1));
}

/// n2 panics on SIGTERM while the harness cannot write to disk.
pub fn crash_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), WorkloadName::REGISTER);
    config.settings.faults = vec![];
    config.settings.time_ms = 20_000;
    fill_disk_early(dir.path());
    assert_crash_and_disk_error(&run_fake(&config, Bug::CrashesAtTheEnd));
}

pub fn scenario_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    fill_disk_early(dir.path());
    assert_crash_and_disk_error(&run_scenario_in(dir.path(), "lock-one-client", Bug::CrashesAtTheEnd));
}

fn assert_crash_and_disk_error(summary: &Summary) {
    assert_eq!(summary.exit, 12, "{summary:#?}");
    assert!(
        summary.findings[0].what.contains("n2 exited unexpectedly: exit code 101"),
        "{:?}",
        summary.findings
    );
    assert!(summary.findings.iter().any(|finding| finding.code == 13), "{:?}", summary.findings);
}
