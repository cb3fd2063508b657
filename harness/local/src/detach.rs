//! `ordeal cluster up --detach`: runs the same command line in a session of its own, and waits until the
//! cluster serves. A new cluster that does not serve is stopped. An existing one keeps running, so that it can be
//! repaired.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_client::local::LocalCluster;
use ordeal_client::{Client, ClientConfig};
use ordeal_lab::is_inside;
use ordeal_output::exit::Cause;
use ordeal_output::progress::say;
use ordeal_system::file::FILE_NAME;

use super::control::{self, Control, Request, Response};
use super::manifest::ClusterManifest;
use super::{access, dir_flag};

/// The output of the detached process, in the cluster's directory.
pub(super) const LOG: &str = "cluster.log";
/// Set in the detached process.
const VARIABLE: &str = "ORDEAL_CLUSTER_DETACHED";
/// Longer than any node may take to start, so that its own error is reported.
const SERVE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for the other nodes to elect leaders. Waiting neither ends a quarantine nor starts a node that has exited.
const IMPAIRED_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// In the detached process, leaves the terminal's session and returns true.
pub(super) fn enter() -> anyhow::Result<bool> {
    let is_detached = std::env::var_os(VARIABLE).is_some();
    // A cluster that was wiped has its session already.
    if is_detached && !is_inside() && nix::unistd::getsid(None) != Ok(Pid::this()) {
        nix::unistd::setsid().context("start a new session")?;
    }
    Ok(is_detached)
}

/// Runs this command line again, as the detached process.
pub(super) fn spawn(stdout: File, stderr: File) -> anyhow::Result<Child> {
    let mut command = Command::new(std::env::current_exe().context("find this program's own file")?);
    command.args(std::env::args_os().skip(1)).env(VARIABLE, "1");
    command.stdin(Stdio::null()).stdout(stdout).stderr(stderr);
    command.spawn().context("start the cluster")
}

/// Starts the detached process. If it fails, repeats its output and returns its exit code.
pub(super) fn start(dir: &Path) -> anyhow::Result<u8> {
    // Fails if a cluster is running here, before its log is replaced.
    drop(Control::listen(dir)?);
    let is_new = !dir.join(ClusterManifest::FILE).exists();
    let path = dir.join(LOG);
    let log = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    let mut child = spawn(log.try_clone()?, log)?;
    let mut started = Instant::now();
    let mut impaired_since = None;
    loop {
        let output = || std::fs::read_to_string(&path).unwrap_or_default();
        let is_remark = |line: &&str| line.starts_with("warning: ") || line.starts_with("note: ");
        let repeat_warnings = || {
            for line in output().lines().filter(is_remark) {
                say(line);
            }
        };
        if let Some(status) = child.try_wait()? {
            say(output().trim_end());
            let code = status.code().and_then(|code| u8::try_from(code).ok()).filter(|&code| code != 0);
            return Ok(code.unwrap_or(Cause::SetUp.code()));
        }
        let mut ready =
            LocalCluster::find(dir)?.and_then(|it| Some((it, control::send(dir, &Request::Status).ok()?)));
        // The start has time limits of its own.
        if ready.take_if(|(_, status)| matches!(status, Response::Starting { .. })).is_some() {
            started = Instant::now();
        }
        let is_impaired = matches!(&ready, Some((_, Response::Status(nodes))) if nodes.iter().any(|node| node.state != "up"));
        impaired_since = is_impaired.then(|| impaired_since.unwrap_or_else(Instant::now));
        let is_running = ready.is_some();
        if let Some((cluster, _)) = ready.filter(|(cluster, _)| serves(dir, cluster)) {
            repeat_warnings();
            if let Response::Refused(problem) = control::send(dir, &Request::StartProblem)? {
                bail!("the cluster does not serve: {problem}\n{}", repair_hint(dir));
            }
            access::announce(dir, &cluster)?;
            say(&format!("hint: stop it with: ordeal cluster down{}", dir_flag(dir)));
            return Ok(0);
        }
        if started.elapsed() >= SERVE_TIMEOUT
            || impaired_since.is_some_and(|it| it.elapsed() >= IMPAIRED_TIMEOUT)
        {
            repeat_warnings();
            if is_running && !is_new {
                bail!(
                    "the cluster did not serve within {} s\n{}",
                    started.elapsed().as_secs(),
                    repair_hint(dir)
                );
            }
            kill(Pid::from_raw(child.id().try_into()?), Signal::SIGTERM)?;
            child.wait()?;
            bail!(
                "the cluster did not serve within {} s, and was stopped\nhint: ordeal cluster logs{}",
                started.elapsed().as_secs(),
                dir_flag(dir)
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The hint for a cluster that runs and does not serve.
pub(super) fn repair_hint(dir: &Path) -> String {
    format!(
        "hint: it keeps running, so that `cluster exec` and `cluster start` can repair it, and `cluster down` stops it; \
         see: ordeal cluster logs{}",
        dir_flag(dir)
    )
}

pub(super) fn serves(dir: &Path, cluster: &LocalCluster) -> bool {
    // Alarms are ignored, since clearing them takes a running cluster.
    let health = || Client::new(ClientConfig::new(&cluster.endpoints))?.health();
    let is_available = || health().is_ok_and(|health| health.unavailable.is_empty());
    dir.join(FILE_NAME).exists() || (cluster.tls.install().is_ok() && is_available())
}
