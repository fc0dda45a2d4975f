//! Finds the files that recipients can reach from a snapshot. A node reads each manifest once for that.

use super::overwritten::Overwritten;
use super::stored::FOLDER;
use crate::endpoint::Endpoint;
use crate::errors::{unnamed, unreplaced};
use crate::forms::{Evidence, FileForms, SourceVersion};
use crate::opened::OpenedFiles;
use crate::published::last_version_with;
use crate::replacements::{Form, Replacements};
use crate::served::{ManifestFiles, ManifestId, Served};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_catalog::extension::{Error, Kind, Location, MANIFESTS_MAX, Site, on_own_thread};
use lakeport_catalog::protocol::{fingerprint, if_readable, key_in, name_of};
use lakeport_fair_queue::Party;
use lakeport_gateway::split_generated;
use lakeport_iceberg_format::{
    FileError, ListedManifest, ManifestFile, ManifestReader, Snapshot, TableMetadata,
    read_listed_manifests,
};
use lakeport_metadata::control::{ControlView, TableLocations};
use lakeport_object::{BucketHandle, ReadView};
use std::sync::Arc;

/// The suffix of each snapshot's folder.
const ADDED: &str = "-added";
/// The name of a copied manifest list.
pub(super) const LIST: &str = "list.avro";
/// The most files in one snapshot. At 8 bytes each they fill a quarter of the cache.
const FILES_MAX: usize = 2_000_000;
/// How many manifests one request reads concurrently.
pub(super) const READS_AT_ONCE: usize = 4;

pub(crate) fn site<'a>(
    api: &'a Endpoint,
    bucket: &'a BucketHandle,
    location: &'a Location,
) -> Site<'a> {
    Site { engine: &api.engine, bucket, location, owner: &bucket.owner }
}

/// If the list has no counts, a delete manifest may have deleted entries and is copied too.
pub(super) fn needs_copy(listed: &ListedManifest) -> bool {
    !listed.manifest.has_deletes || listed.counts.is_none_or(|counts| counts.files[2] != 0)
}

pub(crate) fn folder_of(location: &Location, list: &str) -> Result<Location, Error> {
    location.join(&format!("{FOLDER}/{:016x}{ADDED}", fingerprint(list.as_bytes())))
}

/// Parses the name of a manifest copy in a snapshot's folder.
pub(super) fn number_in(name: &str) -> Option<usize> {
    name.strip_suffix(".avro")?.parse().ok()
}

/// Reads a manifest or a list, which the table's writers may have deleted since it was published.
pub(super) async fn read_source(site: Site<'_>, uri: &str) -> Result<Bytes, Error> {
    let bucket = &site.bucket.with_view(ReadView::WITH_RETAINED);
    Site { bucket, ..site }.read_manifest(uri).await
}

pub(super) async fn read_list(site: Site<'_>, list: &str) -> Result<Vec<ListedManifest>, Error> {
    let bytes = read_source(site, list).await?;
    on_own_thread(list, move || read_listed_manifests(&*bytes, MANIFESTS_MAX)).await
}

/// One of a table's own manifests.
pub(super) struct SourceManifest {
    pub(super) listed: ListedManifest,
    pub(super) files: Arc<ManifestFiles>,
}

