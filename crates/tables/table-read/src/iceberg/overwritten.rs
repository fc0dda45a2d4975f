//! Applies [`crate::overwritten`] to the versions, changes and manifests of Iceberg tables.

use super::file_schema::{Digest, digest};
use super::files::{Files, explain};
use super::inventory::for_each_listed;
use super::manifests::manifests_of;
use super::state::IcebergState;
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::{COMMITS_DEADLINE, MANIFESTS_MAX, SNAPSHOT_DEADLINE};
use crate::overwritten::{
    BOUNDS_MAX, COPIED_AFTER_MS, ListedFile, Lookups, changes_overwritten, has_uuid_in_name,
    is_generated_name, written,
};
use crate::published::Head;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use crate::store::KeyContent;
use futures::future::BoxFuture;
use lakeport_iceberg_format::{ColumnType, Entry, ManifestFile, TableMetadata, read_manifest_list};
use lakeport_types::ReadView;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use uuid::Uuid;

const METADATA_FOLDER: &str = "metadata/";

/// Checks the steps of one request.
pub(super) struct OverwriteCheck<'a> {
    lookups: Lookups,
    table: &'a TableMetadata,
    columns: Vec<(i32, String)>,
}

/// What downloads of manifests need to know of the latest snapshot that recipients see.
pub(crate) struct CurrentManifests {
    /// Of its manifests and its manifest list.
    keys: HashSet<Digest>,
    columns: Vec<(i32, String)>,
    /// The timestamps of all snapshots.
    snapshots_ms: Vec<i64>,
}

/// Equal for the entries of a file that stayed in the table while its manifest was rewritten.
fn identity(entry: &Entry<'_>) -> Digest {
    let file = &entry.file;
    digest(&(file.path, file.size, file.n_records, entry.snapshot_id))
}

/// The top-level integer columns whose names identify them in every file, because no schema pairs them with other ids.
fn integer_columns(table: &TableMetadata) -> Vec<(i32, String)> {
    let all = table.schemas().iter().flat_map(|schema| schema.columns());
    let all: BTreeSet<(i32, &str, bool)> = all
        .filter(|column| column.parent.is_none())
        .map(|column| {
            (column.id, column.name, matches!(column.kind, ColumnType::Simple("int" | "long")))
        })
        .collect();
    let integers = all.iter().filter(|one| one.2).take(BOUNDS_MAX);
    let stable =
        integers.filter(|one| all.iter().all(|other| (other.0 == one.0) == (other.1 == one.1)));
    stable.map(|one| (one.0, one.1.to_owned())).collect()
}

fn integer_bound(bounds: &[(i32, &[u8])], id: i32) -> Option<i64> {
    match *bounds.iter().find(|bound| bound.0 == id)?.1 {
        [a, b, c, d] => Some(i64::from(i32::from_le_bytes([a, b, c, d]))),
        [a, b, c, d, e, f, g, h] => Some(i64::from_le_bytes([a, b, c, d, e, f, g, h])),
        _ => None,
    }
}

fn listed_file(
    files: &Files,
    entry: &Entry<'_>,
    columns: &[(i32, String)],
    has_unique_name: bool,
) -> Result<ListedFile, Error> {
    let file = &entry.file;
    let bounds = columns.iter().filter_map(|(id, name)| {
        Some((
            name.clone(),
            integer_bound(&file.lower_bounds, *id)?..=integer_bound(&file.upper_bounds, *id)?,
        ))
    });
    Ok(ListedFile {
        key: files.key(file.path)?.to_owned(),
        size: file.size,
        has_unique_name,
        n_rows: Some(file.n_records),
        bounds: bounds.collect(),
    })
}

/// The files of a manifest whose keys are wanted.
fn files_to_check(
    files: &Files,
    manifest: &ManifestFile,
    location: &str,
    columns: &[(i32, String)],
    mut is_wanted: impl FnMut(&str) -> bool,
) -> Result<Vec<ListedFile>, Error> {
    let mut listed = Vec::new();
    for_each_listed(files, manifest, |_, entry| {
        if files.key(entry.file.path).is_ok_and(&mut is_wanted) {
            let is_unique = is_generated_name(entry.file.path, location);
            listed.push(listed_file(files, entry, columns, is_unique)?);
        }
        Ok(())
    })?;
    Ok(listed)
}

