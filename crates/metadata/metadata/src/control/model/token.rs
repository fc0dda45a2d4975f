//! Recipients and their tokens.

use super::identity_provider::fits_any;
use super::shape::{RowShapeError, time_or_none, uuid, uuid_or_none};
use lakeport_iam::Network;
use lakeport_proto::control::PropertyValues;
use lakeport_proto::control::{self as row, RecipientRow, TokenRow};
use lakeport_types::TimestampMs;
use std::net::IpAddr;
use std::time::Duration;
use uuid::Uuid;

/// The values that filters refer to, by name. Each name has at least one.
pub type Properties = std::collections::BTreeMap<String, Vec<String>>;

pub fn properties_row<Row: FromIterator<(String, PropertyValues)>>(properties: Properties) -> Row {
    let stored = |(name, values)| (name, PropertyValues { values });
    properties.into_iter().map(stored).collect()
}

/// Who may read shares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// Stays the same for the lifetime of the recipient.
    pub id: Uuid,
    /// The name, unique without case; `None`: made for one token of one share, and goes with it.
    pub name: Option<String>,
    pub description: String,
    pub created: TimestampMs,
    pub revision: u64,
    /// Shares it may read.
    pub n_grants: u32,
    pub n_tokens: u32,
    /// Whether all its tokens are refused.
    pub is_suspended: bool,
    /// IP addresses and CIDR ranges that its requests must come from; empty: any.
    pub allowed_addresses: Vec<String>,
    /// `scheme://host[:port]` in its profiles and file URLs; `None`: the store's.
    pub endpoint: Option<String>,
    /// What filters refer to.
    pub properties: Properties,
    /// How often those have changed. URLs carry it.
    pub properties_epoch: u32,
    /// Limits of all its tokens together.
    pub limits: RateLimits,
    /// The last recorded use of any of its tokens, removed ones included.
    pub last_use: Option<LastUse>,
}

/// A credential of a recipient. The secret itself is nowhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Stays the same for the lifetime of the token.
    pub id: Uuid,
    pub recipient: Uuid,
    /// The one share it was made for; `None`: of a named recipient.
    pub share: Option<Uuid>,
    pub description: String,
    /// The principal that made it.
    pub created_by: String,
    pub created: TimestampMs,
    /// When it ends; `None`: never.
    pub expires: Option<TimestampMs>,
    pub revision: u64,
    pub kind: TokenKind,
    /// Its own limits.
    pub limits: RateLimits,
    /// The policy of a [`TokenKind::Oidc`].
    pub federation: Option<Federation>,
    /// When its activation link expires, for as long as that is unused. The token has no secret until then.
    pub link_expires: Option<TimestampMs>,
    /// When its activation link was used.
    pub activated: Option<TimestampMs>,
    /// The token that a rotation replaced it with.
    pub replaced_by: Option<Uuid>,
    /// The overlap that begins when the link of that token is used; `None` once it has begun.
    pub pending_overlap: Option<Duration>,
    /// Its last recorded use.
    pub last_use: Option<LastUse>,
}

/// Whose a removed token was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedToken {
    pub id: Uuid,
    /// Its recipient, which may have been removed too.
    pub recipient: Uuid,
    /// That recipient's name; `None` for the token of a single share.
    pub name: Option<String>,
}

impl TryFrom<row::RemovedTokenRow> for RemovedToken {
    type Error = RowShapeError;

    fn try_from(row: row::RemovedTokenRow) -> Result<Self, RowShapeError> {
        Ok(Self {
            id: uuid("removed token", &row.token_id)?,
            recipient: uuid("removed token", &row.recipient_id)?,
            name: Some(row.recipient_name).filter(|name| !name.is_empty()),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// The secret is sent with every request.
    Bearer,
    /// The secret is an OAuth2 client secret, exchanged for short-lived access tokens.
    Oauth,
    /// JWTs of the recipient's own identity provider.
    Oidc,
}

/// Rate limits. Each is `None` for the store's default, and 0 for unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimits {
    pub requests_per_second: Option<u64>,
    /// Requests in progress.
    pub concurrency: Option<u64>,
    pub bytes_per_second: Option<u64>,
}

/// Which JWTs of a recipient's identity provider are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Federation {
    /// Their `iss`.
    pub issuer: String,
    /// Their `aud` must have one of these.
    pub audiences: Vec<String>,
    /// The claim that identifies the caller.
    pub subject_claim: String,
    /// Patterns, of which a value of that claim must match one.
    pub subjects: Vec<String>,
}

/// When and from where a token was used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastUse {
    pub at: TimestampMs,
    pub address: IpAddr,
}

