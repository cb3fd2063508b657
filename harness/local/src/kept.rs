//! `--keep-up`: the cluster of a failing run stays up as a local cluster.
//!
//! Nodes cannot move to another sandbox, so the process that has run them becomes the cluster's operator. The command
//! must still return, and therefore the whole run is detached from its start:
//!
//! ```text
//!   ordeal run --keep-up         relays output and signals; returns when the marker appears, or its child exits
//!     └─ the same command        in a session of its own; creates the directory, and removes it at its end
//!          └─ the same command   in the sandbox; runs the test, writes the marker, and serves until `cluster down`
//! ```
//!
//! No port of the host leads to such a cluster. It is reached only through the private sockets in its directory.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_base::files;
use ordeal_base::units::nanos;
use ordeal_client::local::LocalCluster;
use ordeal_lab::is_inside;
use ordeal_lab::sandbox::bind;
use ordeal_output::exit::Cause;
use ordeal_output::progress::say;
use ordeal_plan::Options;
use ordeal_results::artifacts::RunResult;
use ordeal_run::keep_up::KeptCluster;
use ordeal_system::file::FILE_NAME;
use serde::{Deserialize, Serialize};

use super::control::{self, Control, Response};
use super::membership::SharedCluster;
use super::operator::{EVENTS, Resize, Running};
use super::schedule::ScheduleFile;
use super::{detach, dir_flag, exec, send, up};

/// Exists in the directory of such a cluster, once the run has ended and the cluster answers.
const MARKER: &str = "failed-run.json";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The `--keep-up` flag.
#[derive(Debug, Args)]
pub struct KeepUpArgs {
    /// After a violation or a failure of the cluster, leave its nodes running for `ordeal cluster exec`, as a local
    /// cluster in a new directory [default: ordeal-cluster]
    #[arg(long, value_name = "DIR", require_equals = true)]
    keep_up: Option<Option<PathBuf>>,
}

/// The directory of the cluster, in a detached process. Dropping it removes the directory.
pub struct ClusterDirectory(PathBuf);

#[derive(Serialize, Deserialize)]
struct Marker {
    /// The run's directory.
    run: String,
    exit: u8,
}

/// One output stream of the detached process. A pipe would break when the command returns, so it is a file without a name.
struct Relay {
    file: File,
    relayed_bytes: u64,
}

impl KeepUpArgs {
    /// Returns the directory of the cluster, if the flag is given.
    pub fn dir(&self) -> Option<PathBuf> {
        Some(self.keep_up.clone()?.unwrap_or_else(LocalCluster::default_dir))
    }
}

