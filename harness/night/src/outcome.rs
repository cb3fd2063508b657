//! The result of a run or a crash test, as far as the night's decisions need it.
//!
//! It is plain data. The executor reads it from a run's files, and tests invent it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use ordeal_output::checks::Check;
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_plan::{FaultKind, KindSet, Schedule};
use ordeal_results::artifacts::RealTimeReplay;
use ordeal_results::diagnosis::log_contrast::LogKinds;

use super::record::{self, ProfileStats, is_inconclusive};

#[derive(Debug, Clone, Default)]
pub(super) struct Outcome {
    /// An exit code of `ordeal run`.
    pub(super) code: u8,
    /// Whether the command has refused its request.
    pub(super) is_refused: bool,
    /// One for each signature, the most serious first.
    pub(super) failures: Vec<Failure>,
    /// The anomalies besides the gravest one, which stands for them.
    pub(super) lesser_anomalies: Vec<Failure>,
    /// Why the assertions were not evaluated, which a violation stands for too.
    pub(super) unread_assertions: Option<Failure>,
    /// Its directory, if it got far enough to create one.
    pub(super) dir: Option<PathBuf>,
    /// The work that it has checked, and what that covered. The counts of runs and the time are zero.
    pub(super) checked: ProfileStats,
    /// How long its clients were running, or a crash test was searching.
    pub(super) load_ms: u64,
    /// Whether it is a crash test whose time ended before it could decide anything.
    pub(super) has_run_out_of_time: bool,
    /// Whether the failure that it was to replay has recurred. It is `None` if the run could have missed that.
    pub(super) has_recurred: Option<bool>,
    /// A crash test lacks this, and so does a run without a verdict.
    pub(super) run: Option<RunDetails>,
}

/// A problem of a run, with the evidence that an entry of `[[known]]` may ask for.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) problem: Problem,
    /// Its message with the user's names for the nodes, if that differs.
    pub(super) named_message: Option<String>,
    /// For a crash test, the directory of the image on which it has shown.
    pub(super) image: Option<String>,
    /// The workload in whose history it lies.
    pub(super) workload: Option<String>,
    /// The kinds of fault that may have caused it, once for each time that it has occurred.
    pub(super) suspects: Option<Vec<Vec<FaultKind>>>,
    /// Those texts of the entries that a node has logged.
    pub(super) logged: BTreeSet<String>,
    pub(super) preconditions: Preconditions,
}

#[derive(Debug, Clone, Default)]
pub(super) struct RunDetails {
    /// The faults that it executed, if it has a problem. A scenario has none.
    pub(super) schedule: Option<Schedule>,
    /// Whether its own exit code says something about the system, whatever the night makes of it.
    pub(super) is_conclusive: bool,
    pub(super) verified_kinds: KindSet,
    /// When each fault was active, since its start.
    pub(super) faults_ms: Vec<Range<u64>>,
    /// The length of each episode.
    pub(super) episodes_ms: Vec<u64>,
    /// The time of its walks.
    pub(super) walk_ms: u64,
    /// The time in which episodes went on after a fault.
    pub(super) recovery_ms: u64,
    /// The time in which it restarted copies of its disks.
    pub(super) audit_ms: u64,
    /// The time until its last event.
    pub(super) length_ms: u64,
    pub(super) failover_ms: Option<u64>,
    /// Its speed, if that is above 1.
    pub(super) speed: Option<u32>,
    /// Whether the machine did not keep up with that.
    pub(super) was_too_fast: bool,
    pub(super) has_few_operations: bool,
    pub(super) at_speed_1: Option<RealTimeReplay>,
    /// The line that describes its conditions, if they were drawn.
    pub(super) conditions: Option<String>,
    /// The signature of the failure for which it did not wait in full, and what came before that.
    pub(super) known_failure: Option<(String, Preconditions)>,
    /// Why it could stall none of the system's programs, if it passed.
    pub(super) stall_obstacle: Option<String>,
    /// Describes a cluster that did not recover for as long as the run waited.
    pub(super) unproven_hang: Option<String>,
    pub(super) completed_checks: Vec<Check>,
    pub(super) unevaluated_checks: Vec<Check>,
    pub(super) warnings: Vec<String>,
    /// The kinds of its log lines, if it passed or found a bug.
    pub(super) log_kinds: LogKinds,
}

