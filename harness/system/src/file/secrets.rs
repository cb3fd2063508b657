//! Finds the secrets in a system file and in the files that it names, and masks them in its stored copy.

use std::path::Path;
use std::sync::LazyLock;

use ordeal_output::secrets;
use ordeal_output::secrets::Marks;
use regex_lite::Regex;
use toml::{Table, Value};

use super::SystemSummary;
use super::engine::has_tags;

/// The key that lists the secrets which no rule would recognize.
pub(crate) const DECLARED: &str = "secrets";
/// Where containers expect their secrets.
const SECRETS_DIR: &str = "/run/secrets/";
/// The tables whose keys are names that the user has chosen.
const NAMED_SETTINGS: [&str; 6] = ["env", "parameters", "vary", "vary_fast", "options", "headers"];
/// The keys whose values say what something is called.
const NAMES: [&str; 5] = ["name", "image", "hostname", "aliases", "user"];
/// The keys that hold prose, patterns or ids.
const NO_SETTINGS: [&str; 7] = [
    "description",
    "install",
    "digests",
    "expect",
    "crash_patterns",
    "accepted_crashes",
    "corruption_patterns",
];
/// The keys that hold Ordeal's own words, ids and paths.
const OWN_VALUES: [&str; 6] = ["here", "digests", "disk", "workloads", "faults", "builtin"];

static HERE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{\{-?\s*here\s*-?\}\}").expect("valid"));

struct Search<'a> {
    marks: &'a mut Marks,
    here: &'a Path,
}

/// Marks the secrets of a system file whose relative paths begin at `here`. Returns a warning for each declared secret
/// that does not exist.
pub fn mark_system(table: &Table, here: &Path) -> Vec<String> {
    let declared = table.get(DECLARED).map(texts).unwrap_or_default();
    secrets::mark(|marks| {
        for name in &declared {
            marks.declare(name);
            marks.private_file(&here.join(name));
        }
        Search { marks, here }.table(table);
    });
    let unknown = declared.iter().filter(|name| !here.join(name).is_file() && !secrets::has_name(name));
    unknown
        .map(|name| format!("`{DECLARED}` lists {name:?}, which is no parameter, variable or file"))
        .collect()
}

/// Masks each string by itself, so that its quoting stays right.
pub fn mask_table(table: &mut Table) {
    for (key, value) in table.iter_mut().filter(|(key, _)| !OWN_VALUES.contains(&key.as_str())) {
        mask_value(value, NAMED_SETTINGS.contains(&key.as_str()));
    }
}

/// Undoes [`mask_table`]. Stored files may have placeholders in their keys too.
pub fn restore_table(table: &mut Table) {
    for (key, mut value) in std::mem::take(table) {
        restore_value(&mut value);
        table.insert(secrets::restore(&key).into_owned(), value);
    }
}

impl SystemSummary {
    /// Masks the values of the parameters, for a summary that is to be printed.
    #[must_use]
    pub fn masked(mut self) -> SystemSummary {
        for (_, value) in &mut self.parameters {
            mask_value(value, true);
        }
        for value in self.vary.values_mut().chain(self.vary_fast.values_mut()).flatten() {
            *value = secrets::mask_setting(value);
        }
        self
    }
}

/// In a named setting, a number may be written as a string.
fn mask_value(value: &mut Value, is_named: bool) {
    match value {
        Value::Table(table) if !is_named => mask_table(table),
        Value::Table(table) => {
            for (_, inner) in table {
                mask_value(inner, is_named);
            }
        }
        Value::Array(values) => {
            for inner in values {
                mask_value(inner, is_named);
            }
        }
        Value::String(text) => *text = secrets::mask_setting(text),
        Value::Integer(number) if is_named => {
            let masked = secrets::mask_setting(&number.to_string());
            if masked != number.to_string() {
                *value = masked.into();
            }
        }
        _ => {}
    }
}

fn restore_value(value: &mut Value) {
    match value {
        Value::String(text) => *text = secrets::restore(text).into_owned(),
        Value::Array(values) => {
            for inner in values {
                restore_value(inner);
            }
        }
        Value::Table(table) => restore_table(table),
        _ => {}
    }
}

impl Search<'_> {
    fn table(&mut self, table: &Table) {
        for (key, value) in table.iter().filter(|(key, _)| !NO_SETTINGS.contains(&key.as_str())) {
            match (key.as_str(), value) {
                (key, Value::Table(settings)) if NAMED_SETTINGS.contains(&key) => self.settings(settings),
                ("inline_files", Value::Table(files)) => self.inline_files(files),
                ("dir", Value::String(dir)) if !dir.starts_with(['.', '/', '{']) => {
                    self.text(key, &format!("./{dir}"));
                }
                ("volumes", volumes) => self.volumes(&texts(volumes)),
                (key, names) if NAMES.contains(&key) => {
                    for name in texts(names) {
                        self.marks.setting(key, &name);
                    }
                }
                (key, value) => self.value(key, value),
            }
        }
    }

    fn value(&mut self, key: &str, value: &Value) {
        match value {
            Value::Table(table) => self.table(table),
            Value::String(text) => self.text(key, text),
            Value::Array(values) => {
                // A template in place of a value is no secret, and the flag before it has no other value.
                let literal = |word: String| if has_tags(&word) { String::new() } else { word };
                self.marks.arguments(&Vec::from_iter(texts(value).into_iter().map(literal)));
                for inner in values {
                    self.value("URL", inner);
                }
            }
            _ => {}
        }
    }

    fn text(&mut self, name: &str, text: &str) {
        self.marks.text(name, text);
        self.marks.named_files(&HERE.replace_all(text, "."), self.here);
    }

    fn settings(&mut self, settings: &Table) {
        for (name, value) in settings {
            for text in texts(value) {
                if !has_tags(&text) {
                    self.marks.setting(name, &text);
                }
                self.text(name, &text);
            }
        }
    }

    fn inline_files(&mut self, files: &Table) {
        for (path, file) in files {
            let text = file.get("text").and_then(Value::as_str).unwrap_or_default();
            if let Some(name) = path.strip_prefix(SECRETS_DIR) {
                self.marks.secret(name, text.trim());
            }
            self.marks.text("URL", text);
        }
    }

    fn volumes(&mut self, volumes: &[String]) {
        for (source, target) in volumes.iter().filter_map(|volume| volume.split_once(':')) {
            let source = HERE.replace_all(source, ".");
            if target.starts_with(SECRETS_DIR) {
                self.marks.private_file(&self.here.join(&*source));
            }
            self.marks.named_files(&source, self.here);
        }
    }
}

/// Returns a string or a number, or those of a list.
fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::String(text) => vec![text.clone()],
        Value::Integer(number) => vec![number.to_string()],
        Value::Array(values) => values.iter().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}
