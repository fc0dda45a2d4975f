//! Projects the columns of a data file onto the table's current schema, by the rules of the Iceberg specification.
//!
//! A column that a file lacks gets its identity partition value, its initial default, or null, in this order. Values are
//! never changed: a file with a value that the table's type can't hold is refused.

use super::identify::Identified;
use super::mode::RewriteMode;
use super::table_columns::TableColumns;
use super::target::unsupported;
use super::values::{cast_exactly, of_json, of_partition, truncate_to_micros};
use crate::arrays::{child_arrays, repeat, with_children};
use arrow::array::{Array, ArrayRef, StructArray, new_null_array};
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use arrow::error::ArrowError;
use lakeport_iceberg_format::Json;
use lakeport_table_read::matching::{Matcher, Rule, children, field_id};
use lakeport_table_read::{Error, variant};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// How the columns of one file become those of the table.
pub(super) struct Projection {
    parts: Vec<Part>,
    /// Top-level columns of the file that are read, in their order.
    pub(super) roots: Vec<usize>,
    /// Whether only a reader that knows Iceberg gets the table's values from the file: it lacks a column that is not
    /// null, or has dates for timestamps.
    pub(super) is_outdated: bool,
}

/// The values of columns that a file lacks, by field id.
pub(super) struct Lacking<'a> {
    /// The file's identity partition values.
    pub(super) partition: HashMap<i32, Option<&'a [u8]>>,
    pub(super) defaults: &'a HashMap<i32, Json>,
    pub(super) columns: &'a TableColumns,
}

struct Part {
    field: FieldRef,
    /// Its dotted name, for messages.
    path: String,
    origin: Origin,
}

enum Origin {
    /// One value for all rows.
    Constant(ArrayRef),
    /// A column of the file, by its position among its siblings.
    File(usize, Inner),
}

enum Inner {
    Primitive,
    /// Nanoseconds that the caller has agreed to lose.
    Truncated,
    /// A variant, which may be shredded.
    Variant,
    /// A column that must agree with this partition value.
    Partition(ArrayRef),
    /// The fields of a struct, the element of a list, or the key and value of a map.
    Nested(Vec<Part>),
}

struct Planner<'a> {
    lacking: &'a Lacking<'a>,
    by_name: &'a HashSet<i32>,
    mode: RewriteMode,
    is_outdated: bool,
}

impl Projection {
    /// Fails with [`Error::Unsupported`] if the file's types don't fit the table's.
    pub(super) fn new(
        target: &Schema,
        file: &Identified,
        lacking: &Lacking<'_>,
        mode: RewriteMode,
    ) -> Result<Self, Error> {
        let mut planner = Planner { lacking, by_name: &file.by_name, mode, is_outdated: false };
        let mut parts = planner.parts(target.fields(), &file.fields)?;
        let position = |part: &Part| match part.origin {
            Origin::File(at, _) => Some(at),
            Origin::Constant(_) => None,
        };
        let mut roots: Vec<usize> = parts.iter().filter_map(position).collect();
        roots.sort_unstable();
        for part in &mut parts {
            if let Origin::File(at, _) = &mut part.origin {
                // Only these are read.
                *at = roots.partition_point(|root| *root < *at);
            }
        }
        Ok(Self { parts, roots, is_outdated: planner.is_outdated })
    }

    /// The columns of the table, for some rows of the file. Fails with [`Error::Unsupported`] if a
    /// value would change.
    pub(super) fn read(&self, columns: &[ArrayRef], n_rows: usize) -> Result<Vec<ArrayRef>, Error> {
        let read = |part: &Part| {
            let column = part.read(columns, n_rows)?;
            if part.field.is_nullable() || column.null_count() == 0 {
                Ok(column)
            } else {
                unsupported(format!(
                    "required column '{}' has nulls; make the column optional",
                    part.path
                ))
            }
        };
        self.parts.iter().map(read).collect()
    }
}

