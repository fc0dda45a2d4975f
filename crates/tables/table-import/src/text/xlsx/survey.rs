//! The first pass over a sheet: its extent, and the cells that the table would not have as Excel shows them.

use super::formats::Format;
use super::markup::{Marks, Markup};
use super::{
    CellPosition, Cells, Hidden, SHEET_SIZE, Workbook, column_name, is_empty, number, reference,
};
use crate::problem::{Problem, printable};
use calamine::DataRef;
use lakeport_diagnostics::counted;
use std::collections::BTreeMap;

/// Most rows with values times columns. One stray cell makes every row wide.
const CELLS_MAX: u64 = 1_000_000_000;
/// Excel keeps and shows 15 digits.
const SHOWN_MAX: f64 = 1e15;
/// Most hidden rows, and most hidden columns, that a warning names.
const NAMED_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Survey {
    hidden: Option<Hidden>,
    /// The columns of the copy, in order.
    pub(super) columns: Vec<u32>,
    errors: Cells,
    large_numbers: Cells,
    without_result: Cells,
    /// The formulas that Excel would calculate again, by column, and whether all have the result 0.
    uncalculated: BTreeMap<u32, (Cells, bool)>,
    /// The name of each, with its first value if that is a text.
    hidden_columns: BTreeMap<u32, String>,
    /// Those with values, in order.
    hidden_rows: Vec<u32>,
    blanked: Cells,
}

/// Whether the cell's format hides its value.
fn is_blanked(value: &DataRef<'_>, marks: &Marks<'_>) -> bool {
    match marks.format {
        Format::Blank { hides_text } => *hides_text || number(value).is_some(),
        _ => false,
    }
}

/// Such as "2 hidden rows (4, 7)".
fn named(noun: &str, names: impl ExactSizeIterator<Item = String>) -> Option<String> {
    let count = names.len();
    let names = names.take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    let more = if count > NAMED_MAX { ", ..." } else { "" };
    (count > 0).then(|| format!("{} ({names}{more})", counted(count as u64, noun)))
}

impl Survey {
    pub(super) fn of(
        workbook: &mut Workbook,
        markup: &mut Markup,
        sheet: &str,
        hidden: Option<Hidden>,
    ) -> Result<Self, Problem> {
        let mut cells = workbook.worksheet_cells_reader(sheet).map_err(Problem::damaged)?;
        let asks_for_calculation = markup.asks_for_calculation;
        let mut reader = markup.reader()?;
        let mut survey = Self { hidden, ..Self::default() };
        let mut previous = None::<CellPosition>;
        let mut first = u32::MAX;
        let mut last = 0_u32;
        let mut n_rows = 0_u64;
        while let Some(cell) = cells.next_cell().map_err(Problem::damaged)? {
            let position @ (row, column) = cell.get_position();
            let value = cell.get_value();
            let marks = reader.read(position)?;
            let is_new_row = survey.hidden_rows.last() < Some(&row);
            if marks.is_in_hidden_row && is_new_row && !is_empty(value) {
                survey.hidden_rows.push(row);
            }
            if is_empty(value) && !marks.is_formula {
                continue;
            }
            let is_outside = row >= SHEET_SIZE.0 || column >= SHEET_SIZE.1;
            if previous >= Some(position) || is_outside {
                let cause = format!("cell {} is out of order or range", reference(position));
                return Err(Problem::damaged(cause));
            }
            n_rows += u64::from(previous.is_none_or(|(above, _)| above != row));
            previous = Some(position);
            if survey.skips(value, &marks) {
                continue;
            }
            if matches!(value, DataRef::Empty) {
                survey.without_result.add(position);
            } else if marks.is_formula && asks_for_calculation {
                let entry = survey.uncalculated.entry(column);
                let (formulas, are_zero) = entry.or_insert((Cells::default(), true));
                formulas.add(position);
                *are_zero &= number(value) == Some(0.0);
            }
            if !is_empty(value) {
                survey.add(position, value, &marks);
                (first, last) = (first.min(column), last.max(column));
            }
        }
        let is_kept =
            |at: &u32| hidden != Some(Hidden::Skip) || !reader.hidden_columns[*at as usize];
        survey.columns = (first..=last).filter(is_kept).collect();
        if n_rows * survey.columns.len() as u64 > CELLS_MAX {
            let message = format!("the sheet's values span more than {CELLS_MAX} cells");
            return Err(Problem::new(message, "clear the cells beside the table"));
        }
        Ok(survey)
    }

