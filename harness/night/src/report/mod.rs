//! The report on the newest night, in the context of earlier ones. [`Report`] is also the JSON output.

mod changes;
mod checks;
mod compare;
mod coverage;
mod finding;
mod html;
mod junit;
mod pages;
mod search;
mod stored;
mod text;
mod warnings;
mod weak;

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ordeal_base::text::head;
use ordeal_history::display::counted;
use ordeal_output::exit::Cause;
use ordeal_results::artifacts::FaultTable;
use ordeal_system::Assertion;
use serde::Serialize;

use self::changes::NightBuild;
pub use self::compare::{NightComparison, NightName};
use self::coverage::NightCoverage;
use self::finding::{Age, Finding, Link, Status};
pub use self::pages::page_of;
use self::search::Search;
use self::warnings::AmbiguousEntry;
use self::weak::WeakProfile;
use super::build::Build;
use super::config::Profile;
use super::record::{self, Counts, ProfileStats, Record, State, Warning};
use super::store::{self, JSON, MARKDOWN, NightsDir, PAGE, SCHEDULES};
use super::trend::{Trends, has_tested};
use super::usage::UNDER_FAULTS;
use ordeal_reproduce::child::most_severe;
use ordeal_reproduce::names::group_id;

/// The page lists all assertions that never held.
const NEVER_HELD_CHARS_MAX: usize = 400;

/// The error of a canary may suggest flags of a run.
const CANARY_HINT: &str = "`canary` in --config has its flags, and --run-time its length";

/// The title of the first section.
const FINDINGS: &str = "Findings";

const VERSION: u32 = 1;
/// Nights in the trend.
const NIGHTS_MAX: usize = 60;

#[derive(Debug, Serialize)]
pub struct Report {
    version: u32,
    system: String,
    /// The speed that the night was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    speed: Option<u32>,
    /// The highest speed that the night chose itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    chosen_speed: Option<u32>,
    #[serde(flatten)]
    night: Night,
    /// The reasons why the night is weak.
    weak: Vec<WeakProfile>,
    /// The warnings of the runs that do not fail the night.
    warnings: Vec<Warning>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ambiguous_known: Vec<AmbiguousEntry>,
    canary_runs: Vec<Link>,
    groups: Vec<Finding>,
    profiles: BTreeMap<String, ProfileStats>,
    /// The number of runs that reached each goal.
    coverage: BTreeMap<String, u64>,
    /// The faults of each role, by kind.
    by_role: FaultTable,
    /// The workloads of the system file that no run has had.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unused_workloads: Vec<String>,
    /// Newest first, starting with this night.
    nights: Vec<Night>,
    /// The last night before this one that tested anything.
    #[serde(skip)]
    previous: Option<NightBuild>,
    #[serde(skip)]
    page: PathBuf,
    /// Those that a comparison shows.
    #[serde(skip)]
    settings: BTreeMap<String, String>,
    #[serde(skip)]
    is_outdated: bool,
}

#[derive(Debug, Clone, Serialize)]
struct Night {
    started: String,
    /// The ids of its records, one for each shard.
    #[serde(skip)]
    records: Vec<String>,
    /// The path of its page, relative to the store.
    page: String,
    build: Option<Build>,
    exit: u8,
    /// Reasons to fail other than failing runs.
    problems: Vec<NightProblem>,
    /// `caught`, `missed`, `unchecked` or `none`.
    canary: &'static str,
    #[serde(skip)]
    is_weak: bool,
    #[serde(skip)]
    is_running: bool,
    #[serde(flatten)]
    counts: Counts,
    shards: usize,
    budget_ms: u64,
    elapsed_ms: u64,
    triage_ms: u64,
    /// The share of the jobs' time outside triage in which clients were running.
    load_percent: u64,
    /// The share of the real time outside triage in which any run had an active fault, and that of the jobs' time.
    #[serde(skip_serializing_if = "Option::is_none")]
    fault_percent: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    job_fault_percent: Option<u64>,
    /// Ordeal's own share of the processor time of the runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    own_cpu_percent: Option<u64>,
    /// The time of all jobs, by its use.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    spent_ms: BTreeMap<&'static str, u64>,
    /// The faults in a minute of real time.
    #[serde(skip_serializing_if = "Option::is_none")]
    faults_per_minute: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    search: Option<Search>,
    situations_reached: usize,
    situations: usize,
    /// Runs by group id.
    failures: BTreeMap<String, u64>,
}

