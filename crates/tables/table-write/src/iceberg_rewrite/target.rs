//! The columns of a table as new files have them.

use crate::data_file::annotate;
use arrow::datatypes::{
    DataType, Field, FieldRef, Fields, Schema as ArrowSchema, SchemaRef, TimeUnit,
};
use lakeport_iceberg_format::{Column, ColumnType, Schema, SimpleType};
use lakeport_table_read::matching::field_id;
use lakeport_table_read::{Error, GeoType, variant};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use parquet::schema::types::SchemaDescriptor;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The columns that keep a row's identity and age when it moves to another file.
const LINEAGE: [(&str, i32); 2] =
    [("_row_id", 2_147_483_540), ("_last_updated_sequence_number", 2_147_483_539)];

/// Bytes of a UUID.
const UUID_BYTES: i32 = 16;

pub(super) struct Target {
    /// Each column with its id. The last two are those of [`LINEAGE`], if there are any.
    pub(super) schema: SchemaRef,
    pub(super) descriptor: SchemaDescriptor,
    pub(super) has_lineage: bool,
}

impl Target {
    /// For the columns of a schema. Those in `names` get the name given there instead of their
    /// current one. Fails with [`Error::Unsupported`] for a column whose values can't be written as
    /// they are.
    pub(super) fn new(
        schema: &Schema,
        has_lineage: bool,
        names: &HashMap<i32, String>,
    ) -> Result<Self, Error> {
        Self::build(schema, has_lineage, names, None)
    }

    /// For shared copies of the columns with these field ids.
    pub(super) fn of_columns(schema: &Schema, ids: &HashSet<i32>) -> Result<Self, Error> {
        Self::build(schema, false, &HashMap::new(), Some(ids))
    }

    fn build(
        schema: &Schema,
        has_lineage: bool,
        names: &HashMap<i32, String>,
        shared: Option<&HashSet<i32>>,
    ) -> Result<Self, Error> {
        let is_wanted = |id: i32| shared.is_none_or(|ids| ids.contains(&id));
        let columns = schema.columns();
        let mut children = vec![Vec::new(); columns.len() + 1];
        for (at, column) in columns.iter().enumerate().filter(|(_, c)| is_wanted(c.id)) {
            // A table's own files don't store a column of the type `unknown`, which is always null.
            if shared.is_some() || !is_unknown(column) {
                children[column.parent.unwrap_or(columns.len())].push(at);
            }
        }
        let walk = Walk { columns: &columns, children: &children, names };
        let mut fields: Vec<FieldRef> = walk.fields(columns.len())?.to_vec();
        if fields.is_empty() {
            return unsupported("a table without columns".to_owned());
        }
        if has_lineage {
            for (name, id) in LINEAGE {
                if fields.iter().any(|field| field.name() == name) {
                    return unsupported(format!("it has a column with the reserved name '{name}'"));
                }
                fields.push(Arc::new(with_id(Field::new(name, DataType::Int64, true), id)));
            }
        }
        let schema = ArrowSchema::new(fields);
        let types = columns.iter().filter_map(|column| match column.kind {
            ColumnType::Simple(name) => Some((column.id, name)),
            _ => None,
        });
        let types: HashMap<i32, &str> = types.collect();
        let descriptor = annotate(&schema, &|_, id| types.get(&id?).copied());
        Ok(Self {
            schema: Arc::new(schema),
            descriptor: descriptor.map_err(|error| Error::Unsupported {
                what: format!("its columns can't be written as Parquet: {error}"),
            })?,
            has_lineage,
        })
    }
}

/// The column with this id, if only structs enclose it, and its positions from the top level down.
pub(super) fn find_field(fields: &Fields, id: i32) -> Option<(Vec<usize>, &Field)> {
    fields.iter().enumerate().find_map(|(at, field)| {
        let (mut positions, found) = match field.data_type() {
            _ if field_id(field) == Some(id) => (Vec::new(), field.as_ref()),
            DataType::Struct(fields) => find_field(fields, id)?,
            _ => return None,
        };
        positions.insert(0, at);
        Some((positions, found))
    })
}

