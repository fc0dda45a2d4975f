//! Schema evolution: whether rows that were written with one schema can be read with another. Columns are projected by
//! field id.

use super::columns::ColumnType;
use super::index::{ColumnIndex, full_name};
use super::{Schema, SimpleType};

/// The valid type promotions.
const PROMOTIONS: &str = "int to long, float to double, decimal to more digits of the same scale, \
                          string to binary and back";

/// The further promotions of format version 3.
const PROMOTIONS_3: &str = ", date to timestamp or timestamp_ns, unknown to any type";

/// Checks that all rows of `written` can be read with `read`. The error names the first column that
/// can't be read, and why.
pub fn check_readable(written: &Schema, read: &Schema, format_version: u8) -> Result<(), String> {
    check_types(written, read, format_version)?;
    let rows = ColumnIndex::new(written);
    let columns = read.columns();
    for (at, column) in columns.iter().enumerate() {
        let before = rows.get(column.id);
        if before.is_some_and(|before| !is_unknown(before.kind)) {
            continue;
        }
        let parent = match column.parent {
            None => ColumnType::Struct,
            Some(parent) => match rows.get(columns[parent].id) {
                Some(parent) => parent.kind,
                // The fields of a missing parent are missing with it.
                None => continue,
            },
        };
        let reason = match parent {
            ColumnType::Struct if column.required && column.initial_default.is_none() => {
                missing(format_version)
            }
            ColumnType::List | ColumnType::Map if before.is_none() => {
                "the field ids of a list's element or a map's key and value can't change"
            }
            _ => continue,
        };
        return Err(format!("column {:?}: {reason}", full_name(&columns, at)));
    }
    Ok(())
}

/// Checks the types and parents of the fields that both schemas have.
fn check_types(written: &Schema, read: &Schema, format_version: u8) -> Result<(), String> {
    let rows = ColumnIndex::new(written);
    let columns = read.columns();
    for (at, column) in columns.iter().enumerate() {
        let Some(before) = rows.get(column.id) else {
            continue;
        };
        let parent_before = rows.ancestors(before).next().map(|parent| parent.id);
        let reason = if !can_become(before.kind, column.kind, format_version) {
            let from = name_of(before.kind);
            let to = name_of(column.kind);
            let more = if format_version < 3 { "" } else { PROMOTIONS_3 };
            format!(
                "its type can't change from {from} to {to}: the allowed promotions are {PROMOTIONS}{more}"
            )
        } else if parent_before != column.parent.map(|parent| columns[parent].id) {
            "it can't move into or out of a struct".to_owned()
        } else {
            continue;
        };
        return Err(format!("column {:?}: {reason}", full_name(&columns, at)));
    }
    Ok(())
}

/// The fields that are dates in `written` and timestamps in `read`.
pub(crate) fn dates_promoted_to_timestamps(written: &Schema, read: &Schema) -> Vec<i32> {
    let rows = ColumnIndex::new(written);
    let columns = read.columns().into_iter();
    let changed = columns.filter(|column| {
        let before = rows.get(column.id);
        before.is_some_and(|before| is_date(before.kind)) && !is_date(column.kind)
    });
    changed.map(|column| column.id).collect()
}

fn is_date(kind: ColumnType<'_>) -> bool {
    matches!(kind, ColumnType::Simple(name) if SimpleType::parse(name) == SimpleType::Date)
}

fn missing(format_version: u8) -> &'static str {
    match format_version {
        3.. => "a required column that is added to a table with rows needs an initial default",
        _ => {
            "a required column can't be added to a table with rows before format version 3, which has initial \
              defaults: make it optional"
        }
    }
}

fn name_of(kind: ColumnType<'_>) -> &str {
    match kind {
        ColumnType::Simple(name) => name,
        ColumnType::Struct => "struct",
        ColumnType::List => "list",
        ColumnType::Map => "map",
        ColumnType::Unknown => "an unsupported type",
    }
}

/// Whether it is the type `unknown`, which is always null and not stored in data files.
fn is_unknown(kind: ColumnType<'_>) -> bool {
    matches!(kind, ColumnType::Simple(name) if name.eq_ignore_ascii_case("unknown"))
}

fn can_become(from: ColumnType<'_>, to: ColumnType<'_>, format_version: u8) -> bool {
    match (from, to) {
        (from, _) if is_unknown(from) => true,
        (ColumnType::Simple(from), ColumnType::Simple(to)) => {
            is_promotion(from, to, format_version)
        }
        (from, to) => from == to,
    }
}

fn is_promotion(from: &str, to: &str, format_version: u8) -> bool {
    use SimpleType as T;
    let plain = |name: &str| name.to_ascii_lowercase().replace(' ', "");
    match (T::parse(from), T::parse(to)) {
        (T::Int, T::Long) | (T::Float, T::Double) => true,
        // Not in the specification, but PyIceberg allows it, and both types have the same bytes in files.
        (T::String, T::Binary) | (T::Binary, T::String) => true,
        (T::Fixed, T::Uuid) => plain(from) == "fixed[16]",
        (T::Date, T::Timestamp | T::TimestampNs) => format_version >= 3,
        (T::Decimal { precision: from, scale }, T::Decimal { precision: to, scale: new_scale }) => {
            scale == new_scale && from <= to
        }
        (T::Fixed, T::Fixed) => plain(from) == plain(to),
        // Parameters may be omitted when they have their default, which is not known here.
        (T::Other, T::Other) => {
            plain(from).split(['(', '[']).next() == plain(to).split(['(', '[']).next()
        }
        (from, to) => from == to,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promotions() {
        let check = |from: &str, to: &str, since: u8| {
            for version in 1..=3 {
                let is_good = is_promotion(from, to, version);
                assert_eq!(is_good, version >= since, "{from} to {to} in {version}");
            }
        };
        for (from, to) in [
            ("int", "long"),
            ("float", "double"),
            ("decimal(9, 2)", "decimal(18,2)"),
            ("decimal(9,2)", "decimal(9, 2)"),
            ("fixed[16]", "Fixed[16]"),
            ("string", "String"),
            ("string", "binary"),
            ("binary", "string"),
            ("fixed[16]", "uuid"),
            ("geometry", "geometry(OGC:CRS84)"),
        ] {
            check(from, to, 1);
        }
        check("date", "timestamp", 3);
        check("date", "timestamp_ns", 3);
        for (from, to) in [
            ("long", "int"),
            ("long", "string"),
            ("int", "double"),
            ("double", "float"),
            ("date", "timestamptz"),
            ("timestamp", "timestamptz"),
            ("timestamp", "date"),
            ("decimal(18, 2)", "decimal(9, 2)"),
            ("decimal(9, 2)", "decimal(18, 3)"),
            ("fixed[16]", "fixed[8]"),
            ("fixed[8]", "uuid"),
            ("uuid", "fixed[16]"),
            ("geometry", "variant"),
        ] {
            check(from, to, 4);
        }
    }
}
