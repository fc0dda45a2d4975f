//! Listings as S3 tells them, computed from all keys at once.

use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Key(String),
    Prefix(String),
}

impl Item {
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Key(text) | Self::Prefix(text) => text,
        }
    }
}

/// The item that a key is listed as; `None` when the prefix leaves it out.
pub(super) fn item_of(key: &str, prefix: &str, delimiter: &str) -> Option<Item> {
    let rest = key.strip_prefix(prefix)?;
    match rest.find(delimiter) {
        Some(at) if !delimiter.is_empty() => {
            Some(Item::Prefix(key[..prefix.len() + at + delimiter.len()].to_owned()))
        }
        _ => Some(Item::Key(key.to_owned())),
    }
}

/// The whole listing: what comes after `after`, each common prefix once, in byte order.
pub(super) fn list<'k>(
    keys: impl Iterator<Item = &'k str>,
    prefix: &str,
    delimiter: &str,
    after: &str,
) -> Vec<Item> {
    let skipped = item_of(after, prefix, delimiter)
        .filter(|item| *item == Item::Prefix(after.to_owned()) && !after.is_empty());
    let mut items: Vec<Item> = keys
        .filter(|key| *key > after || after.is_empty())
        .filter_map(|key| item_of(key, prefix, delimiter))
        .filter(|item| Some(item) != skipped.as_ref())
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    items.sort_by(|a, b| a.text().as_bytes().cmp(b.text().as_bytes()));
    items
}
