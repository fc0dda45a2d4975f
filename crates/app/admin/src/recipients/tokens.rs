//! Tokens of named recipients: create and list.

pub(super) mod rotation;

use super::access::{authorize_shares, granted_shares};
use super::activation::activation_url;
use super::views::{limits_row, profile, token_type};
use super::{bytes_of, find};
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::may_read_share;
use crate::tokens::{created_token, lifetime};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::StatusCode;
use lakeport_admin_api::{
    self as api, RecipientToken, RecipientTokenRequest, TokenList, TokenType,
};
use lakeport_gateway::{Caller, Resource, SecretKind, audit};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Recipient, TokenKind};
use lakeport_proto::control::{self as row, CreateToken, IssueToken, TokenSettings, command};
use lakeport_types::TimestampMs;
use std::time::Duration;
use uuid::Uuid;

/// A link outlasts a weekend.
const LINK_TTL: Duration = Duration::from_secs(72 * 3_600);
/// Links are left in mailboxes.
const LINK_TTL_MAX: Duration = Duration::from_secs(30 * 86_400);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_RECIPIENT_TOKEN, create)
        .on(&api::LIST_RECIPIENT_TOKENS, list)
        .on(&api::ROTATE_TOKEN, rotation::rotate)
}

struct Wanted {
    kind: TokenKind,
    description: String,
    ttl: Option<Duration>,
    /// It expires then at the latest.
    not_after: Option<TimestampMs>,
    link_ttl: Option<Duration>,
    limits: row::RateLimits,
    federation: Option<row::Federation>,
    replaces: Option<Replacement>,
}

