use super::upload_id::UploadId;
use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::{Error, PartsProblem};
use crate::limits::MAX_PARTS;
use crate::object_info::{ObjectChecksum, to_algorithm};
use crate::put::{Committed, committed, new_nonce};
use futures::future::BoxFuture;
use lakeport_proto::index::{self, command, outcome};
use lakeport_types::ObjectKey;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPart {
    pub number: u32,
    /// Without quotes.
    pub etag: String,
    /// Checksums that it must have.
    pub checksums: Vec<ObjectChecksum>,
}

#[derive(Clone, Debug)]
pub struct CompleteUpload<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    pub upload: UploadId,
    /// Its parts, in order.
    pub parts: Vec<NamedPart>,
    /// Evaluated when the object is committed.
    pub precondition: index::Precondition,
    /// What the whole object must have.
    pub expected_checksum: Option<ObjectChecksum>,
    /// The size it must have.
    pub expected_size: Option<u64>,
}

impl Engine {
    /// Makes an object of the parts of an upload. The same request again gets the same outcome.
    /// [`Error::Parts`] and [`Error::DigestMismatch`] leave the upload as it is.
    ///
    /// # Durability
    /// When `Ok`, the object is committed; its parts were durable before.
    pub fn complete_upload<'a>(
        &'a self,
        request: CompleteUpload<'a>,
    ) -> BoxFuture<'a, Result<Committed, Error>> {
        self.complete_upload_from(request, None)
    }

    /// As [`Self::complete_upload`], with the origin of the version: see [`Self::put_from`].
    pub fn complete_upload_from<'a>(
        &'a self,
        request: CompleteUpload<'a>,
        origin: Option<index::Origin>,
    ) -> BoxFuture<'a, Result<Committed, Error>> {
        Box::pin(async move {
            if request.parts.len() > MAX_PARTS as usize {
                return Err(Error::Parts(PartsProblem::TooMany));
            }
            let parts: Vec<_> = request.parts.into_iter().map(to_named).collect();
            let nonce = new_nonce(self.random());
            let expected_checksum = request.expected_checksum.map(to_checksum);
            let make = |range_epoch| {
                command::Kind::CompleteUpload(index::CompleteUpload {
                    bucket_id: request.bucket.id.0,
                    range_epoch,
                    key: request.key.as_str().to_owned(),
                    upload_id: request.upload.to_bytes(),
                    parts: parts.clone(),
                    precondition: Some(request.precondition.clone()),
                    nonce: nonce.clone(),
                    expected_checksum: expected_checksum.clone(),
                    expected_size: request.expected_size.unwrap_or_default(),
                    has_expected_size: request.expected_size.is_some(),
                    min_part_bytes: self.settings().min_part_bytes,
                    origin: origin.clone(),
                })
            };
            committed(self.commit(request.bucket, None, make).await?)
        })
    }

    /// Gives an upload up. Its parts become garbage.
    ///
    /// # Durability
    /// When `Ok`, the upload is gone.
    pub fn abort_upload<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a ObjectKey,
        upload: UploadId,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let abort = command::Kind::AbortUpload(index::AbortUpload {
                bucket_id: bucket.id.0,
                key: key.as_str().to_owned(),
                upload_id: upload.to_bytes(),
            });
            match self.commit(bucket, None, |_| abort.clone()).await? {
                outcome::Kind::Done(_) => Ok(()),
                other => Err(Error::unexpected("Done", &other)),
            }
        })
    }
}

fn to_named(part: NamedPart) -> index::NamedPart {
    index::NamedPart {
        number: part.number,
        etag: part.etag,
        checksums: part.checksums.into_iter().map(to_checksum).collect(),
    }
}

fn to_checksum(checksum: ObjectChecksum) -> index::Checksum {
    index::Checksum {
        algorithm: to_algorithm(checksum.algorithm).into(),
        value: checksum.value,
        composite_parts: checksum.composite_parts,
    }
}
