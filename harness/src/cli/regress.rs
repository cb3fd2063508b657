//! `ordeal regress`: replays known findings and nothing else, as a check before a merge.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use ordeal_base::text::printable;
use ordeal_base::units::millis;
use ordeal_history::display::counted;
use ordeal_lab::NetChoice;
use ordeal_night::store::{DEFAULT_STORE, is_store};
use ordeal_output::exit::Cause;
use ordeal_output::junit::{Case, Outcome, Suite};
use ordeal_output::progress::{explain, say};
use ordeal_plan::Options;
use ordeal_reproduce::child::most_severe;
use ordeal_reproduce::confidence::{Conclusion, Presence, parse_percent};
use ordeal_reproduce::regression::{
    EXTENSION, Finding, Interrupted, Method, OtherFailure, TestResult, Tester,
};
use ordeal_reproduce::subject::SubjectArgs;
use ordeal_results::artifacts::RunsDir;
use serde::Serialize;

use super::output::{print, print_json};
use super::{CommandResult, DEFAULT_RUNS, Failure, input_error, set_up_error};

/// Flags of `ordeal regress`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal regress\n      \
        replay each finding of the nights, and say which are gone\n  \
    ordeal regress latest --save regressions\n      \
        save the finding of a run as a schedule, to commit with its fix\n  \
    ordeal regress regressions --junit results.xml\n      \
        replay the schedules of a folder, as a check before a merge\n\n\
    A finding is replayed until it recurs, or until it is gone with the given confidence. That is quick once \
    `ordeal shrink` or a night has shrunk it.\n\n\
    Exit codes: 0 all are gone or accepted; the code of a finding that is present, or of a new failure (see `ordeal run \
    --help`); 11 one is unknown, 3 a source is missing or invalid, 130 interrupted.")]
pub struct RegressArgs {
    /// A results directory, a finding's id, a run, a schedule, or a folder of .schedule files [default: --store]
    #[arg(value_name = "SOURCE")]
    sources: Vec<String>,
    /// How sure it must be that a finding is gone
    #[arg(long, value_name = "PERCENT", default_value = "95", value_parser = parse_percent)]
    confidence: f64,
    /// Save each finding in this folder as a schedule, and replay none
    #[arg(long, value_name = "DIR", conflicts_with_all = ["junit", "json"])]
    save: Option<PathBuf>,
    #[command(flatten)]
    subject: SubjectArgs,
    /// Replays to run at once [default: as many as the idle cores allow, up to 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Network backend
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    net: NetChoice,
    /// Also write the result as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
    /// Directory of nights or runs [default: ordeal-nightly if it exists, or else ordeal-runs]
    #[arg(long, value_name = "DIR", env = "ORDEAL_STORE")]
    store: Option<PathBuf>,
}

/// The result, as JSON.
#[derive(Serialize)]
struct Regressions<'a> {
    version: u32,
    exit: u8,
    findings: Vec<Tested<'a>>,
}

#[derive(Serialize)]
struct Tested<'a> {
    id: &'a str,
    signature: Option<&'a str>,
    #[serde(flatten)]
    conclusion: Conclusion,
    reason: String,
    accepted: Option<&'a str>,
    replays: u32,
    time_ms: u64,
    /// The replay that has reproduced it.
    run: Option<PathBuf>,
    /// The bugs of its replays that are none of the findings.
    new_failures: Vec<OtherFailure>,
    #[serde(skip)]
    code: Option<u8>,
}

pub(super) fn execute(args: &RegressArgs) -> CommandResult {
    let mut findings = args.findings()?;
    let mut notes = BTreeSet::new();
    for finding in &mut findings {
        if let Method::Schedule(replay) = &mut finding.method {
            match args.subject.apply(replay) {
                Ok(subject) => notes.extend(subject.notes),
                Err(error) => finding.method = Method::Unavailable(explain(&error)),
            }
        }
    }
    for note in notes {
        say(&printable(&format!("note: {note}")));
    }
    match &args.save {
        Some(dir) => save(&findings, dir),
        None => test(args, &findings),
    }
}