impl CurrentManifests {
    fn read(files: &Files, latest: &IcebergState) -> Result<Self, Error> {
        let table = latest.read_metadata(files)?;
        let mut keys = HashSet::new();
        if let Some(snapshot) = latest.snapshot_id.and_then(|id| table.snapshot(id)) {
            let manifests = manifests_of(files, snapshot)?;
            let paths = manifests.iter().map(|one| &*one.path).chain(snapshot.manifest_list());
            keys.extend(paths.map(|path| digest(&files.key(path).ok())));
        }
        let snapshots_ms = table.snapshots().iter().map(|one| one.timestamp_ms).collect();
        Ok(Self { keys, columns: integer_columns(&table), snapshots_ms })
    }

    /// Whether a manifest was written with a snapshot, and so was not copied here after it.
    fn is_original(&self, written_ms: u64) -> bool {
        let is_close =
            |ms: &i64| ms.abs_diff(written_ms.cast_signed()) <= COPIED_AFTER_MS.cast_unsigned();
        self.snapshots_ms.iter().any(is_close)
    }

    fn contains(&self, key: Option<&str>) -> bool {
        self.keys.contains(&digest(&key))
    }
}

impl TableReader {
    /// A version had the bytes that its files had when its manifest list was written.
    pub(crate) async fn check_iceberg_version(
        &self,
        snapshot: &TableSnapshot,
        head: Option<&Head>,
        client: Uuid,
    ) -> Result<(), Error> {
        let Source::Iceberg(iceberg, state) = snapshot.source.clone() else {
            return Ok(());
        };
        if !iceberg.remedies.is_past {
            return Ok(());
        }
        let files = iceberg.cached(&self.files_in(snapshot.table.clone()));
        let served = self.served_files(&snapshot.table, head);
        let check = move |cancel: &Cancel| {
            let files = files.until(cancel);
            let mut lookups = Lookups::new(served.until(cancel));
            if !lookups.find_changed(&files.table, METADATA_FOLDER, None)?
                && iceberg.has_unique_names.get().is_some()
            {
                return Ok(());
            }
            let table = state.read_metadata(&files)?;
            let list = state.snapshot_id.and_then(|id| table.snapshot(id)?.manifest_list());
            let mut check = OverwriteCheck { lookups, ..OverwriteCheck::new(&files, &table) };
            let mut has_reusable_names = false;
            for manifest in iceberg.manifests.iter() {
                let location = table.location();
                let columns = &check.columns[..];
                let listed = files_to_check(&files, manifest, location, columns, |key| {
                    let is_reusable = !has_uuid_in_name(key);
                    has_reusable_names |= is_reusable;
                    is_reusable || check.lookups.has_changed(key)
                })?;
                let (unique, adopted): (Vec<_>, Vec<_>) =
                    listed.into_iter().partition(|file| file.has_unique_name);
                let lister = list.unwrap_or(&manifest.path);
                if check.has_overwritten(lister, state.snapshot_id, &adopted, true)?
                    || check.has_overwritten(lister, state.snapshot_id, &unique, false)?
                {
                    return Err(Error::FilesOverwritten { version: state.version });
                }
            }
            if !has_reusable_names {
                iceberg.has_unique_names.get_or_init(|| ());
            }
            Ok(())
        };
        let _permit = self.scan_limits.take(client).await?;
        self.pool.run(COMMITS_DEADLINE, check).await
    }

    /// Whether the manifest or manifest list at `key` belongs to a past snapshot, and lists a file that was overwritten.
    ///
    /// A manifest that the latest snapshot has too can't be refused, so its files are checked with each past list. Other
    /// manifests are checked when they are downloaded, since a stream reads only those that a snapshot adds.
    pub fn lists_overwritten<'a>(
        &'a self,
        latest: IcebergState,
        head: Option<&'a Head>,
        key: String,
        is_list: bool,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let table = latest.table_ref()?.with_views(ReadView::Live, ReadView::WITH_RETAINED);
            let name = (latest.uuid, latest.snapshot_id);
            let location = latest.location.clone();
            let files = self.files_in(table.clone());
            let read = self.pool.run(SNAPSHOT_DEADLINE, move |cancel: &Cancel| {
                CurrentManifests::read(&files.until(cancel), &latest).map(Arc::new)
            });
            let current = self.current_manifests.get_or_insert_async(&name, read).await?;
            if current.contains(Some(&key)) {
                return Ok(false);
            }
            let served = self.served_files(&table, head);
            let files = self.files_in(table);
            let check = move |cancel: &Cancel| {
                let files = files.until(cancel);
                let mut lookups = Lookups::new(served.until(cancel));
                let Some(lister) = written(&files, &key)? else {
                    return Ok(false);
                };
                let has_changed =
                    lookups.find_changed(&files.table, METADATA_FOLDER, Some(&lister))?;
                let uri = format!("s3://{}/{key}", files.table.bucket);
                let mut manifests = vec![ManifestFile::without_list(uri.clone())];
                if is_list && !has_changed {
                    return Ok(false);
                } else if is_list {
                    let list = read_manifest_list(files.open(&uri)?, MANIFESTS_MAX);
                    manifests = list.map_err(|error| explain(&uri, error))?;
                    manifests.retain(|manifest| current.contains(files.key(&manifest.path).ok()));
                }
                for manifest in &manifests {
                    let listed =
                        files_to_check(&files, manifest, &location, &current.columns, |key| {
                            lookups.has_changed(key) || !is_list && !has_uuid_in_name(key)
                        })?;
                    let (unique, adopted): (Vec<_>, Vec<_>) =
                        listed.into_iter().partition(|file| file.has_unique_name);
                    let is_original = current.is_original(lister.since_ms);
                    if !adopted.is_empty()
                        && lookups.has_overwritten(&lister, &adopted, is_original)?
                        || !unique.is_empty() && lookups.has_overwritten(&lister, &unique, false)?
                    {
                        return Ok(true);
                    }
                }
                Ok(false)
            };
            self.pool.run(SNAPSHOT_DEADLINE, check).await
        })
    }
}

