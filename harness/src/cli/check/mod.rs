//! `ordeal check`.

mod anomalies;
mod file_result;
mod histories;
mod origins;
#[cfg(test)]
mod tests;
mod total;

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Instant;

use clap::Args;
use ordeal_history::check::{Checked, CheckedParts, PartProgress};
use ordeal_history::formats::Caveats;
use ordeal_history::{Progress, Verdict};
use ordeal_output::checks::Checks;
use ordeal_output::exit::Cause;
use ordeal_output::progress::{Screen, explain, say};
use ordeal_plan::{KindSet, Options};
use ordeal_results::artifacts::fault_log::LoggedKinds;
use ordeal_results::artifacts::require::Requirement;
use ordeal_results::artifacts::{Availability, Event, RunDir, RunState, RunVerdict, RunsDir, StoreError};
use ordeal_results::diagnosis::diagnose;
use ordeal_results::verdict::checks::of_requirements;
use ordeal_results::verdict::requests::requests as requests_of;
use ordeal_results::verdict::require::check_requirements;
use ordeal_results::verdict::workload::{examine_analysis, recorded};
use ordeal_results::verdict::{PartialCheck, RequestLog};
use ordeal_run::spec::check_measurable;
use serde::Serialize;

pub(super) use self::file_result::permitted;
use self::file_result::{FileResult, fast_speed};
use self::histories::Files;
use self::origins::CitedOrigins;
use self::total::Total;
use super::input::{HistoryArgs, Subject, warn};
use super::output::{json_lines, print, print_json, print_part};
use super::{CommandResult, Failure, input_error, set_up_error, usage_error};

/// Holds the [`Total`] so far, for a process that continues after a file has exceeded a limit.
const RESUME_VARIABLE: &str = "ORDEAL_CHECK_RESUME";

/// Flags of `ordeal check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal check latest
      check the history of the newest run again
  ordeal check a.jsonl b.edn.gz jepsen.log
      check several files: one line each, a total, and the worst exit code
  ordeal check client-1.csv client-2.csv --columns call=sent_ms,return=got_ms
      check the logs of several clients as one history, ordered by their times
  ordeal check store/latest --model cas-register --initial 0
      check a Jepsen test whose registers start at 0
  ordeal check history.edn --model list-append -c snapshot-isolation
      look for the anomalies that snapshot isolation forbids
  ordeal check history.edn --model model.py:step
      check for linearizability against your own model (docs/own-models.md)
  ordeal check history.edn --checker './checker --quick'
      let your own program judge the whole history
  ordeal check latest -c durable
      allow stale reads, and look for lost writes and replicas that diverge
  ordeal check history.jsonl --key k1 --key k7 --timeout 10m --json
      check two keys, with ten minutes to search
  ordeal check latest --require \"recover<5s\" --require \"kill.lost<30%\"
      exit with 15 if a fault of that run kept clients waiting for longer

Models (docs/checking.md):
  key-value                 read, write, cas, append, delete (the default)
  register, cas-register    read, write; the second also cas
  append                    read, append
  versioned-register        read, write, cas of [version value]
  set, counter              add, read; a set also remove
  queue                     enqueue, dequeue, drain
  mutex, lock               acquire, release; a lock only by its holder
  bank=10,10,10             transfer, read; with the initial balances
  set-full, log             add or append, read; no element may be lost
  total-queue               at-least-once delivery, in any order
  counter-bounds            reads between the acknowledged and the attempted sum
  fenced-lock, watch        fencing tokens; changes watched from a revision
  bank-total[=SUM]          the balances always have the same sum
  list-append, rw-register  Elle's transactions, at any isolation level
  txn                       transactions that may have guards or repeat values
  etcd                      the requests and watches of an etcd robustness test
  echo, unique-ids, g-set,  Maelstrom's workloads (docs/maelstrom.md)
  pn-counter, kafka

Consistency models (-c), for key-value, set, counter, queue and log histories:
  linearizable              one order that keeps real time
  sequential                durable, and one order that keeps each client's order
  regular                   durable, and no read misses an acknowledged write
  durable                   no write that was acknowledged or read is lost
  acknowledged              reads may be stale, but no acknowledged write is lost
  convergent                writes may be lost, but replicas agree in the end

