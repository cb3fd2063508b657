//! How a file of events departs from Jepsen's own: by the names of its fields, and by the unit of its times.
//!
//! The first entries decide. A field takes the place of one of Jepsen's only if they lack that one.

use std::io::Read;

use crate::formats::columns::{Columns, Role};
use crate::formats::edn::parser::Syntax;
use crate::formats::edn::stream::Forms;
use crate::formats::error::{ParseError, Place};
use crate::formats::legend::Legend;
use crate::formats::time::{Stamp, Unit};
use crate::formats::{Form, TimeStyle};

/// The entries that are searched for a time with a fraction. A clock rarely strikes so many whole seconds.
const SAMPLE_ENTRIES: usize = 128;
/// Jepsen's times are nanoseconds, and messages show milliseconds. Times that are all below this would look the same.
const SMALL_TIME_MAX: u64 = 1_000_000;

/// The fields of an event, with Jepsen's names for them.
const FIELDS: [(Role, &str); 6] = [
    (Role::Type, "type"),
    (Role::Client, "process"),
    (Role::Op, "f"),
    (Role::Time, "time"),
    (Role::Value, "value"),
    (Role::Key, "key"),
];

#[derive(Debug, Clone, Default)]
pub(crate) struct Dialect {
    renamed: Vec<Renamed>,
    /// The unit that the user or the name of the field states.
    pub(crate) stated_unit: Option<Unit>,
    /// The unit that the fractions suggest.
    pub(crate) implied_unit: Option<Unit>,
    /// The first times.
    stamps: Vec<Stamp>,
    /// The processes that the first entries name by other than a number.
    named_processes: Vec<Form>,
    /// Whether the first entries are intact and have no times.
    pub(crate) is_timeless: bool,
}

#[derive(Debug, Clone)]
struct Renamed {
    in_file: String,
    in_jepsen: &'static str,
}

impl Dialect {
    /// Examines the start of a file. Damage is left to the reader, which reports it.
    pub(crate) fn of(sample: impl Read, syntax: Syntax, columns: &Columns) -> Result<Dialect, ParseError> {
        let mut forms = Forms::new(sample, syntax);
        let mut entries = Vec::new();
        while entries.len() < SAMPLE_ENTRIES
            && let Ok(Some((entry, _))) = forms.next_form()
        {
            entries.push(entry);
        }
        if entries.is_empty() {
            return Ok(Dialect::default());
        }
        let mut names: Vec<&str> =
            entries.iter().flat_map(|entry| entry.fields()).map(|(name, _)| name).collect();
        names.sort_unstable();
        names.dedup();
        if let Some(detail) = columns.missing(&names) {
            return Err(ParseError::invalid(Place::START, detail));
        }
        let mut dialect = Dialect { is_timeless: true, ..Dialect::default() };
        for (role, in_jepsen) in FIELDS {
            let found = if columns.given(role).is_some() {
                columns.find(role, names.iter().copied())
            } else if names.contains(&in_jepsen) || matches!(role, Role::Value | Role::Key) {
                names.iter().position(|name| *name == in_jepsen)
            } else {
                // A `timestamp` that only some entries have is the system's, and not the client's.
                let is_everywhere = |name: &str| entries.iter().all(|entry| !entry.get(name).is_nil());
                columns.find(role, names.iter().map(|name| if is_everywhere(name) { name } else { "" }))
            };
            let Some(in_file) = found.map(|at| names.remove(at)) else { continue };
            if in_file != in_jepsen {
                dialect.renamed.push(Renamed { in_file: in_file.to_owned(), in_jepsen });
                // A field that has Jepsen's name for something else must not be taken for it.
                dialect.renamed.push(Renamed { in_file: in_jepsen.to_owned(), in_jepsen: "" });
            }
            if role == Role::Client {
                for process in entries.iter().map(|entry| entry.get(in_file)) {
                    if process.name().is_some() && !dialect.named_processes.contains(process) {
                        dialect.named_processes.push(process.clone());
                    }
                }
            }
            if role == Role::Time {
                let stamps = entries.iter().filter_map(|entry| Stamp::of_form(entry.get(in_file)).ok());
                dialect.stamps = stamps.collect();
                dialect.implied_unit = dialect.stamps.iter().copied().filter_map(Stamp::implied_unit).min();
                dialect.stated_unit = columns.unit_of(in_file);
                dialect.is_timeless = false;
            }
        }
        dialect.renamed.sort_by_key(|renamed| renamed.in_jepsen.is_empty());
        Ok(dialect)
    }

    /// Returns Jepsen's name for a field, which is empty if the field has no meaning.
    #[inline]
    pub(super) fn translate<'a>(&self, name: &'a [u8]) -> &'a [u8] {
        if self.renamed.is_empty() {
            return name;
        }
        let found = self.renamed.iter().find(|renamed| renamed.in_file.as_bytes() == name);
        found.map_or(name, |renamed| renamed.in_jepsen.as_bytes())
    }

    pub(super) fn has_jepsens_names(&self) -> bool {
        self.renamed.is_empty()
    }

    /// Returns the way in which the first times are written.
    pub(crate) fn time_style(&self) -> Option<TimeStyle> {
        let styles = self.stamps.iter().filter_map(|stamp| stamp.style(self.stated_unit, self.implied_unit));
        styles.min_by_key(|style| style.decimals)
    }

    /// Returns the legend of a file whose times could not be found again in Ordeal's notation: dates, and small numbers.
    pub(crate) fn legend(&self) -> Option<Legend> {
        let style = self.time_style()?;
        let is_small = |stamp: &Stamp| stamp.to_ns(None).is_ok_and(|time_ns| time_ns < Some(SMALL_TIME_MAX));
        let has_dates =
            self.stamps.iter().any(|stamp| matches!(stamp, Stamp::Date { .. } | Stamp::LocalDate { .. }));
        let has_small_numbers = style.is_plain() && self.stamps.iter().all(is_small);
        if !has_dates && !has_small_numbers {
            return None;
        }
        // Later times may have digits where the first ones happen to have zeros.
        let styles = self.stamps.iter().filter_map(|stamp| stamp.style(None, None));
        let decimals = styles.map(|style| style.decimals).max().unwrap_or(0);
        let step_ns = if has_dates { 10_u64.pow(9_u32.saturating_sub(decimals.into())) } else { 1 };
        Some(Legend::of_sample(style, step_ns, &self.named_processes))
    }

    pub(super) fn unit(&self) -> Option<Unit> {
        self.stated_unit.or(self.implied_unit)
    }
}
