//! Buckets: list, delete, head, location, versioning.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::{names, owner, timestamp};
use crate::error::from_engine;
use crate::xml::Document;
use lakeport_gateway::{Context, Principal, Resource, required_revision, revision_tag};
use lakeport_iam::Action;
use lakeport_object::{
    BucketEntry, BucketPage, BucketSettings, Configuration, SettingsChange, Versioning,
};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// Buckets of one answer when the client names no number (S3).
const PAGE_MAX: usize = 10_000;
/// Buckets checked against the policies of a user in one go: a few milliseconds.
const SLICE: usize = 1_000;
/// Slices looked at for one answer. A client with few buckets among so many others gets a short
/// page and asks on.
const SLICES_MAX: usize = 50;

/// A bucket has this document once MFA delete was set to `Disabled`. Until then S3 reports no status.
const MFA_DELETE_DISABLED: &str = "mfa-delete-disabled";

/// A bucket of the path: looked up, so that a no comes from its source.
pub(crate) async fn handle(
    api: &Operations,
    name: &str,
) -> S3Result<lakeport_object::BucketHandle> {
    // A name that no bucket can have is a bucket that does not exist.
    let name = names::bucket(name).map_err(|_| s3_error!(NoSuchBucket))?;
    api.engine.bucket(&name).await.map_err(from_engine)
}

pub(crate) async fn settings(api: &Operations, name: &str) -> S3Result<BucketSettings> {
    let bucket = handle(api, name).await?;
    api.engine.bucket_settings(&bucket).await.map_err(from_engine)
}

/// Changes a setting. Every node applies it when this returns.
pub(crate) async fn configure(
    api: &Operations,
    name: &str,
    change: SettingsChange,
) -> S3Result<()> {
    let bucket = handle(api, name).await?;
    api.engine.configure_bucket(&bucket, change, None).await.map_err(from_engine)
}

/// As [`configure`], under the request's precondition on the configuration that it replaces.
pub(crate) async fn configure_if(
    api: &Operations,
    name: &str,
    change: SettingsChange,
    configuration: Configuration,
    headers: &http::HeaderMap,
) -> S3Result<()> {
    let bucket = handle(api, name).await?;
    let required = required_revision(headers).map_err(|why| s3_error!(InvalidArgument, "{why}"))?;
    let changed = match (configuration, required) {
        // No node applies versioning from its cache, so there is nothing to wait for.
        (Configuration::Versioning, None) => {
            api.engine.set_bucket_settings(&bucket, 0, change).await
        }
        _ => {
            api.engine.configure_bucket(&bucket, change, required.map(|r| (configuration, r))).await
        }
    };
    if changed != Err(lakeport_object::Error::StaleRevision) {
        return changed.map_err(from_engine);
    }
    let what = match configuration {
        Configuration::Versioning => "versioning",
        Configuration::Encryption => "encryption",
        Configuration::Quota => "quota",
        Configuration::Document(name) => name,
    };
    Err(s3_error!(
        PreconditionFailed,
        "The bucket's {what} configuration has changed since it was read. Read it again."
    ))
}

/// A response with the revision of a configuration as its `ETag`.
pub(crate) fn with_revision<T>(revision: u64, output: T) -> S3Response<T> {
    let mut response = S3Response::new(output);
    response.headers.insert(http::header::ETAG, revision_tag(revision));
    response
}

/// Stores or removes a configuration document.
pub(crate) async fn put_document(
    api: &Operations,
    bucket: &str,
    name: &str,
    document: Option<Document>,
) -> S3Result<()> {
    let name = name.to_owned();
    let body = document.map(|document| document.0);
    configure(api, bucket, SettingsChange::Document { name, body }).await
}

pub(crate) async fn list(
    api: &Operations,
    req: S3Request<ListBucketsInput>,
) -> S3Result<S3Response<ListBucketsOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let input = req.input;
    let max = match input.max_buckets {
        None => PAGE_MAX,
        Some(n) => usize::try_from(n)
            .ok()
            .filter(|n| (1..=PAGE_MAX).contains(n))
            .ok_or_else(|| s3_error!(InvalidArgument, "max-buckets must be from 1 to 10000"))?,
    };
    let prefix = input.prefix.clone().unwrap_or_default();
    let after = input.continuation_token.as_deref();
    let region = input.bucket_region.as_ref().filter(|region| !region.is_empty());
    let shows_region = input.max_buckets.is_some()
        || input.prefix.is_some()
        || after.is_some()
        || region.is_some();
    let page = match s3_caller.principal {
        _ if region.is_some_and(|region| *region != api.region) => BucketPage::default(),
        Principal::Root => {
            let all = api.engine.list_buckets(&prefix, after, max, is_listed);
            all.await.map_err(from_engine)?
        }
        _ => visible(api, &s3_caller, &prefix, after, max).await?,
    };
    let buckets = page
        .buckets
        .into_iter()
        .map(|bucket| Bucket {
            bucket_arn: None,
            bucket_region: shows_region.then(|| api.region.clone()),
            creation_date: Some(timestamp(bucket.created)),
            name: Some(bucket.name),
        })
        .collect();
    Ok(S3Response::new(ListBucketsOutput {
        buckets: Some(buckets),
        continuation_token: page.next_after,
        owner: Some(owner(&s3_caller.principal.name())),
        prefix: input.prefix,
    }))
}

fn is_listed(bucket: &BucketEntry) -> bool {
    !lakeport_types::BucketName::is_internal(&bucket.name)
}

