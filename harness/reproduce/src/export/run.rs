//! Exports a failing run.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_lab::LabKind;
use ordeal_output::problem::ProblemKind;
use ordeal_plan::Schedule;
use ordeal_report::diagnosis::data_rows;
use ordeal_report::page::html_filtered;
use ordeal_report::{repeat, shrunk, unsynced};
use ordeal_results::artifacts::result::RunResult;
use ordeal_results::artifacts::{Diagnosis, IncidentKind, LogLine, Reproduction, RunDir, named_incident};
use ordeal_results::verdict::reload;
use ordeal_system::file::FILE_NAME;

use super::bundle::{Bundle, REPRODUCE};
use super::check::{SetUp, Trial};
use super::logged::Logged;
use super::redact::Redactor;
use super::{Written, copy_lines, data, markdown};
use crate::shrink::Rate;

/// The faults and elections that are listed, counted back from the failure.
const INCIDENTS_MAX: usize = 40;
/// The lines of its node that are shown on each side of a line of the diagnosis.
const CONTEXT_LINES: u64 = 3;
/// The name of the schedule in an export.
pub const SCHEDULE: &str = "schedule";

/// A failure, with the schedule that reproduces it best and the run that describes it best.
pub struct RunExport<'a> {
    original: &'a RunDir,
    /// The shrunk run if there is one, and otherwise the original.
    run: RunDir,
    result: RunResult,
    original_result: RunResult,
    pub schedule: Schedule,
    pub rate: Option<Reproduction>,
}

