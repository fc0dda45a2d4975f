//! Temporary credentials: an access key, a secret and a token that end by themselves, act for the user
//! (or the root) who asked for them, and may be narrowed by a policy of their own.
//!
//! Nothing of them is stored. The token carries, sealed, everything a node has to know
//! ([`token`]), so they are good on every node at once and cost control state nothing. What they hang
//! on is looked up at every request, as for lasting keys: they end within a second when the access key
//! they were made with is disabled, removed or given another secret, or its user is disabled, and the
//! user's policies hold as they are then. Enabling the key or the user again does not revive them.
//!
//! A session can't be ended by itself, only with its key. So sessions are short, and who needs to take
//! them back alone makes a key of its own for them (ADR 11).
//!
//! Recipients of shares have no keys. Theirs are for the files of one shared table, and hang on the same
//! grant that URLs of its files carry. Nor has whom an identity provider knows: theirs hang on the provider,
//! and end with the token that it signed (`openid`).

mod issue;
mod links;
mod proof;
mod token;

pub use issue::{
    SESSION_TTL, SESSION_TTL_MAX, SESSION_TTL_MIN, SessionError, TemporaryCredentials,
};
pub use token::{SESSION_POLICY_MAX, TEMPORARY_KEY_PREFIX};

pub(crate) use token::{SessionId, Use};

use crate::authn::sealing::Sealer;
use aws_lc_rs::digest::{SHA256, digest};
use lakeport_iam::Policy;
use lakeport_types::Secret;
use quick_cache::sync::Cache;
use std::sync::Arc;
use token::{Claims, SessionKeys};

/// Names the key that everything of sessions comes from.
const PURPOSE: &str = "temporary credentials";
/// Opened tokens remembered. Each may hold a parsed policy of some tens of kilobytes.
const OPENED: usize = 1_024;

pub(crate) struct Sessions {
    sealer: Arc<Sealer>,
    /// By the hash of the token and the key that opened it.
    opened: Cache<[u8; 32], Arc<Opened>>,
}

struct Opened {
    claims: Claims,
    policy: Option<Arc<Policy>>,
}

impl Sessions {
    pub(crate) fn new(sealer: &Arc<Sealer>) -> Self {
        Self { sealer: Arc::clone(sealer), opened: Cache::new(OPENED) }
    }

    /// They follow the sealing key, so its rotation ends all sessions.
    fn keys(&self) -> SessionKeys {
        SessionKeys::new(&self.sealer.derive(PURPOSE))
    }

    /// Reads a token; `None` unless this store has made it.
    fn open(&self, token: &str) -> Option<Arc<Opened>> {
        let key = self.sealer.derive(PURPOSE);
        let hash = digest(&SHA256, &[&key.expose()[..], token.as_bytes()].concat());
        let hash: [u8; 32] = hash.as_ref().try_into().ok()?;
        if let Some(opened) = self.opened.get(&hash) {
            return Some(opened);
        }
        let claims = SessionKeys::new(&key).open(token)?;
        let policy = match claims.policy.as_str() {
            "" => None,
            // The policy was already parsed when the session was made.
            document => Some(Arc::new(Policy::parse(document).ok()?)),
        };
        let opened = Arc::new(Opened { claims, policy });
        self.opened.insert(hash, Arc::clone(&opened));
        Some(opened)
    }

    /// The secret key of a session's access key id; `None` for an id of any other kind.
    fn secret(&self, access_key_id: &str) -> Option<Secret<String>> {
        SessionId::of_key(access_key_id).map(|id| self.keys().secret_of(id))
    }
}
