//! Data directories and runs written by earlier releases still open. `tests/releases` has one archive per
//! release.

use std::path::Path;
use std::process::Command;

use crate::{ORDEAL, execute, json, ordeal};

#[test]
fn every_released_archive_opens() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let files = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let archives: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "xz")).collect();
    assert!(!archives.is_empty());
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
fn the_runs_backup_and_nightly_store_of_c10d5e2_open() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/c10d5e2/compat-c10d5e2.sh");
    assert_eq!(execute(Command::new("bash").arg(script).arg(ORDEAL)).exits(0).stdout, "compatible\n");
}
