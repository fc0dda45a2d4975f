//! Tokens across recipients.

use super::ControlView;
use crate::control::keys as key;
use crate::control::model::{RemovedToken, Token};
use crate::control::read_error::ReadError;
use crate::control::rows::{corrupt, scan, scan_uuids};
use lakeport_proto::control::{RemovedTokenRow, TokenRow};
use uuid::Uuid;

impl ControlView {
    /// All tokens in order of ids, from behind `after`.
    pub fn tokens(&self, after: Option<Uuid>, max: usize) -> Result<Vec<Token>, ReadError> {
        let after = after.as_ref().map(|id| id.as_bytes().as_slice());
        self.list::<TokenRow, _>("token", &key::single(key::TOKEN), after, max)
    }

    /// One of the most recently removed tokens, by its ID or the hash of its secret.
    pub fn removed_token(&self, id_or_hash: &[u8]) -> Result<Option<RemovedToken>, ReadError> {
        self.get::<RemovedTokenRow, _>("removed token", &key::hash(key::REMOVED_TOKEN, id_or_hash))
    }

    /// The federation policies of an issuer, oldest first.
    pub fn tokens_of_issuer(&self, issuer: &str) -> Result<Vec<Token>, ReadError> {
        self.tokens_under(&key::tokens_of_issuer(issuer))
    }

    /// The same for the issuers that declare this `access_token_issuer`.
    pub fn tokens_of_alias(&self, alias: &str) -> Result<Vec<Token>, ReadError> {
        self.tokens_under(&key::tokens_of_alias(alias))
    }

    fn tokens_under(&self, prefix: &[u8]) -> Result<Vec<Token>, ReadError> {
        let what = "token of an issuer";
        let mut tokens = Vec::new();
        for id in scan_uuids(self.rows(), what, prefix, None, usize::MAX)? {
            tokens.push(self.token(id)?.ok_or_else(|| corrupt(what, prefix))?);
        }
        tokens.sort_by_key(|token| (token.created, token.id));
        Ok(tokens)
    }

    /// One federation policy, if all policies of the store have the same issuer. Reads at most three rows.
    pub fn token_of_only_issuer(&self) -> Result<Option<Token>, ReadError> {
        let prefix = key::single(key::TOKEN_OF_ISSUER);
        let Some((first, _)) = scan(self.rows(), &prefix, None, 1)?.pop() else {
            return Ok(None);
        };
        let parts = first[prefix.len()..].split_last_chunk::<16>();
        let (issuer, id) = parts.ok_or_else(|| corrupt("token of an issuer", &first))?;
        let last_of_issuer = [issuer, Uuid::max().as_bytes().as_slice()].concat();
        if scan(self.rows(), &prefix, Some(&last_of_issuer), 1)?.is_empty() {
            self.token(Uuid::from_bytes(*id))
        } else {
            Ok(None)
        }
    }
}
