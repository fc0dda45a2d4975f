//! Splits CSV text into records and fields.
//!
//! The `csv` crate is not used because it accepts any quoting: an unclosed quote swallows the rest of the file without an error.

use super::xlsx::{SKIPPED_ROW, Shown};
use super::{COLUMNS_MAX, Cell, Fault, Origin, RECORD_BYTES_MAX};
use crate::problem::{Problem, printable};
use serde::{Deserialize, Serialize};
use std::io::BufRead;

/// How a quote is written inside a quoted field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Escape {
    /// As two quotes.
    Double,
    /// After a backslash.
    Backslash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) quote: Option<u8>,
    pub(super) escape: Escape,
    /// Whether spaces around fields are padding.
    pub(super) trims: bool,
    /// Whether the text is the copy of a sheet: see [`super::xlsx`].
    pub(super) is_sheet: bool,
}

/// One row. An empty line is a record of one empty field.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// The line on which it starts, counted from 1.
    pub(super) line: u64,
    /// The line on which it ends.
    pub(super) last_line: u64,
    is_sheet: bool,
    text: String,
    fields: Vec<Field>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Field {
    end: usize,
    is_quoted: bool,
    is_indented: bool,
}

/// A quoted field that does not end as the dialect requires.
#[derive(Debug)]
pub(super) struct BadQuote {
    /// Where the field starts.
    pub(super) line: u64,
    field: usize,
    what: &'static str,
    /// Whether an earlier field had an escaped quote, which shows that the file's writer does quote.
    pub(super) follows_escapes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Bare,
    Quoted,
    /// After a backslash in a quoted field.
    Escaped,
    /// After a quote in a quoted field.
    Closing,
    /// In spaces after the closing quote.
    Closed,
}

pub(super) struct Tokenizer<R> {
    input: R,
    machine: Machine,
}

struct Machine {
    dialect: Dialect,
    is_strict: bool,
    state: State,
    line: u64,
    follows_cr: bool,
    field_line: u64,
    has_escapes: bool,
    /// Whether a finished record had an escaped quote.
    had_escapes: bool,
    field: Field,
    bytes: Vec<u8>,
    fields: Vec<Field>,
}

impl Record {
    pub(super) fn len(&self) -> usize {
        self.fields.len()
    }

    pub(super) fn n_bytes(&self) -> usize {
        self.text.len() + self.fields.len()
    }

    /// A field; empty past the end of the record.
    pub(super) fn cell(&self, at: usize) -> Cell<'_> {
        self.shown_cell(at).1
    }

    /// The same, with how a workbook shows it.
    pub(super) fn shown_cell(&self, at: usize) -> (Shown, Cell<'_>) {
        let start = at.checked_sub(1).and_then(|at| self.fields.get(at));
        let start = start.map_or(0, |field| field.end);
        let field = self.fields.get(at);
        let text = field.map_or("", |field| &self.text[start..field.end]);
        let origin = if field.is_some_and(|field| field.is_quoted) {
            Origin::Quoted
        } else if self.is_sheet && !matches!(text, "" | r"\N") {
            Origin::Literal
        } else {
            Origin::Bare
        };
        let (shown, text) =
            if origin == Origin::Literal { Shown::split(text) } else { (Shown::Plain, text) };
        (shown, Cell { text, origin })
    }

    /// The fields without surrounding white space.
    pub(super) fn trimmed(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|at| self.cell(at).text.trim())
    }

    /// The number of fields that are not blank.
    pub(super) fn n_filled(&self) -> usize {
        self.trimmed().filter(|text| !text.is_empty()).count()
    }

    /// The number of fields up to the last one that is not blank.
    pub(super) fn filled_len(&self) -> usize {
        let mut all = (0..self.len()).rev();
        let last = all.find(|at| !self.cell(*at).text.trim().is_empty());
        last.map_or(0, |at| at + 1)
    }

    /// Whether the line has nothing but white space, or the end-of-file mark of DOS.
    pub(super) fn is_empty_line(&self) -> bool {
        let is_blank = || matches!(self.text.trim(), "" | "\x1a");
        matches!(&self.fields[..], [only] if !only.is_quoted && is_blank())
    }

    /// Whether every delimiter is followed by a space. Known only with [`Dialect::trims`].
    pub(super) fn is_padded(&self) -> bool {
        let named = self.fields.get(1..self.filled_len()).unwrap_or_default();
        let is_spaced = |field: &Field| field.is_indented;
        named.iter().any(is_spaced) && named.iter().all(|f| f.is_indented || f.is_quoted)
    }
}

