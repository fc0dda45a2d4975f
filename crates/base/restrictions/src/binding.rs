//! Compares schema bindings, which record the columns that the names in a table's filters stand for.

use crate::text::Text;
use serde::Deserialize;
use std::collections::BTreeMap;

/// A digest of each column's identity, by its name.
type Identities = BTreeMap<String, String>;

/// The fields of `docs/internals/formats/rewrite-cache.md` that give names their meaning.
#[derive(Deserialize)]
struct Meaning {
    table: String,
    columns: Identities,
    #[serde(default)]
    hidden: Hidden,
}

#[derive(Default, Deserialize)]
struct Hidden {
    columns: Identities,
}

fn meaning(binding: Text<'_>) -> Option<Meaning> {
    match binding {
        Text::Plain(text) => serde_json::from_str(text).ok(),
        Text::Digest(_) => None,
    }
}

/// The id in the metadata of the table that a schema binding is for.
pub fn bound_table(binding: &str) -> Option<String> {
    Some(meaning(Text::Plain(binding))?.table)
}

/// Whether a name in both bindings stands for different columns; `None` if one of them can't be read.
pub(crate) fn conflict(old: Text<'_>, new: Text<'_>) -> Option<bool> {
    let old = meaning(old)?;
    let new = meaning(new)?;
    let differ = |old: &Identities, new: &Identities| {
        old.iter().any(|(name, was)| !was.is_empty() && new.get(name).is_some_and(|now| now != was))
    };
    Some(
        old.table != new.table
            || differ(&old.columns, &new.columns)
            || differ(&old.hidden.columns, &new.hidden.columns),
    )
}
