//! What is known about one request, and whether it is recorded.

use super::changes::{Changes, LockChange};
use super::columns::Columns;
use super::tables::TableRead;
use super::usage::{Listing, Purpose};
use crate::authn::principal::Principal;
use crate::files::grant::Grant;
use http::Method;
use lakeport_iam::Action;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Details stop growing at this many bytes: a change may name thousands of tables.
const DETAIL_BYTES_MAX: usize = 2_048;
/// The paths of dry runs, which need the permission of a change and make none.
const PLANS: [&str; 2] = ["/_lakeport/admin/v1/plan/", "/_lakeport/admin/v1/table-access/plan-"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Api {
    /// S3 and STS.
    #[default]
    S3,
    File,
    Sharing,
    /// The Iceberg endpoint of shares.
    IcebergSharing,
    /// The Iceberg REST catalog, and Unity Catalog's API.
    Catalog,
    /// The admin API, and the server's other own paths.
    Admin,
}

impl Api {
    /// The API of a path that no bucket can have.
    pub(crate) fn of_reserved(path: &str) -> Self {
        match path.trim_start_matches(['/', '_']) {
            rest if rest.starts_with("delta") => Self::Sharing,
            rest if rest.starts_with("iceberg-sharing") => Self::IcebergSharing,
            rest if rest.starts_with("iceberg") || rest.starts_with("unity") => Self::Catalog,
            _ => Self::Admin,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An authenticated request to change the configuration.
    Admin,
    /// A request for a token or for temporary credentials.
    Login,
    /// A recipient's request for a table's files or credentials.
    Query,
    /// Any other request to a share: lists, versions, schemas.
    Metadata,
    /// A download of a shared file.
    Read,
    /// A user's read of a table, or of an object that may belong to one.
    Table,
    /// Any other request that was denied.
    Access,
    /// A change of an object's retention. Backup software makes millions, so they are queued like reads.
    Lock,
    /// A deletion by a lifecycle rule.
    Lifecycle,
}

#[derive(Clone, Debug)]
pub struct Denial {
    pub action: Action,
    /// The resource, as policies name it.
    pub resource: String,
    /// Which rule decided.
    pub reason: String,
}

/// One request. It holds IDs; the audit log looks up their names, off the request's path.
#[derive(Clone, Debug, Default)]
pub struct Event {
    /// The `x-request-id` of the response.
    pub request_id: u64,
    pub address: Option<IpAddr>,
    pub api: Api,
    pub method: Method,
    /// The path as sent. Outside S3 it may hold a secret, so only the segments that `route` explains may be recorded.
    pub path: String,
    /// The bucket that the host names.
    pub host_bucket: Option<String>,
    pub user_agent: String,
    /// The template of the route that matched.
    pub route: Option<Arc<str>>,
    /// The permission of the route, or the first one that was checked.
    pub action: Option<Action>,
    /// Whether that permission was checked for a bucket.
    pub is_about_bucket: bool,
    /// The kind of login, if it is one.
    pub login: Option<&'static str>,
    /// For a file URL, `holder` or `other`.
    pub file_url_at: Option<&'static str>,
    pub principal: Option<String>,
    /// The access key that the request named, if it exists.
    pub access_key: Option<String>,
    /// An access key that was found unusable, and why. A newer state may have admitted it afterwards.
    pub refused_key: Option<(String, &'static str)>,
    pub recipient_id: Option<Uuid>,
    pub token_id: Option<Uuid>,
    /// The grant of a file URL or of table credentials.
    pub grant: Option<Grant>,
    /// The share, if a handler named it.
    pub share: Option<String>,
    /// The share that a recipient's request was authorised for, or denied.
    pub share_id: Option<Uuid>,
    pub version: Option<u64>,
    /// The bucket and key of the object that a user gets or copies.
    pub object: Option<(String, String)>,
    /// The table that a user reads.
    pub table: Option<TableRead>,
    pub columns: Option<Box<Columns>>,
    /// The files in the response to a query.
    pub listing: Option<Listing>,
    pub purpose: Option<Purpose>,
    /// The last denial.
    pub denial: Option<Denial>,
    pub reason: Option<String>,
    pub detail: String,
    /// The changes of access, by command.
    pub changes: Vec<Arc<Changes>>,
    pub lock: Option<Box<LockChange>>,
    /// From 1 for a part of a request that has a record of its own.
    pub part: u32,
    /// HTTP status; `None` if the request ended without a response.
    pub status: Option<u16>,
    /// Bytes of the response body that were handed to the connection.
    pub bytes: u64,
    /// Whether that was the whole body.
    pub is_complete: bool,
    /// Time until the response headers.
    pub first_byte: Option<Duration>,
    /// Time until the end of the response.
    pub latency: Duration,
    /// When the request arrived, in milliseconds since the epoch.
    pub time_ms: u64,
}

impl Event {
    pub(super) fn set_principal(&mut self, principal: &Principal) {
        if let Principal::Recipient(recipient) = principal {
            self.recipient_id = Some(recipient.recipient_id);
            self.token_id = Some(recipient.token_id);
        } else if let Principal::TableReader(grant) = principal {
            self.grant = Some(*grant);
        } else if self.principal.is_none() && !matches!(principal, Principal::Anonymous) {
            self.principal = Some(principal.name());
        }
    }

    pub(super) fn add_detail(&mut self, detail: &str) {
        if self.detail.len() >= DETAIL_BYTES_MAX {
            return;
        }
        if !self.detail.is_empty() {
            self.detail.push_str("; ");
        }
        let end = detail.floor_char_boundary(DETAIL_BYTES_MAX);
        self.detail.push_str(&detail[..end]);
    }

    /// Whether it was refused for its credentials or permissions. Shares hide a denial behind 404, and `DeleteObjects`
    /// reports one in a 200.
    pub fn is_denied(&self) -> bool {
        let is_batch = self.api == Api::S3 && self.method == Method::POST;
        match self.status {
            Some(401 | 403) => true,
            Some(400 | 404) if self.denial.is_some() => true,
            // These report an invalid or expired token with 400.
            Some(400) => self.login.is_some() || (self.api == Api::S3 && self.is_token_refused()),
            Some(200) => is_batch && self.denial.is_some(),
            _ => false,
        }
    }

    fn is_token_refused(&self) -> bool {
        matches!(self.reason.as_deref(), Some("InvalidToken" | "ExpiredToken"))
    }

    /// Whether it is an authenticated request to change the configuration: through the admin API, or of a bucket,
    /// a warehouse, a legal hold or a recipient's own token.
    pub(super) fn is_change(&self) -> bool {
        let is_rotation =
            self.action == Some(Action::SharingRotateToken) && self.token_id.is_some();
        let is_authenticated = self.principal.is_some() || is_rotation;
        // An activation link begins the overlap of a rotation.
        if self.login.is_some() {
            return self.api == Api::Sharing && !self.changes.is_empty();
        }
        if self.method.is_safe() || !is_authenticated {
            return false;
        }
        match self.api {
            Api::Admin if PLANS.iter().any(|start| self.path.starts_with(start)) => false,
            Api::Admin => !matches!(
                self.action,
                Some(
                    Action::AuditRead
                        | Action::DeltaSharingGetActivity
                        | Action::ListBucket
                        | Action::GetObject
                        | Action::GetTablePolicy
                )
            ),
            Api::Catalog => self.path.starts_with("/_iceberg/v1/warehouses"),
            Api::S3 => match &self.lock {
                Some(lock) => lock.legal_hold.is_some(),
                None => self.is_about_bucket && self.method != Method::POST,
            },
            Api::Sharing => is_rotation,
            Api::File | Api::IcebergSharing => false,
        }
    }

    /// Whether a user was sent an object or a table. A client that gets 304 for a table goes on to read it.
    fn is_users_read(&self) -> bool {
        match self.status {
            Some(200..300) => self.object.is_some() || self.table.is_some(),
            Some(304) => self.table.is_some(),
            // A copy may be completed after its client has left.
            None => self.object.is_some() && self.method == Method::PUT,
            Some(_) => false,
        }
    }

    /// Why the finished request is recorded; `None` if it is not.
    pub(super) fn kind(&self) -> Option<Kind> {
        let is_query = matches!(
            self.action,
            Some(Action::SharingQueryTable | Action::SharingQueryTableChanges)
        );
        match self.api {
            _ if self.login.is_some() && !self.is_change() => Some(Kind::Login),
            Api::File => Some(Kind::Read),
            Api::S3 if self.grant.is_some() => Some(Kind::Read),
            Api::Sharing if self.is_change() => Some(Kind::Admin),
            // The portal's static files.
            Api::Sharing if self.action.is_none() && self.path.starts_with(crate::PORTAL) => None,
            // A scan report has the permission of a query, and reads nothing.
            Api::IcebergSharing if self.method == Method::POST => Some(Kind::Metadata),
            Api::Sharing | Api::IcebergSharing if is_query => Some(Kind::Query),
            Api::Sharing | Api::IcebergSharing => Some(Kind::Metadata),
            _ if self.is_change() => Some(Kind::Admin),
            _ if self.lock.is_some() => Some(Kind::Lock),
            _ if self.is_denied() || self.status == Some(429) => Some(Kind::Access),
            _ if self.is_users_read() => Some(Kind::Table),
            Api::S3 | Api::Catalog | Api::Admin => None,
        }
    }
}