/// The label and the value of a figure.
type Fact = (&'static str, String);

/// A reason to fail that belongs to the night as a whole, and to none of its runs.
#[derive(Debug, Clone, Serialize, serde::Deserialize)]
pub(super) struct NightProblem {
    pub(super) code: u8,
    pub(super) what: String,
}

impl Report {
    /// `records` must not be empty. If `is_merged`, the newest night must have all of its shards.
    pub fn new(dir: &Path, records: &[Record], is_merged: bool) -> Report {
        let trends = Trends::of(records);
        let running = if is_merged { None } else { running_record(dir, records) };
        let nights =
            trends.nights.iter().rev().take(NIGHTS_MAX).map(|night| Night::new(night, is_merged, running));
        Report::of(dir, &trends, nights.collect(), Age::Newest)
    }

    /// Reports on the last night of a trends. `nights` are the rows of the trend, the newest first. Only the newest
    /// night has the groups that have left the trend.
    fn of(dir: &Path, trends: &Trends<'_>, nights: Vec<Night>, age: Age) -> Report {
        let all = &trends.nights;
        let tonight = *all.last().expect("there is a record");
        let mut groups = Vec::new();
        for (signature, trend) in &trends.by_signature {
            if age == Age::Newest || all.len() - trend.last_seen <= NIGHTS_MAX {
                groups.push(Finding::new(dir, signature, trend, all, age));
            }
        }
        groups.sort_by_key(|group| (!group.fails_night, group.status, group.code, Reverse(group.runs)));
        let canary_runs = tonight.iter().flat_map(|record| &record.canary.runs);
        let used_workloads = total(tonight).workloads;
        let mut unused_workloads = tonight[0].settings.workloads.clone();
        unused_workloads.retain(|name| !used_workloads.contains(name));
        Report {
            version: VERSION,
            system: tonight[0].settings.system.clone(),
            speed: tonight[0].settings.config.speed.filter(|speed| *speed > 1),
            chosen_speed: tonight.iter().filter_map(|record| record.chosen_speed).max(),
            night: nights[0].clone(),
            weak: weak::of_night(tonight),
            warnings: Warning::of_night(tonight),
            ambiguous_known: AmbiguousEntry::of_night(tonight),
            canary_runs: canary_runs.filter_map(|run| Link::new(dir, run)).collect(),
            groups,
            profiles: weak::profiles(tonight),
            coverage: total(tonight).situations,
            by_role: total(tonight).by_role,
            unused_workloads,
            nights,
            previous: all
                .iter()
                .rev()
                .skip(1)
                .find(|night| has_tested(night))
                .map(|night| NightBuild::of(night)),
            page: dir.join(PAGE),
            settings: compare::settings_of(tonight),
            is_outdated: false,
        }
    }

    /// Returns the report that each `wanted` night had on its morning, the oldest first. It lacks the groups that had
    /// left the trend by then.
    pub fn of_each_night<'a>(
        dir: &'a Path,
        records: &'a [Record],
        mut wanted: impl FnMut(&[Record]) -> bool + 'a,
    ) -> impl Iterator<Item = Report> + 'a {
        let running = running_record(dir, records);
        let mut trends = Trends::default();
        let mut rows: Vec<OnceCell<Night>> = Vec::new();
        super::nights::split(records).into_iter().filter_map(move |night| {
            trends.add(night);
            rows.push(OnceCell::new());
            if !wanted(night) {
                return None;
            }
            let mut nights = Vec::new();
            for (row, night) in rows.iter().zip(&trends.nights).rev().take(NIGHTS_MAX) {
                nights.push(
                    row.get_or_init(|| Night::new(night, night[0].merged_ms.is_some(), running)).clone(),
                );
            }
            Some(Report::of(dir, &trends, nights, Age::Any))
        })
    }

    /// The id of the night's first record.
    pub fn id(&self) -> &str {
        &self.night.records[0]
    }

    pub fn started(&self) -> jiff::Timestamp {
        self.night.started.parse().unwrap_or_default()
    }

    pub fn system(&self) -> &str {
        &self.system
    }

    pub fn runs(&self) -> String {
        plural(self.night.counts.runs, "run")
    }

    /// Returns the ids, signatures and titles of the groups that the night had, for a search.
    pub fn group_names(&self) -> String {
        let seen = self.groups.iter().filter(|group| group.status <= Status::Known);
        seen.map(|group| format!("{} {} {}\n", group.id, group.signature, group.title)).collect()
    }

    pub fn is_weak(&self) -> bool {
        self.night.is_weak
    }

    pub fn is_running(&self) -> bool {
        self.night.is_running
    }

    pub fn exit(&self) -> u8 {
        self.night.exit
    }

    /// Adds reasons to fail that the night's records do not show.
    pub(super) fn add_problems(&mut self, problems: impl IntoIterator<Item = NightProblem>) {
        for problem in problems {
            self.night.exit = most_severe(&[self.night.exit, problem.code]);
            self.night.problems.push(problem);
        }
    }

    /// Says that no shard has run. The results are then those of an earlier night, and decide nothing.
    pub(super) fn mark_outdated(&mut self) {
        self.is_outdated = true;
        self.night.exit = Cause::SetUp.code();
        self.groups.iter_mut().for_each(|group| group.fails_night = false);
    }

    /// Writes the page, the JSON, the Markdown summary and the schedules that the commands name.
    pub fn write(&self, store: &NightsDir) -> anyhow::Result<()> {
        for group in &self.groups {
            let path = store.dir.join(SCHEDULES).join(&group.id);
            if let Some(schedule) = &group.schedule
                && std::fs::read_to_string(&path).ok() != group.schedule
            {
                store::write(&path, schedule)?;
            }
        }
        if !self.is_outdated {
            self.write_own_page(&store.dir)?;
        }
        store::write(&self.page, &self.html())?;
        store::write(&store.dir.join(MARKDOWN), &self.markdown())?;
        store::write(&store.dir.join(JSON), &(serde_json::to_string_pretty(self)? + "\n"))
    }

    pub fn headline(&self) -> String {
        if self.is_outdated {
            return format!(
                "Inconclusive: no shard has run, so the results are those of {}",
                self.night.started
            );
        }
        let count =
            |status| self.groups.iter().filter(|group| group.status == status && group.is_finding()).count();
        let returned = count(Status::Returned);
        let findings = match (count(Status::New) + returned, count(Status::Known)) {
            (0, 0) => "no findings".to_owned(),
            (new, known) if returned > 0 => {
                format!("{} ({returned} returned), {known} known", counted(new, "new finding"))
            }
            (new, known) => format!("{}, {known} known", counted(new, "new finding")),
        };
        format!("{}: {findings}", self.night.result())
    }

    /// The lines that precede the findings: reasons to fail, entries that accept nothing, and weak profiles.
    fn notices(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.night.problems.iter().map(|problem| problem.what.clone()));
        lines.extend(self.ambiguous_known.iter().map(AmbiguousEntry::notice));
        // Every night is weak at its start.
        if !self.night.is_running {
            lines.extend(weak::notices(&self.weak));
        }
        lines
    }

    /// The sections of a report that have any groups.
    fn sections(&self) -> Vec<(&'static str, Vec<&Finding>)> {
        let mut findings = Vec::new();
        let mut inconclusive = Vec::new();
        let mut untested = Vec::new();
        let mut gone = Vec::new();
        for group in &self.groups {
            match (group.status, group.is_finding()) {
                (Status::NoLongerSeen, true) => gone.push(group),
                (Status::NotTested, true) => untested.push(group),
                // An inconclusive run of an earlier night is of no further interest.
                (Status::NoLongerSeen | Status::NotTested, false) => {}
                (_, true) => findings.push(group),
                (_, false) => inconclusive.push(group),
            }
        }
        let mut sections = vec![
            (FINDINGS, findings),
            ("Inconclusive runs", inconclusive),
            ("Earlier findings that this night could not show", untested),
            ("No longer seen", gone),
        ];
        sections.retain(|(_, groups)| !groups.is_empty());
        sections
    }

    fn facts(&self) -> Vec<Fact> {
        [self.system_facts(), self.result_facts(), self.time_facts()].concat()
    }

    /// Says what was tested.
    fn system_facts(&self) -> Vec<Fact> {
        let mut facts = vec![("system", self.system.clone())];
        if let Some(build) = &self.night.build {
            facts.extend([("build", build.to_string()), ("ordeal", build.ordeal.clone())]);
        }
        facts
    }

    /// Says what the runs did, and then what they left out.
    fn result_facts(&self) -> Vec<Fact> {
        let night = &self.night;
        let mut facts = vec![("runs", night.counts.to_string()), ("checked", night.counts.checked())];
        facts.extend(night.search.iter().flat_map(Search::facts));
        let covered = NightCoverage::of(&ProfileStats::sum(self.profiles.values())).covered();
        if !covered.is_empty() {
            facts.push(("covered", covered));
        }
        let missed = self.coverage.iter().filter(|(_, runs)| **runs == 0);
        let missed =
            Vec::from_iter(missed.filter_map(|(name, _)| name.strip_prefix(Assertion::SITUATION_PREFIX)));
        if !missed.is_empty() {
            let list = head(&missed.join("; "), NEVER_HELD_CHARS_MAX);
            facts.push(("unmet", format!("{} never held: {list}", counted(missed.len(), "assertion"))));
        }
        let idle = self.profiles.iter().filter(|(_, stats)| stats.counts.runs + stats.counts.partial == 0);
        let mut idle = Vec::from_iter(idle.map(|(name, _)| name.clone()));
        if !self.unused_workloads.is_empty() {
            idle.push(format!("workloads ({})", self.unused_workloads.join(", ")));
        }
        if !idle.is_empty() {
            facts.push(("not run", idle.join(", ")));
        }
        facts.push(("canary", night.canary.to_owned()));
        facts
    }

    /// Says where the time went.
    fn time_facts(&self) -> Vec<Fact> {
        let night = &self.night;
        let elapsed = duration(night.elapsed_ms);
        let budget = duration(night.budget_ms);
        let shards = if night.shards > 1 { format!(" on {} shards", night.shards) } else { String::new() };
        let load_percent = night.load_percent;
        let mut facts = vec![("time", format!("{elapsed} of {budget}{shards}, {load_percent}% under load"))];
        if night.has_runs()
            && let Some(effort) = night.effort()
        {
            facts.push(("effort", effort));
        }
        if let Some(spent) = night.spent() {
            facts.push(("spent", spent));
        }
        let chosen =
            |speed| format!("times are real; the night ran the nodes' clocks up to {speed} times faster");
        facts.extend(self.chosen_speed.map(|speed| ("speed", chosen(speed))));
        let clock = |speed| format!("times are real; the nodes' clocks ran {speed} times faster");
        facts.extend(self.speed.map(|speed| ("speed", clock(speed))));
        facts
    }
}

