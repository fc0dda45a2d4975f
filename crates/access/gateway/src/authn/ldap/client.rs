//! Connections to the directory, and the searches for users.

use super::config::{LdapConfig, LdapTransport, fill, is_below};
use super::entry::{Entry, IDS, PRIMARY_GROUP, STATUS, id_filter};
use super::error::LdapError;
use bytes::Bytes;
use lakeport_metadata::control::limits::{LABEL_BYTES_MAX, LDAP_GROUPS_MAX};
use lakeport_metadata::control::normalize_dn;
use lakeport_types::TimestampMs;
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapResult, Scope, SearchOptions, StdStream};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use url::Url;

/// For one server, from resolving its name to the lookup account's bind. Then the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For one address, so that a name with several domain controllers survives one that is down.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// For a search or a bind. Active Directory can take seconds to resolve nested groups.
pub(super) const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

// Result codes of RFC 4511.
const SUCCESS: u32 = 0;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
/// invalidCredentials, and what servers answer for locked accounts and those without a password.
const BIND_REFUSALS: [u32; 6] = [49, 19, NO_SUCH_OBJECT, 48, 50, 53];
/// Users whose status is read when a configuration is tested.
const SAMPLED_USERS: i32 = 20;

/// Asks for no attributes.
const ONLY_DN: &str = "1.1";

/// A user as the directory has them now. A disabled one has no name and no groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LdapUser {
    /// Normalised.
    pub dn: String,
    pub username: String,
    /// The DN as the server spells it, which may not find the normalised one.
    pub(super) label: String,
    pub(super) primary_group: Option<Vec<u8>>,
    /// The stored names of their groups that have policies, once those have been looked up.
    pub groups: Vec<String>,
    pub is_disabled: bool,
    pub entry_id: Vec<u8>,
}

pub(super) struct Directory {
    pub(super) config: Arc<LdapConfig>,
    /// The stored form of `config`.
    pub(super) sealed: Bytes,
    tls: OnceLock<Arc<rustls::ClientConfig>>,
    /// The server that answered last, which is tried first.
    preferred: AtomicUsize,
}

fn unavailable(why: impl Display) -> LdapError {
    LdapError::Unavailable(why.to_string())
}

impl Directory {
    pub(super) fn new(config: LdapConfig, sealed: Bytes) -> Self {
        Self {
            config: Arc::new(config),
            sealed,
            tls: OnceLock::new(),
            preferred: AtomicUsize::new(0),
        }
    }

    fn settings(&self, ca_file: Option<&Path>) -> Result<LdapConnSettings, LdapError> {
        let transport = self.config.transport;
        let settings = LdapConnSettings::new().set_starttls(transport == LdapTransport::StartTls);
        if transport == LdapTransport::Plain {
            return Ok(settings);
        }
        if self.config.tls_skip_verify {
            // The library then uses the default provider. This fails only if there already is one.
            let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
            return Ok(settings.set_no_tls_verify(true));
        }
        if let Some(tls) = self.tls.get() {
            return Ok(settings.set_config(Arc::clone(tls)));
        }
        let ca_pem = Some(self.config.ca_pem.as_str()).filter(|pem| !pem.is_empty());
        let tls = lakeport_http::tls_client_config(ca_file, ca_pem, None);
        let tls = tls.map_err(|error| LdapError::Config(error.to_string()))?;
        Ok(settings.set_config(Arc::clone(self.tls.get_or_init(|| tls))))
    }

    /// Returns a connection that is bound as the lookup account. `now` decides which accounts have expired.
    pub(super) async fn connect(
        &self,
        ca_file: Option<&Path>,
        now: TimestampMs,
    ) -> Result<Connection, LdapError> {
        let servers = &self.config.servers;
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for at in (first..servers.len()).chain(0..first) {
            let opening = self.open(self.config.url(&servers[at])?, self.settings(ca_file)?, now);
            let why = match timeout(CONNECT_TIMEOUT, Box::pin(opening)).await {
                Ok(Ok(connection)) => {
                    self.preferred.store(at, Ordering::Relaxed);
                    return Ok(connection);
                }
                Ok(Err(why)) => why,
                Err(_) => format!("no answer within {CONNECT_TIMEOUT:?}"),
            };
            failures.push(format!("{}: {why}", servers[at]));
        }
        Err(unavailable(failures.join("; ")))
    }

    async fn open(
        &self,
        url: Url,
        settings: LdapConnSettings,
        now: TimestampMs,
    ) -> Result<Connection, String> {
        lakeport_http::check_host_addresses(url.host_str().unwrap_or_default()).await?;
        let socket = open_socket(url.authority()).await.map_err(|error| error.to_string())?;
        let settings = settings.set_std_stream(StdStream::Tcp(socket));
        let (driver, ldap) = LdapConnAsync::from_url_with_settings(settings, &url).await.map_err(|error| {
            format!("TLS failed ({error}): check the CA, that the certificate has the host name as a subject alternative name (Samba's default one has none), and whether the port is for LDAPS or StartTLS")
        })?;
        let driver = tokio::spawn(driver.drive()).abort_handle();
        let connection = Connection { ldap, driver, config: Arc::clone(&self.config), now };
        connection.bind_for_lookups().await?;
        Ok(connection)
    }
}

