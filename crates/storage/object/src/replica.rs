//! What replication needs of the engine: to store bytes and records exactly as another store has them.

use crate::body::BodyStream;
use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::engine::Engine;
use crate::error::Error;
use crate::put::{BodySpec, Received, StoredBytes};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_proto::index::{ListParts, Part, answer, command, part, query};
use lakeport_types::BucketName;

/// Parts in one response of the index. Each may have an inline body.
const PARTS_PER_PAGE: u32 = 128;

/// The stored bytes of an object or part of another store.
pub struct StoredBody<'a> {
    pub key: &'a str,
    pub storage_class: &'a str,
    pub size: u64,
    /// Their checksum, unless they are encrypted.
    pub crc64nvme: Option<u64>,
    pub bytes: BodyStream,
}

/// Durable bytes that no record refers to yet. They are deleted when this is dropped.
pub struct ArrivedBody(Received);

impl ArrivedBody {
    pub fn size(&self) -> u64 {
        self.0.size
    }

    /// Proposes the command that `make` builds for these bytes.
    pub fn commit<'a>(
        self,
        engine: &'a Engine,
        bucket: &'a BucketHandle,
        make: &'a (dyn Fn(part::Body) -> command::Kind + Sync),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (stored, hold) = match self.0.bytes {
                StoredBytes::Inline(bytes) => (part::Body::Inline(bytes), None),
                StoredBytes::Striped(mut stripes, hold) => {
                    engine.recheck(&mut stripes, &hold).await?;
                    (part::Body::Striped(stripes.to_record()), Some(hold))
                }
            };
            engine.commit(bucket, hold, |_| make(stored.clone())).await.map(drop)
        })
    }
}

impl Engine {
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
            let expected = body.size;
            let arrived = self.receive_stored(bucket, body).await?;
            if arrived.size() != expected {
                return Err(Error::WrongLength { expected, got: arrived.size() });
            }
            arrived.commit(self, bucket, make).await
        })
    }

    /// Stores a body, or as much of it as its stream has. Only a whole one is compared with its checksum.
    pub fn receive_stored<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        body: StoredBody<'a>,
    ) -> BoxFuture<'a, Result<ArrivedBody, Error>> {
        Box::pin(async move {
            let spec = BodySpec {
                home: self.group_of(bucket, body.key),
                size: Some(body.size),
                limit: body.size,
                storage_class: body.storage_class,
                checks: BodyChecks::default(),
                key: None,
            };
            let received = self.receive_sized(None, spec, body.bytes).await?;
            if received.size == body.size
                && body.crc64nvme.is_some_and(|expected| expected != received.crc64nvme)
            {
                return Err(Error::DigestMismatch { algorithm: "CRC64NVME" });
            }
            Ok(ArrivedBody(received))
        })
    }

    /// All parts of an upload in progress, with their bodies.
    pub fn stored_parts<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a str,
        upload_id: &'a Bytes,
    ) -> BoxFuture<'a, Result<Vec<Part>, Error>> {
        Box::pin(async move {
            let mut parts = Vec::<Part>::new();
            loop {
                let ask = query::Kind::ListParts(ListParts {
                    bucket_id: bucket.id.0,
                    key: key.to_owned(),
                    upload_id: upload_id.clone(),
                    after: parts.last().map_or(0, |part| part.number),
                    max_parts: PARTS_PER_PAGE,
                    with_bodies: true,
                });
                let page = match self.query_key(bucket, key, &ask).await?.1 {
                    answer::Kind::Parts(page) => page,
                    answer::Kind::Missing(missing) => {
                        return Err(Error::of_missing(&missing, bucket));
                    }
                    other => return Err(Error::unexpected("Parts", &other)),
                };
                parts.extend(page.parts);
                if !page.truncated {
                    return Ok(parts);
                }
            }
        })
    }
}
