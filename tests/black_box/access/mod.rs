//! Reaching a local cluster: detaching, discovery, logs, HTTP, TLS and other users.

pub(super) mod http;
mod http_protocol;
mod naming;
mod tls;
mod users;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};

use crate::{ChildGuard, CommandOutput, ORDEAL, execute, ordeal, processes_of, wait_until};

/// A detached cluster in the default directory of a temporary working directory.
pub(super) struct Detached {
    cwd: tempfile::TempDir,
}

impl Detached {
    pub(super) fn up(flags: &[&str]) -> Detached {
        let cluster = Detached { cwd: tempfile::tempdir().unwrap() };
        cluster.start(flags);
        cluster
    }

    pub(super) fn start(&self, flags: &[&str]) {
        // The absolute path marks its processes.
        let dir = self.dir();
        self.run(&[&["cluster", "up", "--detach", "--dir", dir.to_str().unwrap()], flags].concat()).exits(0);
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.cwd.path().join("ordeal-cluster")
    }

    pub(super) fn run(&self, args: &[&str]) -> CommandOutput {
        execute(ordeal(args).current_dir(&self.cwd))
    }

    pub(super) fn kv(&self, args: &[&str]) -> CommandOutput {
        self.run(&[&["kv", "--timeout", "30s"], args].concat())
    }

    /// A variable as a shell has it after `eval "$(ordeal cluster env)"`.
    pub(super) fn variable(&self, name: &str) -> String {
        let script = format!("eval \"$(\"$0\" cluster env)\" && printf %s \"${name}\"");
        let mut shell = Command::new("sh");
        execute(shell.args(["-c", &script, ORDEAL]).env("ORDEAL_CLUSTER", self.dir())).exits(0).stdout
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        self.run(&["cluster", "down"]);
        kill_all(self.cwd.path());
    }
}

pub(super) fn kill_all(marker: &Path) {
    for (pid, _) in processes_of(marker) {
        let _killed = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

#[test]
fn a_detached_cluster_is_found_without_endpoints_and_keeps_its_data() {
    let cluster = Detached::up(&[]);
    cluster.kv(&["put", "greeting", "hello"]).exits(0);
    assert_eq!(cluster.variable("ORDEAL_ENDPOINTS").split(',').count(), 3);
    assert_eq!(std::fs::metadata(cluster.dir()).unwrap().permissions().mode() & 0o777, 0o700);
    cluster.run(&["cluster", "up", "--detach"]).exits(13).reports_error("already");

    let logs = cluster.run(&["cluster", "logs"]).exits(0).stdout;
    assert!(["  cluster  ", "  n1  ", "  n3  "].iter().all(|source| logs.contains(source)), "{logs}");
    assert_eq!(cluster.run(&["cluster", "logs", "n2", "--tail", "2"]).exits(0).stdout.lines().count(), 2);
    cluster.run(&["cluster", "logs", "n7"]).exits(13).reports_error("n7");

    let url = cluster.variable("ORDEAL_HTTP");
    let mut follow = ordeal(["cluster", "logs", "--follow"]);
    let mut follower = ChildGuard(follow.current_dir(&cluster.cwd).stdout(Stdio::null()).spawn().unwrap());
    cluster.run(&["cluster", "down"]).exits(0);
    assert!(follower.0.wait().unwrap().success());
    wait_until("its processes are gone", || processes_of(&cluster.dir()).is_empty());
    cluster.kv(&["get", "greeting"]).exits(2).reports_error("no cluster runs");

    cluster.start(&[]);
    assert_eq!(cluster.kv(&["get", "greeting"]).exits(0).stdout, "hello\n");
    assert_eq!(cluster.variable("ORDEAL_HTTP"), url);
    // The endpoints file outlives a killed cluster, and must not be believed.
    kill_all(&cluster.dir());
    wait_until("it is not found", || cluster.run(&["cluster", "env"]).code == Some(13));
}

#[test]
fn a_detached_cluster_that_cannot_start_reports_why() {
    let cluster = Detached { cwd: tempfile::tempdir().unwrap() };
    let up = ["cluster", "up", "--detach", "--net", "proxy", "--node-arg=--no-such-flag"];
    cluster.run(&up).exits(13).stderr_has("--no-such-flag");
}

#[test]
fn a_foreground_cluster_survives_a_closed_pipe_and_nohup() {
    let cluster = Detached { cwd: tempfile::tempdir().unwrap() };
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new("nohup");
    command.args([ORDEAL, "cluster", "up", "--nodes", "1", "--net", "proxy", "--dir"]).arg(cluster.dir());
    command.stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer);
    let mut up = ChildGuard(command.spawn().unwrap());
    let answers = || execute(ordeal(["cluster", "status", "--dir"]).arg(cluster.dir())).code == Some(0);
    wait_until("it answers", answers);
    let status = std::fs::read_to_string(format!("/proc/{}/status", up.0.id())).unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    assert_eq!(u64::from_str_radix(ignored.trim(), 16).unwrap() & 1, 1, "SIGHUP stays ignored");
    kill(Pid::from_raw(up.0.id().try_into().unwrap()), Signal::SIGHUP).unwrap();
    assert!(answers());
    cluster.run(&["cluster", "down"]).exits(0);
    assert!(up.0.wait().unwrap().success());
}

#[test]
fn hints_quote_the_directory() {
    let cwd = tempfile::tempdir().unwrap();
    let mut status = ordeal(["cluster", "status", "--dir", "my cluster; x"]);
    execute(status.current_dir(&cwd)).exits(13).stderr_has("ordeal cluster up --dir 'my cluster; x'");
}

#[test]
fn a_forbidden_directory_is_not_reported_as_a_stopped_cluster() {
    let cwd = tempfile::tempdir().unwrap();
    let (dir, program) = (cwd.path().join("cluster"), cwd.path().join("ordeal"));
    std::fs::create_dir(&dir).unwrap();
    std::fs::set_permissions(&dir, Permissions::from_mode(0o000)).unwrap();
    std::fs::set_permissions(&cwd, Permissions::from_mode(0o755)).unwrap();
    // Another user may be unable to reach the build directory.
    execute(Command::new("cp").arg(ORDEAL).arg(&program)).exits(0);
    let mut status = Command::new(program);
    if geteuid().is_root() {
        status.uid(65534).gid(65534);
    }
    let result = execute(status.args(["cluster", "status", "--dir"]).arg(&dir));
    std::fs::set_permissions(&dir, Permissions::from_mode(0o700)).unwrap();
    assert!(!result.exits(13).reports_error("Permission denied").stderr.contains("no cluster runs"));
}
