//! `ordeal show`: the result of a run, or the operations of a history of any model as a table.

mod counts;
mod table;
mod view;

use clap::Args;
use ordeal_history::display::Notation;
use ordeal_output::progress::say;
use ordeal_plan::Plan;
use ordeal_report::counts::Dimension;
use ordeal_report::errors::ErrorCount;
use ordeal_report::filter::Filter;
use ordeal_report::listing::Listing;
use ordeal_report::{failure, text};
use ordeal_results::artifacts::{
    Event, LATEST, Operations, RunDir, RunResult, RunState, RunsDir, named_events, spans,
};
use ordeal_results::verdict::workload::recorded;
use ordeal_results::verdict::{metrics, window};
use serde::Serialize;

use self::view::View;
use super::input::{HistoryArgs, is_history};
use super::output::{print, print_json};
use super::time::HistoryTime;
use super::{CommandResult, input_error, night};

/// Flags of `ordeal show`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal show
      show the result of the newest run
  ordeal show latest --json
      the same as one line of JSON
  ordeal show latest --failing
      show the counterexample, and why no order explains it
  ordeal show history.edn --model queue --failing
      the same for a file; --model also takes your own (docs/own-models.md)
  ordeal show ordeal-nightly
      show the result of the newest night
  ordeal show latest --where 'f:cas outcome:fail node:n2'
      list the operations that match a filter, as the report does
  ordeal show history.edn --where 'key:7 latency:>100ms' --limit 1000
      list the slow operations on one key
  ordeal show latest --where fault:partition#2 --by node,outcome
      count what each node did during the second partition
  ordeal show latest --where -outcome:ok --by fault,error
      count the errors during each fault
  ordeal show latest --where anomaly:stale
      list the reads that were stale
  ordeal show latest --around 12.55s --window 200ms
      list all operations between 12.45 s and 12.65 s

A filter has terms that must all match (docs/verdicts.md). A comma means or, and a leading - means not:
  f:read,write   outcome:ok|fail|unknown   node:n2   key:k7   client:c3   id:57   index:700
  time:10s..12.5s   latency:>100ms   error:timeout   value:\"a b\"
  fault:any|partition|partition#2   anomaly:any|stale|lost

In a table, ▶ marks the operations that the headline names, and * those that the proof treats as never completed.

Exit codes: 0 shown, 3 the file or run is missing or damaged, 2 a flag is wrong or a key does not occur, 11 the \
verdict of --failing is unknown.")]
pub struct ShowArgs {
    /// The name or path of a run, a crash test or the results of nights, or a history file of any format
    #[arg(value_name = "RUN|FILE", default_value = LATEST)]
    what: String,
    /// Check the history and show its counterexample
    #[arg(long, conflicts_with_all = ["key", "around", "filter", "by"])]
    failing: bool,
    /// List the operations that match a filter, e.g. 'f:cas outcome:fail'
    #[arg(long = "where", value_name = "FILTER", allow_hyphen_values = true)]
    filter: Option<Filter>,
    /// Count the operations by node, function, outcome, error or fault, with their latency
    #[arg(long, value_name = "WHAT,…", value_delimiter = ',')]
    by: Vec<Dimension>,
    /// List the operations in progress around this time, e.g. 12.55s, or as a table writes it
    #[arg(long, value_name = "TIME", value_parser = HistoryTime::parse)]
    around: Option<HistoryTime>,
    /// The length of the interval for --around [default: 1s; 0 if the times have no unit]
    #[arg(long, value_name = "TIME", value_parser = HistoryTime::parse, requires = "around")]
    window: Option<HistoryTime>,
    /// List at most N rows [default: 200; all with --json]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Show the run itself, even if it has been shrunk
    #[arg(long)]
    original: bool,
    /// Print JSON: one line, or one for each row
    #[arg(long)]
    json: bool,
    /// Show all of a failing run: its faults, availability and checks, and what its nodes said about their state
    #[arg(short, long, conflicts_with_all = ["json", "failing", "filter", "around", "by"])]
    verbose: bool,
    #[command(flatten)]
    history: HistoryArgs,
}

impl ShowArgs {
    /// Whether the flags choose operations to list or to count.
    fn selects(&self) -> bool {
        self.around.is_some() || self.filter.is_some() || !self.by.is_empty()
    }
}

/// A run without a verdict, as JSON.
#[derive(Serialize)]
struct Unfinished<'a> {
    version: u32,
    run: String,
    state: &'a str,
    operations: Operations,
    faults_verified: usize,
    warnings: Vec<String>,
}

/// A finished run, as JSON.
#[derive(Serialize)]
struct Finished<T> {
    #[serde(flatten)]
    run: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    shrunk_run: Option<T>,
}

