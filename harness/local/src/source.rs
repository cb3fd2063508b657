//! The system of a local cluster: the file that it was started from, and the copy in its directory.
//!
//! Each start reads the file as it is then, with the parameters that the user has set. The copy says how the cluster last
//! ran, so that the start can carry the changes over. It also stands in for a preset, and for a file that is gone.

use std::path::Path;

use anyhow::{Context, ensure};
use ordeal_builtin::resize::NODES_MAX;
use ordeal_output::progress::say;
use ordeal_system::file::{FILE_NAME, PRESETS};
use ordeal_system::{ExternalSystem, System};
use serde::{Deserialize, Serialize};

use super::manifest::ClusterManifest;
use super::{UpArgs, dir_flag};

/// Earlier releases kept the path of a compose file here, and of no other.
const COMPOSE_SOURCE: &str = "compose-source";

/// A system file or a compose file, with the user's assignments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Source {
    path: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    set: Vec<String>,
}

/// The system that a start has chosen.
pub(super) struct Chosen {
    pub(super) system: ExternalSystem,
    /// Absent for a preset, and if it is not known.
    source: Option<Source>,
}

impl Source {
    fn read(dir: &Path) -> anyhow::Result<Option<Source>> {
        if let Some(source) = ClusterManifest::read(dir)?.and_then(|manifest| manifest.source) {
            return Ok(Some(source));
        }
        let Ok(path) = std::fs::read_to_string(dir.join(COMPOSE_SOURCE)) else { return Ok(None) };
        Ok(Some(Source { path, set: load_copy(dir, &[])?.definition().assignments() }))
    }

    fn exists(&self) -> bool {
        Path::new(&self.path).exists()
    }

    fn load(&self) -> anyhow::Result<ExternalSystem> {
        ExternalSystem::load(&self.path, &self.set)
    }

    /// Adds assignments, each in place of an earlier one of its parameter.
    fn assign(&mut self, assignments: &[String]) {
        for assignment in assignments {
            self.set.retain(|earlier| earlier.split('=').next() != assignment.split('=').next());
            self.set.push(assignment.clone());
        }
    }
}

impl Chosen {
    /// Loads the system that the flags name or the directory remembers, and applies its default size to `args`.
    pub(super) fn of(args: &mut UpArgs) -> anyhow::Result<Option<Chosen>> {
        let has_copy = args.dir.join(FILE_NAME).exists();
        let is_new = !args.dir.join(ClusterManifest::FILE).exists();
        let hint = "hint: name another --dir";
        ensure!(
            !(is_new && has_copy),
            "{} does not belong to a cluster\n{hint}",
            args.dir.join(FILE_NAME).display()
        );
        let Some(chosen) = Chosen::load(args, has_copy)? else { return Ok(None) };
        let system = &chosen.system;
        ensure!(
            is_new || (has_copy && load_copy(&args.dir, &[])?.summary().name == system.summary().name),
            "{} holds the data of another system\n{hint}",
            args.dir.display()
        );
        if is_new && args.nodes.is_none() {
            let nodes = system.definition().defaults(None)?["nodes"].parse().ok();
            let nodes = nodes.filter(|nodes| (1..=NODES_MAX).contains(nodes));
            args.nodes =
                Some(nodes.with_context(|| format!("[defaults]: `nodes` must be 1 to {NODES_MAX}"))?);
        }
        if let Some(nodes) = args.nodes {
            system.definition().check_size(nodes)?;
        }
        system.check_installed()?;
        system.definition().check_network(args.net)?;
        Ok(Some(chosen))
    }

