//! Writes the rows that recipients get of one source file. The same input gives the same bytes.

use crate::columns::Columns;
use crate::convert;
use crate::copies::Written;
use crate::filter::Condition;
use crate::internal;
use crate::plan::Plan;
use crate::source::{CHANGE_TYPE, Located};
use arrow::array::{
    Array, ArrayRef, BooleanArray, BooleanBufferBuilder, RecordBatch, StructArray, UInt64Array,
};
use arrow::compute::{FilterBuilder, cast, take};
use arrow::datatypes::{DataType, Fields, Schema, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_write::{FileStats, FileWriter, ParquetReader, RowFilter};
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Bytes that are handed to the store at a time.
const PIECE_BYTES: usize = 1 << 20;
/// A smaller file is always encoded again, which costs little and gives it a page index.
pub(crate) const COPIED_BYTES_MIN: u64 = 1 << 20;

/// Which rows of a file count, by their positions.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) deleted: DeletedRows,
    pub(crate) only: Option<DeletedRows>,
}

type EachRows<'a> = &'a mut dyn FnMut(RecordBatch) -> Result<(), Error>;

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

fn pipe(sink: &mpsc::Sender<Bytes>) -> BufWriter<Pipe> {
    BufWriter::with_capacity(PIECE_BYTES, Pipe(sink.clone()))
}

/// Consecutive rows of a source file, before any filter.
pub(crate) struct Decoded {
    /// The position of the first one in the file.
    first: u64,
    n_rows: usize,
    /// The table's top-level columns, as far as they are read.
    pub(crate) columns: Vec<Option<ArrayRef>>,
    change_type: Option<ArrayRef>,
}

/// Makes the rows of one copy.
pub(crate) struct Output<'a> {
    pub(crate) source: &'a Located<'a>,
    selection: &'a Selection,
    schema: SchemaRef,
}

fn change_type(source: &Located<'_>) -> Option<Field> {
    source.file.is_change_data.then(|| Field::primitive(CHANGE_TYPE, "string"))
}

pub(crate) fn schema_of(source: &Located<'_>) -> Result<SchemaRef, Error> {
    let plan = source.plan;
    let change_type = change_type(source);
    let written = plan.written.iter().map(|at| &plan.projection.fields[*at]);
    let columns = written.chain(&change_type);
    let columns = columns.map(|field| field.to_arrow(plan.times));
    Ok(Arc::new(Schema::new(columns.collect::<Result<Fields, _>>()?)))
}

/// Passes on the columns that the plan reads. If there are `filters`, it may skip batches in which no row passes any. Blocks.
pub(crate) fn decode(
    source: &Located<'_>,
    filters: Vec<&[Condition]>,
    each: &mut dyn FnMut(Decoded) -> Result<(), Error>,
) -> Result<(), Error> {
    let columns = Columns::new(source, &source.plan.read)?;
    let change_type = change_type(source);
    let mut wanted = columns.fields();
    wanted.extend(&change_type);
    let filter = Columns::of_filters(source, filters)?;
    source.read(
        &wanted,
        filter.as_ref().map(|filter| (filter, filter as &dyn RowFilter)),
        &mut |first, batch| {
            let n_rows = batch.num_rows();
            let stored = StructArray::from(batch);
            let change_type = change_type.as_ref().map(|field| {
                let position = convert::locate([field], stored.fields())?[0];
                convert::column(field, &DataType::Utf8, &stored, position)
            });
            let change_type =
                change_type.transpose().map_err(|error| source.file.mismatch(&error))?;
            each(Decoded { first, n_rows, columns: columns.of(&stored)?, change_type })
        },
    )
}

/// Passes on the rows that recipients get, in batches that may be empty. Blocks.
pub(crate) fn read(
    source: &Located<'_>,
    selection: &Selection,
    each: EachRows<'_>,
) -> Result<(), Error> {
    let output = Output::new(source, selection)?;
    let filter = source.plan.conditions.as_slice();
    decode(source, vec![filter], &mut |batch| each(output.rows(&batch, None)?))
}

