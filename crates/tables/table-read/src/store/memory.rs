use super::{Body, ListFrom, ListPage, ObjectFacts, Payload, StoreError, TableStore, WriteMode};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_env::{Clock, SystemClock};
use lakeport_kms::{EncryptionTarget, SourceEncryption, Sse};
use lakeport_proto::index::LogRevision;
use lakeport_types::TimestampMs;
use lakeport_types::delta_log::{log_folder, log_of_file};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicU64, Ordering};

type Objects = BTreeMap<(String, String), (ObjectFacts, Bytes)>;

/// Objects in memory, for tests. Counts what is asked of it.
#[derive(Default)]
pub struct MemoryTableStore {
    objects: Mutex<Objects>,
    /// By the identity of the object.
    encryption: Mutex<BTreeMap<u64, Sse>>,
    revoked: Mutex<Vec<Sse>>,
    /// By bucket and folder.
    log_revisions: Mutex<BTreeMap<(String, String), LogRevision>>,
    writes: AtomicU64,
    reads: AtomicU64,
    lists: AtomicU64,
    encryption_lookups: AtomicU64,
}

impl MemoryTableStore {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn put(&self, bucket: &str, key: &str, bytes: impl Into<Bytes>, modified: TimestampMs) {
        self.insert(&mut self.objects.lock(), bucket, key, bytes.into(), modified);
    }

    fn insert(
        &self,
        objects: &mut Objects,
        bucket: &str,
        key: &str,
        bytes: Bytes,
        modified: TimestampMs,
    ) {
        let identity = self.writes.fetch_add(1, Ordering::Relaxed) + 1;
        let size = bytes.len() as u64;
        let facts = ObjectFacts { key: key.to_owned(), size, modified, identity };
        let replaced = objects.insert((bucket.to_owned(), key.to_owned()), (facts, bytes));
        if replaced.is_some() {
            self.count(bucket, key, |revision| revision.overwrites += 1);
        }
    }

    fn count(&self, bucket: &str, key: &str, change: impl FnOnce(&mut LogRevision)) {
        if let Some(folder) = log_of_file(key) {
            let log = (bucket.to_owned(), folder.to_owned());
            change(self.log_revisions.lock().entry(log).or_default());
        }
    }

    /// Zeroes the bytes of an object without writing it, so that only a read notices.
    pub fn corrupt(&self, bucket: &str, key: &str) {
        let name = (bucket.to_owned(), key.to_owned());
        if let Some((_, bytes)) = self.objects.lock().get_mut(&name) {
            *bytes = vec![0; bytes.len()].into();
        }
    }

    /// Records that an existing object is encrypted.
    pub fn encrypt(&self, bucket: &str, key: &str, sse: Sse) {
        if let Ok((facts, _)) = self.find(bucket, key) {
            self.encryption.lock().insert(facts.identity, sse);
        }
    }

    /// Makes all reads of objects with this encryption fail.
    pub fn revoke(&self, sse: Sse) {
        self.revoked.lock().push(sse);
    }

    /// How an object is recorded to be encrypted.
    pub fn sse(&self, bucket: &str, key: &str) -> Option<Sse> {
        let (facts, _) = self.find(bucket, key).ok()?;
        self.encryption.lock().get(&facts.identity).cloned()
    }

    pub fn delete(&self, bucket: &str, key: &str) {
        let mut objects = self.objects.lock();
        if objects.remove(&(bucket.to_owned(), key.to_owned())).is_some() {
            self.count(bucket, key, |revision| revision.deletes += 1);
        }
    }

    pub fn get(&self, bucket: &str, key: &str) -> Option<Bytes> {
        self.find(bucket, key).ok().map(|(_, bytes)| bytes)
    }

    /// All keys of a bucket that begin so.
    pub fn keys(&self, bucket: &str, prefix: &str) -> Vec<String> {
        let objects = self.objects.lock();
        let keys = objects.keys().filter(|(b, key)| b == bucket && key.starts_with(prefix));
        keys.map(|(_, key)| key.clone()).collect()
    }

