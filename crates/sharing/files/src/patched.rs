//! Serves a masked file as ranges of its source, and of a patch that has only the columns whose values change.
//!
//! To the cache, the patch is the file's copy. Behind its Parquet footer come the generated parts of the served file, and then the
//! layout of all parts, so a download reads no footer. Each row group is decoded and written independently, so a node without
//! the cache can [write some of them again](WriteRowGroups).

use crate::entry::{Patched, Written};
use crate::located::Located;
use crate::note::pipe;
use crate::output;
use crate::output::COPIED_BYTES_MIN;
use crate::row_groups::{Recorder, WithoutMagic};
use crate::selection::Selection;
use crate::splice::has_mask;
use crate::tasks::Operation;
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::row_group_rows;
use lakeport_table_read::worker::Host;
use lakeport_table_write::{
    ColumnSource, PATCH_START, ParquetReader, Part, PatchWriter, Splice, SpliceCheck,
};
use parquet::basic::Type as Physical;
use serde::{Deserialize, Serialize};
use std::io::Write;
use std::ops::Range;
use std::sync::Arc;

/// Bytes of a hashed string.
const HASH_BYTES: i64 = 64;

pub fn parse_layout(json: &[u8]) -> Result<Arc<[Part]>, Error> {
    let ranges: Vec<[u64; 2]> = serde_json::from_slice(json).map_err(internal)?;
    Ok(ranges.into_iter().map(|[start, end]| Part::Stored(start..end)).collect())
}

/// Completes a patch that has `size` bytes so far.
fn write_layout(splice: &Splice, mut size: u64, mut sink: impl Write) -> std::io::Result<Patched> {
    let mut ranges = Vec::new();
    for part in &splice.parts {
        ranges.push(match part {
            Part::Stored(range) => [range.start, range.end],
            Part::Generated(bytes) => {
                sink.write_all(bytes)?;
                size += part.size();
                [size - part.size(), size].map(|offset| PATCH_START + offset)
            }
        });
    }
    serde_json::to_writer(&mut sink, &ranges)?;
    sink.flush()?;
    Ok(Patched { size: splice.size, layout_start: size })
}

/// Writes the row groups of a file's patch that have these rows, with the bytes that they have in the whole patch. It relies on
/// the checks that came before that.
#[derive(Serialize, Deserialize)]
pub(crate) struct WriteRowGroups {
    pub(crate) rows: Range<u64>,
}

impl Operation for WriteRowGroups {
    const NAME: &'static str = "masking of row groups";
    type Output = ();

    fn run(self, source: &Located<'_>, _: &Selection, host: &Host) -> Result<(), Error> {
        let reader = ParquetReader::open(&source.files, &source.object)?;
        let columns = source.patch_sources(&reader)?;
        let columns = columns.ok_or_else(|| internal("a patched file no longer takes a patch"))?;
        let sink = WithoutMagic::new(pipe(host));
        // The writer has flushed the sink after each row group, and writes no footer.
        source.write_row_groups(&reader, &columns, self.rows, sink, |_, _| {}).map(drop)
    }
}

impl Located<'_> {
    /// Returns the sources that its columns would have with a patch.
    fn patch_sources(
        &self,
        reader: &ParquetReader<'_>,
    ) -> Result<Option<Vec<ColumnSource>>, Error> {
        let Some(mut columns) =
            self.column_sources(reader)?.filter(|_| !reader.calendar().is_legacy())
        else {
            return Ok(None);
        };
        // So one patch serves all clients.
        let has_int96 =
            |root| reader.chunks_of(root).any(|chunk| chunk.column_type() == Physical::INT96);
        for column in &mut columns {
            if matches!(column, ColumnSource::Stored(root, _) if has_int96(*root)) {
                *column = ColumnSource::Patch;
            }
        }
        Ok(Some(columns))
    }

    /// Whether it can be served with a patch. It may decode columns of all row groups.
    fn takes_patch(
        &self,
        reader: &ParquetReader<'_>,
        columns: &[ColumnSource],
    ) -> Result<bool, Error> {
        let Some(trial) = self.splice(reader, columns, None)? else {
            return Ok(false);
        };
        let check = SpliceCheck {
            decodes: true,
            is_filtered: self.plan.is_filtered,
            is_modern: &|_| false,
        };
        Ok(columns.iter().any(|column| matches!(column, ColumnSource::Stored(..)))
            && trial.has_room_for_patch(
                reader.footer(),
                self.plan.mask_key.as_ref().map_or(0, |_| HASH_BYTES),
            )
            && reader.can_serve(&trial, &check)? == Some(true))
    }

    /// Writes the changed columns of the row groups that begin within `rows`, and returns the writer without finishing it.
    fn write_row_groups<'a, W: Write + Send>(
        &self,
        reader: &'a ParquetReader<'_>,
        columns: &[ColumnSource],
        rows: Range<u64>,
        sink: W,
        mut on_group: impl FnMut(&mut W, usize),
    ) -> Result<PatchWriter<'a, W>, Error> {
        let plan = self.plan;
        let changed = plan
            .written
            .iter()
            .zip(columns)
            .filter(|(_, column)| matches!(column, ColumnSource::Patch));
        let changed = plan.narrowed(&[], changed.map(|(at, _)| *at).collect())?;
        let positions = row_group_rows(reader.footer());
        let first_from = |row: u64| positions.partition_point(|group| group.start < row);
        let groups = &reader.footer().row_groups()[first_from(rows.start)..first_from(rows.end)];
        let source = Located {
            plan: &changed,
            file: self.file,
            files: self.files.clone(),
            object: self.object.clone(),
            rows: Some(rows),
        };
        let schema = output::schema_of(&source)?;
        let descriptor = changed.descriptor(&schema, &plan.projection.shared_fields())?;
        let mut writer = PatchWriter::new(groups, plan.spec.clone(), &schema, &descriptor, sink)?;
        output::read(&source, &Selection::default(), &mut |rows| {
            Ok(writer.write(rows, &mut on_group)?)
        })?;
        Ok(writer)
    }

    /// Writes its patch. `None` if it needs a whole copy, and then nothing was written. Blocks.
    pub(crate) fn write_patch(
        &self,
        mut sink: impl Write + Send,
    ) -> Result<Option<Written>, Error> {
        let plan = self.plan;
        let file = self.file;
        if file.decision.is_none()
            || !(plan.conditions.is_empty() && file.keeps_rows())
            || self.object.size < COPIED_BYTES_MIN
            || !plan.written.iter().any(|at| has_mask(&plan.projection.shapes[*at]))
        {
            return Ok(None);
        }
        let reader = ParquetReader::open(&self.files, &self.object)?;
        let Some(columns) = self.patch_sources(&reader)? else {
            return Ok(None);
        };
        if !self.takes_patch(&reader, &columns)? {
            return Ok(None);
        }
        let n_rows = reader.footer().file_metadata().num_rows().unsigned_abs();
        let mut recorder = Recorder::new(&mut sink, n_rows);
        let writer =
            self.write_row_groups(&reader, &columns, 0..n_rows, &mut recorder, |sink, n_rows| {
                sink.end_row_group(n_rows);
            })?;
        let (footer, size) = writer.finish()?;
        let row_groups = recorder.runs;
        let splice = self
            .splice(&reader, &columns, Some(&footer))?
            .ok_or_else(|| internal("a patch does not fit its source"))?;
        let patched = Some(write_layout(&splice, size, sink).map_err(internal)?);
        Ok(Some(Written {
            stats: output::listed_stats(plan, &splice.stats),
            patched,
            row_groups,
            ..Written::default()
        }))
    }
}
