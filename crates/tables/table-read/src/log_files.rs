//! The files of a `_delta_log` folder. Writers and copy tools leave other files and folders there, which are ignored.

use crate::limits::{HINT_BYTES_MAX, LIST_PAGE, LOG_ENTRIES_MAX};
use crate::store::{ListFrom, ObjectFacts, ReadOnlyStore, StoreError};
use crate::table_ref::TableRef;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use lakeport_proto::index::LogRevision;
use lakeport_types::TimestampMs;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use uuid::Uuid;

/// The file that names the latest checkpoint, so that readers need not list the whole log.
pub(crate) const LAST_CHECKPOINT: &str = "_last_checkpoint";
/// Entries in the first page of a listing that usually ends after one or two.
const SHORT_PAGE: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Commit,
    /// One of the parts of a checkpoint.
    Checkpoint {
        n_parts: u64,
    },
    Checksum,
    Compacted,
}

pub(crate) struct LogFile {
    pub(crate) facts: ObjectFacts,
    version: u64,
    role: Role,
    /// Of the log, when the file was listed.
    revision: LogRevision,
}

/// A commit or a complete checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct LogEntry {
    pub version: u64,
    pub is_checkpoint: bool,
    /// Bytes of its file, or of its last part.
    pub size: u64,
    /// See [`ObjectFacts::identity`].
    pub identity: u64,
    /// The revision of the log when the entry was listed.
    pub revision: LogRevision,
}

/// The object of a commit, as a listing has shown it. Two are equal only if no file of the log was replaced or deleted between
/// their listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedCommit {
    pub(crate) version: u64,
    pub(crate) identity: u64,
    pub(crate) modified: TimestampMs,
    pub(crate) size: u64,
    pub(crate) revision: LogRevision,
}

impl ListedCommit {
    fn of(file: &LogFile) -> Self {
        let ObjectFacts { identity, modified, size, .. } = file.facts;
        Self { version: file.version, identity, modified, size, revision: file.revision }
    }

    /// Returns its object in the log of `table`.
    pub(crate) fn facts(&self, table: &TableRef) -> ObjectFacts {
        let Self { version, identity, modified, size, .. } = *self;
        ObjectFacts { key: table.key(&commit_path(version)), size, modified, identity }
    }

    /// When its file was written, in milliseconds since the epoch.
    pub(crate) fn written_ms(&self) -> i64 {
        self.modified.0.cast_signed()
    }
}

/// What one short listing tells about a version.
#[derive(Default)]
pub(crate) struct Probe {
    pub(crate) commit: Option<ListedCommit>,
    /// The version of the next commit.
    pub(crate) next: Option<u64>,
}

/// The files of a range of versions, each kind in ascending order.
#[derive(Default)]
pub(crate) struct ListedLog {
    pub(crate) commits: Vec<ListedCommit>,
    /// The versions of the complete checkpoints.
    pub(crate) checkpoints: Vec<u64>,
    /// The versions of the checksum files.
    pub(crate) checksums: Vec<u64>,
    /// Whether the log goes on after the range.
    has_later: bool,
}

impl ListedLog {
    pub(crate) fn has(&self, commit: ListedCommit) -> bool {
        let found = self.commits.binary_search_by_key(&commit.version, |listed| listed.version);
        found.is_ok_and(|at| self.commits[at] == commit)
    }

    /// Whether its commits are these two, in either order, and all between them, at one revision of the log.
    pub(crate) fn connects(&self, one: ListedCommit, other: ListedCommit) -> bool {
        let (first, last) = if one.version < other.version { (one, other) } else { (other, one) };
        first.revision == last.revision
            && self.commits.first() == Some(&first)
            && self.commits.last() == Some(&last)
            && self.commits.len() as u64 == last.version - first.version + 1
    }

    /// Drops the commits after a version.
    pub(crate) fn truncate(&mut self, last: u64) {
        let n_kept = self.commits.partition_point(|commit| commit.version <= last);
        self.has_later |= n_kept < self.commits.len();
        self.commits.truncate(n_kept);
    }

    /// The last commit, if the log has no later version.
    pub(crate) fn end_of_log(&self) -> Option<ListedCommit> {
        let last = *self.commits.last().filter(|_| !self.has_later)?;
        self.checkpoints.iter().all(|checkpoint| *checkpoint <= last.version).then_some(last)
    }

