//! Runs in which something befalls the harness itself: the user interrupts it, or its disk is full. What was found by then is told.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_harness::byhand::{self, ClusterArgs};
use ordeal_harness::latch::Latch;
use ordeal_harness::plan::{FaultKind, WorkloadKind};
use ordeal_harness::run::interrupt::Interrupt;
use ordeal_harness::store::{Event, EventLog, RunDir, Store, Summary, Word, read_events};

use super::run_toy::Fault;
use super::{act, act_in, check_stored, order, play};

/// Words behind `ordeal cluster`.
#[derive(Parser)]
struct ByHand {
    #[command(flatten)]
    args: ClusterArgs,
}

/// Does this in the background as soon as such an event stands in the newest run.
fn once(
    store: &Path,
    is_there: impl Fn(&Event) -> bool + Send + 'static,
    then: impl FnOnce(&RunDir) + Send + 'static,
) {
    let store = Store::at(store);
    std::thread::spawn(move || {
        loop {
            let run = store.find("latest").ok();
            if let Some(run) = run.filter(|run| run.read_events().unwrap_or_default().iter().any(&is_there)) {
                return then(&run);
            }
            Latch::new().wait(Duration::from_millis(20));
        }
    });
}

fn interrupt() {
    kill(Pid::this(), Signal::SIGINT).expect("a process may signal itself");
}

/// A run that would take long, and a Ctrl-C as soon as a fault is in force.
fn interrupted_with(fault: Fault) -> Summary {
    let dir = tempfile::tempdir().unwrap();
    let mut order = order(dir.path(), WorkloadKind::Register);
    order.settings.time_ms = 60_000;
    once(dir.path(), |event| matches!(event, Event::FaultBegan { .. }), |_| interrupt());
    let summary = play(&order, fault);
    check_stored(&order, &summary);
    summary
}

pub fn interrupted() {
    let summary = interrupted_with(Fault::None);
    assert_eq!((summary.verdict, summary.exit), (Word::Valid, 130), "{summary:#?}");
    assert!(summary.clients_ms < 30_000 && summary.recovery_ms.is_some(), "{summary:#?}");
    assert!(summary.faults.iter().all(|count| count.verified == count.undone), "{:?}", summary.faults);
}

/// n2 panics when it is asked to end: nobody has asked for that.
pub fn crash_after_interruption() {
    let summary = interrupted_with(Fault::CrashesAtTheEnd);
    assert_eq!(summary.exit, 12, "{summary:#?}");
    assert!(
        summary.findings[0].what.contains("n2 exited unexpectedly: exit code 101"),
        "{:?}",
        summary.findings
    );
    assert!(summary.findings.iter().any(|finding| finding.code == 130), "{:?}", summary.findings);
}

/// As `systemctl stop` does it: all processes are told to end.
pub fn interrupted_with_its_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let mut order = order(dir.path(), WorkloadKind::Register);
    order.settings.time_ms = 60_000;
    order.settings.faults = vec![FaultKind::Partition];
    once(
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
    let summary = play(&order, Fault::None);
    assert_eq!((summary.verdict, summary.exit), (Word::Valid, 130), "{summary:#?}");
    assert!(summary.findings.iter().all(|finding| finding.code != 12), "{:?}", summary.findings);
}

/// The directory of a cluster by hand is removed, and then it is to end.
pub fn cluster_without_its_directory() {
    let top = tempfile::tempdir().unwrap();
    let (dir, node) = (top.path().join("cluster"), top.path().join("node"));
    // Its arguments are: node start --id n1 --cluster ID --listen ADDRESS …
    std::fs::write(&node, "#!/bin/sh\necho ready $4 $8\nexec sleep 600\n").unwrap();
    std::fs::set_permissions(&node, PermissionsExt::from_mode(0o755)).unwrap();
    let ask = |words: &[&str]| {
        let dir = ["--dir", dir.to_str().expect("a path of ours")];
        byhand::run(ByHand::try_parse_from([&["cluster"], words, &dir].concat()).expect("good flags").args)
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // It answers when it listens to signals, too.
            while ask(&["status"]).is_err() {
                Latch::new().wait(Duration::from_millis(20));
            }
            std::fs::remove_dir_all(&dir).unwrap();
            interrupt();
        });
        let node = node.to_str().expect("a path of ours");
        assert_eq!(ask(&["up", "--net", "proxy", "--node-bin", node]).unwrap(), 0);
    });
}

