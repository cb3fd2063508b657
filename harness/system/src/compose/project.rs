//! A Compose project as one document without variables, and what its services share: its name, directory and profiles.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use ordeal_base::text::printable;
use ordeal_history::display::shell_word;
use serde_json::Value;

use super::files::Files;
use super::merge::Compose;
use super::values::{Object, is_off, strings, text};
use super::variables::Variables;
use super::yaml::{self, Parsed};
use crate::file::source::read_text;

pub(super) struct Project {
    /// Docker's project name, with which the names of its images, containers and networks begin.
    pub(super) name: String,
    pub(super) files: Files,
    /// The top-level keys.
    pub(super) top: Object,
    pub(super) variables: Variables,
    profiles: BTreeSet<String>,
}

impl Project {
    /// Loads a compose file, or the project in a directory. The assignments in `set` are variables.
    pub(super) fn load(path: &Path, set: &[String]) -> anyhow::Result<Project> {
        let mut variables = Variables::new(set);
        let files = Files::find(path, &mut variables)?;
        let profiles = variables.setting("COMPOSE_PROFILES").unwrap_or_default();
        let profiles = profiles.split(',').map(|profile| profile.trim().to_owned()).collect();
        let mut project = Project { name: String::new(), files, top: Object::new(), variables, profiles };
        let subject = match yaml::parse(&project.files.text)? {
            _ if !project.files.overrides.is_empty() => project.override_names(),
            Parsed::NeedsMerge(subject) => subject,
            Parsed::Document(document) => {
                project.read(document)?;
                let Some(subject) = project.key_to_merge() else { return Ok(project) };
                subject
            }
        };
        project.merge(&subject)?;
        Ok(project)
    }

    /// Returns whether a service has no profiles, or one that is selected.
    pub(super) fn is_active(&self, service: &Value) -> anyhow::Result<bool> {
        let own = strings(service.get("profiles")).context("profiles")?;
        Ok(own.is_empty()
            || self.profiles.contains("*")
            || own.iter().any(|name| self.profiles.contains(name)))
    }

    /// Returns the name that `docker compose build` gives the image of a service without `image`.
    pub(super) fn built_image(&self, service: &str) -> String {
        let separator = if self.variables.is_on("COMPOSE_COMPATIBILITY") { '_' } else { '-' };
        format!("{}{separator}{service}", self.name)
    }

    /// Returns a path of the file with its `~` replaced. It starts with `.` unless it is absolute and outside the project.
    pub(super) fn host_path(&self, path: &str) -> anyhow::Result<PathBuf> {
        let path = match path.strip_prefix('~') {
            Some(rest) => {
                let home = self.variables.value("HOME")?.context("`~` needs the variable HOME")?;
                Path::new(&home).join(rest.trim_start_matches('/'))
            }
            None => PathBuf::from(path),
        };
        let relative = path.strip_prefix(&self.files.dir).unwrap_or(&path);
        Ok(Path::new(".").join(relative).components().collect())
    }

    /// Replaces the variables of the only file. Its `name` comes first, because that is a variable for the rest.
    fn read(&mut self, mut document: Value) -> anyhow::Result<()> {
        let mut head = serde_json::json!({"name": document.get("name")});
        self.variables.replace_in(&mut head)?;
        self.choose_name(&head["name"])?;
        self.variables.replace_in(&mut document)?;
        self.top = top_level(document)?;
        Ok(())
    }

    fn choose_name(&mut self, declared: &Value) -> anyhow::Result<()> {
        let declared = (!declared.is_null()).then(|| text(declared)).transpose().context("name")?;
        let candidates =
            [self.variables.setting("COMPOSE_PROJECT_NAME"), declared, Some(self.files.dir_name())];
        let mut names = candidates.into_iter().flatten().map(|name| normalize(&name));
        self.name = names.find(|name| !name.is_empty()).unwrap_or("compose".to_owned());
        self.variables.set_project_name(&self.name);
        Ok(())
    }

    /// Names a key that refers to another file or service, if there is one.
    fn key_to_merge(&self) -> Option<String> {
        if self.top.get("include").is_some_and(|files| !is_off(files)) {
            return Some("`include`".to_owned());
        }
        let mut services = self.top.get("services")?.as_object()?.iter();
        let (name, _) =
            services.find(|(_, keys)| !keys["extends"].is_null() && self.is_active(keys).unwrap_or(true))?;
        Some(format!("services.{}: `extends`", printable(name)))
    }

    fn override_names(&self) -> String {
        let name = |path: &PathBuf| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let names = Vec::from_iter(self.files.overrides.iter().map(name)).join(", ");
        let origin = if self.variables.setting("COMPOSE_FILE").is_some() { " from COMPOSE_FILE" } else { "" };
        format!("merging {}{origin}", printable(&names))
    }

    /// Replaces the document by the one that Docker makes of all files. `subject` is the reason.
    fn merge(&mut self, subject: &str) -> anyhow::Result<()> {
        let Some(compose) = Compose::find() else {
            let alone =
                format!("; to test one file alone, name {}", shell_word(&self.files.main.to_string_lossy()));
            bail!(
                "{subject} needs `docker compose config`, and Docker Compose is not installed\n\
                 hint: install it (it needs no engine), or test a file that the command has printed elsewhere{}",
                if self.files.overrides.is_empty() { String::new() } else { printable(&alone) }
            );
        };
        self.variables.note_mentioned(&self.files.text);
        for text in self.files.overrides.iter().filter_map(|path| read_text(path).ok()) {
            self.variables.note_mentioned(&text);
        }
        let document = compose.merge(&self.files, &self.variables)?;
        self.choose_name(&document["name"])?;
        self.top = top_level(document)?;
        Ok(())
    }
}

fn top_level(document: Value) -> anyhow::Result<Object> {
    let Value::Object(top) = document else { bail!("expected a mapping with the key `services`") };
    const KEYS: [&str; 9] =
        ["services", "name", "version", "include", "volumes", "networks", "configs", "secrets", "models"];
    match top.keys().find(|key| !KEYS.contains(&key.as_str()) && !key.starts_with("x-")) {
        Some(key) => bail!("unknown top-level key \"{}\"", printable(key)),
        None => Ok(top),
    }
}

/// Keeps the characters that Docker allows in a project name.
fn normalize(name: &str) -> String {
    let mut name = name.to_lowercase();
    name.retain(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter));
    name.trim_start_matches(['_', '-']).to_owned()
}