    /// The consecutive commits that end with the last version of the range.
    pub(crate) fn consecutive_to(&self, last: u64) -> &[ListedCommit] {
        let backwards = self.commits.iter().rev().zip((0..=last).rev());
        let n_commits =
            backwards.take_while(|(commit, version)| commit.version == *version).count();
        &self.commits[self.commits.len() - n_commits..]
    }

    /// Those of [`Self::consecutive_to`] whose versions can be read, from the first commit of the log or from a checkpoint.
    pub(crate) fn readable_to(&self, last: u64) -> &[ListedCommit] {
        let commits = self.consecutive_to(last);
        let start = commits.first().map_or(0, |first| first.version);
        if start == 0 {
            return commits;
        }
        let checkpoint = self.checkpoints.iter().copied().find(|version| version + 1 >= start);
        let checkpoint = checkpoint.unwrap_or(u64::MAX);
        &commits[commits.partition_point(|commit| commit.version < checkpoint)..]
    }

    /// The number of commits and checkpoints below a version.
    pub(crate) fn count_below(&self, version: u64) -> usize {
        self.commits.partition_point(|commit| commit.version < version)
            + self.checkpoints.partition_point(|checkpoint| *checkpoint < version)
    }
}

#[derive(Clone)]
pub(crate) struct LogFolder {
    store: ReadOnlyStore,
    bucket: String,
    /// Ends in a slash.
    prefix: String,
}

impl LogFolder {
    pub(crate) fn new(store: &ReadOnlyStore, table: &TableRef) -> Self {
        Self {
            store: store.clone(),
            bucket: table.bucket.clone(),
            prefix: table.key("_delta_log/"),
        }
    }

