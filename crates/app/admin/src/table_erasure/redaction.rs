//! Replaces the metadata files that describe the rows of deleted data files.
//!
//! **Invariant:** a replacement keeps the time of its file, which is the time of a Delta version.

use super::{PAGE, Run, unavailable};
use crate::error::AdminError;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_iam::Action;
use lakeport_object::{Exemption, ListObjects, ObjectInfo, PutRequest, RetainedName};
use lakeport_proto::index::Origin;
use lakeport_table_read::low_level::split_uri;
use lakeport_table_read::{StoreError, TableRef};
use lakeport_table_write::MetadataFile;
use lakeport_types::ObjectKey;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// What is known of the data files.
#[derive(Default)]
struct Files {
    hasher: RandomState,
    /// The hashes of the keys that exist.
    existing: HashSet<u64>,
    /// By their hashes, whether partitions still have a file.
    partitions: HashMap<u64, bool>,
}

impl Run<'_> {
    async fn list(
        &self,
        folder: &TableRef,
        next: &mut Option<String>,
    ) -> Result<Option<Vec<ObjectInfo>>, AdminError> {
        let Some(after) = next.take() else { return Ok(None) };
        let page = self
            .admin
            .engine
            .list_objects(&ListObjects {
                after,
                ..ListObjects::new(&self.bucket, folder.key(""), PAGE)
            })
            .await?;
        *next = page.next_after;
        Ok(Some(page.objects))
    }

    pub(super) async fn redact_all(
        &mut self,
        folder: &TableRef,
        is_delta: bool,
    ) -> Result<(), AdminError> {
        let mut files = Files::default();
        let mut known = HashSet::new();
        let mut failures = (0, String::new());
        // Metadata is listed before the data files, so that a file which it names is either found, or deleted.
        for pass in 0..3 {
            let mut next = Some(String::new());
            while let Some(page) = self.list(folder, &mut next).await? {
                for object in page {
                    let hash = files.hasher.hash_one(&object.key);
                    match (
                        pass,
                        object.key.strip_prefix(&folder.key("")).and_then(MetadataFile::of),
                    ) {
                        (0, Some(_)) => drop(known.insert(hash)),
                        (1, _) => drop(files.existing.insert(hash)),
                        (2, Some(kind)) if known.contains(&hash) => {
                            match self.redact(folder, is_delta, &object, kind, &mut files).await? {
                                Ok(is_changed) => self.done.redacted_files += u64::from(is_changed),
                                Err(why) => {
                                    failures = (failures.0 + 1, format!("'{}' ({why})", object.key))
                                }
                            }
                        }
                        _ => {}
                    }
                }
            }
        }
        let cleanup = if is_delta {
            "have a writer clean up the log"
        } else {
            "let the removal of unreferenced files delete the old manifests"
        };
        let (n_failed, example) = failures;
        let n_empty = files.partitions.values().filter(|has_file| !**has_file).count();
        self.done.left.extend((n_failed > 0).then(|| {
            format!("statistics in {n_failed} metadata files, such as {example}: {cleanup}")
        }));
        self.done.left.extend((n_empty > 0).then(|| format!("the values of {n_empty} partitions that are now empty, in the entries of their deleted files: {cleanup}")));
        Ok(())
    }

    /// Returns whether the file has changed. The inner error says why this one can't.
    async fn redact(
        &self,
        folder: &TableRef,
        is_delta: bool,
        object: &ObjectInfo,
        kind: MetadataFile,
        files: &mut Files,
    ) -> Result<Result<bool, String>, AdminError> {
        let table = self.admin.tables.files_in(folder.clone());
        let object_key = object.key.clone();
        let folder = folder.clone();
        let names = self.admin.gateway.file_names().clone();
        let mut own = std::mem::take(files);
        let is_manifest = kind == MetadataFile::IcebergManifest;
        let work = move || {
            let mut is_erased = |path: &str, partition: &[u8]| {
                let key = match split_uri(path).filter(|_| is_manifest) {
                    Some((bucket, key)) => (bucket == folder.bucket)
                        .then(|| names.key_of(bucket, key).unwrap_or_else(|| key.to_owned())),
                    None => folder.resolve(path).ok(),
                };
                let exists = |key: &String| own.existing.contains(&own.hasher.hash_one(key));
                // Some writers don't escape paths.
                let is_gone = key
                    .is_some_and(|key| key.starts_with(&folder.key("")) && !exists(&key))
                    && !exists(&folder.key(path));
                if !partition.is_empty() && is_manifest != is_delta {
                    *own.partitions.entry(own.hasher.hash_one(partition)).or_default() |= !is_gone;
                }
                is_gone
            };
            (kind.redact(&table, &object_key, &mut is_erased), own)
        };
        let redacted;
        (redacted, *files) = tokio::task::spawn_blocking(work).await.map_err(unavailable)?;
        match redacted {
            Err(why) => {
                return match why.downcast_ref::<StoreError>() {
                    Some(StoreError::NotFound { .. }) => Ok(Ok(false)),
                    Some(StoreError::Unavailable { .. }) => Err(unavailable(why)),
                    _ => Ok(Err(why.to_string())),
                };
            }
            Ok(None) => return Ok(Ok(false)),
            Ok(Some(_)) if self.admin.engine.is_locked(object) => {
                return Ok(Err("Object Lock protects it".to_owned()));
            }
            Ok(Some(_)) if kind == MetadataFile::DeltaChecksum => self.delete(object).await?,
            Ok(Some(new)) => self.replace(object, new.into()).await?,
        }
        Ok(Ok(true))
    }

    async fn replace(&self, old: &ObjectInfo, bytes: Bytes) -> Result<(), AdminError> {
        self.authorize(Action::PutObject, &old.key).await?;
        let engine = &self.admin.engine;
        let bucket = &self.bucket;
        let source = self
            .admin
            .tables
            .table_store()
            .encryption(bucket.name.as_str(), &old.key)
            .await
            .map_err(unavailable)?;
        let mut request = PutRequest::new(
            bucket,
            ObjectKey::new(old.key.as_str()).map_err(unavailable)?,
            &old.owner,
            Some(bytes.len() as u64),
        );
        request.meta.encryption =
            engine.server_encryption(bucket, &old.key, &source).await.map_err(unavailable)?;
        // A log cleanup may have deleted it meanwhile, and it must not come back.
        request.precondition.if_match = vec![old.etag.clone()];
        let origin = Origin { modified_ms: old.modified.0, ..Origin::default() };
        engine
            .put_from(request, stream::iter([Ok(bytes)]).boxed(), Exemption::Quota, Some(origin))
            .await
            .map_err(unavailable)?;
        // A pinned share would keep the old one, although the new one serves it as well.
        engine.release_retained(bucket, &[RetainedName::from(old)]).await?;
        Ok(())
    }
}
