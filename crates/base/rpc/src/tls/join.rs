use super::{Authority, TlsError};
use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Salt};
use aws_lc_rs::signature::Ed25519KeyPair;
use lakeport_types::Secret;
use rustls::CertificateError;
use std::io;

/// Fewest characters of a join secret. Whoever reaches the cluster port sees a signature made with a
/// key derived from it, and can try guesses against that for ever: 24 characters of base64 hold 144
/// bits, and the 32 of a hexadecimal number 128.
const LEN_MIN: usize = 24;
/// And the fewest different ones among them.
const DIFFERENT_MIN: usize = 8;

const SALT: &[u8] = b"lakeport join authority 1";
const NAME: &str = "lakeport joining";

/// What nodes must know to form a cluster or to join one.
#[derive(Clone)]
pub struct JoinSecret(Secret<String>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the join secret is too weak: it needs at least 128 random bits\n  fix: generate one with `openssl rand -hex \
     32` and give it to every node"
)]
pub struct JoinSecretError;

impl JoinSecret {
    /// Takes a secret that nobody can guess.
    pub fn new(secret: &str) -> Result<Self, JoinSecretError> {
        let mut characters: Vec<char> = secret.trim().chars().collect();
        let n = characters.len();
        characters.sort_unstable();
        characters.dedup();
        if n < LEN_MIN || characters.len() < DIFFERENT_MIN {
            return Err(JoinSecretError);
        }
        Ok(Self(Secret::new(secret.trim().to_owned())))
    }

    /// The authority that all who know the secret share.
    pub(crate) fn authority(&self) -> Result<Authority, TlsError> {
        struct Seed;
        impl KeyType for Seed {
            fn len(&self) -> usize {
                32
            }
        }
        let derived = Salt::new(HKDF_SHA256, SALT).extract(self.0.expose().as_bytes());
        let mut seed = [0; 32];
        derived
            .expand(&[NAME.as_bytes()], Seed)
            .and_then(|okm| okm.fill(&mut seed))
            .map_err(|_| TlsError::Crypto)?;
        let key = Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| TlsError::Crypto)?;
        let pkcs8 = key.to_pkcs8v1().map_err(|_| TlsError::Crypto)?;
        Authority::from_key(NAME, pkcs8.as_ref())
    }
}

/// Why there is no connection with somebody who should know the same secret, in an operator's words. They stay the same
/// as long as the reason does.
pub(crate) fn why_not_joined(error: &io::Error) -> String {
    use CertificateError::{
        BadSignature, Expired, ExpiredContext, NotValidYet, NotValidYetContext, UnknownIssuer,
    };
    let tls = error.get_ref();
    let tls = tls.and_then(|e| e.downcast_ref::<rustls::Error>());
    let Some(rustls::Error::InvalidCertificate(certificate)) = tls else {
        return error.to_string();
    };
    match certificate {
        BadSignature | UnknownIssuer => "it was started with another join secret".to_owned(),
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } => {
            "its clock differs from this node's by days".to_owned()
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessable_secrets_are_refused() {
        for weak in ["", "minioadmin", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "0123456789abcdef"] {
            assert!(JoinSecret::new(weak).is_err(), "{weak}");
        }
        assert!(JoinSecret::new("3f1c9a0d5b7e2468ace013579bdf8642").is_ok());
    }
}
