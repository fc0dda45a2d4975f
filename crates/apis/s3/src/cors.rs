//! Cross-origin requests of browsers, by the rules of their bucket, or else by the setting `s3.cors_origins`.
//! CORS grants nothing: a request is authorised as always.

use crate::auth::Target;
use crate::error::{custom, from_engine};
use crate::headers::{joined, set};
use crate::xml::Document;
use http::header::{ORIGIN, VARY};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response};
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_object::{BucketSettings, Engine};
use lakeport_settings::CORS_ORIGINS;
use lakeport_types::{ErrorClass, HasClass};
use s3s::S3Result;
use s3s::dto::{CORSConfiguration, CORSRule};

/// The name of the configuration among a bucket's documents.
pub(crate) const DOCUMENT: &str = "cors";

pub(crate) const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

/// What the store-wide rule exposes. Browsers ignore `*` in the response to a request with cookies.
const EXPOSED: &str = "*, Accept-Ranges, Content-Disposition, Content-Encoding, Content-Range, Date, ETag, Location, \
    x-amz-request-id, x-amz-version-id";

/// For this long, a browser may reuse a preflight response of the store-wide rule.
const MAX_AGE_S: i32 = 600;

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
        Some(rules) => rules,
        None => {
            let view = gateway.metadata().control(Freshness::Confirmed).await;
            let view = view.map_err(|error| from_engine(error.into()))?;
            vec![store_wide(CORS_ORIGINS.get(&view))]
        }
    };
    Ok(evaluate(&rules, &parts.method, &parts.headers))
}

fn store_wide(origins: Vec<String>) -> CORSRule {
    CORSRule {
        allowed_headers: Some(vec!["*".to_owned()]),
        allowed_methods: METHODS.map(str::to_owned).into(),
        allowed_origins: origins,
        expose_headers: Some(vec![EXPOSED.to_owned()]),
        id: None,
        max_age_seconds: Some(MAX_AGE_S),
    }
}

fn evaluate(rules: &[CORSRule], method: &Method, request: &HeaderMap) -> Option<HeaderMap> {
    let origin = joined(request, "origin")?;
    let method = joined(request, REQUEST_METHOD).unwrap_or_else(|| method.to_string());
    let wanted =
        joined(request, "access-control-request-headers").unwrap_or_default().to_ascii_lowercase();
    let wanted: Vec<&str> =
        wanted.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let (rule, pattern) = rules.iter().find_map(|rule| {
        let allows_header = |name: &&str| {
            rule.allowed_headers
                .iter()
                .flatten()
                .any(|pattern| matches(&pattern.to_ascii_lowercase(), name))
        };
        let pattern = rule.allowed_origins.iter().find(|pattern| matches(pattern, &origin))?;
        (rule.allowed_methods.contains(&method) && wanted.iter().all(allows_header))
            .then_some((rule, pattern))
    })?;
    let mut headers = HeaderMap::new();
    let is_any = pattern == "*";
    let mut add = |name, value: String| {
        set(&mut headers, name, Some(value.as_str()).filter(|value| !value.is_empty()))
    };
    add("access-control-allow-origin", if is_any { pattern.clone() } else { origin });
    add("access-control-allow-methods", rule.allowed_methods.join(", "));
    add("access-control-allow-headers", wanted.join(", "));
    add(
        "access-control-expose-headers",
        rule.expose_headers.as_deref().unwrap_or_default().join(", "),
    );
    add(
        "access-control-max-age",
        rule.max_age_seconds.map(|age| age.to_string()).unwrap_or_default(),
    );
    set(&mut headers, "access-control-allow-credentials", (!is_any).then_some("true"));
    headers.insert(
        VARY,
        HeaderValue::from_static(
            "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
        ),
    );
    Some(headers)
}

/// A pattern has at most one `*`.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}