impl RegressArgs {
    fn findings(&self) -> Result<Vec<Finding>, Failure> {
        if self.sources.is_empty() {
            return self.read_path(&self.stores()[0]).map_err(input_error);
        }
        let mut findings = Vec::new();
        for source in &self.sources {
            findings.extend(self.read_source(source).map_err(input_error)?);
        }
        Ok(findings)
    }

    /// Returns the directories in which an id or the name of a run may be.
    fn stores(&self) -> Vec<PathBuf> {
        match &self.store {
            Some(store) => vec![store.clone()],
            None if is_store(Path::new(DEFAULT_STORE)) => vec![DEFAULT_STORE.into(), DEFAULT_RUNS.into()],
            None => vec![DEFAULT_RUNS.into()],
        }
    }

    fn read_source(&self, source: &str) -> anyhow::Result<Vec<Finding>> {
        if Path::new(source).exists() {
            return self.read_path(Path::new(source));
        }
        for store in self.stores() {
            let mut findings = self.read_path(&store).unwrap_or_default();
            findings.retain(|finding| finding.id.eq_ignore_ascii_case(source));
            if !findings.is_empty() {
                return Ok(findings);
            }
            if let Ok(run) = RunsDir::at(&store).find(source) {
                return Ok(vec![Finding::of_run(&run, source)?]);
            }
        }
        Err(anyhow!(
            "{source} is no file, run or finding\nhint: name a results directory, an id from its report, or a folder of schedules"
        ))
    }

    fn read_path(&self, path: &Path) -> anyhow::Result<Vec<Finding>> {
        if path.is_file() {
            return Ok(vec![Finding::of_file(path, &self.subject)?]);
        }
        if is_store(path) {
            let SubjectArgs { system, set, .. } = self.subject.clone();
            return ordeal_night::regressions::findings(path, &Options { system, set, ..Options::default() });
        }
        if let Ok(run) = RunsDir::at(path).find(".") {
            return Ok(vec![Finding::of_run(&run, "")?]);
        }
        let hint = "hint: name a results directory, a directory of runs, or a folder of .schedule files";
        let entries = path.read_dir().with_context(|| format!("{}\n{hint}", path.display()))?;
        let mut files = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
        // An editor or macOS may leave hidden files with the same ending.
        files.retain(|file| {
            let is_hidden = file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
            !is_hidden && file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(EXTENSION))
        });
        files.sort();
        let runs = RunsDir::at(path);
        ensure!(
            !files.is_empty() || !runs.runs()?.is_empty(),
            "{} has no results and no schedules\n{hint}",
            path.display()
        );
        let mut findings = Finding::of_runs(&runs)?;
        for file in files {
            findings.push(Finding::of_file(&file, &self.subject)?);
        }
        Ok(findings)
    }
}

fn save(findings: &[Finding], dir: &Path) -> CommandResult {
    let mut paths = String::new();
    let mut exit = 0;
    for finding in findings {
        match finding.save(dir) {
            Ok(path) => paths += &format!("{}\n", path.display()),
            Err(error) => {
                say(&printable(&format!("error: {} was not saved: {error:#}", finding.id)));
                exit = Cause::SetUp.code();
                continue;
            }
        }
        if finding.rate.failed == 0 {
            say(&format!(
                "warning: {} has no measured rate, so its test is slow\nhint: `ordeal shrink` its run on a build that \
                 fails, and save it again",
                finding.id
            ));
        }
    }
    if findings.is_empty() {
        say("there is no finding to save");
    }
    print(&paths, exit)
}

