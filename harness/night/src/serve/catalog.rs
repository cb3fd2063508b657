//! Finds the results below a directory, and sums each up in a line.
//!
//! A summary is kept until one of the files that it comes from changes, so only the first listing reads every result.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

use ordeal_base::threads::{Lock, concurrently};
use ordeal_crash::{CRASH_TESTS, StoredTest};
use ordeal_history::formats::jepsen_verdict;
use ordeal_output::exit::Cause;
use ordeal_plan::WorkloadName;
use ordeal_report::repeat::CANARY;
use ordeal_reproduce::names::group_id;
use ordeal_results::artifacts::{RunState, RunVerdict, RunsDir, Start};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::files::Root;
use super::night_run::NightRun;
use super::started::Started;
use crate::record::{Record, is_inconclusive};
use crate::report::{Report, page_of};
use crate::store;

/// Limits of the search, in case the directory is a whole home.
const DEPTH_MAX: usize = 5;
const DIRECTORIES_MAX: usize = 100_000;
const JEPSEN_FILES: [&str; 5] =
    ["history.edn", "history.edn.gz", "history.txt", "history.txt.gz", "test.jepsen"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Run,
    CrashTest,
    Night,
    Jepsen,
}

/// A verdict in one word, which every kind of result has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Passed,
    Weak,
    Failed,
    Inconclusive,
    Running,
    /// A run of a night's canary, whose failure is no finding.
    Canary,
}

#[derive(Clone)]
pub(super) struct Entry {
    pub dir: PathBuf,
    pub kind: Kind,
    /// The path of its page.
    pub page: PathBuf,
    /// For the newest night of a store, the ids of the runs of all its canaries.
    canaries: Vec<String>,
    /// The path that stands for it in a comparison, if it can be part of one.
    pub compared_as: Option<PathBuf>,
    pub started: Started,
    pub system: String,
    pub workload: String,
    pub class: Class,
    pub headline: String,
    /// Further words by which a search finds it: its verdict, and the ids of its findings.
    pub keywords: String,
}

#[derive(Default)]
pub(super) struct Catalog {
    known: Mutex<HashMap<PathBuf, (Sources, Vec<Entry>)>>,
}

/// The files from which the lines of a directory were made, each with the time of its last change.
type Sources = BTreeMap<PathBuf, SystemTime>;

/// The part of `verdict.json` that a line needs.
#[derive(Deserialize)]
struct Verdict {
    /// A night renames the directory.
    run: String,
    system: String,
    exit: u8,
    verdict: RunVerdict,
    sentence: String,
    scenario: Option<String>,
    settings: Settings,
    /// The first release has no outcome.
    outcome: Option<Outcome>,
    named_outcome: Option<Outcome>,
    #[serde(default)]
    weak: Vec<IgnoredAny>,
    #[serde(default)]
    problems: Vec<Problem>,
}

#[derive(Deserialize)]
struct Problem {
    signature: String,
}

#[derive(Deserialize)]
struct Settings {
    workload: WorkloadName,
}

#[derive(Deserialize)]
struct Outcome {
    title: String,
    headline: String,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Run, Kind::CrashTest, Kind::Night, Kind::Jepsen];

    pub fn of(dir: &Path) -> Option<Kind> {
        let has = |name: &str| dir.join(name).is_file();
        // A crash test of an earlier release has no timelines.
        let has_findings = || has("timelines.json") || (has("result.json") && dir.join("failure-1").is_dir());
        if has("plan.json") {
            Some(Kind::Run)
        } else if dir.parent().is_some_and(|parent| parent.ends_with(CRASH_TESTS)) || has_findings() {
            Some(Kind::CrashTest)
        } else if store::is_store(dir) {
            Some(Kind::Night)
        } else {
            JEPSEN_FILES.into_iter().any(has).then_some(Kind::Jepsen)
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Kind::Run => "run",
            Kind::CrashTest => "crash test",
            Kind::Night => "night",
            Kind::Jepsen => "Jepsen test",
        }
    }

    /// Returns the file name of its page.
    pub fn page(self) -> &'static str {
        if self == Kind::Night { "index.html" } else { "report.html" }
    }

    /// Returns the file that is written with its verdict.
    fn verdict_file(self) -> &'static str {
        match self {
            Kind::Run => "verdict.json",
            Kind::CrashTest => "result.json",
            Kind::Night => "report.json",
            Kind::Jepsen => "results.edn",
        }
    }
}

impl Class {
    pub const ALL: [Class; 6] =
        [Class::Failed, Class::Passed, Class::Weak, Class::Inconclusive, Class::Running, Class::Canary];

    pub fn name(self) -> &'static str {
        match self {
            Class::Passed => "passed",
            Class::Weak => "weak",
            Class::Failed => "failed",
            Class::Inconclusive => "inconclusive",
            Class::Running => "running",
            Class::Canary => "canary",
        }
    }

    fn of(exit: u8, is_weak: bool) -> Class {
        match exit {
            0 if is_weak => Class::Weak,
            0 => Class::Passed,
            _ if is_inconclusive(exit) || exit == Cause::Interrupted.code() => Class::Inconclusive,
            _ => Class::Failed,
        }
    }
}

