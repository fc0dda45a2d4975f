//! Public keys of identity providers (RFC 7517), and the signatures that they prove (RFC 7518).

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use serde::Deserialize;
use serde_json::Value;

/// Keys of one provider that are remembered. They have a few, and a token that names none is tried with
/// all of them.
const KEYS_MAX: usize = 64;

/// The accepted signature algorithm of this name. `none` and HMAC are refused: anybody could sign with the public key.
pub(super) fn algorithm_named(name: &str) -> Option<Algorithm> {
    match name {
        // RFC 9864's name, which `jsonwebtoken` lacks.
        "Ed25519" => Some(Algorithm::EdDSA),
        _ => name.parse().ok().filter(|known: &Algorithm| known.family() != AlgorithmFamily::Hmac),
    }
}

/// What a provider may have signed.
#[derive(Debug)]
pub(super) struct Signed<'a> {
    pub(super) algorithm: Algorithm,
    /// The key that it says it was signed with.
    pub(super) key_id: Option<String>,
    pub(super) message: &'a [u8],
    /// In Base64, as the token has it.
    pub(super) signature: &'a str,
}

/// What a set of keys says to a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Good,
    Forged,
    /// The key is none of these. It may be a new one.
    UnknownKey,
}

#[derive(Debug)]
struct PublicKey {
    id: Option<String>,
    /// The one that it is for; `None`: any that fits.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

#[derive(Debug)]
pub(super) struct KeySet(Vec<PublicKey>);

impl KeySet {
    /// Reads a set; `None` when it is none. Keys of kinds that sign nothing here are left out, so it may be empty.
    pub(super) fn read(json: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Document {
            /// Not a `JwkSet`, which one malformed key would fail as a whole.
            keys: Vec<Value>,
        }
        let document: Document = serde_json::from_slice(json).ok()?;
        let keys = document.keys.iter().filter_map(PublicKey::read).take(KEYS_MAX);
        Some(Self(keys.collect()))
    }

    /// Whether no token can be signed with any of them.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn check(&self, signed: &Signed<'_>) -> Verdict {
        let is_named = |key: &&PublicKey| match (&key.id, &signed.key_id) {
            (Some(id), Some(named)) => id == named,
            _ => true,
        };
        if self.0.iter().filter(is_named).any(|key| key.proves(signed)) {
            return Verdict::Good;
        }
        let mut ids = self.0.iter().filter_map(|key| key.id.as_ref());
        match &signed.key_id {
            Some(named) if ids.any(|id| id == named) => Verdict::Forged,
            _ => Verdict::UnknownKey,
        }
    }
}

impl PublicKey {
    fn read(json: &Value) -> Option<Self> {
        let jwk = Jwk::deserialize(json).ok()?;
        let is_supported = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => true,
            AlgorithmParameters::EllipticCurve(key) => {
                matches!(key.curve, EllipticCurve::P256 | EllipticCurve::P384)
            }
            AlgorithmParameters::OctetKeyPair(key) => key.curve == EllipticCurve::Ed25519,
            _ => false,
        };
        let signs = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
        if !is_supported || !signs {
            return None;
        }
        let algorithm = match json["alg"].as_str() {
            // A key for another algorithm, such as one for encryption, is left out.
            Some(name) => Some(algorithm_named(name)?),
            None => None,
        };
        let mut key = DecodingKey::from_jwk(&jwk).ok()?;
        if let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() {
            key = DecodingKey::from_rsa_raw_components(without_zeros(n), without_zeros(e));
        }
        Some(Self { id: jwk.common.key_id, algorithm, key })
    }

    fn proves(&self, signed: &Signed<'_>) -> bool {
        let Signed { algorithm, message, signature, .. } = *signed;
        // `verify` fails if the key is of another family than the algorithm.
        self.algorithm.is_none_or(|only| only == algorithm)
            && jsonwebtoken::crypto::verify(signature, message, &self.key, algorithm)
                .unwrap_or(false)
    }
}

