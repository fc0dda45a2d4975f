//! Parquet's logical types that an Arrow schema can't express: UUID, variant, geometry and geography.

use super::WriteError;
use arrow::datatypes::Schema;
use lakeport_table_read::GeoType;
use lakeport_table_read::delta_schema::{Field, Kind};
use parquet::arrow::ArrowSchemaConverter;
use parquet::basic::LogicalType;
use parquet::errors::ParquetError;
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};
use std::sync::Arc;

/// The version of the variant encoding.
const VARIANT_VERSION: i8 = 1;

/// Finds the name of a field's type in its table, by its path in the file or by its field id.
type TypeName<'f, 'a> = &'f dyn Fn(&[&str], Option<i32>) -> Option<&'a str>;

/// The Parquet schema of files with these columns, which have their physical names in `schema`.
pub fn annotated_schema(
    schema: &Schema,
    columns: &[Field],
) -> Result<SchemaDescriptor, WriteError> {
    let newer = Vec::from_iter(columns.iter().filter(|c| c.has_variant_or_geo()).cloned());
    Ok(annotate(schema, &|path, _| find(&newer, path).map(Field::type_name))?)
}

fn find<'a>(columns: &'a [Field], path: &[&str]) -> Option<&'a Field> {
    let (name, rest) = path.split_first()?;
    let column = columns.iter().find(|column| column.physical == *name)?;
    match (&column.kind, rest) {
        (_, []) => Some(column),
        // These have a repeated group in between.
        (Kind::Array(_) | Kind::Map(_), [_, rest @ ..]) | (_, rest) => {
            find(column.children(), rest)
        }
    }
}

pub(crate) fn annotate(
    schema: &Schema,
    type_name: TypeName<'_, '_>,
) -> Result<SchemaDescriptor, ParquetError> {
    let plain = ArrowSchemaConverter::new().convert(schema)?;
    Ok(SchemaDescriptor::new(annotated(&plain.root_schema_ptr(), &[], type_name)?))
}

fn logical_type(name: &str) -> Option<LogicalType> {
    match name.to_ascii_lowercase().as_str() {
        "uuid" => Some(LogicalType::Uuid),
        "variant" => Some(LogicalType::variant(Some(VARIANT_VERSION))),
        _ => GeoType::parse(name).map(GeoType::logical_type),
    }
}

fn annotated(
    kind: &TypePtr,
    path: &[&str],
    type_name: TypeName<'_, '_>,
) -> Result<TypePtr, ParquetError> {
    let info = kind.get_basic_info();
    let id = info.has_id().then(|| info.id());
    let logical = type_name(path, id).and_then(logical_type);
    if let Type::PrimitiveType { physical_type, type_length, .. } = **kind {
        if logical.is_none() {
            return Ok(Arc::clone(kind));
        }
        let leaf = Type::primitive_type_builder(kind.name(), physical_type)
            .with_logical_type(logical)
            .with_length(type_length)
            .with_repetition(info.repetition())
            .with_id(id);
        return leaf.build().map(Arc::new);
    }
    let fields = kind.get_fields().iter();
    let fields = fields.map(|field| annotated(field, &[path, &[field.name()]].concat(), type_name));
    let mut group = Type::group_type_builder(kind.name())
        .with_fields(fields.collect::<Result<_, _>>()?)
        .with_logical_type(logical.or_else(|| info.logical_type_ref().cloned()))
        .with_converted_type(info.converted_type())
        .with_id(id);
    if info.has_repetition() {
        group = group.with_repetition(info.repetition());
    }
    group.build().map(Arc::new)
}