    /// Reads of objects so far.
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Listings so far.
    pub fn lists(&self) -> u64 {
        self.lists.load(Ordering::Relaxed)
    }

    /// Calls of [`TableStore::encryption`] so far.
    pub fn encryption_lookups(&self) -> u64 {
        self.encryption_lookups.load(Ordering::Relaxed)
    }

    fn find(&self, bucket: &str, key: &str) -> Result<(ObjectFacts, Bytes), StoreError> {
        let found = self.objects.lock().get(&(bucket.to_owned(), key.to_owned())).cloned();
        found.ok_or_else(|| StoreError::NotFound { key: format!("{bucket}/{key}") })
    }
}

#[async_trait]
impl TableStore for MemoryTableStore {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        self.find(bucket, key).map(|(facts, _)| facts)
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let (facts, bytes) = self.find(bucket, key)?;
        if self.sse(bucket, key).is_some_and(|sse| self.revoked.lock().contains(&sse)) {
            return Err(StoreError::unavailable("the master key is revoked"));
        }
        let range = range.unwrap_or(0..facts.size);
        let range = range.start..range.end.min(facts.size);
        if range.start > range.end {
            return Err(StoreError::Range { size: facts.size });
        }
        let at = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        let bytes = bytes.slice(at(range.start)..at(range.end));
        Ok((facts, range, stream::iter([Ok(bytes)]).boxed()))
    }

    async fn list(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        self.lists.fetch_add(1, Ordering::Relaxed);
        let objects = self.objects.lock();
        let bucket = request.bucket.to_owned();
        let after = request.after.max(request.prefix).to_owned();
        let from = if request.after < request.prefix {
            Bound::Included((bucket, after))
        } else {
            Bound::Excluded((bucket, after))
        };
        let mut page = ListPage::default();
        if let Some(folder) = log_folder(request.prefix) {
            let log = (request.bucket.to_owned(), folder.to_owned());
            page.log_revision = self.log_revisions.lock().get(&log).copied().unwrap_or_default();
        }
        for ((bucket, key), (facts, _)) in objects.range((from, Bound::Unbounded)) {
            let Some(rest) = key.strip_prefix(request.prefix) else {
                break;
            };
            if bucket != request.bucket {
                break;
            }
            if !request.is_recursive && rest.contains('/') {
                continue;
            }
            if page.objects.len() == request.max as usize {
                page.next_after = page.objects.last().map(|o| o.key.clone());
                break;
            }
            page.objects.push(facts.clone());
        }
        Ok(page)
    }

    async fn encryption(&self, bucket: &str, key: &str) -> Result<SourceEncryption, StoreError> {
        self.encryption_lookups.fetch_add(1, Ordering::Relaxed);
        self.find(bucket, key)?;
        Ok(SourceEncryption::of_sse(self.sse(bucket, key).as_ref()))
    }

    async fn write(
        &self,
        bucket: &str,
        key: &str,
        payload: Payload,
        mode: WriteMode,
    ) -> Result<(), StoreError> {
        let sse = match payload.source.derive(&EncryptionTarget::default()) {
            Err(_) if mode == WriteMode::Bookkeeping => None,
            derived => derived?,
        };
        let bytes = payload.collect(key, u64::MAX).await?;
        let mut objects = self.objects.lock();
        if mode == WriteMode::Create && objects.contains_key(&(bucket.to_owned(), key.to_owned())) {
            let key = key.to_owned();
            return Err(StoreError::Exists { key });
        }
        self.insert(&mut objects, bucket, key, bytes, SystemClock::new().wall());
        drop(objects);
        if let Some(sse) = sse {
            self.encrypt(bucket, key, sse);
        }
        Ok(())
    }

    async fn delete_all(&self, bucket: &str, keys: &[String]) -> Result<(), StoreError> {
        keys.iter().for_each(|key| self.delete(bucket, key));
        Ok(())
    }
}