/// Strips the sign byte that Java gives numbers, which aws-lc refuses.
fn without_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::rsa::KeySize;
    use aws_lc_rs::signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair,
        Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512,
        RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding, RsaKeyPair,
        RsaPublicKeyComponents,
    };
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::json;

    const MESSAGE: &[u8] = b"header.claims";

    fn text(bytes: &[u8]) -> String {
        URL_SAFE_NO_PAD.encode(bytes)
    }

    fn set(keys: Value) -> KeySet {
        KeySet::read(json!({ "keys": keys }).to_string().as_bytes()).unwrap()
    }

    fn verdict(keys: &KeySet, algorithm: &str, key_id: Option<&str>, signature: &[u8]) -> Verdict {
        keys.check(&Signed {
            algorithm: algorithm_named(algorithm).unwrap(),
            key_id: key_id.map(str::to_owned),
            message: MESSAGE,
            signature: &text(signature),
        })
    }

    fn check_good(keys: &KeySet, algorithm: &str, signature: &[u8]) {
        assert_eq!(verdict(keys, algorithm, Some("k"), signature), Verdict::Good, "{algorithm}");
        let mut forged = signature.to_vec();
        forged[8] ^= 1;
        assert_eq!(verdict(keys, algorithm, Some("k"), &forged), Verdict::Forged, "{algorithm}");
        for other in ["RS256", "PS256", "ES256", "ES384", "EdDSA"] {
            if algorithm_named(other) != algorithm_named(algorithm) {
                let found = verdict(keys, other, Some("k"), signature);
                assert_eq!(found, Verdict::Forged, "{algorithm} as {other}");
            }
        }
    }

    #[test]
    fn every_algorithm_that_is_taken() {
        let random = SystemRandom::new();
        let rsa = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        let public = RsaPublicKeyComponents::<Vec<u8>>::from(rsa.public_key());
        let n = [vec![0], public.n.clone()].concat();
        let keys = set(json!([{"kty": "RSA", "kid": "k", "n": text(&n), "e": text(&public.e)}]));
        let encodings: [(&str, &'static dyn RsaEncoding); 6] = [
            ("RS256", &RSA_PKCS1_SHA256),
            ("RS384", &RSA_PKCS1_SHA384),
            ("RS512", &RSA_PKCS1_SHA512),
            ("PS256", &RSA_PSS_SHA256),
            ("PS384", &RSA_PSS_SHA384),
            ("PS512", &RSA_PSS_SHA512),
        ];
        for (algorithm, encoding) in encodings {
            let mut signature = vec![0; rsa.public_modulus_len()];
            rsa.sign(encoding, &random, MESSAGE, &mut signature).unwrap();
            check_good(&keys, algorithm, &signature);
        }
        for (algorithm, curve, signing) in [
            ("ES256", "P-256", &ECDSA_P256_SHA256_FIXED_SIGNING),
            ("ES384", "P-384", &ECDSA_P384_SHA384_FIXED_SIGNING),
        ] {
            let pair = EcdsaKeyPair::generate(signing).unwrap();
            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let key = json!({"kty": "EC", "kid": "k", "crv": curve, "x": text(x), "y": text(y)});
            let signature = pair.sign(&random, MESSAGE).unwrap();
            check_good(&set(json!([key])), algorithm, signature.as_ref());
        }
        let pair = Ed25519KeyPair::generate().unwrap();
        let x = text(pair.public_key().as_ref());
        let keys = set(json!([{"kty": "OKP", "kid": "k", "crv": "Ed25519", "x": x}]));
        check_good(&keys, "EdDSA", pair.sign(MESSAGE).as_ref());
        let key = json!({"kty": "OKP", "kid": "k", "alg": "Ed25519", "crv": "Ed25519", "x": x});
        check_good(&set(json!([7, key])), "Ed25519", pair.sign(MESSAGE).as_ref());
    }

    #[test]
    fn what_anybody_could_sign_is_not_taken() {
        for name in ["none", "None", "", "HS256", "HS384", "HS512", "rs256"] {
            assert_eq!(algorithm_named(name), None, "{name}");
        }
    }

    #[test]
    fn keys_are_found_by_their_ids() {
        let pair = Ed25519KeyPair::generate().unwrap();
        let x = text(pair.public_key().as_ref());
        let signature = pair.sign(MESSAGE);
        let key = |id: Value| json!({"kty": "OKP", "kid": id, "crv": "Ed25519", "x": x});
        let verdict = |keys: &KeySet, id| verdict(keys, "EdDSA", id, signature.as_ref());
        let named = set(json!([key(json!("a"))]));
        assert_eq!(verdict(&named, Some("a")), Verdict::Good);
        assert_eq!(verdict(&named, Some("b")), Verdict::UnknownKey);
        assert_eq!(verdict(&named, None), Verdict::Good);
        let nameless = set(json!([key(Value::Null)]));
        assert_eq!(verdict(&nameless, Some("b")), Verdict::Good);
        let other = Ed25519KeyPair::generate().unwrap();
        let x = text(other.public_key().as_ref());
        let other = set(json!([{"kty": "OKP", "kid": "a", "crv": "Ed25519", "x": x}]));
        assert_eq!(verdict(&other, Some("a")), Verdict::Forged);
        assert_eq!(verdict(&other, None), Verdict::UnknownKey);
    }

    #[test]
    fn keys_for_something_else_are_left_out() {
        for key in [
            json!({"kty": "oct", "k": "c2VjcmV0"}),
            json!({"kty": "RSA", "use": "enc", "n": "AQAB", "e": "AQAB"}),
            json!({"kty": "RSA", "alg": "RSA-OAEP", "n": "AQAB", "e": "AQAB"}),
            json!({"kty": "EC", "crv": "P-256", "x": "AQAB"}),
            json!({"kty": "EC", "crv": "P-521", "x": "AQAB", "y": "AQAB"}),
            json!({"kty": "OKP", "crv": "X25519", "x": "AQAB"}),
            json!({"kty": "RSA", "alg": "HS256", "n": "AQAB", "e": "AQAB"}),
            json!("x"),
        ] {
            let rendered = key.to_string();
            assert!(set(json!([key])).is_empty(), "{rendered}");
        }
        assert!(KeySet::read(b"[]").is_none());
    }
}
