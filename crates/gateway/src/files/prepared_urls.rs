//! Data-file URLs of one query: all but the path is the same for each file, so it is made once.

use crate::authn::sigv4::canonical::{canonical_query, canonical_request, encode_path};
use crate::authn::sigv4::verify::amz_date;
use crate::authn::sigv4::{ALGORITHM, UNSIGNED_PAYLOAD};
use crate::files::file_url::{FileUrl, GRANT, HOLDER, MAX_URL_LIFE_S, UrlSigner};
use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::hmac;

/// Makes URLs that are equal, byte for byte, to those of [`UrlSigner::sign`].
#[derive(Clone)]
pub struct PreparedUrls {
    endpoint: String,
    query: String,
    /// The canonical request behind the query.
    request_tail: String,
    /// The text that is signed, up to the hash.
    text_head: String,
    key: hmac::Key,
}

impl UrlSigner {
    /// Prepares URLs that differ from `url` in their paths only.
    pub fn prepare(&self, url: &FileUrl<'_>) -> PreparedUrls {
        let host = url
            .endpoint
            .split_once("://")
            .map_or(url.endpoint, |(_, host)| host);
        let date = amz_date(self.now);
        let life = url.expires_s.clamp(1, MAX_URL_LIFE_S);
        let pairs = [
            ("X-Amz-Algorithm", ALGORITHM.to_owned()),
            (
                "X-Amz-Credential",
                format!("{}/{}", self.access_key, self.scope.text()),
            ),
            ("X-Amz-Date", date.clone()),
            ("X-Amz-Expires", life.to_string()),
            ("X-Amz-SignedHeaders", "host".to_owned()),
            (GRANT, url.grant.encode()),
            (HOLDER, url.holder.to_string()),
        ];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value));
        let headers = [("host".to_owned(), host.to_owned())];
        let whole = canonical_request("GET", "", "", &headers, UNSIGNED_PAYLOAD);
        PreparedUrls {
            endpoint: url.endpoint.to_owned(),
            query: canonical_query(&pairs),
            request_tail: whole.strip_prefix("GET\n\n").unwrap_or_default().to_owned(),
            text_head: format!("{ALGORITHM}\n{date}\n{}\n", self.scope.text()),
            key: self.key.clone(),
        }
    }
}

impl PreparedUrls {
    /// The URL of a decoded path, `/BUCKET/KEY`.
    pub fn url(&self, path: &str) -> String {
        let path = encode_path(path);
        let mut request = Context::new(&SHA256);
        for part in ["GET\n", &path, "\n", &self.query, &self.request_tail] {
            request.update(part.as_bytes());
        }
        let mut text = hmac::Context::with_key(&self.key);
        text.update(self.text_head.as_bytes());
        text.update(&to_hex(request.finish().as_ref()));
        let signature = to_hex(text.sign().as_ref());
        let signature = std::str::from_utf8(&signature).expect("hex is ASCII");

        let len = self.endpoint.len() + path.len() + self.query.len() + 96;
        let mut url = String::with_capacity(len);
        for part in [
            &*self.endpoint,
            &path,
            "?",
            &self.query,
            "&X-Amz-Signature=",
            signature,
        ] {
            url.push_str(part);
        }
        url
    }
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
                key: hmac::Key::new(hmac::HMAC_SHA256, b"key"),
                now: TimestampMs(1_795_000_000_000),
            };
            let grant = Grant {
                token_id: Uuid::from_u128(1),
                share_id: Uuid::from_u128(2),
                table_id: Uuid::from_u128(3),
                table_generation: 4,
                commit_order: 5,
                query_id: Uuid::from_u128(6),
                client: None,
            };
            let endpoint = "https://lake.example:9000";
            let url = FileUrl { endpoint, path: &path, grant, expires_s, holder: NodeId(3) };
            prop_assert_eq!(signer.prepare(&url).url(&path), signer.sign(&url));
        }
    }
}