/// Returns the manifests of a list with their files. Reads only those that this node has not seen.
pub(super) async fn source_manifests(
    api: &Endpoint,
    site: Site<'_>,
    table: &TableMetadata,
    list: &str,
    overwritten: &Overwritten,
) -> Result<Vec<SourceManifest>, Error> {
    let all = read_list(site, list).await?;
    let read = |at: usize| {
        let listed = &all[at];
        let key = key_in(site.location.bucket(), &listed.manifest.path);
        let id = ManifestId {
            bucket: site.bucket.id.0,
            table: table.uuid(),
            path: blake3::hash(listed.manifest.path.as_bytes()),
            len: listed.len,
            added_by: listed.manifest.added_snapshot_id,
            overwritten_at: key.and_then(|key| overwritten.last_change(key)),
        };
        manifest_files(api, site, id, &listed.manifest)
    };
    let mut reads = stream::iter(0..all.len()).map(read).buffered(READS_AT_ONCE);
    let mut found = Vec::with_capacity(all.len());
    let mut n_files = 0;
    while let Some(files) = reads.try_next().await? {
        n_files += files.live.len();
        if n_files > FILES_MAX {
            let message = format!(
                "Iceberg clients can't read a table of more than {FILES_MAX} files while its history is withheld. \
                 Use Delta Sharing, with the endpoint in the same profile"
            );
            return Err(Error::new(Kind::Forbidden, message));
        }
        found.push(files);
    }
    drop(reads);
    Ok(all.into_iter().zip(found).map(|(listed, files)| SourceManifest { listed, files }).collect())
}

async fn manifest_files(
    api: &Endpoint,
    site: Site<'_>,
    id: ManifestId,
    manifest: &ManifestFile,
) -> Result<Arc<ManifestFiles>, Error> {
    let path = &manifest.path;
    if manifest.is_encrypted {
        return Err(Error::invalid(format!("{path} is encrypted")));
    }
    if let Some(known) = api.manifests.get(&id) {
        return Ok(known);
    }
    let read = async {
        let bytes = read_source(site, path).await?;
        let bucket = site.location.bucket().to_owned();
        let manifest = manifest.clone();
        on_own_thread(path, move || files_in(&bytes, &manifest, &bucket).map(Arc::new)).await
    };
    api.manifests.get_or_insert_async(&id, Box::pin(read)).await
}

fn files_in(
    bytes: &[u8],
    manifest: &ManifestFile,
    bucket: &str,
) -> Result<ManifestFiles, FileError> {
    let mut reader = ManifestReader::open(bytes, manifest)?;
    let spec_id = reader.spec_id();
    // Without a partition type it can't be copied, but its files are known all the same.
    let partition_type = reader.partition_type().unwrap_or_default();
    let kind = fingerprint(format!("{spec_id} {partition_type}").as_bytes());
    let mut live = Vec::new();
    let mut is_empty = true;
    while let Some(entry) = reader.next_entry()? {
        if entry.is_live() {
            is_empty = false;
            live.extend(key_in(bucket, entry.file.path).map(name_of));
        }
    }
    live.sort_unstable();
    Ok(ManifestFiles { content: blake3::hash(bytes), spec_id, kind, is_empty, live: live.into() })
}

/// Returns the files that recipients can reach from a manifest list.
async fn served(
    api: &Endpoint,
    site: Site<'_>,
    table: &TableMetadata,
    list: &str,
    overwritten: &Overwritten,
) -> Result<Arc<Served>, Error> {
    let sources = format!("{list}{}", overwritten.digest());
    let key = format!("{:?} {} {sources}", table.uuid(), site.location.url());
    let read = async move {
        let _permit = api.conversions.acquire(&Party::current(), 1).await;
        let all = Box::pin(source_manifests(api, site, table, list, overwritten)).await?;
        let mut served = Served { sources, n_manifests: all.len(), ..Served::default() };
        for SourceManifest { listed, files } in &all {
            let manifest = &listed.manifest;
            served.has_delete_files |= manifest.has_deletes && !manifest.is_empty();
            if !needs_copy(listed) {
                let key = key_in(site.location.bucket(), &manifest.path);
                served.other_files.extend(key.map(name_of));
            }
            if manifest.has_deletes {
                served.other_files.extend_from_slice(&files.live);
            } else {
                served.data_files.extend_from_slice(&files.live);
            }
        }
        let sort = move || {
            for files in [&mut served.data_files, &mut served.other_files] {
                // The stable sort merges the manifests' sorted runs.
                files.sort();
                files.shrink_to_fit();
            }
            Ok(Arc::new(served))
        };
        on_own_thread(list, sort).await
    };
    api.served.get_or_insert_async(&key, Box::pin(read)).await
}

