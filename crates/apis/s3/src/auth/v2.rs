//! Signature Version 2: HMAC-SHA1 over the method, a few headers, the path and the subresources.

use super::{Authenticated, Authenticator, Signer, Target, expired};
use crate::error::from_auth;
use crate::headers::{joined, parse_date};
use crate::query::parameter;
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, Key};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::request::Parts;
use lakeport_gateway::AuthError;
use lakeport_gateway::sigv4::MAX_SKEW_S;
use s3s::{S3Result, s3_error};

/// The only query parameters that version 2 signs, in the order in which it signs them.
const SIGNED: [&str; 35] = [
    "accelerate",
    "acl",
    "analytics",
    "cors",
    "defaultObjectAcl",
    "delete",
    "inventory",
    "lifecycle",
    "location",
    "logging",
    "metrics",
    "notification",
    "object-lock",
    "partNumber",
    "policy",
    "replication",
    "requestPayment",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "restore",
    "select",
    "select-type",
    "storageClass",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
];

/// What a request says about its signature.
struct Claim {
    access_key: String,
    signature: String,
    /// The line of the signed text that holds the date or the expiry.
    time: String,
}

/// Verifies a request whose headers already include those of the query.
pub(super) async fn verify(
    auth: &Authenticator,
    parts: &Parts,
    query: &[(String, String)],
    target: &Target,
    is_url: bool,
) -> S3Result<Authenticated> {
    let now_s = auth.gateway.clock().wall().secs();
    let claim =
        if is_url { from_query(query, now_s)? } else { from_header(&parts.headers, now_s)? };
    let credential = auth.credential(&claim.access_key, parts).await?;
    let key = Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, credential.secret.expose().as_bytes());
    let signature = STANDARD.decode(&claim.signature).unwrap_or_default();
    let head = signed_head(parts, &claim.time);
    let subresources = subresources(query)?;
    let signs = |path: &str| {
        let text = format!("{head}{path}{subresources}");
        hmac::verify(&key, text.as_bytes(), &signature).is_ok()
    };
    let path = match &target.host_bucket {
        Some(bucket) => format!("/{bucket}{}", parts.uri.path()),
        None => parts.uri.path().to_owned(),
    };
    // botocore sends `/bucket` and signs `/bucket/`.
    let lacks_slash = target.is_bucket && !path.ends_with('/');
    if !(signs(&path) || (lacks_slash && signs(&format!("{path}/")))) {
        return Err(s3_error!(
            SignatureDoesNotMatch,
            "The request signature we calculated does not match the signature you provided. Check your \
             secret key. Signature Version 2 covers Content-Type, Content-MD5 and all x-amz- headers: \
             send exactly those that were signed."
        ));
    }
    Ok(Authenticated {
        signer: Signer { principal: credential.principal, is_v2_url: is_url },
        chunks: None,
    })
}

fn from_query(query: &[(String, String)], now_s: u64) -> S3Result<Claim> {
    let fields = ["AWSAccessKeyId", "Signature", "Expires"].map(|name| parameter(query, name));
    let [Some(access_key), Some(signature), Some(expires)] = fields else {
        return Err(s3_error!(
            AccessDenied,
            "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters"
        ));
    };
    let end: i128 = expires.parse().map_err(|_| {
        s3_error!(AccessDenied, "Expires must be a time in seconds since the epoch")
    })?;
    if end < i128::from(now_s) {
        return Err(expired());
    }
    Ok(Claim {
        access_key: access_key.to_owned(),
        // A `+` that was not encoded reads as a space.
        signature: signature.replace(' ', "+"),
        time: expires.to_owned(),
    })
}

fn from_header(headers: &HeaderMap, now_s: u64) -> S3Result<Claim> {
    let authorization = joined(headers, "authorization").unwrap_or_default();
    let fields = authorization.strip_prefix("AWS ");
    let (access_key, signature) =
        fields.and_then(|text| text.rsplit_once(':')).ok_or_else(|| {
            s3_error!(
                InvalidArgument,
                "The Authorization header must be 'AWS AccessKeyId:Signature'"
            )
        })?;
    // x-amz-date is signed among the x-amz- headers, and replaces Date.
    let amz_date = joined(headers, "x-amz-date");
    let time = joined(headers, "date").filter(|_| amz_date.is_none());
    let signed_at = amz_date.as_ref().or(time.as_ref()).and_then(|text| parse_date(text));
    let signed_at_s = signed_at.and_then(|at| u64::try_from(at.unix_timestamp()).ok());
    let signed_at_s = signed_at_s.ok_or_else(|| {
        s3_error!(AccessDenied, "AWS authentication requires a valid Date or x-amz-date header")
    })?;
    if signed_at_s.abs_diff(now_s) > MAX_SKEW_S {
        return Err(from_auth(AuthError::TimeSkewed));
    }
    Ok(Claim {
        access_key: access_key.to_owned(),
        signature: signature.to_owned(),
        time: time.unwrap_or_default(),
    })
}

/// The signed text up to the path.
fn signed_head(parts: &Parts, time: &str) -> String {
    let value = |name: &str| joined(&parts.headers, name).unwrap_or_default();
    let md5 = value("content-md5");
    let kind = value("content-type");
    let mut text = format!("{}\n{md5}\n{kind}\n{time}\n", parts.method);
    let names = parts.headers.keys().map(|name| name.as_str());
    let mut names: Vec<&str> = names.filter(|name| name.starts_with("x-amz-")).collect();
    names.sort_unstable();
    for name in names {
        text += &format!("{name}:{}\n", value(name));
    }
    text
}

/// The signed text after the path.
fn subresources(query: &[(String, String)]) -> S3Result<String> {
    let mut text = String::new();
    for name in SIGNED {
        for (_, value) in query.iter().filter(|(n, _)| n == name) {
            // Values are signed unencoded, so `a=1%26versionId%3D2` would pass for `a=1&versionId=2`.
            let mut hidden = value.split('&').skip(1);
            if hidden.any(|pair| SIGNED.contains(&pair.split_once('=').map_or(pair, |(n, _)| n))) {
                return Err(s3_error!(
                    InvalidArgument,
                    "Signature Version 2 can't sign this value of {name} unambiguously. Use Version 4."
                ));
            }
            text.push(if text.is_empty() { '?' } else { '&' });
            text.push_str(name);
            if !value.is_empty() {
                text.push('=');
                text.push_str(value);
            }
        }
    }
    Ok(text)
}
