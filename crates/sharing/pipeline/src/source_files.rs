//! The files of a shared table before its view is applied.

use crate::batch::SourceBatch;
use crate::view::TableView;
use futures::future::BoxFuture;
use lakeport_table_read::{
    BatchId, Change, ChangeStream, Changed, Error, FileAction, FileStream, Listed, ListingCursor,
    Position, Pruning, Subject,
};

/// The files of a [`crate::SourceTable`], batch after batch. Dropping it stops the reading.
pub struct SourceFiles(Files);

enum Files {
    /// The files of a snapshot, and its version.
    Snapshot(FileStream, u64),
    Changes(Box<ChangeStream>),
    Listed(ListingCursor),
}

pub enum SourceItem {
    /// Files, and the position of each if they are of a listing.
    Files(Box<SourceBatch>, Vec<Position>),
    /// The protocol or the metadata of a commit, as recipients get it.
    State(Change),
}

impl SourceFiles {
    pub(crate) fn of_snapshot(files: FileStream, version: u64) -> Self {
        Self(Files::Snapshot(files, version))
    }

    pub(crate) fn of_changes(changes: ChangeStream) -> Self {
        Self(Files::Changes(Box::new(changes)))
    }

    pub(crate) fn of_listing(cursor: ListingCursor) -> Self {
        Self(Files::Listed(cursor))
    }

    /// Returns a digest that is equal for any two listings of the same files; `None` if this is no listing.
    pub fn digest(&self) -> Option<u128> {
        match &self.0 {
            Files::Listed(cursor) => Some(cursor.digest()),
            _ => None,
        }
    }

    /// Reads the first files of a snapshot, so that its faults show early.
    pub fn read_ahead(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            match &mut self.0 {
                Files::Snapshot(files, _) => files.read_ahead().await,
                _ => Ok(()),
            }
        })
    }

    /// Lets a snapshot skip the files that hints rule out. See [`FileStream::skip_unmatched`].
    pub fn skip_unmatched(&mut self, pruning: &Pruning) {
        if let Files::Snapshot(files, _) = &mut self.0 {
            files.skip_unmatched(pruning);
        }
    }

    /// Identifies the next batch of a snapshot. See [`FileStream::next_id`].
    pub fn next_id(&mut self) -> Option<BatchId> {
        match &mut self.0 {
            Files::Snapshot(files, _) => files.next_id(),
            _ => None,
        }
    }

    /// Passes over the batch that [`Self::next_id`] has identified.
    pub fn skip(&mut self) {
        if let Files::Snapshot(files, _) = &mut self.0 {
            files.skip();
        }
    }

    /// Returns the number of files that were skipped since the last call.
    pub fn take_skipped(&mut self) -> u64 {
        match &mut self.0 {
            Files::Snapshot(files, _) => files.take_skipped(),
            _ => 0,
        }
    }

    /// Returns the next item; `None` after the last. After an error, what came before is incomplete.
    pub fn next<'a>(
        &'a mut self,
        view: &'a TableView,
    ) -> BoxFuture<'a, Result<Option<SourceItem>, Error>> {
        Box::pin(async move {
            let are_changes = match &self.0 {
                Files::Snapshot(..) => false,
                Files::Changes(_) => true,
                Files::Listed(cursor) => matches!(cursor.subject(), Subject::Commits(..)),
            };
            let Some(Listed { change, positions }) = self.next_listed().await? else {
                return Ok(None);
            };
            let what = match change.what {
                Changed::Files(action, files) => {
                    let batch = SourceBatch {
                        version: change.version,
                        commit: are_changes.then_some((change.timestamp, action)),
                        files: *files,
                    };
                    return Ok(Some(SourceItem::Files(Box::new(batch), positions)));
                }
                Changed::Protocol(protocol) => Changed::Protocol(view.protocol(protocol)),
                Changed::Metadata(metadata) => {
                    Changed::Metadata(Box::new(view.metadata(change.version, *metadata)?))
                }
            };
            Ok(Some(SourceItem::State(Change { what, ..change })))
        })
    }

    async fn next_listed(&mut self) -> Result<Option<Listed>, Error> {
        let change = match &mut self.0 {
            Files::Listed(cursor) => return cursor.next_listed().await,
            Files::Changes(changes) => changes.next().await.transpose()?,
            Files::Snapshot(files, version) => {
                files.next().await.transpose()?.map(|batch| Change {
                    version: *version,
                    timestamp: 0,
                    what: Changed::Files(FileAction::Add, Box::new(batch)),
                })
            }
        };
        let positions = Vec::new();
        Ok(change.map(|change| Listed { change, positions }))
    }
}
