//! Sums up the commits of a Delta table, one page at a time.
//!
//! Rows are counted from the files that a commit adds and removes, because every engine names its own metrics differently.

use crate::error::Error;
use crate::iceberg::{Digest, digest};
use crate::kernel::{Cancel, LoggedAction, LoggedFile, n_records, read_actions};
use crate::log_files::ListedCommit;
use crate::reader::{At, TableReader};
use crate::snapshot::TableSnapshot;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of the commits of one page. A larger commit has a page of its own.
const PAGE_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// With [`LOOKUP_TIME`], this stays below the minute that load balancers wait.
const PAGE_DEADLINE: Duration = Duration::from_secs(45);
/// Longest search for the statistics of removed files.
const LOOKUP_TIME: Duration = Duration::from_secs(5);
/// Added files, and removed ones, that a page remembers. Each takes about 50 bytes.
const FILES_MAX: usize = 200_000;
/// Characters that are kept of an operation's or engine's name.
const NAME_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitPage {
    /// Newest first.
    pub commits: Vec<CommitSummary>,
    /// Whether the log has the commit before the last of these.
    pub has_older: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitSummary {
    pub version: u64,
    /// Its in-commit timestamp, or else the time of its file, in milliseconds since the epoch.
    pub timestamp: i64,
    pub operation: Option<String>,
    pub engine: Option<String>,
    pub added: FileCount,
    pub removed: FileCount,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileCount {
    pub n_files: u64,
    /// Their rows, without those that deletion vectors delete. `None` if a file has no statistics.
    pub n_rows: Option<u64>,
}

impl FileCount {
    const ZERO: Self = Self { n_files: 0, n_rows: Some(0) };

    fn add_rows(&mut self, n_records: Option<u64>, n_deleted: u64) {
        self.n_rows =
            self.n_rows.and_then(|sum| sum.checked_add(n_records?.saturating_sub(n_deleted)));
    }
}

/// A `remove` action without statistics, as delta-rs writes them.
struct Removal {
    /// The index of its commit.
    at: usize,
    path: Digest,
    n_deleted: u64,
}

struct Tally {
    /// Oldest first.
    commits: Vec<CommitSummary>,
    /// The rows of data files, by their paths.
    records: HashMap<Digest, Option<u64>>,
    removals: Vec<Removal>,
}

impl Tally {
    fn new(commits: &[ListedCommit]) -> Self {
        let commits = commits.iter().map(|commit| CommitSummary {
            version: commit.version,
            timestamp: commit.written_ms(),
            operation: None,
            engine: None,
            added: FileCount::ZERO,
            removed: FileCount::ZERO,
        });
        Self { commits: commits.collect(), records: HashMap::new(), removals: Vec::new() }
    }

    fn note(&mut self, at: usize, action: LoggedAction<'_>) {
        let commit = &mut self.commits[at];
        match action {
            LoggedAction::Info { own_time, operation, engine } => {
                let cut = |name: &str| name.chars().take(NAME_CHARS_MAX).collect();
                commit.timestamp = own_time.unwrap_or(commit.timestamp);
                commit.operation = operation.map(cut);
                commit.engine = engine.map(cut);
            }
            LoggedAction::Add(LoggedFile { path, n_records, n_deleted }) => {
                commit.added.n_files += 1;
                commit.added.add_rows(n_records, n_deleted);
                if self.records.len() < FILES_MAX {
                    self.records.insert(digest(&path), n_records);
                }
            }
            LoggedAction::Remove(LoggedFile { path, n_records, n_deleted }) => {
                commit.removed.n_files += 1;
                if n_records.is_none() && self.removals.len() < FILES_MAX {
                    self.removals.push(Removal { at, path: digest(&path), n_deleted });
                } else {
                    commit.removed.add_rows(n_records, n_deleted);
                }
            }
        }
    }

    /// The commits, newest first. `older` has the rows of files that were added before them.
    fn finish(mut self, older: &HashMap<Digest, Option<u64>>) -> Vec<CommitSummary> {
        for Removal { at, path, n_deleted } in &self.removals {
            let n_records = self.records.get(path).or(older.get(path)).copied().flatten();
            self.commits[*at].removed.add_rows(n_records, *n_deleted);
        }
        self.commits.reverse();
        self.commits
    }
}

impl TableReader {
    /// Sums up at most `n_max` consecutive commits of a Delta table's log, of which `last` is the newest.
    pub fn commit_page<'a>(
        self: &'a Arc<Self>,
        latest: &'a TableSnapshot,
        last: u64,
        n_max: u32,
    ) -> BoxFuture<'a, Result<CommitPage, Error>> {
        Box::pin(async move {
            let range = last.saturating_sub(n_max.into())..=last;
            let listed = self.log_of(&latest.table).between(range).await?;
            let listed = listed.consecutive_to(last);
            let mut bytes = 0;
            let fitting = listed.iter().rev().take(n_max as usize).take_while(|commit| {
                let is_first = bytes == 0;
                bytes += commit.size;
                is_first || bytes <= PAGE_BYTES_MAX
            });
            let (older, commits) = listed.split_at(listed.len() - fitting.count());
            let Some(first) = commits.first() else {
                return Ok(CommitPage::default());
            };
            let versions: Vec<u64> = commits.iter().map(|commit| commit.version).collect();
            let engine = Arc::clone(&latest.log()?.engine);
            let mut tally = Tally::new(commits);
            let read = move |cancel: &Cancel| {
                read_actions(&*engine, &versions, cancel, |at, action| tally.note(at, action))?;
                Ok(tally)
            };
            let tally = self.pool.run(PAGE_DEADLINE, read).await?;
            let paths = tally.removals.iter().map(|removal| removal.path);
            let paths = paths.filter(|path| !tally.records.contains_key(path));
            let mut records: HashMap<_, _> = paths.map(|path| (path, None)).collect();
            if let Some(before) = first.version.checked_sub(1).filter(|_| !records.is_empty()) {
                // The version may have been cleaned up. The rows that it would have told stay unknown.
                let lookup = self.look_up_records(latest, before, &mut records);
                let _ = tokio::time::timeout(LOOKUP_TIME, lookup).await;
            }
            Ok(CommitPage { commits: tally.finish(&records), has_older: !older.is_empty() })
        })
    }

    /// Fills in the rows of those files of a version whose paths are in `records`.
    async fn look_up_records(
        self: &Arc<Self>,
        latest: &TableSnapshot,
        version: u64,
        records: &mut HashMap<Digest, Option<u64>>,
    ) -> Result<(), Error> {
        let snapshot = self.open(&latest.table, At::Version(version)).await?;
        let mut files = self.files(&snapshot).await?;
        while let Some(batch) = files.next().await.transpose()? {
            for file in batch.rows() {
                if let Some(wanted) = records.get_mut(&digest(&file.path())) {
                    *wanted = file.stats().and_then(n_records);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