/// Sends the new file's bytes to `sink`, and describes it apart from their number and ETag. If no row is left, nothing is sent and the result is
/// `None`. Blocks.
pub(crate) fn rewrite(
    source: &Located<'_>,
    selection: &Selection,
    sink: &mpsc::Sender<Bytes>,
) -> Result<Option<Written>, Error> {
    let write = || {
        let stats = if !source.plan.is_plain {
            Some(without_surplus(source, sink)?)
        } else if let Some(patch) = source.write_patch(pipe(sink))? {
            return Ok(Some(patch));
        } else if let Some(stats) = copy_chunks(source, selection, sink)? {
            Some(listed_stats(source.plan, &stats))
        } else {
            encode(source, &mut None, pipe(sink), |each| read(source, selection, each))?
        };
        Ok(stats.map(|stats| Written { stats, ..Written::default() }))
    };
    write().map_err(|error| if sink.is_closed() { Error::Cancelled } else { error })
}

pub(crate) fn listed_stats(plan: &Plan, stats: &FileStats) -> String {
    match &plan.layout {
        Some(layout) => layout.metrics(stats),
        None => plan.spec.delta_stats(stats),
    }
}

/// For recipients who get the table's own schema and deletion vectors. The bounds in the log may be surplus too.
fn without_surplus(source: &Located<'_>, sink: &mpsc::Sender<Bytes>) -> Result<String, Error> {
    let reader = ParquetReader::open(&source.files, &source.object)?;
    let (_, n_rows) = reader.copy_without_surplus(pipe(sink))?;
    Ok(serde_json::json!({ "numRecords": n_rows }).to_string())
}

/// Whether a file of this size only loses columns.
fn may_copy_chunks(plan: &Plan, selection: &Selection, size: u64) -> bool {
    // Also no partition filter: a dictionary may have values of other partitions.
    let keeps_rows = !plan.is_filtered && selection.deleted.is_empty() && selection.only.is_none();
    let keeps_values = |at: &usize| {
        plan.projection.is_whole(*at)
            && !plan.partitions.contains(at)
            && !plan.fields[*at].has_variant_or_geo()
    };
    plan.is_plain && keeps_rows && size >= COPIED_BYTES_MIN && plan.written.iter().all(keeps_values)
}

/// For a file that only loses columns. `None` if it has to be encoded, and then nothing was sent.
fn copy_chunks(
    source: &Located<'_>,
    selection: &Selection,
    sink: &mpsc::Sender<Bytes>,
) -> Result<Option<FileStats>, Error> {
    let plan = source.plan;
    if !may_copy_chunks(plan, selection, source.object.size) || source.file.is_change_data {
        return Ok(None);
    }
    let reader = ParquetReader::open(&source.files, &source.object)?;
    let schema = schema_of(source)?;
    let roots = convert::locate(plan.written.iter().map(|at| &plan.fields[*at]), reader.columns());
    let roots: Option<Vec<usize>> = roots.ok().and_then(|roots| roots.into_iter().collect());
    let descriptor = plan.layout.as_ref().map(|layout| &layout.descriptor);
    let chunks = roots.and_then(|roots| reader.chunks(&roots, &plan.spec, &schema, descriptor));
    let is_as_recorded = |n_rows: i64| {
        source.file.origin.iter().all(|origin| origin.n_records == n_rows.unsigned_abs())
    };
    let Some(chunks) = chunks.filter(|chunks| is_as_recorded(chunks.n_rows())) else {
        return Ok(None);
    };
    if plan.withholds_surplus && reader.has_surplus()? {
        return Ok(None);
    }
    let mut writer = begin(source, &schema, pipe(sink))?;
    reader.calendar().marks_of_copy(false).into_iter().for_each(|mark| writer.add_metadata(mark));
    reader.copy(chunks, writer).map(Some)
}

/// Writes the batches that `produce` passes on, and returns the statistics; `None` if there is no row. The bytes depend on where
/// batches end. `footer` is that of the source, once it was needed. Blocks.
pub(crate) fn encode<'a>(
    source: &'a Located<'a>,
    footer: &mut Option<ParquetReader<'a>>,
    sink: impl Write + Send,
    produce: impl FnOnce(EachRows<'_>) -> Result<(), Error>,
) -> Result<Option<String>, Error> {
    let mut sink = Some(sink);
    let mut writer = None;
    let mut is_misread = false;
    produce(&mut |rows: RecordBatch| {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        if footer.is_none() {
            *footer = Some(ParquetReader::open(&source.files, &source.object)?);
        }
        if let Some(sink) = sink.take() {
            writer = Some(begin(source, rows.schema_ref(), sink)?);
        }
        is_misread = is_misread || footer.iter().any(|f| f.calendar().would_misread(&rows));
        writer.iter_mut().try_for_each(|writer| writer.write(&rows).map_err(internal))
    })?;
    let Some((mut writer, footer)) = writer.zip(footer.as_ref()) else {
        return Ok(None);
    };
    // The source's other footer entries may describe withheld columns.
    for mark in footer.calendar().marks_of_copy(is_misread) {
        writer.add_metadata(mark);
    }
    Ok(Some(listed_stats(source.plan, &writer.finish().map_err(internal)?)))
}

