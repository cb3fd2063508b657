//! Runs scripts on a host, through the user's command that reaches it.
//!
//! That command gets one further argument, `sh`, and the scripts go to its standard input. `ssh` joins its arguments for a
//! shell to split again, and `kubectl exec` does not, so this is the one way that keeps each word whole through both.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use ordeal_base::threads::Lock;
use ordeal_output::secrets::Foreign;

use crate::clients::socket::Timed;
use crate::file::child;
use crate::file::output::Output;

/// Begins the line with the exit code of a script.
const END: &str = "ordeal-script-has-ended ";
const CONNECT_TIME_MAX: Duration = Duration::from_secs(20);
/// The time in which the end of its input must close a connection.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
const LINE_BYTES_MAX: usize = 64 << 10;
const OUTPUT_BYTES_MAX: usize = 1 << 20;
const HINT: &str = "hint: the `exec` command, followed by `sh`, must start a shell that reads its standard input. \
                    It must not ask for a password, and `kubectl exec` and `docker exec` need -i";

/// The way to one host. Its shells stay open, because a new connection takes longer than many faults last.
pub(super) struct Connections {
    exec: Command,
    idle: Mutex<Vec<Shell>>,
}

/// A shell on a host.
pub(super) struct Shell {
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: BufReader<Timed<ChildStdout>>,
    stderr: Output,
    /// The part of the next line that has arrived.
    partial: Vec<u8>,
}

pub(super) enum Received {
    Line(Vec<u8>),
    /// The script has ended with this exit code.
    End(i32),
    Nothing,
}

impl Connections {
    pub(super) fn new(exec: Command) -> Connections {
        Connections { exec, idle: Mutex::default() }
    }

    /// Runs a script to its end. Returns its exit code and its output.
    pub(super) fn run(&self, script: &str, timeout: Duration) -> anyhow::Result<(i32, Foreign)> {
        let idle = {
            let mut shells = self.idle.locked();
            shells.retain_mut(Shell::is_open);
            shells.pop()
        };
        let mut shell = idle.map_or_else(|| self.open(), Ok)?;
        let result = shell.run(script, timeout)?;
        self.idle.locked().push(shell);
        Ok(result)
    }

    pub(super) fn open(&self) -> anyhow::Result<Shell> {
        let mut command = child::copy(&self.exec);
        if let Some(dir) = self.exec.get_current_dir() {
            command.current_dir(dir);
        }
        let stderr = Output::new()?;
        // In a group of its own it outlives Ctrl-C, after which it is needed to end the faults.
        command.arg("sh").process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let spawned = command.stderr(stderr.stdio()?).spawn();
        let mut child = spawned.with_context(|| format!("start {}", command.get_program().display()))?;
        let stdout = Timed { inner: child.stdout.take().expect("piped above"), deadline: Instant::now() };
        let stdin = child.stdin.take();
        let mut shell = Shell { child, stdin, stdout: BufReader::new(stdout), stderr, partial: Vec::new() };
        // This also skips a greeting.
        shell.run(":", CONNECT_TIME_MAX).map_err(|error| anyhow!("no shell: {error:#}\n{HINT}"))?;
        Ok(shell)
    }

    pub(super) fn close(&self) {
        self.idle.locked().clear();
    }
}

impl Shell {
    /// Starts a script, which has the shell's own input as descriptor 3.
    pub(super) fn start(&mut self, script: &str) {
        let text = format!("(\n{script}\n) 3<&0 </dev/null 2>&1; printf '%s\\n' \"{END}$?\"\n");
        if let Some(stdin) = &mut self.stdin {
            // If the connection is closed, its error output says more than the broken pipe.
            let _ = stdin.write_all(text.as_bytes());
        }
    }

    /// Waits for the next line of the script that runs.
    pub(super) fn receive(&mut self, deadline: Instant) -> anyhow::Result<Received> {
        self.stdout.get_mut().deadline = deadline;
        if !self.partial.ends_with(b"\n") {
            let room = LINE_BYTES_MAX - self.partial.len();
            match self.stdout.by_ref().take(room as u64).read_until(b'\n', &mut self.partial) {
                Err(error) if error.kind() == ErrorKind::TimedOut => return Ok(Received::Nothing),
                read => {
                    ensure!(read? > 0, "the connection has closed{}", self.stderr.end().quoted_tail());
                }
            }
        }
        let mut line = std::mem::take(&mut self.partial);
        match memchr::memmem::find(&line, END.as_bytes()) {
            None => {}
            Some(0) => return Ok(Received::End(str::from_utf8(&line[END.len()..])?.trim().parse()?)),
            // The script's last line had no ending.
            Some(at) => self.partial = line.split_off(at),
        }
        Ok(Received::Line(line))
    }

    fn run(&mut self, script: &str, timeout: Duration) -> anyhow::Result<(i32, Foreign)> {
        self.start(&format!("exec 3<&-\n{script}"));
        let deadline = Instant::now() + timeout;
        let mut output = Vec::new();
        let text = |bytes: &[u8]| Foreign::new(String::from_utf8_lossy(bytes));
        loop {
            match self.receive(deadline)? {
                Received::End(code) => return Ok((code, text(&output))),
                Received::Line(line) if output.len() < OUTPUT_BYTES_MAX => output.extend(line),
                Received::Line(_) | Received::Nothing => {}
            }
            ensure!(Instant::now() < deadline, "no end within {timeout:?}{}", text(&output).quoted_tail());
        }
    }

    fn is_open(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

/// It never signals the process group. If the host is this machine, that group has the guard and any node that was started.
impl Drop for Shell {
    fn drop(&mut self) {
        self.stdin = None;
        let since = Instant::now();
        while self.is_open() && since.elapsed() < CLOSE_TIME_MAX {
            std::thread::sleep(Duration::from_millis(2));
        }
        // It has usually exited.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
