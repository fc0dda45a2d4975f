//! Page tokens: where a paged query goes on, and what must be the same as on its first page.

use super::read::{Pin, Read};
use super::tokens::{Cipher, scope_of};
use crate::capabilities::Format;
use crate::error::Error;
use crate::ndjson::TableFacts;
use lakeport_gateway::Sealer;
use lakeport_table_read::Position;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const KEY_PURPOSE: &str = "page tokens of shares";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PageToken {
    pub(super) pin: Pin,
    /// Digest of the request's parameters.
    pub(super) request: u128,
    /// In milliseconds since the epoch.
    pub(super) expires_ms: u64,
    pub(super) format: Format,
    /// As on the first page: a node may know a table's size where another does not.
    pub(super) facts: TableFacts,
    /// Digest of the protocol and metadata lines, and of all files.
    pub(super) content: u128,
    /// Of the page's first file: version, action, hash and ordinal.
    pub(super) position: (u64, u8, u128, u32),
    /// What is left of `limitHint`.
    pub(super) rows_left: Option<u64>,
}

impl PageToken {
    pub(super) fn position(&self) -> Position {
        let (version, action, hash, nth) = self.position;
        Position { version, action, hash, nth }
    }
}

pub(super) fn refused(why: &str) -> Error {
    Error::parameter(format!("'pageToken' {why}: query the table again from the first page"))
}

impl Read<'_> {
    /// Page tokens are encrypted: a position may be the hash of a path that the recipient must not learn.
    pub(super) fn page_cipher(&self) -> Cipher {
        let gateway = &self.api.gateway;
        let sealer =
            Sealer::new(&gateway.sealer().derive(KEY_PURPOSE), Arc::clone(gateway.random()));
        Cipher::new(sealer, &scope_of(self.found, self.client))
    }

    pub(super) fn page_token(&self) -> Result<Option<PageToken>, Error> {
        let Some(token) = &self.request.page_token else {
            return Ok(None);
        };
        let token: PageToken = self.page_cipher().decode(token).ok_or_else(|| {
            refused("was not issued for this table as it is shared now, or not to this recipient")
        })?;
        if token.request != self.digest() {
            return Err(refused("was issued for a request with other parameters"));
        }
        if token.expires_ms <= self.now_ms() {
            return Err(refused("has expired"));
        }
        Ok(Some(token))
    }
}

pub(super) struct Page {
    /// Files that it still has room for.
    pub(super) n_left: usize,
    /// The first file of the next page, once this one is full.
    pub(super) next: Option<Position>,
    /// That of the next page, except for where it begins.
    pub(super) token: PageToken,
    pub(super) cipher: Cipher,
}

impl Page {
    pub(super) fn next_token(&self, rows_left: Option<u64>) -> Option<String> {
        let next = self.next?;
        Some(self.cipher.encode(&PageToken {
            position: (next.version, next.action, next.hash, next.nth),
            rows_left,
            ..self.token.clone()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_format_1_stay_valid() {
        let content = include_str!("../../tests/data/v1/page-token.json").trim();
        let token: PageToken = serde_json::from_str(content).unwrap();
        assert_eq!(token.position().hash, u128::MAX);
        assert_eq!(serde_json::to_string(&token).unwrap(), content);
    }
}
