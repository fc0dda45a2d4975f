//! Data-file URLs: ordinary SigV4-presigned GETs under a key class of their own.
//!
//! `…/BUCKET/KEY?X-Amz-…&X-Amz-Credential=LPSHARE<n>/…&lp_grant=…&lp_holder=…`. Every client that
//! can fetch a URL can read them. The key is never good for anything else: GET and HEAD only, a
//! grant is required, the life is capped, `response-*` parameters and header signatures are refused.
//! At each request the grant is checked against control state, so removing the token, the table or
//! the share ends URLs that are already out.

use crate::authn::error::AuthError;
use crate::authn::sigv4::canonical::{encode_path, query_pairs};
use crate::authn::sigv4::verify::amz_date;
use crate::authn::sigv4::{Scope, parse_claim, presign_query};
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use http::Method;
use http::request::Parts;
use lakeport_env::Mutant;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SigningKey};
use lakeport_proto::control::SigningKeyState;
use lakeport_types::{NodeId, Secret, TimestampMs};
use std::time::Duration;

/// Access key ids of this class begin with it; no user's may.
pub const FILE_KEY_PREFIX: &str = "LPSHARE";
/// Longest life of a URL in seconds. Also how long a retired signing key must be kept.
pub const MAX_URL_TTL_S: u64 = 7 * 86_400;
pub(crate) const GRANT: &str = "lp_grant";
pub(crate) const HOLDER: &str = "lp_holder";
/// Region in the scope: any would do, clients never look at it.
const REGION: &str = "us-east-1";

#[derive(Clone, Debug)]
pub struct FileUrl<'a> {
    /// `scheme://host[:port][/path]` the recipient reaches. A proxy removes the path, so it is not signed.
    pub endpoint: &'a str,
    /// Decoded path, `/BUCKET/KEY`.
    pub path: &'a str,
    pub grant: Grant,
    /// Life in seconds, at most [`MAX_URL_TTL_S`].
    pub expires_s: u64,
    /// The node that should serve the file: a hint for balancers.
    pub holder: NodeId,
}

impl FileUrl<'_> {
    /// The `Host` header that the recipient will send.
    pub(crate) fn host(&self) -> &str {
        host_of(self.endpoint)
    }
}

pub(crate) fn host_of(endpoint: &str) -> &str {
    let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    rest.split_once('/').map_or(rest, |(host, _)| host)
}

pub(crate) fn scope_at(now: TimestampMs) -> Scope {
    Scope {
        date: amz_date(now)[..8].to_owned(),
        region: REGION.to_owned(),
        service: "s3".to_owned(),
    }
}

/// Signs the URLs of one query: the key is looked up once, a million files may follow.
pub struct UrlSigner {
    pub(crate) access_key: String,
    pub(crate) scope: Scope,
    pub(crate) key: std::sync::Arc<aws_lc_rs::hmac::Key>,
    pub(crate) now: lakeport_types::TimestampMs,
}

impl UrlSigner {
    pub fn sign(&self, url: &FileUrl<'_>) -> String {
        let host = url.host();
        let extra = [(GRANT, url.grant.encode()), (HOLDER, url.holder.to_string())];
        let query = presign_query(
            &self.key,
            &self.access_key,
            &self.scope,
            self.now,
            url.expires_s.clamp(1, MAX_URL_TTL_S),
            "GET",
            host,
            url.path,
            &extra,
        );
        format!("{}{}?{query}", url.endpoint, encode_path(url.path))
    }

    /// When URLs signed now with this lifetime expire, in milliseconds since the epoch.
    pub fn expiry_ms(&self, expires_s: u64) -> u64 {
        (self.now.secs() + expires_s.clamp(1, MAX_URL_TTL_S)) * 1_000
    }
}

/// Whether a request claims to be a data-file URL. Decides the API, proves nothing.
pub fn is_file_url(query: Option<&str>) -> bool {
    query.is_some_and(|query| {
        query.split('&').any(|pair| {
            pair.strip_prefix("X-Amz-Credential=").is_some_and(|v| v.starts_with(FILE_KEY_PREFIX))
        })
    })
}

/// Whether a signing key was retired for so long that every URL of it has ended. Whoever finds such a key, on a
/// drive from long ago, can make no more.
pub fn signing_key_has_ended(key: &SigningKey, now: TimestampMs) -> bool {
    let longest = Duration::from_secs(MAX_URL_TTL_S);
    key.state == SigningKeyState::SigningKeyRetired && now > key.state_since.plus(longest)
}

/// Names the place of a sealed signing key.
pub fn signing_key_purpose(number: u64) -> String {
    format!("signing-key/{number}")
}

impl Gateway {
    /// A signer for one query, with the key that signs now.
    pub fn url_signer(&self, view: &ControlView) -> Result<UrlSigner, AuthError> {
        let key = view.current_signing_key()?.ok_or(AuthError::UnknownKey)?;
        let access_key = format!("{FILE_KEY_PREFIX}{}", key.number);
        let secret = self.open_signing_key(&key)?;
        let now = self.clock.wall();
        let scope = scope_at(now);
        let key = self.keys.get(&access_key, &secret, &scope);
        Ok(UrlSigner { access_key, scope, key, now })
    }

