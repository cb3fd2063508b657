//! The cells of a table, before any of them has a meaning.
//!
//! A sheet is stored by columns, each as a list of numbers that stand for its values. Whatever is decided about a word is
//! therefore decided once, and not for each row.

use rustc_hash::FxHashMap;

use crate::formats::Form;
use crate::formats::error::Place;

/// The most columns of a file. A program that uses its keys as the names of fields gets an error.
const COLUMNS_MAX: usize = 256;

/// A column with more different values holds no words, so further ones are stored without a search for their equals.
const SHARED_VALUES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Sheet {
    pub(super) columns: Vec<Column>,
    /// Where each row is in its file.
    pub(super) places: Vec<Place>,
    /// The first row of each file.
    pub(super) file_starts: Vec<usize>,
    /// The last rows that no line end follows.
    pub(super) open_ends: Vec<OpenEnd>,
    /// The paths of the arrays that hold the rows of a JSON document, and of others that look alike.
    pub(super) read_arrays: Vec<String>,
    pub(super) unread_arrays: Vec<String>,
    /// The initial value that such a document states.
    pub(super) initial: Option<Form>,
}

pub(super) struct Column {
    /// Its path, such as `Input.Key`.
    pub(super) name: String,
    /// The last part of its path.
    pub(super) field: String,
    pub(super) parent: Option<usize>,
    pub(super) side: Side,
    /// Whether the fields of its objects are columns. `None` until it has had an object.
    pub(super) is_struct: Option<bool>,
    /// Its values by their numbers. The first stands for a missing cell.
    pub(super) values: Vec<Form>,
    cells: Vec<u32>,
    numbers: FxHashMap<Form, u32>,
}

/// The part of an operation that a column belongs to, if it is a field of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Input,
    Output,
    Unknown,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct OpenEnd {
    pub(super) row: usize,
    /// The column of its last cell.
    pub(super) column: Option<usize>,
    /// Whether the row is certainly incomplete, or is declared to be. Its last cell has then been removed.
    pub(super) is_torn: bool,
}

impl Sheet {
    pub(super) fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|column| column.name.as_str()).collect()
    }

    pub(super) fn rows(&self) -> std::ops::Range<usize> {
        0..self.places.len()
    }

    /// Returns the position of a column, and adds it if it is new. It is often at `guess`.
    #[inline]
    pub(super) fn position(
        &mut self,
        parent: Option<usize>,
        field: &[u8],
        guess: usize,
    ) -> Result<usize, String> {
        let is_named = |column: &Column| column.parent == parent && column.field.as_bytes() == field;
        if self.columns.get(guess).is_some_and(is_named) {
            return Ok(guess);
        }
        if let Some(at) = self.columns.iter().position(is_named) {
            return Ok(at);
        }
        if self.columns.len() == COLUMNS_MAX {
            return Err(format!("the file has more than {COLUMNS_MAX} different fields"));
        }
        let field = str::from_utf8(field).map_err(|_| "the name of a field is not UTF-8")?.to_owned();
        let (name, side) = match parent.map(|parent| &self.columns[parent]) {
            Some(parent) => (format!("{}.{field}", parent.name), parent.side),
            None => (field.clone(), Side::Unknown),
        };
        self.columns.push(Column {
            name,
            field,
            parent,
            side,
            is_struct: None,
            values: vec![Form::Nil],
            cells: Vec::new(),
            numbers: FxHashMap::default(),
        });
        Ok(self.columns.len() - 1)
    }

    /// Notes that the file ends within its last row.
    pub(super) fn end_openly(&mut self, column: Option<usize>, is_torn: bool) {
        self.open_ends.push(OpenEnd { row: self.places.len() - 1, column, is_torn: false });
        if is_torn {
            self.tear(self.open_ends.len() - 1);
        }
    }

    /// Takes all open ends for torn.
    pub(super) fn tear_open_ends(&mut self) {
        for at in 0..self.open_ends.len() {
            self.tear(at);
        }
    }

    fn tear(&mut self, at: usize) {
        let end = &mut self.open_ends[at];
        end.is_torn = true;
        if let Some(cell) = end.column.and_then(|column| self.columns[column].cells.get_mut(end.row)) {
            *cell = 0;
        }
    }

    pub(super) fn is_torn(&self, row: usize) -> bool {
        self.open_ends.iter().any(|end| end.is_torn && end.row == row)
    }

    /// Returns the number of the file that has this row, from 0.
    pub(super) fn file_of(&self, row: usize) -> usize {
        self.file_starts.partition_point(|start| *start <= row).saturating_sub(1)
    }
}

impl Column {
    /// Sets the cell of the last row.
    #[inline]
    pub(super) fn set(&mut self, row: usize, value: Form) {
        let next = u32::try_from(self.values.len()).expect("fewer values than the memory holds");
        let number = if self.values.len() > SHARED_VALUES_MAX && !value.is_nil() {
            self.values.push(value);
            next
        } else if let Some(number) = self.numbers.get(&value) {
            *number
        } else {
            self.numbers.insert(value.clone(), next);
            self.values.push(value);
            next
        };
        self.cells.resize(row, 0);
        self.cells.push(number);
    }

    /// Returns the position of a cell's value in `values`.
    #[inline]
    pub(super) fn number(&self, row: usize) -> usize {
        self.cells.get(row).map_or(0, |number| *number as usize)
    }

    /// Returns a cell, or nil if the row lacks it.
    #[inline]
    pub(super) fn cell(&self, row: usize) -> &Form {
        &self.values[self.number(row)]
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &Form> + Clone {
        self.cells.iter().map(|number| &self.values[*number as usize])
    }

    /// Whether its values are few enough to be words.
    pub(super) fn has_words(&self) -> bool {
        self.values.len() <= SHARED_VALUES_MAX
    }
}
