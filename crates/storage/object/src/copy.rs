use crate::body::{BodyError, BodyStream};
use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::conditions::ReadConditions;
use crate::encryption::{Sse, check_customer_key};
use crate::engine::Engine;
use crate::error::Error;
use crate::get::{GetRequest, ObjectBody};
use crate::limits::{LOOKUP_ATTEMPTS, MAX_PUT_BYTES};
use crate::object_info::{ObjectInfo, version_id};
use crate::object_meta::{ObjectMeta, from_headers, from_tags};
use crate::put::{Committed, PutRequest, RetryToken, STANDARD, committed, new_nonce};
use crate::ranges::Via;
use futures::StreamExt;
use futures::future::BoxFuture;
use lakeport_checksum::s3::Algorithm;
use lakeport_proto::index::{self, command};
use lakeport_types::{HasClass, ObjectKey, ReadView, TimestampMs};

#[derive(Clone, Debug)]
pub struct CopySource<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    /// Which version; the current one when none is named.
    pub version_id: Option<String>,
    /// Evaluated against the source. "Not modified" is a failed precondition here.
    pub conditions: ReadConditions,
}

impl CopySource<'_> {
    pub(crate) fn evaluate(&self, record: &index::ObjectVersion) -> Result<(), Error> {
        self.conditions.evaluate_source(&record.etag, TimestampMs(record.modified_ms))?;
        check_customer_key(record.encryption.as_ref(), self.conditions.customer_key.as_ref())
    }

    /// Reads it, whatever it is by now.
    pub(crate) fn read(&self) -> GetRequest<'_> {
        GetRequest {
            version_id: self.version_id.clone(),
            conditions: ReadConditions {
                customer_key: self.conditions.customer_key.clone(),
                ..ReadConditions::default()
            },
            ..GetRequest::new(self.bucket, self.key.clone())
        }
    }

    pub(crate) fn evaluate_info(&self, info: &ObjectInfo) -> Result<(), Error> {
        self.conditions.evaluate_source(&info.etag, info.modified)
    }
}

#[derive(Clone, Debug)]
pub struct CopyRequest<'a> {
    pub source: CopySource<'a>,
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    /// Headers and user metadata again, as pairs; those of the source when absent.
    pub replace_metadata: Option<CopyMetadata>,
    /// Tags again; those of the source when absent.
    pub replace_tags: Option<Vec<(String, String)>>,
    pub owner: String,
    /// Empty: STANDARD.
    pub storage_class: String,
    /// `None`: the default of the bucket or the store, whatever the source has.
    pub encryption: Option<Sse>,
    /// `None`: the bucket's default retention.
    pub lock: Option<index::ObjectLock>,
    /// A checksum the copy is to have; those of the source when absent.
    pub checksum: Option<Algorithm>,
    /// Evaluated when the copy is committed.
    pub precondition: index::Precondition,
    /// Recognises this request when it is sent again.
    pub retry: Option<RetryToken>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyMetadata {
    /// Lower-case names.
    pub headers: Vec<(String, String)>,
    /// Names without `x-amz-meta-`.
    pub user_metadata: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copied {
    pub committed: Committed,
    pub source_version_id: String,
}

impl Engine {
    /// Copies an object. Inside a bucket or an index group nothing is moved: the bytes get one more holder.
    /// Else they are read, verified and written again.
    ///
    /// # Durability
    /// As [`Engine::put`].
    pub fn copy<'a>(
        &'a self,
        request: &'a CopyRequest<'a>,
    ) -> BoxFuture<'a, Result<Copied, Error>> {
        Box::pin(async move {
            for _ in 0..LOOKUP_ATTEMPTS {
                if let Some(copied) = self.try_copy(request).await? {
                    return Ok(copied);
                }
            }
            Err(Error::Unavailable {
                what: "the source was overwritten repeatedly during the copy; retry".to_owned(),
            })
        })
    }

    /// `None` when the source was replaced between look and deed.
    async fn try_copy(&self, request: &CopyRequest<'_>) -> Result<Option<Copied>, Error> {
        let source = &request.source;
        let version = source.version_id.as_deref();
        let record = self.lookup(source.bucket, &source.key, version).await?;
        source.evaluate(&record)?;
        if record.size > MAX_PUT_BYTES {
            return Err(Error::TooLarge { limit: MAX_PUT_BYTES });
        }
        let meta = meta_of_copy(request, &record);
        meta.check()?;
        self.check_lock(request.bucket, request.lock).await?;
        let is_near = source.bucket.id == request.bucket.id || self.is_in_one_group(request);
        if is_near
            && can_share(request, &record)
            && self.has_wanted_encryption(request, &record).await?
        {
            return self.share(request, &record, &meta).await;
        }
        let get = source.read();
        let answer = self.get(&get).await?;
        if answer.info.commit_order != record.commit_order {
            return Ok(None);
        }
        let also = match request.checksum {
            Some(algorithm) => vec![algorithm],
            None => answer.info.checksums.iter().map(|c| c.algorithm).collect(),
        };
        let put = PutRequest {
            bucket: request.bucket,
            key: request.key.clone(),
            meta,
            size: Some(answer.range.len()),
            precondition: as_copy(&request.precondition),
            retry: request.retry.clone(),
            checks: BodyChecks { also, ..BodyChecks::default() },
        };
        let committed = self.put(put, source_stream(answer.body)).await?;
        Ok(Some(Copied { committed, source_version_id: version_id(&record) }))
    }

    /// Whether the source's bytes are encrypted as those of the copy must be. Each bucket has its own keys.
    async fn has_wanted_encryption(
        &self,
        request: &CopyRequest<'_>,
        record: &index::ObjectVersion,
    ) -> Result<bool, Error> {
        let wanted = request.encryption.as_ref();
        let wanted = self.with_required_key(request.bucket, request.key.as_str(), wanted);
        let wanted = wanted.await?;
        let wanted = self.effective_sse(request.bucket, wanted.as_ref()).await?;
        let Some(encryption) = &record.encryption else {
            return Ok(wanted.is_none());
        };
        let customer = || request.source.conditions.customer_key.clone().map(Sse::Customer);
        let has = Sse::of(encryption).or_else(customer);
        Ok(wanted.is_some() && has == wanted && request.source.bucket.id == request.bucket.id)
    }

    fn is_in_one_group(&self, request: &CopyRequest<'_>) -> bool {
        let source = &request.source;
        self.group_of(source.bucket, source.key.as_str())
            == self.group_of(request.bucket, request.key.as_str())
    }

    /// One more holder for the same bytes.
    async fn share(
        &self,
        request: &CopyRequest<'_>,
        record: &index::ObjectVersion,
        meta: &ObjectMeta,
    ) -> Result<Option<Copied>, Error> {
        let object = index::ObjectVersion { nonce: new_nonce(self.random()), ..meta.to_record() };
        let retry = request.retry.as_ref().map(|token| index::RetryToken {
            principal: token.principal.clone(),
            operation: "CopyObject".to_owned(),
            invocation_id: token.invocation_id.clone(),
            digest: record.commit_order.to_be_bytes().to_vec().into(),
        });
        let is_across =
            request.source.bucket.id == request.bucket.id && !self.is_in_one_group(request);
        let from_window = matches!(
            request.source.bucket.view,
            ReadView::Recovery { .. } | ReadView::Recoverable(_)
        );
        let make = |range_epoch| {
            if is_across {
                return command::Kind::CommitVersion(index::CommitVersion {
                    bucket_id: request.bucket.id.0,
                    range_epoch,
                    key: request.key.as_str().to_owned(),
                    precondition: Some(as_copy(&request.precondition)),
                    object: Some(with_body_of(record, object.clone())),
                    retry: retry.clone(),
                    ..Default::default()
                });
            }
            command::Kind::CopyVersion(index::CopyVersion {
                source_bucket_id: request.source.bucket.id.0,
                source_key: request.source.key.as_str().to_owned(),
                source_commit_order: record.commit_order,
                bucket_id: request.bucket.id.0,
                range_epoch,
                key: request.key.as_str().to_owned(),
                precondition: Some(index::Precondition {
                    from_window,
                    ..request.precondition.clone()
                }),
                object: Some(object.clone()),
                retry: retry.clone(),
            })
        };
        let via = if is_across {
            Via::KeySharing
        } else {
            Via::KeyWithSource(request.source.bucket, request.source.key.as_str())
        };
        match self.commit_via(request.bucket, via, None, make).await {
            Err(Error::SourceGone) => Ok(None),
            other => Ok(Some(Copied {
                committed: committed(other?)?,
                source_version_id: version_id(record),
            })),
        }
    }
}

