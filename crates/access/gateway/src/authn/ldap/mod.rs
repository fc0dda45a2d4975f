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
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, LDAP_CONFIG, normalize_dn};
use lakeport_proto::control::{Basis, PutSealedSecret, command};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Sign-ins of one node at a time. Each has a connection to the directory.
const SIGN_INS_MAX: usize = 32;
/// Searches in flight on one connection, to hide the round trips to a distant server.
const SEARCHES_MAX: usize = 8;

/// What the directory has under a DN; `None` if it has no such user.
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
            Ok(())
        })
    }

    /// Looks a user up by their DN, or else by the name that they sign in with.
    pub fn find_ldap_user<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Lookup> {
        Box::pin(async move {
            let view = self.metadata.control(Freshness::Linearizable).await?;
            let connection = self.connect_to_ldap(&view).await?;
            if let Some(dn) = normalize_dn(name) {
                return connection.user_at(&dn).await;
            }
            match connection.entry_named(name).await? {
                Some(entry) => connection.user_of(&entry).await.map(Some),
                None => Ok(None),
            }
        })
    }

    /// Whether there is an entry with this DN below one of the groups' base DNs.
    pub fn ldap_group_exists<'a>(&'a self, dn: &'a str) -> BoxFuture<'a, Result<bool, LdapError>> {
        Box::pin(async move {
            let view = self.metadata.control(Freshness::Linearizable).await?;
            let connection = self.connect_to_ldap(&view).await?;
            match normalize_dn(dn) {
                Some(dn) => connection.has_group(&dn).await,
                None => Ok(false),
            }
        })
    }

    /// Looks up normalised DNs over one connection. The results are in their order.
    pub fn find_ldap_users<'a>(
        &'a self,
        view: &'a ControlView,
        dns: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Lookup>, LdapError>> {
        Box::pin(async move {
            let connection = self.connect_to_ldap(view).await?;
            // Before and after, or a lookup account that lost its rights would make every user look removed.
            connection.check_user_bases().await?;
            let mut found = Vec::with_capacity(dns.len());
            for dns in dns.chunks(SEARCHES_MAX) {
                let lookups = join_all(dns.iter().map(|dn| connection.user_at(dn)));
                found.extend(lookups.await);
            }
            connection.check_user_bases().await?;
            Ok(found)
        })
    }
}
