//! Detects the layout of a CSV file from its first rows: delimiter, lines above the table, and whether there is a header.

use super::number::{DecimalMark, Number};
use super::temporal::{self, DateOrder};
use super::tokens::{Dialect, Escape, Record, Tokenizer};
use super::{Fault, TextOptions, is_digits, is_nan, is_null_marker};
use crate::problem::printable;
use std::io::BufRead;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The size of the sample.
const SAMPLE_BYTES: usize = 256 << 10;
const SAMPLE_ROWS: usize = 200;
/// Most rows above the header that are detected.
const PREAMBLE_ROWS_MAX: usize = 50;

#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) dialect: Dialect,
    /// Physical lines above the table.
    pub(super) skip_lines: u64,
    pub(super) has_header: bool,
    /// Whether the table stands in a Markdown code fence.
    pub(super) is_fenced: bool,
    /// What was decided that the user should know.
    pub(super) warnings: Vec<String>,
}

/// The beginning of a file.
pub(super) struct Sample {
    text: Vec<u8>,
    is_whole: bool,
    is_sheet: bool,
}

/// The sample split by one delimiter.
struct Candidate {
    dialect: Dialect,
    rows: Vec<Record>,
    /// The first row of the table.
    start: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Blank,
    Null,
    Boolean,
    Number,
    Date,
    Text,
}

impl Sample {
    pub(super) fn read(mut input: impl BufRead, is_sheet: bool) -> Result<Self, Fault> {
        let mut text: Vec<u8> = Vec::new();
        loop {
            let chunk = input.fill_buf().map_err(|error| {
                let breaks = text.iter().filter(|byte| **byte == b'\n');
                Fault::reading(&error, breaks.count() as u64 + 1)
            })?;
            if chunk.is_empty() || text.len() >= SAMPLE_BYTES {
                let is_whole = chunk.is_empty();
                return Ok(Self { text, is_whole, is_sheet });
            }
            text.extend_from_slice(chunk);
            let n_used = chunk.len();
            input.consume(n_used);
        }
    }

    /// The delimiter that a first line `sep=;` declares for Excel.
    fn declared_delimiter(&self) -> Option<u8> {
        let line = self.text.split(|b| matches!(b, b'\r' | b'\n')).next()?;
        let line = line.strip_prefix(b"\"").unwrap_or(line);
        let (start, rest) = line.split_at_checked(4)?;
        let (delimiter, rest) = rest.split_first()?;
        let is_filler = |byte: &u8| byte == delimiter || *byte == b'"';
        let is_declared = start.eq_ignore_ascii_case(b"sep=") && rest.iter().all(is_filler);
        (is_declared && delimiter.is_ascii()).then_some(*delimiter)
    }

    fn rows(&self, dialect: Dialect, skip_lines: u64) -> Result<Vec<Record>, Fault> {
        let mut tokenizer = Tokenizer::new(&self.text[..], dialect).lenient();
        tokenizer.skip_lines(skip_lines)?;
        let mut rows = Vec::new();
        let mut record = Record::default();
        while rows.len() < SAMPLE_ROWS && tokenizer.read(&mut record)? {
            rows.push(std::mem::take(&mut record));
        }
        // The last row of a long file's sample is cut off.
        if !self.is_whole && rows.len() > 1 {
            rows.pop();
        }
        Ok(rows)
    }
}

/// `usual` is the delimiter that the table or the file's name suggests. It wins where another one fits as well.
pub(super) fn detect(sample: &Sample, usual: u8, options: &TextOptions) -> Result<Layout, Fault> {
    let declared = sample.declared_delimiter();
    let given = options.delimiter.or(declared);
    let usual = given.unwrap_or(usual);
    let skip_lines = options.skip_rows.unwrap_or(declared.is_some().into());
    let split = |delimiter: u8| -> Result<Candidate, Fault> {
        let dialect = Dialect {
            delimiter,
            quote: options.quote.unwrap_or(Some(b'"')),
            escape: options.escape.unwrap_or(Escape::Double),
            trims: delimiter != b' ' && !sample.is_sheet,
            is_sheet: sample.is_sheet,
        };
        let rows = sample.rows(dialect, skip_lines)?;
        let first = rows.iter().position(|row| row.n_filled() > 0).unwrap_or(0);
        let detects = options.skip_rows.is_none() && options.has_header != Some(false);
        let below_title = detects.then(|| header_below_title(&rows, first, delimiter == usual));
        let start = below_title.flatten().unwrap_or(first);
        Ok(Candidate { dialect, rows, start })
    };
    let mut best = split(usual)?;
    let others = DELIMITERS.into_iter();
    for delimiter in others.filter(|other| given.is_none() && *other != usual) {
        let other = split(delimiter)?;
        if other.fit() > best.fit() {
            best = other;
        }
    }
    Ok(best.into_layout(skip_lines, options))
}

