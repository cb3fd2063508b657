//! `ordeal show`: the result of a run, or the operations of a history of any model as a table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use ordeal_harness_core::internal::{NodeNames, ranked, recorded};
use ordeal_history::check::{Analysis, Checked};
use ordeal_history::display::{self, Excerpts, Status, counted, moment, printable, shortened};
use ordeal_history::formats::Caveats;
use ordeal_history::{ClientId, Operation, Verdict};
use serde::Serialize;

use super::input::{HistoryArgs, Subject, is_history, warn};
use super::output::{json_lines, print, print_json};
use super::{CommandResult, Failure, input_error, time};
use crate::artifacts::{Event, LATEST, Operations, RunDir, RunState, Store, spans};
use crate::exit::Cause;
use crate::plan::Plan;
use crate::report::{call_text, result_text, text};
use crate::run::progress::say;
use crate::verdict::{failing, full_stop, metrics, window};
use ordeal_harness_core::internal::RunResult;

/// The most counterexamples that `--failing` shows.
const FAILING_MAX: usize = 3;

/// The default number of rows in a table.
const ROWS_MAX: usize = 200;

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
      the same for a file
  ordeal show history.edn --key 7 --limit 1000
      list the operations on one key
  ordeal show latest --around 12.55s --window 200ms
      list all operations between 12.45 s and 12.65 s

In a table, ▶ marks the operations that the headline names, and * those that the proof treats as never completed.

Exit codes: 0 shown, 3 the file or run is missing or damaged, 2 a flag is wrong or a key does not occur, 11 the \
verdict of --failing is unknown.")]
pub struct ShowArgs {
    /// The name or path of a run or a crash test, or a history file of any format
    #[arg(value_name = "RUN|FILE", default_value = LATEST)]
    what: String,
    /// Check the history and show its counterexample
    #[arg(long, conflicts_with_all = ["key", "around"])]
    failing: bool,
    /// List the operations in progress around this time, e.g. 12.55s
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    around: Option<u64>,
    /// The length of the interval for --around
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = time::parse, requires = "around")]
    window: Duration,
    /// List at most N operations [default: 200; all with --json]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Print JSON: one line, or one for each operation
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    history: HistoryArgs,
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

pub(super) fn execute(args: &ShowArgs) -> CommandResult {
    if let Some(test) = super::crash_test::stored(&args.history.store.store, &args.what) {
        if args.history.is_custom() || args.around.is_some() {
            let hint = "hint: leave out the flags, or name the history.jsonl of a server's test";
            return Err(super::usage_error(anyhow::anyhow!(
                "{} is a crash test, not a history\n{hint}",
                args.what
            )));
        }
        let summary = test.summary().map_err(input_error)?;
        return if args.json { print_json(&summary, 0) } else { print(&summary.to_string(), 0) };
    }
    if args.failing || args.history.is_custom() || args.around.is_some() || is_history(&args.what) {
        let subject = args.history.open(&args.what)?;
        // JSON keeps the numbers.
        let names = subject.run.as_ref().filter(|_| !args.json).map(RunDir::names).unwrap_or_default();
        let view = View { args, subject, names };
        return if args.failing { view.counterexamples() } else { view.operations() };
    }
    let run = Store::at(&args.history.store.store).find(&args.what).map_err(input_error)?;
    let plan = run.read_plan().map_err(input_error)?;
    let state = run.state().map_err(input_error)?;
    // A harness that was killed very early never created the file.
    let events = if run.events().exists() { run.read_events().map_err(input_error)? } else { Vec::new() };
    let state = match state {
        RunState::Judged(summary) if args.json => return print_json(&RunResult::of(&summary).json(), 0),
        RunState::Judged(summary) => {
            return print(&format!("{}\n{}", head(&run, &plan, &events), text::result(&summary)), 0);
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
        "{}\n  operations   {} completed, {} failed, {} unknown or open\n{warnings}{state}; `ordeal check {}` checks what was recorded\n",
        head(&run, &plan, &events),
        operations.completed,
        operations.failed,
        operations.unknown,
        run.path().display(),
    );
    print(&text, 0)
}

fn head(run: &RunDir, plan: &Plan, events: &[Event]) -> String {
    let first = plan.to_string().lines().next().unwrap_or_default().to_owned();
    let names = run.names();
    let faults = text::faults(&spans(&names.events(events)));
    format!("{}\n{first}\n{faults}{}", run.name(), text::named_incidents(events, &names))
}

/// An operation as a row of the table, or as a line of JSON.
#[derive(Serialize)]
struct Row {
    version: u32,
    operation: u64,
    at: String,
    invoked_ns: u64,
    returned_ns: Option<u64>,
    client: u32,
    key: String,
    #[serde(rename = "asked")]
    argument: String,
    #[serde(rename = "answered")]
    result: String,
    node: Option<String>,
    faults: Vec<String>,
    /// Whether the headline names it.
    named: bool,
    /// Whether the proof treats it as never completed.
    open: bool,
}

struct View<'a> {
    args: &'a ShowArgs,
    subject: Subject,
    names: NodeNames,
}

