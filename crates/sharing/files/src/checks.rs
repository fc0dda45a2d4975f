//! Remembers what a node has found out about source files, so that each is read once.

use crate::marks::SourceMarks;
use lakeport_table_write::Trim;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// Files of which a node remembers whether they are plain, with about 100 bytes each.
const FOOTERS_REMEMBERED: usize = 200_000;

/// Files of which a node remembers whether they have surplus. A query of more files under a partition filter reads their footers each time.
const CHECKS_REMEMBERED: usize = 2_000_000;

/// Tables and past versions of which a node remembers the check of reusable file names, with about 200 bytes each.
const VERSIONS_REMEMBERED: usize = 10_000;

/// The sum of the keyed hashes of rows, which depends neither on their order nor on their files.
pub(crate) type Digest = u128;

/// The results of checks, by a hash of the file and of the question.
pub(crate) struct Checks {
    /// Whether files are plain. Also has the files that can't be spliced, under the ids of that form.
    pub(crate) plain_files: Cache<blake3::Hash, bool>,
    /// Whether files have a flaw, whether all their rows pass a condition, and whether they were found to need no trimming.
    pub(crate) verdicts: Cache<blake3::Hash, bool>,
    pub(crate) absent_columns: Cache<blake3::Hash, Arc<[String]>>,
    /// The columns that files lose and gain when they are trimmed.
    pub(crate) trims: Cache<blake3::Hash, Arc<Trim>>,
    /// The digests of the rows of copies, by the copies' ids.
    pub(crate) digests: Cache<String, Digest>,
    /// The locations of tables with file names that writers may reuse.
    pub(crate) reusing_tables: Cache<String, ()>,
    /// Their past versions in which no file was overwritten, with the marks that were taken before the check.
    pub(crate) intact_versions: Cache<blake3::Hash, Arc<SourceMarks>>,
}

impl Checks {
    pub(crate) fn new() -> Self {
        Self {
            plain_files: Cache::new(FOOTERS_REMEMBERED),
            verdicts: Cache::new(CHECKS_REMEMBERED),
            absent_columns: Cache::new(FOOTERS_REMEMBERED),
            trims: Cache::new(FOOTERS_REMEMBERED),
            digests: Cache::new(FOOTERS_REMEMBERED),
            reusing_tables: Cache::new(VERSIONS_REMEMBERED),
            intact_versions: Cache::new(VERSIONS_REMEMBERED),
        }
    }
}
