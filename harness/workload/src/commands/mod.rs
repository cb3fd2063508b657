//! The workload whose operations are the user's own commands. `docs/commands.md` is its reference.
//!
//! A run draws one [`Template`]. `schedule` decides when its commands run, and `runner` runs and records each. A
//! command that exits with 0 is `ok`, one that Ordeal or a fault has killed is unknown, and any other has failed.
//! A failure is a violation, unless the command has declared it harmless by its exit code.

mod runner;
mod schedule;

use std::collections::BTreeSet;

use anyhow::bail;
use ordeal_base::rng::{Stream, generator};
use ordeal_history::Verdict;
use ordeal_history::check::Analysis;
use ordeal_history::display::{counted, moment};
use ordeal_system::ExternalSystem;
pub use ordeal_system::file::commands::WORKLOAD;
use ordeal_system::file::commands::{Kind, NO_CLIENT, TestCommand};
use ordeal_system::op::{Completion, Op};
use rand::seq::IndexedRandom;

pub use self::runner::Surroundings;
pub use self::schedule::CommandClients;
use super::{Checker, Context, Generator, Operation, Recording, Setup, Workload};

/// Separates the cause of a command's failure from the summary of its stack trace, or else from its last line.
const DETAIL: &str = ": ";

/// The workload, and its checker.
pub(super) struct Commands;

/// The commands of one run: at most one `first_`, and either a singleton or the other drivers.
#[derive(Debug, Clone)]
pub struct Template {
    pub name: String,
    pub commands: Vec<TestCommand>,
}

impl Template {
    pub fn draw(system: &ExternalSystem, seed: u64) -> anyhow::Result<Template> {
        let (mut rng, templates) =
            (generator(seed, Stream::Script), Vec::from_iter(system.commands().templates()?));
        let (name, all) = templates.choose(&mut rng).expect("there is a template");
        let mut choose = |is_wanted: fn(Kind) -> bool| {
            Vec::from_iter(all.iter().filter(|it| is_wanted(it.kind))).choose(&mut rng).copied()
        };
        let first = choose(|kind| kind == Kind::First);
        let singleton = choose(Kind::is_driver).filter(|it| it.kind == Kind::Singleton);
        let others = all.iter().filter(|it| match it.kind {
            Kind::First | Kind::Singleton => false,
            kind => !kind.is_driver() || singleton.is_none(),
        });
        Ok(Template {
            name: name.clone(),
            commands: first.into_iter().chain(singleton).chain(others).cloned().collect(),
        })
    }

    fn has_driver(&self) -> bool {
        self.commands.iter().any(|command| command.kind.is_driver())
    }

    fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &TestCommand> {
        self.commands.iter().filter(move |command| command.kind == kind)
    }
}

impl Workload for Commands {
    fn name(&self) -> &str {
        WORKLOAD
    }

    fn generator(&self, _setup: &Setup) -> anyhow::Result<Box<dyn Generator>> {
        Ok(Box::new(Commands))
    }

    fn checker(&self) -> Box<dyn Checker> {
        Box::new(Commands)
    }
}

impl Generator for Commands {
    fn next(&mut self, _context: &mut Context<'_>) -> anyhow::Result<Op> {
        bail!(NO_CLIENT)
    }
}

