//! Finds a table's columns in a data file, and gives them the names and types that recipients get.

use arrow::array::{Array, ArrayRef, AsArray, StringArray, StructArray, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Fields, TimeUnit};
use arrow::error::ArrowError;
use lakeport_table_read::delta_schema::{Field, Kind};
use lakeport_table_read::matching::{Matcher, Rule, children, field_id};
use lakeport_table_read::variant::unshred;
use lakeport_table_write::arrays::{child_arrays, with_children};
use std::sync::Arc;
use uuid::Uuid;

/// The positions of columns among the fields of a file, or of a struct in it. Columns have ids only where files are read
/// by field id, so one rule serves all column mapping modes.
pub fn locate<'a>(
    columns: impl IntoIterator<Item = &'a Field>,
    stored: &Fields,
) -> Result<Vec<Option<usize>>, ArrowError> {
    let matches =
        Matcher::new(columns.into_iter().map(Field::key)).match_fields(stored, Rule::FieldId);
    let matches = matches
        .map_err(|twice| ArrowError::SchemaError(format!("{twice}; write its rows again")))?;
    Ok(matches.columns)
}

/// Refuses fields without any ids for columns that are read by id. Delta allows nulls instead, which would hide the fault.
pub fn require_ids<'a>(
    columns: impl IntoIterator<Item = &'a Field>,
    stored: &Fields,
) -> Result<(), ArrowError> {
    match columns.into_iter().find(|column| column.id.is_some()) {
        Some(column) if stored.iter().all(|found| field_id(found).is_none()) => {
            Err(ArrowError::SchemaError(format!(
                "column '{}' is read by field id, and the file has none there; write its rows again",
                column.name
            )))
        }
        _ => Ok(()),
    }
}

/// The values of a column that [`locate`] has looked for in `rows`. Null if it is missing there.
pub fn column(
    field: &Field,
    target: &DataType,
    rows: &StructArray,
    position: Option<usize>,
) -> Result<ArrayRef, ArrowError> {
    match position {
        Some(at) => convert(field, target, rows.column(at)),
        None => Ok(new_null_array(target, rows.len())),
    }
}

fn convert(field: &Field, target: &DataType, stored: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let mismatch = || {
        let name = &field.name;
        let found = stored.data_type();
        ArrowError::CastError(format!("column '{name}' is stored as {found}"))
    };
    if *stored.data_type() == DataType::Null {
        return Ok(new_null_array(target, stored.len()));
    }
    let targets = children(target);
    let converted: Result<_, _> = match (&field.kind, stored.data_type()) {
        (Kind::Variant(_), _) => return unshred(&field.name, stored),
        (Kind::Struct(fields), DataType::Struct(_)) => {
            let rows = stored.as_struct();
            require_ids(fields, rows.fields())?;
            let columns = fields.iter().zip(targets).zip(locate(fields, rows.fields())?);
            columns
                .map(|((field, target), at)| column(field, target.data_type(), rows, at))
                .collect()
        }
        (Kind::Array(_), DataType::List(_)) | (Kind::Map(_), DataType::Map(..)) => {
            let elements = field.children().iter().zip(targets).zip(child_arrays(stored).0);
            elements
                .map(|((field, target), stored)| convert(field, target.data_type(), stored))
                .collect()
        }
        // Arrow's own message may quote a value.
        (Kind::Primitive(_), _) => return primitive(stored, target).ok_or_else(mismatch),
        _ => return Err(mismatch()),
    };
    with_children(stored, target, converted?)
}

pub(crate) fn cast(values: &ArrayRef, target: &DataType) -> Option<ArrayRef> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    cast_with_options(values, target, &strict).ok()
}

