//! Tables whose history is withheld, for Iceberg clients.
//!
//! Hiding earlier snapshots in the metadata is not enough. The current manifests still have entries
//! for deleted files, with their paths and column bounds, and credentials for the table's location
//! would open those files. So recipients get copies of such manifests without the deleted entries,
//! and their credentials open only the files of the snapshot that they were issued for and of the
//! latest ones. Streams read only the files that a snapshot added, so the copies add all of them.
//! They list a splice or a copy for each file with deleted rows or dropped columns, and no delete files.
//! Format: `docs/internals/formats/current-snapshots.md`.

use crate::chain::SnapshotChain;
use crate::endpoint::Endpoint;
use crate::errors::{no_such_file, unnamed, unreplaced};
use crate::forms::{Evidence, FileForms, SourceVersion};
use crate::published::last_version_with;
use crate::replacements::{Form, Replacements};
use crate::served::Served;
use bytes::Bytes;
use lakeport_catalog::extension::{
    Eraser, Error, Kind, Location, MANIFESTS_MAX, Site, Warehouse, on_own_thread,
};
use lakeport_catalog::protocol::{fingerprint, if_readable, key_in, name_of};
use lakeport_fair_queue::Party;
use lakeport_gateway::{GENERATED_FOLDER, SESSION_TTL};
use lakeport_iceberg_format::{
    Entry, EntryStatus, ListedManifest, ManifestCopier, ManifestCounts, ManifestFile, ManifestList,
    Snapshot, TableMetadata, read_listed_manifests,
};
use lakeport_metadata::control::ControlView;
use lakeport_object::{
    BucketHandle, Exemption, GetRequest, ListObjects, ObjectInfo, PutRequest, ReadView,
    SourceEncryption, body_of,
};
use lakeport_table_write::with_scheme_of;
use lakeport_types::ObjectKey;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The folder of the copies, in the table's location.
const FOLDER: &str = ".lakeport-current";
/// The suffix of each snapshot's folder.
const ADDED: &str = "-added";
/// The name of a copied manifest list.
const LIST: &str = "list.avro";
/// The most files in one snapshot. At 8 bytes each they fill a quarter of the cache.
const FILES_MAX: usize = 2_000_000;
/// How long copies are kept after those of a newer snapshot were written: the lifetime of
/// credentials, plus a margin for clock skew.
const KEPT: Duration = SESSION_TTL.saturating_add(Duration::from_hours(2));

/// The source of the manifests in a list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An Iceberg table's own manifests. Recipients get copies, for a new snapshot that adds every file.
    Iceberg,
    /// Manifests that were generated for a Delta table. They have no deleted entries, so none is copied.
    Converted,
}

pub(crate) fn site<'a>(
    api: &'a Endpoint,
    bucket: &'a BucketHandle,
    location: &'a Location,
) -> Site<'a> {
    Site { engine: &api.engine, bucket, location, owner: &bucket.owner }
}

/// If the list has no counts, a delete manifest may have deleted entries and is copied too.
fn needs_copy(listed: &ListedManifest) -> bool {
    !listed.manifest.has_deletes || listed.counts.is_none_or(|counts| counts.files[2] != 0)
}

pub(crate) fn folder_of(location: &Location, list: &str) -> Result<Location, Error> {
    location.join(&format!("{FOLDER}/{:016x}{ADDED}", fingerprint(list.as_bytes())))
}

fn copy_name(index: usize) -> String {
    format!("{index}.avro")
}

/// Reads a manifest or a list, which the table's writers may have deleted since it was published.
async fn read_source(site: Site<'_>, uri: &str) -> Result<Bytes, Error> {
    let bucket = &site.bucket.with_view(ReadView::WITH_RETAINED);
    Site { bucket, ..site }.read_manifest(uri).await
}

async fn manifests(site: Site<'_>, list: &str) -> Result<Vec<ListedManifest>, Error> {
    let bytes = read_source(site, list).await?;
    on_own_thread(list, move || read_listed_manifests(&*bytes, MANIFESTS_MAX)).await
}

