//! Writes the rows that recipients get of one source file. The same input gives the same bytes.

use crate::columns::Columns;
use crate::convert;
use crate::decoded::DecodedBatch;
use crate::filter::Condition;
use crate::internal;
use crate::source::{CHANGE_TYPE, Located};
use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, StructArray};
use arrow::compute::{filter_record_batch, take_record_batch};
use arrow::datatypes::{DataType, Fields, Schema, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_write::{FileStats, FileWriter, ParquetReader};
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Bytes that are handed to the store at a time.
const PIECE_BYTES: usize = 1 << 20;
/// A smaller file is always encoded again, which costs little and gives it a page index.
const COPIED_BYTES_MIN: u64 = 1 << 20;

/// Which rows of a file count, by their positions.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) deleted: DeletedRows,
    pub(crate) only: Option<DeletedRows>,
}

type Writer = FileWriter<BufWriter<Pipe>>;

struct Pipe(mpsc::Sender<Bytes>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(&bytes[..bytes.len().min(PIECE_BYTES)]);
        let len = piece.len();
        let sent = self.0.blocking_send(piece);
        sent.map(|()| len).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Output<'a> {
    source: &'a Located<'a>,
    selection: &'a Selection,
    columns: Columns<'a>,
    change_type: Option<Field>,
    schema: SchemaRef,
}

fn change_type(source: &Located<'_>) -> Option<Field> {
    source.file.is_change_data.then(|| Field::primitive(CHANGE_TYPE, "string"))
}

fn schema_of(source: &Located<'_>) -> Result<SchemaRef, Error> {
    let (plan, change_type) = (source.plan, change_type(source));
    let written = plan.written.iter().map(|at| &plan.projection.fields[*at]);
    let columns = written.chain(&change_type);
    let columns = columns.map(|field| field.to_arrow(plan.times));
    Ok(Arc::new(Schema::new(columns.collect::<Result<Fields, _>>()?)))
}

/// Passes on the rows that recipients get, in batches that may be empty. Blocks.
pub(crate) fn read(
    source: &Located<'_>,
    selection: &Selection,
    each: &mut dyn FnMut(RecordBatch) -> Result<(), Error>,
) -> Result<(), Error> {
    let output = Output {
        columns: Columns::new(source, &source.plan.read)?,
        change_type: change_type(source),
        schema: schema_of(source)?,
        source,
        selection,
    };
    let mut wanted = output.columns.fields();
    wanted.extend(&output.change_type);
    match source.decoded.and_then(|decoded| decoded.batches(source, &wanted)) {
        Some(batches) => batches.iter().try_for_each(|batch| each(output.decoded_rows(batch)?)),
        None => source.read(&wanted, Columns::of_filters(source)?.as_ref(), &mut |first, batch| {
            each(output.rows(first.., batch)?)
        }),
    }
}

/// Sends the new file's bytes to `sink`, at most `limit` of them, and returns its statistics. If no row is left, nothing is
/// sent and the result is `None`. Blocks.
pub(crate) fn rewrite(
    source: &Located<'_>,
    selection: &Selection,
    (sink, limit): (&mpsc::Sender<Bytes>, u64),
) -> Result<Option<String>, Error> {
    if !source.plan.is_plain {
        return without_surplus(source, (sink, limit)).map(Some);
    }
    let stats = match copy_chunks(source, selection, (sink, limit))? {
        None => encode(source, selection, (sink, limit))?,
        copied => copied,
    };
    Ok(stats.map(|stats| match &source.plan.layout {
        Some(layout) => layout.metrics(&stats),
        None => source.plan.spec.delta_stats(&stats),
    }))
}

