//! DeleteObjects: up to a thousand keys, each authorised and answered on its own.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::{from_timestamp, names};
use crate::error::{default_message, from_denied, from_engine, from_protected};
use crate::ops::buckets::{handle, object_resource};
use crate::ops::object_lock::bypasses;
use lakeport_iam::Action;
use lakeport_object::DeleteItem;
use lakeport_proto::index::Precondition;
use s3s::dto::{DeleteObjectsInput, DeleteObjectsOutput, DeletedObject, Error, ObjectIdentifier};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

/// Most keys of one request (S3).
const KEYS_MAX: usize = 1_000;

pub(crate) async fn run(
    api: &Operations,
    req: S3Request<DeleteObjectsInput>,
) -> S3Result<S3Response<DeleteObjectsOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let input = req.input;
    let requested = input.delete.objects;
    if requested.is_empty() || requested.len() > KEYS_MAX {
        return Err(s3_error!(MalformedXML, "the request must list 1 to 1000 keys"));
    }
    let bucket = handle(api, &input.bucket).await?;
    let mut errors = Vec::new();
    let mut admitted = Vec::with_capacity(requested.len());
    for object in requested {
        match admit(api, &s3_caller, &input.bucket, &object, input.bypass_governance_retention)
            .await
        {
            Ok(item) => admitted.push((object, item)),
            Err(error) => errors.push(entry_error(&object, &error)),
        }
    }
    let objects: Vec<_> =
        admitted.iter().map(|(_, item)| (&item.key, item.version_id.as_deref())).collect();
    let checked = api.protection.check_deletes(&req.headers, &bucket, &objects).await;
    let checked = checked.map_err(from_protected)?;
    let mut allowed = Vec::new();
    let mut items = Vec::new();
    for ((object, item), checked) in admitted.into_iter().zip(checked) {
        match checked {
            Ok(()) => {
                items.push(item);
                allowed.push(object);
            }
            Err(protected) => errors.push(entry_error(&object, &from_protected(protected))),
        }
    }
    let owner = s3_caller.principal.name();
    let outcomes = api.engine.delete_many(&bucket, items, &owner).await.map_err(from_engine)?;
    let mut deleted = Vec::new();
    for (object, outcome) in allowed.into_iter().zip(outcomes) {
        match outcome {
            Ok(done) => {
                let marker = done.delete_marker.then(|| done.version_id.clone());
                deleted.push(DeletedObject {
                    delete_marker: done.delete_marker.then_some(true),
                    delete_marker_version_id: marker.filter(|id| !id.is_empty()),
                    key: Some(object.key),
                    version_id: object.version_id,
                });
            }
            Err(error) => errors.push(entry_error(&object, &from_engine(error))),
        }
    }
    let is_quiet = input.delete.quiet == Some(true);
    Ok(S3Response::new(DeleteObjectsOutput {
        deleted: (!is_quiet).then_some(deleted),
        errors: (!errors.is_empty()).then_some(errors),
        ..DeleteObjectsOutput::default()
    }))
}

async fn admit(
    api: &Operations,
    s3_caller: &S3Caller,
    bucket: &str,
    object: &ObjectIdentifier,
    bypass: Option<bool>,
) -> S3Result<DeleteItem> {
    let version_id = names::version(object.version_id.as_ref());
    let action = match version_id {
        Some(_) => Action::DeleteObjectVersion,
        None => Action::DeleteObject,
    };
    let resource = object_resource(bucket, &object.key);
    api.gateway
        .authorize(
            &s3_caller.principal,
            action,
            &resource,
            &s3_caller.context_of(version_id.as_ref()),
        )
        .await
        .map_err(from_denied)?;
    let bypass_governance =
        bypasses(api, s3_caller, bypass, &resource, &s3_caller.context_of(version_id.as_ref()))
            .await?;
    let mut precondition = Precondition::default();
    if let Some(etag) = &object.e_tag {
        precondition.if_match = vec![etag.value().to_owned()];
    }
    if let Some(size) = object.size {
        precondition.has_if_match_size = true;
        precondition.if_match_size = u64::try_from(size).unwrap_or(u64::MAX);
    }
    if let Some(at) = &object.last_modified_time {
        precondition.has_if_match_modified = true;
        precondition.if_match_modified_s = from_timestamp(at).secs();
    }
    Ok(DeleteItem { key: names::key(&object.key)?, version_id, precondition, bypass_governance })
}

fn entry_error(object: &ObjectIdentifier, error: &S3Error) -> Error {
    let code = error.code().as_str();
    Error {
        code: Some(code.to_owned()),
        key: Some(object.key.clone()),
        message: Some(error.message().unwrap_or(default_message(code)).to_owned()),
        version_id: object.version_id.clone(),
    }
}
