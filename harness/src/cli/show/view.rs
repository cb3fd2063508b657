//! Chooses the operations that `ordeal show` lists or counts: those of a filter, or those of the counterexamples.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::mem::ManuallyDrop;
use std::ops::RangeInclusive;

use anyhow::anyhow;
use ordeal_history::check::{Analysis, Checked};
use ordeal_history::display::{self, Excerpts, Notation, Status, counted, printable, shortened};
use ordeal_history::formats::FaultNote;
use ordeal_history::{ClientId, Operation, Verdict};
use ordeal_output::exit::Cause;
use ordeal_output::progress::say;
use ordeal_report::bands::Band;
use ordeal_report::entry::{Entry, failing_rows};
use ordeal_report::errors::ErrorCount;
use ordeal_report::filter::{Filter, Selection};
use ordeal_report::listing::{FileListing, Listing};
use ordeal_report::table::Context as HistoryContext;
use ordeal_report::{call_text, result_text};
use ordeal_results::artifacts::{Operations, RunDir};
use ordeal_results::verdict::workload::ranked;
use ordeal_results::verdict::{Culprits, Failing, failing, full_stop};

use super::table::{Listed, Row, aligned, generic_row, key_value_row};
use super::{ShowArgs, counts};
use crate::cli::input::{Subject, warn};
use crate::cli::output::{json_lines, print, print_json};
use crate::cli::time::HistoryTime;
use crate::cli::{CommandResult, Failure, usage_error};

/// The most counterexamples that `--failing` shows.
const FAILING_MAX: usize = 3;
/// The default number of rows in a table.
const ROWS_MAX: usize = 200;
const HINT_CHARS: usize = 200;
/// The default of `--window`.
const WINDOW_NS: u64 = 1_000_000_000;

pub(super) struct View<'a> {
    args: &'a ShowArgs,
    subject: Subject,
}