impl<'a> RunExport<'a> {
    /// Takes the shrunk schedule and the shrunk run, if the original has them.
    pub fn of(original: &'a RunDir, result: RunResult) -> anyhow::Result<RunExport<'a>> {
        let path = if original.shrunk().exists() { original.shrunk() } else { original.schedule() };
        let original_result = result.clone();
        let result = original.shrunk_run().unwrap_or(result).diagnosed();
        let mut schedule = Schedule::load(&path)?;
        // The reader does not have this cluster, and gets a new one of the same system.
        schedule.options.cluster = None;
        Ok(RunExport {
            original,
            run: result.dir.clone(),
            result,
            original_result,
            schedule,
            rate: original.read_reproduction(&path),
        })
    }

    fn has_shrunk_run(&self) -> bool {
        self.run != *self.original
    }

    /// Shows the redactor all foreign text from which the run's verdict and its page are made.
    fn note_unmasked(&self, redactor: &mut Redactor) {
        for line in self.run.log_lines(Vec::new()).filter(LogLine::is_output) {
            redactor.note_foreign(&line.text);
        }
        for diagnostic in self.run.read_diagnostics() {
            redactor.note_foreign(&diagnostic.output);
        }
        for path in
            [self.run.history(), self.run.events(), self.run.schedule(), self.run.path().join(FILE_NAME)]
        {
            redactor.note_file(&path);
        }
        for problem in &self.result.problems {
            redactor.note_foreign(&problem.output.join("\n"));
        }
    }

    /// Fills an empty directory. `command` runs the schedule.
    pub fn write(self, out: &Path, command: &str, included: &[PathBuf]) -> anyhow::Result<Written> {
        let mut bundle = Bundle::of(self.run.path(), self.schedule.clone(), included)?;
        let mut logged = Logged::default();
        for line in self.run.named_log_lines(Vec::new(), &self.run.names()) {
            logged.add_line(&line.text);
        }
        logged.mark_those_in(bundle.binary_files())?;
        let dirs = [
            self.run.path(),
            &self.run.recorded_path(),
            self.original.path(),
            &self.original.recorded_path(),
        ];
        let mut redactor = bundle.redactor(&dirs, "run");
        self.note_unmasked(&mut redactor);
        bundle.write(out, SCHEDULE, command, &redactor)?;
        let set_up = match self.result.summary.lab {
            Some(LabKind::Existing) => SetUp::OfRunningCluster,
            _ => Trial::of(out, &bundle)?.set_up(&bundle),
        };

        let mut logs = BufWriter::new(File::create(out.join("logs.txt"))?);
        for mut line in self.run.named_log_lines(Vec::new(), &self.run.names()) {
            line.text = redactor.log_line(&line.text);
            writeln!(logs, "{line}")?;
        }
        logs.flush()?;
        let diagnostics = ordeal_report::diagnostics::text(&self.run, &|line| redactor.log_line(&line));
        if !diagnostics.is_empty() {
            fs::write(out.join("diagnostics.txt"), diagnostics)?;
        }
        if self.run.history().exists() {
            copy_lines(&self.run.history(), &out.join("history.jsonl"), |line| redactor.history_line(line))?;
        }
        let mut page = match self.run.history().exists() {
            true => html_filtered(&reload(self.result.clone())?, &|line| redactor.log_line(&line)),
            // A nightly may have kept only the report.
            false => {
                fs::read_to_string(self.run.report()).context("the run has neither a history nor a report")?
            }
        };
        if self.has_shrunk_run() {
            page = shrunk::standing_alone(&page, self.original);
        }
        fs::write(
            out.join("report.html"),
            redactor.page(&repeat::with_command(&page, &format!("./{REPRODUCE}"))),
        )?;
        let instructions = markdown::instructions(&bundle, command, &rate(&self), &set_up, &redactor);
        let mut data_notes = Vec::new();
        let data = data::write(&[&self.result, &self.original_result], out, &redactor, &mut data_notes)?;
        let more_files =
            data.into_iter().chain(data_notes.iter().map(|note| markdown::text(note, &redactor)));
        let report = report(&self, &bundle, instructions, more_files.collect(), &redactor);
        bundle.notes.append(&mut data_notes);
        fs::write(out.join("README.md"), report)?;
        Ok(Written { notes: bundle.notes, set_up })
    }
}

fn report(
    export: &RunExport<'_>,
    bundle: &Bundle,
    instructions: String,
    more_files: Vec<String>,
    redactor: &Redactor,
) -> String {
    let text = |text: &str| markdown::text(text, redactor);
    let block = |lines: Vec<String>| markdown::block(&lines, redactor);
    let RunResult { summary, problems, diagnosis, .. } = &export.result.clone().named();
    let diagnosis = diagnosis.as_ref();
    let kind = diagnosis
        .and_then(|it| it.kinds.first().cloned())
        .unwrap_or_else(|| format!("exit code {}", summary.exit));
    let mut blocks = vec![
        markdown::title(&summary.system, &kind, redactor),
        "Found by Ordeal, which injects faults into a cluster and checks what its clients saw.".to_owned(),
        "## Expected".to_owned(),
        text(&expectation(export)),
        "## Seen".to_owned(),
    ];
    if export.has_shrunk_run() {
        blocks.push("This is the shrunk run: a failing run of the schedule below.".to_owned());
    }
    for problem in problems {
        // A line that starts with the label cannot become a heading or a list.
        blocks.push(format!("Exit code {}: {}", problem.cause.code(), text(&problem.message)));
        blocks.extend((!problem.output.is_empty()).then(|| block(problem.output.clone())));
    }
    blocks.extend(export.result.speed_rows().iter().map(|(label, value)| text(&format!("{label}: {value}"))));
    let rows = Vec::from_iter(
        diagnosis.into_iter().flat_map(data_rows).map(|(label, value)| format!("{label:<12} {value}")),
    );
    if !rows.is_empty() {
        blocks.extend(["The operations, by their ids in `history.jsonl`:".to_owned(), block(rows)]);
    }
    let undone = diagnosis.map(unsynced::timed_lines).unwrap_or_default();
    if !undone.is_empty() {
        blocks.push("A power loss undid these changes, which had not been synced:".to_owned());
        blocks.push(block(undone));
    }

    blocks.push(instructions);
    blocks.push("The faults of that schedule:".to_owned());
    let faults = Vec::from_iter(export.schedule.entries.iter().map(ToString::to_string));
    let faults = Vec::from_iter(export.run.names().annotate(&faults.join("\n")).lines().map(str::to_owned));
    blocks.push(block(if faults.is_empty() { vec!["none".to_owned()] } else { faults }));

    blocks.push(settings(export, bundle, redactor));
    blocks.extend([
        "## Faults and elections until the failure".to_owned(),
        block(incidents(export, diagnosis)),
    ]);
    let excerpts = diagnosis.map(|diagnosis| excerpts(export, diagnosis)).unwrap_or_default();
    if !excerpts.is_empty() {
        blocks.push("## Log excerpts".to_owned());
        blocks.push("Lines marked `>` name the affected data, or are unusual in this run.".to_owned());
        blocks.push(block(excerpts));
    }
    blocks.push("## Files".to_owned());
    blocks.push(format!(
        "`report.html` draws the operations, the faults and the logs, and needs no network. `logs.txt` has the logs of \
         all nodes, and `history.jsonl` the operations. They and the times above are those of the {} run.",
        if export.has_shrunk_run() { "shrunk" } else { "original" }
    ));
    if !export.run.read_diagnostics().is_empty() {
        blocks.push(
            "`diagnostics.txt` has what each node said about its state at the end of that run.".to_owned(),
        );
    }
    blocks.extend(more_files);
    markdown::join(&blocks)
}

fn expectation(export: &RunExport<'_>) -> String {
    let result = &export.result;
    let kind = result.problems.first().map_or(ProblemKind::Other, |first| first.kind);
    let workload = result.summary.settings.workload.to_string();
    let models =
        Vec::from_iter(export.schedule.options.consistency_models.iter().map(ToString::to_string)).join(", ");
    match kind {
        ProblemKind::Anomaly if !models.is_empty() => format!("The {workload} workload sees a history that is {models}."),
        ProblemKind::Anomaly if result.is_of_linearizability() => {
            "Operations are linearizable: each takes effect at one point between its call and its reply, so an \
             acknowledged write is seen by every later read until it is overwritten."
                .to_owned()
        }
        ProblemKind::Anomaly => format!("The history passes the check of the {workload} workload."),
        kind => kind.definition().expectation.to_owned(),
    }
}

fn rate(export: &RunExport<'_>) -> String {
    let origin = match export.original.reduction() {
        Some(reduction) => format!("was {reduction}"),
        None => "is that of the original run".to_owned(),
    };
    let repeats = if export.schedule.options.repeat == Some(true) {
        ", and repeats its faults until its time is over"
    } else {
        ""
    };
    let rate = match export.rate {
        Some(it) => {
            let (rate, seconds) =
                (Rate { failed: it.failed, runs: it.replays }, it.time_ms / u64::from(it.replays) / 1_000);
            format!("Replays take about {seconds} s, and failed in the same way in {rate}.")
        }
        None => "Its reproduction rate was not measured.".to_owned(),
    };
    format!("A failure has exit code {}. The schedule {origin}{repeats}. {rate}", export.result.summary.exit)
}

fn settings(export: &RunExport<'_>, bundle: &Bundle, redactor: &Redactor) -> String {
    let RunResult { summary, coverage, .. } = &export.result;
    let settings = &summary.settings;
    let mut rows = vec![
        (
            "cluster",
            format!("nodes: {}, clients: {}, seed: {}", settings.nodes, settings.clients, settings.seed),
        ),
        ("workload", settings.workload.to_string()),
        ("faults", Vec::from_iter(settings.faults.iter().map(ToString::to_string)).join(", ")),
    ];
    rows.extend(coverage.as_ref().and_then(|coverage| coverage.roles_row()));
    rows.extend(bundle.images().into_iter().map(|image| ("image", image)));
    let needed = coverage.as_ref().and_then(|coverage| coverage.disk_model);
    let [needed, chosen] = [needed, export.schedule.options.disk_model]
        .map(|model| model.map(|it| format!("{it:?}").to_lowercase()));
    rows.extend(needed.map(|model| ("power losses", format!("all within the disk model {model}"))));
    markdown::settings(&summary.system, rows, chosen, bundle, redactor)
}

fn incidents(export: &RunExport<'_>, diagnosis: Option<&Diagnosis>) -> Vec<String> {
    let until_ns = diagnosis.map_or(u64::MAX, |diagnosis| diagnosis.until_ns);
    let mut all = export.run.incidents();
    all.retain(|incident| incident.at_ns <= until_ns && incident.kind != IncidentKind::Phase);
    let omitted = all.len().saturating_sub(INCIDENTS_MAX);
    let note = (omitted > 0).then(|| format!("({omitted} earlier events are in logs.txt)"));
    let none = all.is_empty().then(|| "none".to_owned());
    let names = export.run.names();
    let lines = all[omitted..].iter().map(|incident| named_incident(&names, incident).line().to_string());
    note.into_iter().chain(none).chain(lines).collect()
}

/// Returns each log line of the diagnosis between the neighbouring lines of its node.
fn excerpts(export: &RunExport<'_>, diagnosis: &Diagnosis) -> Vec<String> {
    let lines = export.run.named_log_lines(Vec::new(), &export.run.names()).filter_map(|line| {
        let distance = diagnosis.rare_lines.iter().filter_map(|rare| rare.line.distance(&line)).min()?;
        (distance <= CONTEXT_LINES).then(|| format!("{} {line}", if distance == 0 { '>' } else { ' ' }))
    });
    lines.collect()
}
