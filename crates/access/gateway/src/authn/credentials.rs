//! Access keys: one store for the S3 API, the admin API and everything else that is signed.

use crate::authn::error::AuthError;
use crate::authn::ldap::LdapIdentity;
use crate::authn::principal::{Principal, ServiceAccount};
use crate::authn::sessions::SessionId;
use crate::authz::decision::{Policies, Revisions};
use crate::gateway::Gateway;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use futures::future::BoxFuture;
use lakeport_iam::Policy;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{AccessKey, ControlView, PolicyDocument, User};
use lakeport_types::Secret;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct RootCredentials {
    /// `LAKEPORT_ROOT_USER`.
    pub access_key: String,
    /// `LAKEPORT_ROOT_PASSWORD`.
    pub secret_key: Secret<String>,
}

#[derive(Clone, Debug)]
pub struct Credential {
    /// The secret to check signatures with.
    pub secret: Secret<String>,
    pub principal: Principal,
    /// When the key or its user was last enabled; 0 if unknown. Earlier sessions have ended.
    pub(crate) enabled_revision: u64,
}

/// Names the place of a sealed access-key secret.
pub fn access_key_purpose(access_key_id: &str) -> String {
    format!("access-key/{access_key_id}")
}

impl Gateway {
    /// The credential of an access key id, and of the session token that came with it, if any. A yes
    /// may rest on confirmed state; a no is asked again at its source, so that a key works everywhere
    /// the moment its creation was acknowledged.
    ///
    /// # Errors
    /// `UnknownKey` for a key that does not exist, is disabled, expired, or whose user is disabled, for
    /// a session whose key is such a one, and for a session's access key without its token.
    /// `InvalidToken` for a token that is not this key's, `Expired` for a session that is over.
    pub fn credential<'a>(
        &'a self,
        access_key_id: &'a str,
        session_token: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Credential, AuthError>> {
        Box::pin(async move {
            let credential = match (SessionId::of_key(access_key_id), session_token) {
                (Some(id), Some(token)) => self.session_credential(id, token).await,
                (Some(_), None) => Err(AuthError::UnknownKey),
                (None, Some(_)) => Err(AuthError::InvalidToken),
                (None, None) => self.lasting_credential(access_key_id).await,
            }?;
            crate::audit::access_key(access_key_id);
            Ok(credential)
        })
    }

