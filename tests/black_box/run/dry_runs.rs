//! Flags, schedules and system files resolve to the plans and the usage errors in `tests/recorded/dry-runs.txt`.
//!
//! To add a case, add its `$` line. `ORDEAL_RECORD=1` rewrites the rest.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use test_support::{Need, require};

use crate::{execute, ordeal};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/recorded/dry-runs.txt");
const FILES: [(&str, &str); 3] = [
    ("node", "#!/bin/sh\n"),
    ("timed", "set seed 7\nset nodes 3\n1.0 kill n2 for 5.0\n4.0 pause leader for 1.0\n"),
    ("episodes", "set seed 7\nset workload set\nset time 9s\nset faults kill\nepisode crash-leader\n"),
];

#[test]
#[ignore = "long"]
fn plans_and_usage_errors_are_as_recorded() {
    // A plan has only the faults that the machine supports.
    if !require(&[Need::PacketFaults, Need::SimulatedDisks, Need::ClockFaults]) {
        return;
    }
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path().canonicalize().expect("its path");
    for (name, text) in FILES {
        fs::write(dir.join(name), text).expect("a file");
    }
    fs::set_permissions(dir.join("node"), fs::Permissions::from_mode(0o755)).expect("its mode");
    let recorded = fs::read_to_string(RECORDED).expect("the recorded cases");
    let run = |line: &str| {
        let output = execute(ordeal(line.split(' ')).current_dir(&dir));
        let text = (output.stdout + &output.stderr).replace(dir.to_str().expect("UTF-8"), "DIR");
        format!("$ {line}\n{text}exit {}\n", output.code.expect("an exit code"))
    };
    let cases = Vec::from_iter(recorded.lines().filter_map(|line| line.strip_prefix("$ ")).map(run));
    if std::env::var_os("ORDEAL_RECORD").is_some() {
        return fs::write(RECORDED, cases.concat()).expect("the recorded cases");
    }
    let mut rest = recorded.as_str();
    for case in &cases {
        rest = rest.strip_prefix(case).unwrap_or_else(|| panic!("this differs from {RECORDED}:\n{case}"));
    }
    assert!(rest.is_empty() && cases.len() > 80, "{} cases, then:\n{rest}", cases.len());
}