    fn add(&mut self, position: CellPosition, value: &DataRef<'_>, marks: &Marks<'_>) {
        let (_, column) = position;
        if matches!(value, DataRef::Error(_)) {
            self.errors.add(position);
        } else if number(value).is_some_and(|number| number.abs() >= SHOWN_MAX) {
            self.large_numbers.add(position);
        }
        if marks.is_in_hidden_column {
            let headed = |text: &str| format!("{} '{}'", column_name(column), printable(text));
            self.hidden_columns.entry(column).or_insert_with(|| match value {
                DataRef::String(text) => headed(text),
                DataRef::SharedString(text) => headed(text),
                _ => column_name(column),
            });
        }
        if is_blanked(value, marks) {
            self.blanked.add(position);
        }
    }

    /// Whether the cell is left out because it is hidden.
    pub(super) fn skips(&self, value: &DataRef<'_>, marks: &Marks<'_>) -> bool {
        self.hidden == Some(Hidden::Skip)
            && (marks.is_in_hidden_row || marks.is_in_hidden_column || is_blanked(value, marks))
    }

    pub(super) fn skips_row(&self, row: u32) -> bool {
        self.hidden == Some(Hidden::Skip) && self.hidden_rows.binary_search(&row).is_ok()
    }

    /// Whether the column's formulas have the 0 that libraries save in place of a result.
    pub(super) fn has_placeholders(&self, column: u32) -> bool {
        self.uncalculated.get(&column).is_some_and(|(_, are_zero)| *are_zero)
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let mut missing = self.without_result;
        let mut stale = Cells::default();
        for (formulas, are_zero) in self.uncalculated.values() {
            let all = if *are_zero { &mut missing } else { &mut stale };
            all.count += formulas.count;
            all.first = all.first.into_iter().chain(formulas.first).min();
        }
        let calculate = "Open and save the workbook in Excel; in LibreOffice, press Ctrl+Shift+F9 before you save";
        let warnings = [
            self.hidden_warning(),
            self.errors.warning("error cell", "values such as #N/A and #DIV/0! are read as null"),
            self.large_numbers.warning(
                "very large number",
                "a workbook keeps only about 15 digits of a number. Store identifiers as text",
            ),
            missing.warning("formula", &format!("no result is saved, so the value is null. {calculate}")),
            stale.warning("formula", &format!("the saved result is used, but the workbook marks it as not yet calculated. {calculate}")),
        ];
        warnings.into_iter().flatten()
    }

    fn hidden_warning(&self) -> Option<String> {
        let parts = [
            named("hidden column", self.hidden_columns.values().cloned()),
            named("hidden row", self.hidden_rows.iter().map(|row| (row + 1).to_string())),
            self.blanked.first.map(|first| {
                let cells = counted(self.blanked.count, "cell");
                format!("{cells} hidden by a number format (starting at {})", reference(first))
            }),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (self.hidden.is_none() && !parts.is_empty()).then(|| {
            format!(
                "the import includes what Excel does not show: {}. Pass --hidden skip to leave that out, or --hidden include to confirm",
                parts.join(" and ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hidden_cells_are_skipped_and_only_on_request() {
        let text = DataRef::SharedString("a");
        let one = DataRef::Float(1.0);
        for (value, format, is_in_hidden_row, is_in_hidden_column, expected) in [
            (&one, Format::General, false, false, false),
            (&one, Format::General, true, false, true),
            (&one, Format::General, false, true, true),
            (&one, Format::parse(";;"), false, false, true),
            (&text, Format::parse(";;"), false, false, false),
            (&text, Format::parse(";;;@"), false, false, false),
            (&text, Format::parse(";;;"), false, false, true),
        ] {
            let marks =
                Marks { format: &format, is_formula: false, is_in_hidden_row, is_in_hidden_column };
            let choices = [None, Some(Hidden::Include), Some(Hidden::Skip)];
            let found =
                choices.map(|hidden| Survey { hidden, ..Survey::default() }.skips(value, &marks));
            assert_eq!(found, [false, false, expected], "{value:?} {format:?}");
        }
    }
}
