//! Namespaces in paths and queries: their levels, joined by a separator.

use crate::error::{Error, Kind};

/// Joins levels for clients that were told of no other separator, and for those that ignore it.
const UNIT_SEPARATOR: char = '\u{1f}';

/// The levels of a namespace. Both separators are good.
///
/// # Errors
/// There is no such namespace: one without levels, or with an empty one.
pub(crate) fn levels(joined: &str, other_separator: Option<char>) -> Result<Vec<String>, Error> {
    let is_separator = |c: char| c == UNIT_SEPARATOR || Some(c) == other_separator;
    let levels: Vec<String> = joined.split(is_separator).map(str::to_owned).collect();
    if levels.iter().any(String::is_empty) {
        return Err(no_such_namespace(&levels));
    }
    Ok(levels)
}

/// Checks the names of something new, beside what control state has to say of them. In a path `.` and `..` mean
/// another path to every client, escaped or not: what is called so could never be asked for.
///
/// # Errors
/// One of them is such a name.
pub(crate) fn check_new<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), Error> {
    match names.into_iter().find(|name| matches!(*name, "." | "..")) {
        None => Ok(()),
        Some(name) => {
            let message = format!("{name:?} is not a valid name: it can't be used in a URL path");
            Err(Error::malformed(message))
        }
    }
}

/// The error for a namespace that does not exist.
pub fn no_such_namespace(levels: &[String]) -> Error {
    let message = format!("Namespace does not exist: {}", rendered(levels));
    Error::new(Kind::NoSuchNamespace, message)
}

/// Levels as people write them.
pub(crate) fn rendered(levels: &[String]) -> String {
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
    fn names_that_no_path_can_have() {
        assert!(check_new(["a.b", "...", ". ", "a/../b", "%2E"]).is_ok());
        for bad in [".", ".."] {
            let refused = check_new(["a", bad]).unwrap_err();
            assert_eq!(refused.kind, Kind::Malformed);
        }
    }
}
