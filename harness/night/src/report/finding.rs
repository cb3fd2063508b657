//! A group of failures as a report shows it.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::contrast;
use ordeal_base::text::{head, one_line};
use ordeal_history::display::{counted, shell_word};
use ordeal_output::problem::fatal_line::{self, Ending};
use ordeal_output::problem::signature::normalize;
use ordeal_results::artifacts::{RealTimeReplay, RunDir, SHRUNK_RUN};
use ordeal_results::diagnosis::log_templates;
use serde::Serialize;

use super::changes::{Absence, Builds};
use super::{NIGHTS_MAX, date, duration, plural};
use crate::record::{self, Example, Record};
use crate::store::{FAILURES, SCHEDULES, schedule_version};
use crate::trend::Trend;
use ordeal_reproduce::child::STDERR;
use ordeal_reproduce::names::{group_id, is_name_of};
use ordeal_reproduce::shrink::Rate;

/// Stands for a word of a signature that varies.
const MASK: char = '#';
const TITLE_CHARS_MAX: usize = 200;

/// A group of failures over all nights.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) id: String,
    pub(super) signature: String,
    /// The signature, with the words of an example where that has masks.
    pub(super) title: String,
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
    /// The commands for a page, whose reader may be in any directory and read it after later nights.
    #[serde(skip)]
    pub(super) absolute_command: String,
    #[serde(skip)]
    pub(super) absolute_recheck: Option<String>,
    #[serde(skip)]
    pub(super) absolute_export: Option<String>,
    /// Whether the reader must save the schedule under the name that the page's command has for it.
    #[serde(skip)]
    pub(super) lacks_schedule_file: bool,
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

/// Which night a report is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Age {
    /// Its commands may name a group by its id, which stands for the files that the newest night has for it.
    Newest,
    /// Later nights may have followed it.
    Any,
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
    pub(super) fn new(
        dir: &Path,
        signature: &str,
        trend: &Trend<'_>,
        nights: &[&[Record]],
        age: Age,
    ) -> Finding {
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
        let lasting = recipe.schedule.as_ref().and_then(|schedule| lasting_schedule(dir, &id, schedule));
        let schedule_in = |dir: &Path, file: Option<&PathBuf>| {
            recipe
                .schedule
                .as_ref()
                .map(|_| file.map_or_else(|| unsaved_schedule(&id), |file| dir.join(file)))
        };
        // Merged results may come from another machine.
        let directory = newest.directory.as_deref().filter(|directory| Path::new(directory).is_dir());
        let page_schedule = schedule_in(&absolute_dir, lasting.as_ref());
        let absolute_command = recipe.command_line(&newest.settings, page_schedule.as_deref(), directory);
        let schedule = match age {
            Age::Newest => schedule_in(dir, Some(&Path::new(SCHEDULES).join(&id))),
            Age::Any => schedule_in(dir, lasting.as_ref()),
        };
        let mut runs = examples.clone().map(|it| Path::new(FAILURES).join(&it.id));
        let run = runs.find(|run| RunDir::new(dir.join(run)).report().exists());
        let has_schedule = run.as_ref().is_some_and(|run| RunDir::new(dir.join(run)).schedule().exists());
        let can_export = (image.is_some() || has_schedule) && !inconclusive;
        let kept = image.clone().or(run);
        // The id stands for the run that the newest night has kept.
        let export_in = |dir: &Path, age: Age| {
            let subject = match age {
                Age::Newest => format!("{id} --store {}", shell_word(&dir.display().to_string())),
                Age::Any => shell_word(&dir.join(kept.as_ref()?).display().to_string()),
            };
            can_export.then(|| format!("ordeal export {subject} -o bug-{id}"))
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
            title: title(signature, example),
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
            command: recipe.command_line(&newest.settings, schedule.as_deref(), None),
            absolute_command,
            lacks_schedule_file: recipe.schedule.is_some() && lasting.is_none(),
            log_lines: contrast::log_lines(dir, example),
            export: export_in(dir, age),
            absolute_export: export_in(&absolute_dir, Age::Any),
            kept,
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
        let night = time.map_or(day.to_owned(), |time| time.to_string().replace('T', " ") + " UTC");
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

/// Returns the name under which the reader of a page saves a schedule that the store has no file for.
pub(super) fn unsaved_schedule(id: &str) -> PathBuf {
    format!("{id}.schedule").into()
}

/// Returns the file of a store that has this schedule. Until its next night, the store of an earlier release has only the newest.
fn lasting_schedule(dir: &Path, id: &str, schedule: &str) -> Option<PathBuf> {
    let files = [schedule_version(id, schedule), Path::new(SCHEDULES).join(id)];
    files.into_iter().find(|file| std::fs::read_to_string(dir.join(file)).is_ok_and(|text| text == schedule))
}

/// Returns a signature as a sentence. One with masks is replaced by the words of an example, from which it was made.
fn title(signature: &str, example: &Example) -> String {
    if !signature.contains(MASK) {
        return signature.to_owned();
    }
    let Some((class, symptom)) = signature.split_once(": ") else {
        return signature.to_owned();
    };
    let message =
        example.named_message.as_ref().unwrap_or(&example.message).lines().next().unwrap_or_default();
    let mut title = format!("{class}: {}", message.trim_end_matches('.'));
    // Otherwise the symptom comes from the program's output.
    if !normalize(&example.message).starts_with(symptom.trim_end_matches('…')) {
        let lines = Vec::from_iter(example.output.lines());
        if let Some(line) = fatal_line::find(&lines, Ending::of(&example.message)).or(lines.last().copied())
            && let reason = log_templates::message(line).trim()
            && !title.contains(reason)
        {
            title += &format!(": {reason}");
        }
    }
    head(&one_line(&title), TITLE_CHARS_MAX)
}

fn recheck_command(image: &Path) -> String {
    format!("ordeal crash-test --recheck {}", shell_word(&image.display().to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_title_has_the_words_of_an_example_where_its_signature_has_masks() {
        for (signature, message, output, expected) in [
            ("violation: stale read", "Stale read of k1.", "", "violation: stale read"),
            (
                "cluster failure: # did not recover within # s",
                "n2 did not recover within 30 s",
                "timed out",
                "cluster failure: n2 did not recover within 30 s",
            ),
            (
                "cluster failure: a node exited: FATAL: entry # is missing",
                "n1 exited unexpectedly: exit code 1",
                "starting\nFATAL: entry 17 is missing\n",
                "cluster failure: n1 exited unexpectedly: exit code 1: FATAL: entry 17 is missing",
            ),
        ] {
            let example =
                Example { message: message.to_owned(), output: output.to_owned(), ..Example::default() };
            assert_eq!(title(signature, &example), expected);
        }
    }
}
