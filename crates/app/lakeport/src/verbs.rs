//! Makes the common verbs mean the same for every noun.

use clap::Command;

/// The standard verb, its synonyms, and a verb that stands in where a noun has none of those.
const VERBS: [(&str, &[&str], &str); 3] = [
    ("info", &["get", "show", "describe"], "status"),
    ("list", &["ls"], ""),
    ("remove", &["rm", "delete", "drop"], "clear"),
];

/// Adds aliases to the verbs of a noun, and of the nouns below it. A word that has a meaning there keeps it.
pub(crate) fn with_standard_verbs(noun: Command) -> Command {
    let mut noun = noun.mut_subcommands(with_standard_verbs);
    for (standard, synonyms, fallback) in VERBS {
        let words = || [standard].into_iter().chain(synonyms.iter().copied());
        let Some(own) = words()
            .chain([fallback])
            .find_map(|word| noun.find_subcommand(word))
            .map(|verb| verb.get_name().to_owned())
        else {
            continue;
        };
        let (visible, hidden): (Vec<_>, Vec<_>) = words()
            .filter(|word| noun.find_subcommand(word).is_none())
            .partition(|word| *word == standard);
        noun = noun.mut_subcommands(|verb| {
            if verb.get_name() == own {
                verb.visible_aliases(visible.clone()).aliases(hidden.clone())
            } else {
                verb
            }
        });
    }
    noun
}
