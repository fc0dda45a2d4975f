//! Reads stored conversions: to build on one, and to tell which files it names.

use super::cache::ConvertedCache;
use super::record::Record;
use super::table::{NOT_NOW, refused, unreadable};
use crate::converted::{ConvertedTable, Manifest};
use crate::opened::OpenedFiles;
use futures::future::join_all;
use lakeport_catalog::extension::{
    CatalogApi, Error, Kind, Location, MANIFESTS_MAX, Site, on_own_thread,
};
use lakeport_catalog::protocol::key_in;
use lakeport_gateway::aliased_manifest;
use lakeport_iceberg_format::{ListedManifest, read_listed_manifests};
use lakeport_object::{BucketHandle, ListObjects, ObjectInfo};
use lakeport_table_read::TableRef;

/// How many versions back the successive searches for an earlier conversion begin. Each reads one listing
/// page, which has room for the records and folders of 500 conversions.
const EARLIER_VERSIONS: [u64; 3] = [4, 400, u64::MAX];

const PAGE: u32 = 1_000;

/// The most files of one conversion that are held in memory. A later conversion reads the footers of the others again.
const FILES_MAX: u64 = 2_000_000;

/// How many manifests are looked up concurrently.
const HEADS_AT_ONCE: usize = 16;

/// The folder with the stored conversions of a table.
pub(crate) struct StoredFolder<'a> {
    pub(crate) api: &'a CatalogApi,
    pub(crate) cache: &'a ConvertedCache,
    pub(crate) bucket: &'a BucketHandle,
    pub(crate) location: &'a Location,
    /// The table, with the views of its current objects.
    pub(crate) table: TableRef,
}

/// A stored conversion that another one builds on.
pub(crate) struct StoredConversion {
    /// The location of its record.
    pub(crate) file: Location,
    pub(crate) record: Record,
    pub(crate) written_ms: u64,
    /// Those of its manifests that can be reused.
    pub(crate) manifests: Vec<Manifest>,
}

/// The files that one stored conversion names.
pub(crate) struct StoredFiles {
    bucket: String,
    list: String,
    manifests: Vec<Manifest>,
}

impl OpenedFiles for StoredFiles {
    fn has_file(&self, key: &str) -> bool {
        let stored = aliased_manifest(key);
        let is_requested =
            |uri: &str| key_in(&self.bucket, uri) == Some(stored.as_deref().unwrap_or(key));
        is_requested(&self.list)
            || self.manifests.iter().any(|manifest| is_requested(manifest.uri()))
            || Manifest::any_lists(&self.manifests, key)
    }
}

/// Reads a stored manifest list, and resolves its aliases.
pub(super) async fn read_list(
    api: &CatalogApi,
    bucket: &BucketHandle,
    location: &Location,
    list: &str,
) -> Result<Vec<ListedManifest>, Error> {
    let site = Site { engine: api.engine(), bucket, location, owner: &bucket.owner };
    let bytes = site.read_manifest(list).await?;
    let mut all =
        on_own_thread(list, move || read_listed_manifests(&*bytes, MANIFESTS_MAX)).await?;
    for listed in &mut all {
        if let Some(stored) = aliased_manifest(&listed.manifest.path) {
            listed.manifest.path = stored;
        }
    }
    Ok(all)
}

/// Counts the leading manifests that stay within [`FILES_MAX`].
fn n_within_limit(all: &[ListedManifest]) -> usize {
    let mut n_files = 0_u64;
    let within = all.iter().take_while(|listed| {
        n_files = n_files.saturating_add(listed.manifest.n_live_files.unwrap_or(u64::MAX));
        n_files <= FILES_MAX
    });
    within.count()
}

