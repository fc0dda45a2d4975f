//! Redacts a Parquet checkpoint. A worker decodes and encodes it, and asks the node which of its data files are erased.

use super::{FILE_BYTES_MAX, IsErased, RedactError, partition_of};
use crate::iceberg_rewrite::open_for_rows;
use crate::tasks::{PIECE_BYTES, bad_answer};
use arrow::array::{Array, AsArray, BooleanArray, RecordBatch, StructArray};
use arrow::compute::nullif;
use arrow::datatypes::{DataType, Fields, Schema, TimeUnit};
use lakeport_table_read::low_level::{Batches, Files, ParquetFile, RowWriter, open_parquet};
use lakeport_table_read::worker::{Host, Task};
use lakeport_table_read::{Error, StoreError};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use serde::{Deserialize, Serialize};
use std::io::{BufWriter, Write};
use std::sync::Arc;

const ROW_GROUP_BYTES: usize = 64 << 20;
/// The length of the footer, and the magic number.
const TAIL_BYTES: usize = 8;

#[derive(Serialize, Deserialize)]
pub(crate) struct RedactCheckpoint {
    key: String,
    size: u64,
}

/// The head of a message to the node.
#[derive(Clone, Serialize, Deserialize)]
enum Event {
    /// The body has the next bytes of the new file.
    Piece,
    /// The node replies with one `bool` for each of these files.
    AreErased(Vec<Option<DataFile>>),
}

#[derive(Clone, Serialize, Deserialize)]
struct DataFile {
    path: String,
    partition: String,
}

/// Returns the new file, which is padded to the size of the old one; `None` if nothing changes. Blocks.
pub(super) fn redact(
    files: &Files,
    key: &str,
    may_grow: bool,
    is_erased: IsErased<'_>,
) -> Result<Option<Vec<u8>>, RedactError> {
    let size = files.wait(files.store.head(&files.table.bucket, key))?.size;
    let too_large = || StoreError::TooLarge { key: key.to_owned(), limit: FILE_BYTES_MAX };
    if size > FILE_BYTES_MAX {
        return Err(too_large().into());
    }
    let mut new = Vec::new();
    let mut run = || -> Result<bool, Error> {
        let mut running = files.start(&RedactCheckpoint { key: key.to_owned(), size })?;
        while let Some(message) = running.receive()? {
            match message.head::<Event>()? {
                Event::Piece if new.len() as u64 > FILE_BYTES_MAX => return Err(too_large().into()),
                Event::Piece => new.extend_from_slice(&message.body),
                Event::AreErased(asked) => {
                    let erased = asked.into_iter().map(|file| {
                        file.is_some_and(|file| is_erased(&file.path, file.partition.as_bytes()))
                    });
                    running.reply(&erased.collect::<Vec<bool>>(), &[])?;
                }
            }
        }
        running.finish()
    };
    match run() {
        Ok(true) => {}
        Ok(false) => return Ok(None),
        Err(Error::Store(error)) => return Err(error.into()),
        Err(error) => return Err(error.into()),
    }
    let size = usize::try_from(size)?;
    if new.len() > size && !may_grow {
        return Err("it would grow without the statistics".into());
    }
    // Nothing refers to the place of the footer, so the padding goes before it.
    let at = footer_start(&new).ok_or_else(bad_answer)?;
    let padding = size.saturating_sub(new.len());
    new.splice(at..at, std::iter::repeat_n(0, padding));
    Ok(Some(new))
}

fn footer_start(file: &[u8]) -> Option<usize> {
    let (before, tail) = file.split_last_chunk::<TAIL_BYTES>()?;
    before.len().checked_sub(u32::from_le_bytes(*tail.first_chunk()?) as usize)
}

impl Task for RedactCheckpoint {
    const NAME: &'static str = "redaction";
    /// Whether the new file differs from the old one.
    type Output = bool;

    fn run(self, host: &Host) -> Result<bool, Error> {
        let files = host.files();
        let uri = format!("s3://{}/{}", files.table.bucket, self.key);
        let file = open_for_rows(files, &uri, self.size)?;
        rewrite(&file, host).map_err(|error| file.explain(&error))
    }
}

fn rewrite(file: &ParquetFile, host: &Host) -> Result<bool, RedactError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let stored = without_int96(open_parquet(file, options.clone())?.schema().fields());
    let metadata = open_parquet(file, options.with_schema(Arc::new(Schema::new(stored))))?;
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_max_row_group_bytes(Some(ROW_GROUP_BYTES))
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true);
    let options = ArrowWriterOptions::new()
        .with_properties(properties.build())
        .with_skip_arrow_metadata(true);
    let sink = BufWriter::with_capacity(PIECE_BYTES, host.writer(Event::Piece));
    let mut writer = RowWriter::new(sink, Arc::clone(metadata.schema()), options)?;
    let mut is_changed = false;
    for batch in Batches::new(file.clone(), &metadata, &ProjectionMask::all())? {
        let (schema, mut columns, _) = batch?.into_parts();
        for (field, column) in schema.fields().iter().zip(&mut columns) {
            if let ("add" | "remove", Some(files)) = (field.name().as_str(), column.as_struct_opt())
            {
                let (files, has_lost) = redact_files(files, host)?;
                *column = Arc::new(files);
                is_changed |= has_lost;
            }
        }
        writer.write(&RecordBatch::try_new(schema, columns)?)?;
    }
    writer.finish()?;
    writer.sink().flush()?;
    Ok(is_changed)
}

/// Returns the `add` or `remove` column without the statistics of erased files, and whether it had any.
fn redact_files(files: &StructArray, host: &Host) -> Result<(StructArray, bool), RedactError> {
    let paths = files
        .column_by_name("path")
        .and_then(|paths| paths.as_string_opt::<i32>())
        .ok_or("its files have no paths")?;
    let partition = |row| {
        let pairs = files.column_by_name("partitionValues")?.as_map_opt()?.value(row);
        let names = pairs.column(0).as_string_opt::<i32>()?;
        let values = pairs.column(1).as_string_opt::<i32>()?;
        Some(partition_of(names.iter().flatten().zip(values)))
    };
    let asked = (0..files.len()).map(|row| {
        files.is_valid(row).then(|| DataFile {
            path: paths.value(row).to_owned(),
            partition: partition(row).unwrap_or_default(),
        })
    });
    let erased: Vec<bool> = host.ask(&Event::AreErased(asked.collect()), &[])?.head()?;
    let erased = BooleanArray::from(erased);
    let (fields, mut columns, nulls) = files.clone().into_parts();
    let mut is_changed = false;
    for (field, column) in fields.iter().zip(&mut columns) {
        if matches!(field.name().as_str(), "stats" | "stats_parsed") {
            let new = nullif(column, &erased)?;
            is_changed |= new.null_count() > column.null_count();
            *column = new;
        }
    }
    Ok((StructArray::try_new(fields, columns, nulls)?, is_changed))
}

/// Spark's INT96 timestamps are read as nanoseconds by default, which Delta does not have.
fn without_int96(fields: &Fields) -> Fields {
    let converted = fields.iter().map(|field| {
        field.as_ref().clone().with_data_type(match field.data_type() {
            DataType::Timestamp(TimeUnit::Nanosecond, None) => {
                DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
            }
            DataType::Struct(inner) => DataType::Struct(without_int96(inner)),
            other => other.clone(),
        })
    });
    converted.collect()
}
