//! Checks a history file of any format with the user's own model or checker, which speak the protocols of a workload's.

use std::collections::HashSet;
use std::process::Command;

use anyhow::bail;
use ordeal_base::text::printable;
use ordeal_history::check::{Analysis, CheckError, Pipeline, Violation};
use ordeal_history::display::{Status, shortened};
use ordeal_history::formats::{UntypedHistory, UntypedOperation};
use ordeal_history::{Counts, Verdict};

pub use super::process_model::Objects;
use super::{process, process_model};

/// The limit on what a program says.
const SENTENCE_CHARS_MAX: usize = 2_000;

/// The user's program that judges a history.
#[derive(Debug)]
pub enum OwnCheck {
    /// It answers the steps of a search.
    Model(Command, Objects),
    /// It reads the whole history.
    Checker(Command),
}

/// The operations of a file, as a program gets them.
pub struct OwnHistory {
    operations: Vec<UntypedOperation>,
    counts: Counts,
    keys: usize,
    warnings: Vec<String>,
    /// The reason why the file cannot be called valid even if the operations are.
    incompleteness: Option<String>,
}

impl OwnHistory {
    /// Reads the operations on the pipeline's keys, for the program of this check.
    pub fn read(pipeline: &Pipeline, check: &OwnCheck) -> Result<OwnHistory, CheckError> {
        let UntypedHistory { mut operations, warnings, incompleteness, .. } =
            pipeline.input.load_untyped()?;
        if !pipeline.keys.is_empty() {
            pipeline.require_keys(operations.iter().filter_map(|it| it.key_name.clone()))?;
            let joins_keys = |operation: &&UntypedOperation| {
                operation.key_name.is_none() && operation.status != Status::Failed
            };
            if let (OwnCheck::Model(..), Some(operation)) = (check, operations.iter().find(joins_keys)) {
                return Err(CheckError::Options(format!(
                    "#{} ({}) has no key, so the keys cannot be checked apart\nhint: leave out --key",
                    operation.id,
                    printable(&operation.function)
                )));
            }
            operations.retain(|it| it.key_name.as_ref().is_some_and(|key| pipeline.selects(key)));
        }
        let mut counts = Counts { operations: operations.len(), ..Counts::default() };
        for operation in &operations {
            match operation.status {
                Status::Ok => counts.ok += 1,
                Status::Failed => counts.failed += 1,
                Status::Unknown => counts.unknown += 1,
            }
        }
        let keys = operations.iter().map(|it| &it.key_name).collect::<HashSet<_>>().len();
        // The key-value history of a run does not mark its final reads.
        for operation in operations.iter_mut().filter(|it| it.function == "read") {
            operation.is_final |=
                pipeline.final_from_ns.is_some_and(|from_ns| operation.invoked_ns >= from_ns);
        }
        Ok(OwnHistory { operations, counts, keys, warnings, incompleteness })
    }
}

impl OwnCheck {
    /// Runs the program within the pipeline's budget. An error is the program's, and has no hint.
    pub fn run(&self, history: OwnHistory, pipeline: &Pipeline) -> anyhow::Result<Analysis> {
        let OwnHistory { operations, counts, keys, warnings, incompleteness } = history;
        let mut analysis = match self {
            OwnCheck::Model(command, objects) => {
                process_model::check(command, &operations, *objects, pipeline.budget)?
            }
            OwnCheck::Checker(command) => {
                process::check(command, &operations, &pipeline.consistency_models, pipeline.budget)?
            }
        };
        let ids: HashSet<u64> = operations.iter().map(|operation| operation.id).collect();
        if let Some(id) = analysis.counterexample.iter().find(|id| !ids.contains(id)) {
            bail!("the checker names the operation #{id}, which the history does not have");
        }
        if let Some(reason) = incompleteness
            && analysis.verdict == Verdict::Valid
        {
            analysis = Analysis::new(Verdict::Unknown, &reason);
        } else if counts.ok == 0 && analysis.verdict != Verdict::Invalid {
            analysis = Analysis::new(Verdict::Unknown, "no operation succeeded, so nothing was tested");
        }
        analysis.set_verdict(analysis.verdict, &printable(&shortened(analysis.reason(), SENTENCE_CHARS_MAX)));
        // A checker's violation need not be one of linearizability.
        if analysis.verdict == Verdict::Invalid && matches!(self, OwnCheck::Checker(_)) {
            let (sentence, cited) = (analysis.sentence.clone(), analysis.counterexample.clone());
            analysis.violations.push(Violation::new("violation", sentence, cited));
        }
        analysis.counts = counts;
        analysis.keys = keys;
        analysis.warnings = warnings;
        Ok(analysis)
    }
}
