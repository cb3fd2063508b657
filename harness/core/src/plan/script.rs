//! Parses and prints schedule files. docs/schedules.md has the syntax.

use std::fmt;
use std::str::FromStr;

use super::lexer::unquoted;
use super::names::check_allowed;
use super::{Entry, NodeNames, Options, Overrides, SyntaxError, Words};
use crate::secrets;
use crate::system::Capabilities;
use crate::text::one_line;

const SET_HINT: &str =
    "`set nodes 5` stands for the flag `--nodes 5` of `ordeal run`, whose --help lists them";
const FAULT_HINT: &str = "a fault is like `1.5 kill leader for 2.0`; `ordeal run --dry-run` prints many";

/// A schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Script {
    /// The values of the `set` lines.
    pub asked: Overrides,
    /// The faults, by ascending time.
    pub faults: Vec<Entry>,
}

/// An invalid line of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}\nhint: {hint}")]
pub struct ScriptError {
    /// The line number, from 1.
    line: usize,
    message: String,
    /// The message of a syntax error without the position of its word.
    reason: Option<String>,
    hint: String,
}

impl ScriptError {
    fn new(line: usize, message: &str, hint: &str) -> ScriptError {
        // The message quotes the file, which must not control the terminal.
        let message = message.replace(|letter: char| letter.is_control() && letter != '\n', "\u{fffd}");
        ScriptError { line, message, reason: None, hint: hint.to_owned() }
    }

    fn of_syntax(line: usize, error: &SyntaxError, hint: &str) -> ScriptError {
        ScriptError {
            reason: Some(one_line(&error.reason())),
            ..ScriptError::new(line, &error.to_string(), hint)
        }
    }

    /// Returns whether the line is malformed, as opposed to one that the system does not allow.
    pub fn is_of_syntax(&self) -> bool {
        self.reason.is_some()
    }

    /// Returns the message without the number of the line or the word.
    pub fn without_position(&self) -> &str {
        self.reason.as_ref().unwrap_or(&self.message)
    }
}

impl FromStr for Script {
    type Err = ScriptError;

    fn from_str(text: &str) -> Result<Script, ScriptError> {
        Script::with_options(text).map(|(script, _)| script)
    }
}

impl Script {
    /// Parses a schedule, including the `set` lines that are [`Options`].
    ///
    /// # Errors
    /// The first invalid line.
    pub fn with_options(text: &str) -> Result<(Script, Options), ScriptError> {
        let parsed = ParsedSchedule::read(text, Some(&Capabilities::default()))?;
        Ok((Script { asked: parsed.overrides, faults: parsed.entries }, parsed.options))
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.asked)?;
        for planned in &self.faults {
            writeln!(f, "{planned}")?;
        }
        Ok(())
    }
}

/// The contents of a schedule file.
#[derive(Default)]
pub struct ParsedSchedule {
    pub overrides: Overrides,
    pub options: Options,
    /// By ascending time.
    pub entries: Vec<Entry>,
}

impl ParsedSchedule {
    /// Parses a schedule whose faults may use the names of a system. Without a system it parses only the `set` lines,
    /// which say what the system is.
    pub fn read(text: &str, system: Option<&Capabilities>) -> Result<ParsedSchedule, ScriptError> {
        let mut parsed = ParsedSchedule::default();
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
        for (number, line) in (1..).zip(text.lines()) {
            let mut words = Words::of(line);
            if words.take("set") {
                if let Err(message) = parsed.read_setting(line, &mut words) {
                    return Err(ScriptError::new(number, &message, SET_HINT));
                }
            } else if words.peek().is_some()
                && let Some(system) = system
            {
                parsed.entries.push(read_entry(number, &secrets::restore(line), system)?);
            }
        }
        parsed.entries.sort_by_key(|entry| entry.at_ms);
        Ok(parsed)
    }

    /// Parses the words after `set`. A later line wins over an earlier one.
    fn read_setting(&mut self, line: &str, words: &mut Words<'_>) -> Result<(), String> {
        let name = words.next("the name of a flag").map_err(|error| error.to_string())?;
        let Some(value) = value_of(line, name) else { return Err(words.error("its value").to_string()) };
        match Options::read(name, &value) {
            Some(options) => self.options = options?.or(self.options.clone()),
            None => self.overrides = Overrides::read(name, &value)?.or(self.overrides.clone()),
        }
        Ok(())
    }
}

/// Parses the line with this number, which is no setting.
pub fn read_entry(number: usize, line: &str, system: &Capabilities) -> Result<Entry, ScriptError> {
    // A name never changes the meaning of a line that is valid without names.
    let error = match Entry::read(&mut Words::of(line)) {
        Ok(entry) => return Ok(entry),
        Err(error) => error,
    };
    let names = NodeNames::of(system);
    if names.is_empty() {
        return Err(ScriptError::of_syntax(number, &error, FAULT_HINT));
    }
    let entry = match Entry::read_named(line, &names) {
        Ok(entry) => entry,
        Err(error) => {
            let hint = format!("a fault is like `1.5 kill NAME for 2.0`; the names are {}", names.listing());
            return Err(ScriptError::of_syntax(number, &error, &hint));
        }
    };
    if let Some(fault) = entry.fault()
        && let Err(message) = check_allowed(fault, &names, &system.roles)
    {
        return Err(ScriptError::new(number, &message, "see `faults` and `volumes` of its role"));
    }
    Ok(entry)
}

/// Returns the value of a `set` line, which may contain spaces.
fn value_of(line: &str, name: &str) -> Option<String> {
    unquoted(line.trim_start().strip_prefix("set")?.trim_start().strip_prefix(name)?)
}