impl Candidate {
    fn has_title(&self) -> bool {
        self.rows[..self.start].iter().any(|row| row.n_filled() > 0)
    }

    /// How well the delimiter fits: whether all or most rows are as wide as the first, whether that is so without skipping a
    /// title, and the width. A broken file still gets the delimiter of its first row, and so an error instead of one column.
    fn fit(&self) -> (u8, bool, usize) {
        let table = filled(&self.rows[self.start..]);
        let width = table.first().map_or(0, |row| row.len());
        let n_even = table.iter().filter(|row| row.len() == width).count();
        let evenness = match width {
            0 | 1 => 0,
            _ if n_even == table.len() => 2,
            _ => u8::from(n_even * 2 > table.len()),
        };
        (evenness, evenness > 0 && !self.has_title(), width)
    }

    fn into_layout(self, skip_lines: u64, options: &TextOptions) -> Layout {
        let table = filled(&self.rows[self.start..]);
        let mut layout = Layout {
            dialect: self.dialect,
            skip_lines,
            has_header: options.has_header.unwrap_or(true),
            is_fenced: false,
            warnings: Vec::new(),
        };
        let Some((first, below)) = table.split_first() else {
            layout.dialect.trims = false;
            return layout;
        };
        if options.has_header != Some(false) {
            layout.skip_lines = first.line - 1;
        }
        if self.has_title() {
            let above = filled(&self.rows[..self.start]);
            layout.is_fenced = above.iter().any(|row| row.cell(0).text.starts_with("```"));
            layout.warnings.push(format!(
                "the lines above line {} look like a title and are skipped. Pass --skip-rows N to choose the first line",
                first.line
            ));
        }
        if options.has_header.is_none() {
            layout.has_header = match &options.columns[..] {
                [] => decide_header(first, below, &mut layout.warnings),
                names => first.trimmed().eq(names.iter().map(String::as_str)),
            };
        }
        layout.dialect.trims = self.dialect.trims && first.is_padded();
        layout
    }
}

fn filled(rows: &[Record]) -> Vec<&Record> {
    rows.iter().filter(|row| row.n_filled() > 0).collect()
}

/// The header's index, if there is evidence that the rows from `first` up to it are a title, comments or group headings.
fn header_below_title(rows: &[Record], first: usize, is_usual: bool) -> Option<usize> {
    (first + 1..rows.len().min(PREAMBLE_ROWS_MAX)).find(|&at| {
        let header = &rows[at];
        let above = filled(&rows[..at]);
        let width = header.len();
        let n_names = header.n_filled();
        let below = filled(&rows[at + 1..]);
        let n_even = below.iter().filter(|row| row.len() == width).count();
        if n_names < 2 || n_even == 0 || n_even * 2 < below.len() {
            return false;
        }
        let is_comment = |row: &&Record| {
            let is_marked = ["#", "//", "```"].map(|mark| row.cell(0).text.starts_with(mark));
            is_marked.contains(&true) && (row.len() != width || row.n_filled() < 2)
        };
        if above.iter().all(is_comment) {
            return !is_comment(&header);
        }
        let is_name = |text: &str| matches!(class(text), Class::Text | Class::Blank);
        if !header.trimmed().all(|text| is_name(text) || is_year(text)) {
            return false;
        }
        let is_set_off = rows[at - 1].n_filled() == 0;
        let heads_types = (0..width).any(|column| {
            class(header.cell(column).text) == Class::Text && column_class(&below, column).is_some()
        });
        above.iter().all(|row| {
            let n_filled = row.n_filled();
            // pandas leaves the first name of a real header empty.
            let is_indexed = row.cell(0).text.is_empty() && n_filled + 1 == row.len();
            let is_sparse = n_filled * 2 <= n_names || row.trimmed().all(is_name);
            let is_lone = n_filled == 1 && n_names > 2 && (is_usual || row.len() == width);
            let is_heading = n_filled < n_names && (is_set_off || (heads_types && is_sparse));
            is_comment(row) || is_lone || (is_heading && !is_indexed)
        })
    })
}

