//! Reads a listing from a position on.

use super::blocks::{BlockKey, Listing, entries};
use super::{ACTIONS, ListingId, Position, Subject};
use crate::changes::{Change, Changed};
use crate::error::Error;
use crate::kernel::FileBatch;
use crate::reader::TableReader;
use futures::future::BoxFuture;
use std::sync::Arc;
use uuid::Uuid;

/// Small blocks are decoded together until they have this many bytes.
const BATCH_BYTES: usize = 128 * 1024;

pub struct Listed {
    /// The live files of a snapshot are added ones.
    pub change: Change,
    /// One for each of its files.
    pub positions: Vec<Position>,
}

/// The rest of a listing. It holds no thread, and no memory but that of the shared listing.
pub struct ListingCursor {
    reader: Arc<TableReader>,
    client: Uuid,
    listing: Arc<Listing>,
    /// Earlier files are skipped.
    from: Position,
    /// Protocols and metadata come first, and only from the beginning.
    next_state: usize,
    next_block: BlockKey,
}

impl TableReader {
    /// The files of a subject from a position on. Unless a listing with this id is cached, the subject is scanned, once
    /// for all callers. The scan goes on when the call is dropped.
    pub fn list_from<'a>(
        self: &'a Arc<Self>,
        id: ListingId,
        subject: &'a Subject,
        from: Position,
        client: Uuid,
    ) -> BoxFuture<'a, Result<ListingCursor, Error>> {
        Box::pin(async move {
            let (Subject::Snapshot(snapshot) | Subject::Commits(_, snapshot)) = subject;
            self.check_keys(snapshot).await?;
            let listing = self.listing(id, subject, from.block(), client).await?;
            Ok(ListingCursor {
                reader: Arc::clone(self),
                next_state: if from == Position::default() { 0 } else { listing.states.len() },
                next_block: from.block(),
                client,
                listing,
                from,
            })
        })
    }
}

impl ListingCursor {
    /// What is listed. The totals of a snapshot are known, and so is whether it uses deletion vectors.
    pub fn subject(&self) -> &Subject {
        &self.listing.subject
    }

    /// The same for any two listings of the same files.
    pub fn digest(&self) -> u128 {
        self.listing.digest
    }

    /// What comes next; `None` after the last file.
    pub fn next_listed(&mut self) -> BoxFuture<'_, Result<Option<Listed>, Error>> {
        Box::pin(async move {
            if let Some(state) = self.listing.states.get(self.next_state) {
                self.next_state += 1;
                return Ok(Some(Listed { change: state.clone(), positions: Vec::new() }));
            }
            loop {
                if let Some(listed) = self.decode()? {
                    return Ok(Some(listed));
                }
                let Some(until) = self.listing.until else {
                    return Ok(None);
                };
                let id = self.listing.id;
                let subject = self.subject().clone();
                let next = self.reader.listing(id, &subject, until, self.client).await?;
                if next.digest != self.digest() {
                    let what = "the table's files changed during the response".to_owned();
                    return Err(Error::Internal { what });
                }
                (self.listing, self.next_block) = (next, until);
            }
        })
    }

    /// The next blocks of one version and action; `None` at the end of the window.
    fn decode(&mut self) -> Result<Option<Listed>, Error> {
        let mut blocks = self.listing.blocks.range(self.next_block..).peekable();
        let Some(&(&(version, action, _), first)) = blocks.peek() else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        for (key, block) in blocks.take_while(|(key, _)| (key.0, key.1) == (version, action)) {
            block.read(&mut bytes)?;
            self.next_block = (version, action, key.2 + 1);
            if bytes.len() >= BATCH_BYTES {
                break;
            }
        }
        let mut sorted: Vec<(u128, &[u8])> = entries(&bytes).collect();
        sorted.sort_unstable();
        let mut positions = Vec::new();
        let mut records = Vec::new();
        for same_path in sorted.chunk_by(|a, b| a.0 == b.0) {
            for (nth, &(hash, record)) in (0..).zip(same_path) {
                let position = Position { version, action, hash, nth };
                if position >= self.from {
                    positions.push(position);
                    records.push(record);
                }
            }
        }
        let files = Box::new(FileBatch::of_records(records.into_iter())?);
        let change = Change {
            version,
            timestamp: first.timestamp,
            what: Changed::Files(ACTIONS[usize::from(action - 1)], files),
        };
        Ok(Some(Listed { change, positions }))
    }
}
