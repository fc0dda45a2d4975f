//! The header and the data rows of a CSV file, without blank rows and repeated headers.

use super::super::Fault;
use super::super::decode::Decoded;
use super::super::layout::Layout;
use super::super::record::Record;
use super::super::tokens::Tokenizer;
use super::{Pass, rendered};
use crate::columns::fold_case;
use crate::problem::{Answer, Problem, printable};
use lakeport_diagnostics::counted;
use std::collections::HashSet;

pub(super) struct Rows<'a> {
    pass: Pass<'a>,
    tokenizer: Tokenizer<Decoded<'a>>,
    delimiter: u8,
    is_fenced: bool,
    /// The names that replace the header's.
    columns: Vec<String>,
    header: Option<Record>,
    /// The first byte of its first name. Most rows differ from it there.
    header_initial: Option<u8>,
    /// The first row of a file without a header, until it is taken.
    pending: Option<Record>,
    /// The number of fields in the first row, and how many of them every row must have.
    width: usize,
    least_width: usize,
    /// The width of the first data row.
    data_width: Option<usize>,
    empty_rows: Skipped,
    repeated_headers: Skipped,
}

/// Rows that were left out.
#[derive(Default)]
struct Skipped {
    count: u64,
    first_line: Option<u64>,
}

impl Skipped {
    fn add(&mut self, line: u64) {
        self.count += 1;
        self.first_line.get_or_insert(line);
    }
}

impl<'a> Rows<'a> {
    pub(super) fn open(pass: Pass<'a>, layout: &Layout) -> Result<Self, Fault> {
        let input = Decoded::open(pass.file, pass.encoding, pass.progress)?;
        let mut tokenizer = Tokenizer::new(input, layout.dialect);
        tokenizer.skip_lines(layout.skip_lines)?;
        let mut rows = Self {
            pass,
            tokenizer,
            delimiter: layout.dialect.delimiter,
            is_fenced: layout.is_fenced,
            columns: layout.columns.clone(),
            header: None,
            header_initial: None,
            pending: None,
            width: 0,
            least_width: 0,
            data_width: None,
            empty_rows: Skipped::default(),
            repeated_headers: Skipped::default(),
        };
        let mut first = Record::default();
        if rows.next(&mut first)? {
            (rows.width, rows.least_width) = (first.len(), first.len());
            if layout.has_header {
                rows.least_width = first.filled_len().max(layout.columns.len());
                rows.header_initial = first.trimmed().next().and_then(|name| name.bytes().next());
                rows.header = Some(first);
            } else {
                rows.pending = Some(first);
            }
        }
        Ok(rows)
    }

    /// The header, or else the first row; `None` for an empty file.
    pub(super) fn first(&self) -> Option<&Record> {
        self.header.as_ref().or(self.pending.as_ref())
    }

    /// A distinct name for each field, and whether the user or the file gave it. A field without a name is a column only if
    /// it has values.
    pub(super) fn names(&self, renamed: &mut Vec<String>) -> Result<Vec<(String, bool)>, Problem> {
        let given = &self.columns;
        let n_filled = self.first().map_or(0, Record::filled_len);
        if !given.is_empty() && !(n_filled..=self.width).contains(&given.len()) {
            let n_names = given.len();
            let line = self.first().map_or(1, |row| row.line);
            let message =
                format!("--columns has {n_names} names, but line {line} has {} fields", self.width);
            return Err(Problem::new(message, "give one name for each field"));
        }
        let written = (0..self.width).map(|at| match &self.header {
            Some(header) if given.is_empty() => {
                let lines = header.cell(at).text.trim().lines();
                lines.map(str::trim).collect::<Vec<_>>().join(" ")
            }
            _ => given.get(at).cloned().unwrap_or_default(),
        });
        let written: Vec<String> = written.collect();
        let reserved: HashSet<String> = written.iter().map(|name| fold_case(name)).collect();
        let mut taken = HashSet::new();
        let mut names = Vec::with_capacity(self.width);
        for (at, written) in written.into_iter().enumerate() {
            let is_named = !written.is_empty();
            let base = if is_named { written } else { format!("column{at}") };
            let mut name = base.clone();
            for n in 1.. {
                let key = fold_case(&name);
                let is_own = is_named && n == 1;
                if (is_own || !reserved.contains(&key)) && taken.insert(key) {
                    break;
                }
                name = format!("{base}_{n}");
            }
            if is_named && name != base {
                renamed.push(format!(
                    "duplicate column '{}' (names are case-insensitive) is renamed to '{}'",
                    printable(&base),
                    printable(&name)
                ));
            }
            names.push((name, is_named || (self.header.is_none() && at < n_filled)));
        }
        Ok(names)
    }

