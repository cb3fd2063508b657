//! The report on the newest night, in the context of earlier ones. [`Report`] is also the JSON output.

mod changes;
mod html;
mod junit;
mod pages;
mod text;
mod weak;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use ordeal_harness_core::internal::escape::head;
use ordeal_history::display::{counted, shell_word};
use serde::Serialize;

use self::changes::{Absence, Builds, NightBuild};
pub(super) use self::pages::page_of;
use self::weak::WeakProfile;
use super::build::Build;
use super::record::{self, Counts, Example, Group, ProfileStats, Rate, Recipe, Record, State, group_id};
use super::store::{self, FAILURES, JSON, MARKDOWN, PAGE, SCHEDULES, Store};
use super::trend::{Trend, has_tested};
use super::triage;
use crate::artifacts::{FaultTable, RealTimeReplay};
use crate::exit::Cause;
use crate::run::child::{STDERR, most_severe};
use crate::system::Assertion;

/// The page lists all assertions that never held.
const NEVER_HELD_CHARS_MAX: usize = 400;

const VERSION: u32 = 1;
/// Nights in the trend.
const NIGHTS_MAX: usize = 60;

#[derive(Debug, Serialize)]
pub(crate) struct Report {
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
    /// The profiles that tested little or nothing.
    weak: Vec<WeakProfile>,
    canary_runs: Vec<Link>,
    groups: Vec<Finding>,
    profiles: BTreeMap<String, ProfileStats>,
    /// The number of runs that reached each situation.
    coverage: BTreeMap<String, u64>,
    /// The faults of each role, by kind.
    by_role: FaultTable,
    /// Newest first, starting with this night.
    nights: Vec<Night>,
    /// The last night before this one that tested anything.
    #[serde(skip)]
    previous: Option<NightBuild>,
    #[serde(skip)]
    page: PathBuf,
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
    situations_reached: usize,
    situations: usize,
    /// Runs by group id.
    failures: BTreeMap<String, u64>,
}

/// A reason to fail that belongs to the night as a whole, and to none of its runs.
#[derive(Debug, Clone, Serialize)]
pub(super) struct NightProblem {
    pub(super) code: u8,
    pub(super) what: String,
}

/// A group of failures over all nights.
#[derive(Debug, Serialize)]
struct Finding {
    id: String,
    signature: String,
    code: u8,
    status: Status,
    /// Whether the night before did not have it, but an earlier one had.
    returned: bool,
    /// Whether either this night or the one before had it.
    #[serde(skip)]
    has_changed: bool,
    builds: Builds,
    /// Present if it is no longer seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    absence: Option<Absence>,
    inconclusive: bool,
    fails_night: bool,
    /// The reason that the configuration gives for accepting it.
    accepted: Option<String>,
    /// Runs of this night, and how many of them passed when retried.
    runs: u64,
    transient: u64,
    first_seen: String,
    last_seen: String,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    named_message: Option<String>,
    output: String,
    command: String,
    /// For a crash test, the command that checks the kept image again.
    #[serde(skip_serializing_if = "Option::is_none")]
    recheck: Option<String>,
    /// How often `command` failed again.
    reproduction: Rate,
    schedule: Option<String>,
    faults: Option<usize>,
    shrunk_from: Option<usize>,
    /// This night's replays of the stored schedules.
    replays: Rate,
    /// Whether a failure that was found at a higher speed recurred at speed 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    at_speed_1: Option<RealTimeReplay>,
    reports: Vec<Link>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    New,
    /// Released programs know only the other three.
    #[serde(rename = "known")]
    Returned,
    Known,
    NoLongerSeen,
}

#[derive(Debug, Serialize)]
struct Link {
    /// Tells it from the other runs of its profile.
    #[serde(skip)]
    name: String,
    profile: String,
    time_ms: u64,
    /// Relative to the store.
    path: String,
}

