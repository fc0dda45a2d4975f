//! ACLs: the owner has full control, and nobody else anything. Others are given access by policies.
//!
//! What says exactly that can be read and set; every other ACL answers `NotImplemented`.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::{names, owner};
use crate::error::{from_denied, from_engine};
use crate::ops::bucket_policy::public_access_block;
use crate::ops::buckets::{handle, object_resource};
use crate::ops::ownership;
use lakeport_gateway::{Context, Principal};
use lakeport_iam::Action;
use lakeport_object::{BucketHandle, GetRequest, ReadConditions};
use s3s::dto::*;
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

pub(crate) async fn get_bucket(
    api: &Operations,
    req: S3Request<GetBucketAclInput>,
) -> S3Result<S3Response<GetBucketAclOutput>> {
    let bucket = handle(api, &req.input.bucket).await?;
    Ok(S3Response::new(GetBucketAclOutput {
        grants: Some(full_control(&bucket.owner)),
        owner: Some(owner(&bucket.owner)),
    }))
}

pub(crate) async fn put_bucket(
    api: &Operations,
    req: S3Request<PutBucketAclInput>,
) -> S3Result<S3Response<PutBucketAclOutput>> {
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let canned = input.acl.map(|acl| acl.as_str().to_owned());
    let canned = canned.map(ObjectCannedACL::from);
    check_change(api, &bucket, canned.as_ref()).await?;
    check(canned.as_ref(), input.access_control_policy.as_ref(), &bucket.owner)?;
    Ok(S3Response::new(PutBucketAclOutput {}))
}

pub(crate) async fn get_object(
    api: &Operations,
    req: S3Request<GetObjectAclInput>,
) -> S3Result<S3Response<GetObjectAclOutput>> {
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let name = object_owner(api, &bucket, &input.key, input.version_id.as_ref()).await?;
    Ok(S3Response::new(GetObjectAclOutput {
        grants: Some(full_control(&name)),
        owner: Some(owner(&name)),
        ..GetObjectAclOutput::default()
    }))
}

pub(crate) async fn put_object(
    api: &Operations,
    req: S3Request<PutObjectAclInput>,
) -> S3Result<S3Response<PutObjectAclOutput>> {
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let name = object_owner(api, &bucket, &input.key, input.version_id.as_ref()).await?;
    let policy = input.access_control_policy.as_ref();
    check_change(api, &bucket, input.acl.as_ref()).await?;
    check(input.acl.as_ref(), policy, &name)?;
    Ok(S3Response::new(PutObjectAclOutput::default()))
}

async fn object_owner(
    api: &Operations,
    bucket: &BucketHandle,
    key: &str,
    version_id: Option<&String>,
) -> S3Result<String> {
    let request = GetRequest {
        bucket,
        key: names::key(key)?,
        version_id: names::version(version_id),
        range: None,
        part_number: None,
        conditions: ReadConditions::default(),
    };
    let mut head = api.engine.head(&request).await.map_err(from_engine)?;
    ownership::apply(bucket, [&mut head.info.owner]);
    Ok(head.info.owner)
}

/// Canned ACLs that grant nothing to others.
const PRIVATE: [&str; 3] = [
    ObjectCannedACL::PRIVATE,
    ObjectCannedACL::BUCKET_OWNER_FULL_CONTROL,
    ObjectCannedACL::BUCKET_OWNER_READ,
];
const PUBLIC: [&str; 3] = [
    ObjectCannedACL::PUBLIC_READ,
    ObjectCannedACL::PUBLIC_READ_WRITE,
    ObjectCannedACL::AUTHENTICATED_READ,
];

fn unsupported() -> S3Error {
    s3_error!(NotImplemented, "the only supported ACL is 'private'; grant access with policies")
}

fn disabled() -> S3Error {
    s3_error!(
        AccessControlListNotSupported,
        "The bucket does not allow ACLs: its object ownership is BucketOwnerEnforced. Remove the ACL."
    )
}

async fn check_not_blocked(api: &Operations, bucket: &BucketHandle, canned: &str) -> S3Result<()> {
    if PUBLIC.contains(&canned)
        && public_access_block(api, bucket.name.as_str()).await?.block_public_acls
    {
        Err(s3_error!(
            AccessDenied,
            "The ACL is public, and the bucket's public access block has BlockPublicAcls."
        ))
    } else {
        Ok(())
    }
}