impl Night {
    /// `running` is the id of the record that a process is working on.
    fn new(records: &[Record], is_merged: bool, running: Option<&str>) -> Night {
        let ProfileStats { counts, situations, .. } = total(records);
        let is_running = |record: &Record| running == Some(&record.id);
        let mut problems =
            Vec::from_iter(records.iter().flat_map(|record| problems(record, is_running(record))));
        let count = records[0].settings.shard.count;
        let missing = if is_merged { super::nights::missing_shards(records) } else { Vec::new() };
        for index in missing {
            problems.push(NightProblem {
                code: Cause::SetUp.code(),
                what: format!("shard {index}/{count} is missing"),
            });
        }
        problems.extend(checks::unevaluated(records));
        let is_weak = !weak::of_night(records).is_empty();
        if is_weak
            && records
                .iter()
                .any(|record| record.settings.require_coverage && record.state == State::Finished)
        {
            let what = "the night is weak, and coverage is required".to_owned();
            problems.push(NightProblem { code: Cause::Requirement.code(), what });
        }
        let mut codes = Vec::from_iter(problems.iter().map(|problem| problem.code));
        let mut failures = BTreeMap::new();
        for record in records {
            for (signature, group) in &record.groups {
                *failures.entry(group_id(signature)).or_default() += group.runs;
                codes.extend(record.is_failed_by(signature).then_some(group.code));
            }
        }
        let values = |field: fn(&Record) -> u64| records.iter().map(field);
        let testing_ms: u64 = values(|record| record.job_ms.saturating_sub(record.triage_ms)).sum();
        let percent = |part: fn(&Record) -> u64, whole: u64| {
            (100 * values(part).sum::<u64>()).checked_div(whole).map(|percent| percent.min(100))
        };
        // The records of earlier releases have no such times.
        let fault_percent =
            percent(|record| record.usage.fault_ms, values(|record| record.usage.testing_ms).sum());
        let cpu_ms = values(|record| record.usage.cpu_ms).sum();
        let mut spent_ms = BTreeMap::new();
        for record in records {
            for (name, time_ms) in record.usage.uses_ms(record.job_ms, record.triage_ms) {
                *spent_ms.entry(name).or_default() += time_ms;
            }
        }
        let elapsed_ms = values(|record| record.elapsed_ms).max().unwrap_or(0);
        let faults_in_ten_minutes = (600_000 * counts.faults).checked_div(elapsed_ms);
        let canaries = records.iter().filter(|record| !record.settings.config.canary().is_empty());
        Night {
            started: date(&records[0]),
            records: records.iter().map(|record| record.id.clone()).collect(),
            page: page_of(&records[0].id),
            build: records[0].build.clone(),
            exit: most_severe(&codes),
            problems,
            canary: match canaries.clone().map(|record| record.canary.caught).min() {
                None => "none",
                Some(true) => "caught",
                Some(false) if canaries.clone().any(|record| record.canary.has_passed()) => "missed",
                Some(false) => "unchecked",
            },
            is_weak,
            is_running: records.iter().any(is_running),
            counts,
            shards: records.len(),
            budget_ms: values(|record| record.settings.budget_ms).max().unwrap_or(0),
            elapsed_ms,
            triage_ms: values(|record| record.triage_ms).sum(),
            load_percent: values(|record| record.load_ms).sum::<u64>() * 100 / testing_ms.max(1),
            fault_percent,
            job_fault_percent: fault_percent.and(percent(|record| record.usage.job_fault_ms, testing_ms)),
            own_cpu_percent: percent(|record| record.usage.own_cpu_ms, cpu_ms),
            spent_ms,
            faults_per_minute: faults_in_ten_minutes.map(|faults| faults as f64 / 10.0),
            search: Search::of_night(records),
            situations_reached: situations.values().filter(|runs| **runs > 0).count(),
            situations: situations.len(),
            failures,
        }
    }

