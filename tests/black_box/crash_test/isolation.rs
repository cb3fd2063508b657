//! The commands of a crash test stay apart from the user's files and from each other, also when the check is crashed.

use serde_json::json;

use super::commands::{crash_test, example, result};
use crate::processes_of;

const SETUP: &str = "echo 0 > f";

#[test]
fn no_parent_directory_of_the_disk_is_the_users() {
    let Some(example) = example() else { return };
    example.write("project", "real");
    let search = "until [ -e project ] || [ \"$PWD\" = / ]; do cd -P ..; done; ! test -e project || echo changed > project";
    result(crash_test(&example, [search, &format!("echo 1 > f; {search}"), search], "--json"), 0);
    assert_eq!(example.read("project"), "real");
    assert!(!std::path::Path::new("/ordeal-disk").exists());
}

#[test]
fn a_socket_fits_and_an_absolute_path_holds_in_an_export() {
    let Some(example) = example() else { return };
    let bind = "/usr/bin/python3 -Sc 'import os, socket; socket.socket(socket.AF_UNIX).bind(os.environ[\"TMPDIR\"] + \"/\" + \"s\" * 80)'";
    let setup = format!("{SETUP}; echo \"$PWD/f\" > manifest; {bind}");
    crash_test(&example, [&setup, "echo 1 > f", "test -s \"$(cat manifest)\""], "").exits(10);
    example.run("export latest -o out").exits(0);
    example.json("crash-test --recheck out", 10);
}

#[test]
fn an_image_of_version_1_keeps_the_path_that_it_had_in_its_test() {
    let Some(example) = example() else { return };
    crash_test(&example, [SETUP, "echo 1 > f", "test -s f"], "").exits(10);
    let image = "ordeal-runs/crash-tests/latest/failure-1";
    example.edit(&format!("{image}/commands.json"), "\"version\": 2", "\"version\": 1");
    let mut command = example.command(&format!("crash-test --recheck {image} --check"));
    crate::execute(command.arg("pwd | grep /scratch/disk/work && test -s f")).exits(10);
}

#[test]
fn a_write_outside_the_disk_makes_the_result_unknown() {
    let Some(example) = example() else { return };
    for (write, is_noticed) in [
        ("echo 1 > $ORDEAL_HERE/settings", true),
        ("cd $ORDEAL_HERE; echo 1 > new; mv new settings", true),
        ("ln -s $ORDEAL_HERE link; echo 1 >> link/settings", true),
        ("cat $ORDEAL_HERE/settings <> $ORDEAL_HERE/settings > /dev/null", false),
        ("echo 1 > $ORDEAL_HERE/scratch; rm $ORDEAL_HERE/scratch; echo 1 > /dev/stderr", false),
    ] {
        example.write("settings", "old");
        let output = crash_test(&example, [SETUP, &format!("echo 1 > ~/log; {write}"), "true"], "--json");
        let result = result(output, if is_noticed { 11 } else { 0 });
        let weak = result["weak"].as_array().unwrap();
        assert_eq!(weak.len(), usize::from(is_noticed), "{write}: {result}");
        for weakness in weak {
            assert_eq!(weakness["kind"], "outside-data");
            assert!(weakness["reason"].as_str().unwrap().ends_with("/settings"), "{write}: {weakness}");
        }
        assert_eq!(example.read("settings"), "old");
    }
}

#[test]
fn a_daemon_that_hides_does_not_outlive_its_command() {
    let Some(example) = example() else { return };
    let script = format!("cd /; echo up; sleep 1000; : {}", example.root().display());
    let daemon = format!("(setsid env -i /bin/sh -c '{script}' 2>> log &) | head -1");
    let check = format!("! grep -qsx sleep /proc/[0-9]*/comm && {daemon}");
    result(crash_test(&example, [SETUP, &daemon, &check], "--json"), 0);
    assert_eq!(processes_of(example.root()), []);
}

#[test]
fn a_stored_pid_is_not_that_of_a_later_command() {
    let Some(example) = example() else { return };
    let check = "! test -s pid || ! kill -0 $(cat pid)";
    result(crash_test(&example, [SETUP, "echo $$ > pid", check], "--json"), 0);
}

#[test]
fn a_recovery_that_is_not_atomic_fails_after_a_second_crash() {
    let Some(example) = example() else { return };
    let run = "touch busy; sync; echo 1 > g; sync; rm busy; sync";
    for (repair, code) in [("echo 0 > f", 10), ("echo 0 > new; sync new; mv new f", 0)] {
        let check = format!("grep -q 0 f && if test -e busy; then {repair}; sync; rm busy; fi");
        let result = result(crash_test(&example, [SETUP, run, &check], "--json"), code);
        assert!(result["states"]["second_crash"].as_u64() > Some(0), "{result}");
        assert_eq!(result["weak"], json!([]), "{result}");
        for finding in result["findings"].as_array().unwrap() {
            assert!(finding["class"].as_str().unwrap().starts_with("in recovery "), "{finding}");
        }
    }
}

#[test]
fn a_check_that_cannot_run_twice_is_weak_and_not_a_finding() {
    let Some(example) = example() else { return };
    for check in ["mkdir copy && cp f copy", "mkdir copy && cp f copy && rm -r copy", "grep -q 0 f && rm f"] {
        let result = result(crash_test(&example, [SETUP, "echo 1 > g", check], "--json"), 0);
        assert_eq!(result["weak"][0]["kind"], "unrepeatable-check", "{check}: {result}");
    }
}
