//! Recognises the total row that spreadsheets and reports put below a table.

use super::super::Fault;
use super::super::layout::is_typed;
use super::super::number::{DecimalMark, Number};
use super::super::tokens::Record;
use super::rows::Rows;
use super::{Pass, Scan};
use crate::import::problem::printable;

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

/// Whether the last row of a file is a total. A label is not enough, since "Total" is also a name: the label must stand in a
/// column of numbers or dates, or the row must hold the sums of the rows above it.
pub(super) fn is_total(
    last: &Record,
    scan: &Scan<'_>,
    warnings: &mut Vec<String>,
) -> Result<bool, Fault> {
    let mut cells = last
        .trimmed()
        .enumerate()
        .filter(|(_, text)| !text.is_empty());
    let Some((label_at, label)) = cells.next().filter(|(_, text)| is_label(text)) else {
        return Ok(false);
    };
    let totals = cells.filter(|(_, text)| readings(text) != [None; 2]);
    let totals: Vec<(usize, &str)> = totals.collect();
    if totals.is_empty() || scan.n_rows == 0 {
        return Ok(false);
    }
    let pass = Pass {
        progress: None,
        ..scan.pass
    };
    let (mut rows, mut record) = (Rows::open(pass, &scan.layout)?, Record::default());
    let (mut sums, mut n_typed) = (vec![[0.0; 2]; totals.len()], 0);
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
    let n_sums = n_sums
        .filter(|((_, text), sums)| is_sum(text, **sums))
        .count();
    let is_total = n_typed * 2 > scan.n_rows || (scan.n_rows > 1 && n_sums * 2 >= totals.len());
    let (line, label) = (last.line, printable(label));
    warnings.push(match is_total {
        true => format!("line {line} ('{label}') is a total row and is skipped. Pass --keep-all-rows to import it"),
        false => format!("line {line} ('{label}') is imported as data. Pass --skip-footer 1 if it is a total row"),
    });
    Ok(is_total)
}

fn is_label(text: &str) -> bool {
    LABELS.contains(&text.trim_end_matches(':').trim().to_lowercase().as_str())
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
