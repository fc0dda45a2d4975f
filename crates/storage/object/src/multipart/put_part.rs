use super::upload_id::UploadId;
use crate::body::BodyStream;
use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::encryption::CustomerKey;
use crate::engine::Engine;
use crate::error::{Error, PartsProblem};
use crate::limits::{MAX_PARTS, MAX_PUT_BYTES};
use crate::object_info::{ObjectChecksum, from_algorithm, from_checksums};
use crate::put::{BodySpec, Received, StoredBytes, committed};
use futures::future::BoxFuture;
use lakeport_checksum::s3::Algorithm;
use lakeport_proto::index::{self, command, part};
use lakeport_types::{ObjectKey, TimestampMs};

pub struct PutPart<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    pub upload: UploadId,
    /// 1 to 10,000.
    pub number: u32,
    /// Size of the body, when announced.
    pub size: Option<u64>,
    pub checks: BodyChecks,
    /// The key of an upload with SSE-C.
    pub customer_key: Option<CustomerKey>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartDone {
    /// Without quotes.
    pub etag: String,
    pub checksums: Vec<ObjectChecksum>,
    /// Bytes.
    pub size: u64,
    /// Committed time.
    pub modified: TimestampMs,
}

impl Engine {
    /// Writes a part. One of the same number that was there before becomes garbage. Fails as
    /// [`Engine::put`] does, or with [`Error::NoSuchUpload`].
    ///
    /// # Durability
    /// As [`Engine::put`].
    pub fn put_part<'a>(
        &'a self,
        mut request: PutPart<'a>,
        body: BodyStream,
    ) -> BoxFuture<'a, Result<PartDone, Error>> {
        Box::pin(async move {
            let _counted = self.count_upload();
            check_number(request.number)?;
            let upload = self.upload(request.bucket, &request.key, request.upload).await?;
            let storage_class = storage_class(&upload);
            demand(&mut request.checks, from_algorithm(upload.checksum_algorithm()))?;
            self.check_quota(request.bucket, &request.key, request.size).await?;
            let key = self
                .read_key(request.bucket, encryption(&upload), request.customer_key.as_ref())
                .await?;
            let spec = BodySpec {
                home: self.group_of(request.bucket, request.key.as_str()),
                size: request.size,
                limit: MAX_PUT_BYTES,
                storage_class: &storage_class,
                checks: request.checks,
                key,
            };
            let received = self.receive(spec, body).await?;
            self.commit_part(request.bucket, &request.key, request.upload, request.number, received)
                .await
        })
    }

    /// Makes a received body a part of an upload.
    pub(super) async fn commit_part(
        &self,
        bucket: &BucketHandle,
        key: &ObjectKey,
        upload: UploadId,
        number: u32,
        received: Received,
    ) -> Result<PartDone, Error> {
        let etag = hex::encode(received.hash);
        let (body, hold) = match received.bytes {
            StoredBytes::Inline(bytes) => (part::Body::Inline(bytes), None),
            StoredBytes::Striped(mut stripes, hold) => {
                self.recheck(&mut stripes, &hold).await?;
                (part::Body::Striped(stripes.to_record()), Some(hold))
            }
        };
        let part = index::Part {
            number,
            size: received.size,
            etag: etag.clone(),
            checksums: received.checksums.clone(),
            crc64nvme: received.crc64nvme,
            has_crc64nvme: true,
            body: Some(body),
            salt: received.salt,
            ..Default::default()
        };
        let make = |range_epoch| {
            command::Kind::CommitPart(index::CommitPart {
                bucket_id: bucket.id.0,
                range_epoch,
                key: key.as_str().to_owned(),
                upload_id: upload.to_bytes(),
                part: Some(part.clone()),
            })
        };
        let done = committed(self.commit(bucket, hold, make).await?)?;
        Ok(PartDone {
            etag,
            checksums: from_checksums(received.checksums),
            size: received.size,
            modified: done.modified,
        })
    }
}

pub(super) fn check_number(number: u32) -> Result<(), Error> {
    match number {
        1..=MAX_PARTS => Ok(()),
        _ => Err(Error::Parts(PartsProblem::TooMany)),
    }
}

pub(super) fn encryption(upload: &index::Upload) -> Option<&index::Encryption> {
    upload.object.as_ref()?.encryption.as_ref()
}

pub(super) fn storage_class(upload: &index::Upload) -> String {
    let object = upload.object.as_ref();
    object.map(|o| o.storage_class.clone()).unwrap_or_default()
}

/// The parts of an upload carry the checksum that the upload was begun with, whether or not the
/// client sends it with each of them; another one is a mistake.
fn demand(checks: &mut BodyChecks, algorithm: Option<Algorithm>) -> Result<(), Error> {
    let Some(algorithm) = algorithm else {
        return Ok(());
    };
    let late = checks.late.iter().flat_map(|l| &l.algorithms);
    let mut named = checks.expected.iter().map(|(a, _)| a).chain(late);
    if named.any(|a| *a != algorithm) {
        return Err(Error::InvalidRequest {
            what: "the part's checksum algorithm differs from that of the multipart upload",
        });
    }
    if !checks.also.contains(&algorithm) {
        checks.also.push(algorithm);
    }
    Ok(())
}
