//! Every place that names faults takes every kind, including one that is added as CONTRIBUTING.md describes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use test_support::{Need, require};

use crate::access::kill_all;
use crate::support::example::Example;
use crate::{CommandOutput, build_of_ordeal, execute};

/// One node with two processes. It syncs all the time, but makes no further sync while one hangs.
const SYSTEM: &str = r#"
name = "syncs"
commands = { dir = "commands" }
defaults = { nodes = 1, clients = 1 }
ready = { log = "^up" }
process = [
    { command = ["sh", "-c", "echo up; while :; do echo x >>log; sync log; date +'synced %s%3N'; sleep 0.05; done"] },
    { command = ["sleep", "600"] },
]
"#;

/// A directory with that system, and the build of Ordeal that runs in it.
struct Bench {
    dir: Example,
    binary: PathBuf,
}

impl Bench {
    fn new() -> Option<Bench> {
        let dir = Example::with_simulated_disk("true")?;
        dir.write("system.toml", SYSTEM);
        shell(
            dir.root(),
            r"mkdir commands; cd commands; printf '#!/bin/sh\nsleep 0.1\n' >parallel_driver_idle; chmod +x *",
        );
        Some(Bench { dir, binary: env!("CARGO_BIN_EXE_ordeal").into() })
    }

    fn run(&self, line: &str) -> CommandOutput {
        execute(build_of_ordeal(self.binary.as_ref(), line.split(' ')).current_dir(self.dir.root()))
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        crate::json(&self.run(&format!("{line} --json")).exits(0).stdout)
    }

    /// Runs the system with a schedule, and returns the summary.
    #[track_caller]
    fn play(&self, schedule: &str) -> Value {
        self.dir.write("schedule", schedule);
        self.json("run --system . --schedule schedule")
    }

    /// Returns the names of the episodes or timed faults that these flags plan.
    #[track_caller]
    fn plan(&self, flags: &str) -> Vec<String> {
        let plan = self.json(&format!("run --dry-run --seed 1 {flags}"));
        let mut names = Vec::new();
        for entry in plan["faults"].as_array().unwrap() {
            let name = ["name", "true_kind", "kind"].iter().find_map(|field| entry["fault"][field].as_str());
            names.push(name.unwrap().to_owned());
        }
        names
    }

    #[track_caller]
    fn distinct(&self, flags: &str) -> String {
        Vec::from_iter(BTreeSet::from_iter(self.plan(flags))).join(" ")
    }

    #[track_caller]
    fn refuses(&self, flags: &str, code: i32, reason: &str) {
        let error = self.run(&format!("run --dry-run {flags}")).exits(code).stderr;
        assert!(error.contains(reason), "{flags}: {error}");
    }

    /// Returns the kinds that `--help` lists.
    fn kinds(&self) -> Vec<String> {
        let help = Vec::from_iter(self.run("run --help").exits(0).stdout.split_whitespace()).join(" ");
        let list = help.split_once("The kinds are ").unwrap().1.split('.').next().unwrap();
        list.split(", ").map(str::to_owned).collect()
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        kill_all(self.dir.root());
    }
}

#[test]
fn the_manual_has_one_row_for_each_kind_and_every_list_takes_each() {
    let Some(bench) = Bench::new() else { return };
    let manual = include_str!("../../../docs/faults.md");
    let table = manual.split_once("## Fault kinds").unwrap().1.split("\n#").next().unwrap();
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let kinds = bench.kinds();
    assert_eq!(Vec::from_iter(rows), kinds);

    bench.plan(&format!("--first {}", kinds.join(",")));
    assert!(bench.plan(&format!("--faults all,-{}", kinds.join(",-"))).is_empty());
    let excluded = Vec::from_iter(kinds.iter().map(|kind| format!("-{kind}")));
    bench.dir.write("system.toml", &format!("faults = {excluded:?}\n{SYSTEM}"));
    assert!(bench.plan("--system .").is_empty());
}

#[test]
fn a_list_plans_the_kinds_that_it_names_and_none_that_it_leaves_out() {
    let Some(bench) = Bench::new() else { return };
    for (flags, expected) in [
        ("--faults cut-clients,pause-clients", "cut-clients pause-clients"),
        ("--system . --faults kill-process,pause-process", "kill-process pause-process"),
        ("--strategy uniform --faults kill", "kill"),
        ("--strategy uniform --faults stop", "stop"),
        ("--strategy uniform --faults kill,stop,disk,sync-stall --time 2s", "disk kill stop sync-stall"),
        ("--faults kill --require stop.recover<5s", "kill stop"),
    ] {
        assert_eq!(bench.distinct(flags), expected, "{flags}");
    }
    for (with, without, episode) in [
        ("kill", "kill,-stop", "stop"),
        ("kill", "kill,-stop", "rolling-restart"),
        ("all", "all,-power", "crash-point"),
        ("all", "-sync-stall", "late-acks"),
        ("all,rollback", "all --first rollback", "rollback"),
    ] {
        let has_episode = |list| bench.plan(&format!("--faults {list}")).contains(&episode.to_owned());
        assert!(has_episode(with) && !has_episode(without), "{episode}");
    }
}

