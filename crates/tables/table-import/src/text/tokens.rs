//! Splits CSV text into records and fields.
//!
//! The `csv` crate, on which Arrow's reader is built, is not used because it accepts any quoting: an unclosed quote swallows the
//! rest of the file without an error.

use super::decode::Text;
use super::record::{Field, Record};
use super::search::each_position;
use super::{COLUMNS_MAX, Fault, RECORD_BYTES_MAX};
use crate::problem::{Problem, printable};
use memchr::memchr3;
use serde::{Deserialize, Serialize};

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
    /// The record so far, as in a [`Record`].
    text: String,
    fields: Vec<Field>,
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

impl<R: Text> Tokenizer<R> {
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
            text: String::new(),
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
            if !record.is_skipped() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read_any(&mut self, record: &mut Record) -> Result<bool, Fault> {
        let machine = &mut self.machine;
        record.text.clear();
        record.fields.clear();
        record.line = machine.line;
        record.is_sheet = machine.dialect.is_sheet;
        let chunk = self.input.peek().map_err(|error| Fault::reading(&error, machine.line))?;
        if let Some(n_used) = machine.plain_line(chunk, record) {
            self.input.consume(n_used);
            return Ok(true);
        }
        machine.text = std::mem::take(&mut record.text);
        machine.fields = std::mem::take(&mut record.fields);
        loop {
            let chunk = self.input.peek();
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
        record.text = std::mem::take(&mut machine.text);
        record.fields = std::mem::take(&mut machine.fields);
        Ok(true)
    }
}

impl Machine {
    /// Reads a whole record at once if it is a short line without quotes or padding. Returns the number of bytes used.
    #[inline(always)]
    fn plain_line(&mut self, chunk: &str, record: &mut Record) -> Option<usize> {
        let Dialect { delimiter, quote, trims, .. } = self.dialect;
        let start = usize::from(self.follows_cr && chunk.starts_with('\n'));
        let bytes = &chunk.as_bytes()[start..];
        let len = memchr3(quote.unwrap_or(b'\n'), b'\r', b'\n', bytes)?;
        if trims || len >= COLUMNS_MAX || !matches!(bytes[len], b'\r' | b'\n') {
            return None;
        }
        record.text.push_str(&chunk[start..=start + len]);
        let mut add_field = |end: usize| {
            let end = u32::try_from(end).unwrap_or(u32::MAX);
            record.fields.push(Field { end, ..Field::default() });
        };
        each_position(&bytes[..len], delimiter, &mut add_field);
        add_field(len);
        record.last_line = self.line;
        self.line += 1;
        self.follows_cr = bytes[len] == b'\r';
        Some(start + len + 1)
    }

    /// Returns the number of bytes used, and whether they completed the record.
    fn feed(&mut self, chunk: &str) -> Result<(usize, bool), Fault> {
        let mut rest = chunk;
        loop {
            let mut chars = self.keep_run(rest).chars();
            let Some(c) = chars.next() else {
                return Ok((chunk.len(), false));
            };
            rest = chars.as_str();
            let ends_crlf = c == '\n' && self.follows_cr;
            self.follows_cr = c == '\r';
            if ends_crlf && self.state == State::Start {
                continue;
            }
            let is_break = matches!(c, '\r' | '\n');
            let is_quoted = matches!(self.state, State::Quoted | State::Escaped);
            let is_in_cell = is_quoted && self.dialect.is_sheet;
            self.line += u64::from(is_break && !ends_crlf && !is_in_cell);
            if !is_quoted && (is_break || c == char::from(self.dialect.delimiter)) {
                self.end_field();
                if is_break {
                    return Ok((chunk.len() - rest.len(), true));
                }
            } else {
                self.step(c)?;
            }
        }
    }

