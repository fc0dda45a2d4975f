//! Finds the table that an object belongs to. Every GET of a user asks, so the answers are cached by folder.

use lakeport_gateway::audit::Source;
use lakeport_metadata::control::{ControlView, ReadError, TableSource};
use parking_lot::{Mutex, RwLock};
use quick_cache::Equivalent;
use quick_cache::sync::Cache;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;
use uuid::Uuid;

/// A key has up to 1 KiB, so the folders take at most about 10 MiB.
const FOLDERS_MAX: usize = 8_192;
const BUCKETS_MAX: usize = 4_096;
/// Up to this many shared tables are listed within a request. More are listed in the background.
const LISTED_AT_ONCE_MAX: u64 = 256;
/// After a listing in the background, the next waits this many times as long as it took.
const PAUSE_FACTOR: u32 = 10;
const LOG: &str = "_delta_log/";

/// The revisions of the buckets and of the catalog.
type Revisions = (u64, u64);

#[derive(Clone, Copy)]
struct Bucket {
    warehouse: Option<Uuid>,
    has_delta_entries: bool,
}

#[derive(Clone)]
enum Folder {
    Table(Arc<Source>),
    /// Tables have added files or folders here, so it depends on the key.
    Added,
    Free,
}

#[derive(Hash, PartialEq, Eq)]
struct FolderKey(String, String);

#[derive(Hash)]
struct FolderRef<'a>(&'a str, &'a str);

impl Equivalent<FolderKey> for FolderRef<'_> {
    fn equivalent(&self, key: &FolderKey) -> bool {
        self.0 == key.0 && self.1 == key.1
    }
}

/// The locations of the shared Delta tables, by bucket.
#[derive(Default)]
struct SharedFolders {
    revision: u64,
    folders: HashMap<String, HashSet<String>>,
}

pub(crate) struct Owners {
    buckets: Cache<String, (Revisions, Bucket)>,
    folders: Cache<FolderKey, (Revisions, Folder)>,
    shared: RwLock<SharedFolders>,
    /// When the shared tables may next be listed in the background; `None` while that runs.
    next_listing: Mutex<Option<Instant>>,
}

impl Owners {
    pub(crate) fn new() -> Self {
        Self {
            buckets: Cache::new(BUCKETS_MAX),
            folders: Cache::new(FOLDERS_MAX),
            shared: RwLock::default(),
            next_listing: Mutex::new(Some(Instant::now())),
        }
    }

    /// A Delta table that is neither registered nor shared is recognised only by the files of its log.
    pub(crate) fn find(
        self: &Arc<Self>,
        view: &ControlView,
        bucket: &str,
        key: &str,
    ) -> Result<Option<Arc<Source>>, ReadError> {
        if let Some(source) = self.in_catalog(view, bucket, key)? {
            return Ok(Some(source));
        }
        self.follow_shares(view)?;
        let shared = self.shared.read();
        let of_shares = || {
            let folders = shared.folders.get(bucket)?;
            let around = key.rmatch_indices('/').map(|(at, _)| &key[..at]);
            around.chain([""]).find(|folder| folders.contains(*folder))
        };
        let folder = table_of_log(key).or_else(of_shares);
        Ok(folder.map(|folder| Arc::new(Source::folder(bucket, folder))))
    }

    fn in_catalog(
        &self,
        view: &ControlView,
        bucket: &str,
        key: &str,
    ) -> Result<Option<Arc<Source>>, ReadError> {
        let kind = self.bucket(view, bucket)?;
        if kind.warehouse.is_none() && !kind.has_delta_entries {
            return Ok(None);
        }
        let name = key.rsplit_once('/').map_or("", |(folder, _)| folder);
        // A commit can move a table into a folder, but the table keeps the folders that it had.
        let revisions = |folder: &Folder| match folder {
            Folder::Table(_) => (view.buckets_revision(), view.names_revision()),
            Folder::Added | Folder::Free => (view.buckets_revision(), view.catalog_revision()),
        };
        let folder = match self.folders.get(&FolderRef(bucket, name)) {
            Some((at, folder)) if at == revisions(&folder) => folder,
            _ => {
                let folder = look_up(view, bucket, kind.warehouse, name)?;
                let cached = FolderKey(bucket.to_owned(), name.to_owned());
                self.folders.insert(cached, (revisions(&folder), folder.clone()));
                folder
            }
        };
        Ok(match (folder, kind.warehouse) {
            (Folder::Table(source), _) => Some(source),
            (Folder::Added, Some(warehouse)) => {
                let tables = view.tables_reading(warehouse, &format!("s3://{bucket}/{key}"))?;
                tables.first().map(|table| Arc::new(Source::of_entry(bucket, table)))
            }
            (Folder::Added | Folder::Free, _) => None,
        })
    }