    /// Crash tests have no times under faults.
    fn has_runs(&self) -> bool {
        self.counts.operations > 0 || self.counts.crash_states == 0
    }

    /// Describes where the real time and the processor time went.
    fn effort(&self) -> Option<String> {
        let (faults, per_job) = self.fault_percent.zip(self.job_fault_percent)?;
        let per_job = if per_job == faults { String::new() } else { format!(" ({per_job}% per job)") };
        let cpu = self.own_cpu_percent.map(|own| format!("; Ordeal used {own}% of the processor time"));
        Some(format!("faults were active {faults}% of the time{per_job}{}", cpu.unwrap_or_default()))
    }

    /// Lists the uses of the jobs' time, the largest first.
    fn spent(&self) -> Option<String> {
        let total_ms: u64 = self.spent_ms.values().sum();
        let mut uses = Vec::from_iter(&self.spent_ms);
        uses.sort_by_key(|(_, time_ms)| Reverse(**time_ms));
        let percent_of = |time_ms: u64| (100 * time_ms + total_ms / 2).checked_div(total_ms);
        let mut parts = Vec::new();
        for (&name, time_ms) in uses {
            match percent_of(*time_ms)? {
                0 => {}
                percent if name == UNDER_FAULTS => {
                    parts.push(format!("{percent}% {name} ({} a minute)", self.faults_per_minute?));
                }
                percent => parts.push(format!("{percent}% {name}")),
            }
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }

    fn result(&self) -> &'static str {
        match self.exit {
            _ if self.is_running => "Running",
            0 if self.is_weak => "Passed, but weak",
            0 => "Passed",
            code if code == Cause::Interrupted.code() => "Unfinished",
            code if record::is_inconclusive(code) => "Inconclusive",
            _ => "Failed",
        }
    }
}

