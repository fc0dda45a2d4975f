//! Excel workbooks. One sheet is copied to a temporary CSV file, which then gets the layout and value checks of any other.
//!
//! In the copy, text is in quotes, while numbers, dates and booleans are not: their spelling needs no guess. Each row of the
//! sheet is one line. Cells are streamed; only the workbook's table of distinct strings is held in memory.

use super::temporal::DAY_MICROS;
use crate::import::inputs::Input;
use crate::import::notes::Notes;
use crate::import::problem::{Problem, counted, printable};
use crate::import::schema::listed;
use calamine::{DataRef, ExcelDateTime, Reader, SheetType, SheetVisible, Xlsx, XlsxError};
use chrono::{NaiveDate, TimeDelta};
use lakeport_table_read::LocalFile;
use parquet::file::reader::ChunkReader;
use std::io::{self, BufWriter, Write};

/// Largest workbook. It limits the table of strings.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// Most rows with values times columns. One stray cell makes every row wide.
const CELLS_MAX: u64 = 1_000_000_000;
/// The rows and columns that the format allows.
const SHEET_SIZE: (u32, u32) = (1 << 20, 1 << 14);
/// From here on, a double does not hold every integer.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
const DAY_MILLIS: i64 = DAY_MICROS / 1_000;

type Workbook = Xlsx<<LocalFile as ChunkReader>::T>;
/// Row and column, from 0.
type CellPosition = (u32, u32);

#[derive(Default)]
struct Cells {
    count: u64,
    first: Option<CellPosition>,
}

/// What a first pass finds in a sheet.
#[derive(Default)]
struct Survey {
    /// The first and the last column with a value.
    columns: Option<(u32, u32)>,
    n_rows: u64,
    has_empty_cells: bool,
    errors: Cells,
    large_numbers: Cells,
}

impl Cells {
    fn add(&mut self, position: CellPosition) {
        self.count += 1;
        self.first.get_or_insert(position);
    }

    fn warning(&self, noun: &str, rest: &str) -> Option<String> {
        let (cells, first) = (counted(self.count, noun), reference(self.first?));
        Some(format!("{cells}, starting at {first}: {rest}"))
    }
}

/// A cell's name, such as `B7`.
fn reference((row, column): CellPosition) -> String {
    let (mut name, mut rest) = ((u64::from(row) + 1).to_string(), u64::from(column) + 1);
    while rest > 0 {
        let letter = u8::try_from((rest - 1) % 26).unwrap_or_default();
        name.insert(0, char::from(b'A' + letter));
        rest = (rest - 1) / 26;
    }
    name
}

fn unreadable(error: XlsxError) -> Problem {
    match error {
        XlsxError::CellError(value) => Problem::new(
            format!("a cell has the error value {}", printable(&value)),
            "correct or clear the cell",
        ),
        other => Problem::damaged(other),
    }
}

fn open(input: &Input) -> Result<Workbook, Problem> {
    if input.size > FILE_BYTES_MAX {
        let message = "the workbook is larger than 256 MiB";
        return Err(Problem::new(message, "save the sheet as CSV"));
    }
    let other = |cause: &dyn std::fmt::Display| {
        Problem::new(
            format!("the file is a ZIP archive, but not a readable Excel workbook: {cause}"),
            "extract it, or save the sheet as xlsx or CSV",
        )
    };
    let workbook: Workbook = Xlsx::new(input.file.reader(0)).map_err(|error| other(&error))?;
    match workbook.sheets_metadata().is_empty() {
        true => Err(other(&"it has no sheets")),
        false => Ok(workbook),
    }
}

/// Copies the sheet named `wanted`, or else the first visible one with values.
pub(super) fn to_csv(
    input: &Input,
    wanted: Option<&str>,
    notes: &Notes,
) -> Result<LocalFile, Problem> {
    let mut workbook = open(input)?;
    let warn = |text: String| notes.warn_about(&input.name, text);
    let sheet = choose_sheet(&mut workbook, wanted, warn)?;
    let survey = survey(&mut workbook, &sheet)?;
    let warnings = [
        survey.errors.warning(
            "error cell",
            "values such as #N/A and #DIV/0! are read as null",
        ),
        survey.large_numbers.warning(
            "very large number",
            "a workbook keeps only about 15 digits of a number. Store identifiers as text",
        ),
        merged_rows(&mut workbook, &sheet)?.warning(
            "merged range",
            "only the first row of each has the value, and the others are null",
        ),
        match survey.has_empty_cells {
            true => formulas_without_result(&mut workbook, &mut open(input)?, &sheet)?,
            false => Cells::default(),
        }
        .warning(
            "formula",
            "no result is saved, so the value is null. Open and save the workbook in a spreadsheet program",
        ),
    ];
    warnings.into_iter().flatten().for_each(warn);
    let file = LocalFile::anonymous(&std::env::temp_dir()).map_err(unwritable)?;
    if let Some(columns) = survey.columns {
        copy(&mut workbook, &sheet, columns, &file)?;
    }
    Ok(file)
}