impl Planner<'_> {
    fn parts(&mut self, target: &Fields, file: &Fields) -> Result<Vec<Part>, Error> {
        let matches = Matcher::new(target).match_fields(file, Rule::FieldId);
        let matches = matches.or_else(|twice| unsupported(format!("{twice}; replace the file")))?;
        let part = |(field, found): (&FieldRef, Option<usize>)| match found {
            Some(at) => self.present(field, at, file[at].data_type()),
            None => self.missing(field),
        };
        target.iter().zip(matches.columns).map(part).collect()
    }

    fn missing(&mut self, field: &FieldRef) -> Result<Part, Error> {
        let value = self.lacking.value(field)?;
        self.is_outdated |= value.is_valid(0);
        Ok(self.part(field, Origin::Constant(value)))
    }

    fn present(&mut self, field: &FieldRef, at: usize, found: &DataType) -> Result<Part, Error> {
        let id = field_id(field).unwrap_or_default();
        // For a column without a field id, the specification puts the partition value before the name mapping.
        let is_partition = self.by_name.contains(&id) && self.lacking.partition.contains_key(&id);
        let origin = match (is_partition, self.mode) {
            (true, RewriteMode::All { .. }) => return self.missing(field),
            (true, _) => Origin::File(at, Inner::Partition(self.lacking.value(field)?)),
            _ if *found == DataType::Null => Origin::Constant(new_null_array(field.data_type(), 1)),
            _ => Origin::File(at, self.inner(field, found)?),
        };
        Ok(self.part(field, origin))
    }

    fn part(&self, field: &FieldRef, origin: Origin) -> Part {
        Part { field: Arc::clone(field), path: self.lacking.path(field).to_owned(), origin }
    }

    fn inner(&mut self, target: &Field, found: &DataType) -> Result<Inner, Error> {
        use DataType as D;
        match (target.data_type(), found) {
            (wanted, D::Struct(_)) if *wanted == variant::data_type() => return Ok(Inner::Variant),
            (D::Struct(wanted), D::Struct(fields)) => {
                return Ok(Inner::Nested(self.parts(wanted, fields)?));
            }
            (D::List(_), D::List(_)) | (D::Map(..), D::Map(..)) => {
                let elements = children(target.data_type()).iter().zip(children(found)).enumerate();
                let parts = elements
                    .map(|(at, (wanted, found))| self.present(wanted, at, found.data_type()));
                return Ok(Inner::Nested(parts.collect::<Result<_, _>>()?));
            }
            (D::Timestamp(TimeUnit::Microsecond, _), D::Timestamp(TimeUnit::Nanosecond, _))
                if self.mode.truncates_timestamps() =>
            {
                return Ok(Inner::Truncated);
            }
            (wanted, found) if is_convertible(found, wanted) => {
                self.is_outdated |= *found == D::Date32 && wanted != found;
                return Ok(Inner::Primitive);
            }
            _ => {}
        }
        let path = self.lacking.path(target);
        let wanted = target.data_type();
        let found = type_name(found);
        let wanted = type_name(wanted);
        unsupported(format!(
            "column '{path}' is {found} in the file and {wanted} in the table; replace the file with one that has \
             the table's type"
        ))
    }
}

fn type_name(kind: &DataType) -> String {
    match kind {
        DataType::Struct(_) => "a struct".to_owned(),
        DataType::List(_) => "a list".to_owned(),
        DataType::Map(..) => "a map".to_owned(),
        primitive => primitive.to_string(),
    }
}

/// Whether values of one type mean the same in another. Each value is still checked when it is converted.
fn is_convertible(from: &DataType, to: &DataType) -> bool {
    use DataType as D;
    from == to
        || match (from, to) {
            (from, D::Int32 | D::Int64) => from.is_integer(),
            (D::Float16, D::Float32) | (D::Float16 | D::Float32, D::Float64) => true,
            (D::Utf8 | D::FixedSizeBinary(_), D::Binary) => true,
            (D::Binary, D::Utf8 | D::FixedSizeBinary(_)) => true,
            (D::Decimal128(_, scale) | D::Decimal256(_, scale), D::Decimal128(_, same)) => {
                scale == same
            }
            (D::Time32(_) | D::Time64(_), D::Time64(_)) => true,
            (D::Date32, D::Timestamp(_, None)) | (D::Timestamp(..), D::Timestamp(..)) => true,
            _ => false,
        }
}

