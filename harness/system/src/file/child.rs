//! Helper processes of a system file: set-up steps, probe commands, clients, generators, checkers and models.

use std::fmt::Display;
use std::io::{self, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use ordeal_lab::clocks::{Clocks, Speed};
use ordeal_lab::sandbox::command::VARIABLES;
use ordeal_output::secrets::Foreign;

use super::output::Output;
use crate::clients::socket::{Timed, read_line};

/// How long a generator or a model may take to reply, including its start.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A child in its own process group. Dropping it kills the group.
pub struct Group {
    child: Child,
    /// Present if it runs faster than real time.
    clocks: Option<Clocks>,
}

/// A child that reads and prints one JSON value per line. Dropping it kills the child.
pub struct LineProcess {
    group: Group,
    /// `None` once it is closed.
    stdin: Option<Timed<ChildStdin>>,
    stdout: BufReader<Timed<ChildStdout>>,
}

impl LineProcess {
    /// Starts a child on clocks of this speed. Its stderr goes to `log`, or else to ours.
    pub fn start(speed: Speed, command: &mut Command, log: Option<&Output>) -> anyhow::Result<LineProcess> {
        let stderr = log.map_or_else(|| Ok(Stdio::inherit()), Output::stdio)?;
        let mut group = Group::spawn_at(speed, command, [Stdio::piped(), Stdio::piped(), stderr])?;
        let deadline = Instant::now();
        let stdin = Timed { inner: group.child.stdin.take().expect("piped above"), deadline };
        let stdout = Timed { inner: group.child.stdout.take().expect("piped above"), deadline };
        Ok(LineProcess { group, stdin: Some(stdin), stdout: BufReader::new(stdout) })
    }

    /// Stops or continues the child and its descendants.
    pub fn set_paused(&self, is_paused: bool) {
        // It may have exited, which the next request shows.
        let _ = killpg(self.group.pid(), if is_paused { Signal::SIGSTOP } else { Signal::SIGCONT });
    }

    /// Sends a message that has no reply.
    pub fn send(&mut self, message: &impl Display, deadline: Instant) -> io::Result<()> {
        let stdin = self.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        stdin.deadline = deadline;
        stdin.write_all(format!("{message}\n").as_bytes())
    }

    /// Sends a request and returns the next line of the child's output.
    pub fn request_reply(&mut self, request: &impl Display, deadline: Instant) -> io::Result<Foreign> {
        // If the child has exited, its remaining output says more than the broken pipe.
        let _ = self.send(request, deadline);
        self.stdout.get_mut().deadline = deadline;
        // Some runtimes begin their output with a byte-order mark.
        let line = read_line(&mut self.stdout)?;
        Ok(Foreign::new(line.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(line)))
    }

    /// Closes the child's input, and returns the next line of its output, if one comes.
    pub fn close(&mut self, deadline: Instant) -> Option<Foreign> {
        self.stdin = None;
        self.stdout.get_mut().deadline = deadline;
        read_line(&mut self.stdout).ok().map(Foreign::new)
    }
}

impl Group {
    pub fn spawn(command: &mut Command) -> anyhow::Result<Group> {
        for name in VARIABLES {
            command.env_remove(name);
        }
        let child = command.process_group(0).spawn();
        let child = child.with_context(|| format!("start {}", command.get_program().display()))?;
        Ok(Group { child, clocks: None })
    }

    /// Starts a child on clocks of this speed, which agree with those of the nodes.
    pub fn spawn_at(speed: Speed, command: &mut Command, stdio: [Stdio; 3]) -> anyhow::Result<Group> {
        let clocks = speed.is_fast().then(|| Clocks::new(speed, None)).transpose()?;
        let (mut wrapped, [stdin, stdout, stderr]) = (clocks.as_ref().map(|it| it.wrap(command)), stdio);
        let mut group =
            Group::spawn(wrapped.as_mut().unwrap_or(command).stdin(stdin).stdout(stdout).stderr(stderr))?;
        group.clocks = clocks;
        Ok(group)
    }

    /// Returns the child's exit status, once it has exited.
    pub fn status(&mut self) -> Option<ExitStatus> {
        (self.peek() != Ok(WaitStatus::StillAlive)).then(|| self.finish().ok())?
    }

    /// Returns how the child has ended, and leaves the rest of its group running.
    pub fn ending(&self) -> Option<WaitStatus> {
        self.peek().ok().filter(|status| *status != WaitStatus::StillAlive)
    }

    /// Kills the group and returns the child's exit status.
    fn finish(&mut self) -> std::io::Result<ExitStatus> {
        // Once the child is reaped, its pid may belong to another process.
        if self.peek().is_ok() {
            let _ = killpg(self.pid(), Signal::SIGKILL);
        }
        self.child.wait()
    }

    fn peek(&self) -> nix::Result<WaitStatus> {
        match waitid(Id::Pid(self.pid()), WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT)?
        {
            // Another thread is installing its clocks.
            WaitStatus::PtraceEvent(..) | WaitStatus::PtraceSyscall(_) => Ok(WaitStatus::StillAlive),
            status => Ok(status),
        }
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.finish();
    }
}

/// Runs a command to completion and returns its status with its combined stdout and stderr.
pub(crate) fn output(mut command: Command, timeout: Duration) -> anyhow::Result<(ExitStatus, Foreign)> {
    let log = Output::new()?;
    command.stdin(Stdio::null()).stdout(log.stdio()?);
    let status = wait(&mut command, &log, timeout, &|| Ok(()))?;
    Ok((status, log.end()))
}

/// Runs a command to completion, with its stderr in `log`. An error of `check` ends it early.
pub fn wait(
    command: &mut Command,
    log: &Output,
    timeout: Duration,
    check: &dyn Fn() -> anyhow::Result<()>,
) -> anyhow::Result<ExitStatus> {
    let (mut group, since) = (Group::spawn(command.stderr(log.stdio()?))?, Instant::now());
    while group.peek() == Ok(WaitStatus::StillAlive) {
        ensure!(since.elapsed() < timeout, "still running after {timeout:?}{}", log.end().quoted_tail());
        check()?;
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(group.finish()?)
}

/// Runs a command that must succeed and returns its output.
pub(crate) fn run(command: Command, timeout: Duration) -> anyhow::Result<Foreign> {
    let (status, text) = output(command, timeout)?;
    ensure!(status.success(), "failed with {status}{}", text.quoted_tail());
    Ok(text)
}

/// Copies the program, the arguments and the environment of a command.
pub fn copy(command: &Command) -> Command {
    let mut copy = Command::new(command.get_program());
    copy.args(command.get_args()).envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    copy
}
