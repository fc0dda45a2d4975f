//! Passes the page's requests to the APIs, in the name of whoever is signed in.

use crate::response::Refusal;
use crate::{Console, authority_of};
use axum::response::Response;
use http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, HOST,
    IF_MATCH, IF_NONE_MATCH, LAST_MODIFIED, RANGE, RETRY_AFTER, USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use hyper::body::Incoming;
use lakeport_gateway::{ConsoleCaller, Dispatch, request_host};
use lakeport_types::BucketName;

pub(crate) const SIGN_IN: &str = "/_lakeport/console/sign-in";
pub(crate) const OIDC_CALLBACK: &str = "/_lakeport/console/oidc-callback";

/// Paths of the console, and those of the APIs that they stand for.
const DOWNLOAD: &str = "/download";
const MOUNTS: [(&str, &str); 4] = [
    ("/api/admin", lakeport_admin_api::BASE),
    ("/api/catalog", "/_iceberg/v1"),
    ("/api/s3", ""),
    (DOWNLOAD, ""),
];
static REQUEST_HEADERS: [HeaderName; 8] = [
    HeaderName::from_static(lakeport_admin_api::CONFIRM_HEADER),
    HeaderName::from_static("x-amz-checksum-crc32"),
    CONTENT_LENGTH,
    CONTENT_TYPE,
    IF_MATCH,
    IF_NONE_MATCH,
    RANGE,
    USER_AGENT,
];
/// An object's other headers are chosen by whoever uploaded it.
static RESPONSE_HEADERS: [HeaderName; 12] = [
    lakeport_diagnostics::header::NAME,
    HeaderName::from_static("x-amz-server-side-encryption"),
    HeaderName::from_static("x-amz-server-side-encryption-aws-kms-key-id"),
    HeaderName::from_static("x-amz-object-lock-mode"),
    HeaderName::from_static("x-amz-object-lock-retain-until-date"),
    HeaderName::from_static("x-amz-object-lock-legal-hold"),
    ACCEPT_RANGES,
    CONTENT_LENGTH,
    CONTENT_RANGE,
    ETAG,
    LAST_MODIFIED,
    RETRY_AFTER,
];

/// In the extensions of a sign-in that came to the console's port.
#[derive(Clone, Copy)]
pub(crate) struct FromConsole;

fn only(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    let kept = names.iter().filter_map(|name| Some((name.clone(), headers.get(name)?.clone())));
    kept.collect()
}

fn retarget<B>(request: &mut Request<B>, path: &str) -> Result<(), Refusal> {
    let target = match request.uri().query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    *request.uri_mut() = target.parse().map_err(|_| Refusal::not_found())?;
    Ok(())
}

/// Refuses a path whose first segment is no bucket name. S3 decodes a path before it splits it, so it would take the
/// name `docs%2Fa.txt` for an object. No valid name needs an escape.
fn check_bucket(path: &str) -> Result<(), Refusal> {
    if path == "/" {
        return Ok(());
    }
    let name = path.split('/').nth(1).unwrap_or_default();
    BucketName::new(name).map(drop).map_err(|error| {
        let remedy = "choose another name; a folder is not a part of it";
        Refusal::new(StatusCode::BAD_REQUEST, "InvalidBucketName", error.to_string(), remedy)
    })
}

pub(crate) async fn to_sign_in(
    mut request: Request<Incoming>,
    path: &str,
    apis: &Dispatch,
) -> Result<Response, Refusal> {
    // With HTTP/2 the host is part of the target.
    if let Some(host) = request_host(&request).and_then(|host| HeaderValue::try_from(host).ok()) {
        request.headers_mut().insert(HOST, host);
    }
    retarget(&mut request, path)?;
    request.extensions_mut().insert(FromConsole);
    request.extensions_mut().insert(lakeport_gateway::PathStyle);
    Ok(apis(request).await)
}

pub(crate) async fn to_api(
    console: &Console,
    request: Request<Incoming>,
    apis: &Dispatch,
) -> Result<Response, Refusal> {
    let (parts, body) = request.into_parts();
    let mut request = Request::from_parts(parts, ());
    let mounted = MOUNTS.iter().find_map(|(mount, base)| {
        let rest = request.uri().path().strip_prefix(mount).filter(|rest| rest.starts_with('/'))?;
        Some((*mount, base.is_empty(), format!("{base}{rest}")))
    });
    let (mount, is_s3, path) = mounted.ok_or_else(Refusal::not_found)?;
    let principal = console.principal(&request).await?;
    // The browser itself requests a download, without the token. It changes nothing, and no other origin can read it.
    let is_download = mount == DOWNLOAD && request.method() == Method::GET;
    if !is_download && !console.has_csrf_token(&request) {
        return Err(Refusal::cross_origin());
    }
    if is_s3 {
        check_bucket(&path)?;
    }
    let api_host = authority_of(&request)
        .map(|authority| format!("{}:{}", authority.host(), console.settings.api_port));
    request.extensions_mut().insert(ConsoleCaller { principal, api_host });
    *request.headers_mut() = only(request.headers(), &REQUEST_HEADERS);
    // The console's host name may look like a bucket's.
    request.headers_mut().insert(HOST, HeaderValue::from_static("localhost"));
    retarget(&mut request, &path)?;

    let mut response = apis(request.map(|()| body)).await;
    let mut headers = only(response.headers(), &RESPONSE_HEADERS);
    let content_type = if is_s3 { "application/octet-stream" } else { "application/json" };
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if is_s3 {
        headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    *response.headers_mut() = headers;
    Ok(response)
}