impl Report {
    /// `records` must not be empty. If `is_merged`, the newest night must have all of its shards.
    pub(crate) fn new(dir: &Path, records: &[Record], is_merged: bool) -> Report {
        let all = super::nights::split(records);
        let tonight = *all.last().expect("there is a record");
        let nights =
            Vec::from_iter(all.iter().rev().take(NIGHTS_MAX).map(|night| Night::new(night, is_merged)));
        let groups = record::by_signature(records);
        let mut groups =
            Vec::from_iter(groups.iter().map(|(signature, seen)| Finding::new(dir, signature, seen, &all)));
        groups.sort_by_key(|group| (!group.fails_night, group.status, group.code, Reverse(group.runs)));
        let canary_runs = tonight.iter().flat_map(|record| &record.canary.runs);
        Report {
            version: VERSION,
            system: tonight[0].settings.system.clone(),
            speed: tonight[0].settings.config.speed.filter(|speed| *speed > 1),
            chosen_speed: tonight.iter().filter_map(|record| record.chosen_speed).max(),
            night: nights[0].clone(),
            weak: weak::of_night(tonight),
            canary_runs: canary_runs.filter_map(|run| Link::new(dir, run)).collect(),
            groups,
            profiles: weak::profiles(tonight),
            coverage: total(tonight).situations,
            by_role: total(tonight).by_role,
            nights,
            previous: all
                .iter()
                .rev()
                .skip(1)
                .find(|night| has_tested(night))
                .map(|night| NightBuild::of(night)),
            page: dir.join(PAGE),
            is_outdated: false,
        }
    }

    /// Returns the report that each night had on its morning, the oldest first.
    pub(crate) fn of_each_night(dir: &Path, records: &[Record]) -> impl DoubleEndedIterator<Item = Report> {
        let mut end = 0;
        let nights = super::nights::split(records).into_iter().map(|night| {
            end += night.len();
            (&records[..end], night[0].merged_ms.is_some())
        });
        Vec::from_iter(nights).into_iter().map(|(known, is_merged)| Report::new(dir, known, is_merged))
    }

    /// The id of the night's first record.
    pub(crate) fn id(&self) -> &str {
        &self.night.records[0]
    }

    pub(crate) fn has_record(&self, id: &str) -> bool {
        self.night.records.iter().any(|own| own == id)
    }

    pub(crate) fn started(&self) -> jiff::Timestamp {
        self.night.started.parse().unwrap_or_default()
    }

    pub(crate) fn system(&self) -> &str {
        &self.system
    }

    pub(crate) fn runs(&self) -> String {
        plural(self.night.counts.runs, "run")
    }

    pub(crate) fn is_weak(&self) -> bool {
        self.night.is_weak
    }

    pub(crate) fn exit(&self) -> u8 {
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
    pub(crate) fn write(&self, store: &Store) -> anyhow::Result<()> {
        for group in &self.groups {
            let path = store.dir.join(SCHEDULES).join(&group.id);
            if let Some(schedule) = &group.schedule
                && std::fs::read_to_string(&path).ok() != group.schedule
            {
                store::write(&path, schedule)?;
            }
        }
        if !self.is_outdated {
            self.write_own_page(store)?;
        }
        store::write(&self.page, &self.html())?;
        store::write(&store.dir.join(MARKDOWN), &self.markdown())?;
        store::write(&store.dir.join(JSON), &(serde_json::to_string_pretty(self)? + "\n"))
    }

    pub(crate) fn headline(&self) -> String {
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
            (0, 0) if self.weak.is_empty() => "no findings".to_owned(),
            (0, 0) => format!("no findings, {}", counted(self.weak.len(), "weak profile")),
            (new, known) if returned > 0 => {
                format!("{} ({returned} returned), {known} known", counted(new, "new finding"))
            }
            (new, known) => format!("{}, {known} known", counted(new, "new finding")),
        };
        format!("{}: {findings}", self.night.result())
    }

    /// The lines that precede the findings: reasons to fail, and weak profiles.
    fn notices(&self) -> Vec<String> {
        let weak = weak::notices(&self.weak);
        self.night.problems.iter().map(|problem| problem.what.clone()).chain(weak).collect()
    }

    /// The sections of a report that have any groups.
    fn sections(&self) -> Vec<(&'static str, Vec<&Finding>)> {
        let (gone, seen): (Vec<_>, Vec<_>) =
            self.groups.iter().partition(|group| group.status == Status::NoLongerSeen);
        let (findings, inconclusive) = seen.into_iter().partition(|group| group.is_finding());
        let gone = Vec::from_iter(gone.into_iter().filter(|group| group.is_finding()));
        let mut sections =
            vec![("Findings", findings), ("Inconclusive runs", inconclusive), ("No longer seen", gone)];
        sections.retain(|(_, groups)| !groups.is_empty());
        sections
    }

