//! Page tokens: where a paged query goes on, and what must be the same as on its first page.

use super::pin::Pin;

use super::tokens::Cipher;
use crate::capabilities::Format;
use crate::error::Error;
use crate::ndjson::TableFacts;
use lakeport_table_read::Position;
use serde::{Deserialize, Serialize};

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
