//! Bearer tokens of shares: `dapi` and 64 lower-case hex digits, 256 random bits.
//!
//! Only a hash is stored, so a token can be shown once and never again. The hash is BLAKE3-free on
//! purpose: SHA-256 with a domain prefix, over the whole text; a token has 256 bits of entropy, so
//! no slow hash is needed, and the lookup by hash takes the same time whatever is wrong with it.

use crate::authn::error::AuthError;
use aws_lc_rs::digest::{SHA256, digest};
use http::HeaderMap;
use lakeport_env::Randomness;
use lakeport_types::Secret;

/// What every token begins with; recipients' tools know tokens by it.
pub const TOKEN_PREFIX: &str = "dapi";
const DOMAIN: &[u8] = b"lakeport share token v1\0";

pub struct IssuedToken {
    /// Shown once.
    pub token: Secret<String>,
    /// Stored.
    pub hash: [u8; 32],
}

pub fn issue_token(random: &dyn Randomness) -> IssuedToken {
    let mut bits = [0; 32];
    random.fill(&mut bits);
    let token = format!("{TOKEN_PREFIX}{}", hex::encode(bits));
    let hash = token_hash(&token);
    IssuedToken { token: Secret::new(token), hash }
}

/// What is stored of a token.
pub fn token_hash(token: &str) -> [u8; 32] {
    let hash = digest(&SHA256, &[DOMAIN, token.as_bytes()].concat());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The token of an `Authorization: Bearer` header (RFC 6750; the scheme has no case).
pub(crate) fn bearer_token(headers: &HeaderMap) -> Result<&str, AuthError> {
    let mut values = headers.get_all(http::header::AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return Err(AuthError::Missing);
    };
    let text = value.to_str().map_err(|_| AuthError::InvalidToken)?;
    match text.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(token.trim()),
        _ => Err(AuthError::Missing),
    }
}

/// Whether a request brings a bearer token: then its body is no part of the proof, and read after it.
pub fn has_bearer_token(headers: &HeaderMap) -> bool {
    bearer_token(headers).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;

    #[test]
    fn tokens_look_as_recipients_expect() {
        let issued = issue_token(&SeededRandom::new(1));
        let token = issued.token.expose();
        assert_eq!(token.len(), 68);
        assert!(
            token.strip_prefix("dapi").unwrap().bytes().all(|b| b"0123456789abcdef".contains(&b))
        );
        assert_eq!(token_hash(token), issued.hash);
        assert_ne!(issue_token(&SeededRandom::new(2)).hash, issued.hash);
    }

    #[test]
    fn headers() {
        let check = |value: Option<&str>, expected: Option<&str>| {
            let mut headers = HeaderMap::new();
            if let Some(value) = value {
                headers.insert("authorization", value.parse().unwrap());
            }
            assert_eq!(bearer_token(&headers).ok(), expected, "{value:?}");
        };
        check(Some("Bearer abc"), Some("abc"));
        check(Some("bearer abc"), Some("abc"));
        check(Some("Basic abc"), None);
        check(Some("abc"), None);
        check(None, None);
    }
}
