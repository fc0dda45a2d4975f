use super::put_part::{PartDone, check_number, encryption, storage_class};
use super::upload_id::UploadId;
use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::copy::{CopySource, source_stream};
use crate::encryption::CustomerKey;
use crate::engine::Engine;
use crate::error::Error;
use crate::get::{GetRequest, RangeSpec};
use crate::limits::MAX_PUT_BYTES;
use crate::object_info::{from_algorithm, from_checksums, to_algorithm};
use crate::put::{BodySpec, committed};
use crate::ranges::Via;
use futures::future::BoxFuture;
use lakeport_checksum::s3::Algorithm;
use lakeport_proto::index::{self, body, command};
use lakeport_types::{ByteRange, ObjectKey};

#[derive(Clone, Debug)]
pub struct CopyPart<'a> {
    pub source: CopySource<'a>,
    /// The bytes of it; all when none are named.
    pub range: Option<RangeSpec>,
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    pub upload: UploadId,
    /// 1 to 10,000.
    pub number: u32,
    /// The key of an upload with SSE-C.
    pub customer_key: Option<CustomerKey>,
}

impl Engine {
    /// Makes a part of an existing object. A whole object of one piece in the same index group is
    /// not read: its bytes get one more holder.
    ///
    /// # Durability
    /// As [`Engine::put`].
    pub fn copy_part<'a>(
        &'a self,
        request: &'a CopyPart<'a>,
    ) -> BoxFuture<'a, Result<PartDone, Error>> {
        Box::pin(async move {
            check_number(request.number)?;
            let upload = self.upload(request.bucket, &request.key, request.upload).await?;
            let algorithm = from_algorithm(upload.checksum_algorithm());
            let source = &request.source;
            let version = source.version_id.as_deref();
            let record = self.lookup(source.bucket, &source.key, version).await?;
            source.evaluate(&record)?;
            let range = match request.range {
                // Unlike a read, a copy is not cut to what is there (S3).
                Some(RangeSpec::FromTo(_, last)) if last >= record.size => {
                    return Err(Error::RangeNotSatisfiable { size: record.size });
                }
                Some(spec) => spec.resolve(record.size)?,
                None => ByteRange::all(record.size),
            };
            if range.len() > MAX_PUT_BYTES {
                return Err(Error::TooLarge { limit: MAX_PUT_BYTES });
            }
            self.check_quota(request.bucket, &request.key, Some(range.len())).await?;
            let key = self
                .read_key(request.bucket, encryption(&upload), request.customer_key.as_ref())
                .await?;
            if key.is_none()
                && record.encryption.is_none()
                && let Some(part) = self.shared_part(request, &record, range, algorithm)
                && let Some(done) = self.share_part(request, &record, part).await?
            {
                return Ok(done);
            }
            let get = GetRequest { range: request.range, ..source.read() };
            let answer = self.get(&get).await?;
            if answer.info.commit_order != record.commit_order {
                // Replaced since the conditions were evaluated: evaluate them against what is
                // copied.
                source.evaluate_info(&answer.info)?;
                if answer.range.len() != range.len() {
                    return Err(Error::RangeNotSatisfiable { size: answer.info.size });
                }
            }
            let spec = BodySpec {
                home: self.group_of(request.bucket, request.key.as_str()),
                size: Some(answer.range.len()),
                limit: MAX_PUT_BYTES,
                storage_class: &storage_class(&upload),
                checks: BodyChecks {
                    also: algorithm.into_iter().collect(),
                    ..BodyChecks::default()
                },
                key,
            };
            let received = self.receive(spec, source_stream(answer.body)).await?;
            self.commit_part(request.bucket, &request.key, request.upload, request.number, received)
                .await
        })
    }

    /// The part that shares the source's bytes, if it can: a whole object of one piece
    /// whose checksums are those the upload wants.
    fn shared_part(
        &self,
        request: &CopyPart<'_>,
        record: &index::ObjectVersion,
        range: ByteRange,
        algorithm: Option<Algorithm>,
    ) -> Option<index::Part> {
        let kind = record.body.as_ref()?.kind.as_ref()?;
        let in_one_piece = !matches!(kind, body::Kind::Multipart(_));
        if !in_one_piece || range != ByteRange::all(record.size) {
            return None;
        }
        let crc64 = Some(Algorithm::Crc64Nvme);
        let mut checksums = record.checksums.clone();
        checksums.retain(|c| c.composite_parts == 0);
        if let Some(wanted) = algorithm {
            checksums.retain(|c| c.algorithm() == to_algorithm(wanted));
        }
        if checksums.is_empty()
            && record.has_crc64nvme
            && (algorithm.is_none() || algorithm == crc64)
        {
            checksums.push(index::Checksum {
                algorithm: index::ChecksumAlgorithm::Crc64nvme.into(),
                value: record.crc64nvme.to_be_bytes().to_vec().into(),
                composite_parts: 0,
            });
        }
        if checksums.is_empty() {
            return None;
        }
        Some(index::Part {
            number: request.number,
            size: record.size,
            etag: record.etag.clone(),
            checksums,
            crc64nvme: record.crc64nvme,
            has_crc64nvme: record.has_crc64nvme,
            ..Default::default()
        })
    }

    /// `None` when the source is in another index group or was replaced meanwhile; then its bytes are read instead.
    async fn share_part(
        &self,
        request: &CopyPart<'_>,
        record: &index::ObjectVersion,
        part: index::Part,
    ) -> Result<Option<PartDone>, Error> {
        let make = |range_epoch| {
            command::Kind::CopyPart(index::CopyPart {
                bucket_id: request.bucket.id.0,
                range_epoch,
                key: request.key.as_str().to_owned(),
                upload_id: request.upload.to_bytes(),
                part: Some(part.clone()),
                source_bucket_id: request.source.bucket.id.0,
                source_key: request.source.key.as_str().to_owned(),
                source_commit_order: record.commit_order,
            })
        };
        let via = Via::KeyWithSource(request.source.bucket, request.source.key.as_str());
        match self.commit_via(request.bucket, via, None, make).await {
            Err(Error::SourceGone) => Ok(None),
            other => {
                let done = committed(other?)?;
                Ok(Some(PartDone {
                    etag: part.etag,
                    checksums: from_checksums(part.checksums),
                    size: part.size,
                    modified: done.modified,
                }))
            }
        }
    }
}
