//! The rule of a share, which is merged into the options of each of its tables and sources.
//!
//! Readers therefore need only a table's options. Those record what the rule has added, so that
//! another rule can take its place.

use super::iceberg_views;
use super::terms::Terms;
use super::view::some_of;
use crate::error::AdminError;
use lakeport_admin_api::{ShareRuleView, TableOptionsView};
use lakeport_metadata::control::{
    ControlView, Restrictions, SHARE_RULE, ShareRule, SharedTable, TableOptions,
};
use lakeport_share_rewrite::parameters;
use lakeport_table_read::low_level::{LiteralType, parse_filter};
use std::collections::BTreeSet;
use uuid::Uuid;

/// For a table that the rule does not fit.
pub(super) const REMEDY: &str = "the share's rule must fit every table. Let it name the masked or excluded columns that tables \
     may lack (`--rule --absent-columns A,B`), or share this table as exempt from it (`--exempt on`)";

/// It reveals less than any other mask, so a table may have it in place of the rule's.
const NULL_MASK: &str = "null";

pub(crate) fn view_of(rule: &ShareRule) -> ShareRuleView {
    let ShareRule { row_filter, partition_filter, masks, excluded_columns, absent_columns } =
        rule.clone();
    ShareRuleView {
        row_filter: Some(row_filter).filter(|text| !text.is_empty()),
        partition_filter: Some(partition_filter).filter(|text| !text.is_empty()),
        masks: Some(masks).filter(|masks| !masks.is_empty()),
        exclude_columns: Some(excluded_columns).filter(|names| !names.is_empty()),
        absent_columns: Some(absent_columns).filter(|names| !names.is_empty()),
    }
}

/// A rule after a change, validated as far as that is possible without a table.
pub(super) fn changed(old: &ShareRule, change: &ShareRuleView) -> Result<ShareRule, AdminError> {
    let given = change.options().or(&view_of(old).options());
    let TableOptions { row_filter, partition_filter, masks, excluded_columns, .. } =
        Terms::new(&given, false, true)?.options;
    for text in [&row_filter, &partition_filter].into_iter().filter(|text| !text.is_empty()) {
        check_syntax(text)?;
    }
    let is_hidden = |name: &String| masks.contains_key(name) || excluded_columns.contains(name);
    if let Some(name) = change.absent_columns.iter().flatten().find(|name| !is_hidden(name)) {
        let message = format!("absent column '{name}' is neither masked nor excluded");
        return Err(AdminError::invalid(message));
    }
    let absent_columns = given.absent_columns.into_iter().flatten().filter(is_hidden).collect();
    Ok(ShareRule { row_filter, partition_filter, masks, excluded_columns, absent_columns })
}

pub(super) fn check_syntax(filter: &str) -> Result<(), AdminError> {
    let invalid = |why| AdminError::invalid(format!("invalid filter: {why}"));
    parse_filter(filter).map(drop).map_err(invalid)
}

/// What a filter demands besides that of a rule; `None` if it does not include that.
fn remainder<'a>(filter: &'a str, of_rule: &str) -> Option<&'a str> {
    if filter == of_rule {
        return Some("");
    }
    let own = filter.strip_prefix(&format!("({of_rule}) AND ("))?.strip_suffix(')')?;
    parse_filter(own).is_ok().then_some(own)
}

/// Adds the filter of a rule to another, and returns what it has added.
fn add_filter(filter: &mut String, of_rule: &str) -> Result<String, AdminError> {
    if of_rule.is_empty() || remainder(filter, of_rule).is_some() {
        return Ok(String::new());
    }
    if filter.is_empty() {
        of_rule.clone_into(filter);
    } else {
        // Or else `a) OR (b` would escape from the rule.
        check_syntax(filter)?;
        *filter = format!("({of_rule}) AND ({filter})");
    }
    Ok(of_rule.to_owned())
}

