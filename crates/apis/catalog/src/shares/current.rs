//! Tables whose history is withheld, for Iceberg clients.
//!
//! Hiding earlier snapshots in the metadata is not enough. The current manifests still have entries
//! for deleted files, with their paths and column bounds, and credentials for the table's location
//! would open those files. So recipients get copies of such manifests without the deleted entries,
//! and their credentials open only the files of the snapshot that they were issued for and of the
//! latest ones. Format: `docs/internals/formats/current-snapshots.md`.

use super::delta::{DeltaTable, State, generated_version};
use super::generated::no_such_file;
use super::metadata_file;
use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind};
use crate::files::Eraser;
use crate::location::{Location, key_in};
use crate::table_files::{MANIFESTS_MAX, Site, fingerprint, if_readable, name_of, on_own_thread};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_gateway::{
    CurrentFiles, GENERATED_FOLDER, GeneratedFile, Grant, SESSION_TTL, is_generated_metadata,
    split_generated,
};
use lakeport_iceberg_format::{
    Entry, EntryStatus, FileError, Json, ListedManifest, ManifestFile, ManifestHead, ManifestList,
    ManifestReader, ManifestWriter, Snapshot, TableMetadata, read_listed_manifests,
};
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_object::{
    BucketHandle, Exemption, GetRequest, ListObjects, ObjectInfo, PutRequest, SourceEncryption,
    body_of,
};
use lakeport_table_read::At;
use lakeport_types::{ErrorClass, HasClass, ObjectKey};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The folder of the copies, in the table's location.
const FOLDER: &str = ".lakeport-current";
/// The name of a copied manifest list.
const LIST: &str = "list.avro";
/// The most files in one snapshot. At 8 bytes each they fill a quarter of the cache.
const FILES_MAX: usize = 2_000_000;
const CACHE_BYTES: u64 = 64 * 1024 * 1024;
/// How many recent snapshots older credentials also open, because an engine may reload the table
/// and keep its credentials.
const RECENT_SNAPSHOTS: usize = 4;
/// How long copies are kept after those of a newer snapshot were written: the lifetime of
/// credentials, plus a margin for clock skew.
const KEPT: Duration = SESSION_TTL.saturating_add(Duration::from_hours(2));

/// What recipients may read of one snapshot.
pub(crate) struct Served {
    /// The folder of the manifest copies. `copies` has their names, and is empty if no manifest has
    /// deleted entries.
    folder: Location,
    copies: Vec<String>,
    /// Fingerprints of all keys, sorted.
    files: Vec<u64>,
}

#[derive(Clone)]
pub(crate) struct ByFiles;

impl Weighter<String, Arc<Served>> for ByFiles {
    fn weight(&self, _: &String, served: &Arc<Served>) -> u64 {
        (1024 + 8 * served.files.len() + 40 * served.copies.len()) as u64
    }
}

/// The cache key is the folder of the copies, which identifies the manifest list.
pub(crate) type ServedCache = Cache<String, Arc<Served>, ByFiles>;

pub(crate) fn new_cache() -> ServedCache {
    // Few expected items give a single shard, which has room for the largest.
    Cache::with_weighter(32, CACHE_BYTES, ByFiles)
}

fn site<'a>(api: &'a CatalogApi, bucket: &'a BucketHandle, location: &'a Location) -> Site<'a> {
    Site { engine: &api.engine, bucket, location, owner: &bucket.owner }
}

/// If the list has no counts, the manifest may have deleted entries and is copied too.
fn needs_copy(listed: &ListedManifest) -> bool {
    listed.counts.is_none_or(|counts| counts.files[2] != 0)
}

fn folder_of(location: &Location, list: &str) -> Result<Location, Error> {
    location.join(&format!("{FOLDER}/{:016x}", fingerprint(list.as_bytes())))
}

fn copy_name(index: usize) -> String {
    format!("{index}.avro")
}

async fn manifests(site: Site<'_>, list: &str) -> Result<Vec<ListedManifest>, Error> {
    let bytes = site.read_manifest(list).await?;
    on_own_thread(list, move || read_listed_manifests(&*bytes, MANIFESTS_MAX)).await
}

