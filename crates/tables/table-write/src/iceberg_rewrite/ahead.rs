//! Reads the rows of files on a thread of its own, a little ahead of who writes them: packing rows takes a core, and
//! so does unpacking them.

use super::fault::{Fault, is_about_files};
use super::input::{Input, Inputs};
use arrow::array::RecordBatch;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::guarded;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Kilobytes of rows that may wait to be written: enough to do while the next file is fetched.
const WAITING_KB_MAX: u32 = 32 * 1024;

pub(super) struct Rows {
    /// The file that they are from, by its index in the survey.
    pub(super) at: usize,
    pub(super) batch: RecordBatch,
    /// Others may take their place when these are gone.
    _room: OwnedSemaphorePermit,
}

pub(super) struct Read {
    /// Those whose rows were all handed on, by their indexes in the survey.
    pub(super) old: Vec<usize>,
    /// Those that can't be had as they are, and why.
    pub(super) left: Vec<(usize, Error)>,
}

/// Hands on rows as fast as they are taken.
pub(super) struct Reader<'a> {
    inputs: &'a Inputs<'a>,
    rows: Sender<Rows>,
    room: Arc<Semaphore>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(inputs: &'a Inputs<'a>, rows: Sender<Rows>) -> Self {
        Self { inputs, rows, room: Arc::new(Semaphore::new(WAITING_KB_MAX as usize)) }
    }

    /// Reads one file after the other, without the rows that are deleted. Nothing is read of a
    /// single file that has nothing to win. After an error, the rows that were handed on are of no
    /// use.
    pub(super) fn run(self, wanted: &[(usize, DeletedRows)]) -> Result<Read, Fault> {
        let inputs = self.inputs;
        let mut left = Vec::new();
        let mut opened = wanted.iter().filter_map(|(at, deleted)| {
            let input = match decode(|| inputs.open(*at)) {
                Err(why) if is_about_files(&why) => {
                    left.push((*at, why));
                    return None;
                }
                input => input.map_err(Fault::from),
            };
            Some(input.map(|input| (*at, input, deleted)))
        });
        let first: Vec<_> = opened.by_ref().take(2).collect::<Result<_, _>>()?;
        let is_due = |at: usize| inputs.survey.files[at].is_due;
        let mut old = Vec::new();
        if first.len() > 1 || first.iter().any(|(at, ..)| is_due(*at)) {
            for next in first.into_iter().map(Ok).chain(opened) {
                let (at, input, deleted) = next?;
                let handed_on = decode(|| self.hand_on(at, input, deleted));
                handed_on.map_err(|error| Fault::of(at, error))?;
                old.push(at);
            }
        }
        Ok(Read { old, left })
    }

    fn hand_on(&self, at: usize, input: Input<'_>, deleted: &DeletedRows) -> Result<(), Error> {
        let files = self.inputs.files;
        let mut batches = input.rows(deleted)?;
        while let Some(batch) = batches.next(&self.inputs.target)? {
            if files.cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            if batch.num_rows() == 0 {
                continue;
            }
            let kb = u32::try_from(batch.get_array_memory_size() / 1024).unwrap_or(u32::MAX);
            let room = Arc::clone(&self.room).acquire_many_owned(kb.clamp(1, WAITING_KB_MAX));
            let rows = Rows {
                at,
                batch,
                _room: files.handle.block_on(room).map_err(|_| Error::Cancelled)?,
            };
            // Whoever writes them has given up, and says why.
            self.rows.send(rows).map_err(|_| Error::Cancelled)?;
        }
        Ok(())
    }
}

/// A decoder that panics is a fault of the file.
pub(super) fn decode<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    guarded(work).map_err(|error| match error {
        Error::InvalidLog { what } => Error::invalid_metadata(what),
        other => other,
    })
}
