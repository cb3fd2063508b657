//! Data directories and runs written by earlier releases still open. `tests/releases` has one archive per
//! release.

use std::path::Path;
use std::process::Command;

use test_support::{Need, require};

use crate::support::example::Example;
use crate::{ORDEAL, execute, json, ordeal};

#[test]
fn every_released_archive_opens() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let files = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let archives: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "xz")).collect();
    assert!(!archives.is_empty());
    test_support::cluster_slots(1);
    for archive in archives {
        let checked =
            execute(Command::new("bash").arg(dir.join("compat.sh")).arg(ORDEAL).arg(archive)).exits(0);
        assert!(checked.stdout.ends_with("of 200: 200\n"), "{}", checked.stdout);
    }
}

#[test]
fn runs_with_version_1_of_the_workload_file_open() {
    let (dir, archive) = (tempfile::tempdir().unwrap(), "tests/releases/workload-1/runs.tar.xz");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
    execute(Command::new("tar").arg("-xJf").arg(archive).current_dir(&dir)).exits(0);
    for (run, code) in [("mixed", 0), ("log", 0), ("tickets", 10)] {
        let command = |args: &[&str]| execute(ordeal(args).arg(dir.path().join(run)));
        assert_eq!(json(&command(&["show", "--json"]).exits(0).stdout)["settings"]["workload"], run);
        command(&["report", "--again"]).exits(0);
        command(&["check"]).exits(code);
    }
}

#[test]
fn a_run_with_version_1_of_the_jobs_file_keeps_its_verdict_its_names_and_its_table() {
    let dir = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/jobs-1/run.tar.xz");
    execute(Command::new("tar").arg("-xJf").arg(archive).current_dir(&dir)).exits(0);
    let command = |args: &[&str]| execute(ordeal(args).arg(dir.path().join("run")));
    let shown = json(&command(&["show", "--json"]).exits(0).stdout);
    assert_eq!(shown["problems"][0]["signature"], "violation: lost job");
    assert_eq!(shown["coverage"]["by_role"]["worker"]["kill"]["faults"], 1);
    assert!(command(&["show"]).exits(0).stdout.contains("kill worker1"));
    command(&["report", "--again"]).exits(0);
    assert!(command(&["check"]).exits(10).stdout.lines().last().unwrap().contains("kill worker1"));
}

#[test]
fn the_runs_backup_and_nightly_store_of_c10d5e2_open() {
    test_support::cluster_slots(1);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/c10d5e2/compat-c10d5e2.sh");
    assert_eq!(execute(Command::new("bash").arg(script).arg(ORDEAL)).exits(0).stdout, "compatible\n");
}

#[test]
#[ignore = "long"]
fn the_cluster_runs_night_export_and_crash_test_of_5e7d84f_open() {
    check_release("5e7d84f");
}

#[test]
#[ignore = "long"]
fn the_cluster_runs_and_crash_test_of_d392dd6_open() {
    check_release("d392dd6");
}

#[test]
#[ignore = "long"]
fn the_clusters_runs_night_and_crash_test_of_f8eb0fd_open() {
    check_release("f8eb0fd");
}

#[test]
#[ignore = "long"]
fn the_grown_cluster_backup_runs_and_night_of_437a387_open() {
    check_release("437a387");
}

#[test]
#[ignore = "long"]
fn the_secret_shrunk_run_export_night_and_table_of_96000fc_open() {
    check_release("96000fc");
}

/// The signatures are those that the nights of earlier releases gave these runs.
#[test]
fn runs_with_and_without_version_1_of_the_problems_file_have_their_signatures() {
    for (archive, run, expected) in [
        (
            "problems-1/run.tar.xz",
            "run",
            ["crash", "cluster failure: a node exited, exit code 3: FATAL: no log #"],
        ),
        (
            "workload-1/runs.tar.xz",
            "tickets",
            ["anomaly", "violation: ticket # of desk b was handed out twice"],
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(archive);
        execute(Command::new("tar").arg("-xJf").arg(archive).current_dir(&dir)).exits(0);
        let shown = json(&execute(ordeal(["show", "--json"]).arg(dir.path().join(run))).exits(0).stdout);
        assert_eq!([&shown["problems"][0]["kind"], &shown["problems"][0]["signature"]], expected);
    }
}

#[test]
fn a_run_with_version_1_of_the_warnings_and_availability_files_shows_both() {
    let dir = Example::unpacked("tests/releases/warnings-1/run.tar.xz");
    let shown = json(&execute(ordeal(["show", "--json"]).arg(dir.path("run"))).exits(0).stdout);
    let warnings = shown["warning_details"].as_array().unwrap();
    let kinds = Vec::from_iter(warnings.iter().map(|warning| &warning["kind"]));
    assert_eq!(kinds, ["dead-thread", "extra-leaders", "no-writes"]);
    assert_eq!(shown["write_availability"]["worst"][0]["gap"]["ns"], 68_278_164);
    assert_eq!(shown["read_availability"]["worst"][0]["gap"]["ns"], 1_547_491);
}

/// Runs the script of a release whose archive needs simulated disks.
fn check_release(commit: &str) {
    if require(&[Need::SimulatedDisks, Need::Program("python3")]) {
        test_support::cluster_slots(1);
        let script =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/releases/{commit}/compat-{commit}.sh"));
        assert_eq!(execute(Command::new("bash").arg(script).arg(ORDEAL)).exits(0).stdout, "compatible\n");
    }
}
