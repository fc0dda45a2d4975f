//! Bucket policies and public access blocks. They are control state, which the gateway reads to authorise.

use super::buckets::handle;
use crate::answers::Json;
use crate::api::Operations;
use crate::error::{custom, from_engine, slow_down};
use crate::xml::Document;
use lakeport_gateway::{PolicyRefusal, check_bucket_policy};
use lakeport_iam::BucketPolicy;
use lakeport_metadata::control::{ControlView, basis_absent, basis_revision};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::{
    BucketAccessRow, PublicAccessBlock, PutBucketAccess, Reason, command, outcome,
};
use s3s::dto::*;
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

/// Tries of a change that others keep overtaking.
const ATTEMPTS: usize = 8;

fn failed(error: impl Into<MetadataError>) -> S3Error {
    from_engine(error.into().into())
}

async fn view(api: &Operations) -> S3Result<ControlView> {
    api.gateway.metadata().control(Freshness::Linearizable).await.map_err(failed)
}

async fn read(api: &Operations, bucket: &str) -> S3Result<BucketAccessRow> {
    handle(api, bucket).await?;
    Ok(view(api).await?.bucket_access(bucket).map_err(failed)?.unwrap_or_default())
}

async fn change(
    api: &Operations,
    name: &str,
    edit: impl Fn(&ControlView, &mut BucketAccessRow) -> S3Result<()>,
) -> S3Result<()> {
    let bucket = handle(api, name).await?;
    for _ in 0..ATTEMPTS {
        let seen = view(api).await?;
        let there = seen.bucket_access(name).map_err(failed)?;
        let mut access = there.clone().unwrap_or_default();
        edit(&seen, &mut access)?;
        if access == there.clone().unwrap_or_default() {
            return Ok(());
        }
        let before = there.as_ref().map_or("", |row| row.policy.as_str());
        lakeport_gateway::audit::bucket_policy(
            name,
            bucket.id.0,
            seen.revision(),
            before,
            &access.policy,
        );
        lakeport_gateway::audit::before_change().await;
        let put = command::Kind::PutBucketAccess(PutBucketAccess {
            name: name.to_owned(),
            bucket_id: bucket.id.0,
            access: Some(access),
            based_on: there.map_or_else(basis_absent, |row| basis_revision(row.revision)),
        });
        let outcome::Kind::Refused(refused) =
            api.gateway.metadata().propose_control(put).await.map_err(failed)?
        else {
            // So that this node's next request sees the change. If the read fails, older views expire by themselves.
            let _ = view(api).await;
            return Ok(());
        };
        lakeport_gateway::audit::retract_changes();
        match refused.reason() {
            Reason::StaleRevision | Reason::AlreadyExists => {}
            Reason::NoSuchBucket => return Err(s3_error!(NoSuchBucket)),
            _ => return Err(s3_error!(InvalidRequest, "{}", refused.detail)),
        }
    }
    Err(slow_down("the bucket's policy was modified concurrently, try again"))
}

/// A bucket's public access block; without one, nothing is blocked.
pub(crate) async fn public_access_block(
    api: &Operations,
    bucket: &str,
) -> S3Result<PublicAccessBlock> {
    Ok(read(api, bucket).await?.public_access_block.unwrap_or_default())
}

pub(crate) async fn get(
    api: &Operations,
    req: S3Request<GetBucketPolicyInput>,
) -> S3Result<S3Response<GetBucketPolicyOutput>> {
    let policy = read(api, &req.input.bucket).await?.policy;
    if policy.is_empty() {
        return Err(s3_error!(NoSuchBucketPolicy, "The bucket policy does not exist"));
    }
    let mut response = S3Response::new(GetBucketPolicyOutput { policy: Some(policy) });
    response.extensions.insert(Json);
    Ok(response)
}

