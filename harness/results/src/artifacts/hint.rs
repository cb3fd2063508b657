//! Advice that names settings of a run.
//!
//! The settings stay typed, because each command that starts runs has its own words for them. A night's `--run-time` is a
//! run's `--time`, and Maelstrom's is `--time-limit`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Prose and settings, which it displays as flags of `ordeal run`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint(Vec<Part>);

/// A setting that a hint suggests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Suggestion {
    /// A run in which each episode has a turn.
    AutoTime,
    /// A run of so many seconds, or of another length that the prose describes.
    Time(Option<u64>),
    /// Other fault kinds.
    Faults,
    /// Any other flag of `ordeal run`, by its name without dashes.
    Flag { name: String, value: Option<String> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Part {
    Text(String),
    Setting(Suggestion),
}

/// Joins texts, suggestions and hints.
#[macro_export]
macro_rules! hint {
    ($($part:expr),+ $(,)?) => { $crate::artifacts::Hint::join([$($part.into()),+]) };
}

impl Hint {
    /// A command whose runs have a fixed length suggests this multiple of it in place of [`Suggestion::AutoTime`].
    pub const AUTO_FACTOR: u64 = 4;

    pub fn join(hints: impl IntoIterator<Item = Hint>) -> Hint {
        Hint(hints.into_iter().flat_map(|hint| hint.0).collect())
    }

    /// Returns its text, with the words that `spell` has for each setting.
    pub fn spelled(&self, spell: impl Fn(&Suggestion) -> String) -> String {
        let words = self.0.iter().map(|part| match part {
            Part::Text(text) => text.clone(),
            Part::Setting(suggestion) => spell(suggestion),
        });
        words.collect()
    }

    pub(super) fn has_no_settings(&self) -> bool {
        self.0.iter().all(|part| matches!(part, Part::Text(_)))
    }
}

impl Suggestion {
    /// A flag whose value the prose describes.
    pub fn flag(name: &str) -> Suggestion {
        Suggestion::Flag { name: name.to_owned(), value: None }
    }

    pub fn value(name: &str, value: impl fmt::Display) -> Suggestion {
        Suggestion::Flag { name: name.to_owned(), value: Some(value.to_string()) }
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.spelled(Suggestion::to_string))
    }
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Suggestion::AutoTime => f.write_str("--time auto"),
            Suggestion::Time(Some(seconds)) => write!(f, "--time {seconds}s"),
            Suggestion::Time(None) => f.write_str("--time"),
            Suggestion::Faults => f.write_str("--faults"),
            Suggestion::Flag { name, value: Some(value) } => write!(f, "--{name} {value}"),
            Suggestion::Flag { name, value: None } => write!(f, "--{name}"),
        }
    }
}

impl From<&str> for Hint {
    fn from(text: &str) -> Hint {
        Hint(vec![Part::Text(text.to_owned())])
    }
}

impl From<Suggestion> for Hint {
    fn from(suggestion: Suggestion) -> Hint {
        Hint(vec![Part::Setting(suggestion)])
    }
}

impl From<&Suggestion> for Hint {
    fn from(suggestion: &Suggestion) -> Hint {
        suggestion.clone().into()
    }
}
