//! Reads, writes and deletes the stored copies of manifests.

use bytes::Bytes;
use lakeport_catalog::extension::{
    Eraser, Error, Location, MANIFESTS_MAX, Site, delete_exact_version,
};
use lakeport_catalog::protocol::key_in;
use lakeport_gateway::SESSION_TTL;
use lakeport_iceberg_format::{ListedManifest, ManifestCounts, ManifestFile};
use lakeport_object::{
    Exemption, GetRequest, ListObjects, ObjectInfo, PutRequest, ReadView, SourceEncryption, body_of,
};
use lakeport_types::ObjectKey;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// The folder of the copies, in the table's location.
pub(super) const FOLDER: &str = ".lakeport-current";
/// How long copies are kept after newer ones were written: the lifetime of credentials, plus a
/// margin for clock skew.
const KEPT: Duration = SESSION_TTL.saturating_add(Duration::from_hours(2));
/// The name of the user metadata that holds a copy's [`ListEntry`].
const LIST_ENTRY: &str = "lakeport-list-entry";
/// The size of a listing's page, which is also the engine's limit for one batch delete.
const PAGE: u16 = 1_000;

/// The fields of a copy's entry in a manifest list. They are stored with the copy, so that a later list needs neither its
/// bytes nor those of its sources. User metadata is not encrypted, so they include no value of the table.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ListEntry {
    spec_id: Option<i32>,
    files: i64,
    rows: i64,
    sequence_number: i64,
    min_sequence_number: i64,
    first_row_id: Option<i64>,
    /// Whether the partition summaries of its only source still hold.
    keeps_summaries: bool,
}

impl ListEntry {
    pub(super) fn of(copy: &ListedManifest) -> Self {
        let counts = copy.counts.unwrap_or_default();
        Self {
            spec_id: copy.manifest.spec_id,
            files: counts.files[0],
            rows: counts.rows[0],
            sequence_number: copy.manifest.sequence_number,
            min_sequence_number: copy.min_sequence_number,
            first_row_id: copy.manifest.first_row_id,
            keeps_summaries: copy.partitions.is_some(),
        }
    }

    /// Completes the entry, except for its path and its snapshot.
    fn listed(&self, len: u64, source: &ListedManifest) -> ListedManifest {
        ListedManifest {
            manifest: ManifestFile {
                spec_id: self.spec_id,
                sequence_number: self.sequence_number,
                n_live_files: u64::try_from(self.files).ok(),
                first_row_id: self.first_row_id,
                ..ManifestFile::default()
            },
            len: len.cast_signed(),
            min_sequence_number: self.min_sequence_number,
            counts: Some(ManifestCounts { files: [self.files, 0, 0], rows: [self.rows, 0, 0] }),
            partitions: source.partitions.clone().filter(|_| self.keeps_summaries),
        }
    }
}

fn object_key(key: &str) -> Result<ObjectKey, Error> {
    ObjectKey::new(key).map_err(|error| Error::invalid(error.to_string()))
}

/// Returns the list entry of a stored copy of data manifests, whose first is `source`. Returns `None` if the copy is missing,
/// or was written before `since_ms`.
pub(super) async fn find_entry(
    site: Site<'_>,
    location: &Location,
    source: &ListedManifest,
    since_ms: u64,
) -> Option<ListedManifest> {
    let request = GetRequest::new(site.bucket, object_key(location.key()).ok()?);
    let info = site.engine.head(&request).await.ok()?.info;
    if info.modified.0 < since_ms {
        return None;
    }
    let (_, json) = info.user_metadata.iter().find(|(name, _)| name == LIST_ENTRY)?;
    Some(serde_json::from_str::<ListEntry>(json).ok()?.listed(info.size, source))
}

/// Reads a stored copy. Returns `None` if it must be made again.
pub(super) async fn read_copy(site: Site<'_>, location: &Location, len: usize) -> Option<Bytes> {
    let request = GetRequest::new(site.bucket, object_key(location.key()).ok()?);
    let body = site.engine.get(&request).await.ok()?.body;
    body.collect(len as u64).await.ok().filter(|bytes| bytes.len() == len)
}

