//! Reads tokens of identity providers: JSON web tokens (RFC 7519) in their compact form.
//!
//! Nothing that is read here can be trusted before [`KeySet::check`](super::keys::KeySet::check)
//! has verified [`Jwt::signed`].
//!
//! Claims are checked here. `jsonwebtoken::Validation` reads the system's clock, and knows neither `azp` nor `iat`.

use super::error::WebIdentityError;
use super::keys::{Signed, algorithm_named};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::dangerous::insecure_decode_claims;
use lakeport_types::TimestampMs;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use std::time::Duration;

/// Longest token in characters, as AWS has it.
const TOKEN_MAX: usize = 20_000;
/// How far the clock of a provider may be ahead of ours. None may be behind: credentials end with their
/// token, and those of one that is over would be over too.
const CLOCK_SKEW: Duration = Duration::from_secs(60);
/// Longest subject in bytes, as OpenID Connect has it; names are held to the same.
pub(super) const SUBJECT_MAX: usize = 255;

#[derive(Debug)]
pub(super) struct Jwt<'a> {
    /// Of the whole token: no other one has it.
    pub(super) hash: [u8; 32],
    pub(super) signed: Signed<'a>,
    pub(super) claims: Map<String, Value>,
}

/// `jsonwebtoken::Header` would refuse the algorithm name `Ed25519`.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Names of extensions that must be understood.
    crit: Option<IgnoredAny>,
}

impl<'a> Jwt<'a> {
    pub(super) fn read(token: &'a str) -> Result<Self, WebIdentityError> {
        let malformed = || WebIdentityError::Invalid("it is not a signed JWT");
        if token.len() > TOKEN_MAX {
            return Err(WebIdentityError::Invalid("it is too long"));
        }
        let (message, signature) = token.rsplit_once('.').ok_or_else(malformed)?;
        let (header, _) = message.split_once('.').ok_or_else(malformed)?;
        let header = URL_SAFE_NO_PAD.decode(header).map_err(|_| malformed())?;
        let header: Header = serde_json::from_slice(&header).map_err(|_| malformed())?;
        let claims = insecure_decode_claims(token).map_err(|_| malformed())?;
        let algorithm = algorithm_named(&header.alg)
            .ok_or(WebIdentityError::Invalid("its signature algorithm (alg) is not supported"))?;
        if header.crit.is_some() {
            return Err(WebIdentityError::Invalid("it requires an unsupported extension (crit)"));
        }
        let signed =
            Signed { algorithm, key_id: header.kid, message: message.as_bytes(), signature };
        let hash = digest(&SHA256, token.as_bytes());
        Ok(Self { hash: hash.as_ref().try_into().expect("SHA-256 has 32 bytes"), signed, claims })
    }

    /// Who says that they have signed it.
    pub(super) fn issuer(&self) -> Result<&str, WebIdentityError> {
        let issuer = self.text("iss");
        issuer.ok_or(WebIdentityError::Invalid("it has no issuer (iss)"))
    }

    /// Whom it is about, by a name that the provider never gives to another.
    pub(super) fn subject(&self) -> Result<&str, WebIdentityError> {
        let subject = self.identifier("sub");
        subject.ok_or(WebIdentityError::Invalid("it has no valid subject (sub)"))
    }

    /// What people call the subject. Others may come to be called so.
    pub(super) fn username(&self) -> Option<&str> {
        self.identifier("preferred_username")
    }

