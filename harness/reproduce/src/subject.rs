//! Chooses the system that a replay tests: by default its file as it is today, where the run had it.
//!
//! A fix may be in that file, or may go with a change of it. The run's own settings then give way where the file no longer
//! allows them, and a note says so.

use std::path::Path;

use anyhow::Context;
use clap::Args;
use ordeal_output::secrets;
use ordeal_plan::Options;
use ordeal_system::ExternalSystem;
use ordeal_system::file::{PRESETS, SetError, SystemSummary};

use super::replay::Replay;

// A doc comment would become the help of the command.
#[derive(Debug, Clone, Default, Args)]
pub struct SubjectArgs {
    /// Test this system file, compose file or preset [default: the run's, as it is today]
    #[arg(long, visible_alias = "compose", value_name = "NAME|FILE")]
    pub system: Option<String>,
    /// Set a parameter of the system file; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = secrets::parse_flag)]
    pub set: Vec<String>,
    /// Test the run's copy of the system file
    #[arg(long, conflicts_with = "system")]
    pub stored: bool,
}

/// The system of a replay, as compared with that of its run.
#[derive(Debug, Default)]
pub struct Subject {
    /// Whether its settings differ, so that its replays say nothing about the rate of the original.
    pub is_changed: bool,
    pub notes: Vec<String>,
}

impl SubjectArgs {
    /// Points a replay at its system.
    pub fn apply(&self, replay: &mut Replay) -> anyhow::Result<Subject> {
        let mut subject = Subject { is_changed: !self.set.is_empty(), notes: Vec::new() };
        let original = replay.schedule.options.system.clone();
        let has_copy = replay.stored_system.is_some();
        match self.system.as_ref().or(original.as_ref()) {
            None => {}
            Some(_) if self.stored => replay.use_stored_system(),
            // Maelstrom's nodes have no file.
            Some(name) if name == "maelstrom" => {}
            Some(name) if self.system.is_none() && has_copy && !exists(name) => {
                subject.notes.push(format!(
                    "the system file {name} is gone, so the run's copy is tested; --system names another"
                ));
                replay.use_stored_system();
            }
            Some(name) if self.system.is_none() && self.lacks_variables(name, replay) => {
                subject.notes.push(format!(
                    "{name} lacks variables that the run had, so the run's copy is tested; set them to test the file"
                ));
                replay.use_stored_system();
            }
            Some(name) => {
                let hint =
                    if has_copy { "\nhint: --stored tests the run's copy of the system file" } else { "" };
                self.use_file(name, replay, &mut subject)
                    .with_context(|| format!("load the system{hint}"))?;
            }
        }
        replay.schedule.options.set.extend(self.set.iter().cloned());
        Ok(subject)
    }

    /// A compose file also reads the environment, and a replay may be in another shell than its run.
    fn lacks_variables(&self, name: &str, replay: &Replay) -> bool {
        let Some(copy) = &replay.stored_system else { return false };
        let own = &replay.schedule.options.set;
        let stored = ExternalSystem::load(&copy.to_string_lossy(), own);
        stored.is_ok_and(|stored| {
            stored.has_variables_missing_in(name, &[own.clone(), self.set.clone()].concat())
        })
    }

    fn use_file(&self, name: &str, replay: &mut Replay, subject: &mut Subject) -> anyhow::Result<()> {
        let options = &mut replay.schedule.options;
        let load = |name: &str, set: &[String]| ExternalSystem::load(name, set);
        let stored =
            replay.stored_system.as_ref().and_then(|copy| load(&copy.to_string_lossy(), &options.set).ok());
        options.system = Some(if is_preset(name) {
            name.to_owned()
        } else {
            std::path::absolute(name)?.display().to_string()
        });

        let mut dropped = Vec::new();
        if load(name, &options.set).is_err_and(|error| error.is::<SetError>()) {
            let is_refused = |assignment: &mut String| {
                load(name, std::slice::from_ref(assignment)).is_err_and(|error| error.is::<SetError>())
            };
            dropped.extend(options.set.extract_if(.., is_refused));
        }
        // A mistake in the user's own assignments is an error.
        load(name, &[options.set.clone(), self.set.clone()].concat())?;
        let today = load(name, &options.set)?;
        if stored.as_ref().is_some_and(|stored| today.has_settings_of(stored)) {
            return Ok(());
        }
        let summary = today.summary();
        if let Some(stored) = &stored {
            subject.is_changed = true;
            subject.notes.push(match self.system {
                Some(_) => format!("the system file {name} differs from that of the run"),
                None => format!(
                    "the system file {name} has changed since the run, and is tested as it is today; --stored tests the run's copy"
                ),
            });
            let before = stored.summary();
            let is_withdrawn =
                |assignment: &mut String| is_drawn(&before, assignment) && !is_drawn(&summary, assignment);
            dropped.extend(options.set.extract_if(.., is_withdrawn));
        }
        for assignment in dropped {
            let assignment = secrets::mask_assignment(&assignment);
            subject.notes.push(format!("the run had --set {assignment}, which the file no longer offers"));
        }
        drop_missing_actions(options, &summary);
        Ok(())
    }
}

/// Returns whether runs of a system may draw an assignment.
fn is_drawn(system: &SystemSummary, assignment: &str) -> bool {
    let Some((name, value)) = assignment.split_once('=') else { return false };
    let choices = [&system.vary, &system.vary_fast].into_iter().filter_map(|table| table.get(name));
    choices.flatten().any(|choice| choice == value)
}

/// A run refuses the interval of an action that its system lacks.
fn drop_missing_actions(options: &mut Options, system: &SystemSummary) {
    options.action.retain(|action| system.actions.contains(&action.name));
}

fn exists(name: &str) -> bool {
    is_preset(name) || Path::new(name).exists()
}

pub(crate) fn is_preset(name: &str) -> bool {
    PRESETS.iter().any(|(preset, _)| *preset == name)
}