/// Takes away what a rule and a view have added, as far as it is still there.
pub(super) fn lift(options: &mut TableOptions) {
    iceberg_views::options::lift(options);
    let Some(added) = options.inherited.take() else {
        return;
    };
    for (filter, of_rule) in [
        (&mut options.row_filter, &added.row_filter),
        (&mut options.partition_filter, &added.partition_filter),
    ] {
        if let Some(own) = remainder(filter, of_rule).map(str::to_owned) {
            *filter = own;
        }
    }
    options.masks.retain(|column, mask| added.masks.get(column) != Some(&*mask));
    options.excluded_columns.retain(|column| !added.excluded_columns.contains(column));
}

/// Merges a rule and their view into options, in place of any earlier one.
pub(super) fn impose(rule: &ShareRule, options: &mut TableOptions) -> Result<(), AdminError> {
    lift(options);
    if options.exempt {
        return iceberg_views::options::impose(options);
    }
    let ShareRule { row_filter, partition_filter, masks, excluded_columns, absent_columns } = rule;
    let mut added = ShareRule {
        row_filter: add_filter(&mut options.row_filter, row_filter)?,
        partition_filter: add_filter(&mut options.partition_filter, partition_filter)?,
        absent_columns: absent_columns.clone(),
        ..ShareRule::default()
    };
    for (column, mask) in masks {
        match options.masks.get(column) {
            None => added.masks.extend([(column.clone(), mask.clone())]),
            Some(own) if own == mask || own == NULL_MASK => {}
            Some(own) => {
                return Err(AdminError::invalid(format!(
                    "column '{column}' has the mask {own}, and the share's rule masks it with {mask}"
                ))
                .with_remedy("set the table's own mask to `off` or `null`, or mark the table as exempt (`--exempt on`)"));
            }
        }
    }
    let missing = excluded_columns.iter().filter(|name| !options.excluded_columns.contains(name));
    added.excluded_columns = missing.cloned().collect();
    options.masks.extend(added.masks.clone());
    options.excluded_columns.extend(added.excluded_columns.clone());
    options.inherited = (added != ShareRule::default()).then_some(added);
    iceberg_views::options::impose(options)
}

/// The masked or excluded columns that the rule allows a table to lack.
pub(super) fn absent_columns(options: &TableOptions) -> &[String] {
    options.inherited.as_ref().map_or(&[], |added| added.absent_columns.as_slice())
}

/// Whether a change removes a restriction that the rule puts back into these options.
pub(super) fn overrides(change: &TableOptionsView, options: &TableOptions) -> bool {
    let stays = |given: Option<&str>, now: &str| given == Some("") && !now.is_empty();
    let mut masks = change.masks.iter().flatten();
    stays(change.row_filter.as_deref(), &options.row_filter)
        || stays(change.partition_filter.as_deref(), &options.partition_filter)
        || masks.any(|(column, given)| options.masks.get(column).is_some_and(|now| now != given))
        || change.exclude_columns.as_ref().is_some_and(|n| n.len() < options.excluded_columns.len())
}

/// The options of the sources of a share and of its tables that follow no source, with their names.
fn members(
    view: &ControlView,
    share: Uuid,
    tables: &[SharedTable],
) -> Result<Vec<(String, TableOptions)>, AdminError> {
    let sources = view.schemas(share, None, usize::MAX)?.into_iter().filter_map(|schema| {
        Some((format!("{}.*", schema.name), schema.source?.options.unwrap_or_default()))
    });
    let named = tables.iter().filter(|table| !table.discovered);
    let named = named.map(|t| (format!("{}.{}", t.schema, t.name), t.options.clone()));
    Ok(named.chain(sources).collect())
}

/// The properties that the filters of a share need of a recipient, sorted.
pub(crate) fn required_properties(
    view: &ControlView,
    share: Uuid,
) -> Result<Vec<String>, AdminError> {
    let mut of_rule = TableOptions::default();
    impose(&view.share_by_id(share)?.and_then(|s| s.rule).unwrap_or_default(), &mut of_rule)?;
    let members = members(view, share, &view.tables(share, None, usize::MAX)?)?;
    let all = members.iter().map(|(_, options)| options).chain([&of_rule]).flat_map(parameters);
    let properties = all.filter(|parameter| parameter.written_as == LiteralType::Property);
    let names: BTreeSet<String> = properties.map(|parameter| parameter.text).collect();
    Ok(names.into_iter().collect())
}