/// Returns the files that recipients can reach from a manifest list.
pub(crate) async fn served(
    api: &Endpoint,
    site: Site<'_>,
    list: &str,
    origin: Origin,
) -> Result<Arc<Served>, Error> {
    let key = folder_of(site.location, list)?.url();
    let read = async move {
        let _permit = api.conversions.acquire(&Party::current(), 1).await;
        let retained = site.bucket.with_view(ReadView::WITH_RETAINED);
        let bucket = site.location.bucket();
        let site = Site { bucket: &retained, ..site };
        let all = manifests(site, list).await?;
        let n_manifests = all.len();
        let mut n_copies = 1;
        let mut data_files = Vec::new();
        let mut other_files = Vec::new();
        let mut has_delete_files = false;
        for listed in all {
            let has_deletes = listed.manifest.has_deletes;
            has_delete_files |= has_deletes && !listed.manifest.is_empty();
            if origin == Origin::Iceberg && needs_copy(&listed) {
                n_copies += 1;
            } else {
                other_files.extend(key_in(bucket, &listed.manifest.path).map(name_of));
            }
            let bucket = bucket.to_owned();
            let live = move |entry: &Entry<'_>| {
                let key = key_in(&bucket, entry.file.path);
                key.filter(|_| entry.status != EntryStatus::Deleted).map(name_of)
            };
            let files = if has_deletes { &mut other_files } else { &mut data_files };
            files.extend(site.pick_entries(listed.manifest, live).await?);
            if data_files.len() + other_files.len() > FILES_MAX {
                return Err(Error::new(
                    Kind::Forbidden,
                    format!(
                        "Iceberg clients can't read a table of more than {FILES_MAX} files while its history is withheld. \
                     Use Delta Sharing, with the endpoint in the same profile"
                    ),
                ));
            }
        }
        if origin == Origin::Converted {
            other_files.extend(key_in(bucket, list).map(name_of));
        }
        for files in [&mut data_files, &mut other_files] {
            files.sort_unstable();
            files.shrink_to_fit();
        }
        Ok(Arc::new(Served { n_manifests, n_copies, data_files, other_files, has_delete_files }))
    };
    api.served.get_or_insert_async(&key, Box::pin(read)).await
}

/// A snapshot of an Iceberg table as recipients get it without its history.
pub(crate) struct ServedSnapshot {
    served: Arc<Served>,
    /// The folder of the manifest copies.
    pub(crate) folder: Location,
    /// `None` if the copies list the stored data and delete files.
    pub(crate) replaced: Option<Replaced>,
}

pub(crate) struct Replaced {
    pub(crate) version: SourceVersion,
    /// The schema whose columns the replacements have.
    schema_id: i32,
    pub(crate) files: Arc<Replacements>,
}

impl ServedSnapshot {
    /// Reads the snapshot's manifests, and makes the copies of data files that it needs. Returns
    /// `None` if it is damaged, or no version that recipients may read has it.
    pub(crate) async fn open(
        api: &Endpoint,
        view: &ControlView,
        forms: &FileForms,
        site: Site<'_>,
        table: &TableMetadata,
        snapshot: &Snapshot,
    ) -> Result<Option<Self>, Error> {
        let Some(list) = snapshot.manifest_list() else {
            return Ok(None);
        };
        let served = match served(api, site, list, Origin::Iceberg).await {
            Err(error) if error.kind == Kind::Forbidden => return Err(error),
            read => if_readable(read).map_err(unnamed)?,
        };
        let Some(served) = served else {
            return Ok(None);
        };
        let folder = folder_of(site.location, list)?;
        let Some(evidence) = Evidence::of(view, &forms.table, table, served.has_delete_files)
        else {
            return Ok(Some(Self { served, folder, replaced: None }));
        };
        let Some(last) = last_version_with(api, view, &forms.table, snapshot.id).await? else {
            return Ok(None);
        };
        let version = SourceVersion::of_iceberg(last.number, list, last.schema_id, evidence);
        let files = forms.replacements(&version).await.map_err(unreplaced)?;
        if files.is_empty() && !served.has_delete_files {
            return Ok(Some(Self { served, folder, replaced: None }));
        }
        let key = format!("{}-replaced{}", folder.key(), files.digest());
        let folder = Location::new(folder.bucket(), &key)?;
        let replaced = Some(Replaced { version, schema_id: last.schema_id, files });
        Ok(Some(Self { served, folder, replaced }))
    }