#[test]
fn a_schedule_keeps_its_list_and_older_settings_become_one() {
    let Some(bench) = Bench::new() else { return };
    for (written, stored) in [
        ("set faults kill,-stop", "set faults kill,-stop\n"),
        ("set faults kill\nset only-stops true", "set faults kill-process,stop\n"),
    ] {
        bench.dir.write("schedule", &format!("{written}\nepisode crash-leader\n"));
        let printed = bench.run("run --schedule schedule --dry-run").exits(0).stdout;
        assert!(printed.contains(stored), "{printed}");
    }
}

#[test]
fn faults_that_can_never_work_are_refused_before_the_run() {
    let Some(bench) = Bench::new() else { return };
    for (flags, line, reason) in [
        ("--system .", "1 kill-process n1 number 7 for 1", "only 2 processes"),
        ("--system .", "episode compose on start: pause-process it number 3", "only 2 processes"),
        ("--nodes 3", "1 kill-process leader number 1 for 1", "only one process"),
        ("--nodes 3", "1 partition ring n1 for 1", "more nodes"),
        ("--clients 1", "1 pause-clients odd for 1", "only client"),
        ("--net proxy", "1 cut-clients n1 for 1", "kernel network"),
        ("--groups 2", "1 move s16 +1 for 1", "s0 to s15"),
        ("--groups 2", "1 leave g3 for 1", "g1 to g2"),
        ("--nodes 3", "set faults kill,-stop\nepisode rolling-restart", "faults: stop"),
    ] {
        bench.dir.write("schedule", line);
        bench.refuses(&format!("{flags} --schedule schedule"), 2, reason);
    }
    bench.refuses("--faults kill-process", 2, "several processes");
    bench.refuses("--faults kill,-stop --require stop.gap<1s", 2, "no such fault");
    bench.refuses("--faults all,rollback --strategy uniform", 2, "--strategy aimed");
    bench.refuses("--require stalls.gap<1s", 2, "whole run");
}

#[test]
fn a_written_fault_that_is_skipped_makes_the_run_weak() {
    let Some(bench) = Bench::new() else { return };
    // The second kill finds no running node, although a fault of its kind has been verified.
    bench.dir.write("schedule", "0 kill n1 for 600ms\n300ms kill n1 for 100ms\n1m pause n1 for 1s\n");
    let summary = bench.json("run --system . --schedule schedule --time 1s");
    assert_eq!(summary["coverage"]["faults"], json!({"kill": 1}), "{summary}");
    assert_eq!(summary["coverage"]["skipped_faults"].as_array().map(Vec::len), Some(2), "{summary}");
    assert!(
        summary["weak"].as_array().unwrap().iter().any(|weak| weak["kind"] == "skipped-faults"),
        "{summary}"
    );
}

#[test]
fn released_schedules_kill_one_process_of_a_role_that_is_only_stopped() {
    let Some(bench) = Bench::new() else { return };
    let system = SYSTEM.replace("nodes = 1, ", "") + "[[role]]\nname = 'web'\n";
    let flags = "--system . --schedule schedule";
    for (schedule, refusal) in
        [("episode kill-process with role=web\n", 2), ("1 kill-process web1 number 2 for 1\n", 3)]
    {
        bench.dir.write("schedule", schedule);
        bench.dir.write("system.toml", &format!("{system}faults = ['stop']\n"));
        assert!(bench.distinct(flags).starts_with("kill-process"), "{schedule}");
        bench.dir.write("system.toml", &format!("{system}faults = ['stop', '-kill-process']\n"));
        bench.refuses(flags, refusal, "kill-process");
    }
}

#[test]
#[ignore = "long"]
fn a_kind_that_the_run_leaves_out_does_not_replace_another_for_a_role() {
    let Some(bench) = Bench::new() else { return };
    let roles = "[[role]]\nname = 'web'\ncount = 2\nfaults = ['stop']\n[[role]]\nname = 'db'\n";
    bench.dir.write("system.toml", &(SYSTEM.replace("nodes = 1, ", "") + roles));
    let flags = "run --system . --strategy uniform --time 2s --seed 1";
    for (list, expected) in [("kill", "stop"), ("kill,-stop", "kill")] {
        let coverage = &bench.json(&format!("{flags} --faults {list}"))["coverage"];
        assert_eq!(coverage["faults"], json!({expected: 1}), "{coverage}");
        assert_eq!(coverage["by_role"]["web"].is_object(), expected == "stop", "{coverage}");
    }
}

#[test]
#[ignore = "long"]
fn a_stall_takes_over_the_sync_that_its_trigger_holds() {
    let Some(bench) = Bench::new() else { return };
    for trigger in ["before 3 sync \"log\" on n1", "before sync 3 of n1"] {
        let summary = bench.play(&format!("set time 8s\n0 {trigger}: sync-stall it for 3s\n"));
        assert_eq!(summary["coverage"]["faults"], json!({"sync-stall": 1}), "{summary}");
        let log = bench.dir.read("ordeal-runs/latest/nodes/n1/log");
        let times =
            Vec::from_iter(log.lines().filter_map(|line| line.split_once("synced ")?.1.parse::<u64>().ok()));
        assert!(times.windows(2).any(|pair| pair[1] - pair[0] >= 2_000), "{trigger}: no sync hung: {log}");
    }
}

