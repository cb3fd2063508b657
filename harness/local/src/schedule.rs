//! The file with the faults that were given by hand, as a schedule for `ordeal run`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use ordeal_base::files;
use ordeal_client::wire::NodeId;
use ordeal_plan::node_names::NodeNames;
use ordeal_plan::{Entry, Options, Schedule};
use ordeal_run::nemesis::manual::CALM_MS;
use ordeal_system::file::FILE_NAME;
use ordeal_system::{ExternalSystem, System};

use super::control::{self, Request};
use super::dir_flag;

const FILE: &str = "faults.schedule";

pub(super) struct ScheduleFile {
    path: PathBuf,
    options: Options,
    names: NodeNames,
}

impl ScheduleFile {
    /// `options` describe the cluster.
    pub(super) fn new(
        dir: &Path,
        mut options: Options,
        system: Option<&ExternalSystem>,
    ) -> anyhow::Result<Self> {
        let mut names = NodeNames::default();
        if let Some(system) = system {
            options.system = Some(std::path::absolute(dir.join(FILE_NAME))?.display().to_string());
            names = NodeNames::of(&system.capabilities());
        }
        Ok(ScheduleFile { path: dir.join(FILE), options, names })
    }

    /// Follows a change of the cluster's nodes. A run numbers its own without gaps.
    pub(super) fn set_nodes(&mut self, nodes: &[NodeId]) {
        self.options.nodes = nodes.last().map(|node| node.0);
    }

    /// The schedule of the last start stays until this one has a fault.
    pub(super) fn save(&self, faults: Vec<Entry>) -> anyhow::Result<()> {
        let Some(end_ms) = faults.iter().map(Entry::until_ms).max() else { return Ok(()) };
        let time = Some(Duration::from_secs((end_ms + CALM_MS).div_ceil(1_000)));
        let schedule = Schedule { options: Options { time, ..self.options.clone() }, entries: faults };
        let text = self.names.annotate(&schedule.to_string());
        files::replace(&self.path, text.as_bytes(), files::ORDINARY)
            .with_context(|| format!("write {}", self.path.display()))
    }
}

/// Returns the schedule of the cluster in `dir`, which need not run.
pub(super) fn read(dir: &Path) -> anyhow::Result<String> {
    // A fault that is still active has grown longer since the file was written.
    let _not_running = control::send(dir, &Request::SaveSchedule);
    std::fs::read_to_string(dir.join(FILE)).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => anyhow!(
            "no cluster in {} has had a fault\nhint: give it one, as with: ordeal cluster fault 'kill leader for 5'{}",
            dir.display(),
            dir_flag(dir)
        ),
        _ => control::unreachable(dir, &error),
    })
}
