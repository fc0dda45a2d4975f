//! The options of a table that is shared through a view.

use crate::error::AdminError;
use crate::shares::terms::Terms;
use lakeport_metadata::control::{OwnOptions, SharedView, TableOptions};

/// For an option that does not fit the base table.
pub(crate) const NAMES_REMEDY: &str =
    "the masks, exclusions and filters of a shared view name the columns of its base table";

/// The terms of a table that was added by name, under the same rule and another view.
pub(crate) fn with_view(mut terms: Terms, view: Option<SharedView>) -> Result<Terms, AdminError> {
    let base = OwnOptions::default();
    let rule = terms.options.inherited.clone().unwrap_or_default();
    terms.own(&base);
    terms.options.view = view;
    terms.derived(&base, &rule)
}

/// The options that apply besides the view.
pub(crate) fn without_view(options: &TableOptions) -> TableOptions {
    let terms =
        options.view.as_ref().map(|_| Terms { options: options.clone(), ..Terms::default() });
    // Options that combine with a view also combine without it.
    terms
        .and_then(|terms| with_view(terms, None).ok())
        .map_or_else(|| options.clone(), |terms| terms.options)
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
        let source = column.source.to_lowercase();
        let alias = column.name.to_lowercase();
        // Recipients would read clear values under a name that the owner has masked.
        let is_missed = |field: &str| {
            (field.is_empty() || field.starts_with('.'))
                && !hidden.contains(&source)
                && !hidden.contains(&format!("{source}{field}"))
        };
        if hidden.iter().filter_map(|name| name.strip_prefix(alias.as_str())).any(is_missed) {
            let source = &column.source;
            let alias = &column.name;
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
    use lakeport_metadata::control::{ShareRule, ViewColumn};

    fn view(filter: &str) -> SharedView {
        let columns = vec![ViewColumn { source: "mail".into(), name: "contact".into() }];
        SharedView { columns, row_filter: filter.into(), ..SharedView::default() }
    }

    #[test]
    fn the_view_applies_beside_the_rule_and_the_own_filter() {
        for (of_view, of_rule, own, exempt, expected) in [
            ("", "", "o = 1", false, "o = 1"),
            ("v = 1", "r = 1", "", true, "v = 1"),
            ("v = 1", "v = 1", "", false, "(v = 1) AND (v = 1)"),
            ("v = 1", "r = 1", "o = 1", false, "(v = 1) AND ((r = 1) AND (o = 1))"),
        ] {
            let rule = ShareRule { row_filter: of_rule.into(), ..ShareRule::default() };
            let options =
                TableOptions { row_filter: own.into(), exempt, ..TableOptions::default() };
            let table = Terms { options, ..Terms::default() }
                .derived(&OwnOptions::default(), &rule)
                .unwrap();
            let all = with_view(table.clone(), Some(view(of_view))).unwrap().options;
            assert_eq!((all.row_filter.as_str(), all.columns.len()), (expected, 1));
            assert_eq!(without_view(&all), table.options);
        }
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
            let all =
                TableOptions { excluded_columns, view: Some(view("")), ..TableOptions::default() };
            assert_eq!(validate(&all).is_ok(), is_valid, "{excluded}");
        }
    }
}
