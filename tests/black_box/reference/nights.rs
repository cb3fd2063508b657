//! A night reports every defect that any of its runs has met, and accepting one defect accepts no other.
//!
//! Each case has two defects that break different promises. A first night has only one, and all of its findings are
//! accepted. The second night has both.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use reference::{Defect, Promise, Truth};
use serde_json::Value;
use tempfile::TempDir;

use super::run::{concurrently, is_supported};
use crate::{ChildGuard, json, ordeal};

/// Every defect of these tests can harm this workload.
const WORKLOAD: &str = "append";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Exposes the defects of a restart on any machine. The first kill comes long enough before the end for the truth to count
/// a crash, and the second waits until there are writes to replay.
const RESTARTS: &str = "set time 3s\n0.2 kill all for 0.2\n1 on answer 50: kill all for 0.2\n";

/// The settings that two nights share.
struct Case<'a> {
    seed: u64,
    accepted: Defect,
    other: Defect,
    /// The flags of the night, which decide how long it lasts.
    flags: &'a str,
    /// Returns the arguments of the profile for a night with these defects, as the items of a TOML array.
    profile: fn(&[Defect]) -> String,
}

struct Nights {
    dir: TempDir,
    first: Night,
    second: Night,
    summary: String,
}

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
    let pairs =
        [[Defect::LogsFatalError, Defect::ReplaysTwice], [Defect::ReplaysTwice, Defect::LogsFatalError]];
    let results = concurrently(pairs.into_iter(), |[accepted, other]| {
        // The first finding ends a night, so only one that misses its defect uses up this budget.
        let flags = "--budget=5m --run-time=3s";
        let nights =
            Case { seed: 0, accepted, other, flags, profile: |_| "'--schedule=restarts'".to_owned() }.run();
        let result = check_finding(&nights.first, accepted).and(check_finding(&nights.second, other));
        result.map_err(|error| nights.keep(&error))
    });
    assert_eq!(results, [Ok(()), Ok(())]);
}

/// Requires that the night was exposed to a crash or a wrong read, and that a finding of that kind fails it.
fn check_finding(night: &Night, defect: Defect) -> Result<(), String> {
    if !night.is_exposed_to(defect) {
        return Err(format!("no run exposed {}", defect.name()));
    }
    let code = if defect.breaks() == Promise::Recovery { 12 } else { 10 };
    if !night.failing_groups().any(|group| group["code"] == code && group["inconclusive"] == false) {
        return Err(format!("no finding has the exit code {code}"));
    }
    Ok(())
}

impl Case<'_> {
    fn run(&self) -> Nights {
        let dir = TempDir::with_prefix("reference-").unwrap();
        reference::install(dir.path());
        fs::write(dir.path().join("restarts"), RESTARTS).unwrap();

        let first = self.run_night(dir.path(), &[self.accepted], "");
        let mut known = String::new();
        for group in first.failing_groups() {
            known += &format!("[[known]]\nsignature = {}\nreason = 'filed'\n", group["id"]);
        }
        let second = self.run_night(dir.path(), &[self.accepted, self.other], &known);
        let summary = format!(
            "seed {}: {} broke {:?}, exit {}; with {}, {:?}, exit {}",
            self.seed,
            self.accepted.name(),
            first.broken,
            first.report["exit"],
            self.other.name(),
            second.broken,
            second.report["exit"]
        );
        println!("{summary}");
        Nights { dir, first, second, summary }
    }

    fn run_night(&self, dir: &Path, defects: &[Defect], known: &str) -> Night {
        let names = Vec::from_iter(defects.iter().map(|defect| defect.name())).join(",");
        let profile = format!("[[profile]]\nname = 'faults'\nargs = [{}]\n", (self.profile)(defects));
        fs::write(dir.join("night.toml"), format!("triage-percent = 0\n{profile}{known}")).unwrap();

        let store = dir.join(format!("night-{}", defects.len()));
        let line = "nightly --system=system.toml --config=night.toml --jobs=1 --speed=1 --fail-fast";
        let mut command = ordeal(line.split(' ').chain(self.flags.split(' ')));
        command.args([
            format!("--set=defects={names}"),
            format!("--seed={}", self.seed),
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
}

impl Nights {
    /// Keeps the directory, and returns an error message that leads to it.
    fn keep(self, error: &str) -> String {
        format!("{error}; {}; kept in {}", self.summary, self.dir.keep().display())
    }
}

impl Night {
    fn is_exposed_to(&self, defect: Defect) -> bool {
        self.broken.contains(&defect.breaks())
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

mod slow {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use rand::SeedableRng;
    use rand_pcg::Pcg64Mcg;

    use super::*;
    use crate::reference::draw::{kind_for, pick};
    use crate::reference::run::seeds;

    const SEEDS_DEFAULT: Range<u64> = 0..40;

    #[test]
    #[ignore = "long"]
    fn nights_of_episodes_fail_for_each_random_defect_that_they_meet() {
        if !is_supported() {
            return;
        }
        let results = concurrently(seeds(SEEDS_DEFAULT), try_seed);
        let errors = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
        assert!(errors.is_empty(), "{errors:#?}");
        assert!(results.contains(&Ok(true)), "no seed exposed both of its defects");
    }

    /// Returns whether each of the two nights was exposed to its new defect.
    fn try_seed(seed: u64) -> Result<bool, String> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let mut candidates = Vec::from_iter(Defect::ALL.iter().copied());
        candidates.retain(|defect| defect.workloads().contains(&WORKLOAD));
        let accepted = pick(rng, &candidates);
        // A defect that loses or repeats writes also shows as stale reads, so the history cannot tell two of those apart.
        candidates.retain(|defect| check_of(defect.breaks()) != check_of(accepted.breaks()));
        let other = pick(rng, &candidates);

        let nights = Case { seed, accepted, other, flags: "--budget=40s", profile: episodes_for }.run();
        let has_met_accepted = nights.first.is_exposed_to(accepted);
        let has_met_other = nights.second.is_exposed_to(other) && !nights.first.is_exposed_to(other);
        if has_met_accepted && !has_reported(&nights.first, accepted) {
            return Err(nights.keep("the first night missed its defect"));
        }
        if has_met_other && !has_reported(&nights.second, other) {
            return Err(nights.keep("the second night missed its new defect"));
        }
        Ok(has_met_accepted && has_met_other)
    }

    fn episodes_for(defects: &[Defect]) -> String {
        let mut kinds = BTreeSet::from_iter(defects.iter().map(|defect| kind_for(defect.fault())));
        // Episodes need a way to take a node away.
        kinds.insert("pause");
        format!("'--faults={}', '--vary=none'", Vec::from_iter(kinds).join(","))
    }

    /// Whether the night has a finding, or else the one unknown verdict that is right for this defect.
    fn has_reported(night: &Night, defect: Defect) -> bool {
        let unknown = match defect {
            Defect::LongFalseAssertion | Defect::TornFalseAssertion => Some("unreadable assertions"),
            // The end of the budget can cut the wait for a recovery short.
            _ if defect.breaks() == Promise::Recovery => Some("had not recovered when the night ended"),
            _ => None,
        };
        night.failing_groups().any(|group| {
            let signature = group["signature"].as_str().unwrap();
            group["inconclusive"] == false || unknown.is_some_and(|reason| signature.contains(reason))
        })
    }

    /// Returns the promise itself, or one for all those that the history shows.
    fn check_of(promise: Promise) -> Promise {
        match promise {
            Promise::Durability | Promise::Integrity => Promise::Linearizability,
            other => other,
        }
    }
}
