//! Splits a JSON array or object into its parts, one level deep. The lexer has already checked its syntax.

use super::super::search::first_special;

/// The elements of an array, or the keys and values of an object in turn, as JSON text.
pub(super) struct Parts<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Parts<'a> {
    pub(super) fn of(text: &'a str) -> Self {
        Self { text, at: 1 }
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = &'a str;

    #[inline]
    fn next(&mut self) -> Option<&'a str> {
        let bytes = self.text.as_bytes();
        let is_between = |byte: &u8| matches!(byte, 0..=b' ' | b',' | b':' | b']' | b'}');
        let start = self.at + bytes[self.at..].iter().position(|byte| !is_between(byte))?;
        self.at = match bytes[start] {
            b'"' => string_end(bytes, start)?,
            b'[' | b'{' => nested_end(bytes, start)?,
            _ => start + bytes[start..].iter().position(is_between)?,
        };
        Some(&self.text[start..self.at])
    }
}

/// Returns the position behind the string that starts at `start`.
#[inline]
fn string_end(bytes: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += first_special(bytes.get(at..)?)?;
        if bytes[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// Returns the position behind the array or object that starts at `at`.
fn nested_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    let mut depth = 0_usize;
    loop {
        match bytes.get(at)? {
            b'"' => at = string_end(bytes, at)? - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth == 1 => return Some(at + 1),
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_found_whatever_the_spacing() {
        let parts = [
            r#""""#,
            "-1.5e+3",
            r#""a\\""#,
            r#"{"]\"}": [[], {"ä": "\\"}] }"#,
            r#""\",: ä\u00e4""#,
            "[ ]",
            r#""k""#,
            "null",
        ];
        for space in ["", " ", "\r\n\t"] {
            let array = format!("[{space}{}{space}]", parts.join(&format!("{space},{space}")));
            let members =
                Vec::from_iter(parts.chunks(2).map(|pair| pair.join(&format!("{space}:"))));
            for text in [array, format!("{{{}{space}}}", members.join(","))] {
                assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}");
                assert_eq!(Vec::from_iter(Parts::of(&text)), parts);
            }
            assert_eq!(Parts::of(&format!("[{space}]")).next(), None);
        }
    }
}
