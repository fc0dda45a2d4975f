//! Remote signing: the client holds no S3 credentials, and has each request signed here.
//!
//! A request is signed with the credentials that would be vended for the table, whose secret stays
//! on the server. This module therefore needs no authorisation of its own: the S3 API authorises
//! the signed request like any other request of such a session.

use crate::access::{REGION, credentials};
use crate::error::Error;
use crate::request::CatalogRequest;
use crate::tables::answer::json;
use axum::response::Response;
use http::{HeaderName, HeaderValue, Method, Uri, header};
use lakeport_gateway::sigv4::canonical::{
    canonical_path, canonical_query, canonical_request, query_pairs,
};
use lakeport_gateway::sigv4::keys::derive;
use lakeport_gateway::sigv4::sign::authorization;
use lakeport_gateway::sigv4::verify::amz_date;
use lakeport_gateway::sigv4::{Scope, UNSIGNED_PAYLOAD};
use serde::Deserialize;
use serde_json::{Value, json as object};
use std::collections::BTreeMap;

const CONTENT_SHA256: &str = "x-amz-content-sha256";

/// The payload of an `aws-chunked` body with a checksum at its end.
const UNSIGNED_TRAILER: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";

/// The protocol's `RemoteSignRequest`. Its `body` is not needed: the S3 API checks each key of a
/// `DeleteObjects`.
#[derive(Deserialize)]
struct SignRequest {
    method: String,
    uri: String,
    region: Option<String>,
    provider: Option<String>,
    headers: Option<BTreeMap<String, Vec<String>>>,
}

/// Turns the client properties of vended credentials into those for remote signing at `endpoint`.
pub(crate) fn config(vended: &Value, endpoint: &str) -> Value {
    object!({
        "s3.endpoint": vended["s3.endpoint"],
        "s3.path-style-access": "true",
        "client.region": REGION,
        "s3.remote-signing-enabled": "true",
        "signer.endpoint": endpoint,
        // PyIceberg, and Iceberg Java before 1.11, use this name.
        "s3.signer.endpoint": endpoint,
        // PyIceberg's default FileIO can't sign remotely.
        "s3.signer": "S3V4RestSigner",
        "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO",
    })
}

/// `POST …/tables/{table}/sign`
pub(crate) async fn sign(req: CatalogRequest) -> Result<Response, Error> {
    let vended = credentials(&req).await?.config;
    let property = |name: &str| vended[name].as_str().unwrap_or_default();
    let request: SignRequest = serde_json::from_slice(&req.body)
        .map_err(|error| Error::malformed(format!("invalid sign request: {error}")))?;
    if request.provider.as_ref().is_some_and(|name| !name.eq_ignore_ascii_case("s3")) {
        return Err(Error::malformed("provider: only s3 is supported"));
    }
    let method = request.method.to_ascii_uppercase().parse::<Method>();
    let method = method.map_err(|_| Error::malformed("method: expected an HTTP method"))?;
    let bad_uri = || Error::malformed("uri: expected a percent-encoded http:// or https:// URL");
    let uri: Uri = request.uri.parse().map_err(|_| bad_uri())?;
    let host = host_of(&uri).ok_or_else(bad_uri)?;
    let path = canonical_path(uri.path()).ok_or_else(bad_uri)?;
    let query = query_pairs(uri.query().unwrap_or_default()).ok_or_else(bad_uri)?;

    let date = amz_date(req.api.now());
    let mut headers = signed_headers(request.headers.unwrap_or_default())?;
    let unsigned =
        if headers.contains_key("x-amz-trailer") { UNSIGNED_TRAILER } else { UNSIGNED_PAYLOAD };
    let payload =
        headers.entry(CONTENT_SHA256.to_owned()).or_insert_with(|| unsigned.to_owned()).clone();
    headers.entry("host".to_owned()).or_insert(host);
    headers.insert("x-amz-date".to_owned(), date.clone());
    headers.insert("x-amz-security-token".to_owned(), property("s3.session-token").to_owned());
    let mut headers: Vec<(String, String)> = headers.into_iter().collect();

    // Any region is accepted, provided that it can't corrupt the header.
    let is_plain = |region: &String| {
        (1..=64).contains(&region.len())
            && region.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    let scope = Scope {
        date: date.get(..8).unwrap_or_default().to_owned(),
        region: request.region.filter(is_plain).unwrap_or_else(|| REGION.to_owned()),
        service: "s3".to_owned(),
    };
    let canonical =
        canonical_request(method.as_str(), &path, &canonical_query(&query), &headers, &payload);
    let key = derive(property("s3.secret-access-key"), &scope);
    let signature =
        authorization(&key, property("s3.access-key-id"), &scope, &date, &headers, &canonical);
    headers.push(("authorization".to_owned(), signature));

    let headers: BTreeMap<String, [String; 1]> =
        headers.into_iter().map(|(name, value)| (name, [value])).collect();
    let mut response = json(&object!({"uri": request.uri, "headers": headers}));
    // Java's cache of signatures is shared by all users of a process.
    let no_cache = HeaderValue::from_static("no-cache");
    response.headers_mut().insert(header::CACHE_CONTROL, no_cache);
    Ok(response)
}

/// The `Host` header that clients send for a URL.
fn host_of(uri: &Uri) -> Option<String> {
    let default_port = match uri.scheme_str()? {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    Some(match uri.port_u16().filter(|port| *port != default_port) {
        Some(port) => format!("{}:{port}", uri.host()?),
        None => uri.host()?.to_owned(),
    })
}

/// Selects the headers to sign, by their lower-case names. Clients and proxies may change the
/// others later.
fn signed_headers(all: BTreeMap<String, Vec<String>>) -> Result<BTreeMap<String, String>, Error> {
    let mut signed = BTreeMap::new();
    for (name, values) in all {
        let name = name.to_ascii_lowercase();
        if name.starts_with("x-amz-") || matches!(name.as_str(), "host" | "content-md5") {
            let value = values.join(",");
            if name.parse::<HeaderName>().is_err()
                || HeaderValue::from_bytes(value.as_bytes()).is_err()
            {
                return Err(Error::malformed("headers: a name or value is not valid in HTTP"));
            }
            signed.insert(name, value);
        }
    }
    Ok(signed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_ports_are_not_in_the_host() {
        for (uri, expected) in [
            ("http://h:9000/b/k", Some("h:9000")),
            ("http://h:80/b/k", Some("h")),
            ("https://h:443/b/k", Some("h")),
            ("https://[::1]:80/b/k", Some("[::1]:80")),
            ("s3://b/k", None),
            ("/b/k", None),
        ] {
            assert_eq!(host_of(&uri.parse().unwrap()).as_deref(), expected, "{uri}");
        }
    }
}