impl BadQuote {
    /// `names` are the file's columns, if they are known.
    pub(super) fn problem(&self, names: &[String]) -> Problem {
        let column = match names.get(self.field) {
            Some(name) => format!("column '{}'", printable(name)),
            None => format!("field {}", self.field + 1),
        };
        Problem::new(
            format!("line {}, {column}: {}", self.line, self.what),
            "if quotes are ordinary characters in this file, pass --quote none; otherwise put the value in quotes and double \
             the quotes inside it",
        )
    }
}

impl<R: BufRead> Tokenizer<R> {
    pub(super) fn new(input: R, dialect: Dialect) -> Self {
        let machine = Machine {
            dialect,
            is_strict: true,
            state: State::Start,
            line: 1,
            follows_cr: false,
            field_line: 1,
            has_escapes: false,
            had_escapes: false,
            field: Field::default(),
            bytes: Vec::new(),
            fields: Vec::new(),
        };
        Self { input, machine }
    }

    /// Accepts bad quoting. Only for samples, whose values are not imported.
    pub(super) fn lenient(mut self) -> Self {
        self.machine.is_strict = false;
        self
    }

    /// Skips physical lines, whatever quotes they have.
    pub(super) fn skip_lines(&mut self, count: u64) -> Result<(), Fault> {
        let Dialect { quote, is_sheet, .. } = self.machine.dialect;
        self.machine.dialect.quote = quote.filter(|_| is_sheet);
        let mut record = Record::default();
        while self.machine.line <= count && self.read_any(&mut record)? {}
        self.machine.dialect.quote = quote;
        Ok(())
    }

