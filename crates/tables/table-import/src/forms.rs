//! How Parquet files store values, and how tables want them stored.
//!
//! Parquet has several forms for most types, and both table formats name one for each. Engines go by that, and not by what
//! a file says: Spark takes times in milliseconds for such in microseconds.

use super::Format;
use super::columns::timestamp_type;
use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use parquet::basic::{ConvertedType, LogicalType, Repetition, Type as Physical};
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor, ColumnPath, SchemaDescriptor, Type};
use std::collections::{HashMap, HashSet};
use std::slice::Iter;
use std::sync::Arc;

/// What a file is written again with.
#[derive(Debug)]
pub(super) struct Reencode {
    pub(super) schema: Schema,
    /// What is in the way of taking it as it is, for people.
    pub(super) why: String,
}

/// Compares the forms in a file with those that a table wants; `None` if it can have the file as it is. `schema` is what
/// Arrow makes of `file`, and `local` are its timestamps without a zone.
pub(super) fn reencode(
    schema: &Schema,
    file: &SchemaDescriptor,
    local: &HashSet<ColumnPath>,
    format: Format,
) -> Option<Reencode> {
    let mut why = None;
    let schema = with_types(schema, file.columns(), |column, data_type, leaf| {
        let (how, data_type) = other_form(data_type, leaf, local)?;
        why.get_or_insert_with(|| format!("column '{column}' uses {how}"));
        Some(data_type)
    });
    // Delta knows the old forms of lists, too.
    let mut parts = file.root_schema().get_fields().iter();
    let old = parts.find(|part| format == Format::Iceberg && !is_standard(part));
    let why = why.or_else(|| {
        let column = old?.name();
        Some(format!("column '{column}' uses a legacy list encoding"))
    })?;
    Some(Reencode { schema, why })
}

/// The schema that the rows of a file are read with, if some of its `leaves` need `types` other than Arrow's own choice.
pub(super) fn to_read(
    schema: &Schema,
    leaves: &[ColumnDescPtr],
    types: &HashMap<ColumnPath, DataType>,
) -> Option<Schema> {
    let change = |_: &str, _: &DataType, leaf: &ColumnDescriptor| types.get(leaf.path()).cloned();
    (!types.is_empty()).then(|| with_types(schema, leaves, change))
}

/// How a column of simple values is stored, if that is not as tables want it, and the type that it gets then: the next
/// wider one, or microseconds.
fn other_form(
    data_type: &DataType,
    leaf: &ColumnDescriptor,
    local: &HashSet<ColumnPath>,
) -> Option<(&'static str, DataType)> {
    let physical = leaf.physical_type();
    let converted = leaf.converted_type();
    let micros = |is_local| timestamp_type(TimeUnit::Microsecond, is_local);
    let time = |zone: &Option<_>| micros(zone.is_none());
    let time_of_day = DataType::Time64(TimeUnit::Microsecond);
    Some(match data_type {
        _ if physical == Physical::INT96 => {
            ("INT96 timestamps", micros(local.contains(leaf.path())))
        }
        DataType::Timestamp(TimeUnit::Millisecond, zone) => ("millisecond timestamps", time(zone)),
        DataType::Timestamp(TimeUnit::Nanosecond, zone) => ("nanosecond timestamps", time(zone)),
        DataType::Time32(_) => ("millisecond times", time_of_day),
        DataType::Time64(TimeUnit::Nanosecond) => ("nanosecond times", time_of_day),
        DataType::UInt8 => ("unsigned integers", DataType::Int16),
        DataType::UInt16 => ("unsigned integers", DataType::Int32),
        DataType::UInt32 => ("unsigned integers", DataType::Int64),
        DataType::UInt64 => ("unsigned integers", DataType::Decimal128(20, 0)),
        DataType::Float16 => ("FLOAT16", DataType::Float32),
        DataType::Null => ("the NULL type", DataType::Null),
        DataType::Decimal128(..) if physical == Physical::BYTE_ARRAY => {
            ("BYTE_ARRAY decimals", data_type.clone())
        }
        DataType::Utf8 if converted != ConvertedType::UTF8 => ("the JSON type", DataType::Utf8),
        DataType::Binary if converted == ConvertedType::ENUM => ("the ENUM type", DataType::Utf8),
        DataType::Binary
            if leaf.logical_type_ref().is_some() || converted != ConvertedType::NONE =>
        {
            ("an annotated binary type", DataType::Binary)
        }
        _ => return None,
    })
}

