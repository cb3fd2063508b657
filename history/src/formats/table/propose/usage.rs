//! Counts which functions fill which columns.

use crate::formats::Form;
use crate::formats::table::sheet::Sheet;
use crate::formats::table::words;

/// The counts for some of the rows.
pub(super) struct Usage {
    /// By function.
    rows: Vec<usize>,
    /// By column, and then by function.
    cells: Vec<Vec<Cells>>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cells {
    /// Those that are not blank.
    pub(super) filled: usize,
    /// Those that are not 0 or false either, which Go writes for a field that it never set.
    pub(super) set: usize,
}

impl Usage {
    /// Counts the rows for which `function_of` returns a function.
    pub(super) fn of(sheet: &Sheet, functions: usize, function_of: impl Fn(usize) -> Option<usize>) -> Usage {
        // The other rows count for one more function, which nobody asks about.
        let row_functions = Vec::from_iter(sheet.rows().map(|row| function_of(row).unwrap_or(functions)));
        let mut rows = vec![0; functions + 1];
        for function in &row_functions {
            rows[*function] += 1;
        }
        let mut cells = Vec::new();
        for column in &sheet.columns {
            let mut counts = vec![Cells::default(); functions + 1];
            let of_value = |cell: &Form| {
                let is_filled = !words::is_blank(cell);
                [is_filled, is_filled && !words::is_zero(cell)]
            };
            let of_values = Vec::from_iter(column.values.iter().map(of_value));
            for (row, function) in row_functions.iter().enumerate() {
                let [is_filled, is_set] = of_values[column.number(row)];
                counts[*function].filled += usize::from(is_filled);
                counts[*function].set += usize::from(is_set);
            }
            cells.push(counts);
        }
        Usage { rows, cells }
    }

    pub(super) fn rows(&self, function: usize) -> usize {
        self.rows[function]
    }

    pub(super) fn cells(&self, function: usize, column: usize) -> Cells {
        self.cells[column][function]
    }

    pub(super) fn fills(&self, function: usize, column: usize) -> bool {
        self.cells(function, column).filled > 0
    }

    pub(super) fn sets(&self, function: usize, column: usize) -> bool {
        self.cells(function, column).set > 0
    }
}