    /// Whether recipients can reach the stored file or the manifest copy with this key.
    pub(crate) fn has_file(&self, key: &str) -> bool {
        let inside = key.strip_prefix(self.folder.key()).and_then(|rest| rest.strip_prefix('/'));
        if let Some(name) = inside {
            let index = name.strip_suffix(".avro").and_then(|index| index.parse::<usize>().ok());
            return name == LIST || index.is_some_and(|index| index < self.served.n_manifests);
        }
        match &self.replaced {
            None => self.served.contains(name_of(key)),
            Some(replaced) => {
                self.served.data_files.binary_search(&name_of(key)).is_ok()
                    && matches!(replaced.files.form_of(key), Form::Stored)
            }
        }
    }
}

/// Returns the metadata of an Iceberg table for recipients of its current snapshot. `json` is the
/// output of [`TableMetadata::for_readers`].
pub(crate) async fn metadata(
    api: &Endpoint,
    view: &ControlView,
    forms: &FileForms,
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
    let bucket = api.catalog.bucket(warehouse).await.map_err(unnamed)?;
    let location = Location::parse(table.location()).map_err(unnamed)?;
    let site = site(api, &bucket, &location);
    // The metadata of a damaged snapshot is still served, but its credentials open no files.
    let Some(served) = ServedSnapshot::open(api, view, forms, site, table, snapshot).await? else {
        return Ok(json.to_string());
    };
    // With an earlier schema, a column that the replacements lack would be read as nulls.
    if served.replaced.as_ref().is_some_and(|one| one.schema_id != table.current_schema().id()) {
        return Err(Error::new(Kind::Gone, "the table changed while it was loaded"));
    }
    let copies = ManifestCopies { site, table, snapshot, list, served: &served };
    let folder = if Box::pin(copies.store(api)).await.map_err(unnamed)? {
        served.folder.clone()
    } else {
        copies.generated_folder().map_err(unnamed)?
    };
    json["snapshots"][0]["manifest-list"] =
        with_scheme_of(table.location(), &format!("{}/{LIST}", folder.url())).into();
    let has_delete_files = served.served.has_delete_files;
    let serves_delete_files = has_delete_files && served.replaced.is_none();
    make_first_snapshot(&mut json, copies.snapshot_id(), serves_delete_files);
    if served.replaced.is_some() {
        correct_totals(&mut json["snapshots"][0]["summary"], has_delete_files);
    }
    if serves_delete_files {
        refuse_streams(&mut json, copies.snapshot_id() ^ 1, &location);
    }
    Ok(json.to_string())
}

/// Removes the totals that replacements change from a snapshot's summary.
fn correct_totals(summary: &mut Value, has_delete_files: bool) {
    let is_kept = |name: &str| {
        name == "operation"
            || !has_delete_files && matches!(name, "total-records" | "total-data-files")
    };
    if let Some(fields) = summary.as_object_mut() {
        fields.retain(|name, _| is_kept(name));
    }
    for name in ["total-delete-files", "total-position-deletes", "total-equality-deletes"] {
        summary[name] = "0".into();
    }
}

/// Turns the only snapshot of a table's metadata into its first one.
fn make_first_snapshot(table: &mut Value, id: i64, has_delete_files: bool) {
    for path in [
        "/current-snapshot-id",
        "/refs/main/snapshot-id",
        "/snapshot-log/0/snapshot-id",
        "/snapshots/0/snapshot-id",
    ] {
        if let Some(field) = table.pointer_mut(path) {
            *field = id.into();
        }
    }
    let snapshot = &mut table["snapshots"][0];
    let mut summary = snapshot["summary"].as_object().cloned().unwrap_or_default();
    summary.retain(|name, _| name.starts_with("total-"));
    // Streams apply no delete files to an append, and would return deleted rows.
    let operation = if has_delete_files { "overwrite" } else { "append" };
    summary.insert("operation".to_owned(), json!(operation));
    snapshot["summary"] = summary.into();
    if let Some(fields) = snapshot.as_object_mut() {
        fields.retain(|name, _| name != "parent-snapshot-id");
    }
}

/// An incremental scan skips an `overwrite` without an error. This gives it a parent on which the scan fails.
/// Delete files are served only while the cluster's feature level is too low to replace files.
fn refuse_streams(table: &mut Value, id: i64, location: &Location) {
    let mut current = table["snapshots"][0].take();
    let list = format!("{}/{GENERATED_FOLDER}/{}{id}.avro", location.url(), SnapshotChain::REFUSAL);
    let base = SnapshotChain::base_of(&current, id, list);
    current["parent-snapshot-id"] = id.into();
    table["snapshots"] = json!([base, current]);
}