pub(crate) async fn put(
    api: &Operations,
    req: S3Request<PutBucketPolicyInput>,
) -> S3Result<S3Response<PutBucketPolicyOutput>> {
    let PutBucketPolicyInput { bucket, policy, .. } = req.input;
    handle(api, &bucket).await?;
    let edit = |view: &ControlView, access: &mut BucketAccessRow| {
        check_bucket_policy(view, &bucket, &policy).map_err(|refusal| match refusal {
            PolicyRefusal::Malformed(_) => s3_error!(MalformedPolicy, "{refusal}"),
            PolicyRefusal::Public(_) => s3_error!(AccessDenied, "{refusal}"),
            PolicyRefusal::Unreadable(error) => failed(error),
        })?;
        access.policy.clone_from(&policy);
        Ok(())
    };
    change(api, &bucket, edit).await?;
    Ok(S3Response::new(PutBucketPolicyOutput {}))
}

pub(crate) async fn delete(
    api: &Operations,
    req: S3Request<DeleteBucketPolicyInput>,
) -> S3Result<S3Response<DeleteBucketPolicyOutput>> {
    let edit = |_: &ControlView, access: &mut BucketAccessRow| {
        access.policy.clear();
        Ok(())
    };
    change(api, &req.input.bucket, edit).await?;
    Ok(S3Response::new(DeleteBucketPolicyOutput {}))
}

pub(crate) async fn status(
    api: &Operations,
    req: S3Request<GetBucketPolicyStatusInput>,
) -> S3Result<S3Response<GetBucketPolicyStatusOutput>> {
    let policy = read(api, &req.input.bucket).await?.policy;
    let is_public =
        BucketPolicy::parse(&policy, &req.input.bucket).is_ok_and(|policy| policy.is_public());
    Ok(S3Response::new(GetBucketPolicyStatusOutput {
        policy_status: Some(PolicyStatus { is_public: Some(is_public) }),
    }))
}

pub(crate) async fn get_block(
    api: &Operations,
    req: S3Request<GetPublicAccessBlockInput>,
) -> S3Result<S3Response<GetPublicAccessBlockOutput>> {
    let block = read(api, &req.input.bucket).await?.public_access_block.ok_or_else(|| {
        custom(
            "NoSuchPublicAccessBlockConfiguration",
            404,
            "The public access block configuration was not found".to_owned(),
        )
    })?;
    Ok(S3Response::new(GetPublicAccessBlockOutput {
        public_access_block_configuration: Some(PublicAccessBlockConfiguration {
            block_public_acls: Some(block.block_public_acls),
            block_public_policy: Some(block.block_public_policy),
            ignore_public_acls: Some(block.ignore_public_acls),
            restrict_public_buckets: Some(block.restrict_public_buckets),
        }),
    }))
}

pub(crate) async fn put_block(
    api: &Operations,
    req: S3Request<PutPublicAccessBlockInput>,
) -> S3Result<S3Response<PutPublicAccessBlockOutput>> {
    const ELEMENTS: &str = "PublicAccessBlockConfiguration BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets";
    Document::check_elements(req.extensions.get(), ELEMENTS)?;
    let wanted = &req.input.public_access_block_configuration;
    let edit = |_: &ControlView, access: &mut BucketAccessRow| {
        access.public_access_block = Some(PublicAccessBlock {
            block_public_acls: wanted.block_public_acls == Some(true),
            ignore_public_acls: wanted.ignore_public_acls == Some(true),
            block_public_policy: wanted.block_public_policy == Some(true),
            restrict_public_buckets: wanted.restrict_public_buckets == Some(true),
        });
        Ok(())
    };
    change(api, &req.input.bucket, edit).await?;
    Ok(S3Response::new(PutPublicAccessBlockOutput {}))
}

pub(crate) async fn delete_block(
    api: &Operations,
    req: S3Request<DeletePublicAccessBlockInput>,
) -> S3Result<S3Response<DeletePublicAccessBlockOutput>> {
    let edit = |_: &ControlView, access: &mut BucketAccessRow| {
        access.public_access_block = None;
        Ok(())
    };
    change(api, &req.input.bucket, edit).await?;
    Ok(S3Response::new(DeletePublicAccessBlockOutput {}))
}
