//! Machines that restrict Ordeal, as containers do. Each test imposes a restriction inside namespaces of its own.

use std::process::Command;

use test_support::{Need, require};

use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, execute, json};

/// Each of these goes before a command.
const UNMAPPED_USER: &str = "unshare --user";
const SECCOMP: &str = "python3 \"$CASES/deny_unshare.py\"";
const MASKED_PROC: &str = "mount --bind /dev/null /proc/version; unshare --map-user=1 --map-group=1";
const NO_FUSE: &str =
    "mkdir -p dev; touch dev/null; mount --bind /dev/null dev/null; mount --rbind dev /dev;";

fn example() -> Option<Example> {
    let seccomp = Need::Command("python3 -c 'import ctypes; ctypes.CDLL(\"libseccomp.so.2\")'");
    require(&[Need::KernelNetwork, Need::PidNamespace, seccomp]).then(Example::new)
}

fn run_under(example: &Example, restriction: &str, line: &str) -> CommandOutput {
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-ec", &format!("{restriction} \"$0\" {line}"), ORDEAL]);
    command.env("CASES", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases")).env_remove("ORDEAL_STORE");
    execute(command.current_dir(example.root()))
}

#[test]
fn doctor_gives_the_remedy_for_each_restriction() {
    let Some(example) = example() else { return };
    let limit =
        |kind| format!("echo 0 >/proc/sys/user/max_{kind}_namespaces; setpriv --bounding-set=-sys_admin");
    for (restriction, check, remedy) in [
        (UNMAPPED_USER, "namespaces", "--map-current-user"),
        ("setpriv --inh-caps=-all --bounding-set=-all", "namespaces", "--cap-add SETFCAP"),
        (SECCOMP, "namespaces", "--security-opt seccomp=unconfined"),
        (&limit("user"), "namespaces", "sysctl -w user.max_user_namespaces="),
        (&limit("net"), "namespaces", "sysctl -w user.max_net_namespaces="),
        (&limit("pid"), "pid namespaces", "sysctl -w user.max_pid_namespaces="),
        (MASKED_PROC, "pid namespaces", "--security-opt systempaths=unconfined"),
        (NO_FUSE, "fuse", "--device /dev/fuse"),
    ] {
        let report = json(&run_under(&example, restriction, "doctor --json").exits(0).stdout);
        let found = report["checks"].as_array().unwrap().iter().find(|found| found["what"] == check);
        let hint = found.and_then(|found| found["hint"].as_str());
        assert!(hint.is_some_and(|hint| hint.contains(remedy)), "{restriction}: {report}");
    }
}

#[test]
fn a_default_container_gets_all_remedies_at_once_and_still_runs_the_store() {
    let Some(example) = example() else { return };
    let container = format!("{NO_FUSE} {MASKED_PROC} {SECCOMP}");
    let report = run_under(&example, &container, "doctor").exits(0).stdout;
    for remedy in ["seccomp=unconfined", "systempaths=unconfined", "--device /dev/fuse"] {
        assert!(report.contains(remedy), "{report}");
    }
    run_under(&example, &container, "run --faults none --time 1s").exits(0);
}

#[test]
fn an_error_names_the_proxy_flag_only_if_it_was_given() {
    let Some(example) = example() else { return };
    for flag in ["", "--net kernel", "--net proxy"] {
        let output =
            run_under(&example, UNMAPPED_USER, &format!("run --system system.toml {flag}")).exits(13);
        let is_given = flag == "--net proxy";
        assert_eq!(output.stderr.contains("--net proxy"), is_given, "{}", output.stderr);
        assert_eq!(output.stderr.contains("ordeal doctor"), !is_given, "{}", output.stderr);
    }
}