/// Returns the files that recipients can reach from a manifest list.
async fn served(api: &CatalogApi, site: Site<'_>, list: &str) -> Result<Arc<Served>, Error> {
    let folder = folder_of(site.location, list)?;
    let key = folder.url();
    let read = async move {
        let permit = api.conversions.acquire().await;
        let _permit = permit.map_err(|_| Error::new(Kind::NotNow, "the node is stopping"))?;
        let bucket = site.location.bucket();
        let (mut copies, mut files) = (Vec::new(), Vec::new());
        for (index, listed) in manifests(site, list).await?.into_iter().enumerate() {
            match needs_copy(&listed) {
                true => copies.push(copy_name(index)),
                false => files.extend(key_in(bucket, &listed.manifest.path).map(name_of)),
            }
            let bucket = bucket.to_owned();
            let live = move |entry: &Entry<'_>| {
                let key = key_in(&bucket, entry.file.path);
                key.filter(|_| entry.status != EntryStatus::Deleted).map(name_of)
            };
            files.extend(site.pick_entries(listed.manifest, live).await?);
            if files.len() > FILES_MAX {
                return Err(Error::new(
                    Kind::Forbidden,
                    format!(
                        "Iceberg clients can't read a table of more than {FILES_MAX} files while its history is withheld. \
                     Use Delta Sharing, with the endpoint in the same profile"
                    ),
                ));
            }
        }
        match copies.is_empty() {
            true => files.extend(key_in(bucket, list).map(name_of)),
            false => copies.push(LIST.to_owned()),
        }
        files.extend(copies.iter().map(|name| name_of(&format!("{}/{name}", folder.key()))));
        files.sort_unstable();
        files.shrink_to_fit();
        Ok(Arc::new(Served { folder, copies, files }))
    };
    api.served.get_or_insert_async(&key, Box::pin(read)).await
}

/// Returns the metadata of an Iceberg table for recipients of its current snapshot. `json` is the
/// output of [`TableMetadata::for_readers`].
pub(super) async fn metadata(
    api: &CatalogApi,
    warehouse: &Warehouse,
    table: &TableMetadata,
    json: &str,
) -> Result<String, Error> {
    let mut json: Value = serde_json::from_str(json)
        .map_err(|error| Error::new(Kind::Internal, error.to_string()))?;
    if let Some(fields) = json.as_object_mut() {
        // Engines merge earlier statistics into these files.
        fields.retain(|name, _| !matches!(name.as_str(), "statistics" | "partition-statistics"));
    }
    let Some(snapshot) = table.current_snapshot() else {
        return Ok(json.to_string());
    };
    let Some(list) = snapshot.manifest_list() else {
        let message = "Iceberg clients can't read a snapshot without a manifest list while the table's history is withheld. \
                       Use Delta Sharing, with the endpoint in the same profile";
        return Err(Error::new(Kind::Forbidden, message));
    };
    let (bucket, location) = (api.bucket(warehouse).await?, Location::parse(table.location())?);
    let site = site(api, &bucket, &location);
    let served = match served(api, site, list).await {
        Err(error) if error.kind == Kind::Forbidden => return Err(error),
        // The metadata of a damaged snapshot is still served, but its credentials open no files.
        read => if_readable(read)?,
    };
    if let Some(served) = served.filter(|served| !served.copies.is_empty()) {
        let copies = Copies { site, table, snapshot, list };
        let folder = match Box::pin(copies.store(api, &served)).await? {
            true => served.folder.clone(),
            false => copies.generated_folder()?,
        };
        json["snapshots"][0]["manifest-list"] = format!("{}/{LIST}", folder.url()).into();
    }
    Ok(json.to_string())
}

/// The manifest copies of one snapshot. Every node produces the same bytes, so nodes can write them
/// concurrently.
struct Copies<'a> {
    site: Site<'a>,
    table: &'a TableMetadata,
    snapshot: &'a Snapshot,
    list: &'a str,
}

