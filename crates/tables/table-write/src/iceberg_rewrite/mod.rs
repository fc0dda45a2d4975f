//! Data files of an Iceberg table, written again: many small ones become one, and what was deleted is gone.
//!
//! A [`Survey`] says which files a table has that are worth it; who asks for them decides what goes together, and
//! what becomes of the new files. The rows stay as every reader of Iceberg has them, with the columns, types and
//! values of today; so do their identities and ages, where the table keeps these. What can't be written without a
//! change is left alone.
//!
//! The node reads manifests, stores new files and decides their encryption. Worker tasks decode and encode Parquet: one
//! checks footers for the survey, one applies equality deletes, and one merges a group of files. Of a new file, the node
//! holds only the pieces that wait for the store.

mod ahead;
pub(crate) mod convert;
mod deleted;
mod derived;
mod encryption;
mod excerpt;
mod group;
mod identify;
mod idle;
mod input;
mod merge;
mod mode;
mod new_files;
mod open;
mod outdated;
mod output;
mod projection;
mod readers;
mod scan;
mod sort;
mod strays;
mod survey;
mod suspects;
mod table_columns;
mod target;
mod upload;
mod values;

pub(crate) use deleted::FindDeleted;
pub use derived::DerivedValue;
pub use group::{RewriteOptions, Rewritten};
pub(crate) use merge::Merge;
pub use mode::{RewriteMode, Selection};
pub(crate) use open::{open_for_footer, open_for_rows};
pub(crate) use outdated::FindOutdated;
pub use readers::{IcebergReader, ParquetReader, StoredFile};
pub use scan::{EachBatch, RowFilter};
pub use survey::{SkipReason, Skipped, Survey, SurveyedFile};

use crate::FileIo;
use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use lakeport_env::Priority;
use lakeport_iceberg_format::TableMetadata;
use lakeport_table_read::low_level::{Cancel, REWRITE_DEADLINE, SURVEY_DEADLINE};
use lakeport_table_read::{Error, TableReader, TableRef};
use std::sync::Arc;

/// Inspects all files of a table's `main` branch; `None` if it has none. Files outside `locations`
/// are skipped. Dropping the call stops the work. Fails with [`Error::Unsupported`] for a table
/// that must be left alone.
pub fn survey_files<'a>(
    reader: &'a TableReader,
    locations: &TableRef,
    table: Arc<TableMetadata>,
    selection: Selection,
) -> BoxFuture<'a, Result<Option<Arc<Survey>>, Error>> {
    let files = reader.files_in(locations.clone());
    let delete_reader = reader.delete_reader();
    let look = move |cancel: &Cancel| {
        let survey = survey::survey(&files.until(cancel), table, &delete_reader, &selection);
        Ok(survey?.map(Arc::new))
    };
    Box::pin(reader.run_blocking(SURVEY_DEADLINE, look))
}

/// Rewrites files of one partition; `wanted` are their positions in the survey. Files that can't be
/// read without a change of their rows are left alone, and do not block the others; so is a single
/// file with nothing to gain. Dropping the call stops the work; files that are complete by then
/// stay. Fails as [`survey_files`] does, and with [`lakeport_table_read::StoreError::Refused`] if
/// the new files could not be as protected as the old.
pub fn rewrite_files<'a>(
    reader: &'a TableReader,
    locations: &TableRef,
    survey: &Arc<Survey>,
    wanted: Vec<usize>,
    options: RewriteOptions,
    store: Arc<FileIo>,
) -> BoxFuture<'a, Result<Rewritten, Error>> {
    let files = reader.files_in(locations.clone());
    let delete_reader = reader.delete_reader();
    let survey = Arc::clone(survey);
    Box::pin(async move {
        let store = Arc::new(encryption::writer_for(&store, &survey, &wanted, &options).await?);
        let rewrite = move |cancel: &Cancel| {
            let files = files.until(cancel);
            Priority::Background.sync_scope(|| {
                group::rewrite(&files, &survey, wanted, &options, &delete_reader, &store)
            })
        };
        reader.run_blocking(REWRITE_DEADLINE, rewrite).await
    })
}

/// Passes on all rows of `main` that are not deleted, or fails. `io` inherits the encryption of
/// their files. Blocks, and decodes the files in the calling process.
pub fn read_rows(
    reader: &TableReader,
    locations: TableRef,
    table: &Arc<TableMetadata>,
    io: &FileIo,
    each: &mut dyn FnMut(&RecordBatch) -> Result<(), Error>,
) -> Result<(), Error> {
    let files = reader.files_in(locations);
    let deletes = reader.delete_reader();
    let mode = RewriteMode::All { truncates_timestamps: false };
    // No file has such a name, so none is left out.
    let all = Selection {
        mode,
        small_bytes: 0,
        takes_any_delete: false,
        footers: None,
        run: "\0".to_owned(),
    };
    let Some(mut survey) = survey::survey(&files, Arc::clone(table), &deletes, &all)? else {
        return Ok(());
    };
    if let Some(Skipped { example, .. }) = survey.skipped.values().next() {
        return target::unsupported(format!(
            "'{example}' is not a plain Parquet file in the table's bucket"
        ));
    }
    if survey.has_more {
        return target::unsupported("it has too many files; compact it first".to_owned());
    }
    survey.files.sort_by_key(|file| file.sequence_number);
    let inputs = input::Inputs::new(&files, &survey)?;
    for (at, file) in survey.files.iter().enumerate() {
        for deleted in deleted::deleted_rows(&files, &survey, &[at], &deletes)? {
            let deleted = deleted?;
            let mut rows = inputs.open(at)?.rows(&deleted)?;
            while let Some(batch) = rows.next(&inputs.target)? {
                each(&batch)?;
            }
        }
        files.handle.block_on(io.inherit(&[&*file.uri]))?;
    }
    Ok(())
}