    fn bucket(&self, view: &ControlView, name: &str) -> Result<Bucket, ReadError> {
        let revisions = (view.buckets_revision(), view.names_revision());
        if let Some((_, bucket)) = self.buckets.get(name).filter(|(at, _)| *at == revisions) {
            return Ok(bucket);
        }
        let id = view.bucket(name)?.map(|bucket| bucket.id.0);
        let warehouse = view.warehouse(name)?.filter(|row| Some(row.bucket_id) == id);
        let bucket = Bucket {
            warehouse: warehouse.and_then(|row| Uuid::from_slice(&row.warehouse_id).ok()),
            has_delta_entries: !view.delta_entries_within(&format!("s3://{name}"), 1)?.is_empty(),
        };
        self.buckets.insert(name.to_owned(), (revisions, bucket));
        Ok(bucket)
    }

    /// Lists the shared tables again if they have changed.
    pub(crate) fn follow_shares(self: &Arc<Self>, view: &ControlView) -> Result<(), ReadError> {
        if self.shared.read().revision >= view.shares_revision() {
            return Ok(());
        }
        let counters = view.counters();
        if counters.n_shares + counters.n_shared_tables <= LISTED_AT_ONCE_MAX {
            return self.list_shared(view);
        }
        let began = Instant::now();
        if self.next_listing.lock().take_if(|next| *next <= began).is_some() {
            let owners = Arc::clone(self);
            let view = view.clone();
            tokio::task::spawn_blocking(move || {
                if let Err(error) = owners.list_shared(&view) {
                    tracing::warn!(%error, "the audit log can't list the shared tables");
                }
                *owners.next_listing.lock() = Some(Instant::now() + began.elapsed() * PAUSE_FACTOR);
            });
        }
        Ok(())
    }

    fn list_shared(&self, view: &ControlView) -> Result<(), ReadError> {
        let mut listed =
            SharedFolders { revision: view.shares_revision(), folders: HashMap::new() };
        view.for_each_shared_table(|_, table| {
            if let TableSource::Delta { bucket, location, .. } = table.source {
                let folder = location.trim_matches('/').to_owned();
                listed.folders.entry(bucket).or_default().insert(folder);
            }
        })?;
        let mut shared = self.shared.write();
        if shared.revision < listed.revision {
            std::mem::swap(&mut *shared, &mut listed);
        }
        Ok(())
    }
}

/// Locations are whole folders, so all keys directly in a folder have the same owner.
fn look_up(
    view: &ControlView,
    bucket: &str,
    warehouse: Option<Uuid>,
    folder: &str,
) -> Result<Folder, ReadError> {
    let name = if folder.is_empty() { String::new() } else { format!("{folder}/") };
    // No location ends in a dot segment, so it stands for any file.
    let path = format!("s3://{bucket}/{name}.");
    if let Some((warehouse, entry)) = view.delta_entry_at(&path)? {
        return Ok(Folder::Table(Arc::new(Source::of_entry(&warehouse.name, &entry))));
    }
    let Some(warehouse) = warehouse else {
        return Ok(Folder::Free);
    };
    if let Some(entry) = view.entry_at(warehouse, &path)? {
        return Ok(Folder::Table(Arc::new(Source::of_entry(bucket, &entry))));
    }
    let added = view.added_locations_overlapping(warehouse, &format!("s3://{bucket}/{name}"))?;
    Ok(if added.is_empty() { Folder::Free } else { Folder::Added })
}

/// The folder of the Delta table whose log has this key.
fn table_of_log(key: &str) -> Option<&str> {
    let mut folders = key.match_indices(LOG).map(|(at, _)| &key[..at]);
    folders.find_map(|folder| if folder.is_empty() { Some("") } else { folder.strip_suffix('/') })
}

#[cfg(test)]
mod tests {
    use super::table_of_log;

    #[test]
    fn a_log_names_its_table() {
        for (key, table) in [
            ("a/b/_delta_log/0.json", Some("a/b")),
            ("_delta_log/_last_checkpoint", Some("")),
            ("a_delta_log/t/_delta_log/_sidecars/1.parquet", Some("a_delta_log/t")),
            ("a/my_delta_log/0.json", None),
            ("a/_delta_log", None),
        ] {
            assert_eq!(table_of_log(key), table, "{key}");
        }
    }
}