impl Copies<'_> {
    /// Writes the copies unless they exist, and returns whether they are stored.
    async fn store(&self, api: &CatalogApi, served: &Served) -> Result<bool, Error> {
        let (site, folder) = (self.site, &served.folder);
        if objects(site, folder).await?.len() >= served.copies.len() {
            return Ok(true);
        }
        if api.generated.is_paused(site.location) {
            return Ok(false);
        }
        let written = async {
            let bytes = self.manifest_list(folder, true).await?;
            put(site, &folder.join(LIST)?, bytes, self.list).await
        };
        if let Err(error) = written.await {
            api.generated.pause(site.location, &error);
            return Ok(false);
        }
        if let Ok(now) = api.gateway().metadata().clock().now()
            && let Err(error) = delete_old_copies(site, now.0).await
        {
            tracing::warn!(%error, "failed to delete old manifest copies of a shared table");
        }
        Ok(true)
    }

    /// Returns the virtual folder of copies that could not be stored. Its name includes the format
    /// version and schema ID, on which their bytes also depend.
    fn generated_folder(&self) -> Result<Location, Error> {
        let (format, schema) = (self.table.format_version(), self.table.current_schema().id());
        let folder = folder_of(self.site.location, self.list)?;
        folder.join(&format!("{GENERATED_FOLDER}/v{format}-{schema}"))
    }

    /// Generates the copy that has this key in the virtual folder.
    async fn generate(&self, key: &str) -> Result<Vec<u8>, Error> {
        let folder = self.generated_folder()?;
        let name = key.strip_prefix(&format!("{}/", folder.key()));
        let name = name.ok_or_else(no_such_file)?;
        if name == LIST {
            return self.manifest_list(&folder, false).await;
        }
        let mut all = manifests(self.site, self.list).await?.into_iter().enumerate();
        let found = all.find(|(index, listed)| copy_name(*index) == name && needs_copy(listed));
        let (_, listed) = found.ok_or_else(no_such_file)?;
        Ok(self.manifest(&listed, &folder.join(name)?).await?.0)
    }

    fn sync(&self) -> [u8; 16] {
        let mut sync = [0; 16];
        sync.copy_from_slice(&blake3::hash(self.list.as_bytes()).as_bytes()[..16]);
        sync
    }

    async fn manifest(
        &self,
        listed: &ListedManifest,
        location: &Location,
    ) -> Result<(Vec<u8>, ListedManifest), Error> {
        let (manifest, path, sync) = (listed.manifest.clone(), location.url(), self.sync());
        let bytes = self.site.read_manifest(&manifest.path).await?;
        let head = Head::of(self.table, self.snapshot);
        let copy = move || head.without_deleted(&bytes, &manifest, path, sync);
        on_own_thread(&listed.manifest.path, copy).await
    }

    /// Builds the manifest list for the copies in `folder`. It contains their lengths, so all of
    /// them are generated. With `stores` they are also written.
    async fn manifest_list(&self, folder: &Location, stores: bool) -> Result<Vec<u8>, Error> {
        let mut all = manifests(self.site, self.list).await?;
        for (index, listed) in all.iter_mut().enumerate() {
            if !needs_copy(listed) {
                continue;
            }
            let location = folder.join(&copy_name(index))?;
            let (bytes, copied) = self.manifest(listed, &location).await?;
            if stores {
                put(self.site, &location, bytes, &listed.manifest.path).await?;
            }
            *listed = copied;
        }
        let head = ManifestList {
            format_version: self.table.format_version(),
            snapshot_id: self.snapshot.id,
            parent_id: self.snapshot.parent_id,
            sequence_number: self.snapshot.sequence_number,
        };
        let sync = self.sync();
        on_own_thread(self.list, move || head.write(&all, sync)).await
    }
}

/// The table metadata that the header of a manifest needs.
struct Head {
    format_version: u8,
    snapshot_id: i64,
    schema_id: i32,
    schema: String,
    /// The fields of each partition spec.
    specs: BTreeMap<i32, String>,
}