impl Lacking<'_> {
    /// The value of a column in all rows of a file that lacks it, as an array of one row.
    pub(super) fn value(&self, field: &Field) -> Result<ArrayRef, Error> {
        let kind = field.data_type();
        let path = self.path(field);
        let id = field_id(field).unwrap_or_default();
        let default = self.defaults.get(&id).filter(|value| **value != Json::Null);
        let value = match (self.partition.get(&id), default, kind) {
            (Some(value), ..) => of_partition(*value, kind),
            // The fields of a default struct have their own defaults.
            (None, Some(Json::Object(given)), DataType::Struct(fields))
                if given.iter().next().is_none() =>
            {
                self.of_fields(fields)?
            }
            (None, Some(default), _) => of_json(default, kind),
            (None, None, DataType::Struct(fields)) if self.has_partition_value(fields) => {
                self.of_fields(fields)?
            }
            (None, None, _) if field.is_nullable() => Some(new_null_array(kind, 1)),
            (None, None, _) => {
                return unsupported(format!(
                    "the file lacks required column '{path}'; make the column optional, or replace the file"
                ));
            }
        };
        value.ok_or_else(|| Error::Unsupported {
            what: format!(
                "the file lacks column '{path}', whose partition value or default does not have the column's type; \
                 replace the file with one that has the column"
            ),
        })
    }

    fn of_fields(&self, fields: &Fields) -> Result<Option<ArrayRef>, Error> {
        let values = fields.iter().map(|field| self.value(field));
        let value = StructArray::try_new(fields.clone(), values.collect::<Result<_, _>>()?, None);
        Ok(value.ok().map(|value| Arc::new(value) as ArrayRef))
    }

    fn has_partition_value(&self, fields: &Fields) -> bool {
        fields.iter().any(|field| match field.data_type() {
            DataType::Struct(fields) => self.has_partition_value(fields),
            _ => field_id(field).is_some_and(|id| matches!(self.partition.get(&id), Some(Some(_)))),
        })
    }

    fn path<'f>(&'f self, field: &'f Field) -> &'f str {
        let path = field_id(field).and_then(|id| self.columns.path(id));
        path.unwrap_or(field.name())
    }
}

impl Part {
    fn read(&self, siblings: &[ArrayRef], n_rows: usize) -> Result<ArrayRef, Error> {
        match &self.origin {
            Origin::Constant(value) => repeat(value, n_rows).map_err(|error| self.unfit(&error)),
            Origin::File(at, inner) => {
                self.convert(siblings.get(*at).ok_or_else(misplaced)?, inner)
            }
        }
    }

    fn convert(&self, column: &ArrayRef, inner: &Inner) -> Result<ArrayRef, Error> {
        let kind = self.field.data_type();
        let path = &self.path;
        let converted = match inner {
            Inner::Primitive => match cast_exactly(column, kind) {
                Err(_) if is_nanos(column.data_type()) => return Err(loses_nanos(path)),
                converted => converted,
            },
            Inner::Variant => {
                return variant::unshred(path, column)
                    .or_else(|error| unsupported(error.to_string()));
            }
            Inner::Truncated => truncate_to_micros(column, kind),
            Inner::Partition(value) => {
                let expected = repeat(value, column.len()).map_err(|error| self.unfit(&error))?;
                if !cast_exactly(column, kind).is_ok_and(|found| *found == *expected) {
                    return unsupported(format!(
                        "the values of column '{path}' differ from the file's partition value; to replace them with \
                         the partition value, run `lakeport table maintenance run` with --rewrite-all"
                    ));
                }
                Ok(expected)
            }
            Inner::Nested(parts) => {
                let (stored, n_rows) = child_arrays(column);
                let parts = parts.iter().map(|part| part.read(stored, n_rows));
                with_children(column, kind, parts.collect::<Result<_, _>>()?)
            }
        };
        converted.map_err(|error| self.unfit(&error))
    }

    /// Arrow's message is left out where it may quote a value: the status is not limited to readers of the data.
    fn unfit(&self, error: &ArrowError) -> Error {
        let path = &self.path;
        let kind = self.field.data_type();
        let what = if kind.is_nested() {
            format!(
                "column '{path}' does not fit the table's schema ({error}); make its fields optional, or replace \
                 the file"
            )
        } else {
            format!(
                "column '{path}' has a value that {kind} can't hold; widen the column's type, or replace the file"
            )
        };
        Error::Unsupported { what }
    }
}

fn is_nanos(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(TimeUnit::Nanosecond, _))
}

/// The refusal of timestamps that their column can't hold exactly.
pub(super) fn loses_nanos(path: &str) -> Error {
    Error::Unsupported {
        what: format!(
            "column '{path}' has timestamps with digits below the microsecond, which a rewrite would lose; to \
             accept that, run `lakeport table maintenance run` with --rewrite-all --truncate-timestamps"
        ),
    }
}

fn misplaced() -> Error {
    Error::invalid_metadata("a data file's columns don't match its own schema".to_owned())
}
