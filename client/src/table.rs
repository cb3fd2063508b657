//! Aligns the columns of plain-text tables.
//!
//! `tabwriter` aligns all columns alike, but these tables have text on the left and numbers on the right.

use std::ops::Range;

/// Pads each column to its widest cell, on the left for the columns in `numeric`. The first row holds the
/// headings; without further rows the result is empty.
#[must_use]
pub fn align(rows: &[impl AsRef<[String]>], numeric: Range<usize>) -> String {
    if rows.len() < 2 {
        return String::new();
    }
    let mut widths = vec![0; rows[0].as_ref().len()];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row.as_ref()) {
            *width = cell.chars().count().max(*width);
        }
    }
    let mut table = String::new();
    for row in rows {
        let mut line = String::new();
        for (column, cell) in row.as_ref().iter().enumerate() {
            let width = widths[column];
            if numeric.contains(&column) {
                line += &format!("{cell:>width$}  ");
            } else {
                line += &format!("{cell:<width$}  ");
            }
        }
        table += line.trim_end();
        table.push('\n');
    }
    table
}
