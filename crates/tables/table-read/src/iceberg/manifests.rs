//! Reads manifest lists and manifests, from the [cache](super::file_cache) where the files have one.

use super::file_cache::is_in_revision;
use super::files::{Files, explain};
use crate::error::Error;
use crate::limits::MANIFESTS_MAX;
use crate::store::ObjectFacts;
use lakeport_iceberg_format::{
    DecodedManifest, Entry, ManifestFile, ManifestReader, Snapshot, read_manifest_list,
};
use std::sync::Arc;

/// A manifest with fewer files is *small*: opening it costs more than its entries do.
const SMALL_FILES: u64 = 32;
/// The most bytes of a cached manifest, decompressed.
const CACHED_BYTES_MAX: usize = 256 * 1024;

/// The entries of a manifest list.
pub(crate) type ManifestList = Arc<[ManifestFile]>;

struct CachedList {
    object: ObjectFacts,
    manifests: ManifestList,
}

pub(super) fn is_small(manifest: &ManifestFile) -> bool {
    manifest.n_live_files.is_some_and(|n_files| n_files < SMALL_FILES)
}

/// Approximate bytes of memory.
pub(super) fn memory_of(manifests: &[ManifestFile]) -> usize {
    manifests.iter().map(|manifest| manifest.path.len() + 128).sum()
}

/// Returns the manifests of a snapshot. A cached list is used only while its object can be read.
pub fn manifests_of(files: &Files, snapshot: &Snapshot) -> Result<ManifestList, Error> {
    let Some(uri) = snapshot.manifest_list() else {
        return Ok(snapshot.manifests().into_iter().map(ManifestFile::without_list).collect());
    };
    let bucket = files.table.bucket.as_str();
    let key = files.key(uri)?;
    let name = (bucket, key);
    let known = files.cache.as_ref().and_then(|cache| cache.get::<CachedList>(&name));
    if let Some(known) = known.filter(|known| files.can_read(bucket, &known.object)) {
        return Ok(Arc::clone(&known.manifests));
    }
    let (object, body) = files.open_key(bucket, key)?;
    let manifests = read_manifest_list(body, MANIFESTS_MAX).map_err(|error| explain(uri, error))?;
    let manifests = ManifestList::from(manifests);
    if let Some(cache) = &files.cache {
        let list = CachedList { object, manifests: Arc::clone(&manifests) };
        cache.insert(&name, Arc::new(list), memory_of(&manifests));
    }
    Ok(manifests)
}

/// Returns `None` for a manifest that is not to be cached.
fn decoded(files: &Files, manifest: &ManifestFile) -> Result<Option<Arc<DecodedManifest>>, Error> {
    let key = files.key(&manifest.path)?;
    let Some(cache) = files.cache.as_ref().filter(|_| is_small(manifest) && is_in_revision(key))
    else {
        return Ok(None);
    };
    let name = (&files.table.bucket, key, manifest.added_snapshot_id, manifest.spec_id);
    if let Some(known) = cache.get(&name) {
        return Ok(Some(known));
    }
    let read = ManifestReader::open(files.open(&manifest.path)?, manifest)
        .and_then(|reader| reader.decode(CACHED_BYTES_MAX));
    let read = read.map_err(|error| explain(&manifest.path, error))?.map(Arc::new);
    if let Some(read) = &read {
        cache.insert(&name, Arc::clone(read), read.memory_bytes());
    }
    Ok(read)
}

/// Passes on the entries of a manifest with its partition spec, until `each` returns `false`. Returns whether it never did.
pub(super) fn for_each_entry(
    files: &Files,
    manifest: &ManifestFile,
    mut each: impl FnMut(i32, Entry<'_>) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let explain = |error| explain(&manifest.path, error);
    if let Some(decoded) = decoded(files, manifest)? {
        for entry in decoded.entries(manifest) {
            if !each(decoded.spec_id(), entry.map_err(explain)?)? {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    let body = files.open(&manifest.path)?;
    let mut reader = ManifestReader::open(body, manifest).map_err(explain)?;
    let spec_id = reader.spec_id();
    while let Some(entry) = reader.next_entry().map_err(explain)? {
        if !each(spec_id, entry)? {
            return Ok(false);
        }
    }
    Ok(true)
}
