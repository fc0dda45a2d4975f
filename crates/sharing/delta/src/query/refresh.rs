//! Refresh tokens, with which a client gets new URLs for the version that it is reading. Format:
//! `docs/internals/formats/query-tokens.md`.

use super::tokens::{QUERY_TTL_MS, digest};
use crate::api::{FoundTable, SharingApi};
use crate::error::Error;
use lakeport_sharing_pipeline::SourceTable;
use lakeport_table_read::At;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use uuid::Uuid;

const KEY_PURPOSE: &str = "refresh tokens of shares";

/// The version that a read began with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pinned {
    pub(super) version: u64,
    /// When it was last known to be the latest, in milliseconds since the epoch.
    pub(super) latest_at_ms: u64,
    /// Tells the table from another one that was later created at the same location.
    source: u128,
    /// The value of `current_date`, if a filter uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) day: Option<i32>,
}

impl Pinned {
    /// Whether a snapshot is of the table that was pinned.
    pub(super) fn is_of(&self, snapshot: &SourceTable) -> bool {
        self.source == digest(snapshot.table_id().as_bytes())
    }

    /// The end of a token that would last until `end_ms`, if the table has no history. Tokens that are issued in exchange
    /// for others thus keep an old version readable no longer than a refresh token does.
    pub(super) fn limit(&self, end_ms: u64, url_ttl: Duration) -> u64 {
        let ttl_ms = url_ttl.as_secs() * 1_000 + QUERY_TTL_MS;
        end_ms.min(self.latest_at_ms.saturating_add(ttl_ms))
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = self.version.to_be_bytes().to_vec();
        bytes.extend(self.latest_at_ms.to_be_bytes());
        bytes.extend(self.source.to_be_bytes());
        bytes.extend(self.day.into_iter().flat_map(i32::to_be_bytes));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first_chunk()?;
        let (latest_at_ms, rest) = rest.split_first_chunk()?;
        let (source, day) = rest.split_first_chunk()?;
        Some(Self {
            version: u64::from_be_bytes(*version),
            latest_at_ms: u64::from_be_bytes(*latest_at_ms),
            source: u128::from_be_bytes(*source),
            day: day.try_into().ok().map(i32::from_be_bytes),
        })
    }
}

impl SharingApi {
    pub(super) fn pin(&self, snapshot: &SourceTable) -> Pinned {
        Pinned {
            version: snapshot.version(),
            day: snapshot.day(),
            latest_at_ms: self.gateway.clock().wall().0,
            source: digest(snapshot.table_id().as_bytes()),
        }
    }

    pub(super) fn refresh_token(
        &self,
        found: &FoundTable,
        client: Uuid,
        pinned: &Pinned,
    ) -> String {
        self.signer(KEY_PURPOSE, found, client).sign(&pinned.encode())
    }

    /// Opens the version that a refresh token pins.
    pub(super) async fn open_pinned(
        &self,
        found: &FoundTable,
        client: Uuid,
        token: &str,
    ) -> Result<(SourceTable, Pinned), Error> {
        let refused = |why: &str| {
            Error::parameter(format!("'refreshToken' {why}: query the table again without it"))
        };
        let content = self.signer(KEY_PURPOSE, found, client).verify(token);
        let mut pinned = content.as_deref().and_then(Pinned::decode).ok_or_else(|| {
            refused("was not issued for this table as it is shared now, or not to this recipient")
        })?;
        found.check_start(pinned.version)?;
        let now_ms = self.gateway.clock().wall().0;
        if self.latest_version(&found.table).await? == pinned.version {
            pinned.latest_at_ms = now_ms;
        }
        // Without a limit, renewing would keep an old version readable for ever.
        let age = Duration::from_millis(now_ms.saturating_sub(pinned.latest_at_ms));
        let ttl = self.gateway.sharing_url_ttl(&found.view) + Duration::from_millis(QUERY_TTL_MS);
        if !found.table.history && age > ttl {
            return Err(refused(
                "has expired, because the table has changed and is shared without its history",
            ));
        }
        let snapshot = self.open(&found.on_day(pinned.day)?, At::Version(pinned.version)).await?;
        if !pinned.is_of(&snapshot) {
            return Err(refused("was issued for a table that has since been replaced"));
        }
        Ok((snapshot, pinned))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::tokens::Signer;
    use lakeport_types::Secret;

    #[test]
    fn exchanged_tokens_end_with_the_refresh_token() {
        let hour = Duration::from_secs(3_600);
        let day = QUERY_TTL_MS;
        let pinned = Pinned { version: 7, day: None, latest_at_ms: day, source: 0 };
        assert_eq!(pinned.limit(2 * day, hour), 2 * day);
        assert_eq!(pinned.limit(3 * day, hour), 2 * day + 3_600_000);
    }

    #[test]
    fn tokens_of_format_1_stay_valid() {
        let token = include_str!("../../tests/data/v1/refresh-token.txt").trim();
        let signer = Signer::new(Secret::new([1; 32]), vec![2; 40]);
        let pinned = Pinned {
            version: 7,
            day: None,
            latest_at_ms: 1_700_000_000_000,
            source: u128::from_be_bytes([3; 16]),
        };
        assert_eq!(Pinned::decode(&signer.verify(token).unwrap()), Some(pinned));
        assert_eq!(signer.sign(&pinned.encode()), token);
    }
}
