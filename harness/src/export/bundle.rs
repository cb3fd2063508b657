//! Collects the files that a schedule needs on another machine, and makes their paths relative.
//!
//! The directory of a system file may hold anything, so only the files that it names are taken, and those beside them
//! that these mention.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, ensure};
use toml::{Table, Value};

use super::redact::{Redactor, is_secret_name};
use crate::artifacts::RunDir;
use crate::plan::{Options, Script};
use crate::system::external::FILE_NAME;

/// The directory of the files in an export.
pub(super) const DIR: &str = "system";

const BYTES_MAX: u64 = 64 << 20;
const FILES_MAX: usize = 1_000;
/// Scripts import each other by their names without these endings.
const SCRIPT_ENDINGS: [&str; 8] = ["py", "sh", "js", "mjs", "rb", "lua", "pl", "tcl"];

/// The files of the system under test.
#[derive(Default)]
pub(super) struct Bundle {
    /// The directory to which they are relative.
    pub(super) system_dir: Option<PathBuf>,
    /// The system file.
    pub(super) table: Option<Table>,
    files: BTreeSet<PathBuf>,
    bytes: u64,
    /// The programs and values that a reader has to supply.
    pub(super) notes: Vec<String>,
}

impl Bundle {
    /// Collects the files, and points the schedule at their copies.
    pub(super) fn of(
        run: &RunDir,
        script: &mut Script,
        options: &mut Options,
        included: &[PathBuf],
    ) -> anyhow::Result<Bundle> {
        let mut bundle = Bundle::default();
        if options.system.is_some() && !options.is_maelstrom() {
            bundle.add_system_file(run)?;
            // The stored file has the parameters that were in effect.
            (options.system, options.set) = (Some(format!("{DIR}/{FILE_NAME}")), Vec::new());
        } else if let Some(path) = &mut script.asked.node_bin {
            bundle.system_dir = path.parent().map(Path::to_owned);
            *path = Path::new(DIR).join(file_name(path));
            bundle.add(Path::new(&file_name(path)));
            for argument in &mut script.asked.node_args {
                bundle.relocate(argument, DIR);
            }
        }
        for (flag, path) in
            [("--test-bin", &mut options.test_bin), ("--upgrade-from", &mut options.upgrade_from)]
        {
            if let Some(path) = path {
                *path = file_name(path).into();
                bundle
                    .notes
                    .push(format!("The executable {} is not included: name it with {flag}.", path.display()));
            }
        }
        for path in included {
            let system_dir = bundle
                .system_dir
                .as_ref()
                .and_then(|system_dir| system_dir.canonicalize().ok())
                .unwrap_or_default();
            let inside = path
                .canonicalize()
                .ok()
                .and_then(|path| Some(path.strip_prefix(&system_dir).ok()?.to_owned()));
            let inside = inside.filter(|it| it.is_relative()).with_context(|| {
                format!("--include {}: not found in the directory of the system's files", path.display())
            })?;
            bundle.add(&inside);
        }
        Ok(bundle)
    }

    pub(super) fn write(&mut self, out: &Path, redactor: &Redactor) -> anyhow::Result<()> {
        let Some(system_dir) = &self.system_dir else { return Ok(()) };
        let dir = out.join(DIR);
        fs::create_dir(&dir)?;
        for name in &self.files {
            let (from, to) = (system_dir.join(name), dir.join(name));
            let bytes = fs::read(&from).with_context(|| from.display().to_string())?;
            let text = String::from_utf8_lossy(&bytes);
            let (redacted, is_text) = (redactor.text(&text), std::str::from_utf8(&bytes).is_ok());
            if redacted != text {
                let action = if is_text { "was changed" } else { "is not included" };
                self.notes.push(format!(
                    "{DIR}/{} {action}, because it has private paths or values.",
                    name.display()
                ));
            }
            if is_text || redacted == text {
                fs::create_dir_all(to.parent().unwrap_or(&dir))?;
                fs::write(&to, if is_text { redacted.as_bytes() } else { &bytes })?;
                fs::set_permissions(&to, from.metadata()?.permissions())?;
            }
        }
        if let Some(table) = &self.table {
            let (text, redacted) = (table.to_string(), redactor.text(&table.to_string()));
            if redacted != text {
                self.notes
                    .push(format!("{DIR}/{FILE_NAME} was changed, because it has private paths or values."));
            }
            fs::write(dir.join(FILE_NAME), redacted)?;
        }
        Ok(())
    }

    fn add_system_file(&mut self, run: &RunDir) -> anyhow::Result<()> {
        let path = run.path().join(FILE_NAME);
        let parsed =
            fs::read_to_string(&path).map_err(anyhow::Error::from).and_then(|it| Ok(it.parse::<Table>()?));
        let mut table = parsed.with_context(|| path.display().to_string())?;
        let system_dir = table.remove("here");
        ensure!(system_dir.as_ref().is_none_or(Value::is_str), "{}: `here` is not a path", path.display());
        self.system_dir = Some(
            run.path()
                .join(system_dir.as_ref().and_then(Value::as_str).unwrap_or("."))
                .components()
                .collect(),
        );
        table.iter_mut().for_each(|(key, value)| self.visit(key, key, value));
        self.table = Some(table);
        Ok(())
    }

