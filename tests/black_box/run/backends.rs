//! Short real runs with both network backends, as root and as an ordinary user, and a negative control.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::support::example::TIME_LIMIT;
use crate::{CommandOutput, ORDEAL, execute, ordeal};

fn valid(result: CommandOutput) {
    let result = result.exits(0);
    assert!(result.stdout.lines().last().unwrap().starts_with("valid"), "{}", result.stdout);
    assert!(result.stdout.lines().count() <= 12, "{}", result.stdout);
    assert!(result.stdout.lines().all(|line| line.chars().count() <= 100), "{}", result.stdout);
    assert!(result.stderr.starts_with("network: "), "{}", result.stderr);
}

#[test]
fn a_short_run_is_valid_and_can_be_shown_and_rechecked() {
    let dir = tempfile::tempdir().expect("a directory");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(dir.path()));
    valid(run_here(&["run", "--time", "6s", "--nodes", "3", "--seed", "7"]));
    assert!(run_here(&["list"]).exits(0).stdout.contains("seed7"));
    assert!(run_here(&["show"]).exits(0).stdout.contains("valid"));
    assert!(run_here(&["check", "latest"]).exits(0).stdout.contains("valid"));
    let path = run_here(&["report"]).exits(0).stdout;
    let report = std::fs::read_to_string(dir.path().join(path.trim())).expect("the report");
    assert!(
        !report.contains("http://") || report.contains("http://www.w3.org"),
        "the report needs no network"
    );
    assert!(!report.contains("https://"), "the report needs no network");
}

#[test]
fn a_run_works_with_the_proxy_backend() {
    let dir = tempfile::tempdir().expect("a directory");
    let args =
        ["run", "--time", "6s", "--nodes", "3", "--seed", "8", "--workload", "append", "--net", "proxy"];
    valid(execute(ordeal(args).current_dir(dir.path())));
}

/// Every planned membership change and leadership transfer is verified and undone.
fn assert_membership_changes(net: &str, seed: &str, workload: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let args = ["run", "--faults", "members,transfer", "--time", "12s", "--nodes", "4", "--json"];
    let more = ["--strategy", "uniform", "--net", net, "--seed", seed, "--workload", workload];
    let result = execute(ordeal(args.into_iter().chain(more)).current_dir(dir.path())).exits(0);
    let summary: serde_json::Value = serde_json::from_str(&result.stdout).expect("one line of JSON");
    assert_eq!(summary["verdict"], "valid", "{summary}");
    let counts = summary["faults"].as_array().expect("counts");
    let kinds: Vec<&str> = counts.iter().filter_map(|count| count["kind"].as_str()).collect();
    assert_eq!(kinds, ["members", "transfer"]);
    for count in counts {
        assert_eq!((&count["planned"], &count["missed"]), (&2.into(), &0.into()), "{count}");
        assert_eq!((&count["verified"], &count["undone"]), (&2.into(), &2.into()), "{count}");
    }
    let shown = execute(ordeal(["show"]).current_dir(dir.path())).exits(0).stdout;
    for part in
        ["members plus n5", "members minus n", "transfer g1 from n", "n5 confirms it", "leads g1 in term"]
    {
        assert!(shown.contains(part), "`{part}` is not in:\n{shown}");
    }
}

#[test]
#[ignore = "long"]
fn membership_changes_and_leadership_transfers_work() {
    assert_membership_changes("auto", "10", "register");
    assert_membership_changes("proxy", "11", "append");
}

