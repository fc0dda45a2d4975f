//! Cuts a JSON file into its top-level objects, and those into their members.
//!
//! Objects may stand one per line, span lines, or be the elements of one array.

use super::super::decode::Text;
use super::super::{BLOCK_BYTES, Fault, RECORD_BYTES_MAX};
use super::lexer::{DEPTH_MAX, End, KeyText, Lexer};
use super::template::Template;
use crate::problem::{Problem, printable};
use serde_json::value::RawValue;
use std::io;
use std::ops::Range;

/// A valid object.
pub(super) struct Record<'a> {
    pub(super) line: u64,
    pub(super) is_in_array: bool,
    pub(super) text: &'a str,
    /// `None` if they are those of the previous record.
    pub(super) keys: Option<&'a [KeyText]>,
    /// The position of each key's value in `text`.
    pub(super) values: &'a [Range<usize>],
}

pub(super) struct Records<R> {
    input: R,
    /// The text that was read. It is used up to `start`.
    buffer: String,
    start: usize,
    /// The read error that follows the buffer.
    error: Option<io::Error>,
    lexer: Lexer,
    previous: Template,
    /// The last object that had Python's words, without them.
    edited: String,
    line: u64,
    follows_cr: bool,
    is_in_array: bool,
    pub(super) has_null: bool,
    /// The first line with a bare `NaN`, which Python writes for missing values.
    pub(super) nan_line: Option<u64>,
}

impl<R: Text> Records<R> {
    pub(super) fn new(input: R) -> Self {
        Self {
            input,
            buffer: String::new(),
            start: 0,
            error: None,
            lexer: Lexer::default(),
            previous: Template::default(),
            edited: String::new(),
            line: 1,
            follows_cr: false,
            is_in_array: false,
            has_null: false,
            nan_line: None,
        }
    }

    /// Doubles the unused text, so that a long object is started again only a few times. Returns `false` at the end of the
    /// file. `line` is the one on which the buffer ends.
    #[inline(never)]
    fn read_more(&mut self, line: u64) -> Result<bool, Fault> {
        self.buffer.drain(..self.start);
        self.start = 0;
        let before = self.buffer.len();
        let wanted = (2 * before).min(RECORD_BYTES_MAX) + 1;
        self.buffer.shrink_to(2 * wanted.max(BLOCK_BYTES));
        while self.error.is_none() && self.buffer.len() < wanted {
            match self.input.peek() {
                Ok("") => break,
                Ok(chunk) => {
                    let n_used = chunk.len();
                    self.buffer.push_str(chunk);
                    self.input.consume(n_used);
                }
                Err(error) => self.error = Some(error),
            }
        }
        let has_more = self.buffer.len() > before;
        match &self.error {
            Some(error) if !has_more => Err(Fault::reading(error, line)),
            _ => Ok(has_more),
        }
    }

    #[inline(always)]
    pub(super) fn next(&mut self) -> Result<Option<Record<'_>>, Fault> {
        while self.start < self.buffer.len() || self.read_more(self.line)? {
            let byte = self.buffer.as_bytes()[self.start];
            self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.follows_cr));
            self.follows_cr = byte == b'\r';
            match byte {
                b'{' => return self.object().map(Some),
                b'[' if !self.is_in_array => self.is_in_array = true,
                b']' if self.is_in_array => self.is_in_array = false,
                b',' | b' ' | b'\t' | b'\r' | b'\n' | 0x1e => {}
                other => {
                    let found = printable(&String::from_utf8_lossy(&[other]));
                    return Err(invalid(
                        self.line,
                        &format!("expected an object, found '{found}'"),
                    ));
                }
            }
            self.start += 1;
        }
        if self.is_in_array {
            Err(invalid(self.line, "the file ends inside the array"))
        } else {
            Ok(None)
        }
    }

    /// Reads the object whose opening brace is next.
    #[inline(always)]
    fn object(&mut self) -> Result<Record<'_>, Fault> {
        let line = self.line;
        loop {
            let end = self.lexer.run(&self.buffer[self.start..], line, &mut self.previous);
            let n_bytes = self.lexer.len.max(self.lexer.edited.len());
            if end == End::TooDeep || n_bytes > RECORD_BYTES_MAX {
                let what = format!(
                    "the object is larger than 128 MiB or nested more than {DEPTH_MAX} levels deep"
                );
                return Err(invalid(line, &what));
            }
            if end == End::Closed {
                break;
            }
            if end == End::BrokenString {
                return Err(invalid(self.lexer.line - 1, "a string is never closed"));
            }
            if !self.read_more(self.lexer.line)? {
                return Err(invalid(line, "the object is never closed"));
            }
        }
        let mut text = &self.buffer[self.start..self.start + self.lexer.len];
        self.start += text.len();
        self.line = self.lexer.line;
        self.has_null |= self.lexer.has_null;
        self.nan_line = self.nan_line.or(self.lexer.nan_line);
        if !self.lexer.edited.is_empty() {
            std::mem::swap(&mut self.edited, &mut self.lexer.edited);
            text = &self.edited;
            self.lexer.run(text, line, &mut self.previous);
        }
        if !self.lexer.is_valid {
            return Err(syntax_error(text, line));
        }
        let keys = (!self.lexer.repeats_keys).then_some(&self.lexer.keys[..]);
        Ok(Record { line, is_in_array: self.is_in_array, text, keys, values: &self.lexer.values })
    }
}

/// Says what is wrong with the object that starts on `line`.
fn syntax_error(object: &str, line: u64) -> Fault {
    let Err(error) = serde_json::from_str::<&RawValue>(object) else {
        return invalid(line, "the object is malformed");
    };
    let message = error.to_string();
    let (what, _) = message.rsplit_once(" at line ").unwrap_or((&message, ""));
    invalid(line + (error.line() as u64).saturating_sub(1), what)
}

fn invalid(line: u64, what: &str) -> Fault {
    Fault::Other(Problem::new(
        format!("line {line}: invalid JSON: {what}"),
        "correct the line; the file must hold one JSON object per line, or one array of objects",
    ))
}

#[cfg(test)]
mod tests {
    use super::super::super::decode::Characters;
    use super::*;

    /// Returns each record as `LINE:TEXT`, and then the error.
    fn read(input: impl Text) -> Vec<String> {
        let mut records = Records::new(input);
        let mut all = Vec::new();
        loop {
            match records.next() {
                Ok(Some(record)) => all.push(format!("{}:{}", record.line, record.text)),
                Ok(None) => return all,
                Err(fault) => return [all, vec![fault.into_problem().message]].concat(),
            }
        }
    }

    #[test]
    fn records_and_errors_do_not_depend_on_the_chunks() {
        for (text, expected) in [
            ("[{\"ä\":\r\n1.5},\r{}]", &["1:{\"ä\":\r\n1.5}", "3:{}"][..]),
            (r#"{"a":[NaN,-Infinity,"NaN"]}"#, &[r#"1:{"a":[null,"-Infinity","NaN"]}"#]),
            ("{}\n{\n\"a\" 1}", &["1:{}", "line 3: invalid JSON: expected `:`"]),
            ("\n{\"a\":\"b\r\n\"}", &["line 2: invalid JSON: a string is never closed"]),
            ("{\"a\":\n1", &["line 1: invalid JSON: the object is never closed"]),
        ] {
            assert_eq!(read(text), expected);
            assert_eq!(read(Characters(text)), expected);
        }
    }
}
