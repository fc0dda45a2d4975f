use super::upload_id::UploadId;
use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::MAX_PAGE;
use crate::object_info::{ObjectChecksum, from_algorithm, from_checksums};
use crate::object_meta::from_tags;
use futures::future::BoxFuture;
use lakeport_checksum::s3::Algorithm;
use lakeport_proto::index::{self, answer, query};
use lakeport_types::{ObjectKey, TimestampMs};

#[derive(Clone, Debug)]
pub struct ListParts<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    pub upload: UploadId,
    /// Only parts with higher numbers.
    pub after: u32,
    /// At most so many; never more than 1,000.
    pub max_parts: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartEntry {
    pub number: u32,
    /// Bytes.
    pub size: u64,
    /// Committed time.
    pub modified: TimestampMs,
    /// Without quotes.
    pub etag: String,
    pub checksums: Vec<ObjectChecksum>,
}

/// Parts in the order of their numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartsPage {
    pub parts: Vec<PartEntry>,
    /// The number behind which the next page begins; `None` when there are no more.
    pub next_after: Option<u32>,
    pub upload: UploadEntry,
}

#[derive(Clone, Debug)]
pub struct ListUploads<'a> {
    pub bucket: &'a BucketHandle,
    pub prefix: String,
    /// Keys that have this behind the prefix are rolled up.
    pub delimiter: String,
    /// Only keys behind this one,
    pub key_marker: String,
    pub upload_marker: Option<UploadId>,
    /// At most so many; never more than 1,000.
    pub max_uploads: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadEntry {
    pub key: String,
    pub upload: UploadId,
    pub created: TimestampMs,
    pub owner: String,
    /// Empty: STANDARD.
    pub storage_class: String,
    /// The checksum of its parts, and whether the object's is over its whole bytes.
    pub checksum: Option<(Algorithm, bool)>,
    pub encryption: Option<index::Encryption>,
    pub lock: Option<index::ObjectLock>,
    pub tags: Vec<(String, String)>,
}

/// Uploads in the order of their keys, and of their ids within a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UploadsPage {
    pub uploads: Vec<UploadEntry>,
    pub common_prefixes: Vec<String>,
    /// Key and upload behind which the next page begins; `None` when there are no more.
    pub next: Option<(String, Option<UploadId>)>,
}

impl Engine {
    /// Lists the parts of an upload. A page is never cut short.
    pub fn list_parts<'a>(
        &'a self,
        request: &'a ListParts<'a>,
    ) -> BoxFuture<'a, Result<PartsPage, Error>> {
        Box::pin(async move {
            let bucket = request.bucket;
            let upload = self.upload(bucket, &request.key, request.upload).await?;
            let upload = upload_entry(upload)?;
            if request.max_parts == 0 {
                return Ok(PartsPage { parts: Vec::new(), next_after: None, upload });
            }
            let ask = query::Kind::ListParts(index::ListParts {
                bucket_id: bucket.id.0,
                key: request.key.as_str().to_owned(),
                upload_id: request.upload.to_bytes(),
                after: request.after,
                max_parts: request.max_parts.min(MAX_PAGE),
                with_bodies: false,
            });
            match self.query_key(bucket, request.key.as_str(), &ask).await?.1 {
                answer::Kind::Parts(page) => Ok(PartsPage {
                    next_after: page.truncated.then_some(page.next_after),
                    parts: page.parts.into_iter().map(part_entry).collect(),
                    upload,
                }),
                answer::Kind::Missing(missing) => Err(Error::of_missing(&missing, bucket)),
                other => Err(Error::unexpected("Parts", &other)),
            }
        })
    }

    /// Lists uploads under way. A page is never cut short.
    pub fn list_uploads<'a>(
        &'a self,
        request: &'a ListUploads<'a>,
    ) -> BoxFuture<'a, Result<UploadsPage, Error>> {
        Box::pin(async move {
            if request.max_uploads == 0 {
                return Ok(UploadsPage::default());
            }
            let bucket = request.bucket;
            let ask = query::Kind::ListUploads(index::ListUploads {
                bucket_id: bucket.id.0,
                prefix: request.prefix.clone(),
                delimiter: request.delimiter.clone(),
                key_marker: request.key_marker.clone(),
                upload_id_marker: request.upload_marker.map(UploadId::to_bytes).unwrap_or_default(),
                max_uploads: request.max_uploads.min(MAX_PAGE),
            });
            match self.query_listing(bucket, &ask).await? {
                answer::Kind::Uploads(page) => {
                    let marker = UploadId::of(&page.next_upload_id_marker);
                    let uploads = page.uploads.into_iter().map(upload_entry);
                    Ok(UploadsPage {
                        uploads: uploads.collect::<Result<_, Error>>()?,
                        common_prefixes: page.common_prefixes,
                        next: page.truncated.then_some((page.next_key_marker, marker)),
                    })
                }
                answer::Kind::Missing(missing) => Err(Error::of_missing(&missing, bucket)),
                other => Err(Error::unexpected("Uploads", &other)),
            }
        })
    }
}

pub(crate) fn part_entry(part: index::Part) -> PartEntry {
    PartEntry {
        number: part.number,
        size: part.size,
        modified: TimestampMs(part.modified_ms),
        etag: part.etag,
        checksums: from_checksums(part.checksums),
    }
}

fn upload_entry(upload: index::Upload) -> Result<UploadEntry, Error> {
    let checksum = from_algorithm(upload.checksum_algorithm());
    let object = upload.object.unwrap_or_default();
    Ok(UploadEntry {
        upload: UploadId::of(&upload.upload_id)
            .ok_or_else(|| Error::Corrupt { what: "an upload id is not 16 bytes".to_owned() })?,
        key: upload.key,
        created: TimestampMs(upload.created_ms),
        owner: object.owner,
        encryption: object.encryption,
        lock: object.lock,
        tags: from_tags(object.tags),
        storage_class: object.storage_class,
        checksum: checksum.map(|a| (a, upload.checksum_full_object)),
    })
}