/// The buckets a user may see: their own, and those that they may list or ask the place of.
async fn visible(
    api: &Operations,
    s3_caller: &S3Caller,
    prefix: &str,
    after: Option<&str>,
    max: usize,
) -> S3Result<BucketPage> {
    let me = s3_caller.principal.name();
    // The prefix of this request is one of buckets; conditions ask about one of keys.
    let context = Context { prefix: None, ..s3_caller.context.clone() };
    let mut page = BucketPage::default();
    let mut after = after.map(str::to_owned);
    for _ in 0..SLICES_MAX {
        let slice = api
            .engine
            .list_buckets(prefix, after.as_deref(), SLICE, is_listed)
            .await
            .map_err(from_engine)?;
        for bucket in slice.buckets {
            let resource = Resource::Bucket(bucket.name.clone());
            let may = |action| s3_caller.may(&api.gateway, action, &resource, &context);
            if !(bucket.owner == me
                || may(Action::ListBucket).await?
                || may(Action::GetBucketLocation).await?)
            {
                continue;
            }
            if page.buckets.len() == max {
                page.next_after = page.buckets.last().map(|last| last.name.clone());
                return Ok(page);
            }
            page.buckets.push(bucket);
        }
        page.next_after.clone_from(&slice.next_after);
        if slice.next_after.is_none() {
            break;
        }
        after = slice.next_after;
    }
    Ok(page)
}

pub(crate) async fn delete(
    api: &Operations,
    req: S3Request<DeleteBucketInput>,
) -> S3Result<S3Response<DeleteBucketOutput>> {
    let name = names::bucket(&req.input.bucket).map_err(|_| s3_error!(NoSuchBucket))?;
    api.engine.delete_bucket(&name).await.map_err(from_engine)?;
    Ok(S3Response::with_status(DeleteBucketOutput {}, http::StatusCode::NO_CONTENT))
}

pub(crate) async fn head(
    api: &Operations,
    req: S3Request<HeadBucketInput>,
) -> S3Result<S3Response<HeadBucketOutput>> {
    handle(api, &req.input.bucket).await?;
    Ok(S3Response::new(HeadBucketOutput {
        bucket_region: Some(api.region.clone()),
        ..HeadBucketOutput::default()
    }))
}

pub(crate) async fn location(
    api: &Operations,
    req: S3Request<GetBucketLocationInput>,
) -> S3Result<S3Response<GetBucketLocationOutput>> {
    handle(api, &req.input.bucket).await?;
    // us-east-1 is written as an empty constraint (S3).
    let constraint = (api.region != "us-east-1").then(|| api.region.clone().into());
    Ok(S3Response::new(GetBucketLocationOutput { location_constraint: constraint }))
}

pub(crate) async fn get_versioning(
    api: &Operations,
    req: S3Request<GetBucketVersioningInput>,
) -> S3Result<S3Response<GetBucketVersioningOutput>> {
    let bucket = handle(api, &req.input.bucket).await?;
    let settings = api.engine.bucket_settings(&bucket).await.map_err(from_engine)?;
    let status = match settings.versioning {
        Versioning::Unversioned => None,
        Versioning::Enabled => Some(BucketVersioningStatus::ENABLED),
        Versioning::Suspended => Some(BucketVersioningStatus::SUSPENDED),
    };
    Ok(with_revision(
        settings.revision_of(Configuration::Versioning),
        GetBucketVersioningOutput {
            status: status.map(BucketVersioningStatus::from_static),
            mfa_delete: settings
                .documents
                .contains_key(MFA_DELETE_DISABLED)
                .then(|| MFADeleteStatus::from_static(MFADeleteStatus::DISABLED)),
        },
    ))
}

pub(crate) async fn put_versioning(
    api: &Operations,
    req: S3Request<PutBucketVersioningInput>,
) -> S3Result<S3Response<PutBucketVersioningOutput>> {
    handle(api, &req.input.bucket).await?;
    if let Some(document) = req.extensions.get::<Document>() {
        check_versioning_elements(document)?;
    }
    let configuration = req.input.versioning_configuration;
    if configuration.mfa_delete.as_ref().is_some_and(|m| m.as_str() == MFADelete::ENABLED) {
        return Err(s3_error!(
            NotImplemented,
            "MFA delete is not supported. Protect versions with Object Lock."
        ));
    }
    let versioning = match configuration.status.as_ref().map(BucketVersioningStatus::as_str) {
        Some(BucketVersioningStatus::ENABLED) => Versioning::Enabled,
        Some(BucketVersioningStatus::SUSPENDED) => Versioning::Suspended,
        _ => {
            return Err(s3_error!(MalformedXML, "Status must be Enabled or Suspended"));
        }
    };
    let change = SettingsChange::Versioning(versioning);
    configure_if(api, &req.input.bucket, change, Configuration::Versioning, &req.headers).await?;
    if configuration.mfa_delete.is_some() {
        put_document(api, &req.input.bucket, MFA_DELETE_DISABLED, Some(Document::EMPTY)).await?;
    }
    Ok(S3Response::new(PutBucketVersioningOutput {}))
}

/// Refuses settings that `s3s` skips, such as MinIO's `ExcludedPrefixes` and `ExcludeFolders`.
fn check_versioning_elements(document: &Document) -> S3Result<()> {
    for (name, content) in document.children()? {
        let is_unset = matches!(content.trim_ascii(), b"" | b"false" | b"Disabled");
        if !is_unset && !matches!(name.as_str(), "Status" | "MfaDelete") {
            return Err(s3_error!(
                NotImplemented,
                "{name} is not supported: versioning applies to the whole bucket. Set Status alone."
            ));
        }
    }
    Ok(())
}

pub(crate) fn object_resource(bucket: &str, key: &str) -> Resource {
    Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() }
}