impl<'a> View<'a> {
    pub(super) fn new(args: &'a ShowArgs, subject: Subject) -> View<'a> {
        View { args, subject }
    }

    pub(super) fn operations(&self) -> CommandResult {
        let args = self.args;
        // The process is about to end, which frees a million values much faster.
        let file = ManuallyDrop::new(self.subject.listing(&[])?);
        warn(&file.warnings);
        let entries = file.operations.entries();
        if args.history.key.is_empty() && !args.selects() && args.limit.is_none() {
            return self.overview(self.rows(&file, |_| true), &ErrorCount::all(&entries), &file.notation);
        }
        let filter = args.filter.clone().unwrap_or_default();
        // Finding the places in the file takes another pass over it.
        let needs_origins = args.by.is_empty() || filter.has_indices();
        let id_max = if needs_origins { Some(u64::MAX) } else { None };
        let mut context = self.context(&file.faults, &file.notation, id_max, true);
        if filter.has_anomalies() {
            context.culprits =
                Culprits::of_checked(&self.subject.check()?, self.subject.pipeline.final_from_ns);
        }
        let selection = self.select(&filter, &entries, &file, &context)?;
        if !args.by.is_empty() {
            return print(&self.counts(&selection, &context)?, 0);
        }
        if args.json {
            context = HistoryContext {
                origins: context.origins,
                ..self.context(&file.faults, &file.notation, None, false)
            };
        }
        let ids = HashSet::<u64>::from_iter(selection.ids());
        print(&self.table(self.rows(&file, |id| ids.contains(&id)), &context, &[], &[])?, 0)
    }

    pub(super) fn counterexamples(&self) -> CommandResult {
        let prose = |text: String| if self.args.json { String::new() } else { printable(&text) + "\n" };
        let mut text = String::new();
        let Checked { analysis, report, history, faults, caveats, .. } = self.subject.check()?;
        warn(&analysis.warnings);
        if let Some(report) = report {
            let history = &history;
            let (anomalies, _) =
                ranked(&report, history, &self.subject.spans, self.subject.pipeline.final_from_ns);
            let all = failing(&anomalies, &report, history);
            let id_max = all.iter().take(FAILING_MAX).flat_map(Failing::all).max();
            let context = self.context(&faults, &history.notation, id_max, !self.args.json);
            for one in all.iter().take(FAILING_MAX) {
                let rows = failing_rows(one, history, self.value_chars()).into_iter();
                let rows = rows.map(|(op, call, result)| key_value_row(op, call, result, &caveats));
                text.extend([context.names.in_own_text(&one.sentence), String::new()].map(prose));
                text += &self.table(rows, &context, &one.operations, &one.open)?;
                text.extend(one.reasons(history).iter().map(|line| prose(format!("  {line}"))));
                text.push_str(&prose(String::new()));
            }
            match all.len() {
                0 => text += &prose(full_stop(&analysis.sentence)),
                1..=FAILING_MAX => {}
                count => {
                    text += &prose(format!(
                        "… and {} more: run `ordeal check --verbose` on the same history",
                        count - FAILING_MAX
                    ));
                }
            }
        } else {
            text += &prose(full_stop(&analysis.sentence));
            if let Some(&culprit) = analysis.counterexample.first() {
                text += &prose(String::new());
                let ids = &analysis.counterexample[..analysis.counterexample.len().min(self.limit())];
                let file = self.subject.listing(ids)?;
                let context =
                    self.context(&file.faults, &file.notation, ids.iter().copied().max(), !self.args.json);
                let rows = self.cited(&file, ids, &analysis);
                text += &self.table(rows.into_iter(), &context, &[culprit], &analysis.open)?;
                let hidden = analysis.counterexample.len().saturating_sub(self.limit());
                text.extend((hidden > 0).then(|| {
                    prose(format!("… and {}: raise --limit", counted(hidden, "earlier operation")))
                }));
            }
            // After one line for each operation, the user's own model says what it expected.
            if self.subject.program.is_some() {
                let notes = analysis.explanation.iter().skip(analysis.counterexample.len());
                text.extend(notes.map(|note| prose(format!("  {note}"))));
            }
            for violation in analysis.violations.iter().skip(1) {
                text += &prose(format!("{}: {}", violation.kind, violation.sentence));
            }
            text.extend(crate::cli::check::permitted(&analysis.permitted).map(prose));
            if let Some(report) = &analysis.isolation {
                text.extend(report.details(false).lines().map(str::to_owned).map(prose));
            }
        }
        print(&text, if analysis.verdict == Verdict::Unknown { Cause::Undecided.code() } else { 0 })
    }

    /// Applies the filter and `--around`, and says how many operations are left.
    fn select(
        &self,
        filter: &Filter,
        entries: &[&dyn Entry],
        file: &FileListing,
        context: &HistoryContext,
    ) -> Result<Selection, Failure> {
        let period = self.period(&file.notation)?;
        let mut selection = filter.select(entries, context).map_err(|error| {
            usage_error(anyhow!("--where: {error}\nhint: `ordeal show --help` lists the fields"))
        })?;
        if self.args.filter.is_some() {
            describe(&selection, entries.len(), filter, context);
        }
        if self.args.around.is_some() {
            let written_ns = |time_ns| file.notation.written_ns(file.caveats.written_ns(time_ns));
            selection.positions.retain(|&position| {
                let facts = entries[position].facts();
                written_ns(facts.invoked_ns) <= *period.end()
                    && facts.returned_ns.is_none_or(|end_ns| written_ns(end_ns) >= *period.start())
            });
            if selection.positions.is_empty() {
                say("no operation was in progress at that time");
            }
        }
        Ok(selection)
    }

    fn counts(&self, selection: &Selection, context: &HistoryContext) -> Result<String, Failure> {
        let mut by = Vec::new();
        for dimension in &self.args.by {
            if !by.contains(dimension) {
                by.push(*dimension);
            }
        }
        let all = selection.counts(&by, context);
        let shown = &all[..all.len().min(self.limit())];
        if self.args.json {
            return json_lines(shown.iter().map(|count| counts::Line::new(count, &by)));
        }
        Ok(counts::aligned(shown, &by, &context.notation) + &rest_note(shown.len(), all.len() - shown.len()))
    }

    /// Returns the times that `--around` and `--window` select.
    fn period(&self, notation: &Notation) -> Result<RangeInclusive<u64>, Failure> {
        let Some(around) = &self.args.around else { return Ok(0..=u64::MAX) };
        let to_ns = |flag: &str, time: &HistoryTime| {
            time.to_ns(notation).map_err(|error| usage_error(anyhow!("{flag}: {error}")))
        };
        let at_ns = to_ns("--around", around)?;
        let window_ns = match &self.args.window {
            Some(window) => to_ns("--window", window)?,
            None if notation.time_style().is_some_and(|style| !style.has_unit()) => 0,
            None => WINDOW_NS,
        };
        Ok(at_ns.saturating_sub(window_ns / 2)..=at_ns.saturating_add(window_ns / 2))
    }

    /// Returns the finished rows of the operations whose ids are selected.
    fn rows<'b>(
        &self,
        file: &'b FileListing,
        is_selected: impl Fn(u64) -> bool + 'b,
    ) -> Box<dyn Iterator<Item = Listed> + 'b> {
        let chars = self.value_chars();
        match &file.operations {
            Listing::Keys(history) => {
                let row =
                    move |op| key_value_row(op, call_text(op, chars), result_text(op, chars), &file.caveats);
                Box::new(history.operations.iter().filter(move |op| is_selected(op.id.0)).map(row))
            }
            Listing::Rows(rows) => {
                let finish = move |row| generic_row(row, 2 * chars, |text| shortened(text, 2 * chars));
                Box::new(rows.iter().filter(move |row| is_selected(row.id)).map(finish))
            }
        }
    }

    /// Returns the faults, and the origins of the ids up to `id_max`. JSON keeps the numbers of the nodes, and so is not
    /// `with_names`.
    fn context(
        &self,
        notes: &[FaultNote],
        notation: &Notation,
        id_max: Option<u64>,
        with_names: bool,
    ) -> HistoryContext {
        let names = self.subject.run.as_ref().filter(|_| with_names).map(RunDir::names).unwrap_or_default();
        let named = |band: Band| Band { name: names.in_own_text(&band.name), ..band };
        let bands =
            Band::of_spans(&self.subject.spans).into_iter().map(named).chain(Band::of_notes(notes)).collect();
        let origins = self.subject.origins(id_max);
        HistoryContext { bands, names, origins, notation: notation.clone(), culprits: Culprits::default() }
    }

    fn overview(
        &self,
        rows: impl Iterator<Item = Listed>,
        errors: &[ErrorCount],
        notation: &Notation,
    ) -> CommandResult {
        let (mut operations, mut clients, mut keys) =
            (Operations::default(), BTreeSet::new(), BTreeMap::new());
        // A client whose operations overlap has several numbers.
        let mut named_clients = BTreeSet::new();
        let (mut from_ns, mut until_ns) = (u64::MAX, 0);
        for row in rows.filter(|row| ClientId(row.client) != ClientId::INITIAL) {
            *match row.status {
                Status::Ok => &mut operations.completed,
                Status::Failed => &mut operations.failed,
                Status::Unknown => &mut operations.unknown,
            } += 1;
            (from_ns, until_ns) =
                (from_ns.min(row.invoked_ns), row.returned_ns.unwrap_or(row.invoked_ns).max(until_ns));
            match notation.client_name(ClientId(row.client)).filter(|client| client.text().is_some()) {
                Some(client) => named_clients.insert(client),
                None => clients.insert(row.client),
            };
            row.keys.into_iter().for_each(|key| *keys.entry(key).or_insert(0_usize) += 1);
        }
        let (name, from_ns) = (&self.subject.name, from_ns.min(until_ns));
        let clients = clients.len() + named_clients.len();
        if self.args.json {
            let (from_ns, until_ns) = (notation.written_ns(from_ns), notation.written_ns(until_ns));
            let line = serde_json::json!({
                    "version": 1, "file": name, "operations": operations, "keys": keys.len(),
                    "clients": clients, "from_ns": from_ns, "until_ns": until_ns, "errors": errors,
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
            format!("  time         {} to {}\n", notation.moment(from_ns), notation.moment(until_ns)),
            format!("  clients      {clients}\n"),
            if keys.is_empty() {
                String::new()
            } else {
                format!("  keys         {}: {}\n", keys.len(), busiest.join(", "))
            },
            ErrorCount::rows(errors, notation),
            "--failing shows a counterexample; --where, --around and --limit list operations; --by counts them\n".to_owned(),
        ];
        print(&lines.concat(), 0)
    }

    /// Returns the rows of a counterexample, with long values shortened around the elements that it turns on.
    fn cited(&self, file: &FileListing, ids: &[u64], analysis: &Analysis) -> Vec<Listed> {
        let ids = BTreeSet::from_iter(ids);
        let rows = match &file.operations {
            Listing::Rows(rows) => Vec::from_iter(rows.iter().filter(|row| ids.contains(&row.id))),
            Listing::Keys(history) => {
                let cited = Vec::from_iter(history.operations.iter().filter(|op| ids.contains(&op.id.0)));
                let values = cited.iter().flat_map(|&op| op.values());
                let excerpts = Excerpts::new(values, &analysis.sentence, 2 * self.value_chars());
                let row = |op: &&Operation| {
                    key_value_row(op, op.call_with(&excerpts), op.result_with(&excerpts), &file.caveats)
                };
                return cited.iter().map(row).collect();
            }
        };
        let values = rows.iter().flat_map(|row| [row.argument.as_str(), row.result.as_str()]);
        let chars_max = 2 * self.value_chars();
        let excerpts = Excerpts::new(values, &analysis.sentence, chars_max);
        let anomaly = analysis.isolation.as_ref().and_then(|report| report.anomalies.first());
        let finished = |row: &display::Row| {
            let mut finished = generic_row(row, chars_max, |text| excerpts.cut(text));
            // Only the isolation checker knows which parts of a transaction its anomaly involves.
            let txn = anomaly.and_then(|anomaly| anomaly.transactions.iter().find(|txn| txn.id == row.id));
            if let Some(txn) = txn.filter(|_| row.status == Status::Ok && row.result.len() > chars_max) {
                finished.result = format!("= [{}]", txn.operations.join(" "));
            }
            finished
        };
        rows.into_iter().map(finished).collect()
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
        mut rows: impl Iterator<Item = Listed>,
        context: &HistoryContext,
        named: &[u64],
        open: &[u64],
    ) -> Result<String, Failure> {
        let limit = if self.args.failing { usize::MAX } else { self.limit() };
        let shown = rows.by_ref().take(limit).map(|row| Row::new(row, context, named, open));
        if self.args.json {
            return json_lines(shown);
        }
        let text = aligned(&shown.collect::<Vec<_>>());
        Ok(text + &rest_note(limit, rows.count()))
    }
}

/// Returns the line below a table that has left rows out.
fn rest_note(shown: usize, more: usize) -> String {
    match more {
        0 => String::new(),
        _ => format!("… and {more} more: --limit {} shows all\n", shown + more),
    }
}

/// Says how many of `total` operations a filter selects. Without any, it lists what the filter could have named.
fn describe(selection: &Selection, total: usize, filter: &Filter, context: &HistoryContext) {
    say(&format!("{} of {} match", selection.positions.len(), counted(total, "operation")));
    if selection.shortened > 0 {
        say(&format!(
            "note: long values of {} were searched only in part; --json has more",
            counted(selection.shortened, "operation")
        ));
    }
    if !selection.positions.is_empty() || total == 0 {
        return;
    }
    let functions = listed("functions", selection.functions());
    let nodes = Vec::from_iter(selection.nodes());
    let nodes = if nodes.is_empty() { "names no nodes".to_owned() } else { listed("nodes", &nodes) };
    say(&format!("hint: the history has {functions}, and {nodes}"));
    if filter.has_faults() {
        say(&format!(
            "hint: it has {}",
            listed("faults", &Vec::from_iter(context.bands.iter().map(Band::id)))
        ));
    }
    if filter.has_anomalies() {
        let kinds = Vec::from_iter(context.culprits.by_kind().map(|(kind, _)| kind));
        say(&format!("hint: it has {}", listed("anomalies", &kinds)));
    }
}

/// Returns a phrase such as `the nodes n1, n2` or `no faults`.
fn listed(noun: &str, names: &[impl Borrow<str>]) -> String {
    if names.is_empty() {
        return format!("no {noun}");
    }
    format!("the {noun} {}", printable(&shortened(&names.join(", "), HINT_CHARS)))
}
