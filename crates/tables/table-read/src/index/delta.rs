//! Applies new commits to the index of a Delta table.
//!
//! The result must equal a scan. So anything unusual, such as a removed file that the index lacks or one path in two
//! encodings, makes a function here return `None`: the next query scans the table.

use super::chunk::{FileIndex, Part, decoded_path, path_hash};
use super::{Builder, FileIndexes};
use crate::kernel::{Cancel, FileAction, FileBatch, FileRow, read_commit_files};
use crate::limits::SNAPSHOT_DEADLINE;
use crate::reader::TableReader;
use crate::snapshot::{Log, TableSnapshot};
use crate::totals::Totals;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Limits of one update, which every request for the table's latest version waits for.
const COMMITS_MAX: u64 = 1_000;
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// The added and the removed files of a commit.
type Commit = Vec<(FileAction, FileBatch)>;

impl TableReader {
    /// Applies the commits that requests have seen while the index of `scanned` was being built.
    pub(crate) fn catch_up_index(self: &Arc<Self>, scanned: &Arc<TableSnapshot>) {
        let latest = self.cache.get(&scanned.name());
        let Some(latest) = latest.filter(|latest| latest.version > scanned.version) else {
            return;
        };
        let reader = Arc::clone(self);
        let scanned = Arc::clone(scanned);
        self.handle.spawn(async move {
            if reader.is_continued(&scanned).await {
                reader.update_index(&scanned, &latest).await;
            }
        });
    }

    /// Replaces the index of `old`, if there is one, with that of a later version of the same log.
    pub(crate) async fn update_index(
        &self,
        old: &TableSnapshot,
        new: &TableSnapshot,
    ) -> Option<()> {
        if old.log().ok()?.revision != new.log().ok()?.revision {
            return None;
        }
        let from = old.units()?.pop()?;
        let to = new.units()?.pop()?;
        let index = self.indexes.get(&from);
        // A concurrent request may have done it.
        if let Some(updated) = self.indexes.get(&to) {
            new.learn_from(&[updated]);
            return Some(());
        }
        let index = index?;
        let is_similar = (&old.protocol, &old.metadata) == (&new.protocol, &new.metadata);
        let n_commits = new.version.checked_sub(old.version)?;
        let mut updated = None;
        if is_similar && n_commits <= COMMITS_MAX {
            let versions: Vec<u64> = (old.version + 1..=new.version).collect();
            let log = new.log().ok()?.clone();
            let indexes = Arc::clone(&self.indexes);
            let work = move |cancel: &Cancel| {
                let commits = read(&log, &versions, cancel);
                Ok(commits.and_then(|commits| apply(&indexes, &index, &commits)))
            };
            updated = self.pool.run(SNAPSHOT_DEADLINE, work).await.ok().flatten();
        }
        let updated = updated.map(|index| self.indexes.insert(&to, index));
        self.indexes.indexes.remove(&from.key);
        self.indexes.report();
        new.learn_from(&[updated?]);
        Some(())
    }
}

fn read(log: &Log, versions: &[u64], cancel: &Cancel) -> Option<Vec<Commit>> {
    let mut commits = vec![Commit::new(); versions.len()];
    let mut bytes = 0;
    let read = read_commit_files(&*log.engine, versions, cancel, |at, lines| {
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