    /// Rewrites the strings of a value with the name `key` in the table `parent`.
    fn visit(&mut self, parent: &str, key: &str, value: &mut Value) {
        match value {
            Value::Table(table) => table.iter_mut().for_each(|(inner, value)| self.visit(key, inner, value)),
            Value::Array(values) => values.iter_mut().for_each(|value| self.visit(parent, key, value)),
            Value::String(text) if parent == "env" && is_secret_name(key) && !text.contains("{{") => {
                text.clear();
                self.notes.push(format!("The value of {key} was removed from {DIR}/{FILE_NAME}."));
            }
            Value::String(_)
                if ["name", "description", "install", "workloads", "faults"].contains(&parent) => {}
            // A parameter is not a template.
            Value::String(text) => {
                self.relocate(text, if parent == "parameters" { "." } else { "{{ here }}" });
            }
            _ => {}
        }
    }

    /// Adds the files that a text names, and replaces their directory with `base`.
    fn relocate(&mut self, text: &mut String, base: &str) {
        let system_dir = self.system_dir.clone().unwrap_or_default();
        let prefix = format!("{}/", system_dir.display());
        let absolute = text.replace("{{system_dir}}/", &prefix).replace("{{ here }}/", &prefix);
        let words = absolute.replace(&prefix, "\0");
        for word in words.split(|it: char| it.is_whitespace() || ":=,\"'".contains(it)) {
            match word.strip_prefix('\0') {
                Some(name) if !name.contains('{') => self.add(Path::new(name)),
                // A bare word may be a directory by chance, as in the working directory of a preset's run.
                None if is_inside(Path::new(word)) && system_dir.join(word).is_file() => {
                    self.add(Path::new(word));
                }
                _ => {}
            }
        }
        *text = text.replace(&prefix, &format!("{base}/"));
        let home = std::env::var_os("HOME").map(PathBuf::from).filter(|home| home.parent().is_some());
        let is_private =
            |path: &Path| path.starts_with("/home") || home.as_ref().is_some_and(|it| path.starts_with(it));
        if is_private(Path::new(text)) && !text.contains([':', ' ']) {
            *text = file_name(Path::new(text));
            self.notes.push(format!(
                "{text} was in a home directory and is not included: put it on the PATH, or set its path."
            ));
        }
    }

    /// Adds a file or a directory, and the files beside it that it mentions.
    fn add(&mut self, name: &Path) {
        let name = PathBuf::from_iter(name.components().filter(|part| *part != Component::CurDir));
        let system_dir = self.system_dir.clone().unwrap_or_default();
        if name.as_os_str().is_empty() || name == Path::new(FILE_NAME) || self.files.contains(&name) {
            return;
        }
        let path = system_dir.join(&name);
        let stays_inside = path
            .canonicalize()
            .ok()
            .zip(system_dir.canonicalize().ok())
            .map(|(it, system_dir)| it.starts_with(system_dir));
        let size = path.metadata().map_or(0, |metadata| metadata.len());
        let obstacle = match stays_inside {
            None => Some("is missing"),
            Some(stays) if !stays || !is_inside(&name) => {
                Some("is outside the directory of the system's files")
            }
            _ if self.bytes + size > BYTES_MAX || self.files.len() >= FILES_MAX => {
                Some("exceeds the size limit")
            }
            _ => None,
        };
        if let Some(obstacle) = obstacle {
            let note = format!("{DIR}/{} is not included, because it {obstacle}.", name.display());
            self.notes.extend((!self.notes.contains(&note) && self.notes.len() < 20).then_some(note));
        } else if path.is_dir() && !path.is_symlink() {
            entries(&path).iter().for_each(|entry| self.add(&name.join(entry)));
        } else if path.is_file() {
            self.bytes += size;
            self.files.insert(name.clone());
            let (text, dir) = (fs::read_to_string(&path).unwrap_or_default(), name.with_file_name(""));
            let words = |is_part: fn(char) -> bool| BTreeSet::from_iter(text.split(move |it| !is_part(it)));
            let names = words(|it| it.is_alphanumeric() || "._-".contains(it));
            let stems = words(|it| it.is_alphanumeric() || it == '_');
            for entry in entries(&system_dir.join(&dir))
                .iter()
                .filter(|entry| system_dir.join(&dir).join(entry).is_file())
            {
                let imported = entry.rsplit_once('.').filter(|(_, ending)| SCRIPT_ENDINGS.contains(ending));
                if (entry.contains('.') && names.contains(&**entry))
                    || imported.is_some_and(|it| stems.contains(it.0))
                {
                    self.add(&dir.join(entry));
                }
            }
        }
    }
}

/// Returns the names in a directory, without hidden files and caches.
fn entries(dir: &Path) -> Vec<String> {
    let names = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| !name.starts_with('.') && name != "__pycache__").collect()
}

fn is_inside(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
