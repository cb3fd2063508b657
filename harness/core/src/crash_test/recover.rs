//! Restarts the server on one image, reads everything, and checks that against the history before the crash.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_history::Recorder;

use super::journal::{Journal, JournalWriter};
use super::node::{Life, Node};
use crate::cluster::lifecycle::lifecycle_of;
use crate::lab::disk::image::Image;
use crate::restart::history::History;
use crate::restart::oracle::{self, Outcome};
use crate::restart::problem::Problem;
use crate::restart::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, reason};
use crate::system::printable;
use crate::workload::recovery::Script;

/// A restart after a crash.
pub(super) struct Restart<'a> {
    pub(super) image: &'a Image,
    pub(super) history: &'a History,
    pub(super) script: &'a Script,
    /// The time of the crash.
    pub(super) time_ns: u64,
    /// Whether the first start had finished by then.
    pub(super) is_booted: bool,
    /// Whether the server may decline to serve, because its disk has misbehaved.
    pub(super) may_refuse: bool,
    /// How long the server may take to answer.
    pub(super) timeout: Duration,
    /// Whether to write after a successful check.
    pub(super) continues: bool,
}

/// The result of a restart. Its files last until the next restart.
pub(super) struct Recovery {
    pub(super) outcome: Outcome,
    /// Its calls, if it has continued with new writes.
    pub(super) journal: Option<Journal>,
    /// The history up to the crash, and the operations after it.
    pub(super) history: PathBuf,
    pub(super) log: String,
    pub(super) unsupported: BTreeSet<&'static str>,
}

impl Restart<'_> {
    /// Performs the restart. `name` distinguishes its files from those that are still in use.
    pub(super) fn run(&self, node: &Node<'_>, name: &str) -> anyhow::Result<Recovery> {
        let (recovery, has_other_command) = self.start(node, name, !self.is_booted)?;
        // After a crash during the first start, an operator would try both commands.
        match recovery.outcome {
            Outcome::Invalid(_) if has_other_command => Ok(self.start(node, name, false)?.0),
            _ => Ok(recovery),
        }
    }

    fn start(&self, node: &Node<'_>, name: &str, bootstrap: bool) -> anyhow::Result<(Recovery, bool)> {
        let [history, journal] = ["jsonl", "journal"].map(|suffix| node.path(&format!("{name}.{suffix}")));
        let origin = History::origin(self.time_ns)?;
        let journal = self.continues.then(|| JournalWriter::create(&journal, origin)).transpose()?;
        let mut life = node.mount(self.image.clone(), journal, Some(self.timeout))?;
        life.server.spawn(bootstrap)?;
        let recorder = self.history.cut(self.time_ns, &history, origin)?;
        let has_setup = lifecycle_of(node.system()).has_setup();
        let mut outcome = match has_setup && !self.is_booted {
            // What clients need may not exist yet.
            true => {
                self.retry(node, &life, || Ok(life.server.check_ready().map_err(|it| format!("{it:#}"))))?
            }
            false => self.read_and_check(node, &mut life, recorder, &history)?,
        };
        if let Outcome::Invalid(problem) = &mut outcome {
            problem.output = life.last_output();
        }
        node.system().check_protocol()?;
        let (log, has_other_command) =
            (life.server.output(), bootstrap && life.server.has_bootstrap_command());
        Ok((
            Recovery { outcome, journal: life.end()?, history, log, unsupported: life.disk.unsupported() },
            has_other_command,
        ))
    }

    fn read_and_check(
        &self,
        node: &Node<'_>,
        life: &mut Life,
        recorder: Recorder,
        path: &Path,
    ) -> anyhow::Result<Outcome> {
        let (driver, recorder) = (&node.driver, Arc::new(recorder));
        // A client process starts while the server does.
        let mut client =
            driver.connect(Arc::clone(&recorder), (self.history.free_process, None), self.timeout)?;
        if life.server.await_ready_line().is_err() {
            return self.retry(node, life, || Ok(Err("it printed no ready line".to_owned())));
        }
        if driver.system.capabilities().takes_probe_writes && !self.may_refuse {
            match self.retry(node, life, || Ok(reason(client.probe())))? {
                Outcome::Valid => {}
                outcome => return Ok(outcome),
            }
        }
        let (final_from_ns, mut served, mut answers) = (recorder.now_ns(), Outcome::Valid, 0);
        for read in &self.script.reads {
            served = self.retry(node, life, || client.perform(read, true).map(reason))?;
            if !matches!(served, Outcome::Valid) {
                break;
            }
            answers += 1;
        }
        if answers == 0 && !matches!(served, Outcome::Valid) {
            return Ok(served);
        }
        let outcome = match (oracle::check(driver, path, final_from_ns)?, served) {
            // Some checkers take an object that was not read for lost.
            (checked, Outcome::Refused) if driver.entry.is_key_value() && checked.is_invalid() => checked,
            // Without an acknowledged write, a checker may have nothing to decide.
            (Outcome::Unknown(_), Outcome::Valid) if self.history.acknowledged(self.time_ns) == 0 => {
                Outcome::Valid
            }
            (checked, Outcome::Valid) => checked,
            (_, served) => served,
        };
        if self.continues && matches!(outcome, Outcome::Valid) {
            for write in &self.script.writes {
                client.perform(write, false)?;
            }
        }
        Ok(match life.server.crash() {
            Some(cause) if !outcome.is_invalid() && !self.may_refuse => {
                Outcome::Invalid(Problem::crash(&cause, Vec::new()))
            }
            _ => outcome,
        })
    }

    /// Repeats a request until it succeeds, the server exits, or the time is up.
    fn retry(
        &self,
        node: &Node<'_>,
        life: &Life,
        mut request: impl FnMut() -> anyhow::Result<Result<(), String>>,
    ) -> anyhow::Result<Outcome> {
        let since = Instant::now();
        let problem = loop {
            let Err(reason) = request()? else { return Ok(Outcome::Valid) };
            if let Some(cause) = life.server.crash() {
                break Problem::crash(&cause, Vec::new());
            }
            node.system().check_protocol()?;
            if since.elapsed() >= self.timeout || node.interrupt.is_requested() {
                break Problem::unavailable(self.timeout, &printable(&reason));
            }
            std::thread::sleep((since.elapsed() / 10).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX));
        };
        Ok(if self.may_refuse { Outcome::Refused } else { Outcome::Invalid(problem) })
    }
}
