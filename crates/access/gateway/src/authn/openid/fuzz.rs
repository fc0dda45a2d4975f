//! The entry point for fuzzing the parsers of tokens and key sets.

use super::jwt::Jwt;
use super::keys::{KeySet, Verdict};
use lakeport_types::TimestampMs;

/// Reads a token, its claims and a key set, and returns whether both are well-formed.
///
/// # Panics
/// If the token's signature is accepted: a fuzzer has no private key.
pub fn fuzz_jwt(token: &str, keys: &[u8]) -> bool {
    let Ok(jwt) = Jwt::read(token) else {
        return false;
    };
    jwt.issuer().ok();
    jwt.subject().ok();
    jwt.username();
    jwt.audience(&["app".to_owned()]);
    jwt.names("realm.roles");
    jwt.check_times(TimestampMs(1_700_000_000_000)).ok();
    let Some(keys) = KeySet::read(keys) else {
        return false;
    };
    assert!(!matches!(keys.check(&jwt.signed), Verdict::Good));
    true
}
