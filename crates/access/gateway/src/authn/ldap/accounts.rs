//! The rows of a directory's users, and the principals that requests get from them.

use super::client::LdapUser;
use super::error::LdapError;
use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, User, basis_absent, basis_revision, ldap_name, ldap_name_of_namesake,
};
use lakeport_proto::control::{LdapState, PutUser, UserRow, command};
use lakeport_types::TimestampMs;

/// What a principal has that is a user of the directory.
#[derive(Clone, Debug)]
pub struct LdapIdentity {
    pub(crate) username: String,
    /// The current one, normalised.
    pub(crate) dn: Option<String>,
    /// `None` if an access key proved it.
    pub(crate) session: Option<LdapSession>,
}

/// A sign-in with a password.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LdapSession {
    /// The account's `session_id` at that time.
    pub(crate) id: [u8; 16],
    pub(crate) expires: TimestampMs,
}

impl LdapIdentity {
    pub(crate) fn of(user: &User, session: Option<LdapSession>) -> Option<Box<Self>> {
        user.ldap.as_ref().map(|account| {
            Box::new(Self { username: account.username.clone(), dn: user.dn(), session })
        })
    }
}

/// `None` if nothing changes.
fn put(old: Option<&UserRow>, new: UserRow) -> Option<command::Kind> {
    let based_on = old.map_or_else(basis_absent, |old| basis_revision(old.revision));
    let differs = old != Some(&new);
    differs.then_some(command::Kind::PutUser(PutUser { user: Some(new), based_on }))
}

fn suspended(mut row: UserRow, state: LdapState) -> UserRow {
    let account = row.ldap.get_or_insert_default();
    account.set_state(state);
    account.session_id.clear();
    row.groups.clear();
    row
}

/// The command that ends a user's sessions, and stops their keys until the directory has them again. `None` if the
/// user already has this state.
pub fn suspend_ldap_user(user: &User, state: LdapState) -> Option<command::Kind> {
    let old = UserRow::from(user.clone());
    put(Some(&old), suspended(old.clone(), state))
}

impl Gateway {
    /// The command that records what the directory reported; `None` if the row is up to date. If `view` is older than
    /// the lookup, the command can't overwrite the result of a later lookup.
    pub fn ldap_user_update(
        &self,
        view: &ControlView,
        name: &str,
        found: &LdapUser,
    ) -> Result<Option<command::Kind>, LdapError> {
        let old = view.user(name)?.map(UserRow::from);
        let mut row = old.clone().unwrap_or(UserRow {
            name: name.to_owned(),
            enabled: true,
            ..UserRow::default()
        });
        let account = row.ldap.get_or_insert_default();
        account.dn.clone_from(&found.label);
        if found.is_disabled && account.entry_id.is_empty() {
            account.entry_id = found.entry_id.clone().into();
        }
        if found.is_disabled {
            return Ok(put(old.as_ref(), suspended(row, LdapState::LdapDisabled)));
        }
        row.groups.clone_from(&found.groups);
        let account = row.ldap.get_or_insert_default();
        if account.state() != LdapState::LdapActive || account.entry_id != found.entry_id {
            let mut session_id = vec![0_u8; 16];
            self.random.fill(&mut session_id);
            account.session_id = session_id.into();
        }
        account.set_state(LdapState::LdapActive);
        account.username.clone_from(&found.username);
        account.entry_id = found.entry_id.clone().into();
        Ok(put(old.as_ref(), row))
    }

    /// Whether a local or a directory's user may make requests.
    pub(crate) fn admits_user(&self, view: &ControlView, user: &User) -> Result<bool, AuthError> {
        Ok(user.is_active()
            && (user.ldap.is_none()
                || self.ldap_directory(view)?.is_some_and(|directory| directory.config.enabled)))
    }

    /// The user behind a sign-in, with their current policies; `None` if it has been revoked.
    pub(crate) fn ldap_principal_in(
        &self,
        view: &ControlView,
        name: &str,
        session: LdapSession,
    ) -> Result<Option<Principal>, AuthError> {
        let Some(user) = view.user(name)? else {
            return Ok(None);
        };
        let is_current = user.ldap.iter().any(|account| account.session_id[..] == session.id);
        if !is_current || !self.admits_user(view, &user)? {
            return Ok(None);
        }
        Ok(Some(Principal::User {
            policies: self.policies_of(view, &user)?,
            ldap: LdapIdentity::of(&user, Some(session)),
            user: user.name,
            access_key: String::new(),
        }))
    }

    /// As [`Self::ldap_principal_in`]. A refusal is checked again against the newest state.
    pub(crate) async fn ldap_principal_now(
        &self,
        name: &str,
        session: LdapSession,
    ) -> Result<Principal, AuthError> {
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await?;
            if let Some(principal) = self.ldap_principal_in(&view, name, session)? {
                return Ok(principal);
            }
        }
        Err(AuthError::UnknownKey)
    }
}

/// The ID by which a user is followed; empty if only the DN counts. A missing user whose row has no DN, as releases before
/// 0.3.0 stored it, is not followed: that would bring back keys and policies that a move had ended.
pub(super) fn followed_id(user: &User) -> &[u8] {
    let account =
        user.ldap.as_ref().filter(|account| !(user.is_missing() && account.dn.is_empty()));
    account.map_or(&[], |account| &account.entry_id)
}

/// The name of the row that an entry has, or will get.
pub(super) fn name_of(view: &ControlView, found: &LdapUser) -> Result<String, LdapError> {
    let name = ldap_name(&found.dn);
    let id = found.entry_id.as_slice();
    let holder = view.user(&name)?;
    if id.is_empty() || holder.iter().any(|user| followed_id(user) == id) {
        return Ok(name);
    }
    if let Some(moved) = view.find_ldap_user(|user| followed_id(user) == id)? {
        return Ok(moved.name);
    }
    let is_taken = holder
        .and_then(|user| user.ldap)
        .is_some_and(|other| !other.entry_id.is_empty() && other.entry_id != id);
    Ok(if is_taken { ldap_name_of_namesake(&found.dn, id) } else { name })
}
