//! The rule of a share: parses and describes it, and finds what is not restricted for each recipient.

use super::terms::Terms;
use crate::error::AdminError;
use lakeport_admin_api::{ShareRuleView, TableOptionsView};
use lakeport_metadata::control::{
    ControlView, OwnOptions, Properties, ShareRule, SharedTable, TableOptions,
};
use lakeport_restrictions::Conflict;
use lakeport_sharing_policy::access::exemption::is_restricted;
use lakeport_sharing_policy::parameters;
use lakeport_table_read::low_level::{LiteralType, Predicate, parse_filter};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// For a table that the rule does not fit.
pub(super) const REMEDY: &str = "the share's rule must fit every table. Let it name the masked or excluded columns that tables \
     may lack (`--rule --absent-columns A,B`), or share this table as exempt from it (`--exempt on`)";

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
        parse_filter(text).map_err(Conflict::Filter)?;
    }
    let is_hidden = |name: &String| masks.contains_key(name) || excluded_columns.contains(name);
    if let Some(name) = change.absent_columns.iter().flatten().find(|name| !is_hidden(name)) {
        let message = format!("absent column '{name}' is neither masked nor excluded");
        return Err(AdminError::invalid(message));
    }
    let absent_columns = given.absent_columns.into_iter().flatten().filter(is_hidden).collect();
    Ok(ShareRule { row_filter, partition_filter, masks, excluded_columns, absent_columns })
}

/// The masked or excluded columns that the rule or the source allows a table to lack.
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

/// The options of the sources of a share and of its tables that have their own, with their names.
fn members(
    view: &ControlView,
    share: Uuid,
    tables: &[SharedTable],
) -> Result<Vec<(String, TableOptions)>, AdminError> {
    let sources = view.schemas(share, None, usize::MAX)?.into_iter().filter_map(|schema| {
        Some((format!("{}.*", schema.name), schema.source?.options.unwrap_or_default()))
    });
    let named = tables.iter().filter(|table| table.is_declared());
    let named = named.map(|t| (format!("{}.{}", t.schema, t.name), t.options.clone()));
    Ok(named.chain(sources).collect())
}

/// The properties that the filters of a share need of a recipient, sorted.
pub(crate) struct PropertyNeeds {
    pub(crate) required: Vec<String>,
    /// Those that a filter compares without `IN`.
    pub(crate) single_valued: Vec<String>,
}

impl PropertyNeeds {
    pub(crate) fn missing(&self, properties: &Properties) -> impl Iterator<Item = &String> {
        self.required.iter().filter(|name| !properties.contains_key(*name))
    }

    /// The properties that have several values where a filter takes one.
    pub(crate) fn with_several_values(
        &self,
        properties: &Properties,
    ) -> impl Iterator<Item = &String> {
        let has_several = |name: &&String| properties.get(*name).is_some_and(|all| all.len() > 1);
        self.single_valued.iter().filter(has_several)
    }
}

pub(crate) fn required_properties(
    view: &ControlView,
    share: Uuid,
) -> Result<Vec<String>, AdminError> {
    Ok(property_needs(view, share)?.required)
}

pub(crate) fn property_needs(view: &ControlView, share: Uuid) -> Result<PropertyNeeds, AdminError> {
    let rule = view.share_by_id(share)?.and_then(|share| share.rule).unwrap_or_default();
    let of_rule = Terms::default().derived(&OwnOptions::default(), &rule)?.options;
    let members = members(view, share, &view.tables(share, None, usize::MAX)?)?;
    let all = members.iter().map(|(_, options)| options).chain([&of_rule]);
    let texts = all.flat_map(|options| [&options.partition_filter, &options.row_filter]);
    let texts: BTreeSet<&String> = texts.filter(|text| !text.is_empty()).collect();
    let mut found = BTreeMap::new();
    for filter in texts.into_iter().flat_map(|text| parse_filter(text)) {
        add_properties(&filter, &mut found);
    }
    let single_valued = found.iter().filter(|(_, is_single)| **is_single);
    let single_valued = single_valued.map(|(name, _)| name.clone()).collect();
    Ok(PropertyNeeds { required: found.into_keys().collect(), single_valued })
}

/// Adds the properties that a filter names, each with whether it must have a single value.
fn add_properties(filter: &Predicate, found: &mut BTreeMap<String, bool>) {
    let (literals, is_single) = match filter {
        Predicate::And(all) | Predicate::Or(all) => {
            return all.iter().for_each(|one| add_properties(one, found));
        }
        Predicate::Not(inner) => return add_properties(inner, found),
        Predicate::Compare { literal, .. } => (std::slice::from_ref(literal), true),
        Predicate::In(_, literals) => (literals.as_slice(), false),
        _ => return,
    };
    for literal in literals.iter().filter(|one| one.written_as == LiteralType::Property) {
        *found.entry(literal.text.clone()).or_default() |= is_single;
    }
}

fn depends_on_recipient(options: &TableOptions) -> bool {
    let kinds = [LiteralType::Property, LiteralType::Claim];
    parameters(options).iter().any(|parameter| kinds.contains(&parameter.written_as))
}

/// Describes the volumes under a rule, and the volumes and restricted tables that ignore the recipient in a share of tenants.
pub(super) fn read_by_all(
    view: &ControlView,
    share: Uuid,
    tables: &[SharedTable],
) -> Result<Vec<String>, AdminError> {
    let members = members(view, share, tables)?;
    let has_tenants = members.iter().any(|(_, options)| depends_on_recipient(options));
    let mut all = Vec::new();
    for (name, options) in &members {
        if has_tenants
            && !options.exempt
            && is_restricted(options)
            && !depends_on_recipient(options)
        {
            all.push(format!(
                "Every recipient reads the same rows of {name}, while other tables of the share are filtered for each. Filter \
                 it too, or mark it as exempt (`--exempt on`)."
            ));
        }
    }
    if has_tenants || view.share_by_id(share)?.is_some_and(|share| share.rule.is_some()) {
        for volume in view.volumes(share, None, usize::MAX)? {
            all.push(format!(
                "Every recipient reads all files of {}.{}, because rules and filters do not apply to volumes.",
                volume.schema, volume.name
            ));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn rule() -> ShareRule {
        let given = json!({ "rowFilter": "t = 1 OR t = 2", "masks": { "m": "hash" }, "excludeColumns": ["x"] });
        changed(&ShareRule::default(), &from_value(given).unwrap()).unwrap()
    }

    fn under(rule: &ShareRule, terms: Terms) -> Result<Terms, AdminError> {
        terms.derived(&OwnOptions::default(), rule)
    }

    fn terms(given: Value) -> Terms {
        Terms::new(&from_value(given).unwrap(), false, true).unwrap()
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
            let all = under(&rule(), under(&rule(), terms(own.clone())).unwrap()).unwrap();
            assert_eq!(all.options.row_filter, filter);
            assert!(
                all.options.masks.contains_key("m")
                    && all.options.excluded_columns.contains(&"x".into())
            );
            assert_eq!(under(&ShareRule::default(), all).unwrap(), terms(own));
        }
    }

    #[test]
    fn only_an_exempt_table_escapes() {
        for own in
            [json!({ "rowFilter": "a = 1) OR (b = 1" }), json!({ "masks": { "m": "last:4" } })]
        {
            assert!(under(&rule(), terms(own)).is_err());
        }
        let exempt = under(&rule(), terms(json!({ "exempt": true }))).unwrap();
        assert!(!is_restricted(&exempt.options));
    }
}
