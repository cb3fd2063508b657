//! Restarts the server on one image, and may record that restart for a second crash.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ordeal_client::wire::NodeId;
use ordeal_cluster::single::SingleNode;
use ordeal_lab::disk::image::Image;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_system::op::{Completion, Value};

use super::journal::{Journal, JournalWriter};
use super::node::Node;
use crate::restart::history::History;
use crate::restart::problem::last_lines;
use crate::restart::{Attempt, Nodes, Recovered, Restart};

/// The result of a restart with its files, which last until the next restart.
pub(super) struct Recovery {
    pub(super) outcome: Recovered,
    /// Its calls, if it has continued with new writes.
    pub(super) journal: Option<Journal>,
    /// The history up to the crash, and the operations after it.
    pub(super) history: PathBuf,
    pub(super) log: String,
    pub(super) unsupported: BTreeSet<&'static str>,
}

impl Node<'_> {
    /// Performs a restart. `name` distinguishes its files from those that are still in use.
    pub(super) fn restart(
        &self,
        image: &Image,
        restart: Restart<'_>,
        name: &str,
    ) -> anyhow::Result<Recovery> {
        let (recovery, has_other_command) = self.start(image, restart, name, !restart.is_booted)?;
        // After a crash during the first start, an operator would try both commands.
        match recovery.outcome {
            Recovered::Invalid(_) if has_other_command => Ok(self.start(image, restart, name, false)?.0),
            // A server that may refuse is given little time, which cannot prove that it withholds data.
            Recovered::Invalid(ref problem)
                if problem.kind == ProblemKind::NotRestarted
                    && restart.serving_timeout > Some(restart.timeout) =>
            {
                let timeout = restart.serving_timeout.unwrap_or(restart.timeout);
                self.restart(image, Restart { timeout, ..restart }, name)
            }
            _ => Ok(recovery),
        }
    }

    fn start(
        &self,
        image: &Image,
        restart: Restart<'_>,
        name: &str,
        bootstrap: bool,
    ) -> anyhow::Result<(Recovery, bool)> {
        let [history, journal] = ["jsonl", "journal"].map(|suffix| self.path(&format!("{name}.{suffix}")));
        let origin = History::origin(restart.time_ns)?;
        let journal = restart.continues.then(|| JournalWriter::create(&journal, origin)).transpose()?;
        let mut life = self.mount(image.clone(), journal, Some(restart.timeout))?;
        life.server.spawn(bootstrap)?;
        let give_up = &|| self.interrupt.is_requested();
        let attempt = Attempt {
            restart,
            nodes: &life.server,
            driver: &self.driver,
            history_path: &history,
            origin,
            give_up,
        };
        let has_setup = self.system().bootstrap().has_setup();
        let mut outcome = if has_setup && !restart.is_booted {
            // What clients need may not exist yet.
            restart.history.cut(restart.time_ns, &history, origin)?;
            let probe = || match life.server.check_ready() {
                Ok(()) => Ok(Completion::Ok(Value::Null)),
                Err(error) => Ok(Completion::Failed(format!("{error:#}"))),
            };
            attempt.retry(restart.timeout, probe)?.map_or(Recovered::Valid, |problem| restart.failed(problem))
        } else {
            attempt.run()?
        };
        if matches!(outcome, Recovered::Refused)
            && restart.serving_timeout.is_some()
            && restart.history.acknowledged(restart.time_ns) > 0
            && life.server.crash().is_none()
            && let Some(problem) = attempt.withheld_read(life.server.check_ready().is_ok())?
        {
            outcome = Recovered::Invalid(problem.into());
        }
        let log = life.server.output();
        if let Recovered::Invalid(problem) = outcome {
            outcome = Recovered::Invalid(problem.with_output(last_lines(&log)).into());
        }
        // An assertion may explain an exit, but a wrong answer is the graver finding.
        if !outcome.is_anomaly()
            && let Some(problem) = self.failed_assertion()
        {
            outcome = Recovered::Invalid(problem.into());
        }
        self.system().check_protocol()?;
        let has_other_command = bootstrap && life.server.has_bootstrap_command();
        let journal = life.end()?;
        Ok((
            Recovery { outcome, journal, history, log, unsupported: life.disk.unsupported() },
            has_other_command,
        ))
    }
}

impl Nodes for SingleNode {
    /// It has been spawned already, with one of its two commands.
    fn start(&self, _nodes: &[NodeId]) -> anyhow::Result<()> {
        self.await_ready_line().map_err(|_| anyhow::anyhow!("it printed no ready line"))
    }

    fn crash(&self) -> Option<Problem> {
        let (_, cause) = self.cluster.processes().crashed().into_iter().next()?;
        Some(Problem::new(ProblemKind::Crash, format!("The server stopped: {cause}.")))
    }
}