Exit codes: 0 valid, 10 invalid, 15 an availability requirement is not met, 11 unknown, 3 a file is missing, \
damaged or in doubt, 2 a flag is wrong or a key does not occur, 13 your own model or checker failed. For several files, the first of \
10, 13, 15, 11, 3, 2, 0 that applies.")]
pub struct CheckArgs {
    /// History files of any format (docs/formats.md), `-` for standard input, or names or paths of runs
    #[arg(value_name = "FILE|RUN", required = true)]
    what: Vec<String>,
    #[command(flatten)]
    history: HistoryArgs,
    /// Add an availability requirement to those of the run, as for `ordeal run --require`; may be repeated
    #[arg(long, value_name = "ASSERTION", value_delimiter = ',', conflicts_with = "key")]
    require: Vec<Requirement>,
    /// Check each file by itself, even if they look like the logs of one history's clients
    #[arg(long, conflicts_with = "with")]
    separately: bool,
    /// Print every anomaly, and not one of each kind
    #[arg(short, long)]
    verbose: bool,
    /// Print one line of JSON for each file
    #[arg(long)]
    json: bool,
}

/// A file that could not be checked, as JSON.
#[derive(Serialize)]
struct CheckFailure<'a> {
    version: u32,
    file: &'a str,
    verdict: &'a str,
    exit: u8,
    error: String,
}

pub(super) fn execute(args: &CheckArgs) -> CommandResult {
    // Only its test executable has the checker of a Rust workload. Without that, the stored answer is used.
    let runs = args.what.iter().filter_map(|what| RunsDir::at(&args.history.store.store).find(what).ok());
    let is_built = |options: &Options| options.test_bin.as_ref().is_some_and(|path| path.is_file());
    if let Some(options) = runs.filter_map(|run| run.read_options().ok()).find(is_built)
        && let Some(code) = ordeal_reproduce::replay::delegate(&options).map_err(set_up_error)?
    {
        return Ok(code.into());
    }
    let mut total = Total::new();
    if let Ok(resumed) = std::env::var(RESUME_VARIABLE) {
        total = serde_json::from_str(&resumed).unwrap_or(total);
    }
    let histories = histories::of(args, total.files > 0)?;
    for files in histories.iter().skip(total.files) {
        let result = check_within_limits(args, files, &total);
        print_result(args, files, result, &mut total)?;
    }
    match histories.len() {
        1 => Ok(total.exit.into()),
        _ if args.json => print_json(&total, total.exit),
        _ => print(&total.text(), total.exit),
    }
}

/// Prints and counts the result for one file: in full if it is the only one, and otherwise in one line.
fn print_result(
    args: &CheckArgs,
    files: &Files<'_>,
    result: Result<FileResult, Failure>,
    total: &mut Total,
) -> Result<(), Failure> {
    let Files { first: file, is_alone, .. } = *files;
    let failure = match result {
        Ok(checked) => {
            warn(&checked.warnings);
            total.add_verdict(checked.verdict);
            total.add_causes(Vec::from_iter(Cause::of_code(checked.exit)));
            return match (args.json, is_alone) {
                (true, _) => print_part(&json_lines([&checked])?),
                (false, true) => print_part(&checked.text(args.verbose)),
                (false, false) => print_part(&format!("{file}: {}\n", checked.line())),
            };
        }
        Err(failure) => failure,
    };
    if args.json {
        let verdict = match failure.cause {
            Cause::BadInput => "damaged",
            Cause::Undecided => "unknown",
            _ => "not_judged",
        };
        let error = explain(&failure.error);
        print_part(&json_lines([CheckFailure {
            version: 1,
            file,
            verdict,
            exit: failure.cause.code(),
            error,
        }])?)?;
    }
    if is_alone {
        return Err(failure);
    }
    say(&format!("error: {}", explain(&failure.error)));
    total.add_error(failure.cause);
    if args.json { Ok(()) } else { print_part(&format!("{file}: not checked: see the error\n")) }
}

