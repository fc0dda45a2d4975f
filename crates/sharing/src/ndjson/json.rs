//! JSON by hand.

use std::io::Write as _;

/// A string with its quotes.
pub(super) fn string(out: &mut Vec<u8>, text: &str) {
    // Without an early exit this is vectorised, and most of a response is URLs, which need no escapes.
    let is_special = |byte: u8| (byte < b' ') | (byte == b'"') | (byte == b'\\');
    if text.bytes().fold(false, |any, byte| any | is_special(byte)) {
        return serde_json::to_writer(&mut *out, text).expect("memory takes everything");
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

/// A number.
pub(super) fn number(out: &mut Vec<u8>, number: impl std::fmt::Display) {
    write!(out, "{number}").expect("memory takes everything");
}

/// `{"a":"b","c":null}`
pub(super) fn string_map<'a>(
    out: &mut Vec<u8>,
    entries: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) {
    out.push(b'{');
    for (n, (key, value)) in entries.enumerate() {
        if n > 0 {
            out.push(b',');
        }
        string(out, key);
        out.push(b':');
        match value {
            Some(value) => string(out, value),
            None => out.extend_from_slice(b"null"),
        }
    }
    out.push(b'}');
}
