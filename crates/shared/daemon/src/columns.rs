//! Tables for terminals.

use crate::printable::printable;

/// A line for each row, with aligned columns.
pub fn columns<const N: usize>(rows: &[[&str; N]]) -> String {
    let rows: Vec<_> = rows.iter().map(|row| row.map(printable)).collect();
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let line = |row: &[_; N]| {
        let cells: String = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  ")).collect();
        cells.trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}
