use super::receive::{BodySpec, Received, StoredBytes};
use crate::body::BodyStream;
use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::MAX_PUT_BYTES;
use crate::object_info::{ObjectChecksum, from_checksums};
use crate::object_meta::ObjectMeta;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_env::Randomness;
use lakeport_proto::index::{self, Exemption, body, command, outcome};
use lakeport_types::{ObjectKey, TimestampMs};

pub struct PutRequest<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    pub meta: ObjectMeta,
    /// Size of the body, when announced.
    pub size: Option<u64>,
    /// Evaluated when the record is committed.
    pub precondition: index::Precondition,
    /// Recognises this request when it is sent again.
    pub retry: Option<RetryToken>,
    pub checks: BodyChecks,
}

impl<'a> PutRequest<'a> {
    /// An unconditional write without metadata or checksums, as the server makes for its own files.
    pub fn new(bucket: &'a BucketHandle, key: ObjectKey, owner: &str, size: Option<u64>) -> Self {
        Self {
            bucket,
            key,
            meta: ObjectMeta { owner: owner.to_owned(), ..ObjectMeta::default() },
            size,
            precondition: index::Precondition::default(),
            retry: None,
            checks: BodyChecks::default(),
        }
    }
}

/// Names one attempt of a client to do something, through all its retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryToken {
    pub principal: String,
    /// `amz-sdk-invocation-id`.
    pub invocation_id: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Empty in a bucket that never had versions.
    pub version_id: String,
    /// Without quotes.
    pub etag: String,
    /// Committed time.
    pub modified: TimestampMs,
    /// Bytes.
    pub size: u64,
    pub checksums: Vec<ObjectChecksum>,
    /// Whether an earlier try of the same request did it.
    pub replayed: bool,
    /// Names this version among all of the bucket's group.
    pub commit_order: u64,
    pub encryption: Option<index::Encryption>,
}

impl Engine {
    /// Writes an object. After [`Error::OutcomeUnknown`] the record may or may not be committed.
    /// After every other error the object is as it was.
    ///
    /// # Durability
    /// When `Ok`, the bytes are flushed on a write quorum of their drives and the record on a
    /// majority of the bucket's group. Shards that are still missing are listed in the record.
    pub fn put<'a>(
        &'a self,
        request: PutRequest<'a>,
        body: BodyStream,
    ) -> BoxFuture<'a, Result<Committed, Error>> {
        self.put_exempt(request, body, Exemption::None)
    }

    /// As [`Self::put`], for what the server must write to free space or to serve a read. What is
    /// stored already must bound the number and size of such writes, or they would be a way around
    /// the quota. Their bytes count as usage.
    pub fn put_exempt<'a>(
        &'a self,
        request: PutRequest<'a>,
        body: BodyStream,
        exemption: Exemption,
    ) -> BoxFuture<'a, Result<Committed, Error>> {
        self.put_from(request, body, exemption, None)
    }

    /// As [`Self::put_exempt`]. With an `origin`, the version keeps the time, ID and ETag that it has in another store.
    pub fn put_from<'a>(
        &'a self,
        request: PutRequest<'a>,
        body: BodyStream,
        exemption: Exemption,
        origin: Option<index::Origin>,
    ) -> BoxFuture<'a, Result<Committed, Error>> {
        Box::pin(async move {
            let _counted = self.count_upload();
            request.meta.check()?;
            self.require_writable(&request.bucket.name).await?;
            self.check_lock(request.bucket, request.meta.lock).await?;
            if exemption == Exemption::None {
                self.check_quota(request.bucket, &request.key, request.size).await?;
            }
            let wanted = request.meta.encryption.as_ref();
            let wanted = self.with_required_key(request.bucket, request.key.as_str(), wanted);
            let wanted = wanted.await?;
            let key = self.write_key(request.bucket, wanted.as_ref()).await?;
            let (encryption, key) = key.map(|key| (key.record, key.key)).unzip();
            let etag_hash = request.checks.etag_hash;
            let spec = BodySpec {
                home: self.group_of(request.bucket, request.key.as_str()),
                size: request.size,
                limit: MAX_PUT_BYTES,
                storage_class: &request.meta.storage_class,
                checks: request.checks,
                key,
            };
            let received = self.receive(spec, body).await?;
            let retry = request.retry.map(|token| index::RetryToken {
                principal: token.principal,
                operation: "PutObject".to_owned(),
                invocation_id: token.invocation_id,
                digest: digest_of(&received),
            });
            let mut object = index::ObjectVersion {
                nonce: new_nonce(self.random()),
                size: received.size,
                etag: etag_hash.etag(&received.hash),
                checksums: received.checksums,
                crc64nvme: received.crc64nvme,
                has_crc64nvme: true,
                encryption: encryption
                    .map(|record| index::Encryption { salt: received.salt, ..record }),
                ..request.meta.to_record()
            };
            let (kind, hold) = match received.bytes {
                StoredBytes::Inline(bytes) => (body::Kind::Inline(bytes), None),
                StoredBytes::Striped(mut stripes, hold) => {
                    self.recheck(&mut stripes, &hold).await?;
                    (body::Kind::Striped(stripes.to_record()), Some(hold))
                }
            };
            object.body = Some(index::Body { kind: Some(kind) });
            let make = |range_epoch| {
                command::Kind::CommitVersion(index::CommitVersion {
                    bucket_id: request.bucket.id.0,
                    range_epoch,
                    key: request.key.as_str().to_owned(),
                    precondition: Some(request.precondition.clone()),
                    object: Some(object.clone()),
                    retry: retry.clone(),
                    exemption: exemption.into(),
                    origin: origin.clone(),
                })
            };
            if exemption != Exemption::Bookkeeping || !self.has_ranges(request.bucket) {
                return committed(self.commit(request.bucket, hold, make).await?);
            }
            let commit = Box::pin(self.commit(request.bucket, hold, make));
            committed(Box::pin(self.between_barriers(request.bucket, commit)).await?)
        })
    }
}

/// What makes two bodies the same for the recognition of a retry.
fn digest_of(received: &Received) -> Bytes {
    let mut digest = Vec::with_capacity(32);
    digest.extend_from_slice(&received.hash);
    digest.extend_from_slice(&received.crc64nvme.to_be_bytes());
    digest.extend_from_slice(&received.size.to_be_bytes());
    digest.into()
}

/// The random half of a version id.
pub(crate) fn new_nonce(random: &dyn Randomness) -> Bytes {
    Bytes::copy_from_slice(&random.next_u64().to_be_bytes())
}

pub(crate) fn committed(outcome: outcome::Kind) -> Result<Committed, Error> {
    match outcome {
        outcome::Kind::Committed(done) => Ok(Committed {
            version_id: done.version_id,
            etag: done.etag,
            modified: TimestampMs(done.modified_ms),
            size: done.size,
            checksums: from_checksums(done.checksums),
            replayed: done.replayed,
            commit_order: done.commit_order,
            encryption: done.encryption,
        }),
        other => Err(Error::unexpected("Committed", &other)),
    }
}
