//! A group of failures as a report shows it.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::contrast;
use ordeal_history::display::{counted, shell_word};
use ordeal_results::artifacts::{RealTimeReplay, RunDir, SHRUNK_RUN};
use serde::Serialize;

use super::changes::{Absence, Builds};
use super::{NIGHTS_MAX, date, duration, plural};
use crate::record::{self, Example, Record};
use crate::store::{FAILURES, SCHEDULES};
use crate::trend::Trend;
use ordeal_reproduce::child::STDERR;
use ordeal_reproduce::names::{group_id, is_name_of};
use ordeal_reproduce::shrink::Rate;

/// A group of failures over all nights.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) id: String,
    pub(super) signature: String,
    pub(super) code: u8,
    pub(super) status: Status,
    /// Whether the night before did not have it, but an earlier one had.
    pub(super) returned: bool,
    /// Whether this night had it or replayed it, and otherwise why a replay did not work.
    pub(super) tested: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    not_replayed: Option<String>,
    /// Whether a night of the trend had it.
    #[serde(skip)]
    pub(super) is_recent: bool,
    /// Whether either this night or the one before had it.
    #[serde(skip)]
    pub(super) has_changed: bool,
    pub(super) builds: Builds,
    /// Present if it is no longer seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) absence: Option<Absence>,
    pub(super) inconclusive: bool,
    pub(super) fails_night: bool,
    /// The reason that the configuration gives for accepting it.
    pub(super) accepted: Option<String>,
    /// The runs of this night that it accepts, and the conditions that the others did not meet.
    accepted_runs: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accepted_only_with: Vec<String>,
    /// Runs of this night, and how many of them passed when retried.
    pub(super) runs: u64,
    pub(super) transient: u64,
    pub(super) first_seen: String,
    pub(super) last_seen: String,
    pub(super) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) named_message: Option<String>,
    pub(super) output: String,
    /// The best lines of the diagnosis of its first kept run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) log_lines: Vec<String>,
    pub(super) command: String,
    /// For a crash test, the command that checks the kept image again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) recheck: Option<String>,
    /// The commands with absolute paths, since the reader of a page may be in any directory.
    #[serde(skip)]
    pub(super) absolute_command: String,
    #[serde(skip)]
    pub(super) absolute_recheck: Option<String>,
    #[serde(skip)]
    pub(super) absolute_export: Option<String>,
    /// The run or the image that `id` stands for in a command. Relative to the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept: Option<PathBuf>,
    /// The command that writes its bug report.
    #[serde(skip)]
    pub(super) export: Option<String>,
    /// How often `command` failed again.
    pub(super) reproduction: Rate,
    pub(super) schedule: Option<String>,
    pub(super) faults: Option<usize>,
    pub(super) shrunk_from: Option<usize>,
    /// This night's replays of the stored schedules.
    pub(super) replays: Rate,
    /// Whether a failure that was found at a higher speed recurred at speed 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) at_speed_1: Option<RealTimeReplay>,
    pub(super) reports: Vec<Link>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    New,
    /// The documented JSON has only three statuses. The field `returned` tells this one from `Known`.
    #[serde(rename = "known")]
    Returned,
    Known,
    /// The last night that could show it had it, and this one could not.
    #[serde(rename = "known")]
    NotTested,
    NoLongerSeen,
}

#[derive(Debug, Serialize)]
pub(super) struct Link {
    /// Tells it from the other runs of its profile.
    #[serde(skip)]
    pub(super) name: String,
    pub(super) profile: String,
    pub(super) time_ms: u64,
    /// Relative to the store.
    pub(super) path: String,
}

impl Finding {
    /// Returns the message as it is printed.
    pub(super) fn printed_message(&self) -> &str {
        self.named_message.as_ref().unwrap_or(&self.message)
    }

