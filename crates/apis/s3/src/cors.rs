//! Cross-origin requests of browsers, by the rules of their bucket, or else by the setting `s3.cors_origins`.
//! CORS grants nothing: a request is authorised as always.

use crate::auth::Target;
use crate::error::{custom, from_engine};
use crate::xml::Document;
use http::header::ORIGIN;
use http::request::Parts;
use http::{HeaderMap, Response};
use lakeport_gateway::{CorsRule, Gateway};
use lakeport_object::{BucketSettings, Engine};
use lakeport_types::{ErrorClass, HasClass};
use s3s::S3Result;
use s3s::dto::{CORSConfiguration, CORSRule};

/// The name of the configuration among a bucket's documents.
pub(crate) const DOCUMENT: &str = "cors";

pub(crate) const METHODS: [&str; 5] = CorsRule::METHODS;

const REQUEST_METHOD: &str = "access-control-request-method";

pub(crate) fn stored(settings: &BucketSettings) -> S3Result<Option<Vec<CORSRule>>> {
    let parse =
        |xml: &bytes::Bytes| Ok(Document(xml.clone()).parse::<CORSConfiguration>()?.cors_rules);
    settings.documents.get(DOCUMENT).map(parse).transpose()
}

/// Answers an OPTIONS request.
pub(crate) async fn preflight(
    engine: &Engine,
    gateway: &Gateway,
    parts: &Parts,
    target: &Target,
) -> S3Result<Response<s3s::Body>> {
    if !parts.headers.contains_key(ORIGIN) || !parts.headers.contains_key(REQUEST_METHOD) {
        let message =
            "A preflight request needs the headers Origin and Access-Control-Request-Method.";
        return Err(custom("BadRequest", 400, message.to_owned()));
    }
    let headers = allowed(engine, gateway, parts, target).await?;
    let mut response = Response::new(s3s::Body::empty());
    *response.headers_mut() = headers.ok_or_else(|| {
        let message = "CORSResponse: no CORS rule allows this origin, method and headers. Add one with PutBucketCors, or for all buckets without rules with the setting s3.cors_origins.";
        custom("AccessForbidden", 403, message.to_owned())
    })?;
    Ok(response)
}

/// The headers by which the first matching rule allows a request.
pub(crate) async fn allowed(
    engine: &Engine,
    gateway: &Gateway,
    parts: &Parts,
    target: &Target,
) -> S3Result<Option<HeaderMap>> {
    let own = match &target.bucket {
        Some(name) => match engine.bucket(name).await {
            Ok(bucket) => stored(&bucket.settings)?,
            Err(error) if error.class() == ErrorClass::NotFound => None,
            Err(error) => return Err(from_engine(error)),
        },
        None => None,
    };
    let rules = match own {
        Some(rules) => rules.into_iter().map(rule_of).collect(),
        None => vec![gateway.cors_rule().await.map_err(|error| from_engine(error.into()))?],
    };
    Ok(rules.iter().find_map(|rule| rule.evaluate(&parts.method, &parts.headers)))
}

fn rule_of(stored: CORSRule) -> CorsRule {
    CorsRule {
        origins: stored.allowed_origins,
        methods: stored.allowed_methods,
        headers: stored.allowed_headers.unwrap_or_default(),
        exposed: stored.expose_headers.unwrap_or_default(),
        max_age_s: stored.max_age_seconds,
    }
}
