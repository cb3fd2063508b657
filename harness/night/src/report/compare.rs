//! Compares two nights, of one results directory or of two. Every pair has the first night's value first.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_report::compare::layout::{Differences, Layout, Section, differing, row};
use serde::Serialize;

use super::{Finding, Report, Status, duration, page_of, plural};
use crate::config::Settings;
use crate::nights;
use crate::record::{Counts, Record};
use crate::store::{NIGHTS, PAGE, PAGES, is_store, read_records};

/// A night of a results directory.
#[derive(Clone)]
pub struct NightName {
    pub dir: PathBuf,
    /// The id of one of its records. `None` means the newest night.
    record: Option<String>,
}

/// The differences between two nights, and the output of `ordeal compare --json`.
#[derive(Serialize)]
pub struct NightComparison {
    version: u32,
    /// The paths of their pages.
    nights: [PathBuf; 2],
    started: [String; 2],
    exits: [u8; 2],
    headlines: [String; 2],
    #[serde(skip)]
    verdicts: [String; 2],
    builds: [Option<String>; 2],
    /// Those that differ.
    settings: Differences,
    counts: [Counts; 2],
    /// Those that either night had. Those that only one had come first.
    findings: Vec<ComparedFinding>,
}

#[derive(Serialize)]
struct ComparedFinding {
    id: String,
    title: String,
    presence: [Presence; 2],
    /// The failing runs of each night.
    runs: [u64; 2],
}

/// The state of a finding in one night.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Presence {
    Seen,
    NotSeen,
    /// The night knew of it, and could not have shown it.
    NotTested,
}

impl NightName {
    /// Recognizes a results directory, its page, and the page or the record of one of its nights.
    pub fn of(path: &Path) -> Option<NightName> {
        let dir = if path.ends_with(PAGE) { path.parent()? } else { path };
        if is_store(dir) {
            return Some(NightName { dir: dir.to_owned(), record: None });
        }
        let parent = path.parent().filter(|parent| parent.ends_with(PAGES) || parent.ends_with(NIGHTS))?;
        let dir = parent.parent().filter(|dir| is_store(dir))?;
        Some(NightName { dir: dir.to_owned(), record: Some(path.file_stem()?.to_str()?.to_owned()) })
    }

    /// Returns the pair that this name stands for by itself: its night and the newest, or the last two.
    pub fn with_newest(self) -> anyhow::Result<[NightName; 2]> {
        let newest = NightName { dir: self.dir.clone(), record: None };
        if self.record.is_some() {
            return Ok([self, newest]);
        }
        let records = read_records(&self.dir)?;
        let previous = nights::split(&records).into_iter().nth_back(1).with_context(|| {
            format!(
                "{} has fewer than two nights\nhint: name another results directory too",
                self.dir.display()
            )
        })?;
        Ok([NightName { record: Some(previous[0].id.clone()), ..self }, newest])
    }

    /// Returns the report that the night had on its morning.
    fn report(&self) -> anyhow::Result<Report> {
        let Some(id) = &self.record else { return Report::read(&self.dir) };
        Report::of_record(&self.dir, id)?.with_context(|| {
            format!("{} has no night {id}\nhint: its nights are in {PAGES}/", self.dir.display())
        })
    }
}

impl NightComparison {
    pub fn of(names: &[NightName; 2]) -> anyhow::Result<NightComparison> {
        let reports = [names[0].report()?, names[1].report()?];
        let nights = reports.each_ref().map(|report| &report.night);
        Ok(NightComparison {
            version: 1,
            nights: [0, 1].map(|side| names[side].dir.join(page_of(reports[side].id()))),
            started: nights.map(|night| night.started.clone()),
            exits: nights.map(|night| night.exit),
            headlines: reports.each_ref().map(Report::headline),
            verdicts: nights.map(|night| night.result().to_lowercase()),
            builds: nights.map(|night| night.build.as_ref().map(ToString::to_string)),
            settings: differing(reports.each_ref().map(|report| &report.settings)),
            counts: nights.map(|night| night.counts),
            findings: findings(&reports),
        })
    }

