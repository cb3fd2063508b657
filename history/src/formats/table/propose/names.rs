//! Finds columns by their names: those that the user gives, or else the usual ones.

use super::{Halt, Step};
use crate::formats::columns::{Declaration, Role, ends_in, simplified};
use crate::formats::jepsen::line::Function;
use crate::formats::table::mapping::FunctionMapping;
use crate::formats::table::sheet::{Column, Sheet, Side};
use crate::formats::table::{Audience, Schema, words};
use crate::formats::time::Unit;
use crate::formats::{Columns, Form};

/// The last words of the names of columns that cannot matter to a verdict.
const HARMLESS: &str = "node server host replica peer leader endpoint port region zone by latency duration elapsed rtt \
    took time timestamp ts date clock at attempt attempts retry retries tries trace span note notes remark remarks \
    comment description term seq seqno sequence line phase final size bytes";

/// These are harmless too, unless they behave like keys.
const KEY_WORDS: &str = "address addr url index idx row label";

/// These matter only while no column is known as the client.
const CLIENT_WORDS: &str = "client process thread worker pid session";

/// What a column such as `op_id` may identify and still be harmless, besides the things above.
const ROW_WORDS: &str = "op operation request req call event message msg rpc record entry unique";

/// The columns of a sheet, and which of them have a role in every row.
pub(super) struct Names<'a> {
    pub(super) sheet: &'a Sheet,
    pub(super) schema: &'a Schema,
    is_taken: Vec<bool>,
    pub(super) has_client: bool,
}

impl<'a> Names<'a> {
    pub(super) fn new(sheet: &'a Sheet, schema: &'a Schema) -> Step<Names<'a>> {
        let names = sheet.names();
        // One flag may serve several files, so a column to ignore need not exist.
        let mut given = schema.given.clone();
        given.declarations.retain(|declaration| !matches!(declaration, Declaration::Ignore { .. }));
        match given.missing(&names) {
            Some(detail) => Err(Halt::Error(detail)),
            None => Ok(Names { sheet, schema, is_taken: vec![false; names.len()], has_client: false }),
        }
    }

    pub(super) fn given(&self) -> &'a Columns {
        &self.schema.given
    }

    pub(super) fn column(&self, at: usize) -> &'a Column {
        &self.sheet.columns[at]
    }

    pub(super) fn take(&mut self, at: usize) -> usize {
        self.is_taken[at] = true;
        at
    }

    /// Returns the column that the user has named for a role, in this function or in all.
    pub(super) fn declared(&self, wanted: Role, of: Option<&FunctionMapping>) -> Option<usize> {
        let find = |is_general: bool| {
            self.given().declarations.iter().find_map(|declaration| match declaration {
                Declaration::Column { role, function, name }
                    if *role == wanted
                        && function.is_none() == is_general
                        && applies(function.as_deref(), of) =>
                {
                    self.resolve(name, wanted)
                }
                _ => None,
            })
        };
        find(false).or_else(|| find(true).filter(|at| !self.is_ignored(*at, of)))
    }

    /// Returns the free columns that have a usual name for a role, the most usual first.
    pub(super) fn usual(&self, role: Role, of: Option<&FunctionMapping>) -> Vec<usize> {
        let mut ranked =
            Vec::from_iter(self.free(of).filter_map(|at| Some((rank(role, self.column(at))?, at))));
        // An argument may have a `Start` or a `Process` of its own.
        let is_of_row = matches!(role, Role::Call | Role::Return | Role::Time | Role::Client);
        ranked.sort_unstable_by_key(|&(rank, at)| (is_of_row && self.column(at).parent.is_some(), rank, at));
        ranked.into_iter().map(|(_, at)| at).collect()
    }

    /// Returns the declared column of a role, or else the most usual one that `fits`.
    pub(super) fn find(
        &self,
        role: Role,
        of: Option<&FunctionMapping>,
        fits: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        self.declared(role, of).or_else(|| self.usual(role, of).into_iter().find(|at| fits(*at)))
    }

    /// Returns the columns that have no role in every row, and that the user says nothing about for this function.
    pub(super) fn free(&self, of: Option<&FunctionMapping>) -> impl Iterator<Item = usize> + use<> {
        let mut is_free = Vec::from_iter(self.is_taken.iter().map(|is_taken| !is_taken));
        for declaration in &self.given().declarations {
            if let Declaration::Column { role, function, name } = declaration
                && applies(function.as_deref(), of)
                && let Some(at) = self.resolve(name, *role)
            {
                is_free[at] = false;
            }
        }
        Vec::from_iter((0..is_free.len()).filter(|at| is_free[*at] && !self.is_ignored(*at, of))).into_iter()
    }

    pub(super) fn is_taken(&self, at: usize) -> bool {
        self.is_taken[at]
    }

    /// Whether the user wants this column ignored, or a struct that it belongs to.
    pub(super) fn is_ignored(&self, at: usize, of: Option<&FunctionMapping>) -> bool {
        let is_named = self.given().declarations.iter().any(|declaration| match declaration {
            Declaration::Ignore { function, name } => {
                applies(function.as_deref(), of) && self.is_called(at, name)
            }
            _ => false,
        });
        is_named || self.column(at).parent.is_some_and(|parent| self.is_ignored(parent, of))
    }

    /// Whether the user means this column. The name of a field will do, unless a column has that path.
    pub(super) fn is_called(&self, at: usize, given: &str) -> bool {
        let has_path = |column: &Column| column.name == given;
        match self.sheet.columns.iter().position(has_path) {
            Some(exact) => exact == at,
            None => ends_in(&self.column(at).name, given),
        }
    }

    /// Whether its name says that a column is an id, a node, a latency or the like.
    pub(super) fn is_harmless(&self, at: usize) -> bool {
        let (stem, _) = Unit::split(&self.column(at).field);
        let mut parts = parts(stem);
        let is_id = parts.pop_if(|last| is_in("id uuid uid name no num number count", last)).is_some();
        match parts.last() {
            None => stem.is_empty() || is_in("id uuid uid", &simplified(stem)),
            Some(last) if is_in(CLIENT_WORDS, last) => self.has_client,
            Some(last) => {
                is_in(HARMLESS, last) || is_in(KEY_WORDS, last) || (is_id && is_in(ROW_WORDS, last))
            }
        }
    }

    pub(super) fn may_be_key(&self, at: usize) -> bool {
        parts(&self.column(at).field).last().is_some_and(|last| is_in(KEY_WORDS, last))
    }

    /// Whether a part of its name is usual for a role, as in `the_key`.
    pub(super) fn hints_at(&self, at: usize, role: Role) -> bool {
        parts(&self.column(at).name).iter().any(|part| role.rank(part).is_some())
    }

    /// Lists the columns, for an error.
    pub(super) fn listed(&self) -> String {
        self.sheet.names().join(", ")
    }

    /// A struct that is named for a role only says on which side its fields are.
    fn resolve(&self, name: &str, role: Role) -> Option<usize> {
        let called = (0..self.sheet.columns.len()).filter(|at| self.is_called(*at, name));
        let at = called.min_by_key(|at| !suits_side(role, self.column(*at).side))?;
        let column = self.column(at);
        if column.is_struct == Some(true) && column.cells().all(Form::is_nil) { None } else { Some(at) }
    }
}

