//! Finds the end and the members of a JSON object, and checks its syntax, in one pass over its bytes.
//!
//! It also finds the end of an invalid object. `serde_json` then says what is wrong with it.

use super::super::n_digits;
use super::super::search::first_special;
use std::ops::Range;

/// Deepest nesting of a record.
pub(super) const DEPTH_MAX: usize = 32;

/// The words that Python writes and JSON does not have, and what replaces them.
const PYTHON_WORDS: [(&str, &str); 3] =
    [("NaN", "null"), ("-Infinity", "\"-Infinity\""), ("Infinity", "\"Infinity\"")];

/// A member of the outermost object, as positions in its text.
pub(super) struct Member {
    /// The key with its quotes.
    pub(super) key: Range<usize>,
    pub(super) key_has_escapes: bool,
    pub(super) value: Range<usize>,
}

/// Why the lexer stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Closed,
    /// The text ends inside the object.
    Open,
    /// A line ends inside a string.
    BrokenString,
    TooDeep,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    KeyOrEnd,
    Key,
    Colon,
    ValueOrEnd,
    Value,
    CommaOrEnd,
}

/// What the last run found.
#[derive(Default)]
pub(super) struct Lexer {
    /// The number of bytes that it read, and the line that it reached.
    pub(super) len: usize,
    pub(super) line: u64,
    pub(super) is_valid: bool,
    /// The members are complete only if the object is valid.
    pub(super) members: Vec<Member>,
    pub(super) has_null: bool,
    pub(super) nan_line: Option<u64>,
    /// The object with Python's words replaced. It is empty if there are none.
    pub(super) edited: String,
    /// The number of bytes of the object that `edited` covers.
    n_edited: usize,
    /// Whether the last string had a backslash.
    has_escapes: bool,
}

impl Expected {
    fn allows_value(self) -> bool {
        matches!(self, Self::Value | Self::ValueOrEnd)
    }

    fn allows_end(self) -> bool {
        matches!(self, Self::KeyOrEnd | Self::ValueOrEnd | Self::CommaOrEnd)
    }
}

impl Lexer {
    /// Reads the object whose opening brace starts `text`, on `line`.
    pub(super) fn run(&mut self, text: &str, line: u64) -> End {
        self.line = line;
        self.is_valid = true;
        self.members.clear();
        self.has_null = false;
        self.nan_line = None;
        self.edited.clear();
        self.n_edited = 0;
        let (end, len) = self.object(text);
        self.len = len;
        if end == End::Closed && self.n_edited > 0 {
            self.edited.push_str(&text[self.n_edited..len]);
        }
        end
    }

    fn object(&mut self, text: &str) -> (End, usize) {
        let bytes = text.as_bytes();
        let mut at = 1;
        let mut depth = 1;
        // Each open level has a bit, which is set for an object. The lowest is the innermost.
        let mut objects = 1_u64;
        let mut expected = Expected::KeyOrEnd;
        let mut key = 0..0;
        let mut key_has_escapes = false;
        let mut value_start = 0;
        while let Some(&byte) = bytes.get(at) {
            let start = at;
            at += 1;
            if depth == 1 {
                value_start = start;
            }
            let is_in_object = objects & 1 == 1;
            // Only the end of a value gets past this match.
            match byte {
                b' ' | b'\t' => continue,
                b'\r' | b'\n' => {
                    self.count_line(bytes, start);
                    continue;
                }
                b':' => {
                    self.is_valid &= expected == Expected::Colon;
                    expected = Expected::Value;
                    continue;
                }
                b',' => {
                    self.is_valid &= expected == Expected::CommaOrEnd;
                    expected = if is_in_object { Expected::Key } else { Expected::Value };
                    continue;
                }
                b'{' | b'[' => {
                    self.is_valid &= expected.allows_value();
                    expected = if byte == b'{' { Expected::KeyOrEnd } else { Expected::ValueOrEnd };
                    objects = (objects << 1) | u64::from(byte == b'{');
                    depth += 1;
                    if depth > DEPTH_MAX {
                        return (End::TooDeep, at);
                    }
                    continue;
                }
                b'}' | b']' => {
                    self.is_valid &= expected.allows_end() && is_in_object == (byte == b'}');
                    objects >>= 1;
                    depth -= 1;
                    if depth == 0 {
                        return (End::Closed, at);
                    }
                }
                b'"' => {
                    if let Err(end) = self.string(bytes, &mut at) {
                        return (end, at);
                    }
                    if matches!(expected, Expected::Key | Expected::KeyOrEnd) {
                        if depth == 1 {
                            key = start..at;
                            key_has_escapes = self.has_escapes;
                        }
                        expected = Expected::Colon;
                        continue;
                    }
                    self.is_valid &= expected.allows_value();
                }
                _ => {
                    let len = number_len(&bytes[start..]);
                    at = start + len.unwrap_or_else(|| self.word(text, start));
                    self.is_valid &= expected.allows_value();
                }
            }
            expected = Expected::CommaOrEnd;
            if depth == 1 && self.is_valid {
                let value = value_start..at;
                self.members.push(Member { key: key.clone(), key_has_escapes, value });
            }
        }
        (End::Open, at)
    }

