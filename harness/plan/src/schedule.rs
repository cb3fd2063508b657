//! Parses and prints schedule files. docs/schedules.md has the syntax.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use anyhow::Context;
use ordeal_base::text::one_line;
use ordeal_system::Capabilities;

use super::lexer::unquoted;
use super::names::check_allowed;
use super::options::read_bool;
use super::{Entry, FaultKind, FaultSelection, NodeNames, Options, SyntaxError, Words};

const SET_HINT: &str =
    "`set nodes 5` stands for the flag `--nodes 5` of `ordeal run`, whose --help lists them";
const FAULT_HINT: &str = "a fault is like `1.5 kill leader for 2.0`; `ordeal run --dry-run` prints many";

/// A schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedule {
    /// The values of the `set` lines.
    pub options: Options,
    /// The timed faults or the episodes, by ascending time.
    pub entries: Vec<Entry>,
}

/// An invalid line of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}\nhint: {hint}")]
pub struct ScheduleError {
    /// The line number, from 1.
    line: usize,
    message: String,
    /// The message of a syntax error without the position of its word.
    reason: Option<String>,
    hint: String,
}

impl ScheduleError {
    fn new(line: usize, message: &str, hint: &str) -> ScheduleError {
        // The message quotes the file, which must not control the terminal.
        let message = message.replace(|letter: char| letter.is_control() && letter != '\n', "\u{fffd}");
        ScheduleError { line, message, reason: None, hint: hint.to_owned() }
    }

    fn of_syntax(line: usize, error: &SyntaxError, hint: &str) -> ScheduleError {
        ScheduleError {
            reason: Some(one_line(&error.reason())),
            ..ScheduleError::new(line, &error.to_string(), hint)
        }
    }

    /// Returns the message without the number of the line or the word.
    pub fn without_position(&self) -> &str {
        self.reason.as_ref().unwrap_or(&self.message)
    }
}

impl FromStr for Schedule {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Schedule, ScheduleError> {
        Schedule::read(text, Some(&Capabilities::default()))
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.options)?;
        for setting in &self.options.run_settings {
            writeln!(f, "{setting}")?;
        }
        for entry in &self.entries {
            writeln!(f, "{entry}")?;
        }
        Ok(())
    }
}

impl Schedule {
    /// Reads a schedule that Ordeal has stored.
    pub fn load(path: &Path) -> anyhow::Result<Schedule> {
        let read = || anyhow::Ok(ordeal_history::text::read(path)?.parse()?);
        read().with_context(|| path.display().to_string())
    }

    /// Parses a schedule whose faults may use the names of a system. Without a system it parses only the `set` lines,
    /// which say what the system is.
    pub fn read(text: &str, system: Option<&Capabilities>) -> Result<Schedule, ScheduleError> {
        let mut parsed = Schedule::default();
        let mut has_only_stops = false;
        for (number, line) in (1..).zip(text.lines()) {
            let mut words = Words::of(line);
            if words.take("set") {
                if let Err(message) = parsed.read_setting(line, &mut words, &mut has_only_stops) {
                    return Err(ScheduleError::new(number, &message, SET_HINT));
                }
            } else if words.peek().is_some()
                && let Some(system) = system
            {
                parsed.entries.push(read_entry(number, line, system)?);
            }
        }
        // Some stored schedules leave out kills like this, and keep the kinds that `kill` includes.
        if has_only_stops {
            let selection = parsed.options.episode_faults.get_or_insert(FaultSelection::ALL);
            selection.leave_out_only(FaultKind::Kill);
        }
        parsed.entries.sort_by_key(|entry| entry.at_ms);
        Ok(parsed)
    }

    /// Parses the words after `set`. A later line wins over an earlier one.
    fn read_setting(
        &mut self,
        line: &str,
        words: &mut Words<'_>,
        has_only_stops: &mut bool,
    ) -> Result<(), String> {
        let name = words.next("the name of a flag").map_err(|error| error.to_string())?;
        let Some(value) = value_of(line, name) else { return Err(words.error("its value").to_string()) };
        if name == "only-stops" {
            *has_only_stops = read_bool(name, &value)?;
        } else {
            self.options = Options::read(name, &value)?.over(self.options.clone());
        }
        Ok(())
    }
}

/// Parses the line with this number, which is no setting.
pub fn read_entry(number: usize, line: &str, system: &Capabilities) -> Result<Entry, ScheduleError> {
    // A name never changes the meaning of a line that is valid without names.
    let error = match Entry::read(&mut Words::of(line)) {
        Ok(entry) => return Ok(entry),
        Err(error) => error,
    };
    let names = NodeNames::of(system);
    if names.is_empty() {
        return Err(ScheduleError::of_syntax(number, &error, FAULT_HINT));
    }
    let entry = match Entry::read_named(line, &names) {
        Ok(entry) => entry,
        Err(error) => {
            let hint = format!("a fault is like `1.5 kill NAME for 2.0`; the names are {}", names.listing());
            return Err(ScheduleError::of_syntax(number, &error, &hint));
        }
    };
    if let Some(fault) = entry.fault()
        && let Err(message) = check_allowed(fault, &names, &system.roles)
    {
        return Err(ScheduleError::new(number, &message, "see `faults` and `volumes` of its role"));
    }
    Ok(entry)
}

/// Returns the value of a `set` line, which may contain spaces.
fn value_of(line: &str, name: &str) -> Option<String> {
    unquoted(line.trim_start().strip_prefix("set")?.trim_start().strip_prefix(name)?)
}
