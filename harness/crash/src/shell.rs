//! Runs one shell command on a simulated disk, in a pid namespace that ends with it.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_lab::disk::Disk;
use ordeal_lab::disk::Reported;
use ordeal_lab::sandbox::command::Launch;
use ordeal_output::secrets::{self, SECRET_BYTES_MAX};

use super::terminal;

/// The directories of the disk: the working directory, `HOME` and `TMPDIR`.
pub(super) const DIRS: [&str; 3] = ["work", "home", "tmp"];
/// These would lead away from the disk.
const UNSET_VARIABLES: [&str; 5] =
    ["XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME", "XDG_STATE_HOME", "OLDPWD"];
/// The end of a command's output that is kept.
const LOG_BYTES_MAX: usize = 64 << 10;
const READ_BYTES_MAX: u64 = 1 << 20;
const POLL_MS: u8 = 20;
const EXIT_POLL: Duration = Duration::from_micros(200);

/// The place of a command in the life of a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Setup,
    Run,
    /// A check whose changes another may see.
    RecordedCheck,
    Check,
}

/// A shell command and its surroundings.
pub(super) struct Shell<'a> {
    pub(super) text: &'a str,
    pub(super) stage: Stage,
    /// The disk, and the absolute path at which it is mounted.
    pub(super) disk: (&'a Disk, &'a Path),
    /// The value of `ORDEAL_HERE`.
    pub(super) here: &'a Path,
    pub(super) stdin: Option<File>,
    /// A [terminal]. Without it, stdout goes to the log like stderr.
    pub(super) stdout: Option<File>,
}

/// The end of a command.
pub(super) struct Exit {
    /// `None` if it was stopped.
    pub(super) status: Option<ExitStatus>,
    pub(super) log: String,
}

/// The processes of a command. They are killed on drop.
struct Processes(Child);

impl Stage {
    /// The ranges differ, so that a pid in a lock file or in a temporary name belongs to no process of a later stage.
    fn first_pid(self) -> u32 {
        match self {
            Stage::Setup => 1_000,
            Stage::Run => 6_000,
            Stage::RecordedCheck => 20_000,
            Stage::Check => 26_000,
        }
    }
}

impl Shell<'_> {
    /// Runs the command until it exits or `should_stop` returns true.
    pub(super) fn run(self, mut should_stop: impl FnMut() -> bool) -> anyhow::Result<Exit> {
        let (mut output, writer) = pipe()?;
        let (mut processes, mut log) = (self.spawn(writer).context("start /bin/sh")?, Vec::new());
        let status = loop {
            let _ = poll(&mut [PollFd::new(output.as_fd(), PollFlags::POLLIN)], POLL_MS);
            let status = processes.0.try_wait()?;
            let is_closed = read_available(&mut output, &mut log);
            log.drain(..log.len().saturating_sub(LOG_BYTES_MAX + SECRET_BYTES_MAX));
            if status.is_some() || should_stop() {
                break status;
            }
            if is_closed {
                std::thread::sleep(EXIT_POLL);
            }
        };
        let log = secrets::mask_bytes(&log);
        Ok(Exit {
            status,
            log: String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_BYTES_MAX)..]).into_owned(),
        })
    }

    fn spawn(self, log: PipeWriter) -> io::Result<Processes> {
        let ((disk, root), mut command) = (self.disk, Command::new("/bin/sh"));
        let [work, home, temporary] = DIRS.map(|name| root.join(name));
        command.args(["-c", "--", self.text]).current_dir(&work);
        command.envs([("PWD", &*work), ("HOME", &home), ("TMPDIR", &temporary), ("ORDEAL_HERE", self.here)]);
        if self.stdout.is_some() {
            command.envs(terminal::VARIABLES);
        }
        UNSET_VARIABLES.iter().for_each(|name| _ = command.env_remove(name));
        let launch = Launch {
            disk: Some(disk.socket()),
            reported: Some(Reported::Changes),
            first_pid: Some(self.stage.first_pid()),
            ..Launch::default()
        };
        let mut command = launch.wrap(&command);
        command.stdin(self.stdin.map_or_else(Stdio::null, Stdio::from)).process_group(0);
        match self.stdout {
            Some(terminal) => command.stdout(terminal),
            None => command.stdout(log.try_clone()?),
        };
        command.stderr(log);
        command.spawn().map(Processes)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
            let _ = self.0.wait();
        }
    }
}

/// Creates a pipe whose reader does not block.
fn pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    fcntl(&reader, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    Ok((reader, writer))
}

/// Appends what a pipe or a terminal holds. Returns true for a pipe that has no writer left.
pub(super) fn read_available(source: &mut impl Read, bytes: &mut Vec<u8>) -> bool {
    matches!(source.take(READ_BYTES_MAX).read_to_end(bytes), Ok(0))
}
