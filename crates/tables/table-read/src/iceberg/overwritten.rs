//! Applies [`crate::overwritten`] to the versions, changes and manifests of Iceberg tables.

use super::file_schema::{Digest, digest};
use super::files::{Files, explain_store};
use super::inventory::for_each_listed;
use super::state::{IcebergState, manifests_of};
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::SNAPSHOT_DEADLINE;
use crate::overwritten::{
    BOUNDS_MAX, COPIED_AFTER_MS, LOOKUPS_MAX, ListedFile, Lookups, UNIQUE_LOOKUPS_MAX,
    changes_overwritten, head, is_generated_name,
};
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use futures::future::BoxFuture;
use lakeport_iceberg_format::{ColumnType, Entry, ManifestFile, TableMetadata};
use lakeport_object::ReadView;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

/// Files with generated names that the download of one manifest looks up. A scan downloads many manifests.
const UNIQUE_LOOKUPS_PER_MANIFEST: usize = 32;

/// Checks the steps of one request.
pub(super) struct OverwriteCheck<'a> {
    lookups: Lookups<'a>,
    table: &'a TableMetadata,
    columns: Vec<(i32, String)>,
}

/// What downloads of manifests need to know of a table's current snapshot.
pub(crate) struct CurrentManifests {
    keys: HashSet<Digest>,
    columns: Vec<(i32, String)>,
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

/// The files of a manifest, as far as lookups are left.
fn files_to_check(
    files: &Files,
    manifest: &ManifestFile,
    location: &str,
    columns: &[(i32, String)],
    lookups: &mut Lookups<'_>,
) -> Result<Vec<ListedFile>, Error> {
    let mut listed = Vec::new();
    for_each_listed(files, manifest, |_, entry| {
        let is_unique = is_generated_name(entry.file.path, location);
        if lookups.reserve(is_unique) {
            listed.push(listed_file(files, entry, columns, is_unique)?);
        }
        Ok(())
    })?;
    Ok(listed)
}

fn current_keys(files: &Files, table: &TableMetadata) -> HashSet<Digest> {
    let current = table.current_snapshot().and_then(|current| manifests_of(files, current).ok());
    current.iter().flatten().map(|manifest| digest(&files.key(&manifest.path).ok())).collect()
}

impl TableReader {
    /// Manifests that the table still has are skipped, because their files are read as its owner reads them.
    pub(crate) async fn check_iceberg_version(
        &self,
        snapshot: &TableSnapshot,
        served: Files,
    ) -> Result<(), Error> {
        let Source::Iceberg(iceberg, state) = snapshot.source.clone() else {
            return Ok(());
        };
        if !iceberg.remedies.is_past {
            return Ok(());
        }
        let files = self.files_in(snapshot.table.clone());
        let check = move |cancel: &Cancel| {
            let (files, served) = (files.until(cancel), served.until(cancel));
            let table = state.read_metadata(&files)?;
            let current = current_keys(&files, &table);
            let mut check = OverwriteCheck::new(&served, &table);
            for manifest in &iceberg.manifests {
                if check.lookups.n_unique_left == 0 && iceberg.has_unique_names.get().is_some()
                    || current.contains(&digest(&files.key(&manifest.path).ok()))
                {
                    continue;
                }
                let listed = files_to_check(
                    &files,
                    manifest,
                    table.location(),
                    &check.columns,
                    &mut check.lookups,
                )?;
                let (unique, adopted): (Vec<_>, Vec<_>) =
                    listed.into_iter().partition(|file| file.has_unique_name);
                if check.has_overwritten(manifest, &adopted, true)?
                    || check.has_overwritten(manifest, &unique, false)?
                {
                    return Err(Error::FilesOverwritten { version: state.version });
                }
            }
            if check.lookups.n_left == LOOKUPS_MAX {
                iceberg.has_unique_names.get_or_init(|| ());
            }
            Ok(())
        };
        self.pool.run(SNAPSHOT_DEADLINE, check).await
    }

