//! Which builds of the system and of Ordeal a night has tested with.

use std::fmt;
use std::path::PathBuf;

use ordeal_base::text::one_line;
use ordeal_lab::sandbox::exec::SELF;
use ordeal_system::build::hash_files;
use ordeal_system::{ExternalSystem, System};
use serde::{Deserialize, Serialize};

use super::config::Settings;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// The user's name for it, such as a commit.
    pub label: Option<String>,
    pub system: String,
    pub(super) ordeal: String,
}

impl Build {
    pub fn of(settings: &Settings, system: Option<&ExternalSystem>, label: Option<String>) -> Build {
        let hash = hash_files([SELF.into()]).map(|hash| format!(", {hash}")).unwrap_or_default();
        let ordeal = format!("{}{hash}", env!("CARGO_PKG_VERSION"));
        let system = match system {
            // Each run reports that error.
            Some(system) => system.build().unwrap_or_else(|| "unknown".to_owned()),
            None => hash_files(programs(settings)).unwrap_or_else(|| ordeal.clone()),
        };
        Build { label, system, ordeal }
    }

    /// Whether the label and the version of the system are equal.
    pub(super) fn has_same_system(&self, other: &Build) -> bool {
        (&self.label, &self.system) == (&other.label, &other.system)
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&one_line(&match &self.label {
            Some(label) => format!("{label} ({})", self.system),
            None => self.system.clone(),
        }))
    }
}

/// Returns the executables that flags name, and what the words of the commands to crash may stand for.
fn programs(settings: &Settings) -> Vec<PathBuf> {
    let target = settings.target_options().unwrap_or_default();
    let mut paths = Vec::from_iter(target.node_bin.into_iter().chain(target.test_bin));
    let search_path = Vec::from_iter(std::env::var_os("PATH").iter().flat_map(std::env::split_paths));
    for command in settings.config.profiles.iter().filter_map(|profile| profile.command()) {
        let words = shlex::split(&command).unwrap_or_default();
        let program = words
            .first()
            .and_then(|name| search_path.iter().map(|dir| dir.join(name)).find(|it| it.is_file()));
        paths.extend(
            program.into_iter().chain(words.into_iter().map(PathBuf::from).filter(|path| path.is_absolute())),
        );
    }
    paths
}
