//! Signature Version 4 as S3 clients use it, on top of [`lakeport_gateway::sigv4`].

use super::{Authenticated, Authenticator, Signer, expired};
use crate::error::from_auth;
use crate::headers::joined;
use crate::query::parameter;
use aws_lc_rs::hmac::{self, Key};
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, HeaderValue};
use lakeport_gateway::sigv4::canonical::{canonical_path, canonical_query, canonical_request};
use lakeport_gateway::sigv4::verify::{parse_header, parse_presigned};
use lakeport_gateway::sigv4::{MAX_PRESIGNED_S, SignatureClaim, UNSIGNED_PAYLOAD};
use lakeport_gateway::{AuthError, PathPrefix};
use lakeport_object::BodyError;
use s3s::{S3Result, s3_error};
use std::borrow::Cow;
use std::sync::Arc;

const CONTENT_SHA256: &str = "x-amz-content-sha256";
/// Headers that a signature covers without listing them.
const COVERED: [&str; 2] = [CONTENT_SHA256, "x-amz-date"];
/// Services that clients sign for.
const SERVICES: [&str; 2] = ["s3", "sts"];
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Verifies a request whose headers already include those of the query (`hoisted`).
pub(super) async fn verify(
    auth: &Authenticator,
    parts: &mut Parts,
    query: &[(String, String)],
    hoisted: &HeaderMap,
    is_url: bool,
) -> S3Result<Authenticated> {
    let claim = if is_url {
        check_lifetime(query).map(|()| parse_presigned(query))?
    } else {
        parse_header(&parts.headers)
    };
    let claim = claim.map_err(from_auth)?;
    if !SERVICES.contains(&claim.scope.service.as_str()) {
        let service = &claim.scope.service;
        return Err(s3_error!(
            NotImplemented,
            "The request is signed for the service {service:?}. Sign it for s3."
        ));
    }
    check_all_signed(&claim, &parts.headers, hoisted)?;
    claim.check_time(auth.gateway.clock().wall()).map_err(|error| match error {
        AuthError::Expired => expired(),
        error => from_auth(error),
    })?;
    let credential = auth.credential(&claim.access_key, parts).await?;
    let key = auth.keys.get(&claim.access_key, &credential.secret, &claim.scope);

    if !is_url && !parts.headers.contains_key(CONTENT_SHA256) {
        assume_empty_payload(&mut parts.headers)?;
    }
    let hash = joined(&parts.headers, CONTENT_SHA256);
    let payloads = match hash.as_deref() {
        // Signers differ in whether a hash that a URL carries is the payload hash too.
        Some(hash) if is_url => vec![UNSIGNED_PAYLOAD, hash],
        Some(hash) => vec![hash],
        None => vec![UNSIGNED_PAYLOAD],
    };
    let matches = |prefix| matches_any(&claim, &key, parts, query, &payloads, prefix);
    // A client below a path prefix signs the prefix too. That gives a signature a second reading, with another bucket, so
    // it is accepted only for temporary credentials, which Iceberg recipients use, and never for presigned URLs.
    let prefix = parts.extensions.get::<PathPrefix>();
    let prefix = prefix.filter(|_| !is_url && parts.headers.contains_key("x-amz-security-token"));
    if !(matches("")? || prefix.map_or(Ok(false), |prefix| matches(prefix.0.as_str()))?) {
        return Err(from_auth(AuthError::SignatureMismatch));
    }
    let is_chunked = !is_url && hash.is_some_and(|hash| hash.starts_with("STREAMING-AWS4-"));
    Ok(Authenticated {
        signer: Signer { principal: credential.principal, is_v2_url: false },
        chunks: is_chunked.then(|| ChunkVerifier {
            key,
            scope: format!("{}\n{}", claim.amz_date, claim.scope.text()),
            previous: hex::encode(claim.signature()),
        }),
    })
}

/// Older versions of curl omit the payload hash. That is accepted for a request without a body.
fn assume_empty_payload(headers: &mut HeaderMap) -> S3Result<()> {
    let has_length = headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0");
    if has_length || headers.contains_key(TRANSFER_ENCODING) {
        return Err(s3_error!(
            InvalidRequest,
            "Missing required header for this request: x-amz-content-sha256. Send the SHA-256 of the \
             body, or UNSIGNED-PAYLOAD."
        ));
    }
    headers.insert(CONTENT_SHA256, HeaderValue::from_static(EMPTY_SHA256));
    Ok(())
}

