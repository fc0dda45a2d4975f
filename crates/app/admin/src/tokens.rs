//! Tokens of single shares, and what can be done to any token by its ID.

use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::recipients::access::{authorize_shares, granted_shares};
use crate::recipients::bytes_of;
use crate::recipients::views::{limits_row, profile};
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::{authorize_on_share, may_read_share};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::StatusCode;
use lakeport_admin_api::{self as api, TokenChange, TokenIssued, TokenList, TokenView};
use lakeport_diagnostics::Code;
use lakeport_doctor::{TOKEN_DESCRIPTION, TOKEN_TTL};
use lakeport_gateway::{Caller, Resource, audit, issue_token};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Token};
use lakeport_proto::control::{
    CreateToken, IssueToken, RemoveToken, TokenSettings, UpdateToken, command, outcome,
};
use lakeport_settings::SHARING_MAX_TOKEN_LIFETIME;
use lakeport_settings::parse::interval_text;
use lakeport_types::parse_duration;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_TOKEN, create)
        .on(&api::LIST_TOKENS, list)
        .on(&api::GET_TOKEN, get)
        .on(&api::UPDATE_TOKEN, update)
        .on(&api::DELETE_TOKEN, remove)
}

impl Admin {
    /// The ID of a new token. That of the doctor's temporary token is marked, so that its requests are no usage.
    pub(crate) fn new_token_id(&self, description: &str, ttl: Option<Duration>) -> Uuid {
        let is_doctors =
            description == TOKEN_DESCRIPTION && ttl.is_some_and(|ttl| ttl <= TOKEN_TTL);
        let id = self.new_uuid();
        if is_doctors { audit::doctor_token_id(id) } else { id }
    }
}

