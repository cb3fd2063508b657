//! Runs one shell command on a simulated disk, and ends all the processes that it has started.

use std::fs::{self, File};
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use crate::lab::disk::Disk;
use crate::lab::sandbox::command::Launch;

/// The directories of the disk: the working directory, `HOME` and `TMPDIR`.
pub(super) const DIRS: [&str; 3] = ["work", "home", "tmp"];
/// These would lead away from `HOME`.
const XDG_DIRS: [&str; 4] = ["XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME", "XDG_STATE_HOME"];
/// Marks the processes of a command, even those that leave its process group.
const MARKER: &str = "ORDEAL_COMMAND";
/// The end of a command's output that is kept.
const LOG_BYTES_MAX: usize = 64 << 10;
const READ_BYTES_MAX: u64 = 1 << 20;
const POLL_MS: u8 = 20;
const EXIT_POLL: Duration = Duration::from_micros(200);
const KILL_TIME_MAX: Duration = Duration::from_secs(10);

/// A shell command and its surroundings.
pub(super) struct Shell<'a> {
    pub(super) text: &'a str,
    /// The disk, and the absolute path at which it is mounted.
    pub(super) disk: (&'a Disk, &'a Path),
    /// The value of `ORDEAL_HERE`.
    pub(super) here: &'a Path,
    pub(super) stdin: Option<File>,
    /// Without it, stdout goes to the log like stderr.
    pub(super) stdout: Option<PipeWriter>,
}

/// The end of a command.
pub(super) struct Exit {
    /// `None` if it was stopped.
    pub(super) status: Option<ExitStatus>,
    pub(super) log: String,
}

/// The processes of a command. They are killed on drop.
struct Processes {
    shell: Child,
    marker: String,
    /// The mount point of the disk.
    root: PathBuf,
}

impl Shell<'_> {
    /// Runs the command until it exits or `should_stop` returns true.
    pub(super) fn run(self, mut should_stop: impl FnMut() -> bool) -> anyhow::Result<Exit> {
        let (mut output, writer) = pipe()?;
        let (mut processes, mut log) = (self.spawn(writer).context("start /bin/sh")?, Vec::new());
        let status = loop {
            let _ = poll(&mut [PollFd::new(output.as_fd(), PollFlags::POLLIN)], POLL_MS);
            let status = processes.shell.try_wait()?;
            let is_closed = read_available(&mut output, &mut log);
            log.drain(..log.len().saturating_sub(LOG_BYTES_MAX));
            if status.is_some() || should_stop() {
                break status;
            }
            if is_closed {
                std::thread::sleep(EXIT_POLL);
            }
        };
        Ok(Exit { status, log: String::from_utf8_lossy(&log).into_owned() })
    }

    fn spawn(self, log: PipeWriter) -> io::Result<Processes> {
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let id = format!("{}-{}", std::process::id(), STARTED.fetch_add(1, Ordering::Relaxed));
        let ((disk, root), mut command) = (self.disk, Command::new("/bin/sh"));
        let [work, home, temporary] = DIRS.map(|name| root.join(name));
        command.args(["-c", "--", self.text]).current_dir(&work);
        command.envs([("PWD", &*work), ("HOME", &home), ("TMPDIR", &temporary), ("ORDEAL_HERE", self.here)]);
        // A buffered line would be acknowledged late.
        command.env(MARKER, &id).env("PYTHONUNBUFFERED", "1");
        XDG_DIRS.iter().for_each(|name| _ = command.env_remove(name));
        let mut command = Launch { disk: Some(disk.socket()), ..Launch::default() }.wrap(&command);
        command.stdin(self.stdin.map_or_else(Stdio::null, Stdio::from)).process_group(0);
        command.stdout(self.stdout.map_or_else(|| log.try_clone(), Ok)?).stderr(log);
        Ok(Processes { shell: command.spawn()?, marker: format!("{MARKER}={id}"), root: root.to_owned() })
    }
}

impl Processes {
    /// Returns those that have the marker or work on the disk. An environment can be cleared, and it reads as empty
    /// during an `exec`.
    fn remaining(&self) -> Vec<Pid> {
        let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let is_marked = |pid: &i32| {
            let variables = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            variables.split(|byte| *byte == 0).any(|variable| variable == self.marker.as_bytes())
        };
        // Other threads mount their disks at the same path.
        let namespace = fs::read_link("/proc/thread-self/ns/mnt").ok();
        let is_on_disk = |pid: &i32| {
            let link = |name: &str| fs::read_link(format!("/proc/{pid}/{name}")).ok();
            link("cwd").is_some_and(|dir| dir.starts_with(&self.root)) && link("ns/mnt") == namespace
        };
        pids.filter(|pid| is_on_disk(pid) || is_marked(pid)).map(Pid::from_raw).collect()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        let (group, since) = (Pid::from_raw(self.shell.id().cast_signed()), Instant::now());
        let _ = killpg(group, Signal::SIGKILL);
        let _ = self.shell.wait();
        while since.elapsed() < KILL_TIME_MAX {
            let left = self.remaining();
            if left.is_empty() {
                break;
            }
            left.into_iter().for_each(|pid| _ = kill(pid, Signal::SIGKILL));
            std::thread::sleep(EXIT_POLL);
        }
    }
}

/// Creates a pipe whose reader does not block.
pub(super) fn pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    fcntl(&reader, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    Ok((reader, writer))
}

/// Appends what a pipe holds, and returns whether it has no writer left.
pub(super) fn read_available(pipe: &mut PipeReader, bytes: &mut Vec<u8>) -> bool {
    matches!(pipe.take(READ_BYTES_MAX).read_to_end(bytes), Ok(0))
}
