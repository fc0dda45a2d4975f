//! Finds the end and the members of a JSON object, and checks its syntax, in one pass over its bytes.
//!
//! It also finds the end of an invalid object. `serde_json` then says what is wrong with it.

use super::super::n_digits;
use super::super::search::first_special;
use super::template::Template;
use std::ops::Range;

/// Deepest nesting of a record.
pub(super) const DEPTH_MAX: usize = 32;

/// The words that Python writes and JSON does not have, and what replaces them.
const PYTHON_WORDS: [(&str, &str); 3] =
    [("NaN", "null"), ("-Infinity", "\"-Infinity\""), ("Infinity", "\"Infinity\"")];

/// A key of the outermost object.
pub(super) struct KeyText {
    /// Its position in the object's text, with its quotes.
    pub(super) place: Range<usize>,
    pub(super) has_escapes: bool,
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
    /// The members of the outermost object, which are complete only if it is valid.
    pub(super) keys: Vec<KeyText>,
    pub(super) values: Vec<Range<usize>>,
    /// Whether it has the keys of the previous valid object. `keys` is then empty.
    pub(super) repeats_keys: bool,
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
    /// Reads the object whose opening brace starts `text`, on `line`. `previous` follows the valid objects.
    #[inline]
    pub(super) fn run(&mut self, text: &str, line: u64, previous: &mut Template) -> End {
        self.reset(line);
        if let Some(len) = self.repetition(text, previous) {
            self.len = len;
            self.line += previous.n_lines;
            self.repeats_keys = true;
            return End::Closed;
        }
        self.reset(line);
        let (end, len) = self.nested(text, 0, 0);
        self.len = len;
        if end == End::Closed && self.n_edited > 0 {
            self.edited.push_str(&text[self.n_edited..len]);
        } else if end == End::Closed && self.is_valid {
            previous.learn(&text.as_bytes()[..len], &self.values);
        }
        end
    }

    #[inline]
    fn reset(&mut self, line: u64) {
        self.line = line;
        self.is_valid = true;
        self.keys.clear();
        self.values.clear();
        self.repeats_keys = false;
        self.has_null = false;
        self.nan_line = None;
        self.edited.clear();
        self.n_edited = 0;
    }

    /// Returns the length of the object if it is valid and differs from the previous one only in its values.
    #[inline]
    fn repetition(&mut self, text: &str, previous: &Template) -> Option<usize> {
        let bytes = text.as_bytes();
        let (last, gaps) = previous.gaps()?;
        let mut at = 0;
        for gap in gaps {
            let start = previous.skip(gap, bytes, at)?;
            at = match bytes.get(start)? {
                b'"' => {
                    let mut end = start + 1;
                    self.string(bytes, &mut end).ok()?;
                    end
                }
                b'{' | b'[' => {
                    let (end, len) = self.nested(text, start, 1);
                    (end == End::Closed).then_some(len)?
                }
                _ => start + self.literal(text, start),
            };
            self.values.push(start..at);
        }
        previous.skip(last, bytes, at).filter(|_| self.is_valid && self.n_edited == 0)
    }