fn depends_on_recipient(options: &TableOptions) -> bool {
    let kinds = [LiteralType::Property, LiteralType::Claim];
    parameters(options).iter().any(|parameter| kinds.contains(&parameter.written_as))
}

/// About what a share gives in full beside restricted tables, unless its owner has exempted it.
pub(super) fn warnings(
    view: &ControlView,
    share: Uuid,
    tables: &[SharedTable],
) -> Result<Vec<String>, AdminError> {
    let members = members(view, share, tables)?;
    let is_restricted = |o: &TableOptions| Restrictions::of(o).withholds_columns_or_rows();
    let remedy = match view.has_level(SHARE_RULE)? {
        true => {
            "Restrict it, give the share a rule for all its tables (`--rule`), or mark it as exempt (`--exempt on`)"
        }
        false => "Restrict it, unless that is intended",
    };
    let mut warnings = Vec::new();
    let (is_covered, what): (fn(&TableOptions) -> bool, _) = match members
        .iter()
        .any(|(_, options)| depends_on_recipient(options))
    {
        true => (
            depends_on_recipient,
            "all recipients read the same rows, while other tables of the share are restricted for each recipient",
        ),
        false => (is_restricted, "unrestricted, while other tables of the share are restricted"),
    };
    let open = members.iter().filter(|(_, options)| !options.exempt && !is_covered(options));
    let open: Vec<String> = open.map(|(name, _)| name.clone()).collect();
    if !open.is_empty() && members.iter().any(|(_, options)| is_covered(options)) {
        warnings.push(format!("{}: {what}. {remedy}", some_of(&open)));
    }
    let volumes = view.volumes(share, None, usize::MAX)?;
    if !volumes.is_empty() && view.share_by_id(share)?.is_some_and(|share| share.rule.is_some()) {
        let names: Vec<_> = volumes.iter().map(|v| format!("{}.{}", v.schema, v.name)).collect();
        warnings.push(format!(
            "{}: the share's rule does not apply to volumes, so every recipient reads all their files",
            some_of(&names)
        ));
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn rule() -> ShareRule {
        let given = json!({ "rowFilter": "t = 1 OR t = 2", "masks": { "m": "hash" }, "excludeColumns": ["x"] });
        changed(&ShareRule::default(), &from_value(given).unwrap()).unwrap()
    }

    fn options(given: Value) -> TableOptions {
        Terms::new(&from_value(given).unwrap(), false, true).unwrap().options
    }

    #[test]
    fn a_rule_is_added_once_and_leaves_the_tables_own_options() {
        for (own, filter) in [
            (json!({}), "t = 1 OR t = 2"),
            (json!(view_of(&rule())), "t = 1 OR t = 2"),
            (
                json!({ "rowFilter": "a = 1", "masks": { "m": "null" }, "excludeColumns": ["y"] }),
                "(t = 1 OR t = 2) AND (a = 1)",
            ),
            (
                json!({ "rowFilter": "(t = 1 OR t = 2) AND (a = 1) OR (b = 1)" }),
                "(t = 1 OR t = 2) AND ((t = 1 OR t = 2) AND (a = 1) OR (b = 1))",
            ),
        ] {
            let mut all = options(own.clone());
            for _ in 0..2 {
                impose(&rule(), &mut all).unwrap();
                assert_eq!(all.row_filter, filter);
                assert!(all.masks.contains_key("m") && all.excluded_columns.contains(&"x".into()));
            }
            lift(&mut all);
            assert_eq!(all, options(own));
        }
    }

    #[test]
    fn only_an_exempt_table_escapes() {
        for own in
            [json!({ "rowFilter": "a = 1) OR (b = 1" }), json!({ "masks": { "m": "last:4" } })]
        {
            assert!(impose(&rule(), &mut options(own)).is_err());
        }
        let mut exempt = options(json!({ "exempt": true }));
        impose(&rule(), &mut exempt).unwrap();
        assert!(!Restrictions::of(&exempt).is_restricted());
    }
}