/// The faults and the crash points that may have led to a failure. One occurrence has many of them. Those that the failure
/// needs are among the few that all of its occurrences share.
#[derive(Debug, Clone, Default)]
pub(super) struct Preconditions {
    /// The classes of the events that the failing episode has struck.
    pub(super) events: BTreeSet<String>,
    /// The kinds of its faults.
    pub(super) kinds: KindSet,
    /// Those of them that are among the failure's suspects.
    pub(super) suspects: KindSet,
}

impl Outcome {
    pub(super) fn is(&self, cause: Cause) -> bool {
        self.code == cause.code()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.failures.iter().map(|failure| &failure.problem)
    }

    /// Describes the most serious problem.
    pub(super) fn message(&self) -> String {
        self.problems().next().map(record::message).unwrap_or_default()
    }

    pub(super) fn has_not_started(&self) -> bool {
        self.is(Cause::SetUp) && self.load_ms == 0
    }

    /// Returns whether the run is unknown only because none of its faults has happened.
    pub(super) fn has_had_no_fault(&self) -> bool {
        self.is(Cause::Undecided)
            && self.run.as_ref().is_some_and(|run| run.unevaluated_checks == [Check::Faults])
    }

    /// Returns whether the run went as it does on a machine that is too slow for it.
    pub(super) fn looks_starved(&self) -> bool {
        let is_undecided = is_inconclusive(self.code) && self.known_failure().is_none();
        is_undecided || self.run.as_ref().is_some_and(|run| run.was_too_fast || run.has_few_operations)
    }

    pub(super) fn speed(&self) -> u32 {
        self.run.as_ref().and_then(|run| run.speed).unwrap_or(1)
    }

    pub(super) fn at_speed_1(&self) -> Option<RealTimeReplay> {
        self.run.as_ref()?.at_speed_1
    }

    /// The time of its replays at speed 1.
    pub(super) fn replay_ms(&self) -> u64 {
        self.at_speed_1().map_or(0, |replay| replay.time_ms)
    }

    pub(super) fn known_failure(&self) -> Option<&(String, Preconditions)> {
        self.run.as_ref()?.known_failure.as_ref()
    }

    /// Returns the contribution of a whole run to its profile.
    pub(super) fn stats(&self, time_ms: u64) -> ProfileStats {
        let mut stats = ProfileStats::default();
        if is_inconclusive(self.code) {
            stats.counts.inconclusive = 1;
        } else {
            stats.clone_from(&self.checked);
            stats.counts.passed = u64::from(self.code == 0);
            stats.counts.failed = u64::from(self.code != 0);
            stats.weak_runs = u64::from(self.code == 0 && !stats.weaknesses.is_empty());
        }
        stats.counts.runs = 1;
        stats.counts.time_ms = time_ms;
        stats
    }

    /// Returns that of a run which was cut short or set aside. Its work counts, but it has no verdict and lacks nothing.
    pub(super) fn partial_stats(&self, time_ms: u64) -> ProfileStats {
        let mut stats = ProfileStats::default();
        if !is_inconclusive(self.code) && self.checked.counts.has_tested() {
            stats.clone_from(&self.checked);
            stats.counts.partial = 1;
            stats.weaknesses.clear();
            stats.situations.retain(|_, runs| *runs > 0);
            stats.states.retain(|_, count| *count > 0);
            for cells in stats.by_role.roles.values_mut() {
                cells.retain(|_, cell| cell.faults > 0);
            }
        }
        stats.counts.time_ms = time_ms;
        stats
    }
}

impl Failure {
    /// A failure about which nothing more is known.
    pub(super) fn of(problem: Problem) -> Failure {
        Failure {
            problem,
            named_message: None,
            image: None,
            workload: None,
            suspects: None,
            logged: BTreeSet::new(),
            preconditions: Preconditions::default(),
        }
    }
}

impl Preconditions {
    /// Keeps what another occurrence has too.
    pub(super) fn narrow(&mut self, other: &Preconditions) {
        self.events.retain(|class| other.events.contains(class));
        self.kinds = self.kinds.intersection(other.kinds);
        self.suspects = self.suspects.intersection(other.suspects);
    }
}
