//! Names on the command line: `ALIAS/SHARE`, and the older form of two words.

use crate::error::ClientError;

/// A share of a store.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ShareName {
    /// The store.
    pub(crate) alias: String,
    /// The share.
    pub(crate) share: String,
}

/// Reads `ALIAS/SHARE REST…` or `ALIAS SHARE REST…`, where REST has exactly `n_rest` words.
/// `form` is what the command wants, for the error.
pub(crate) fn parse_share(
    words: &[String],
    n_rest: usize,
    form: &str,
) -> Result<(ShareName, Vec<String>), ClientError> {
    let wrong = |what: String| ClientError::usage(what, format!("write {form}"));
    let first = words.first().map_or("", |word| word.trim_end_matches('/'));
    let (alias, share, rest) = match first.split_once('/') {
        Some((alias, share)) => (alias, share, &words[1..]),
        None => {
            let share = words
                .get(1)
                .ok_or_else(|| wrong("missing share name".to_owned()))?;
            (first, share.as_str(), &words[2..])
        }
    };
    if rest.len() != n_rest {
        let what = format!(
            "got {} arguments after the share, expected {n_rest}",
            rest.len()
        );
        return Err(wrong(what));
    }
    check_word("alias", alias)?;
    check_word("share", share)?;
    let name = ShareName {
        alias: alias.to_owned(),
        share: share.to_owned(),
    };
    Ok((name, rest.to_vec()))
}

/// Reads the name of an alias where nothing else belongs.
pub(crate) fn parse_alias(word: &str) -> Result<String, ClientError> {
    let word = word.trim_end_matches('/');
    check_word("alias", word)?;
    Ok(word.to_owned())
}

/// Refuses names that would change the route they are put into.
pub(crate) fn check_word(what: &str, word: &str) -> Result<(), ClientError> {
    let is_bad = word.is_empty()
        || word == "."
        || word == ".."
        || word.contains('/')
        || word.chars().any(char::is_control);
    if is_bad {
        return Err(ClientError::usage(
            format!("'{word}' can't be the name of a {what}"),
            "a name must not be empty, '.' or '..', or contain '/' or control characters",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(words: &[&str], n_rest: usize, expected: Option<(&str, &str, &[&str])>) {
        let words: Vec<String> = words.iter().map(|w| (*w).to_owned()).collect();
        let got = parse_share(&words, n_rest, "ALIAS/SHARE").ok();
        let expected = expected.map(|(alias, share, rest)| {
            let name = ShareName {
                alias: alias.to_owned(),
                share: share.to_owned(),
            };
            (
                name,
                rest.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>(),
            )
        });
        assert_eq!(got, expected, "{words:?}");
    }

    #[test]
    fn both_forms() {
        check(&["a/s"], 0, Some(("a", "s", &[])));
        check(&["a/s/"], 0, Some(("a", "s", &[])));
        check(&["a", "s"], 0, Some(("a", "s", &[])));
        check(&["a/", "s"], 0, Some(("a", "s", &[])));
        check(
            &["a/s", "HR", "t:delta:b:p/q"],
            2,
            Some(("a", "s", &["HR", "t:delta:b:p/q"])),
        );
        check(
            &["a", "s", "HR", "t:delta:b:p/q"],
            2,
            Some(("a", "s", &["HR", "t:delta:b:p/q"])),
        );
        for bad in [
            &[][..],
            &["a"],
            &["/s"],
            &["a/s/t"],
            &["a/.."],
            &["a/s", "x"],
            &["a", "s", "x"],
        ] {
            check(bad, 0, None);
        }
    }
}
