//! A batch of the files of a source table.

use lakeport_table_read::{FileAction, FileBatch, Pruning};

/// Files that [`crate::TableView::list`] turns into those of recipients.
#[derive(Clone)]
pub struct SourceBatch {
    /// The version of the snapshot or the commit.
    pub version: u64,
    /// The time of the commit and what it did with them; `None` for the files of a snapshot.
    pub commit: Option<(i64, FileAction)>,
    pub files: FileBatch,
}

impl SourceBatch {
    pub fn n_files(&self) -> usize {
        self.files.len()
    }

    /// Whether one of them may have rows that match a [`crate::TableView::source_pruning`].
    pub fn may_match(&self, at: usize, pruning: &Pruning) -> bool {
        pruning.keeps(&self.files.row(at))
    }
}
