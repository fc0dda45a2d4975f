//! Tokens of shares: made once, seen once, ended at once.

use crate::error::AdminError;
use crate::json::{Body, print_profile_time, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::may_read_share;
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::StatusCode;
use lakeport_admin_api::{self as api, TokenIssued, TokenList, TokenView};
use lakeport_catalog::SHARES_BASE;
use lakeport_gateway::{Caller, Resource, issue_token};
use lakeport_metadata::Freshness;
use lakeport_proto::control::{CreateToken, RemoveToken, command};
use lakeport_types::{TimestampMs, parse_duration};
use uuid::Uuid;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_TOKEN, create)
        .on(&api::LIST_TOKENS, list)
        .on(&api::DELETE_TOKEN, remove)
}

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::TokenRequest>,
) -> Result<(StatusCode, Json<TokenIssued>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let request = body.parse_or_default()?;
    let expires = match request.expires.as_deref() {
        None | Some("") => None,
        Some(text) => {
            let life = parse_duration(text).map_err(|e| AdminError::invalid(e.to_string()))?;
            Some(admin.gateway.clock().wall().plus(life))
        }
    };
    let share = admin.share(&name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    may_read_share(&caller, &view, &share).await?;
    let issued = issue_token(admin.gateway.random().as_ref());
    let token_id = admin.new_uuid();
    let command = command::Kind::CreateToken(CreateToken {
        token_id: Bytes::copy_from_slice(token_id.as_bytes()),
        recipient_id: Bytes::copy_from_slice(admin.new_uuid().as_bytes()),
        share_id: Bytes::copy_from_slice(share.id.as_bytes()),
        secret_hash: Bytes::copy_from_slice(&issued.hash),
        description: request.description.clone(),
        created_by: caller.principal.name(),
        expires_ms: expires.map_or(0, |at| at.0),
    });
    admin.propose(command, &name).await?;
    let view = admin.control(Freshness::Confirmed).await?;
    let endpoint = caller.endpoint(&view);
    let is_guessed = admin.gateway.named_endpoint(&view).is_none();
    let token = issued.token.expose().clone();
    let answer = TokenIssued {
        token_id: token_id.to_string(),
        profile: profile(&endpoint, &token, expires),
        token,
        expires_at: expires.map(print_time),
        description: request.description,
        guessed_endpoint: is_guessed.then_some(endpoint),
    };
    Ok((StatusCode::CREATED, Json(answer)))
}

/// The file a recipient's client is given.
fn profile(endpoint: &str, token: &str, expires: Option<TimestampMs>) -> api::Profile {
    api::Profile {
        share_credentials_version: 1,
        endpoint: format!("{endpoint}/_delta-sharing/v1"),
        bearer_token: token.to_owned(),
        expiration_time: expires.map(print_profile_time),
        // For clients that know Iceberg and not Delta Sharing. They add the version themselves.
        iceberg_endpoint: Some(format!("{endpoint}{SHARES_BASE}")),
        ..api::Profile::default()
    }
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<TokenList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let share = admin.share(&name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let now = view.now(admin.gateway.clock().wall());
    let tokens = view
        .tokens_of_share(share.id)?
        .into_iter()
        .map(|token| TokenView {
            token_id: token.id.to_string(),
            expired: token.is_expired(now),
            description: token.description,
            share_id: share.id.to_string(),
            share_name: share.name.clone(),
            created_at: print_time(token.created),
            expires_at: token.expires.map(print_time),
        })
        .collect();
    Ok(Json(TokenList { tokens }))
}

async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let token_id: Uuid = id
        .parse()
        .map_err(|_| AdminError::invalid(format!("'{id}' is not a token ID: expected a UUID")))?;
    let command = command::Kind::RemoveToken(RemoveToken {
        token_id: Bytes::copy_from_slice(token_id.as_bytes()),
    });
    admin.propose(command, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
