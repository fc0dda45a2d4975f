//! Prints items as a table that is built column by column.

use crate::output::{escaped, table};

/// What a cell shows for a value that is unknown.
pub(super) const UNKNOWN: &str = "?";

pub(super) struct Columns<'a, T> {
    items: &'a [T],
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl<'a, T> Columns<'a, T> {
    pub(super) fn of(items: &'a [T]) -> Self {
        Self { items, headings: Vec::new(), rows: vec![Vec::new(); items.len()] }
    }

    /// Adds a column, unless all its cells are empty. Each cell stays on one line.
    pub(super) fn add(&mut self, heading: &str, cell: impl Fn(&T) -> String) {
        let cells = Vec::from_iter(self.items.iter().map(|item| escaped(&cell(item), &[])));
        if cells.iter().any(|cell| !cell.is_empty()) {
            self.push(heading.to_owned(), cells);
        }
    }

    /// Adds a column that is aligned on the right.
    pub(super) fn add_numbers(&mut self, heading: &str, cell: impl Fn(&T) -> Option<String>) {
        let cells = self.items.iter().map(|item| cell(item).unwrap_or_else(|| UNKNOWN.to_owned()));
        let cells = Vec::from_iter(cells);
        let width = cells.iter().map(String::len).fold(heading.len(), usize::max);
        let aligned = |text: &str| format!("{text:>width$}");
        self.push(aligned(heading), cells.iter().map(|cell| aligned(cell)).collect());
    }

    fn push(&mut self, heading: String, cells: Vec<String>) {
        self.headings.push(heading);
        for (row, cell) in self.rows.iter_mut().zip(cells) {
            row.push(cell);
        }
    }

    pub(super) fn text(self) -> String {
        table(&Vec::from_iter(self.headings.iter().map(String::as_str)), self.rows.into_iter())
    }
}
