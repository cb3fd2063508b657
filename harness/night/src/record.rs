//! The stored result of one night on one machine. Its size does not depend on the number of runs.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_base::text::head;
use ordeal_output::checks::Check;
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_output::problem::signature::normalize;
use ordeal_results::artifacts::{FaultTable, RealTimeReplay};
use ordeal_search::Progress;
use serde::{Deserialize, Serialize};

use super::build::Build;
use super::config::Settings;
use super::contrast::NightKinds;
use super::recipe::Recipe;
use super::task::Unfinished;
use super::usage::Usage;
use ordeal_reproduce::shrink::Rate;

pub(super) const VERSION: u32 = 2;
/// Failing runs that are kept for each group.
pub(super) const EXAMPLES_MAX: usize = 3;
/// The profile under which the replays of earlier nights' failures are counted.
pub(super) const STORED: &str = "stored failures";
/// The profile that is named for a failure which a replay of another has shown.
pub(super) const TRIAGE: &str = "triage";
const MESSAGE_CHARS_MAX: usize = 800;
/// Further signatures share one group per exit code.
const GROUPS_MAX: usize = 100;
/// Further kinds of warning share one entry.
const WARNINGS_MAX: usize = 50;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Record {
    pub(super) version: u32,
    pub id: String,
    /// The newest record in the store when this one began.
    pub(super) previous: Option<String>,
    /// Unix time.
    pub(super) started_ms: i64,
    /// The time of the merge that first took it in. The directory in which it ran has a copy without this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) merged_ms: Option<i64>,
    pub settings: Settings,
    /// Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// The directory in which it was started, where the relative paths of its flags begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) directory: Option<String>,
    pub state: State,
    pub(super) elapsed_ms: u64,
    /// Elapsed time summed over all jobs, and the parts of it with clients running and spent on triage.
    pub(super) job_ms: u64,
    pub(super) load_ms: u64,
    pub(super) triage_ms: u64,
    #[serde(default)]
    pub(super) usage: Usage,
    /// The coverage of the ledger at its end, including the work of earlier nights and, after a merge, of other shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) search: Option<Progress>,
    /// The highest speed that the night chose for a run that it counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) chosen_speed: Option<u32>,
    /// Child processes started. It numbers their directories and seeds.
    pub(super) launched: u64,
    pub(super) canary: Canary,
    pub(super) profiles: BTreeMap<String, ProfileStats>,
    /// Failures by signature.
    pub(super) groups: BTreeMap<String, Group>,
    /// Replays of earlier nights' failures, by signature.
    pub(super) replays: BTreeMap<String, Rate>,
    /// Why such a failure could not be replayed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) not_replayed: BTreeMap<String, String>,
    /// The warnings of runs that do not fail the night, by their text without its variable words.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) warnings: BTreeMap<String, Warning>,
    /// The checks that any run has completed, and those that an accepted failure has kept a run from completing.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) completed_checks: BTreeSet<Check>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) prevented_checks: BTreeSet<Check>,
    /// The entries of `[[known]]` that do not name one group, each with the signatures that it may mean.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) ambiguous_known: BTreeMap<String, BTreeSet<String>>,
    #[serde(default)]
    pub(super) log_kinds: NightKinds,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unfinished: Option<Unfinished>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Warning {
    /// The text in the first run that had it, and the command of that run.
    pub(super) text: String,
    pub(super) command: Option<String>,
    pub(super) runs: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// In progress, or killed.
    #[default]
    Running,
    Interrupted,
    /// Stopped by this error.
    Aborted(String),
    Finished,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Canary {
    pub(super) attempts: u32,
    pub(super) caught: bool,
    /// Why the last attempt neither passed nor found a violation.
    pub(super) error: Option<String>,
    /// The attempts, oldest first.
    #[serde(default)]
    pub(super) runs: Vec<Example>,
    /// The id of the last attempt, which `runs` lacks while it is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_started: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Counts {
    pub(super) runs: u64,
    pub(super) passed: u64,
    pub(super) failed: u64,
    pub(super) inconclusive: u64,
    /// The runs that were cut short or set aside after they had checked something. They are not among `runs`.
    #[serde(default)]
    pub(super) partial: u64,
    /// Completed operations and verified faults, in those and in the runs that passed or failed.
    pub(super) operations: u64,
    pub(super) faults: u64,
    /// The states that crash tests have checked.
    #[serde(default)]
    pub(super) crash_states: u64,
    pub(super) time_ms: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ProfileStats {
    #[serde(flatten)]
    pub(super) counts: Counts,
    /// The number of runs that reached each goal. Zero means possible but never reached.
    pub(super) situations: BTreeMap<String, u64>,
    /// The faults of each role, by kind.
    #[serde(default, skip_serializing_if = "FaultTable::is_empty")]
    pub(super) by_role: FaultTable,
    /// The times that each possible rare state was seen under a fault.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) states: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) workloads: BTreeSet<String>,
    #[serde(default)]
    pub(super) failovers: u64,
    /// The runs that passed but were weak, and the latest reason of each kind, with its hint.
    #[serde(default)]
    pub(super) weak_runs: u64,
    #[serde(default)]
    pub(super) weaknesses: BTreeMap<String, String>,
    /// Why the profile was given up.
    pub(super) skipped: Option<String>,
}

/// The failures with one signature.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) code: u8,
    pub(super) runs: u64,
    /// The runs that passed when they were retried.
    pub(super) transient: u64,
    /// The runs that `[[known]]` has accepted, and its reason.
    #[serde(default)]
    pub(super) accepted_runs: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) accepted: Option<String>,
    /// The conditions of the entries that name the group, if a run has met none of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) accepted_only_with: Vec<String>,
    /// A few of the failures. The first is the one that triage has chosen, or else the quickest that was not accepted.
    pub(super) examples: Vec<Example>,
    pub(super) triage: Option<Triage>,
    /// The signatures under which an earlier release has stored these failures.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) former: BTreeSet<String>,
    /// The replays at speed 1, if the failures were found at a higher speed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) at_speed_1: Option<RealTimeReplay>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Example {
    /// The name of its directory under `failures/`.
    pub(super) id: String,
    pub(super) profile: String,
    pub(super) time_ms: u64,
    pub(super) message: String,
    /// The message with the user's names for the nodes, if that differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) named_message: Option<String>,
    /// The last output of the node that crashed, or of a run without a verdict.
    pub(super) output: String,
    /// Whether the run had a more serious problem too.
    #[serde(default)]
    pub(super) is_secondary: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_accepted: bool,
    /// Whether triage has chosen it. Once that has shrunk it, its message and its output are those of the shrunk run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_triaged: bool,
    /// For a crash test, the subdirectory with the image that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) image: Option<String>,
    pub(super) recipe: Recipe,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Triage {
    pub(super) recipe: Recipe,
    /// The number of faults before shrinking, if the recipe is shrunk.
    pub(super) shrunk_from: Option<usize>,
    pub(super) rate: Rate,
}

impl Record {
    pub fn new(settings: Settings, build: Build, previous: Option<&Record>) -> Record {
        let now = jiff::Timestamp::now();
        Record {
            version: VERSION,
            id: format!("{}-{:06}", now.strftime("%Y%m%dT%H%M%S"), ordeal_base::rng::fresh_seed()),
            previous: previous.map(|record| record.id.clone()),
            // Records are ordered by this time, even if the clock was set back.
            started_ms: now.as_millisecond().max(previous.map_or(0, |record| record.started_ms + 1)),
            settings,
            build: Some(build),
            directory: std::env::current_dir().ok().and_then(|dir| dir.into_os_string().into_string().ok()),
            ..Record::default()
        }
    }

    /// Adds one problem of a run, and returns the signature of the group that it joined.
    pub(super) fn add_problem(&mut self, problem: &Problem, run: Example) -> String {
        let example = Example { message: message(problem), output: output(problem), ..run };
        self.add_failure(problem.signature.clone(), problem.cause.code(), example)
    }

    /// Adds a failure, and returns the signature of the group that it joined.
    pub(super) fn add_failure(&mut self, mut signature: String, code: u8, example: Example) -> String {
        if self.groups.len() >= GROUPS_MAX && !self.groups.contains_key(&signature) {
            signature = format!("other failures with exit code {code}");
        }
        let group = self.groups.entry(signature.clone()).or_insert(Group { code, ..Group::default() });
        let accepted_runs = example.is_accepted.into();
        group.absorb(Group { runs: 1, accepted_runs, examples: vec![example], ..Group::default() });
        signature
    }

    /// `command` repeats the run that had the warning.
    pub(super) fn add_warning(&mut self, text: &str, command: Option<String>) {
        let mut kind = head(&normalize(text), MESSAGE_CHARS_MAX);
        let mut text = head(text, MESSAGE_CHARS_MAX);
        if self.warnings.len() >= WARNINGS_MAX && !self.warnings.contains_key(&kind) {
            kind.clear();
            text = format!("other warnings, such as: {text}");
        }
        self.warnings.entry(kind).or_insert(Warning { text, command, runs: 0 }).runs += 1;
    }

    /// Returns the ids of the canary's runs, whether they have ended or not.
    pub fn canary_ids(&self) -> impl Iterator<Item = &String> {
        self.canary.runs.iter().map(|run| &run.id).chain(&self.canary.last_started)
    }

    pub(super) fn counts(&self) -> Counts {
        self.profiles.values().map(|stats| stats.counts).sum()
    }

    /// Whether the group with this signature fails the night.
    pub(super) fn is_failed_by(&self, signature: &str) -> bool {
        self.groups.get(signature).is_some_and(|group| group.runs > group.transient + group.accepted_runs)
    }

    pub(super) fn has_failures(&self) -> bool {
        self.canary.has_passed() || self.groups.keys().any(|signature| self.is_failed_by(signature))
    }
}

impl Group {
    /// Adds other failures with the same signature.
    pub(super) fn absorb(&mut self, other: Group) {
        self.runs += other.runs;
        self.transient += other.transient;
        self.accepted_runs += other.accepted_runs;
        self.accepted = self.accepted.take().or(other.accepted);
        self.triage = self.triage.take().or(other.triage);
        self.former.extend(other.former);
        if let Some(replay) = other.at_speed_1 {
            self.note_speed_1(replay);
        }
        self.examples.extend(other.examples);
        self.examples.sort_by_key(|example| (example.is_accepted, !example.is_triaged, example.time_ms));
        while self.examples.len() > EXAMPLES_MAX {
            // A run with parameters of its own says more than another one of the same kind.
            let parameters = Vec::from_iter(self.examples.iter().map(|example| example.recipe.parameters()));
            let repeated = (1..parameters.len()).rfind(|&at| parameters[..at].contains(&parameters[at]));
            self.examples.remove(repeated.unwrap_or(EXAMPLES_MAX));
        }
    }

    /// Keeps the replays at speed 1 that are the strongest evidence of a bug.
    pub(super) fn note_speed_1(&mut self, replay: RealTimeReplay) {
        self.at_speed_1 = self.at_speed_1.into_iter().chain([replay]).max_by_key(|it| it.result);
    }
}

impl Counts {
    /// Partial runs add to whole ones, but cannot replace them.
    pub(super) fn has_tested(self) -> bool {
        self.operations + self.crash_states > 0 && (self.partial == 0 || self.passed + self.failed > 0)
    }
}

impl std::iter::Sum for Counts {
    fn sum<I: Iterator<Item = Counts>>(all: I) -> Counts {
        all.fold(Counts::default(), |a, b| Counts {
            runs: a.runs + b.runs,
            passed: a.passed + b.passed,
            failed: a.failed + b.failed,
            inconclusive: a.inconclusive + b.inconclusive,
            partial: a.partial + b.partial,
            operations: a.operations + b.operations,
            faults: a.faults + b.faults,
            crash_states: a.crash_states + b.crash_states,
            time_ms: a.time_ms + b.time_ms,
        })
    }
}

impl ProfileStats {
    pub(super) fn sum<'a>(all: impl IntoIterator<Item = &'a ProfileStats>) -> ProfileStats {
        let mut sum = ProfileStats::default();
        for stats in all {
            sum.add(stats);
        }
        sum
    }

    pub(super) fn add(&mut self, other: &ProfileStats) {
        self.counts = [self.counts, other.counts].into_iter().sum();
        for (name, runs) in &other.situations {
            *self.situations.entry(name.clone()).or_default() += runs;
        }
        for (name, count) in &other.states {
            *self.states.entry(name.clone()).or_default() += count;
        }
        self.workloads.extend(other.workloads.iter().cloned());
        self.failovers += other.failovers;
        self.by_role.add(&other.by_role);
        self.weak_runs += other.weak_runs;
        self.weaknesses.extend(other.weaknesses.clone());
        self.skipped = self.skipped.take().or_else(|| other.skipped.clone());
    }
}

impl Canary {
    pub(super) fn has_passed(&self) -> bool {
        self.attempts > 0 && !self.caught && self.error.is_none()
    }
}

impl Triage {
    /// Ranks a recipe that has failed again first, and then a shrunk one.
    pub(super) fn usefulness(&self) -> (bool, bool) {
        (self.rate.failed > 0, self.shrunk_from.is_some())
    }
}

/// Whether an exit code says nothing about the system under test.
pub fn is_inconclusive(code: u8) -> bool {
    [Cause::SetUp, Cause::Undecided, Cause::OwnBug].map(Cause::code).contains(&code)
}

/// Whether an exit code is a violation, a crash or a cluster that did not recover.
pub(super) fn is_bug(code: u8) -> bool {
    [Cause::NotLinearizable, Cause::Cluster].map(Cause::code).contains(&code)
}

/// Returns the message of a problem as a record keeps it.
pub(super) fn message(problem: &Problem) -> String {
    head(&problem.message, MESSAGE_CHARS_MAX)
}

/// Returns the output of a program that explains a problem.
pub(super) fn output(problem: &Problem) -> String {
    problem.log.clone().unwrap_or_else(|| problem.output.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_stays_small_and_counts_every_failure() {
        let mut record = Record::default();
        for n in (0..10_000).rev() {
            record.add_failure(format!("{}", n % 500), 10, Example { time_ms: n, ..Example::default() });
        }
        assert_eq!(record.groups.len(), GROUPS_MAX + 1);
        assert_eq!(record.groups.values().map(|group| group.runs).sum::<u64>(), 10_000);
        let kept = record.groups["499"].examples.iter().map(|example| example.time_ms);
        assert_eq!(Vec::from_iter(kept), [499, 999, 1_499]);
    }
}
