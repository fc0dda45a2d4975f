//! Writes the rows that recipients get of one source file. The same input gives the same bytes.

use crate::columns::Columns;
use crate::located::Located;
use crate::plan::Plan;
use crate::selection::Selection;
use crate::source_file::{CHANGE_TYPE, INSERT};
use arrow::array::{
    Array, ArrayRef, BooleanArray, BooleanBufferBuilder, RecordBatch, StringArray, StructArray,
    UInt64Array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{FilterBuilder, cast, take};
use arrow::datatypes::{DataType, Fields, Schema, SchemaRef};
use arrow::error::ArrowError;
use lakeport_sharing_policy::filter::Condition;
use lakeport_sharing_policy::{convert, internal};
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_write::{FileStats, FileWriter, ParquetReader, RowFilter};
use std::io::Write;
use std::sync::Arc;

/// A smaller file is always encoded again, which costs little and gives it a page index.
pub(crate) const COPIED_BYTES_MIN: u64 = 1 << 20;

type EachRows<'a> = &'a mut dyn FnMut(RecordBatch) -> Result<(), Error>;

/// Consecutive rows of a source file, before any filter.
pub(crate) struct Decoded {
    /// The position of the first one in the file.
    pub(crate) first: u64,
    pub(crate) n_rows: usize,
    /// The table's top-level columns, as far as they are read.
    pub(crate) columns: Vec<Option<ArrayRef>>,
    pub(crate) change_type: Option<ArrayRef>,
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
    let has_only_inserts = source.file.is_substitute();
    wanted.extend(change_type.iter().filter(|_| !has_only_inserts));
    let filter = Columns::of_filters(source, filters)?;
    let filtered = filter.as_ref().map(Columns::fields).unwrap_or_default();
    source.read(
        &wanted,
        filter.as_ref().map(|filter| (&filtered[..], filter as &dyn RowFilter)),
        &mut |first, batch| {
            let n_rows = batch.num_rows();
            let stored = StructArray::from(batch);
            let change_type = change_type.as_ref().map(|field| {
                if has_only_inserts {
                    let inserts =
                        StringArray::from_iter_values(std::iter::repeat_n(INSERT, n_rows));
                    return Ok(Arc::new(inserts) as ArrayRef);
                }
                let position = convert::locate([field], stored.fields())?[0];
                convert::column(field, &DataType::Utf8, &stored, position)
            });
            let change_type =
                change_type.transpose().map_err(|error| source.file.mismatch(&error))?;
            each(Decoded { first, n_rows, columns: columns.of(&stored)?, change_type })
        },
    )
}

/// Evaluates the plan's conditions on every row of a file. Blocks.
pub(crate) fn passing_rows(source: &Located<'_>) -> Result<Vec<bool>, Error> {
    let mut all = Vec::new();
    decode(source, Vec::new(), &mut |batch| {
        let first = usize::try_from(batch.first).map_err(internal)?;
        all.resize(first, false);
        all.resize(first + batch.n_rows, true);
        let mut conditions = source.plan.conditions.iter();
        conditions.try_for_each(|condition| condition.apply(&batch.columns, &mut all[first..]))
    })?;
    Ok(all)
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

pub(crate) fn listed_stats(plan: &Plan, stats: &FileStats) -> String {
    match &plan.layout {
        Some(layout) => layout.metrics(stats),
        None => plan.spec.delta_stats(stats),
    }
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

pub(crate) fn begin<W: Write + Send>(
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

    /// Returns which of the rows at these positions of the file are selected and pass the filters.
    fn passes(
        &self,
        positions: impl ExactSizeIterator<Item = u64>,
        columns: &[Option<ArrayRef>],
    ) -> Result<Vec<bool>, Error> {
        let Selection { deleted, only } = self.selection;

        let mut passes: Vec<bool> = if deleted.is_empty() && only.is_none() {
            vec![true; positions.len()]
        } else {
            positions.map(|row| self.selection.contains(row)).collect()
        };
        for condition in &self.source.plan.conditions {
            condition.apply(columns, &mut passes)?;
        }
        Ok(passes)
    }

    /// Returns which rows of a batch pass, looking only at the candidates.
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

    /// Returns the rows and columns that recipients get of a batch. `candidates` must include all rows that pass. They don't change how the arrays are laid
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
                let passes = self.passes(positions, &batch.columns)?;
                BooleanBuffer::collect_bool(passes.len(), |row| passes[row]).into()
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