/// Writes a copy with the encryption of its originals, if the bucket's policy allows that.
pub(super) async fn put(
    site: Site<'_>,
    location: &Location,
    bytes: Bytes,
    originals: &[&str],
    entry: Option<ListEntry>,
) -> Result<(), Error> {
    let failed = |error: lakeport_object::Error| Error::of_file(&error, &location.url());
    let engine = site.engine;
    let bucket = site.bucket;
    let retained = bucket.with_view(ReadView::WITH_RETAINED);
    let mut source = SourceEncryption::default();
    for original in originals {
        let original = object_key(key_in(site.location.bucket(), original).unwrap_or_default())?;
        let original = engine.head(&GetRequest::new(&retained, original)).await;
        source.merge(SourceEncryption::of(original.map_err(failed)?.info.encryption.as_ref()));
    }
    let size = Some(bytes.len() as u64);
    let mut request = PutRequest::new(bucket, object_key(location.key())?, site.owner, size);
    request.meta.encryption = engine.server_encryption(bucket, location.key(), &source).await?;
    let entry = entry.and_then(|entry| serde_json::to_string(&entry).ok());
    request.meta.user_metadata.extend(entry.map(|json| (LIST_ENTRY.to_owned(), json)));
    let written = engine.put_exempt(request, body_of(bytes), Exemption::Bookkeeping);
    let written = written.await.map_err(failed)?;
    let eraser = Eraser { engine, bucket, owner: site.owner };
    let former = 0..=written.commit_order.saturating_sub(1);
    if eraser.keeps_versions()
        && let Err(error) = Box::pin(eraser.file(location.key(), former)).await
    {
        tracing::warn!(%error, "failed to delete old versions of a manifest copy");
    }
    Ok(())
}

/// Lists a folder, and stops after the page that exceeds [`MANIFESTS_MAX`] objects.
pub(super) async fn objects(site: Site<'_>, folder: &Location) -> Result<Vec<ObjectInfo>, Error> {
    let mut request = ListObjects::new(site.bucket, format!("{}/", folder.key()), PAGE.into());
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

/// Returns what a key in `root` is deleted with: its snapshot's folder, or else only itself.
fn unit_of<'a>(root: &str, key: &'a str) -> &'a str {
    let folder = key.rsplit_once('/').map(|(folder, _)| folder);
    folder.filter(|folder| folder.len() > root.len()).unwrap_or(key)
}

/// Selects the units that a newer one superseded more than [`KEPT`] ago. `written` has the time of each.
fn superseded<'a>(written: &HashMap<&'a str, u64>, now_ms: u64) -> HashSet<&'a str> {
    let is_old = |ms: &u64| Duration::from_millis(now_ms.saturating_sub(*ms)) > KEPT;
    let newest_old = written.values().copied().filter(is_old).max().unwrap_or(0);
    written.iter().filter(|(_, ms)| **ms < newest_old).map(|(unit, _)| *unit).collect()
}

/// Deletes the superseded copies, except for those with the `needed` keys. A shared copy that another snapshot still
/// needs is written again when it is read.
pub(super) async fn delete_old_copies(
    site: Site<'_>,
    needed: &HashSet<&str>,
    now_ms: u64,
) -> Result<(), Error> {
    let root = site.location.join(FOLDER)?;
    let all = objects(site, &root).await?;
    let mut written = HashMap::<&str, u64>::new();
    for object in &all {
        let last_ms = written.entry(unit_of(root.key(), &object.key)).or_default();
        *last_ms = object.modified.0.max(*last_ms);
    }
    let old = superseded(&written, now_ms);
    let is_unneeded = |object: &&ObjectInfo| {
        old.contains(unit_of(root.key(), &object.key)) && !needed.contains(object.key.as_str())
    };
    let items = Vec::from_iter(all.iter().filter(is_unneeded).filter_map(delete_exact_version));
    for items in items.chunks(PAGE.into()) {
        // A copy that is locked, or was written again meanwhile, stays.
        let deleted = site.engine.delete_many(site.bucket, items.to_vec(), site.owner).await;
        deleted.map_err(|error| Error::of_file(&error, &root.url()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_iceberg_format::FieldSummary;

    /// Entries that a released version stored must stay readable.
    #[test]
    fn golden() {
        let json = include_str!("../../tests/data/v1/list-entry.json").trim_end();
        let entry: ListEntry = serde_json::from_str(json).unwrap();
        let partitions = Some(vec![FieldSummary::default()]);
        let listed = entry.listed(900, &ListedManifest { partitions, ..ListedManifest::default() });
        assert_eq!(listed.counts, Some(ManifestCounts { files: [2, 0, 0], rows: [30, 0, 0] }));
        assert_eq!(serde_json::to_string(&ListEntry::of(&listed)).unwrap(), json);
    }

    #[test]
    fn a_copy_is_kept_until_a_newer_one_is_old() {
        assert_eq!(unit_of("t/c", "t/c/1-added/0.avro"), "t/c/1-added");
        assert_eq!(unit_of("t/c", "t/c/ab.avro"), "t/c/ab.avro");
        let hour = 3_600_000;
        let written = HashMap::from([("a", hour), ("b", 10 * hour), ("c", 11 * hour)]);
        assert!(superseded(&written, 13 * hour).is_empty());
        assert_eq!(superseded(&written, 13 * hour + 1), HashSet::from(["a"]));
        assert_eq!(superseded(&written, 99 * hour), HashSet::from(["a", "b"]));
    }
}