impl Checker for Commands {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        let operations = history.operations()?;
        let failed = Vec::from_iter(operations.iter().filter_map(|it| match &it.completion {
            Completion::Failed(error) if !it.is_error_expected => Some((it, Vec::from_iter(error.lines()))),
            _ => None,
        }));
        if !failed.is_empty() {
            return Ok(violation(failed, operations.len()));
        }
        let is_kind = |it: &Operation, is_wanted: fn(Kind) -> bool| Kind::of(&it.op.f).is_some_and(is_wanted);
        let is_check = |kind| matches!(kind, Kind::First | Kind::Finally | Kind::Eventually);
        let unfinished = operations.iter().find_map(|it| match &it.completion {
            Completion::Unknown(reason) if is_kind(it, is_check) => Some(format!("{} {reason}", it.op.f)),
            _ => None,
        });
        let succeeded = Vec::from_iter(operations.iter().filter(|it| it.completion.is_ok()));
        let has_driver = operations.iter().any(|operation| is_kind(operation, Kind::is_driver));
        let is_request =
            |it: &Operation| is_kind(it, if has_driver { Kind::is_driver } else { Kind::runs_under_faults });
        let refused = operations.iter().find_map(|it| match &it.completion {
            Completion::Failed(error) if is_request(it) => Some(format!("{} failed with {error}", it.op.f)),
            _ => None,
        });
        let refused = refused.filter(|_| !succeeded.iter().any(|it| is_request(it)));
        Ok(match unfinished.or(refused.map(|first| format!("no request succeeded; {first}"))) {
            Some(reason) => Analysis::new(Verdict::Unknown, &reason),
            None if has_driver && !succeeded.iter().any(|it| is_kind(it, Kind::is_driver)) => {
                Analysis::new(Verdict::Unknown, "no driver command ran to its end; see `ordeal logs`")
            }
            None if !succeeded.iter().any(|operation| is_kind(operation, Kind::runs_under_faults)) => {
                Analysis::new(
                    Verdict::Unknown,
                    "no driver or anytime_ command ran to its end; see `ordeal logs`",
                )
            }
            None => Analysis::new(
                Verdict::Valid,
                &format!("{} exited with 0", counted(succeeded.len(), "command")),
            ),
        })
    }
}

/// Returns the symptom of a command that has failed. It has the last line in place of the summary of a stack trace,
/// because configurations name the signatures that earlier releases made of it.
pub fn symptom(operation: &Operation) -> Option<String> {
    let Completion::Failed(error) = &operation.completion else { return None };
    let mut lines = error.lines();
    let status = lines.next()?.split(DETAIL).next()?;
    let last = lines.next_back().map(|line| format!("{DETAIL}{line}")).unwrap_or_default();
    Some(format!("command {} failed with {status}{last}", operation.op.f))
}

/// Returns the error of a command on one line: its cause, and then its lines of output.
pub fn error_line(error: &str) -> String {
    const SEPARATOR: &str = " | ";
    let Some((cause, output)) = error.split_once('\n') else { return error.to_owned() };
    let separator = if cause.contains(DETAIL) { SEPARATOR } else { DETAIL };
    format!("{cause}{separator}{}", output.replace('\n', SEPARATOR))
}

/// Takes the failed commands, each with its cause and then its last lines of output.
fn violation(mut failed: Vec<(&Operation, Vec<&str>)>, all: usize) -> Analysis {
    failed.sort_by_key(|(operation, _)| operation.returned_ns);
    let describe = |(operation, lines): &(&Operation, Vec<&str>)| {
        let cause = lines.first().unwrap_or(&"");
        let last = lines.iter().skip(1).next_back().filter(|_| !cause.contains(DETAIL));
        let last = last.map(|line| format!("{DETAIL}{line}")).unwrap_or_default();
        format!("command {} failed with {cause}{last}", operation.op.f)
    };
    let (first, lines) = &failed[0];
    let mut analysis = Analysis::new(Verdict::Invalid, &describe(&failed[0]));
    analysis.counterexample = vec![first.id];
    analysis.explanation =
        vec![format!("#{} {} began at {}", first.id, first.op.f, moment(first.invoked_ns))];
    analysis.explanation.extend(lines.iter().skip(1).map(|line| format!("| {line}")));
    analysis.explanation.push(format!("{} of {} failed", failed.len(), counted(all, "command")));
    let mut names = BTreeSet::from([&first.op.f]);
    let others = failed.iter().filter(|(operation, _)| names.insert(&operation.op.f));
    analysis.explanation.extend(others.map(|it| format!("also #{}: {}", it.0.id, describe(it))));
    analysis
}