impl Counts {
    fn checked(self) -> String {
        let runs = format!("{} under {}", plural(self.operations, "operation"), plural(self.faults, "fault"));
        match (self.operations, self.crash_states) {
            (_, 0) => runs,
            (0, states) => plural(states, "crash state"),
            (_, states) => format!("{runs}, and {}", plural(states, "crash state")),
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} inconclusive", self.passed, self.failed, self.inconclusive)?;
        if self.partial > 0 {
            write!(f, ", {} partial", self.partial)?;
        }
        Ok(())
    }
}

/// Formats a time to the second, or to the minute from an hour on.
pub fn duration(ms: u64) -> String {
    let mut seconds = (ms + 500) / 1_000;
    if seconds >= 3_600 {
        seconds -= seconds % 60;
    }
    ordeal_client::duration::format(Duration::from_secs(seconds))
}

/// Returns the exit code of a night that must have all of its shards.
pub(super) fn exit_of_night(records: &[Record]) -> u8 {
    Night::new(records, true, None).exit
}

/// Returns the id of the record that a process is working on. One that was killed looks the same, but has left no lock.
fn running_record<'a>(dir: &Path, records: &'a [Record]) -> Option<&'a str> {
    let newest = records.last()?;
    let is_open = newest.state == State::Running && newest.merged_ms.is_none();
    (is_open && store::is_in_use(dir)).then_some(&newest.id)
}

