//! A finding as a schedule file, which is meant to be committed beside the system file.
//!
//! It is an ordinary schedule with two more lines: `set finding` has the signature, and `set recurs` the rate. Its paths
//! are relative to the file, so that it works in any checkout.

use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use ordeal_base::files;
use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::cause_of;
use ordeal_plan::Schedule;
use ordeal_plan::run_setting::{Recurrence, RunSetting};
use ordeal_system::{Capabilities, ExternalSystem, System};

use super::{Finding, Method};
use crate::replay::Replay;
use crate::shrink::Rate;
use crate::sought::Sought;
use crate::subject::{SubjectArgs, is_preset};

/// A folder of regression tests may have other files too.
pub const EXTENSION: &str = "schedule";

impl Finding {
    /// Reads a schedule. Its faults may use the names of its system, which `subject` may replace.
    pub fn of_file(path: &Path, subject: &SubjectArgs) -> anyhow::Result<Finding> {
        let read = || {
            let text = ordeal_history::text::read(path)?;
            let mut options = Schedule::read(&text, None)?.options;
            let beside =
                |name: &Path| Some(path.with_file_name("").join(name)).filter(|found| found.exists());
            if let Some(name) = options.system.as_mut().filter(|name| !is_preset(name))
                && let Some(found) = beside(Path::new(name))
            {
                *name = found.display().to_string();
            }
            for program in [&mut options.node_bin, &mut options.test_bin, &mut options.upgrade_from] {
                *program = program.take().map(|name| beside(&name).unwrap_or(name));
            }
            let system = subject.system.as_ref().or(options.system.as_ref());
            let loaded = system.and_then(|name| ExternalSystem::load(name, &options.set).ok());
            let capabilities = loaded.map_or_else(Capabilities::default, |system| system.capabilities());
            anyhow::Ok(Schedule { options, entries: Schedule::read(&text, Some(&capabilities))?.entries })
        };
        let mut schedule = read().with_context(|| format!("schedule {}", path.display()))?;
        ensure!(
            schedule != Schedule::default(),
            "schedule {} is empty\nhint: save its finding again, or delete the file",
            path.display()
        );
        let signature = schedule.options.finding.take();
        let cause = match &signature {
            Some(signature) => cause_of(signature).with_context(|| {
                format!(
                    "schedule {}: `set finding` has no signature\nhint: one is like \"violation: stale read\"; without \
                     the line, any failure counts",
                    path.display()
                )
            })?,
            None => Cause::Cluster,
        };
        let recurs = schedule.options.recurs.take();
        let sought = Sought { code: cause.code(), signature: signature.clone(), ..Sought::default() };
        Ok(Finding {
            id: path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            signature,
            method: Method::Schedule(Box::new(Replay { sought, schedule, ..Replay::default() })),
            rate: recurs.map_or_else(Rate::default, |rate| Rate { failed: rate.failed, runs: rate.replays }),
            accepted: None,
        })
    }

    /// Writes it into `dir`, and returns the path of its file.
    pub fn save(&self, dir: &Path) -> anyhow::Result<PathBuf> {
        let replay = match &self.method {
            Method::Schedule(replay) => replay,
            Method::Command { .. } => bail!("a crash test or a scenario has no schedule"),
            Method::Unavailable(reason) => bail!("{reason}"),
        };
        fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
        let base = dir.canonicalize()?;
        let mut schedule = replay.schedule.clone();
        let requirements = replay.requirements(&schedule).map(|limit| ("require", limit.to_string()));
        let requirements =
            requirements.chain(replay.require_ops.map(|count| ("require-ops", count.to_string())));
        let requirements =
            Vec::from_iter(requirements.map(|(name, value)| RunSetting { name: name.to_owned(), value }));
        let options = &mut schedule.options;
        options.run_settings.extend(requirements);
        if let Some(name) = options.system.as_mut().filter(|name| Path::new(name).is_absolute()) {
            *name = relative_to(Path::new(name), &base).display().to_string();
        }
        for program in [&mut options.node_bin, &mut options.test_bin, &mut options.upgrade_from] {
            *program = program.take().map(|path| relative_to(&path, &base));
        }
        *options = std::mem::take(options).for_their_system();
        options.finding.clone_from(&self.signature);
        if self.rate.runs > 0 {
            options.recurs = Some(Recurrence { failed: self.rate.failed, replays: self.rate.runs });
        }
        let path = dir.join(format!("{}.{EXTENSION}", self.id));
        let text = format!(
            "# A regression test: `ordeal regress` runs it, and so does `ordeal run --schedule`.\n{schedule}"
        );
        files::replace(&path, text.as_bytes(), files::ORDINARY)
            .with_context(|| format!("write {}", path.display()))?;
        Ok(path)
    }
}

/// Returns the way from the directory `base` to a file, unless they have only the root in common.
fn relative_to(file: &Path, base: &Path) -> PathBuf {
    let Some(dir) = file.parent().and_then(|dir| dir.canonicalize().ok()) else { return file.to_owned() };
    let common = dir.components().zip(base.components()).take_while(|(own, other)| own == other).count();
    if common <= 1 {
        return file.to_owned();
    }
    let up = base.components().skip(common).map(|_| Component::ParentDir);
    PathBuf::from_iter(up.chain(dir.components().skip(common))).join(file.file_name().unwrap_or_default())
}
