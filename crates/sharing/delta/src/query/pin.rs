//! The versions that all responses to one query are about.

use super::refresh::Pinned;
use serde::{Deserialize, Serialize};

/// What all responses to one query are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pin {
    /// The snapshot; for changes, the latest version when the query began.
    pub(super) table: Pinned,
    /// The first and the last version of changes.
    pub(super) commits: Option<(u64, u64)>,
    /// Finds the files in a node's cache.
    pub(super) listing: u128,
}

impl Pin {
    /// What `Delta-Table-Version` says.
    pub(super) fn first_version(&self) -> u64 {
        self.commits.map_or(self.table.version, |(start, _)| start)
    }

    pub(super) fn last_version(&self) -> u64 {
        self.commits.map_or(self.table.version, |(_, end)| end)
    }
}
