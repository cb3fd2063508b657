//! `ordeal check`.

mod anomalies;
mod histories;
mod origins;
mod spill;
#[cfg(test)]
mod tests;
mod total;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Instant;

use clap::Args;
use ordeal_base::units::millis;
use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::check::{self, Analysis};
use ordeal_history::display::printable;
use ordeal_history::{Counts, Guarantees, Verdict};
use ordeal_output::checks::{Check, CheckResult, Checks};
use ordeal_output::exit::Cause;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::progress::{explain, say};
use ordeal_plan::{KindSet, Options};
use ordeal_report::diagnosis;
use ordeal_report::text::availability_by_kind;
use ordeal_results::artifacts::fault_log::LoggedKinds;
use ordeal_results::artifacts::require::Requirement;
use ordeal_results::artifacts::{
    AnomalyRecord, Availability, Diagnosis, Event, RunDir, RunState, RunVerdict, Store, StoreError,
    named_diagnosis,
};
use ordeal_results::verdict::checks::of_requirements;
use ordeal_results::verdict::diagnosis::diagnose;
use ordeal_results::verdict::kind_counts::counts_of_report;
use ordeal_results::verdict::requests::requests as requests_of;
use ordeal_results::verdict::require::check_requirements;
use ordeal_results::verdict::workload::{examine_analysis, recorded};
use ordeal_results::verdict::{
    Failing, MergedCheck, PartialCheck, RequestLog, describe_guarantees, full_stop, run_verdict,
};
use ordeal_run::spec::check_measurable;
use serde::Serialize;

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

Exit codes: 0 valid, 10 invalid, 15 an availability requirement is not met, 11 unknown, 3 a file is missing or \
damaged, 2 a flag is wrong or a key does not occur, 13 your own model or checker failed. For several files, the first of \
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

