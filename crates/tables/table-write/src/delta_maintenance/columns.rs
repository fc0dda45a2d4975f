//! The columns of a compacted file.
//!
//! [`FileShape`] reads most of them. Variants, which may be shredded, and the hidden columns of row tracking come from a
//! second reader of the same file, which follows the first.

use crate::annotated_schema;
use crate::arrays::{child_arrays, with_children};
use crate::delta_commit::OldFile;
use crate::delta_features::ROW_TRACKING_COLUMNS;
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, new_null_array,
};
use arrow::compute::{CastOptions, cast_with_options, filter_record_batch};
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type, Schema, SchemaRef};
use arrow::error::ArrowError;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::low_level::{
    Batches, Calendar, FileShape, ParquetFile, is_int96, open_parquet, read_as_micros, read_footer,
};
use lakeport_table_read::matching::{children, field_id};
use lakeport_table_read::variant::unshred;
use lakeport_table_read::{Error, TableMetadata, TableSchema, delta_schema};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::basic::LogicalType;
use parquet::file::metadata::{KeyValue, ParquetMetaData};
use parquet::schema::types::{SchemaDescriptor, Type};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct Columns {
    /// The table's columns.
    pub(super) shape: FileShape,
    /// What the first reader reads of them.
    plain: FileShape,
    /// The names of the hidden columns of row tracking, even if it is no longer enabled.
    pub(super) hidden: Vec<String>,
    keeps_row_ids: bool,
    /// The table's columns, followed by the hidden ones if they are kept.
    pub(super) schema: SchemaRef,
    /// The same with the annotations of variants.
    pub(super) descriptor: SchemaDescriptor,
}

impl Columns {
    pub(super) fn new(
        shape: FileShape,
        table: &TableMetadata,
        keeps_row_ids: bool,
    ) -> Result<Self, Error> {
        let mut fields = shape.arrow.fields().to_vec();
        let mut hidden = Vec::new();
        for property in ROW_TRACKING_COLUMNS {
            let name = table.configuration.get(property).map(String::as_str);
            let name = name.filter(|name| fields.iter().all(|field| field.name() != *name));
            hidden.extend(name.map(str::to_owned));
            if keeps_row_ids {
                let name = name.ok_or_else(|| {
                    Error::Unsupported { what: format!(
                        "the table has the feature 'rowTracking', but its rows would lose their ids: set the property {property} to an unused column name"
                    ) }
                })?;
                fields.push(Arc::new(Field::new(name, DataType::Int64, true)));
            }
        }
        let plain = shape.without_variant_values()?;
        let schema = Arc::new(Schema::new(fields));
        let columns =
            delta_schema::parse(&table.schema_string, TableSchema::parse(table)?.mapping)?;
        let descriptor = annotated_schema(&schema, &columns).map_err(Error::from)?;
        Ok(Self { shape, plain, hidden, keeps_row_ids, schema, descriptor })
    }

    pub(super) fn has_variants(&self) -> bool {
        self.plain.arrow.fields() != self.shape.arrow.fields()
    }

    /// Why the ids of a file's rows can't be kept, and the remedy.
    pub(super) fn blocker(&self, old: &OldFile) -> Option<String> {
        let lacks_ids = old.base_row_id.is_none() || old.default_row_commit_version.is_none();
        (self.keeps_row_ids && lacks_ids).then(|| {
            "row tracking is enabled, but the log has no row ids for this file; disable and enable \
             delta.enableRowTracking with Spark to assign them"
                .to_owned()
        })
    }

