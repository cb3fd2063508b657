//! The variables of a compose file: where their values come from, and how `${NAME}` and its forms are replaced.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::text::printable;
use ordeal_output::secrets::Marks;
use serde_json::Value;

use super::env_file::{self, Assigned, Format};
use super::values::TEXT_BYTES_MAX;
use crate::file::source::read_text;

const NESTING_MAX: usize = 32;
/// The least that reading a file takes from the budget, so that a list of empty files ends too.
const FILE_COST_BYTES: usize = 1 << 10;

pub(super) type Pairs = BTreeMap<String, String>;

/// The error of `${NAME:?REASON}`.
#[derive(Debug, thiserror::Error)]
#[error("the variable {name} is required: {reason}\nhint: add --set {name}=VALUE")]
pub(super) struct RequiredVariable {
    name: String,
    reason: String,
}

/// The values of `--set`, then those of the environment, then those of `.env`.
#[derive(Default)]
pub(super) struct Variables {
    pub(super) assigned: Pairs,
    from_files: Pairs,
    /// The value of `COMPOSE_PROJECT_NAME`, once it is known.
    project_name: Option<String>,
    used: RefCell<BTreeSet<String>>,
    /// The variables that the file has asked for, wherever their values came from.
    looked_up: RefCell<BTreeSet<String>>,
    unset: RefCell<BTreeSet<String>>,
    /// The size of all values and files that have been used. A small file can use a large value many times.
    spent_bytes: Cell<usize>,
}

impl Variables {
    /// Takes the `NAME=VALUE` assignments of `--set`.
    pub(super) fn new(set: &[String]) -> Variables {
        let pairs = set.iter().filter_map(|assignment| assignment.split_once('='));
        let assigned = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Variables { assigned, ..Variables::default() }
    }

    /// Adds the variables of these files, among which the last wins. Those that have a value keep it.
    pub(super) fn add_files(&mut self, paths: &[impl AsRef<Path>]) -> anyhow::Result<()> {
        let mut pairs = Pairs::new();
        for path in paths {
            self.read_file(path.as_ref(), Format::Compose, &Pairs::new(), &mut pairs)?;
        }
        pairs.append(&mut self.from_files);
        self.from_files = pairs;
        Ok(())
    }

    pub(super) fn set_project_name(&mut self, name: &str) {
        self.project_name = Some(name.to_owned());
    }

    /// Returns a value for use in the file, which counts towards the limit on its size.
    pub(super) fn value(&self, name: &str) -> anyhow::Result<Option<String>> {
        self.look_up(name, &[])
    }

