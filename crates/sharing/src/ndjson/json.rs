//! JSON by hand.

use std::io::Write as _;

/// A string with its quotes.
pub(super) fn string(out: &mut Vec<u8>, text: &str) {
    // Most of a response is URLs, and statistics with many quotes.
    if !has(text, |byte| {
        (byte < b' ') | (byte == b'"') | (byte == b'\\')
    }) {
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
    } else if has(text, |byte| byte < b' ') {
        return serde_json::to_writer(&mut *out, text).expect("memory takes everything");
    } else {
        out.push(b'"');
        // Over a run of backslashes, an escape is a byte that is stepped over.
        let mut at = out.len();
        out.resize(at + 2 * text.len(), b'\\');
        let room = &mut out[..];
        for byte in text.bytes() {
            at += usize::from((byte == b'"') | (byte == b'\\'));
            room[at] = byte;
            at += 1;
        }
        out.truncate(at);
    }
    out.push(b'"');
}

/// Without an early exit this is vectorised.
fn has(text: &str, is_wanted: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(false, |any, byte| any | is_wanted(byte))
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

#[cfg(test)]
mod tests {
    #[test]
    fn strings_equal_those_of_serde() {
        for text in [
            "",
            "plain é 😀",
            "\"",
            "\\\\\"\"",
            r#"{"a":"b\n"}"#,
            "a\n\"\0\u{7f}",
        ] {
            let mut out = b"[".to_vec();
            super::string(&mut out, text);
            assert_eq!(out[1..], serde_json::to_vec(text).unwrap(), "{text}");
        }
    }
}
