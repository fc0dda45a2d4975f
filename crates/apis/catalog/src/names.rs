//! Multi-level namespace names in paths and query strings.

use crate::error::{Error, Kind};

/// The default separator. Clients use it if no other is configured, or if they ignore the setting.
const UNIT_SEPARATOR: char = '\u{1f}';

/// Splits a namespace into its levels, at either separator. Fails with [`Kind::NoSuchNamespace`] if
/// a level is empty.
pub(crate) fn levels(joined: &str, other_separator: Option<char>) -> Result<Vec<String>, Error> {
    let is_separator = |c: char| c == UNIT_SEPARATOR || Some(c) == other_separator;
    let levels: Vec<String> = joined.split(is_separator).map(str::to_owned).collect();
    if levels.iter().any(String::is_empty) {
        return Err(no_such_namespace(&levels));
    }
    Ok(levels)
}

/// Rejects `.` and `..` as new names, in addition to the checks of control state. Clients resolve
/// them in URL paths even when escaped, so such an entity could never be addressed.
pub(crate) fn check_new<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), Error> {
    match names.into_iter().find(|name| matches!(*name, "." | "..")) {
        None => Ok(()),
        Some(name) => {
            let message = format!("{name:?} is not a valid name: it can't be used in a URL path");
            Err(Error::malformed(message))
        }
    }
}

pub fn no_such_namespace(levels: &[String]) -> Error {
    let message = format!("Namespace does not exist: {}", dotted(levels));
    Error::new(Kind::NoSuchNamespace, message)
}

/// Joins levels with dots, for messages.
pub(crate) fn dotted(levels: &[String]) -> String {
    levels.join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_separators() {
        let check = |joined: &str, other, expected: &[&str]| {
            assert_eq!(levels(joined, other).unwrap(), expected, "{joined:?}");
        };
        check("a", None, &["a"]);
        check("a.b\u{1f}c d/ä", None, &["a.b", "c d/ä"]);
        check("a.b\u{1f}c", Some('.'), &["a", "b", "c"]);
        for bad in ["", "\u{1f}", "a\u{1f}", "\u{1f}a"] {
            assert_eq!(levels(bad, None).unwrap_err().kind, Kind::NoSuchNamespace);
        }
    }

    #[test]
    fn dot_segments_are_invalid_names() {
        assert!(check_new(["a.b", "...", ". ", "a/../b", "%2E"]).is_ok());
        for bad in [".", ".."] {
            let refused = check_new(["a", bad]).unwrap_err();
            assert_eq!(refused.kind, Kind::Malformed);
        }
    }
}
