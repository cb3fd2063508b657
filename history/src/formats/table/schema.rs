//! The columns of a table and their meanings, as the start of the file shows them.
//!
//! Names decide. Where a missing column would cause a wrong verdict instead of an error, the cells are consulted too. A
//! JSON field that first appears later, as an `error` may, gets its meaning then.

use super::csv::Header;
use super::operation::function_of;
use super::row::Row;
use super::{rows, status};
use crate::formats::columns::{Columns, Role};
use crate::formats::error::{ParseError, Place};
use crate::formats::time::{Stamp, Unit};
use crate::formats::{Form, TimeStyle};

/// The most columns of a file. A program that uses its keys as the names of fields gets an error.
const COLUMNS_MAX: usize = 1024;

/// The roles of a table's columns. A name that suits two goes to the earlier.
const ROLES: [Role; 14] = [
    Role::Call,
    Role::Return,
    Role::Client,
    Role::Status,
    Role::Op,
    Role::Key,
    Role::Value,
    Role::Result,
    Role::Error,
    Role::Expected,
    Role::New,
    Role::Ok,
    Role::Timeout,
    Role::Found,
];

/// The extra fields that Ordeal reads, or that evidently mean nothing to it.
const EXPECTED_EXTRAS: [&str; 9] = ["", "node", "final", "final?", "id", "index", "from", "to", "amount"];

const HINT: &str = "name the columns, as in `--columns op=kind,call=t0,return=t1` (docs/formats.md)";

#[derive(Debug, Clone)]
pub(crate) struct Schema {
    pub(super) columns: Vec<Column>,
    pub(super) given: Columns,
    /// The header of a CSV file, or `None` for JSON.
    pub(super) csv: Option<Header>,
    /// Whether the function is a field of the argument, as in Porcupine's `Input`.
    pub(super) is_porcupine: bool,
    /// Whether it is Porcupine's example of a register, which starts at 0.
    pub(crate) starts_at_zero: bool,
    /// Whether the check relies on the order of each client, so that none may be made up.
    pub(crate) needs_client_order: bool,
    /// Whether the user says that a client's rows with equal times are in the order of the file.
    pub(crate) has_ordered_rows: bool,
    /// The unit that the fractions of the times suggest.
    pub(crate) implied_unit: Option<Unit>,
    call_unit: Option<Unit>,
    return_unit: Option<Unit>,
    /// Whether the columns have their roles.
    is_complete: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) role: Option<Role>,
}

impl Schema {
    /// Examines the start of a file. Damage after its first row is left to the reader, which reports it.
    pub(crate) fn of(sample: &[u8], given: &Columns, is_csv: bool) -> Result<Schema, ParseError> {
        let csv = if is_csv {
            let missing =
                || ParseError::at(Place::START, "the file has no header of at least three columns", HINT);
            Some(Header::find(sample, given).ok_or_else(missing)?)
        } else {
            None
        };
        let mut schema = Schema {
            columns: Vec::new(),
            given: given.clone(),
            csv,
            is_porcupine: false,
            starts_at_zero: false,
            needs_client_order: false,
            has_ordered_rows: false,
            implied_unit: None,
            call_unit: None,
            return_unit: None,
            is_complete: false,
        };
        // No column has a role yet, so all cells become extras.
        let mut source = rows(sample, csv);
        let mut rows = Vec::new();
        loop {
            let mut row = Row::default();
            match source.read(&mut schema, &mut row) {
                Ok(true) => rows.push(row),
                Err(error) if rows.is_empty() => return Err(error),
                Ok(false) | Err(_) => break,
            }
        }
        schema.assign_roles(&rows).map_err(|detail| ParseError::at(Place::START, detail, HINT))?;
        Ok(schema)
    }

    /// Returns the position of a column, and adds it if it is new. It is often at `guess`.
    #[inline]
    pub(super) fn position(&mut self, name: &[u8], guess: usize) -> Result<usize, String> {
        let is_named = |column: &Column| column.name.as_bytes() == name;
        if self.columns.get(guess).is_some_and(is_named) {
            return Ok(guess);
        }
        if let Some(at) = self.columns.iter().position(is_named) {
            return Ok(at);
        }
        if self.columns.len() == COLUMNS_MAX {
            return Err(format!("the file has more than {COLUMNS_MAX} different fields"));
        }
        let name = str::from_utf8(name).map_err(|_| "the name of a field is not UTF-8")?.to_owned();
        let suits =
            |role: &Role| self.is_complete && !self.has(*role) && self.given.rank(*role, &name).is_some();
        let role = ROLES.into_iter().find(suits);
        self.columns.push(Column { name, role });
        Ok(self.columns.len() - 1)
    }

    pub(super) fn has(&self, role: Role) -> bool {
        self.name(role).is_some()
    }

    pub(super) fn name(&self, role: Role) -> Option<&str> {
        self.columns.iter().find(|column| column.role == Some(role)).map(|column| column.name.as_str())
    }

    /// Converts the time in the column of the calls or in that of the returns.
    #[inline]
    pub(super) fn time_ns(&self, role: Role, stamp: Stamp) -> Result<Option<u64>, String> {
        let stated = if role == Role::Call { self.call_unit } else { self.return_unit };
        let time_ns = stamp.to_ns(stated.or(self.implied_unit));
        time_ns.map_err(|detail| format!("`{}` {detail}", self.name(role).unwrap_or_default()))
    }

    /// Returns the way in which such a time is written.
    #[inline]
    pub(super) fn time_style(&self, role: Role, stamp: Stamp) -> Option<TimeStyle> {
        stamp.style(if role == Role::Call { self.call_unit } else { self.return_unit }, self.implied_unit)
    }

