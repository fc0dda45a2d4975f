//! The secrets that lead to a token row: a prefix and 256 random bits in hexadecimal, stored as a hash.

use crate::authn::bearer::{IssuedToken, issue_token, token_hash};
use aws_lc_rs::digest::{SHA256, digest};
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
        let prefix = match self {
            Self::Bearer => return issue_token(random),
            Self::Client => "lpcs",
            Self::Activation => "lpac",
        };
        let mut bits = [0; 32];
        random.fill(&mut bits);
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
