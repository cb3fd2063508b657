//! The variables of a compose file: `${NAME}` and its forms, and files of `NAME=VALUE` lines.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use crate::system::external::read_text;
use crate::system::printable;

const NESTING_MAX: usize = 32;
/// The lines of a file can double a value again and again.
const TEXT_BYTES_MAX: usize = 1 << 20;

type Pairs = BTreeMap<String, String>;

/// The values of `--set`, then those of the environment, then those of `.env`.
#[derive(Default)]
pub(super) struct Variables {
    assigned: Pairs,
    from_file: Pairs,
    used: RefCell<BTreeSet<String>>,
    unset: RefCell<BTreeSet<String>>,
}

impl Variables {
    pub(super) fn load(dir: &Path, set: &[String]) -> anyhow::Result<Variables> {
        let pairs = set
            .iter()
            .filter_map(|it| it.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut variables = Variables { assigned: pairs.collect(), ..Variables::default() };
        // A directory of that name is often a Python environment.
        if dir.join(".env").is_file() {
            variables.from_file = variables.read_file(&dir.join(".env"))?;
        }
        Ok(variables)
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.used.borrow_mut().insert(name.to_owned());
        self.assigned
            .get(name)
            .cloned()
            .or_else(|| std::env::var(name).ok())
            .or_else(|| self.from_file.get(name).cloned())
    }

    /// Returns the variables of `--set` that the file has used.
    pub(super) fn used_assignments(&self) -> Vec<String> {
        self.assigned.keys().filter(|name| self.used.borrow().contains(*name)).cloned().collect()
    }

    pub(super) fn unset(&self) -> BTreeSet<String> {
        self.unset.borrow().clone()
    }

    /// Replaces the variables in all strings of `value`, whose keys so far are `path`.
    pub(super) fn replace_in(&self, value: &mut Value, path: &str) -> anyhow::Result<()> {
        match value {
            Value::String(text) => {
                *text = self
                    .expand(text, &Pairs::new(), 0)
                    .with_context(|| printable(&path[1.min(path.len())..]))?;
            }
            Value::Array(values) => values.iter_mut().try_for_each(|it| self.replace_in(it, path))?,
            Value::Object(keys) => {
                keys.iter_mut().try_for_each(|(key, it)| self.replace_in(it, &format!("{path}.{key}")))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Reads `.env` or an `env_file`.
    pub(super) fn read_file(&self, path: &Path) -> anyhow::Result<Pairs> {
        let text = read_text(path).with_context(|| path.display().to_string())?.replace("\r\n", "\n");
        let (mut pairs, mut rest) = (Pairs::new(), text.trim_start());
        while !rest.is_empty() {
            let number = text[..text.len() - rest.len()].matches('\n').count() + 1;
            rest = self
                .read_pair(rest, &mut pairs)
                .with_context(|| format!("{}: line {number}", path.display()))?
                .trim_start();
        }
        Ok(pairs)
    }

    /// Reads one comment or assignment, and returns the text after it.
    fn read_pair<'a>(&self, text: &'a str, pairs: &mut Pairs) -> anyhow::Result<&'a str> {
        let text = text.strip_prefix("export ").unwrap_or(text);
        let (line, next) = text.split_once('\n').unwrap_or((text, ""));
        if line.starts_with('#') {
            return Ok(next);
        }
        let name = line.split(['=', ':']).next().unwrap_or_default();
        let (key, is_bare) = (name.trim().to_owned(), name.len() == line.len());
        ensure!(!key.is_empty() && !key.contains(char::is_whitespace), "expected NAME=VALUE");
        if is_bare {
            pairs.extend(self.get(&key).map(|value| (key, value)));
            return Ok(next);
        }
        let start = text[name.len() + 1..].trim_start_matches([' ', '\t']);
        let (value, next) = match start.chars().next() {
            Some(quote @ ('\'' | '"')) => {
                let (value, rest) = unquote(&start[1..], quote).context("the quote is not closed")?;
                (if quote == '"' { self.expand(&value, pairs, 0)? } else { value }, rest)
            }
            _ => {
                let value = line[name.len() + 1..].split(" #").next().unwrap_or_default();
                (self.expand(value.trim(), pairs, 0)?, next)
            }
        };
        pairs.insert(key, value);
        Ok(next)
    }

    /// `earlier` has the lines before this one in a file of variables.
    fn expand(&self, mut text: &str, earlier: &Pairs, depth: usize) -> anyhow::Result<String> {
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
                    text = rest.strip_prefix('$').unwrap_or(rest);
                    continue;
                }
            };
            expanded += &self.substitute(inner, earlier, depth)?;
            ensure!(expanded.len() <= TEXT_BYTES_MAX, "a value is longer than 1 MiB");
            text = after;
        }
        Ok(expanded + text)
    }

    /// Evaluates the text between the braces.
    fn substitute(&self, inner: &str, earlier: &Pairs, depth: usize) -> anyhow::Result<String> {
        let (name, form) = inner.split_at(name_length(inner));
        let value = self.get(name).or_else(|| earlier.get(name).cloned());
        if form.is_empty() && !name.is_empty() {
            self.unset.borrow_mut().extend(value.is_none().then(|| name.to_owned()));
            return Ok(value.unwrap_or_default());
        }
        // With a colon, an empty value counts as unset.
        let value = value.filter(|value| !value.is_empty() || !form.starts_with(':'));
        let other = |text| self.expand(text, earlier, depth + 1);
        match (form.strip_prefix(':').unwrap_or(form).split_at_checked(1).filter(|_| !name.is_empty()), value)
        {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", text)), None) | (Some(("+", text)), Some(_)) => other(text),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", text)), None) => {
                bail!("the variable {name} is required: {}\nhint: add --set {name}=VALUE", printable(text))
            }
            _ => bail!("`${{{}}}` is not valid\nhint: write `$$` for a dollar sign", printable(inner)),
        }
    }
}

fn name_length(text: &str) -> usize {
    let length = text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count();
    if text.starts_with(|letter: char| letter.is_ascii_digit()) { 0 } else { length }
}

/// Splits at the brace that closes one before `text`.
fn split_at_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    let end = text.find(|letter| {
        open += i64::from(letter == '{') - i64::from(letter == '}');
        open == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

/// Returns the text up to the closing quote, and what follows it. Only double quotes have escapes besides the quote's.
fn unquote(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut letters) = (String::new(), text.chars());
    loop {
        match (letters.next()?, letters.clone().next()) {
            (letter, _) if letter == quote => return Some((value, letters.as_str())),
            ('\\', Some(next)) if next == quote || (quote == '"' && "nrt\\$".contains(next)) => {
                letters.next();
                match next {
                    'n' => value.push('\n'),
                    'r' => value.push('\r'),
                    't' => value.push('\t'),
                    '$' => value.push_str("$$"),
                    other => value.push(other),
                }
            }
            (letter, _) => value.push(letter),
        }
    }
}