    fn facts(&self) -> Vec<(&'static str, String)> {
        let Night { counts, load_percent, .. } = &self.night;
        let night = &self.night;
        let (elapsed, budget) = (duration(night.elapsed_ms), duration(night.budget_ms));
        let shards = if night.shards > 1 { format!(" on {} shards", night.shards) } else { String::new() };
        let mut facts = vec![
            ("system", self.system.clone()),
            ("time", format!("{elapsed} of {budget}{shards}, {load_percent}% under load")),
            ("runs", counts.to_string()),
            ("checked", counts.checked()),
        ];
        facts.splice(
            1..1,
            night.build.iter().flat_map(|it| [("build", it.to_string()), ("ordeal", it.ordeal.clone())]),
        );
        let coverage = format!("{} of {} situations", night.situations_reached, night.situations);
        facts.extend((night.situations > 0 || counts.crash_states == 0).then_some(("coverage", coverage)));
        facts.push(("canary", night.canary.to_owned()));
        facts.extend(night.effort().map(|effort| ("effort", effort)));
        let chosen =
            |speed| format!("times are real; the night ran the nodes' clocks up to {speed} times faster");
        facts.extend(self.chosen_speed.map(|speed| ("speed", chosen(speed))));
        let clock = |speed| format!("times are real; the nodes' clocks ran {speed} times faster");
        facts.extend(self.speed.map(|speed| ("speed", clock(speed))));
        let missed = self.coverage.iter().filter(|(_, runs)| **runs == 0);
        let missed =
            Vec::from_iter(missed.filter_map(|(name, _)| name.strip_prefix(Assertion::SITUATION_PREFIX)));
        let list = head(&missed.join("; "), NEVER_HELD_CHARS_MAX);
        facts.extend(
            (!missed.is_empty())
                .then(|| ("unmet", format!("{} never held: {list}", counted(missed.len(), "assertion")))),
        );
        let idle = self.profiles.iter().filter(|(_, stats)| stats.counts.runs == 0);
        let idle = Vec::from_iter(idle.map(|(name, _)| name.as_str()));
        facts.extend((!idle.is_empty()).then(|| ("not run", idle.join(", "))));
        facts
    }
}

impl Night {
    fn new(records: &[Record], is_merged: bool) -> Night {
        let ProfileStats { counts, situations, .. } = total(records);
        let mut problems = Vec::from_iter(records.iter().flat_map(problems));
        let count = records[0].settings.shard.count;
        for index in super::nights::missing_shards(records).into_iter().filter(|_| is_merged) {
            problems.push(NightProblem {
                code: Cause::SetUp.code(),
                what: format!("shard {index}/{count} is missing"),
            });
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
            is_weak: !weak::of_night(records).is_empty(),
            counts,
            shards: records.len(),
            budget_ms: values(|record| record.settings.budget_ms).max().unwrap_or(0),
            elapsed_ms: values(|record| record.elapsed_ms).max().unwrap_or(0),
            triage_ms: values(|record| record.triage_ms).sum(),
            load_percent: values(|record| record.load_ms).sum::<u64>() * 100 / testing_ms.max(1),
            fault_percent,
            job_fault_percent: fault_percent.and(percent(|record| record.usage.job_fault_ms, testing_ms)),
            own_cpu_percent: percent(|record| record.usage.own_cpu_ms, cpu_ms),
            situations_reached: situations.values().filter(|runs| **runs > 0).count(),
            situations: situations.len(),
            failures,
        }
    }

    /// Describes where the real time and the processor time went.
    fn effort(&self) -> Option<String> {
        let (faults, per_job) = self.fault_percent.zip(self.job_fault_percent)?;
        let per_job = if per_job == faults { String::new() } else { format!(" ({per_job}% per job)") };
        let cpu = self.own_cpu_percent.map(|own| format!("; Ordeal used {own}% of the processor time"));
        Some(format!("faults were active {faults}% of the time{per_job}{}", cpu.unwrap_or_default()))
    }

    fn result(&self) -> &'static str {
        match self.exit {
            0 if self.is_weak => "Passed, but weak",
            0 => "Passed",
            code if code == Cause::Interrupted.code() => "Unfinished",
            code if record::is_inconclusive(code) => "Inconclusive",
            _ => "Failed",
        }
    }
}

impl Finding {
    /// Returns the message as it is printed.
    fn printed_message(&self) -> &str {
        self.named_message.as_ref().unwrap_or(&self.message)
    }