    /// `trend` is the course of the group up to the last of `nights`.
    pub(super) fn new(dir: &Path, signature: &str, trend: &Trend<'_>, nights: &[&[Record]]) -> Finding {
        let tonight = nights[nights.len() - 1];
        let Trend { newest, group, was_present, .. } = *trend;
        let is_present = trend.is_present();
        let is_tested = trend.last_tested + 1 == nights.len();
        let inconclusive = record::is_inconclusive(group.code) || trend.is_transient;
        let status = match (is_present, was_present) {
            (false, _) => Status::NoLongerSeen,
            // An inconclusive run is never replayed.
            (true, _) if !is_tested && inconclusive => Status::NoLongerSeen,
            (true, _) if !is_tested => Status::NotTested,
            (true, true) => Status::Known,
            (true, false) if trend.streak.is_return => Status::Returned,
            (true, false) => Status::New,
        };
        let id = group_id(signature);
        let current = Vec::from_iter(tonight.iter().filter_map(|record| record.groups.get(signature)));
        let mut replays = Rate::default();
        for rate in tonight.iter().filter_map(|record| record.replays.get(signature)) {
            replays.add(*rate);
        }
        let example = trend.kept[0].example;
        let triage = trend.triage.map(|(_, triage)| triage);
        let recipe = triage.map_or(&group.examples[0].recipe, |triage| &triage.recipe);
        let examples = trend.kept.iter().map(|run| run.example);
        let mut images =
            examples.clone().filter_map(|it| Some(Path::new(FAILURES).join(&it.id).join(it.image.as_ref()?)));
        let image = images.find(|image| dir.join(image).exists());
        let absolute_dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        let command_in = |dir: &Path| {
            let schedule = recipe.schedule.as_ref().map(|_| dir.join(SCHEDULES).join(&id));
            recipe.command_line(&newest.settings, schedule.as_deref())
        };
        let mut runs = examples.clone().map(|it| Path::new(FAILURES).join(&it.id));
        let run = runs.find(|run| RunDir::new(dir.join(run)).report().exists());
        let has_schedule = run.as_ref().is_some_and(|run| RunDir::new(dir.join(run)).schedule().exists());
        let can_export = (image.is_some() || has_schedule) && !inconclusive;
        let export_in = |dir: &Path| {
            let store = dir.display().to_string();
            can_export.then(|| format!("ordeal export {id} --store {} -o bug-{id}", shell_word(&store)))
        };
        let reports = examples.filter_map(|example| Link::new(dir, example));
        let not_replayed = tonight.iter().find_map(|record| record.not_replayed.get(signature));
        let known = &tonight[0].settings.config.known;
        let entry = known.iter().find(|entry| is_name_of(&entry.signature, signature));
        let accepted = match current[..] {
            [] => entry.map(|entry| entry.reason.clone()),
            _ => current.iter().find_map(|group| group.accepted.clone()),
        };
        Finding {
            signature: signature.to_owned(),
            code: group.code,
            status,
            returned: status == Status::Returned,
            tested: is_tested,
            not_replayed: if is_tested { None } else { not_replayed.cloned() },
            has_changed: is_tested && is_present != was_present,
            is_recent: nights.len() - trend.last_seen <= NIGHTS_MAX,
            builds: Builds::of(&trend.streak),
            absence: (!is_present).then(|| Absence::of(trend)),
            inconclusive,
            fails_night: tonight.iter().any(|record| record.is_failed_by(signature)),
            accepted,
            accepted_runs: current.iter().map(|group| group.accepted_runs).sum(),
            accepted_only_with: current
                .iter()
                .map(|group| group.accepted_only_with.clone())
                .max()
                .unwrap_or_default(),
            runs: current.iter().map(|group| group.runs).sum(),
            transient: current.iter().map(|group| group.transient).sum(),
            first_seen: date(trend.first),
            last_seen: date(newest),
            message: example.message.clone(),
            named_message: example.named_message.clone(),
            output: example.output.clone(),
            command: command_in(dir),
            absolute_command: command_in(&absolute_dir),
            log_lines: contrast::log_lines(dir, example),
            kept: image.clone().or(run),
            export: export_in(dir),
            absolute_export: export_in(&absolute_dir),
            recheck: image.as_ref().map(|image| recheck_command(&dir.join(image))),
            absolute_recheck: image.map(|image| recheck_command(&absolute_dir.join(image))),
            reproduction: triage.map(|triage| triage.rate).unwrap_or_default(),
            schedule: recipe.schedule.clone(),
            faults: recipe.faults(),
            shrunk_from: triage.and_then(|triage| triage.shrunk_from),
            replays,
            at_speed_1: trend.at_speed_1,
            reports: reports.collect(),
            id,
        }
    }

    pub(super) fn is_finding(&self) -> bool {
        !self.inconclusive
    }

    /// The counts and the triage result in one line.
    pub(super) fn details(&self) -> String {
        let rate = |Rate { failed, runs }| format!("{failed} of {}", plural(runs.into(), "replay"));
        let is_gone = self.status == Status::NoLongerSeen;
        let shrunk = self.shrunk_from.zip(self.faults);
        let parts = [
            (self.runs > 0).then(|| plural(self.runs, "run")),
            (self.transient > 0).then(|| format!("{} passed on retry", self.transient)),
            matches!(self.status, Status::Known | Status::Returned)
                .then(|| format!("first seen {}", self.first_seen)),
            (is_gone || !self.tested).then(|| format!("last seen {}", self.last_seen)),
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
            self.not_replayed.as_ref().map(|reason| format!("not replayed: {reason}")),
            self.acceptance(),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join("; ")
    }

    fn acceptance(&self) -> Option<String> {
        if self.accepted_only_with.is_empty() {
            return self.accepted.as_ref().map(|reason| format!("accepted: {reason}"));
        }
        let others = plural(self.runs.saturating_sub(self.accepted_runs), "run");
        Some(format!("accepted only with {}, which {others} lacked", self.accepted_only_with.join(", or ")))
    }
}

impl Link {
    /// Returns `None` if the files of the run have been deleted.
    pub(super) fn new(dir: &Path, run: &Example) -> Option<Link> {
        let shrunk = format!("{SHRUNK_RUN}/report.html");
        let paths = [&shrunk, "report.html", STDERR].map(|name| format!("{FAILURES}/{}/{name}", run.id));
        let path = paths.into_iter().find(|path| dir.join(path).exists())?;
        // An id is the time of its night, a random number, and the number of the run.
        let (day, number) =
            (run.id.get(..8).unwrap_or_default(), run.id.rsplit('-').next().unwrap_or_default());
        let time = jiff::civil::DateTime::strptime("%Y%m%dT%H%M%S", run.id.get(..15).unwrap_or_default());
        let night = time.map_or(day.to_owned(), |time| time.to_string().replace('T', " "));
        let length = if path.ends_with(&shrunk) { "shrunk".to_owned() } else { duration(run.time_ms) };
        let name = format!("{}, run {number} of {night} ({length})", run.profile);
        Some(Link { name, profile: run.profile.clone(), time_ms: run.time_ms, path })
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Status::New => "new",
            Status::Returned => "returned",
            Status::Known => "known",
            Status::NotTested => "not tested",
            Status::NoLongerSeen => "no longer seen",
        })
    }
}

fn recheck_command(image: &Path) -> String {
    format!("ordeal crash-test --recheck {}", shell_word(&image.display().to_string()))
}
