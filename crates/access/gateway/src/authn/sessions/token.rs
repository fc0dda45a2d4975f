//! The sealed form of a session: all that a node has to know of temporary credentials travels with
//! each request.
//!
//! A session has a random id of 16 bytes. Its access key id is `LPTEMP` and the id in upper-case
//! hexadecimal. Everything else comes from the id and one key, which every node derives from the
//! sealing key of the store:
//!
//! - the secret key: HMAC-SHA-256 over `secret`, a zero byte and the id, its first 20 bytes in
//!   hexadecimal,
//! - the key that seals the token: HMAC-SHA-256 over `token`, a zero byte and the id.
//!
//! So whoever checks a signature needs the access key id alone, and no sealing key
//! is ever used twice. The token, version 1, is base64url without padding of
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 1 | version, 1 |
//! | 1 | 16 | id |
//! | 17 | n | the claims, encrypted by AES-256-GCM with a nonce of zeros |
//! | 17 + n | 16 | tag; it covers version and id too |
//!
//! and the claims, integers big endian, are
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 1 | what it is for: 1 with signatures, 2 alone, 3 with signatures for a shared table |
//! | 1 | 8 | end, in milliseconds since the epoch |
//! | 9 | 16 | check of the secret key that it was made with; zeros where there is none |
//! | 25 | 1 | length a of what follows |
//! | 26 | a | that key's id; for a shared table what URLs of its files have as `lp_grant` |
//! | 26 + a | 2 | length s of what follows |
//! | 28 + a | s | namespace, name and ARN of the table whose files they are for, JSON; empty: none |
//! | 28 + a + s | rest | session policy, JSON; empty: none |
//!
//! Whom an identity provider knows has no access key, so `a` is 0 and the check is zeros. The first byte is 4
//! with signatures and 5 alone, and the provider's claim set precedes the session policy, as JSON
//! with its length in two bytes.
//!
//! After a sign-in with an LDAP password, the first byte is 6 with signatures and 7 alone. The user's name takes the
//! place of the claim set, and the check is the session id in the user's row.

use crate::authn::openid::ClaimedIdentity;
use crate::authz::decision::StagedTable;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_types::{Secret, TimestampMs};

/// Access key ids of sessions begin with it.
pub const TEMPORARY_KEY_PREFIX: &str = "LPTEMP";
/// Longest session policy, in bytes: AWS's limit. It travels with every request.
pub const SESSION_POLICY_MAX: usize = 2_048;

/// Longest name of a table that is being made, with its namespace, in bytes of JSON.
const STAGED_MAX: usize = 1_024;
/// Longest form of an identity provider's claims, in bytes of JSON: a name or two, and thirty
/// policies with names of forty characters.
const IDENTITY_MAX: usize = 1_536;

const VERSION: u8 = 1;
/// What a token is for, when it hangs on an identity provider.
const OF_IDENTITY: u8 = 4;
const ALONE_OF_IDENTITY: u8 = 5;
const OF_LDAP_USER: u8 = 6;
const ALONE_OF_LDAP_USER: u8 = 7;
const ID_LEN: usize = 16;
const HEAD_LEN: usize = 1 + ID_LEN;
pub(super) const CHECK_LEN: usize = 16;
const TAG_LEN: usize = 16;
/// Makes 40 characters, as long as AWS's secret keys are.
const SECRET_LEN: usize = 20;
/// Claims whose length is always the same.
const FIXED_LEN: usize = 1 + 8 + CHECK_LEN + 1 + 2;
/// Claims whose length is not.
const REST_MAX: usize = u8::MAX as usize + STAGED_MAX + 2 + IDENTITY_MAX + SESSION_POLICY_MAX;
/// Longest token in characters: longer ones are not even decoded.
const TOKEN_MAX: usize = (HEAD_LEN + FIXED_LEN + REST_MAX + TAG_LEN).div_ceil(3) * 4;

/// Names a session for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionId(pub(crate) [u8; ID_LEN]);

