//! DeleteObject.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::{conditions, from_timestamp, names};
use crate::error::{from_engine, from_protected};
use crate::ops::buckets::{handle, object_resource};
use crate::ops::object_lock::bypasses;
use crate::ops::put_object::retry_token;
use lakeport_object::{DeleteItem, DeleteRequest};
use s3s::dto::{DeleteObjectInput, DeleteObjectOutput};
use s3s::{S3Request, S3Response, S3Result};

pub(crate) async fn run(
    api: &Operations,
    req: S3Request<DeleteObjectInput>,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let origin = super::import::origin(api, &s3_caller, &req.headers).await?;
    let owner = super::import::owner(origin.as_ref(), s3_caller.principal.name());
    let input = &req.input;
    let bucket = handle(api, &input.bucket).await?;
    let mut precondition = conditions::write(input.if_match.as_ref(), None);
    if let Some(size) = input.if_match_size {
        precondition.has_if_match_size = true;
        precondition.if_match_size = u64::try_from(size).unwrap_or(u64::MAX);
    }
    if let Some(at) = &input.if_match_last_modified_time {
        precondition.has_if_match_modified = true;
        precondition.if_match_modified_s = from_timestamp(at).secs();
    }
    let object = object_resource(&input.bucket, &input.key);
    let bypass_governance =
        bypasses(api, &s3_caller, input.bypass_governance_retention, &object, &s3_caller.context)
            .await?;
    let request = DeleteRequest {
        bucket: &bucket,
        item: DeleteItem {
            key: names::key(&input.key)?,
            version_id: names::version(input.version_id.as_ref()),
            precondition,
            bypass_governance,
        },
        retry: retry_token(&req, &owner),
        owner,
    };
    let object = [(&request.item.key, request.item.version_id.as_deref())];
    let checks = api.protection.check_deletes(&req.headers, &bucket, &object).await;
    for checked in checks.map_err(from_protected)? {
        checked.map_err(from_protected)?;
    }
    let deleted = api.engine.delete_from(&request, origin).await;
    let deleted = deleted.map_err(from_engine)?;
    let output = DeleteObjectOutput {
        delete_marker: deleted.delete_marker.then_some(true),
        version_id: (!deleted.version_id.is_empty()).then_some(deleted.version_id),
        ..DeleteObjectOutput::default()
    };
    Ok(S3Response::with_status(output, http::StatusCode::NO_CONTENT))
}