    /// As [`FileShape::read`], with all columns of [`Self::schema`].
    pub(super) fn read(
        &self,
        old: &OldFile,
        file: ParquetFile,
        deleted: &DeletedRows,
        each: &mut dyn FnMut(&RecordBatch) -> Result<(), String>,
    ) -> Result<Option<KeyValue>, String> {
        if self.plain.arrow.fields() == self.schema.fields() {
            return self.plain.read(file, deleted, each);
        }
        let mut second =
            self.open(old, file.clone(), deleted).map_err(|error| error.to_string())?;
        self.plain.read(file, deleted, &mut |rows| {
            let mut n_done = 0;
            while n_done < rows.num_rows() {
                let completed = second.complete(&rows.slice(n_done, rows.num_rows() - n_done));
                let completed = completed.map_err(|error| error.to_string())?;
                n_done += completed.num_rows();
                each(&completed)?;
            }
            Ok(())
        })
    }

    /// Reads the top-level columns that the first reader omits in whole or in part.
    fn open<'a>(
        &'a self,
        old: &'a OldFile,
        file: ParquetFile,
        deleted: &'a DeletedRows,
    ) -> Result<SecondReader<'a>, ArrowError> {
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let metadata = open_parquet(&file, options.clone())?;
        let footer = Arc::clone(metadata.metadata());
        let are_int96: Vec<bool> =
            metadata.parquet_schema().columns().iter().map(|leaf| is_int96(leaf)).collect();
        let metadata = read_as_micros(metadata, options, &are_int96)?;
        let fields = self.schema.fields().iter().enumerate();
        let omitted =
            fields.filter(|(at, field)| self.plain.arrow.fields().get(*at) != Some(*field));
        let roots = omitted.filter_map(|(_, field)| position(metadata.schema().fields(), field));
        let mask = ProjectionMask::roots(metadata.parquet_schema(), roots);
        let batches = Batches::new(file, &metadata, &mask)?;
        Ok(SecondReader {
            columns: self,
            old,
            deleted,
            footer,
            mask,
            batches,
            position: 0,
            rest: None,
        })
    }
}

/// Whether a file has Parquet's annotation for variants. `None` if it has no variant, or can't be read.
pub(super) fn annotates_variants(file: &ParquetFile) -> Option<bool> {
    fn annotates(kind: &Type) -> Option<bool> {
        let fields = kind.is_group().then(|| kind.get_fields())?;
        if matches!(kind.get_basic_info().logical_type_ref(), Some(LogicalType::Variant(_))) {
            return Some(true);
        }
        let has = |name: &str| fields.iter().any(|field| field.name() == name);
        let own = (has("metadata") && has("value")).then_some(false);
        fields.iter().filter_map(|field| annotates(field)).chain(own).max()
    }
    annotates(read_footer(file).ok()?.file_metadata().schema())
}

struct SecondReader<'a> {
    columns: &'a Columns,
    old: &'a OldFile,
    deleted: &'a DeletedRows,
    footer: Arc<ParquetMetaData>,
    mask: ProjectionMask,
    batches: Batches,
    /// The position in the file of the next batch.
    position: u64,
    /// The rows that the first reader has not reached yet.
    rest: Option<LiveRows>,
}

/// Rows that are not deleted, with their positions in the file.
struct LiveRows {
    rows: RecordBatch,
    positions: Vec<u64>,
}