impl SessionId {
    /// The session of an access key id; `None` for one of any other kind.
    pub(crate) fn of_key(access_key_id: &str) -> Option<Self> {
        let digits = access_key_id.strip_prefix(TEMPORARY_KEY_PREFIX)?;
        let mut id = [0; ID_LEN];
        hex::decode_to_slice(digits, &mut id).ok()?;
        // One spelling: what is looked up by the id must not be there twice.
        let is_upper = !digits.bytes().any(|b| b.is_ascii_lowercase());
        is_upper.then_some(Self(id))
    }

    pub(crate) fn access_key_id(self) -> String {
        format!("{TEMPORARY_KEY_PREFIX}{}", hex::encode_upper(self.0))
    }
}

/// What a token proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    /// Something only with a signature by the session's secret key. It stands in presigned URLs.
    Signatures,
    /// By itself who sends it.
    Alone,
    /// As [`Self::Signatures`], and that its holder reads a table which is shared with them. Such a session
    /// hangs on a [`crate::Grant`] and no access key.
    SharedTable,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) id: SessionId,
    pub(crate) usage: Use,
    pub(crate) expires: TimestampMs,
    /// Id of the access key that it was made with, and on which it hangs; or the grant.
    pub(crate) parent: String,
    /// See [`SessionKeys::check_of`].
    pub(crate) parent_check: [u8; CHECK_LEN],
    /// The table whose files they are for: its name counts before it is made, and after it was dropped.
    pub(crate) staged: Option<StagedTable>,
    /// On what it hangs where there is no access key.
    pub(crate) identity: Option<ClaimedIdentity>,
    /// The name of the user who signed in with an LDAP password.
    pub(crate) ldap_user: Option<String>,
    /// JSON; empty: none.
    pub(crate) policy: String,
}

/// A provider's claims in the form that is sealed; `None` when they are too long for a token.
pub(super) fn sealed_identity(identity: &ClaimedIdentity) -> Option<Vec<u8>> {
    let json = serde_json::to_vec(identity).ok()?;
    (json.len() <= IDENTITY_MAX).then_some(json)
}

impl Claims {
    /// The staged table as it is sealed; `None` when it is too long for a token.
    fn staged(&self) -> Option<Vec<u8>> {
        let json = self.staged.as_ref().map(serde_json::to_vec).transpose();
        let json = json.ok()?.unwrap_or_default();
        (json.len() <= STAGED_MAX).then_some(json)
    }
}

pub(crate) struct SessionKeys(Key);

impl SessionKeys {
    pub(crate) fn new(key: &Secret<[u8; 32]>) -> Self {
        Self(Key::new(HMAC_SHA256, key.expose()))
    }

    /// The secret key that a session signs with.
    pub(crate) fn secret_of(&self, id: SessionId) -> Secret<String> {
        Secret::new(hex::encode(&self.mac("secret", &id.0)[..SECRET_LEN]))
    }

    /// Changes when an access key gets another secret, or when it or its user is enabled again. It reveals neither.
    pub(crate) fn check_of(
        &self,
        secret: &Secret<String>,
        enabled_revision: u64,
    ) -> [u8; CHECK_LEN] {
        let secret = secret.expose().as_bytes();
        let mac = match enabled_revision {
            0 => self.mac("parent", secret),
            revision => self.mac("enabled parent", &[&revision.to_be_bytes()[..], secret].concat()),
        };
        let (check, _) = mac.split_first_chunk().expect("a MAC has 32 bytes");
        *check
    }

