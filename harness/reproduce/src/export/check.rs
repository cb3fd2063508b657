//! Tries a copy of an export in another directory, as its reader would.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::{env, fs};

use anyhow::{Context, anyhow};
use ordeal_lab::directory::copy_tree;
use ordeal_output::exit::Cause;
use ordeal_output::progress::say;
use ordeal_plan::Schedule;
use ordeal_run::request::{Guidance, RunRequest, SkippedReplays};
use tempfile::TempDir;

use super::bundle::Bundle;
use crate::child;

/// Long enough for the clients and the generator to start.
const RUN_TIME: &str = "1s";

/// Whether an export's system starts.
pub enum SetUp {
    Works,
    /// It does not, but the original does.
    Broken(anyhow::Error),
    /// The original does not start on this machine either, or the reader has to supply something.
    Unchecked(anyhow::Error),
    /// It was not tried, because the copy would reach a cluster that is in use.
    OfRunningCluster,
}

/// A temporary copy of an export.
pub(super) struct Trial {
    dir: TempDir,
    /// Has the programs that the reader is asked to install.
    search_path: OsString,
}

impl Trial {
    pub(super) fn of(export: &Path, bundle: &Bundle) -> anyhow::Result<Trial> {
        let installed = bundle.files.programs.iter().filter_map(|path| path.parent().map(Path::to_owned));
        Trial::new(export, installed, &bundle.withheld)
    }

    /// `installed` are directories with programs that are not on the `PATH`. `withheld` are the files that
    /// the reader must supply or complete, each with its place.
    pub(super) fn new(
        export: &Path,
        installed: impl IntoIterator<Item = PathBuf>,
        withheld: &[(PathBuf, PathBuf)],
    ) -> anyhow::Result<Trial> {
        let (dir, installed) = (tempfile::tempdir()?, installed.into_iter());
        copy_tree(&export.join("."), dir.path())?;
        fs::set_permissions(&dir, PermissionsExt::from_mode(0o700))?;
        for (original, place) in withheld {
            fs::copy(original, dir.path().join(place)).with_context(|| original.display().to_string())?;
        }
        let search_path =
            env::join_paths(installed.chain(env::split_paths(&env::var_os("PATH").unwrap_or_default())))?;
        Ok(Trial { dir, search_path })
    }

    /// Runs the system briefly and without faults. The verdict does not matter.
    pub(super) fn set_up(&self, bundle: &Bundle) -> SetUp {
        say("starting the system from a copy of the export");
        match self.start(&bundle.schedule) {
            Ok(()) => SetUp::Works,
            Err(error) if bundle.needs_input || self.start(&bundle.original).is_err() => {
                SetUp::Unchecked(error)
            }
            Err(error) => SetUp::Broken(error),
        }
    }

    /// Runs an `ordeal` command in the copy.
    pub(super) fn run(&self, subcommand: &str, args: &[&str]) -> anyhow::Result<Output> {
        let mut command = child::command(subcommand);
        if subcommand == "run" {
            let guidance = Guidance { skipped_replays: SkippedReplays::All, ..Guidance::default() };
            command.args(RunRequest { guidance: Some(guidance), ..RunRequest::default() }.flags());
        }
        command.args(args).args(["--json", "--store", "runs"]).current_dir(&self.dir);
        command.env("PATH", &self.search_path).output().context("start ordeal")
    }

    fn start(&self, schedule: &Schedule) -> anyhow::Result<()> {
        let mut schedule = schedule.clone();
        schedule.entries.clear();
        (schedule.options.repeat, schedule.options.upgrade_from, schedule.options.memory) =
            (None, None, None);
        fs::write(self.dir.path().join("trial"), schedule.to_string())?;
        let output = self.run("run", &["--schedule", "trial", "--time", RUN_TIME])?;
        let summary: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let mut findings = summary["findings"].as_array().into_iter().flatten();
        let failure =
            findings.find(|it| it["code"] == Cause::SetUp.code() || it["code"] == Cause::Cluster.code());
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = match failure {
            Some(finding) => finding["what"].as_str().unwrap_or_default(),
            None if summary["findings"].is_array() => return Ok(()),
            None => stderr.split_once("error: ").map_or(&*stderr, |(_, error)| error),
        };
        // The copy is about to be deleted, and its logs with it.
        let reason = reason.replace(&format!("{}/", self.dir.path().display()), "");
        let lines = reason.lines().filter(|line| !(line.starts_with("hint: ") && line.contains("runs/")));
        Err(anyhow!(Vec::from_iter(lines).join("\n")))
    }
}