    /// Reads the next record; `false` at the end of the file.
    pub(super) fn read(&mut self, record: &mut Record) -> Result<bool, Fault> {
        while self.read_any(record)? {
            let is_skipped = record.is_sheet && record.text == SKIPPED_ROW;
            if !(is_skipped && record.cell(0).origin == Origin::Literal) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read_any(&mut self, record: &mut Record) -> Result<bool, Fault> {
        let machine = &mut self.machine;
        machine.bytes = std::mem::take(&mut record.text).into_bytes();
        machine.fields = std::mem::take(&mut record.fields);
        machine.bytes.clear();
        machine.fields.clear();
        record.line = machine.line;
        record.is_sheet = machine.dialect.is_sheet;
        loop {
            let chunk = self.input.fill_buf();
            let chunk = chunk.map_err(|error| Fault::reading(&error, machine.line))?;
            if chunk.is_empty() {
                if !machine.end_of_file()? {
                    return Ok(false);
                }
                record.last_line = machine.line;
                break;
            }
            let (n_used, is_complete) = machine.feed(chunk)?;
            self.input.consume(n_used);
            machine.check_size(record.line)?;
            if is_complete {
                record.last_line = machine.line - 1;
                break;
            }
        }
        machine.had_escapes = machine.has_escapes;
        let text = String::from_utf8(std::mem::take(&mut machine.bytes));
        record.text = text.map_err(Problem::damaged)?;
        record.fields = std::mem::take(&mut machine.fields);
        Ok(true)
    }
}

impl Machine {
    /// Returns the number of bytes used, and whether they completed the record.
    fn feed(&mut self, chunk: &[u8]) -> Result<(usize, bool), Fault> {
        for (at, &byte) in chunk.iter().enumerate() {
            let ends_crlf = byte == b'\n' && self.follows_cr;
            self.follows_cr = byte == b'\r';
            if ends_crlf && self.state == State::Start {
                continue;
            }
            let is_break = matches!(byte, b'\r' | b'\n');
            let is_quoted = matches!(self.state, State::Quoted | State::Escaped);
            let is_in_cell = is_quoted && self.dialect.is_sheet;
            self.line += u64::from(is_break && !ends_crlf && !is_in_cell);
            if !is_quoted && (is_break || byte == self.dialect.delimiter) {
                self.end_field();
                if is_break {
                    return Ok((at + 1, true));
                }
            } else {
                self.step(byte)?;
            }
        }
        Ok((chunk.len(), false))
    }

    /// Takes a byte that does not end the field.
    fn step(&mut self, byte: u8) -> Result<(), Fault> {
        let is_quote = Some(byte) == self.dialect.quote;
        self.state = match self.state {
            State::Start if is_quote => {
                (self.field.is_quoted, self.field_line) = (true, self.line);
                State::Quoted
            }
            State::Start if byte == b' ' && self.dialect.trims => {
                self.field.is_indented = true;
                State::Start
            }
            State::Start | State::Bare => self.keep(byte, State::Bare),
            State::Quoted if is_quote => State::Closing,
            State::Quoted if byte == b'\\' && self.dialect.escape == Escape::Backslash => {
                State::Escaped
            }
            State::Quoted => self.keep(byte, State::Quoted),
            State::Escaped => {
                if !is_quote && byte != b'\\' {
                    self.bytes.push(b'\\');
                }
                self.keep(byte, State::Quoted)
            }
            State::Closing if is_quote => {
                self.has_escapes = true;
                self.keep(byte, State::Quoted)
            }
            State::Closing | State::Closed if byte == b' ' => State::Closed,
            State::Closing | State::Closed if self.is_strict => {
                return Err(self.bad_quote("a quoted value continues after its closing quote"));
            }
            State::Closing | State::Closed => self.keep(byte, State::Bare),
        };
        Ok(())
    }

    fn keep(&mut self, byte: u8, next: State) -> State {
        self.bytes.push(byte);
        next
    }

    fn end_field(&mut self) {
        if self.dialect.trims && !self.field.is_quoted {
            let start = self.fields.last().map_or(0, |field| field.end);
            while self.bytes.len() > start && self.bytes.last() == Some(&b' ') {
                self.bytes.pop();
            }
        }
        self.field.end = self.bytes.len();
        self.fields.push(std::mem::take(&mut self.field));
        self.state = State::Start;
    }

    /// Returns whether a last record without a line break was completed.
    fn end_of_file(&mut self) -> Result<bool, Fault> {
        match self.state {
            State::Start if self.fields.is_empty() => return Ok(false),
            State::Quoted | State::Escaped if self.is_strict => {
                return Err(self.bad_quote("a quote is opened and never closed"));
            }
            _ => self.end_field(),
        }
        Ok(true)
    }

    fn check_size(&self, line: u64) -> Result<(), Fault> {
        if self.bytes.len() <= RECORD_BYTES_MAX && self.fields.len() <= COLUMNS_MAX {
            return Ok(());
        }
        if self.field.is_quoted && self.fields.len() <= COLUMNS_MAX {
            return Err(self.bad_quote("a quote is opened and not closed within 128 MiB"));
        }
        Err(Fault::Other(Problem::new(
            format!("line {line}: a row is longer than 128 MiB or {COLUMNS_MAX} fields"),
            "check that this is a CSV file with one row per line",
        )))
    }

    fn bad_quote(&self, what: &'static str) -> Fault {
        Fault::Quote(BadQuote {
            line: self.field_line,
            field: self.fields.len(),
            what,
            follows_escapes: self.had_escapes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::BufReader;

    const STANDARD: Dialect = Dialect {
        delimiter: b',',
        quote: Some(b'"'),
        escape: Escape::Double,
        trims: false,
        is_sheet: false,
    };

    /// Each record as `LINE:FIELD|FIELD`. The buffer of one byte puts a chunk boundary everywhere.
    fn records(text: &str, dialect: Dialect) -> Result<Vec<String>, String> {
        let mut tokenizer = Tokenizer::new(BufReader::with_capacity(1, text.as_bytes()), dialect);
        let mut record = Record::default();
        let mut all = Vec::new();
        while tokenizer.read(&mut record).map_err(|fault| fault.into_problem().message)? {
            let fields: Vec<&str> = (0..record.len()).map(|at| record.cell(at).text).collect();
            all.push(format!("{}:{}", record.line, fields.join("|")));
        }
        Ok(all)
    }

    #[test]
    fn fields_and_line_numbers() {
        let text = "a,b\r\n\"x\r\ny\",\"q\"\"\" \n\n5\" pipe,\rä,";
        let expected = ["1:a|b", "2:x\r\ny|q\"", "4:", "5:5\" pipe|", "6:ä|"];
        assert_eq!(records(text, STANDARD).unwrap(), expected);
    }

    #[test]
    fn bad_quotes_name_the_line_where_the_field_starts() {
        let open = records("a,b\n1,\"x\n2,y\n", STANDARD).unwrap_err();
        assert_eq!(open, "line 2, field 2: a quote is opened and never closed");
        let continued = records("a\n\"Heroes\" (live)\n", STANDARD).unwrap_err();
        assert!(continued.starts_with("line 2, field 1"), "{continued}");
    }

    #[test]
    fn backslashes_and_padding() {
        let escape = Escape::Backslash;
        let found = records(r#""a \"b\" c\\","C:\dir""#, Dialect { escape, ..STANDARD });
        assert_eq!(found.unwrap(), [r#"1:a "b" c\|C:\dir"#]);
        let trims = true;
        let found = records("a , \" b, c\" ,  \n", Dialect { trims, ..STANDARD });
        assert_eq!(found.unwrap(), ["1:a| b, c|"]);
    }
}
