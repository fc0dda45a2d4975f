//! Reads the ends of several Parquet files concurrently, for a worker that decodes their footers one by one.
//!
//! The worker can't read ahead itself, because its death is blamed on the file that it read last.

use super::reads::ObjectReads;
use super::{Body, ObjectFacts, ReadOnlyStore, StoreError};
use crate::iceberg::files::{Files, TAIL_BYTES};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashMap;
use std::ops::Range;

const TAILS_AT_ONCE: usize = 16;

struct Tail {
    object: ObjectFacts,
    /// The range that was requested.
    wanted: Range<u64>,
    /// The range that the object has of it.
    found: Range<u64>,
    pieces: Vec<Bytes>,
}

struct Tails {
    store: ReadOnlyStore,
    bucket: String,
    by_key: HashMap<String, Tail>,
}

impl Files {
    /// The same files, with the first read of [`Files::footer`] done for these keys and sizes. A read that fails is
    /// repeated when its footer is needed.
    pub fn with_tails(&self, wanted: Vec<(String, u64)>) -> Result<Self, StoreError> {
        let bucket = &self.table.bucket;
        let read = |(key, size): (String, u64)| async move {
            let wanted = size.saturating_sub(TAIL_BYTES)..size;
            let read = self.store.read(bucket, &key, Some(wanted.clone())).await;
            let (object, found, body) = read.ok()?;
            let pieces = body.try_collect().await.ok()?;
            Some((key, Tail { object, wanted, found, pieces }))
        };
        let reads = stream::iter(wanted.into_iter().filter(|(_, size)| *size > 0)).map(read);
        let tails = reads.buffer_unordered(TAILS_AT_ONCE).filter_map(std::future::ready);
        let by_key = self.wait(async { Ok(tails.collect().await) })?;
        let tails = Tails { store: self.store.clone(), bucket: bucket.clone(), by_key };
        Ok(Self { store: ReadOnlyStore::of_reads(tails), ..self.clone() })
    }
}

impl Tails {
    fn get(&self, bucket: &str, key: &str) -> Option<&Tail> {
        self.by_key.get(key).filter(|_| bucket == self.bucket)
    }
}

#[async_trait]
impl ObjectReads for Tails {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        match self.get(bucket, key) {
            Some(tail) => Ok(tail.object.clone()),
            None => self.store.head(bucket, key).await,
        }
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        match self.get(bucket, key).filter(|tail| range.as_ref() == Some(&tail.wanted)) {
            Some(tail) => {
                let body = stream::iter(tail.pieces.clone()).map(Ok).boxed();
                Ok((tail.object.clone(), tail.found.clone(), body))
            }
            None => self.store.read(bucket, key, range).await,
        }
    }
}
