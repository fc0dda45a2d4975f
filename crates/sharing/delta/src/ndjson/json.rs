//! JSON by hand.

/// A string with its quotes.
pub(super) fn string(out: &mut Vec<u8>, text: &str) {
    if has_control(text) {
        return serde_json::to_writer(&mut *out, text).expect("memory takes everything");
    }
    // Most strings are statistics, with many quotes.
    out.push(b'"');
    for run in text.as_bytes().chunks(RUN) {
        escape(out, run);
    }
    out.push(b'"');
}

/// Without an early exit this is vectorised.
fn has_control(text: &str) -> bool {
    text.bytes().fold(false, |any, byte| any | (byte < b' '))
}

/// Bytes that are escaped at once: their positions fit in a byte, so the loop has no bounds checks.
const RUN: usize = 127;

fn escape(out: &mut Vec<u8>, run: &[u8]) {
    const WIDTHS: [u8; 256] = {
        let mut widths = [1; 256];
        (widths[b'"' as usize], widths[b'\\' as usize]) = (2, 2);
        widths
    };
    // Over a run of backslashes, an escape is a byte that is stepped over. Position 0 is not used.
    let mut room = [b'\\'; 256];
    let mut last = 0u8;
    for byte in run {
        last = last.wrapping_add(WIDTHS[usize::from(*byte)]);
        room[usize::from(last)] = *byte;
    }
    out.extend_from_slice(&room[1..=usize::from(last)]);
}

pub(super) fn number(out: &mut Vec<u8>, number: impl serde::Serialize) {
    serde_json::to_writer(out, &number).expect("memory takes everything");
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
        for text in ["", "plain é 😀", "\"", "\\\\\"\"", r#"{"a":"b\n"}"#, "a\n\"\0\u{7f}"] {
            let padded = (0..40).map(|n| "x".repeat(n * 7) + text + &"y".repeat(n % 18));
            for text in padded.chain([text.repeat(300)]) {
                let mut out = b"[".to_vec();
                super::string(&mut out, &text);
                assert_eq!(out[1..], serde_json::to_vec(&text).unwrap(), "{text}");
            }
        }
    }
}
