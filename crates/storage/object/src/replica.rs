//! What replication needs of the engine: to store bytes and records exactly as another store has them.

use crate::body::BodyStream;
use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::engine::Engine;
use crate::error::Error;
use crate::put::{BodySpec, StoredBytes};
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::REPLICATION;
use lakeport_proto::index::{command, part};
use lakeport_types::BucketName;

/// The stored bytes of an object or part of another store.
pub struct StoredBody<'a> {
    pub key: &'a str,
    pub storage_class: &'a str,
    pub size: u64,
    /// Their checksum, unless they are encrypted.
    pub crc64nvme: Option<u64>,
    pub bytes: BodyStream,
}

impl Engine {
    /// Whether the cluster has the feature level [`REPLICATION`].
    pub async fn has_change_log(&self) -> Result<bool, Error> {
        self.has_level(REPLICATION).await
    }

    /// Refuses a write to a standby before its body is read. The index has the last word.
    pub(crate) async fn require_writable(&self, bucket: &BucketName) -> Result<(), Error> {
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            if BucketName::is_internal(bucket.as_str())
                || !self.metadata().control(freshness).await?.is_read_only()
            {
                return Ok(());
            }
        }
        Err(Error::ReadOnly)
    }

    /// Proposes a command without a new write to the group of its key. After an error the outcome
    /// may be unknown.
    pub fn commit_replica<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        command: command::Kind,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.commit(bucket, None, |_| command.clone()).await.map(drop) })
    }

    /// Stores a body, and proposes the command that `make` builds for it.
    pub fn commit_stored<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        body: StoredBody<'a>,
        make: &'a (dyn Fn(part::Body) -> command::Kind + Sync),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let spec = BodySpec {
                home: self.group_of(bucket, body.key),
                size: Some(body.size),
                limit: body.size,
                storage_class: body.storage_class,
                checks: BodyChecks::default(),
                key: None,
            };
            let received = self.receive(spec, body.bytes).await?;
            if body.crc64nvme.is_some_and(|expected| expected != received.crc64nvme) {
                return Err(Error::DigestMismatch { algorithm: "CRC64NVME" });
            }
            let (stored, hold) = match received.bytes {
                StoredBytes::Inline(bytes) => (part::Body::Inline(bytes), None),
                StoredBytes::Striped(mut stripes, hold) => {
                    self.recheck(&mut stripes, &hold).await?;
                    (part::Body::Striped(stripes.to_record()), Some(hold))
                }
            };
            self.commit(bucket, hold, |_| make(stored.clone())).await.map(drop)
        })
    }
}