    fn open_signing_key(&self, key: &SigningKey) -> Result<Secret<String>, AuthError> {
        let plain = self.sealer.open(&signing_key_purpose(key.number), &key.sealed_secret)?;
        Ok(Secret::new(hex::encode(plain.expose())))
    }

    /// Checks a data-file URL: signature, life, grant. The answer says what may be sent. Fails with
    /// `Malformed` for anything that a signed URL of this class never has, and with `InvalidToken`
    /// if the token, share or table behind it is gone.
    pub fn verify_file_url<'a>(
        &'a self,
        parts: &'a Parts,
    ) -> BoxFuture<'a, Result<Grant, AuthError>> {
        Box::pin(async move {
            if parts.method != Method::GET && parts.method != Method::HEAD {
                return Err(AuthError::Malformed("data-file URLs support only GET and HEAD"));
            }
            let pairs = query_pairs(parts.uri.query().unwrap_or_default())
                .ok_or(AuthError::Malformed("the query is not UTF-8"))?;
            if let Some((name, _)) = pairs.iter().find(|(name, _)| !is_expected_parameter(name)) {
                tracing::debug!(parameter = %name, "unexpected parameter in a data-file URL");
                return Err(AuthError::Malformed("unexpected parameter in a data-file URL"));
            }
            let mut grants = pairs.iter().filter(|(name, _)| name == GRANT);
            let (Some((_, text)), None) = (grants.next(), grants.next()) else {
                return Err(AuthError::Malformed(
                    "a data-file URL needs exactly one grant parameter",
                ));
            };
            let grant = Grant::decode(text)
                .ok_or(AuthError::Malformed("the grant parameter is malformed"))?;
            let claim = parse_claim(parts)?;
            let number: u64 = claim
                .access_key
                .strip_prefix(FILE_KEY_PREFIX)
                .and_then(|n| n.parse().ok())
                .ok_or(AuthError::UnknownKey)?;
            claim.check_time(self.clock.wall())?;

            // A key that was added a moment ago signs only after every node knows it, so a miss is a no.
            let view = self.metadata.control(Freshness::Confirmed).await?;
            let now = view.now(self.clock.wall());
            let key = view.signing_key(number)?;
            let key = key.filter(|key| !signing_key_has_ended(key, now));
            let key = key.ok_or(AuthError::UnknownKey)?;
            let secret = self.open_signing_key(&key)?;
            let signing = self.keys.get(&claim.access_key, &secret, &claim.scope);
            claim.check_signature(parts, "GET", &signing)?;
            let grant = grant.presented_in(parts.extensions.get());
            self.check_grant(&grant).await?;
            self.note_use_of(&grant);
            Ok(grant)
        })
    }

    /// Whether what a grant stands for is still there. A yes may be up to 800 ms old; a no is asked
    /// again at its source, since the table may have been shared a moment ago.
    pub fn check_grant<'a>(&'a self, grant: &'a Grant) -> BoxFuture<'a, Result<(), AuthError>> {
        Box::pin(async move {
            crate::audit::grant(grant);
            for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
                let view = self.metadata.control(freshness).await?;
                match self.grant_holds(&view, grant) {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(AuthError::Restricted { .. }) if freshness == Freshness::Confirmed => {}
                    Err(error) => return Err(error),
                }
            }
            metrics::counter!("lakeport_sharing_url_revoked_total").increment(1);
            Err(AuthError::InvalidToken)
        })
    }

    fn grant_holds(&self, view: &ControlView, grant: &Grant) -> Result<bool, AuthError> {
        let rows = self.grants.rows(view, grant)?;
        let Some(token) = &rows.token else {
            return Ok(false);
        };
        if token.is_expired(view.now(self.clock.wall())) {
            return Err(AuthError::Expired);
        }
        if self.admit(view, token, grant.client)?.attributes.epoch != grant.properties_epoch {
            return Ok(false);
        }
        Ok(rows.is_granted && (rows.is_shared || Mutant::KeptGrants.is_on()))
    }
}

fn is_expected_parameter(name: &str) -> bool {
    matches!(
        name,
        "X-Amz-Algorithm"
            | "X-Amz-Credential"
            | "X-Amz-Date"
            | "X-Amz-Expires"
            | "X-Amz-SignedHeaders"
            | "X-Amz-Signature"
            | GRANT
            | HOLDER
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_key_ends_with_the_last_url_that_it_can_have_signed() {
        use SigningKeyState::{SigningKeyRetired, SigningKeySigning};
        let since = TimestampMs(1_000);
        let key = |state| SigningKey {
            number: 1,
            access_key_id: "LPSHARE1".to_owned(),
            sealed_by: "1".to_owned(),
            sealed_secret: bytes::Bytes::new(),
            state,
            created: TimestampMs(0),
            state_since: since,
            revision: 1,
        };
        let last = since.plus(Duration::from_secs(MAX_URL_TTL_S));
        let after = last.plus(Duration::from_millis(1));
        assert!(!signing_key_has_ended(&key(SigningKeyRetired), last));
        assert!(signing_key_has_ended(&key(SigningKeyRetired), after));
        assert!(!signing_key_has_ended(&key(SigningKeySigning), after));
    }
}