    /// The credential of an access key that was made by somebody and lies in control state, or of the
    /// root.
    pub(crate) async fn lasting_credential(
        &self,
        access_key_id: &str,
    ) -> Result<Credential, AuthError> {
        if let Some(root) = self.root_credential(access_key_id) {
            return Ok(root);
        }
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await?;
            if let Some(credential) = self.credential_in(&view, access_key_id)? {
                return Ok(credential);
            }
        }
        Err(AuthError::UnknownKey)
    }

    /// Who holds an access key whose secret was sent as it is. Wrong guesses of an address are
    /// throttled. Fails with `UnknownKey` for a wrong key or secret, and with `TooMany` after many
    /// of those.
    pub fn check_secret<'a>(
        &'a self,
        access_key_id: &'a str,
        secret: &'a str,
        address: IpAddr,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            self.issue_rate
                .take(address)
                .map_err(|retry_after| AuthError::TooMany { retry_after })?;
            let checked = self.lasting_credential(access_key_id).await.and_then(|credential| {
                crate::audit::access_key(access_key_id);
                let is_equal = verify_slices_are_equal(
                    credential.secret.expose().as_bytes(),
                    secret.as_bytes(),
                );
                is_equal.map(|()| credential.principal).map_err(|_| AuthError::UnknownKey)
            });
            match &checked {
                Err(AuthError::UnknownKey) => {
                    self.issue_rate.refused(address);
                    self.note_refused_holder(access_key_id, secret).await;
                }
                _ => self.issue_rate.proven(address),
            }
            checked
        })
    }

    /// Tells the audit log who signs in with the right secret of a key that is disabled or expired, or whose user is.
    pub(crate) async fn note_refused_holder(
        &self,
        access_key_id: &str,
        secret: &str,
    ) -> Option<()> {
        let view = self.metadata.control(Freshness::Confirmed).await.ok()?;
        let key = view.access_key(access_key_id).ok()??;
        let plain =
            self.sealer.open(&access_key_purpose(access_key_id), &key.sealed_secret).ok()?;
        verify_slices_are_equal(plain.expose(), secret.as_bytes()).ok()?;
        crate::audit::user(key.user.as_deref()?);
        Some(())
    }

    pub(crate) fn root_credential(&self, access_key_id: &str) -> Option<Credential> {
        (access_key_id == self.root.access_key).then(|| Credential {
            secret: self.root.secret_key.clone(),
            principal: Principal::Root,
            enabled_revision: 0,
        })
    }

    pub(crate) fn credential_in(
        &self,
        view: &ControlView,
        access_key_id: &str,
    ) -> Result<Option<Credential>, AuthError> {
        let now = view.now(self.clock.wall());
        let Some(key) = view.access_key(access_key_id)? else {
            return Ok(None);
        };
        if !key.is_valid(now) {
            let why = if key.enabled {
                "the access key has expired"
            } else {
                "the access key is disabled"
            };
            crate::audit::refused_key(access_key_id, why);
            return Ok(None);
        }
        // A key without a user is the root's, which comes from the environment or the bootstrap.
        let Some(user) = &key.user else {
            return Ok(None);
        };
        let found = view.user(user)?;
        let of_user = found.as_ref().map_or(0, |user| user.enabled_revision);
        let enabled_revision = key.enabled_revision.max(of_user);
        let owner = match found {
            Some(user) if self.admits_user(view, &user)? => Principal::User {
                ldap: LdapIdentity::of(&user, None),
                policies: self.policies_of(view, &user)?,
                user: user.name,
                access_key: access_key_id.to_owned(),
            },
            None if user == AccessKey::ROOT => Principal::Root,
            Some(_) => {
                crate::audit::refused_key(access_key_id, "the user is disabled");
                return Ok(None);
            }
            None => return Ok(None),
        };
        let plain = self.sealer.open(&access_key_purpose(access_key_id), &key.sealed_secret)?;
        let secret = String::from_utf8(plain.expose().clone()).map_err(|_| crate::SealError)?;
        let principal = through_key(owner, key, |document| self.parsed(document));
        Ok(Some(Credential { secret: Secret::new(secret), principal, enabled_revision }))
    }

    /// The policies and grants of a user and of their enabled groups. `view` must not be that of a plan.
    pub(crate) fn policies_of(
        &self,
        view: &ControlView,
        user: &User,
    ) -> Result<Policies, AuthError> {
        let revisions = Revisions::of(view);
        let cached = self.user_policies.get(&user.name);
        if let Some((_, policies)) = cached.filter(|(at, _)| *at == revisions) {
            return Ok(policies);
        }
        let documents = view.policies_of(user)?;
        let mut policies: Vec<_> = documents.iter().map(|document| self.parsed(document)).collect();
        for (grantee, grants) in view.table_grants_of(user)? {
            policies.push(self.grant_policies.get(view, grantee, &grants)?);
        }
        let policies: Policies = policies.into_iter().collect();
        self.user_policies.insert(user.name.clone(), (revisions, policies.clone()));
        Ok(policies)
    }

    /// As [`parse_stored`], with a cache. The document must not come from the view of a plan.
    pub(crate) fn parsed(&self, document: &PolicyDocument) -> Arc<Policy> {
        let id = (document.name.clone(), document.revision);
        if let Some(policy) = self.parsed_policies.get(&id) {
            return policy;
        }
        let policy = parse_stored(document);
        self.parsed_policies.insert(id, Arc::clone(&policy));
        policy
    }
}

/// The principal of requests that `owner` makes with this key.
pub(crate) fn through_key(
    owner: Principal,
    key: AccessKey,
    parse: impl FnOnce(&PolicyDocument) -> Arc<Policy>,
) -> Principal {
    if key.policy.is_none() && !owner.is_root() {
        return owner;
    }
    let policy = key.policy.map(|document| {
        parse(&PolicyDocument {
            name: access_key_purpose(&key.id),
            document,
            built_in: false,
            created: key.created,
            updated: key.created,
            revision: key.revision,
        })
    });
    Principal::ServiceAccount(ServiceAccount { access_key: key.id, owner: Arc::new(owner), policy })
}

/// A policy that can't be parsed denies everything: it is never skipped.
pub(crate) fn parse_stored(document: &PolicyDocument) -> Arc<Policy> {
    Arc::new(Policy::parse(&document.document).unwrap_or_else(|error| {
        let policy = document.name.as_str();
        tracing::error!(policy, %error, "a stored policy can't be parsed; it is treated as denying everything");
        Policy::parse(DENY_ALL).expect("a constant document")
    }))
}

const DENY_ALL: &str =
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Action":["*"],"Resource":["*"]}]}"#;
