//! Cuts a JSON file into its top-level objects without holding more than one in memory.
//!
//! Objects may stand one per line, span lines, or be the elements of one array. `serde_json` parses each of them.

use super::super::{Fault, RECORD_BYTES_MAX};
use crate::problem::{Problem, printable};
use serde_json::value::RawValue;
use std::io::BufRead;

/// Deepest nesting of a record.
const DEPTH_MAX: usize = 32;

pub(super) struct Record {
    pub(super) line: u64,
    pub(super) value: Box<RawValue>,
}

pub(super) struct Records<R> {
    input: R,
    line: u64,
    follows_cr: bool,
    pub(super) is_in_array: bool,
    pub(super) has_null: bool,
    /// The first line with a bare `NaN`, which Python writes for missing values.
    pub(super) nan_line: Option<u64>,
}

impl<R: BufRead> Records<R> {
    pub(super) fn new(input: R) -> Self {
        Self {
            input,
            line: 1,
            follows_cr: false,
            is_in_array: false,
            has_null: false,
            nan_line: None,
        }
    }

    fn byte(&mut self) -> Result<Option<u8>, Fault> {
        let chunk = self.input.fill_buf();
        let chunk = chunk.map_err(|error| Fault::reading(&error, self.line))?;
        let Some(&byte) = chunk.first() else {
            return Ok(None);
        };
        self.input.consume(1);
        self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.follows_cr));
        self.follows_cr = byte == b'\r';
        Ok(Some(byte))
    }

    pub(super) fn next(&mut self) -> Result<Option<Record>, Fault> {
        while let Some(byte) = self.byte()? {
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
        }
        if self.is_in_array {
            Err(invalid(self.line, "the file ends inside the array"))
        } else {
            Ok(None)
        }
    }

    /// Reads an object whose opening brace was just read.
    fn object(&mut self) -> Result<Record, Fault> {
        let line = self.line;
        let mut text = vec![b'{'];
        let mut depth = 1;
        let mut is_in_string = false;
        let mut is_escaped = false;
        while depth > 0 {
            let byte = self.byte()?;
            let byte = byte.ok_or_else(|| invalid(line, "the object is never closed"))?;
            text.push(byte);
            match byte {
                b'\n' if is_in_string => {
                    return Err(invalid(self.line - 1, "a string is never closed"));
                }
                _ if is_escaped => is_escaped = false,
                b'\\' if is_in_string => is_escaped = true,
                b'"' => is_in_string = !is_in_string,
                _ if is_in_string => {}
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                b'l' if text.ends_with(b"null") => self.has_null = true,
                b'N' if replace_end(&mut text, "NaN", "null") => {
                    self.nan_line.get_or_insert(self.line);
                }
                b'y' if replace_end(&mut text, "-Infinity", "\"-Infinity\"") => {}
                b'y' if replace_end(&mut text, "Infinity", "\"Infinity\"") => {}
                _ => {}
            }
            if depth > DEPTH_MAX || text.len() > RECORD_BYTES_MAX {
                let what = format!(
                    "the object is larger than 128 MiB or nested more than {DEPTH_MAX} levels deep"
                );
                return Err(invalid(line, &what));
            }
        }
        let value = serde_json::from_slice(&text).map_err(|error| {
            let message = error.to_string();
            let (what, _) = message.rsplit_once(" at line ").unwrap_or((&message, ""));
            invalid(line + (error.line() as u64).saturating_sub(1), what)
        })?;
        Ok(Record { line, value })
    }
}

/// Replaces a word that Python writes and JSON does not have. Returns whether the text ended with it.
fn replace_end(text: &mut Vec<u8>, word: &str, replacement: &str) -> bool {
    let is_found = text.ends_with(word.as_bytes());
    if is_found {
        text.truncate(text.len() - word.len());
        text.extend_from_slice(replacement.as_bytes());
    }
    is_found
}

fn invalid(line: u64, what: &str) -> Fault {
    Fault::Other(Problem::new(
        format!("line {line}: invalid JSON: {what}"),
        "correct the line; the file must hold one JSON object per line, or one array of objects",
    ))
}