fn is_in(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

/// Whether a declaration for the function `wanted`, or for all, applies.
fn applies(wanted: Option<&str>, of: Option<&FunctionMapping>) -> bool {
    let Some(wanted) = wanted else { return true };
    let Some(function) = of else { return false };
    let usual = words::function(wanted, Audience::Others);
    let is_same_kind = function.function != Function::Other
        && usual.is_some_and(|name| Function::of(&Form::keyword(name)) == function.function);
    is_same_kind || wanted.eq_ignore_ascii_case(&function.word) || function.name.name() == Some(wanted)
}

/// Returns how usual the name of a column is for a role.
fn rank(role: Role, column: &Column) -> Option<usize> {
    let side = if column.parent.is_some() { column.side } else { Side::Unknown };
    let of_field = role.rank(&column.field);
    match (role, side) {
        (Role::Call | Role::Return, _) => of_field.or_else(|| role.rank(&column.name.replace('.', "_"))),
        (Role::Result, Side::Output) => of_field.or_else(|| Role::Value.rank(&column.field)),
        (Role::Status, Side::Output)
            if ["type", "kind", "tag"].contains(&simplified(&column.field).as_str()) =>
        {
            Some(usize::MAX)
        }
        _ if suits_side(role, side) => of_field,
        _ => None,
    }
}

fn suits_side(role: Role, side: Side) -> bool {
    use Role::{
        Amount, Error, Expected, Found, From, Key, New, Ok, Op, Previous, Result, Status, Swapped, Timeout,
        To, Value,
    };
    match role {
        Op | Key | Value | Expected | New | From | To | Amount => side != Side::Output,
        Result | Status | Error | Swapped | Previous | Ok | Timeout | Found => side != Side::Input,
        _ => true,
    }
}

/// Splits a name such as `op_id` or `ServedBy` into its words, in lower case.
fn parts(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for char in name.chars() {
        if char.is_uppercase() && previous.is_lowercase() {
            spaced.push(' ');
        }
        spaced.push(if char.is_alphanumeric() { char } else { ' ' });
        previous = char;
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}
