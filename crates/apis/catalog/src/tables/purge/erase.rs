//! Chooses and deletes the files of a purged table.
//!
//! Files are deleted before those that reference them: data files, then manifests, then manifest
//! lists, and the current metadata file last. A restarted purge therefore finds everything that is
//! left. For the same reason, if a stage has to keep a file, the later stages delete no metadata.

use super::delay::Blockers;
use super::{Purge, PurgedLocation};
use crate::api::{CatalogApi, Warehouse};
use crate::error::Error;
use crate::files::{Eraser, Origin};
use crate::location::{Location, key_in};
use crate::table_files::{
    Borrowed, FILES_MAX, Folders, OtherTables, Site, fingerprint, if_readable,
};
use lakeport_iceberg_format::{Entry, TableMetadata};
use lakeport_object::{BucketHandle, ObjectInfo};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

/// The name prefix of the catalog's own records in a location.
const RECORD: &str = ".lakeport-";

/// This file names the current metadata file for engines without a catalog.
const HINT: &str = "/metadata/version-hint.text";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Data,
    Manifests,
    /// Manifest lists, statistics files and earlier metadata files.
    Lists,
    /// The current metadata file, and the catalog's records.
    Last,
}

/// The files that the table's metadata references, by the fingerprints of their exact keys.
#[derive(Default)]
struct Named {
    data: HashSet<u64>,
    manifests: HashSet<u64>,
    lists: HashSet<u64>,
    current: Option<u64>,
}

/// One location of the table, with what must be spared in it.
struct Area<'a> {
    location: &'a Location,
    own: RangeInclusive<u64>,
    others: OtherTables,
    borrowed: Borrowed,
}

struct Erasure<'a> {
    site: Site<'a>,
    folders: Folders,
    areas: Vec<Area<'a>>,
    unnamed_since_ms: Option<u64>,
    /// Counts the table's files that are kept because another table may need them.
    n_spared: AtomicU64,
    blockers: Mutex<Blockers>,
}

/// Returns how many object versions were deleted, and what blocks the deletion of others.
pub(super) async fn erase(
    purge: &Purge,
    api: &CatalogApi,
    warehouse: &Warehouse,
    bucket: &BucketHandle,
) -> Result<(u64, Blockers), Error> {
    let current = PurgedLocation {
        location: purge.location.clone(),
        first_commit_order: purge.first_commit_order,
    };
    let recorded: Vec<&PurgedLocation> = [&current].into_iter().chain(&purge.previous).collect();
    let locations = purge.locations()?;
    let site =
        Site { engine: &api.engine, bucket, location: &locations[0], owner: &warehouse.row.owner };
    let loaded = match &purge.metadata {
        Some(file) => if_readable(
            api.files.read(bucket, file, Origin::Committed, TableMetadata::parse_foreign).await,
        )?,
        None => None,
    };
    let table = loaded.as_ref().map(|loaded| &loaded.metadata);
    let folders = Folders::new(&locations, table);
    let mut areas = Vec::new();
    for (recorded, location) in recorded.iter().zip(&locations) {
        let own = recorded.first_commit_order..=purge.last_commit_order;
        let site = Site { location, ..site };
        areas.push(Area {
            others: OtherTables::find(api, site, purge.table, &folders, own.clone()).await?,
            borrowed: Borrowed::find(api, warehouse, site, purge.table).await?,
            location,
            own,
        });
    }
    let erasure = Erasure {
        site,
        folders,
        areas,
        // A record of an earlier release names no metadata file, so files are recognised by their
        // names alone.
        unnamed_since_ms: purge.metadata.as_ref().map_or(Some(0), |_| purge.unnamed_since_ms),
        n_spared: AtomicU64::new(0),
        blockers: Mutex::default(),
    };
    let n_deleted = erasure.run(purge.metadata.as_deref(), table).await?;
    if let Some(retained) = api.retained_files.get().and_then(std::sync::Weak::upgrade) {
        for location in &locations {
            retained.release_unpromised(bucket, &format!("{}/", location.key())).await?;
        }
    }
    let files = erasure.n_spared.into_inner();
    let location = &purge.location;
    if files > 0 {
        tracing::warn!(files, location, "the purge kept files that another table may use");
    }
    Ok((n_deleted, erasure.blockers.into_inner()))
}

/// Returns the fingerprint of the key of a file that the table at `location` references.
fn key_print(location: &Location, path: &str) -> Option<u64> {
    match key_in(location.bucket(), path) {
        Some(key) => Some(fingerprint(key.as_bytes())),
        None if path.contains("://") => None,
        None => Some(fingerprint(format!("{}/{path}", location.key()).as_bytes())),
    }
}

