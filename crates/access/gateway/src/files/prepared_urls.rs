//! Data-file URLs of one query: all but the path is the same for each file, so it is made once.

use crate::authn::sigv4::canonical::{canonical_query, canonical_request, push_path};
use crate::authn::sigv4::verify::amz_date;
use crate::authn::sigv4::{ALGORITHM, UNSIGNED_PAYLOAD};
use crate::files::file_url::{FileUrl, GRANT, HOLDER, MAX_URL_TTL_S, UrlSigner};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use percent_encoding::percent_encode_byte;

/// Makes URLs that are equal, byte for byte, to those of [`UrlSigner::sign`].
#[derive(Clone)]
pub struct PreparedUrls {
    endpoint: String,
    /// From `?` up to the signature.
    query: String,
    /// The canonical request behind the path.
    request_tail: String,
    /// Has taken the text that is signed, up to the hash.
    signer: hmac::Context,
}

impl UrlSigner {
    /// Prepares URLs that differ from `url` in their paths only.
    pub fn prepare(&self, url: &FileUrl<'_>) -> PreparedUrls {
        let host = url.host();
        let date = amz_date(self.now);
        let ttl = url.expires_s.clamp(1, MAX_URL_TTL_S);
        let pairs = [
            ("X-Amz-Algorithm", ALGORITHM.to_owned()),
            ("X-Amz-Credential", format!("{}/{}", self.access_key, self.scope.text())),
            ("X-Amz-Date", date.clone()),
            ("X-Amz-Expires", ttl.to_string()),
            ("X-Amz-SignedHeaders", "host".to_owned()),
            (GRANT, url.grant.encode()),
            (HOLDER, url.holder.to_string()),
        ];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value));
        let headers = [("host".to_owned(), host.to_owned())];
        let query = canonical_query(&pairs);
        let whole = canonical_request("GET", "", &query, &headers, UNSIGNED_PAYLOAD);
        let mut signer = hmac::Context::with_key(&self.key);
        signer.update(format!("{ALGORITHM}\n{date}\n{}\n", self.scope.text()).as_bytes());
        PreparedUrls {
            endpoint: without_escapes(url.endpoint),
            query: format!("?{query}&X-Amz-Signature="),
            request_tail: whole.strip_prefix("GET\n").unwrap_or_default().to_owned(),
            signer,
        }
    }
}

impl PreparedUrls {
    /// Appends the URL of a decoded path, `/BUCKET/KEY`, which is given in parts. It has no character that a JSON string
    /// escapes.
    pub fn write(&self, out: &mut Vec<u8>, path: &[&str]) {
        out.extend_from_slice(self.endpoint.as_bytes());
        let path_start = out.len();
        for part in path {
            push_path(out, part);
        }
        // The canonical request is put together where the query will be.
        let path_end = out.len();
        out.extend_from_slice(b"GET\n");
        out.extend_from_within(path_start..path_end);
        out.extend_from_slice(self.request_tail.as_bytes());
        let mut signer = self.signer.clone();
        signer.update(&to_hex(digest(&SHA256, &out[path_end..]).as_ref()));
        out.truncate(path_end);
        out.extend_from_slice(self.query.as_bytes());
        out.extend_from_slice(&to_hex(signer.sign().as_ref()));
    }
}

/// Percent-encodes the characters that no URL has and JSON would escape.
fn without_escapes(endpoint: &str) -> String {
    let mut safe = String::new();
    for c in endpoint.chars() {
        match u8::try_from(c) {
            Ok(byte @ (..b' ' | b'"' | b'\\')) => safe.push_str(percent_encode_byte(byte)),
            _ => safe.push(c),
        }
    }
    safe
}

/// A SHA-256 digest in hexadecimal. Unlike the `hex` crate's loop, this one is vectorised.
fn to_hex(digest: &[u8]) -> [u8; 64] {
    let digest: &[u8; 32] = digest.try_into().expect("SHA-256 has 32 bytes");
    let digit = |n: u8| n + if n < 10 { b'0' } else { b'a' - 10 };
    let mut text = [0; 64];
    for (pair, byte) in text.as_chunks_mut().0.iter_mut().zip(digest) {
        *pair = [digit(byte >> 4), digit(byte & 15)];
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authn::sigv4::Scope;
    use crate::files::grant::Grant;
    use lakeport_types::{NodeId, TimestampMs};
    use proptest::prelude::*;
    use uuid::Uuid;

    proptest! {
        #[test]
        fn equals_signing_one_by_one(path in "/[a-z]{3,9}/.{0,60}", expires_s in 0..1_000_000_u64) {
            let signer = UrlSigner {
                access_key: "LPSHARE7".to_owned(),
                scope: Scope {
                    date: "20261120".to_owned(),
                    region: "us-east-1".to_owned(),
                    service: "s3".to_owned(),
                },
                key: hmac::Key::new(hmac::HMAC_SHA256, b"key").into(),
                now: TimestampMs(1_795_000_000_000),
            };
            let grant = Grant {
                token_id: Uuid::from_u128(1),
                share_id: Uuid::from_u128(2),
                table_id: Uuid::from_u128(3),
                table_generation: 4,properties_epoch: 0,
                commit_order: 5,
                query_id: Uuid::from_u128(6),
                client: None,
            };
            let endpoint = "https://lake.example:9000";
            let url = FileUrl { endpoint, path: &path, grant, expires_s, holder: NodeId(3) };
            let mut out = b"before ".to_vec();
            signer.prepare(&url).write(&mut out, &[&path[..2], &path[2..]]);
            prop_assert_eq!(String::from_utf8(out).unwrap(), format!("before {}", signer.sign(&url)));

            let mut out = Vec::new();
            signer.prepare(&FileUrl { endpoint: &path, ..url }).write(&mut out, &[&path]);
            let text = String::from_utf8(out).unwrap();
            prop_assert_eq!(serde_json::to_string(&text).unwrap(), format!("\"{text}\""));
        }
    }
}
