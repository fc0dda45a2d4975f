//! Authentication of recipients: bearer tokens, OAuth2 access tokens, and JWTs of their own identity providers.
//!
//! Each leads to a token row, and every request passes [`Gateway::admit`] with that row. File URLs and vended credentials
//! name the same row, so removal, expiry, suspension and address ranges apply to all of them alike.

mod access_token;
mod attributes;
mod expiry;
mod last_use;
mod secret;

pub use attributes::Attributes;
pub use expiry::expires_soon;
pub use secret::SecretKind;

pub(crate) use last_use::TokenUses;

use crate::audit;
use crate::authn::bearer::bearer_token;
use crate::authn::error::{AuthError, Restriction};
use crate::authn::principal::{Principal, RecipientInfo};
use crate::authz::authorize::Denied;
use crate::authz::resource::Context;
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use crate::http::request::RequestInfo;
use futures::future::BoxFuture;
use http::HeaderMap;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Token, TokenKind};
use lakeport_types::{ErrorClass, HasClass};
use std::net::{IpAddr, Ipv4Addr};

/// The OAuth2 token endpoint of recipients.
pub const OAUTH_TOKEN_PATH: &str = "/_delta-sharing/v1/oauth/token";

/// Stands for a client whose address is not known.
const UNKNOWN_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

impl RecipientInfo {
    /// Whether the recipient was suspended or given other properties since it was admitted. Its former properties must
    /// not meet the filters of this view.
    pub fn is_outdated(
        &self,
        view: &ControlView,
    ) -> Result<bool, lakeport_metadata::control::ReadError> {
        if self.attributes.properties.is_empty() {
            return Ok(false);
        }
        let current = view.recipient(self.recipient_id)?;
        Ok(current
            .is_none_or(|now| now.is_suspended || now.properties_epoch != self.attributes.epoch))
    }
}

impl Gateway {
    /// The recipient of a bearer token of any kind, sent from `address`.
    ///
    /// # Errors
    /// `Missing` without a token, `Expired`, `InvalidToken` for one that does not exist (any more), `Rejected` for a JWT
    /// that is not accepted, and `Restricted`.
    pub fn bearer<'a>(
        &'a self,
        headers: &'a HeaderMap,
        address: IpAddr,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            let result = self.recipient_of(headers, address).await;
            match &result {
                Ok(recipient) => self.note_use(recipient.token_id, address),
                Err(error) => count_failure(error),
            }
            result.map(Principal::Recipient)
        })
    }

    /// An approval may rest on confirmed state; a denial is checked against current state.
    async fn recipient_of(
        &self,
        headers: &HeaderMap,
        address: IpAddr,
    ) -> Result<RecipientInfo, AuthError> {
        let text = bearer_token(headers)?;
        let view = self.metadata.control(Freshness::Confirmed).await?;
        match self.recipient_in(&view, text, address).await {
            Err(
                AuthError::InvalidToken
                | AuthError::StaleStandby
                | AuthError::Rejected(_)
                | AuthError::Restricted { .. },
            ) => {
                let view = self.metadata.control(Freshness::Linearizable).await?;
                self.recipient_in(&view, text, address).await
            }
            decided => decided,
        }
    }

    async fn recipient_in(
        &self,
        view: &ControlView,
        text: &str,
        address: IpAddr,
    ) -> Result<RecipientInfo, AuthError> {
        // Only JWTs have dots.
        if text.contains('.') {
            let (token, subject, claims) = self.federated(view, text).await?;
            audit::detail(&format_args!("subject={subject}"));
            let mut info = self.admit(view, &token, Some(address))?;
            (info.subject, info.attributes.claims) = (Some(subject), claims);
            return Ok(info);
        }
        let (token, kind) = if text.starts_with(access_token::PREFIX) {
            (self.token_behind(view, text)?, TokenKind::Oauth)
        } else {
            (token_by_hash(view, &SecretKind::Bearer.hash(text))?, TokenKind::Bearer)
        };
        let token = token.filter(|token| token.kind == kind && token.link_expires.is_none());
        self.admit(view, &token.ok_or(AuthError::InvalidToken)?, Some(address))
    }

    /// Checks that a token may be used now, from an address. Without one the address ranges are
    /// left to a later check. Fails with `Expired` or `Restricted`.
    pub fn admit(
        &self,
        view: &ControlView,
        token: &Token,
        address: Option<IpAddr>,
    ) -> Result<RecipientInfo, AuthError> {
        audit::recipient(token.recipient, token.id);
        if view.refuses_recipients(self.clock.wall()) {
            return Err(AuthError::StaleStandby);
        }
        if token.is_expired(view.now(self.clock.wall())) {
            return Err(AuthError::Expired);
        }
        let mut info = RecipientInfo {
            token_id: token.id,
            recipient_id: token.recipient,
            expires: token.expires,
            recipient_name: None,
            kind: token.kind,
            subject: None,
            address: address.unwrap_or(UNKNOWN_ADDRESS),
            endpoint: None,
            attributes: Box::default(),
        };
        // The recipient of a single share's token has no name and no settings.
        if token.share.is_some() {
            return Ok(info);
        }
        let recipient = view.recipient(token.recipient)?;
        let recipient = recipient.ok_or(AuthError::InvalidToken)?;
        let restriction = if recipient.is_suspended {
            Some(Restriction::Suspended)
        } else if address.is_some_and(|address| !recipient.allows_address(address)) {
            Some(Restriction::Address)
        } else {
            None
        };
        info.recipient_name = recipient.name;
        info.endpoint = recipient.endpoint;
        info.attributes.properties = recipient.properties;
        info.attributes.epoch = recipient.properties_epoch;
        match restriction {
            None => Ok(info),
            Some(why) => Err(AuthError::Restricted { recipient: Box::new(info), why }),
        }
    }

    /// Checks the client of vended credentials, whose signature was verified without its address.
    pub(crate) async fn check_reader_address(
        &self,
        grant: &Grant,
        context: &Context,
    ) -> Result<(), Denied> {
        let client = Some(context.source_ip.unwrap_or(UNKNOWN_ADDRESS));
        let grant = Grant { client, ..*grant };
        self.check_grant(&grant).await.map_err(|error| match error.class() {
            ErrorClass::Unavailable => Denied::unavailable(&error.to_string()),
            _ => Denied::because(&error.to_string()),
        })?;
        self.note_use_of(&grant);
        Ok(())
    }
}

impl Grant {
    /// The same, presented by the client of a request.
    pub(crate) fn presented_in(self, request: Option<&RequestInfo>) -> Self {
        let client = Some(request.map_or(UNKNOWN_ADDRESS, |request| request.remote));
        Self { client, ..self }
    }
}

/// The token with a secret. If it was removed, the request's audit record names its recipient.
pub(crate) fn token_by_hash(
    view: &ControlView,
    hash: &[u8; 32],
) -> Result<Option<Token>, AuthError> {
    let token = view.token_by_hash(hash)?;
    if token.is_none() {
        audit::removed_token(view, hash);
    }
    Ok(token)
}

fn count_failure(error: &AuthError) {
    let reason = match error {
        AuthError::Expired => "expired",
        AuthError::Missing => "missing",
        AuthError::Unavailable(_) | AuthError::ProviderUnreachable | AuthError::StaleStandby => {
            "unavailable"
        }
        AuthError::Restricted { why, .. } => match why {
            Restriction::Suspended => "suspended",
            Restriction::Address => "address",
        },
        _ => "unknown",
    };
    metrics::counter!("lakeport_sharing_auth_failures_total", "reason" => reason).increment(1);
}
