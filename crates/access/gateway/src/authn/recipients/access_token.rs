//! OAuth2 access tokens of recipients (`docs/internals/formats/recipient-tokens.md`).
//!
//! Nothing of them is stored. They are authenticated by a URL signing key, so they work on every node and outlive a
//! rotation of the sealing key.

use crate::authn::error::AuthError;
use crate::files::file_url::{signing_key_has_ended, signing_key_purpose};
use crate::gateway::Gateway;
use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_metadata::control::{ControlView, SigningKey, Token};
use lakeport_types::{Secret, TimestampMs};
use uuid::Uuid;

pub(super) const PREFIX: &str = "lpat";
const VERSION: u8 = 1;
const CLAIMS_LEN: usize = 1 + 8 + 16 + 8;
const MAC_LEN: usize = 32;
const DOMAIN: &[u8] = b"lakeport access token v1\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Claims {
    signing_key: u64,
    /// The row of the client secret that it was issued for.
    token: Uuid,
    expires: TimestampMs,
}

impl Claims {
    fn bytes(self) -> Vec<u8> {
        let key = self.signing_key.to_be_bytes();
        let expires = self.expires.0.to_be_bytes();
        [&[VERSION][..], &key, self.token.as_bytes(), &expires].concat()
    }

    fn sign(self, key: &Key) -> String {
        let mut bytes = self.bytes();
        let mac = hmac::sign(key, &bytes);
        bytes.extend_from_slice(mac.as_ref());
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// The claims, not verified yet, and their MAC.
    fn read(text: &str) -> Option<(Self, [u8; MAC_LEN])> {
        let text = text.strip_prefix(PREFIX)?;
        if text.len() > 2 * (CLAIMS_LEN + MAC_LEN) {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (signing_key, rest) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let (token, rest) = rest.split_first_chunk()?;
        let (expires, mac) = rest.split_first_chunk()?;
        let claims = Self {
            signing_key: u64::from_be_bytes(*signing_key),
            token: Uuid::from_bytes(*token),
            expires: TimestampMs(u64::from_be_bytes(*expires)),
        };
        Some((claims, mac.try_into().ok()?))
    }
}

fn mac_key(signing_secret: &[u8]) -> Key {
    let derived = hmac::sign(&Key::new(HMAC_SHA256, signing_secret), DOMAIN);
    Key::new(HMAC_SHA256, derived.as_ref())
}

impl Gateway {
    /// Issues an access token for the client secret with the ID `token`.
    pub(crate) fn access_token(
        &self,
        view: &ControlView,
        token: Uuid,
        expires: TimestampMs,
    ) -> Result<Secret<String>, AuthError> {
        let key = view.current_signing_key()?.ok_or(AuthError::UnknownKey)?;
        let claims = Claims { signing_key: key.number, token, expires };
        Ok(Secret::new(claims.sign(&self.access_token_key(&key)?)))
    }

    /// The row that an access token was issued for; `None` if it is not authentic, or the row is gone.
    pub(super) fn token_behind(
        &self,
        view: &ControlView,
        text: &str,
    ) -> Result<Option<Token>, AuthError> {
        let Some((claims, mac)) = Claims::read(text) else {
            return Ok(None);
        };
        let now = view.now(self.clock.wall());
        let key = view.signing_key(claims.signing_key)?;
        let Some(key) = key.filter(|key| !signing_key_has_ended(key, now)) else {
            return Ok(None);
        };
        if hmac::verify(&self.access_token_key(&key)?, &claims.bytes(), &mac).is_err() {
            return Ok(None);
        }
        let token = view.token(claims.token)?;
        match &token {
            Some(token) => crate::audit::recipient(token.recipient, token.id),
            None => crate::audit::removed_token(view, claims.token.as_bytes()),
        }
        if claims.expires <= now {
            return Err(AuthError::Expired);
        }
        Ok(token)
    }

    fn access_token_key(&self, key: &SigningKey) -> Result<Key, AuthError> {
        let purpose = signing_key_purpose(key.number);
        let secret = self.sealer.open(&purpose, &key.sealed_secret)?;
        Ok(mac_key(secret.expose()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIMS: Claims = Claims {
        signing_key: 3,
        token: Uuid::from_u128(7),
        expires: TimestampMs(1_800_000_000_000),
    };

    #[test]
    fn version_1_is_stable_and_every_character_counts() {
        let key = mac_key(&[9; 32]);
        let golden = include_str!("../../../tests/data/v1/access-token.txt").trim();
        assert_eq!(CLAIMS.sign(&key), golden);
        let verified = |text: &str| {
            let (claims, mac) = Claims::read(text)?;
            hmac::verify(&key, &claims.bytes(), &mac).ok().map(|()| claims)
        };
        assert_eq!(verified(golden), Some(CLAIMS));
        for at in 0..golden.len() {
            let other = if &golden[at..=at] == "A" { "B" } else { "A" };
            let altered = format!("{}{other}{}", &golden[..at], &golden[at + 1..]);
            assert_eq!(verified(&altered), None, "{at}");
            assert_eq!(verified(&golden[..at]), None, "{at}");
        }
    }
}
