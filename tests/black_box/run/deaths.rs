//! A death is judged by its cause: that of a node at its stop or after a fault, of a worker, and of a thread.

use serde_json::Value;
use test_support::{Need, require};

use super::checks::{RUN, checks_with, system, with_code};

fn signature(summary: &Value) -> &str {
    summary["problems"][0]["signature"].as_str().unwrap_or_else(|| panic!("{summary:#}"))
}

#[test]
fn a_panic_at_a_stop_is_a_crash_unless_it_is_accepted() {
    let handler = |text: &str| {
        format!(
            "import signal\nsignal.signal(signal.SIGTERM, lambda *_: print('{text}', flush=True) or os._exit(2))"
        )
    };
    let panic = handler("panic: close of closed channel");
    let accepted = "accepted_crashes = ['closed channel']";
    for (keys, code, exit, text) in [
        ("", &panic, 12, "closed channel"),
        ("", &handler("shutting down"), 0, "watched from start to stop\""),
        (accepted, &panic, 0, "excused: 2 exits of n1"),
        (accepted, &handler("panic: nil map"), 12, "nil map"),
    ] {
        let Some(example) = system(keys, "stop n1 for 0.1") else { return };
        with_code(&example, code);
        let summary = example.json(RUN, exit);
        assert!(summary["checks"].to_string().contains(text), "{summary:#}");
    }
}

#[test]
fn the_summary_lists_the_exits_that_it_has_excused() {
    let Some(example) = system("accepted_crashes = ['closed channel']", "stop n1 for 0.1") else { return };
    let handler = "lambda *_: print('panic: close of closed channel', flush=True) or os._exit(2)";
    with_code(&example, &format!("import signal\nsignal.signal(signal.SIGTERM, {handler})"));
    let text = example.run(RUN).exits(0).stdout;
    assert!(text.contains("  excused      1 exit of n1 (exit code 2, accepted)"), "{text}");
}

#[test]
fn a_fault_that_a_node_has_outlived_excuses_only_an_exit_that_names_its_error() {
    // The server aborts at its tenth write after the limit has been lifted.
    let code = |text: &str| {
        format!(
            r#"import resource
def watch():
    usual = resource.getrlimit(resource.RLIMIT_NOFILE)
    for is_usual in (True, False):
        while (resource.getrlimit(resource.RLIMIT_NOFILE) == usual) == is_usual:
            time.sleep(0.01)
    size = lambda: len(open(journal).readlines())
    before = size()
    while size() < before + 10:
        time.sleep(0.01)
    print("{text}", flush=True)
    os.abort()
threading.Thread(target=watch, daemon=True).start()"#
        )
    };
    for (text, exit, evidence) in
        [("Assertion failed", 12, "Assertion failed"), ("Too many open files", 0, "excused: 1 exit of n1")]
    {
        let Some(example) = system("", "limit n1 files=50 for 1") else { return };
        with_code(&example, &code(text));
        let summary = example.json("run --system system.toml --schedule faults --until ops=300", exit);
        assert!(summary["checks"].to_string().contains(evidence), "{summary:#}");
        assert_eq!(summary["coverage"]["excused_exits"].is_array(), exit == 0, "{summary:#}");
    }
}

#[test]
fn a_worker_that_dies_of_a_fatal_signal_fails_the_run_although_its_master_is_silent() {
    let has_exit_status = "sh -c 'printf \"6.15\\n%s\\n\" \"$(uname -r)\" | sort -VC'";
    if !require(&[Need::Command(has_exit_status)]) {
        return;
    }
    // The first worker ends once the harness holds a descriptor of it.
    let master = |signal: &str| {
        format!(
            r#"import glob
def is_watched(pid):
    for path in glob.glob("/proc/[0-9]*/fdinfo/*"):
        try:
            if f"\nPid:\t{{pid}}\n" in open(path).read():
                return True
        except OSError:
            pass
if not (worker := os.fork()):
    time.sleep(600)
while not is_watched(worker):
    time.sleep(0.05)
os.kill(worker, {signal})
os.waitpid(worker, 0)"#
        )
    };
    for (keys, signal, exit) in [("", "11", 12), ("", "15", 0), ("accepted_signals = ['SIGSEGV']", "11", 0)] {
        let Some(example) = system(keys, "pause n1 for 0.1") else { return };
        with_code(&example, &master(signal));
        let summary = example.json(RUN, exit);
        assert_eq!(summary["problems"].to_string().contains("died of SIGSEGV"), exit == 12, "{summary:#}");
    }
}

#[test]
fn a_thread_that_dies_is_a_crash_unless_it_is_accepted() {
    let code = "thread = threading.Thread(target=lambda: {}['manifest'], name='compaction')\nthread.start()\nthread.join()";
    let Some(example) = system("", "pause n1 for 0.1") else { return };
    with_code(&example, code);
    let summary = example.json(RUN, 12);
    assert_eq!(checks_with(&summary, "failed"), ["crashes"]);
    assert!(signature(&summary).starts_with("cluster failure: a thread died: KeyError"), "{summary:#}");

    example.edit("system.toml", "fails_over", "accepted_crashes = ['manifest']\nfails_over");
    assert_eq!(example.json(RUN, 0)["warning_details"][0]["kind"], "dead-thread");
}
