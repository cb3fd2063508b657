//! The page of a run that has no verdict. It has the views of a report, on what has been recorded so far.

use std::collections::VecDeque;

use maud::{Html, html};
use ordeal_history::display::counted;
use ordeal_results::artifacts::{Event, RunDir, RunState, named_events, spans};
use serde::Serialize;
use serde_json::Value;

use super::bands::Band;
use super::explorer::{self, COUNTS, DATA_ID, FILTER, PLOTS, TABLE, VALUES};
use super::listing::Listing;
use super::page::Heading;
use super::table::Context;
use super::timeline::{Mark, TimelineData};
use super::{markup, script, text};

const FRAME: Html = Html::from_already_escaped_const(include_str!("frames/live.html"));
const LINES_MAX: usize = 200;
const LINE_CHARS: usize = 400;

/// The input of `live.js`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Progress {
    is_running: bool,
    phase: String,
    /// The faults that have not been healed.
    faults: Vec<String>,
    /// The violations, crashes and failed recoveries so far, one per line.
    problems: String,
    /// The last lines of the logs.
    log: Vec<String>,
}

/// Returns the page. While the run is in progress, it asks its own address for [`update`]s.
pub fn page(dir: &RunDir) -> anyhow::Result<String> {
    let (progress, history) = read(dir)?;
    let (verdict, sentence) = match progress.is_running {
        true => ("running", "The report takes the place of this page when the run ends."),
        false => ("interrupted", "The run has no verdict. `ordeal report` checks what it has recorded."),
    };
    let name = dir.name();
    let settings = dir.read_plan()?.settings;
    let about = format!(
        "{name} · {}-node cluster, {}, workload {}",
        settings.nodes,
        counted(settings.clients as usize, "client"),
        settings.workload
    );
    let upper = html! { (FRAME) div.toolbar { (FILTER) } };
    let panes = html! { (PLOTS) (TABLE) (COUNTS) (VALUES) };
    let sections = [
        markup::note(&about),
        explorer::frame(&upper, &panes),
        markup::data("live-data", &progress),
        markup::data(DATA_ID, &history),
        script::element(&[script::STATE, script::VIEWS, script::LIVE]),
    ];
    Ok(Heading::open(verdict, sentence).page(&name, &sections))
}

/// Returns the part of a page that keeps it up to date while its night or crash test is in progress. The page that takes its
/// place at the end lacks this.
pub fn follower() -> Html {
    html! {
        p #following .dim { "It is in progress, and this page follows it." }
        noscript { p.dim { "Without JavaScript, reload the page for news." } }
        (script::element(&[script::FOLLOW]))
    }
}

/// Returns the data of the page as JSON.
pub fn update(dir: &RunDir) -> anyhow::Result<String> {
    let (progress, history) = read(dir)?;
    Ok(serde_json::json!({ "progress": progress, "history": history }).to_string())
}

fn read(dir: &RunDir) -> anyhow::Result<(Progress, Value)> {
    let is_running = matches!(dir.state()?, RunState::Running);
    let names = dir.names();
    let mut failures = if dir.events().exists() { dir.read_events()? } else { Vec::new() };
    let events = named_events(&names, &failures);
    failures.retain(|event| !matches!(event, Event::FaultMissed { .. } | Event::Interrupted { .. }));
    let faults = spans(&events);
    let mut lines = VecDeque::new();
    for line in dir.named_log_lines(Vec::new(), &names) {
        lines.push_back(line);
        lines.drain(..lines.len().saturating_sub(LINES_MAX));
    }
    let phase = events.iter().rev().find_map(|event| match event {
        Event::Phase { phase, .. } => Some(phase.clone()),
        _ => None,
    });
    let progress = Progress {
        is_running,
        phase: phase.unwrap_or_default(),
        faults: faults.iter().filter(|it| it.undone_ns().is_none()).map(|it| it.name.clone()).collect(),
        problems: text::named_incidents(&failures, &names),
        log: lines.iter().map(|line| ordeal_base::text::head(&line.to_string(), LINE_CHARS)).collect(),
    };
    let listing = Listing::of_run(dir)?;
    let data = TimelineData {
        entries: listing.entries(),
        marks: Mark::of_run(dir, &names),
        context: Context { bands: Band::of_spans(&faults), names, ..Context::default() },
        ..TimelineData::default()
    };
    Ok((progress, serde_json::to_value(data.json())?))
}