impl SecondReader<'_> {
    /// Returns the live rows of the next batch that has any.
    fn next_batch(&mut self) -> Result<LiveRows, ArrowError> {
        for batch in &mut self.batches {
            let batch = batch?;
            let all = self.position..self.position + batch.num_rows() as u64;
            self.position = all.end;
            let live: Vec<bool> = all.clone().map(|row| !self.deleted.contains(row)).collect();
            if live.contains(&true) {
                let batch = Calendar::strictly_of(&self.footer)
                    .rebase(batch, &self.mask)
                    .map_err(ArrowError::ParquetError)?;
                let positions = all.zip(&live).filter(|(_, is_live)| **is_live);
                let positions = positions.map(|(row, _)| row).collect();
                let rows = filter_record_batch(&batch, &BooleanArray::from(live))?;
                return Ok(LiveRows { rows, positions });
            }
        }
        Err(invalid("its columns differ in length"))
    }

    /// Returns the next live rows: at least one, and at most `n_rows`.
    fn take(&mut self, n_rows: usize) -> Result<LiveRows, ArrowError> {
        let mut next = self.rest.take().map_or_else(|| self.next_batch(), Ok)?;
        if next.positions.len() > n_rows {
            let positions = next.positions.split_off(n_rows);
            self.rest =
                Some(LiveRows { rows: next.rows.slice(n_rows, positions.len()), positions });
            next.rows = next.rows.slice(0, n_rows);
        }
        Ok(next)
    }

    /// Adds what the first reader has omitted to the first of its next rows. The batches of the two may differ in length.
    fn complete(&mut self, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let LiveRows { rows: batch, positions } = self.take(rows.num_rows())?;
        let rows = rows.slice(0, positions.len());
        let stored =
            |field: &Field| position(batch.schema_ref().fields(), field).map(|at| batch.column(at));
        let (visible, hidden) = self.columns.schema.fields().split_at(rows.num_columns());
        let mut columns = Vec::new();
        for (field, plain) in visible.iter().zip(rows.columns()) {
            columns.push(with_variants(field, plain, stored(field))?);
        }
        if let [id, version] = hidden {
            let fresh_id = |row: u64| self.old.base_row_id?.checked_add_unsigned(row);
            columns.push(materialize(stored(id), &positions, fresh_id)?);
            columns.push(materialize(stored(version), &positions, |_| {
                self.old.default_row_commit_version
            })?);
        }
        RecordBatch::try_new(Arc::clone(&self.columns.schema), columns)
    }
}

fn invalid(what: &str) -> ArrowError {
    ArrowError::ParquetError(what.to_owned())
}

/// Finds a column in a file as the first reader does: by its field id, or else by its exact name.
fn position(stored: &[FieldRef], column: &Field) -> Option<usize> {
    let by_id = field_id(column).and_then(|id| stored.iter().position(|f| field_id(f) == Some(id)));
    by_id.or_else(|| stored.iter().position(|field| field.name() == column.name()))
}

/// The stable ids or commit versions of the rows at these positions: the stored value of each, or else its default.
fn materialize(
    stored: Option<&ArrayRef>,
    positions: &[u64],
    default: impl Fn(u64) -> Option<i64>,
) -> Result<ArrayRef, ArrowError> {
    let exact = CastOptions { safe: false, ..CastOptions::default() };
    let stored =
        stored.map(|column| cast_with_options(column, &DataType::Int64, &exact)).transpose()?;
    let stored = stored.as_ref().map(|column| column.as_primitive::<Int64Type>());
    let values = positions.iter().enumerate().map(|(row, position)| match stored {
        Some(stored) if stored.is_valid(row) => Some(stored.value(row)),
        _ => default(*position),
    });
    let values: Option<Vec<i64>> = values.collect();
    Ok(Arc::new(Int64Array::from(values.ok_or_else(|| invalid("its row ids overflow"))?)))
}

/// Fills in the variants of `plain`, at any depth, from the same column as the file stores it.
fn with_variants(
    field: &Field,
    plain: &ArrayRef,
    stored: Option<&ArrayRef>,
) -> Result<ArrayRef, ArrowError> {
    let target = field.data_type();
    if plain.data_type() == target {
        return Ok(Arc::clone(plain));
    }
    let Some(stored) = stored else {
        return Ok(new_null_array(target, plain.len()));
    };
    let fields = children(target);
    let (parts, _) = child_arrays(plain);
    // Only a variant lacks one of its fields.
    if parts.len() < fields.len() {
        let variant = unshred(field.name(), stored)?;
        return with_children(plain, target, child_arrays(&variant).0.to_vec());
    }
    let parts = fields.iter().zip(parts).enumerate().map(|(at, (field, part))| {
        let at = match stored.data_type() {
            DataType::Struct(fields) => position(fields, field),
            _ => Some(at),
        };
        with_variants(field, part, at.and_then(|at| child_arrays(stored).0.get(at)))
    });
    with_children(plain, target, parts.collect::<Result<_, _>>()?)
}
