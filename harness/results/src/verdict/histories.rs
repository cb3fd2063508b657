//! The histories of a run, each with the check that its workload asks for.

use std::panic::{AssertUnwindSafe, catch_unwind};

use anyhow::{Context, anyhow, bail};
use ordeal_history::check::{Analysis, Checked, Consistency, Pipeline, Strictness};
use ordeal_history::display::{Row, printable, shortened};
use ordeal_history::models::ModelKind;
use ordeal_history::{Budget, Counts, Progress, Verdict};
use ordeal_system::Capabilities;
use ordeal_system::op::Completion;
use ordeal_workload::check_with_secrets;
use ordeal_workload::registry::Entry;
use ordeal_workload::{Recording, commands, registry};

use super::jobs::{self, JobsCheck};
use super::rules::Rules;
use crate::artifacts::workload::{HistoryRecord, OwnResult, WORKLOAD_VERSION, WorkloadRecord};
use crate::artifacts::{Event, RunDir, spans};

/// The limits on what a workload's own checker says.
const SENTENCE_CHARS_MAX: usize = 2_000;
const EXPLANATION_MAX: usize = 200;

/// One history of a run.
pub struct RunHistory {
    pub record: HistoryRecord,
    pub recording: Recording,
    /// `None` if the workload has a checker of its own.
    pub model: Option<ModelKind>,
    /// The run, if this is a history of the built-in workload `jobs`.
    jobs_of: Option<RunDir>,
    strictness: Strictness,
    pub(super) final_from_ns: u64,
}

/// Returns the record of a run with these workloads.
pub fn record_of(workloads: &[Entry]) -> WorkloadRecord {
    let history = |entry: &Entry| HistoryRecord {
        workload: entry.workload().name().to_owned(),
        key_value: entry.is_key_value(),
        model: entry.workload().checker().model().as_ref().map(name_of),
    };
    WorkloadRecord {
        version: WORKLOAD_VERSION,
        histories: workloads.iter().map(history).collect(),
        result: None,
    }
}

/// Reads the record of a run. A run of an earlier release has only the name of its workload.
pub fn record(dir: &RunDir) -> anyhow::Result<WorkloadRecord> {
    if let Some(record) = dir.read_workload()? {
        return Ok(record);
    }
    let name = dir.read_plan()?.settings.workload.to_string();
    Ok(record_of(&[registry::find(&name, &Capabilities::default())?]))
}

/// Returns the histories of a run, that of its own workload first.
pub fn of_run(dir: &RunDir, budget: &Budget) -> anyhow::Result<Vec<RunHistory>> {
    let options = dir.read_options()?;
    let strictness = Rules::of(&options)?.strictness;
    let final_from_ns = final_from_ns(dir);
    let history = |(at, record): (usize, HistoryRecord)| {
        let (mut path, mut models) = (dir.history(), options.consistency_models.clone());
        let model = record.model.as_deref().map(str::parse::<ModelKind>).transpose();
        let model = model.map_err(|error| anyhow!("{}: its model is unknown: {error}", dir.name()))?;
        if at > 0 {
            path = dir.companion_history(&record.workload);
            // Listings make the promise of the keys, and watches have fixed rules.
            if models.is_empty() {
                models.push(Consistency::Linearizable.into());
            }
            models.retain(|_| model == Some(ModelKind::SetFull));
        }
        let recording = Recording::new(path, record.key_value, models, *budget);
        let jobs_of = (at == 0 && dir.has_jobs()).then(|| dir.clone());
        Ok(RunHistory { record, recording, model, jobs_of, strictness, final_from_ns })
    };
    record(dir)?.histories.into_iter().enumerate().map(history).collect()
}

/// Returns when the final reads began, or `u64::MAX` if they never did.
pub fn final_from_ns(dir: &RunDir) -> u64 {
    phase_ns(&dir.read_events().unwrap_or_default(), "final reads").unwrap_or(u64::MAX)
}

/// Returns when a phase of a run began.
pub fn phase_ns(events: &[Event], name: &str) -> Option<u64> {
    events.iter().find_map(|event| match event {
        Event::Phase { at_ns, phase } if phase == name => Some(*at_ns),
        _ => None,
    })
}

impl RunHistory {
    /// Returns a history that is not part of a run.
    pub fn alone(entry: &Entry, recording: Recording, final_from_ns: u64) -> RunHistory {
        let record = record_of(std::slice::from_ref(entry)).histories.remove(0);
        let model = entry.workload().checker().model();
        RunHistory {
            record,
            recording,
            model,
            jobs_of: None,
            strictness: Strictness::Standard,
            final_from_ns,
        }
    }