    /// Returns the paths of the pages of both nights.
    pub fn pages(&self) -> &[PathBuf; 2] {
        &self.nights
    }

    pub fn layout(&self) -> Layout {
        let count = |name, field: fn(&Counts) -> u64| {
            row(self.counts.each_ref().map(|counts| field(counts).to_string()), name)
        };
        let mut counts = vec![
            count("passed runs", |counts| counts.passed),
            count("failed runs", |counts| counts.failed),
            count("inconclusive runs", |counts| counts.inconclusive),
            count("partial runs", |counts| counts.partial),
            count("operations", |counts| counts.operations),
            count("faults", |counts| counts.faults),
            count("crash states", |counts| counts.crash_states),
        ];
        counts.retain(|[one, other, _]| one != "0" || other != "0");
        Layout {
            title: "Two nights compared",
            names: self.nights.each_ref().map(|page| page.display().to_string()),
            verdicts: self.verdicts.clone(),
            headlines: [0, 1]
                .map(|side| format!("{} (started {})", self.headlines[side], self.started[side])),
            builds: self.builds.clone(),
            settings: self.settings.clone(),
            sections: vec![
                Section::whole(
                    "Findings",
                    "finding",
                    self.findings.iter().map(ComparedFinding::row).collect(),
                ),
                Section::whole("Counts", "", counts),
            ],
            warnings: Vec::new(),
        }
    }
}

impl ComparedFinding {
    fn row(&self) -> [String; 3] {
        let cell = |side: usize| match self.presence[side] {
            Presence::Seen if self.runs[side] == 0 => "in a replay".to_owned(),
            Presence::Seen => plural(self.runs[side], "run"),
            Presence::NotSeen => "not seen".to_owned(),
            Presence::NotTested => "not tested".to_owned(),
        };
        row([0, 1].map(cell), &format!("{} {}", self.id, self.title))
    }
}

/// Returns the settings of a night that bear on what it can find, by the names of their flags.
pub(super) fn settings_of(night: &[Record]) -> BTreeMap<String, String> {
    let Settings { system, target, upgrade_from, budget_ms, run_ms, config, .. } = &night[0].settings;
    let mut settings = BTreeMap::from([
        ("system".to_owned(), system.clone()),
        ("budget".to_owned(), duration(*budget_ms)),
        ("run-time".to_owned(), duration(*run_ms)),
        ("machines".to_owned(), night.len().to_string()),
    ]);
    if !target.is_empty() {
        settings.insert("flags".to_owned(), target.join(" "));
    }
    settings.extend(upgrade_from.clone().map(|older| ("upgrade-from".to_owned(), older)));
    settings.extend(config.speed.map(|speed| ("speed".to_owned(), speed.to_string())));
    settings.extend(night[0].build.as_ref().map(|build| ("ordeal".to_owned(), build.ordeal.clone())));
    for profile in &config.profiles {
        settings.insert(format!("profile {}", profile.name), profile.args.join(" "));
    }
    settings
}

fn findings(reports: &[Report; 2]) -> Vec<ComparedFinding> {
    let mut by_id = BTreeMap::new();
    for (side, report) in reports.iter().enumerate() {
        for Finding { id, title, status, runs, .. } in report.groups.iter().filter(|group| group.is_finding())
        {
            let finding = by_id.entry(id).or_insert_with(|| ComparedFinding {
                id: id.clone(),
                title: title.clone(),
                presence: [Presence::NotSeen; 2],
                runs: [0; 2],
            });
            finding.runs[side] = *runs;
            finding.presence[side] = match status {
                Status::New | Status::Returned | Status::Known => Presence::Seen,
                Status::NotTested => Presence::NotTested,
                Status::NoLongerSeen => Presence::NotSeen,
            };
        }
    }
    let mut findings =
        Vec::from_iter(by_id.into_values().filter(|finding| finding.presence.contains(&Presence::Seen)));
    findings.sort_by_key(|finding| finding.presence[0] == finding.presence[1]);
    findings
}
