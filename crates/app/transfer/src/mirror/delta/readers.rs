//! Opens versions of tables with the reader that the server uses.

use super::actions::{FileAction, encode};
use super::header::Header;
use crate::engine::Transfer;
use crate::mirror::rounds::Stop;
use lakeport_client::ClientError;
use lakeport_client::s3::RemoteTables;
use lakeport_table_read::{
    At, Error, MemoryTableStore, Settings, TableReader, TableRef, TableSnapshot, TableStore,
    commit_path,
};
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The reader of headers decodes two actions at a time, and never needs a cached table again.
const HEADER_THREADS: usize = 2;
const HEADER_CACHE_BYTES: u64 = 8 << 20;

/// What all Delta tables of a mirror share.
pub(in crate::mirror) struct Readers {
    pub(super) source: Arc<TableReader>,
    pub(super) target: Arc<TableReader>,
    /// One permit, which bounds the memory and the temporary files for comparing rows.
    pub(super) comparison: Semaphore,
    /// Holds tables that have nothing but a header, while they are checked.
    headers: Arc<MemoryTableStore>,
    of_headers: Arc<TableReader>,
}

pub(in crate::mirror) fn readers(transfer: &Transfer) -> Result<Readers, ClientError> {
    let start = |store: Arc<dyn TableStore>, settings| {
        TableReader::new(store, settings, tokio::runtime::Handle::current())
            .map_err(|error| ClientError::local("the reader of Delta logs", error))
    };
    let headers = Arc::new(MemoryTableStore::new());
    let small = Settings {
        threads: HEADER_THREADS,
        cache_bytes: HEADER_CACHE_BYTES,
        ..Settings::default()
    };
    Ok(Readers {
        source: start(Arc::new(RemoteTables::of(transfer.source.clone())), Settings::default())?,
        target: start(Arc::new(RemoteTables::of(transfer.target.clone())), Settings::default())?,
        comparison: Semaphore::new(1),
        of_headers: start(headers.clone(), small)?,
        headers,
    })
}

pub(super) fn unreadable(error: impl Display) -> ClientError {
    ClientError::refused(500, "UnreadableTable", &format!("can't read the Delta table: {error}"))
        .with_remedy("run the command again; if the error stays, repair the table in the source")
}

/// Explains why a version could not be opened.
pub(super) fn unopened(version: u64, error: Error) -> ClientError {
    match error {
        Error::Unsupported { what } => {
            Stop::Protocol.because(&format!("version {version}: {what}"))
        }
        other => unreadable(other),
    }
}

/// Passes on the live files of a version.
pub(super) async fn for_each_file(
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
    mut each: impl FnMut(FileAction) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let failed = |error| unopened(snapshot.version, error);
    let mut files = reader.files(snapshot).await.map_err(failed)?;
    while let Some(batch) = files.next().await.transpose().map_err(failed)? {
        batch.rows().try_for_each(|row| each(FileAction::of_row(&row)))?;
    }
    Ok(())
}

impl Readers {
    pub(super) async fn open_copy(
        &self,
        table: &TableRef,
        version: u64,
    ) -> Result<Arc<TableSnapshot>, ClientError> {
        let opened = self.target.open(table, At::Version(version)).await;
        opened.map_err(|error| unopened(version, error))
    }

    /// Fails if the server would refuse to read a table with this header.
    pub(super) async fn check(
        &self,
        table: &TableRef,
        header: &Header,
        version: u64,
    ) -> Result<(), ClientError> {
        let key = table.key(&commit_path(0));
        let commit = encode(header.actions_since(&Header::default()));
        self.headers.put(&table.bucket, &key, commit, TimestampMs(0));
        let read = async {
            let snapshot = self.of_headers.open(table, At::Latest).await?;
            self.of_headers.files(&snapshot).await?.next().await.transpose().map(drop)
        };
        let read: Result<(), Error> = read.await;
        self.headers.delete(&table.bucket, &key);
        read.map_err(|error| match error {
            Error::Unsupported { .. } => unopened(version, error),
            _ if error.class() == ErrorClass::InvalidInput => {
                Stop::Protocol.because(&format!("version {version}: {error}"))
            }
            _ => unreadable(error),
        })
    }
}
