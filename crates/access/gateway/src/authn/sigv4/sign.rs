//! Makes signatures: for data-file URLs, and for the command line's own requests.

use super::canonical::{canonical_query, canonical_request, encode, encode_path, string_to_sign};
use super::keys::Scope;
use super::verify::amz_date;
use super::{ALGORITHM, UNSIGNED_PAYLOAD};
use aws_lc_rs::hmac::{Key, sign};
use lakeport_types::TimestampMs;

/// A presigned query for `method` on the decoded `path` at `host`. `extra` parameters are signed
/// with it. Returns the query without the leading `?`.
#[expect(clippy::too_many_arguments, reason = "each is one part of what is signed")]
pub fn presign_query(
    key: &Key,
    access_key: &str,
    scope: &Scope,
    now: TimestampMs,
    expires_s: u64,
    method: &str,
    host: &str,
    path: &str,
    extra: &[(&str, String)],
) -> String {
    let date = amz_date(now);
    let mut pairs: Vec<(String, String)> = vec![
        ("X-Amz-Algorithm".into(), ALGORITHM.into()),
        ("X-Amz-Credential".into(), format!("{access_key}/{}", scope.text())),
        ("X-Amz-Date".into(), date.clone()),
        ("X-Amz-Expires".into(), expires_s.to_string()),
        ("X-Amz-SignedHeaders".into(), "host".into()),
    ];
    pairs.extend(extra.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
    let query = canonical_query(&pairs);
    let headers = [("host".to_owned(), host.to_owned())];
    let request = canonical_request(method, &encode_path(path), &query, &headers, UNSIGNED_PAYLOAD);
    let text = string_to_sign(&date, &scope.text(), &request);
    format!("{query}&X-Amz-Signature={}", hex::encode(sign(key, text.as_bytes())))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedHeaders {
    pub authorization: String,
    pub amz_date: String,
    pub content_sha256: String,
}

/// Signs a request with a whole body in memory by header. `query` are decoded pairs.
#[expect(clippy::too_many_arguments, reason = "each is one part of what is signed")]
pub fn sign_headers(
    key: &Key,
    access_key: &str,
    scope: &Scope,
    now: TimestampMs,
    method: &str,
    host: &str,
    path: &str,
    query: &[(String, String)],
    body: &[u8],
) -> SignedHeaders {
    let date = amz_date(now);
    let payload = hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, body));
    let headers = [
        ("host".to_owned(), host.to_owned()),
        ("x-amz-content-sha256".to_owned(), payload.clone()),
        ("x-amz-date".to_owned(), date.clone()),
    ];
    let request =
        canonical_request(method, &encode_path(path), &canonical_query(query), &headers, &payload);
    SignedHeaders {
        authorization: authorization(key, access_key, scope, &date, &headers, &request),
        amz_date: date,
        content_sha256: payload,
    }
}

/// The `Authorization` header for a canonical request with these signed headers.
pub fn authorization(
    key: &Key,
    access_key: &str,
    scope: &Scope,
    amz_date: &str,
    headers: &[(String, String)],
    canonical_request: &str,
) -> String {
    let scope = scope.text();
    let text = string_to_sign(amz_date, &scope, canonical_request);
    let signature = hex::encode(sign(key, text.as_bytes()));
    let names: Vec<&str> = headers.iter().map(|(name, _)| name.as_str()).collect();
    let names = names.join(";");
    format!(
        "{ALGORITHM} Credential={access_key}/{scope}, SignedHeaders={names}, Signature={signature}"
    )
}

/// `name=value` pairs joined and encoded, in the order given.
pub fn encode_query(pairs: &[(String, String)]) -> String {
    let parts: Vec<String> =
        pairs.iter().map(|(n, v)| format!("{}={}", encode(n), encode(v))).collect();
    parts.join("&")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AuthError;
    use crate::authn::sigv4::{keys::derive, parse_claim};
    use proptest::prelude::*;

    fn scope() -> Scope {
        Scope { date: "20261120".into(), region: "us-east-1".into(), service: "s3".into() }
    }

    const NOW: TimestampMs = TimestampMs(1_795_132_800_000);

    fn url(path: &str, extra: &[(&str, String)]) -> http::request::Parts {
        let scope = Scope { date: amz_date(NOW)[..8].to_owned(), ..scope() };
        let key = derive("secret", &scope);
        let query =
            presign_query(&key, "LPSHARE1", &scope, NOW, 3_600, "GET", "h:9000", path, extra);
        let uri = format!("http://h:9000{}?{query}", encode_path(path));
        let request = http::Request::builder().uri(uri).header("host", "h:9000").body(());
        request.unwrap().into_parts().0
    }

    fn check(parts: &http::request::Parts, method: &str) -> Result<(), AuthError> {
        let claim = parse_claim(parts)?;
        claim.check_signature(parts, method, &derive("secret", &claim.scope))
    }

    proptest! {
        #[test]
        fn what_is_signed_verifies_and_nothing_else(
            path in "/[a-z]{3,8}/[ -~é=%+/]{1,40}", grant in "[A-Za-z0-9_-]{1,60}",
        ) {
            let parts = url(&path, &[("lp_grant", grant)]);
            prop_assert!(check(&parts, "GET").is_ok());
            prop_assert!(check(&parts, "PUT").is_err());
            let mut other = parts.clone();
            let changed = parts.uri.to_string().replacen("lp_grant=", "lp_grant=x", 1);
            other.uri = changed.parse().unwrap();
            prop_assert!(check(&other, "GET").is_err());
        }
    }

    #[test]
    fn the_published_example_of_the_algorithm() {
        // AWS documentation, "Authenticating Requests: Using Query Parameters": GET
        // /test.txt of examplebucket.s3.amazonaws.com, 24 May 2013, 86,400 s.
        let scope =
            Scope { date: "20130524".into(), region: "us-east-1".into(), service: "s3".into() };
        let key = derive("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", &scope);
        let query = presign_query(
            &key,
            "AKIAIOSFODNN7EXAMPLE",
            &scope,
            TimestampMs(1_369_353_600_000),
            86_400,
            "GET",
            "examplebucket.s3.amazonaws.com",
            "/test.txt",
            &[],
        );
        let expected = "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";
        assert!(query.ends_with(expected), "{query}");
    }
}
