//! Has a worker rewrite a group of files, and stores the new files that it sends.

use super::deleted::deleted_rows;
use super::excerpt::Excerpt;
use super::merge::Merge;
use super::survey::Survey;
use super::upload::store_files;
use crate::fault::Fault;
use crate::{FileIo, PartitionTuple};
use lakeport_iceberg_format::NewDataFile;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{DeleteReader, Files};
use lakeport_table_read::worker::Blob;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Files of a group that may turn out to be damaged. Each wastes what was written until then, so the group is given up at
/// the next one, and other groups have their turn first.
const DAMAGED_MAX: usize = 4;

#[derive(Clone)]
pub struct RewriteOptions {
    /// The size at which a new file is closed.
    pub bytes_max: u64,
    /// The table's data folder, as a URI without a slash at the end.
    pub folder: String,
    /// The start of the new files' names, which nothing else uses: a number and `.parquet` follow.
    pub name: String,
    /// Memory for sorting, if the worker's limit allows so much. More rows are sorted through temporary files in the data
    /// folder.
    pub sort_bytes_max: usize,
    /// Receives the bytes of old files as their rows are written. Rows of an abandoned file count twice.
    pub progress: Arc<dyn Fn(u64) + Send + Sync>,
}

/// What became of some files, which are named by their indexes in the survey.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Rewritten {
    /// Those whose rows are in the new files.
    pub old: Vec<usize>,
    /// The new files in their partition. None, if no row was left there.
    pub new: Vec<NewDataFile>,
    /// The new files with the rows that belong in other partitions.
    pub moved: Vec<(NewDataFile, PartitionTuple)>,
    /// Those that have to stay as they are, and why: [`Error::Unsupported`] if nothing is wrong with them. If there are
    /// many, nothing was written, and the others should be tried again without them.
    pub left: Vec<(usize, Error)>,
}

/// Rewrites files of one partition. Blocks.
pub(super) fn rewrite(
    files: &Files,
    survey: &Survey,
    mut wanted: Vec<usize>,
    options: &RewriteOptions,
    delete_reader: &DeleteReader,
    store: &Arc<FileIo>,
) -> Result<Rewritten, Error> {
    wanted.retain(|at| *at < survey.files.len());
    let mut readable = Vec::new();
    let mut left = Vec::new();
    let deleted = deleted_rows(files, survey, &wanted, delete_reader)?;
    for (at, deleted) in wanted.into_iter().zip(deleted) {
        match deleted {
            Ok(deleted) => readable.push((at, deleted)),
            Err(why) => left.push((at, why)),
        }
    }
    for n_damaged in 0..=DAMAGED_MAX {
        if readable.is_empty() {
            break;
        }
        let task = Merge {
            excerpt: Excerpt::of(survey, readable.iter().map(|(at, _)| *at)),
            deleted: readable.iter().map(|(_, rows)| Blob(rows.to_blob().into())).collect(),
            bytes_max: options.bytes_max,
            folder: options.folder.clone(),
            // An abandoned attempt may have stored files, and a name is never used twice.
            name: match n_damaged {
                0 => options.name.clone(),
                n => format!("{}-{n}", options.name),
            },
            sort_bytes_max: options.sort_bytes_max,
        };
        let merged = store_files(files, &task, options, store);
        match merged.unwrap_or_else(|error| Err(task.excerpt.blame(error))) {
            Ok(mut written) => {
                let of_left = written.left.iter_mut().map(|(at, _)| at);
                for at in written.old.iter_mut().chain(of_left) {
                    *at = readable.get(*at).ok_or_else(crate::tasks::bad_answer)?.0;
                }
                written.left.extend(left);
                return Ok(written);
            }
            Err(Fault { at: Some(at), error }) if at < readable.len() => {
                left.push((readable.remove(at).0, error));
            }
            Err(Fault { error, .. }) => return Err(error),
        }
    }
    Ok(Rewritten { left, ..Rewritten::default() })
}
