//! The passages of an import's messages that are worded for the command line.

use lakeport_diagnostics::{Code, Diagnostic, Warning};
use std::collections::BTreeMap;

/// One diagnostic for each way in which the messages name an option or standard input.
pub(super) fn of(messages: &[String], warnings: &[Warning]) -> Vec<Diagnostic> {
    let mut found = BTreeMap::new();
    for message in messages.iter().map(String::as_str).chain(warnings.iter().map(Warning::message))
    {
        for code in [Code::StandardInput, Code::TableClosed] {
            if message.contains(&code.advice()) {
                found.insert(code.advice(), code);
            }
        }
        for (at, dashes) in message.match_indices("--") {
            let before = &message[..at];
            let rest = &message[at + dashes.len()..];
            let end = rest.find(|c: char| !c.is_ascii_lowercase() && c != '-');
            let option = &rest[..end.unwrap_or(rest.len())];
            let starts_word = before.is_empty() || before.ends_with([' ', '(']);
            if !starts_word || !option.starts_with(|c: char| c.is_ascii_lowercase()) {
                continue;
            }
            // A suggestion may begin a sentence.
            let up_to = &message[..at + dashes.len() + option.len()];
            let suggested = Code::ImportOptionSuggested { option };
            let passage = up_to.get(up_to.len().saturating_sub(suggested.advice().len())..);
            match passage.filter(|passage| passage.eq_ignore_ascii_case(&suggested.advice())) {
                Some(passage) => found.insert(passage.to_owned(), suggested),
                None => found.insert(format!("--{option}"), Code::ImportOption { option }),
            };
        }
    }
    found.into_iter().map(|(advice, code)| Diagnostic { advice, ..code.into() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_found_once_and_quoted_values_are_none() {
        let messages = [
            "standard input: 'ä--x' and '--y' are text. Pass --null=- or (--type a=int), -- ---",
            "--type: pass --date-format ää --q",
        ];
        let found = of(&messages.map(str::to_owned), &[]);
        let found = found.iter().map(|one| (one.code.as_str(), one.advice.as_str()));
        let expected = [
            ("ImportOption", "--q"),
            ("ImportOption", "--type"),
            ("ImportOptionSuggested", "Pass --null"),
            ("ImportOptionSuggested", "pass --date-format"),
            ("StandardInput", "standard input"),
        ];
        assert_eq!(Vec::from_iter(found), expected);
    }
}
