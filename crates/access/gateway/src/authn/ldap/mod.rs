//! Sign-in through an LDAP directory (`docs/internals/adr/0033-ldap-users.md`).
//!
//! A directory's user is an ordinary user row, which sign-ins and a periodic job keep up to date. Other requests read
//! only that row, so they never wait for the directory.
//!
//! **Invariants:** only a complete answer of the directory changes a row. No password, and no name that was typed
//! beside one, reaches a log or an error.

mod accounts;
mod client;
mod config;
mod entry;
mod error;
mod groups;
mod sign_in;

pub use accounts::{LdapIdentity, suspend_ldap_user};
pub use client::LdapUser;
pub use config::{LdapConfig, LdapTransport};
pub use error::LdapError;

pub(crate) use accounts::LdapSession;

use crate::authn::error::AuthError;
use crate::gateway::Gateway;
use arc_swap::ArcSwapOption;
use client::{Connection, Directory};
use futures::future::{BoxFuture, join_all};
use lakeport_metadata::control::{ControlView, Group, LDAP_CONFIG, User, ldap_dn, normalize_dn};
use lakeport_proto::control::{Basis, LdapGroup, PutSealedSecret, command};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Sign-ins of one node at a time. Each has a connection to the directory.
const SIGN_INS_MAX: usize = 32;
/// Searches in flight on one connection, to hide the round trips to a distant server.
const SEARCHES_MAX: usize = 8;

/// The same for searches of groups, which take longer, and may wait for each other at the server.
const GROUP_SEARCHES_MAX: usize = 2;

/// `None` if the directory has no such user.
type Lookup = Result<Option<LdapUser>, LdapError>;

pub(crate) struct LdapClient {
    /// The stored configuration that was opened last.
    directory: ArcSwapOption<Directory>,
    sign_ins: Semaphore,
}

impl LdapClient {
    pub(crate) fn new() -> Self {
        Self { directory: ArcSwapOption::empty(), sign_ins: Semaphore::new(SIGN_INS_MAX) }
    }
}

impl Gateway {
    fn ldap_directory(&self, view: &ControlView) -> Result<Option<Arc<Directory>>, AuthError> {
        let Some(row) = view.sealed_secret(LDAP_CONFIG)? else {
            return Ok(None);
        };
        let cached = self.ldap.directory.load_full();
        if let Some(directory) = cached.filter(|cached| cached.sealed == row.sealed_secret) {
            return Ok(Some(directory));
        }
        let plain = self.sealer.open(LDAP_CONFIG, &row.sealed_secret)?;
        let config = serde_json::from_slice(plain.expose()).map_err(|_| crate::SealError)?;
        let directory = Arc::new(Directory::new(config, row.sealed_secret));
        self.ldap.directory.store(Some(Arc::clone(&directory)));
        Ok(Some(directory))
    }

    async fn connect_to_ldap(&self, view: &ControlView) -> Result<Connection, LdapError> {
        let directory = self.ldap_directory(view)?.filter(|directory| directory.config.enabled);
        let directory = directory.ok_or(LdapError::NotConfigured)?;
        directory.connect(self.settings.ca_file.as_deref(), view.now(self.clock.wall())).await
    }

    /// The stored configuration, enabled or not.
    pub fn ldap_config(&self, view: &ControlView) -> Result<Option<Arc<LdapConfig>>, LdapError> {
        Ok(self.ldap_directory(view)?.map(|directory| Arc::clone(&directory.config)))
    }

    /// The command that stores a configuration, or with `None` removes it.
    pub fn put_ldap_config(
        &self,
        config: Option<&LdapConfig>,
        based_on: Option<Basis>,
    ) -> Result<command::Kind, LdapError> {
        config.map(LdapConfig::validate).transpose()?;
        let secret = config.map(|config| self.sealer.sealed(LDAP_CONFIG, &config.to_json()));
        let name = LDAP_CONFIG.to_owned();
        Ok(command::Kind::PutSealedSecret(PutSealedSecret { name, secret, based_on }))
    }

    /// Checks that a server accepts the lookup account, and shows it every base DN.
    pub fn test_ldap<'a>(&'a self, config: &'a LdapConfig) -> BoxFuture<'a, Result<(), LdapError>> {
        Box::pin(async move {
            config.validate()?;
            let directory = Directory::new(config.clone(), bytes::Bytes::new());
            let ca_file = self.settings.ca_file.as_deref();
            let connection = directory.connect(ca_file, self.clock.wall()).await?;
            for base in config.user_base_dns.iter().chain(&config.group_base_dns) {
                connection.check_any_base(std::slice::from_ref(base)).await?;
            }
            connection.check_status_is_shown().await
        })
    }