/// The result for one file, and its line of `--json`.
#[derive(Serialize)]
struct Checked {
    version: u32,
    file: String,
    verdict: RunVerdict,
    exit: u8,
    checks: Vec<CheckResult>,
    sentence: String,
    counts: Counts,
    keys: usize,
    anomalies: Vec<AnomalyRecord>,
    anomalies_count: usize,
    /// The effect on the data and, for a run, the faults and log lines of that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    diagnosis: Option<Diagnosis>,
    /// The counterexamples of a key-value history.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failing: Vec<Failing>,
    /// The weaker guarantees and the staleness of a key-value history.
    #[serde(skip_serializing_if = "Option::is_none")]
    promises: Option<Guarantees>,
    /// The counterexample of any other model, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    core: Vec<String>,
    /// The number of anomalies of each kind that the consistency model allows.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    permitted: BTreeMap<&'static str, usize>,
    /// The ids of the operations of the counterexample, the culprit first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    counterexample: Vec<u64>,
    /// Where a file of another tool has the operations of the first counterexamples.
    #[serde(skip_serializing_if = "Option::is_none")]
    origins: Option<CitedOrigins>,
    /// The anomalies in a history of transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    isolation: Option<IsolationReport>,
    /// Availability around each fault. Only runs have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    availability: Option<Availability>,
    #[serde(skip)]
    fault_kinds: LoggedKinds,
    /// The availability requirements that were not met.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    late: Vec<String>,
    warnings: Vec<String>,
    check_ms: u64,
    /// Whether the violations are of a model that does not require linearizability.
    #[serde(skip)]
    has_violations: bool,
    #[serde(skip)]
    run: Option<RunDir>,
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
    let runs = args.what.iter().filter_map(|what| Store::at(&args.history.store.store).find(what).ok());
    let is_built = |options: &Options| options.test_bin.as_ref().is_some_and(|path| path.is_file());
    if let Some(options) = runs.filter_map(|run| run.read_options().ok()).find(is_built)
        && let Some(code) = crate::run::replay::delegate(&options).map_err(set_up_error)?
    {
        return Ok(code.into());
    }
    let mut total = Total::new();
    if let Ok(resumed) = std::env::var(RESUME_VARIABLE) {
        total = serde_json::from_str(&resumed).unwrap_or(total);
    }
    let histories = histories::of(args, total.files > 0);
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
    result: Result<Checked, Failure>,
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
fn check_within_limits(args: &CheckArgs, files: &Files<'_>, total: &Total) -> Result<Checked, Failure> {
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
            let (checked, mut total) = (Checked::cut_short(&subject, &reason, started), total.clone());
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

fn check(args: &CheckArgs, what: &str, subject: &Subject) -> Result<Checked, Failure> {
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
    let mut loaded_caveats = ordeal_history::formats::Caveats::default();
    let is_built_in = subject.own.is_none() && subject.program.is_none();
    let (mut checked, requests) = if is_built_in && spill::is_large(&subject.pipeline)? {
        let (partial, warnings, observed) = spill::check(subject, shards)?;
        let (mut checked, requests) = Checked::from_key_results(subject, partial, warnings);
        if let Some(reason) = observed.warning().filter(|_| checked.verdict == RunVerdict::Valid) {
            (checked.verdict, checked.sentence) = (RunVerdict::Unknown, format!("unknown: {reason}"));
            checked.warnings.push(reason);
        }
        (checked, requests)
    } else {
        match subject.check_in_memory()? {
            check::Checked::Keys(imported, caveats, report) => {
                loaded_caveats = caveats;
                let mut partial =
                    PartialCheck::of_run(shards).with_final_reads(subject.pipeline.final_from_ns);
                partial.add(&imported.loaded.history, report, &subject.spans);
                // The process is about to end, which frees a million values much faster.
                if args.what.len() == 1 {
                    std::mem::forget(imported.loaded.history);
                }
                Checked::from_key_results(subject, partial, imported.loaded.warnings)
            }
            check::Checked::Other(analysis) => {
                let mut requests = RequestLog::default();
                if let Some((run, shards)) = run.zip(shards) {
                    let (history, _) = recorded(run).map_err(input_error)?;
                    requests.add(&*requests_of(run, &history).map_err(input_error)?, shards);
                }
                let failed = subject.run.as_ref().filter(|_| analysis.verdict == Verdict::Invalid);
                let examined =
                    failed.and_then(|run| examine_analysis(run, &subject.pipeline.input.path, &analysis));
                let diagnosis = examined.map(|(impact, counts)| diagnose(&impact, counts, failed));
                // The text has the counterexample in words instead.
                let anomalies = if args.json { anomalies::list(subject, &analysis) } else { Vec::new() };
                (Checked { anomalies, diagnosis, ..Checked::of(subject, *analysis) }, requests)
            }
        }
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
        (checked.verdict, checked.sentence) =
            (result.summary.verdict, format!("{}: {}", result.summary.verdict, result.summary.sentence));
        checked.isolation = None;
        checked.diagnosis = run.and_then(RunDir::read_diagnosis);
    }
    let transactions =
        checked.isolation.iter().flat_map(|report| &report.anomalies).flat_map(|it| &it.transactions);
    let anomalies = checked.anomalies.iter().flat_map(|anomaly| &anomaly.operations);
    let cited = checked.counterexample.iter().chain(anomalies).copied().chain(transactions.map(|txn| txn.id));
    checked.origins = CitedOrigins::of(subject, &loaded_caveats, cited);
    Ok(checked.concluded(checks))
}

impl Checked {
    fn of(subject: &Subject, analysis: Analysis) -> Checked {
        let verdict = run_verdict(analysis.verdict, analysis.counts.known());
        let found = analysis.isolation.as_ref().map(|report| report.anomalies.len());
        Checked {
            version: 1,
            file: subject.name.clone(),
            verdict,
            exit: Cause::Undecided.code(),
            checks: Vec::new(),
            sentence: if verdict == RunVerdict::NotJudged {
                "unknown: the history has no completed operations".to_owned()
            } else {
                analysis.sentence
            },
            counts: analysis.counts,
            keys: analysis.keys,
            anomalies: Vec::new(),
            anomalies_count: found
                .unwrap_or(analysis.violations.len().max((verdict == RunVerdict::NotLinearizable).into())),
            diagnosis: None,
            run: subject.run.clone(),
            failing: Vec::new(),
            promises: None,
            core: analysis.explanation,
            permitted: analysis.permitted,
            counterexample: analysis.counterexample,
            origins: None,
            isolation: analysis.isolation,
            availability: None,
            fault_kinds: LoggedKinds::default(),
            late: Vec::new(),
            warnings: analysis.warnings,
            check_ms: analysis.elapsed_ms,
            has_violations: !analysis.violations.is_empty()
                || (subject.own.is_some() && verdict == RunVerdict::NotLinearizable),
        }
    }

    /// Returns the result of a check that exceeded a limit: the violation found so far, or else unknown.
    fn cut_short(subject: &Subject, reason: &str, started: Instant) -> Checked {
        let mut checked = Checked::of(subject, Analysis::new(Verdict::Unknown, reason));
        (checked.verdict, checked.sentence) = match subject.pipeline.interim.violation() {
            Some(violation) => {
                checked
                    .warnings
                    .push(format!("{}: the result is incomplete: {reason}", printable(&subject.name)));
                (checked.has_violations, checked.anomalies_count) = (true, 1);
                checked.anomalies.push(AnomalyRecord {
                    kind: "violation".to_owned(),
                    key: String::new(),
                    sentence: violation.clone(),
                    operations: Vec::new(),
                    at_ns: 0,
                });
                (RunVerdict::NotLinearizable, violation)
            }
            None => (RunVerdict::Unknown, format!("unknown: {reason}")),
        };
        let check_ms = millis(started.elapsed());
        Checked { keys: 0, check_ms, ..checked }.concluded(Checks::default())
    }

    fn from_key_results(
        subject: &Subject,
        partial: PartialCheck,
        warnings: Vec<String>,
    ) -> (Checked, RequestLog) {
        let (MergedCheck { report, anomalies, failing, promises, asks: requests }, impact) =
            partial.finish_with_impact(&subject.spans);
        let diagnosis =
            impact.map(|impact| diagnose(&impact, counts_of_report(&report), subject.run.as_ref()));
        let mut analysis = Analysis::new(report.verdict, "");
        // The same headline as at the end of the run.
        analysis.sentence = anomalies
            .first()
            .map_or_else(|| report.sentence(), |first| format!("invalid: {}", first.sentence));
        analysis.counterexample = anomalies.first().map(|first| first.operations.clone()).unwrap_or_default();
        (analysis.counts, analysis.keys, analysis.elapsed_ms) =
            (report.counts, report.keys.len(), report.elapsed_ms);
        let mut checked = Checked::of(subject, analysis);
        checked.anomalies_count = report.anomalies.len().max(anomalies.len());
        (Checked { anomalies, diagnosis, failing, promises: Some(promises), warnings, ..checked }, requests)
    }

    /// Adds the check of the history to `checks`, and sets the exit code.
    fn concluded(mut self, mut checks: Checks) -> Checked {
        let reason = self.sentence.split_once(": ").map_or(self.sentence.as_str(), |(_, rest)| rest);
        let mut problems = Vec::new();
        match self.verdict {
            RunVerdict::Valid => checks.hold(Check::History, reason),
            RunVerdict::Unknown | RunVerdict::NotJudged => checks.miss(Check::History, reason),
            RunVerdict::NotLinearizable => problems.push(Problem::new(ProblemKind::Anomaly, reason)),
            RunVerdict::Unsafe => problems.push(Problem::new(ProblemKind::Invariant, reason)),
        }
        problems.extend(self.late.iter().map(|late| Problem::new(ProblemKind::Availability, late)));
        let conclusion = checks.conclude(problems);
        if self.verdict == RunVerdict::Valid && conclusion.exit == Cause::Undecided.code() {
            self.verdict = RunVerdict::Unknown;
            self.sentence = format!("unknown: {}", conclusion.problems[0].text);
            self.isolation = None;
        }
        Checked { exit: conclusion.exit, checks: conclusion.checks, ..self }
    }

    /// The verdict and its sentence.
    fn line(&self) -> String {
        let rest = self.sentence.split_once(": ").map_or(self.sentence.as_str(), |(_, rest)| rest);
        let verdict = match (&self.isolation, self.verdict) {
            (Some(report), _) => report.verdict.to_string(),
            (None, _) if self.has_violations => "invalid".to_owned(),
            (None, verdict) => verdict.to_string(),
        };
        let mut sentence = full_stop(rest);
        // The run's own result knows which words are Ordeal's, and so can name the nodes in them.
        // Its first sentence identifies the anomaly. An earlier release worded those on the faults differently.
        if let Some(Ok(RunState::Judged(mut result))) = self.run.as_ref().map(RunDir::state)
            && result.summary.sentence.split(". ").next() == sentence.split(". ").next()
        {
            result.summary.sentence = sentence;
            sentence = result.named().summary.sentence;
        }
        printable(&format!("{verdict}: {sentence}"))
    }

    /// Returns the anomalies, followed by the verdict.
    fn text(&self, is_verbose: bool) -> String {
        // The first is the verdict's own.
        let mut kinds = BTreeSet::from_iter(self.anomalies.first().map(|first| &first.kind));
        let printed = self.anomalies.iter().filter(|anomaly| kinds.insert(&anomaly.kind) || is_verbose);
        let mut details = Vec::from_iter(printed.map(|anomaly| anomaly.sentence.clone()));
        if is_verbose && (1..self.anomalies_count).contains(&details.len()) {
            details.push(format!("… and {} more", self.anomalies_count - details.len()));
        }
        if let Some(report) = &self.isolation {
            let text = if is_verbose { format!("{report:#}") } else { report.to_string() };
            details.extend(text.lines().skip(1).filter(|line| !line.is_empty()).map(str::to_owned));
        }
        details.extend((!self.core.is_empty()).then(|| "counterexample:".to_owned()));
        details.extend(self.core.iter().map(|line| format!("  {line}")));
        details.extend(self.origins.as_ref().map(|origins| origins.line(self.counterexample.len())));
        details.extend(permitted(&self.permitted));
        if self.verdict == RunVerdict::NotLinearizable {
            details.extend(self.promises.iter().flat_map(describe_guarantees));
        }
        let clock =
            self.run.as_ref().and_then(fast_speed).map(|speed| format!(" (real time, at speed {speed})"));
        let clock = clock.unwrap_or_default();
        if let Some(availability) = &self.availability {
            for line in availability_by_kind(availability, &self.fault_kinds) {
                details.push(format!("availability: {line}{clock}"));
            }
        }
        let names = self.run.as_ref().map(RunDir::names).unwrap_or_default();
        let diagnosed = self
            .diagnosis
            .iter()
            .flat_map(|it| diagnosis::rows(&named_diagnosis(&names, it), self.run.as_ref()));
        details.extend(diagnosed.map(|(label, value)| format!("{label:<12} {value}")));
        let details = details.iter().map(|line| format!("  {}\n", printable(line)));
        let late = self.late.iter().map(|late| format!("availability: {late}\n"));
        details.chain([self.line() + "\n"]).chain(late).collect()
    }
}

/// Returns the line that counts the anomalies which the consistency model allows, if there are any.
pub(super) fn permitted(counts: &BTreeMap<&str, usize>) -> Option<String> {
    let counts: Vec<String> = counts.iter().map(|(kind, count)| format!("{kind} ({count})")).collect();
    (!counts.is_empty()).then(|| format!("permitted: {}", counts.join(", ")))
}

/// Returns the speed of a run, unless it is 1.
fn fast_speed(run: &RunDir) -> Option<u32> {
    Some(run.read_coverage()?.speed?.factor)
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
