//! Compares two runs, such as those before and after a fix. Every pair has the first run's value first.

mod difference;
pub mod layout;
mod sections;
mod side;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use ordeal_base::text::head;
use ordeal_history::display::Status;
use ordeal_results::artifacts::{LogLine, Operations, RunDir, RunOutcome};
use ordeal_results::diagnosis::log_templates;
use ordeal_results::verdict::Quantiles;
use serde::Serialize;

use self::layout::{Differences, differing};
pub use self::side::Side;
use super::entry::Entry;
use super::errors::Reasons;
use super::listing::Listing;

const LINE_CHARS: usize = 400;

/// The differences between two runs, and the output of `ordeal compare --json`.
#[derive(Serialize)]
pub struct Comparison {
    version: u32,
    runs: [String; 2],
    outcomes: [RunOutcome; 2],
    operations: [Operations; 2],
    /// Identifies the code under test. A run of an earlier release has none.
    builds: [Option<String>; 2],
    /// Those that differ.
    settings: Differences,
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
        Ok(Comparison::between([Side::of_run(runs[0])?, Side::of_run(runs[1])?]))
    }

    #[must_use]
    pub fn between(mut sides: [Side; 2]) -> Comparison {
        // The files of two different systems have nothing in common.
        if sides[0].system_file.get("name") == sides[1].system_file.get("name") {
            for side in &mut sides {
                side.add_system_file();
            }
        }
        let mut comparison = Comparison {
            version: 1,
            runs: sides.each_ref().map(|side| side.path.display().to_string()),
            outcomes: sides.each_ref().map(|side| side.outcome.clone()),
            operations: sides.each_ref().map(|side| side.operations),
            builds: sides.each_ref().map(|side| side.build.clone()),
            settings: differing(sides.each_ref().map(|side| &side.settings)),
            faults: BTreeMap::new(),
            errors: BTreeMap::new(),
            latency: BTreeMap::new(),
            templates: [Vec::new(), Vec::new()],
            warnings: Vec::new(),
        };
        for (at, side) in sides.iter().enumerate() {
            for (kind, count) in &side.faults {
                comparison.faults.entry(kind.clone()).or_default()[at] = *count;
            }
        }
        if sides.iter().all(|side| !side.is_failover_set) {
            comparison.settings.remove("failover");
        }
        if let Some(side) = sides.iter().find(|side| side.history.is_none()) {
            comparison.warnings.push(format!("{} has no history to compare", side.name()));
        } else if let [Some(one), Some(other)] = sides.each_ref().map(|side| side.history.as_ref()) {
            comparison.add_operations([one, other]);
            if let Some(side) = sides.iter().find(|side| !side.has_times) {
                comparison.latency.clear();
                comparison.warnings.push(format!("the history of {} has no times to compare", side.name()));
            }
        }
        match sides.iter().find(|side| side.logs.is_none()) {
            Some(side) => comparison.warnings.push(format!("{} has no logs to compare", side.name())),
            None => comparison.add_templates(sides.each_mut().map(templates)),
        }
        comparison
    }

    fn add_operations(&mut self, listings: [&Listing; 2]) {
        let entries = listings.map(Listing::entries);
        // Both runs must group their errors alike.
        let reasons = Reasons::of(&entries.concat());
        for (side, entries) in entries.iter().enumerate() {
            for count in reasons.count(entries) {
                self.errors.entry(count.reason).or_default()[side] = count.total();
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
        let weight = |it: &Template| {
            if it.template.contains(' ') { log_templates::weight(&it.template) } else { -1.0 }
        };
        self.templates = templates.map(|all| {
            let mut own = Vec::from_iter(all.into_values().filter(|it| !shared.contains(&it.template)));
            own.sort_by_key(|it| (Reverse(it.count), it.first.at_ns, it.template.clone()));
            own.sort_by(|one, other| weight(other).total_cmp(&weight(one)));
            own
        });
    }
}

fn latencies(entries: &[&dyn Entry]) -> BTreeMap<String, Latency> {
    let mut by_function: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for facts in entries.iter().map(|op| op.facts()).filter(|facts| facts.status == Status::Ok) {
        by_function.entry(facts.function).or_default().push(facts.end_ns() - facts.invoked_ns);
    }
    let summarize = |(function, mut all): (&str, Vec<u64>)| {
        let Quantiles { p50_ns, p99_ns, .. } = Quantiles::of(&mut all).unwrap_or_default();
        (
            function.to_owned(),
            Latency { count: all.len(), p50_ms: p50_ns as f64 / 1e6, p99_ms: p99_ns as f64 / 1e6 },
        )
    };
    by_function.into_iter().map(summarize).collect()
}

fn templates(side: &mut Side) -> HashMap<String, Template> {
    let mut templates: HashMap<String, Template> = HashMap::new();
    let path = side.recorded_path.display().to_string();
    for mut line in side.logs.take().into_iter().flatten() {
        // Each run has a directory of its own.
        line.text = line.text.replace(&path, "RUN");
        let Some(template) = log_templates::template(&line) else { continue };
        if let Some(known) = templates.get_mut(&template) {
            known.count += 1;
        } else if templates.len() < log_templates::TEMPLATES_MAX {
            line.text = head(&line.text, LINE_CHARS);
            templates.insert(template.clone(), Template { template, count: 1, first: line });
        }
    }
    templates
}
