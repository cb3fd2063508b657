//! `ordeal crash-test` on real servers: durable ones pass, and ones that do not sync fail.

use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::support::example::Example;
use crate::{ChildGuard, ORDEAL, execute, processes_of, wait_until};

const SQLITE: &str = "python3 -c 'import sqlite3'";
/// The timeout matters only to a server that never recovers, so a busy machine cannot fail a test.
const SMALL: &str = "crash-test --seed 1 --operations 200 --recovery-timeout 2m";

/// Returns a directory with the SQLite example, unless the machine cannot run a crash test or fails `probe`.
fn example_if(probe: &str) -> Option<Example> {
    let example = Example::with_simulated_disk(probe)?;
    for file in ["system.toml", "sqlite_server.py"] {
        example.copy_example("sqlite", file);
    }
    Some(example)
}

#[track_caller]
fn assert_passes(example: &Example, flags: &str, states: u64) {
    let result = example.json(format!("{SMALL} --states {states} {flags}").trim_end(), 0);
    assert_eq!((&result["verdict"], &result["states"]["tried"]), (&"valid".into(), &states.into()));
    assert!(result["states"]["with_writes"].as_u64() > Some(0), "{result}");
    assert_eq!(result["weak"][0]["kind"], "untried-classes", "{result}");
    assert_eq!(processes_of(example.root()), []);
}

/// Returns the finding of a test that must fail at its first state.
#[track_caller]
fn first_finding(example: &Example, flags: &str, code: i32) -> Value {
    example.json(&format!("{SMALL} --states 1 {flags}"), code)["findings"][0].take()
}

#[test]
fn sqlite_with_full_syncs_passes() {
    let Some(example) = example_if(SQLITE) else { return };
    assert_passes(&example, "--system .", 12);
}

#[test]
fn the_built_in_store_passes() {
    let Some(example) = example_if("true") else { return };
    assert_passes(&example, "", 12);
}

#[test]
fn sqlite_without_syncs_fails_and_its_image_fails_again() {
    let Some(example) = example_if(SQLITE) else { return };
    let finding = first_finding(&example, "--system . --set synchronous=OFF", 10);
    assert_eq!((&finding["needs"], &finding["minimized"]), (&"ext4".into(), &true.into()), "{finding}");
    let image = "ordeal-runs/crash-tests/latest/failure-1";
    assert!(example.read(&format!("{image}/calls.txt")).contains("write data.db-wal"));
    let rechecked = example.json(&format!("crash-test --recheck {image}"), 10);
    assert_eq!(rechecked["findings"][0]["kind"], finding["kind"]);
}

#[test]
fn fail_fast_ends_at_the_first_finding() {
    let Some(example) = example_if(SQLITE) else { return };
    let flags = "--states 100 --fail-fast --skip-first-start --system . --set synchronous=OFF";
    let result = example.json(&format!("{SMALL} {flags}"), 10);
    assert_eq!(
        (&result["states"]["failed"], &result["weak"]),
        (&1.into(), &serde_json::json!([])),
        "{result}"
    );
}

#[test]
fn redis_without_syncs_fails() {
    let Some(example) = example_if("redis-server --version") else { return };
    // The admin actions sync the log at times of their own, so any one state may have nothing to lose.
    let flags = "--states 12 --system redis --set appendfsync=no --set rewrite_bytes=99999999";
    let result = example.json(&format!("{SMALL} {flags}"), 10);
    assert_eq!(result["findings"][0]["needs"], "ext4", "{result}");
}

/// Serializability alone would allow the final reads to come first.
#[test]
fn lost_transactions_fail_under_any_isolation_level() {
    let Some(example) = example_if(SQLITE) else { return };
    let flags = "--system . --set synchronous=OFF --workload list-append --consistency-models serializable";
    assert_eq!(first_finding(&example, flags, 10)["kind"], "lost write");
}

/// The server drops its first writes, but only in the recordings that follow the one without a fault.
#[test]
#[ignore = "long"]
fn a_violation_from_before_a_failed_call_is_not_blamed_on_it() {
    for (fault, mark) in [("write-error", " fails"), ("sync-error", " fails"), ("full", "the disk is full")] {
        let Some(example) = example_if(SQLITE) else { return };
        let drop_writes = "def main() -> None:\n    import itertools, os\n    \
            marker, write, count = '../ran', Store.write, itertools.count()\n    \
            if os.path.exists(marker) and not os.listdir():\n        \
            Store.write = lambda *args: next(count) < 40 or write(*args)\n    \
            open(marker, 'w').close()\n";
        example.edit("sqlite_server.py", "def main() -> None:\n", drop_writes);
        let finding = first_finding(&example, &format!("--system . --skip-first-start --faults {fault}"), 10);
        assert_eq!(finding["needs"], "no-crash", "{finding}");
        let image = "ordeal-runs/crash-tests/latest/failure-1";
        let calls = example.read(&format!("{image}/calls.txt"));
        let failed = calls.lines().find(|line| line.contains(mark));
        assert!(failed.is_some_and(|line| line.contains(" before: ")), "{calls}");
        example.json(&format!("crash-test --recheck {image}"), 10);
    }
}

