//! The meaning of each column and word of a table. [`super::propose`] arrives at it, and [`super::operation`] applies it.
//!
//! Columns are given by their positions in the sheet, and words by their numbers in their column.

use rustc_hash::{FxHashMap, FxHashSet};

use super::audience::Effect;
use super::clock::Clock;
use super::sheet::Sheet;
use super::words;
use crate::formats::Form;
use crate::formats::columns::Meaning;
use crate::formats::jepsen::line::Function;

pub(super) struct Mapping {
    pub(super) clock: Clock,
    pub(super) client: Option<usize>,
    pub(super) key: Option<usize>,
    pub(super) op: usize,
    pub(super) functions: Vec<FunctionMapping>,
    /// The position in `functions` for each word of the column `op`.
    pub(super) function_numbers: Vec<usize>,
    pub(super) outcomes: Outcomes,
    pub(super) values: Values,
}

/// The columns that say whether an operation succeeded.
#[derive(Default)]
pub(super) struct Outcomes {
    pub(super) status: Option<Words>,
    pub(super) error: Option<Words>,
    pub(super) ok: Option<Flag>,
    pub(super) timeout: Option<Flag>,
    pub(super) found: Option<Flag>,
}

/// A column, with the meaning of each of its values.
pub(super) struct Words {
    pub(super) column: usize,
    pub(super) meanings: Vec<Meaning>,
}

/// A column, with the truth of each of its values.
pub(super) struct Flag {
    pub(super) column: usize,
    pub(super) truths: Vec<Option<bool>>,
}

/// How cells become values.
#[derive(Default)]
pub(super) struct Values {
    /// The words that stand for no value.
    pub(super) absent: FxHashSet<Form>,
    /// The columns in which `2.0` is `2`.
    pub(super) numeric: Vec<bool>,
}

pub(super) struct FunctionMapping {
    /// What the file calls it.
    pub(super) word: String,
    /// What the model calls it.
    pub(super) name: Form,
    pub(super) function: Function,
    pub(super) effect: Effect,
    /// Whether its rows are no operations.
    pub(super) is_skipped: bool,
    pub(super) argument: Source,
    pub(super) result: Source,
    /// Whether the result is the value that a compare-and-set found.
    pub(super) returns_previous: bool,
    /// The words of the result that stand for an outcome.
    pub(super) result_meanings: FxHashMap<usize, Meaning>,
    /// Whether the flag `ok` applies to it, and what a row without that flag says.
    pub(super) has_ok_flag: bool,
    pub(super) omits_false_ok: bool,
    /// The columns that become further fields of its operations.
    pub(super) extras: Vec<usize>,
}

/// The columns that make up an argument or a result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Source {
    #[default]
    None,
    Cell(usize),
    /// The halves of a compare-and-set.
    Pair {
        expected: usize,
        new: usize,
    },
    /// A map with these names.
    Fields(Vec<(Form, usize)>),
    /// The number 1, for an increment without an argument.
    One,
    /// What a put writes, and the version that it expects.
    PutIf {
        value: Option<usize>,
        version: Option<usize>,
        /// Whether it adds exactly one to the version.
        count_puts: bool,
        /// Whether a missing version is 0. Otherwise the put has no condition.
        omits_zero: bool,
    },
    /// What a read saw, with its version.
    Versioned {
        value: Option<usize>,
        version: Option<usize>,
    },
}

impl Source {
    pub(super) fn columns(&self) -> Vec<usize> {
        match self {
            Source::None | Source::One => Vec::new(),
            Source::Cell(column) => vec![*column],
            Source::Pair { expected, new } => vec![*expected, *new],
            Source::Fields(fields) => fields.iter().map(|(_, column)| *column).collect(),
            Source::PutIf { value, version, .. } | Source::Versioned { value, version } => {
                value.iter().chain(version).copied().collect()
            }
        }
    }

    /// Returns the column of the value itself, which for a compare-and-set is the new one.
    pub(super) fn value(&self) -> Option<usize> {
        match self {
            Source::Cell(column) | Source::Pair { new: column, .. } => Some(*column),
            Source::PutIf { value, .. } | Source::Versioned { value, .. } => *value,
            Source::None | Source::One | Source::Fields(_) => None,
        }
    }
}

impl Flag {
    #[inline]
    pub(super) fn of(&self, sheet: &Sheet, row: usize) -> Option<bool> {
        self.truths[sheet.columns[self.column].number(row)]
    }
}

impl Words {
    #[inline]
    pub(super) fn of(&self, sheet: &Sheet, row: usize) -> Meaning {
        self.meanings[sheet.columns[self.column].number(row)]
    }
}

impl Outcomes {
    /// Returns what these columns say about a row.
    #[inline]
    pub(super) fn of(&self, sheet: &Sheet, function: &FunctionMapping, row: usize) -> Meaning {
        let flag = |flag: &Option<Flag>| flag.as_ref().and_then(|flag| flag.of(sheet, row));
        if flag(&self.timeout) == Some(true) {
            return Meaning::Unknown;
        }
        let mut meaning = self.status.as_ref().map_or(Meaning::Ok, |status| status.of(sheet, row));
        if let Some(error) = &self.error {
            if meaning == Meaning::Fail && words::mentions_timeout(sheet.columns[error.column].cell(row)) {
                return Meaning::Unknown;
            }
            meaning = meaning.max(error.of(sheet, row));
        }
        if function.has_ok_flag && !flag(&self.ok).unwrap_or(!function.omits_false_ok) {
            meaning = meaning.max(Meaning::Unknown);
        }
        meaning
    }

    /// Returns each column with the name of its role.
    pub(super) fn columns(&self) -> Vec<(&'static str, usize)> {
        let words = [("status", &self.status), ("error", &self.error)];
        let flags = [("ok", &self.ok), ("timeout", &self.timeout), ("found", &self.found)];
        let words = words.into_iter().filter_map(|(role, words)| Some((role, words.as_ref()?.column)));
        words
            .chain(flags.into_iter().filter_map(|(role, flag)| Some((role, flag.as_ref()?.column))))
            .collect()
    }
}

impl Mapping {
    #[inline]
    pub(super) fn function_of(&self, sheet: &Sheet, row: usize) -> usize {
        self.function_numbers[sheet.columns[self.op].number(row)]
    }

    /// Whether the function is a field of a struct, as in Porcupine's `Input`.
    pub(super) fn is_porcupine(&self, sheet: &Sheet) -> bool {
        sheet.columns[self.op].parent.is_some()
    }

    pub(super) fn rows_of(&self, sheet: &Sheet, function: usize) -> impl Iterator<Item = usize> {
        sheet.rows().filter(move |row| self.function_of(sheet, *row) == function)
    }
}
