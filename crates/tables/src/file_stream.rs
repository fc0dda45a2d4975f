use crate::error::Error;
use crate::handed_out::{Giver, HandedOut};
use crate::iceberg::scan;
use crate::kernel::{FileBatch, guarded, scan_files};
use crate::limits::CACHED_FILES_BYTES_MAX;
use crate::reader::TableReader;
use crate::snapshot::{Log, Source, TableSnapshot};
use crate::totals::Totals;
use std::collections::VecDeque;
use std::sync::Arc;
use uuid::Uuid;

/// Limits of [`FileStream::read_ahead`], which delays the first line of a response.
const READ_AHEAD_FILES: usize = 1_000;
const READ_AHEAD_BYTES: usize = 8 * 1024 * 1024;

/// The files of a table, batch after batch, while its log is read. Dropping it stops the reading.
pub struct FileStream(Reading);

enum Reading {
    Remembered {
        files: Arc<[FileBatch]>,
        next: usize,
    },
    Scan {
        /// Read ahead, and not taken yet.
        ahead: VecDeque<FileBatch>,
        files: Box<HandedOut<FileBatch>>,
    },
}

impl FileStream {
    /// The next files; `None` behind the last. After an error nothing more comes, and what came
    /// before is not all.
    pub async fn next(&mut self) -> Option<Result<FileBatch, Error>> {
        match &mut self.0 {
            Reading::Remembered { files, next } => {
                let batch = files.get(*next)?.clone();
                *next += 1;
                Some(Ok(batch))
            }
            Reading::Scan { ahead, files } => match ahead.pop_front() {
                Some(batch) => Some(Ok(batch)),
                None => files.next().await,
            },
        }
    }

    /// Reads until about a batch's worth of files is buffered. For a smaller table that is all of them: its errors
    /// show here, and [`TableSnapshot::known_totals`] has a value afterwards.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn read_ahead(&mut self) -> Result<(), Error> {
        let Reading::Scan { ahead, files } = &mut self.0 else {
            return Ok(());
        };
        let (mut n_files, mut bytes) = (0, 0);
        while n_files < READ_AHEAD_FILES && bytes < READ_AHEAD_BYTES {
            let Some(batch) = files.next().await.transpose()? else {
                break;
            };
            n_files += batch.len();
            bytes += batch.memory();
            ahead.push_back(batch);
        }
        Ok(())
    }
}

/// The files of a snapshot. A scan counts against the share of `client`.
pub(crate) async fn files_of(
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
    client: Option<Uuid>,
) -> Result<FileStream, Error> {
    if let Some(files) = &snapshot.files {
        let files = Arc::clone(files);
        return Ok(FileStream(Reading::Remembered { files, next: 0 }));
    }
    let (scanning, scanned) = (Arc::clone(reader), Arc::clone(snapshot));
    let work = move |giver: &mut Giver<FileBatch>| {
        let outcome = guarded(|| scan_all(&scanning, &scanned, giver));
        // The next query starts from scratch: the cached snapshot may refer to files that are gone.
        if let Err(Error::InvalidLog { .. } | Error::InvalidMetadata { .. }) = outcome {
            scanning.cache.remove(&scanned.name());
        }
        outcome
    };
    let files = Box::new(reader.hand_out(client, work).await?);
    let ahead = VecDeque::new();
    Ok(FileStream(Reading::Scan { ahead, files }))
}

fn scan_all(
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
    giver: &mut Giver<FileBatch>,
) -> Result<(), Error> {
    let cancel = giver.cancel.clone();
    let mut kept = Kept::default();
    let mut totals = Totals::default();
    let give = |batch: FileBatch| {
        totals.add(&batch);
        kept.keep(&batch);
        giver.give(batch)
    };
    match snapshot.source.clone() {
        Source::Log(Log { engine, kernel, .. }) => scan_files(&*engine, kernel, &cancel, give)?,
        Source::Iceberg(iceberg, _) => {
            let files = reader.files_in(snapshot.table.clone()).until(&cancel);
            scan(&files, &iceberg, &reader.deletes, give)?;
        }
    }
    giver.finish()?;
    // Fails when they are known, or when `TableReader::totals` is about to set them.
    let _ = snapshot.totals.set(totals);
    if !kept.is_too_much {
        remember(reader, snapshot, kept.batches);
    }
    Ok(())
}

/// All batches so far, while they are few enough to be remembered.
#[derive(Default)]
struct Kept {
    batches: Vec<FileBatch>,
    bytes: usize,
    is_too_much: bool,
}

impl Kept {
    fn keep(&mut self, batch: &FileBatch) {
        self.bytes += batch.memory();
        self.is_too_much |= self.bytes > CACHED_FILES_BYTES_MAX;
        match self.is_too_much {
            true => self.batches = Vec::new(),
            false => self.batches.push(batch.clone()),
        }
    }
}

/// Keeps the files, unless the table has gone on.
fn remember(reader: &TableReader, snapshot: &TableSnapshot, files: Vec<FileBatch>) {
    let name = snapshot.name();
    let known = reader.cache.get(&name);
    if known.is_some_and(|known| known.is_same(snapshot)) {
        let whole = Arc::new(snapshot.with_files(files.into()));
        reader.cache.insert(name, whole);
    }
}
