//! A version of a Delta table that is converted in memory, because the store can't keep its manifests.
//!
//! Each manifest is named after the version and the hash of its bytes. Any node can convert that
//! version again, and serves a file only if the hash matches.

use super::record::Record;
use crate::converted::ConvertedFiles;
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Location, on_own_thread};
use lakeport_catalog::protocol::key_in;
use lakeport_gateway::{GENERATED_FOLDER, split_generated};
use lakeport_iceberg_format::{FileError, ManifestList};
use lakeport_table_read::{
    Body, ListFrom, ListPage, ObjectFacts, Payload, SourceEncryption, StoreError, TableStore,
    WriteMode,
};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size limit for the manifests of one version, which allows a few hundred thousand files.
const MANIFESTS_BYTES_MAX: u64 = 64 << 20;
const CACHE_BYTES: u64 = 192 << 20;
/// After this time the Parquet footers are read again, which fails if their key was revoked.
const KEPT: Duration = Duration::from_secs(600);

/// The Iceberg metadata of one version.
pub(crate) struct Conversion {
    pub(crate) record: Record,
    /// The manifests and their list, by key.
    files: HashMap<String, Bytes>,
    made: Instant,
}

#[derive(Clone)]
pub(crate) struct ByBytes;

impl Weighter<String, Arc<Conversion>> for ByBytes {
    fn weight(&self, _: &String, conversion: &Arc<Conversion>) -> u64 {
        // The record's size is estimated from the largest manifest, since both contain the schema.
        let files = conversion.files.values().map(Bytes::len);
        let record = files.clone().max().unwrap_or(0).min(1 << 20);
        (4_096 + 8 * record + files.sum::<usize>()) as u64
    }
}

/// The cache key is the URL that the record would have.
pub(crate) type Conversions = Cache<String, Arc<Conversion>, ByBytes>;

pub(crate) fn new_conversions() -> Conversions {
    // Few expected items give a single shard, which has room for the largest.
    Cache::with_weighter(32, CACHE_BYTES, ByBytes)
}

/// Parses the Delta version from the key of a generated manifest.
pub(crate) fn generated_version(key: &str) -> Option<u64> {
    let (version, _) = split_generated(key)?.1.split_once('/')?;
    version.parse().ok()
}

impl Conversion {
    pub(crate) fn refused(why: String) -> Self {
        Self { record: Record::refused(why), files: HashMap::new(), made: Instant::now() }
    }

    /// Names the files in `written` by their hashes, in the generated folder of `location`.
    pub(crate) async fn of(
        mut converted: ConvertedFiles,
        written: &InMemory,
        location: &Location,
        version: u64,
    ) -> Result<Self, Error> {
        let folder = location.join(&format!("{GENERATED_FOLDER}/{version}"))?;
        let written = std::mem::take(&mut *written.0.lock());
        let name = move || {
            let mut files = HashMap::new();
            let manifests = std::mem::take(&mut converted.manifests);
            let bucket = folder.bucket();
            let find = |uri: &str| {
                let found = key_in(bucket, uri).and_then(|key| written.get(key));
                found
                    .cloned()
                    .ok_or_else(|| FileError::Invalid { what: format!("{uri} was not generated") })
            };
            let mut keep = |bytes: Bytes| {
                let name = format!("{}.avro", &blake3::hash(&bytes).to_hex()[..32]);
                files.insert(format!("{}/{name}", folder.key()), bytes);
                format!("{}/{name}", folder.url())
            };
            let snapshot = &mut converted.metadata["snapshots"][0];
            let list = find(snapshot["manifest-list"].as_str().unwrap_or_default())?;
            let mut all = Vec::new();
            for manifest in manifests {
                let mut listed = manifest.listed;
                listed.manifest.path = keep(find(&listed.manifest.path)?);
                all.push(listed);
            }
            let head = ManifestList {
                format_version: 2,
                snapshot_id: snapshot["snapshot-id"].as_i64().unwrap_or_default(),
                parent_id: None,
                sequence_number: snapshot["sequence-number"].as_i64().unwrap_or_default(),
            };
            let mut sync = [0; 16];
            sync.copy_from_slice(&blake3::hash(&list).as_bytes()[..16]);
            snapshot["manifest-list"] = keep(head.write(&all, sync)?.into()).into();
            Ok(Self { record: converted.into(), made: Instant::now(), files })
        };
        on_own_thread(&location.url(), name).await
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.made.elapsed() > KEPT
    }

    pub(crate) fn file(&self, key: &str) -> Option<Bytes> {
        self.files.get(key).cloned()
    }
}

/// A write-only store that collects the files of one conversion, up to a size limit.
#[derive(Default)]
pub(crate) struct InMemory(Mutex<HashMap<String, Bytes>>);

fn not_found<T>(key: &str) -> Result<T, StoreError> {
    let key = key.to_owned();
    Err(StoreError::NotFound { key })
}

#[async_trait]
impl TableStore for InMemory {
    async fn head(&self, _: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        not_found(key)
    }

    async fn read(
        &self,
        _: &str,
        key: &str,
        _: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        not_found(key)
    }

    async fn list(&self, _: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        Ok(ListPage::default())
    }

    async fn encryption(&self, _: &str, key: &str) -> Result<SourceEncryption, StoreError> {
        not_found(key)
    }

    async fn write(
        &self,
        _: &str,
        key: &str,
        payload: Payload,
        _: WriteMode,
    ) -> Result<(), StoreError> {
        let used: usize = self.0.lock().values().map(Bytes::len).sum();
        let left = MANIFESTS_BYTES_MAX.saturating_sub(used as u64);
        let bytes = payload.collect(key, left).await;
        let bytes = bytes.map_err(|_| StoreError::Unavailable {
            what: "the table's manifests can't be stored, and are too large for memory".to_owned(),
        })?;
        self.0.lock().insert(key.to_owned(), bytes);
        Ok(())
    }

    async fn delete_all(&self, _: &str, keys: &[String]) -> Result<(), StoreError> {
        self.0.lock().retain(|key, _| !keys.contains(key));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::generated_version;

    #[test]
    fn a_generated_key_names_its_version() {
        let version = |rest: &str| generated_version(&format!("t/.lakeport-shared/{rest}"));
        assert_eq!(version(".lakeport-generated/7/00.avro"), Some(7));
        for other in ["7/00.avro", "x.lakeport-generated/7/00.avro", ".lakeport-generated/7"] {
            assert_eq!(version(other), None, "{other}");
        }
    }
}
