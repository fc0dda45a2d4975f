//! Finds the names of withheld columns in comments and descriptions, which recipients then don't get.

use super::{Projection, leaves};
use lakeport_table_read::delta_schema::Field;
use std::collections::{BTreeSet, HashSet};

/// A shorter name, such as `id`, begins too many words, so it counts only as a whole word.
const PREFIX_CHARS_MIN: usize = 4;

/// The names of a table's columns and nested fields that no shared one has.
pub struct WithheldNames(BTreeSet<String>);

impl WithheldNames {
    pub fn new(source: &[Field], projection: &Projection) -> Self {
        let shared = leaves(&projection.shared_fields());
        let known: HashSet<&str> = shared.iter().flat_map(|leaf| leaf.1.split('.')).collect();
        let all = leaves(source);
        let names = all.iter().map(|leaf| &leaf.1).chain(projection.hidden.keys());
        let names = names.flat_map(|name| name.split('.'));
        Self(names.filter(|name| !name.is_empty() && !known.contains(name)).map(fold).collect())
    }

    /// Whether a text has one of them at the beginning of a word, ignoring case and separators.
    pub fn occur_in(&self, text: &str) -> bool {
        let text = fold(text);
        self.0.iter().any(|name| mentions(&text, name))
    }

    /// Removes the comments that name one of them, from a column and its nested fields.
    pub(super) fn remove_comments(&self, field: &mut Field) {
        if field.comment().is_some_and(|comment| self.occur_in(comment)) {
            field.metadata.remove("comment");
        }
        field.children_mut().iter_mut().for_each(|child| self.remove_comments(child));
    }
}

fn fold(text: &str) -> String {
    text.to_lowercase().replace(['_', '-'], " ")
}

fn mentions(text: &str, name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic();
    let is_short = name.len() < PREFIX_CHARS_MIN && name.is_ascii();
    text.match_indices(name).any(|(at, _)| {
        let rest = &text[at + name.len()..];
        let goes_on = rest.strip_prefix('s').unwrap_or(rest).starts_with(is_letter);
        !(text[..at].ends_with(is_letter) || is_short && goes_on)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_however_it_is_written() {
        let occurs = |name: &str, text: &str| WithheldNames([fold(name)].into()).occur_in(text);
        assert!(occurs("net_margin", "With Net margins."));
        assert!(occurs("給与", "社員の給与を含む"));
        assert!(occurs("ssn", "Joined by SSNs"));
        assert!(!occurs("id", "Paid orders"));
        assert!(!occurs("id", "Idle accounts"));
    }
}
