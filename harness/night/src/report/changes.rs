//! The changes since the last night, and the builds that brought them.

use serde::Serialize;

use super::{Finding, Report, Status, date};
use crate::build::Build;
use crate::record::Record;
use crate::trend::{LUCK_MAX, Streak, Trend};
use ordeal_reproduce::shrink::percent;

/// A night, and the build that it tested. Those of earlier releases have none.
#[derive(Debug, Clone, Serialize)]
pub(super) struct NightBuild {
    started: String,
    pub(super) build: Option<Build>,
}

/// The builds with which a group last came and went.
#[derive(Debug, Default, Serialize)]
pub(super) struct Builds {
    last_without: Option<NightBuild>,
    first_with: Option<NightBuild>,
    last_with: Option<NightBuild>,
    first_without: Option<NightBuild>,
}

/// The evidence that a group which is no longer seen has been fixed.
#[derive(Debug, Serialize)]
pub(super) struct Absence {
    /// The replays since it was last seen, which have all passed.
    passed_replays: u32,
    /// The replays of the nights that had it, and those of them that failed.
    earlier_replays: u32,
    earlier_failed: u32,
    chance_of_luck: f64,
}

/// One line of the changes.
pub(super) struct Change<'a> {
    pub(super) title: String,
    pub(super) text: String,
    pub(super) group: Option<&'a str>,
}

impl NightBuild {
    pub(super) fn of(night: &[Record]) -> NightBuild {
        NightBuild { started: date(&night[0]), build: night[0].build.clone() }
    }

    fn describe(&self) -> String {
        match &self.build {
            Some(build) => format!("{build}, on {}", self.started),
            None => format!("that of {}", self.started),
        }
    }
}

impl Builds {
    pub(super) fn of(streak: &Streak<'_>) -> Builds {
        Builds {
            last_without: streak.last_without.map(NightBuild::of),
            first_with: Some(NightBuild::of(streak.first_with)),
            last_with: Some(NightBuild::of(streak.last_with)),
            first_without: streak.first_without.map(NightBuild::of),
        }
    }

    /// Describes the last step: how the group went, or else how it came.
    pub(super) fn lines(&self) -> Vec<(&'static str, String)> {
        let [(before, old), (after, new)] = match self.first_without {
            Some(_) => {
                [("last build with it", &self.last_with), ("first build without it", &self.first_without)]
            }
            None => {
                [("last build without it", &self.last_without), ("first build with it", &self.first_with)]
            }
        };
        let builds = [old, new].map(|night| night.as_ref().and_then(|night| night.build.as_ref()));
        let is_same = matches!(builds, [Some(old), Some(new)] if old.has_same_system(new));
        let note = if is_same { ", which is the same build" } else { "" };
        let old = old.iter().map(|night| (before, night.describe()));
        old.chain(new.iter().map(|night| (after, format!("{}{note}", night.describe())))).collect()
    }
}

impl Absence {
    pub(super) fn of(trend: &Trend<'_>) -> Absence {
        let rate = trend.rate();
        Absence {
            passed_replays: trend.passes(),
            earlier_replays: rate.runs,
            earlier_failed: rate.failed,
            chance_of_luck: trend.luck(),
        }
    }

    pub(super) fn sentence(&self) -> String {
        let Absence { passed_replays, earlier_replays, earlier_failed, chance_of_luck } = *self;
        if passed_replays == 0 {
            return "it may still be there: it has not been replayed since".to_owned();
        }
        let verdict = if chance_of_luck <= LUCK_MAX { "probably fixed" } else { "it may still be there" };
        let before = match earlier_replays {
            0 => "its earlier rate was not measured".to_owned(),
            _ => format!("{earlier_failed} of {earlier_replays} failed before"),
        };
        let passed = super::plural(passed_replays.into(), "replay");
        format!(
            "{verdict}: {passed} passed and {before}, so the chance of luck is {}",
            percent(chance_of_luck)
        )
    }
}

impl Report {
    /// Returns nothing for a first night.
    pub(super) fn changes(&self) -> Vec<Change<'_>> {
        let Some(previous) = self.previous.as_ref().filter(|_| !self.is_outdated) else { return Vec::new() };
        let plain = |title: &str, text: String| Change { title: title.to_owned(), text, group: None };
        let changed = self.groups.iter().filter(|group| group.has_changed && group.is_finding());
        let mut changes = Vec::from_iter(changed.map(Finding::change));
        if changes.is_empty() {
            changes.push(plain("findings", "none is new, and none has gone".to_owned()));
        }
        if let Some((old, new)) = previous.build.as_ref().zip(self.night.build.as_ref()) {
            let text =
                if old.has_same_system(new) { "unchanged".to_owned() } else { format!("{old} → {new}") };
            changes.push(plain("build", text));
            let is_other_ordeal = old.ordeal != new.ordeal && new.ordeal != new.system;
            changes
                .extend(is_other_ordeal.then(|| plain("Ordeal", format!("{} → {}", old.ordeal, new.ordeal))));
        }
        changes
    }
}

impl Finding {
    fn change(&self) -> Change<'_> {
        let absence = self.absence.as_ref().filter(|_| self.status == Status::NoLongerSeen);
        let evidence = absence.map(|absence| format!(" ({})", absence.sentence())).unwrap_or_default();
        Change {
            title: self.status.to_string(),
            text: format!("{}{evidence}", self.title),
            group: Some(&self.id),
        }
    }
}
