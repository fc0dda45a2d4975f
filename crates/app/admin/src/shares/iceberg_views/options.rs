//! Merges a view into the options of its base table, around their own filter and the share's rule.
//!
//! A shared view has no column list of its own, so the options include the view exactly if they
//! have one.

use crate::error::AdminError;
use crate::shares::rule::check_syntax;
use lakeport_metadata::control::TableOptions;

/// For an option that does not fit the base table.
pub(crate) const NAMES_REMEDY: &str =
    "the masks, exclusions and filters of a shared view name the columns of its base table";

/// Adds the columns and the filter of their view to options.
pub(crate) fn impose(options: &mut TableOptions) -> Result<(), AdminError> {
    lift(options);
    let Some(view) = &options.view else {
        return Ok(());
    };
    if view.columns.is_empty() {
        // An empty column list would share every column.
        return Err(AdminError::invalid("the view has no columns"));
    }
    options.columns = view.columns.iter().map(|column| column.source.clone()).collect();
    if options.row_filter.is_empty() {
        options.row_filter.clone_from(&view.row_filter);
    } else if !view.row_filter.is_empty() {
        // Or else `a) OR (b` would escape from the view.
        check_syntax(&options.row_filter)?;
        options.row_filter = format!("({}) AND ({})", view.row_filter, options.row_filter);
    }
    Ok(())
}

/// Undoes [`impose`].
pub(crate) fn lift(options: &mut TableOptions) {
    let Some(view) = options.view.as_ref().filter(|_| !options.columns.is_empty()) else {
        return;
    };
    options.columns.clear();
    let rest = options.row_filter.strip_prefix(&format!("({}) AND (", view.row_filter));
    if let Some(own) = rest.and_then(|rest| rest.strip_suffix(')')) {
        options.row_filter = own.to_owned();
    } else if options.row_filter == view.row_filter {
        options.row_filter.clear();
    }
}

/// The options that apply besides the view.
pub(crate) fn without_view(options: &TableOptions) -> TableOptions {
    let mut options = options.clone();
    lift(&mut options);
    TableOptions { view: None, ..options }
}

pub(crate) fn refuse_column_list(own: &TableOptions) -> Result<(), AdminError> {
    if own.columns.is_empty() {
        return Ok(());
    }
    Err(AdminError::invalid("a shared view can't have a column list")
        .with_remedy("change the view, or withhold columns with --exclude-columns"))
}

/// Refuses options that contradict their view.
pub(crate) fn validate(options: &TableOptions) -> Result<(), AdminError> {
    let Some(view) = &options.view else {
        return Ok(());
    };
    if options.by_name {
        return Err(AdminError::invalid("a view can't be shared by name")
            .with_remedy("change it with CREATE OR REPLACE VIEW, which its share follows"));
    }
    let hidden = options.masks.keys().chain(&options.excluded_columns);
    let hidden: Vec<String> = hidden.map(|name| name.to_lowercase()).collect();
    for column in &view.columns {
        let (source, alias) = (column.source.to_lowercase(), column.name.to_lowercase());
        // Recipients would read clear values under a name that the owner has masked.
        let is_missed = |field: &str| {
            (field.is_empty() || field.starts_with('.'))
                && !hidden.contains(&source)
                && !hidden.contains(&format!("{source}{field}"))
        };
        if hidden.iter().filter_map(|name| name.strip_prefix(alias.as_str())).any(is_missed) {
            let (source, alias) = (&column.source, &column.name);
            return Err(AdminError::invalid(format!(
                "a mask or exclusion names '{alias}', which is the view's name for column '{source}'"
            ))
            .with_remedy(format!("mask or exclude '{source}': {NAMES_REMEDY}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shares::rule;
    use lakeport_metadata::control::{ShareRule, SharedView, ViewColumn};

    fn options(of_view: &str, own: &str) -> TableOptions {
        let columns = vec![ViewColumn { source: "mail".into(), name: "contact".into() }];
        let view = SharedView { columns, row_filter: of_view.into(), ..SharedView::default() };
        TableOptions { view: Some(view), row_filter: own.into(), ..TableOptions::default() }
    }

    #[test]
    fn the_view_the_rule_and_the_own_filter_stay_separable() {
        for (of_view, of_rule, own, expected) in [
            ("", "", "", ""),
            ("v = 1", "", "", "v = 1"),
            ("", "", "o = 1", "o = 1"),
            ("v = 1", "", "v = 1", "(v = 1) AND (v = 1)"),
            ("v = 1", "v = 1", "", "(v = 1) AND (v = 1)"),
            ("v = 1", "r = 1", "o = 1", "(v = 1) AND ((r = 1) AND (o = 1))"),
        ] {
            let of_share = ShareRule { row_filter: of_rule.into(), ..ShareRule::default() };
            let mut all = options(of_view, own);
            for _ in 0..2 {
                rule::impose(&of_share, &mut all).unwrap();
                assert_eq!(all.row_filter, expected);
                assert_eq!(all.columns, ["mail"]);
            }
            rule::lift(&mut all);
            assert_eq!(all, options(of_view, own));
        }
    }

    #[test]
    fn no_option_escapes_from_the_view() {
        assert!(impose(&mut options("v = 1", "a = 1) OR (b = 1")).is_err());
        let mut exempt = TableOptions { exempt: true, ..options("v = 1", "") };
        rule::impose(&ShareRule::default(), &mut exempt).unwrap();
        assert_eq!((exempt.row_filter.as_str(), exempt.columns.len()), ("v = 1", 1));
    }

    #[test]
    fn an_alias_does_not_pass_for_its_column() {
        for (excluded, is_valid) in [
            ("mail", true),
            ("contacts", true),
            ("contact,mail", true),
            ("Contact", false),
            ("contact.domain", false),
        ] {
            let excluded_columns = excluded.split(',').map(str::to_owned).collect();
            let all = TableOptions { excluded_columns, ..options("", "") };
            assert_eq!(validate(&all).is_ok(), is_valid, "{excluded}");
        }
    }
}
