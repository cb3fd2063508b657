//! Under each promise that a workload accepts, a server that forgets acknowledged writes fails. The server is
//! tests/cases/forgetful.py.

use test_support::{Need, require};

use crate::support::example::Example;

const SYSTEM: &str = r#"
name = "forgetful"
workloads = ["WORKLOAD"]
ports = { client = 4000 }
client = { builtin = "json", emulate = ["set", "log", "queue", "counter", "ids", "lock"] }
process = [{ command = ["python3", "{{ here }}/forgetful.py", "{{ ip }}", "{{ seconds }}"] }]
parameters = { seconds = "1" }
fails_over = false
"#;
/// The seconds that the server forgets: all of them, or its last one.
const LOSSES: [&str; 2] = ["1000", "1"];
/// Weakest first. A run with the weakest is not stopped by an anomaly that a stronger one prohibits.
const OBJECT_PROMISES: [&str; 4] = ["acknowledged", "durable", "sequential", "linearizable"];
const LEVELS: [&str; 5] =
    ["read-uncommitted", "read-committed", "snapshot-isolation", "serializable", "strict-serializable"];

/// When the server restarts.
#[derive(Debug, Clone, Copy)]
enum Restart {
    /// The clients go on afterwards, and overwrite their hot keys many times.
    Early,
    /// Only the final reads follow.
    Last,
}

fn server(workload: &str) -> Option<Example> {
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
        return None;
    }
    let example = Example::empty();
    example.write("forgetful.py", include_str!("../../cases/forgetful.py"));
    example.write("system.toml", &SYSTEM.replace("WORKLOAD", workload));
    Some(example)
}

fn run(example: &Example, flags: &str, restart: Restart, code: i32) {
    let schedule = match restart {
        Restart::Early => "set time 2.5s\n1.2 on answer 40: kill n1 for 0.1\n",
        Restart::Last => "set time 1.5s\n1.2 on answer 40: kill n1 for 0.3\n",
    };
    example.write("schedule", schedule);
    example.json(
        &format!("run --system system.toml --nodes 1 --clients 4 --rate 150 --schedule schedule {flags}"),
        code,
    );
}

/// Runs once for each loss, and checks that history under every promise.
fn loses_under(workloads: &[&str], promises: &[&str], restart: Restart) {
    for workload in workloads {
        let Some(example) = server(workload) else { return };
        for seconds in LOSSES {
            let mut flags = format!("--workload {workload} --set seconds={seconds}");
            if let Some(weakest) = promises.first() {
                flags += &format!(" --consistency-models {weakest}");
            }
            run(&example, &flags, restart, 10);
            for promise in promises.iter().skip(1) {
                example.run(&format!("check latest --consistency-models {promise}")).exits(10);
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn overwritten_keys_do_not_hide_a_loss() {
    loses_under(&["register", "cas", "mixed"], &OBJECT_PROMISES, Restart::Early);
}

#[test]
#[ignore = "long"]
fn a_sequence_that_the_last_restart_sets_back_is_found() {
    loses_under(&["ids", "lock", "watch"], &[], Restart::Last);
}

#[test]
#[ignore = "long"]
fn transactions_show_a_loss_at_every_level() {
    loses_under(&["list-append", "rw-register"], &LEVELS, Restart::Early);
}

#[test]
#[ignore = "long"]
fn a_bank_shows_lost_transfers() {
    loses_under(&["bank"], &[], Restart::Early);
}

/// The control, for the workloads that send something extra to find a loss.
#[test]
#[ignore = "long"]
fn a_server_that_forgets_nothing_passes() {
    let weak = "--consistency-models read-committed";
    for (workload, flags) in [
        ("register", ""),
        ("ids", ""),
        ("lock", ""),
        ("watch", ""),
        ("bank", ""),
        ("list-append", weak),
        ("rw-register", weak),
    ] {
        let Some(example) = server(workload) else { return };
        run(&example, format!("--workload {workload} --set seconds=0 {flags}").trim_end(), Restart::Last, 0);
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn objects_that_grow_show_a_loss() {
        loses_under(&["append", "set", "log", "counter", "listing"], &OBJECT_PROMISES, Restart::Early);
        loses_under(&["queue"], &[], Restart::Early);
    }
}
