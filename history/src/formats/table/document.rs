//! Fills a sheet from one JSON document that has an array of operations among other things, such as its seed.

use super::sheet::Sheet;
use super::{Schema, json};
use crate::formats::Form;
use crate::formats::columns::{Columns, Declaration, Role, simplified};
use crate::formats::edn::parser::{Fields, Parsed, Parser, Syntax};
use crate::formats::error::ParseError;

/// Arrays are looked for in objects and other arrays, down to this depth.
const DEPTH_MAX: usize = 4;

/// Visits the values of a document.
struct Walk<'a> {
    bytes: &'a [u8],
    schema: &'a Schema,
    sheet: &'a mut Sheet,
    /// The fields and indexes that lead to the current value.
    path: Vec<String>,
    has_read: bool,
}

/// Adds the rows of the declared arrays to a sheet, or else those of the first array of operations.
pub(super) fn read(bytes: &[u8], schema: &Schema, sheet: &mut Sheet) -> Result<(), ParseError> {
    let mut parser = Parser::new(bytes, Syntax::Json);
    let mut walk = Walk { bytes, schema, sheet, path: Vec::new(), has_read: false };
    walk.value(&mut parser).map_err(|error| *error)?;
    if parser.peek().map_err(|error| *error)?.is_some() {
        let hint = "if each document is a history, put each into a file of its own";
        return Err(ParseError::at(parser.place(), "another document follows the first", hint));
    }
    Ok(())
}

/// Whether an object has a time and another field of an operation, or else three such fields.
fn is_row(object: &Form, given: &Columns) -> bool {
    let count = |roles: &[Role]| {
        roles.iter().filter_map(|role| given.find(*role, object.fields().map(|(name, _)| name))).count()
    };
    let times = count(&[Role::Call, Role::Return]);
    let others = count(&[Role::Op, Role::Client, Role::Key, Role::Value, Role::Result, Role::Status]);
    times + others >= if times > 0 { 2 } else { 3 }
}

impl Walk<'_> {
    fn value(&mut self, parser: &mut Parser<'_>) -> Parsed<()> {
        match parser.peek()? {
            Some(b'{') if self.path.len() < DEPTH_MAX => parser.fields(self).map(drop),
            Some(b'[') if self.path.len() <= DEPTH_MAX => self.array(parser),
            _ => parser.form().map(drop),
        }
    }

    fn array(&mut self, parser: &mut Parser<'_>) -> Parsed<()> {
        parser.position.at += 1;
        let mut holds_rows = None;
        for index in 0.. {
            if parser.peek()? == Some(b']') {
                break;
            }
            // The limits of a parser are meant for one element.
            let mut element = Parser::resume(self.bytes, Syntax::Json, parser.position);
            let place = element.place();
            if *holds_rows.get_or_insert_with(|| self.selects(parser)) {
                json::parse_row(&mut element, self.schema, self.sheet, &mut None)?;
                self.sheet.places.push(place);
            } else {
                self.path.push(index.to_string());
                self.value(&mut element)?;
                self.path.pop();
            }
            parser.position = element.position;
        }
        parser.position.at += 1;
        Ok(())
    }

    /// Decides whether the rows are in the array whose first element `parser` is at.
    fn selects(&mut self, parser: &Parser<'_>) -> bool {
        let given = &self.schema.given;
        let path = self.path.join(".");
        let is_selected = if given.declarations.iter().any(|it| matches!(it, Declaration::Rows(_))) {
            given.has(&Declaration::Rows(path.clone()))
        } else {
            let first = Parser::resume(self.bytes, Syntax::Json, parser.position).form().unwrap_or_default();
            if !is_row(&first, given) {
                return false;
            }
            if self.has_read {
                self.sheet.unread_arrays.push(path.clone());
            }
            !self.has_read
        };
        if is_selected {
            self.has_read = true;
            self.sheet.read_arrays.push(path);
        }
        is_selected
    }
}

impl Fields for Walk<'_> {
    fn parse_value(&mut self, name: &[u8], parser: &mut Parser<'_>) -> Parsed<()> {
        let name = String::from_utf8_lossy(name).into_owned();
        if self.path.is_empty() && matches!(simplified(&name).as_str(), "initial" | "initialvalue") {
            let initial = parser.form()?;
            if !matches!(initial, Form::Nil | Form::Map(_)) {
                self.sheet.initial = Some(initial);
            }
            return Ok(());
        }
        self.path.push(name);
        self.value(parser)?;
        self.path.pop();
        Ok(())
    }
}
