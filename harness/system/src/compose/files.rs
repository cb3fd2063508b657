//! Finds the files of a project as Docker does: its compose files, and those that give its variables values.
//!
//! Naming a directory is like running `docker compose` in it, and naming a file is like `docker compose -f FILE`.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context, ensure};
use ordeal_base::text::printable;

use super::variables::Variables;
use crate::file::source::read_text;

/// The names that Docker looks for in a directory, in its order of preference.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

pub(super) struct Files {
    /// The first compose file. If that is a link, this is the path of the link.
    pub(super) main: PathBuf,
    pub(super) text: String,
    /// The files that must be merged into it.
    pub(super) overrides: Vec<PathBuf>,
    /// An override file that does not apply, because the user named the main file rather than its directory.
    pub(super) skipped_override: Option<PathBuf>,
    /// The directory that the user named, if any.
    pub(super) named_dir: Option<PathBuf>,
    /// The base of relative paths, without links.
    pub(super) dir: PathBuf,
}

impl Files {
    /// Finds the project that `path` names, and adds its `.env` to `variables`.
    pub(super) fn find(path: &Path, variables: &mut Variables) -> anyhow::Result<Files> {
        let path = absolute(path)?;
        let is_dir = path.is_dir();
        let start = if is_dir { &path } else { parent(&path) };
        let listed_env_files = variables.setting("COMPOSE_ENV_FILES");
        let reads_dot_env = listed_env_files.is_none() && !variables.is_on("COMPOSE_DISABLE_ENV_FILE");
        // A directory of that name is often a Python environment.
        let dot_env = |dir: &Path| {
            Vec::from_iter(Some(dir.join(".env")).filter(|file| reads_dot_env && file.is_file()))
        };
        if let Some(list) = listed_env_files {
            let base = if is_dir { start } else { Path::new("") };
            let paths = Vec::from_iter(list.split(',').map(|name| base.join(name.trim())));
            variables.add_files(&paths).context("COMPOSE_ENV_FILES")?;
        }
        variables.add_files(&dot_env(start))?;

        let mut overrides = if is_dir { compose_files(start, variables)? } else { vec![path.clone()] };
        let main = overrides.remove(0);
        if parent(&main) != start {
            variables.add_files(&dot_env(parent(&main)))?;
        }
        let text = read_text(&main).with_context(|| printable(&main.to_string_lossy()))?;
        let has_default_name = !is_dir && NAMES.iter().any(|name| main.ends_with(name));
        Ok(Files {
            text,
            overrides,
            skipped_override: first_existing(start, OVERRIDE_NAMES).filter(|_| has_default_name),
            dir: parent(&main).canonicalize()?,
            named_dir: is_dir.then_some(path),
            main,
        })
    }

    /// Returns the name of the project's directory as the user reached it, which may be that of a link.
    pub(super) fn dir_name(&self) -> String {
        let name = parent(&self.main).file_name().or(self.dir.file_name());
        name.unwrap_or_default().to_string_lossy().into_owned()
    }
}

/// Returns the compose files of a directory: at least one, in the order in which they are merged.
fn compose_files(dir: &Path, variables: &Variables) -> anyhow::Result<Vec<PathBuf>> {
    let Some(list) = variables.setting("COMPOSE_FILE") else {
        let main = first_existing(dir, NAMES).context(
            "the directory has neither a system.toml nor a compose.yaml\nhint: name a system file or a compose file",
        )?;
        return Ok([main].into_iter().chain(first_existing(dir, OVERRIDE_NAMES)).collect());
    };
    let separator = variables.setting("COMPOSE_PATH_SEPARATOR").unwrap_or(":".to_owned());
    let mut paths = Vec::new();
    for name in list.split(&separator) {
        let path = dir.join(name);
        ensure!(
            path.is_file(),
            "COMPOSE_FILE names \"{}\", which is not a file\nhint: correct the variable, or name a compose file",
            printable(name)
        );
        paths.push(path);
    }
    Ok(paths)
}

fn first_existing(dir: &Path, names: [&str; 4]) -> Option<PathBuf> {
    names.into_iter().map(|name| dir.join(name)).find(|path| path.exists())
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Makes a path absolute without resolving links, even those through which the shell reached its working directory.
fn absolute(path: &Path) -> anyhow::Result<PathBuf> {
    if path.is_absolute() {
        return Ok(path.components().collect());
    }
    let real = std::env::current_dir()?;
    let is_current = |dir: &PathBuf| dir.is_absolute() && dir.canonicalize().is_ok_and(|dir| dir == real);
    let shown = std::env::var_os("PWD").map(PathBuf::from).filter(is_current);
    Ok(shown.unwrap_or(real).join(path).components().filter(|part| *part != Component::CurDir).collect())
}
