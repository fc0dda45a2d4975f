//! Stores that can only look up and read objects, which is all that a worker may ask for.

use super::{
    Body, ListFrom, ListPage, ObjectFacts, Payload, ReadOnlyStore, StoreError, TableStore,
    WriteMode,
};
use async_trait::async_trait;
use lakeport_kms::SourceEncryption;
use std::ops::Range;
use std::sync::Arc;

/// The methods of the same names in [`TableStore`].
#[async_trait]
pub(crate) trait ObjectReads: Send + Sync + 'static {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError>;

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError>;
}

impl ReadOnlyStore {
    /// A store that refuses everything except `head` and `read`.
    pub(crate) fn of_reads(reads: impl ObjectReads) -> Self {
        Self::new(Arc::new(OnlyReads(Box::new(reads))))
    }
}

struct OnlyReads(Box<dyn ObjectReads>);

fn refused<T>() -> Result<T, StoreError> {
    Err(StoreError::Refused { what: "this store can only read objects".to_owned() })
}

#[async_trait]
impl TableStore for OnlyReads {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        self.0.head(bucket, key).await
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        self.0.read(bucket, key, range).await
    }

    async fn list(&self, _: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        refused()
    }

    async fn encryption(&self, _: &str, _: &str) -> Result<SourceEncryption, StoreError> {
        refused()
    }

    async fn write(&self, _: &str, _: &str, _: Payload, _: WriteMode) -> Result<(), StoreError> {
        refused()
    }

    async fn delete_all(&self, _: &str, _: &[String]) -> Result<(), StoreError> {
        refused()
    }
}