    fn load(args: &UpArgs, has_copy: bool) -> anyhow::Result<Option<Chosen>> {
        if let Some(name) = &args.system {
            let system = ExternalSystem::load(name, &args.set)?;
            let mut source = None;
            if PRESETS.iter().all(|(preset, _)| preset != name) {
                source = Some(Source {
                    path: std::path::absolute(name)?.display().to_string(),
                    set: args.set.clone(),
                });
            }
            return Ok(Some(Chosen { system, source }));
        }
        if !has_copy {
            return Ok(None);
        }
        let Some(mut source) = Source::read(&args.dir)? else {
            return Ok(Some(Chosen { system: load_copy(&args.dir, &args.set)?, source: None }));
        };
        source.assign(&args.set);
        if !source.exists() {
            return Ok(Some(Chosen { system: load_copy(&args.dir, &args.set)?, source: Some(source) }));
        }
        let system = source.load().map_err(|error| match source.set.len() > args.set.len() {
            true => error.context("the cluster remembers its --set flags\nhint: --system forgets them"),
            false => error,
        })?;
        Ok(Some(Chosen { system, source: Some(source) }))
    }

    /// Stores the system in the cluster's directory, unless the nodes could not follow its changes.
    pub(super) fn save(&self, args: &UpArgs, manifest: &mut ClusterManifest) -> anyhow::Result<()> {
        let dir = &args.dir;
        let mut source = self.source.clone();
        if dir.join(FILE_NAME).exists() {
            let copy = load_copy(dir, &[])?;
            let set = source.as_ref().map_or(&args.set, |source| &source.set);
            let reconfiguration = self.system.reconfiguration();
            if !self.system.has_settings_of(&copy) {
                let is_set_up = ordeal_cluster::is_set_up(dir);
                for warning in reconfiguration.take_over(&copy, set, dir, &manifest.node_ids(), is_set_up)? {
                    say(&format!("warning: {warning}"));
                }
                if let Some(source) = &source
                    && args.system.is_none()
                    && args.set.is_empty()
                {
                    say(&format!(
                        "note: the system file {} has changed, and the cluster follows it",
                        source.path
                    ));
                }
            }
        }
        if let Some(source) = &mut source {
            if !source.exists() {
                say(&format!(
                    "warning: the system file {} is gone, so its saved copy runs; --system names another",
                    source.path
                ));
            }
            // The next start may come from another shell.
            if self.system.definition().is_compose() {
                source.assign(&from_environment(&self.system));
            }
        }
        self.system.save_private(dir)?;
        manifest.source = source;
        manifest.write(dir)?;
        let _absent = std::fs::remove_file(dir.join(COMPOSE_SOURCE));
        Ok(())
    }
}

/// Fails if the cluster in `dir` could not start from its system file as that is now.
pub(super) fn check(dir: &Path) -> anyhow::Result<()> {
    match Source::read(dir)? {
        Some(source) if source.exists() => source.load().map(drop),
        _ => Ok(()),
    }
}

/// Says so if the file of the cluster in `dir` has been edited since its start.
pub(super) fn warn_if_edited(dir: &Path) {
    let Ok(Some(source)) = Source::read(dir) else { return };
    let Ok(copy) = load_copy(dir, &[]) else { return };
    if source.exists() && !source.load().is_ok_and(|today| today.has_settings_of(&copy)) {
        let flag = dir_flag(dir);
        say(&format!(
            "warning: the system file {} has changed, but the nodes still start as it was\n\
             hint: apply it with: ordeal cluster down{flag}; ordeal cluster up --detach{flag}",
            source.path
        ));
    }
}

fn load_copy(dir: &Path, set: &[String]) -> anyhow::Result<ExternalSystem> {
    ExternalSystem::load(&dir.join(FILE_NAME).to_string_lossy(), set)
}

/// Returns the assignments of a compose file's variables that this process's environment has made.
fn from_environment(system: &ExternalSystem) -> Vec<String> {
    let mut assignments = system.definition().assignments();
    assignments.retain(|assignment| {
        let (name, value) = assignment.split_once('=').unwrap_or_default();
        std::env::var_os(name).is_some_and(|own| own == value)
    });
    assignments
}