    /// Looks a user up by their DN, or else by the name that they sign in with. Also returns the name of their row.
    pub fn find_ldap_user<'a>(
        &'a self,
        view: &'a ControlView,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<(String, LdapUser)>, LdapError>> {
        Box::pin(async move {
            let connection = self.connect_to_ldap(view).await?;
            let found = match normalize_dn(name) {
                Some(dn) => match connection.user_at(&dn, &[]).await? {
                    None => connection.user_at(name, &[]).await?,
                    found => found,
                },
                None => connection
                    .entry_named(name)
                    .await?
                    .map(|entry| connection.user_of(&entry))
                    .transpose()?,
            };
            let Some(mut user) = found else {
                return Ok(None);
            };
            let name = accounts::name_of(view, &user)?;
            connection.add_groups(view, &groups::mapped_groups(view)?, &name, &mut user).await?;
            Ok(Some((name, user)))
        })
    }

    /// The DNs of a user's groups, with or without policies.
    pub fn all_ldap_groups<'a>(
        &'a self,
        view: &'a ControlView,
        user: &'a LdapUser,
    ) -> BoxFuture<'a, Result<Vec<String>, LdapError>> {
        Box::pin(async move { self.connect_to_ldap(view).await?.all_groups(user).await })
    }

    /// The group with this DN below one of the groups' base DNs.
    pub fn find_ldap_group<'a>(
        &'a self,
        view: &'a ControlView,
        dn: &'a str,
    ) -> BoxFuture<'a, Result<Option<LdapGroup>, LdapError>> {
        Box::pin(async move {
            let connection = self.connect_to_ldap(view).await?;
            match connection.group_at(&normalize_dn(dn).unwrap_or_default()).await? {
                None => connection.group_at(dn).await,
                found => Ok(found),
            }
        })
    }

    /// The groups that have policies, each with its entry as it is now.
    pub fn follow_ldap_groups<'a>(
        &'a self,
        view: &'a ControlView,
    ) -> BoxFuture<'a, Result<Vec<(Group, LdapGroup)>, LdapError>> {
        Box::pin(async move {
            let connection = self.connect_to_ldap(view).await?;
            let mut found = Vec::new();
            for group in groups::mapped_groups(view)? {
                let entry = connection.follow_group(&group).await?;
                found.push((group, entry));
            }
            // Or a lookup account that lost its rights would make every group look removed.
            for base in &connection.config.group_base_dns {
                connection.check_any_base(std::slice::from_ref(base)).await?;
            }
            Ok(found)
        })
    }

    /// Looks up stored users over one connection. The results are in their order.
    pub fn find_ldap_users<'a>(
        &'a self,
        view: &'a ControlView,
        users: &'a [User],
        with_groups: bool,
    ) -> BoxFuture<'a, Result<Vec<Lookup>, LdapError>> {
        Box::pin(async move {
            let connection = self.connect_to_ldap(view).await?;
            let mapped = groups::mapped_groups(view)?;
            let mapped = with_groups.then_some(mapped.as_slice());
            let mut found = Vec::with_capacity(users.len());
            // Before and after, or a lookup account that lost its rights would make every user look removed.
            connection.check_user_bases().await?;
            for users in users.chunks(if with_groups { GROUP_SEARCHES_MAX } else { SEARCHES_MAX }) {
                found.extend(
                    join_all(users.iter().map(|user| follow_user(&connection, view, user, mapped)))
                        .await,
                );
            }
            if !with_groups {
                connection.check_user_bases().await?;
            }
            Ok(found)
        })
    }
}

async fn follow_user(
    connection: &Connection,
    view: &ControlView,
    user: &User,
    mapped: Option<&[Group]>,
) -> Lookup {
    let id = accounts::followed_id(user);
    let label = user.ldap.as_ref().map(|account| account.dn.as_str()).filter(|dn| !dn.is_empty());
    let Some(mut found) =
        connection.user_at(label.or(ldap_dn(&user.name)).unwrap_or_default(), id).await?
    else {
        return Ok(None);
    };
    // The DN alone may lead to an entry that is another user here.
    if id.is_empty() && accounts::name_of(view, &found)? != user.name {
        return Ok(None);
    }
    if let Some(mapped) = mapped {
        connection.add_groups(view, mapped, &user.name, &mut found).await?;
    }
    Ok(Some(found))
}
