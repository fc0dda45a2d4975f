//! Renames columns in the text of a filter, and leaves the rest as its owner wrote it.

use std::collections::BTreeMap;

/// `renamed` has the new dotted names by the old ones, which match without regard to case.
pub(super) fn with_names(filter: &str, renamed: &BTreeMap<String, String>) -> String {
    let renamed: BTreeMap<String, &String> =
        renamed.iter().map(|(old, new)| (old.to_lowercase(), new)).collect();
    let mut result = String::new();
    // The dotted name up to the current token.
    let mut parent = String::new();
    let mut rest = filter;
    while let Some(first) = rest.chars().next() {
        let (token, after) = rest.split_at(token_len(rest, first));
        rest = after;
        let name = match first {
            '`' | '"' => {
                let inner = token.strip_prefix(first).and_then(|inner| inner.strip_suffix(first));
                inner.map(|inner| inner.replace(&format!("{first}{first}"), &first.to_string()))
            }
            // Otherwise it is a function, or the type of a literal.
            _ if is_in_word(first) && !rest.trim_start().starts_with(['(', '\'']) => {
                Some(token.to_owned())
            }
            _ => None,
        };
        let Some(name) = name else {
            result.push_str(token);
            continue;
        };
        let whole = format!("{parent}{name}");
        match renamed.get(&whole.to_lowercase()).and_then(|new| new.get(parent.len()..)) {
            Some(new) => result.push_str(&written(new)),
            None => result.push_str(token),
        }
        parent = if rest.trim_start().starts_with('.') { whole + "." } else { String::new() };
    }
    result
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn token_len(text: &str, first: char) -> usize {
    if is_in_word(first) {
        return text.find(|c| !is_in_word(c)).unwrap_or(text.len());
    }
    if !matches!(first, '\'' | '`' | '"') {
        return first.len_utf8();
    }
    // A doubled quote stands for one.
    let mut chars = text.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        if c == first && chars.next_if(|(_, next)| *next == first).is_none() {
            return at + 1;
        }
    }
    text.len()
}

fn written(name: &str) -> String {
    if name.chars().all(is_in_word) && !name.starts_with(|c: char| c.is_ascii_digit()) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_columns_change() {
        let pairs = [("tenant", "org"), ("org", "tenant"), ("a.b", "a.c d"), ("date", "day")];
        let renamed = pairs.map(|(old, new)| (old.to_owned(), new.to_owned())).into();
        for (before, after) in [
            ("Tenant = current_recipient('tenant')", "org = current_recipient('tenant')"),
            ("tenant = org OR `org` <> 'it''s org'", "org = tenant OR tenant <> 'it''s org'"),
            ("a.b > 1.5 AND x.tenant = b", "a.\"c d\" > 1.5 AND x.tenant = b"),
            (
                "date > DATE '2020-01-01' AND tenants IN (1)",
                "day > DATE '2020-01-01' AND tenants IN (1)",
            ),
        ] {
            assert_eq!(with_names(before, &renamed), after);
        }
    }
}