#[derive(Clone, Copy)]
struct Replacement {
    old: Uuid,
    overlap: Duration,
    /// The unused token that an earlier rotation issued in place of `old`.
    superseded: Option<Uuid>,
}

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<RecipientTokenRequest>,
) -> Result<(StatusCode, Json<RecipientToken>), AdminError> {
    let (view, recipient) = admin.recipient_to_issue_for(&caller, &name).await?;
    let request = body.parse_or_default()?;
    let kind = match request.token_type {
        None | Some(TokenType::Bearer) => TokenKind::Bearer,
        Some(TokenType::Oauth) => TokenKind::Oauth,
        Some(TokenType::Oidc) => TokenKind::Oidc,
        Some(TokenType::Other(_)) => {
            return Err(AdminError::invalid("the type must be bearer, oauth or oidc"));
        }
    };
    let ttl = lifetime(&admin, "expires", request.expires.as_deref())?;
    let link_ttl = link_ttl(&admin, request.activation_link, request.link_expires.as_deref())?;
    let federation = match (kind, request.federation) {
        (TokenKind::Oidc, _) if link_ttl.is_some() => {
            let message = "an oidc token has no secret, and so no activation link";
            return Err(AdminError::invalid(message));
        }
        (TokenKind::Oidc, Some(policy)) => {
            let policy = admin.checked_federation(policy).await?;
            check_not_shadowed(&view, recipient.id, &policy, admin.gateway.clock().wall())?;
            Some(policy)
        }
        (TokenKind::Oidc, None) => {
            let message = "an oidc token needs an issuer, an audience and a subject";
            return Err(AdminError::invalid(message));
        }
        (_, Some(_)) => {
            let message = "an issuer, audience and subject need the type oidc";
            return Err(AdminError::invalid(message));
        }
        (_, None) => None,
    };
    let wanted = Wanted {
        kind,
        description: request.description,
        ttl: if kind == TokenKind::Oidc {
            ttl
        } else {
            crate::tokens::within_maximum(&view, ttl, None)?
        },
        link_ttl,
        limits: limits_row(request.limits),
        federation,
        not_after: None,
        replaces: None,
    };
    let issued = admin.issue(&caller, recipient, wanted).await?;
    Ok((StatusCode::CREATED, Json(issued)))
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<TokenList>, AdminError> {
    let resource = Resource::NamedRecipient(name.clone());
    caller.authorize(&resource).await?;
    let tokens = admin.current_recipient(&caller, &name).await?.tokens;
    Ok(Json(TokenList { tokens }))
}

impl Admin {
    /// A recipient whose shares the caller may all manage and read: whoever issues a token can use it.
    pub(crate) async fn recipient_to_issue_for(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<(ControlView, Recipient), AdminError> {
        let resource = Resource::NamedRecipient(name.to_owned());
        caller.authorize(&resource).await?;
        let view = self.control(Freshness::Linearizable).await?;
        let recipient = find(&view, name)?;
        let shares = granted_shares(&view, recipient.id)?;
        authorize_shares(caller, caller.action(), &shares).await?;
        for share in &shares {
            may_read_share(caller, &view, share).await?;
        }
        Ok((view, recipient))
    }

    async fn checked_federation(
        &self,
        policy: api::Federation,
    ) -> Result<row::Federation, AdminError> {
        let issuer = self.gateway.find_issuer(&policy.issuer).await;
        let (issuer, alias) = issuer.map_err(|why| {
            AdminError::invalid(format!("the issuer can't be used: {why}")).with_remedy(
                "give the iss claim of the recipient's tokens; every node must be able to fetch \
                 ISSUER/.well-known/openid-configuration",
            )
        })?;
        Ok(row::Federation {
            access_token_issuer: alias.unwrap_or_default(),
            issuer,
            audiences: policy.audiences,
            subject_claim: policy.subject_claim.unwrap_or_else(|| "sub".to_owned()),
            subjects: policy.subjects,
        })
    }

    /// The command is refused if the recipient has changed since the caller was authorised.
    async fn issue(
        &self,
        caller: &Caller,
        recipient: Recipient,
        wanted: Wanted,
    ) -> Result<RecipientToken, AdminError> {
        let name = recipient.name.unwrap_or_default();
        let id = self.new_token_id(&wanted.description, wanted.ttl);
        let now = self.gateway.clock().wall();
        let kind = wanted.kind.as_str();
        audit::detail(&format_args!("recipient={name} token={id} type={kind}"));
        // The secret of a federation policy is dropped, so its hash matches nothing.
        let secret = match (wanted.link_ttl, wanted.kind) {
            (Some(_), _) => SecretKind::Activation,
            (None, TokenKind::Bearer) => SecretKind::Bearer,
            (None, TokenKind::Oauth | TokenKind::Oidc) => SecretKind::Client,
        };
        let secret = secret.issue(self.gateway.random().as_ref());
        let link_ttl = wanted.link_ttl.map(|link| link.min(wanted.ttl.unwrap_or(link)));
        let end = |ttl: Option<Duration>| ttl.map_or(0, |ttl| now.plus(ttl).0);
        let replaced = wanted.replaces.map(|replacement| replacement.old);
        let overlap = wanted.replaces.map(|replacement| replacement.overlap);
        let superseded = wanted.replaces.and_then(|replacement| replacement.superseded);
        let command = command::Kind::IssueToken(IssueToken {
            token: Some(CreateToken {
                token_id: bytes_of(id),
                recipient_id: bytes_of(recipient.id),
                share_id: Bytes::new(),
                secret_hash: Bytes::copy_from_slice(&secret.hash),
                description: wanted.description,
                created_by: caller.principal.name(),
                expires_ms: wanted
                    .ttl
                    .map(|ttl| now.plus(ttl))
                    .into_iter()
                    .chain(wanted.not_after)
                    .min()
                    .map_or(0, |end| end.0),
            }),
            settings: Some(TokenSettings {
                kind: row::TokenKind::from(wanted.kind).into(),
                limits: Some(wanted.limits),
                federation: wanted.federation,
                link_expires_ms: end(link_ttl),
                ..TokenSettings::default()
            }),
            recipient_revision: recipient.revision,
            replaces: replaced.map(bytes_of).unwrap_or_default(),
            overlap_ms: TimestampMs(0).plus(overlap.unwrap_or_default()).0,
            supersedes: superseded.map(bytes_of).unwrap_or_default(),
        });
        let (outcome, widens) = self.propose_widening(command, &name).await?;
        let token = created_token(outcome)?;
        let view = self.control(Freshness::Linearizable).await?;
        let replaced = replaced.map(|id| view.token(id)).transpose()?.flatten();
        let is_guessed =
            recipient.endpoint.is_none() && self.gateway.named_endpoint(&view).is_none();
        let endpoint = recipient.endpoint.unwrap_or_else(|| caller.profile_endpoint(&view));
        let secret = secret.token.expose();
        let has_link = link_ttl.is_some();
        let mut profile = profile(&endpoint, &token, secret);
        // Tells clients that sign a person in which provider to use.
        if token.kind == TokenKind::Oidc {
            profile.endpoint = format!("{}/federation/{id}", profile.endpoint);
        }
        Ok(RecipientToken {
            token_id: id.to_string(),
            recipient: name,
            token_type: token_type(token.kind),
            expires_at: token.expires.map(print_time),
            token: (!has_link && token.kind == TokenKind::Bearer).then(|| secret.clone()),
            profile: (!has_link).then_some(profile),
            activation_url: has_link.then(|| activation_url(&endpoint, secret)),
            link_expires_at: token.link_expires.map(print_time),
            description: token.description,
            replaced: replaced.map(|old| self.token_view(&view, old)).transpose()?,
            superseded: superseded.map(|id| id.to_string()),
            guessed_endpoint: is_guessed.then_some(endpoint),
            widens,
        })
    }
}

/// The oldest matching policy decides, so a subject that another recipient's pattern matches would never get here.
fn check_not_shadowed(
    view: &ControlView,
    recipient: Uuid,
    policy: &row::Federation,
    now: TimestampMs,
) -> Result<(), AdminError> {
    let others = view.tokens_of_issuer(&policy.issuer)?.into_iter();
    let others = others.filter(|token| token.recipient != recipient && !token.is_expired(now));
    let is_shadowed = others.filter_map(|token| token.federation).any(|other| {
        other.subject_claim == policy.subject_claim
            && other.audiences.iter().any(|audience| policy.audiences.contains(audience))
            && policy.subjects.iter().any(|subject| other.allows_subject(subject))
    });
    if is_shadowed {
        Err(AdminError::invalid(
            "another recipient already accepts this issuer, audience and subject",
        )
        .with_remedy("use a different audience, or grant the shares to that recipient"))
    } else {
        Ok(())
    }
}

fn link_ttl(
    admin: &Admin,
    is_wanted: bool,
    text: Option<&str>,
) -> Result<Option<Duration>, AdminError> {
    match (is_wanted, lifetime(admin, "linkExpires", text)?) {
        (false, None) => Ok(None),
        (false, Some(_)) => Err(AdminError::invalid("linkExpires needs activationLink")),
        (true, Some(ttl)) if ttl > LINK_TTL_MAX => {
            Err(AdminError::invalid("an activation link can be valid for at most 30d"))
        }
        (true, ttl) => Ok(Some(ttl.unwrap_or(LINK_TTL))),
    }
}
