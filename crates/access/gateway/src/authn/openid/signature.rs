//! Whether a provider has signed a token.
//!
//! Tokens that it has signed are remembered, and need no second look while the provider has the same keys. What
//! else they say, and what they are worth, is looked at each time.

use super::error::WebIdentityError;
use super::jwt::Jwt;
use super::keys::{KeySet, Verdict};
use super::remembered::{KeySource, ProviderKeys};
use quick_cache::sync::Cache;
use std::sync::{Arc, Weak};

/// Tokens remembered, in about a megabyte. One that is forgotten is checked again.
const TOKENS: usize = 10_000;

/// Tokens that were signed as they should be, by their hashes, with the keys that have proven it.
pub(super) struct SignedTokens(Cache<[u8; 32], Weak<KeySet>>);

impl SignedTokens {
    pub(super) fn new() -> Self {
        Self(Cache::new(TOKENS))
    }

    /// Whether just these keys have proven it: its own may have been taken back since.
    fn is_proven_by(&self, keys: &Arc<KeySet>, jwt: &Jwt<'_>) -> bool {
        let proven_by = self.0.get(&jwt.hash);
        proven_by.is_some_and(|proven_by| proven_by.ptr_eq(&Arc::downgrade(keys)))
    }
}

impl ProviderKeys {
    pub(super) async fn check_signature(
        &self,
        jwt: &Jwt<'_>,
        provider: KeySource<'_>,
    ) -> Result<(), WebIdentityError> {
        let mut keys = None;
        // The key may be one that the provider has only now.
        for _ in 0..2 {
            let found = self.get(provider, keys.as_ref()).await;
            let found = found.ok_or(WebIdentityError::ProviderUnreachable)?;
            if self.signed.is_proven_by(&found, jwt) {
                return Ok(());
            }
            match found.check(&jwt.signed) {
                Verdict::Good => {
                    self.signed.0.insert(jwt.hash, Arc::downgrade(&found));
                    return Ok(());
                }
                Verdict::Forged => break,
                Verdict::UnknownKey => keys = Some(found),
            }
        }
        Err(WebIdentityError::Invalid("its signature does not match the issuer's keys"))
    }
}