    /// Returns the check of a built-in model, or `None` if there is no such model or no operation.
    pub fn pipeline(&self) -> anyhow::Result<Option<Pipeline>> {
        if self.model.is_none() || self.recording.is_empty() {
            return Ok(None);
        }
        let mut pipeline = Pipeline::new(self.recording.input(), self.model.clone())?;
        pipeline.consistency_models.clone_from(&self.recording.consistency_models);
        (pipeline.budget, pipeline.strictness) = (self.recording.budget, self.strictness);
        pipeline.final_from_ns = Some(self.final_from_ns);
        Ok(Some(pipeline))
    }

    /// Runs that check. The result has the operations if they are key-value calls, or if it has a report.
    pub(super) fn check(&self, progress: &(dyn Fn(Progress) + Sync)) -> anyhow::Result<Option<Checked>> {
        let Some(pipeline) = self.pipeline()? else { return Ok(None) };
        let checked =
            if self.record.key_value { pipeline.run_recorded(progress)? } else { pipeline.run(progress)? };
        Ok(Some(checked))
    }

    /// Reads the operations as text.
    pub fn rows(&self) -> anyhow::Result<Vec<Row>> {
        self.rows_citing(&[])
    }

    /// Like [`RunHistory::rows`], with the whole values of the `cited` operations.
    pub fn rows_citing(&self, cited: &[u64]) -> anyhow::Result<Vec<Row>> {
        let mut rows =
            self.recording.rows(self.model.as_ref().is_some_and(ModelKind::is_transactional), cited)?;
        for row in rows.iter_mut().filter(|_| self.record.workload == commands::WORKLOAD) {
            row.result = commands::error_line(&row.result);
        }
        Ok(rows)
    }

    /// Checks the workload `jobs`, or returns `None` for any other.
    pub fn analyze_jobs(&self) -> anyhow::Result<Option<Analysis>> {
        Ok(self.check_jobs()?.map(|check| check.analysis))
    }

    pub(super) fn check_jobs(&self) -> anyhow::Result<Option<JobsCheck>> {
        let Some(dir) = &self.jobs_of else { return Ok(None) };
        jobs::check(dir, &self.recording, &spans(&dir.read_events()?)).map(Some)
    }

    /// Runs the workload's own checker, or returns `None` if this process does not have that workload.
    pub fn check_own(&self) -> Option<anyhow::Result<OwnResult>> {
        let Ok(Entry::Custom(workload)) = registry::find(&self.record.workload, &Capabilities::default())
        else {
            return None;
        };
        let check = || {
            let checked =
                catch_unwind(AssertUnwindSafe(|| match self.record.workload == commands::WORKLOAD {
                    true => workload.checker().check(&self.recording),
                    false => check_with_secrets(&*workload.checker(), &self.recording),
                }));
            let analysis = checked.map_err(|_| anyhow!("the checker panicked; see its message above"))??;
            let operations = self.recording.operations()?;
            let count = operations.len() as u64;
            if let Some(id) = analysis.counterexample.iter().find(|id| **id >= count) {
                bail!("the checker names the operation #{id}, but there are only {count}");
            }
            let plain = |text: &String| printable(&shortened(text, SENTENCE_CHARS_MAX));
            let blamed =
                operations.iter().find(|operation| analysis.counterexample.first() == Some(&operation.id));
            let command = blamed.filter(|_| self.record.workload == commands::WORKLOAD);
            Ok(OwnResult {
                symptom: command.and_then(commands::symptom).as_ref().map(plain),
                valid: (analysis.verdict != Verdict::Unknown).then_some(analysis.verdict == Verdict::Valid),
                sentence: plain(&analysis.sentence),
                counterexample: analysis.counterexample,
                explanation: analysis.explanation.iter().take(EXPLANATION_MAX).map(plain).collect(),
            })
        };
        Some(check().with_context(|| format!("workload {}", self.record.workload)))
    }

    /// Returns the result of the workload's own checker as an analysis, which is unknown if there is none.
    pub fn own_analysis(&self, result: Option<OwnResult>) -> anyhow::Result<Analysis> {
        let mut analysis = match result {
            Some(result) => result.into_analysis(),
            None => Analysis::new(Verdict::Unknown, "the workload's checker gave no verdict"),
        };
        let operations = self.recording.operations()?;
        let count =
            |test: fn(&Completion) -> bool| operations.iter().filter(|it| test(&it.completion)).count();
        let (ok, failed) = (count(Completion::is_ok), count(|it| matches!(it, Completion::Failed(_))));
        analysis.counts = Counts {
            operations: operations.len(),
            ok,
            failed,
            unknown: operations.len() - ok - failed,
            ..Counts::default()
        };
        Ok(analysis)
    }
}

/// Returns the text that parses to a model, with its parameters.
fn name_of(model: &ModelKind) -> String {
    match model {
        ModelKind::Bank(balances) if !balances.is_empty() => {
            format!("bank={}", Vec::from_iter(balances.iter().map(u64::to_string)).join(","))
        }
        ModelKind::BankTotal { total: Some(total), .. } => format!("bank-total={total}"),
        model => model.to_string(),
    }
}
