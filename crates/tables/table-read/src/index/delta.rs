//! Keeps the indexes of a Delta table by version, and derives a missing one by applying commits to an earlier one, or by undoing
//! those of a later one. Only appends are undone: the log has neither the statistics nor the position of a file that left.
//!
//! The result must equal a scan. So anything unusual, such as a removed file that the index lacks or one path in two
//! encodings, makes a function here return `None`, and the table is scanned.

use super::chunk::{FileIndex, Part, decoded_path, path_hash};
use super::{Builder, FileIndexes, Indexed};
use crate::iceberg::{Digest, digest};
use crate::kernel::{Cancel, FileAction, FileBatch, FileRow};
use crate::limits::{DERIVED_BACKWARD_MAX, DERIVED_FORWARD_MAX, SNAPSHOT_DEADLINE};
use crate::log_files::ListedCommit;
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use crate::table_ref::TableRef;
use crate::totals::Totals;
use crate::versions::{ByVersion, CommitReader};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Bytes of the files in the commits that are applied at once.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// The indexes of one table may take twice what its newest does, and this part of the cache more.
const OTHER_VERSIONS_PART: u64 = 4;

/// The added and the removed files of a commit.
type Commit = Vec<(FileAction, FileBatch)>;

#[derive(Clone)]
pub(crate) struct VersionIndex {
    commit: ListedCommit,
    /// Of the version's protocol and metadata, on which the results of a scan depend.
    state: Digest,
    index: Arc<FileIndex>,
    /// No commit after this version has removed a file, or replaced one by adding it again.
    appends_after: u64,
}

fn state_of(snapshot: &TableSnapshot) -> Digest {
    digest(&(&snapshot.protocol, &snapshot.metadata))
}

fn key_of_log(table: &TableRef) -> Digest {
    digest(&("Delta log", table.for_log()))
}

fn weigh(all: &[&VersionIndex]) -> u64 {
    FileIndex::memory_of_all(all.iter().map(|version| &*version.index))
}

impl FileIndexes {
    fn versions(
        &self,
        table: &TableRef,
        commit: ListedCommit,
    ) -> Option<Arc<ByVersion<VersionIndex>>> {
        match self.indexes.get(&key_of_log(table))? {
            Indexed::Versions { all, .. } if all.revision == commit.revision => Some(all),
            _ => None,
        }
    }

    /// Sets the index of a Delta snapshot, whose scan has read `n_adds` actions that add a file.
    pub(crate) fn insert_scanned(
        &self,
        snapshot: &TableSnapshot,
        index: FileIndex,
        n_adds: Option<u64>,
    ) -> Arc<FileIndex> {
        let appends_after = if n_adds == Some(index.n_files()) {
            index.checkpoint.unwrap_or(0)
        } else {
            snapshot.version
        };
        self.insert_version(snapshot, Arc::new(index), appends_after)
    }

    fn insert_version(
        &self,
        snapshot: &TableSnapshot,
        index: Arc<FileIndex>,
        appends_after: u64,
    ) -> Arc<FileIndex> {
        let Some(commit) = snapshot.commit() else {
            return index;
        };
        let all = self.versions(&snapshot.table, commit);
        let all = all.unwrap_or_else(|| ByVersion::new(commit.revision, weigh));
        let bytes_max = 2 * index.memory() + self.table_bytes_max / OTHER_VERSIONS_PART;
        let state = state_of(snapshot);
        let version = VersionIndex { commit, state, index: Arc::clone(&index), appends_after };
        let bytes = all.insert(commit.version, version, bytes_max.min(self.table_bytes_max));
        self.put(key_of_log(&snapshot.table), Indexed::Versions { all, bytes });
        index
    }

    /// Returns the closest index from which that of a snapshot can be derived.
    fn nearest(&self, snapshot: &TableSnapshot, commit: ListedCommit) -> Option<VersionIndex> {
        let version = commit.version;
        let live = snapshot.table.live_part();
        let logs = std::iter::once(&snapshot.table).chain(&live);
        let neighbours = logs.filter_map(|table| self.versions(table, commit)).flat_map(|all| {
            let before = all.last_in(version.saturating_sub(DERIVED_FORWARD_MAX)..=version);
            let after = all.first_in(version + 1..=version + DERIVED_BACKWARD_MAX);
            before.into_iter().chain(after.filter(|after| after.appends_after <= version))
        });
        let state = state_of(snapshot);
        let usable = neighbours.filter(|base| base.state == state);
        usable.min_by_key(|base| base.commit.version.abs_diff(version))
    }

    /// Frees the indexes of a log that has changed.
    pub(crate) fn forget_log(&self, table: &TableRef) {
        self.indexes.remove(&key_of_log(table));
        self.report();
    }
}

