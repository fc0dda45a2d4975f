//! Excel workbooks. One sheet is copied to a temporary CSV file, which then gets the layout and value checks of any other.
//!
//! In the copy, text is in quotes, while numbers, dates and booleans are not: their spelling needs no guess. Each row of the
//! sheet is one line. Cells are streamed; only the workbook's table of distinct strings is held in memory. A number that Excel shows
//! differently has the prefix of its [`Shown`].

mod formats;
mod markup;
mod package;
mod sheets;
mod survey;

use super::TextOptions;
use super::temporal::DAY_MICROS;
use crate::inputs::Input;
use crate::notes::Notes;
use crate::problem::Problem;
use calamine::{DataRef, Reader, Xlsx};
use chrono::{NaiveDate, TimeDelta};
use formats::Format;
use lakeport_diagnostics::counted;
use lakeport_table_read::LocalFile;
use markup::Markup;
use parquet::file::reader::ChunkReader;
use std::io::{self, BufWriter, Write};
use survey::Survey;

/// Largest workbook. It limits the table of strings.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// The rows and columns that the format allows.
const SHEET_SIZE: (u32, u32) = (1 << 20, 1 << 14);
/// From here on, a double does not hold every integer.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
/// The line of the copy for a hidden row that is skipped. An empty one could be a null, or set a title off.
pub(super) const SKIPPED_ROW: &str = "#";
const DAY_MILLIS: i64 = DAY_MICROS / 1_000;

type FileReader = <LocalFile as ChunkReader>::T;
type Workbook = Xlsx<FileReader>;
/// Row and column, from 0.
type CellPosition = (u32, u32);

#[derive(Clone, Copy, Default)]
struct Cells {
    count: u64,
    first: Option<CellPosition>,
}

/// What to do with the rows, columns and cells that Excel does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hidden {
    Include,
    Skip,
}

/// How Excel shows a number. Whether that matters depends on the column's type, which is known only later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    Plain,
    /// As the same quantity, but another text.
    Decorated,
    /// With another meaning.
    Disguised,
}

impl Shown {
    fn prefix(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Decorated => "~",
            Self::Disguised => "!",
        }
    }

    /// Splits an unquoted field of the copy.
    pub(super) fn split(field: &str) -> (Self, &str) {
        let mut marked = [Self::Decorated, Self::Disguised].into_iter();
        let found = marked.find_map(|shown| Some((shown, field.strip_prefix(shown.prefix())?)));
        found.unwrap_or((Self::Plain, field))
    }
}

impl Cells {
    fn add(&mut self, position: CellPosition) {
        self.count += 1;
        self.first.get_or_insert(position);
    }

    fn describe(&self, noun: &str, rest: &str) -> Option<String> {
        let cells = counted(self.count, noun);
        let first = reference(self.first?);
        Some(format!("{cells} {rest} (starting at {first})"))
    }
}

/// A cell's name, such as `B7`.
fn reference(position: CellPosition) -> String {
    let (row, column) = position;
    format!("{}{}", column_name(column), u64::from(row) + 1)
}

fn column_name(column: u32) -> String {
    let mut name = String::new();
    let mut rest = u64::from(column) + 1;
    while rest > 0 {
        let letter = u8::try_from((rest - 1) % 26).unwrap_or_default();
        name.insert(0, char::from(b'A' + letter));
        rest = (rest - 1) / 26;
    }
    name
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
    let file = package::repaired(&input.file)?.unwrap_or_else(|| input.file.clone());
    let workbook = Workbook::new(file.reader(0)).map_err(|error| other(&error))?;
    if workbook.sheets_metadata().is_empty() {
        Err(other(&"it has no sheets"))
    } else {
        Ok(workbook)
    }
}