#[test]
fn an_ordinary_user_needs_no_root() {
    if !nix::unistd::geteuid().is_root() {
        test_support::skip("not root, so the other tests already run as an ordinary user");
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let program = dir.path().join("ordeal");
    std::fs::copy(ORDEAL, &program).expect("a copy that others may read");
    for (path, mode) in [(dir.path(), 0o777), (program.as_path(), 0o755)] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("permissions");
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups"]).arg(program);
    command.args(["run", "--time", "6s", "--nodes", "3", "--seed", "9", "--workload", "cas"]);
    valid(execute(command.current_dir(dir.path()).env("HOME", dir.path())));
}

#[test]
fn stale_reads_are_found_and_explained() {
    let dir = tempfile::tempdir().expect("a directory");
    let args = ["run", "--read-level", "stale", "--faults", "partition", "--time", "12s", "--seed", "4"];
    let result =
        execute(ordeal(args).args(["--strategy", "uniform", "-v"]).current_dir(dir.path())).exits(10);
    let sentence = result.stdout.lines().last().unwrap_or_default().to_owned();
    for part in ["tale read of k", " had been acknowledged to c", " the partition "] {
        assert!(sentence.contains(part), "`{part}` is not in: {sentence}");
    }
    let path = execute(ordeal(["report"]).current_dir(dir.path())).exits(0).stdout;
    let report = std::fs::read_to_string(dir.path().join(path.trim())).expect("the report");
    assert!(report.contains(" had been acknowledged to c"), "the report says which write");
    let faults = sentence.split_once(" the partition ").unwrap().1;
    assert!(report.contains(&faults.replace('>', "&gt;")), "the report says which partition");
}

/// The nodes are stopped, inspected and resumed, and the run then ends normally.
#[test]
fn a_run_that_stops_at_its_first_violation_saves_the_nodes_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let args =
        ["run", "--read-level", "stale", "--faults", "none", "--nodes", "3", "--time", TIME_LIMIT, "--json"];
    let more = ["--stop-at-violation", "--seed", "4"];
    let result = execute(ordeal(args.into_iter().chain(more)).current_dir(dir.path())).exits(10);
    let summary: serde_json::Value = serde_json::from_str(&result.stdout).expect("one line of JSON");
    assert!(summary["stopped"]["frozen_ns"].is_u64() && summary["recovery_ms"].is_u64(), "{summary}");
    assert_eq!(summary["findings"].as_array().map(Vec::len), Some(1), "nothing else went wrong: {summary}");
    let stopped = dir.path().join("ordeal-runs/latest/stopped");
    let read = |name: &str| std::fs::read_to_string(stopped.join(name)).expect("it is kept");
    let status = read("status");
    assert!(status.contains(" is stopped, all ") && status.contains(", leads, last "), "{status}");
    assert!(
        read("n1.log").contains("frame ") && read("n1.stderr").contains("INFO"),
        "the node's WAL and stderr are saved"
    );
    let other = execute(&mut ordeal(["run", "--stop-at-violation", "--workload", "cas"])).exits(2);
    assert!(other.stderr.contains("cannot be checked online"), "{}", other.stderr);
}

#[test]
fn the_same_seed_gives_the_same_plan() {
    let plan =
        |seed: &str| execute(&mut ordeal(["run", "--dry-run", "--json", "--seed", seed])).exits(0).stdout;
    assert_eq!(plan("11"), plan("11"));
    assert_ne!(plan("11"), plan("12"));
}

#[test]
fn uniform_plans_are_those_of_the_first_release() {
    let args =
        ["run", "--strategy", "uniform", "--dry-run", "--seed", "42", "--groups", "2", "--time", "10s"];
    let plan = execute(&mut ordeal(args)).exits(0).stdout;
    let released = include_str!("../../releases/uniform-seed42.schedule").replace(" strain ", " limit ");
    let lines: Vec<&str> = plan.lines().filter(|line| !line.starts_with('#')).collect();
    // A machine may lack packet, power, disk and clock faults, of which there are two each.
    assert!(lines.len() + 8 >= released.lines().count(), "{plan}");
    assert!(lines.iter().all(|line| released.lines().any(|old| old == *line)), "{plan}");
}

#[test]
#[ignore = "long"]
fn episodes_reach_their_situations_and_are_stored_for_replay() {
    let dir = tempfile::tempdir().unwrap();
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(dir.path()));
    let episodes = "0 episode depose-leader for 1\n0 episode lagging-follower for 1\n".repeat(3);
    let settings =
        "set nodes 3\nset time 1s\nset node-arg --snapshot-entries=20\nset node-arg --trailing-entries=0\n";
    std::fs::write(dir.path().join("episodes"), format!("{settings}{episodes}")).unwrap();
    let summary =
        crate::json(&run_here(&["run", "--schedule", "episodes", "--seed", "1", "--json"]).exits(0).stdout);
    let coverage = &summary["coverage"];
    for metric in [
        "leader_changes",
        "operations_during_faults",
        "deposed_leader_reads",
        "snapshots_installed",
        "failover_ms",
    ] {
        assert!(coverage[metric].as_u64() > Some(0), "{metric}: {coverage}");
    }
    assert!(coverage["never_reached"].as_array().unwrap().contains(&"pause fault".into()), "{coverage}");
    let stored = run_here(&["run", "--schedule", "ordeal-runs/latest/schedule", "--dry-run"]).exits(0).stdout;
    assert_eq!(
        (stored.matches(" episode ").count(), stored.matches("--heartbeat").count()),
        (6, 1),
        "{stored}"
    );

    std::fs::write(dir.path().join("empty"), "").unwrap();
    run_here(&["run", "--schedule", "empty", "--dry-run"]).exits(0).stderr_has("has no faults");
}