pub fn scenario_crash_after_interruption() {
    let stop = Arc::new(Latch::new());
    Interrupt::watch(Arc::clone(&stop)).expect("signals can be watched");
    interrupt();
    assert!(stop.wait(Duration::from_secs(10)), "it is heard");
    let summary = act("basic-agree", Fault::CrashesAtTheEnd);
    assert_eq!(summary.exit, 12, "{summary:#?}");
}

/// From now on no file gets longer than this.
fn limit_files(bytes: u64) {
    // By default the signal that goes with it ends a process.
    signal_hook::flag::register(Signal::SIGXFSZ as i32, Arc::default()).expect("it can be caught");
    setrlimit(Resource::RLIMIT_FSIZE, bytes, RLIM_INFINITY).expect("a limit can be lowered");
}

/// Where there is room again after an event that did not fit, the events are as if it had never been.
pub fn event_that_does_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("events.jsonl");
    let log = EventLog::create(&path).unwrap();
    let phase = |name: &str| log.write(&Event::Phase { at_ns: 1, phase: name.to_owned() });
    phase("start").unwrap();
    limit_files(std::fs::metadata(&path).unwrap().len() + 5);
    phase("clients").expect_err("there is no room");
    limit_files(RLIM_INFINITY);
    phase("heal").unwrap();
    assert_eq!(read_events(&path).unwrap().len(), 2);
}

/// No file gets longer than some hundred operations take.
fn with_a_full_disk(fault: Fault) -> Summary {
    let dir = tempfile::tempdir().unwrap();
    let mut order = order(dir.path(), WorkloadKind::Register);
    order.settings.faults = vec![];
    order.settings.time_ms = 20_000;
    limit_files(100_000);
    let summary = play(&order, fault);
    let what = "cannot record the history: File too large";
    let told = summary.findings.iter().filter(|finding| finding.code == 13 && finding.what.contains(what));
    assert_eq!(told.count(), 1, "{:?}", summary.findings);
    assert!(summary.operations.completed > 100 && summary.clients_ms < 15_000, "{summary:#?}");
    summary
}

pub fn recording_breaks_off() {
    let summary = with_a_full_disk(Fault::None);
    assert_eq!((summary.verdict, summary.exit), (Word::NotJudged, 13), "{summary:#?}");
}

pub fn violation_before_recording_breaks_off() {
    let summary = with_a_full_disk(Fault::StaleReads);
    assert_eq!((summary.verdict, summary.exit), (Word::NotLinearizable, 10), "{summary:#?}");
}

/// There is no room for anything any more as soon as clients are at work.
fn fill_disk_soon(store: &Path) {
    let is_there = |event: &Event| matches!(event, Event::Phase { phase, .. } if phase == "clients");
    once(store, is_there, |_| limit_files(1));
}

/// n2 panics when it is asked to end, and neither that nor anything before it can be written down.
pub fn crash_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut order = order(dir.path(), WorkloadKind::Register);
    order.settings.faults = vec![];
    order.settings.time_ms = 20_000;
    fill_disk_soon(dir.path());
    tells_both(&play(&order, Fault::CrashesAtTheEnd));
}

pub fn scenario_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    fill_disk_soon(dir.path());
    tells_both(&act_in(dir.path(), "lock-one-client", Fault::CrashesAtTheEnd));
}

fn tells_both(summary: &Summary) {
    assert_eq!(summary.exit, 12, "{summary:#?}");
    assert!(
        summary.findings[0].what.contains("n2 exited unexpectedly: exit code 101"),
        "{:?}",
        summary.findings
    );
    assert!(summary.findings.iter().any(|finding| finding.code == 13), "{:?}", summary.findings);
}
