//! Operating system errors for locks, directories and space cause neither a signal nor a retry.

use std::fs;
use std::path::Path;
use std::process::Command;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use ordeal_wal::{Batch, Shortage, Wal, WalError};

use crate::basic::entries;
use crate::common::options;

/// Passes the small file system's directory to the test's child process.
const SMALL_DISK: &str = "ORDEAL_WAL_TEST_SMALL_DISK";

/// Passes the log directory to the child process that runs out of file descriptors.
const FEW_DESCRIPTORS: &str = "ORDEAL_WAL_TEST_FEW_DESCRIPTORS";

fn open(dir: &Path) -> Wal {
    Wal::open(dir, options()).expect("healthy").0
}

#[test]
fn a_forked_child_does_not_keep_the_log_locked() {
    let dir = tempfile::tempdir().unwrap();
    let mut wal = open(dir.path());
    // Between fork and exec, a child holds all descriptors of this process, including the lock's.
    let children = std::thread::spawn(|| {
        for _ in 0..300 {
            let _ = Command::new("true").status();
        }
    });
    while !children.is_finished() {
        drop(wal);
        wal = open(dir.path());
    }
    children.join().unwrap();
}

#[test]
fn a_file_where_the_directory_should_be_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, b"").unwrap();
    assert!(matches!(Wal::open(&file, options()), Err(WalError::Io { .. })));
    assert!(matches!(Wal::open(&file.join("below"), options()), Err(WalError::Io { .. })));
}

#[test]
fn failing_to_create_a_segment_poisons_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let mut wal = open(&path);
    fs::remove_dir_all(&path).unwrap();
    let (_, error) = fill(&mut wal, 1);
    assert!(matches!(error, WalError::Io { .. }), "{error}");
    let error = wal.mark().unwrap_err();
    assert!(error.to_string().starts_with("log is unusable after an earlier failure: "), "{error}");
}

/// Commits entries until one is refused. Returns its index and the error.
fn fill(wal: &mut Wal, mut index: u64) -> (u64, WalError) {
    loop {
        let mut batch = Batch::new();
        batch.entry(1, index, 1, &[&[6; 5000]]);
        match wal.commit(&mut batch) {
            Ok(()) => index += 1,
            Err(error) => return (index, error),
        }
    }
}

#[test]
fn a_full_disk_is_an_error_and_never_a_signal() {
    if let Some(disk) = std::env::var_os(SMALL_DISK) {
        return on_a_small_disk(&Path::new(&disk).join("log"));
    }
    // A private namespace lets an ordinary user mount, and removes the mount on exit.
    let dir = tempfile::tempdir().unwrap();
    let this = std::env::current_exe().unwrap();
    let script = "mount -t tmpfs -o size=400k none \"$1\" || exit 77; shift; exec \"$@\"";
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", script, "sh"])
        .arg(dir.path())
        .arg(this);
    command.args(["--exact", "os_errors::a_full_disk_is_an_error_and_never_a_signal", "--nocapture"]);
    let Ok(output) = command.env(SMALL_DISK, dir.path()).output() else {
        test_support::skip("mounting a small file system needs the `unshare` command");
        return;
    };
    let stderr = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(77) || stderr.starts_with("unshare:") {
        test_support::skip(&format!("cannot mount a small file system: {stderr}"));
        return;
    }
    assert!(output.status.success(), "{:?}: {stderr}", output.status);
}

fn on_a_small_disk(dir: &Path) {
    let mut wal = open(dir);
    let (refused, error) = fill(&mut wal, 1);
    assert!(matches!(error, WalError::NoSpace { shortage: Shortage::Disk, .. }), "{error}");
    assert!(error.to_string().contains("\nhint: df -h /"), "{error}");
    assert!(refused > 10);
    // A retry is refused too, and nothing is lost.
    assert_eq!(fill(&mut wal, refused).0, refused);
    assert_eq!(entries(&wal, 1).len() as u64, refused - 1);
    // Compaction still fits on the disk and frees space for more entries, before and after a restart.
    let mut compact = Batch::new();
    compact.compact(1, refused);
    wal.commit(&mut compact).unwrap();
    let (next, _) = fill(&mut wal, refused);
    assert!(next > refused + 5, "{refused} to {next}");
    compact.clear();
    compact.compact(1, next);
    wal.commit(&mut compact).unwrap();
    wal.mark().unwrap();
    drop(wal);
    let mut wal = open(dir);
    assert!(fill(&mut wal, next).0 > next + 5);
}

#[test]
fn running_out_of_descriptors_is_a_recoverable_error() {
    if let Some(dir) = std::env::var_os(FEW_DESCRIPTORS) {
        return with_few_descriptors(Path::new(&dir));
    }
    // Run in a child process, because the limit would affect all tests in this one.
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    let this = "os_errors::running_out_of_descriptors_is_a_recoverable_error";
    command.args(["--exact", this, "--nocapture"]).env(FEW_DESCRIPTORS, dir.path());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn with_few_descriptors(dir: &Path) {
    let mut wal = open(dir);
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, 0, hard).unwrap();
    let (refused, error) = fill(&mut wal, 1);
    assert!(matches!(error, WalError::NoSpace { shortage: Shortage::Descriptors, .. }), "{error}");
    assert!(error.to_string().ends_with("\nhint: ulimit -n"), "{error}");
    let mut vote = Batch::new();
    vote.hard_state(1, 2, 3);
    wal.commit(&mut vote).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, soft, hard).unwrap();
    let mut more = Batch::new();
    more.entry(1, refused, 1, &[&[6; 5000]]);
    wal.commit(&mut more).unwrap();
    assert_eq!(entries(&wal, 1).len() as u64, refused);

    // Leave one live entry in the oldest segment, so that reclaiming it has to open and read it.
    let mut batch = Batch::new();
    batch.compact(1, refused);
    batch.entry(2, 1, 1, &[b"stays"]);
    wal.commit(&mut batch).unwrap();
    for index in 1..=100 {
        batch.clear();
        batch.entry(3, index, 1, &[&[7; 5000]]);
        batch.compact(3, index);
        wal.commit(&mut batch).unwrap();
    }
    setrlimit(Resource::RLIMIT_NOFILE, 0, hard).unwrap();
    let error = wal.reclaim().unwrap_err();
    assert!(matches!(error, WalError::NoSpace { shortage: Shortage::Descriptors, .. }), "{error}");
    setrlimit(Resource::RLIMIT_NOFILE, soft, hard).unwrap();
    wal.reclaim().unwrap();
    assert_eq!(entries(&wal, 2).len(), 1);
}