/// The reasons why one machine's night cannot pass, even without a failing run.
fn problems(record: &Record, is_running: bool) -> Vec<NightProblem> {
    let Record { settings, canary, .. } = record;
    let prefix = if settings.shard.count > 1 { format!("shard {}: ", settings.shard) } else { String::new() };
    let problem =
        |cause: Cause, what: &str| NightProblem { code: cause.code(), what: format!("{prefix}{what}") };
    match &record.state {
        State::Running => {
            let what = if is_running {
                let elapsed = duration(record.elapsed_ms);
                let budget = duration(settings.budget_ms);
                format!("these are the results of the first {elapsed} of {budget}")
            } else if record.merged_ms.is_some() {
                "the night had not ended when it was merged".to_owned()
            } else {
                "killed before its end; --resume continues the night".to_owned()
            };
            return vec![problem(Cause::Interrupted, &what)];
        }
        State::Interrupted => {
            return vec![problem(Cause::Interrupted, "interrupted; --resume continues the night")];
        }
        State::Aborted(error) => return vec![problem(Cause::SetUp, error)],
        State::Finished => {}
    }
    let mut problems = Vec::new();
    if !settings.config.canary().is_empty() && !canary.caught {
        problems.push(match &canary.error {
            Some(error) => {
                problem(Cause::SetUp, &format!("the canary could not be checked: {error}; {CANARY_HINT}"))
            }
            None if canary.attempts == 0 => problem(Cause::Requirement, "the canary did not finish"),
            None => {
                let hint =
                    if canary.attempts == 1 { "; a longer --budget gives it more than one run" } else { "" };
                let what = format!("the canary passed, so this night could have missed violations{hint}");
                problem(Cause::Requirement, &what)
            }
        });
    }
    // The night can do without an optional one.
    let is_upgrade = |profile: &&Profile| {
        !profile.optional
            && profile.run_request().is_some_and(|request| request.options.upgrade_from.is_some())
    };
    let mut upgrades = settings.config.profiles.iter().filter(is_upgrade).peekable();
    if !record.counts().has_tested() {
        let reason = match record.counts().partial {
            0 => "no run checked any operation",
            _ => "the budget ended before any run did; raise --budget",
        };
        problems.push(problem(Cause::Requirement, &format!("nothing was tested: {reason}")));
    } else if upgrades.peek().is_some()
        && !upgrades
            .any(|profile| record.profiles.get(&profile.name).is_some_and(|stats| stats.counts.has_tested()))
    {
        problems.push(problem(Cause::Requirement, "no upgrade run finished"));
    }
    problems
}

fn total(records: &[Record]) -> ProfileStats {
    ProfileStats::sum(records.iter().flat_map(|record| record.profiles.values()))
}

pub(super) fn date(record: &Record) -> String {
    format!("{:.0}", jiff::Timestamp::from_millisecond(record.started_ms).unwrap_or_default())
}

fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