/// The lifetime of a new token with a secret. `inherited` is that of the token which it replaces.
pub(crate) fn within_maximum(
    view: &ControlView,
    requested: Option<Duration>,
    inherited: Option<Duration>,
) -> Result<Option<Duration>, AdminError> {
    let max = SHARING_MAX_TOKEN_LIFETIME.try_get(view)?;
    if let Some(max) = max.filter(|max| requested > Some(*max)) {
        let max = interval_text(max.as_secs());
        let error = AdminError::invalid(format!("a token can be valid for at most {max}"));
        return Err(error
            .with_remedy(format!(
                "pass `--expires {max}`, or raise delta_sharing.max_token_lifetime"
            ))
            .with_code(Code::LifetimeTooLong { max: &max }));
    }
    Ok(requested.or(inherited).into_iter().chain(max).min())
}

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::TokenRequest>,
) -> Result<(StatusCode, Json<TokenIssued>), AdminError> {
    authorize_on_share(&caller, &name).await?;
    let request = body.parse_or_default()?;
    let ttl = lifetime(&admin, "expires", request.expires.as_deref())?;
    let share = admin.share(&name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    may_read_share(&caller, &view, &share).await?;
    let ttl = within_maximum(&view, ttl, None)?;
    let issued = issue_token(admin.gateway.random().as_ref());
    let id = admin.new_token_id(&request.description, ttl);
    audit::detail(&format_args!("token={id}"));
    let token = CreateToken {
        token_id: bytes_of(id),
        recipient_id: bytes_of(admin.new_uuid()),
        share_id: bytes_of(share.id),
        secret_hash: Bytes::copy_from_slice(&issued.hash),
        description: request.description,
        created_by: caller.principal.name(),
        expires_ms: ttl.map_or(0, |ttl| admin.gateway.clock().wall().plus(ttl).0),
    };
    let command = if request.limits.is_empty() {
        command::Kind::CreateToken(token)
    } else {
        command::Kind::IssueToken(IssueToken {
            token: Some(token),
            settings: Some(TokenSettings {
                limits: Some(limits_row(request.limits)),
                ..TokenSettings::default()
            }),
            ..IssueToken::default()
        })
    };
    let (outcome, widens) = admin.propose_widening(command, &name).await?;
    let token = created_token(outcome)?;
    let view = admin.control(Freshness::Confirmed).await?;
    let endpoint = caller.profile_endpoint(&view);
    let is_guessed = admin.gateway.named_endpoint(&view).is_none();
    let secret = issued.token.expose();
    let answer = TokenIssued {
        token_id: id.to_string(),
        profile: profile(&endpoint, &token, secret),
        token: secret.clone(),
        expires_at: token.expires.map(print_time),
        description: token.description,
        guessed_endpoint: is_guessed.then_some(endpoint),
        widens,
    };
    Ok((StatusCode::CREATED, Json(answer)))
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<TokenList>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let share = admin.share(&name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut tokens = Vec::new();
    for token in view.tokens_of_share(share.id)? {
        tokens.push(TokenView {
            share_id: share.id.to_string(),
            share_name: share.name.clone(),
            ..admin.token_view(&view, token)?
        });
    }
    Ok(Json(TokenList { tokens }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<TokenView>, AdminError> {
    let (view, token) = admin.managed_token(&caller, &id).await?;
    admin.token_view(&view, token).map(Json)
}

async fn update(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
    body: Body<TokenChange>,
) -> Result<Json<TokenView>, AdminError> {
    let (view, token) = admin.managed_token(&caller, &id).await?;
    let change = body.parse()?;
    crate::condition::require(&admin, &caller, change.based_on).await?;
    let command = command::Kind::UpdateToken(UpdateToken {
        token_id: bytes_of(token.id),
        based_on_revision: token.revision,
        description: change.description.unwrap_or(token.description),
        limits: Some(change.limits.map_or(token.limits.into(), limits_row)),
    });
    let token = created_token(admin.propose(command, &id).await?)?;
    admin.token_view(&view, token).map(Json)
}

async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    let (_, token) = admin.managed_token(&caller, &id).await?;
    let token_id = bytes_of(token.id);
    let command = command::Kind::RemoveToken(RemoveToken { token_id });
    admin.propose(command, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}

impl Admin {
    /// A token, if the caller has the route's permission on its recipient and on every share that it opens.
    async fn managed_token(
        &self,
        caller: &Caller,
        id: &str,
    ) -> Result<(ControlView, Token), AdminError> {
        if !caller.allows(&Resource::SomeRecipient).await? {
            caller.authorize(&Resource::SomeShare).await?;
        }
        let view = self.control(Freshness::Linearizable).await?;
        let token = view.token(token_id(id)?)?;
        let token = token.ok_or_else(|| AdminError::no_such("NoSuchToken", "token", id))?;
        if let Some(name) = view.recipient(token.recipient)?.and_then(|r| r.name) {
            audit::detail(&format_args!("recipient={name} token={id}"));
            caller.authorize(&Resource::NamedRecipient(name)).await?;
        }
        let shares = granted_shares(&view, token.recipient)?;
        if let [only] = shares.as_slice() {
            audit::share(&only.name);
        }
        authorize_shares(caller, caller.action(), &shares).await?;
        Ok((view, token))
    }
}

pub(crate) fn token_id(text: &str) -> Result<Uuid, AdminError> {
    text.parse()
        .map_err(|_| AdminError::invalid(format!("'{text}' is not a token ID: expected a UUID")))
}

/// Reads a field that has a duration or an end in RFC 3339, and may be omitted or empty.
pub(crate) fn lifetime(
    admin: &Admin,
    field: &str,
    text: Option<&str>,
) -> Result<Option<Duration>, AdminError> {
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let Ok(end) = OffsetDateTime::parse(text, &Rfc3339) else {
        let ttl = parse_duration(text).map(Some);
        return ttl.map_err(|e| AdminError::invalid(format!("{field}: {e}")));
    };
    // A later end could round into a year that RFC 3339 can't express.
    let end = end.min(time::macros::datetime!(9999-12-31 0:00 UTC));
    let end_ms = u64::try_from(end.unix_timestamp()).unwrap_or(0) * 1_000;
    match end_ms.saturating_sub(admin.gateway.clock().wall().0) {
        0 => Err(AdminError::invalid(format!("{field}: {text} is in the past"))
            .with_remedy("choose a later date, or a duration such as 90d")),
        left => Ok(Some(Duration::from_millis(left))),
    }
}

pub(crate) fn created_token(outcome: outcome::Kind) -> Result<Token, AdminError> {
    let token = match outcome {
        outcome::Kind::Token(row) => Token::try_from(row).ok(),
        _ => None,
    };
    token.ok_or_else(|| AdminError::internal("the control plane did not return the token"))
}
