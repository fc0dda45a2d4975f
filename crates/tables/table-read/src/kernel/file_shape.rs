//! Reads the data files of a Delta table for a rewrite: with the columns that the table has now, and without deleted rows.

use super::error::explain;
use crate::calendar::Calendar;
use crate::decode::{Batches, open_parquet};
use crate::error::Error;
use crate::schema::ColumnMapping;
use crate::snapshot::TableSnapshot;
use crate::timestamps::{is_int96, read_as_micros};
use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options, filter_record_batch};
use arrow::datatypes::{Schema, SchemaRef};
use arrow::error::ArrowError;
use delta_kernel::engine::arrow_conversion::TryFromKernel;
use delta_kernel::engine::arrow_utils::{fixup_parquet_read, parquet_read_plan};
use delta_kernel::engine::reader_options;
use delta_kernel::schema::{DataType as KernelType, StructField, StructType};
use lakeport_iceberg_format::DeletedRows;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::file::metadata::KeyValue;
use parquet::file::reader::ChunkReader;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::sync::Arc;

#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "SerializedShape", try_from = "SerializedShape")]
pub struct FileShape {
    kernel: Arc<StructType>,
    /// The columns that data files hold.
    pub arrow: SchemaRef,
    /// Physical names of the partition columns.
    pub partitions: Vec<String>,
    pub has_column_mapping: bool,
}

/// A [`FileShape`] on its way to a worker.
#[derive(Serialize, Deserialize)]
struct SerializedShape {
    /// A JSON text of its own, since a schema may use all the levels that a JSON parser allows.
    kernel: String,
    partitions: Vec<String>,
    has_column_mapping: bool,
}

impl From<FileShape> for SerializedShape {
    fn from(FileShape { kernel, partitions, has_column_mapping, .. }: FileShape) -> Self {
        let kernel = serde_json::to_string(&*kernel).expect("a schema is JSON");
        Self { kernel, partitions, has_column_mapping }
    }
}

impl TryFrom<SerializedShape> for FileShape {
    type Error = ArrowError;

    fn try_from(shape: SerializedShape) -> Result<Self, ArrowError> {
        let SerializedShape { kernel, partitions, has_column_mapping } = shape;
        let kernel: StructType = serde_json::from_str(&kernel)
            .map_err(|error| ArrowError::SchemaError(error.to_string()))?;
        let arrow = Arc::new(Schema::try_from_kernel(&kernel)?);
        Ok(Self { kernel: Arc::new(kernel), arrow, partitions, has_column_mapping })
    }
}

impl FileShape {
    /// Every column but those that the partition tells, under its physical name.
    pub fn of(snapshot: &TableSnapshot) -> Result<Self, Error> {
        let configuration = &snapshot.log()?.basis.configuration;
        let columns = &snapshot.schema.columns;
        let partitions: Vec<String> = columns
            .iter()
            .filter(|column| column.is_partition)
            .filter_map(|column| column.physical.first().cloned())
            .collect();
        let physical = configuration.physical_schema();
        let fields = physical.fields().filter(|field| !partitions.contains(field.name()));
        let kernel = StructType::try_new(fields.cloned()).map_err(explain)?;
        let arrow = Schema::try_from_kernel(&kernel)
            .map_err(|error| Error::Unsupported { what: error.to_string() })?;
        Ok(Self {
            kernel: Arc::new(kernel),
            arrow: Arc::new(arrow),
            partitions,
            has_column_mapping: snapshot.schema.mapping != ColumnMapping::None,
        })
    }

    /// The same with each variant as a struct of only its `metadata`. The kernel can't read shredded variants, so the
    /// caller must read their values.
    pub fn without_variant_values(&self) -> Result<Self, Error> {
        let kernel = without_variant_values(&self.kernel)?;
        let arrow = Schema::try_from_kernel(&kernel)
            .map_err(|error| Error::Unsupported { what: error.to_string() })?;
        Ok(Self { kernel: Arc::new(kernel), arrow: Arc::new(arrow), ..self.clone() })
    }

