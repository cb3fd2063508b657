//! Fills a sheet from JSON objects, one after another or in one array.
//!
//! An object within a row is either a value, such as the balances of a bank, or a *struct* that groups columns, such as
//! Porcupine's `Input`. The first object of a column decides which.

use std::io::Read;

use super::sheet::{Sheet, Side};
use super::{Schema, words};
use crate::formats::Form;
use crate::formats::columns::{Role, simplified};
use crate::formats::edn::parser::{Fields, Parsed, Parser, Syntax};
use crate::formats::edn::stream::Forms;
use crate::formats::error::{ParseError, Place};

/// A row that is being parsed.
struct Object<'a> {
    sheet: &'a mut Sheet,
    schema: &'a Schema,
    /// The column of the last field. The next one usually follows it.
    last_column: &'a mut Option<usize>,
}

/// Adds the rows of a file to a sheet.
pub(super) fn read(stream: impl Read, schema: &Schema, sheet: &mut Sheet) -> Result<(), ParseError> {
    let mut forms = Forms::new(stream, Syntax::Json);
    let mut last_column = None;
    let mut place = Place::START;
    // A row at the end of the buffer is parsed again, which overwrites its cells.
    while forms.next_whole(|parser| {
        place = parser.place();
        parse_row(parser, schema, sheet, &mut last_column)
    })? {
        sheet.places.push(place);
    }
    if forms.omitted().is_some() {
        sheet.places.push(place);
        sheet.end_openly(last_column, true);
    }
    Ok(())
}

/// Sets the cells of the row that the sheet will have next.
pub(super) fn parse_row(
    parser: &mut Parser<'_>,
    schema: &Schema,
    sheet: &mut Sheet,
    last_column: &mut Option<usize>,
) -> Parsed<()> {
    let place = parser.place();
    *last_column = None;
    if parser.fields(&mut Object { sheet, schema, last_column })? {
        return Ok(());
    }
    Err(Box::new(ParseError::invalid(place, "an operation is an object")))
}

/// Sets a cell of the next row, or the cells of its fields if it is a struct.
pub(super) fn set(sheet: &mut Sheet, schema: &Schema, at: usize, cell: Form) -> Result<(), String> {
    let row = sheet.places.len();
    let Form::Map(fields) = cell else {
        sheet.columns[at].set(row, cell);
        return Ok(());
    };
    let column = &mut sheet.columns[at];
    if column.side == Side::Unknown {
        column.side = side_of(schema, &column.field);
    }
    let side = column.side;
    // A Rust enum is an object whose only field names the variant, as in `{"Put": 5}`.
    if let [(Form::Text(tag), content)] = &fields[..]
        && side != Side::Unknown
        && column.is_struct != Some(false)
        && words::is_variant(tag)
    {
        if side == Side::Input {
            column.set(row, Form::Text(tag.clone()));
        }
        let fields = match content {
            Form::Map(fields) => fields.clone(),
            value => vec![(Form::keyword("value"), value.clone())],
        };
        return set_fields(sheet, schema, at, fields);
    }
    if !fields.is_empty() && column.is_struct.is_none() {
        column.is_struct = Some(is_struct(schema, &column.name, side, &fields));
    }
    if column.is_struct == Some(false) || (column.is_struct.is_none() && !schema.audience.has_plain_values())
    {
        column.set(row, Form::Map(fields));
        return Ok(());
    }
    set_fields(sheet, schema, at, fields)
}

fn set_fields(
    sheet: &mut Sheet,
    schema: &Schema,
    parent: usize,
    fields: Vec<(Form, Form)>,
) -> Result<(), String> {
    for (name, cell) in fields {
        let at = sheet.position(Some(parent), name.name().unwrap_or_default().as_bytes(), 0)?;
        set(sheet, schema, at, cell)?;
    }
    Ok(())
}

impl Fields for Object<'_> {
    fn parse_value(&mut self, name: &[u8], parser: &mut Parser<'_>) -> Parsed<()> {
        let place = parser.place();
        let invalid = |detail| Box::new(ParseError::invalid(place, detail));
        let guess = self.last_column.map_or(0, |at| at + 1);
        let at = self.sheet.position(None, name, guess).map_err(invalid)?;
        *self.last_column = Some(at);
        set(self.sheet, self.schema, at, parser.exact_form()?).map_err(invalid)
    }
}

fn side_of(schema: &Schema, name: &str) -> Side {
    let suits = |role: Role| schema.given.rank(role, name).or(role.rank(name)).is_some();
    let is_request =
        ["request", "req", "invocation", "invoke", "params"].contains(&simplified(name).as_str());
    if suits(Role::Result) {
        Side::Output
    } else if suits(Role::Value) || suits(Role::Op) || is_request {
        Side::Input
    } else {
        Side::Unknown
    }
}

fn is_struct(schema: &Schema, path: &str, side: Side, fields: &[(Form, Form)]) -> bool {
    let names = || fields.iter().filter_map(|(name, _)| name.name());
    let mut given = schema.given.names().map(|(_, given)| given);
    let leads_inside = |given: &str| {
        given
            .split_at_checked(path.len())
            .is_some_and(|(start, rest)| start.eq_ignore_ascii_case(path) && rest.starts_with('.'))
    };
    if given.any(leads_inside) {
        return true;
    }
    let is_outermost = !path.contains('.');
    if side != Side::Unknown && is_outermost && (!schema.has_plain_function || Role::Op.rank(path).is_some())
    {
        return true;
    }
    let is_named_whole = schema.given.names().any(|(_, given)| given.eq_ignore_ascii_case(path));
    let is_value = side != Side::Unknown && !schema.audience.has_plain_values();
    if is_named_whole || is_value || Role::Error.rank(path).is_some() {
        return false;
    }
    names().any(|name| Role::all().any(|role| schema.given.rank(role, name).is_some()))
}
