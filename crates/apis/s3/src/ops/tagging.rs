//! Tags of objects and buckets.

use crate::api::Operations;
use crate::convert::{meta, names};
use crate::error::from_engine;
use crate::ops::buckets::handle;
use lakeport_object::SettingsChange;
use s3s::dto::*;
use s3s::{S3Error, S3ErrorCode, S3Request, S3Response, S3Result};

/// Most tags of an object (S3).
const OBJECT_TAGS_MAX: usize = 10;
/// Most tags of a bucket (S3).
pub(crate) const BUCKET_TAGS_MAX: usize = 50;

pub(crate) async fn get_object(
    api: &Operations,
    req: S3Request<GetObjectTaggingInput>,
) -> S3Result<S3Response<GetObjectTaggingOutput>> {
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let version = names::version(input.version_id.as_ref());
    let key = names::key(&input.key)?;
    let found = api.engine.tags(&bucket, &key, version.as_deref()).await.map_err(from_engine)?;
    Ok(S3Response::new(GetObjectTaggingOutput {
        tag_set: meta::to_tags(&found.tags),
        version_id: non_empty(found.version_id),
    }))
}

pub(crate) async fn put_object(
    api: &Operations,
    req: S3Request<PutObjectTaggingInput>,
) -> S3Result<S3Response<PutObjectTaggingOutput>> {
    let input = req.input;
    let tags = meta::tags_of(input.tagging.tag_set, OBJECT_TAGS_MAX)?;
    let version = set(api, &input.bucket, &input.key, input.version_id.as_ref(), &tags).await?;
    Ok(S3Response::new(PutObjectTaggingOutput { version_id: non_empty(version) }))
}

pub(crate) async fn delete_object(
    api: &Operations,
    req: S3Request<DeleteObjectTaggingInput>,
) -> S3Result<S3Response<DeleteObjectTaggingOutput>> {
    let input = req.input;
    let version = set(api, &input.bucket, &input.key, input.version_id.as_ref(), &[]).await?;
    let output = DeleteObjectTaggingOutput { version_id: non_empty(version) };
    Ok(S3Response::with_status(output, http::StatusCode::NO_CONTENT))
}

async fn set(
    api: &Operations,
    bucket: &str,
    key: &str,
    version: Option<&String>,
    tags: &[(String, String)],
) -> S3Result<String> {
    let bucket = handle(api, bucket).await?;
    let version = names::version(version);
    let key = names::key(key)?;
    api.engine.set_tags(&bucket, &key, version.as_deref(), tags).await.map_err(from_engine)
}

fn non_empty(version: String) -> Option<String> {
    (!version.is_empty()).then_some(version)
}

pub(crate) async fn get_bucket(
    api: &Operations,
    req: S3Request<GetBucketTaggingInput>,
) -> S3Result<S3Response<GetBucketTaggingOutput>> {
    let bucket = handle(api, &req.input.bucket).await?;
    let settings = api.engine.bucket_settings(&bucket).await.map_err(from_engine)?;
    if settings.tags.is_empty() {
        let code = S3ErrorCode::Custom("NoSuchTagSet".into());
        let mut error = S3Error::with_message(code, "The TagSet does not exist");
        error.set_status_code(http::StatusCode::NOT_FOUND);
        return Err(error);
    }
    Ok(S3Response::new(GetBucketTaggingOutput { tag_set: meta::to_tags(&settings.tags) }))
}

pub(crate) async fn put_bucket(
    api: &Operations,
    req: S3Request<PutBucketTaggingInput>,
) -> S3Result<S3Response<PutBucketTaggingOutput>> {
    let tags = meta::tags_of(req.input.tagging.tag_set, BUCKET_TAGS_MAX)?;
    set_bucket(api, &req.input.bucket, tags).await?;
    Ok(S3Response::with_status(PutBucketTaggingOutput {}, http::StatusCode::NO_CONTENT))
}

pub(crate) async fn delete_bucket(
    api: &Operations,
    req: S3Request<DeleteBucketTaggingInput>,
) -> S3Result<S3Response<DeleteBucketTaggingOutput>> {
    set_bucket(api, &req.input.bucket, Vec::new()).await?;
    Ok(S3Response::with_status(DeleteBucketTaggingOutput {}, http::StatusCode::NO_CONTENT))
}

async fn set_bucket(api: &Operations, bucket: &str, tags: Vec<(String, String)>) -> S3Result<()> {
    let bucket = handle(api, bucket).await?;
    api.engine
        .set_bucket_settings(&bucket, 0, SettingsChange::Tags(tags))
        .await
        .map_err(from_engine)
}