    /// The log files whose names sort after `name`, in order.
    ///
    /// A checksum file is written after its commit. One without a commit, or older than it, may be left from an
    /// earlier table at this location, and is omitted: the kernel would take the schema and the totals from it.
    pub(crate) fn files_after(
        &self,
        name: &str,
    ) -> BoxStream<'static, Result<LogFile, StoreError>> {
        let mut pending: Option<LogFile> = None;
        let with_valid_checksum = move |file: LogFile| {
            let files = match (file.role, pending.take()) {
                (Role::Checksum, _) => {
                    pending = Some(file);
                    [None, None]
                }
                (Role::Commit, Some(checksum))
                    if checksum.version == file.version
                        && checksum.facts.modified >= file.facts.modified =>
                {
                    [Some(checksum), Some(file)]
                }
                _ => [None, Some(file)],
            };
            stream::iter(files.into_iter().flatten().map(Ok))
        };
        let files = self.list("", name, LIST_PAGE);
        files.map_ok(with_valid_checksum).try_flatten().boxed()
    }

    /// Lists the commits and complete checkpoints from a version on. A version's checkpoint precedes its commit.
    pub(crate) fn entries_from(
        &self,
        version: u64,
    ) -> BoxStream<'static, Result<LogEntry, StoreError>> {
        let mut parts = Parts::default();
        let entry = move |file: LogFile| {
            let is_checkpoint = parts.completes_checkpoint(&file);
            let entry = (is_checkpoint || file.role == Role::Commit).then_some(LogEntry {
                version: file.version,
                is_checkpoint,
                size: file.facts.size,
                identity: file.facts.identity,
                revision: file.revision,
            });
            std::future::ready(Ok(entry))
        };
        self.list("", &format!("{version:020}"), SHORT_PAGE).try_filter_map(entry).boxed()
    }

    /// The revision of the log; `None` if it has neither a commit nor a checkpoint.
    pub(crate) async fn revision(&self) -> Result<Option<LogRevision>, StoreError> {
        let mut files = self.list("", "", SHORT_PAGE);
        while let Some(file) = files.try_next().await? {
            if matches!(file.role, Role::Commit | Role::Checkpoint { .. }) {
                return Ok(Some(file.revision));
            }
        }
        Ok(None)
    }

    /// Lists a version's commit and the next one. A missing bucket has neither.
    pub(crate) async fn probe(&self, version: u64) -> Result<Probe, StoreError> {
        let mut files = self.list("", &format!("{version:020}.jso"), SHORT_PAGE);
        let mut probe = Probe::default();
        while let Some(file) = files.next().await {
            let file = match file {
                Err(StoreError::NotFound { .. }) => return Ok(Probe::default()),
                file => file?,
            };
            match file.role {
                Role::Commit if file.version == version => {
                    probe.commit = Some(ListedCommit::of(&file))
                }
                Role::Commit => return Ok(Probe { next: Some(file.version), ..probe }),
                _ => {}
            }
        }
        Ok(probe)
    }

    /// Lists the files of some versions.
    pub(crate) async fn between(
        &self,
        versions: RangeInclusive<u64>,
    ) -> Result<ListedLog, StoreError> {
        let n_versions = versions.end().saturating_sub(*versions.start());
        self.list_range(versions, n_versions).await
    }

    /// Counts the commits and checkpoints below a version, of which there were `expected`.
    pub(crate) async fn count_below(
        &self,
        version: u64,
        expected: usize,
    ) -> Result<usize, StoreError> {
        let Some(last) = version.checked_sub(1) else {
            return Ok(0);
        };
        Ok(self.list_range(0..=last, expected as u64).await?.count_below(version))
    }

    /// The first page has room for the files of `n_versions` and a few more, each with a checksum and some with a checkpoint.
    async fn list_range(
        &self,
        versions: RangeInclusive<u64>,
        n_versions: u64,
    ) -> Result<ListedLog, StoreError> {
        let n_versions = u32::try_from(n_versions).unwrap_or(LIST_PAGE).min(LIST_PAGE);
        let first_page = (2 * n_versions + n_versions / 8 + 2 * SHORT_PAGE).min(LIST_PAGE);
        let (start, end) = versions.into_inner();
        let mut files = self.list("", &format!("{start:020}"), first_page);
        let mut parts = Parts::default();
        let mut listed = ListedLog::default();
        while !listed.has_later
            && let Some(file) = files.try_next().await?
        {
            let is_inside = file.version <= end;
            match file.role {
                Role::Commit | Role::Checkpoint { .. } if !is_inside => listed.has_later = true,
                Role::Commit => listed.commits.push(ListedCommit::of(&file)),
                Role::Checksum if is_inside => listed.checksums.push(file.version),
                _ if parts.completes_checkpoint(&file) => listed.checkpoints.push(file.version),
                _ => {}
            }
        }
        Ok(listed)
    }

    /// The version in `_last_checkpoint`, if that file is valid and the checkpoint is complete.
    pub(crate) async fn hinted_checkpoint(&self) -> Result<Option<u64>, StoreError> {
        let key = format!("{}{LAST_CHECKPOINT}", self.prefix);
        let hint = match self.store.read_all(&self.bucket, &key, HINT_BYTES_MAX).await {
            Err(StoreError::NotFound { .. } | StoreError::TooLarge { .. }) => return Ok(None),
            read => serde_json::from_slice::<serde_json::Value>(&read?),
        };
        let Some(version) = hint.ok().and_then(|hint| hint["version"].as_u64()) else {
            return Ok(None);
        };
        let mut files = self.list(&format!("{version:020}.checkpoint."), "", LIST_PAGE);
        let mut parts = Parts::default();
        while let Some(file) = files.try_next().await? {
            if parts.completes_checkpoint(&file) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// The first version from `wanted` on for which the log has all files.
    pub(crate) async fn next_readable(&self, wanted: u64) -> Result<Option<u64>, StoreError> {
        let mut files = self.files_after("");
        let mut parts = Parts::default();
        let mut readable = None;
        while let Some(file) = files.try_next().await? {
            let continues = file.role == Role::Commit && file.version.checked_sub(1) == readable;
            if continues || parts.completes_checkpoint(&file) {
                readable = Some(file.version);
                if file.version >= wanted {
                    return Ok(readable);
                }
            }
        }
        Ok(None)
    }

    /// The log files whose names begin with `start` and sort after `after`, fetched page by page as they are read.
    fn list(
        &self,
        start: &str,
        after: &str,
        first_page: u32,
    ) -> BoxStream<'static, Result<LogFile, StoreError>> {
        // Versions below 10^19 begin with a zero.
        let start = if start.is_empty() { "0" } else { start };
        let pages = Pages {
            prefix: format!("{}{start}", self.prefix),
            after: Some(format!("{}{after}", self.prefix)),
            folder: self.clone(),
            max: first_page,
            n_listed: 0,
        };
        stream::try_unfold(pages, Pages::next)
            .map_ok(|files| stream::iter(files.into_iter().map(Ok)))
            .try_flatten()
            .boxed()
    }
}