impl StoredFolder<'_> {
    /// Returns the files that a manifest list names.
    pub(crate) async fn files_of(&self, list: &str) -> Result<StoredFiles, Error> {
        let all = read_list(self.api, self.bucket, self.location, list).await?;
        if n_within_limit(&all) < all.len() {
            let why = format!("it has more than {FILES_MAX} files, and its history is withheld");
            return Err(refused(&why));
        }
        let mut manifests = Vec::new();
        for listed in all {
            let manifest = self.cache.manifest(self.api.reader(), &self.table, listed).await;
            manifests.push(manifest.map_err(|error| unreadable(&error))?);
        }
        let bucket = self.location.bucket().to_owned();
        Ok(StoredFiles { bucket, list: list.to_owned(), manifests })
    }

    /// Finds the latest conversion with the layout of `table`, preferably for the same kind of client. It is never that of a
    /// later version.
    pub(crate) async fn earlier(
        &self,
        table: &ConvertedTable,
    ) -> Result<Option<StoredConversion>, Error> {
        let Some(mut earlier) = self.earlier_record(table).await? else {
            return Ok(None);
        };
        let list = earlier.record.manifest_list().unwrap_or_default();
        match self.reusable(list).await {
            Ok(manifests) => earlier.manifests = manifests,
            Err(error) => {
                tracing::info!(%error, list, "cannot reuse the Iceberg metadata of an earlier version");
            }
        }
        Ok(Some(earlier))
    }

    async fn earlier_record(
        &self,
        table: &ConvertedTable,
    ) -> Result<Option<StoredConversion>, Error> {
        let folder = format!("{}/", self.location.key());
        let mut found = None;
        let mut searched_from: Option<String> = None;
        for n_versions in EARLIER_VERSIONS {
            let from = table.names_from(n_versions);
            if searched_from.as_ref() == Some(&from) {
                break;
            }
            let records = self.records_from(&folder, &from).await?;
            for object in records.into_iter().rev() {
                let name = object.key.strip_prefix(&folder).unwrap_or_default();
                let is_searched = searched_from.as_deref().is_some_and(|from| name >= from);
                let is_like = table.is_like(name);
                let is_base = table.follows(name) && !table.precedes(name);
                if is_searched || !is_base || (found.is_some() && !is_like) {
                    continue;
                }
                let file = self.location.join(name)?;
                let record = Record::read(self.api, self.bucket, &file).await?;
                if let Some(record) = record.filter(|record| record.manifest_list().is_some()) {
                    let written_ms = object.modified.0;
                    found =
                        Some(StoredConversion { file, record, written_ms, manifests: Vec::new() });
                    if is_like {
                        return Ok(found);
                    }
                }
            }
            searched_from = Some(from);
        }
        Ok(found)
    }

    async fn records_from(&self, folder: &str, name: &str) -> Result<Vec<ObjectInfo>, Error> {
        let request = ListObjects {
            bucket: self.bucket,
            prefix: folder.to_owned(),
            delimiter: "/".to_owned(),
            after: format!("{folder}{name}"),
            max_keys: PAGE,
        };
        let page = self.api.engine().list_objects(&request).await.map_err(|error| {
            tracing::warn!(%error, folder, "failed to list the generated Iceberg metadata of a Delta table");
            Error::new(Kind::NotNow, NOT_NOW)
        })?;
        Ok(page.objects)
    }

    /// Returns the manifests of a list that can still be read. The table's owner may have deleted any of them.
    async fn reusable(&self, list: &str) -> Result<Vec<Manifest>, Error> {
        let all = read_list(self.api, self.bucket, self.location, list).await?;
        let mut manifests = Vec::new();
        for some in all[..n_within_limit(&all)].chunks(HEADS_AT_ONCE) {
            let mut heads = Vec::new();
            for listed in some {
                heads.push(self.exists(listed));
            }
            let found = join_all(heads).await;
            for (listed, exists) in some.iter().zip(found) {
                if !exists {
                    continue;
                }
                match self.cache.manifest(self.api.reader(), &self.table, listed.clone()).await {
                    Ok(manifest) => manifests.push(manifest),
                    Err(error) => tracing::info!(%error, "cannot reuse a generated manifest"),
                }
            }
        }
        Ok(manifests)
    }

    async fn exists(&self, listed: &ListedManifest) -> bool {
        let bucket = self.location.bucket();
        let Some(key) = key_in(bucket, &listed.manifest.path) else {
            return false;
        };
        // Java reads a manifest by the length in its list.
        let found = self.api.reader().table_store().head(bucket, key).await;
        found.is_ok_and(|object| object.size == listed.len.cast_unsigned())
    }
}
