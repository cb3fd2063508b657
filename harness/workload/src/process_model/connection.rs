//! The process of a model, and the exchange of lines with it.

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::text::{printable, quote_tail};
use ordeal_lab::clocks::Speed;
use ordeal_output::secrets;
use ordeal_system::file::child::{LineProcess, REPLY_TIMEOUT};
use ordeal_system::file::output::Output;
use ordeal_system::file::{child, excerpt};

use super::reply::{self, Init, Transition};

/// How long the program may take to exit at the end of its input, before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of steps on which the program may exit. Each costs two starts of it.
const FATAL_STEPS_MAX: usize = 32;
const IMPOSSIBLE_STATE_HINT: &str = "hint: the search also tries orders that turn out to be wrong; where an operation cannot take effect, a model must reply null, or raise ordeal.Failed in Python";

pub(super) struct Connection {
    command: Command,
    process: LineProcess,
    log: Output,
    reply_timeout: Duration,
    /// The end of the check's time.
    pub(super) end: Instant,
    fatal_steps: usize,
}

#[derive(Debug, thiserror::Error)]
#[error("did not reply within the time of the check")]
pub(super) struct OutOfTime;

#[derive(Debug, thiserror::Error)]
#[error("exited without a reply to {request}{stderr}")]
struct Exited {
    request: String,
    stderr: String,
}

impl Connection {
    pub(super) fn start(command: &Command, time: Duration) -> anyhow::Result<Connection> {
        let (process, log) = spawn(command)?;
        Ok(Connection {
            command: child::copy(command),
            process,
            log,
            // Even in a short check, a program that hangs must differ from a search that runs out of time.
            reply_timeout: REPLY_TIMEOUT.min(time / 2),
            end: Instant::now() + time,
            fatal_steps: 0,
        })
    }

    pub(super) fn init(&mut self) -> anyhow::Result<Init> {
        self.ask(r#"{"type":"init"}"#, reply::parse_init)
    }

    /// Asks for a step. A step on which even a new process exits is the fault of that step, and the program is started
    /// again for the next one. Any other exit is an error.
    pub(super) fn step(&mut self, request: &str) -> anyhow::Result<Transition> {
        let exit = match self.ask(request, reply::parse_step) {
            Ok(Transition::Error(error)) => {
                return Ok(Transition::Error(format!(
                    "failed on {}{}",
                    excerpt(request),
                    quote_tail(&secrets::mask(&error))
                )));
            }
            Err(error) if error.is::<Exited>() => error,
            answer => return answer,
        };
        self.restart()?;
        if !self.ask(request, reply::parse_step).is_err_and(|error| error.is::<Exited>()) {
            return Err(exit);
        }
        self.fatal_steps += 1;
        if self.fatal_steps > FATAL_STEPS_MAX {
            return Err(step_error(&exit.to_string()));
        }
        self.restart()?;
        Ok(Transition::Error(exit.to_string()))
    }

    pub(super) fn ask<T>(
        &mut self,
        request: &str,
        parse: fn(&str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let now = Instant::now();
        ensure!(now < self.end, OutOfTime);
        let deadline = now + self.reply_timeout;
        let problem = match self.process.request_reply(&request, deadline.min(self.end)) {
            Ok(line) => match parse(line.unmasked()).map_err(secrets::mask_error) {
                Ok(reply) => return Ok(reply),
                Err(error) => format!("printed {}: {}", line.excerpt(), printable(&error.to_string())),
            },
            Err(error) => match error.kind() {
                io::ErrorKind::TimedOut if self.end < deadline => bail!(OutOfTime),
                io::ErrorKind::TimedOut => {
                    format!("did not reply to {} within {:.1?}", excerpt(request), self.reply_timeout)
                }
                io::ErrorKind::InvalidData => format!("printed too much: {error}"),
                _ => bail!(Exited { request: excerpt(request), stderr: self.stderr() }),
            },
        };
        bail!("{problem}{}", self.stderr())
    }

    /// Checks that no line is left over. After a surplus line, each reply was taken for that of a later request.
    pub(super) fn close(&mut self) -> anyhow::Result<()> {
        match self.process.close(Instant::now() + EXIT_TIMEOUT) {
            Some(line) => {
                bail!(
                    "printed more than one line for a request; left over: {}{}",
                    line.excerpt(),
                    self.stderr()
                )
            }
            None => Ok(()),
        }
    }

    fn restart(&mut self) -> anyhow::Result<()> {
        (self.process, self.log) = spawn(&self.command)?;
        self.init().map(drop)
    }

    fn stderr(&self) -> String {
        self.log.end().quoted_tail()
    }
}

/// Returns the error for a step that the model failed on, and without which there is no verdict.
pub(super) fn step_error(description: &str) -> anyhow::Error {
    anyhow!("{description}\n{IMPOSSIBLE_STATE_HINT}")
}

fn spawn(command: &Command) -> anyhow::Result<(LineProcess, Output)> {
    let log = Output::new().context("did not start")?;
    let process = LineProcess::start(Speed::REAL, &mut child::copy(command), Some(&log));
    Ok((process.context("did not start")?, log))
}