/// The record of a copy, with all that describes the bytes taken from its source.
fn with_body_of(source: &index::ObjectVersion, copy: index::ObjectVersion) -> index::ObjectVersion {
    index::ObjectVersion {
        body: source.body.clone(),
        size: source.size,
        etag: source.etag.clone(),
        checksums: source.checksums.clone(),
        crc64nvme: source.crc64nvme,
        has_crc64nvme: source.has_crc64nvme,
        encryption: source.encryption.clone(),
        ..copy
    }
}

/// Whether the copy can hold the source's bytes: they are in the same storage class,
/// and have the checksum that is wanted.
fn can_share(request: &CopyRequest<'_>, record: &index::ObjectVersion) -> bool {
    let class = |name: &str| {
        if name.is_empty() { STANDARD.to_owned() } else { name.to_owned() }
    };
    let has_checksum = request.checksum.is_none_or(|wanted| {
        let wanted = crate::object_info::to_algorithm(wanted);
        record.checksums.iter().any(|c| c.algorithm() == wanted)
    });
    class(&request.storage_class) == class(&record.storage_class) && has_checksum
}

fn meta_of_copy(request: &CopyRequest<'_>, record: &index::ObjectVersion) -> ObjectMeta {
    let (headers, user_metadata) = match &request.replace_metadata {
        Some(new) => (new.headers.clone(), new.user_metadata.clone()),
        None => (from_headers(record.headers.clone()), from_headers(record.user_metadata.clone())),
    };
    let tags = match &request.replace_tags {
        Some(tags) => tags.clone(),
        None => from_tags(record.tags.clone()),
    };
    ObjectMeta {
        headers,
        user_metadata,
        tags,
        owner: request.owner.clone(),
        storage_class: request.storage_class.clone(),
        encryption: request.encryption.clone(),
        lock: request.lock,
    }
}

pub(crate) fn source_stream(body: ObjectBody) -> BodyStream {
    Box::pin(body.map(|item| {
        item.map_err(|error| BodyError::Source { class: error.class(), what: error.to_string() })
    }))
}

fn as_copy(precondition: &index::Precondition) -> index::Precondition {
    index::Precondition { is_copy: true, ..precondition.clone() }
}