fn unwritable(error: io::Error) -> Problem {
    Problem::new(
        format!("cannot copy the sheet to the temporary folder: {error}"),
        "free some space there, or set TMPDIR to another folder",
    )
}

fn choose_sheet(
    workbook: &mut Workbook,
    wanted: Option<&str>,
    warn: impl Fn(String),
) -> Result<String, Problem> {
    let mut sheets = workbook.sheets_metadata().to_vec();
    sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
    let names = listed(sheets.iter().map(|sheet| sheet.name.as_str()));
    let remedy = format!("pass --sheet with one of {names}");
    if let Some(wanted) = wanted {
        let mut all = sheets.into_iter().map(|sheet| sheet.name);
        let found = all.find(|name| name.to_lowercase() == wanted.to_lowercase());
        let message = format!("the workbook has no sheet '{}'", printable(wanted));
        return found.ok_or_else(|| Problem::new(message, remedy));
    }
    let mut filled = Vec::new();
    for sheet in sheets {
        // A sheet that cannot be read is an error only if it is the one to import.
        if has_values(workbook, &sheet.name).unwrap_or(true) {
            filled.push(sheet);
        }
    }
    let mut visible = filled.iter().filter(|s| s.visible == SheetVisible::Visible);
    let first = visible.next().map(|sheet| sheet.name.clone());
    let first = first.ok_or_else(|| Problem::new("no visible sheet has values", &*remedy))?;
    if filled.len() > 1 {
        warn(format!(
            "{} sheets have values, and only '{}' is imported. To choose, {remedy}",
            filled.len(),
            printable(&first)
        ));
    }
    Ok(first)
}

fn is_empty(value: &DataRef<'_>) -> bool {
    match value {
        DataRef::Empty => true,
        DataRef::String(text) => text.is_empty(),
        DataRef::SharedString(text) => text.is_empty(),
        _ => false,
    }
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

fn survey(workbook: &mut Workbook, sheet: &str) -> Result<Survey, Problem> {
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(unreadable)?;
    let (mut survey, mut previous) = (Survey::default(), None::<CellPosition>);
    while let Some(cell) = cells.next_cell().map_err(unreadable)? {
        let (position @ (row, column), value) = (cell.get_position(), cell.get_value());
        match value {
            DataRef::Empty => survey.has_empty_cells = true,
            DataRef::Error(_) => survey.errors.add(position),
            DataRef::Float(n) if n.abs() >= EXACT_MAX => survey.large_numbers.add(position),
            _ => {}
        }
        if is_empty(value) {
            continue;
        }
        if previous >= Some(position) || row >= SHEET_SIZE.0 || column >= SHEET_SIZE.1 {
            let cause = format!("cell {} is out of order or range", reference(position));
            return Err(Problem::damaged(cause));
        }
        survey.n_rows += u64::from(previous.is_none_or(|(above, _)| above != row));
        previous = Some(position);
        let (first, last) = survey.columns.unwrap_or((column, column));
        survey.columns = Some((first.min(column), last.max(column)));
    }
    let width = survey.columns.map_or(0, |(first, last)| last - first + 1);
    if survey.n_rows * u64::from(width) > CELLS_MAX {
        let message = format!("the sheet's values span more than {CELLS_MAX} cells");
        return Err(Problem::new(message, "clear the cells beside the table"));
    }
    Ok(survey)
}

fn merged_rows(workbook: &mut Workbook, sheet: &str) -> Result<Cells, Problem> {
    let ranges = workbook.worksheet_merge_cells(sheet).transpose();
    let mut merged = Cells::default();
    for range in ranges.map_err(unreadable)?.unwrap_or_default() {
        if range.end.0 > range.start.0 {
            merged.add(range.start);
        }
    }
    Ok(merged)
}

/// Libraries write formulas without computing them. A reader returns either values or formulas, so two run side by side.
fn formulas_without_result(
    workbook: &mut Workbook,
    again: &mut Workbook,
    sheet: &str,
) -> Result<Cells, Problem> {
    let mut values = workbook.worksheet_cells_reader(sheet).map_err(unreadable)?;
    let mut formulas = again.worksheet_cells_reader(sheet).map_err(unreadable)?;
    let mut found = Cells::default();
    while let Some(cell) = values.next_cell().map_err(unreadable)?
        && let Some(formula) = formulas.next_formula().map_err(unreadable)?
    {
        if matches!(cell.get_value(), DataRef::Empty) && !formula.get_value().is_empty() {
            found.add(cell.get_position());
        }
    }
    Ok(found)
}

fn copy(
    workbook: &mut Workbook,
    sheet: &str,
    (first, last): (u32, u32),
    file: &LocalFile,
) -> Result<(), Problem> {
    let is_1904 = workbook.has_1904_epoch();
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(unreadable)?;
    let (mut out, mut previous) = (BufWriter::new(file.clone()), None::<CellPosition>);
    let mut write = |text: &str, times: u32| {
        let written = (0..times).try_for_each(|_| out.write_all(text.as_bytes()));
        written.map_err(unwritable)
    };
    while let Some(cell) = cells.next_cell().map_err(unreadable)? {
        if is_empty(cell.get_value()) {
            continue;
        }
        let (row, column) = cell.get_position();
        let (from_row, mut from_column) = previous.unwrap_or((0, first));
        if row > from_row {
            write(",", previous.map_or(0, |_| last.saturating_sub(from_column)))?;
            write("\n", row - from_row)?;
            from_column = first;
        }
        write(",", column.saturating_sub(from_column))?;
        write(&field(cell.get_value(), is_1904), 1)?;
        previous = Some((row, column));
    }
    write(",", previous.map_or(0, |(_, at)| last.saturating_sub(at)))?;
    write("\n", 1)?;
    out.flush().map_err(unwritable)
}

fn field(value: &DataRef<'_>, is_1904: bool) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
    match value {
        DataRef::Int(number) => number.to_string(),
        DataRef::Float(number) if number.abs() >= EXACT_MAX => format!("{number:e}"),
        DataRef::Float(number) => number.to_string(),
        DataRef::Bool(value) => value.to_string(),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            quoted(text)
        }
        DataRef::SharedString(text) => quoted(text),
        DataRef::DateTime(serial) => {
            temporal(serial, is_1904).unwrap_or_else(|| serial.as_f64().to_string())
        }
        DataRef::Error(_) => r"\N".to_owned(),
        DataRef::Empty => String::new(),
    }
}

