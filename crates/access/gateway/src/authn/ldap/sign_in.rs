//! From a name and a password to a principal.

use super::accounts::{LdapSession, name_of};
use super::client::OPERATION_TIMEOUT;
use super::error::LdapError;
use super::groups::mapped_groups;
use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::authn::sessions::SESSION_TTL_MAX;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{Reason, command, outcome};
use std::net::IpAddr;

/// Of a name or a password. Active Directory allows passwords of 256 characters.
const INPUT_BYTES_MAX: usize = 1_024;
/// Lookups of one sign-in, when others change the user's row at the same time.
const ATTEMPTS: usize = 4;

const NO_POLICY: &str = "no policy is attached to this LDAP user or to one of their groups: ask an administrator to attach one";
const BLOCKED: &str = "an administrator of this store has disabled this LDAP user";

impl Gateway {
    /// Checks a password against the directory. Wrong guesses of an address are throttled, and errors can be shown to
    /// anonymous callers.
    pub fn ldap_sign_in<'a>(
        &'a self,
        username: &'a str,
        password: &'a str,
        address: IpAddr,
    ) -> BoxFuture<'a, Result<Principal, LdapError>> {
        Box::pin(async move {
            self.issue_rate
                .take(address)
                .map_err(|retry_after| AuthError::TooMany { retry_after })?;
            let result = Box::pin(self.check_ldap_password(username, password)).await;
            match &result {
                Ok(_) => self.issue_rate.proven(address),
                Err(LdapError::InvalidCredentials) => self.issue_rate.refused(address),
                Err(
                    error @ (LdapError::Unavailable(_)
                    | LdapError::Config(_)
                    | LdapError::StatusHidden(_)),
                ) => {
                    tracing::warn!(%error, "an LDAP sign-in could not be checked");
                    let advice = "try again later; the server's log has the reason";
                    return Err(LdapError::Unavailable(advice.to_owned()));
                }
                Err(_) => {}
            }
            result
        })
    }

    async fn check_ldap_password(
        &self,
        username: &str,
        password: &str,
    ) -> Result<Principal, LdapError> {
        // A bind without a password succeeds as anonymous (RFC 4513, 5.1.2), and a server may stop reading at a NUL.
        for input in [username, password] {
            if input.is_empty() || input.len() > INPUT_BYTES_MAX || input.contains('\0') {
                return Err(LdapError::InvalidCredentials);
            }
        }
        let permit = tokio::time::timeout(OPERATION_TIMEOUT, self.ldap.sign_ins.acquire()).await;
        let _permit = permit.map_err(|_| {
            LdapError::Unavailable("too many sign-ins are waiting for it".to_owned())
        })?;
        let mut view = self.metadata.control(Freshness::Linearizable).await?;
        let connection = self.connect_to_ldap(&view).await?;
        // The password is sent once, since it may contain a one-time code.
        let mut user = connection.authenticate(username, password).await?;
        for _ in 0..ATTEMPTS {
            if user.is_disabled {
                return Err(LdapError::InvalidCredentials);
            }
            let name = name_of(&view, &user)?;
            let mapped = mapped_groups(&view)?;
            connection.add_groups(&view, &mapped, &name, &mut user).await?;
            // So the rows don't grow with people who have no use for this store.
            if view.user(&name)?.is_none() && user.groups.is_empty() {
                return Err(LdapError::Refused(NO_POLICY));
            }
            if let Some(update) = self.ldap_user_update(&view, &name, &user)? {
                self.record_ldap_user(&view, update).await?;
                view = self.metadata.control(Freshness::Linearizable).await?;
            }
            if self.ldap_user_update(&view, &name, &user)?.is_none()
                && mapped_groups(&view)? == mapped
            {
                return self.signed_in_by_ldap(&view, &name);
            }
            user = connection
                .user_at(&user.label, &user.entry_id)
                .await?
                .ok_or(LdapError::InvalidCredentials)?;
        }
        Err(LdapError::NotRecorded("it is being changed, try again".to_owned()))
    }

    /// Does nothing if another change came first.
    async fn record_ldap_user(
        &self,
        view: &ControlView,
        update: command::Kind,
    ) -> Result<(), LdapError> {
        if view.is_read_only() {
            return Err(LdapError::Refused(
                "this store is read-only, and has no current record of this LDAP user: sign in at the primary first",
            ));
        }
        let outcome::Kind::Refused(refused) = self.metadata.propose_control(update).await? else {
            return Ok(());
        };
        match refused.reason() {
            Reason::StaleRevision | Reason::AlreadyExists | Reason::NoSuchGroup => Ok(()),
            _ => Err(LdapError::NotRecorded(refused.detail)),
        }
    }

    fn signed_in_by_ldap(&self, view: &ControlView, name: &str) -> Result<Principal, LdapError> {
        crate::audit::user(name);
        let account = view.user(name)?.and_then(|user| user.ldap).unwrap_or_default();
        let id = <[u8; 16]>::try_from(&account.session_id[..]).unwrap_or_default();
        let session =
            LdapSession { id, expires: view.now(self.clock.wall()).plus(SESSION_TTL_MAX) };
        let principal = self.ldap_principal_in(view, name, session)?;
        let principal = principal.ok_or(LdapError::Refused(BLOCKED))?;
        if matches!(&principal, Principal::User { policies, .. } if policies.is_empty()) {
            return Err(LdapError::Refused(NO_POLICY));
        }
        Ok(principal)
    }
}