impl ClusterDirectory {
    /// In a detached process, returns the directory. In the user's own, returns `None`.
    pub fn enter(dir: &Path) -> anyhow::Result<Option<ClusterDirectory>> {
        if !detach::enter()? {
            return Ok(None);
        }
        // Only a directory that is created here is ever removed.
        if !is_inside() {
            let create = || {
                fs::create_dir_all(dir.parent().unwrap_or(dir))?;
                DirBuilder::new().mode(0o700).create(dir)
            };
            create().with_context(|| {
                format!("create {}\nhint: name another one with --keep-up=DIR", dir.display())
            })?;
        }
        Ok(Some(ClusterDirectory(dir.to_owned())))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Operates the cluster of a run until it is stopped.
    pub fn serve(&self, kept: KeptCluster, result: &RunResult) -> anyhow::Result<()> {
        let dir = self.path();
        let KeptCluster { cluster, origin } = kept;
        let disks = cluster.config().disks;
        let mut options = Options { nodes: Some(result.summary.settings.nodes), ..Options::default() };
        // The other commands take the names of the nodes from this file.
        if cluster.system().save_private(dir)? {
            options.system = Some(result.dir.path().join(FILE_NAME).display().to_string());
        }
        let schedule = ScheduleFile::new(dir, options, None)?;
        // Its logs go on from those of the run.
        fs::copy(result.dir.events(), dir.join(EVENTS)).context("copy the run's events")?;
        let cluster = Arc::new(SharedCluster::new(cluster));
        let control = Control::listen(dir)?;
        let _published = LocalCluster::default().publish(dir).context("announce the cluster")?;
        let (shutdown, ended) = mpsc::channel();
        up::stop_on_signals(shutdown.clone())?;
        exec::serve(dir, &cluster)?;
        send::serve(dir, &cluster)?;
        let messages = up::receive_messages(&control, shutdown, ended)?;
        let marker = Marker { run: result.summary.dir.clone(), exit: result.summary.exit };
        files::replace(&dir.join(MARKER), &serde_json::to_vec(&marker)?, files::ORDINARY)?;

        let now_ns = move || nanos(origin.elapsed());
        let cluster = cluster.read();
        let running = Running {
            cluster: &cluster,
            dir,
            disks,
            has_endpoints: false,
            now_ns: &now_ns,
            schedule: &schedule,
        };
        while let Some(Resize { reply, .. }) = running.serve(&messages)? {
            // The caller may have disconnected.
            let _sent = reply.send(Response::Refused("the cluster of a run keeps its nodes".to_owned()));
        }
        cluster.stop();
        Ok(())
    }
}

impl Drop for ClusterDirectory {
    /// The sandbox removes the files of a container's users, and its parent those that a kill of the sandbox leaves.
    fn drop(&mut self) {
        // This process must not enter a disk that it serves itself.
        if !is_inside() || bind::hide_mounts(&self.0).is_ok() {
            let _removed = fs::remove_dir_all(&self.0);
        }
    }
}

/// Runs this command line in a detached process, until its run has ended. Returns the run's exit code.
pub fn start(dir: &Path) -> anyhow::Result<u8> {
    check_unused(dir)?;
    let mut stdout = Relay::new()?;
    let mut stderr = Relay::new()?;
    let mut signals = up::stop_signals()?;
    let mut child = detach::spawn(stdout.file.try_clone()?, stderr.file.try_clone()?)?;
    let mut is_interrupted = false;
    loop {
        if signals.pending().count() > 0 {
            is_interrupted = true;
            // The child is not reaped yet, so its pid cannot have been reused.
            kill(Pid::from_raw(child.id().try_into()?), Signal::SIGTERM)?;
        }
        // Both are read first, so that all output before them is relayed.
        let status = child.try_wait()?;
        let marker = read_marker(dir);
        stderr.pass_on(io::stderr())?;
        stdout.pass_on(io::stdout())?;
        if let Some(status) = status {
            return Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(Cause::SetUp.code()));
        }
        if let Some(Marker { exit, .. }) = marker {
            if is_interrupted {
                // The signal may have stopped it already.
                let _stopped = control::down(dir);
            } else {
                announce(dir);
            }
            return Ok(exit);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Fails if the directory exists, because it would be removed with the cluster.
pub fn check_unused(dir: &Path) -> anyhow::Result<()> {
    let remedy = match LocalCluster::find(dir) {
        Ok(Some(_)) if failed_run(dir).is_some() => {
            format!("stop its cluster with: ordeal cluster down{}", dir_flag(dir))
        }
        _ => "remove it".to_owned(),
    };
    ensure!(
        dir.symlink_metadata().is_err(),
        "--keep-up needs a new directory, but {} exists\nhint: name another one with --keep-up=DIR, or {remedy}",
        dir.display()
    );
    Ok(())
}

/// Returns the directory of the run whose cluster is in `dir`, if it is that of a run.
pub fn failed_run(dir: &Path) -> Option<String> {
    Some(read_marker(dir)?.run)
}

/// Fails for the cluster of a run, whose directory does not outlast it and whose ports are not forwarded.
pub(super) fn refuse(dir: &Path) -> anyhow::Result<()> {
    let Some(run) = failed_run(dir) else { return Ok(()) };
    ensure!(
        LocalCluster::find(dir)?.is_some(),
        "{} is left from the cluster of the run {run}, which was killed\nhint: remove the directory",
        dir.display()
    );
    let flag = dir_flag(dir);
    Err(anyhow!(
        "{} holds the cluster of the run {run}, which has no endpoints, keeps its nodes, and cannot start again\n\
         hint: use `ordeal cluster exec{flag}`; `ordeal cluster down{flag}` stops it and removes the directory",
        dir.display()
    ))
}

/// Says how to reach the cluster, and how to stop it.
pub fn announce(dir: &Path) {
    let flag = dir_flag(dir);
    say(&format!(
        "the failed cluster is still up, in {}\n\
         hint: inspect it with `ordeal cluster status{flag}` and `ordeal cluster exec n1{flag} -- COMMAND`\n\
         hint: stop it with: ordeal cluster down{flag}",
        dir.display()
    ));
}

fn read_marker(dir: &Path) -> Option<Marker> {
    serde_json::from_slice(&fs::read(dir.join(MARKER)).ok()?).ok()
}

impl Relay {
    fn new() -> anyhow::Result<Relay> {
        Ok(Relay { file: tempfile::tempfile().context("create a temporary file")?, relayed_bytes: 0 })
    }

    /// Copies what has been written since the last call.
    fn pass_on(&mut self, mut stream: impl Write) -> io::Result<()> {
        let mut buffer = [0; 4096];
        loop {
            let count = self.file.read_at(&mut buffer, self.relayed_bytes)?;
            if count == 0 {
                return Ok(());
            }
            self.relayed_bytes += count as u64;
            // A closed pipe is not an error.
            let _ = stream.write_all(&buffer[..count]).and_then(|()| stream.flush());
        }
    }
}