impl Catalog {
    /// Returns all results, the newest first.
    pub fn entries(&self, root: &Root) -> anyhow::Result<Vec<Entry>> {
        let found = Vec::from_iter(root.dirs().flat_map(|dir| search(dir)));
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(4);
        let shares = found.chunks(found.len().div_ceil(threads).max(1));
        let summarize = |share: &[(PathBuf, Kind)]| {
            anyhow::Ok(Vec::from_iter(share.iter().flat_map(|(dir, kind)| self.summaries(root, dir, *kind))))
        };
        let mut entries = Vec::from_iter(concurrently(shares, summarize)?.into_iter().flatten());
        place_in_nights(root, &mut entries);
        entries
            .sort_by(|one, other| (other.started.civil(), &other.dir).cmp(&(one.started.civil(), &one.dir)));
        Ok(entries)
    }

    fn summaries(&self, root: &Root, dir: &Path, kind: Kind) -> Vec<Entry> {
        let file = dir.join(kind.verdict_file());
        let sources = sources(root, dir, kind);
        if let Some((_, entries)) = self.known.locked().get(dir).filter(|(known, _)| *known == sources) {
            return entries.clone();
        }
        let has_verdict = sources.contains_key(&file);
        let blank = Entry::blank(root, dir, kind);
        let entries = match kind {
            Kind::Run if has_verdict => blank.clone().of_run(&file).map(|entry| vec![entry]),
            _ if root.confine(dir).is_err() => None,
            Kind::Run => blank.clone().of_unfinished_run().map(|entry| vec![entry]),
            Kind::CrashTest => blank.clone().of_crash_test().map(|entry| vec![entry]),
            Kind::Night => blank.of_nights(),
            Kind::Jepsen => Some(vec![blank.clone().of_jepsen_test()]),
        };
        let entries = entries.unwrap_or_else(|| vec![blank]);
        // A night that was killed stops running without a change to its files.
        if has_verdict && entries.iter().all(|entry| entry.class != Class::Running) {
            self.known.locked().insert(dir.to_owned(), (sources, entries.clone()));
        }
        entries
    }
}

impl Entry {
    /// Returns the line of a result that cannot be read.
    fn blank(root: &Root, dir: &Path, kind: Kind) -> Entry {
        let start = if root.has_file(&dir.join(Start::FILE)) { Start::read(dir) } else { None };
        let recorded = start.as_ref().and_then(Start::time).map(Started::At);
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let written = || modified(&dir.join("plan.json")).or_else(|| modified(dir))?.try_into().ok();
        Entry {
            dir: dir.to_owned(),
            kind,
            page: dir.join(kind.page()),
            canaries: Vec::new(),
            compared_as: None,
            started: recorded
                .or_else(|| Started::of_name(&name))
                .unwrap_or_else(|| Started::At(written().unwrap_or_default())),
            system: start.map(|start| without_version(&start.system)).unwrap_or_default(),
            workload: String::new(),
            class: Class::Inconclusive,
            headline: "Its files cannot be read.".to_owned(),
            keywords: String::new(),
        }
    }

    fn of_run(self, file: &Path) -> Option<Entry> {
        let verdict: Verdict = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
        let mut keywords = vec![verdict.verdict.to_string()];
        keywords.extend(verdict.outcome.as_ref().map(|outcome| outcome.title.clone()));
        keywords.extend(verdict.problems.iter().map(|problem| group_id(&problem.signature)));
        // The time of an earlier release is only in the name that it gave the run.
        let has_start = !self.system.is_empty();
        Some(Entry {
            started: if has_start {
                self.started
            } else {
                Started::of_name(&verdict.run).unwrap_or(self.started)
            },
            compared_as: Some(self.dir.clone()),
            keywords: keywords.join("\n"),
            system: without_version(&verdict.system),
            workload: verdict.scenario.unwrap_or_else(|| verdict.settings.workload.to_string()),
            class: Class::of(verdict.exit, !verdict.weak.is_empty()),
            headline: verdict.named_outcome.or(verdict.outcome).map_or(verdict.sentence, |it| it.headline),
            ..self
        })
    }

    fn of_unfinished_run(self) -> Option<Entry> {
        let run = RunsDir::at(&self.dir).find(".").ok()?;
        let (class, headline) = match run.state().ok()? {
            RunState::Interrupted => (Class::Inconclusive, "It was interrupted, and has no verdict."),
            _ => (Class::Running, "It is in progress."),
        };
        let system = match &*self.system {
            "" => run.read_options().ok()?.system.unwrap_or_else(|| "ordeal".to_owned()),
            recorded => recorded.to_owned(),
        };
        let workload = run.read_plan().ok()?.settings.workload.to_string();
        Some(Entry { system, workload, class, headline: headline.to_owned(), ..self })
    }

