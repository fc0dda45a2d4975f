//! The first pass over a sheet: its extent, and the cells that the table would not have as Excel shows them.

use super::formats::Format;
use super::markup::{Marks, Markup};
use super::{
    CellPosition, Cells, Hidden, SHEET_SIZE, Workbook, column_name, is_empty, number, reference,
};
use crate::problem::{Answer, Problem, printable};
use calamine::DataRef;
use lakeport_diagnostics::counted;
use std::collections::BTreeMap;

/// Most rows with values times columns. One stray cell makes every row wide.
const CELLS_MAX: u64 = 1_000_000_000;
/// Excel keeps and shows 15 digits.
const SHOWN_MAX: f64 = 1e15;
/// Most hidden rows, and most hidden columns, that a question names.
const NAMED_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Survey {
    hidden: Option<Hidden>,
    /// The columns of the copy, in order.
    pub(super) columns: Vec<u32>,
    errors: Cells,
    merged: Cells,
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
        let mut rows = Vec::new();
        while let Some(cell) = cells.next_cell().map_err(Problem::damaged)? {
            let position @ (row, column) = cell.get_position();
            let value = cell.get_value();
            let marks = reader.read(position)?;
            if !is_empty(value) {
                survey.add_if_hidden(position, value, &marks);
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
                survey.add(position, value);
                if rows.last() != Some(&row) {
                    rows.push(row);
                }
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
        drop(cells);
        survey.add_merged(workbook, sheet, &rows)?;
        Ok(survey)
    }

    /// Notes the merged ranges that reach down into one of the imported `rows`. A tall title does not.
    fn add_merged(
        &mut self,
        workbook: &mut Workbook,
        sheet: &str,
        rows: &[u32],
    ) -> Result<(), Problem> {
        for range in workbook.merge_cells_by_sheet_name(sheet).map_err(Problem::damaged)? {
            let below = rows.get(rows.partition_point(|row| *row <= range.start.0));
            let is_imported = self.columns.binary_search(&range.start.1).is_ok();
            if is_imported && below.is_some_and(|row| *row <= range.end.0) {
                self.merged.add(range.start);
            }
        }
        Ok(())
    }

    fn add(&mut self, position: CellPosition, value: &DataRef<'_>) {
        if matches!(value, DataRef::Error(_)) {
            self.errors.add(position);
        } else if number(value).is_some_and(|number| number.abs() >= SHOWN_MAX) {
            self.large_numbers.add(position);
        }
    }

    fn add_if_hidden(&mut self, position: CellPosition, value: &DataRef<'_>, marks: &Marks<'_>) {
        let (row, column) = position;
        if marks.is_in_hidden_row && self.hidden_rows.last() < Some(&row) {
            self.hidden_rows.push(row);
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

    /// Asks about the cells that would not get the value that Excel shows, or that their author entered.
    pub(super) fn check_cells(&self) -> Result<(), Problem> {
        let mut missing = self.without_result;
        let mut stale = Cells::default();
        for (formulas, are_zero) in self.uncalculated.values() {
            let all = if *are_zero { &mut missing } else { &mut stale };
            all.count += formulas.count;
            all.first = all.first.into_iter().chain(formulas.first).min();
        }
        let calculate = "open and save the workbook in Excel (in LibreOffice, press Ctrl+Shift+F9 before you save)";
        let findings = [
            (
                self.errors.describe("cell", "with an error such as #N/A"),
                "read errors as null",
                "correct the errors",
            ),
            (
                missing.describe("formula", "without a saved result"),
                "read missing results as null",
                calculate,
            ),
            (
                stale.describe("formula", "marked as not yet calculated"),
                "use the saved results",
                calculate,
            ),
            (
                self.merged.describe("merged range", "across rows"),
                "give a merged value to its first row and null to the others",
                "unmerge and fill the cells",
            ),
            (
                self.large_numbers
                    .describe("number", "with more than the 15 digits that a workbook keeps"),
                "use the rounded numbers",
                "enter identifiers as text",
            ),
        ];
        let mut causes = Vec::new();
        let mut effects = Vec::new();
        let mut repairs = Vec::new();
        for (cause, effect, repair) in findings {
            if let Some(cause) = cause {
                causes.push(cause);
                effects.push(effect);
                repairs.push(repair);
            }
        }
        if causes.is_empty() {
            return Ok(());
        }
        repairs.dedup();
        let message = format!("the sheet has {}", causes.join(" and "));
        let answer = Answer::switch("accept-cells", effects.join(" and "));
        Err(Problem::question(message, [answer]).or(repairs.join(" and ")))
    }

    /// Asks what to do with the values that Excel does not show.
    pub(super) fn check_hidden(&self) -> Result<(), Problem> {
        let Some(parts) = self.hidden_parts().filter(|_| self.hidden.is_none()) else {
            return Ok(());
        };
        let answers = [
            Answer::new("hidden", "skip", "import only what Excel shows"),
            Answer::new("hidden", "include", "import the hidden values too"),
        ];
        Err(Problem::question(format!("the sheet has {parts}"), answers))
    }

    /// Names the values that Excel does not show. A filter hides rows too.
    pub(super) fn hidden_parts(&self) -> Option<String> {
        let parts = [
            named("hidden column", self.hidden_columns.values().cloned()),
            named("hidden row", self.hidden_rows.iter().map(|row| (row + 1).to_string())),
            self.blanked.describe("cell", "hidden by a number format"),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join(" and "))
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
