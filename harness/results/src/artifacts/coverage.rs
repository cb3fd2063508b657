//! The goals that a run reached: `coverage.json`, and the `coverage` field of its JSON verdict.

use std::collections::BTreeMap;

use ordeal_history::display::counted;
use ordeal_lab::disk::DiskModel;
use ordeal_plan::{FaultKind, KindSet, seconds};
use ordeal_system::file::commands::Kind;
use ordeal_system::{Assertion, Assertions, NodeRole};
use serde::{Deserialize, Serialize};

use super::rundir::{read_json, write_json};
use super::{FaultTable, RunDir, RunningCluster, SpeedRecord, StallCounts, StoreError};
use super::{Hint, Suggestion};

const COVERAGE: &str = "coverage.json";

/// How hard a run tested the system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// Changes of leader or term that the leader probe saw, in groups that hold data.
    pub leader_changes: u64,
    /// The number of verified faults of each kind, including those that a summary counts under another.
    pub faults: BTreeMap<String, usize>,
    /// The faults of each role, by kind, with the operations that ran during them.
    #[serde(skip_serializing_if = "FaultTable::is_empty")]
    pub by_role: FaultTable,
    /// Operations that completed while a fault was active.
    pub operations_during_faults: u64,
    /// Reads sent to a leader that was still cut off after its successor was elected. Measured by episodes
    /// only.
    pub deposed_leader_reads: Option<u64>,
    /// Snapshots that followers installed, if the system logs them.
    pub snapshots_installed: Option<u64>,
    /// How often the logs showed each state that the system declares.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub states: BTreeMap<String, StateCount>,
    /// How often each of the system's actions ran in the background.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub actions: BTreeMap<String, ActionCount>,
    /// The median time from isolating a leader until its successor was elected.
    pub failover_ms: Option<u64>,
    /// The episodes in which a leader was seen to be replaced.
    pub failovers: u64,
    /// The episodes that their deadline ended.
    pub episodes_cut_short: u64,
    /// The longest time for which an episode took a leader away without seeing it replaced.
    pub leaderless_ms: Option<u64>,
    /// The rate, in operations per second, to which the clients backed off from an overloaded cluster.
    pub lowest_rate: Option<u64>,
    /// The longest time for which no read succeeded, if the clients sent any.
    pub read_outage_ms: Option<u64>,
    /// The same for writes.
    pub write_outage_ms: Option<u64>,
    /// The reasons why a run that passed tested little.
    pub weak: Vec<Weakness>,
    /// The nodes on which the run gave up, because they kept crashing or did not recover.
    pub lost_nodes: Vec<String>,
    /// The exits that a fault has excused or that the user has accepted, each kind with its count.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excused_exits: Vec<String>,
    /// The roles that inherit the port named `client`, and did not listen on it before the first fault.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles_without_client_port: Vec<String>,
    /// The size, the fault kinds and the load in one line, if the run drew them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<String>,
    /// The rare states that the run's settings allow, each with the times that it was seen under a fault.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub possible_states: BTreeMap<String, u64>,
    /// The signature of a failure that its night already knew, if the run stopped waiting for a recovery because of that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known_failure: Option<String>,
    /// Advice for a run that passed with few episodes.
    pub hint: Option<String>,
    /// How often each goal was reached.
    pub reached: BTreeMap<String, u64>,
    /// The goals that the run could have reached and did not.
    pub never_reached: Vec<String>,
    /// How often each step that its walks could take has taken effect. A night counts them in its ledger instead.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub steps: BTreeMap<String, u64>,
    /// The workloads of the system that the run did not have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unused_workloads: Vec<String>,
    /// The episodes, in order.
    pub episodes: Vec<EpisodeSpan>,
    /// Both sides of each class of file-system call that the nodes made.
    pub crash_points: Vec<EventCount>,
    /// The templates of the nodes' log lines.
    pub log_templates: Vec<EventCount>,
    /// How often each class of files was corrupted on purpose.
    pub damaged_files: BTreeMap<String, u64>,
    /// The triggers of the schedule that never fired.
    pub unfired_triggers: Vec<String>,
    /// The faults of a written schedule that were skipped for any other reason, each with that reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped_faults: Vec<String>,
    /// The most lenient disk model that allows everything that the run's power losses did, if it had any.
    pub disk_model: Option<DiskModel>,
    /// The work of the durability audit, if the run had one.
    pub audit: Option<AuditCounts>,
    /// The roles of the nodes, if the system declares any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<NodeRole>,
    /// The system's own assertions, if it reported any.
    #[serde(skip_serializing_if = "Assertions::is_empty")]
    pub assertions: Assertions,
    /// The commands, if they were the workload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands: Option<CommandCounts>,
    /// The function stalls, if the run asked for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalls: Option<StallCounts>,
    /// The cluster, if it was already running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running: Option<RunningCluster>,
    /// The speed of the nodes' clocks, unless it was 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub speed: Option<SpeedRecord>,
    /// A higher speed, for a run that tested little because it waited for timers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suggested_speed: Option<u32>,
}