    /// Whether the manifest at `key` lists a file that was overwritten. One that the table still has is not read.
    pub fn lists_overwritten(
        &self,
        latest: IcebergState,
        key: String,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let table = latest.table_ref()?.with_views(ReadView::Live, ReadView::WITH_RETAINED);
            let (name, location) = ((latest.uuid, latest.snapshot_id), latest.location.clone());
            let files = self.files_in(table.clone());
            let read = self.pool.run(SNAPSHOT_DEADLINE, move |cancel: &Cancel| {
                let files = files.until(cancel);
                let table = latest.read_metadata(&files)?;
                Ok(Arc::new(CurrentManifests {
                    keys: current_keys(&files, &table),
                    columns: integer_columns(&table),
                }))
            });
            let current = self.current_manifests.get_or_insert_async(&name, read).await?;
            if current.keys.contains(&digest(&Some(key.as_str()))) {
                return Ok(false);
            }
            let files = self.files_in(table);
            let check = move |cancel: &Cancel| {
                let files = files.until(cancel);
                let Some(own) = files.wait(head(&files, &key))? else {
                    return Ok(false);
                };
                let manifest =
                    ManifestFile::without_list(format!("s3://{}/{key}", files.table.bucket));
                let mut lookups = Lookups::new(&files, UNIQUE_LOOKUPS_PER_MANIFEST);
                let listed =
                    files_to_check(&files, &manifest, &location, &current.columns, &mut lookups)?;
                lookups.has_overwritten(&own, &listed, false)
            };
            self.pool.run(SNAPSHOT_DEADLINE, check).await
        })
    }
}

impl<'a> OverwriteCheck<'a> {
    pub(super) fn new(files: &'a Files, table: &'a TableMetadata) -> Self {
        Self {
            lookups: Lookups::new(files, UNIQUE_LOOKUPS_MAX),
            table,
            columns: integer_columns(table),
        }
    }

    /// Checks the files that a step removes and adds: `sides` are the data manifests that only its earlier and only its
    /// later snapshot has. Returns the lowest data sequence number in them.
    pub(super) fn step(
        &mut self,
        version: u64,
        sides: &[Vec<ManifestFile>; 2],
    ) -> Result<i64, Error> {
        let (files, mut oldest) = (self.lookups.files, i64::MAX);
        let (mut removed, mut added) = (HashSet::new(), HashSet::new());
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
                    if self.lookups.reserve(false) || is_added_again {
                        let is_unique = !is_added_again
                            && is_generated_name(entry.file.path, self.table.location());
                        changed.push(listed_file(files, entry, &self.columns, is_unique)?);
                    }
                    Ok(())
                })?;
                if self.has_overwritten(manifest, &changed, true)? {
                    return Err(changes_overwritten(version));
                }
            }
        }
        Ok(oldest)
    }

    /// As [`Lookups::has_overwritten`]. The order is never trusted in a table that was copied here.
    fn has_overwritten(
        &mut self,
        manifest: &ManifestFile,
        listed: &[ListedFile],
        trusts_order: bool,
    ) -> Result<bool, Error> {
        if listed.is_empty() {
            return Ok(false);
        }
        let files = self.lookups.files;
        let own = files.wait(head(files, files.key(&manifest.path)?));
        let Some(own) = own.map_err(explain_store)? else {
            return Ok(false);
        };
        let adder = manifest.added_snapshot_id;
        let added_ms = adder.and_then(|id| self.table.snapshot(id));
        let added_ms =
            added_ms.map(|snapshot| snapshot.timestamp_ms.saturating_add(COPIED_AFTER_MS));
        let is_original = added_ms.is_some_and(|ms| own.modified.0.cast_signed() <= ms);
        self.lookups.has_overwritten(&own, listed, trusts_order && is_original)
    }
}
