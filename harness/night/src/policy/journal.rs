//! The state that all parts of a night's policy share: its record, its clock, and the commands of the current step.

use ordeal_base::text::one_line;
use ordeal_plan::Options;

use super::messages::Command;
use crate::config::Settings;
use crate::record::{ProfileStats, Record};
use crate::report::duration;
use crate::task::Purpose;

pub(super) struct Journal {
    /// Earlier nights, then tonight.
    pub(super) records: Vec<Record>,
    /// The settings that select the build under test.
    pub(super) target: Options,
    pub(super) commands: Vec<Command>,
}

impl Journal {
    pub(super) fn past(&self) -> &[Record] {
        &self.records[..self.records.len() - 1]
    }

    pub(super) fn tonight(&self) -> &Record {
        self.records.last().expect("tonight has a record")
    }

    pub(super) fn tonight_mut(&mut self) -> &mut Record {
        self.records.last_mut().expect("tonight has a record")
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.tonight().settings
    }

    pub(super) fn profile(&mut self, name: &str) -> &mut ProfileStats {
        self.tonight_mut().profiles.entry(name.to_owned()).or_default()
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.tonight().elapsed_ms
    }

    /// Returns a name for a run that no other run of the night has.
    pub(super) fn next_id(&mut self) -> String {
        let tonight = self.tonight_mut();
        tonight.launched += 1;
        format!("{}-{}", tonight.id, tonight.launched)
    }

    /// Logs a line about a task.
    pub(super) fn log(&mut self, purpose: &Purpose, text: &str) {
        self.say(&format!("{}: {text}", purpose.label()));
    }

    pub(super) fn say(&mut self, text: &str) {
        let now = duration(self.now_ms());
        let budget = duration(self.settings().budget_ms);
        self.commands.push(Command::Say(one_line(&format!("[{now} of {budget}] {text}"))));
    }
}