    /// Keeps the start of `text` that the record holds as it is written, and returns the rest. Outside quotes and without
    /// padding, that includes delimiters.
    fn keep_run<'a>(&mut self, text: &'a str) -> &'a str {
        let Dialect { delimiter, quote, escape, trims, .. } = self.dialect;
        let quote = quote.unwrap_or(b'\n');
        let bytes = text.as_bytes();
        if bytes.first().is_none_or(|first| *first == quote || *first == b'\n') {
            return text;
        }
        let len = match self.state {
            State::Start | State::Bare if !trims => memchr3(quote, b'\r', b'\n', bytes),
            State::Bare => memchr3(delimiter, b'\r', b'\n', bytes),
            State::Quoted if escape == Escape::Double => memchr3(quote, b'\r', b'\n', bytes),
            State::Quoted => bytes.iter().position(|b| [quote, b'\\', b'\r', b'\n'].contains(b)),
            _ => return text,
        };
        let (run, rest) = text.split_at(len.unwrap_or(text.len()));
        let Some(&last) = run.as_bytes().last() else {
            return text;
        };
        let start = self.text.len();
        self.text.push_str(run);
        self.follows_cr = false;
        if self.state != State::Quoted {
            each_position(run.as_bytes(), delimiter, |at| self.add_field(start + at));
            self.state = if last == delimiter { State::Start } else { State::Bare };
        }
        rest
    }

    /// Takes a character that does not end the field.
    fn step(&mut self, c: char) -> Result<(), Fault> {
        let is_quote = self.dialect.quote.map(char::from) == Some(c);
        self.state = match self.state {
            State::Start if is_quote => {
                (self.field.is_quoted, self.field_line) = (true, self.line);
                State::Quoted
            }
            State::Start if c == ' ' && self.dialect.trims => {
                self.field.is_indented = true;
                State::Start
            }
            State::Start | State::Bare => self.keep(c, State::Bare),
            State::Quoted if is_quote => State::Closing,
            State::Quoted if c == '\\' && self.dialect.escape == Escape::Backslash => {
                State::Escaped
            }
            State::Quoted => self.keep(c, State::Quoted),
            State::Escaped => {
                if !is_quote && c != '\\' {
                    self.text.push('\\');
                }
                self.keep(c, State::Quoted)
            }
            State::Closing if is_quote => {
                self.has_escapes = true;
                self.keep(c, State::Quoted)
            }
            State::Closing | State::Closed if c == ' ' => State::Closed,
            State::Closing | State::Closed if self.is_strict => {
                return Err(self.bad_quote("a quoted value continues after its closing quote"));
            }
            State::Closing | State::Closed => self.keep(c, State::Bare),
        };
        Ok(())
    }

    fn keep(&mut self, c: char, next: State) -> State {
        self.text.push(c);
        next
    }

    fn end_field(&mut self) {
        if self.dialect.trims && !self.field.is_quoted {
            let start = self.fields.last().map_or(0, |field| field.end as usize + 1);
            while self.text.len() > start && self.text.ends_with(' ') {
                self.text.pop();
            }
        }
        self.add_field(self.text.len());
        self.text.push(',');
        self.state = State::Start;
    }

    #[inline]
    fn add_field(&mut self, end: usize) {
        // A record is refused long before its length needs more bits.
        let end = u32::try_from(end).unwrap_or(u32::MAX);
        self.fields.push(Field { end, ..std::mem::take(&mut self.field) });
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
        let n_bytes = self.text.len() - self.fields.len();
        if n_bytes <= RECORD_BYTES_MAX && self.fields.len() <= COLUMNS_MAX {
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
    use super::super::decode::Characters;
    use super::*;

    const STANDARD: Dialect = Dialect {
        delimiter: b',',
        quote: Some(b'"'),
        escape: Escape::Double,
        trims: false,
        is_sheet: false,
    };

    /// Returns each record as `LINE:FIELD|FIELD`, which must not depend on where chunks end.
    fn records(text: &str, dialect: Dialect) -> Result<Vec<String>, String> {
        let found = records_of(text, dialect);
        assert_eq!(found, records_of(Characters(text), dialect));
        found
    }

    fn records_of(text: impl Text, dialect: Dialect) -> Result<Vec<String>, String> {
        let mut tokenizer = Tokenizer::new(text, dialect);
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