/// The same columns, with other types for some simple values. `leaves` are those of the file in their order. `change` gets
/// the name of the column at the top, too.
fn with_types(
    schema: &Schema,
    leaves: &[ColumnDescPtr],
    mut change: impl FnMut(&str, &DataType, &ColumnDescriptor) -> Option<DataType>,
) -> Schema {
    let mut leaves = leaves.iter();
    let fields = schema.fields().iter().map(|field| {
        let mut change = |data_type: &_, leaf: &_| change(field.name(), data_type, leaf);
        with_type(field, &mut leaves, &mut change)
    });
    Schema::new(fields.collect::<Vec<FieldRef>>())
}

fn with_type(
    field: &Field,
    leaves: &mut Iter<'_, ColumnDescPtr>,
    change: &mut dyn FnMut(&DataType, &ColumnDescriptor) -> Option<DataType>,
) -> FieldRef {
    let mut inner = |field: &FieldRef| with_type(field, leaves, change);
    let data_type = match field.data_type() {
        DataType::List(element) => DataType::List(inner(element)),
        DataType::Map(entries, is_sorted) => DataType::Map(inner(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(inner).collect()),
        simple => {
            let changed = leaves.next().and_then(|leaf| change(simple, leaf));
            changed.unwrap_or_else(|| simple.clone())
        }
    };
    // Without its metadata, which may hold the id of a column in another table.
    Arc::new(Field::new(field.name(), data_type, field.is_nullable()))
}

/// Whether lists and maps in a part of a schema have the form of today. Old writers had others, which leave no place for
/// ids.
fn is_standard(part: &Type) -> bool {
    let info = part.get_basic_info();
    if info.has_repetition() && info.repetition() == Repetition::REPEATED {
        return false;
    }
    if !part.is_group() {
        return true;
    }
    let are_standard = |group: &Type| group.get_fields().iter().all(|part| is_standard(part));
    let n_inner = match (info.logical_type_ref(), info.converted_type()) {
        (Some(LogicalType::List), _) | (None, ConvertedType::LIST) => 1,
        (Some(LogicalType::Map), _) | (None, ConvertedType::MAP) => 2,
        _ => return are_standard(part),
    };
    match part.get_fields() {
        [entries] if entries.is_group() => {
            let name = entries.name();
            let is_element = n_inner == 1 && (name == "array" || name.ends_with("_tuple"));
            !is_element && entries.get_fields().len() == n_inner && are_standard(entries)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parquet::arrow::parquet_to_arrow_schema;
    use parquet::schema::parser::parse_message_type;

    fn moment() -> DataType {
        timestamp_type(TimeUnit::Microsecond, false)
    }

    fn file(columns: &str) -> SchemaDescriptor {
        let schema = parse_message_type(&format!("message m {{ {columns} }}")).unwrap();
        SchemaDescriptor::new(Arc::new(schema))
    }

    fn reencode_of(columns: &str, format: Format) -> Option<Reencode> {
        let file = file(columns);
        let schema = parquet_to_arrow_schema(&file, None).unwrap();
        reencode(&schema, &file, &HashSet::new(), format)
    }

    #[test]
    fn forms_that_tables_have() {
        for columns in [
            "optional boolean a; optional float b; optional double c;",
            "optional int32 a; optional int32 b (INT_8); optional int32 c (INTEGER(16,true));",
            "optional int64 a; optional int64 b (INT_64); optional int32 c (DATE);",
            "optional int64 a (TIMESTAMP(MICROS,true)); optional int64 b (TIMESTAMP_MICROS);",
            "optional int64 a (TIMESTAMP(MICROS,false)); optional int64 b (TIME(MICROS,true));",
            "optional int32 a (DECIMAL(9,2)); optional int64 b (DECIMAL(18,2));",
            "optional fixed_len_byte_array(16) a (DECIMAL(38,2)); optional binary b (UTF8);",
            "optional fixed_len_byte_array(16) a (UUID); optional binary b; required binary c (STRING);",
            "optional group a (LIST) { repeated group list { optional int32 element; } }",
            "optional group a (MAP) { repeated group key_value { required int32 key; optional int32 value; } }",
        ] {
            for format in [Format::Iceberg, Format::Delta] {
                let reencode = reencode_of(columns, format);
                assert!(reencode.is_none(), "{columns}: {reencode:?}");
            }
        }
    }

    #[test]
    fn forms_that_tables_do_not_have() {
        let check = |column: &str, expected: DataType, how: &str| {
            for format in [Format::Iceberg, Format::Delta] {
                let columns = format!("required int32 a; optional {column}; optional binary b;");
                let Reencode { schema, why } = reencode_of(&columns, format).unwrap();
                let types = schema.fields().iter().map(|field| field.data_type().clone());
                let types: Vec<_> = types.collect();
                let others = (DataType::Int32, DataType::Binary);
                assert_eq!(types, [others.0, expected.clone(), others.1], "{column}");
                assert!(why.contains("'t'") && why.contains(how), "{column}: {why}");
            }
        };
        let local = DataType::Timestamp(TimeUnit::Microsecond, None);
        let time_of_day = DataType::Time64(TimeUnit::Microsecond);
        check("int64 t (TIMESTAMP(MILLIS,true))", moment(), "millisecond");
        check("int64 t (TIMESTAMP_MILLIS)", moment(), "millisecond");
        check("int64 t (TIMESTAMP(MILLIS,false))", local.clone(), "millisecond");
        check("int64 t (TIMESTAMP(NANOS,false))", local, "nanosecond");
        check("int96 t", moment(), "INT96");
        check("int32 t (TIME(MILLIS,true))", time_of_day.clone(), "millisecond");
        check("int64 t (TIME(NANOS,true))", time_of_day, "nanosecond");
        check("int32 t (UINT_32)", DataType::Int64, "unsigned");
        check("int64 t (INTEGER(64,false))", DataType::Decimal128(20, 0), "unsigned");
        check("binary t (DECIMAL(9,2))", DataType::Decimal128(9, 2), "decimals");
        check("binary t (JSON)", DataType::Utf8, "JSON");
        check("binary t (ENUM)", DataType::Utf8, "ENUM");
        check("binary t (BSON)", DataType::Binary, "annotated");
    }

    #[test]
    fn inside_of_lists() {
        let columns = "optional group a (LIST) { repeated group list { optional group element {
                           optional int32 x = 7; optional int96 y = 8; } } }
                       optional int64 b;";
        let Reencode { schema, why } = reencode_of(columns, Format::Delta).unwrap();
        let rendered = format!("{schema:?}");
        assert!(why.contains("'a'") && !rendered.contains("field_id"), "{why} {rendered}");
        let file = file(columns);
        let by_itself = parquet_to_arrow_schema(&file, None).unwrap();
        let types = HashMap::from([(file.column(1).path().clone(), moment())]);
        let read = to_read(&by_itself, file.columns(), &types).unwrap();
        assert_eq!(read.field(0).data_type(), schema.field(0).data_type());
        assert!(to_read(&by_itself, file.columns(), &HashMap::new()).is_none());
    }

    #[test]
    fn old_lists_are_for_delta_only() {
        for column in [
            "optional group l (LIST) { repeated int32 element; }",
            "optional group l (LIST) { repeated group array { optional int32 x; } }",
            "repeated int32 l;",
        ] {
            let why = reencode_of(column, Format::Iceberg).unwrap().why;
            assert!(why.contains("'l'"), "{column}: {why}");
            assert!(reencode_of(column, Format::Delta).is_none(), "{column}");
        }
    }
}
