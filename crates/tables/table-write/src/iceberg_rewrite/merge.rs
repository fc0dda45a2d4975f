//! The worker's task of a rewrite: it reads the rows of some files, and encodes as few new ones as their size allows.

use super::ahead::{Read, Reader};
use super::excerpt::Excerpt;
use super::group::{RewriteOptions, Rewritten};
use super::input::Inputs;
use super::new_files::{Layout, NewFiles};
use super::output::Event;
use crate::fault::Fault;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::Error;
use lakeport_table_read::worker::{Blob, Host, Task};
use serde::{Deserialize, Serialize};
use std::panic::resume_unwind;
use std::sync::{Arc, mpsc};
use std::thread;

/// Sends an [`Event`] for each piece of a new file. The other fields are those of [`RewriteOptions`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Merge {
    pub(super) excerpt: Excerpt,
    /// The deleted rows of each file.
    pub(super) deleted: Vec<Blob>,
    pub(super) bytes_max: u64,
    pub(super) folder: String,
    pub(super) name: String,
    pub(super) sort_bytes_max: usize,
}

/// The bytes of a worker's buffers. The rest of its memory is for the row group that it writes, for the windows of the
/// file that it reads, and for the batches in between.
pub(super) struct Buffers {
    /// Rows that wait to be written: enough to do while the next file is fetched.
    pub(super) ahead: usize,
    /// Rows that wait to be sorted.
    pub(super) sort: usize,
    /// Rows that wait for other partitions.
    pub(super) strays: usize,
}

impl Buffers {
    fn within(memory_bytes: u64, sort_bytes_max: usize) -> Self {
        let sixteenth = usize::try_from(memory_bytes / 16).unwrap_or(usize::MAX);
        Self {
            ahead: sixteenth.min(32 << 20),
            sort: sixteenth.saturating_mul(3).min(sort_bytes_max),
            strays: sixteenth.saturating_mul(2).min(64 << 20),
        }
    }
}

impl Task for Merge {
    const NAME: &'static str = "Iceberg compaction";
    type Output = Result<Rewritten, Fault>;

    fn variant(&self) -> String {
        self.excerpt.variant()
    }

    fn run(self, host: &Host) -> Result<Self::Output, Error> {
        let survey = self.excerpt.into_survey()?;
        let inputs = Inputs::new(host.files(), &survey)?;
        let Some(first) = survey.files.first() else {
            return Ok(Ok(Rewritten::default()));
        };
        let layout = match Layout::of(&inputs, first) {
            Ok(layout) => layout,
            Err(why) => {
                let left = (0..survey.files.len()).map(|at| (at, why.clone())).collect();
                return Ok(Ok(Rewritten { left, ..Rewritten::default() }));
            }
        };
        let deleted = self.deleted.into_iter().map(|blob| super::deleted::parse(&blob));
        let deleted: Vec<DeletedRows> = deleted.collect::<Result<_, _>>()?;
        let reporter = host.clone();
        let options = RewriteOptions {
            bytes_max: self.bytes_max,
            folder: self.folder,
            name: self.name,
            sort_bytes_max: self.sort_bytes_max,
            // If the node has stopped listening, the next read or write fails too.
            progress: Arc::new(move |bytes| drop(reporter.send(&Event::Progress { bytes }, &[]))),
        };
        let buffers = Buffers::within(host.memory_bytes(), options.sort_bytes_max);
        let new_files = NewFiles::new(&inputs, &options, &layout, &buffers, host);
        Ok(write(&inputs, &deleted, &buffers, new_files))
    }
}

/// Writes the live rows of all files, while a second thread reads the next ones.
fn write(
    inputs: &Inputs<'_>,
    deleted: &[DeletedRows],
    buffers: &Buffers,
    mut new_files: NewFiles<'_>,
) -> Result<Rewritten, Fault> {
    let (sender, rows) = mpsc::channel();
    let reader = Reader::new(inputs, sender, buffers.ahead);
    let Read { old, left } = thread::scope(|scope| -> Result<Read, Fault> {
        let builder = thread::Builder::new().name("tables-rewrite".to_owned());
        let reading = builder.spawn_scoped(scope, move || reader.run(deleted));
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
    Ok(Rewritten { old, new, moved: new_files.moved, left })
}
