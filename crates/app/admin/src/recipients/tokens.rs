//! Tokens of named recipients: create, list, rotate.

use super::access::{authorize_shares, granted_shares};
use super::activation::activation_url;
use super::views::{is_over, limits_row, profile, token_type};
use super::{bytes_of, find};
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::may_read_share;
use crate::tokens::{created_token, lifetime, token_id};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::StatusCode;
use lakeport_admin_api::{
    self as api, RecipientToken, RecipientTokenRequest, TokenList, TokenRotation, TokenType,
};
use lakeport_diagnostics::Code;
use lakeport_gateway::{AuthError, Caller, RecipientInfo, Resource, SecretKind, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Recipient, Token, TokenKind};
use lakeport_proto::control::{self as row, CreateToken, IssueToken, TokenSettings, command};
use lakeport_types::{ErrorClass, TimestampMs};
use std::time::Duration;
use uuid::Uuid;

/// A link outlasts a weekend.
const LINK_TTL: Duration = Duration::from_secs(72 * 3_600);
/// Links are left in mailboxes.
const LINK_TTL_MAX: Duration = Duration::from_secs(30 * 86_400);
/// Time for a recipient to install the new token.
const OVERLAP: Duration = Duration::from_secs(86_400);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_RECIPIENT_TOKEN, create)
        .on(&api::LIST_RECIPIENT_TOKENS, list)
        .on(&api::ROTATE_TOKEN, rotate)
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
    /// The token that it replaces, and the overlap.
    replaces: Option<(Uuid, Duration)>,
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

async fn rotate(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<TokenRotation>,
) -> Result<(StatusCode, Json<RecipientToken>), AdminError> {
    let (view, recipient) = admin.recipient_to_issue_for(&caller, &name).await?;
    // It also ends the old token.
    let action = Action::DeltaSharingDeleteToken;
    let resource = Resource::NamedRecipient(name);
    caller.authorize_also(action, &resource).await?;
    authorize_shares(&caller, action, &granted_shares(&view, recipient.id)?).await?;
    let request = body.parse_or_default()?;
    let now = view.now(admin.gateway.clock().wall());
    let tokens = view.tokens_of_recipient(recipient.id)?;
    let old = token_to_rotate(tokens, request.token_id.as_deref(), now)?;
    let overlap = match request.overlap.as_deref() {
        Some("0" | "0s" | "0m" | "0h" | "0d") => Duration::ZERO,
        text => lifetime(&admin, "overlap", text)?.unwrap_or(OVERLAP),
    };
    let old_ttl = old.expires.map(|end| end.0.saturating_sub(old.created.0));
    let old_ttl = old_ttl.map(|ms| Duration::from_secs(ms.div_ceil(1_000)));
    let wanted = Wanted {
        kind: old.kind,
        description: old.description,
        ttl: crate::tokens::within_maximum(
            &view,
            lifetime(&admin, "expires", request.expires.as_deref())?,
            old_ttl,
        )?,
        link_ttl: link_ttl(&admin, request.activation_link, request.link_expires.as_deref())?,
        limits: old.limits.into(),
        federation: None,
        not_after: None,
        replaces: Some((old.id, overlap)),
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
    /// Replaces the caller's own token. The new one expires when the old one would have: only the provider extends access.
    pub(super) async fn rotate_own(
        &self,
        caller: &Caller,
        own: &RecipientInfo,
        is_immediate: bool,
    ) -> Result<RecipientToken, AdminError> {
        let view = self.control(Freshness::Linearizable).await?;
        let found = view.recipient(own.recipient_id)?.filter(|recipient| !recipient.is_suspended);
        let (recipient, old) =
            found.zip(view.token(own.token_id)?).ok_or(AuthError::InvalidToken)?;
        if old.replaced_by.is_some() {
            return Err(AdminError::invalid("this token was already rotated")
                .with_remedy("use the new profile, or ask the provider for one"));
        }
        let wanted = Wanted {
            kind: old.kind,
            description: old.description,
            ttl: crate::tokens::within_maximum(&view, None, None)?,
            not_after: old.expires,
            link_ttl: None,
            limits: old.limits.into(),
            federation: None,
            replaces: Some((old.id, if is_immediate { Duration::ZERO } else { OVERLAP })),
        };
        self.issue(caller, recipient, wanted).await
    }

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
        let id = self.new_uuid();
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
        let (replaced, overlap) = wanted.replaces.unzip();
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
            }),
            recipient_revision: recipient.revision,
            replaces: replaced.map(bytes_of).unwrap_or_default(),
            overlap_ms: TimestampMs(0).plus(overlap.unwrap_or_default()).0,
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

/// The named token, or else the only one with a secret that was not rotated, preferring unexpired ones.
fn token_to_rotate(
    mut tokens: Vec<Token>,
    named: Option<&str>,
    now: TimestampMs,
) -> Result<Token, AdminError> {
    if let Some(text) = named {
        let id = token_id(text)?;
        let token = tokens.into_iter().find(|token| token.id == id);
        let token = token.ok_or_else(|| AdminError::no_such("NoSuchToken", "token", text))?;
        return match (token.kind, token.replaced_by) {
            (TokenKind::Oidc, _) => {
                Err(AdminError::invalid("an oidc token has no secret to rotate")
                    .with_remedy("create a new token, and remove this one"))
            }
            (_, Some(by)) => Err(AdminError::invalid("this token was already rotated")
                .with_remedy(format!("rotate its replacement, {by}, or remove this one"))),
            (_, None) => Ok(token),
        };
    }
    tokens.retain(|token| token.kind != TokenKind::Oidc && token.replaced_by.is_none());
    if tokens.iter().any(|token| !is_over(token, now)) {
        tokens.retain(|token| !is_over(token, now));
    }
    if tokens.len() > 1 {
        let ids: Vec<String> = tokens.iter().map(|token| token.id.to_string()).collect();
        return Err(AdminError::invalid("the recipient has several tokens")
            .with_remedy(format!("name the one to rotate: {}", ids.join(", "))));
    }
    tokens.pop().ok_or_else(|| {
        let message = "the recipient has no token to rotate";
        AdminError::new(ErrorClass::NotFound, "NoSuchToken", message)
            .with_remedy("create one with `lakeport recipient token create ALIAS/RECIPIENT`")
            .with_code(Code::NoTokenToRotate)
    })
}