/// Widens values. `None` for a type that does not widen to the target, or a value that does not fit.
pub fn primitive(stored: &ArrayRef, target: &DataType) -> Option<ArrayRef> {
    use DataType as D;
    match (stored.data_type(), target) {
        (from, to) if from == to => Some(Arc::clone(stored)),
        // With a zone or without, the stored number stays the same.
        (D::Timestamp(_, zone), D::Timestamp(..)) => {
            let micros = cast(stored, &D::Timestamp(TimeUnit::Microsecond, zone.clone()))?;
            cast(&cast(&micros, &D::Int64)?, target)
        }
        (D::Date32, D::Timestamp(..)) => {
            let midnights = cast(stored, &D::Timestamp(TimeUnit::Microsecond, None))?;
            primitive(&midnights, target)
        }
        (D::Timestamp(TimeUnit::Nanosecond, zone), D::Utf8) => {
            let times = stored.as_primitive::<arrow::datatypes::TimestampNanosecondType>().iter();
            let texts = times.map(|nanos| Some(text_of_nanos(nanos?, zone.is_some())));
            Some(Arc::new(texts.collect::<StringArray>()))
        }
        (D::FixedSizeBinary(16), D::Utf8) => {
            let text = |bytes: &[u8]| Some(Uuid::from_slice(bytes).ok()?.to_string());
            let uuids = stored.as_fixed_size_binary().iter();
            let uuids: StringArray = uuids.map(|bytes| text(bytes?)).collect();
            Some(Arc::new(uuids))
        }
        (from, to) if from.is_integer() && to.is_numeric() && *to != D::Float32 => cast(stored, to),
        (
            D::Decimal32(_, from)
            | D::Decimal64(_, from)
            | D::Decimal128(_, from)
            | D::Decimal256(_, from),
            D::Decimal128(_, to),
        ) if from <= to => cast(stored, target),
        (D::Float32, D::Float64)
        | (D::Binary | D::Time64(_), D::Utf8)
        | (D::Utf8 | D::FixedSizeBinary(_), D::Binary) => cast(stored, target),
        _ => None,
    }
}

/// A nanosecond timestamp, which Delta lacks, in ISO 8601. It always has nine decimals, so texts sort as their values do.
pub(crate) fn text_of_nanos(nanos: i64, is_utc: bool) -> String {
    let time = chrono::DateTime::from_timestamp_nanos(nanos).format("%Y-%m-%dT%H:%M:%S%.9f");
    format!("{time}{}", if is_utc { "Z" } else { "" })
}

/// A partition value of a Delta table, as one row. Times without a zone are in UTC.
pub fn of_partition(text: Option<&str>, target: &DataType) -> Option<ArrayRef> {
    match text.filter(|text| !text.is_empty()) {
        None => Some(new_null_array(target, 1)),
        Some(text) => cast(&(Arc::new(StringArray::from(vec![text])) as ArrayRef), target),
    }
}

/// Whether a reader that goes by names gets these columns from a file as they are, and nothing else is in it. With
/// `needs_all`, the file must have them all, in this order.
pub fn is_plain(columns: &[(&Field, &DataType)], stored: &Fields, needs_all: bool) -> bool {
    let mut n_found = 0;
    let mut last = None;
    let mut is_reordered = false;
    let Ok(positions) = locate(columns.iter().map(|(field, _)| *field), stored) else {
        return false;
    };
    for ((field, target), at) in columns.iter().zip(positions) {
        let Some(at) = at else {
            continue;
        };
        if *stored[at].name() != field.name || !has_type(field, target, stored[at].data_type()) {
            return false;
        }
        is_reordered |= last.replace(at) > Some(at);
        n_found += 1;
    }
    // Clients fill in and reorder columns, but some get lists and maps wrong when they do.
    let is_flat = columns.iter().all(|(_, target)| !target.is_nested());
    let has_all = n_found == columns.len() && !is_reordered;
    n_found == stored.len() && (has_all || (is_flat && !needs_all))
}

