//! Making temporary credentials.

use super::token::{CHECK_LEN, Claims, SESSION_POLICY_MAX, SessionId, Use, sealed_identity};
use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::authz::decision::StagedTable;
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::Policy;
use lakeport_metadata::Freshness;
use lakeport_types::{ErrorClass, HasClass, Secret, TimestampMs};
use std::time::Duration;

/// Life of a session that is asked for without one, as AWS has it.
pub const SESSION_TTL: Duration = Duration::from_secs(3_600);
/// Shortest life of a session, as AWS has it: shorter ones end before a client thinks of renewing them.
pub const SESSION_TTL_MIN: Duration = Duration::from_secs(900);
/// Longest life of a session: as long as a presigned URL may say that it is good for.
pub const SESSION_TTL_MAX: Duration = Duration::from_secs(crate::authn::sigv4::MAX_PRESIGNED_S);

#[derive(Clone, Debug)]
pub struct TemporaryCredentials {
    pub access_key: String,
    pub secret_key: Secret<String>,
    /// To be sent with every signature, as `X-Amz-Security-Token`.
    pub session_token: Secret<String>,
    pub expires: TimestampMs,
}

#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// Sessions don't make sessions, and recipients of a share have no access key.
    #[error(
        "temporary credentials can only be requested with an access key or a token of an identity provider"
    )]
    NotAllowed,
    #[error("the duration of temporary credentials must be {min} to {max} seconds", min = SESSION_TTL_MIN.as_secs(), max = SESSION_TTL_MAX.as_secs())]
    Ttl,
    #[error("the session policy has {bytes} bytes; the limit is {SESSION_POLICY_MAX}")]
    PolicyTooLarge { bytes: usize },
    /// The name of a table that is being made would not fit either.
    #[error("the names of the table and its namespace are too long for temporary credentials")]
    NameTooLong,
    /// The identity provider's claims about the caller would not fit either.
    #[error("the web identity token names too many policies, or its names are too long")]
    IdentityTooLong,
    #[error("session policy: {0}")]
    Policy(#[from] lakeport_iam::Error),
    /// The access key behind it can't be looked up, or is gone.
    #[error(transparent)]
    Holder(#[from] AuthError),
}

impl HasClass for SessionError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NotAllowed => ErrorClass::Forbidden,
            Self::Ttl
            | Self::PolicyTooLarge { .. }
            | Self::NameTooLong
            | Self::IdentityTooLong
            | Self::Policy(_) => ErrorClass::InvalidInput,
            Self::Holder(error) => error.class(),
        }
    }
}

impl Gateway {
    /// Makes credentials that act for whoever asks, for `life` ([`SESSION_TTL`] when `None`), and that
    /// may do only what `policy` allows as well, when there is one. Those of a web identity end with the
    /// token that proved it at the latest, and just then when no `life` is given.
    pub fn assume_role<'a>(
        &'a self,
        principal: &'a Principal,
        ttl: Option<Duration>,
        policy: Option<&'a str>,
    ) -> BoxFuture<'a, Result<TemporaryCredentials, SessionError>> {
        Box::pin(async move {
            let ttl = ttl.unwrap_or(match principal {
                Principal::WebIdentity(_) => SESSION_TTL_MAX,
                _ => SESSION_TTL,
            });
            if !(SESSION_TTL_MIN..=SESSION_TTL_MAX).contains(&ttl) {
                return Err(SessionError::Ttl);
            }
            if matches!(principal, Principal::Session(_)) {
                return Err(SessionError::NotAllowed);
            }
            let policy = policy.unwrap_or_default();
            self.new_session(principal, Use::Signatures, ttl, policy, None).await
        })
    }

    /// Makes a session of the access key that a principal came with, or that their session was made
    /// with; or of an identity provider's claims about them. Whether they may have one is for the
    /// caller to know. An empty policy is none. It ends with what proved the principal at the
    /// latest ([`Principal::ends`]).
    pub(crate) async fn new_session(
        &self,
        principal: &Principal,
        usage: Use,
        ttl: Duration,
        policy: &str,
        staged: Option<StagedTable>,
    ) -> Result<TemporaryCredentials, SessionError> {
        if policy.len() > SESSION_POLICY_MAX {
            let bytes = policy.len();
            return Err(SessionError::PolicyTooLarge { bytes });
        }
        if !policy.is_empty() {
            Policy::parse_new(policy)?;
        }
        let expires = self.time_for_sessions().await?.plus(ttl);
        let expires = principal.ends().map_or(expires, |ends| ends.min(expires));
        let mut claims = Claims {
            id: self.new_session_id(),
            usage,
            expires,
            parent: String::new(),
            parent_check: [0; CHECK_LEN],
            staged,
            identity: None,
            ldap_user: None,
            policy: policy.to_owned(),
        };
        if let Some(session) = principal.ldap_session() {
            (claims.ldap_user, claims.parent_check) = (Some(principal.name()), session.id);
            return self.sealed(&claims);
        }
        if let Some(identity) = principal.web_identity() {
            let kept = self.kept_identity(&identity.claimed).await?;
            if sealed_identity(&kept).is_none() {
                return Err(SessionError::IdentityTooLong);
            }
            claims.identity = Some(kept);
            return self.sealed(&claims);
        }
        claims.parent = match principal.access_key() {
            Some(access_key) => access_key.to_owned(),
            None if principal.is_root() => self.root.access_key.clone(),
            None => return Err(SessionError::NotAllowed),
        };
        let holder = self.lasting_credential(&claims.parent).await?;
        claims.parent_check =
            self.sessions.keys().check_of(&holder.secret, holder.enabled_revision);
        self.sealed(&claims)
    }

    /// Makes a session of a recipient for the files of a shared table, which ends with their token at the
    /// latest. Whether the grant holds is for the caller to know.
    pub(crate) async fn new_reader_session(
        &self,
        grant: &Grant,
        token_ends: Option<TimestampMs>,
    ) -> Result<TemporaryCredentials, SessionError> {
        let ends = self.time_for_sessions().await?.plus(SESSION_TTL);
        self.sealed(&Claims {
            id: self.new_session_id(),
            usage: Use::SharedTable,
            expires: token_ends.map_or(ends, |token_ends| token_ends.min(ends)),
            parent: grant.encode(),
            parent_check: [0; CHECK_LEN],
            staged: None,
            identity: None,
            ldap_user: None,
            policy: String::new(),
        })
    }

    /// Returns the cluster time.
    async fn time_for_sessions(&self) -> Result<TimestampMs, SessionError> {
        let view = self.metadata.control(Freshness::Confirmed).await;
        let view = view.map_err(AuthError::from)?;
        Ok(view.now(self.clock.wall()))
    }

    fn new_session_id(&self) -> SessionId {
        let mut id = SessionId::default();
        self.random.fill(&mut id.0);
        id
    }

    fn sealed(&self, claims: &Claims) -> Result<TemporaryCredentials, SessionError> {
        let keys = self.sessions.keys();
        let session_token = keys.seal(claims).ok_or(SessionError::NameTooLong)?;
        Ok(TemporaryCredentials {
            access_key: claims.id.access_key_id(),
            secret_key: keys.secret_of(claims.id),
            session_token,
            expires: claims.expires,
        })
    }
}