impl View<'_> {
    fn operations(&self) -> CommandResult {
        let pipeline = &self.subject.pipeline;
        if pipeline.model.is_key_value() && pipeline.input.is_key_value().map_err(input_error)? {
            let (imported, caveats) = pipeline.load().map_err(|error| self.subject.failure(error))?;
            warn(&imported.loaded.warnings);
            let chars = self.value_chars();
            let row = |op| key_value_row(op, call_text(op, chars), result_text(op, chars), &caveats);
            return self.list(imported.loaded.history.operations.iter().map(row));
        }
        let timeline = self.subject.timeline(&[])?;
        warn(&timeline.warnings);
        pipeline
            .require_keys(timeline.rows.iter().flat_map(|row| row.keys.clone()))
            .map_err(|error| self.subject.failure(error))?;
        let is_selected =
            |row: &display::Row| pipeline.keys.is_empty() || row.keys.iter().any(|key| pipeline.selects(key));
        let cut = |text: &str| shortened(text, 2 * self.value_chars());
        self.list(timeline.rows.iter().filter(|row| is_selected(row)).map(|row| generic_row(row, cut)))
    }

    fn list(&self, rows: impl Iterator<Item = display::Row>) -> CommandResult {
        let args = self.args;
        if args.history.key.is_empty() && args.around.is_none() && args.limit.is_none() {
            return self.overview(rows);
        }
        let half_ns = u64::try_from(args.window.as_nanos() / 2).unwrap_or(u64::MAX);
        let (from_ns, until_ns) = args
            .around
            .map_or((0, u64::MAX), |at_ns| (at_ns.saturating_sub(half_ns), at_ns.saturating_add(half_ns)));
        let rows = rows.filter(|row| {
            row.invoked_ns <= until_ns && row.returned_ns.is_none_or(|end_ns| end_ns >= from_ns)
        });
        let text = self.table(rows, &[], &[])?;
        if text.is_empty() {
            say("no operation was in progress at that time");
        }
        print(&text, 0)
    }

    fn overview(&self, rows: impl Iterator<Item = display::Row>) -> CommandResult {
        let (mut operations, mut clients, mut keys) =
            (Operations::default(), BTreeSet::new(), BTreeMap::new());
        let (mut from_ns, mut until_ns) = (u64::MAX, 0);
        for row in rows.filter(|row| ClientId(row.client) != ClientId::INITIAL) {
            *match row.status {
                Status::Ok => &mut operations.completed,
                Status::Failed => &mut operations.failed,
                Status::Unknown => &mut operations.unknown,
            } += 1;
            (from_ns, until_ns) =
                (from_ns.min(row.invoked_ns), row.returned_ns.unwrap_or(row.invoked_ns).max(until_ns));
            clients.insert(row.client);
            row.keys.into_iter().for_each(|key| *keys.entry(key).or_insert(0_usize) += 1);
        }
        let (name, from_ns) = (&self.subject.name, from_ns.min(until_ns));
        if self.args.json {
            let line = serde_json::json!({
                    "version": 1, "file": name, "operations": operations, "keys": keys.len(),
                    "clients": clients.len(), "from_ns": from_ns, "until_ns": until_ns,
            });
            return print_json(&line, 0);
        }
        let busiest: BTreeSet<_> = keys.iter().map(|(key, count)| (count, key)).collect();
        let top = busiest.iter().rev().take(10);
        let mut busiest = Vec::from_iter(top.map(|(count, key)| format!("{} ({count})", printable(key))));
        busiest.extend((keys.len() > busiest.len()).then(|| "…".to_owned()));
        let Operations { completed, failed, unknown } = operations;
        let lines = [
            format!(
                "{name}\n  operations   {completed} completed, {failed} failed, {unknown} unknown or open\n"
            ),
            format!("  time         {} to {}\n", moment(from_ns), moment(until_ns)),
            format!("  clients      {}\n", clients.len()),
            if keys.is_empty() {
                String::new()
            } else {
                format!("  keys         {}: {}\n", keys.len(), busiest.join(", "))
            },
            "--failing shows a counterexample; --key, --around and --limit list operations\n".to_owned(),
        ];
        print(&lines.concat(), 0)
    }

    fn counterexamples(&self) -> CommandResult {
        let prose = |text: String| if self.args.json { String::new() } else { printable(&text) + "\n" };
        let mut text = String::new();
        let verdict = match self.subject.check()? {
            Checked::Keys(imported, caveats, report) => {
                warn(&imported.loaded.warnings);
                let history = &imported.loaded.history;
                let (anomalies, _) =
                    ranked(&report, history, &self.subject.spans, self.subject.pipeline.final_from_ns);
                let all = failing(&anomalies, &report, history);
                for one in all.iter().take(FAILING_MAX) {
                    let rows = one.table(history, self.value_chars()).into_iter();
                    let rows = rows.map(|(op, call, result)| key_value_row(op, call, result, &caveats));
                    text.extend([self.names.in_own_text(&one.sentence), String::new()].map(prose));
                    text += &self.table(rows, &one.operations, &one.open)?;
                    text.extend(one.reasons(history).iter().map(|line| prose(format!("  {line}"))));
                    text.push_str(&prose(String::new()));
                }
                match all.len() {
                    0 => text += &prose(full_stop(&report.sentence())),
                    1..=FAILING_MAX => {}
                    count => {
                        text += &prose(format!(
                            "… and {} more: see `ordeal check --verbose`",
                            count - FAILING_MAX
                        ));
                    }
                }
                report.verdict
            }
            Checked::Other(analysis) => {
                warn(&analysis.warnings);
                text += &prose(full_stop(&analysis.sentence));
                if let Some(&culprit) = analysis.counterexample.first() {
                    text += &prose(String::new());
                    text += &self.table(self.cited(&analysis)?.into_iter(), &[culprit], &analysis.open)?;
                    let hidden = analysis.counterexample.len().saturating_sub(self.limit());
                    text.extend((hidden > 0).then(|| {
                        prose(format!("… and {}: raise --limit", counted(hidden, "earlier operation")))
                    }));
                }
                for violation in analysis.violations.iter().skip(1) {
                    text += &prose(format!("{}: {}", violation.kind, violation.sentence));
                }
                text.extend(super::check::permitted(&analysis.permitted).map(prose));
                let anomalies = analysis.isolation.map(|report| report.to_string()).unwrap_or_default();
                text.extend(anomalies.lines().skip(1).map(str::to_owned).map(prose));
                analysis.verdict
            }
        };
        print(&text, if verdict == Verdict::Unknown { Cause::Undecided.code() } else { 0 })
    }

    /// Returns the rows of a counterexample, with long values shortened around the elements that it turns on.
    fn cited(&self, analysis: &Analysis) -> Result<Vec<display::Row>, Failure> {
        let ids = &analysis.counterexample[..analysis.counterexample.len().min(self.limit())];
        let mut rows = self.subject.timeline(ids)?.rows;
        let ids = BTreeSet::from_iter(ids);
        rows.retain(|row| ids.contains(&row.id));
        let values = rows.iter().flat_map(|row| [row.argument.as_str(), row.result.as_str()]);
        let chars_max = 2 * self.value_chars();
        let excerpts = Excerpts::new(values, &analysis.sentence, chars_max);
        let anomaly = analysis.isolation.as_ref().and_then(|report| report.anomalies.first());
        let finished = |row: &display::Row| {
            let mut finished = generic_row(row, |text| excerpts.cut(text));
            // Only the isolation checker knows which parts of a transaction its anomaly involves.
            let txn = anomaly.and_then(|anomaly| anomaly.transactions.iter().find(|txn| txn.id == row.id));
            if let Some(txn) = txn.filter(|_| row.status == Status::Ok && row.result.len() > chars_max) {
                finished.result = format!("= [{}]", txn.operations.join(" "));
            }
            finished
        };
        Ok(rows.iter().map(finished).collect())
    }

    fn limit(&self) -> usize {
        self.args.limit.unwrap_or(if self.args.json { usize::MAX } else { ROWS_MAX })
    }

    /// The most characters that are shown of one value.
    fn value_chars(&self) -> usize {
        if self.args.json { 4_096 } else { 32 }
    }

    fn table(
        &self,
        mut rows: impl Iterator<Item = display::Row>,
        named: &[u64],
        open: &[u64],
    ) -> Result<String, Failure> {
        let limit = if self.args.failing { usize::MAX } else { self.limit() };
        let shown = rows.by_ref().take(limit).map(|row| {
            let returned_ns = row.returned_ns.unwrap_or(u64::MAX);
            let faults = self.subject.spans.iter().filter(|span| span.in_force(row.invoked_ns, returned_ns));
            Row {
                version: 1,
                operation: row.id,
                at: moment(row.invoked_ns),
                invoked_ns: row.invoked_ns,
                returned_ns: row.returned_ns,
                client: row.client,
                key: row.keys.join(" "),
                argument: row.argument,
                result: row.result,
                node: row.node.map(|node| self.names.label_of(&node)),
                faults: faults.map(|span| self.names.in_own_text(&span.name)).collect(),
                named: named.contains(&row.id),
                open: open.contains(&row.id),
            }
        });
        if self.args.json {
            return json_lines(shown);
        }
        let text = aligned(&shown.collect::<Vec<_>>());
        Ok(match rows.count() {
            0 => text,
            more => format!("{text}… and {more} more: --limit {} shows all\n", limit + more),
        })
    }
}