/// The log lines that show a rare state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateCount {
    /// All of them.
    pub seen: u64,
    /// Those that were written during a fault, or during the recovery from one.
    pub under_faults: u64,
}

/// The turns of an action in the background.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActionCount {
    /// Those that finished.
    pub succeeded: u64,
    /// Those that were refused, or got no answer in time.
    pub failed: u64,
    /// The error of the last of those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// The commands of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandCounts {
    /// The template that the run drew.
    pub template: String,
    /// How often each of the commands that it drew exited with 0.
    pub succeeded: BTreeMap<String, u64>,
    /// Whether a node reported that set-up is complete only after they had begun.
    pub began_early: bool,
    /// The code with which they report a failed request, if the system names one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub harmless_exit_code: Option<i32>,
}

/// The work of the durability audit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditCounts {
    /// The written values that a client was shown, and whose copies were counted.
    pub values: u64,
    /// Those that had too few durable copies, although they were found on enough disks later.
    pub suspected: u64,
    /// The suspicions after which a restart of the disks' copies found the value.
    pub refuted: u64,
    /// The moments at which the disks were copied.
    pub crash_states: u64,
    /// Those from which a cluster was restarted.
    pub crash_states_restarted: u64,
    /// Those from which one node was started alone, to find the ones that deserve a restart.
    pub crash_states_screened: u64,
    /// The reasons why a part of the audit did not take place.
    pub notes: Vec<String>,
    /// Whether a restart failed, and the run reports that.
    pub confirmed: bool,
    /// A restart that failed, and the reason why that is no finding.
    pub unconfirmed: Option<String>,
}

/// A class of events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventCount {
    /// The class as a trigger, such as `before rename "snap/#.db"`.
    pub event: String,
    /// How often it happened.
    pub seen: u64,
    /// How many faults it triggered.
    pub struck: u64,
}

/// One episode of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EpisodeSpan {
    /// Its name in the catalogue.
    pub name: String,
    /// The conditions under which it ran, as they follow `with` in a schedule.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub conditions: String,
    /// The events that it waited for with their faults, as they follow its name in a schedule.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub steps: String,
    /// The number of steps, if it was a walk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub walk_length: Option<usize>,
    /// When each of those began, in nanoseconds of the run. Earlier releases did not store that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps_ns: Vec<u64>,
    /// Its start, in nanoseconds of the run.
    pub from_ns: u64,
    /// The time at which the cluster was serving again.
    pub until_ns: u64,
    /// The seed of its random choices.
    pub seed: u64,
    /// Whether it reached its goal.
    pub reached: bool,
    /// Its verified faults and its observations, in order.
    pub evidence: Vec<String>,
    /// The first thing that it relied on and that did not happen.
    pub missing: Option<String>,
}

/// A reason why a run that passed tested little.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weakness {
    /// A short name, such as `no-failover`, `missing-faults` or `few-operations`.
    pub kind: String,
    /// The facts.
    pub reason: String,
    /// What would help, in the words of `ordeal run`.
    pub hint: String,
    /// The same with its settings, if it names any. Earlier releases did not store them.
    #[serde(default, skip_serializing_if = "Hint::has_no_settings")]
    hint_parts: Hint,
}

impl Weakness {
    /// The kind of a run in which few operations completed.
    pub const FEW_OPERATIONS: &str = "few-operations";
    /// The machine cannot inject a kind of fault that the system file allows.
    pub const UNAVAILABLE_FAULTS: &str = "unavailable-faults";