impl Head {
    fn of(table: &TableMetadata, snapshot: &Snapshot) -> Self {
        let specs = table.partition_specs().iter().map(|spec| {
            let fields = spec.json().get("fields");
            (spec.id(), fields.map_or_else(|| "[]".to_owned(), Json::to_string))
        });
        Self {
            format_version: table.format_version(),
            snapshot_id: snapshot.id,
            schema_id: table.current_schema().id(),
            schema: Json::Object(table.current_schema().json().clone()).to_string(),
            specs: specs.collect(),
        }
    }

    fn without_deleted(
        &self,
        bytes: &[u8],
        manifest: &ManifestFile,
        path: String,
        sync: [u8; 16],
    ) -> Result<(Vec<u8>, ListedManifest), FileError> {
        let mut reader = ManifestReader::open(bytes, manifest)?;
        let spec_id = reader.spec_id();
        let spec_fields = self.specs.get(&spec_id).ok_or_else(|| FileError::Invalid {
            what: format!("the table has no partition spec {spec_id}"),
        })?;
        let head = ManifestHead {
            format_version: self.format_version,
            has_deletes: manifest.has_deletes,
            schema: &self.schema,
            schema_id: self.schema_id,
            spec_fields,
            spec_id,
            partition_type: &reader.partition_type()?,
            snapshot_id: manifest.added_snapshot_id.unwrap_or(self.snapshot_id),
        };
        let mut writer = ManifestWriter::new(&head, sync)?;
        while let Some(entries) = reader.next_block()? {
            for entry in entries {
                let entry = entry?;
                if entry.status != EntryStatus::Deleted {
                    writer.keep(&entry);
                }
            }
        }
        let (bytes, mut listed) = writer.finish(path, manifest.sequence_number);
        listed.manifest.first_row_id = manifest.first_row_id;
        Ok((bytes, listed))
    }
}

/// Writes a copy with the encryption of its original, if the bucket's policy allows that.
async fn put(
    site: Site<'_>,
    location: &Location,
    bytes: Vec<u8>,
    original: &str,
) -> Result<(), Error> {
    let key = |key: &str| ObjectKey::new(key).map_err(|error| Error::invalid(error.to_string()));
    let failed = |error: lakeport_object::Error| Error::of_file(&error, &location.url());
    let (engine, bucket) = (site.engine, site.bucket);
    let original = key(key_in(site.location.bucket(), original).unwrap_or_default())?;
    let original = engine.head(&GetRequest::new(bucket, original)).await;
    let source = SourceEncryption::of(original.map_err(failed)?.info.encryption.as_ref());
    let size = Some(bytes.len() as u64);
    let mut request = PutRequest::new(bucket, key(location.key())?, site.owner, size);
    request.meta.encryption = engine.server_encryption(bucket, location.key(), &source).await?;
    let written = engine.put_exempt(request, body_of(bytes), Exemption::Bookkeeping);
    written.await.map(drop).map_err(failed)
}

/// Lists a folder, and stops after the page that exceeds [`MANIFESTS_MAX`] objects.
async fn objects(site: Site<'_>, folder: &Location) -> Result<Vec<ObjectInfo>, Error> {
    let mut request = ListObjects::new(site.bucket, format!("{}/", folder.key()), 1_000);
    let mut found = Vec::new();
    loop {
        let page = site.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &folder.url()))?;
        found.extend(page.objects);
        match page.next_after {
            Some(next) if found.len() <= MANIFESTS_MAX => request.after = next,
            _ => return Ok(found),
        }
    }
}

/// Deletes the copies that were superseded more than [`KEPT`] ago.
async fn delete_old_copies(site: Site<'_>, now_ms: u64) -> Result<(), Error> {
    let root = site.location.join(FOLDER)?;
    let mut written = BTreeMap::<String, u64>::new();
    for object in objects(site, &root).await? {
        let folder = object.key.rsplit_once('/').map_or("", |(folder, _)| folder);
        if folder.len() > root.key().len() {
            let last_ms = written.entry(folder.to_owned()).or_default();
            *last_ms = object.modified.0.max(*last_ms);
        }
    }
    let is_old = |ms: &u64| Duration::from_millis(now_ms.saturating_sub(*ms)) > KEPT;
    let replaced_before = written.values().copied().filter(is_old).max().unwrap_or(0);
    let eraser = Eraser { engine: site.engine, bucket: site.bucket, owner: site.owner };
    for (folder, _) in written.iter().filter(|(_, ms)| **ms < replaced_before) {
        let erased = eraser.folder(folder, 0..=u64::MAX).await;
        erased.map_err(|error| Error::of_file(&error, &root.url()))?;
    }
    Ok(())
}

