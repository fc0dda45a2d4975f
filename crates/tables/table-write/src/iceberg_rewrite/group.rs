//! Writes the rows of some files into new ones, as few as their size allows.

use super::ahead::{Read, Reader};
use super::deleted::deleted_rows;
use super::fault::Fault;
use super::input::Inputs;
use super::new_files::{Layout, NewFiles};
use super::survey::Survey;
use crate::{FileIo, PartitionTuple};
use lakeport_iceberg_format::{DeletedRows, NewDataFile};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{DeleteReader, Files};
use std::panic::resume_unwind;
use std::sync::{Arc, mpsc};
use std::thread;

/// Files that may turn out to be damaged while they are read. Each costs what was written until then: with the next one
/// nothing is written, so that others have their turn first.
const DAMAGED_MAX: usize = 4;

#[derive(Clone)]
pub struct RewriteOptions {
    /// Bytes after which the next one is begun.
    pub bytes_max: u64,
    /// The table's data folder, as a URI without a slash at the end.
    pub folder: String,
    /// The start of their names, which nothing else uses: a number and `.parquet` follow.
    pub name: String,
    /// Memory for sorting. More rows are sorted through temporary files in the data folder.
    pub sort_bytes_max: usize,
    /// Receives the bytes of old files as their rows are written. Rows of an abandoned file count twice.
    pub progress: Arc<dyn Fn(u64) + Send + Sync>,
}

/// What became of some files, which are named by their indexes in the survey.
#[derive(Clone, Debug, Default)]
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

/// Writes files of one partition again.
pub(super) fn rewrite(
    files: &Files,
    survey: &Survey,
    mut wanted: Vec<usize>,
    options: &RewriteOptions,
    delete_reader: &DeleteReader,
    store: &Arc<FileIo>,
) -> Result<Rewritten, Error> {
    let inputs = Inputs::new(files, survey)?;
    wanted.retain(|at| *at < survey.files.len());
    let Some(first) = wanted.first().map(|at| &survey.files[*at]) else {
        return Ok(Rewritten::default());
    };
    let layout = match Layout::of(&inputs, first) {
        Ok(layout) => layout,
        Err(why) => {
            return Ok(Rewritten {
                left: wanted.into_iter().map(|at| (at, why.clone())).collect(),
                ..Rewritten::default()
            });
        }
    };
    let mut readable = Vec::new();
    let mut left = Vec::new();
    let deleted = deleted_rows(&inputs, &wanted, delete_reader)?;
    for (at, deleted) in wanted.into_iter().zip(deleted) {
        match deleted {
            Ok(deleted) => readable.push((at, deleted)),
            Err(why) => left.push((at, why)),
        }
    }
    let mut new_files = NewFiles::new(&inputs, options, &layout, store);
    for n_damaged in 1.. {
        let Fault { at, error } = match write(&inputs, &readable, &mut new_files) {
            Ok(mut written) => {
                written.left.extend(left);
                return Ok(written);
            }
            Err(fault) => fault,
        };
        // It shall not keep the others from being written.
        let Some(at) = at else {
            return Err(error);
        };
        readable.retain(|(other, _)| *other != at);
        left.push((at, error));
        if n_damaged > DAMAGED_MAX {
            break;
        }
    }
    Ok(Rewritten { left, ..Rewritten::default() })
}

/// Writes what is left of files, while the next rows are read.
fn write(
    inputs: &Inputs<'_>,
    readable: &[(usize, DeletedRows)],
    new_files: &mut NewFiles<'_>,
) -> Result<Rewritten, Fault> {
    let (sender, rows) = mpsc::channel();
    let reader = Reader::new(inputs, sender);
    let Read { old, left } = thread::scope(|scope| -> Result<Read, Fault> {
        let builder = thread::Builder::new().name("tables-rewrite".to_owned());
        let read = move || lakeport_env::Priority::Background.sync_scope(|| reader.run(readable));
        let reading = builder.spawn_scoped(scope, read);
        let reading = reading.map_err(|_| Error::Busy)?;
        let written = new_files.take(rows);
        let read = reading.join().unwrap_or_else(|panic| resume_unwind(panic));
        written.and(read)
    })?;
    let mut new = new_files.finish()?;
    if let [only] = old[..] {
        for file in new.iter_mut().filter(|file| file.sort_order_id.is_none()) {
            // The rows are still in their order.
            file.sort_order_id = inputs.survey.files[only].sort_order_id;
        }
    }
    Ok(Rewritten { old, new, moved: std::mem::take(&mut new_files.moved), left })
}