struct Pages {
    folder: LogFolder,
    prefix: String,
    /// `None` after the last page.
    after: Option<String>,
    max: u32,
    n_listed: usize,
}

impl Pages {
    async fn next(mut self) -> Result<Option<(Vec<LogFile>, Self)>, StoreError> {
        let Some(after) = self.after.take() else {
            return Ok(None);
        };
        if self.n_listed >= LOG_ENTRIES_MAX {
            return Err(StoreError::TooLarge {
                key: self.folder.prefix,
                limit: LOG_ENTRIES_MAX as u64,
            });
        }
        let request = ListFrom {
            bucket: &self.folder.bucket,
            prefix: &self.prefix,
            is_recursive: false,
            after: &after,
            max: self.max,
        };
        let page = self.folder.store.list(&request).await?;
        self.n_listed += self.max as usize;
        self.after = page.next_after;
        self.max = LIST_PAGE;
        let files = page.objects.into_iter().filter_map(|facts| {
            let (version, role) = parse_name(facts.key.strip_prefix(&self.folder.prefix)?)?;
            Some(LogFile { facts, version, role, revision: page.log_revision })
        });
        Ok(Some((files.collect(), self)))
    }
}

/// Counts the parts of checkpoints, by version and number of parts.
#[derive(Default)]
struct Parts(HashMap<(u64, u64), u64>);

impl Parts {
    /// Empty files don't count, as for the kernel.
    fn completes_checkpoint(&mut self, file: &LogFile) -> bool {
        match file.role {
            Role::Checkpoint { n_parts } if file.facts.size > 0 => {
                let n_seen = self.0.entry((file.version, n_parts)).or_default();
                *n_seen += 1;
                *n_seen >= n_parts
            }
            _ => false,
        }
    }
}

/// The file name of a version's commit.
pub fn commit_name(version: u64) -> String {
    format!("{version:020}.json")
}

/// The path of a version's commit, relative to its table.
pub fn commit_path(version: u64) -> String {
    format!("_delta_log/{}", commit_name(version))
}

fn parse_name(name: &str) -> Option<(u64, Role)> {
    let number = |digits: &str, len: usize| {
        let is_number = digits.len() == len && digits.bytes().all(|b| b.is_ascii_digit());
        digits.parse::<u64>().ok().filter(|_| is_number)
    };
    let (version, rest) = name.split_once('.')?;
    let whole = Role::Checkpoint { n_parts: 1 };
    let role = match rest.split('.').collect::<Vec<_>>()[..] {
        ["json"] => Role::Commit,
        ["crc"] => Role::Checksum,
        [last, "compacted", "json"] => number(last, 20).map(|_| Role::Compacted)?,
        ["checkpoint", "parquet"] => whole,
        ["checkpoint", id, "json" | "parquet"] if id.len() == 36 && Uuid::try_parse(id).is_ok() => {
            whole
        }
        ["checkpoint", part, n_parts, "parquet"] => {
            let part = number(part, 10)?;
            let n_parts = number(n_parts, 10)?;
            let is_valid = (1..=n_parts).contains(&part);
            is_valid.then_some(Role::Checkpoint { n_parts })?
        }
        _ => return None,
    };
    Some((number(version, 20)?, role))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let checkpoint = |n_parts| Some(Role::Checkpoint { n_parts });
        for (suffix, expected) in [
            (".json", Some(Role::Commit)),
            (".crc", Some(Role::Checksum)),
            (".00000000000000000009.compacted.json", Some(Role::Compacted)),
            (".checkpoint.parquet", checkpoint(1)),
            (".checkpoint.0000000002.0000000003.parquet", checkpoint(3)),
            (".checkpoint.80a083e8-7026-4e79-81be-64bd76c43a11.json", checkpoint(1)),
            (".checkpoint.0000000004.0000000003.parquet", None),
            (".checkpoint.old.parquet", None),
            (".json.tmp", None),
            (".json#1", None),
            (" (copy).json", None),
            ("0.json", None),
            ("", None),
        ] {
            let parsed = parse_name(&format!("{:020}{suffix}", 7));
            assert_eq!(parsed, expected.map(|role| (7, role)), "{suffix}");
        }
    }
}
