//! A store whose conditional writes of Delta log entries go wrong.

use async_trait::async_trait;
use bytes::Bytes;
use lakeport_table_read::{
    Body, ListFrom, ListPage, MemoryTableStore, ObjectFacts, Payload, SourceEncryption, StoreError,
    TableStore, WriteMode,
};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// What happens to a log entry.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    /// It is stored, and the response is lost.
    Silent,
    /// The request is lost.
    Lost,
    /// The first request gets a conflict, and is applied when the second one arrives.
    Late,
    /// It is stored and gets a conflict, as if a proxy had sent it twice; then it can't be read.
    Closed,
    /// It is rejected.
    Denied,
    /// Another writer takes the version just before the first request.
    Raced,
}

pub(crate) struct Faulty {
    store: Arc<MemoryTableStore>,
    fault: Fault,
    /// The key and the bytes of the first entry.
    first: OnceLock<(String, Bytes)>,
}

impl Faulty {
    pub(crate) fn new(store: &Arc<MemoryTableStore>, fault: Fault) -> Self {
        Self { store: Arc::clone(store), fault, first: OnceLock::new() }
    }
}

#[async_trait]
impl TableStore for Faulty {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        self.store.head(bucket, key).await
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        if self.fault == Fault::Closed && self.first.get().is_some_and(|(first, _)| first == key) {
            let what = "no response".to_owned();
            return Err(StoreError::Unavailable { what });
        }
        self.store.read(bucket, key, range).await
    }

    async fn list(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        self.store.list(request).await
    }

    async fn encryption(&self, bucket: &str, key: &str) -> Result<SourceEncryption, StoreError> {
        self.store.encryption(bucket, key).await
    }

    async fn write(
        &self,
        bucket: &str,
        key: &str,
        payload: Payload,
        mode: WriteMode,
    ) -> Result<(), StoreError> {
        let earlier = self.first.get().map(|(_, bytes)| bytes.clone());
        if !key.contains("_delta_log/") || self.fault == Fault::Raced && earlier.is_some() {
            return self.store.write(bucket, key, payload, mode).await;
        }
        let bytes = payload.collect(key, u64::MAX).await?;
        self.first.get_or_init(|| (key.to_owned(), bytes.clone()));
        let stored = match self.fault {
            Fault::Silent | Fault::Closed => Some(bytes),
            Fault::Lost | Fault::Denied => None,
            Fault::Late => earlier,
            Fault::Raced => Some(r#"{"commitInfo":{}}"#.into()),
        };
        if let Some(stored) = stored {
            self.store.write(bucket, key, stored.into(), mode).await?;
        }
        let key = key.to_owned();
        let what = format!("{:?}", self.fault);
        Err(match self.fault {
            Fault::Silent | Fault::Lost => StoreError::OutcomeUnknown { what },
            Fault::Late | Fault::Closed | Fault::Raced => StoreError::Exists { key },
            Fault::Denied => StoreError::Unavailable { what },
        })
    }

    async fn delete_all(&self, bucket: &str, keys: &[String]) -> Result<(), StoreError> {
        self.store.delete_all(bucket, keys).await
    }
}
