//! A night reports every defect that any of its runs has met, and accepting one defect accepts no other.
//!
//! Each seed draws two defects that break different promises. A first night has only one, and all of its findings are
//! accepted. The second night has both.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use reference::{Defect, Promise, Truth};
use serde_json::Value;
use tempfile::TempDir;

use super::draw::{kind_for, pick};
use super::run::{concurrently, is_supported, seeds};
use crate::{ChildGuard, json, ordeal};

const SEEDS_DEFAULT: Range<u64> = 0..2;
/// Every defect that is drawn can harm this workload.
const WORKLOAD: &str = "append";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Night {
    report: Value,
    /// The promises that the server has broken in any run.
    broken: Vec<Promise>,
}

#[test]
#[ignore = "long"]
fn a_night_fails_for_each_defect_that_it_meets_and_does_not_accept() {
    if !is_supported() {
        return;
    }
    let errors = concurrently(seeds(SEEDS_DEFAULT), |seed| try_seed(seed).err());
    assert_eq!(Vec::from_iter(errors.into_iter().flatten()), [""; 0]);
}

fn try_seed(seed: u64) -> Result<(), String> {
    let rng = &mut Pcg64Mcg::seed_from_u64(seed);
    let mut candidates = Vec::from_iter(Defect::ALL.iter().copied());
    candidates.retain(|defect| defect.workloads().contains(&WORKLOAD));
    let accepted = pick(rng, &candidates);
    // A defect that loses or repeats writes also shows as stale reads, so the history cannot tell two of those apart.
    candidates.retain(|defect| check_of(defect.breaks()) != check_of(accepted.breaks()));
    let other = pick(rng, &candidates);
    let mut dir = TempDir::with_prefix("reference-").unwrap();
    reference::install(dir.path());

    let first = Night::run(dir.path(), seed, &[accepted], "");
    let mut known = String::new();
    for group in first.failing_groups() {
        known += &format!("[[known]]\nsignature = {}\nreason = 'filed'\n", group["id"]);
    }
    let second = Night::run(dir.path(), seed, &[accepted, other], &known);
    let is_exposed = |night: &Night, defect: Defect| night.broken.contains(&defect.breaks());
    let summary = format!(
        "seed {seed}: {} broke {:?}, exit {}; with {}, {:?}, exit {}",
        accepted.name(),
        first.broken,
        first.report["exit"],
        other.name(),
        second.broken,
        second.report["exit"]
    );
    println!("{summary}");
    let has_findings = |night: &Night| night.failing_groups().any(tells_of_a_defect);
    let is_other_new = is_exposed(&second, other) && !is_exposed(&first, other);
    if (is_exposed(&first, accepted) && !has_findings(&first)) || (is_other_new && !has_findings(&second)) {
        dir.disable_cleanup(true);
        return Err(format!("{summary}; kept in {}", dir.path().display()));
    }
    Ok(())
}

/// Two kinds of harm can only make a night unknown: an assertion that is torn or too long, and a hang at its very end.
fn tells_of_a_defect(group: &Value) -> bool {
    let signature = group["signature"].as_str().unwrap();
    let reasons = ["unreadable assertions", "had not recovered when the night ended"];
    group["inconclusive"] == false || reasons.iter().any(|reason| signature.contains(reason))
}

/// Returns the promise itself, or one for all those that the history shows.
fn check_of(promise: Promise) -> Promise {
    match promise {
        Promise::Durability | Promise::Integrity => Promise::Linearizability,
        other => other,
    }
}

impl Night {
    fn run(dir: &Path, seed: u64, defects: &[Defect], known: &str) -> Night {
        let names = Vec::from_iter(defects.iter().map(|defect| defect.name())).join(",");
        let mut kinds = BTreeSet::from_iter(defects.iter().map(|defect| kind_for(defect.fault())));
        // Episodes need a way to take a node away.
        kinds.insert("pause");
        let faults = Vec::from_iter(kinds).join(",");
        let profile = format!("[[profile]]\nname = 'faults'\nargs = ['--faults={faults}', '--vary=none']\n");
        fs::write(dir.join("night.toml"), format!("triage-percent = 0\n{profile}{known}")).unwrap();

        let store = dir.join(format!("night-{}", defects.len()));
        let line =
            "nightly --system=system.toml --config=night.toml --budget=40s --jobs=1 --speed=1 --fail-fast";
        let mut command = ordeal(line.split(' '));
        command.args([
            format!("--set=defects={names}"),
            format!("--seed={seed}"),
            format!("--workload={WORKLOAD}"),
        ]);
        let log = File::create(store.with_extension("log")).unwrap();
        command.arg("--store").arg(&store).current_dir(dir).stdout(log.try_clone().unwrap()).stderr(log);
        let mut night = ChildGuard(command.spawn().unwrap());
        let truths = store.with_extension("truths");
        while night.0.try_wait().unwrap().is_none() {
            link_truths(&store, &truths);
            std::thread::park_timeout(POLL_INTERVAL);
        }

        let mut broken = Vec::new();
        for run in fs::read_dir(truths).into_iter().flatten().flatten() {
            for exposure in Truth::of_run(&run.path()).exposures {
                if !broken.contains(&exposure.harm.breaks()) {
                    broken.push(exposure.harm.breaks());
                }
            }
        }
        Night { report: json(&fs::read_to_string(store.join("report.json")).unwrap()), broken }
    }

    fn failing_groups(&self) -> impl Iterator<Item = &Value> {
        self.report["groups"].as_array().unwrap().iter().filter(|group| group["fails_night"] == true)
    }
}

/// A night deletes the runs that it takes for passes, so their truth files get a second name while they run.
fn link_truths(store: &Path, truths: &Path) {
    for job in fs::read_dir(store.join("work")).into_iter().flatten().flatten() {
        let copy = truths.join(job.file_name()).join("nodes");
        fs::create_dir_all(&copy).unwrap();
        let _exists_or_is_yet_to_come =
            fs::hard_link(job.path().join("latest/nodes/truth.jsonl"), copy.join("truth.jsonl"));
    }
}