/// Checks the canned ACL of PutBucketAcl or PutObjectAcl, and that the bucket allows ACLs.
async fn check_change(
    api: &Operations,
    bucket: &BucketHandle,
    canned: Option<&ObjectCannedACL>,
) -> S3Result<()> {
    if ownership::is_enforced(bucket) {
        return Err(disabled());
    }
    match canned.map(ObjectCannedACL::as_str) {
        Some(canned) if !PRIVATE.contains(&canned) => {
            check_not_blocked(api, bucket, canned).await?;
            Err(unsupported())
        }
        _ => Ok(()),
    }
}

/// Accepts the canned ACL of an upload if it asks for what holds anyway. For `public-read`, that is if the bucket's policy
/// lets everybody read the key.
pub(super) async fn check_upload(
    api: &Operations,
    s3_caller: &S3Caller,
    bucket: &BucketHandle,
    key: &str,
    canned: &str,
) -> S3Result<()> {
    if PRIVATE.contains(&canned) {
        return Ok(());
    }
    if ownership::is_enforced(bucket) {
        return Err(disabled());
    }
    check_not_blocked(api, bucket, canned).await?;
    if canned != ObjectCannedACL::PUBLIC_READ {
        return Err(unsupported());
    }
    // Without the uploader's address and headers, which other readers don't have.
    let context = Context {
        secure: s3_caller.context.secure,
        over_s3: true,
        now_ms: s3_caller.context.now_ms,
        ..Context::default()
    };
    let resource = object_resource(bucket.name.as_str(), key);
    let is_public =
        api.gateway.allows(&Principal::Anonymous, Action::GetObject, &resource, &context);
    if is_public.await.map_err(from_denied)? {
        Ok(())
    } else {
        Err(s3_error!(
            NotImplemented,
            "An ACL can't make an object public. Remove 'public-read', or let the bucket's policy allow s3:GetObject on this key to everybody."
        ))
    }
}

fn full_control(name: &str) -> Vec<Grant> {
    vec![Grant {
        grantee: Some(Grantee {
            display_name: Some(name.to_owned()),
            email_address: None,
            id: Some(name.to_owned()),
            type_: Type::from_static(Type::CANONICAL_USER),
            uri: None,
        }),
        permission: Some(Permission::from_static(Permission::FULL_CONTROL)),
    }]
}

/// Takes what changes nothing: the owner with full control, in one of the ways to say it.
fn check(
    canned: Option<&ObjectCannedACL>,
    policy: Option<&AccessControlPolicy>,
    name: &str,
) -> S3Result<()> {
    let is_given = canned.is_some() || policy.is_some();
    if !is_given {
        return Err(s3_error!(
            MissingSecurityHeader,
            "Your request was missing a required header: x-amz-acl"
        ));
    }
    let is_owners = policy.is_none_or(|policy| {
        policy.grants.as_deref().unwrap_or_default().iter().all(|grant| {
            let grantee = grant.grantee.as_ref();
            let permission = grant.permission.as_ref().map(Permission::as_str);
            grantee.and_then(|g| g.id.as_deref()) == Some(name)
                && permission == Some(Permission::FULL_CONTROL)
        }) && policy.grants.as_deref().is_some_and(|grants| !grants.is_empty())
    });
    let new_owner = policy.and_then(|policy| policy.owner.as_ref()?.id.as_deref());
    if !is_owners || new_owner.is_some_and(|id| !id.is_empty() && id != name) {
        return Err(unsupported());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_has_control() {
        let policy = |grants: Vec<Grant>| AccessControlPolicy { grants: Some(grants), owner: None };
        let canned = |name: &str| ObjectCannedACL::from(name.to_owned());
        let own = policy(full_control("alice"));
        assert!(check(None, Some(&own), "alice").is_ok());
        assert!(check(None, Some(&own), "bob").is_err());
        let mut both = full_control("alice");
        both.extend(full_control("bob"));
        assert!(check(None, Some(&policy(both)), "alice").is_err());
        assert!(check(None, Some(&policy(Vec::new())), "alice").is_err());
        assert!(check(Some(&canned("private")), None, "alice").is_ok());
        assert!(check(None, None, "alice").is_err());
    }
}