/// The manifest lists that credentials for the snapshot `pin` may read: its own, the current one,
/// and a few between.
fn lists_since(table: &TableMetadata, pin: i64) -> Vec<&str> {
    let log = table.snapshot_log();
    let since = log.iter().rposition(|entry| entry.snapshot_id == pin);
    let since = since.map_or(&[][..], |at| &log[at..]);
    let recent = since.iter().rev().take(RECENT_SNAPSHOTS);
    let ids = since.first().into_iter().chain(recent).map(|entry| entry.snapshot_id);
    let ids = ids.chain(table.current_snapshot_id());
    ids.filter_map(|id| table.snapshot(id)?.manifest_list()).collect()
}

async fn has_file(api: &CatalogApi, site: Site<'_>, list: &str, key: &str) -> Result<bool, Error> {
    let served = if_readable(served(api, site, list).await)?;
    Ok(served.is_some_and(|served| served.files.binary_search(&name_of(key)).is_ok()))
}

impl CatalogApi {
    async fn is_current(
        &self,
        view: &ControlView,
        table: &SharedTable,
        pin: u64,
        key: &str,
    ) -> Result<bool, Error> {
        match &table.source {
            TableSource::Uniform(source) => {
                let Some((warehouse, row)) = view.shared_entry(source)? else {
                    return Ok(false);
                };
                let warehouse = Warehouse::of(warehouse)?;
                let loaded = self.table(&warehouse, &row).await?;
                let (bucket, location) =
                    (self.bucket(&warehouse).await?, Location::parse(loaded.metadata.location())?);
                // A generated copy is allowed like the stored one.
                let stored = split_generated(key).and_then(|(folder, rest)| {
                    Some(format!("{folder}/{}", rest.split_once('/')?.1))
                });
                let key = stored.as_deref().unwrap_or(key);
                let (metadata, pin) = (&loaded.metadata, pin.cast_signed());
                let lists = match super::published::state(self, view, table, At::Latest).await? {
                    Some(state) => {
                        let ids = [pin].into_iter().chain(state.snapshot_id);
                        ids.filter_map(|id| metadata.snapshot(id)?.manifest_list()).collect()
                    }
                    None => lists_since(metadata, pin),
                };
                for list in lists {
                    if has_file(self, site(self, &bucket, &location), list, key).await? {
                        return Ok(true);
                    }
                }
            }
            TableSource::Delta { bucket, location } => {
                let delta = DeltaTable { bucket: bucket.clone(), location: location.clone() };
                let state = State::of(self, &delta, table).await?;
                return Box::pin(self.is_current_of_delta(&delta, &state, pin, key)).await;
            }
        }
        Ok(false)
    }