/// A number of days as an ISO date or timestamp, or as hours, minutes and seconds. Excel keeps milliseconds.
fn temporal(serial: &ExcelDateTime, is_1904: bool) -> Option<String> {
    let millis: i64 = format!("{:.0}", serial.as_f64() * DAY_MILLIS as f64).parse().ok()?;
    let clock = |millis: u64| {
        let (seconds, fraction) = (millis / 1_000, millis % 1_000);
        let (hours, minutes) = (seconds / 3_600, seconds / 60 % 60);
        let whole = format!("{hours:02}:{minutes:02}:{:02}", seconds % 60);
        match fraction {
            0 => whole,
            _ => format!("{whole}.{fraction:03}"),
        }
    };
    if serial.is_duration() || millis < DAY_MILLIS {
        let sign = if millis < 0 { "-" } else { "" };
        let is_clock = serial.is_duration() || millis >= 0;
        if is_clock {
            return Some(format!("{sign}{}", clock(millis.unsigned_abs())));
        }
    }
    let (days, time) = (millis.div_euclid(DAY_MILLIS), millis.rem_euclid(DAY_MILLIS));
    let epoch = match days {
        _ if is_1904 => NaiveDate::from_ymd_opt(1904, 1, 1),
        1..60 => NaiveDate::from_ymd_opt(1899, 12, 31),
        // Excel counts a 29 February 1900, which did not exist.
        60 => None,
        _ => NaiveDate::from_ymd_opt(1899, 12, 30),
    };
    let date = epoch?.checked_add_signed(TimeDelta::try_days(days)?)?;
    Some(match time {
        0 => date.to_string(),
        _ => format!("{date} {}", clock(time.unsigned_abs())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use calamine::ExcelDateTimeType::{DateTime, TimeDelta as Duration};

    #[test]
    fn serial_numbers() {
        for (days, kind, is_1904, expected) in [
            (45_356.0, DateTime, false, Some("2024-03-05")),
            (43_894.0, DateTime, true, Some("2024-03-05")),
            (45_356.75, DateTime, false, Some("2024-03-05 18:00:00")),
            (45_356.999_999_999, DateTime, false, Some("2024-03-06")),
            (59.0, DateTime, false, Some("1900-02-28")),
            (60.0, DateTime, false, None),
            (61.0, DateTime, false, Some("1900-03-01")),
            (0.5, DateTime, false, Some("12:00:00")),
            (-1.5, Duration, false, Some("-36:00:00")),
            (1e300, DateTime, false, None),
        ] {
            let found = temporal(&ExcelDateTime::new(days, kind, is_1904), is_1904);
            assert_eq!(found.as_deref(), expected, "{days}");
        }
    }

    #[test]
    fn cell_names() {
        let names = [(0, 0), (6, 25), (0, 26), (9, 16_383)].map(reference);
        assert_eq!(names, ["A1", "Z7", "AA1", "XFD10"]);
    }
}
