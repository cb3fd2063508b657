//! Skips tests that this machine cannot run, and keeps a list of them.
//!
//! A test never asks Ordeal whether it can run, since a regression would then switch off its own test. It calls
//! [`require`], which probes the machine with standard tools. libtest counts a skipped test as passed, so each skip
//! is printed at once and again by the last test target. With `ORDEAL_REQUIRE_ALL=1`, a skip is a failure.

mod needs;
mod ports;
mod python;
mod slots;
mod threads;
mod times;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;

pub use needs::Need;
pub use ports::reserved_listener;
pub use python::path_without_python_shim;
pub use slots::cluster_slots;
pub use threads::check_on_this_thread;

/// Returns whether the machine meets all `needs`. If it does not, the calling test counts as skipped.
#[must_use]
#[track_caller]
pub fn require(needs: &[Need<'_>]) -> bool {
    let Some(reason) = needs.iter().find_map(|need| need.unmet()) else { return true };
    skip(&reason);
    false
}

/// Records that the calling test, or a part of it, does not run.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(!is_strict(), "ORDEAL_REQUIRE_ALL forbids skipping this test: {reason}");
    record(&current_test(), reason);
}

/// Like [`skip`], but never a failure: public data is not in the repository, and CI cannot install it.
pub fn skip_without_corpus(reason: &str) {
    record(&current_test(), reason);
}

/// Whether a skip is a failure.
#[must_use]
pub fn is_strict() -> bool {
    std::env::var_os("ORDEAL_REQUIRE_ALL").is_some_and(|value| !value.is_empty() && value != "0")
}

/// Prints a skip and adds it to the list. Test targets with their own `main` call this directly.
pub fn record(test: &str, reason: &str) {
    let program = std::env::current_exe().expect("the test's path");
    let name = program.file_name().expect("a file name").to_string_lossy();
    let target = name.rsplit_once('-').map_or(&*name, |(target, _hash)| target);
    let line = format!("{target} {test}: {}\n", Vec::from_iter(reason.split_whitespace()).join(" "));
    // libtest captures `eprintln!`, but not this.
    io::stderr().write_all(format!("SKIPPED {line}").as_bytes()).expect("stderr");
    let mut list = OpenOptions::new().create(true).append(true).open(list_path()).expect("the list of skips");
    list.write_all(line.as_bytes()).expect("the list of skips");
}

/// Removes the list of this `cargo test` and returns its lines.
#[must_use]
pub fn take_skipped() -> Vec<String> {
    let path = list_path();
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        text => text.expect("the list of skips"),
    };
    fs::remove_file(path).expect("the list of skips");
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    lines.sort();
    lines.dedup();
    lines
}

fn current_test() -> String {
    std::thread::current().name().unwrap_or("unnamed").to_owned()
}

/// All test executables share the list. Its name has the pid and the start time of their common parent.
fn list_path() -> PathBuf {
    const START_TIME: usize = 19;
    let cargo = std::os::unix::process::parent_id();
    let stat = fs::read_to_string(format!("/proc/{cargo}/stat")).unwrap_or_default();
    let started = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(START_TIME));
    let name = format!("skipped-by-{cargo}-{}.txt", started.unwrap_or_default());
    shared_file(&name)
}

/// Returns a path that is the same for all test executables. Each lies in its own `build/PACKAGE/HASH/out`.
fn shared_file(name: &str) -> PathBuf {
    let program = std::env::current_exe().expect("the test's path");
    let build = program.ancestors().find(|dir| dir.ends_with("build"));
    build.expect("the test lies in Cargo's build directory").with_file_name(name)
}
