//! Decides what is shared of a view's new definition without its owner.
//!
//! **Invariant:** recipients get no column and no row that either definition withholds.

use crate::shares::view::some_of;
use lakeport_metadata::control::{SharedView, TableOptions, ViewColumn};
use lakeport_table_read::{filter_implies, newly_tested_columns};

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

/// Refuses a filter with a new condition on a column that recipients don't get in full. The rows that
/// remain would tell them its values.
pub(crate) fn refuse_probing(
    old: &SharedView,
    options: &TableOptions,
    filter: &str,
) -> Result<(), String> {
    let mut tested = newly_tested_columns(filter, &old.row_filter);
    tested.retain(|name| {
        let prefix = format!("{name}.").to_lowercase();
        let mut hidden = options.masks.keys().chain(&options.excluded_columns);
        !old.columns.iter().any(|column| column.source == *name)
            || hidden.any(|one| format!("{one}.").to_lowercase().starts_with(&prefix))
    });
    if tested.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "its filter is now {filter}, which would tell recipients about withheld values of {}",
            some_of(&tested)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `columns` are written as `SOURCE` or `SOURCE:NAME`.
    /// A view's columns and its filter.
    type Definition = (&'static str, &'static str);

    fn view(definition: Definition) -> SharedView {
        let (columns, filter) = definition;
        let columns = columns.split(' ').map(|column| {
            let (source, name) = column.split_once(':').unwrap_or((column, column));
            ViewColumn { source: source.into(), name: name.into() }
        });
        SharedView { columns: columns.collect(), row_filter: filter.into(), ..Default::default() }
    }

    const OLD: (&str, &str) = ("a b", "a > 1");

    #[test]
    fn a_new_condition_may_test_only_what_recipients_read() {
        let old = view(("a s", "c > 1 AND d IN (1, 2)"));
        let options = TableOptions { excluded_columns: vec!["S.x".into()], ..Default::default() };
        for (filter, is_followed) in [
            ("c > 1 AND d = 2 AND a = 1", true),
            ("c > 2 AND d = 2", false),
            ("c > 1 AND d = 2 AND a < e", false),
            ("c > 1 AND d = 2 AND s.x = 1", false),
        ] {
            assert_eq!(refuse_probing(&old, &options, filter).is_ok(), is_followed, "{filter}");
        }
    }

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
