//! Makes `ALIAS/NAME` and `ALIAS NAME` mean the same for every noun.
//!
//! A command declares one of the two forms, and the other is rewritten to it before the command line is parsed. An alias
//! has no slash, so no valid command changes its meaning. Shares and tables read both forms themselves.

use clap::{Arg, Command};
use std::ffi::OsString;

/// Arguments after an alias that name nothing in its store.
const ELSEWHERE: [&str; 4] = ["url", "location", "target", "copy"];

/// Whether the command declares `ALIAS NAME`.
fn has_two_words(command: &Command) -> bool {
    let mut ids = command.get_positionals().map(|arg| arg.get_id().as_str());
    ids.next() == Some("alias") && ids.next().is_some_and(|id| !ELSEWHERE.contains(&id))
}

/// Whether the command declares `ALIAS/NAME`.
fn has_one_word(command: &Command) -> bool {
    let first = command.get_positionals().next().and_then(|arg| arg.get_value_names()?.first());
    first.is_some_and(|name| {
        ["ALIAS/RECIPIENT", "ALIAS/BUCKET", "ALIAS[/BUCKET]"].contains(&name.as_str())
    })
}

/// Shows `ALIAS/NAME` in the usage of the command at `path`.
pub(crate) fn with_path_usage(path: &str, command: Command) -> Command {
    if !has_two_words(&command) {
        return command;
    }
    let usage = command.clone().bin_name(format!("lakeport {path}")).render_usage().to_string();
    let usage = usage.replace("<ALIAS> <", "<ALIAS>/<").replace("<ALIAS> [", "<ALIAS>[/");
    command.override_usage(usage.trim_start_matches("Usage: ").to_owned())
}

/// Whether the next word is the value of this one, which begins with a hyphen.
fn wants_value(word: &str, arg: &Arg) -> bool {
    arg.get_action().takes_values()
        && match word.strip_prefix("--") {
            Some(long) => arg.get_long() == Some(long),
            None => arg.get_short().is_some_and(|short| word.find(short) == Some(word.len() - 1)),
        }
}

/// The command line in the form that its command declares; `None` if it needs no change.
pub(crate) fn in_declared_form(root: &Command, line: &[OsString]) -> Option<Vec<OsString>> {
    let mut command = root;
    let mut words = line.iter().cloned();
    let mut rewritten = vec![words.next()?];
    let mut values = Vec::new();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy().into_owned();
        if text == "--" {
            values.extend(words.by_ref());
        } else if text.starts_with('-') && text != "-" {
            rewritten.push(word);
            let mut options = command.get_arguments().chain(root.get_arguments());
            if options.any(|arg| wants_value(&text, arg)) {
                rewritten.push(words.next()?);
            }
        } else if command.has_subcommands() {
            command = command.find_subcommand(&text)?;
            rewritten.push(word);
        } else {
            values.push(word);
        }
    }
    // A name may begin with a hyphen.
    rewritten.push("--".into());
    let n_required = command.get_positionals().filter(|arg| arg.is_required_set()).count();
    let mut first = values.first()?.to_str()?;
    // A final slash tells a prefix from a key.
    if command.get_positionals().all(|arg| arg.get_id() != "key_or_prefix") {
        first = first.trim_end_matches('/');
    }
    match first.split_once('/') {
        Some((alias, name)) if has_two_words(command) && !alias.ends_with(':') => {
            rewritten.extend([alias, name].map(OsString::from));
            rewritten.extend_from_slice(&values[1..]);
        }
        None if has_one_word(command) && values.len() > n_required => {
            rewritten.push(format!("{first}/{}", values.get(1)?.to_str()?).into());
            rewritten.extend_from_slice(&values[2..]);
        }
        _ => return None,
    }
    Some(rewritten)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_form_becomes_the_declared_one() {
        let root = crate::cli::command();
        let words = |line: &str| Vec::from_iter(format!("x {line}").split(' ').map(OsString::from));
        for (line, expected) in [
            ("admin user rm a/bob", "admin user rm -- a bob"),
            ("admin user update a/--enable", "admin user update -- a --enable"),
            ("--ca-file x/y admin user get -q a/b/", "--ca-file x/y admin user get -q -- a b"),
            ("admin key create --policy-file x/y a/b", "admin key create --policy-file x/y -- a b"),
            ("admin policy create a/p - --dry-run", "admin policy create --dry-run -- a p -"),
            ("recipient grant a acme s t", "recipient grant -- a/acme s t"),
            ("recipient token create -qo f a acme", "recipient token create -qo f -- a/acme"),
            ("admin quota set a/ b 1GiB", "admin quota set -- a/b 1GiB"),
        ] {
            assert_eq!(in_declared_form(&root, &words(line)), Some(words(expected)), "{line}");
        }
        for same in [
            "admin user create a/ bob",
            "admin user create --description x/y a bob",
            "recipient token remove a ID",
            "recipient grant a/acme s",
            "admin replication add a b/c",
            "rm a b",
        ] {
            assert_eq!(in_declared_form(&root, &words(same)), None, "{same}");
        }
    }
}