    /// `seen` lists the group's occurrences, newest first.
    fn new(dir: &Path, signature: &str, seen: &[(&Record, &Group)], nights: &[&[Record]]) -> Finding {
        let (tonight, trend) = (nights[nights.len() - 1], Trend::of(signature, nights));
        let ((is_present, was_present), streak) = (trend.last_two(), trend.streak());
        let status = match (is_present, was_present) {
            (false, _) => Status::NoLongerSeen,
            (true, true) => Status::Known,
            (true, false) if streak.as_ref().is_some_and(|streak| streak.is_return) => Status::Returned,
            (true, false) => Status::New,
        };
        let ((newest, group), id) = (seen[0], group_id(signature));
        let current = Vec::from_iter(tonight.iter().filter_map(|record| record.groups.get(signature)));
        let replays = tonight.iter().filter_map(|record| record.replays.get(signature));
        let replays =
            replays.fold(Rate::default(), |a, b| Rate { failed: a.failed + b.failed, runs: a.runs + b.runs });
        let (example, triage) = (&group.examples[0], triage::best(seen).map(|(_, triage)| triage));
        let recipe = triage.map_or(&example.recipe, |triage| &triage.recipe);
        let examples = seen.iter().flat_map(|(_, group)| &group.examples).take(record::EXAMPLES_MAX);
        let mut images =
            examples.clone().filter_map(|it| Some(dir.join(FAILURES).join(&it.id).join(it.image.as_ref()?)));
        let image = images.find(|image| image.exists());
        let reports = examples.filter_map(|example| Link::new(dir, example));
        Finding {
            signature: signature.to_owned(),
            code: group.code,
            status,
            returned: status == Status::Returned,
            has_changed: is_present != was_present,
            builds: streak.as_ref().map(Builds::of).unwrap_or_default(),
            absence: (!is_present).then(|| Absence::of(&trend)),
            inconclusive: record::is_inconclusive(group.code)
                || seen.iter().all(|(_, group)| group.runs == group.transient),
            fails_night: tonight.iter().any(|record| record.is_failed_by(signature)),
            accepted: tonight.iter().find_map(|record| record.accepts(signature)).map(str::to_owned),
            runs: current.iter().map(|group| group.runs).sum(),
            transient: current.iter().map(|group| group.transient).sum(),
            first_seen: date(seen[seen.len() - 1].0),
            last_seen: date(newest),
            message: example.message.clone(),
            named_message: example.named_message.clone(),
            output: example.output.clone(),
            command: command(dir, &id, newest, recipe),
            recheck: image
                .map(|it| format!("ordeal crash-test --recheck {}", shell_word(&it.display().to_string()))),
            reproduction: triage.map(|triage| triage.rate).unwrap_or_default(),
            schedule: recipe.schedule.clone(),
            faults: recipe.faults(),
            shrunk_from: triage.and_then(|triage| triage.shrunk_from),
            replays,
            at_speed_1: seen.iter().filter_map(|(_, group)| group.at_speed_1).max_by_key(|it| it.result),
            reports: reports.collect(),
            id,
        }
    }

    fn is_finding(&self) -> bool {
        !self.inconclusive
    }

    /// The counts and the triage result in one line.
    fn details(&self) -> String {
        let rate = |Rate { failed, runs }| format!("{failed} of {}", plural(runs, "replay"));
        let is_gone = self.status == Status::NoLongerSeen;
        let shrunk = self.shrunk_from.zip(self.faults);
        let parts = [
            (self.runs > 0).then(|| plural(self.runs, "run")),
            (self.transient > 0).then(|| format!("{} passed on retry", self.transient)),
            matches!(self.status, Status::Known | Status::Returned)
                .then(|| format!("first seen {}", self.first_seen)),
            is_gone.then(|| format!("last seen {}", self.last_seen)),
            (self.replays.runs > 0 && !is_gone)
                .then(|| format!("the stored run failed {}", rate(self.replays))),
            self.absence.as_ref().map(Absence::sentence),
            shrunk.map(|(before, after)| format!("shrunk from {} to {after}", counted(before, "fault"))),
            (!is_gone && self.is_finding()).then(|| match self.reproduction.runs {
                0 => "reproduction rate not measured".to_owned(),
                _ => format!("reproduced in {}", rate(self.reproduction)),
            }),
            self.at_speed_1.map(|replay| format!("at speed 1, {replay}")),
            self.at_speed_1
                .filter(RealTimeReplay::is_partial)
                .map(|_| "add --speed 1 to its command to replay the whole schedule".to_owned()),
            self.accepted.as_ref().map(|reason| format!("accepted: {reason}")),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join("; ")
    }
}

impl Link {
    /// Returns `None` if the files of the run have been deleted.
    fn new(dir: &Path, run: &Example) -> Option<Link> {
        let paths = ["report.html", STDERR].map(|name| format!("{FAILURES}/{}/{name}", run.id));
        let path = paths.into_iter().find(|path| dir.join(path).exists())?;
        // An id is the time of its night, a random number, and the number of the run.
        let (day, number) =
            (run.id.get(..8).unwrap_or_default(), run.id.rsplit('-').next().unwrap_or_default());
        let time = jiff::civil::DateTime::strptime("%Y%m%dT%H%M%S", run.id.get(..15).unwrap_or_default());
        let night = time.map_or(day.to_owned(), |time| time.to_string().replace('T', " "));
        let name = format!("{}, run {number} of {night} ({})", run.profile, duration(run.time_ms));
        Some(Link { name, profile: run.profile.clone(), time_ms: run.time_ms, path })
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Status::New => "new",
            Status::Returned => "returned",
            Status::Known => "known",
            Status::NoLongerSeen => "no longer seen",
        })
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
        write!(f, "{} passed, {} failed, {} inconclusive", self.passed, self.failed, self.inconclusive)
    }
}