fn matches_any(
    claim: &SignatureClaim,
    key: &Key,
    parts: &Parts,
    query: &[(String, String)],
    payloads: &[&str],
    prefix: &str,
) -> S3Result<bool> {
    let value = |name: &str| {
        // HTTP/2 carries the host in the authority.
        let authority = || Some(parts.uri.authority().filter(|_| name == "host")?.to_string());
        let value = joined(&parts.headers, name).or_else(authority);
        let value = value.unwrap_or_default();
        if value.bytes().all(|byte| byte.is_ascii_graphic()) {
            value
        } else {
            value.split_whitespace().collect::<Vec<_>>().join(" ")
        }
    };
    let names = claim.signed_headers.iter();
    let headers: Vec<_> = names.map(|name| (name.clone(), value(name))).collect();
    let pairs = query;
    let query = canonical_query(query);
    let signs_with = |path: &str, query: &str| {
        let path = &match prefix {
            "" => Cow::Borrowed(path),
            prefix => Cow::Owned(format!("{prefix}{path}")),
        };
        payloads.iter().any(|payload| {
            let request = canonical_request(parts.method.as_str(), path, query, &headers, payload);
            claim.check_canonical(&request, key).is_ok()
        })
    };
    let signs = |path: &str| signs_with(path, &query);
    let raw = parts.uri.path();
    let path = canonical_path(raw).ok_or_else(|| s3_error!(InvalidURI))?;
    // Some clients sign the path as they send it, with reserved characters unencoded.
    Ok(signs(&path)
        || (raw != path && signs(raw))
        || events_as_sent(pairs).is_some_and(|query| signs_with(&path, &query)))
}

/// MinIO's Go client does not sort the values of a repeated parameter. Only `events` is one, and its order means nothing.
fn events_as_sent(pairs: &[(String, String)]) -> Option<String> {
    parameter(pairs, "events")?;
    let mut pairs = pairs.to_vec();
    pairs.sort_by(|a, b| a.0.cmp(&b.0));
    Some(lakeport_gateway::sigv4::sign::encode_query(&pairs))
}

fn check_lifetime(query: &[(String, String)]) -> S3Result<()> {
    let seconds = parameter(query, "X-Amz-Expires").and_then(|text| text.parse::<i128>().ok());
    match seconds {
        Some(..0) => Err(expired()),
        Some(n) if (1..=i128::from(MAX_PRESIGNED_S)).contains(&n) => Ok(()),
        _ => Err(s3_error!(
            AuthorizationQueryParametersError,
            "X-Amz-Expires must be between 1 and 604800 seconds"
        )),
    }
}

/// Refuses `x-amz-` headers outside the signature. With one, the holder of a presigned upload could
/// copy whatever its signer may read.
fn check_all_signed(
    claim: &SignatureClaim,
    headers: &HeaderMap,
    hoisted: &HeaderMap,
) -> S3Result<()> {
    let unsigned = headers.keys().map(|name| name.as_str()).find(|name| {
        name.starts_with("x-amz-")
            && !COVERED.contains(name)
            && !hoisted.contains_key(*name)
            && !claim.signed_headers.iter().any(|signed| signed == name)
    });
    match unsigned {
        Some(name) => Err(s3_error!(
            AccessDenied,
            "There were headers present in the request which were not signed: {name}"
        )),
        None => Ok(()),
    }
}

/// Verifies the chain of signatures in an `aws-chunked` body.
pub(crate) struct ChunkVerifier {
    key: Arc<Key>,
    /// Time and credential scope, a line each.
    scope: String,
    previous: String,
}

impl ChunkVerifier {
    /// Verifies the next chunk, given the SHA-256 of its data.
    pub(crate) fn chunk(&mut self, digest: &[u8], signature: &str) -> Result<(), BodyError> {
        let hashes = format!("{EMPTY_SHA256}\n{}", hex::encode(digest));
        self.next("PAYLOAD", &hashes, signature)
    }

    /// Verifies the trailers, given the SHA-256 of their canonical form.
    pub(crate) fn trailers(&mut self, digest: &[u8], signature: &str) -> Result<(), BodyError> {
        self.next("TRAILER", &hex::encode(digest), signature)
    }

    fn next(&mut self, kind: &str, hashes: &str, signature: &str) -> Result<(), BodyError> {
        let scope = &self.scope;
        let previous = &self.previous;
        let text = format!("AWS4-HMAC-SHA256-{kind}\n{scope}\n{previous}\n{hashes}");
        let tag = hex::decode(signature).map_err(|_| BodyError::BadSignature)?;
        hmac::verify(&self.key, text.as_bytes(), &tag).map_err(|_| BodyError::BadSignature)?;
        signature.clone_into(&mut self.previous);
        Ok(())
    }
}
