//! Replaces all deletes of a data file with one deletion vector (format version 3) or one position
//! delete file (version 2). Data files are not changed, and only their key columns are read.
//!
//! **Invariant:** a delete file is removed only if no data file needs it: it can't match any of the
//! file's rows, or another delete file has the positions of all the file's deleted rows.

mod select;
mod write;

pub use select::{DeleteChanges, DeleteId, DeleteSurvey};
pub use write::{CONVERTED_DELETES, Converted};

use super::deleted::target_of;
use super::encryption::writer_for;
use super::{RewriteOptions, Survey};
use crate::FileIo;
use futures::future::BoxFuture;
use lakeport_iceberg_format::{ManifestFile, TableMetadata};
use lakeport_table_read::low_level::{
    Cancel, DeleteIndex, REWRITE_DEADLINE, SURVEY_DEADLINE, without_partitions,
};
use lakeport_table_read::{Error, TableReader, TableRef};
use std::sync::Arc;

/// Finds the data files of `main` whose deletes are due for conversion. Returns `None` if the
/// table has no snapshot.
pub fn survey_deletes<'a>(
    reader: &'a TableReader,
    locations: &TableRef,
    table: Arc<TableMetadata>,
) -> BoxFuture<'a, Result<Option<Arc<DeleteSurvey>>, Error>> {
    let files = reader.files_in(locations.clone());
    let look =
        move |cancel: &Cancel| Ok(select::survey(&files.until(cancel), table)?.map(Arc::new));
    Box::pin(reader.run_blocking(SURVEY_DEADLINE, look))
}

/// Converts the deletes of one of the [`DeleteSurvey::batches`]. A data file that can't be read
/// does not block the others. New files take the encryption of the data and delete files.
pub fn convert_deletes<'a>(
    reader: &'a TableReader,
    locations: &TableRef,
    survey: &Arc<DeleteSurvey>,
    wanted: Vec<usize>,
    options: RewriteOptions,
    store: &'a FileIo,
) -> BoxFuture<'a, Result<Converted, Error>> {
    let files = reader.files_in(locations.clone());
    let deletes = reader.delete_reader();
    let survey = Arc::clone(survey);
    Box::pin(async move {
        let store = writer_for(store, &survey.data, &wanted, &options).await?;
        let convert = move |cancel: &Cancel| {
            write::convert(&files.until(cancel), &survey, &wanted, &options, &deletes, &store)
        };
        reader.run_blocking(REWRITE_DEADLINE, convert).await
    })
}

/// Reads the position deletes in `manifest` that are newer than the survey, and returns those of
/// the `wanted` files that they name.
pub fn files_with_new_deletes<'a>(
    reader: &'a TableReader,
    locations: &TableRef,
    survey: &Arc<Survey>,
    manifest: ManifestFile,
    wanted: Vec<usize>,
) -> BoxFuture<'a, Result<Vec<usize>, Error>> {
    let files = reader.files_in(locations.clone());
    let delete_reader = reader.delete_reader();
    let survey = Arc::clone(survey);
    let look = move |cancel: &Cancel| {
        let files = files.until(cancel);
        let mut named = Vec::new();
        let index = DeleteIndex::load(&files, &[manifest], &without_partitions(&survey.table))?;
        for at in wanted {
            let target = target_of(&survey.files[at]);
            let mut deletes = index.of(&target)?;
            deletes.positions.retain(|file| file.sequence_number > survey.sequence_number);
            let rows = delete_reader.by_position(&files, &target, &deletes)?;
            named.extend((!rows.is_empty()).then_some(at));
        }
        Ok(named)
    };
    Box::pin(reader.run_blocking(SURVEY_DEADLINE, look))
}