fn begin<W: Write + Send>(
    source: &Located<'_>,
    schema: &SchemaRef,
    sink: W,
) -> Result<FileWriter<W>, Error> {
    let descriptor = source.plan.descriptor(schema, &source.plan.projection.shared_fields())?;
    FileWriter::new(&source.plan.spec, schema, Some(&descriptor), sink).map_err(internal)
}

impl<'a> Output<'a> {
    pub(crate) fn new(source: &'a Located<'a>, selection: &'a Selection) -> Result<Self, Error> {
        Ok(Self { schema: schema_of(source)?, source, selection })
    }

    /// Which of the rows at these positions of the file are selected and pass the filters.
    fn passes(
        &self,
        positions: impl ExactSizeIterator<Item = u64>,
        columns: &[Option<ArrayRef>],
    ) -> Result<Vec<bool>, Error> {
        let Selection { deleted, only } = self.selection;
        let counts = |row| !deleted.contains(row) && only.as_ref().is_none_or(|o| o.contains(row));
        let mut passes: Vec<bool> = if deleted.is_empty() && only.is_none() {
            vec![true; positions.len()]
        } else {
            positions.map(counts).collect()
        };
        for condition in &self.source.plan.conditions {
            condition.apply(columns, &mut passes)?;
        }
        Ok(passes)
    }

    /// The same for a batch, of which only the candidates are looked at.
    fn passes_among(&self, batch: &Decoded, rows: &UInt64Array) -> Result<BooleanArray, Error> {
        let mut columns: Vec<Option<ArrayRef>> = vec![None; batch.columns.len()];
        for path in self.source.plan.conditions.iter().flat_map(|condition| &condition.columns) {
            if let (None, Some(values)) = (&columns[path[0]], &batch.columns[path[0]]) {
                columns[path[0]] = Some(take(values, rows, None).map_err(internal)?);
            }
        }
        let passes = self.passes(rows.values().iter().map(|row| batch.first + row), &columns)?;
        let mut all = BooleanBufferBuilder::new(batch.n_rows);
        all.append_n(batch.n_rows, false);
        for (row, passes) in rows.values().iter().zip(passes) {
            all.set_bit(usize::try_from(*row).map_err(internal)?, passes);
        }
        Ok(BooleanArray::new(all.finish(), None))
    }

    /// What recipients get of a batch. `candidates` must include all rows that pass. They don't change how the arrays are laid
    /// out, on which the bytes of the copy can depend.
    pub(crate) fn rows(
        &self,
        batch: &Decoded,
        candidates: Option<Vec<u64>>,
    ) -> Result<RecordBatch, Error> {
        let plan = self.source.plan;
        let passes = match candidates {
            Some(rows) => self.passes_among(batch, &UInt64Array::from(rows))?,
            None => {
                let positions = (0..batch.n_rows).map(|row| batch.first + row as u64);
                BooleanArray::from(self.passes(positions, &batch.columns)?)
            }
        };
        let unfit = |error: ArrowError| self.source.file.mismatch(&error);
        let passes = FilterBuilder::new(&passes).optimize().build();
        let written = plan.written.iter().filter_map(|at| batch.columns[*at].as_ref());
        let written = written.chain(&batch.change_type).map(|column| match column.data_type() {
            DataType::Utf8View => cast(&passes.filter(column)?, &DataType::Utf8),
            _ => passes.filter(column),
        });
        let mut written = written.collect::<Result<Vec<ArrayRef>, _>>().map_err(unfit)?;
        // Filters see the stored values, and masks only the rows that pass.
        let key = plan.mask_key.as_ref().map(|key| key.expose());
        for ((column, at), field) in written.iter_mut().zip(&plan.written).zip(self.schema.fields())
        {
            *column = plan.projection.shapes[*at].apply(column, field, key).map_err(unfit)?;
        }
        RecordBatch::try_new(Arc::clone(&self.schema), written).map_err(unfit)
    }
}