/// For recipients who get the table's own schema and deletion vectors. The bounds in the log may be surplus too.
fn without_surplus(
    source: &Located<'_>,
    (sink, limit): (&mpsc::Sender<Bytes>, u64),
) -> Result<String, Error> {
    check_size(source, source.object.size, limit)?;
    let pipe = BufWriter::with_capacity(PIECE_BYTES, Pipe(sink.clone()));
    let copied = ParquetReader::open(&source.files, &source.object)?.copy_without_surplus(pipe);
    let (size, n_rows) = copied.map_err(|e| if sink.is_closed() { Error::Cancelled } else { e })?;
    check_size(source, size, limit)?;
    Ok(serde_json::json!({ "numRecords": n_rows }).to_string())
}

/// For a file that only loses columns. `None` if it has to be encoded, and then nothing was sent.
fn copy_chunks(
    source: &Located<'_>,
    selection: &Selection,
    (sink, limit): (&mpsc::Sender<Bytes>, u64),
) -> Result<Option<FileStats>, Error> {
    let plan = source.plan;
    // Also no partition filter: a dictionary may have values of other partitions.
    let keeps_rows =
        plan.conditions.is_empty() && selection.deleted.is_empty() && selection.only.is_none();
    let keeps_values = plan
        .written
        .iter()
        .all(|at| plan.projection.is_whole(*at) && !plan.partitions.contains(at));
    if !keeps_rows
        || !keeps_values
        || plan.written.iter().any(|at| plan.fields[*at].has_variant_or_geo())
        || source.file.is_change_data
        || source.object.size < COPIED_BYTES_MIN
    {
        return Ok(None);
    }
    let (reader, schema) =
        (ParquetReader::open(&source.files, &source.object)?, schema_of(source)?);
    let roots = convert::locate(plan.written.iter().map(|at| &plan.fields[*at]), reader.columns());
    let roots: Option<Vec<usize>> = roots.ok().and_then(|roots| roots.into_iter().collect());
    let descriptor = plan.layout.as_ref().map(|layout| &layout.descriptor);
    let chunks = roots.and_then(|roots| reader.chunks(&roots, &plan.spec, &schema, descriptor));
    let is_as_recorded = |n_rows: i64| {
        source.file.origin.iter().all(|origin| origin.n_records == n_rows.unsigned_abs())
    };
    let Some(chunks) =
        chunks.filter(|chunks| chunks.size() < limit / 2 && is_as_recorded(chunks.n_rows()))
    else {
        return Ok(None);
    };
    // That can be the only reason for this copy.
    if plan.withholds_surplus && !plan.rewrites_all && reader.has_surplus()? {
        return Ok(None);
    }
    let mut writer = begin(source, &schema, sink)?;
    reader.calendar().marks_of_copy(false).into_iter().for_each(|mark| writer.add_metadata(mark));
    match reader.copy(chunks, writer) {
        Err(_) if sink.is_closed() => Err(Error::Cancelled),
        copied => copied.map(Some),
    }
}

fn encode(
    source: &Located<'_>,
    selection: &Selection,
    (sink, limit): (&mpsc::Sender<Bytes>, u64),
) -> Result<Option<FileStats>, Error> {
    let schema = schema_of(source)?;
    let (mut writer, mut reader, mut is_misread) = (None, None, false);
    read(source, selection, &mut |rows| {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        if writer.is_none() {
            writer = Some(begin(source, &schema, sink)?);
            reader = Some(ParquetReader::open(&source.files, &source.object)?);
        }
        is_misread = is_misread || reader.iter().any(|r| r.calendar().would_misread(&rows));
        writer.iter_mut().try_for_each(|writer| {
            writer.write(&rows).map_err(|error| failed(sink, error))?;
            check_size(source, writer.size(), limit)
        })
    })?;
    let Some((mut writer, reader)) = writer.zip(reader) else {
        return Ok(None);
    };
    // The source's other footer entries may describe withheld columns.
    for mark in reader.calendar().marks_of_copy(is_misread) {
        writer.add_metadata(mark);
    }
    let stats = writer.finish().map_err(|error| failed(sink, error))?;
    check_size(source, writer.size(), limit)?;
    Ok(Some(stats))
}

