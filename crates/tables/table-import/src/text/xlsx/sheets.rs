//! Chooses the sheet to import. Among several with values, only the user does.

use super::{Hidden, Workbook, is_empty};
use crate::problem::{Answer, Problem, printable};
use crate::schema::listed;
use crate::text::TextOptions;
use calamine::{Reader, Sheet, SheetType, SheetVisible, XlsxError};

/// Most sheets that a question offers.
const OFFERED_MAX: usize = 20;

pub(super) fn choose(workbook: &mut Workbook, options: &TextOptions) -> Result<String, Problem> {
    let mut sheets = workbook.sheets_metadata().to_vec();
    sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
    if let Some(wanted) = &options.sheet {
        return named(&sheets, wanted, options.hidden);
    }
    // A sheet that cannot be read is an error only if it is the one to import.
    sheets.retain(|sheet| has_values(workbook, &sheet.name).unwrap_or(true));
    let is_skipped = |sheet: &Sheet| options.hidden == Some(Hidden::Skip) && is_hidden(sheet);
    let left = Vec::from_iter(sheets.iter().filter(|sheet| !is_skipped(sheet)));
    match left[..] {
        [] if sheets.is_empty() => {
            Err(Problem::new("no sheet has values", "check that the export is complete"))
        }
        [] => Err(which("no visible sheet has values", &sheets)),
        [only] => named(&sheets, &only.name, options.hidden),
        _ => {
            let names = listed(left.iter().map(|sheet| sheet.name.as_str()));
            let message =
                format!("{} sheets have values ({names}), and a table takes one", left.len());
            Err(which(&message, &sheets))
        }
    }
}

fn named(sheets: &[Sheet], wanted: &str, hidden: Option<Hidden>) -> Result<String, Problem> {
    let found = sheets.iter().find(|sheet| sheet.name.to_lowercase() == wanted.to_lowercase());
    let missing = || which(&format!("the workbook has no sheet '{}'", printable(wanted)), sheets);
    let sheet = found.ok_or_else(missing)?;
    if is_hidden(sheet) && hidden != Some(Hidden::Include) {
        let message = format!("the sheet '{}' is hidden", printable(&sheet.name));
        let answer = Answer::new("hidden", "include", "import it with all that it hides");
        return Err(Problem::question(message, [answer]));
    }
    Ok(sheet.name.clone())
}

fn which(message: &str, sheets: &[Sheet]) -> Problem {
    if sheets.is_empty() {
        return Problem::new(message, "check that the export is complete");
    }
    let answers = sheets.iter().take(OFFERED_MAX).map(|sheet| {
        let effect = if is_hidden(sheet) { "choose this hidden one" } else { "" };
        Answer::new("sheet", &sheet.name, effect)
    });
    let question = Problem::question(message, answers);
    if sheets.len() > OFFERED_MAX { question.or("name a later sheet") } else { question }
}

fn is_hidden(sheet: &Sheet) -> bool {
    sheet.visible != SheetVisible::Visible
}

fn has_values(workbook: &mut Workbook, sheet: &str) -> Result<bool, XlsxError> {
    let mut cells = workbook.worksheet_cells_reader(sheet)?;
    while let Some(cell) = cells.next_cell()? {
        if !is_empty(cell.get_value()) {
            return Ok(true);
        }
    }
    Ok(false)
}
