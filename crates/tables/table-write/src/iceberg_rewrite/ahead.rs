//! Reads the rows of files on a second thread, a little ahead of the writer: encoding takes a core, and so does decoding.

use super::input::{Input, Inputs};
use crate::fault::{Fault, is_about_files};
use arrow::array::RecordBatch;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::guarded;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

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
    /// One permit for each kilobyte of rows that may wait to be written.
    room: Arc<Semaphore>,
    room_kb: u32,
}

impl<'a> Reader<'a> {
    pub(super) fn new(inputs: &'a Inputs<'a>, rows: Sender<Rows>, waiting_bytes: usize) -> Self {
        let room_kb = kilobytes(waiting_bytes);
        Self { inputs, rows, room: Arc::new(Semaphore::new(room_kb as usize)), room_kb }
    }

    /// Reads the survey's files in turn, each without its `deleted` rows. Nothing is read of a
    /// single file that has nothing to win. After an error, the rows that were handed on are of no
    /// use.
    pub(super) fn run(self, deleted: &[DeletedRows]) -> Result<Read, Fault> {
        let inputs = self.inputs;
        let mut left = Vec::new();
        let mut opened = deleted.iter().enumerate().filter_map(|(at, deleted)| {
            let input = match decode(|| inputs.open(at)) {
                Err(why) if is_about_files(&why) => {
                    left.push((at, why));
                    return None;
                }
                input => input.map_err(Fault::from),
            };
            Some(input.map(|input| (at, input, deleted)))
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
            let kb = kilobytes(batch.get_array_memory_size());
            let rows = Rows { at, batch, _room: self.wait_for_room(kb)? };
            // The writer has stopped, and reports why.
            self.rows.send(rows).map_err(|_| Error::Cancelled)?;
            if kb >= self.room_kb {
                // If encoding so large a batch ends the worker, its file must be the one that was read last.
                drop(self.wait_for_room(kb)?);
            }
        }
        Ok(())
    }

    fn wait_for_room(&self, kb: u32) -> Result<OwnedSemaphorePermit, Error> {
        let room = Arc::clone(&self.room).acquire_many_owned(kb.min(self.room_kb));
        self.inputs.files.handle.block_on(room).map_err(|_| Error::Cancelled)
    }
}

fn kilobytes(bytes: usize) -> u32 {
    u32::try_from(bytes / 1024).unwrap_or(u32::MAX).max(1)
}

/// A decoder that panics is a fault of the file.
pub(super) fn decode<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    guarded(work).map_err(|error| match error {
        Error::InvalidLog { what } => Error::invalid_metadata(what),
        other => other,
    })
}