impl Recipient {
    pub fn allows_address(&self, address: IpAddr) -> bool {
        let ranges = self.allowed_addresses.iter();
        let mut ranges = ranges.filter_map(|range| Network::parse(range));
        self.allowed_addresses.is_empty() || ranges.any(|range| range.contains(address))
    }
}

impl Token {
    /// Whether it has ended at `now` ([`super::super::ControlView::now`]).
    pub fn is_expired(&self, now: TimestampMs) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }

    /// Whether it was rotated, and no longer waits for the link of its replacement.
    pub fn is_replaced(&self) -> bool {
        self.replaced_by.is_some() && self.pending_overlap.is_none()
    }
}

impl TokenKind {
    /// Its name in the API and in logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bearer => "bearer",
            Self::Oauth => "oauth",
            Self::Oidc => "oidc",
        }
    }
}

impl Federation {
    /// Whether a value of the subject claim is accepted.
    pub fn allows_subject(&self, subject: &str) -> bool {
        fits_any(&self.subjects, subject)
    }
}

impl From<TokenKind> for row::TokenKind {
    fn from(kind: TokenKind) -> Self {
        match kind {
            TokenKind::Bearer => Self::TokenBearer,
            TokenKind::Oauth => Self::TokenOauth,
            TokenKind::Oidc => Self::TokenOidc,
        }
    }
}

impl From<RateLimits> for row::RateLimits {
    fn from(limits: RateLimits) -> Self {
        Self {
            requests_per_second: limits.requests_per_second,
            concurrency: limits.concurrency,
            bytes_per_second: limits.bytes_per_second,
        }
    }
}

fn limits(row: Option<row::RateLimits>) -> RateLimits {
    let row = row.unwrap_or_default();
    RateLimits {
        requests_per_second: row.requests_per_second,
        concurrency: row.concurrency,
        bytes_per_second: row.bytes_per_second,
    }
}

fn last_use(row: Option<row::LastUse>) -> Option<LastUse> {
    let row = row?;
    Some(LastUse { at: TimestampMs(row.at_ms), address: row.address.parse().ok()? })
}

impl TryFrom<RecipientRow> for Recipient {
    type Error = RowShapeError;

    fn try_from(row: RecipientRow) -> Result<Self, RowShapeError> {
        let settings = row.settings.unwrap_or_default();
        Ok(Self {
            id: uuid("recipient", &row.recipient_id)?,
            name: (!row.name.is_empty()).then_some(row.name),
            description: row.description,
            created: TimestampMs(row.created_ms),
            revision: row.revision,
            n_grants: row.n_grants,
            n_tokens: row.n_tokens,
            is_suspended: settings.suspended,
            allowed_addresses: settings.allowed_addresses,
            properties: settings
                .properties
                .into_iter()
                .map(|(name, stored)| (name, stored.values))
                .collect(),
            properties_epoch: row.properties_epoch,
            endpoint: (!settings.endpoint.is_empty()).then_some(settings.endpoint),
            limits: limits(settings.limits),
            last_use: last_use(row.last_use),
        })
    }
}

impl TryFrom<TokenRow> for Token {
    type Error = RowShapeError;

    fn try_from(row: TokenRow) -> Result<Self, RowShapeError> {
        let settings = row.settings.unwrap_or_default();
        let kind = match row::TokenKind::try_from(settings.kind) {
            Ok(row::TokenKind::TokenBearer) => TokenKind::Bearer,
            Ok(row::TokenKind::TokenOauth) => TokenKind::Oauth,
            Ok(row::TokenKind::TokenOidc) => TokenKind::Oidc,
            Err(_) => return Err(RowShapeError { what: "token" }),
        };
        Ok(Self {
            id: uuid("token", &row.token_id)?,
            recipient: uuid("token", &row.recipient_id)?,
            share: uuid_or_none("token", &row.share_id)?,
            description: row.description,
            created_by: row.created_by,
            created: TimestampMs(row.created_ms),
            expires: time_or_none(row.expires_ms),
            revision: row.revision,
            kind,
            limits: limits(settings.limits),
            federation: settings.federation.map(|policy| Federation {
                issuer: policy.issuer,
                audiences: policy.audiences,
                subject_claim: policy.subject_claim,
                subjects: policy.subjects,
            }),
            link_expires: time_or_none(settings.link_expires_ms),
            activated: time_or_none(settings.activated_ms),
            replaced_by: uuid_or_none("token", &row.replaced_by)?,
            pending_overlap: (settings.pending_overlap_ms != 0)
                .then_some(Duration::from_millis(settings.pending_overlap_ms)),
            last_use: last_use(row.last_use),
        })
    }
}
