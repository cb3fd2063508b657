//! Compares two runs, such as those before and after a fix. Every pair has the first run's value first.

mod render;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::bail;
use ordeal_history::display::Status;
use serde::Serialize;

use super::entry::Entry;
use super::errors::Reasons;
use super::escape::head;
use super::listing::Listing;
use crate::artifacts::{LogLine, Operations, RunDir, RunOutcome, RunResult, RunState};
use crate::verdict::rare;

const LINE_CHARS: usize = 400;

/// The differences between two runs, and the output of `ordeal compare --json`.
#[derive(Serialize)]
pub struct Comparison {
    version: u32,
    runs: [String; 2],
    outcomes: [RunOutcome; 2],
    operations: [Operations; 2],
    /// Those that differ.
    settings: BTreeMap<String, [Option<String>; 2]>,
    /// The verified faults, by kind.
    faults: BTreeMap<String, [usize; 2]>,
    /// By reason. It is empty, like `latency`, unless both runs have their histories.
    errors: BTreeMap<String, [usize; 2]>,
    /// By function.
    latency: BTreeMap<String, [Option<Latency>; 2]>,
    /// The log templates that only that run has, the most alarming first.
    templates: [Vec<Template>; 2],
    warnings: Vec<String>,
}

/// The latency of the operations that succeeded.
#[derive(Clone, Copy, Serialize)]
struct Latency {
    count: usize,
    p50_ms: f64,
    p99_ms: f64,
}

/// Log lines that differ only in their numbers.
#[derive(Serialize)]
struct Template {
    template: String,
    count: u64,
    first: LogLine,
}

impl Comparison {
    pub fn of(runs: [&RunDir; 2]) -> anyhow::Result<Comparison> {
        let results = [result(runs[0])?, result(runs[1])?];
        let templates = runs.map(templates);
        let mut comparison = Comparison {
            version: 1,
            runs: runs.map(|run| run.path().display().to_string()),
            outcomes: results.each_ref().map(RunResult::outcome),
            operations: results.each_ref().map(|result| result.summary.operations),
            settings: BTreeMap::new(),
            faults: BTreeMap::new(),
            errors: BTreeMap::new(),
            latency: BTreeMap::new(),
            templates: [Vec::new(), Vec::new()],
            warnings: Vec::new(),
        };
        for (side, result) in results.iter().enumerate() {
            for (name, value) in settings(result) {
                comparison.settings.entry(name).or_default()[side] = Some(value);
            }
            for count in result.verified_faults() {
                comparison.faults.entry(count.kind.to_string()).or_default()[side] = count.verified;
            }
        }
        comparison.settings.retain(|_, [one, other]| one != other);
        match runs.iter().find(|run| !run.history().exists()) {
            Some(run) => comparison.warnings.push(format!("{} has no history to compare", run.name())),
            None => comparison.add_operations(&[Listing::of_run(runs[0])?, Listing::of_run(runs[1])?]),
        }
        match runs.iter().find(|run| run.logged_nodes().is_empty()) {
            Some(run) => comparison.warnings.push(format!("{} has no logs to compare", run.name())),
            None => comparison.add_templates(templates),
        }
        Ok(comparison)
    }

    fn add_operations(&mut self, listings: &[Listing; 2]) {
        let entries = listings.each_ref().map(Listing::entries);
        // Both runs must group their errors alike.
        let reasons = Reasons::of(&entries.concat());
        for (side, entries) in entries.iter().enumerate() {
            for count in reasons.count(entries) {
                self.errors.entry(count.reason.clone()).or_default()[side] = count.total();
            }
            for (function, latency) in latencies(entries) {
                self.latency.entry(function).or_default()[side] = Some(latency);
            }
        }
    }

    fn add_templates(&mut self, templates: [HashMap<String, Template>; 2]) {
        let shared = templates[0].keys().filter(|template| templates[1].contains_key(*template));
        let shared = BTreeSet::from_iter(shared.cloned());
        // A line without a space is a frame of a stack trace.
        let weight =
            |it: &Template| if it.template.contains(' ') { rare::weight(&it.template) } else { -1.0 };
        self.templates = templates.map(|all| {
            let mut own = Vec::from_iter(all.into_values().filter(|it| !shared.contains(&it.template)));
            own.sort_by_key(|it| (Reverse(it.count), it.first.at_ns, it.template.clone()));
            own.sort_by(|one, other| weight(other).total_cmp(&weight(one)));
            own
        });
    }
}

fn result(run: &RunDir) -> anyhow::Result<RunResult> {
    match run.state()? {
        RunState::Judged(summary) => Ok(RunResult::of(&summary).named()),
        RunState::Running => bail!("run {} is still in progress\nhint: wait for it", run.name()),
        RunState::Interrupted => {
            bail!("run {} has no verdict\nhint: `ordeal list` shows the runs that have one", run.name())
        }
    }
}

/// Returns the settings by the names that they have in the run's schedule.
fn settings(result: &RunResult) -> BTreeMap<String, String> {
    let summary = &result.summary;
    let mut settings = BTreeMap::new();
    let schedule = std::fs::read_to_string(result.dir.schedule()).unwrap_or_default();
    for (name, value) in schedule.lines().filter_map(|line| line.strip_prefix("set ")?.split_once(' ')) {
        let (name, value) = value.split_once('=').filter(|_| name == "set").unwrap_or((name, value));
        let joined = settings.entry(name.to_owned());
        joined.and_modify(|all: &mut String| all.extend([" ", value])).or_insert_with(|| value.to_owned());
    }
    settings.insert("system".to_owned(), summary.system.clone());
    settings.insert("seed".to_owned(), summary.settings.seed.to_string());
    settings.extend(summary.scenario.clone().map(|name| ("scenario".to_owned(), name)));
    settings
}

fn latencies(entries: &[&dyn Entry]) -> BTreeMap<String, Latency> {
    let mut by_function: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for facts in entries.iter().map(|op| op.facts()).filter(|facts| facts.status == Status::Ok) {
        by_function.entry(facts.function).or_default().push(facts.end_ns() - facts.invoked_ns);
    }
    let summarize = |(function, mut all): (&str, Vec<u64>)| {
        all.sort_unstable();
        let quantile = |percent: usize| all[all.len() * percent / 100] as f64 / 1e6;
        (function.to_owned(), Latency { count: all.len(), p50_ms: quantile(50), p99_ms: quantile(99) })
    };
    by_function.into_iter().map(summarize).collect()
}

fn templates(run: &RunDir) -> HashMap<String, Template> {
    let mut templates: HashMap<String, Template> = HashMap::new();
    let path = run.recorded_path().display().to_string();
    for mut line in run.named_log_lines(Vec::new(), &run.names()) {
        // Each run has a directory of its own.
        line.text = line.text.replace(&path, "RUN");
        let Some(template) = rare::template(&line) else { continue };
        if let Some(known) = templates.get_mut(&template) {
            known.count += 1;
        } else if templates.len() < rare::TEMPLATES_MAX {
            line.text = head(&line.text, LINE_CHARS);
            templates.insert(template.clone(), Template { template, count: 1, first: line });
        }
    }
    templates
}