#[test]
#[ignore = "long"]
fn every_place_takes_a_kind_that_no_released_type_has() {
    let Some(bench) = Bench::new() else { return };
    check_every_place(&bench, "sync-stall", "");
}

/// Uses a kind of the family `disk` in each place that names faults. `parameters` follow its victims.
fn check_every_place(bench: &Bench, kind: &str, parameters: &str) {
    // Flags.
    assert!(bench.kinds().contains(&kind.to_owned()));
    assert_eq!(bench.distinct(&format!("--faults {kind}")), kind);
    assert_eq!(bench.distinct(&format!("--faults {kind} --strategy uniform")), kind);
    assert!(bench.plan(&format!("--first {kind}"))[..3].contains(&kind.to_owned()));
    bench.refuses(&format!("--faults all,-{kind} --nemesis {kind}"), 2, kind);

    // A limit is measured on the faults of its own kind, and `check` can add one.
    bench.dir.write("schedule", &format!("set nodes 3\nset time 4s\n1s {kind} all{parameters} for 1s\n"));
    let summary = bench.json(&format!("run --schedule schedule --require {kind}.first<1m"));
    assert!(!summary["weak"].to_string().contains("unmeasured"), "{summary}");
    bench.run(&format!("check latest --require {kind}.gap<1ms")).exits(15);

    // A trigger, and the summary.
    bench
        .dir
        .write("schedule", &format!("set time 4s\non log \"synced\": {kind} it{parameters} for 500ms\n"));
    let printed = bench.run("run --system . --schedule schedule").exits(0).stdout;
    assert!(printed.contains(&format!("1 verified: {kind}")), "{printed}");

    // A role's list, and the table of roles.
    let roles = SYSTEM.replace("nodes = 1, ", "") + &format!("[[role]]\nname = 'db'\nfaults = ['{kind}']\n");
    bench.dir.write("roles.toml", &roles);
    let summary = bench.json("run --system roles.toml --time auto --failover 50ms --vary none");
    let row = summary["coverage"]["by_role"]["db"].as_object().unwrap();
    assert!(row.len() == 1 && row[kind]["faults"].as_u64() > Some(0), "{summary}");

    // A local cluster. Its absolute path marks its processes.
    let dir = bench.dir.path("ordeal-cluster");
    bench
        .run(&format!("cluster up --detach --system . --nodes 1 --simulated-disk --dir {}", dir.display()))
        .exits(0);
    bench.run(&format!("cluster fault {kind} n1{parameters}")).exits(0);
    assert!(bench.json("cluster status")["in_force"][0].as_str().unwrap().starts_with(kind));
    bench.run("cluster heal").exits(0);
    bench.run("cluster down").exits(0);
}

fn shell(dir: &Path, script: &str) {
    assert!(
        Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap().success(),
        "{script}"
    );
}

mod slow {
    use super::*;

    /// Follows CONTRIBUTING.md in a copy of the working tree, with a build directory of its own.
    #[test]
    #[ignore = "long"]
    fn the_kind_in_the_guide_touches_three_files_and_every_place_takes_it() {
        let Some(mut bench) = Bench::new() else { return };
        if !require(&[Need::Program("git")]) {
            return;
        }
        let tree = Example::empty();
        let copy = format!("git ls-files -z | tar -c --null -T- | tar -xC '{}'", tree.root().display());
        shell(Path::new(env!("CARGO_MANIFEST_DIR")), &copy);

        let guide = tree.read("CONTRIBUTING.md");
        let section = guide.split_once("### A fault kind").unwrap().1;
        let mut blocks = section.split("```rust\n").skip(1).map(|block| block.split_once("```").unwrap().0);
        let kinds = "harness/system/src/faults/kind.rs";
        tree.edit(kinds, "    SlowDisks,\n", "    SlowDisks,\n    SlowSync,\n");
        tree.edit(kinds, "Kind::SlowDisks =>", &format!("{}Kind::SlowDisks =>", blocks.next().unwrap()));
        tree.write("harness/plan/src/faults/slow_sync.rs", blocks.next().unwrap());
        let table = "harness/plan/src/faults/mod.rs";
        tree.edit(table, "mod slow_disks;", "mod slow_disks;\nmod slow_sync;");
        let row = "FaultKind::SlowSync => &slow_sync::DEFINITION,\nFaultKind::SlowDisks =>";
        tree.edit(table, "FaultKind::SlowDisks =>", row);

        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("fault-example");
        shell(
            tree.root(),
            &format!("'{}' build --locked --target-dir '{}'", env!("CARGO"), target.display()),
        );
        bench.binary = target.join("debug/ordeal");
        check_every_place(&bench, "slow-sync", " 50ms");
    }
}