fn failed(sink: &mpsc::Sender<Bytes>, error: impl std::fmt::Display) -> Error {
    if sink.is_closed() { Error::Cancelled } else { internal(error) }
}

fn check_size(source: &Located<'_>, size: u64, limit: u64) -> Result<(), Error> {
    match size > limit {
        true => Err(Error::Unsupported {
            what: format!(
                "the rewritten copy of '{}' is larger than the whole cache; raise the setting \
                 delta_sharing.rewrite_cache_size",
                source.file.path
            ),
        }),
        false => Ok(()),
    }
}

fn begin(
    source: &Located<'_>,
    schema: &SchemaRef,
    sink: &mpsc::Sender<Bytes>,
) -> Result<Writer, Error> {
    let pipe = BufWriter::with_capacity(PIECE_BYTES, Pipe(sink.clone()));
    let descriptor = source.plan.descriptor(schema, &source.plan.projection.fields)?;
    FileWriter::new(&source.plan.spec, schema, Some(&descriptor), pipe).map_err(internal)
}

impl Output<'_> {
    /// As [`Self::rows`], which still applies all filters to the candidates.
    fn decoded_rows(&self, batch: &DecodedBatch) -> Result<RecordBatch, Error> {
        let narrow = || {
            let equality = self.source.plan.conditions.iter().find_map(Condition::equality)?;
            let columns = self.columns.of(&batch.rows.clone().into()).ok()?;
            let candidates =
                batch.candidates(equality, columns[equality.0].as_ref()?.as_string_opt()?)?;
            Some((take_record_batch(&batch.rows, &candidates).ok()?, candidates))
        };
        match narrow() {
            Some((rows, candidates)) => {
                self.rows(candidates.values().iter().map(|at| batch.first + u64::from(*at)), rows)
            }
            None => self.rows(batch.first.., batch.rows.clone()),
        }
    }

    /// What recipients get of the source file's rows at these positions.
    fn rows(
        &self,
        positions: impl Iterator<Item = u64>,
        batch: RecordBatch,
    ) -> Result<RecordBatch, Error> {
        let (plan, file) = (self.source.plan, self.source.file);
        let unfit = |error: ArrowError| file.mismatch(&error);
        let n_rows = batch.num_rows();
        let stored = StructArray::from(batch);
        let mut columns = self.columns.of(&stored)?;
        let Selection { deleted, only } = self.selection;
        let counts = |row| !deleted.contains(row) && only.as_ref().is_none_or(|o| o.contains(row));
        let mut passes: Vec<bool> = match deleted.is_empty() && only.is_none() {
            true => vec![true; n_rows],
            false => positions.take(n_rows).map(counts).collect(),
        };
        for condition in &plan.conditions {
            condition.apply(&columns, &mut passes)?;
        }
        let written = plan.written.iter().filter_map(|at| columns[*at].take());
        let mut written: Vec<ArrayRef> = written.collect();
        if let Some(field) = &self.change_type {
            written.push(
                convert::column(
                    field,
                    &DataType::Utf8,
                    &stored,
                    convert::locate([field], stored.fields()).map_err(unfit)?[0],
                )
                .map_err(unfit)?,
            );
        }
        let rows = RecordBatch::try_from_iter(written.into_iter().map(|column| ("", column)));
        let rows = rows.and_then(|rows| filter_record_batch(&rows, &BooleanArray::from(passes)));
        // Filters see the stored values, and masks only the rows that pass.
        let (_, mut written, _) = rows.map_err(unfit)?.into_parts();
        let key = plan.mask_key.as_ref().map(|key| key.expose());
        for ((column, at), field) in written.iter_mut().zip(&plan.written).zip(self.schema.fields())
        {
            *column = plan.projection.shapes[*at].apply(column, field, key).map_err(unfit)?;
        }
        RecordBatch::try_new(Arc::clone(&self.schema), written).map_err(unfit)
    }
}
