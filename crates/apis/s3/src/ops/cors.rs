//! CORS configurations.

use super::buckets::{put_document, settings};
use crate::api::Operations;
use crate::cors::{DOCUMENT, METHODS, stored};
use crate::xml::Document;
use s3s::dto::*;
use s3s::xml::SerializeContent;
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// S3's limits.
const RULES_MAX: usize = 100;
const DOCUMENT_BYTES_MAX: usize = 64 * 1024;

const ELEMENTS: &str = "CORSConfiguration CORSRule ID AllowedHeader AllowedMethod AllowedOrigin ExposeHeader MaxAgeSeconds";

pub(crate) async fn get(
    api: &Operations,
    req: S3Request<GetBucketCorsInput>,
) -> S3Result<S3Response<GetBucketCorsOutput>> {
    let rules = stored(&settings(api, &req.input.bucket).await?)?;
    let rules = rules.ok_or_else(|| {
        s3_error!(NoSuchCORSConfiguration, "The CORS configuration does not exist")
    })?;
    Ok(S3Response::new(GetBucketCorsOutput { cors_rules: Some(rules) }))
}

pub(crate) async fn put(
    api: &Operations,
    req: S3Request<PutBucketCorsInput>,
) -> S3Result<S3Response<PutBucketCorsOutput>> {
    Document::check_elements(req.extensions.get(), ELEMENTS)?;
    let configuration = &req.input.cors_configuration;
    let document =
        Document::write("CORSConfiguration", |writer| configuration.serialize_content(writer))?;
    if !(1..=RULES_MAX).contains(&configuration.cors_rules.len())
        || document.0.len() > DOCUMENT_BYTES_MAX
    {
        return Err(s3_error!(
            MalformedXML,
            "A CORS configuration must have 1 to {RULES_MAX} rules, in {DOCUMENT_BYTES_MAX} bytes."
        ));
    }
    configuration.cors_rules.iter().try_for_each(validate)?;
    put_document(api, &req.input.bucket, DOCUMENT, Some(document)).await?;
    Ok(S3Response::new(PutBucketCorsOutput {}))
}

pub(crate) async fn delete(
    api: &Operations,
    req: S3Request<DeleteBucketCorsInput>,
) -> S3Result<S3Response<DeleteBucketCorsOutput>> {
    put_document(api, &req.input.bucket, DOCUMENT, None).await?;
    Ok(S3Response::new(DeleteBucketCorsOutput {}))
}

fn validate(rule: &CORSRule) -> S3Result<()> {
    if rule.allowed_methods.is_empty()
        || rule.allowed_origins.is_empty()
        || rule.max_age_seconds.is_some_and(i32::is_negative)
    {
        return Err(s3_error!(
            MalformedXML,
            "A rule needs an AllowedMethod and an AllowedOrigin, and no negative MaxAgeSeconds."
        ));
    }
    if !rule.allowed_methods.iter().all(|method| METHODS.contains(&method.as_str())) {
        return Err(s3_error!(
            InvalidRequest,
            "AllowedMethod must be one of {}.",
            METHODS.join(", ")
        ));
    }
    let mut patterns = rule.allowed_origins.iter().chain(rule.allowed_headers.iter().flatten());
    if patterns.any(|pattern| pattern.is_empty() || pattern.matches('*').count() > 1) {
        return Err(s3_error!(
            InvalidRequest,
            "AllowedOrigin and AllowedHeader can't be empty or have more than one wildcard."
        ));
    }
    if rule.expose_headers.iter().flatten().all(|name| http::HeaderName::try_from(name).is_ok()) {
        Ok(())
    } else {
        Err(s3_error!(InvalidRequest, "ExposeHeader must be the name of a header."))
    }
}