/// Generates the manifest list of such a parent, whose name ends with `rest`. Spark names a missing manifest, but not a missing list.
pub(crate) fn refusing_list(bucket: &str, key: &str, rest: &str) -> Option<Bytes> {
    let snapshot_id: i64 = rest.strip_suffix(".avro")?.parse().ok()?;
    let manifest = ManifestFile {
        path: format!("s3://{bucket}/{}-manifest.avro", key.strip_suffix(".avro")?),
        spec_id: Some(0),
        added_snapshot_id: Some(snapshot_id),
        ..ManifestFile::default()
    };
    // Clients would skip an empty one.
    let counts = Some(ManifestCounts { files: [1, 0, 0], rows: [1, 0, 0] });
    let listed = ListedManifest { manifest, len: 1_024, counts, ..ListedManifest::default() };
    let list = ManifestList { format_version: 2, snapshot_id, parent_id: None, sequence_number: 0 };
    list.write(&[listed], [0; 16]).ok().map(Bytes::from)
}

/// The manifest copies of one snapshot. Every node produces the same bytes, so nodes can write them
/// concurrently.
pub(crate) struct ManifestCopies<'a> {
    pub(crate) site: Site<'a>,
    pub(crate) table: &'a TableMetadata,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) list: &'a str,
    pub(crate) served: &'a ServedSnapshot,
}

