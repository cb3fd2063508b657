//! Lets `docker compose config` merge a project that has override files, `extends` or `include`.
//!
//! The rules for merging differ from key to key and grow with each release, so Ordeal has no copy of them. The command
//! needs no engine. It also replaces the variables, because each included file has a `.env` of its own.

use std::fs::File;
use std::io::{Read, Seek};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use regex_lite::Regex;
use serde_json::Value;

use super::EXTENSION;
use super::files::Files;
use super::values::{Object, TEXT_BYTES_MAX};
use super::variables::{self, Pairs, Variables};
use super::yaml::{self, Parsed};
use crate::file::child;

const PROGRAMS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
const TIMEOUT: Duration = Duration::from_secs(60);

/// An installed Docker Compose.
pub(super) struct Compose {
    words: &'static [&'static str],
}

struct Output {
    document: String,
    warnings: String,
}

impl Compose {
    pub(super) fn find() -> Option<Compose> {
        let mut candidates = PROGRAMS.into_iter().map(|words| Compose { words });
        // Docker's client may be installed without the plugin.
        candidates.find(|compose| {
            let mut command = compose.command();
            command.arg("version");
            child::run(command, TIMEOUT).is_ok()
        })
    }

    /// Returns the merged project, in which no variables are left. Tells `variables` which were used or unset.
    pub(super) fn merge(&self, files: &Files, variables: &Variables) -> anyhow::Result<Value> {
        let context = || format!("`{} config`", self.words.join(" "));
        let mut assigned = variables.assigned.clone();
        assigned.retain(|name, _| variables::is_name(name));
        let output = self.config(files, &assigned, &[]).with_context(context)?;
        let unset = Regex::new(r#"The \\?"?(\w+)\\?"? variable is not set"#).expect("a valid expression");
        for found in unset.captures_iter(&output.warnings) {
            variables.note_unset(&found[1]);
        }
        for name in assigned.keys() {
            if self.depends_on(files, &assigned, name, &output.document) {
                variables.note_used(name);
            }
        }
        // Docker's YAML loses the indentation of a text that starts with an empty line. Version 1 has no other format.
        match self.config(files, &assigned, &["--format=json"]) {
            Ok(json) => combine(&json.document, &output.document),
            Err(_) => parse_yaml(&output.document),
        }
        .with_context(context)
    }

    /// Returns whether the project changes without an assignment or with another value. Docker does not say which
    /// variables it has used, and a misspelled `--set` must not pass.
    fn depends_on(&self, files: &Files, assigned: &Pairs, name: &str, document: &str) -> bool {
        let differs =
            |pairs: &Pairs| !self.config(files, pairs, &[]).is_ok_and(|other| other.document == document);
        let mut changed = assigned.clone();
        let value = changed.remove(name).unwrap_or_default();
        if differs(&changed) {
            return true;
        }
        changed.insert(name.to_owned(), value + "1");
        differs(&changed)
    }

    fn config(&self, files: &Files, assigned: &Pairs, flags: &[&str]) -> anyhow::Result<Output> {
        let mut command = self.command();
        match &files.named_dir {
            Some(dir) => command.current_dir(dir),
            None => command.arg("--file").arg(&files.main),
        };
        let mut stdout = tempfile::tempfile().context("create a temporary file")?;
        let stderr = crate::file::output::Output::new()?;
        command.arg("config").args(flags).envs(assigned).stdin(Stdio::null()).stdout(stdout.try_clone()?);
        let status = child::wait(&mut command, &stderr, TIMEOUT, &|| check_size(&stdout))?;
        ensure!(status.success(), "failed with {status}{}", stderr.end().quoted_tail());
        // Docker doubles every dollar sign, even in keys.
        Ok(Output { document: read_all(&mut stdout)?.replace("$$", "$"), warnings: stderr.end().masked() })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.words[0]);
        command.args(&self.words[1..]);
        command
    }
}

/// Returns the project in JSON, with the `x-ordeal` keys that only its YAML has.
fn combine(json: &str, yaml: &str) -> anyhow::Result<Value> {
    let mut project: Object = serde_json::from_str(json).context("its output")?;
    if yaml.contains(EXTENSION) {
        let full = parse_yaml(yaml)?;
        let extension = |keys: &Value| Some((EXTENSION.to_owned(), keys.get(EXTENSION)?.clone()));
        project.extend(extension(&full));
        for (name, service) in
            project.get_mut("services").and_then(Value::as_object_mut).into_iter().flatten()
        {
            if let Value::Object(keys) = service {
                keys.extend(extension(&full["services"][name]));
            }
        }
    }
    Ok(project.into())
}

fn parse_yaml(text: &str) -> anyhow::Result<Value> {
    match yaml::parse(text)? {
        Parsed::Document(document) => Ok(document),
        Parsed::NeedsMerge(subject) => bail!("its output still has {subject}"),
    }
}

fn check_size(output: &File) -> anyhow::Result<()> {
    ensure!(output.metadata()?.len() <= TEXT_BYTES_MAX as u64, "it prints over {} MiB", TEXT_BYTES_MAX >> 20);
    Ok(())
}

fn read_all(output: &mut File) -> anyhow::Result<String> {
    check_size(output)?;
    let mut bytes = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}