    /// Counts the line break at `at`, unless it is the second half of one.
    fn count_line(&mut self, bytes: &[u8], at: usize) {
        self.line += u64::from(bytes[at] == b'\r' || bytes[at - 1] != b'\r');
    }

    /// Moves `at` from behind the opening quote of a string to behind its closing one.
    #[inline]
    fn string(&mut self, bytes: &[u8], at: &mut usize) -> Result<(), End> {
        self.has_escapes = false;
        while let Some(len) = first_special(&bytes[*at..]) {
            let special = *at + len;
            *at = special + 1;
            match bytes[special] {
                b'"' => return Ok(()),
                b'\\' => {
                    self.has_escapes = true;
                    let rest = &bytes[*at..];
                    match rest {
                        [b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => *at += 1,
                        [b'u', _, _, _, _, ..] if rest[1..5].iter().all(u8::is_ascii_hexdigit) => {}
                        _ => self.is_valid = false,
                    }
                }
                b'\n' => {
                    self.count_line(bytes, special);
                    return Err(End::BrokenString);
                }
                control => {
                    self.line += u64::from(control == b'\r');
                    self.is_valid = false;
                }
            }
        }
        *at = bytes.len();
        Err(End::Open)
    }

    /// Returns the length of the word at `start`. Anything else is invalid, and counts as one byte.
    fn word(&mut self, text: &str, start: usize) -> usize {
        let rest = &text.as_bytes()[start..];
        let is_next = |word: &str| rest.starts_with(word.as_bytes());
        if let Some(word) = ["null", "true", "false"].into_iter().find(|word| is_next(word)) {
            self.has_null |= word == "null";
            return word.len();
        }
        let Some((word, replacement)) = PYTHON_WORDS.into_iter().find(|(word, _)| is_next(word))
        else {
            self.is_valid = false;
            return 1;
        };
        if word == "NaN" {
            self.nan_line.get_or_insert(self.line);
        }
        self.edited.push_str(&text[self.n_edited..start]);
        self.edited.push_str(replacement);
        self.n_edited = start + word.len();
        word.len()
    }
}

/// Returns the length of the longest JSON number with which `bytes` start.
fn number_len(bytes: &[u8]) -> Option<usize> {
    let mut len = usize::from(bytes.first() == Some(&b'-'));
    len += match bytes.get(len)? {
        b'0' => 1,
        b'1'..=b'9' => n_digits(&bytes[len..]),
        _ => return None,
    };
    if let [b'.', b'0'..=b'9', ..] = bytes[len..] {
        len += 1 + n_digits(&bytes[len + 1..]);
    }
    let digits_start = match bytes[len..] {
        [b'e' | b'E', b'0'..=b'9', ..] => len + 1,
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => len + 2,
        _ => return Some(len),
    };
    Some(digits_start + n_digits(&bytes[digits_start..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::value::RawValue;

    const OBJECT: &str = r#"{"a": -1.5e+3,"b\n":[0,{"c":null},[],"\u00e4\""], "":{} ,"d":true}"#;

    #[test]
    fn members_are_found() {
        let mut lexer = Lexer::default();
        assert_eq!(lexer.run(OBJECT, 1), End::Closed);
        let found = lexer.members.iter().map(|member| {
            (&OBJECT[member.key.clone()], member.key_has_escapes, &OBJECT[member.value.clone()])
        });
        let expected = [
            (r#""a""#, false, "-1.5e+3"),
            (r#""b\n""#, true, r#"[0,{"c":null},[],"\u00e4\""]"#),
            (r#""""#, false, "{}"),
            (r#""d""#, false, "true"),
        ];
        assert_eq!(Vec::from_iter(found), expected);
    }

    #[test]
    fn serde_agrees_on_every_edit_of_one_character() {
        let characters = "{}[]:,\"\\ \t\r01.eE+-ux/ä\u{1}".chars().map(String::from);
        let mut lexer = Lexer::default();
        for new in characters.chain([String::new()]) {
            for at in 1..OBJECT.len() {
                for rest in [&OBJECT[at..], &OBJECT[at + 1..]] {
                    let text = [&OBJECT[..at], new.as_str(), rest].concat();
                    let is_closed = lexer.run(&text, 1) == End::Closed;
                    let read = if is_closed { &text[..lexer.len] } else { text.as_str() };
                    let is_valid = serde_json::from_str::<&RawValue>(read).is_ok();
                    assert_eq!(is_closed && lexer.is_valid, is_valid, "{text}");
                }
            }
        }
    }
}
