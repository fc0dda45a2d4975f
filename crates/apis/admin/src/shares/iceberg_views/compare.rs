//! Decides what is shared of a view's new definition without its owner.
//!
//! **Invariant:** recipients get no column and no row that either definition withholds.

use crate::shares::view::some_of;
use lakeport_metadata::control::{SharedView, ViewColumn};
use lakeport_table_read::filter_implies;

/// The part of a new definition that was shared already, with a description of the rest. Both are
/// of the same table. The error describes a change that closes the view.
pub(crate) fn narrowed(old: &SharedView, mut new: SharedView) -> Result<SharedView, String> {
    let was_shared = |column: &ViewColumn| old.columns.iter().any(|o| o.source == column.source);
    let added = new.columns.iter().filter(|column| !was_shared(column));
    let added: Vec<String> = added.map(|column| column.source.clone()).collect();
    let mut changes = Vec::new();
    if !added.is_empty() {
        changes.push(format!("it also selects {}", some_of(&added)));
    }
    new.columns.retain(was_shared);
    let mut is_open = !new.columns.is_empty();
    if new.row_filter != old.row_filter && !filter_implies(&new.row_filter, &old.row_filter) {
        changes.push(match new.row_filter.as_str() {
            "" => "it no longer filters rows".to_owned(),
            filter => format!("its filter is now {filter}"),
        });
        // The rows that pass both of two unrelated filters are the result of neither definition.
        is_open &= filter_implies(&old.row_filter, &new.row_filter);
        new.row_filter.clone_from(&old.row_filter);
    }
    new.pending = changes.join(", and ");
    if is_open { Ok(new) } else { Err(new.pending) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `columns` are written as `SOURCE` or `SOURCE:NAME`.
    fn view((columns, filter): (&str, &str)) -> SharedView {
        let columns = columns.split(' ').map(|column| {
            let (source, name) = column.split_once(':').unwrap_or((column, column));
            ViewColumn { source: source.into(), name: name.into() }
        });
        SharedView { columns: columns.collect(), row_filter: filter.into(), ..Default::default() }
    }

    const OLD: (&str, &str) = ("a b", "a > 1");

    #[test]
    fn what_gives_no_more_is_followed() {
        for new in [OLD, ("b:x a", "a > 1"), ("a", "a > 1 AND c = 2"), ("a b", "a > 2")] {
            assert_eq!(narrowed(&view(OLD), view(new)), Ok(view(new)));
        }
    }

    #[test]
    fn what_gives_more_waits() {
        for (new, served) in [
            (("a b c", "a > 1"), OLD),
            (("a b", ""), OLD),
            (("a", "a > 1 OR b = 1"), ("a", "a > 1")),
            (("a c:b", "a > 1 AND b = 1"), ("a", "a > 1 AND b = 1")),
        ] {
            let mut found = narrowed(&view(OLD), view(new)).unwrap();
            assert!(!std::mem::take(&mut found.pending).is_empty(), "{new:?}");
            assert_eq!(found, view(served));
        }
    }

    #[test]
    fn what_gives_something_else_closes() {
        for new in [("c:a", "a > 1"), ("a b", "a < 5"), ("a b", "b > 1")] {
            assert!(narrowed(&view(OLD), view(new)).is_err(), "{new:?}");
        }
    }
}