impl Erasure<'_> {
    async fn run(&self, file: Option<&str>, table: Option<&TableMetadata>) -> Result<u64, Error> {
        let mut named = Named {
            current: file.and_then(|file| key_print(self.site.location, file)),
            ..Named::default()
        };
        let mut n_deleted = match table {
            Some(table) => self.collect(table, &mut named).await?,
            None => 0,
        };
        for stage in [Stage::Data, Stage::Manifests, Stage::Lists, Stage::Last] {
            n_deleted += self.delete(&named, stage, true).await?;
        }
        Ok(n_deleted)
    }

    /// Collects the files that the metadata references. If the data files don't fit in memory, they
    /// are deleted in batches along the way, and their number is returned.
    async fn collect(&self, table: &TableMetadata, named: &mut Named) -> Result<u64, Error> {
        let site = self.site;
        let mut n_deleted = 0;
        let print = |path: &str| key_print(site.location, path);
        let earlier = table.metadata_log().iter();
        named.lists.extend(earlier.filter_map(|e| print(&e.file)));
        let statistics = table.statistics().iter();
        let statistics = statistics.chain(table.partition_statistics());
        named.lists.extend(statistics.filter_map(|s| print(s.path())));
        for snapshot in table.snapshots() {
            named.lists.extend(snapshot.manifest_list().and_then(print));
            let manifests = if_readable(site.manifests(snapshot).await)?;
            for manifest in manifests.unwrap_or_default() {
                if !print(&manifest.path).is_some_and(|print| named.manifests.insert(print)) {
                    continue;
                }
                let location = site.location.clone();
                let pick = move |entry: &Entry<'_>| key_print(&location, entry.file.path);
                let files = if_readable(site.pick_entries(manifest, pick).await)?;
                named.data.extend(files.unwrap_or_default());
                if named.data.len() > FILES_MAX {
                    n_deleted += self.delete(named, Stage::Data, false).await?;
                    named.data.clear();
                }
            }
        }
        Ok(n_deleted)
    }

    /// Runs one stage. `is_complete` means that all metadata has been read, so any file that is not
    /// in `named` is unreferenced.
    async fn delete(&self, named: &Named, stage: Stage, is_complete: bool) -> Result<u64, Error> {
        let eraser =
            Eraser { engine: self.site.engine, bucket: self.site.bucket, owner: self.site.owner };
        let mut n_deleted = 0;
        // After a blocker, the metadata stays for the next attempt, and is only counted if it is locked.
        let may_delete = self.blockers.lock().is_empty();
        for area in &self.areas {
            let should_delete = |object: &ObjectInfo| {
                let Some(name) = self.folders.name_in(area.location, &object.key) else {
                    return false;
                };
                if !name.starts_with(RECORD) {
                    let unnamed =
                        || (is_complete && self.is_leftover(area, object)).then_some(Stage::Lists);
                    if named.stage_of(&object.key).or_else(unnamed) != Some(stage) {
                        return false;
                    }
                    if area.spares(object, stage) {
                        self.n_spared.fetch_add(1, Ordering::Relaxed);
                        return false;
                    }
                } else if stage != Stage::Last {
                    return false;
                }
                let is_data = stage == Stage::Data
                    || stage == Stage::Lists && !self.folders.is_metadata(&object.key);
                let names_no_files =
                    stage == Stage::Data || is_data && named.stage_of(&object.key).is_none();
                !self.must_wait(area, object, is_data) && (may_delete || names_no_files)
            };
            let erased =
                eraser.some_of_folder(area.location.key(), area.own.clone(), &should_delete).await;
            let erased = erased.map_err(|error| Error::of_file(&error, &area.location.url()))?;
            n_deleted += erased.n_deleted;
            self.blockers.lock().note_refused(erased.n_refused);
        }
        Ok(n_deleted)
    }

    /// Whether a version can't be deleted yet. If so, it is recorded as a blocker.
    fn must_wait(&self, area: &Area<'_>, object: &ObjectInfo, is_data: bool) -> bool {
        if object.delete_marker || !area.own.contains(&object.commit_order) {
            return false;
        }
        if self.site.engine.is_locked(object) {
            self.blockers.lock().note_locked(object);
        } else if is_data && let Some(table) = area.borrowed.unreadable_user(object) {
            self.blockers.lock().note_unreadable(table);
        } else {
            return false;
        }
        true
    }

    /// Whether a file that the metadata does not name was written for the table: by an expired
    /// snapshot or a failed commit, for example.
    fn is_leftover(&self, area: &Area<'_>, object: &ObjectInfo) -> bool {
        let (Some(since_ms), key) = (self.unnamed_since_ms, &object.key) else {
            return false;
        };
        let is_folder_marker = key.ends_with('/') && object.size == 0;
        let is_like_own = self.folders.is_written(key) || key.ends_with(HINT) || is_folder_marker;
        area.others.own_first.contains(key)
            || is_like_own && object.modified.0 >= since_ms && area.others.sharing.is_none()
    }
}

impl Named {
    fn stage_of(&self, key: &str) -> Option<Stage> {
        match fingerprint(key.as_bytes()) {
            print if self.current == Some(print) => Some(Stage::Last),
            print if self.lists.contains(&print) => Some(Stage::Lists),
            print if self.manifests.contains(&print) => Some(Stage::Manifests),
            print => self.data.contains(&print).then_some(Stage::Data),
        }
    }
}

impl Area<'_> {
    /// A table in the same folder can name any data file that was there when its log was last
    /// written.
    fn spares(&self, object: &ObjectInfo, stage: Stage) -> bool {
        let sharing = self.others.sharing.as_ref().filter(|_| stage == Stage::Data);
        sharing.is_some_and(|(_, newest)| object.commit_order < newest.commit_order)
            || self.others.is_nested(&object.key)
            || self.borrowed.has(&object.key)
    }
}