/// The server writes all its values again when it has logged ten more, and at its end.
#[test]
#[ignore = "long"]
fn an_ignored_write_error_shows_although_a_checkpoint_repairs_it() {
    const SERVER: &str = r#"
import json, os, sys, ordeal
class Store(ordeal.Store):
    def __init__(self):
        self.fd, self.count = os.open('log', os.O_RDWR | os.O_CREAT | os.O_APPEND), 0
        self.values = dict(map(json.loads, open('log')))
    def read(self, key):
        return self.values.get(key)
    def write(self, key, value):
        self.count += 1
        if self.count % 10 == 0:
            self.close()
        try:
            os.write(self.fd, (json.dumps([key, value]) + '\n').encode())
        except OSError:
            ON_ERROR
        self.values[key] = value
    def close(self):
        with open('new', 'w') as file:
            file.writelines(json.dumps(item) + '\n' for item in self.values.items())
        os.rename('new', 'log')
        self.fd = os.open('log', os.O_WRONLY | os.O_APPEND)
ordeal.serve_store(Store, sys.argv[1], int(sys.argv[2]))
"#;
    for (on_error, code) in [("pass", 10), ("raise", 0)] {
        let Some(example) = example_if(SQLITE) else { return };
        example.write("sqlite_server.py", &SERVER.replace("ON_ERROR", on_error));
        let flags = "--system . --workload append --clients 1 --faults write-error --states 25";
        example.json(&format!("{SMALL} {flags}"), code);
    }
}

#[test]
fn a_server_that_does_not_restart_fails_with_its_escaped_output() {
    let Some(example) = example_if(SQLITE) else { return };
    let refusal =
        "def main() -> None:\n    import os\n    if os.listdir():\n        sys.exit('\\x1b[2Jno repair')\n";
    example.edit("sqlite_server.py", "def main() -> None:\n", refusal);
    let stdout = example.run(&format!("{SMALL} --states 1 --system .")).exits(12).stdout;
    assert!(stdout.contains("no repair") && !stdout.contains('\x1b'), "{stdout}");
    let result = crate::json(&example.read("ordeal-runs/crash-tests/latest/result.json"));
    assert_eq!(result["findings"][0]["needs"], "kill", "{result}");
}

#[test]
#[ignore = "long"]
fn a_crash_of_the_first_start_is_marked_and_can_be_skipped() {
    let Some(example) = example_if(SQLITE) else { return };
    let refusal = "def main() -> None:\n    import os\n    if os.path.exists('data.db') and not os.path.getsize('data.db'):\n        sys.exit('empty file')\n";
    example.edit("sqlite_server.py", "def main() -> None:\n", refusal);
    let result = example.json(&format!("{SMALL} --states 200 --fail-fast --system ."), 12);
    assert_eq!(result["findings"][0]["acknowledged_writes"], 0, "{result}");
    let states = result["states"]["tried"].as_u64().expect("a count");
    example.json(&format!("{SMALL} --states {states} --skip-first-start --system ."), 0);
}

#[test]
fn a_kill_of_a_server_that_writes_to_a_mapping_loses_nothing() {
    let Some(example) = example_if("true") else { return };
    // Some states never recover. The timeout matters only to those.
    let flags = "--seed 1 --operations 200 --states 4 --recovery-timeout 2s --node-arg --sync=never";
    let result = example.json(&format!("crash-test {flags}"), 10);
    let findings = result["findings"].as_array().expect("findings");
    assert!(findings.iter().all(|it| it["needs"] != "kill" || it["kind"] == "no recovery"), "{result}");
}

#[test]
fn a_socket_that_prevents_a_restart_is_kept_for_the_recheck() {
    let Some(example) = example_if(SQLITE) else { return };
    let bind = "def main() -> None:\n    import socket\n    socket.socket(socket.AF_UNIX).bind('control')\n";
    example.edit("sqlite_server.py", "def main() -> None:\n", bind);
    first_finding(&example, "--system .", 12);
    example.json("crash-test --recheck ordeal-runs/crash-tests/latest/failure-1", 12);
}

