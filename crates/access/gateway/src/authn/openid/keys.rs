//! Public keys of identity providers (RFC 7517), and the signatures that they prove (RFC 7518).

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaPublicKeyComponents, UnparsedPublicKey,
    VerificationAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;

/// Keys of one provider that are remembered. They have a few, and a token that names none is tried with
/// all of them.
const KEYS_MAX: usize = 64;

/// How tokens may be signed. What anybody could sign is not among it: `none`, and codes whose key would
/// be the public one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    EdDsa,
}

impl Algorithm {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rs256,
            "RS384" => Self::Rs384,
            "RS512" => Self::Rs512,
            "PS256" => Self::Ps256,
            "PS384" => Self::Ps384,
            "PS512" => Self::Ps512,
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "EdDSA" | "Ed25519" => Self::EdDsa,
            _ => return None,
        })
    }
}

/// What a provider may have signed.
#[derive(Debug)]
pub(super) struct Signed<'a> {
    pub(super) algorithm: Algorithm,
    /// The key that it says it was signed with.
    pub(super) key_id: Option<String>,
    pub(super) message: &'a [u8],
    pub(super) signature: Vec<u8>,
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
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// Points, uncompressed.
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

#[derive(Debug)]
struct PublicKey {
    id: Option<String>,
    /// The one that it is for; `None`: any that fits.
    algorithm: Option<Algorithm>,
    material: Material,
}

#[derive(Debug)]
pub(super) struct KeySet(Vec<PublicKey>);

/// A key as it is written.
#[derive(Deserialize)]
struct Written {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl KeySet {
    /// Reads a set; `None` when it is none. Keys of kinds that sign nothing here are left out, so it may be empty.
    pub(super) fn read(json: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<serde_json::Value>,
        }
        let document: Document = serde_json::from_slice(json).ok()?;
        let written = document.keys.into_iter();
        let written = written.filter_map(|key| serde_json::from_value::<Written>(key).ok());
        let keys = written.filter_map(PublicKey::read).take(KEYS_MAX);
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
    fn read(written: Written) -> Option<Self> {
        if written.usage.is_some_and(|usage| usage != "sig") {
            return None;
        }
        let algorithm = match written.alg.as_deref() {
            // One that is for something else, such as encryption.
            Some(name) => Some(Algorithm::from_name(name)?),
            None => None,
        };
        let bytes = |text: Option<String>| URL_SAFE_NO_PAD.decode(text?).ok();
        let (x, y) = (bytes(written.x), bytes(written.y));
        let material = match (written.kty.as_str(), written.crv.as_deref()) {
            ("RSA", _) => Material::Rsa(RsaPublicKeyComponents {
                n: without_zeros(bytes(written.n)?),
                e: without_zeros(bytes(written.e)?),
            }),
            ("EC", Some("P-256")) => Material::P256(point(x?, y?)),
            ("EC", Some("P-384")) => Material::P384(point(x?, y?)),
            ("OKP", Some("Ed25519")) => Material::Ed25519(x?),
            _ => return None,
        };
        Some(Self { id: written.kid, algorithm, material })
    }

    fn proves(&self, signed: &Signed<'_>) -> bool {
        use Algorithm as A;
        if self.algorithm.is_some_and(|only| only != signed.algorithm) {
            return false;
        }
        let (message, signature) = (signed.message, signed.signature.as_slice());
        let by_curve = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signature)
        };
        let verified = match (&self.material, signed.algorithm) {
            (Material::Rsa(key), algorithm) => {
                let parameters = match algorithm {
                    A::Rs256 => &RSA_PKCS1_2048_8192_SHA256,
                    A::Rs384 => &RSA_PKCS1_2048_8192_SHA384,
                    A::Rs512 => &RSA_PKCS1_2048_8192_SHA512,
                    A::Ps256 => &RSA_PSS_2048_8192_SHA256,
                    A::Ps384 => &RSA_PSS_2048_8192_SHA384,
                    A::Ps512 => &RSA_PSS_2048_8192_SHA512,
                    A::Es256 | A::Es384 | A::EdDsa => return false,
                };
                key.verify(parameters, message, signature)
            }
            (Material::P256(key), A::Es256) => by_curve(&ECDSA_P256_SHA256_FIXED, key),
            (Material::P384(key), A::Es384) => by_curve(&ECDSA_P384_SHA384_FIXED, key),
            (Material::Ed25519(key), A::EdDsa) => by_curve(&ED25519, key),
            _ => return false,
        };
        verified.is_ok()
    }
}

/// Some write numbers with the sign that Java gives them.
fn without_zeros(mut number: Vec<u8>) -> Vec<u8> {
    let n_zeros = number.iter().take_while(|byte| **byte == 0).count();
    number.drain(..n_zeros);
    number
}

fn point(x: Vec<u8>, y: Vec<u8>) -> Vec<u8> {
    const UNCOMPRESSED: u8 = 4;
    [vec![UNCOMPRESSED], x, y].concat()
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
    };
    use serde_json::{Value, json};

    const MESSAGE: &[u8] = b"header.claims";

    fn text(bytes: &[u8]) -> String {
        URL_SAFE_NO_PAD.encode(bytes)
    }

    fn set(keys: Value) -> KeySet {
        KeySet::read(json!({ "keys": keys }).to_string().as_bytes()).unwrap()
    }

    fn signed(algorithm: &str, key_id: Option<&str>, signature: &[u8]) -> Signed<'static> {
        Signed {
            algorithm: Algorithm::from_name(algorithm).unwrap(),
            key_id: key_id.map(str::to_owned),
            message: MESSAGE,
            signature: signature.to_vec(),
        }
    }

    fn check_good(keys: &KeySet, algorithm: &str, signature: &[u8]) {
        let good = signed(algorithm, Some("k"), signature);
        assert_eq!(keys.check(&good), Verdict::Good, "{algorithm}");
        let mut forged = signature.to_vec();
        forged[8] ^= 1;
        let forged = signed(algorithm, Some("k"), &forged);
        assert_eq!(keys.check(&forged), Verdict::Forged, "{algorithm}");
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
    }

    #[test]
    fn what_anybody_could_sign_is_not_taken() {
        for name in ["none", "None", "", "HS256", "HS384", "HS512", "rs256"] {
            assert_eq!(Algorithm::from_name(name), None, "{name}");
        }
    }

    #[test]
    fn keys_are_found_by_their_ids() {
        let pair = Ed25519KeyPair::generate().unwrap();
        let x = text(pair.public_key().as_ref());
        let signature = pair.sign(MESSAGE);
        let key = |id: Value| json!({"kty": "OKP", "kid": id, "crv": "Ed25519", "x": x});
        let verdict = |keys: &KeySet, id| keys.check(&signed("EdDSA", id, signature.as_ref()));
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
            json!("x"),
        ] {
            let rendered = key.to_string();
            assert!(set(json!([key])).is_empty(), "{rendered}");
        }
        assert!(KeySet::read(b"[]").is_none());
    }
}