    /// Rows as all files of the table have them: writers call the parts of lists and maps differently.
    fn fit(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let options = CastOptions { safe: false, ..CastOptions::default() };
        let columns = batch.columns().iter().zip(self.arrow.fields());
        let columns: Result<Vec<ArrayRef>, ArrowError> = columns
            .map(|(column, field)| {
                if column.data_type() == field.data_type() {
                    Ok(Arc::clone(column))
                } else {
                    cast_with_options(column, field.data_type(), &options)
                }
            })
            .collect();
        RecordBatch::try_new(Arc::clone(&self.arrow), columns?)
    }

    /// Passes on the rows of a data file that are not deleted. Returns the footer entry that a file
    /// with these rows needs for Spark to trust its early dates, if the source has one. Stops at
    /// the first error of `each`.
    pub fn read(
        &self,
        file: impl ChunkReader + 'static,
        deleted: &DeletedRows,
        each: &mut dyn FnMut(&RecordBatch) -> Result<(), String>,
    ) -> Result<Option<KeyValue>, String> {
        let metadata = read_end(&file)?;
        let footer = Arc::clone(metadata.metadata());
        let calendar = Calendar::strictly_of(&footer);
        let (ordering, mask) = parquet_read_plan(&self.kernel, &metadata).map_err(text)?;
        let mask = mask.unwrap_or_else(ProjectionMask::all);
        let mut position = 0;
        for batch in Batches::new(file, &metadata, &mask).map_err(text)? {
            let batch = calendar.rebase(batch.map_err(text)?, &mask)?;
            let end = position + batch.num_rows() as u64;
            let batch = fixup_parquet_read(batch, &ordering, None, None, Some(&self.kernel));
            let mut batch = RecordBatch::from(batch.map_err(text)?);
            if !deleted.is_empty() {
                let keep: Vec<bool> = (position..end).map(|row| !deleted.contains(row)).collect();
                batch = filter_record_batch(&batch, &BooleanArray::from(keep)).map_err(text)?;
            }
            position = end;
            if batch.num_rows() > 0 {
                each(&self.fit(&batch).map_err(text)?)?;
            }
        }
        Ok(calendar.mark_of_rebased())
    }
}

fn without_variant_values(columns: &StructType) -> Result<StructType, Error> {
    fn replace(kind: &mut KernelType) -> Result<(), Error> {
        match kind {
            KernelType::Variant(_) => {
                let metadata = StructField::nullable("metadata", KernelType::BINARY);
                *kind = StructType::try_new([metadata]).map_err(explain)?.into();
            }
            KernelType::Struct(fields) => **fields = without_variant_values(fields)?,
            KernelType::Array(array) => replace(&mut array.element_type)?,
            KernelType::Map(map) => {
                replace(&mut map.key_type)?;
                replace(&mut map.value_type)?;
            }
            _ => {}
        }
        Ok(())
    }
    let mut fields: Vec<StructField> = columns.fields().cloned().collect();
    fields.iter_mut().try_for_each(|field| replace(&mut field.data_type))?;
    StructType::try_new(fields).map_err(explain)
}

fn text(error: impl Display) -> String {
    error.to_string()
}