/// Returns a row whose `argument` and `result` are the finished cells of the table.
fn key_value_row(op: &Operation, call: String, result: String, caveats: &Caveats) -> display::Row {
    display::Row {
        id: op.id.0,
        client: op.client.0,
        keys: vec![op.key.to_string()],
        function: String::new(),
        argument: call,
        result,
        status: match op.answer() {
            Some(_) => Status::Ok,
            None if op.is_failed() => Status::Failed,
            None => Status::Unknown,
        },
        invoked_ns: caveats.written_ns(op.invoked_ns),
        returned_ns: op.returned.as_ref().map(|(time_ns, _)| caveats.written_ns(*time_ns)),
        node: op.node.as_deref().map(str::to_owned),
    }
}

/// The same for an operation of any other model, whose values `cut` shortens.
fn generic_row(row: &display::Row, cut: impl Fn(&str) -> String) -> display::Row {
    let sign = match row.status {
        Status::Ok if row.result.is_empty() => "✓",
        Status::Ok => "=",
        Status::Failed => "✗",
        Status::Unknown => "?",
    };
    let cell = |first: &str, rest: &str| format!("{} {}", cut(first), cut(rest)).trim_end().to_owned();
    display::Row {
        argument: cell(&row.function, &row.argument),
        result: cell(sign, &row.result),
        ..row.clone()
    }
}

/// Pads each column to its widest cell.
fn aligned(rows: &[Row]) -> String {
    let head =
        ["", "called", "took", "client", "operation", "key", "call", "result", "node", "active faults"];
    let mut table = vec![head.map(str::to_owned)];
    table.extend(rows.iter().map(Row::cells));
    ordeal_client::internal::align(&table, 0..0)
}

impl Row {
    fn cells(&self) -> [String; 10] {
        let mark = match (self.named, self.open) {
            (true, false) => "▶",
            (true, true) => "▶*",
            (false, true) => "*",
            (false, false) => "",
        };
        let took = match self.returned_ns {
            Some(ns) => format!("{:.3} ms", ns.saturating_sub(self.invoked_ns) as f64 / 1e6),
            None => "never".to_owned(),
        };
        let faults = shortened(&self.faults.join(", "), 40);
        [
            mark.to_owned(),
            self.at.clone(),
            took,
            ClientId(self.client).to_string(),
            format!("#{}", self.operation),
            printable(&self.key),
            printable(&self.argument),
            printable(&self.result),
            printable(self.node.as_deref().unwrap_or("-")),
            faults,
        ]
    }
}