    async fn is_current_of_delta(
        &self,
        delta: &DeltaTable,
        state: &State,
        pin: u64,
        key: &str,
    ) -> Result<bool, Error> {
        let later = (pin.saturating_add(1)..=state.version()).rev();
        // Recipients never saw the versions between two published ones.
        let n_later = if state.is_held_back { 1 } else { RECENT_SNAPSHOTS };
        let mut versions = std::iter::once(pin).chain(later.take(n_later));
        if let Some(generated) = generated_version(key) {
            return Ok(versions.any(|version| version == generated));
        }
        let (bucket, location) = (delta.handle(self).await?, delta.converted_folder()?);
        let mut unwritten = Vec::new();
        for version in versions {
            let Ok(Some(list)) = state.manifest_list(self, &bucket, version).await else {
                unwritten.push(version);
                continue;
            };
            if has_file(self, site(self, &bucket, &location), &list, key).await? {
                return Ok(true);
            }
        }
        if !key.ends_with(".parquet") {
            return Ok(false);
        }
        // Any node may have converted these versions in memory, without storing anything.
        for version in unwritten {
            let conversion = if_readable(state.conversion(self, version).await)?;
            if conversion.is_some_and(|conversion| conversion.has_data_file(key)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn generated_file(
        &self,
        view: &ControlView,
        table: &SharedTable,
        key: &str,
    ) -> Result<Bytes, Error> {
        let source = match &table.source {
            TableSource::Uniform(source) => source,
            TableSource::Delta { bucket, location } => {
                let delta = DeltaTable { bucket: bucket.clone(), location: location.clone() };
                let version = generated_version(key).ok_or_else(no_such_file)?;
                let state = State::of(self, &delta, table).await?;
                let conversion = state.conversion(self, version).await?;
                return conversion.file(key).ok_or_else(no_such_file);
            }
        };
        let (warehouse, row) = view.shared_entry(source)?.ok_or_else(no_such_file)?;
        let warehouse = Warehouse::of(warehouse)?;
        let loaded = self.table(&warehouse, &row).await?;
        let (table, bucket) = (&loaded.metadata, self.bucket(&warehouse).await?);
        let location = Location::parse(table.location())?;
        let (folder, _) = split_generated(key).ok_or_else(no_such_file)?;
        let found = table.snapshots().iter().find_map(|snapshot| {
            let list = snapshot.manifest_list()?;
            (folder_of(&location, list).ok()?.key() == folder).then_some((snapshot, list))
        });
        let (snapshot, list) = found.ok_or_else(no_such_file)?;
        let copies = Copies { site: site(self, &bucket, &location), table, snapshot, list };
        let permit = self.conversions.acquire().await;
        let _permit = permit.map_err(|_| Error::new(Kind::NotNow, "the node is stopping"))?;
        Ok(copies.generate(key).await?.into())
    }
}

#[async_trait]
impl CurrentFiles for CatalogApi {
    async fn contains(
        &self,
        view: &ControlView,
        table: &SharedTable,
        pin: u64,
        key: &str,
    ) -> Option<bool> {
        let found = if_readable(Box::pin(self.is_current(view, table, pin, key)).await);
        found.ok().map(|found| found == Some(true))
    }

    async fn generate(
        &self,
        view: &ControlView,
        (grant, table): (&Grant, &SharedTable),
        key: &str,
        user_agent: &str,
    ) -> Result<GeneratedFile, ErrorClass> {
        if table.is_filtered() {
            let found =
                self.rewriter.iceberg_file(view, (grant, table), key).await.map_err(|error| {
                    tracing::warn!(%error, "a file of a restricted table can't be served");
                    match error.class() {
                        ErrorClass::InvalidInput => ErrorClass::NotFound,
                        class => class,
                    }
                });
            return found?.ok_or(ErrorClass::Forbidden);
        }
        let bytes = match is_generated_metadata(key) {
            true => Box::pin(metadata_file::generate(self, view, table, key)).await,
            false => Box::pin(self.generated_file(view, table, key)).await,
        };
        if is_generated_metadata(key)
            && let Ok(json) = &bytes
            && metadata_file::is_misread(table, json, user_agent)
        {
            return Err(ErrorClass::InvalidInput);
        }
        let bytes = bytes.and_then(|bytes| self.generated.response(bytes));
        bytes.map(GeneratedFile::Metadata).map_err(|error| match error.kind {
            Kind::NotNow | Kind::Internal => ErrorClass::Unavailable,
            _ => ErrorClass::NotFound,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node authorises reads of copies that another node wrote, so all releases must name them
    /// alike.
    #[test]
    fn golden() {
        let location = Location::parse("s3://lake/t").unwrap();
        let folder = folder_of(&location, "s3://lake/t/metadata/snap-1.avro").unwrap();
        let expected = include_str!("../../tests/data/v1/current-snapshot.txt");
        assert_eq!(folder.url(), expected.trim_end());
    }
}
