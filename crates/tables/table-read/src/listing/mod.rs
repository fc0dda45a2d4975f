//! The files of a snapshot or of a range of commits in a fixed order, for paged responses.
//!
//! The order of a scan changes when a checkpoint is written, so pages are ordered by a hash of each file's path instead.
//! One scan fills a *listing*: the files in compressed blocks, by hash. All clients of a node share it, and a page
//! decodes only its own blocks. Any node builds the same order, so a [`Position`] is all that a client has to carry.
//!
//! A listing that exceeds its memory limit keeps one window of the order, and the next window costs another scan.

mod blocks;
mod cache;
mod cursor;

pub(crate) use cache::Listings;
pub use cursor::{Listed, ListingCursor};

use crate::changes::Commits;
use crate::kernel::FileAction;
use crate::snapshot::TableSnapshot;
use std::sync::Arc;

pub type ListingId = [u8; 16];

#[derive(Clone)]
pub enum Subject {
    /// The live files of a snapshot.
    Snapshot(Arc<TableSnapshot>),
    /// The changes of commits, with the version of the table that was the latest when they were first requested.
    Commits(Arc<Commits>, Arc<TableSnapshot>),
}

/// A position in the order of files. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The version of the commit or snapshot.
    pub version: u64,
    /// 1 for an added or live file, 2 for a removed one, 3 for change data.
    pub action: u8,
    /// Of the file's path.
    pub hash: u128,
    /// Tells apart entries with the same path, which Iceberg allows.
    pub nth: u32,
}

const ACTIONS: [FileAction; 3] = [FileAction::Add, FileAction::Remove, FileAction::Cdc];

fn number_of(action: FileAction) -> u8 {
    match action {
        FileAction::Add => 1,
        FileAction::Remove => 2,
        FileAction::Cdc => 3,
    }
}

impl TableSnapshot {
    /// The id of a listing of this snapshot. `part` tells apart several listings that are derived from it.
    pub fn listing_id(&self, part: &str) -> ListingId {
        let table = &self.table;
        let protocol = &self.protocol;
        let metadata = &self.metadata;
        let state = (
            self.version,
            self.timestamp,
            protocol,
            metadata,
            self.is_for_rewrite(),
            self.log().ok().map(|log| (log.head, log.revision)),
        );
        let mut id = ListingId::default();
        let mut hasher = blake3::Hasher::new();
        hasher.update(format!("{:?}", (table, state, part)).as_bytes());
        if let Some(revision) = self.iceberg_revision().filter(|revision| *revision != 0) {
            hasher.update(&revision.to_le_bytes());
        }
        hasher.finalize_xof().fill(&mut id);
        id
    }
}