/// Past a limit, this prints what is known of the file, and does not return.
fn check_within_limits(args: &CheckArgs, files: &Files<'_>, total: &Total) -> Result<FileResult, Failure> {
    let file = files.first;
    let subject = args.history.open_with(file, &files.others, args.history.timeout())?;
    let subject = Subject { runs_checker: true, ..subject };
    // A workload's own checker is another process, which must not be left behind.
    if subject.own.is_some() {
        return check(args, file, &subject);
    }
    let started = Instant::now();
    subject.watchdog.watch(
        || check(args, file, &subject),
        |reason| {
            let (checked, mut total) = (FileResult::cut_short(&subject, &reason, started), total.clone());
            let failure = match print_result(args, files, Ok(checked), &mut total) {
                Ok(()) if files.is_alone => std::process::exit(total.exit.into()),
                Ok(()) => resume(&total),
                Err(failure) => failure,
            };
            say(&format!("error: {}", explain(&failure.error)));
            std::process::exit(failure.cause.code().into())
        },
    )
}

/// Replaces this process, and with it the running check, by one that checks the remaining files.
fn resume(total: &Total) -> Failure {
    let (mut command, mut args) = (Command::new("/proc/self/exe"), std::env::args_os());
    command.arg0(args.next().unwrap_or_default()).args(args);
    let error = command.env(RESUME_VARIABLE, serde_json::json!(total).to_string()).exec();
    set_up_error(anyhow::Error::new(error).context("check the remaining files"))
}

fn check(args: &CheckArgs, what: &str, subject: &Subject) -> Result<FileResult, Failure> {
    // Availability and the state of the nodes are properties of the whole run, not of some keys.
    let run = subject.run.as_ref().filter(|_| args.history.key.is_empty());
    let mut stored = run.map(Stored::of).transpose().map_err(input_error)?.flatten();
    if let Some((first, speed)) = args.require.first().zip(run.and_then(fast_speed)) {
        return Err(usage_error(anyhow::anyhow!(
            "--require {first} cannot be checked at speed {speed}, which `{what}` had\n\
             hint: measure availability with `ordeal run --speed 1`"
        )));
    }
    require(&mut stored, &args.require, what)?;
    let shards = stored.as_ref().map(|stored| stored.shards);
    let is_built_in = subject.own.is_none() && subject.program.is_none();
    let Examined { mut checked, requests, caveats } =
        if is_built_in && subject.pipeline.needs_parts().map_err(|error| subject.failure(error))? {
            check_in_parts(subject, shards)?
        } else {
            check_in_memory(args, subject, shards)?
        };
    let mut checks = Checks::default();
    if let Some(stored) = stored {
        let faults = requests.of_run(&stored.events);
        let required = check_requirements(&stored.requirements, &faults, &stored.logged);
        checked.fault_kinds = stored.logged;
        let commands = run.and_then(RunDir::read_coverage).and_then(|coverage| coverage.commands);
        of_requirements(&mut checks, &required, commands.as_ref());
        checked.late = required.broken.into_iter().map(|problem| problem.text).collect();
        checked.availability = Some(Availability::of(faults));
    }
    // A violated invariant of the nodes does not show in the history.
    if let Some(Ok(RunState::Judged(result))) = run.map(RunDir::state)
        && result.summary.verdict == RunVerdict::Unsafe
        && checked.verdict != RunVerdict::NotLinearizable
    {
        checked.set_verdict(RunVerdict::Unsafe, &result.summary.sentence);
        checked.diagnosis = result.diagnosis;
    }
    let transactions =
        checked.isolation.iter().flat_map(|report| &report.anomalies).flat_map(|it| &it.transactions);
    let anomalies = checked.anomalies.iter().flat_map(|anomaly| &anomaly.operations);
    let cited = checked.counterexample.iter().chain(anomalies).copied().chain(transactions.map(|txn| txn.id));
    checked.origins = CitedOrigins::of(subject, &caveats, cited);
    Ok(checked.concluded(checks))
}

