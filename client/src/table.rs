//! Aligns the columns of plain-text tables.

use std::ops::Range;

/// Pads each column to its widest cell, on the left for the columns in `numeric`. The first row holds the
/// headings; without further rows the result is empty.
#[must_use]
pub fn align<const COLUMNS: usize>(rows: &[[String; COLUMNS]], numeric: Range<usize>) -> String {
    if rows.len() < 2 {
        return String::new();
    }
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; COLUMNS] = std::array::from_fn(width);
    let pad = |(column, cell): (usize, &String)| match numeric.contains(&column) {
        true => format!("{cell:>0$}", widths[column]),
        false => format!("{cell:<0$}", widths[column]),
    };
    let line = |row: &[String; COLUMNS]| Vec::from_iter(row.iter().enumerate().map(pad)).join("  ");
    rows.iter().map(|row| line(row).trim_end().to_owned() + "\n").collect()
}
