//! The one function that derives a table's options from those of its source, its own, its share's rule and its view.

use crate::filters::is_within;
use crate::mask::reveals_no_more;
use crate::own::NO_MASK;
use crate::rewrite::Rewrite;
use lakeport_predicate::{filter_implies, parse_filter};
use lakeport_proto::control::{OwnColumns, OwnFilter, OwnOptions, ShareRule, TableOptions};

/// What readers enforce.
#[derive(Clone, Debug, PartialEq)]
pub struct Effective {
    pub history: bool,
    pub options: TableOptions,
}

/// Why options can't be combined.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("invalid filter: {0}")]
    Filter(String),
    #[error("column '{column}' has the mask {own}, and the share's rule masks it with {of_rule}")]
    Mask { column: String, own: String, of_rule: String },
    /// An empty list would share every column.
    #[error("no column is left to share")]
    NoColumns,
    #[error("a shared view can't have a column list")]
    ColumnsOfView,
}

/// Derives the options of a table or source. `source` is empty unless the table was discovered. Of `stored`, the own options
/// and the view are read, and the binding, numbering and lineage are kept.
pub fn combine(
    source: &OwnOptions,
    stored: &TableOptions,
    rule: &ShareRule,
) -> Result<Effective, Conflict> {
    let own = stored.own.clone().unwrap_or_default();
    let rewrite = Rewrite::of_own(&own).or(Rewrite::of_own(source)).unwrap_or_default();
    let OwnOptions {
        history,
        by_name,
        exempt,
        rewrite: _,
        never_rewrite: _,
        self_contained,
        directory_access,
        delete_protection,
        maintenance_interval_secs,
        allowed_locations,
        columns,
        excluded_columns,
        row_filter,
        partition_filter,
        masks,
        absent_columns,
        has_start_version: _,
    } = own;
    let is_on = |own: Option<bool>, of_source: Option<bool>| own.or(of_source) == Some(true);
    let mut options = TableOptions {
        by_name: is_on(by_name, source.by_name),
        exempt: is_on(exempt, source.exempt),
        self_contained: is_on(self_contained, source.self_contained),
        directory_access: is_on(directory_access, source.directory_access),
        delete_protection: is_on(delete_protection, source.delete_protection),
        maintenance_interval_secs: maintenance_interval_secs
            .or(source.maintenance_interval_secs)
            .unwrap_or(0),
        allowed_locations: allowed_locations
            .or(source.allowed_locations.clone())
            .unwrap_or_default()
            .names,
        columns: common_columns(lists(source.columns.as_ref(), columns))?,
        excluded_columns: union(lists(source.excluded_columns.as_ref(), excluded_columns)),
        row_filter: filter(source.row_filter.as_ref(), row_filter)?,
        partition_filter: filter(source.partition_filter.as_ref(), partition_filter)?,
        masks: source.masks.clone().into_iter().chain(masks).collect(),
        ..stored.clone()
    };
    rewrite.store(&mut options);
    options.masks.retain(|_, mask| mask != NO_MASK);
    let mut added =
        if options.exempt { ShareRule::default() } else { add_rule(&mut options, rule)? };
    added.absent_columns =
        union([added.absent_columns, source.absent_columns.clone(), absent_columns]);
    options.inherited = (added != ShareRule::default()).then_some(added);
    if let Some(view) = &options.view {
        if !options.columns.is_empty() {
            return Err(Conflict::ColumnsOfView);
        }
        if view.columns.is_empty() {
            return Err(Conflict::NoColumns);
        }
        options.columns = view.columns.iter().map(|column| column.source.clone()).collect();
        options.row_filter = both(&view.row_filter, &options.row_filter)?;
    }
    Ok(Effective { history: is_on(history, source.history), options })
}

/// The lists of the source and of the table, as far as they apply.
fn lists(source: Option<&OwnColumns>, own: Option<OwnColumns>) -> [Vec<String>; 2] {
    let source = source.filter(|_| own.as_ref().is_none_or(|own| own.with_source)).cloned();
    [source, own].map(|list| list.unwrap_or_default().names)
}

fn union<const N: usize>(lists: [Vec<String>; N]) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    lists.into_iter().flatten().filter(|name| seen.insert(name.clone())).collect()
}

fn common_columns([source, own]: [Vec<String>; 2]) -> Result<Vec<String>, Conflict> {
    if source.is_empty() || own.is_empty() {
        return Ok([source, own].concat());
    }
    let covered = |names: &[String], by: &[String]| {
        names
            .iter()
            .filter(|name| by.iter().any(|column| is_within(name, column)))
            .cloned()
            .collect()
    };
    Some(union([covered(&own, &source), covered(&source, &own)]))
        .filter(|both| !both.is_empty())
        .ok_or(Conflict::NoColumns)
}

fn filter(source: Option<&OwnFilter>, own: Option<OwnFilter>) -> Result<String, Conflict> {
    let source = source.filter(|_| own.as_ref().is_none_or(|own| own.with_source));
    let mut text = own.unwrap_or_default().text;
    add_filter(&mut text, source.map_or("", |source| &source.text))?;
    Ok(text)
}

/// The filter that passes the rows which both pass.
fn both(outer: &str, inner: &str) -> Result<String, Conflict> {
    if outer.is_empty() || inner.is_empty() {
        return Ok([outer, inner].concat());
    }
    // Or else `a) OR (b` would escape from the other filter.
    parse_filter(outer).and_then(|_| parse_filter(inner)).map_err(Conflict::Filter)?;
    Ok(format!("({outer}) AND ({inner})"))
}

/// Returns what it has added. That is nothing if a client has sent back the effective filter, which already begins with `outer`.
fn add_filter(filter: &mut String, outer: &str) -> Result<String, Conflict> {
    if filter == outer
        || (filter.starts_with(&format!("({outer}) AND (")) && filter_implies(filter, outer))
    {
        return Ok(String::new());
    }
    *filter = both(outer, filter)?;
    Ok(outer.to_owned())
}

/// Returns the parts of the rule that the options did not have.
fn add_rule(options: &mut TableOptions, rule: &ShareRule) -> Result<ShareRule, Conflict> {
    let ShareRule { row_filter, partition_filter, mut masks, mut excluded_columns, absent_columns } =
        rule.clone();
    for (column, own) in &options.masks {
        if let Some(of_rule) = masks.remove(column).filter(|of_rule| !reveals_no_more(own, of_rule))
        {
            return Err(Conflict::Mask { column: column.clone(), own: own.clone(), of_rule });
        }
    }
    excluded_columns.retain(|name| !options.excluded_columns.contains(name));
    options.masks.extend(masks.clone());
    options.excluded_columns.extend(excluded_columns.clone());
    Ok(ShareRule {
        row_filter: add_filter(&mut options.row_filter, &row_filter)?,
        partition_filter: add_filter(&mut options.partition_filter, &partition_filter)?,
        masks,
        excluded_columns,
        absent_columns,
    })
}
