//! Files of an Iceberg table, which are named by URIs.

use bytes::Bytes;
use lakeport_table_read::low_level::split_uri;
use lakeport_table_read::{Payload, SourceEncryption, StoreError, TableStore, WriteMode};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Reads manifests and creates files. It records what it created, so that the caller can delete what no commit needs.
///
/// A new file takes the encryption of all that was read or inherited before it.
pub struct FileIo {
    store: Arc<dyn TableStore>,
    created: Arc<Mutex<Vec<String>>>,
    source: Mutex<SourceEncryption>,
}

/// The largest manifest or manifest list that is read. Writers close a manifest at about 8 MiB.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

fn split(uri: &str) -> Result<(&str, &str), StoreError> {
    split_uri(uri).ok_or_else(|| StoreError::NotFound { key: uri.to_owned() })
}

impl FileIo {
    pub fn new(store: Arc<dyn TableStore>) -> Self {
        Self { store, created: Arc::default(), source: Mutex::default() }
    }

    /// How the files are encrypted that it has read or inherited from.
    pub fn source(&self) -> SourceEncryption {
        let source = self.source.lock();
        source.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn add_source(&self, more: SourceEncryption) {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        source.merge(more);
    }

    async fn encryption_of(&self, uris: &[&str]) -> Result<SourceEncryption, StoreError> {
        let mut buckets: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for uri in uris {
            if let Some((bucket, key)) = split_uri(uri) {
                buckets.entry(bucket).or_default().push(key.to_owned());
            }
        }
        let mut source = SourceEncryption::default();
        for (bucket, keys) in buckets {
            source.merge(self.store.encryption_of(bucket, &keys).await?);
        }
        Ok(source)
    }

    /// Makes new files take the encryption of these too, which the caller reads in another way.
    pub async fn inherit(&self, uris: &[&str]) -> Result<(), StoreError> {
        self.add_source(self.encryption_of(uris).await?);
        Ok(())
    }

    /// A writer of data files like `example`, which take the encryption of `inputs` alone. The
    /// manifests that this one writes will hold their bounds, so they inherit from `inputs` too,
    /// and from the `manifests` that they replace. Fails with [`StoreError::Refused`] if either
    /// could not be written, and then nothing is inherited.
    pub async fn for_data(
        &self,
        example: &str,
        inputs: &[&str],
        manifests: &[&str],
    ) -> Result<Self, StoreError> {
        let (bucket, key) = split(example)?;
        let own = self.encryption_of(inputs).await?;
        self.store.check_write(bucket, key, &own).await?;
        let mut all = self.encryption_of(manifests).await?;
        all.merge(own.clone());
        all.merge(self.source());
        self.store.check_write(bucket, key, &all).await?;
        self.add_source(all);
        Ok(Self {
            store: Arc::clone(&self.store),
            created: Arc::clone(&self.created),
            source: Mutex::new(own),
        })
    }

    pub async fn read(&self, uri: &str) -> Result<Bytes, StoreError> {
        let (bucket, key) = split(uri)?;
        self.inherit(&[uri]).await?;
        self.store.read_all(bucket, key, MANIFEST_BYTES_MAX).await
    }

    /// Creates a file under a new name. After an error it must not be committed. An unknown outcome
    /// is a plain failure, since nothing refers to the file yet.
    pub async fn write(&self, uri: &str, payload: Payload) -> Result<(), StoreError> {
        let (bucket, key) = split(uri)?;
        let payload = payload.derived_from(self.source());
        let written = self.store.write(bucket, key, payload, WriteMode::Create);
        let written = match written.await {
            Ok(()) => Ok(()),
            Err(StoreError::OutcomeUnknown { what }) => Err(StoreError::Unavailable { what }),
            Err(error) => return Err(error),
        };
        let mut created = self.created.lock().unwrap_or_else(PoisonError::into_inner);
        created.push(uri.to_owned());
        written
    }

    /// The URIs of all files that it may have created.
    pub fn created(&self) -> Vec<String> {
        let created = self.created.lock();
        created.unwrap_or_else(PoisonError::into_inner).clone()
    }
}