    /// A name that policies and logs can have in them.
    pub(super) fn identifier(&self, claim: &str) -> Option<&str> {
        self.text(claim).filter(|name| {
            (1..=SUBJECT_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
        })
    }

    /// Whom it is for. Cognito's access tokens have `client_id` in place of `aud`.
    pub(super) fn audiences(&self) -> Vec<&str> {
        texts(self.claims.get("aud").or_else(|| self.claims.get("client_id")))
    }

    /// The one of these that it is for: one of its audiences, or the application that it was made for.
    pub(super) fn audience<'b>(&self, accepted: &'b [String]) -> Option<&'b str> {
        let mut named = self.audiences().into_iter().chain(self.text("azp"));
        let found = named.find_map(|named| accepted.iter().find(|accepted| *accepted == named));
        found.map(String::as_str)
    }

    /// Checks its times, and gives the one when it ends.
    pub(super) fn check_times(&self, now: TimestampMs) -> Result<TimestampMs, WebIdentityError> {
        let ends = self.time("exp")?;
        let ends = ends.ok_or(WebIdentityError::Invalid("it has no expiry time (exp)"))?;
        if ends <= now {
            return Err(WebIdentityError::Expired);
        }
        for begins in ["nbf", "iat"] {
            let begins = self.time(begins)?;
            if begins.is_some_and(|begins| begins > now.plus(CLOCK_SKEW)) {
                return Err(WebIdentityError::Invalid("its nbf or iat time is in the future"));
            }
        }
        Ok(ends)
    }

    /// The strings in a claim, which is one or a list. Dots lead into objects, unless a name has them.
    pub(super) fn values(&self, claim: &str) -> Vec<&str> {
        texts(find(&self.claims, claim))
    }

    /// The groups or roles in a claim: its values, or the keys of an object of objects, as Zitadel writes roles.
    pub(super) fn groups(&self, claim: &str) -> Vec<&str> {
        match find(&self.claims, claim) {
            Some(Value::Object(roles)) if roles.values().all(Value::is_object) => {
                roles.keys().map(String::as_str).collect()
            }
            other => texts(other),
        }
    }

    /// The names in a claim: its values, split at commas.
    pub(super) fn names(&self, claim: &str) -> Vec<&str> {
        let texts = self.groups(claim).into_iter();
        let names = texts.flat_map(|text| text.split(',')).map(str::trim);
        names.filter(|name| !name.is_empty()).collect()
    }

    fn text(&self, claim: &str) -> Option<&str> {
        self.claims.get(claim)?.as_str()
    }

    /// Seconds since the epoch; some write a fraction.
    fn time(&self, claim: &str) -> Result<Option<TimestampMs>, WebIdentityError> {
        let Some(value) = self.claims.get(claim) else {
            return Ok(None);
        };
        let seconds = value.as_f64().filter(|seconds| *seconds >= 0.0);
        let seconds = seconds
            .ok_or(WebIdentityError::Invalid("its exp, nbf or iat is not a valid timestamp"))?;
        // One beyond the end of time is that end.
        let since = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        Ok(Some(TimestampMs(0).plus(since)))
    }
}

/// The value at a dotted path whose names may have dots themselves. The longest name is tried first.
pub(crate) fn find<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        path.rmatch_indices('.')
            .find_map(|(at, _)| find(object.get(&path[..at])?.as_object()?, &path[at + 1..]))
    })
}