pub(super) fn with_id(field: Field, id: i32) -> Field {
    let id = (PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string());
    field.with_metadata(HashMap::from([id]))
}

pub(super) fn unsupported<T>(what: String) -> Result<T, Error> {
    Err(Error::Unsupported { what })
}

struct Walk<'a> {
    columns: &'a [Column<'a>],
    /// What is in a column, by its index; last, what is at the top.
    children: &'a [Vec<usize>],
    names: &'a HashMap<i32, String>,
}

impl Walk<'_> {
    fn fields(&self, holder: usize) -> Result<Fields, Error> {
        let fields = self.children[holder].iter();
        fields.map(|at| self.field(*at).map(Arc::new)).collect()
    }

    fn field(&self, at: usize) -> Result<Field, Error> {
        let column = &self.columns[at];
        let odd = || unsupported(format!("column '{}' of an unknown type", column.name));
        let kind = match column.kind {
            _ if is_unknown(column) => DataType::Utf8,
            ColumnType::Simple(name) => match simple(name) {
                Some(kind) => kind,
                None => {
                    let what = format!(
                        "column '{}' has type {name}, which compaction can't write; compact the table with an engine",
                        column.name
                    );
                    return unsupported(what);
                }
            },
            ColumnType::Struct => match self.fields(at)? {
                fields if fields.is_empty() => return odd(),
                fields => DataType::Struct(fields),
            },
            ColumnType::List => match &self.fields(at)?[..] {
                [element] => DataType::List(Arc::clone(element)),
                _ => return odd(),
            },
            ColumnType::Map => match self.fields(at)? {
                entry if entry.len() == 2 => {
                    let entry = Field::new("key_value", DataType::Struct(entry), false);
                    DataType::Map(Arc::new(entry), false)
                }
                _ => return odd(),
            },
            ColumnType::Unknown => return odd(),
        };
        let name = self.names.get(&column.id).map_or(column.name, String::as_str);
        Ok(with_id(Field::new(name, kind, !column.required), column.id))
    }
}

fn is_unknown(column: &Column<'_>) -> bool {
    matches!(column.kind, ColumnType::Simple(name) if name.eq_ignore_ascii_case("unknown"))
}

/// How values of a type are held; `None` for types that aren't known well enough to write them.
fn simple(name: &str) -> Option<DataType> {
    let utc = || Some("UTC".into());
    Some(match SimpleType::parse(name) {
        SimpleType::Boolean => DataType::Boolean,
        SimpleType::Int => DataType::Int32,
        SimpleType::Long => DataType::Int64,
        SimpleType::Float => DataType::Float32,
        SimpleType::Double => DataType::Float64,
        SimpleType::Decimal { precision, scale } => {
            DataType::Decimal128(precision, scale.try_into().ok()?)
        }
        SimpleType::Date => DataType::Date32,
        SimpleType::Time => DataType::Time64(TimeUnit::Microsecond),
        SimpleType::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
        SimpleType::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, utc()),
        SimpleType::TimestampNs => DataType::Timestamp(TimeUnit::Nanosecond, None),
        SimpleType::TimestampTzNs => DataType::Timestamp(TimeUnit::Nanosecond, utc()),
        SimpleType::String => DataType::Utf8,
        SimpleType::Uuid => DataType::FixedSizeBinary(UUID_BYTES),
        SimpleType::Fixed => {
            let len = name.split_once('[')?.1.strip_suffix(']')?;
            DataType::FixedSizeBinary(len.trim().parse().ok()?)
        }
        SimpleType::Binary => DataType::Binary,
        SimpleType::Other if name.eq_ignore_ascii_case("variant") => variant::data_type(),
        SimpleType::Other => GeoType::parse(name).map(|_| DataType::Binary)?,
    })
}
