//! The secrets that lead to a token row: a prefix and 256 unpredictable bits in hexadecimal, stored as a hash.

use crate::authn::bearer::{IssuedToken, TOKEN_PREFIX, token_hash};
use crate::authn::sealing::Sealer;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use lakeport_env::Randomness;
use lakeport_types::Secret;

/// What a secret is for. Each kind has its own hash domain, so none is accepted in the place of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretKind {
    Bearer,
    Client,
    /// The code of an activation link.
    Activation,
}

impl SecretKind {
    pub fn issue(self, random: &dyn Randomness) -> IssuedToken {
        let mut bits = [0; 32];
        random.fill(&mut bits);
        self.with_bits(&bits)
    }

    /// The secret that an activation link gives the client with this idempotency key. The same client gets the same one again.
    pub fn derive(self, sealer: &Sealer, code_hash: &[u8; 32], client_key: &[u8]) -> IssuedToken {
        let key = Key::new(HMAC_SHA256, sealer.derive("activation secret").expose());
        self.with_bits(hmac::sign(&key, &[code_hash.as_slice(), client_key].concat()).as_ref())
    }

    fn with_bits(self, bits: &[u8]) -> IssuedToken {
        let prefix = match self {
            Self::Bearer => TOKEN_PREFIX,
            Self::Client => "lpcs",
            Self::Activation => "lpac",
        };
        let secret = format!("{prefix}{}", hex::encode(bits));
        IssuedToken { hash: self.hash(&secret), token: Secret::new(secret) }
    }

    /// What is stored of a secret.
    pub fn hash(self, secret: &str) -> [u8; 32] {
        let domain: &[u8] = match self {
            Self::Bearer => return token_hash(secret),
            Self::Client => b"lakeport client secret v1\0",
            Self::Activation => b"lakeport activation code v1\0",
        };
        let hash = digest(&SHA256, &[domain, secret.as_bytes()].concat());
        hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}
