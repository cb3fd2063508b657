//! The temporary directory in which a test runs its commands, and the ways to let a run reach its goal.
//!
//! `--time` is real time, so a busy machine does less in it. A test that asserts on how much a run has done names that
//! goal instead: operations and faults with `--until`, episodes with [`timed_episodes`], and anything that a command
//! can see with [`script_until`]. A fault that needs earlier operations waits for them with `on answer`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use test_support::{Need, require};

use crate::{CommandOutput, execute, json, ordeal};

/// The time of a run that ends at its goal. Only a test that fails gets that far.
pub(crate) const TIME_LIMIT: &str = "3m";

/// Returns a schedule whose episodes all run, however slow the machine is. A test that asserts what an episode has
/// reached uses this or `--time auto`, because `--time` would skip or shorten episodes.
pub(crate) fn timed_episodes(settings: &str, names: &[&str]) -> String {
    let episodes = (1..).zip(names).map(|(seed, name)| format!("0 episode {name} seed {seed} for 1\n"));
    format!("{settings}\n{}", String::from_iter(episodes))
}

/// Like [`timed_episodes`], for episodes that end at their goal. Their usual deadline of 5 s does not cut them short.
pub(crate) fn patient_episodes(settings: &str, names: &[&str]) -> String {
    timed_episodes(settings, names).replace(" for 1\n", " for 30\n")
}

/// Returns a test command that waits for `seconds`, and then until the shell command `goal` succeeds in the run's directory.
///
/// As a `singleton_driver_`, it also ends the run.
pub(crate) fn script_until(seconds: u32, goal: &str) -> String {
    format!("#!/bin/sh -e\ncd ../../..\nsleep {seconds}\nuntil {goal}; do sleep 0.1; done\n")
}

/// A temporary working directory, with the files of an example or of the test itself.
pub(crate) struct Example(pub(crate) TempDir);

impl Example {
    pub(crate) fn empty() -> Example {
        Example(tempfile::tempdir().expect("a directory"))
    }

    /// Returns a directory with the files of `ordeal system init`.
    pub(crate) fn new() -> Example {
        let example = Example::empty();
        example.run("system init .").exits(0);
        example
    }

    /// Returns a copy of the files in a directory of the repository.
    pub(crate) fn copy_of(source: &str) -> Example {
        let example = Example::empty();
        for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(source)).expect(source).flatten()
        {
            if entry.path().is_file() {
                fs::copy(entry.path(), example.path(entry.file_name())).expect("a copy");
            }
        }
        example
    }

    /// Returns the contents of an archive of the repository.
    pub(crate) fn unpacked(archive: &str) -> Example {
        let example = Example::empty();
        example.unpack(archive, ".");
        example
    }

    /// Skips the test unless the machine can run `system`. If it can, `ordeal doctor` must agree.
    pub(crate) fn needing(system: &str) -> Option<Example> {
        let server = match system {
            "etcd" => Need::Program("etcd"),
            "nats" => Need::Program("nats-server"),
            "postgres" => Need::Command("ls /usr/lib/postgresql/*/bin/initdb || command -v initdb"),
            "redis" => Need::Program("redis-server"),
            "system.toml" => Need::Program("python3"),
            "zookeeper" => Need::Command("command -v java && ls /usr/share/java/zookeeper.jar"),
            _ => panic!("no probe for {system}"),
        };
        require(&[Need::KernelNetwork, server]).then(|| {
            let example = Example::new();
            example.run(&format!("system list {system}")).exits(0);
            example.run(&format!("doctor --system {system}")).exits(0);
            example
        })
    }

    /// Returns an empty directory, unless the machine cannot mount a simulated disk or fails the shell command `probe`.
    pub(crate) fn with_simulated_disk(probe: &str) -> Option<Example> {
        require(&[Need::SimulatedDisks, Need::Command(probe)]).then(Example::empty)
    }

    pub(crate) fn root(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.root().join(name)
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = ordeal(line.split(' '));
        command.current_dir(self.root()).env("TMPDIR", self.root());
        command
    }

    pub(crate) fn run(&self, line: &str) -> CommandOutput {
        execute(&mut self.command(line))
    }

    /// Copies a file from the repository's `examples`.
    pub(crate) fn copy_example(&self, name: &str, file: &str) {
        let root = env!("CARGO_MANIFEST_DIR");
        let text = fs::read_to_string(format!("{root}/examples/{name}/{file}")).expect(file);
        self.write(file, &text);
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).expect(file)
    }

    /// Writes a file, and creates the directories that lead to it.
    pub(crate) fn write(&self, file: &str, text: &str) {
        let path = self.path(file);
        fs::create_dir_all(path.parent().expect(file)).expect(file);
        fs::write(path, text).expect(file);
    }

    /// Writes an executable file.
    pub(crate) fn write_program(&self, file: &str, text: &str) {
        self.write(file, text);
        fs::set_permissions(self.path(file), Permissions::from_mode(0o755)).expect(file);
    }

    /// Unpacks an archive of the repository into the directory `dir`, which it creates.
    pub(crate) fn unpack(&self, archive: &str, dir: &str) {
        fs::create_dir_all(self.path(dir)).expect(dir);
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
        execute(Command::new("tar").arg("-xJf").arg(archive).current_dir(self.path(dir))).exits(0);
    }

    /// Runs a command with `--json`, and returns its result.
    #[track_caller]
    pub(crate) fn json(&self, line: &str, code: i32) -> Value {
        json(&self.run(&format!("{line} --json")).exits(code).stdout)
    }

    pub(crate) fn edit(&self, file: &str, from: &str, to: &str) {
        let text = self.read(file);
        assert!(text.contains(from), "{file} lacks {from}");
        self.write(file, &text.replacen(from, to, 1));
    }
}
