//! Names on the command line: `ALIAS/SHARE`, or the same as two words.

use crate::error::ClientError;
use clap::Args;
pub(crate) use lakeport_client::words::{check_word, parse_alias};
use std::collections::BTreeMap;

/// The argument of a command that names only a store.
#[derive(Args)]
pub(crate) struct AliasArg {
    /// Alias of the store
    pub(crate) alias: String,
}

/// The argument of a command that names a share.
#[derive(Args)]
pub(crate) struct ShareArg {
    /// ALIAS/SHARE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/SHARE")]
    words: Vec<String>,
}

impl ShareArg {
    /// `form` is what the command wants, for the error.
    pub(crate) fn parse(&self, form: &str) -> Result<ShareName, ClientError> {
        Ok(parse_share(&self.words, 0, form)?.0)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ShareName {
    pub(crate) alias: String,
    pub(crate) share: String,
}

/// Reads `ALIAS/SHARE REST…` or `ALIAS SHARE REST…`, where REST has exactly `n_rest` words.
/// `form` is what the command wants, for the error.
pub(crate) fn parse_share(
    words: &[String],
    n_rest: usize,
    form: &str,
) -> Result<(ShareName, Vec<String>), ClientError> {
    let wrong = |what: String| ClientError::wrong_form(what, form);
    let first = words.first().map_or("", |word| word.trim_end_matches('/'));
    let (alias, share, rest) = match first.split_once('/') {
        Some((alias, share)) => (alias, share, &words[1..]),
        None => {
            let share = words.get(1).ok_or_else(|| wrong("missing share name".to_owned()))?;
            (first, share.as_str(), &words[2..])
        }
    };
    if rest.len() != n_rest {
        let what = format!("expected {n_rest} arguments after the share, but got {}", rest.len());
        return Err(wrong(what));
    }
    check_word("alias", alias)?;
    check_word("share", share)?;
    let name = ShareName { alias: alias.to_owned(), share: share.to_owned() };
    Ok((name, rest.to_vec()))
}

/// Refuses an empty `--expires`, which is more likely an unset shell variable than a wish for no end.
pub(crate) fn check_expires(expires: Option<&str>) -> Result<(), ClientError> {
    match expires {
        Some("") => Err(ClientError::usage("--expires is empty", "give it a duration or a date")),
        _ => Ok(()),
    }
}

/// `NAME=VALUE`
pub(crate) fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or("expected a name, = and a value")
}

/// The values of each name.
pub(crate) fn grouped(pairs: Vec<(String, String)>) -> BTreeMap<String, Vec<String>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, value) in pairs {
        all.entry(name).or_default().push(value);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(words: &[&str], n_rest: usize, expected: Option<(&str, &str, &[&str])>) {
        let words: Vec<String> = words.iter().map(|w| (*w).to_owned()).collect();
        let got = parse_share(&words, n_rest, "ALIAS/SHARE").ok();
        let expected = expected.map(|(alias, share, rest)| {
            let name = ShareName { alias: alias.to_owned(), share: share.to_owned() };
            (name, rest.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>())
        });
        assert_eq!(got, expected, "{words:?}");
    }

    #[test]
    fn both_forms() {
        check(&["a/s"], 0, Some(("a", "s", &[])));
        check(&["a/s/"], 0, Some(("a", "s", &[])));
        check(&["a", "s"], 0, Some(("a", "s", &[])));
        check(&["a/", "s"], 0, Some(("a", "s", &[])));
        check(&["a/s", "HR", "t:delta:b:p/q"], 2, Some(("a", "s", &["HR", "t:delta:b:p/q"])));
        check(&["a", "s", "HR", "t:delta:b:p/q"], 2, Some(("a", "s", &["HR", "t:delta:b:p/q"])));
        for bad in
            [&[][..], &["a"], &["/s"], &["a/s/t"], &["a/.."], &["a/s", "x"], &["a", "s", "x"]]
        {
            check(bad, 0, None);
        }
    }
}
