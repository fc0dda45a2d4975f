//! Who stands behind temporary credentials, asked at every request.

use super::{Opened, SessionId, Use};
use crate::authn::credentials::Credential;
use crate::authn::error::AuthError;
use crate::authn::ldap::LdapSession;
use crate::authn::principal::{Principal, Session};
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_types::Secret;
use std::net::IpAddr;
use std::sync::Arc;

/// Tokens of identity providers have dots between their parts, and ours are one part.
fn is_foreign(token: &str) -> bool {
    token.contains('.')
}

impl Gateway {
    /// What signatures under an access key id are checked with, whether or not a session token comes
    /// with them. The proof is complete with [`Self::credential`] only.
    pub fn signing_secret<'a>(
        &'a self,
        access_key_id: &'a str,
    ) -> BoxFuture<'a, Result<Secret<String>, AuthError>> {
        Box::pin(async move {
            match self.sessions.secret(access_key_id) {
                Some(secret) => Ok(secret),
                None => Ok(self.lasting_credential(access_key_id).await?.secret),
            }
        })
    }

    /// The credential of a session's access key and the token that was sent with it.
    pub(crate) async fn session_credential(
        &self,
        id: SessionId,
        token: &str,
    ) -> Result<Credential, AuthError> {
        let opened = self.sessions.open(token).ok_or(AuthError::InvalidToken)?;
        if opened.claims.id != id || opened.claims.usage == Use::Alone {
            return Err(AuthError::InvalidToken);
        }
        Ok(Credential {
            secret: self.sessions.keys().secret_of(id),
            principal: self.principal_of(&opened).await?,
            enabled_revision: 0,
        })
    }

    /// Whom a token proves by itself: one of ours, or one of an identity provider, from some client's address.
    pub(crate) async fn bearer_session(
        &self,
        token: &str,
        address: IpAddr,
    ) -> Result<Principal, AuthError> {
        if is_foreign(token) {
            return self.foreign_bearer(token, address).await;
        }
        let opened = self.sessions.open(token);
        let opened = opened.filter(|opened| opened.claims.usage == Use::Alone);
        let opened = opened.ok_or(AuthError::InvalidToken)?;
        self.principal_of(&opened).await
    }

    /// The holder as they are now. A yes may rest on confirmed state; a no is asked again at its source,
    /// since the key may be as new as its session.
    async fn principal_of(&self, opened: &Opened) -> Result<Principal, AuthError> {
        let claims = &opened.claims;
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await?;
            if claims.expires <= view.now(self.clock.wall()) {
                return Err(AuthError::Expired);
            }
            if claims.usage == Use::SharedTable {
                let grant = Grant::decode(&claims.parent).ok_or(AuthError::InvalidToken)?;
                self.check_grant(&grant).await?;
                return Ok(Principal::TableReader(grant));
            }
            let session = |holder: Principal| {
                Principal::Session(Session {
                    holder: Arc::new(holder),
                    policy: opened.policy.clone(),
                    expires: claims.expires,
                    is_renewable: claims.usage == Use::Alone,
                    staged: claims.staged.clone(),
                })
            };
            if let Some(identity) = &claims.identity {
                match self.identity_in(&view, identity, claims.expires)? {
                    Some(identity) => return Ok(session(Principal::WebIdentity(identity))),
                    None => continue,
                }
            }
            if let Some(name) = &claims.ldap_user {
                let sign_in = LdapSession { id: claims.parent_check, expires: claims.expires };
                match self.ldap_principal_in(&view, name, sign_in)? {
                    Some(user) => return Ok(session(user)),
                    None => continue,
                }
            }
            let parent = match self.root_credential(&claims.parent) {
                Some(root) => Some(root),
                None => self.credential_in(&view, &claims.parent)?,
            };
            let is_same = |parent: &Credential| {
                self.sessions.keys().check_of(&parent.secret, parent.enabled_revision)
                    == claims.parent_check
            };
            if let Some(parent) = parent.filter(is_same) {
                return Ok(session(parent.principal));
            }
        }
        Err(AuthError::UnknownKey)
    }
}