/// Copies the sheet that the options name, or else the only one with values.
pub(super) fn to_csv(
    input: &Input,
    options: &TextOptions,
    notes: &Notes,
) -> Result<LocalFile, Problem> {
    let mut workbook = open(input)?;
    let sheet = sheets::choose(&mut workbook, options)?;
    let mut markup = Markup::open(&input.file, &sheet)?;
    let survey = Survey::of(&mut workbook, &mut markup, &sheet, options.hidden)?;
    markup.verify_checksums()?;
    // The answers decide which cells there are, and so what else is in question.
    survey.check_hidden()?;
    if !options.accepts_cells {
        survey.check_cells()?;
    }
    if let Some(skipped) = survey.hidden_parts().filter(|_| options.hidden == Some(Hidden::Skip)) {
        notes.info_about(&input.name, format!("Leaving out {skipped}"));
    }
    let file = LocalFile::anonymous(&std::env::temp_dir()).map_err(unwritable)?;
    if !survey.columns.is_empty() {
        copy(&mut workbook, &mut markup, &sheet, &survey, &file)?;
    }
    Ok(file)
}

fn unwritable(error: io::Error) -> Problem {
    Problem::new(
        format!("cannot copy the sheet to the temporary folder: {error}"),
        "free some space there, or set TMPDIR to another folder",
    )
}

fn is_empty(value: &DataRef<'_>) -> bool {
    match value {
        DataRef::Empty => true,
        DataRef::String(text) => text.is_empty(),
        DataRef::SharedString(text) => text.is_empty(),
        _ => false,
    }
}

/// Also of a date: calamine misses some date formats, so only [`Format`] decides what is one.
fn number(value: &DataRef<'_>) -> Option<f64> {
    match value {
        DataRef::Float(number) => Some(*number),
        DataRef::DateTime(serial) => Some(serial.as_f64()),
        _ => None,
    }
}

fn copy(
    workbook: &mut Workbook,
    markup: &mut Markup,
    sheet: &str,
    survey: &Survey,
    file: &LocalFile,
) -> Result<(), Problem> {
    let is_1904 = markup.is_1904;
    let last = survey.columns.len() - 1;
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(Problem::damaged)?;
    let mut reader = markup.reader()?;
    let mut units = vec![None::<&str>; survey.columns.len()];
    let mut out = BufWriter::new(file.clone());
    let mut previous = None::<(u32, usize)>;
    let mut write = |text: &str, times: usize| {
        let written = (0..times).try_for_each(|_| out.write_all(text.as_bytes()));
        written.map_err(unwritable)
    };
    while let Some(cell) = cells.next_cell().map_err(Problem::damaged)? {
        let position @ (row, column) = cell.get_position();
        let value = cell.get_value();
        let marks = reader.read(position)?;
        let Ok(at) = survey.columns.binary_search(&column) else { continue };
        if is_empty(value) || survey.skips(value, &marks) {
            continue;
        }
        let (from_row, mut from) = previous.unwrap_or((0, 0));
        if row > from_row {
            write(",", previous.map_or(0, |_| last - from))?;
            for above in from_row..row {
                let is_unwritten = above > from_row || previous.is_none();
                write(SKIPPED_ROW, usize::from(is_unwritten && survey.skips_row(above)))?;
                write("\n", 1)?;
            }
            from = 0;
        }
        write(",", at.saturating_sub(from))?;
        let (mut shown, text) = if marks.is_formula && survey.has_placeholders(column) {
            (Shown::Plain, String::new())
        } else {
            field(value, marks.format, is_1904)
        };
        // Dollars and euros in one column are not the same quantity.
        if let (Shown::Decorated, Format::Quantity { unit }) = (shown, marks.format)
            && !unit.is_empty()
            && *units[at].get_or_insert(unit.as_str()) != unit.as_str()
        {
            shown = Shown::Disguised;
        }
        write(shown.prefix(), 1)?;
        write(&text, 1)?;
        previous = Some((row, at));
    }
    write(",", previous.map_or(0, |(_, at)| last - at))?;
    write("\n", 1)?;
    out.flush().map_err(unwritable)
}

