//! The query string: its parameters, and the headers that presigned URLs carry in it.

use crate::convert::checksums::{HEADERS, parse};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use lakeport_checksum::s3::Hasher;
use lakeport_gateway::sigv4::UNSIGNED_PAYLOAD;
use lakeport_gateway::sigv4::canonical::encode;
use s3s::{S3Result, s3_error};

/// The parameters that make up a presigned URL's signature, of version 4 and version 2.
const SIGNATURE: [&str; 9] = [
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
    "X-Amz-Signature",
    "AWSAccessKeyId",
    "Expires",
    "Signature",
];

/// Standard headers that botocore and the JavaScript SDK v2 copy into presigned URLs. The header
/// itself takes precedence.
const CONTENT_HEADERS: [&str; 5] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
];

const SDK_ALGORITHM: &str = "x-amz-sdk-checksum-algorithm";

/// Decodes a query exactly as `s3s` does, so that what is authorised is what is done: `+` is a
/// space, and invalid UTF-8 is replaced.
pub(crate) fn parameters(uri: &Uri) -> Vec<(String, String)> {
    let query = uri.query().unwrap_or_default();
    let pairs = url::form_urlencoded::parse(query.as_bytes());
    pairs.into_owned().collect()
}

/// The first parameter of this name.
pub(crate) fn parameter<'a>(query: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = query.iter().find(|(n, _)| n == name);
    found.map(|(_, value)| value.as_str())
}

/// Whether a parameter stands for a header.
fn is_header(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_amz = lower.starts_with("x-amz-") && !SIGNATURE.contains(&name);
    is_amz || lower == "content-md5" || CONTENT_HEADERS.contains(&lower.as_str())
}

/// Copies the headers in a query into `headers`, and returns the ones it found. Fails with
/// `InvalidArgument` for a value that no header can have, or that differs from the header sent.
pub(crate) fn hoist(query: &[(String, String)], headers: &mut HeaderMap) -> S3Result<HeaderMap> {
    let mut found = HeaderMap::new();
    for (name, value) in query.iter().filter(|(name, _)| is_header(name)) {
        let invalid =
            || s3_error!(InvalidArgument, "The query parameter {name:?} is not a valid header.");
        let header = HeaderName::try_from(name.as_str()).map_err(|_| invalid())?;
        let value =
            HeaderValue::from_bytes(value.trim_matches(' ').as_bytes()).map_err(|_| invalid())?;
        found.try_append(header, value).map_err(|_| invalid())?;
    }
    // The default of a presigned URL, which leaves its holder free to send a hash.
    if found.get("x-amz-content-sha256").is_some_and(|hash| hash == UNSIGNED_PAYLOAD) {
        found.remove("x-amz-content-sha256");
    }
    for name in found.keys() {
        if !headers.contains_key(name) {
            for value in found.get_all(name) {
                headers.append(name, value.clone());
            }
        } else if headers.get_all(name) != found.get_all(name)
            && !CONTENT_HEADERS.contains(&name.as_str())
        {
            return Err(s3_error!(
                InvalidArgument,
                "{name} has one value in the query and another in the headers. Send it once."
            ));
        }
    }
    Ok(found)
}

/// The JavaScript SDK v3 presigns an upload without knowing its body, and puts the checksum of an
/// empty body into the URL. That value says nothing about the upload, so it is removed.
pub(crate) fn drop_placeholder_checksum(hoisted: &HeaderMap, headers: &mut HeaderMap) {
    let Some(named) = hoisted.get(SDK_ALGORITHM) else {
        return;
    };
    for (algorithm, name) in HEADERS {
        let text = hoisted.get(name).and_then(|value| value.to_str().ok());
        let digest = text.and_then(|text| parse(algorithm, text).ok());
        if digest.is_some_and(|digest| Hasher::new(algorithm).finish() == digest) {
            headers.remove(name);
            // The SDK's default, not the caller's choice: a multipart upload may use another.
            if named == "CRC32" {
                headers.remove(SDK_ALGORITHM);
            }
        }
    }
}

/// The URI with the parameters of the operation alone, in the form that `s3s` parses.
pub(crate) fn for_operation(uri: &Uri, query: &[(String, String)]) -> S3Result<Uri> {
    let is_dropped = |name: &str| SIGNATURE.contains(&name) || is_header(name);
    if !query.iter().any(|(name, _)| is_dropped(name) || name == "response-expires") {
        return Ok(uri.clone());
    }
    let kept: Vec<String> = query
        .iter()
        .filter(|(name, _)| !is_dropped(name))
        .map(|(name, value)| match name.as_str() {
            "response-expires" => format!("{name}={}", encode(&crate::headers::expires(value))),
            _ => format!("{}={}", encode(name), encode(value)),
        })
        .collect();
    let target = format!("{}?{}", uri.path(), kept.join("&"));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().map_err(|_| s3_error!(InvalidURI))?);
    Uri::from_parts(parts).map_err(|_| s3_error!(InvalidURI))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Vec<(String, String)> {
        parameters(&text.parse().unwrap())
    }

    #[test]
    fn parameters_are_read_as_s3s_reads_them() {
        let query = query("/b?versionId=%ff&prefix=a+b%2Bc&x=%ff&%64elete");
        assert_eq!(parameter(&query, "versionId"), Some("\u{fffd}"));
        assert_eq!(parameter(&query, "prefix"), Some("a b+c"));
        assert_eq!(parameter(&query, "delete"), Some(""));
    }

    #[test]
    fn headers_move_out_of_the_query() {
        let uri = "/b/k?X-Amz-Signature=0&X-Amz-Meta-A=%C3%A9&Content-Type=a%2Fb&partNumber=1";
        let mut headers = HeaderMap::new();
        hoist(&query(uri), &mut headers).unwrap();
        assert_eq!(headers.len(), 2);
        assert_eq!(headers["x-amz-meta-a"].as_bytes(), "é".as_bytes());
        let left = for_operation(&uri.parse().unwrap(), &query(uri)).unwrap();
        assert_eq!(left, "/b/k?partNumber=1");

        assert!(hoist(&query(uri), &mut headers).is_ok());
        assert!(hoist(&query("/?x-amz-meta-a=other"), &mut headers).is_err());
        assert!(hoist(&query("/?x-amz-meta-b=1%0Ax"), &mut headers).is_err());
    }
}