impl ManifestCopies<'_> {
    /// A stream's position in the table's own snapshot means nothing in one that adds other files,
    /// so that has another id.
    fn snapshot_id(&self) -> i64 {
        (fingerprint(self.list.as_bytes()) >> 1).cast_signed()
    }

    async fn are_stored(&self) -> Result<bool, Error> {
        let served = self.served;
        let stored = objects(self.site, &served.folder).await?;
        let list = served.folder.join(LIST)?;
        if stored.len() >= served.served.n_copies {
            return Ok(true);
        }
        if !stored.iter().any(|object| object.key == list.key()) {
            return Ok(false);
        }
        // Only the list knows how many copies are left after merging.
        let listed = manifests(self.site, &list.url()).await?;
        let folder = served.folder.url();
        Ok(stored.len() > listed.iter().filter(|m| m.manifest.path.starts_with(&folder)).count())
    }

    /// Writes the copies unless they exist, and returns whether they are stored.
    async fn store(&self, api: &Endpoint) -> Result<bool, Error> {
        let site = self.site;
        let folder = &self.served.folder;
        if self.are_stored().await? {
            return Ok(true);
        }
        if api.generated.is_paused(site.location) {
            return Ok(false);
        }
        let written = async {
            let bytes = self.manifest_list(folder, true).await?;
            put(site, &folder.join(LIST)?, bytes, &[self.list]).await
        };
        if let Err(error) = written.await {
            api.generated.pause(site.location, &error);
            return Ok(false);
        }
        if let Ok(now) = api.gateway.metadata().clock().now()
            && let Err(error) = delete_old_copies(site, now.0).await
        {
            tracing::warn!(%error, "failed to delete old manifest copies of a shared table");
        }
        Ok(true)
    }

    /// Returns the virtual folder of copies that could not be stored. Its name includes the format
    /// version and schema ID, on which their bytes also depend.
    fn generated_folder(&self) -> Result<Location, Error> {
        let format = self.table.format_version();
        let schema = self.table.current_schema().id();
        self.served.folder.join(&format!("{GENERATED_FOLDER}/v{format}-{schema}"))
    }

    /// Generates the copy that has this key in the virtual folder.
    pub(crate) async fn generate(&self, key: &str) -> Result<Vec<u8>, Error> {
        let folder = self.generated_folder()?;
        let name = key.strip_prefix(&format!("{}/", folder.key()));
        let name = name.ok_or_else(no_such_file)?;
        if name == LIST {
            return self.manifest_list(&folder, false).await;
        }
        let all = self.originals().await?;
        let is_named = |at: &usize| copy_name(*at) == name && needs_copy(&all[*at]);
        let first = (0..all.len()).find(is_named).ok_or_else(no_such_file)?;
        Ok(self.manifest(&all, first).await?.0)
    }

    /// Reads the manifest list, without the delete manifests if their deletes are applied.
    async fn originals(&self) -> Result<Vec<ListedManifest>, Error> {
        let mut all = manifests(self.site, self.list).await?;
        all.retain(|listed| self.served.replaced.is_none() || !listed.manifest.has_deletes);
        Ok(all)
    }

    fn sync(&self) -> [u8; 16] {
        let mut sync = [0; 16];
        sync.copy_from_slice(&blake3::hash(self.list.as_bytes()).as_bytes()[..16]);
        sync
    }

    /// ManifestCopies the manifest `first`, and those after it that fit into the same copy. Also returns
    /// how many these are.
    async fn manifest(
        &self,
        all: &[ListedManifest],
        first: usize,
    ) -> Result<(Vec<u8>, ListedManifest, usize), Error> {
        // Where delete files apply, each manifest keeps its own sequence number.
        let merges = !all.iter().any(|listed| listed.manifest.has_deletes);
        let mut copier = ManifestCopier::new(self.table, self.snapshot_id(), true, self.sync());
        if let Some(replaced) = &self.served.replaced {
            replaced.files.apply_to(&mut copier, self.table);
        }
        let mut n_copied = 0;
        for listed in all[first..].iter().take(if merges { usize::MAX } else { 1 }) {
            let path = &listed.manifest.path;
            let listed = listed.clone();
            let bytes = read_source(self.site, path).await?;
            let copy = move || copier.copy(&*bytes, &listed, None).map(|fits| (copier, fits));
            let fits;
            (copier, fits) = on_own_thread(path, copy).await?;
            if !fits {
                break;
            }
            n_copied += 1;
        }
        let (bytes, listed) = copier.finish().ok_or_else(no_such_file)?;
        Ok((bytes, listed, n_copied))
    }

    /// Builds the manifest list for the copies in `folder`. It contains their lengths, so all of
    /// them are generated. With `stores` they are also written.
    async fn manifest_list(&self, folder: &Location, stores: bool) -> Result<Vec<u8>, Error> {
        let originals = self.originals().await?;
        let mut all = Vec::new();
        let mut index = 0;
        while let Some(listed) = originals.get(index) {
            if !needs_copy(listed) {
                all.push(listed.clone());
                index += 1;
                continue;
            }
            let location = folder.join(&copy_name(index))?;
            let (bytes, mut copied, n_copied) = self.manifest(&originals, index).await?;
            if stores {
                let sources = &originals[index..index + n_copied];
                let sources: Vec<&str> = sources.iter().map(|m| &*m.manifest.path).collect();
                put(self.site, &location, bytes, &sources).await?;
            }
            copied.manifest.path = with_scheme_of(self.table.location(), &location.url());
            all.push(copied);
            index += n_copied;
        }
        let head = ManifestList {
            format_version: self.table.format_version(),
            snapshot_id: self.snapshot_id(),
            parent_id: None,
            sequence_number: self.snapshot.sequence_number,
        };
        let sync = self.sync();
        on_own_thread(self.list, move || head.write(&all, sync)).await
    }
}

/// Writes a copy with the encryption of its originals, if the bucket's policy allows that.
async fn put(
    site: Site<'_>,
    location: &Location,
    bytes: Vec<u8>,
    originals: &[&str],
) -> Result<(), Error> {
    let key = |key: &str| ObjectKey::new(key).map_err(|error| Error::invalid(error.to_string()));
    let failed = |error: lakeport_object::Error| Error::of_file(&error, &location.url());
    let engine = site.engine;
    let bucket = site.bucket;
    let retained = bucket.with_view(ReadView::WITH_RETAINED);
    let mut source = SourceEncryption::default();
    for original in originals {
        let original = key(key_in(site.location.bucket(), original).unwrap_or_default())?;
        let original = engine.head(&GetRequest::new(&retained, original)).await;
        source.merge(SourceEncryption::of(original.map_err(failed)?.info.encryption.as_ref()));
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A node authorises reads of copies that another node wrote, so all releases must name them
    /// alike.
    #[test]
    fn golden() {
        let location = Location::parse("s3://lake/t").unwrap();
        let folder = folder_of(&location, "s3://lake/t/metadata/snap-1.avro").unwrap();
        let expected = include_str!("../tests/data/v1/current-snapshot.txt");
        assert_eq!(folder.url(), format!("{}-added", expected.trim_end()));
    }
}
