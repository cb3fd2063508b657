//! The bug report of an export. Text from the run is redacted, and then escaped or put in a code block.

use super::Export;
use super::bundle::Bundle;
use super::redact::Redactor;
use crate::artifacts::{Diagnosis, IncidentKind, RunVerdict};
use crate::exit::Cause;
use crate::report::diagnosis::data_rows;
use crate::report::escape::{head, markdown, markdown_block};
use crate::shrink::Rate;
use crate::system::split_quote;

/// The faults and elections that are listed, counted back from the failure.
const INCIDENTS_MAX: usize = 40;
/// The lines of its node that are shown on each side of a rare line.
const CONTEXT_LINES: u64 = 3;
const LINE_CHARS_MAX: usize = 300;

pub(super) fn report(
    export: &Export<'_>,
    diagnosis: Option<&Diagnosis>,
    bundle: &Bundle,
    command: &str,
    redactor: &Redactor,
) -> String {
    let text = |text: &str| markdown(&redactor.text(text));
    let block = |lines: Vec<String>| {
        markdown_block(lines.iter().map(|it| head(&redactor.log_line(it), LINE_CHARS_MAX)))
    };
    let summary = &export.summary;
    let kind = diagnosis
        .and_then(|it| it.kinds.first().cloned())
        .unwrap_or_else(|| format!("exit code {}", summary.exit));
    let mut blocks = vec![
        format!("# {}: {}", text(&summary.system), text(&kind)),
        "Found by Ordeal, which injects faults into a cluster on one machine and checks what its clients saw.".to_owned(),
        "## Expected".to_owned(),
        text(&expectation(export)),
        "## Seen".to_owned(),
    ];
    for finding in &summary.findings {
        let (sentence, output) = split_quote(&finding.what);
        // A line that starts with the label cannot become a heading or a list.
        blocks.push(format!("Exit code {}: {}", finding.code, text(&sentence)));
        blocks.extend((!output.is_empty()).then(|| block(output.into_iter().map(str::to_owned).collect())));
    }
    let rows = Vec::from_iter(
        diagnosis.into_iter().flat_map(data_rows).map(|(label, value)| format!("{label:<12} {value}")),
    );
    if !rows.is_empty() {
        blocks.extend(["The operations, by their ids in `history.jsonl`:".to_owned(), block(rows)]);
    }

    blocks.extend([
        "## Reproducing it".to_owned(),
        "In this directory, on Linux:".to_owned(),
        block(vec![command.to_owned()]),
    ]);
    blocks.push(rate(export));
    let install = bundle.table.as_ref().and_then(|table| table.get("install")?.as_str());
    let needs =
        install.map(|hint| format!("To install the system: {hint}")).into_iter().chain(bundle.notes.clone());
    blocks.push(String::from_iter(needs.map(|note| format!("- {}\n", text(&note)))));
    blocks.push("The faults of that schedule:".to_owned());
    let faults = Vec::from_iter(export.script.faults.iter().map(ToString::to_string));
    blocks.push(block(if faults.is_empty() { vec!["none".to_owned()] } else { faults }));

    blocks.extend(["## Versions and settings".to_owned(), block(settings(export, bundle))]);
    blocks.extend([
        "## Faults and elections until the failure".to_owned(),
        block(incidents(export, diagnosis)),
    ]);
    let excerpts = diagnosis.map(|diagnosis| excerpts(export, diagnosis)).unwrap_or_default();
    if !excerpts.is_empty() {
        blocks.push("## Log excerpts".to_owned());
        blocks.push(
            "Lines marked `>` are from the time of the failure, and rare in the rest of the run.".to_owned(),
        );
        blocks.push(block(excerpts));
    }
    blocks.push("## Files".to_owned());
    blocks.push(
        "`report.html` draws the operations, the faults and the logs, and needs no network. `logs.txt` has the logs of \
         all nodes, and `history.jsonl` the operations. They and the times above are those of the original run."
            .to_owned(),
    );
    blocks.retain(|block| !block.is_empty());
    Vec::from_iter(blocks.iter().map(|block| block.trim_end())).join("\n\n") + "\n"
}