pub(super) fn execute(args: &ShowArgs) -> CommandResult {
    let lists_operations = args.history.is_custom() || args.selects();
    if let Some(test) = super::crash_test::stored(&args.history.store.store, &args.what) {
        if lists_operations {
            let hint = "hint: leave out the flags, or name the history.jsonl of a server's test";
            return Err(super::usage_error(anyhow::anyhow!(
                "{} is a crash test, not a history\n{hint}",
                args.what
            )));
        }
        let summary = test.summary().map_err(input_error)?;
        return if args.json { print_json(&summary, 0) } else { print(&summary.to_string(), 0) };
    }
    if let Some(dir) = night::find(&args.what, &args.history.store.store)
        && !lists_operations
    {
        return night::show(&dir, args.json);
    }
    if args.failing || lists_operations || is_history(&args.what) {
        let view = View::new(args, args.history.open(&history_to_list(args))?);
        return if args.failing { view.counterexamples() } else { view.operations() };
    }
    let run = RunsDir::at(&args.history.store.store).find(&args.what).map_err(input_error)?;
    let (introduction, run) = match shrunk_run(args, &run) {
        Some(shrunk) => (introduce_shrunk(&run), shrunk),
        None => (format!("{}\n", run.name()), run),
    };
    let plan = run.read_plan().map_err(input_error)?;
    let state = run.state().map_err(input_error)?;
    // A harness that was killed very early never created the file.
    let events = if run.events().exists() { run.read_events().map_err(input_error)? } else { Vec::new() };
    let state = match state {
        RunState::Judged(result) if args.json => {
            let shrunk = run.shrunk_run();
            return print_json(
                &Finished { run: result.json(), shrunk_run: shrunk.as_ref().map(RunResult::json) },
                0,
            );
        }
        RunState::Judged(result) if result.summary.exit != 0 && !args.verbose => {
            return print(&format!("{introduction}{}", failure::text(&result, &errors(&run))), 0);
        }
        RunState::Judged(result) => {
            let mut text = format!(
                "{introduction}{}\n{}{}",
                head(&run, &plan, &events),
                ErrorCount::rows(&errors(&run), &Notation::default()),
                text::result(&result)
            );
            if args.verbose {
                text += &ordeal_report::diagnostics::text(&run, &std::convert::identity);
            }
            return print(&text, 0);
        }
        RunState::Running => "running, no verdict yet",
        RunState::Interrupted => "interrupted, no verdict",
    };
    // A run without a verdict shows what it has recorded so far.
    let (history, warnings) = match run.history().exists() {
        true => recorded(&run).map_err(input_error)?,
        false => Default::default(),
    };
    let operations = metrics(&history, window(&events, &history)).operations;
    if args.json {
        let faults_verified = spans(&events).len();
        return print_json(
            &Unfinished { version: 1, run: run.name(), state, operations, faults_verified, warnings },
            0,
        );
    }
    let warnings: String = warnings.iter().map(|warning| format!("  warning      {warning}\n")).collect();
    let text = format!(
        "{introduction}{}\n{}  operations   {} completed, {} failed, {} unknown or open\n{warnings}{state}; `ordeal check {}` checks what was recorded\n",
        head(&run, &plan, &events),
        ErrorCount::rows(&errors(&run), &Notation::default()),
        operations.completed,
        operations.failed,
        operations.unknown,
        run.path().display(),
    );
    print(&text, 0)
}

/// Returns the shrunk run if it takes the place of `run`. JSON is always about the run that was named.
fn shrunk_run(args: &ShowArgs, run: &RunDir) -> Option<RunDir> {
    if args.original || args.json {
        return None;
    }
    Some(run.shrunk_run()?.dir)
}

/// Returns the run or the file whose operations are listed.
fn history_to_list(args: &ShowArgs) -> String {
    if !is_history(&args.what)
        && let Ok(run) = RunsDir::at(&args.history.store.store).find(&args.what)
        && let Some(shrunk) = shrunk_run(args, &run)
    {
        say("note: these are the operations of the shrunk run; --original shows those of the run itself");
        return shrunk.path().display().to_string();
    }
    args.what.clone()
}

/// Returns the lines that come before the description of the shrunk run of `original`.
fn introduce_shrunk(original: &RunDir) -> String {
    let mut text = original.name();
    if let Some(reduction) = original.reduction() {
        text += &format!(", {reduction}");
        for line in reduction.lines(original) {
            text += &format!("\n  {line}");
        }
    }
    text + "\nThis is the shrunk run; --original shows the run itself.\n"
}

fn head(run: &RunDir, plan: &Plan, events: &[Event]) -> String {
    let first = plan.to_string().lines().next().unwrap_or_default().to_owned();
    let names = run.names();
    let faults = text::faults(&spans(&named_events(&names, events)));
    format!("{first}\n{faults}{}", text::named_incidents(events, &names))
}

/// The result of a run does not depend on its history, which may be gone or damaged.
fn errors(run: &RunDir) -> Vec<ErrorCount> {
    Listing::of_run(run).map(|listing| ErrorCount::all(&listing.entries())).unwrap_or_default()
}