fn test(args: &RegressArgs, findings: &[Finding]) -> CommandResult {
    let started = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S").to_string();
    let write_junit = |tested: &[Tested<'_>]| {
        let Some(path) = &args.junit else { return Ok(()) };
        let cases = Vec::from_iter(tested.iter().map(Tested::case));
        let time_ms = cases.iter().map(|case| case.time_ms).sum();
        let xml = Suite { name: "ordeal regress".to_owned(), time_ms, started: &started, cases }.xml();
        std::fs::write(path, xml)
            .with_context(|| format!("--junit {}\nhint: name a file that you can write", path.display()))
    };
    // A path that cannot be written should not cost all the replays.
    write_junit(&[]).map_err(set_up_error)?;
    // A night's directory is limited in size, and has only what the night has put there.
    let store = args.store.clone().filter(|store| !is_store(store)).unwrap_or(DEFAULT_RUNS.into());
    let tester =
        Tester { confidence_percent: args.confidence, jobs: args.jobs, net: args.net, store: &store };
    let mut tested = Vec::new();
    let mut codes = Vec::new();
    for finding in findings {
        if finding.rate.failed == 0 && !matches!(finding.method, Method::Unavailable(_)) {
            say(&format!(
                "{}: its rate is unknown, so it takes many replays to show that it is gone",
                finding.id
            ));
        }
        match tester.test(finding) {
            Ok(result) => tested.push(Tested::new(finding, result, findings)),
            Err(Interrupted) => {
                codes.push(Cause::Interrupted.code());
                break;
            }
        }
    }
    codes.extend(tested.iter().flat_map(Tested::codes));
    let exit = most_severe(&codes);
    write_junit(&tested).map_err(set_up_error)?;
    if args.json {
        return print_json(&Regressions { version: 1, exit, findings: tested }, exit);
    }
    let count = |verdict| tested.iter().filter(|finding| finding.conclusion.verdict == verdict).count();
    let counts = [Presence::Present, Presence::Gone, Presence::Unknown]
        .map(|verdict| format!("{} {verdict}", count(verdict)));
    let lines = String::from_iter(tested.iter().map(Tested::lines));
    print(&format!("{lines}{}: {}\n", counted(findings.len(), "finding"), counts.join(", ")), exit)
}

impl<'a> Tested<'a> {
    fn new(finding: &'a Finding, mut result: TestResult, all: &[Finding]) -> Tested<'a> {
        result
            .other_failures
            .retain(|other| all.iter().all(|known| known.signature.as_ref() != Some(&other.signature)));
        Tested {
            id: &finding.id,
            signature: finding.signature.as_deref(),
            reason: result.conclusion.reason.clone(),
            conclusion: result.conclusion,
            accepted: finding.accepted.as_deref(),
            replays: result.replays,
            time_ms: millis(result.took),
            run: result.run,
            new_failures: result.other_failures,
            code: result.code,
        }
    }

    /// Returns the exit codes that it stands for.
    fn codes(&self) -> Vec<u8> {
        let mut codes = Vec::from_iter(self.new_failures.iter().map(|other| other.code));
        match self.conclusion.verdict {
            _ if self.accepted.is_some() => {}
            Presence::Present => codes.extend(self.code),
            Presence::Unknown => codes.push(Cause::Undecided.code()),
            Presence::Gone => {}
        }
        codes
    }

    fn title(&self) -> String {
        format!("{} {}", self.id, self.signature.unwrap_or_default()).trim_end().to_owned()
    }

    fn details(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.reason.lines().map(str::to_owned));
        lines.extend(self.run.iter().map(|run| format!("its run is {}", run.display())));
        lines.extend(self.accepted.map(|reason| format!("accepted: {reason}")));
        for other in &self.new_failures {
            lines.push(format!("a new failure, {}, is in {}", other.signature, other.run.display()));
        }
        lines
    }

    fn lines(&self) -> String {
        let details =
            String::from_iter(self.details().iter().map(|line| format!("         {}\n", printable(line))));
        format!("{:<8} {}\n{details}", self.conclusion.verdict, printable(&self.title()))
    }

    fn case(&self) -> Case {
        let message = format!("{}: {}", self.conclusion.verdict, self.reason);
        let outcome = match (self.conclusion.verdict, self.new_failures.first()) {
            (_, Some(other)) => Outcome::Failure(format!("a new failure: {}", other.signature)),
            (Presence::Gone, _) => Outcome::Passed,
            _ if self.accepted.is_some() => Outcome::Skipped(message),
            (Presence::Present, _) => Outcome::Failure(message),
            (Presence::Unknown, _) => Outcome::Error(message),
        };
        Case {
            class: "regress",
            name: self.title(),
            time_ms: self.time_ms,
            outcome,
            body: self.details().join("\n"),
        }
    }
}
