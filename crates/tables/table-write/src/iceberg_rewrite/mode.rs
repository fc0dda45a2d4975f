//! What a run is asked to rewrite.

use crate::FooterCheck;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Which files are rewritten, and what may be assumed about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RewriteMode {
    /// Small files, files with many deleted rows, and files that lack values which only metadata has. A file that
    /// engines read differently from one another is left alone.
    Compact,
    /// Every file, and each row goes to the partition that its values give.
    /// A column that the name mapping does not list is matched by its name, ignoring case.
    All {
        /// Whether timestamps may lose digits that their column can't hold.
        truncates_timestamps: bool,
    },
}

impl RewriteMode {
    pub(super) fn truncates_timestamps(self) -> bool {
        matches!(self, Self::All { truncates_timestamps: true })
    }
}

/// Which files a survey collects.
#[derive(Clone, Debug)]
pub struct Selection {
    pub mode: RewriteMode,
    /// Files below this size are small.
    pub small_bytes: u64,
    /// Whether a single deleted row makes a file due.
    pub takes_any_delete: bool,
    /// If present, the files whose footer needs repair are due.
    pub footers: Option<Arc<FooterCheck>>,
    /// The start of the names of this run's own files, which [`RewriteMode::All`] does not rewrite again.
    pub run: String,
}
