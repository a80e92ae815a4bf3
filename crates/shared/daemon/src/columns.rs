//! Tables for terminals.

use terminal_text::printable;

/// A cell that is wider than this sticks out of its column, so that it does not push the other rows apart.
const WIDEST_COLUMN: usize = 200;

/// A line for each row, with aligned columns.
pub fn columns<const N: usize>(rows: &[[&str; N]]) -> String {
    let rows: Vec<_> = rows.iter().map(|row| row.map(printable)).collect();
    let widths: [usize; N] = std::array::from_fn(|column| {
        let widths = rows.iter().map(|row| row[column].chars().count());
        widths.filter(|width| *width <= WIDEST_COLUMN).max().unwrap_or(0)
    });

    let line = |row: &[_; N]| {
        let cells: String = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  ")).collect();
        cells.trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::columns;

    #[test]
    fn a_huge_cell_is_shown_whole_and_leaves_the_other_rows_alone() {
        let huge = "x".repeat(70_000);
        let table = columns(&[["a", "b"], ["ccc", "d"], [&huge, "e"]]);

        assert_eq!(table, format!("a    b\nccc  d\n{huge}  e\n"));
    }
}