/// Only the history of a run has `shards`.
fn check_in_memory(args: &CheckArgs, subject: &Subject, shards: Option<u32>) -> Result<Examined, Failure> {
    let Checked { analysis, report, history, caveats, .. } = subject.check_in_memory()?;
    if let Some(report) = report {
        let part = PartialCheck::of(&history, report, &subject.spans, shards, subject.pipeline.final_from_ns);
        if args.what.len() == 1 {
            // The process is about to end, which frees a million values much faster.
            std::mem::forget(history);
        }
        return Ok(Examined { caveats, ..Examined::of_keys(subject, part, analysis.warnings) });
    }
    let mut requests = RequestLog::default();
    if let Some((run, shards)) = subject.run.as_ref().zip(shards) {
        let (history, _) = recorded(run).map_err(input_error)?;
        requests.add(&*requests_of(run, &history).map_err(input_error)?, shards);
    }
    let mut diagnosis = None;
    if analysis.verdict == Verdict::Invalid
        && let Some(run) = &subject.run
        && let Some((impact, counts)) = examine_analysis(run, &subject.pipeline.input.path, &analysis)
    {
        diagnosis = Some(diagnose(&impact, counts, Some(run)));
    }
    // The text has the counterexample in words instead.
    let anomalies = if args.json { anomalies::list(subject, &analysis) } else { Vec::new() };
    let mut checked = FileResult::of(subject, analysis);
    checked.anomalies = anomalies;
    checked.diagnosis = diagnosis;
    Ok(Examined { checked, requests, caveats })
}

/// Checks a key-value history that exceeds the memory limit.
fn check_in_parts(subject: &Subject, shards: Option<u32>) -> Result<Examined, Failure> {
    let Subject { pipeline, spans, .. } = subject;
    let screen = Screen::new();
    let show = |PartProgress { part, parts, progress }| {
        let Progress { keys_done, keys, .. } = progress;
        screen.progress(|| format!("checking: part {} of {parts}, {keys_done} of {keys} keys", part + 1));
    };
    let checked = pipeline.run_in_parts(&show, |history, report| {
        PartialCheck::of(history, report, spans, shards, pipeline.final_from_ns)
    });
    screen.clear();
    let CheckedParts { parts, warnings, observations } = checked.map_err(|error| subject.failure(error))?;
    let mut all = PartialCheck::default();
    for part in parts {
        all.join(part);
    }
    let mut examined = Examined::of_keys(subject, all, warnings);
    if examined.checked.verdict == RunVerdict::Valid
        && let Some(reason) = observations.warning()
    {
        examined.checked.set_verdict(RunVerdict::Unknown, reason);
        examined.checked.warnings.push(reason.to_owned());
    }
    Ok(examined)
}

/// Adds requirements to those stored with the run.
fn require(stored: &mut Option<Stored>, requirements: &[Requirement], what: &str) -> Result<(), Failure> {
    let Some(first) = requirements.first() else { return Ok(()) };
    let Some(stored) = stored else {
        return Err(usage_error(anyhow::anyhow!(
            "--require {first}: no faults are known for `{what}`\nhint: name a run (`ordeal list`) that is not a scenario"
        )));
    };
    check_measurable(requirements, stored.kinds).map_err(usage_error)?;
    stored.requirements.extend(requirements);
    Ok(())
}

/// The result for a history, before the rest of its run is taken into account.
struct Examined {
    checked: FileResult,
    /// The input of the availability metrics.
    requests: RequestLog,
    /// Those of the loaded history, if it was kept.
    caveats: Caveats,
}

impl Examined {
    fn of_keys(subject: &Subject, parts: PartialCheck, warnings: Vec<String>) -> Examined {
        let mut merged = parts.finish(&subject.spans);
        let requests = std::mem::take(&mut merged.requests);
        Examined {
            checked: FileResult::of_keys(subject, merged, warnings),
            requests,
            caveats: Caveats::default(),
        }
    }
}

/// The stored data from which the availability of a run is computed.
struct Stored {
    shards: u32,
    /// The fault kinds that the run planned or injected.
    kinds: KindSet,
    logged: LoggedKinds,
    events: Vec<Event>,
    requirements: Vec<Requirement>,
}

impl Stored {
    /// Returns `None` for a scenario, whose availability is not measured.
    fn of(run: &RunDir) -> Result<Option<Stored>, StoreError> {
        let plan = run.read_plan()?;
        let requirements = run.read_requirements()?;
        // A harness that was killed very early never created the file.
        let events = if run.events().exists() { run.read_events()? } else { Vec::new() };
        let shards = plan.settings.shards;
        let logged = LoggedKinds::read(run);
        let kinds = Options::default().kinds_of_entries(&plan.settings, &plan.entries).union(logged.all());
        Ok(plan.scenario.is_none().then_some(Stored { shards, kinds, logged, events, requirements }))
    }
}