pub(crate) fn duration(ms: u64) -> String {
    match (ms + 500) / 1_000 {
        seconds @ ..60 => format!("{seconds}s"),
        seconds @ ..3_600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds => format!("{}h{:02}m", seconds / 3_600, seconds / 60 % 60),
    }
}

/// Returns the exit code of a night that must have all of its shards.
pub(super) fn exit_of_night(records: &[Record]) -> u8 {
    Night::new(records, true).exit
}

/// The reasons why one machine's night cannot pass, even without a failing run.
fn problems(record: &Record) -> Vec<NightProblem> {
    let Record { settings, canary, .. } = record;
    let prefix = if settings.shard.count > 1 { format!("shard {}: ", settings.shard) } else { String::new() };
    let problem =
        |cause: Cause, what: &str| NightProblem { code: cause.code(), what: format!("{prefix}{what}") };
    match &record.state {
        State::Running => {
            return vec![problem(Cause::Interrupted, "the night is still running, or was killed")];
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
            Some(error) => problem(
                Cause::SetUp,
                &format!("the canary could not be checked: {}", weak::canary_hint(error)),
            ),
            None if canary.attempts == 0 => problem(Cause::Requirement, "the canary did not finish"),
            None => {
                problem(Cause::Requirement, "the canary passed, so this night could have missed violations")
            }
        });
    }
    let mut upgrades =
        settings.config.profiles.iter().filter(|profile| profile.has_flag("--upgrade-from")).peekable();
    if !record.counts().has_tested() {
        problems.push(problem(Cause::Requirement, "nothing was tested: no run checked any operation"));
    } else if upgrades.peek().is_some()
        && !upgrades
            .any(|profile| record.profiles.get(&profile.name).is_some_and(|stats| stats.counts.has_tested()))
    {
        problems.push(problem(Cause::Requirement, "no upgrade run finished"));
    }
    let weak = weak::of_night(std::slice::from_ref(record));
    if settings.require_coverage && weak.iter().any(|profile| profile.is_required) {
        problems.push(problem(Cause::Requirement, "a profile is weak, and coverage is required"));
    }
    problems
}

fn total(records: &[Record]) -> ProfileStats {
    ProfileStats::sum(records.iter().flat_map(|record| record.profiles.values()))
}

fn command(dir: &Path, id: &str, record: &Record, recipe: &Recipe) -> String {
    let path = dir.join(SCHEDULES).join(id);
    let schedule = recipe.schedule.as_ref().map(|_| format!("--schedule={}", path.display()));
    let mut words = Vec::from_iter(
        record.settings.mutant.iter().map(|name| format!("ORDEAL_MUTANT={}", shell_word(name))),
    );
    let (subcommand, args) = recipe.command(&record.settings.target);
    words.push(format!("ordeal {subcommand}"));
    words.extend(args.iter().chain(&schedule).map(|arg| shell_word(arg)));
    words.join(" ")
}

pub(super) fn date(record: &Record) -> String {
    format!("{:.0}", jiff::Timestamp::from_millisecond(record.started_ms).unwrap_or_default())
}

fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