/// Whether a file has no other columns than these, and each of its structs has exactly the schema's fields. An overwrite
/// of some rows can drop columns from a schema without column mapping, and keep files that have them. Clients fill in
/// missing columns, but not missing fields of a struct.
pub fn has_only(fields: &[Field], stored: &Fields) -> bool {
    let matches = Matcher::new(fields.iter().map(Field::key)).match_fields(stored, Rule::Name);
    matches.is_ok_and(|matches| {
        let mut found = matches.fields.iter().zip(stored);
        found.all(|(matched, found)| {
            matched.column.is_some_and(|at| has_only_nested(&fields[at], found.data_type()))
        })
    })
}

fn has_only_nested(field: &Field, stored: &DataType) -> bool {
    match (&field.kind, stored) {
        (Kind::Struct(fields), DataType::Struct(stored)) => {
            let names = fields.iter().map(|field| &field.name);
            names.eq(stored.iter().map(|found| found.name())) && has_only(fields, stored)
        }
        (Kind::Array(_), DataType::List(_)) | (Kind::Map(_), DataType::Map(..)) => {
            let mut elements = field.children().iter().zip(children(stored));
            elements.all(|(element, found)| has_only_nested(element, found.data_type()))
        }
        _ => !stored.is_nested(),
    }
}

fn has_type(field: &Field, target: &DataType, stored: &DataType) -> bool {
    use DataType as D;
    let fields = field.children();
    let found = children(stored);
    let is_same_layout = match (target, stored) {
        (D::Struct(_), D::Struct(stored)) => {
            let is_in_order = |at: Vec<_>| at.into_iter().eq((0..stored.len()).map(Some));
            fields.iter().map(|f| &f.name).eq(stored.iter().map(|f| f.name()))
                && locate(fields, stored).is_ok_and(is_in_order)
        }
        (D::List(_), D::List(_)) | (D::Map(..), D::Map(..)) => fields.len() == found.len(),
        _ => return target == stored,
    };
    let mut nested = fields.iter().zip(children(target)).zip(found);
    is_same_layout
        && nested
            .all(|((field, target), found)| has_type(field, target.data_type(), found.data_type()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::datatypes::Field as ArrowField;
    use lakeport_table_read::delta_schema::LocalTimes;

    fn file(names: &[&str]) -> Fields {
        names.iter().map(|name| ArrowField::new(*name, DataType::Int64, true)).collect()
    }

    #[test]
    fn a_field_that_differs_in_case_from_a_stored_column_is_withheld() {
        let columns = [Field::primitive("ab", "long")];
        assert!(has_only(&columns, &file(&["AB"])));
        assert!(!has_only(&columns, &file(&["AB", "ab"])));
        assert_eq!(locate(&columns, &file(&["AB", "ab"])).unwrap(), [Some(1)]);
        assert!(locate(&columns, &file(&["AB", "Ab"])).is_err());
    }

    #[test]
    fn a_self_contained_file_has_all_columns_in_order() {
        let a = Field::primitive("a", "long");
        let b = Field::primitive("b", "long");
        let columns = [(&a, &DataType::Int64), (&b, &DataType::Int64)];
        assert!(is_plain(&columns, &file(&["a", "b"]), true));
        for other in [file(&["a"]), file(&["b", "a"])] {
            assert!(is_plain(&columns, &other, false) && !is_plain(&columns, &other, true));
        }
    }

    #[test]
    fn a_column_with_an_id_is_not_read_by_name() {
        let inner = Field { id: Some(2), ..Field::primitive("x", "long") };
        assert!(!is_plain(&[(&inner, &DataType::Int64)], &file(&["x"]), false));
        let outer = Field { kind: Kind::Struct(vec![inner]), ..Field::primitive("s", "") };
        let target = outer.to_arrow(LocalTimes::Kept).unwrap();
        let stored = new_null_array(&DataType::Struct(file(&["x"])), 1);
        assert!(!has_type(&outer, target.data_type(), stored.data_type()));
        let refused = convert(&outer, target.data_type(), &stored).unwrap_err().to_string();
        assert!(refused.contains("'x' is read by field id"), "{refused}");
    }
}
