//! Writes YAML that readers of versions 1.1 and 1.2 take alike.
//!
//! They disagree on which plain words are text, and the YAML library can't be told to quote. So every text value is quoted here.

use serde_norway::Value;

/// The words that some reader takes for a boolean or a null, in any case.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Readers look no further for the colon of a key that has no `?`.
const IMPLICIT_KEY_BYTES_MAX: usize = 1_000;

/// Returns a document in block style, without a line break at its end.
pub(super) fn document(value: &Value) -> String {
    lines(value).join("\n")
}

fn lines(value: &Value) -> Vec<String> {
    let mut all = Vec::new();
    match value {
        Value::Null => all.push("null".to_owned()),
        Value::Bool(value) => all.push(value.to_string()),
        Value::Number(number) => all.push(number.to_string()),
        Value::String(text) => all.push(quoted(text)),
        Value::Tagged(tagged) => return lines(&tagged.value),
        Value::Sequence(items) if items.is_empty() => all.push("[]".to_owned()),
        Value::Mapping(entries) if entries.is_empty() => all.push("{}".to_owned()),
        Value::Sequence(items) => all.extend(items.iter().flat_map(|item| indented("- ", item))),
        Value::Mapping(entries) => {
            all.extend(entries.iter().flat_map(|(key, value)| entry(key, value)));
        }
    }
    all
}

/// The lines of a value, with two characters before the first, and two spaces before the others.
fn indented(first: &str, value: &Value) -> Vec<String> {
    let prefixes = std::iter::once(first).chain(std::iter::repeat("  "));
    prefixes.zip(lines(value)).map(|(prefix, line)| format!("{prefix}{line}")).collect()
}

fn entry(key: &Value, value: &Value) -> Vec<String> {
    let key =
        key.as_str().filter(|word| is_plain(word)).map_or_else(|| document(key), str::to_owned);
    if key.len() > IMPLICIT_KEY_BYTES_MAX {
        return [vec![format!("? {key}")], indented(": ", value)].concat();
    }
    let block = match value {
        Value::Sequence(items) if !items.is_empty() => lines(value),
        Value::Mapping(entries) if !entries.is_empty() => indented("  ", value),
        _ => return vec![format!("{key}: {}", document(value))],
    };
    [vec![format!("{key}:")], block].concat()
}

fn is_plain(word: &str) -> bool {
    !word.is_empty()
        && word.bytes().all(|byte| byte.is_ascii_alphabetic())
        && !RESERVED.iter().any(|reserved| word.eq_ignore_ascii_case(reserved))
}

/// Escapes what is not printable, or is a line break in version 1.1.
fn quoted(text: &str) -> String {
    let mut all = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => all.extend(['\\', c]),
            '\n' => all.push_str("\\n"),
            '\0'..='\u{1f}'
            | '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => all.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => all.push(c),
        }
    }
    all.push('"');
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn text_is_quoted_and_reads_back() {
        let long = "k".repeat(2_000);
        let given = json!({ "a": [{ "NO": "on", "b": [], "c": { "d": [1, true] } }], (long): ["\u{85}\"\n"] });
        let value = serde_norway::to_value(&given).unwrap();
        let text = document(&value);
        assert!(
            text.starts_with("a:\n- \"NO\": \"on\"\n  b: []\n  c:\n    d:\n    - 1\n"),
            "{text}"
        );
        assert_eq!(serde_norway::from_str::<Value>(&text).unwrap(), value);
    }
}