/// A snapshot of an Iceberg table as recipients get it without its history.
pub(crate) struct ServedSnapshot {
    pub(super) served: Arc<Served>,
    pub(super) overwritten: Overwritten,
    /// The folder in which its manifests are served.
    pub(super) folder: Location,
    /// `None` if the copies list the stored data and delete files.
    pub(crate) replaced: Option<Replaced>,
}

pub(crate) struct Replaced {
    pub(crate) version: SourceVersion,
    /// The schema whose columns the replacements have.
    pub(super) schema_id: i32,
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
        let row = view.entry_for_recipients(&forms.table)?;
        let locations = row.map(|(_, row)| TableLocations::of(&row)).unwrap_or_default();
        let overwritten = Box::pin(Overwritten::list(site, &locations)).await.map_err(unnamed)?;
        let served = match served(api, site, table, list, &overwritten).await {
            Err(error) if error.kind == Kind::Forbidden => return Err(error),
            read => if_readable(read).map_err(unnamed)?,
        };
        let Some(served) = served else {
            return Ok(None);
        };
        let folder = folder_of(site.location, list)?;
        let Some(evidence) = Evidence::of(view, &forms.table, table, served.has_delete_files)
        else {
            return Ok(Some(Self { served, overwritten, folder, replaced: None }));
        };
        let Some(last) = last_version_with(api, view, &forms.table, snapshot.id).await? else {
            return Ok(None);
        };
        let version =
            SourceVersion::of_iceberg(last.number, &served.sources, last.schema_id, evidence);
        let files = forms.replacements(&version).await.map_err(unreplaced)?;
        if files.is_empty() && !served.has_delete_files {
            return Ok(Some(Self { served, overwritten, folder, replaced: None }));
        }
        let key = format!("{}-replaced{}", folder.key(), files.digest());
        let folder = Location::new(folder.bucket(), &key)?;
        let replaced = Some(Replaced { version, schema_id: last.schema_id, files });
        Ok(Some(Self { served, overwritten, folder, replaced }))
    }

    /// Whether recipients get the table's delete files, instead of replacements.
    pub(super) fn serves_delete_files(&self) -> bool {
        self.served.has_delete_files && self.replaced.is_none()
    }
}

impl OpenedFiles for ServedSnapshot {
    fn has_file(&self, key: &str) -> bool {
        let generated = split_generated(key)
            .and_then(|(folder, rest)| rest.split_once('/').map(|(_variant, name)| (folder, name)));
        if let Some((folder, name)) = generated.or_else(|| key.rsplit_once('/'))
            && folder == self.folder.key()
        {
            return name == LIST || number_in(name).is_some_and(|at| at < self.served.n_manifests);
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

#[cfg(test)]
mod tests {
    use super::*;

    fn folder() -> Location {
        let location = Location::parse("s3://lake/t").unwrap();
        folder_of(&location, "s3://lake/t/metadata/snap-1.avro").unwrap()
    }

    /// A node authorises reads of copies that another node wrote, so all releases must name them
    /// alike.
    #[test]
    fn golden() {
        let expected = include_str!("../../tests/data/v1/current-snapshot.txt");
        assert_eq!(folder().url(), format!("{}-added", expected.trim_end()));
    }

    #[test]
    fn manifests_open_only_in_the_folder_of_the_snapshot() {
        let served = Arc::new(Served { n_manifests: 2, ..Served::default() });
        let snapshot = ServedSnapshot {
            served,
            overwritten: Overwritten::default(),
            folder: folder(),
            replaced: None,
        };
        let has = |rest: &str| snapshot.has_file(&format!("{}{rest}", folder().key()));
        for own in ["/list.avro", "/1.avro", "/.lakeport-generated/s2-0/1.avro"] {
            assert!(has(own), "{own}");
        }
        for other in ["/2.avro", "/x/1.avro", "-replaced/1.avro", ".avro"] {
            assert!(!has(other), "{other}");
        }
    }
}