    /// Seals a token; `None` when the name of the table that is being made is too long for one, or what an
    /// identity provider claimed.
    pub(crate) fn seal(&self, claims: &Claims) -> Option<Secret<String>> {
        let head = [&[VERSION], &claims.id.0[..]].concat();
        let parent = claims.parent.as_bytes();
        let parent_len = u8::try_from(parent.len()).expect("ids of access keys are short");
        let usage = match (claims.usage, &claims.identity) {
            (Use::Signatures, None) if claims.ldap_user.is_some() => OF_LDAP_USER,
            (Use::Alone, None) if claims.ldap_user.is_some() => ALONE_OF_LDAP_USER,
            (Use::Signatures, None) => 1,
            (Use::Alone, None) => 2,
            (Use::SharedTable, None) => 3,
            (Use::Signatures, Some(_)) => OF_IDENTITY,
            (Use::Alone, Some(_)) => ALONE_OF_IDENTITY,
            (Use::SharedTable, Some(_)) => return None,
        };
        let mut body = vec![usage];
        body.extend_from_slice(&claims.expires.0.to_be_bytes());
        body.extend_from_slice(&claims.parent_check);
        body.push(parent_len);
        body.extend_from_slice(parent);
        let staged = claims.staged()?;
        body.extend_from_slice(&u16::try_from(staged.len()).ok()?.to_be_bytes());
        body.extend_from_slice(&staged);
        let identity = match &claims.identity {
            Some(identity) => Some(sealed_identity(identity)?),
            None => claims.ldap_user.clone().map(String::into_bytes),
        };
        if let Some(identity) = identity {
            body.extend_from_slice(&u16::try_from(identity.len()).ok()?.to_be_bytes());
            body.extend_from_slice(&identity);
        }
        body.extend_from_slice(claims.policy.as_bytes());
        self.sealing_key(claims.id)
            .seal_in_place_append_tag(no_nonce(), Aad::from(&head), &mut body)
            .expect("sealing fails only above 64 GiB");
        Some(Secret::new(URL_SAFE_NO_PAD.encode([head, body].concat())))
    }

    /// Reads a token; `None` unless it was sealed with these keys.
    pub(crate) fn open(&self, token: &str) -> Option<Claims> {
        if token.len() > TOKEN_MAX {
            return None;
        }
        let mut bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (head, body) = bytes.split_at_mut_checked(HEAD_LEN)?;
        let id = SessionId(head[1..].try_into().ok()?);
        if head[0] != VERSION {
            return None;
        }
        let key = self.sealing_key(id);
        let body = key.open_in_place(no_nonce(), Aad::from(&*head), body).ok()?;
        let (usage, rest) = body.split_first()?;
        let (expires, rest) = rest.split_first_chunk()?;
        let (parent_check, rest) = rest.split_first_chunk()?;
        let (parent_len, rest) = rest.split_first()?;
        let (parent, rest) = rest.split_at_checked(usize::from(*parent_len))?;
        let (staged, rest) = split_long(rest)?;
        let (identity, ldap_user, policy) = match *usage {
            OF_IDENTITY | ALONE_OF_IDENTITY => {
                let (identity, policy) = split_long(rest)?;
                (Some(serde_json::from_slice(identity).ok()?), None, policy)
            }
            OF_LDAP_USER | ALONE_OF_LDAP_USER => {
                let (name, policy) = split_long(rest)?;
                (None, Some(std::str::from_utf8(name).ok()?.to_owned()), policy)
            }
            _ => (None, None, rest),
        };
        Some(Claims {
            id,
            usage: match *usage {
                1 | OF_IDENTITY | OF_LDAP_USER => Use::Signatures,
                2 | ALONE_OF_IDENTITY | ALONE_OF_LDAP_USER => Use::Alone,
                3 => Use::SharedTable,
                _ => return None,
            },
            expires: TimestampMs(u64::from_be_bytes(*expires)),
            parent: std::str::from_utf8(parent).ok()?.to_owned(),
            parent_check: *parent_check,
            staged: match staged {
                [] => None,
                json => Some(serde_json::from_slice(json).ok()?),
            },
            identity,
            ldap_user,
            policy: std::str::from_utf8(policy).ok()?.to_owned(),
        })
    }

    /// Good for the one token of this session.
    fn sealing_key(&self, id: SessionId) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, &self.mac("token", &id.0));
        LessSafeKey::new(key.expect("a MAC has 32 bytes"))
    }

    fn mac(&self, what: &str, data: &[u8]) -> [u8; 32] {
        let mac = sign(&self.0, &[what.as_bytes(), &[0], data].concat());
        mac.as_ref().try_into().expect("a MAC has 32 bytes")
    }
}