    /// Reads the next data row; `false` at the end of the file.
    pub(super) fn next(&mut self, record: &mut Record) -> Result<bool, Fault> {
        if let Some(first) = self.pending.take() {
            *record = first;
            return Ok(true);
        }
        let keeps_all = self.pass.options.keeps_all_rows;
        while self.tokenizer.read(record)? {
            let is_single = record.len() == 1;
            if !is_single && record.initial().is_some_and(|b| Some(b) != self.header_initial) {
                return Ok(true);
            }
            if record.is_empty_line()
                || (self.is_fenced && is_single && record.cell(0).text == "```")
            {
                // In a file of one column, an empty line may be a null.
                if self.width == 1 && record.is_empty_line() {
                    if keeps_all {
                        return Ok(true);
                    }
                    self.empty_rows.add(record.line);
                }
            } else if keeps_all || is_single {
                return Ok(true);
            } else if record.filled_len() == 0 {
                self.empty_rows.add(record.line);
            } else if self.header.as_ref().is_some_and(|header| repeats(record, header)) {
                self.repeated_headers.add(record.line);
            } else {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A row may differ from the header only by trailing delimiters. More fields are accepted only if all rows have them:
    /// in a single row they are the sign of an unquoted delimiter that shifted the values.
    pub(super) fn check_width(&mut self, record: &Record, is_last: bool) -> Result<(), Problem> {
        let found = record.len();
        let width = self.width;
        let data_width = *self.data_width.get_or_insert(found);
        let is_short = found < self.least_width;
        let fits = if data_width > width {
            found == data_width && record.filled_len() <= width
        } else {
            found <= width && (!is_short || self.pass.options.pads_rows)
        };
        if fits {
            return Ok(());
        }
        let expected = if found == width { data_width } else { width };
        let message = format!(
            "line {} has {} instead of {expected} (delimiter {})",
            record.line,
            counted(found as u64, "field"),
            rendered(self.delimiter)
        );
        let pad = Answer::switch("pad-rows", "fill short rows with nulls");
        let remedy = match (is_short, is_last) {
            (true, true) => {
                let skip = Answer::new("skip-footer", "1", "skip the line");
                return Err(Problem::question(message, [skip, pad]));
            }
            (true, false) => {
                let question = Problem::question(message, [pad]);
                return Err(question.or("--skip-footer N if the last N rows are a footer"));
            }
            (false, _) if width == 1 => {
                "if the file has one column, pass a delimiter that it does not contain, such as --delimiter '|'; if it starts \
                 with a title, pass --skip-rows N"
            }
            (false, _) if found == data_width => {
                "name the right delimiter with --delimiter, skip a title with --skip-rows N, or replace a header that lacks a \
                 name with --skip-rows 1 --columns A,B,..."
            }
            (false, _) => {
                "put values that contain the delimiter in quotes, or name the right delimiter with --delimiter"
            }
        };
        Err(Problem::new(message, remedy))
    }

    /// What was left out.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let all = [(&self.empty_rows, "empty row"), (&self.repeated_headers, "repeated header")];
        all.into_iter().filter_map(|(skipped, what)| {
            let line = skipped.first_line?;
            let rows = counted(skipped.count, what);
            Some(format!(
                "Skipped {rows}, starting at line {line}. Pass --keep-all-rows to import such rows"
            ))
        })
    }
}

/// Files that were joined with `cat` repeat their header, and their byte-order mark with it.
fn repeats(record: &Record, header: &Record) -> bool {
    let fields = record.trimmed();
    let fields = fields.map(|text| text.trim_start_matches('\u{feff}'));
    fields.eq(header.trimmed()) && !header.trimmed().any(super::is_typed)
}