/// The first row is data if it has a value of the column's type in every column that has a type.
fn decide_header(first: &Record, below: &[&Record], warnings: &mut Vec<String>) -> bool {
    let mut values = Vec::new();
    let mut has_name = false;
    for column in 0..first.len() {
        let text = first.cell(column).text.trim();
        let expected = match below {
            [] => Some(class(text)).filter(|class| *class != Class::Text),
            _ => column_class(below, column),
        };
        match (expected, class(text)) {
            (None, _) | (_, Class::Blank | Class::Null) => {}
            (Some(expected), found) if expected == found => values.push((column, text)),
            _ => has_name = true,
        }
    }
    if has_name || values.is_empty() {
        warnings.extend(header_doubt(first, below));
        return true;
    }
    let is_header = are_numeric_names(first, below, &values);
    let line = first.line;
    warnings.push(if is_header {
format!("line {line} is used as the header although it has numbers. Pass --no-header if it is data")
} else {
format!(
            "line {line} looks like data, so the file is read without a header. Name the columns with --columns A,B,..., or \
             pass --header if the line is the header"
        )
});
    is_header
}

/// Evidence against a row that is used as the header: it has a number or date, or a value that recurs in its column.
fn header_doubt(first: &Record, below: &[&Record]) -> Option<String> {
    let recurs = |column: usize, text: &str| {
        let is_like = |row: &&Record| {
            // A repeated header is no evidence. It may bring its byte-order mark along.
            let fields = row.trimmed().map(|text| text.trim_start_matches('\u{feff}'));
            row.cell(column).text.trim() == text && !fields.eq(first.trimmed())
        };
        !text.is_empty() && below.iter().any(is_like)
    };
    let mut cells = first.trimmed().enumerate();
    let (_, text) = cells.find(|&(column, text)| is_typed(text) || recurs(column, text))?;
    Some(format!(
        "line {} is used as the header although '{}' looks like a value. Pass --no-header if it is data, or --header to \
         confirm",
        first.line,
        printable(text)
    ))
}

/// Whether the numbers of the first row, by column, look like names: pivot tables have years or ranks there, and pandas numbers
/// unnamed columns from 0.
fn are_numeric_names(first: &Record, below: &[&Record], values: &[(usize, &str)]) -> bool {
    let numbers = values.iter().map(|(_, text)| text.parse::<u32>().ok());
    let Some(numbers) = numbers.collect::<Option<Vec<u32>>>() else {
        return false;
    };
    let cells = below.iter().flat_map(|row| values.iter().map(|(at, _)| row.cell(*at).text.trim()));
    let cells: Vec<&str> = cells.collect();
    if values.iter().all(|(_, text)| is_year(text)) {
        return cells.iter().filter(|text| is_year(text)).count() * 2 <= cells.len();
    }
    let has_label = !is_typed(first.cell(0).text);
    let counts_from = |start: u32| numbers.iter().copied().eq((start..).take(numbers.len()));
    let heads_fractions = || cells.iter().all(|text| !is_digits(text)) && numbers.is_sorted();
    numbers.len() > 1 && (counts_from(0) || (has_label && (counts_from(1) || heads_fractions())))
}

fn is_year(text: &str) -> bool {
    text.len() == 4 && text.parse().is_ok_and(|y: u16| (1900..=2100).contains(&y))
}

/// The class of more than half of a column's values, unless that is text.
fn column_class(rows: &[&Record], column: usize) -> Option<Class> {
    let classes = rows.iter().map(|row| class(row.cell(column).text));
    let classes = classes.filter(|class| !matches!(class, Class::Blank | Class::Null));
    let classes: Vec<Class> = classes.collect();
    let mut typed = [Class::Number, Class::Date, Class::Boolean].into_iter();
    typed.find(|class| classes.iter().filter(|other| *other == class).count() * 2 > classes.len())
}

