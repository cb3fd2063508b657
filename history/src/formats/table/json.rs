//! Rows as JSON objects, one after another or in one array.

use std::io::Read;

use super::row::Row;
use super::{Rows, Schema};
use crate::formats::columns::Role;
use crate::formats::edn::parser::{Fields, Parsed, Parser, Syntax};
use crate::formats::edn::stream::Forms;
use crate::formats::error::ParseError;

pub(super) struct Objects<R>(Forms<R>);

/// An object that is being parsed.
struct Object<'a> {
    schema: &'a mut Schema,
    row: &'a mut Row,
    /// The column of the next field, if the object has them in the usual order.
    next_column: usize,
}

impl<R: Read> Objects<R> {
    pub(super) fn new(stream: R) -> Self {
        Objects(Forms::new(stream, Syntax::Json))
    }
}

impl<R: Read> Rows for Objects<R> {
    fn read(&mut self, schema: &mut Schema, row: &mut Row) -> Result<bool, ParseError> {
        self.0.next_whole(|parser| {
            *row = Row { place: parser.place(), ..Row::default() };
            if parser.fields(&mut Object { schema, row, next_column: 0 })? {
                return Ok(());
            }
            Err(Box::new(ParseError::invalid(row.place, "an operation is an object")))
        })
    }

    fn omitted(&self) -> Option<String> {
        self.0.omitted()
    }
}

impl Fields for Object<'_> {
    fn parse_value(&mut self, name: &[u8], parser: &mut Parser<'_>) -> Parsed<()> {
        let invalid = |detail| Box::new(ParseError::invalid(self.row.place, detail));
        let at = self.schema.position(name, self.next_column).map_err(invalid)?;
        self.next_column = at + 1;
        let column = &self.schema.columns[at];
        let is_time = matches!(column.role, Some(Role::Call | Role::Return));
        let form = if is_time { parser.exact_form() } else { parser.form() }?;
        let place = self.row.place;
        self.row
            .set(column.role, &column.name, form)
            .map_err(|detail| Box::new(ParseError::invalid(place, detail)))
    }
}
