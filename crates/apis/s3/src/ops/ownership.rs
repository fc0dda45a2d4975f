//! Ownership controls: who is shown as the owner of an object, and whether ACLs can be set. An owner has no permissions
//! beyond those of policies, whatever the setting.

use super::buckets::{put_document, settings};
use crate::api::Operations;
use crate::xml::Document;
use lakeport_object::{BucketHandle, BucketSettings};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// The name of the setting among a bucket's documents. It holds one of [`VALUES`].
const DOCUMENT: &str = "ownership";

const VALUES: [&str; 3] = [
    ObjectOwnership::BUCKET_OWNER_ENFORCED,
    ObjectOwnership::BUCKET_OWNER_PREFERRED,
    ObjectOwnership::OBJECT_WRITER,
];

fn known(text: &[u8]) -> Option<&'static str> {
    VALUES.into_iter().find(|value| value.as_bytes() == text)
}

fn stored(settings: &BucketSettings) -> Option<&'static str> {
    known(settings.documents.get(DOCUMENT)?)
}

pub(super) fn validated(wanted: &ObjectOwnership) -> S3Result<&'static str> {
    known(wanted.as_str().as_bytes()).ok_or_else(|| {
        s3_error!(InvalidArgument, "ObjectOwnership must be one of {}.", VALUES.join(", "))
    })
}

pub(super) async fn store(api: &Operations, bucket: &str, value: &'static str) -> S3Result<()> {
    put_document(api, bucket, DOCUMENT, Some(Document(value.into()))).await
}

/// Whether a bucket has another ownership than the wanted one.
pub(super) async fn conflicts(
    api: &Operations,
    bucket: &str,
    wanted: Option<&'static str>,
) -> S3Result<bool> {
    let Some(wanted) = wanted else {
        return Ok(false);
    };
    Ok(stored(&settings(api, bucket).await?).is_some_and(|value| value != wanted))
}

/// Whether the bucket's owner owns all objects, and ACLs are disabled.
pub(super) fn is_enforced(bucket: &BucketHandle) -> bool {
    stored(&bucket.settings) == Some(ObjectOwnership::BUCKET_OWNER_ENFORCED)
}

/// Whether the bucket's owner owns the uploads that give it full control.
pub(super) fn prefers_bucket_owner(bucket: &BucketHandle) -> bool {
    stored(&bucket.settings) == Some(ObjectOwnership::BUCKET_OWNER_PREFERRED)
}

/// The owner that clients are shown for an object or upload with this stored owner.
pub(super) fn shown<'a>(bucket: &'a BucketHandle, stored: &'a str) -> &'a str {
    if is_enforced(bucket) { &bucket.owner } else { stored }
}

/// Changes the stored owners of objects to those that clients are shown.
pub(super) fn apply<'a>(bucket: &BucketHandle, owners: impl IntoIterator<Item = &'a mut String>) {
    if is_enforced(bucket) {
        for owner in owners {
            owner.clone_from(&bucket.owner);
        }
    }
}

pub(crate) async fn get(
    api: &Operations,
    req: S3Request<GetBucketOwnershipControlsInput>,
) -> S3Result<S3Response<GetBucketOwnershipControlsOutput>> {
    let value = stored(&settings(api, &req.input.bucket).await?).ok_or_else(|| {
        s3_error!(OwnershipControlsNotFoundError, "The bucket ownership controls were not found")
    })?;
    let rules =
        vec![OwnershipControlsRule { object_ownership: ObjectOwnership::from_static(value) }];
    Ok(S3Response::new(GetBucketOwnershipControlsOutput {
        ownership_controls: Some(OwnershipControls { rules }),
    }))
}

pub(crate) async fn put(
    api: &Operations,
    req: S3Request<PutBucketOwnershipControlsInput>,
) -> S3Result<S3Response<PutBucketOwnershipControlsOutput>> {
    Document::check_elements(req.extensions.get(), "OwnershipControls Rule ObjectOwnership")?;
    let [rule] = &req.input.ownership_controls.rules[..] else {
        return Err(s3_error!(MalformedXML, "Ownership controls must have one rule."));
    };
    let value = validated(&rule.object_ownership)?;
    store(api, &req.input.bucket, value).await?;
    Ok(S3Response::new(PutBucketOwnershipControlsOutput {}))
}

pub(crate) async fn delete(
    api: &Operations,
    req: S3Request<DeleteBucketOwnershipControlsInput>,
) -> S3Result<S3Response<DeleteBucketOwnershipControlsOutput>> {
    put_document(api, &req.input.bucket, DOCUMENT, None).await?;
    Ok(S3Response::new(DeleteBucketOwnershipControlsOutput {}))
}
