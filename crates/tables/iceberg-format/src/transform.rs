//! The source columns and transforms of partition fields and sort fields.

use crate::error::Error;
use crate::json::Object;
use crate::schema::{ColumnIndex, ColumnType};

/// Stands for the type of structs, lists and maps.
const NESTED: &str = "a nested type";

/// Source columns of a field: `source-ids` if it takes several, as version 3 allows, else
/// `source-id`.
pub(crate) fn sources(field: &Object) -> Result<Vec<i32>, Error> {
    match field.find::<Vec<i32>>("source-ids")? {
        Some(ids) if !ids.is_empty() => Ok(ids),
        _ => Ok(vec![field.need("source-id")?]),
    }
}

/// Checks that new files can be partitioned or sorted by a field. An unknown transform is accepted,
/// because readers ignore it. Fails if a source column is missing, nested in a list or map, or of a
/// type that the transform does not accept.
pub(crate) fn check(
    transform: &str,
    sources: &[i32],
    columns: &ColumnIndex<'_>,
) -> Result<(), String> {
    if transform.eq_ignore_ascii_case("void") {
        // A `void` transform replaces a dropped partition field, whose source column may be dropped too.
        return Ok(());
    }
    for source in sources {
        let fault = match columns.get(*source) {
            None => format!("the schema has no column {source}"),
            Some(c) if !c.kind.is_primitive() => {
                format!("column {source} is not of a primitive type")
            }
            Some(c) if !columns.is_in_structs_only(c) => {
                format!("column {source} is inside a list or map")
            }
            Some(_) => continue,
        };
        return Err(fault);
    }
    check_historical(transform, sources, columns)
}

/// Checks what must hold even for a field that no new file uses: Java does not load a table with a transform that does
/// not accept the type of its source column, if that still exists.
pub(crate) fn check_historical(
    transform: &str,
    sources: &[i32],
    columns: &ColumnIndex<'_>,
) -> Result<(), String> {
    let transform = transform.to_ascii_lowercase();
    for column in sources.iter().filter_map(|id| columns.get(*id)) {
        let type_name = match column.kind {
            ColumnType::Simple(name) => name,
            _ => NESTED,
        };
        if !takes(&transform, &type_name.to_ascii_lowercase())? {
            return Err(format!("{transform} can't be applied to {type_name}"));
        }
    }
    Ok(())
}

/// Types that the `bucket` transform does not accept.
const NOT_HASHED: [&str; 8] =
    ["boolean", "float", "double", "geometry", "geography", "unknown", "variant", NESTED];

fn takes(transform: &str, type_name: &str) -> Result<bool, String> {
    let base = type_name.split(['(', '[']).next().unwrap_or_default();
    let base = base.trim_end();
    let is_time = base.starts_with("timestamp");
    let (name, width) = match transform.split_once('[') {
        Some((name, width)) => (name, width.strip_suffix(']')),
        None => (transform, None),
    };
    let has_width = width.is_some_and(|w| w.parse::<i32>().is_ok_and(|w| w > 0));
    if ["bucket", "truncate"].contains(&name) && !has_width {
        return Err(format!("{transform:?}: expected {name}[NUMBER]"));
    }
    Ok(match name {
        "identity" => !["geometry", "geography", "variant"].contains(&base),
        "year" | "month" | "day" => is_time || base == "date",
        "hour" => is_time,
        "truncate" => ["int", "long", "decimal", "string", "binary"].contains(&base),
        "bucket" => !NOT_HASHED.contains(&base),
        _ => true,
    })
}