impl TableReader {
    /// Returns the index of a Delta snapshot, if it is cached or can be derived. Errors are left for the scan to report.
    pub(crate) async fn delta_index(&self, snapshot: &TableSnapshot) -> Option<Arc<FileIndex>> {
        let commit = snapshot.commit()?;
        let version = commit.version;
        let cached = || {
            let all = self.indexes.versions(&snapshot.table, commit)?;
            all.with(version, |known| (known.commit == commit).then(|| Arc::clone(&known.index)))
        };
        if let Some(known) = cached() {
            return Some(known);
        }
        let base = self.indexes.nearest(snapshot, commit)?;
        if base.commit == commit {
            return Some(self.indexes.insert_version(snapshot, base.index, base.appends_after));
        }
        let versions = base.commit.version.min(version)..=base.commit.version.max(version);
        let listed = self.log_of(&snapshot.table).between(versions).await.ok()?;
        if !listed.connects(base.commit, commit) {
            return None;
        }
        let commits = listed.commits[1..].to_vec();
        self.cache_lines(snapshot, &commits).await;
        let reader = self.commit_reader(snapshot).ok()?;
        let indexes = Arc::clone(&self.indexes);
        let work = move |cancel: &Cancel| {
            let commits = read(&reader, &commits, cancel);
            Ok(commits.and_then(|commits| base.derive(&indexes, version, commits)))
        };
        let (derived, appends_after) = self.pool.run(SNAPSHOT_DEADLINE, work).await.ok()??;
        // A concurrent request may have derived it too.
        let insert = || self.indexes.insert_version(snapshot, Arc::new(derived), appends_after);
        Some(cached().unwrap_or_else(insert))
    }
}

impl VersionIndex {
    /// Returns the index of another version, and its value of [`Self::appends_after`]. `commits` are those that the later of
    /// the two has besides.
    fn derive(
        &self,
        indexes: &FileIndexes,
        version: u64,
        mut commits: Vec<Commit>,
    ) -> Option<(FileIndex, u64)> {
        if version > self.commit.version {
            let added = commits.iter().flatten().filter(|(action, _)| *action == FileAction::Add);
            let n_adds: u64 = added.map(|(_, files)| files.len() as u64).sum();
            let index = apply(indexes, &self.index, &commits)?;
            let only_appends = index.n_files() == self.index.n_files() + n_adds;
            return Some((index, if only_appends { self.appends_after } else { version }));
        }
        for (action, _) in commits.iter_mut().flatten() {
            if *action != FileAction::Add {
                return None;
            }
            *action = FileAction::Remove;
        }
        Some((apply(indexes, &self.index, &commits)?, self.appends_after))
    }
}

fn read(reader: &CommitReader, listed: &[ListedCommit], cancel: &Cancel) -> Option<Vec<Commit>> {
    let mut commits = vec![Commit::new(); listed.len()];
    let mut bytes = 0;
    let read = reader.read_files(listed, cancel, |at, lines| {
        for action in [FileAction::Add, FileAction::Remove] {
            if let Some(files) = FileBatch::all_of_action(lines, action)? {
                bytes += files.memory();
                commits[at].push((action, files));
            }
        }
        Ok(bytes <= BYTES_MAX)
    });
    (read.is_ok() && bytes <= BYTES_MAX).then_some(commits)
}

/// A file's identity in the log: its path and its deletion vector.
type FileKey = (String, Option<(String, String, Option<i32>)>);

fn key_of(row: &FileRow<'_>) -> FileKey {
    let vector = row.deletion_vector();
    let vector = vector.map(|v| (v.storage_type.into(), v.path_or_inline.into(), v.offset));
    (row.path().to_owned(), vector)
}

/// The files that the new commits name.
#[derive(Default)]
struct Named {
    /// With the earliest commit that names it, and what that does.
    files: HashMap<FileKey, (usize, FileAction)>,
    /// Decoded.
    paths: HashSet<Vec<u8>>,
}

/// Like a scan, it goes from the latest commit to the earliest, and the first action on a file decides.
fn apply(indexes: &FileIndexes, old: &FileIndex, commits: &[Commit]) -> Option<FileIndex> {
    let mut builder = Builder::new(indexes);
    let mut named = Named::default();
    for (at, commit) in commits.iter().enumerate().rev() {
        for (action, files) in commit {
            for row in files.rows() {
                named.paths.insert(decoded_path(&row).into_owned());
                match named.files.insert(key_of(&row), (at, *action)) {
                    Some((later, _)) if later == at => return None,
                    None if *action == FileAction::Add => builder.push(&row)?,
                    _ => {}
                }
            }
        }
    }
    let mut hashes: Vec<u32> = named.paths.iter().map(|path| path_hash(path)).collect();
    hashes.sort_unstable();
    for part in &old.parts {
        builder.push_part(if part.chunk.may_have(&hashes) {
            named.remove_from(part)?
        } else {
            part.clone()
        })?;
    }
    let mut unmatched = named.files.values();
    if unmatched.any(|(_, action)| *action == FileAction::Remove) {
        return None;
    }
    builder.finish(old.checkpoint)
}

impl Named {
    /// The part without the files that are named. Those that it had are taken out of `self.files`.
    fn remove_from(&mut self, part: &Part) -> Option<Part> {
        let files = part.chunk.decode(|_| true).ok()?;
        let mut totals = Totals::default();
        let mut has_vectors = false;
        let mut removed = Vec::with_capacity(files.len());
        for (file, row) in files.rows().enumerate() {
            let is_named = part.is_live(file) && self.paths.contains(&*decoded_path(&row));
            if is_named {
                self.files.remove(&key_of(&row))?;
            }
            let is_live = part.is_live(file) && !is_named;
            if is_live {
                totals.add_file(&row);
                has_vectors |= row.deletion_vector().is_some();
            }
            removed.push(!is_live);
        }
        Some(Part {
            chunk: Arc::clone(&part.chunk),
            removed: Some(removed.into()),
            totals,
            has_vectors,
        })
    }
}
