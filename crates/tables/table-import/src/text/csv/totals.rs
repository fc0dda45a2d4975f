//! Recognises the total row and the notes that spreadsheets and reports put below a table.

use super::super::Fault;
use super::super::layout::is_typed;
use super::super::number::{DecimalMark, Number};
use super::super::tokens::Record;
use super::rows::Rows;
use super::{Pass, Scan};
use crate::problem::printable;
use lakeport_diagnostics::counted;

/// Most rows of a total and the notes below it.
pub(super) const FOOTER_ROWS_MAX: usize = 10;

const LABELS: [&str; 14] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "totaal",
    "totale",
    "totalt",
    "total général",
    "итого",
    "合计",
    "合計",
];

/// Rows that are imported although they may not be data.
#[derive(Default)]
pub(super) struct OddRows {
    /// The rows that are labelled as a total, and the first of them: its index, line and label.
    n_totals: u64,
    total: Option<(u64, u64, String)>,
    /// The index and line of the first row that has only a text, and of the first whose first field is empty.
    note: Option<(u64, u64)>,
    unlabelled: Option<(u64, u64)>,
    /// Whether a row with values follows the first note.
    has_inner_notes: bool,
}

impl OddRows {
    pub(super) fn add(&mut self, row: &Record, index: u64) {
        let mut filled = row.trimmed().filter(|text| !text.is_empty());
        let Some(label) = filled.next() else { return };
        if has_label(label) && filled.any(is_typed) {
            self.n_totals += 1;
            self.total.get_or_insert_with(|| (index, row.line, printable(label)));
        } else if row.cell(0).text.trim().is_empty() {
            self.unlabelled.get_or_insert((index, row.line));
        }
        if row.len() > 1 && is_note(row) {
            self.note.get_or_insert((index, row.line));
        } else {
            self.has_inner_notes |= self.note.is_some();
        }
    }

    /// `n_rows` counts all rows that are imported.
    pub(super) fn warnings(&self, n_rows: u64) -> Vec<String> {
        let footer = |index: u64, what: &str| {
            let n_footer = n_rows - index;
            format!("is imported as data. Pass --skip-footer {n_footer} if it is {what}")
        };
        let total = self.total.as_ref().map(|(index, line, label)| {
            if self.n_totals == 1 && n_rows - index <= FOOTER_ROWS_MAX as u64 {
format!("line {line} ('{label}') {}", footer(*index, "a total row that ends the table"))
} else {
format!(
                    "imported {} labelled as a total, starting at line {line} ('{label}'). Remove totals from the \
                     file, or pass --keep-all-rows to confirm",
                    counted(self.n_totals, "row")
                )
}
        });
        let note = self.note.filter(|(index, _)| *index > 0 && !self.has_inner_notes);
        let note = note.map(|(index, line)| {
            format!("line {line} has only a text and {}", footer(index, "a footnote"))
        });
        let n_above_notes = self.note.filter(|_| !self.has_inner_notes);
        let n_above_notes = n_above_notes.map_or(n_rows, |(index, _)| index);
        let is_last = |(index, _): &(u64, u64)| *index > 1 && index + 1 == n_above_notes;
        let unlabelled = self.unlabelled.filter(is_last).map(|(index, line)| {
            format!("line {line} alone has no first field and {}", footer(index, "a total row"))
        });
        [total, note, unlabelled].into_iter().flatten().collect()
    }
}

/// Whether a row holds one text and nothing else, like "Source: survey".
pub(super) fn is_note(row: &Record) -> bool {
    let mut filled = row.trimmed().filter(|text| !text.is_empty());
    matches!((filled.next(), filled.next()), (Some(text), None) if !is_typed(text))
}

/// The warning for a total row that is left out, with the notes below it.
pub(super) fn skipped(total: &Record, n_notes: usize) -> String {
    let label = total.trimmed().find(|text| !text.is_empty());
    let line = total.line;
    let label = printable(label.unwrap_or_default());
    let notes = match n_notes {
        0 => String::new(),
        n => format!(", with {} below it", counted(n as u64, "note")),
    };
    format!(
        "line {line} ('{label}') is a total row and is skipped{notes}. Pass --keep-all-rows to import it"
    )
}

/// Whether the row after those that `scan` has is a total. A label is not enough, since "Total" is also a name: the label must
/// stand in a column of numbers or dates, or the row must hold the sums of the rows above it.
pub(super) fn is_total(last: &Record, scan: &Scan<'_>) -> Result<bool, Fault> {
    let mut cells = last.trimmed().enumerate().filter(|(_, text)| !text.is_empty());
    let Some((label_at, _)) = cells.next().filter(|(_, text)| is_label(text)) else {
        return Ok(false);
    };
    let totals = cells.filter(|(_, text)| readings(text) != [None; 2]);
    let totals: Vec<(usize, &str)> = totals.collect();
    if totals.is_empty() || scan.n_rows == 0 {
        return Ok(false);
    }
    let pass = Pass { progress: None, ..scan.pass };
    let mut rows = Rows::open(pass, &scan.layout)?;
    let mut record = Record::default();
    let mut sums = vec![[0.0; 2]; totals.len()];
    let mut n_typed = 0;
    for _ in 0..scan.n_rows {
        rows.next(&mut record)?;
        n_typed += u64::from(is_typed(record.cell(label_at).text));
        for ((at, _), sums) in totals.iter().zip(&mut sums) {
            for (sum, value) in sums.iter_mut().zip(readings(record.cell(*at).text.trim())) {
                *sum += value.unwrap_or(0.0);
            }
        }
    }
    let n_sums = totals.iter().zip(&sums);
    let n_sums = n_sums.filter(|((_, text), sums)| is_sum(text, **sums)).count();
    Ok(n_typed * 2 > scan.n_rows || (scan.n_rows > 1 && n_sums * 2 >= totals.len()))
}

fn is_label(text: &str) -> bool {
    LABELS.contains(&text.trim_end_matches(':').trim().to_lowercase().as_str())
}

/// Also "Subtotal", "Total 2024" and "North Total". It runs on every row, so it does not allocate.
fn has_label(text: &str) -> bool {
    let mut words = text.trim_end_matches(':').split(' ');
    let mut ends = [words.next(), words.next_back()].into_iter().flatten();
    ends.any(|word| {
        let mut labels = LABELS.iter().chain(&["subtotal", "Итого"]);
        labels.any(|label| label.eq_ignore_ascii_case(word))
    })
}

fn readings(text: &str) -> [Option<f64>; 2] {
    DecimalMark::BOTH.map(|mark| Number::parse(text, mark)?.to_double())
}

/// Whether a total equals the sum under either decimal mark, up to its own rounding. A zero proves nothing.
fn is_sum(text: &str, sums: [f64; 2]) -> bool {
    DecimalMark::BOTH.into_iter().zip(sums).any(|(mark, sum)| {
        Number::parse(text, mark).is_some_and(|number| {
            let digits = i32::try_from(number.fraction.len()).unwrap_or(i32::MAX);
            let tolerance = 0.5 * 10_f64.powi(-digits) + sum.abs() * 1e-9;
            let total = number.to_double().filter(|total| *total != 0.0);
            total.is_some_and(|total| (total - sum).abs() <= tolerance)
        })
    })
}
