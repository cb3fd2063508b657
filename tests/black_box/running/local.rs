//! `ordeal run --cluster`.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{EACH_KIND, FAULTS, start_until, verified_kinds};
use crate::support::example::Example;
use crate::{json, wait_until};

/// A local cluster in the directory of an example.
struct Up(Example);

impl Up {
    fn new(example: Example, flags: &str) -> Up {
        example.run(format!("cluster up --detach {flags}").trim()).exits(0);
        Up(example)
    }

    fn is_healed(&self) -> bool {
        let status = self.0.run("cluster status --json").exits(0).stdout;
        status.matches(r#""state":"up""#).count() == 3 && status.matches(r#""in_force":[]"#).count() == 3
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        self.0.run("cluster down");
    }
}

#[test]
#[ignore = "long"]
fn a_run_injects_its_faults_and_leaves_the_cluster_as_it_was() {
    let up = Up::new(Example::empty(), "--tls");
    let example = &up.0;
    example.run("kv put k0 old").exits(0);
    let before = example.run("kv list --json").exits(0).stdout;
    example.write("each", EACH_KIND);
    let summary = example.json(&format!("run --cluster --schedule each {FAULTS}"), 0);
    assert_eq!(verified_kinds(&summary), ["kill", "partition", "pause"].into());
    assert!(up.is_healed());
    assert_eq!(example.run("kv list --json").exits(0).stdout, before);

    example.write("long", "set time 10m\n0 kill n1 for 9m\n");
    let line = format!("run --cluster --schedule long {FAULTS}");
    let run = start_until(example, &mut example.command(&line), "fault_began");
    example.run(&line).exits(13).stderr_has("another run injects faults");
    assert!(!up.is_healed());
    drop(run);
    wait_until("the cluster has ended the fault of the dead run", || up.is_healed());
}

#[test]
#[ignore = "long"]
fn faults_by_hand_are_in_the_report_of_a_system_file_and_are_healed() {
    let Some(example) = Example::needing("system.toml") else { return };
    let up = Up::new(example, "--system system.toml");
    let example = &up.0;
    example.run("cluster partition n2|n3").exits(0);
    let mut command = example.command("run --cluster --workload set --until ops=200");
    let mut run = start_until(example, &mut command, "partition n2|n3 (by hand)");
    // The run must not end before the next fault.
    let pid = Pid::from_raw(run.0.id().cast_signed());
    kill(pid, Signal::SIGSTOP).unwrap();
    example.run("cluster kill n3").exits(0);
    kill(pid, Signal::SIGCONT).unwrap();
    assert!(run.0.wait().unwrap().success(), "{}", example.read("stderr"));
    let summary = json(&example.read("result.json"));
    assert_eq!(verified_kinds(&summary), ["kill", "partition"].into());
    let report =
        std::fs::read_to_string(format!("{}/report.html", summary["dir"].as_str().unwrap())).unwrap();
    assert!(report.contains("kill n3 (by hand)") && report.contains("only watched"));
    assert!(up.is_healed());
}

#[test]
#[ignore = "long"]
fn each_workload_keeps_to_the_prefix_of_its_run() {
    let up = Up::new(Example::empty(), "");
    let example = &up.0;
    let workloads = ["mixed", "list-append", "bank", "rw-register", "queue", "lock", "counter", "ids"];
    for workload in workloads {
        example.run(&format!("run --cluster --workload {workload} --until ops=100")).exits(0);
        // Only keys with the prefix are removed, so any other would stay.
        assert_eq!(example.run("kv list").exits(0).stdout, "", "{workload}");
    }
}