async fn open_socket(server: &str) -> std::io::Result<std::net::TcpStream> {
    let mut failure = std::io::Error::from(std::io::ErrorKind::TimedOut);
    for address in tokio::net::lookup_host(server).await?.collect::<Vec<_>>() {
        match timeout(ADDRESS_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(socket)) => {
                socket.set_nodelay(true)?;
                return socket.into_std();
            }
            Ok(Err(error)) => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

pub(super) struct Connection {
    ldap: Ldap,
    driver: AbortHandle,
    pub(super) config: Arc<LdapConfig>,
    now: TimestampMs,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// The library's errors name its channels, and one of them contains the request.
fn connection_error(error: ldap3::LdapError) -> String {
    match error {
        ldap3::LdapError::FilterParsing => "the search filter is malformed".to_owned(),
        ldap3::LdapError::Timeout { .. } => format!("no answer within {OPERATION_TIMEOUT:?}"),
        _ => "the server closed the connection".to_owned(),
    }
}

impl Connection {
    async fn bind(&self, dn: &str, password: &str) -> Result<LdapResult, String> {
        let mut ldap = self.ldap.clone();
        let result = ldap.with_timeout(OPERATION_TIMEOUT).simple_bind(dn, password).await;
        result.map_err(connection_error)
    }

    async fn bind_for_lookups(&self) -> Result<(), String> {
        match self.bind(&self.config.bind_dn, &self.config.bind_password).await? {
            result if result.rc == SUCCESS => Ok(()),
            result => Err(format!("the lookup account's DN or password was refused: {result}")),
        }
    }

    /// Returns the user if the password is theirs. After an error the connection must not be used again.
    pub(super) async fn authenticate(
        &self,
        name: &str,
        password: &str,
    ) -> Result<LdapUser, LdapError> {
        let entry = self.entry_named(name).await?.ok_or(LdapError::InvalidCredentials)?;
        crate::audit::detail(&format_args!("dn={:?}", entry.dn));
        let result = self.bind(&entry.dn, password).await.map_err(unavailable)?;
        if BIND_REFUSALS.contains(&result.rc) {
            // Active Directory says here that a password has expired or must be changed.
            let text = result.text.replace(password, "...");
            crate::audit::detail(&format_args!(
                "result={} reason={:?}",
                result.rc,
                text.trim_end_matches('\0')
            ));
            return Err(LdapError::InvalidCredentials);
        }
        if result.rc != SUCCESS {
            return Err(unavailable(format!("a bind failed with result code {}", result.rc)));
        }
        self.bind_for_lookups().await.map_err(unavailable)?;
        self.user_of(&entry)
    }

    /// Returns all entries or an error, never a part; `None` if the base does not exist.
    ///
    /// Continuation references are skipped. Active Directory adds them to every search at the root of a domain, and
    /// following one would send the lookup account's password to a server that nobody has configured.
    pub(super) async fn search(
        &self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: Vec<String>,
    ) -> Result<Option<Vec<Entry>>, LdapError> {
        let search = async {
            let mut ldap = self.ldap.clone();
            let mut entries = Vec::new();
            let stream = ldap.streaming_search(base, scope, filter, attributes).await;
            let mut stream = stream.map_err(connection_error)?;
            while let Some(item) = stream.next().await.map_err(connection_error)? {
                if !item.is_ref() && !item.is_intermediate() {
                    entries.push(Entry::parse(item.0).ok_or("an entry is malformed")?);
                }
                if entries.len() > LDAP_GROUPS_MAX {
                    return Err(format!("it found more than {LDAP_GROUPS_MAX} entries"));
                }
            }
            let result = stream.finish().await;
            match result.rc {
                SUCCESS => Ok::<_, String>(Some(entries)),
                NO_SUCH_OBJECT | INVALID_DN_SYNTAX => Ok(None),
                _ => Err(result.to_string()),
            }
        };
        let found = timeout(OPERATION_TIMEOUT, Box::pin(search)).await;
        let found =
            found.unwrap_or_else(|_| Err(format!("no answer within {OPERATION_TIMEOUT:?}")));
        found.map_err(|why| unavailable(format!("a search in {base:?} failed: {why}")))
    }

    pub(super) async fn search_entries(
        &self,
        base: &str,
        scope: Scope,
        filter: &str,
    ) -> Result<Vec<Entry>, LdapError> {
        let mut attributes: Vec<String> =
            IDS.into_iter().chain(STATUS).chain(PRIMARY_GROUP).map(str::to_owned).collect();
        attributes
            .extend(self.config.name_attributes().iter().map(|name| name.attribute.to_owned()));
        Ok(self.search(base, scope, filter, attributes).await?.unwrap_or_default())
    }

    async fn exists(&self, dn: &str) -> Result<bool, LdapError> {
        let found =
            self.search(dn, Scope::Base, "(objectClass=*)", vec![ONLY_DN.to_owned()]).await?;
        Ok(found.is_some_and(|entries| !entries.is_empty()))
    }

    pub(super) async fn check_any_base(&self, bases: &[String]) -> Result<(), LdapError> {
        for base in bases {
            if self.exists(base).await? {
                return Ok(());
            }
        }
        Err(missing_base(&bases.join(";")))
    }

    pub(super) async fn check_user_bases(&self) -> Result<(), LdapError> {
        self.check_any_base(&self.config.user_base_dns).await
    }

    /// Fails if the first few users hide their status. The lookup account may read its own.
    pub(super) async fn check_status_is_shown(&self) -> Result<(), LdapError> {
        let filter = self.config.any_user_filter();
        let attributes = [&IDS[..], &STATUS].concat();
        // Groups have a `sAMAccountName` too, and no status.
        let filter = format!("(&(objectClass=person)(!(objectClass=computer)){filter})");
        for base in &self.config.user_base_dns {
            let mut ldap = self.ldap.clone();
            let search = ldap
                .with_search_options(SearchOptions::new().sizelimit(SAMPLED_USERS))
                .search(base, Scope::Subtree, &filter, &attributes);
            // A server that refuses so broad a search still has each user checked at sign-in.
            let Ok(Ok(found)) = timeout(OPERATION_TIMEOUT, search).await else { continue };
            let (hidden, shown): (Vec<_>, Vec<_>) = found
                .0
                .into_iter()
                .filter_map(|item| Entry::parse(item.0))
                .partition(Entry::hides_status);
            if let Some(entry) = hidden.first().filter(|_| hidden.len() >= shown.len()) {
                return Err(LdapError::StatusHidden(entry.dn.clone()));
            }
        }
        Ok(())
    }

    pub(super) async fn entry_named(&self, name: &str) -> Result<Option<Entry>, LdapError> {
        let filter = fill(&self.config.user_filter, name, "");
        let mut found = BTreeMap::new();
        for base in &self.config.user_base_dns {
            for entry in self.search_entries(base, Scope::Subtree, &filter).await? {
                // Bases may overlap.
                found.insert(normalize_dn(&entry.dn), entry);
            }
        }
        let mut found = found.into_values();
        match (found.next(), found.next()) {
            (Some(first), Some(second)) => Err(LdapError::Config(format!(
                "the user filter matches both {:?} and {:?}",
                first.dn, second.dn
            ))),
            (Some(entry), None) => Ok(Some(entry)),
            (None, _) => self.check_user_bases().await.map(|()| None),
        }
    }

    /// The entry with an ID, which is looked for at its last DN first. Without an ID it is the one that has this DN.
    pub(super) async fn locate(
        &self,
        dn: &str,
        id: &[u8],
        bases: &[String],
        filter: &str,
    ) -> Result<Option<Entry>, LdapError> {
        let is_it = |entry: &Entry| id.is_empty() || entry.id() == id;
        if normalize_dn(dn).is_some_and(|dn| is_below(&dn, bases))
            && let Some(entry) =
                self.search_entries(dn, Scope::Base, filter).await?.pop().filter(is_it)
        {
            return Ok(Some(entry));
        }
        for base in bases.iter().filter(|_| !id.is_empty()) {
            let found = self
                .search_entries(base, Scope::Subtree, &format!("(&{}{filter})", id_filter(id)))
                .await?;
            if let Some(entry) = found.into_iter().find(is_it) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// As [`Self::locate`]. It searches for no group.
    pub(super) async fn user_at(&self, dn: &str, id: &[u8]) -> Result<Option<LdapUser>, LdapError> {
        let found =
            self.locate(dn, id, &self.config.user_base_dns, &self.config.any_user_filter()).await?;
        found.map(|entry| self.user_of(&entry)).transpose()
    }

    pub(super) fn user_of(&self, entry: &Entry) -> Result<LdapUser, LdapError> {
        let unusable = |why: &str| unavailable(format!("the entry {:?} {why}", entry.dn));
        let dn = normalize_dn(&entry.dn).ok_or_else(|| unusable("has too long a DN"))?;
        let user =
            LdapUser { dn, label: entry.dn.clone(), entry_id: entry.id(), ..LdapUser::default() };
        if entry.is_disabled(self.now) {
            return Ok(LdapUser { is_disabled: true, ..user });
        }
        if entry.hides_status() {
            return Err(LdapError::StatusHidden(user.label));
        }
        let username = entry.username(&self.config.name_attributes());
        let username = username.filter(|name| name.len() + user.entry_id.len() <= LABEL_BYTES_MAX);
        let username = username.ok_or_else(|| {
            unusable(
                "shows the lookup account no name in the attribute that the user filter compares",
            )
        })?;
        Ok(LdapUser { username, primary_group: entry.primary_group(), ..user })
    }
}

pub(super) fn missing_base(base: &str) -> LdapError {
    LdapError::Config(format!(
        "the base DN {base:?} does not exist, or the lookup account may not read it"
    ))
}
