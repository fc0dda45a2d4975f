use super::columns::{Column, ColumnType};
use super::index::{ColumnIndex, full_name};
use super::{Schema, types};
use crate::error::Error;
use crate::limits::FULL_NAMES_BYTES_MAX;
use std::collections::{HashMap, HashSet};

/// Checks a schema that a client adds. Refuses a type or default that the format version does not
/// have, a duplicate name, and an identifier field that could be null.
pub(crate) fn check_new(schema: &Schema, format_version: u8) -> Result<(), Error> {
    let columns = schema.columns();
    check_name_lengths(&columns)?;
    let mut names = HashSet::with_capacity(columns.len());
    for at in 0..columns.len() {
        let name = full_name(&columns, at);
        if let Err(reason) = check_column(&columns[at], format_version) {
            return Err(of_column(&name, &reason));
        }
        if let Some(twice) = names.replace(name) {
            return Err(of_column(&twice, "the name is a duplicate"));
        }
    }
    check_identifiers(schema)
}

fn check_name_lengths(columns: &[Column<'_>]) -> Result<(), Error> {
    let mut lengths: Vec<usize> = Vec::with_capacity(columns.len());
    for column in columns {
        lengths.push(column.parent.map_or(0, |at| lengths[at] + 1) + column.name.len());
    }
    match lengths.iter().sum::<usize>() {
        0..=FULL_NAMES_BYTES_MAX => Ok(()),
        found => {
            let reason = format!(
                "the full names of the columns have {found} bytes, and the limit is {FULL_NAMES_BYTES_MAX}: shorten \
                 the names of the structs"
            );
            Err(Error::invalid("fields", reason))
        }
    }
}

fn check_column(column: &Column<'_>, format_version: u8) -> Result<(), String> {
    let has_default = column.initial_default.is_some();
    if has_default && format_version < 3 {
        return Err("an initial default needs format version 3".to_owned());
    }
    let ColumnType::Simple(name) = column.kind else {
        return Ok(());
    };
    match types::since_version(name) {
        Err(reason) => return Err(format!("type {name:?}: {reason}")),
        Ok(since) if since > format_version => {
            return Err(format!(
                "{name} is not supported until v{since}, and the table has format version {format_version}"
            ));
        }
        Ok(_) => {}
    }
    let mut defaults = column.initial_default.iter().chain(&column.write_default);
    if let Some(wrong) = defaults.find(|d| !types::has_value(name, d)) {
        return Err(format!("{wrong} is not a valid default for type {name:?}"));
    }
    if name.eq_ignore_ascii_case("unknown") && column.required {
        return Err("a column of type unknown must be optional".to_owned());
    }
    Ok(())
}

/// Identifier fields are primitive, required, not floats, and nested only in required structs.
fn check_identifiers(schema: &Schema) -> Result<(), Error> {
    let ids = schema.identifier_field_ids();
    if ids.is_empty() {
        return Ok(());
    }
    let index = ColumnIndex::new(schema);
    for id in ids {
        let reason = match index.get(id) {
            None => "is not in the schema",
            Some(c) if !c.kind.is_primitive() => "is not of a primitive type",
            Some(c) if matches!(c.kind, ColumnType::Simple("float" | "double")) => {
                "is of a floating-point type"
            }
            Some(c) if !c.required || !index.ancestors(c).all(|h| h.required) => "can be null",
            Some(c) if !index.is_in_structs_only(c) => "is inside a list or map",
            Some(_) => continue,
        };
        let reason = format!("column {id} {reason}");
        return Err(Error::invalid("identifier-field-ids", reason));
    }
    Ok(())
}

/// Checks a schema that follows `current` in a table with rows. No field's `initial-default` may
/// change, since the rows from before the field was added would change with it.
pub(crate) fn check_defaults(current: &Schema, new: &Schema) -> Result<(), Error> {
    let old_columns = current.columns();
    let old: HashMap<i32, &Column<'_>> = old_columns.iter().map(|c| (c.id, c)).collect();
    let columns = new.columns();
    for (at, column) in columns.iter().enumerate() {
        let before = old.get(&column.id);
        if before.is_some_and(|before| !is_same_default(before, column)) {
            let name = full_name(&columns, at);
            return Err(of_column(&name, "its initial default can't change"));
        }
    }
    Ok(())
}

fn of_column(name: &str, reason: &str) -> Error {
    Error::invalid("fields", format!("column {name:?}: {reason}"))
}

/// A default may be serialized differently after a type promotion.
fn is_same_default(a: &Column<'_>, b: &Column<'_>) -> bool {
    match (a.initial_default, b.initial_default) {
        (Some(_), Some(_)) if a.kind != b.kind => true,
        (Some(a), Some(b)) => super::same::is_same(a, b),
        (a, b) => a == b,
    }
}