impl<'a> OverwriteCheck<'a> {
    pub(super) fn new(files: &Files, table: &'a TableMetadata) -> Self {
        Self { lookups: Lookups::new(files.clone()), table, columns: integer_columns(table) }
    }

    /// Checks the files that a step removes and adds: `sides` are the data manifests that only its earlier and only its
    /// later snapshot has. Returns the lowest data sequence number in them.
    pub(super) fn step(
        &mut self,
        version: u64,
        sides: &[Vec<ManifestFile>; 2],
    ) -> Result<i64, Error> {
        let files = &self.lookups.files.clone();
        let mut oldest = i64::MAX;
        let mut removed = HashSet::new();
        let mut added = HashSet::new();
        for manifest in &sides[0] {
            for_each_listed(files, manifest, |_, entry| {
                oldest = oldest.min(entry.sequence_number);
                removed.insert(identity(entry));
                Ok(())
            })?;
        }
        for (side, is_later) in [(&sides[1], true), (&sides[0], false)] {
            if !is_later && removed.is_empty() {
                break;
            }
            for manifest in side {
                let mut changed = Vec::new();
                for_each_listed(files, manifest, |_, entry| {
                    oldest = oldest.min(entry.sequence_number);
                    if removed.remove(&identity(entry)) == is_later {
                        return Ok(());
                    }
                    let path = digest(&entry.file.path);
                    if is_later && !sides[0].is_empty() {
                        added.insert(path);
                    }
                    let is_added_again = !is_later && added.contains(&path);
                    let is_unique = !is_added_again
                        && is_generated_name(entry.file.path, self.table.location());
                    changed.push(listed_file(files, entry, &self.columns, is_unique)?);
                    Ok(())
                })?;
                if self.has_overwritten(
                    &manifest.path,
                    manifest.added_snapshot_id,
                    &changed,
                    true,
                )? {
                    return Err(changes_overwritten(version));
                }
            }
        }
        Ok(oldest)
    }

    /// As [`Lookups::has_overwritten`], for the path of a manifest or manifest list and the snapshot that wrote it. The
    /// order is never trusted in a table that was copied here.
    fn has_overwritten(
        &mut self,
        path: &str,
        snapshot_id: Option<i64>,
        listed: &[ListedFile],
        trusts_order: bool,
    ) -> Result<bool, Error> {
        if listed.is_empty() {
            return Ok(false);
        }
        let files = &self.lookups.files;
        let key = files.key(path)?;
        let cache = files.cache.clone();
        let name = digest(&(&files.table, key));
        let snapshot = snapshot_id.and_then(|id| self.table.snapshot(id));
        let last_ms = snapshot.map(|one| one.timestamp_ms.saturating_add(COPIED_AFTER_MS));
        let compare = |lookups: &mut Lookups, lister: &KeyContent| {
            let is_original = last_ms.is_some_and(|ms| lister.since_ms.cast_signed() <= ms);
            lookups.has_overwritten(lister, listed, trusts_order && is_original)
        };
        // The table may have been uploaded again since its lister was cached, so only a new lookup refuses a file.
        let known = cache.as_ref().and_then(|cache| cache.get::<KeyContent>(&name));
        if let Some(known) = known
            && !compare(&mut self.lookups, &known)?
        {
            return Ok(false);
        }
        let Some(lister) = written(&self.lookups.files, key)? else {
            return Ok(false);
        };
        if let Some(cache) = cache {
            cache.insert(&name, Arc::new(lister), size_of::<KeyContent>());
        }
        compare(&mut self.lookups, &lister)
    }
}
