//! Findings as regression tests.
//!
//! A [`Finding`] is a failure with the best way to repeat it. It comes from a night's results, from a stored run, or from a
//! schedule that `saved` has written. Its `test` replays it until it recurs, or until it is gone with some confidence.

mod saved;
mod test;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ordeal_output::exit::Cause;
use ordeal_results::artifacts::{RunDir, RunState, RunsDir};

pub use self::saved::EXTENSION;
pub use self::test::{Interrupted, OtherFailure, TestResult, Tester};
use crate::names::group_id;
use crate::replay::Replay;
use crate::shrink::Rate;

/// A failure that can be tested for.
#[derive(Debug)]
pub struct Finding {
    /// The id of its signature, or the name of its file.
    pub id: String,
    /// A schedule that someone has written by hand has none, and any failure of it counts.
    pub signature: Option<String>,
    pub method: Method,
    /// How often it recurred on builds that had it.
    pub rate: Rate,
    /// The reason for which a night accepts it.
    pub accepted: Option<String>,
}

/// The way to repeat a finding.
#[derive(Debug)]
pub enum Method {
    Schedule(Box<Replay>),
    /// A crash test or a scenario, which has no schedule. It is known by its exit code.
    Command {
        subcommand: &'static str,
        flags: Vec<String>,
        code: u8,
    },
    /// It cannot be repeated, for this reason.
    Unavailable(String),
}

impl Finding {
    /// Returns the failure of a run that has this signature or id, or else its most severe one.
    pub fn of_run(run: &RunDir, name: &str) -> anyhow::Result<Finding> {
        let mut replay = Replay::of(run)?;
        replay.seek(run, name);
        replay.use_shrunk_schedule(run);
        let Some(signature) = replay.sought.signature.clone() else {
            anyhow::bail!(
                "run {} has no failure to replay\nhint: `ordeal list` shows the runs that have one",
                run.name()
            );
        };
        let measured = run.read_reproduction(&replay.file(run)).unwrap_or_default();
        Ok(Finding {
            id: group_id(&signature),
            signature: Some(signature),
            method: Method::Schedule(Box::new(replay)),
            rate: Rate { failed: measured.failed, runs: measured.replays },
            accepted: None,
        })
    }

    /// Returns each failure of a directory of runs once, from the run that repeats it best.
    pub fn of_runs(store: &RunsDir) -> anyhow::Result<Vec<Finding>> {
        let mut by_signature = BTreeMap::<String, Finding>::new();
        for run in store.runs()? {
            let Ok(RunState::Judged(result)) = run.state() else { continue };
            for problem in result.distinct_problems() {
                if !problem.is_bug() && problem.cause != Cause::Availability {
                    continue;
                }
                let finding = Finding::of_run(&run, &problem.signature).unwrap_or_else(|error| Finding {
                    id: group_id(&problem.signature),
                    signature: Some(problem.signature.clone()),
                    method: Method::Unavailable(format!("{error:#}")),
                    rate: Rate::default(),
                    accepted: None,
                });
                if by_signature
                    .get(&problem.signature)
                    .is_none_or(|other| finding.usefulness() > other.usefulness())
                {
                    by_signature.insert(problem.signature, finding);
                }
            }
        }
        Ok(by_signature.into_values().collect())
    }

    /// Orders the ways to repeat one failure: one that is known to work is best, and then a short one.
    pub fn usefulness(&self) -> impl Ord + use<> {
        let time = match &self.method {
            Method::Schedule(replay) => replay.schedule.options.time,
            Method::Command { .. } | Method::Unavailable(_) => None,
        };
        (!matches!(self.method, Method::Unavailable(_)), self.rate.failed > 0, Reverse(time))
    }
}