fn class(text: &str) -> Class {
    let text = text.trim();
    let is_date = |order| temporal::parse(text, Some(order), &[]).is_some();
    if text.is_empty() {
        Class::Blank
    } else if is_null_marker(text) || is_nan(text) {
        Class::Null
    } else if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") {
        Class::Boolean
    } else if DecimalMark::BOTH.map(|mark| Number::parse(text, mark).is_some()) != [false; 2] {
        Class::Number
    } else if DateOrder::BOTH.into_iter().any(is_date) {
        Class::Date
    } else {
        Class::Text
    }
}

/// Whether a value is a number, a date or a boolean.
pub(super) fn is_typed(text: &str) -> bool {
    matches!(class(text), Class::Boolean | Class::Number | Class::Date)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(text: &str, usual: u8) -> Layout {
        let sample = Sample::read(text.as_bytes(), false).unwrap();
        detect(&sample, usual, &TextOptions::default()).unwrap()
    }

    #[test]
    fn delimiters() {
        for (text, usual, expected) in [
            ("id;name\n1;a\n", b',', ';'),
            ("id\tname\n1\ta\n", b',', '\t'),
            ("id|name\n1|a\n", b',', '|'),
            ("id,name\n1,a\n", b'\t', ','),
            ("id;price\n1;1,5\n2;2,5\n", b',', ';'),
            ("id;\"a,b\"\n1;x\n", b',', ';'),
            ("id,price (EUR; net; sum)\n1,2\n", b',', ','),
            ("a,b;c\n1,2;3\n", b',', ','),
            ("name\nx; y\n", b',', ','),
            ("name\na;b;c\nd;e;f\n", b',', ','),
            ("name;address\nA;x, y, z\nB;u, v, w\n", b',', ';'),
            ("Sales, 2024\nid;n\n1;2\n3;4\n", b',', ';'),
            ("sep=|\na,b|c\n1,2|3\n", b',', '|'),
            ("", b',', ','),
            ("id;name\n1;a;b\n", b',', ';'),
        ] {
            let found = layout(text, usual).dialect.delimiter;
            assert_eq!(char::from(found), expected, "{text:?}");
        }
        let long = "id;name;x\n".repeat(100_000);
        assert_eq!(layout(&long, b',').dialect.delimiter, b';');
    }

    #[test]
    fn titles_and_headers() {
        for (text, skip_lines, has_header) in [
            ("id,name\n1,a\n", 0, true),
            ("\n\nid,name\n1,a\n", 2, true),
            ("Report\nid,name\n1,a\n", 1, true),
            ("Report,\n,\nname,city\nAl,Rome\n", 2, true),
            ("Report\na,b,c\nx,y,z\n", 1, true),
            ("# a\n# b, c, d\nname,city\nAl,Rome\n", 2, true),
            ("From,2024-01-01\n\na,b,c\n1,2,3\n", 2, true),
            ("Who,,What\nid,name,n\n1,a,2\n", 1, true),
            ("#id,name\n1,a\n", 0, true),
            (",name,age\na,Bob,unknown\nb,Al,3\nc,Jo,4\n", 0, true),
            ("name,\nAl,Smith\nJo,Doe\n", 0, true),
            ("country,2022,2023\nDE,1,2\n", 0, true),
            (",0,1\n0,5,6\n", 0, true),
            ("sensor,2024-01-01\na,1.5\n", 0, true),
            ("name,1,2,3\na,5,6,7\n", 0, true),
            ("size,10,20\na,0.5,0.7\n", 0, true),
            (",name,city\r\r\na,Al,Rome\r\r\nb,Jo,Oslo\r\r\n", 0, true),
            ("1,Al,2.5\n2,Jo,3\n", 0, false),
            ("2020,5\n2021,6\n", 0, false),
            ("Al,2020\nJo,2021\n", 0, false),
            ("1,2,3\n", 0, false),
        ] {
            let found = layout(text, b',');
            let found = (found.skip_lines, found.has_header);
            assert_eq!(found, (skip_lines, has_header), "{text:?}");
        }
    }
}
