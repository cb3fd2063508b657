//! A benchmark of the diagnosis: does a failure lead to its true fault and log line, and do groups follow the defects?
//!
//! It draws runs with a defect until enough have failed, and prints four figures. `ORDEAL_REFERENCE_FAILURES` says how many.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use reference::{Defect, Fault};
use serde_json::Value;

use super::draw::Draw;
use super::run::{Run, concurrently, is_supported};
use crate::json;

const FAILURES_DEFAULT: usize = 40;
/// Apart from the seeds of the other tests.
const FIRST_SEED: u64 = 10_000;
/// Many draws have no defect, or do not expose it.
const DRAWS_PER_FAILURE_MAX: usize = 20;
const GROUPS_PER_DEFECT_MAX: usize = 2;

/// A run that a defect has made fail.
struct Failure {
    defect: Defect,
    /// The signature of its most serious problem.
    group: String,
    has_true_fault: bool,
    has_true_line: bool,
}

impl Failure {
    /// Runs a draw, and prints its line if it fails.
    fn of_seed(seed: u64) -> Option<Failure> {
        let draw = Draw::new(seed);
        let defect = draw.defect?;
        let mut run = Run::start(&draw.flags(), draw.schedule());
        if !matches!(run.wait(), Some(10 | 12)) {
            return None;
        }
        let read = |name: &str| fs::read_to_string(run.results().join(name)).expect(name);
        let verdict = json(&read("verdict.json"));
        let diagnosis = &verdict["diagnosis"];
        let named = named_faults(diagnosis, &read("events.jsonl"));
        let line = diagnosis["rare_lines"][0]["text"].as_str().unwrap_or_default();
        let failure = Failure {
            defect,
            group: verdict["problems"][0]["signature"].as_str().expect("a signature").to_owned(),
            has_true_fault: !named.is_empty() && named.iter().all(|kind| leads_to(kind, defect.fault())),
            has_true_line: line.contains(defect.log_line()),
        };
        println!("seed {seed}: {draw}\n  group: {}\n  faults: {named:?}\n  line: {line}", failure.group);
        if !(failure.has_true_fault && failure.has_true_line) {
            println!(
                "  MISSED {:?} or {:?}; kept: {}",
                defect.fault(),
                defect.log_line(),
                run.keep().display()
            );
        }
        Some(failure)
    }
}

/// Returns the kinds of the faults that a diagnosis suspects.
fn named_faults(diagnosis: &Value, events: &str) -> Vec<String> {
    let suspects_ns = diagnosis["suspects_ns"].as_array().cloned().unwrap_or_default();
    let mut kinds = Vec::new();
    for event in events.lines().map(json).filter(|event| event["event"] == "fault_began") {
        let evidence = event["evidence"].as_array().expect("evidence");
        if evidence.iter().any(|action| suspects_ns.contains(&action["asked_ns"])) {
            kinds.push(event["kind"].as_str().expect("a kind").to_owned());
        }
    }
    kinds
}

/// Returns whether a kind of fault is one that a node experiences as `fault`.
fn leads_to(kind: &str, fault: Fault) -> bool {
    match fault {
        Fault::Restart => matches!(kind, "kill" | "power"),
        Fault::PowerLoss => kind == "power",
        // Episodes cut links by holding their packets.
        Fault::LostContact => matches!(kind, "partition" | "packets"),
        Fault::Pause => kind == "pause",
        Fault::DiskError => kind == "disk",
    }
}

fn print_figures(failures: &[Failure]) {
    let mut defects_by_group: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut groups_by_defect: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for Failure { defect, group, .. } in failures {
        defects_by_group.entry(group).or_default().insert(defect.name());
        groups_by_defect.entry(defect.name()).or_default().insert(group);
    }
    let (total, groups, defects) = (failures.len(), defects_by_group.len(), groups_by_defect.len());
    let true_faults = failures.iter().filter(|failure| failure.has_true_fault).count();
    let true_lines = failures.iter().filter(|failure| failure.has_true_line).count();
    defects_by_group.retain(|_, defects| defects.len() > 1);
    groups_by_defect.retain(|_, groups| groups.len() > GROUPS_PER_DEFECT_MAX);
    println!("\n{true_faults} of {total} failures name only faults of the true kind");
    println!("{true_lines} of {total} failures have the true log line first");
    println!("{} of {groups} groups mix defects: {defects_by_group:#?}", defects_by_group.len());
    println!(
        "{} of {defects} defects make more than {GROUPS_PER_DEFECT_MAX} groups: {groups_by_defect:#?}",
        groups_by_defect.len()
    );
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn failures_lead_to_their_causes() {
        if !is_supported() {
            return;
        }
        let wanted = std::env::var("ORDEAL_REFERENCE_FAILURES")
            .map_or(FAILURES_DEFAULT, |text| text.parse().expect("a number of failures"));
        let found = AtomicUsize::new(0);
        let results = concurrently(0..wanted * DRAWS_PER_FAILURE_MAX, |number| {
            if found.load(Ordering::Relaxed) >= wanted {
                return None;
            }
            let failure = Failure::of_seed(FIRST_SEED + number as u64)?;
            found.fetch_add(1, Ordering::Relaxed);
            Some(failure)
        });
        // Runs that were under way count too. Leaving them out would favour the failures that show quickly.
        let failures = Vec::from_iter(results.into_iter().flatten());
        print_figures(&failures);
        assert!(failures.len() >= wanted, "only {} runs failed", failures.len());
    }
}