    pub fn new(kind: &str, reason: impl Into<String>, hint: impl Into<Hint>) -> Weakness {
        let hint = hint.into();
        let text = hint.to_string();
        let hint_parts = if hint.has_no_settings() { Hint::default() } else { hint };
        Weakness { kind: kind.to_owned(), reason: reason.into(), hint: text, hint_parts }
    }

    /// Returns its hint for a command that has other words for the settings of a run.
    pub fn hint_spelled(&self, spell: impl Fn(&Suggestion) -> String) -> String {
        if self.hint_parts.has_no_settings() { self.hint.clone() } else { self.hint_parts.spelled(spell) }
    }
}

impl CommandCounts {
    /// Returns the commands of some kinds that never exited with 0.
    pub(crate) fn unfinished(&self, is_wanted: impl Fn(Kind) -> bool) -> Vec<&str> {
        let names = self.succeeded.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name.as_str());
        names.filter(|name| Kind::of(name).is_some_and(&is_wanted)).collect()
    }

    /// Says what those did.
    pub(crate) fn lack(&self) -> &'static str {
        if self.harmless_exit_code.is_some() { "never succeeded" } else { "never ran to the end" }
    }
}

impl AuditCounts {
    fn describe(&self) -> String {
        let AuditCounts { values, suspected, refuted, crash_states, crash_states_restarted, .. } = self;
        let parts = [
            (*values > 0).then(|| format!("{values} values audited")),
            (*suspected > 0).then(|| format!("{suspected} suspected, {refuted} refuted")),
            (*crash_states > 0)
                .then(|| format!("{crash_states_restarted} of {crash_states} crash states restarted")),
            (self.crash_states_screened > 0)
                .then(|| format!("{} tried on one node", self.crash_states_screened)),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(", ")
    }
}

impl Coverage {
    /// Returns the kinds of the faults that were verified.
    pub(crate) fn verified_kinds(&self) -> KindSet {
        self.faults.keys().filter_map(|name| FaultKind::find(name)).collect()
    }

    /// Labels and values for display.
    #[must_use]
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let reached = self.episodes.iter().filter(|episode| episode.reached).count();
        // Runs of earlier releases do not say which episodes were reached.
        let has_evidence = self.episodes.iter().any(|it| it.reached || it.missing.is_some());
        let reached = if has_evidence { format!(" ({reached} reached)") } else { String::new() };
        let describe = |count: Option<u64>, noun: &str, rest: &str| {
            Some(counted(usize::try_from(count?).ok()?, noun) + rest)
        };
        let (leader_count, _) = self.leader_count();
        let counts = [
            describe(Some(self.episodes.len() as u64).filter(|count| *count > 0), "episode", &reached),
            match self.reports_leader_changes() {
                true => describe(leader_count, "leader change", ""),
                false => describe(leader_count, "failover", " inferred"),
            },
            describe(Some(self.operations_during_faults), "operation", " during faults"),
            describe(
                if self.failovers > 0 { self.deposed_leader_reads } else { None },
                "read",
                " sent to a deposed leader",
            ),
            describe(self.snapshots_installed, "snapshot", " installed"),
            self.failover_ms.map(|ms| format!("{ms} ms to fail over")),
        ];
        let join = |parts: &[Option<String>]| Vec::from_iter(parts.iter().flatten().cloned()).join(", ");
        let mut rows = vec![
            ("coverage", join(&counts[..3])),
            ("", join(&counts[3..])),
            ("rare states", self.state_counts()),
            ("actions", self.action_counts()),
            ("stalls", self.stalls.as_ref().map(StallCounts::describe).unwrap_or_default()),
            ("assertions", self.assertion_counts()),
            ("never held", self.never_held().join("; ")),
            ("outages", self.outages()),
            ("triggers", self.triggers()),
            ("durability", self.audit.as_ref().map(AuditCounts::describe).unwrap_or_default()),
            ("audit", self.audit.as_ref().map(|audit| audit.notes.join("; ")).unwrap_or_default()),
            ("not reached", self.never_reached.join(", ")),
        ];
        rows.retain(|(_, value)| !value.is_empty());
        rows
    }

    /// Returns the leader changes that the nodes reported, or else those that the clients' results suggest.
    pub fn leader_count(&self) -> (Option<u64>, &'static str) {
        match self.reports_leader_changes() {
            true => (Some(self.leader_changes), "leader changes"),
            false => (Some(self.failovers).filter(|count| *count > 0), "failovers inferred"),
        }
    }

