//! A crash test changes nothing outside its own directories, and names what its programs tried to change.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::commands::{FAILURE, crash_test, example, result};
use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, execute};

const SETUP: &str = "echo 0 > f";
const RUN: &str = "echo 1 > g; echo 2 > h";
/// Starts Ordeal as the caller, and as a user who needs a user namespace.
const USERS: [&str; 2] = ["", "unshare --map-user=1000 --map-group=1000"];
const SERVER: &str = "crash-test --seed 1 --operations 50 --states 3 --recovery-timeout 2m --system .";

/// A directory of the user's, which no test may change.
struct Real(TempDir);

impl Real {
    fn new(parent: &str) -> Real {
        let real = Real(tempfile::tempdir_in(parent).unwrap());
        fs::create_dir(real.path("dir")).unwrap();
        for name in ["written", "removed", "renamed", "mode", "linked", "dir/inner"] {
            fs::write(real.path(name), "real").unwrap();
        }
        real
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    /// Lists its entries with all that a change would alter.
    fn state(&self) -> String {
        execute(Command::new("find").arg(self.0.path()).args(["-printf", "%p %m %s %T@ %C@\n"]))
            .exits(0)
            .stdout
    }
}

fn run_as(user: &str, example: &Example, real: &Real, args: &[&str]) -> CommandOutput {
    let mut command = Command::new("env");
    command.args(user.split_whitespace()).arg(ORDEAL).args(args);
    execute(command.current_dir(example.root()).env_remove("ORDEAL_STORE").env("REAL", real.path("")))
}

#[track_caller]
fn assert_names(result: &Value, path: &Path) {
    let named = result["outside"].as_array().expect("a list");
    assert!(
        named.iter().any(|name| Path::new(name.as_str().unwrap()).starts_with(path)),
        "{path:?}: {result}"
    );
}

/// Returns the SQLite example, whose server first runs these statements.
fn server_that(statements: &str) -> Option<Example> {
    let example = Example::with_simulated_disk("python3 -c 'import sqlite3'")?;
    for file in ["system.toml", "sqlite_server.py"] {
        example.copy_example("sqlite", file);
    }
    let main = "def main() -> None:\n";
    example.edit("sqlite_server.py", main, &format!("{main}    import os\n    {statements}\n"));
    Some(example)
}

#[test]
fn no_command_changes_a_real_file_and_each_path_is_named() {
    let Some(example) = example() else { return };
    let changes = "(cd \"$REAL\"; echo 1 > written; echo 1 > new; rm removed; mv renamed moved; chmod 600 mode; rm -r dir); \
                   ln -sf \"$REAL/linked\" link; echo 1 >> link; true";
    for user in USERS {
        for (stage, parent) in ["/tmp", "/dev/shm", env!("CARGO_TARGET_TMPDIR")].into_iter().enumerate() {
            let real = Real::new(parent);
            let before = real.state();
            let mut commands = [SETUP, RUN, "true"].map(str::to_owned);
            commands[stage] += &format!("; {changes}");
            let [setup, run, check] = &commands;
            let args =
                ["crash-test", "--states=5", "--json", "--setup", setup, "--run", run, "--check", check];
            // What the set-up changes outside is in no state. No power loss would spare /dev/shm, and a check is not recorded.
            let result = result(run_as(user, &example, &real, &args), if stage == 0 { 11 } else { 0 });
            assert_eq!(real.state(), before, "{user} {parent}");
            let page = example.read("ordeal-runs/crash-tests/latest/report.html");
            let text = example.run("show crash-tests/latest").stdout;
            for name in ["written", "new", "removed", "renamed", "moved", "mode", "linked", "dir"] {
                assert_names(&result, &real.path(name));
                let path = real.path(name).display().to_string();
                assert!(page.contains(&path) && text.contains(&path), "{path}: {text}");
            }
        }
    }
}

/// In a user namespace, an overlay refuses changes below a directory of another user.
#[test]
fn a_refused_change_is_named_in_the_error() {
    let Some(example) = Example::with_simulated_disk("test $(id -u) = 0") else { return };
    let real = Real::new("/tmp");
    execute(Command::new("sh").args(["-c", "chmod 777 . && chown 65534 ."]).current_dir(real.path("")))
        .exits(0);
    let before = real.state();
    let setup = "rm \"$REAL/removed\" 2> /dev/null";
    let output =
        run_as(USERS[1], &example, &real, &["crash-test", "--setup", setup, "--run", RUN, "--check=true"]);
    output.exits(13).stderr_has(&real.path("removed").display().to_string());
    assert_eq!(real.state(), before);
}

#[test]
fn a_file_that_the_caller_has_open_is_not_inherited() {
    let Some(example) = example() else { return };
    let real = Real::new("/tmp");
    let before = real.state();
    let script = "exec \"$0\" crash-test --setup '! (echo 1 >&7)' --run 'echo 1 > f' --check true 7>> \"$1\"";
    execute(
        Command::new("sh").args(["-c", script, ORDEAL]).arg(real.path("written")).current_dir(example.root()),
    )
    .exits(0);
    assert_eq!(real.state(), before);
}

#[test]
fn a_real_server_is_not_reached_through_its_socket() {
    let Some(example) = example() else { return };
    let real = Real::new("/tmp");
    let server = UnixListener::bind(real.path("socket")).unwrap();
    server.set_nonblocking(true).unwrap();
    let setup = "! /usr/bin/python3 -Sc 'import os, socket; socket.socket(socket.AF_UNIX).connect(os.environ[\"REAL\"] + \"socket\")'";
    for user in USERS {
        let args = ["crash-test", "--json", "--setup", setup, "--run", RUN, "--check=true"];
        assert_names(&result(run_as(user, &example, &real, &args), 0), &real.path("socket"));
        assert!(server.accept().is_err(), "{user}");
    }
}

#[test]
fn no_check_sees_what_an_earlier_one_wrote() {
    let Some(example) = example() else { return };
    example.write("old", "real");
    for check in [
        "mkdir $ORDEAL_HERE/new && touch $ORDEAL_HERE/new/file",
        "rm $ORDEAL_HERE/old",
        "! grep seen $ORDEAL_HERE/old && echo seen >> $ORDEAL_HERE/old",
    ] {
        let result = result(crash_test(&example, [SETUP, RUN, check], "--json"), 0);
        assert!(result["states"]["tried"].as_u64() > Some(3), "{result}");
        assert_eq!(result["weak"], serde_json::json!([]), "{check}");
    }
}

#[test]
fn a_recheck_and_an_export_are_confined_too() {
    let Some(example) = example() else { return };
    let real = Real::new("/tmp");
    let before = real.state();
    let check = format!("rm -f {}; test -s f", real.path("removed").display());
    crash_test(&example, [SETUP, "echo 1 > f", &check], "").exits(10);
    assert_names(&example.json(&format!("crash-test --recheck {FAILURE}"), 10), &real.path("removed"));
    example.run("export latest -o out").exits(0);
    example.json("crash-test --recheck out", 10);
    assert_eq!(real.state(), before);
}

#[test]
fn no_program_of_a_system_file_changes_a_real_file() {
    let real = Real::new("/tmp");
    let before = real.state();
    let path = |name| real.path(name).display().to_string();
    let Some(example) = server_that(&format!("os.remove('{}')", path("removed"))) else { return };
    let touch = |name| format!("[\"touch\", \"{}\"]", path(name));
    example.edit("system.toml", "version = [", &format!("version = {}\n# [", touch("version")));
    let steps = format!(
        "[[init]]\ncommand = {}\n[[setup]]\ncommand = {}\n[actions]\nflush.command = {}\n[ready]",
        touch("init"),
        touch("setup"),
        touch("action")
    );
    example.edit("system.toml", "[ready]", &steps);
    let result = example.json(SERVER, 0);
    for name in ["removed", "version", "init", "setup", "action"] {
        assert_names(&result, &real.path(name));
    }
    assert_eq!(real.state(), before);
}

#[test]
#[ignore = "long"]
fn the_export_of_a_servers_finding_changes_no_real_file() {
    let real = Real::new("/tmp");
    let before = real.state();
    let Some(example) = server_that("open(os.environ['REAL'] + 'written', 'w')") else { return };
    let test = format!("{SERVER} --skip-first-start --set synchronous=OFF");
    run_as("", &example, &real, &Vec::from_iter(test.split(' '))).exits(10);
    run_as("", &example, &real, &["export", "crash-tests/latest", "-o", "out"]).exits(0);
    assert_eq!(real.state(), before);
}

#[test]
fn masking_a_secret_that_a_server_prints_is_no_outside_write() {
    let Some(example) = server_that("print(os.environ['API_TOKEN'], flush=True)") else { return };
    let state = Real::new("/tmp");
    let mut command = Command::new(ORDEAL);
    command.args(SERVER.split(' ')).arg("--json").current_dir(example.root()).env_remove("ORDEAL_STORE");
    command.env("API_TOKEN", "Sv4-planted-token").env("XDG_STATE_HOME", state.path(""));
    assert_eq!(result(execute(&mut command), 0)["outside"], serde_json::json!([]));
    assert!(state.path("ordeal/secrets/key").is_file());
}

#[test]
fn a_server_with_its_data_elsewhere_is_not_blamed_for_losing_it() {
    let Some(example) = server_that("open('pid', 'w'); os.chdir(os.path.dirname(__file__))") else { return };
    let result = example.json(SERVER, 11);
    assert!(result["weak"].as_array().unwrap().iter().any(|it| it["kind"] == "outside-data"), "{result}");
    assert!(!example.path("data.db").exists());
}

#[test]
#[ignore = "long"]
fn the_crash_test_of_a_cluster_and_its_replay_are_confined() {
    let Some(example) = Example::with_simulated_disk("python3 --version") else { return };
    example.run("system init .").exits(0);
    let real = Real::new("/tmp");
    let before = real.state();
    let path = real.path("written").display().to_string();
    example.edit("system.toml", "[defaults]", "[defaults]\ntime = \"3s\"");
    for program in ["server.py", "client.py"] {
        example.write(program, &format!("open('{path}', 'w')\n{}", example.read(program)));
    }
    let summary = example.json("crash-test --system . --nodes 3 --time 2s --seed 1", 0);
    let warnings = summary["warning_details"].as_array().unwrap();
    let warning = warnings.iter().find(|warning| warning["kind"] == "outside-writes").expect("a warning");
    assert!(warning["message"].as_str().unwrap().ends_with(&format!(": {path}")), "{warning}");
    example.run("run --schedule ordeal-runs/latest/schedule").exits(0);
    assert_eq!(real.state(), before);
}

/// The kernel stacks at most two overlays.
#[test]
fn a_file_system_that_can_have_no_overlay_is_read_only() {
    let Some(example) = example() else { return };
    let script = "mkdir mem && mount -t tmpfs mem mem && cd mem && mkdir 0 1 2 u1 u2 w1 w2 && mkfifo 0/pipe && echo real > 0/file \
        && mount -t overlay -o lowerdir=0,upperdir=u1,workdir=w1,userxattr one 1 \
        && mount -t overlay -o lowerdir=1,upperdir=u2,workdir=w2,userxattr two 2 \
        && { \"$0\" crash-test --run 'echo 1 > f; echo 1 > $ORDEAL_HERE/2/pipe || echo 1 > $ORDEAL_HERE/2/file' --check true; \
             echo $?; cat 2/file; }";
    let output = execute(
        Command::new("unshare").args(["-rm", "sh", "-c", script, ORDEAL]).current_dir(example.root()),
    );
    assert_eq!(output.stdout, "13\nreal\n", "{}", output.stderr);
    output.stderr_has("/2/file, ");
}

#[test]
fn a_machine_that_cannot_confine_runs_nothing() {
    let Some(example) = example() else { return };
    // The sandbox takes the only mount namespace.
    let script = "echo 1 > /proc/sys/user/max_mnt_namespaces && exec \"$0\" crash-test --run 'touch $ORDEAL_HERE/ran' --check true";
    let output =
        execute(Command::new("unshare").args(["-r", "sh", "-c", script, ORDEAL]).current_dir(example.root()));
    output.exits(13).stderr_has("nothing was started");
    assert!(!example.path("ran").exists());
}
