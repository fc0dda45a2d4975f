//! CreateBucket.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::{meta, names};
use crate::error::{from_denied, from_engine};
use crate::ops::ownership;
use crate::ops::tagging::BUCKET_TAGS_MAX;
use crate::xml::Document;
use lakeport_gateway::Resource;
use lakeport_iam::Action;
use lakeport_object::{CreateBucket, Error, Versioning};
use s3s::dto::{BucketCannedACL, CreateBucketInput, CreateBucketOutput, Tag};
use s3s::xml::Deserializer;
use s3s::{S3Request, S3Response, S3Result, s3_error};

pub(crate) async fn run(
    api: &Operations,
    req: S3Request<CreateBucketInput>,
) -> S3Result<S3Response<CreateBucketOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let input = &req.input;
    check_input(api, input)?;
    let document = req.extensions.get::<Document>();
    let tags = document.map(tags_of).transpose()?.unwrap_or_default();
    let bucket = Resource::Bucket(input.bucket.clone());
    let object_lock = input.object_lock_enabled_for_bucket == Some(true);
    if !tags.is_empty() {
        s3_caller.authorize(&api.gateway, Action::PutBucketTagging, &bucket).await?;
    }
    if object_lock {
        for action in [Action::PutBucketObjectLockConfiguration, Action::PutBucketVersioning] {
            s3_caller.authorize(&api.gateway, action, &bucket).await?;
        }
    }
    let mut ownership = input.object_ownership.as_ref().map(ownership::validated).transpose()?;
    if ownership.is_some() {
        let action = Action::PutBucketOwnershipControls;
        let context = &s3_caller.context;
        let refusal = api.gateway.refuse_if_denied(&s3_caller.principal, action, &bucket, context);
        refusal.await.map_err(from_denied)?;
    }
    // In this region S3 lets an owner create a bucket again, which changes nothing. That must not
    // pass for having set the tags or Object Lock, or for having replaced the ownership.
    let may_exist = api.region == "us-east-1" && tags.is_empty() && !object_lock;
    let me = s3_caller.principal.name();
    let request = CreateBucket {
        name: names::bucket(&input.bucket)?,
        owner: me.clone(),
        versioning: Versioning::Unversioned,
        tags,
        object_lock,
    };
    match api.engine.create_bucket(request).await {
        Ok(_) => {}
        Err(Error::BucketExists { owner, .. }) if owner == me => {
            if !may_exist || ownership::conflicts(api, &input.bucket, ownership.take()).await? {
                return Err(s3_error!(
                    BucketAlreadyOwnedByYou,
                    "Your previous request to create the named bucket succeeded and you already own it."
                ));
            }
        }
        Err(error) => return Err(from_engine(error)),
    }
    if let Some(value) = ownership {
        ownership::store(api, &input.bucket, value).await?;
    }
    let location = Some(format!("/{}", input.bucket));
    Ok(S3Response::new(CreateBucketOutput { location, bucket_arn: None }))
}

fn check_input(api: &Operations, input: &CreateBucketInput) -> S3Result<()> {
    if let Some(acl) = &input.acl
        && acl.as_str() != BucketCannedACL::PRIVATE
    {
        return Err(s3_error!(
            NotImplemented,
            "the only supported ACL is 'private'; grant access with policies"
        ));
    }
    let configuration = input.create_bucket_configuration.as_ref();
    let constraint = configuration.and_then(|c| c.location_constraint.as_ref());
    let constraint = constraint.map_or("", |constraint| constraint.as_str());
    let region = api.region.as_str();
    if api.has_region && !["", "us-east-1", region].contains(&constraint) {
        return Err(s3_error!(
            InvalidLocationConstraint,
            "This server is in the region {region}. Use that location constraint, or none."
        ));
    }
    Ok(())
}

/// The tags of a `CreateBucketConfiguration`. Refuses any other setting, which `s3s` would skip.
fn tags_of(document: &Document) -> S3Result<Vec<(String, String)>> {
    let mut tags = Vec::new();
    for (name, content) in document.children()? {
        match name.as_str() {
            "Tags" => {
                let listed = Deserializer::new(content).list_content::<Tag>("Tag");
                tags.extend(listed.map_err(|_| s3_error!(MalformedXML))?);
            }
            "LocationConstraint" => {}
            _ if content.trim_ascii().is_empty() => {}
            _ => {
                return Err(s3_error!(
                    NotImplemented,
                    "{name} is not supported in CreateBucketConfiguration. Use only LocationConstraint and Tags."
                ));
            }
        }
    }
    meta::tags_of(tags, BUCKET_TAGS_MAX)
}
