//! Refresh tokens, with which a client gets new URLs for the version that it is reading. Format:
//! `docs/formats/refresh-tokens.md`.
//!
//! A token grants nothing by itself: the request still needs a valid bearer token for the share.

use crate::door::{FoundTable, SharingDoor};
use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_tables::{At, TableSnapshot};
use lakeport_types::Secret;
use std::sync::Arc;
use std::time::Duration;

const KEY_PURPOSE: &str = "refresh tokens of shares";
const FORMAT: u8 = 1;
const SOURCE_BYTES: usize = 16;
/// How long after its first URLs have expired a read may go on, when the table has a newer version and is shared
/// without history. Without a limit, renewing would keep an old version readable for ever.
const GRACE_WITHOUT_HISTORY: Duration = Duration::from_secs(24 * 3_600);

/// The version that a read began with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pinned {
    version: u64,
    /// When it was last known to be the latest, in milliseconds since the epoch.
    latest_at_ms: u64,
    /// Tells the table from another one that was later created at the same location.
    source: [u8; SOURCE_BYTES],
}

fn source_of(snapshot: &TableSnapshot) -> [u8; SOURCE_BYTES] {
    let mut source = [0; SOURCE_BYTES];
    let hash = blake3::hash(snapshot.metadata.id.as_bytes());
    source.copy_from_slice(&hash.as_bytes()[..SOURCE_BYTES]);
    source
}

impl Pinned {
    fn encode(&self, key: &Secret<[u8; 32]>, scope: &[u8]) -> String {
        let mut bytes = vec![FORMAT];
        bytes.extend(self.version.to_be_bytes());
        bytes.extend(self.latest_at_ms.to_be_bytes());
        bytes.extend(self.source);
        let mac = mac(key, scope, &bytes);
        bytes.extend(mac.as_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    fn decode(token: &str, key: &Secret<[u8; 32]>, scope: &[u8]) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (signed, claimed) = bytes.split_last_chunk::<{ blake3::OUT_LEN }>()?;
        // Hashes are compared in constant time.
        if mac(key, scope, signed) != *claimed {
            return None;
        }
        let (version, rest) = signed.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        let (latest_at_ms, source) = rest.split_first_chunk()?;
        Some(Self {
            version: u64::from_be_bytes(*version),
            latest_at_ms: u64::from_be_bytes(*latest_at_ms),
            source: source.try_into().ok()?,
        })
    }
}

fn mac(key: &Secret<[u8; 32]>, scope: &[u8], signed: &[u8]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new_keyed(key.expose());
    hasher.update(scope).update(signed).finalize()
}

/// What a token is valid for: the same as the URLs that it renews.
fn scope_of(found: &FoundTable) -> Vec<u8> {
    let mut scope = found.share.id.as_bytes().to_vec();
    scope.extend(found.table.id.as_bytes());
    scope.extend(found.table.generation.to_be_bytes());
    scope
}

impl SharingDoor {
    /// Pins a snapshot that has just been opened as the latest.
    pub(super) fn pin(&self, snapshot: &TableSnapshot) -> Pinned {
        Pinned {
            version: snapshot.version,
            latest_at_ms: self.gateway.clock().wall().0,
            source: source_of(snapshot),
        }
    }

    pub(super) fn refresh_token(&self, found: &FoundTable, pinned: &Pinned) -> String {
        pinned.encode(&self.gateway.sealer().derive(KEY_PURPOSE), &scope_of(found))
    }

    /// Opens the version that a refresh token pins.
    pub(super) async fn open_pinned(
        &self,
        found: &FoundTable,
        token: &str,
    ) -> Result<(Arc<TableSnapshot>, Pinned), Error> {
        let refused = |why: &str| {
            Error::parameter(format!(
                "'refreshToken' {why}: query the table again without it"
            ))
        };
        let key = self.gateway.sealer().derive(KEY_PURPOSE);
        let mut pinned = Pinned::decode(token, &key, &scope_of(found))
            .ok_or_else(|| refused("was not issued for this table as it is shared now"))?;
        found.check_start(pinned.version)?;
        let now_ms = self.gateway.clock().wall().0;
        if self.latest_version(&found.table).await? == pinned.version {
            pinned.latest_at_ms = now_ms;
        }
        let age = Duration::from_millis(now_ms.saturating_sub(pinned.latest_at_ms));
        let life = self.gateway.sharing_url_life(&found.view) + GRACE_WITHOUT_HISTORY;
        if !found.table.history && age > life {
            return Err(refused(
                "has expired, because the table has changed and is shared without its history",
            ));
        }
        let snapshot = self.open(&found.table, At::Version(pinned.version)).await?;
        if source_of(&snapshot) != pinned.source {
            return Err(refused(
                "was issued for a table that has since been replaced",
            ));
        }
        Ok((snapshot, pinned))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_format_1_stay_valid() {
        let token = include_str!("../../tests/data/v1/refresh-token.txt");
        let pinned = Pinned::decode(token.trim(), &Secret::new([1; 32]), &[2; 40]).unwrap();
        assert_eq!(
            (pinned.version, pinned.latest_at_ms),
            (7, 1_700_000_000_000)
        );
        assert_eq!(pinned.source, [3; SOURCE_BYTES]);
    }

    #[test]
    fn a_token_is_valid_only_unchanged_and_in_its_scope() {
        let pinned = Pinned {
            version: 7,
            latest_at_ms: 1_700_000_000_000,
            source: [3; SOURCE_BYTES],
        };
        let key = Secret::new([1; 32]);
        let token = pinned.encode(&key, b"scope");
        assert_eq!(Pinned::decode(&token, &key, b"scope"), Some(pinned));
        assert_eq!(Pinned::decode(&token, &key, b"other"), None);
        let other_key = Secret::new([2; 32]);
        assert_eq!(Pinned::decode(&token, &other_key, b"scope"), None);
        let bytes = URL_SAFE_NO_PAD.decode(&token).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            for bad in [&changed[..], &bytes[..at]] {
                let bad = URL_SAFE_NO_PAD.encode(bad);
                assert_eq!(Pinned::decode(&bad, &key, b"scope"), None);
            }
        }
    }
}