    fn of_crash_test(self) -> Option<Entry> {
        let test = StoredTest::at(&self.dir);
        if let Some(state) = test.unfinished() {
            let class = if test.is_running() { Class::Running } else { Class::Inconclusive };
            let reason = test.error().and_then(|error| Some(format!(": {}", error.lines().next()?)));
            return Some(Entry { class, headline: state.to_owned() + &reason.unwrap_or_default(), ..self });
        }
        let summary = test.summary().ok()?;
        Some(Entry {
            system: without_version(&summary.system),
            class: Class::of(summary.exit, summary.is_weak()),
            headline: summary.headline(),
            workload: summary.workload,
            ..self
        })
    }

    fn of_nights(&self) -> Option<Vec<Entry>> {
        let records = store::read_records(&self.dir).ok()?;
        let mut entries = Vec::new();
        // The page at the top of the store also has what a merge found.
        let is_earlier =
            |night: &[Record]| night.last().map(|last| &last.id) != records.last().map(|last| &last.id);
        for report in Report::of_each_night(&self.dir, &records, is_earlier).chain(Report::read(&self.dir)) {
            let page = self.dir.join(page_of(report.id()));
            entries.push(Entry {
                compared_as: if report.is_running() { None } else { Some(page.clone()) },
                page,
                started: Started::At(report.started()),
                keywords: report.group_names(),
                system: without_version(report.system()),
                workload: report.runs(),
                class: if report.is_running() {
                    Class::Running
                } else {
                    Class::of(report.exit(), report.is_weak())
                },
                headline: report.headline(),
                ..self.clone()
            });
        }
        if let Some(newest) = entries.last_mut() {
            newest.page.clone_from(&self.page);
            newest.canaries = records.iter().flat_map(Record::canary_ids).cloned().collect();
        }
        // The list has the newest first, and keeps this order among nights that began in the same second.
        entries.reverse();
        Some(entries)
    }

    fn of_jepsen_test(self) -> Entry {
        let verdict = jepsen_verdict(&self.dir);
        let class = match verdict.as_deref() {
            Some("true") => Class::Passed,
            Some("false") => Class::Failed,
            _ => Class::Inconclusive,
        };
        let headline = verdict.map(|verdict| format!("Jepsen's checkers said :valid? {verdict}"));
        let system =
            self.dir.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy().into_owned();
        Entry {
            system,
            class,
            headline: headline.unwrap_or_else(|| "It has no results.edn.".to_owned()),
            ..self
        }
    }
}

/// Marks the runs of the canaries, and removes the copies on which nights are shrinking their failures.
fn place_in_nights(root: &Root, entries: &mut Vec<Entry>) {
    let canaries: HashSet<String> = entries.iter().flat_map(|entry| entry.canaries.clone()).collect();
    entries.retain_mut(|entry| {
        let Some(run) = NightRun::around(root, &root.relative(&entry.dir)) else { return true };
        if canaries.contains(&run.id) {
            entry.headline = format!("{CANARY} {}", entry.headline);
            if entry.class != Class::Running {
                entry.class = Class::Canary;
            }
        }
        !run.is_job()
    });
}

/// Follows no link, so `latest` does not list a run twice.
fn search(root: &Path) -> Vec<(PathBuf, Kind)> {
    let mut found = Vec::new();
    let mut open = vec![(root.to_owned(), 0)];
    for _ in 0..DIRECTORIES_MAX {
        let Some((dir, depth)) = open.pop() else { break };
        let kind = Kind::of(&dir);
        // A night has runs inside.
        if depth < DEPTH_MAX && kind.is_none_or(|kind| kind == Kind::Night) {
            let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
            let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            open.extend(dirs.map(|entry| (entry.path(), depth + 1)));
        }
        found.extend(kind.map(|kind| (dir, kind)));
    }
    found
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().ok()?.modified().ok()
}

/// Returns the files that the lines of a directory depend on. Those of a night are its records too.
fn sources(root: &Root, dir: &Path, kind: Kind) -> Sources {
    let mut files = vec![dir.join(kind.verdict_file())];
    if kind == Kind::Night {
        files.extend(
            fs::read_dir(dir.join(store::NIGHTS)).into_iter().flatten().flatten().map(|entry| entry.path()),
        );
    }
    files.retain(|file| root.has_file(file));
    files.into_iter().filter_map(|file| modified(&file).map(|time| (file, time))).collect()
}

/// A run names its system as in `etcd (etcd Version: 3.4.16)` or `ordeal 0.1.0 (PATH)`.
fn without_version(system: &str) -> String {
    let name = system.split(" (").next().unwrap_or_default();
    let is_version =
        |word: &str| word.split('.').count() > 1 && word.split('.').all(|it| it.parse::<u32>().is_ok());
    name.rsplit_once(' ').filter(|(_, last)| is_version(last)).map_or(name, |(name, _)| name).to_owned()
}