#[test]
fn doctor_reports_the_network_backend() {
    let result = execute(&mut ordeal(["doctor"])).exits(0);
    let verdict = result.stdout.lines().last().unwrap_or_default();
    let is_kernel = verdict.contains("with the kernel backend") && verdict.contains("iptables");
    assert!(is_kernel || verdict.contains("with the proxy backend"), "{}", result.stdout);
}

/// One run meets a generous requirement and breaks an impossible one: a success on every shard each
/// millisecond.
#[test]
#[ignore = "long"]
fn availability_requirements_are_met_or_broken() {
    let dir = tempfile::tempdir().expect("a directory");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(dir.path()));
    let args = ["run", "--faults", "kill", "--time", "8s", "--nodes", "3", "--seed", "12"];
    valid(run_here(&[&args[..], &["--require", "recover<1m,kill.gap<1m"]].concat()));
    let met = run_here(&["check", "latest", "--require", "first<1m"]).exits(0);
    assert!(met.stdout.contains("availability: worst of "), "{}", met.stdout);
    let broken =
        run_here(&["check", "latest", "--require", "recover<1m", "--require", "kill.gap<1ms"]).exits(15);
    let last_line = broken.stdout.lines().last().unwrap_or_default();
    for part in [
        "availability: kill.gap<1ms is violated: shard s",
        " had no successful operation for ",
        " under kill n",
    ] {
        assert!(last_line.contains(part), "`{part}` is not in: {last_line}");
    }
    let malformed = run_here(&["check", "latest", "--require", "recover<fast"]).exits(2);
    assert!(malformed.stderr.contains("kill.recover<2s"), "an example: {}", malformed.stderr);
    let inapplicable = run_here(&["check", "latest", "--require", "partition.gap<1s"]).exits(2);
    assert!(inapplicable.stderr.contains("the run has no such fault"), "{}", inapplicable.stderr);
    let file = dir.path().join("ordeal-runs/latest/history.jsonl");
    let file = file.to_str().expect("a UTF-8 path");
    let bare = run_here(&["check", file, "--require", "gap<1s"]).exits(2);
    assert!(bare.stderr.contains("no faults are known"), "{}", bare.stderr);
}

/// Shards migrate and groups join and leave while clients write. Every change is verified and the run is
/// valid.
#[test]
#[ignore = "long"]
fn shards_move_and_no_client_notices() {
    let dir = tempfile::tempdir().expect("a directory");
    let args = ["run", "--groups", "2", "--faults", "move-shards,join-leave", "--time", "12s", "--json"];
    let result = execute(
        ordeal(args.into_iter().chain(["--seed", "5", "--strategy", "uniform"])).current_dir(dir.path()),
    )
    .exits(0);
    let summary: serde_json::Value = serde_json::from_str(&result.stdout).expect("one line of JSON");
    assert_eq!(summary["verdict"], "valid", "{summary}");
    let counts = summary["faults"].as_array().expect("counts");
    let kinds: Vec<&str> = counts.iter().filter_map(|count| count["kind"].as_str()).collect();
    assert_eq!(kinds, ["move_shards", "join_leave"]);
    for count in counts {
        assert_eq!((&count["planned"], &count["verified"]), (&2.into(), &2.into()), "{count}");
    }
    let shown = execute(ordeal(["show"]).current_dir(dir.path())).exits(0).stdout;
    for part in ["owns no shard", "previously by g"] {
        assert!(shown.contains(part), "`{part}` is not in:\n{shown}");
    }
}
