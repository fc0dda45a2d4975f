//! Writes the copy of one source file in the cheapest way: as a patch, from its column chunks, or row by row.

use crate::entry::Written;
use crate::located::Located;
use crate::note::pipe;
use crate::output;
use crate::output::{COPIED_BYTES_MIN, begin, encode, listed_stats, schema_of};
use crate::plan::Plan;
use crate::selection::Selection;
use crate::tasks::Operation;
use lakeport_sharing_policy::convert;
use lakeport_table_read::Error;
use lakeport_table_read::worker::Host;
use lakeport_table_write::{FileStats, ParquetReader, Trim};
use serde::{Deserialize, Serialize};

/// Sends the new file's bytes to the node, and describes the file apart from its size and ETag. If no row is left, nothing is sent
/// and the result is `None`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Rewrite;

impl Operation for Rewrite {
    const NAME: &'static str = "rewrite";
    type Output = Option<Written>;

    fn run(
        self,
        source: &Located<'_>,
        selection: &Selection,
        host: &Host,
    ) -> Result<Option<Written>, Error> {
        let stats = if let Some(trim) = &source.file.trim {
            trimmed(source, trim, selection, host)?
        } else if let Some(patch) = source.write_patch(pipe(host))? {
            return Ok(Some(patch));
        } else if let Some(stats) = copy_chunks(source, selection, host)? {
            Some(listed_stats(source.plan, &stats))
        } else {
            encode(source, &mut None, pipe(host), |each| output::read(source, selection, each))?
        };
        Ok(stats.map(|stats| Written { stats, ..Written::default() }))
    }
}

/// Copies a file with its own Parquet schema, and returns the copy's statistics.
fn trimmed(
    source: &Located<'_>,
    trim: &Trim,
    selection: &Selection,
    host: &Host,
) -> Result<Option<String>, Error> {
    let passing = source.file.is_split.then(|| output::passing_rows(source)).transpose()?;
    let passes = |row: u64| {
        let at = usize::try_from(row).unwrap_or(usize::MAX);
        passing.as_ref().is_none_or(|all| all.get(at) == Some(&true))
    };
    let is_kept = |row: u64| selection.contains(row) && passes(row);
    let reader = ParquetReader::open(&source.files, &source.object)?;
    let stats =
        reader.copy_trimmed(trim, &source.file.added_values(trim)?, &is_kept, pipe(host))?;
    Ok(stats.map(|stats| stats.to_json()))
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

/// Copies the column chunks of a file that only loses columns. `None` if it has to be encoded, and then nothing was sent.
fn copy_chunks(
    source: &Located<'_>,
    selection: &Selection,
    host: &Host,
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
    let mut writer = begin(source, &schema, pipe(host))?;
    reader.calendar().marks_of_copy(false).into_iter().for_each(|mark| writer.add_metadata(mark));
    reader.copy(chunks, writer).map(Some)
}