    /// Returns the value of one of Docker's own settings, such as `COMPOSE_FILE`, unless it is empty.
    pub(super) fn setting(&self, name: &str) -> Option<String> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Returns whether one of Docker's own switches, such as `COMPOSE_COMPATIBILITY`, is on.
    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| matches!(&*value.to_lowercase(), "1" | "t" | "true"))
    }

    /// Returns the value of `--set NAME=VALUE`.
    pub(super) fn assignment(&self, name: &str) -> Option<&String> {
        self.assigned.get(name).inspect(|_| self.note_used(name))
    }

    pub(super) fn note_used(&self, name: &str) {
        self.used.borrow_mut().insert(name.to_owned());
    }

    /// Notes the variables in a file in which Docker replaces them.
    pub(super) fn note_mentioned(&self, text: &str) {
        for rest in text.split('$').skip(1).map(|rest| rest.trim_start_matches('{')) {
            self.looked_up.borrow_mut().insert(rest[..name_length(rest)].to_owned());
        }
    }

    pub(super) fn note_unset(&self, name: &str) {
        self.unset.borrow_mut().insert(name.to_owned());
    }

    /// Returns the assignments of `--set` that the file has used.
    pub(super) fn used_assignments(&self) -> Pairs {
        let mut used = self.assigned.clone();
        used.retain(|name, _| self.used.borrow().contains(name));
        used
    }

    /// Returns the variables that were used without a value or a default.
    pub(super) fn unset(&self) -> BTreeSet<String> {
        self.unset.borrow().clone()
    }

    /// Returns a line for the end of an error about an empty value, if a variable is unset.
    pub(super) fn unset_hint(&self) -> String {
        let unset = self.unset.borrow();
        let Some(first) = unset.first() else { return String::new() };
        let names = Vec::from_iter(unset.iter().map(String::as_str)).join(", ");
        format!("\nhint: {}", printable(&format!("add --set {first}=VALUE or export it; unset are: {names}")))
    }

    /// Marks the secrets among the variables of `.env` and those that were used. The `declared` ones are all secret.
    pub(super) fn mark_secrets(&self, declared: &[String], marks: &mut Marks) {
        let value_of = |name: &str| {
            let inherited = || std::env::var(name).ok();
            self.assigned.get(name).cloned().or_else(inherited).or_else(|| self.from_files.get(name).cloned())
        };
        for name in declared {
            if let Some(value) = value_of(name) {
                marks.secret(name, value);
            }
        }
        for name in self.looked_up.borrow().iter().chain(self.from_files.keys()) {
            if let Some(value) = value_of(name) {
                marks.variable(name, &value);
            }
        }
    }

    /// Counts text that is copied into the translation.
    pub(super) fn spend(&self, bytes: usize) -> anyhow::Result<()> {
        self.spent_bytes.set(self.spent_bytes.get() + bytes);
        ensure!(
            self.spent_bytes.get() <= TEXT_BYTES_MAX,
            "variables, env files and configs expand to over {} MiB in total\nhint: mount large values as files",
            TEXT_BYTES_MAX >> 20
        );
        Ok(())
    }

    /// Replaces the variables in all strings of `value`. An error names the keys that lead to the string.
    pub(super) fn replace_in(&self, value: &mut Value) -> anyhow::Result<()> {
        let mut keys = Vec::new();
        self.replace_below(value, &mut keys)
            .map_err(|error| anyhow!("{}: {error}", printable(&keys.join("."))))
    }

    /// Adds the assignments of a file to `pairs`. Its values can use the variables, then `outer`, then `pairs`.
    pub(super) fn read_file(
        &self,
        path: &Path,
        format: Format,
        outer: &Pairs,
        pairs: &mut Pairs,
    ) -> anyhow::Result<()> {
        let mut read = || {
            // A common default for a path that comes from a variable.
            let text = if path == Path::new("/dev/null") { String::new() } else { read_text(path)? };
            self.spend(text.len().max(FILE_COST_BYTES))?;
            for assignment in env_file::parse(&text, format)? {
                let value = match assignment.value {
                    Assigned::Inherited => self.look_up(assignment.name, &[outer]),
                    Assigned::Literal(text) => Ok(Some(text)),
                    Assigned::Template(text) => self.expand(&text, &[outer, pairs], 0).map(Some),
                };
                if let Some(value) = value.with_context(|| format!("line {}", assignment.line))? {
                    pairs.insert(assignment.name.to_owned(), value);
                }
            }
            anyhow::Ok(())
        };
        read().with_context(|| printable(&path.to_string_lossy()))
    }

    fn get(&self, name: &str) -> Option<String> {
        let assigned = self.assignment(name);
        let project_name = self.project_name.as_ref().filter(|_| name == "COMPOSE_PROJECT_NAME");
        let inherited = || std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
        project_name.or(assigned).cloned().or_else(inherited).or_else(|| self.from_files.get(name).cloned())
    }

    /// `scopes` have the values that a file of variables sees in addition.
    fn look_up(&self, name: &str, scopes: &[&Pairs]) -> anyhow::Result<Option<String>> {
        self.looked_up.borrow_mut().insert(name.to_owned());
        let value = self.get(name).or_else(|| scopes.iter().find_map(|scope| scope.get(name)).cloned());
        self.spend(value.as_ref().map_or(0, String::len))?;
        Ok(value)
    }

    /// After an error, `keys` are those of the string that caused it.
    fn replace_below<'a>(&self, value: &'a mut Value, keys: &mut Vec<&'a str>) -> anyhow::Result<()> {
        match value {
            Value::String(text) => *text = self.expand(text, &[], 0)?,
            Value::Array(values) => {
                for inner in values {
                    self.replace_below(inner, keys)?;
                }
            }
            Value::Object(object) => {
                for (key, inner) in object {
                    keys.push(key);
                    self.replace_below(inner, keys)?;
                    keys.pop();
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn expand(&self, mut text: &str, scopes: &[&Pairs], depth: usize) -> anyhow::Result<String> {
        ensure!(depth < NESTING_MAX, "variables are nested over {NESTING_MAX} deep");
        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once('$') {
            expanded += before;
            let (inner, after) = match rest.strip_prefix('{') {
                Some(rest) => {
                    split_at_brace(rest).context("`${` is not closed\nhint: write `$$` for a dollar sign")?
                }
                None if name_length(rest) > 0 => rest.split_at(name_length(rest)),
                None => {
                    expanded.push('$');
                    text = rest.trim_prefix('$');
                    continue;
                }
            };
            expanded += &self.substitute(inner, scopes, depth)?;
            text = after;
        }
        Ok(expanded + text)
    }

    /// Evaluates the text between the braces.
    fn substitute(&self, inner: &str, scopes: &[&Pairs], depth: usize) -> anyhow::Result<String> {
        let (name, form) = inner.split_at(name_length(inner));
        let value = self.look_up(name, scopes)?;
        if form.is_empty() && !name.is_empty() {
            if value.is_none() {
                self.note_unset(name);
            }
            return Ok(value.unwrap_or_default());
        }
        // With a colon, an empty value counts as unset.
        let value = value.filter(|value| !value.is_empty() || !form.starts_with(':'));
        let other = |text| self.expand(text, scopes, depth + 1);
        match (form.trim_prefix(':').split_at_checked(1).filter(|_| !name.is_empty()), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", text)), None) | (Some(("+", text)), Some(_)) => other(text),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", text)), None) => {
                bail!(RequiredVariable { name: name.to_owned(), reason: printable(text) })
            }
            _ => bail!("`${{{}}}` is not valid\nhint: write `$$` for a dollar sign", printable(inner)),
        }
    }
}

/// Returns whether `${...}` can name a variable like this.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && name_length(text) == text.len()
}

fn name_length(text: &str) -> usize {
    let length = text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count();
    if text.starts_with(|letter: char| letter.is_ascii_digit()) { 0 } else { length }
}

/// Splits at the brace that closes one before `text`. If a default has more `{` than `}`, that is the last one.
fn split_at_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    let balanced = text.find(|letter| {
        open += i64::from(letter == '{') - i64::from(letter == '}');
        open == 0
    });
    let end = balanced.or_else(|| text.rfind('}'))?;
    Some((&text[..end], &text[end + 1..]))
}
