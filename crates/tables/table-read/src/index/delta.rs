//! Keeps the indexes of a Delta table by version, and derives a missing one by applying commits to an earlier one.
//!
//! The result must equal a scan. So anything unusual, such as a removed file that the index lacks or one path in two
//! encodings, makes a function here return `None`, and the table is scanned.

use super::chunk::{FileIndex, Part, decoded_path, path_hash};
use super::{Builder, FileIndexes, Indexed};
use crate::iceberg::{Digest, digest};
use crate::kernel::{Cancel, FileAction, FileBatch, FileRow};
use crate::limits::{DERIVED_FORWARD_MAX, SNAPSHOT_DEADLINE};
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

    /// Sets the index of a Delta snapshot.
    pub(crate) fn insert_version(
        &self,
        snapshot: &TableSnapshot,
        index: impl Into<Arc<FileIndex>>,
    ) -> Arc<FileIndex> {
        let index: Arc<FileIndex> = index.into();
        let Some(commit) = snapshot.commit() else {
            return index;
        };
        let all = self.versions(&snapshot.table, commit);
        let all = all.unwrap_or_else(|| ByVersion::new(commit.revision, weigh));
        let bytes_max = 2 * index.memory() + self.table_bytes_max / OTHER_VERSIONS_PART;
        let version = VersionIndex { commit, state: state_of(snapshot), index: Arc::clone(&index) };
        let bytes = all.insert(commit.version, version, bytes_max.min(self.table_bytes_max));
        self.put(key_of_log(&snapshot.table), Indexed::Versions { all, bytes });
        index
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
        let nearest = |table: &TableRef| {
            let all = self.indexes.versions(table, commit)?;
            all.last_in(version.saturating_sub(DERIVED_FORWARD_MAX)..=version)
        };
        let of_live = snapshot.table.live_part().and_then(|live| nearest(&live));
        let bases = of_live.into_iter().chain(nearest(&snapshot.table));
        let base = bases.max_by_key(|base| base.commit.version)?;
        if base.state != state_of(snapshot) {
            return None;
        }
        if base.commit == commit {
            return Some(self.indexes.insert_version(snapshot, base.index));
        }
        let folder = self.log_of(&snapshot.table);
        let listed = folder.between(base.commit.version..=version).await.ok()?;
        if !listed.connects(base.commit, commit) {
            return None;
        }
        let commits = listed.commits[1..].to_vec();
        if self.room_for_lines(&commits) > 0 {
            // That caches their lines, here and for streams. A commit whose facts are invalid may still have valid files.
            let _ = self.commit_facts(snapshot, &commits, SNAPSHOT_DEADLINE).await;
        }
        let reader = self.commit_reader(snapshot).ok()?;
        let indexes = Arc::clone(&self.indexes);
        let work = move |cancel: &Cancel| {
            let commits = read(&reader, &commits, cancel);
            Ok(commits.and_then(|commits| apply(&indexes, &base.index, &commits)))
        };
        let derived = self.pool.run(SNAPSHOT_DEADLINE, work).await.ok()??;
        // A concurrent request may have derived it too.
        Some(cached().unwrap_or_else(|| self.indexes.insert_version(snapshot, derived)))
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