/// Takes what has its length in two bytes before it.
fn split_long(rest: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = rest.split_first_chunk()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*len)))
}

/// Each key seals one token, so there is nothing for a nonce to tell apart.
fn no_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use uuid::Uuid;

    fn identity(subject: String) -> ClaimedIdentity {
        ClaimedIdentity {
            provider: "sso".to_owned(),
            id: Uuid::from_u128(7),
            audience: "lake".to_owned(),
            subject,
            username: None,
            policies: vec![],
        }
    }

    fn keys(n: u8) -> SessionKeys {
        SessionKeys::new(&Secret::new([n; 32]))
    }

    fn claims() -> impl Strategy<Value = Claims> {
        let usage = [Use::Signatures, Use::Alone, Use::SharedTable];
        (
            any::<([u8; ID_LEN], u64, [u8; CHECK_LEN])>(),
            prop::sample::select(usage.to_vec()),
            "[ -~]{1,128}",
            prop::option::of("[ -~é]{0,20}"),
            prop::option::of("[ -~é]{0,20}"),
            "[ -~é]{0,200}",
        )
            .prop_map(
                |((id, expires, parent_check), usage, parent, name, subject, policy)| Claims {
                    id: SessionId(id),
                    usage,
                    expires: TimestampMs(expires),
                    parent,
                    parent_check,
                    staged: name.map(|name| StagedTable {
                        namespace: None,
                        name: Some(name),
                        arn: None,
                    }),
                    ldap_user: (subject.is_none() && usage != Use::SharedTable && expires % 2 == 1)
                        .then(|| "ldap:cn=jörg".to_owned()),
                    identity: subject.filter(|_| usage != Use::SharedTable).map(identity),
                    policy,
                },
            )
    }

    proptest! {
        #[test]
        fn a_token_says_what_was_sealed_and_nothing_else(
            claims in claims(), at in any::<prop::sample::Index>(), bit in 0..8_u32,
        ) {
            let Some(token) = keys(1).seal(&claims) else {
                prop_assert!(claims.staged().is_none());
                return Ok(());
            };
            let token = token.expose();
            prop_assert_eq!(keys(1).open(token), Some(claims.clone()));
            prop_assert_eq!(keys(2).open(token), None);
            let mut bytes = URL_SAFE_NO_PAD.decode(token).unwrap();
            *at.get_mut(&mut bytes) ^= 1 << bit;
            prop_assert_eq!(keys(1).open(&URL_SAFE_NO_PAD.encode(bytes)), None);
            let key = claims.id.access_key_id();
            prop_assert_eq!(SessionId::of_key(&key), Some(claims.id));
            prop_assert_eq!(SessionId::of_key(&key.to_lowercase()), None);
        }

        #[test]
        fn never_panics(text in ".{0,200}") {
            let _ = keys(1).open(&text);
            let _ = SessionId::of_key(&text);
        }
    }

    #[test]
    fn the_longest_token_fits() {
        let named =
            |n: usize| StagedTable { namespace: None, name: Some("t".repeat(n)), arn: None };
        let around = serde_json::to_string(&named(0)).unwrap().len();
        let longest = STAGED_MAX - around;
        let around = serde_json::to_string(&identity(String::new())).unwrap();
        let known = |n: usize| identity("s".repeat(n - around.len()));
        let claims = Claims {
            id: SessionId([7; ID_LEN]),
            usage: Use::Signatures,
            expires: TimestampMs(u64::MAX),
            parent: "k".repeat(255),
            parent_check: [9; CHECK_LEN],
            staged: Some(named(longest)),
            identity: Some(known(IDENTITY_MAX)),
            ldap_user: None,
            policy: "p".repeat(SESSION_POLICY_MAX),
        };
        let token = keys(1).seal(&claims).unwrap();
        assert_eq!(token.expose().len().next_multiple_of(4), TOKEN_MAX);
        assert_eq!(keys(1).open(token.expose()), Some(claims.clone()));
        let longer = Claims { staged: Some(named(longest + 1)), ..claims.clone() };
        assert_eq!(keys(1).seal(&longer), None);
        let longer = Claims { identity: Some(known(IDENTITY_MAX + 1)), ..claims };
        assert_eq!(keys(1).seal(&longer), None);
    }

    /// Other access keys of users.
    #[test]
    fn only_ids_of_this_shape_are_sessions() {
        for other in ["", "LPTEMP", "LPTEMP00", "minioadmin", "LPSHARE1"] {
            assert_eq!(SessionId::of_key(other), None, "{other}");
        }
        let long = format!("{TEMPORARY_KEY_PREFIX}{}", "0".repeat(34));
        assert_eq!(SessionId::of_key(&long), None);
    }

    /// Made from the table above by other implementations of HKDF, HMAC and AES-GCM: nodes of all later
    /// versions must read what a node of this one has sealed.
    #[test]
    fn the_token_of_version_1_is_opened_for_ever() {
        let golden = include_str!("../../../tests/data/v1/session.txt");
        let mut n = 0;
        for line in golden.lines().filter(|line| !line.starts_with('#')) {
            let fields: Vec<&str> = line.splitn(7, ' ').collect();
            let [seal_key, id, secret, parent_secret, token, table, policy] = fields[..] else {
                panic!("{line}");
            };
            let mut key = [0; 32];
            hex::decode_to_slice(seal_key, &mut key).unwrap();
            let random = std::sync::Arc::new(lakeport_env::SeededRandom::new(1));
            let sealer = crate::Sealer::new(&Secret::new(key), random);
            let keys = SessionKeys::new(&sealer.derive(super::super::PURPOSE));
            let claims = keys.open(token).unwrap();
            assert_eq!(claims.id.access_key_id(), id);
            assert_eq!(keys.secret_of(claims.id).expose(), secret);
            let parent_secret = Secret::new(parent_secret.to_owned());
            assert_eq!(claims.parent_check, keys.check_of(&parent_secret, 0));
            assert_eq!(claims.policy, policy.trim_matches('-'));
            let staged = claims.staged.as_ref().and_then(|staged| staged.name.as_deref());
            assert_eq!(staged.unwrap_or("-"), table);
            assert_eq!(claims.parent, "AKIAEXAMPLE");
            assert_eq!(claims.expires, TimestampMs(1_795_132_800_000));
            assert_eq!(keys.seal(&claims).unwrap().expose(), token);
            n += 1;
        }
        assert_eq!(n, 3);
    }

    /// The same for those of whom an identity provider knows.
    #[test]
    fn the_token_of_an_identity_is_opened_for_ever() {
        let golden = include_str!("../../../tests/data/v1/identity-session.txt");
        let mut uses = vec![];
        for line in golden.lines().filter(|line| !line.starts_with('#')) {
            let fields: Vec<&str> = line.splitn(5, ' ').collect();
            let [seal_key, id, secret, token, identity] = fields[..] else {
                panic!("{line}");
            };
            let mut key = [0; 32];
            hex::decode_to_slice(seal_key, &mut key).unwrap();
            let random = std::sync::Arc::new(lakeport_env::SeededRandom::new(1));
            let sealer = crate::Sealer::new(&Secret::new(key), random);
            let keys = SessionKeys::new(&sealer.derive(super::super::PURPOSE));
            let claims = keys.open(token).unwrap();
            assert_eq!(claims.id.access_key_id(), id);
            assert_eq!(keys.secret_of(claims.id).expose(), secret);
            let known: ClaimedIdentity = serde_json::from_str(identity).unwrap();
            assert_eq!(claims.identity, Some(known));
            assert_eq!((claims.policy.as_str(), claims.parent.as_str()), ("{}", ""));
            assert_eq!(keys.seal(&claims).unwrap().expose(), token);
            uses.push(claims.usage);
        }
        assert_eq!(uses, [Use::Signatures, Use::Alone]);
    }
}
