//! Recognises the total row and the notes that spreadsheets and reports put below a table.

use super::super::layout::is_typed;
use super::super::number::{DecimalMark, Number};
use super::super::record::Record;
use super::super::{Fault, is_digits};
use super::rows::Rows;
use super::{Pass, Scan};
use crate::problem::{Answer, Problem, printable};
use lakeport_diagnostics::counted;

/// Most rows of a total and the notes below it.
pub(super) const FOOTER_ROWS_MAX: usize = 10;

const LABELS: [&str; 19] = [
    "total",
    "subtotal",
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
    "summa",
    "suma",
    "razem",
    "celkem",
    "итого",
    "合计",
    "合計",
];

/// What shows that the last row is a total.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Total {
    /// Its label does, together with its sums or the column that the label is in.
    Labelled,
    /// Only its sums do, which may be chance.
    Unlabelled,
}

/// Rows that may not be data.
#[derive(Default)]
pub(super) struct OddRows {
    /// The position of the first value in the first row, and whether that is a number, date or boolean.
    start: usize,
    starts_typed: bool,
    /// The rows that look like a total, and the first of them.
    n_totals: u64,
    total: Option<OddRow>,
    /// The last full row whose label only has the word, as "North Total" and "Total Recall" do.
    named: Option<OddRow>,
    /// The first row that has only a text, and whether one of those reads like a footnote.
    note: Option<OddRow>,
    has_footnote: bool,
    /// Whether a row with values follows the first note.
    has_inner_notes: bool,
}

struct OddRow {
    index: u64,
    line: u64,
    label: String,
}

impl OddRows {
    pub(super) fn add(&mut self, row: &Record, index: u64) {
        // A row that starts with an integer has no label and is no note.
        if index > 0 && is_digits(row.cell(0).text) {
            self.has_inner_notes |= self.note.is_some();
            return;
        }
        let mut filled = row.trimmed().enumerate().filter(|(_, text)| !text.is_empty());
        let Some((at, label)) = filled.next() else { return };
        let odd = || OddRow { index, line: row.line, label: printable(label) };
        if index == 0 {
            self.start = at;
            self.starts_typed = is_typed(label);
        }
        if has_label(label) && filled.any(|(_, text)| is_typed(text)) {
            if is_label(label) || self.start + row.n_filled() < row.len() {
                self.n_totals += 1;
                self.total.get_or_insert_with(odd);
            } else {
                self.named = Some(odd());
            }
        }
        if row.len() > 1 && is_note(row) {
            self.note.get_or_insert_with(odd);
            self.has_footnote |= self.starts_typed || !label.chars().all(char::is_alphanumeric);
        } else {
            self.has_inner_notes |= self.note.is_some();
        }
    }

    /// `n_rows` counts all rows that are imported. `knows_end` says that the user has said where the table ends.
    pub(super) fn question(&self, n_rows: u64, knows_end: bool) -> Option<Problem> {
        let note = self.note.as_ref().filter(|note| note.index > 0 && !self.has_inner_notes);
        let end = note.map_or(n_rows, |note| note.index);
        let is_last = |row: &&OddRow| row.index + 1 == end;
        if let Some(total) = self.total.as_ref().filter(|row| !is_last(row)) {
            let message = format!(
                "line {} ('{}') may be a total row, among {} with such a label",
                total.line,
                total.label,
                counted(self.n_totals, "row")
            );
            let keep = Answer::switch("keep-all-rows", "import such rows");
            return Some(Problem::question(message, [keep]).or("--skip-footer N if the last N rows are a footer, or remove the totals from the file"));
        }
        let total = self.total.as_ref().or(self.named.as_ref()).filter(is_last);
        let footnote = note.filter(|_| self.has_footnote).map(|row| (row, "a footnote"));
        let (row, what) = total.map(|row| (row, "a total row")).or(footnote)?;
        let message = format!("line {} ('{}') may be {what}", row.line, row.label);
        (!knows_end).then(|| footer_question(message, n_rows - row.index))
    }
}

pub(super) fn footer_question(message: String, n_rows: u64) -> Problem {
    let skip = format!("leave out {} at the end", counted(n_rows, "row"));
    let answers = [
        Answer::new("skip-footer", n_rows.to_string(), skip),
        Answer::new("skip-footer", "0", "import every row"),
    ];
    Problem::question(message, answers)
}

/// Whether a row holds one text and nothing else, like "Source: survey".
pub(super) fn is_note(row: &Record) -> bool {
    let mut filled = row.trimmed().filter(|text| !text.is_empty());
    matches!((filled.next(), filled.next()), (Some(text), None) if !is_typed(text))
}

/// The note about a total row that is left out, with the notes below it.
pub(super) fn skipped(total: &Record, n_notes: usize) -> String {
    let label = total.trimmed().find(|text| !text.is_empty());
    let line = total.line;
    let label = printable(label.unwrap_or_default());
    let notes = match n_notes {
        0 => String::new(),
        n => format!(", with {} below it", counted(n as u64, "note")),
    };
    format!(
        "Skipped the total in line {line} ('{label}'){notes}. Pass --keep-all-rows to import it"
    )
}

/// Whether the row after those that `scan` has is a total. A label is not enough, since "Total" is also a name: the label must
/// stand in a column of numbers or dates, or the row must hold the sums of the rows above it.
pub(super) fn total(last: &Record, scan: &Scan<'_>) -> Result<Option<Total>, Fault> {
    let cells = last.trimmed().enumerate().filter(|(_, text)| !text.is_empty());
    let cells = Vec::from_iter(cells);
    let (label_at, kind) = match cells.first() {
        Some((at, text)) if is_label(text) => (*at, Total::Labelled),
        Some((at, _)) if *at > scan.odd_rows.start => (*at, Total::Unlabelled),
        _ => return Ok(None),
    };
    let totals = cells.into_iter().filter(|(_, text)| readings(text) != [None; 2]);
    let totals: Vec<(usize, &str)> = totals.collect();
    if totals.is_empty() || scan.n_rows == 0 {
        return Ok(None);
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
    let is_out_of_place = kind == Total::Labelled && n_typed * 2 > scan.n_rows;
    let has_sums = scan.n_rows > 1 && n_sums * 2 >= totals.len();
    Ok((is_out_of_place || has_sums).then_some(kind))
}

fn is_label(text: &str) -> bool {
    LABELS.contains(&text.trim_end_matches(':').trim().to_lowercase().as_str())
}

/// Also "Total 2024" and "North Total". It runs on every row, so it does not allocate.
fn has_label(text: &str) -> bool {
    let mut words = text.trim_end_matches(':').as_bytes().split(|byte| *byte == b' ');
    let is_listed = |word: &[u8]| {
        let mut labels = LABELS.iter().chain(&["Итого"]);
        word.first().is_some_and(|first| !first.is_ascii_digit())
            && labels.any(|label| label.as_bytes().eq_ignore_ascii_case(word))
    };
    words.next().is_some_and(is_listed) || words.next_back().is_some_and(is_listed)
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