/// One text or a list of them.
fn texts(value: Option<&Value>) -> Vec<&str> {
    match value {
        Some(Value::String(text)) => vec![text],
        Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
        _ => vec![],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    const NOW: TimestampMs = TimestampMs(1_000_000_000);

    fn token(header: &Value, claims: &Value) -> String {
        let part = |json: &Value| URL_SAFE_NO_PAD.encode(json.to_string());
        format!("{}.{}.c2ln", part(header), part(claims))
    }

    fn check(claims: &Value, then: impl FnOnce(Jwt<'_>)) {
        let token = token(&json!({"alg": "RS256", "kid": "k", "typ": "JWT"}), claims);
        then(Jwt::read(&token).unwrap());
    }

    #[test]
    fn headers() {
        let good = token(&json!({"alg": "ES256", "kid": "k"}), &json!({"iss": "i"}));
        let jwt = Jwt::read(&good).unwrap();
        assert_eq!(jwt.signed.key_id.as_deref(), Some("k"));
        assert_eq!(jwt.signed.signature, "c2ln");
        assert_eq!(jwt.signed.message, good.strip_suffix(".c2ln").unwrap().as_bytes());
        for header in [
            json!({"alg": "none"}),
            json!({"alg": "HS256", "kid": "k"}),
            json!({"kid": "k"}),
            json!({"alg": "RS256", "crit": ["b64"], "b64": false}),
            json!([]),
        ] {
            assert!(Jwt::read(&token(&header, &json!({}))).is_err(), "{header}");
        }
        let long = format!("{good}{}", "A".repeat(TOKEN_MAX));
        for bad in ["", "a.b", "a.b.c", "a.b.c.d.e", &long] {
            assert!(Jwt::read(bad).is_err());
        }
    }

    /// If this fails, more of `jsonwebtoken` can replace the code above.
    #[test]
    fn jsonwebtoken_differs_on_ed25519_azp_and_iat() {
        use jsonwebtoken::{DecodingKey, EncodingKey, Validation};
        let named = token(&json!({"alg": "Ed25519"}), &json!({}));
        assert!(Jwt::read(&named).is_ok());
        assert!(jsonwebtoken::decode_header(&named).is_err());

        let mut validation = Validation::default();
        validation.set_audience(&["lake"]);
        let accepts = |claims: Value| {
            let key = EncodingKey::from_secret(&[7; 32]).unwrap();
            let token = jsonwebtoken::encode(&jsonwebtoken::Header::default(), &claims, &key);
            let key = DecodingKey::from_secret(&[7; 32]).unwrap();
            jsonwebtoken::decode::<Value>(token.unwrap(), &key, &validation).is_ok()
        };
        let far = 1_u64 << 40;
        assert!(accepts(json!({"exp": far, "aud": "lake", "iat": far})));
        assert!(!accepts(json!({"exp": far, "aud": "account", "azp": "lake"})));
    }

    #[test]
    fn audiences() {
        let accepted = ["lake".to_owned(), "other".to_owned()];
        for (claims, expected) in [
            (json!({"aud": "lake"}), Some("lake")),
            (json!({"aud": ["account", "other"]}), Some("other")),
            // As Keycloak writes it.
            (json!({"aud": "account", "azp": "lake"}), Some("lake")),
            (json!({"aud": "lakes", "azp": "account"}), None),
            // As Cognito writes it.
            (json!({"client_id": "lake"}), Some("lake")),
            (json!({"aud": "another-api", "client_id": "lake"}), None),
            (json!({}), None),
        ] {
            check(&claims, |jwt| assert_eq!(jwt.audience(&accepted), expected));
        }
    }

    #[test]
    fn times() {
        let now = NOW.secs();
        let ends = |claims: Value| {
            let mut result = Err(WebIdentityError::Expired);
            check(&claims, |jwt| result = jwt.check_times(NOW));
            result
        };
        let good = ends(json!({"exp": now + 1, "iat": now, "nbf": now + 60}));
        assert_eq!(good.unwrap(), TimestampMs(NOW.0 + 1_000));
        assert_eq!(ends(json!({"exp": 1e300})).unwrap().0, u64::MAX);
        let over = ends(json!({"exp": now}));
        assert!(matches!(over, Err(WebIdentityError::Expired)), "{over:?}");
        for bad in [
            json!({}),
            json!({"exp": "tomorrow"}),
            json!({"exp": -1}),
            json!({"exp": now + 900, "nbf": now + 61}),
            json!({"exp": now + 900, "iat": now + 61}),
        ] {
            let refused = ends(bad.clone());
            assert!(matches!(refused, Err(WebIdentityError::Invalid(_))), "{bad}");
        }
    }

    #[test]
    fn names_of_policies() {
        let claims = json!({
            "policy": "readonly, lake,",
            "groups": ["a", "b", 7],
            "realm_access": {"roles": ["c"]},
            "https://lake.example.net/policy": "d",
            "resource_access": {"lake.example.net": {"roles": ["e"]}, "lake": {"roles": ["f"]}},
            "urn:roles": {"g": {"1": "org.example.net"}},
        });
        for (claim, expected) in [
            ("policy", &["readonly", "lake"][..]),
            ("groups", &["a", "b"]),
            ("realm_access.roles", &["c"]),
            ("https://lake.example.net/policy", &["d"]),
            ("resource_access.lake.example.net.roles", &["e"]),
            ("resource_access.lake.roles", &["f"]),
            ("urn:roles", &["g"]),
            ("realm_access", &[]),
            ("policy.x", &[]),
            ("none", &[]),
        ] {
            check(&claims, |jwt| assert_eq!(jwt.names(claim), expected));
        }
    }

    #[test]
    fn subjects() {
        for (subject, is_good) in [
            (json!("auth0|7"), true),
            (json!(""), false),
            (json!("a\nb"), false),
            (json!("x".repeat(256)), false),
            (json!(7), false),
        ] {
            let claims = json!({"sub": subject, "preferred_username": subject});
            check(&claims, |jwt| {
                assert_eq!(jwt.subject().is_ok(), is_good);
                assert_eq!(jwt.username().is_some(), is_good);
            });
        }
    }

    proptest! {
        #[test]
        fn never_panics(text in ".{0,200}") {
            let _ = Jwt::read(&text);
        }
    }
}