    /// Reads the object or array at `opening`, which is inside so many others. Returns the position that it reached.
    #[inline(never)]
    fn nested(&mut self, text: &str, opening: usize, n_outer: usize) -> (End, usize) {
        let bytes = text.as_bytes();
        let mut at = opening;
        let mut depth = n_outer;
        // Each open level has a bit, which is set for an object. The lowest is the innermost.
        let mut objects = 0_u64;
        let mut expected = Expected::Value;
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
                    if depth == n_outer {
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
                    at = start + self.literal(text, start);
                    self.is_valid &= expected.allows_value();
                }
            }
            expected = Expected::CommaOrEnd;
            if depth == 1 && self.is_valid {
                self.keys.push(KeyText { place: key.clone(), has_escapes: key_has_escapes });
                self.values.push(value_start..at);
            }
        }
        (End::Open, at)
    }

    /// Counts the line break at `at`, unless it is the second half of one.
    fn count_line(&mut self, bytes: &[u8], at: usize) {
        self.line += u64::from(bytes[at] == b'\r' || bytes[at - 1] != b'\r');
    }

    /// Moves `at` from behind the opening quote of a string to behind its closing one.
    #[inline(always)]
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

    /// Returns the length of the number or word at `start`.
    #[inline(always)]
    fn literal(&mut self, text: &str, start: usize) -> usize {
        number_len(&text.as_bytes()[start..]).unwrap_or_else(|| self.word(text, start))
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
#[inline(always)]
fn number_len(bytes: &[u8]) -> Option<usize> {
    let mut len = match bytes {
        [b'1'..=b'9', ..] => n_digits(bytes),
        [b'0', ..] => 1,
        [b'-', b'0', ..] => 2,
        [b'-', b'1'..=b'9', ..] => 1 + n_digits(&bytes[1..]),
        _ => return None,
    };
    if let Some(b',' | b'}') = bytes.get(len) {
        return Some(len);
    }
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
        assert_eq!(lexer.run(OBJECT, 1, &mut Template::default()), End::Closed);
        let found = lexer.keys.iter().zip(&lexer.values).map(|(key, value)| {
            (&OBJECT[key.place.clone()], key.has_escapes, &OBJECT[value.clone()])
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
    fn a_template_changes_no_result() {
        let spread =
            "{\r\n \"a key of more than 16 bytes\": [1,\n2],\r \"b\": \"x\", \"c\": null\n}";
        let found = |lexer: &Lexer| {
            let words = (lexer.has_null, lexer.nan_line, lexer.edited.clone());
            (lexer.len, lexer.line, lexer.is_valid, lexer.values.clone(), words)
        };
        let deep = "[".repeat(DEPTH_MAX - 1);
        let characters = "{}[]:,\"\\ \r\n01.e-xä".chars().map(String::from);
        let mut n_repetitions = 0;
        for new in characters.chain([String::new(), "NaN".to_owned(), deep]) {
            for object in [OBJECT, spread] {
                for at in 1..object.len() {
                    for rest in [&object[at..], &object[at + 1..], ""] {
                        let text = [&object[..at], new.as_str(), rest].concat();
                        let mut full = Lexer::default();
                        let end = full.run(&text, 1, &mut Template::default());
                        let mut lexer = Lexer::default();
                        let mut previous = Template::default();
                        lexer.run(object, 1, &mut previous);
                        let keys = std::mem::take(&mut lexer.keys);
                        assert_eq!(lexer.run(&text, 1, &mut previous), end, "{text}");
                        assert_eq!(found(&lexer), found(&full), "{text}");
                        if lexer.repeats_keys {
                            n_repetitions += 1;
                            let own = full.keys.iter().map(|key| &text[key.place.clone()]);
                            assert!(own.eq(keys.iter().map(|key| &object[key.place.clone()])));
                        }
                    }
                }
            }
        }
        assert!(n_repetitions > 100, "{n_repetitions}");
    }

    #[test]
    fn serde_agrees_on_every_edit_of_one_character() {
        let characters = "{}[]:,\"\\ \t\r01.eE+-ux/ä\u{1}".chars().map(String::from);
        let mut lexer = Lexer::default();
        for new in characters.chain([String::new()]) {
            for at in 1..OBJECT.len() {
                for rest in [&OBJECT[at..], &OBJECT[at + 1..]] {
                    let text = [&OBJECT[..at], new.as_str(), rest].concat();
                    let is_closed = lexer.run(&text, 1, &mut Template::default()) == End::Closed;
                    let read = if is_closed { &text[..lexer.len] } else { text.as_str() };
                    let is_valid = serde_json::from_str::<&RawValue>(read).is_ok();
                    assert_eq!(is_closed && lexer.is_valid, is_valid, "{text}");
                }
            }
        }
    }
}