fn field(value: &DataRef<'_>, format: &Format, is_1904: bool) -> (Shown, String) {
    let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
    let text = match value {
        DataRef::Float(number) => return number_field(*number, format, is_1904),
        DataRef::DateTime(serial) => return number_field(serial.as_f64(), format, is_1904),
        DataRef::Int(number) => number.to_string(),
        DataRef::Bool(value) => value.to_string(),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            quoted(text)
        }
        DataRef::SharedString(text) => quoted(text),
        DataRef::Error(_) => r"\N".to_owned(),
        DataRef::Empty => String::new(),
    };
    (Shown::Plain, text)
}

fn number_field(number: f64, format: &Format, is_1904: bool) -> (Shown, String) {
    let is_exact = number.abs() < EXACT_MAX;
    let plain = || if is_exact { number.to_string() } else { format!("{number:e}") };
    // Excel shows a time without its days, and has no dates before its first day.
    let is_as_shown = match format {
        Format::General | Format::Blank { .. } => return (Shown::Plain, plain()),
        Format::Padded(width) if is_exact && number.fract() == 0.0 => {
            let sign = if number < 0.0 { "-" } else { "" };
            let width = *width;
            return (Shown::Plain, format!("{sign}{:0width$}", number.abs()));
        }
        Format::Padded(_) | Format::Quantity { .. } => return (Shown::Decorated, plain()),
        Format::Disguise => return (Shown::Disguised, plain()),
        Format::Date => number >= 1.0,
        Format::Time => (0.0..1.0).contains(&number),
        Format::DateOrTime => number >= 0.0,
        Format::Duration => true,
    };
    match temporal(number, *format == Format::Duration, is_1904) {
        Some(text) if is_as_shown => (Shown::Plain, text),
        other => (Shown::Disguised, other.unwrap_or_else(plain)),
    }
}

/// A number of days as an ISO date or timestamp, or as hours, minutes and seconds. Excel keeps milliseconds.
fn temporal(serial: f64, is_duration: bool, is_1904: bool) -> Option<String> {
    let millis: i64 = format!("{:.0}", serial * DAY_MILLIS as f64).parse().ok()?;
    let clock = |millis: u64| {
        let seconds = millis / 1_000;
        let fraction = millis % 1_000;
        let hours = seconds / 3_600;
        let minutes = seconds / 60 % 60;
        let whole = format!("{hours:02}:{minutes:02}:{:02}", seconds % 60);
        match fraction {
            0 => whole,
            _ => format!("{whole}.{fraction:03}"),
        }
    };
    if is_duration || millis < DAY_MILLIS {
        let sign = if millis < 0 { "-" } else { "" };
        let is_clock = is_duration || millis >= 0;
        if is_clock {
            return Some(format!("{sign}{}", clock(millis.unsigned_abs())));
        }
    }
    let days = millis.div_euclid(DAY_MILLIS);
    let time = millis.rem_euclid(DAY_MILLIS);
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
    use Format::{Date, Duration};

    #[test]
    fn serial_numbers() {
        for (days, kind, is_1904, expected) in [
            (45_356.0, Date, false, Some("2024-03-05")),
            (43_894.0, Date, true, Some("2024-03-05")),
            (45_356.75, Date, false, Some("2024-03-05 18:00:00")),
            (45_356.999_999_999, Date, false, Some("2024-03-06")),
            (59.0, Date, false, Some("1900-02-28")),
            (60.0, Date, false, None),
            (61.0, Date, false, Some("1900-03-01")),
            (0.5, Date, false, Some("12:00:00")),
            (-1.5, Duration, false, Some("-36:00:00")),
            (1e300, Date, false, None),
        ] {
            let found = temporal(days, kind == Duration, is_1904);
            assert_eq!(found.as_deref(), expected, "{days}");
        }
    }

    #[test]
    fn cell_names() {
        let names = [(0, 0), (6, 25), (0, 26), (9, 16_383)].map(reference);
        assert_eq!(names, ["A1", "Z7", "AA1", "XFD10"]);
    }
}