#[test]
#[ignore = "long"]
fn a_first_start_may_write_300_mib_and_call_syncfs() {
    let Some(example) = example_if(SQLITE) else { return };
    let fill = "def main() -> None:\n    import os\n    if not os.path.exists('reserve'):\n        \
        assert os.system('dd if=/dev/zero of=reserve bs=1M count=300 && sync -f .') == 0\n    \
        assert os.path.getsize('reserve') == 300 << 20\n";
    example.edit("sqlite_server.py", "def main() -> None:\n", fill);
    assert_passes(&example, "--system . --skip-first-start", 3);
}

#[test]
fn a_server_that_writes_no_file_is_not_called_valid() {
    let Some(example) = example_if(SQLITE) else { return };
    example.edit("sqlite_server.py", "\"data.db\"", "\":memory:\"");
    assert_eq!(example.json(&format!("{SMALL} --system ."), 11)["weak"][0]["kind"], "no-calls");
}

#[test]
fn an_interrupt_leaves_a_result_and_no_process() {
    let Some(example) = example_if(SQLITE) else { return };
    let mut command = example.command(&format!("{SMALL} --system . --time 10m"));
    let mut child = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("a test"));
    let dir = example.path("ordeal-runs/crash-tests/latest");
    wait_until("the recording has ended", || dir.join("server.log").exists());
    kill(Pid::from_raw(child.0.id().cast_signed()), Signal::SIGINT).expect("a signal");
    assert_eq!(child.0.wait().expect("an exit").code(), Some(130));
    assert!(dir.join("result.json").exists() && !dir.join("scratch").exists());
    assert_eq!(processes_of(example.root()), []);
}

#[test]
fn bad_input_and_a_missing_fuse_are_explained() {
    let Some(example) = example_if(SQLITE) else { return };
    example.run("crash-test --system absent.toml").exits(3).reports_error("absent.toml");
    example.run("crash-test --system . --set synchronous=MAYBE").exits(2).reports_error("synchronous");
    example.run("crash-test --system . --workload lock").exits(2).reports_error("lock");
    example.run("crash-test --recheck .").exits(3).reports_error("--recheck");
    example.run("crash-test --states 0").exits(2);
    let mut command = Command::new("unshare");
    command.args([
        "-r",
        "-m",
        "sh",
        "-c",
        "mount --bind /dev/null /dev/fuse && exec \"$0\" crash-test",
        ORDEAL,
    ]);
    execute(command.current_dir(example.root())).exits(13).reports_error("FUSE");
    example.edit("system.toml", "max_nodes = 1", "min_nodes = 3");
    example.run("crash-test --system .").exits(2).reports_error("3 nodes");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn postgres_passes() {
        let Some(example) = example_if("ls /usr/lib/postgresql/*/bin/initdb") else { return };
        // With prepared transactions, some states show a known bug.
        assert_passes(&example, "--system postgres --set transactions=short", 4);
    }

    /// The server notes a failed write in a file, and behaves as `after` says at the next start. Its first start is slow,
    /// so that a restart on a busy machine has time.
    #[test]
    #[ignore = "long"]
    fn a_server_that_serves_without_its_data_fails_and_one_that_exits_is_weak() {
        for (after, code) in [("Store.read = unreadable", 12), ("sys.exit('damaged')", 0)] {
            let Some(example) = example_if(SQLITE) else { return };
            let fault = format!(
                "def main() -> None:\n    import os, time\n    os.listdir() or time.sleep(2)\n    transaction = Store.transaction\n    \
                 def unreadable(self, key):\n        self.db.execute('ROLLBACK')\n        raise ordeal.Failed('invalid page')\n    \
                 @contextmanager\n    def noting(self):\n        try:\n            with transaction(self):\n                yield\n        \
                 except sqlite3.OperationalError:\n            os.makedirs('damaged', exist_ok=True)\n            raise\n    \
                 Store.transaction = noting\n    if os.path.exists('damaged'):\n        {after}\n"
            );
            example.edit("sqlite_server.py", "def main() -> None:\n", &fault);
            let flags =
                "--system . --skip-first-start --faults write-error --states 1 --recovery-timeout 10s";
            let result = example.json(&format!("crash-test --seed 1 --operations 200 {flags}"), code);
            let is_weak = result["weak"]
                .as_array()
                .unwrap()
                .iter()
                .any(|weakness| weakness["kind"] == "refused-states");
            assert_eq!(is_weak, code == 0, "{result}");
            if code != 0 {
                assert_eq!(result["findings"][0]["needs"], "write-error", "{result}");
                example.json("crash-test --recheck ordeal-runs/crash-tests/latest/failure-1", code);
            }
        }
    }
}