fn expectation(export: &Export<'_>) -> String {
    let summary = &export.summary;
    let workload = export.run.workload_name(&summary.settings);
    let models = Vec::from_iter(export.options.consistency_models.iter().map(ToString::to_string)).join(", ");
    match summary.verdict {
        RunVerdict::NotLinearizable if !models.is_empty() => format!("The {workload} workload sees a history that is {models}."),
        RunVerdict::NotLinearizable if summary.verdict_name() == summary.verdict.to_string() => {
            "Operations are linearizable: each takes effect at one point between its call and its reply, so an \
             acknowledged write is seen by every later read until it is overwritten."
                .to_owned()
        }
        RunVerdict::NotLinearizable => format!("The history passes the check of the {workload} workload."),
        RunVerdict::Unsafe => "The nodes keep the safety rules of their protocol, such as one leader per term.".to_owned(),
        _ if summary.exit == Cause::Cluster.code() => {
            "No node exits by itself, and the cluster serves again once the faults have ended.".to_owned()
        }
        _ => "The run meets its requirements.".to_owned(),
    }
}

fn rate(export: &Export<'_>) -> String {
    let origin = if export.is_shrunk {
        "was shrunk from that of the original run"
    } else {
        "is that of the original run"
    };
    let repeats = if export.options.repeat == Some(true) {
        ", and repeats its faults until its time is over"
    } else {
        ""
    };
    let rate = match export.rate {
        Some(it) => {
            let (rate, seconds) =
                (Rate { failed: it.failed, plays: it.replays }, it.time_ms / u64::from(it.replays) / 1_000);
            format!("Replays take about {seconds} s, and failed in the same way in {rate}.")
        }
        None => "Its reproduction rate was not measured.".to_owned(),
    };
    format!("A failure has exit code {}. The schedule {origin}{repeats}. {rate}", export.summary.exit)
}

fn settings(export: &Export<'_>, bundle: &Bundle) -> Vec<String> {
    let (summary, settings) = (&export.summary, &export.summary.settings);
    let mut rows = vec![
        ("system", summary.system.clone()),
        ("ordeal", env!("CARGO_PKG_VERSION").to_owned()),
        (
            "cluster",
            format!("nodes: {}, clients: {}, seed: {}", settings.nodes, settings.clients, settings.seed),
        ),
        ("workload", export.run.workload_name(settings)),
        ("faults", Vec::from_iter(settings.faults.iter().map(ToString::to_string)).join(", ")),
    ];
    let model = export.run.read_coverage().and_then(|coverage| coverage.disk_model);
    rows.extend(model.map(|model| ("disk model", format!("{model:?}").to_lowercase())));
    let parameters = bundle.table.iter().filter_map(|table| table.get("parameters")?.as_table()).flatten();
    // A list of choices has the one in effect first.
    let current = |value: &toml::Value| value.get(0).unwrap_or(value).to_string();
    rows.extend(parameters.map(|(name, value)| ("parameter", format!("{name} = {}", current(value)))));
    rows.extend(export.script.asked.node_args.iter().map(|argument| ("argument", argument.clone())));
    rows.into_iter().map(|(label, value)| format!("{label:<12} {value}")).collect()
}

fn incidents(export: &Export<'_>, diagnosis: Option<&Diagnosis>) -> Vec<String> {
    let until_ns = diagnosis.map_or(u64::MAX, |diagnosis| diagnosis.until_ns);
    let mut all = export.run.incidents();
    all.retain(|incident| incident.at_ns <= until_ns && incident.kind != IncidentKind::Phase);
    let omitted = all.len().saturating_sub(INCIDENTS_MAX);
    let note = (omitted > 0).then(|| format!("({omitted} earlier events are in logs.txt)"));
    let none = all.is_empty().then(|| "none".to_owned());
    note.into_iter()
        .chain(none)
        .chain(all[omitted..].iter().map(|incident| incident.line().to_string()))
        .collect()
}

/// Returns each rare line between the neighbouring lines of its node.
fn excerpts(export: &Export<'_>, diagnosis: &Diagnosis) -> Vec<String> {
    let lines = export.run.log_lines(Vec::new()).filter_map(|line| {
        let distance = diagnosis.rare_lines.iter().filter_map(|rare| rare.line.distance(&line)).min()?;
        (distance <= CONTEXT_LINES).then(|| format!("{} {line}", if distance == 0 { '>' } else { ' ' }))
    });
    lines.collect()
}