    fn reports_leader_changes(&self) -> bool {
        self.leader_changes > 0 || self.never_reached.iter().any(|name| name == "leader change")
    }

    fn state_counts(&self) -> String {
        let counts =
            Vec::from_iter(self.states.iter().map(|(name, it)| format!("{name} {}", it.under_faults)));
        if counts.is_empty() { String::new() } else { format!("under faults: {}", counts.join(", ")) }
    }

    fn action_counts(&self) -> String {
        let describe = |(name, count): (&String, &ActionCount)| {
            format!("{name} {} of {}", count.succeeded, count.succeeded + count.failed)
        };
        let counts = Vec::from_iter(self.actions.iter().map(describe));
        if counts.is_empty() { String::new() } else { format!("finished: {}", counts.join(", ")) }
    }

    pub fn assertion_counts(&self) -> String {
        let Assertions { all, omitted, .. } = &self.assertions;
        let counts = [
            (all.iter().filter(|it| it.held > 0 && it.failure.is_none()).count(), "held"),
            (self.assertions.failures().len(), "failed"),
            (self.never_held().len(), "never held"),
            (
                all.iter()
                    .filter(|it| it.kind.ends_with("unreachable") && it.held == 0 && it.failure.is_none())
                    .count(),
                "rightly not reached",
            ),
            (usize::try_from(*omitted).unwrap_or(usize::MAX), "reports over the limit"),
        ];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        Vec::from_iter(counts.map(|(count, result)| format!("{count} {result}"))).join(", ")
    }

    pub fn never_held(&self) -> Vec<String> {
        let missed = self.assertions.situations().filter(|(_, has_held)| !has_held);
        missed.map(|(name, _)| name[Assertion::SITUATION_PREFIX.len()..].to_owned()).collect()
    }

    fn outages(&self) -> String {
        let outages = [(self.write_outage_ms, "write"), (self.read_outage_ms, "read")].into_iter();
        let parts = outages.filter_map(|(ms, noun)| Some(format!("up to {} without a {noun}", seconds(ms?))));
        Vec::from_iter(parts).join(", ")
    }

    /// Describes how many of the classes of events triggered a fault, if any did or could have.
    fn triggers(&self) -> String {
        let lists = [(&self.crash_points, "crash points"), (&self.log_templates, "kinds of log line")];
        let hit = |list: &[EventCount]| list.iter().filter(|count| count.struck > 0).count();
        let seen = lists.into_iter().filter(|(list, _)| !list.is_empty());
        let parts =
            Vec::from_iter(seen.map(|(list, noun)| format!("{} of {} {noun}", hit(list), list.len())));
        if parts.is_empty() || (self.episodes.is_empty() && lists.iter().all(|(list, _)| hit(list) == 0)) {
            return String::new();
        }
        format!("faults were injected at {}", parts.join(" and "))
    }

    /// Names the nodes of each role, if the system has roles.
    #[must_use]
    pub fn roles_row(&self) -> Option<(&'static str, String)> {
        let roles = Vec::from_iter(self.roles.iter().map(ToString::to_string));
        (!roles.is_empty()).then(|| ("roles", ordeal_base::text::printable(&roles.join("; "))))
    }

    /// Says which disk model a failure needs.
    pub fn disk_model_row(&self) -> Option<(&'static str, String)> {
        let text = match self.disk_model? {
            DiskModel::Ext4 => "ext4: the power losses dropped only what ext4 may drop",
            _ => "strict (POSIX): ext4 may lose less; try --disk-model ext4",
        };
        Some(("disk model", text.to_owned()))
    }

    /// Adds to the count of a goal. A count of zero only declares that it is possible.
    pub fn count(&mut self, goal: &str, times: u64) {
        self.never_reached.retain(|name| name != goal);
        if times > 0 {
            *self.reached.entry(goal.to_owned()).or_default() += times;
        } else if !self.reached.contains_key(goal) {
            self.never_reached.push(goal.to_owned());
        }
    }
}

impl RunDir {
    /// Reads the coverage. Scenarios and runs of the first release have none.
    #[must_use]
    pub fn read_coverage(&self) -> Option<Coverage> {
        read_json(&self.path().join(COVERAGE)).ok()
    }

    pub fn write_coverage(&self, coverage: &Coverage) -> Result<(), StoreError> {
        write_json(&self.path().join(COVERAGE), coverage)
    }
}
