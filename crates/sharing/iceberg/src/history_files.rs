//! Decides which files belong to an Iceberg table that is shared with all its history.
//!
//! The table's locations may also hold orphans, the files of other branches, and objects of no
//! table. So a node remembers the files that the snapshots of `main` name. It reads the snapshots
//! on demand, newest first, and each manifest once.

use crate::current::site;
use crate::endpoint::Endpoint;
use crate::published;
use crate::served::{History, NamedFiles, WeighedHistory};
use lakeport_catalog::extension::{Error, Location, Site, Warehouse};
use lakeport_catalog::protocol::{fingerprint, if_readable, key_in, name_of};
use lakeport_iceberg_format::{Entry, Snapshot, TableMetadata};
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_object::ReadView;
use std::collections::HashSet;

/// The most files that are remembered of one table, in 150 MB. Beyond that, reading starts over.
const FILES_MAX: usize = 10_000_000;

fn identity(snapshot: &Snapshot) -> u64 {
    fingerprint(format!("{} {:?}", snapshot.id, snapshot.manifest_list()).as_bytes())
}

impl NamedFiles {
    /// Follows the table's metadata. If a snapshot has expired, all files are forgotten.
    fn update(&mut self, table: &TableMetadata, bucket: &str) {
        let shared = table.for_readers(true);
        let identities: HashSet<u64> = shared.snapshots().iter().map(identity).collect();
        if !self.snapshots.is_subset(&identities) {
            *self = Self::default();
        }
        let unread =
            shared.snapshots().iter().filter(|one| !self.snapshots.contains(&identity(one)));
        self.unread = unread.cloned().collect();
        let statistics = shared.statistics().iter().chain(shared.partition_statistics());
        self.statistics =
            statistics.filter_map(|file| key_in(bucket, file.path())).map(name_of).collect();
        // An unreadable snapshot may have left its files behind.
        if self.snapshots.is_empty() {
            self.manifests.clear();
            self.files.clear();
        }
    }

    fn contains(&self, name: u64) -> bool {
        self.files.contains(&name) || self.statistics.contains(&name)
    }

    fn n_bytes(&self) -> usize {
        let sets = [&self.snapshots, &self.manifests, &self.files, &self.statistics];
        sets.iter().map(|set| 10 * set.capacity()).sum::<usize>() + 1_024 * self.unread.len()
    }
}

impl History {
    /// Adds the manifest list, the manifests and the live files of a snapshot. Returns whether all
    /// of them could be read.
    async fn read(&self, site: Site<'_>, snapshot: &Snapshot) -> Result<bool, Error> {
        let bucket = site.location.bucket();
        let name_in = |uri: &str| key_in(bucket, uri).map(name_of);
        self.named.lock().files.extend(snapshot.manifest_list().and_then(name_in));
        let Some(manifests) = if_readable(site.manifests(snapshot).await)? else {
            return Ok(false);
        };
        let mut is_complete = true;
        for manifest in manifests {
            let name = name_in(&manifest.path);
            let Some(name) = name.filter(|name| !self.named.lock().manifests.contains(name)) else {
                continue;
            };
            let own = bucket.to_owned();
            let live = move |entry: &Entry<'_>| {
                key_in(&own, entry.file.path).filter(|_| entry.is_live()).map(name_of)
            };
            let files = if_readable(site.pick_entries(manifest, live).await)?;
            is_complete &= files.is_some();
            let mut named = self.named.lock();
            named.manifests.extend(files.is_some().then_some(name));
            named.files.extend(files.into_iter().flatten().chain([name]));
        }
        Ok(is_complete)
    }

    /// Reads unread snapshots until one names the file.
    async fn search(&self, site: Site<'_>, source: Source<'_>, name: u64) -> Result<bool, Error> {
        let unread = {
            let _reading = self.reading.lock().await;
            let mut named = self.named.lock();
            if named.files.len() > FILES_MAX {
                *named = NamedFiles::default();
            }
            if source.is_newer_than(&named) {
                named.update(source.table, site.location.bucket());
                named.source = source.mark();
            }
            named.unread.clone()
        };
        for snapshot in unread.iter().rev() {
            let _reading = self.reading.lock().await;
            let is_unread = {
                let named = self.named.lock();
                if named.contains(name) {
                    return Ok(true);
                }
                named.unread.iter().rev().any(|one| one.id == snapshot.id)
            };
            if is_unread && self.read(site, snapshot).await? {
                let mut named = self.named.lock();
                named.snapshots.insert(identity(snapshot));
                named.unread.retain(|one| one.id != snapshot.id);
            }
        }
        Ok(self.named.lock().contains(name))
    }
}

/// A table's latest metadata, with the expired snapshots that are promised to recipients.
#[derive(Clone, Copy)]
struct Source<'a> {
    table: &'a TableMetadata,
    revision: u64,
}

impl Source<'_> {
    fn mark(self) -> (u64, usize) {
        (self.revision, self.table.snapshots().len())
    }

    fn is_newer_than(self, named: &NamedFiles) -> bool {
        self.mark() != named.source && self.revision >= named.source.0
    }
}

/// Whether a shared snapshot of the table names the object with this key.
pub(crate) async fn contains(
    api: &Endpoint,
    view: &ControlView,
    shared: &SharedTable,
    key: &str,
) -> Result<bool, Error> {
    let Some((warehouse, row)) = view.entry_for_recipients(shared)? else {
        return Ok(false);
    };
    let warehouse = Warehouse::of(warehouse)?;
    let loaded = published::table(api, view, shared, &warehouse, &row).await?;
    let source = Source { table: &loaded.metadata, revision: row.revision };
    let name = name_of(key);
    let new = || Ok::<_, Error>(WeighedHistory::default());
    let history = api.histories.get_or_insert_with(&shared.id, new)?.history;
    {
        let named = history.named.lock();
        if !source.is_newer_than(&named) && named.contains(name) {
            return Ok(true);
        }
    }
    let bucket = api.catalog.bucket(&warehouse).await?.with_view(ReadView::WITH_RETAINED);
    let location = Location::parse(source.table.location())?;
    let is_named = history.search(site(api, &bucket, &location), source, name).await;
    let n_bytes = history.named.lock().n_bytes();
    api.histories.insert(shared.id, WeighedHistory { history, n_bytes });
    is_named
}