/// What a file says at its end. Times of 96 bits are read as microseconds: counted in nanoseconds they
/// reach from 1677 to 2262, and those beyond would become others.
fn read_end(file: &impl ChunkReader) -> Result<ArrowReaderMetadata, String> {
    let metadata = open_parquet(file, reader_options()).map_err(text)?;
    let columns = metadata.parquet_schema().columns().iter();
    let are_int96: Vec<bool> = columns.map(|column| is_int96(column)).collect();
    read_as_micros(metadata, reader_options(), &are_int96).map_err(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{AsArray, Int64Array, StringArray, StructArray};
    use arrow::datatypes::{DataType, TimestampMicrosecondType};
    use parquet::arrow::ArrowWriter;
    use parquet::data_type::{Int96, Int96Type};
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;
    use std::fs::File;

    fn shape(fields: Vec<StructField>) -> FileShape {
        let kernel = StructType::try_new(fields).unwrap();
        let arrow = Schema::try_from_kernel(&kernel).unwrap();
        FileShape {
            kernel: Arc::new(kernel),
            arrow: Arc::new(arrow),
            partitions: Vec::new(),
            has_column_mapping: false,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    fn written(batch: &RecordBatch, notes: &[(&str, &str)]) -> File {
        let file = tempfile::tempfile().unwrap();
        let mut writer =
            ArrowWriter::try_new(file.try_clone().unwrap(), batch.schema(), None).unwrap();
        writer.write(batch).unwrap();
        for (key, value) in notes {
            writer.append_key_value_metadata(KeyValue::new((*key).to_owned(), (*value).to_owned()));
        }
        writer.close().unwrap();
        file
    }

    fn numbers(from: i64, to: i64) -> RecordBatch {
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(from..to));
        RecordBatch::try_from_iter([("n", column)]).unwrap()
    }

    fn read(
        shape: &FileShape,
        file: File,
        deleted: &[u64],
    ) -> (Vec<RecordBatch>, Option<KeyValue>) {
        let mut batches = Vec::new();
        let deleted = deleted.iter().copied().collect();
        let calendar = shape.read(file, &deleted, &mut |batch| {
            batches.push(batch.clone());
            Ok(())
        });
        (batches, calendar.unwrap())
    }

    #[test]
    fn rows_get_the_columns_of_the_table_and_deleted_ones_are_left_out() {
        let shape = shape(vec![
            StructField::nullable("n", KernelType::LONG),
            StructField::nullable("later", KernelType::STRING),
        ]);
        let file = written(&numbers(0, 5), &[("org.apache.spark.version", "3.5.1")]);
        let (batches, calendar) = read(&shape, file, &[0, 3]);
        let left: ArrayRef = Arc::new(Int64Array::from(vec![1, 2, 4]));
        assert_eq!(batches[0].column(0), &left);
        assert_eq!(batches[0].column(1).null_count(), 3);
        assert_eq!(calendar.unwrap().value.as_deref(), Some("3.5.1"));
        let all_deleted = read(&shape, written(&numbers(0, 3), &[]), &[0, 1, 2]);
        assert_eq!(all_deleted, (Vec::new(), None));
    }

    /// Spark writes times of 96 bits unless told otherwise, and people take the last day of 9999 for
    /// "never": in nanoseconds that is a day of the nineteenth century.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    fn times_of_96_bits_stay_what_they_are() {
        let message = "message m { optional int96 at; optional group s { optional int96 at; } }";
        let message = Arc::new(parse_message_type(message).unwrap());
        let file = tempfile::tempfile().unwrap();
        let out = file.try_clone().unwrap();
        let mut writer = SerializedFileWriter::new(out, message, Arc::default()).unwrap();
        let mut group = writer.next_row_group().unwrap();
        while let Some(mut column) = group.next_column().unwrap() {
            let mut at = Int96::new();
            // The last day of 9999, counted as Julian days are.
            at.set_data(0, 0, 5_373_484);
            let level = column.typed::<Int96Type>().get_descriptor().max_def_level();
            column.typed::<Int96Type>().write_batch(&[at], Some(&[level]), None).unwrap();
            column.close().unwrap();
        }
        group.close().unwrap();
        writer.close().unwrap();

        let inner = StructType::try_new([StructField::nullable("at", KernelType::TIMESTAMP)]);
        let shape = shape(vec![
            StructField::nullable("at", KernelType::TIMESTAMP),
            StructField::nullable("s", inner.unwrap()),
        ]);
        let batch = read(&shape, file, &[]).0.remove(0);
        let times = batch.column(0).as_primitive::<TimestampMicrosecondType>();
        assert_eq!(times.value(0), 253_402_214_400_000_000);
        let inner: &StructArray = batch.column(1).as_struct();
        assert_eq!(inner.column(0), batch.column(0));
    }

    #[test]
    fn parts_of_lists_may_have_other_names() {
        let list = delta_kernel::schema::ArrayType::new(KernelType::STRING, true);
        let shape = shape(vec![StructField::nullable("l", list)]);
        let field = |name: &str| Arc::new(arrow::datatypes::Field::new(name, DataType::Utf8, true));
        for name in ["item", "element", "array"] {
            let values: ArrayRef = Arc::new(StringArray::from(vec!["a", "b"]));
            let offsets = arrow::buffer::OffsetBuffer::from_lengths([2]);
            let list = arrow::array::ListArray::new(field(name), offsets, values, None);
            let batch = RecordBatch::try_from_iter([("l", Arc::new(list) as ArrayRef)]).unwrap();
            let (batches, _) = read(&shape, written(&batch, &[]), &[]);
            assert_eq!(batches[0].schema(), shape.arrow);
            assert_eq!(batches[0].column(0).as_list::<i32>().value_length(0), 2);
        }
    }
}
