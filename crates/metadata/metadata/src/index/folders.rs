//! A replica's record of when objects were last replaced or deleted in some folders. With it, a node validates all that it has
//! derived from a folder's objects by one query, whichever node changed them.
//!
//! A query makes the replica watch a folder, and `apply` notes each change before it can be read. The record is kept only in
//! memory, and never affects a row or an outcome. Whatever happened before a replica began to watch counts as a change.
//!
//! **Invariant:** no command at or after a folder's `changed_before` has changed the current or retained versions of a key that
//! had any, unless the key [is table metadata](is_table_metadata).

use super::keys::{BUCKET_HEAD_LEN, table};
use lakeport_kv::LogPosition;
use lakeport_proto::index::FolderState;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Folders that one replica watches, with about 150 bytes each. One more makes it forget all.
const FOLDERS_MAX: usize = 16_384;

/// Bytes of the bucket id that precedes a folder or a key in a name.
const BUCKET_LEN: usize = size_of::<u64>();

/// Bytes after the key in the row key of a retained version: a NUL and the commit order.
const VERSION_TAIL_LEN: usize = 1 + size_of::<u64>();

/// The endings of Iceberg's metadata files, of checksum files and of folder markers.
const METADATA_ENDINGS: [&str; 6] = [".json", ".json.gz", ".avro", ".text", ".crc", "/"];

/// Whether a key is named like a table's metadata. Writers replace and delete that with their commits, so changes of such a
/// key are not noted.
pub fn is_table_metadata(key: &str) -> bool {
    METADATA_ENDINGS.iter().any(|ending| key.ends_with(ending))
        || key.split('/').any(|part| part == "_delta_log")
}

/// What a command does to a key that has a current or retained version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Replace,
    Delete,
}

#[derive(Debug, Default)]
pub(crate) struct WatchedFolders(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By bucket id and path.
    folders: BTreeMap<Vec<u8>, Folder>,
    /// Every command that has written a version so far has a lower index. Queries may not see the last ones yet.
    written_before: u64,
    /// The generation of the rows that the folders were asked about. An installed snapshot skips commands.
    generation: u32,
}

#[derive(Clone, Copy, Debug)]
struct Folder {
    changed_before: u64,
    deleted_before: u64,
}

/// Returns the bucket id and key of a current or retained version, unless it is table metadata.
fn name_of(row_key: &[u8]) -> Option<&[u8]> {
    let end = match *row_key.first()? {
        table::CURRENT => row_key.len(),
        table::RETAINED => row_key.len().checked_sub(VERSION_TAIL_LEN)?,
        _ => return None,
    };
    let key = str::from_utf8(row_key.get(BUCKET_HEAD_LEN..end)?);
    (!key.is_ok_and(is_table_metadata)).then(|| &row_key[1..end])
}

/// Returns the names of an object's bucket, of the folders around it, and of itself.
fn folders_of(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = (BUCKET_LEN..name.len()).filter(move |at| name[*at] == b'/');
    [BUCKET_LEN].into_iter().chain(slashes).chain([name.len()]).map(move |end| &name[..end])
}

impl WatchedFolders {
    /// Notes that the command with this index writes or removes a row. `change` is called only for a version in a watched
    /// folder, and returns `None` if its key is new.
    pub(super) fn note(&self, index: u64, row_key: &[u8], change: impl FnOnce() -> Option<Change>) {
        let Some(name) = name_of(row_key) else {
            return;
        };
        let is_watched = {
            let mut state = self.0.lock();
            state.written_before = state.written_before.max(index + 1);
            folders_of(name).any(|folder| state.folders.contains_key(folder))
        };
        // It may read rows, for which no query should wait.
        let Some(change) = is_watched.then(change).flatten() else {
            return;
        };
        let mut state = self.0.lock();
        for folder in folders_of(name) {
            if let Some(folder) = state.folders.get_mut(folder) {
                folder.changed_before = folder.changed_before.max(index + 1);
                if change == Change::Delete {
                    folder.deleted_before = folder.deleted_before.max(index + 1);
                }
            }
        }
    }

    /// Returns the state of a folder for a query of the rows at `position`, and watches the folder from now on.
    pub(super) fn watch(&self, bucket_id: u64, folder: &str, position: LogPosition) -> FolderState {
        let name = [&bucket_id.to_be_bytes()[..], folder.as_bytes()].concat();
        let mut state = self.0.lock();
        let is_full = state.folders.len() >= FOLDERS_MAX && !state.folders.contains_key(&name);
        if is_full || state.generation != position.generation {
            state.folders.clear();
            state.generation = position.generation;
        }
        let start = state.written_before.max(position.next_index);
        let new = Folder { changed_before: start, deleted_before: start };
        let Folder { changed_before, deleted_before } = *state.folders.entry(name).or_insert(new);
        FolderState {
            position: position.next_index,
            changed_before,
            deleted_before,
            end: String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::keys;

    fn at(next_index: u64) -> LogPosition {
        LogPosition { generation: 0, next_index }
    }

    #[test]
    fn a_command_that_the_first_query_does_not_see_counts_as_a_change() {
        let folders = WatchedFolders::default();
        folders.note(8, &keys::current(1, "t/a"), || Some(Change::Delete));
        let state = folders.watch(1, "t", at(5));
        assert_eq!((state.position, state.changed_before, state.deleted_before), (5, 9, 9));
    }

    #[test]
    fn an_installed_snapshot_counts_as_a_change() {
        let folders = WatchedFolders::default();
        folders.watch(1, "t", at(5));
        assert_eq!(folders.watch(1, "t", at(7)).changed_before, 5);
        let installed = LogPosition { generation: 1, next_index: 20 };
        assert_eq!(folders.watch(1, "t", installed).deleted_before, 20);
        // A query that began before the installation must not bring the earlier state back.
        folders.watch(1, "t", at(7));
        assert_eq!(folders.watch(1, "t", installed).deleted_before, 20);
    }

    #[test]
    fn a_forgotten_folder_counts_as_changed() {
        let folders = WatchedFolders::default();
        folders.watch(1, "t", at(5));
        for n in 0..FOLDERS_MAX {
            folders.watch(1, &n.to_string(), at(6));
        }
        assert!(folders.0.lock().folders.len() <= FOLDERS_MAX);
        assert_eq!(folders.watch(1, "t", at(7)).changed_before, 7);
    }
}