    /// Names the columns without a meaning, since one of them may be the key or the status.
    pub(super) fn warning(&self) -> Option<String> {
        let is_expected = |name: &str| EXPECTED_EXTRAS.iter().any(|extra| extra.eq_ignore_ascii_case(name));
        let unused = self.columns.iter().filter(|column| column.role.is_none() && !is_expected(&column.name));
        let names: Vec<&str> = unused.map(|column| column.name.as_str()).take(8).collect();
        let has_status = self.has(Role::Status) || self.has(Role::Error) || self.has(Role::Ok);
        if names.is_empty() || self.is_porcupine || (self.has(Role::Key) && has_status) {
            return None;
        }
        Some(format!(
            "these columns are only extra fields: {}; if one is the key or the status, say so with --columns",
            names.join(", ")
        ))
    }

    fn assign_roles(&mut self, rows: &[Row]) -> Result<(), String> {
        let nested = rows.iter().flat_map(|row| &row.extras).flat_map(|(_, form)| form.fields());
        let mut names: Vec<&str> = self.columns.iter().map(|column| column.name.as_str()).collect();
        let listed = names.join(", ");
        names.extend(nested.map(|(name, _)| name).collect::<std::collections::BTreeSet<_>>());
        if let Some(detail) = self.given.missing(&names) {
            return Err(detail);
        }
        for role in ROLES {
            self.assign(role, role);
        }
        if !self.has(Role::Call) {
            self.assign(Role::Call, Role::Time);
        }
        self.find_status(rows);
        self.is_complete = true;
        self.is_porcupine =
            !self.has(Role::Op) && self.cells(Role::Value, rows).any(|cell| matches!(cell, Form::Map(_)));
        for (role, meaning) in
            [(Role::Call, "call time"), (Role::Return, "return time"), (Role::Op, "function")]
        {
            if !(self.has(role) || (role == Role::Op && self.is_porcupine)) {
                return Err(format!(
                    "no column is known as the {meaning} of an operation; the file has {listed}"
                ));
            }
        }
        self.require_results(rows)?;
        self.starts_at_zero =
            self.is_porcupine && self.cells(Role::Value, rows).all(super::porcupine::is_of_register);

        let times = self.cells(Role::Call, rows).chain(self.cells(Role::Return, rows));
        let implied_unit = times.filter_map(implied_unit).min();
        self.implied_unit = implied_unit;
        let stated = |role| self.given.unit_of(self.name(role)?);
        let call_unit = stated(Role::Call);
        let return_unit = stated(Role::Return);
        self.call_unit = call_unit.or(return_unit);
        self.return_unit = return_unit.or(call_unit);
        Ok(())
    }

    /// Gives `role` to the free column that has the best name for `named_as`.
    fn assign(&mut self, role: Role, named_as: Role) {
        let free_names =
            self.columns.iter().map(|column| if column.role.is_none() { &column.name } else { "" });
        if let Some(at) = self.given.find(named_as, free_names) {
            self.columns[at].role = Some(role);
        }
    }

    /// A column that holds nothing but words such as `ok` is the status, whatever its name. One that is called `result`
    /// must say `ok` of a read.
    fn find_status(&mut self, rows: &[Row]) {
        if self.has(Role::Status) {
            return;
        }
        let reads = self.reads(rows);
        let is_status = |column: &Column| {
            let mut cells = rows.iter().map(|row| row.extra(&column.name)).filter(|cell| !cell.is_nil());
            let is_free = match column.role {
                None => cells.clone().any(|cell| cell.name().is_some_and(|word| !word.is_empty())),
                Some(Role::Result) if self.given.given(Role::Result).is_none() => {
                    reads.iter().any(|read| status::is_success_word(read.extra(&column.name)))
                }
                Some(_) => false,
            };
            is_free && cells.all(status::is_known_word)
        };
        if let Some(at) = self.columns.iter().position(is_status) {
            self.columns[at].role = Some(Role::Status);
        }
    }

    /// Refuses a file whose reads seem to have their results in an unknown column. They would all look stale.
    fn require_results(&self, rows: &[Row]) -> Result<(), String> {
        let reads = self.reads(rows);
        let filled = |name: &str| reads.iter().filter(|read| !read.extra(name).is_nil()).count();
        if reads.is_empty()
            || self.has(Role::Result)
            || self.name(Role::Value).is_some_and(|name| filled(name) > 0)
        {
            return Ok(());
        }
        let is_candidate = |column: &&Column| {
            let everywhere = rows.iter().filter(|row| !row.extra(&column.name).is_nil()).count();
            column.role.is_none()
                && filled(&column.name) > 0
                && (everywhere < rows.len() || !self.has(Role::Value))
        };
        match self.columns.iter().find(is_candidate) {
            Some(Column { name, .. }) => Err(format!(
                "no column is known as the result of a read; if it is `{name}`, pass `--columns result={name}`"
            )),
            None => Ok(()),
        }
    }

    /// Returns the rows of the sample whose function has a result.
    fn reads<'a>(&self, rows: &'a [Row]) -> Vec<&'a Row> {
        let Some(op) = self.name(Role::Op) else { return Vec::new() };
        rows.iter().filter(|row| function_of(row.extra(op), &self.given).has_result()).collect()
    }

    fn cells<'a>(&'a self, role: Role, rows: &'a [Row]) -> impl Iterator<Item = &'a Form> {
        self.name(role).into_iter().flat_map(move |name| rows.iter().map(move |row| row.extra(name)))
    }
}

/// The cell was read before its column was known to hold times, so it may still have a decimal comma.
fn implied_unit(cell: &Form) -> Option<Unit> {
    let (Form::Number(text) | Form::Text(text)) = cell else { return None };
    Stamp::of_text(&text.replace(',', "."))?.implied_unit()
}
