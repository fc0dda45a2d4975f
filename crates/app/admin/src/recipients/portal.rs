//! What a recipient may see and do of its own account, with its own token. Nothing here takes a name or an ID.

use crate::error::{AdminError, auth_error};
use crate::json::{Body, print_time};
use crate::router::Admin;
use axum::extract::State;
use axum::routing::MethodFilter;
use axum::{Json, Router};
use lakeport_admin_api::{AuditEvent, AuditQuery, Profile};
use lakeport_audit::Filter;
use lakeport_fair_queue::{FairQueue, Party};
use lakeport_gateway::{
    AuthError, Caller, PORTAL, Principal, Proof, RecipientInfo, Resource, Routes,
};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_settings::{AUDIT_ENABLED, SHARING_PROVIDER_NAME};
use lakeport_types::ErrorClass;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Each reads the audit log of every node, so recipients take turns.
static SEARCHES: LazyLock<FairQueue> = LazyLock::new(|| FairQueue::new("portal_usage_searches", 1));
const SEARCH_WAIT: Duration = Duration::from_secs(20);

pub(crate) fn routes(admin: Admin) -> Router {
    let path = |name| format!("{PORTAL}/api/{name}");
    Routes::new(Arc::clone(&admin.gateway), Proof::Bearer, auth_error)
        .on(MethodFilter::GET, &path("account"), Action::SharingListShares, account)
        .on(MethodFilter::GET, &path("usage"), Action::SharingListShares, usage)
        .on(MethodFilter::POST, &path("rotate"), Action::SharingRotateToken, rotate)
        .on(MethodFilter::POST, &path("end-overlap"), Action::SharingRotateToken, end_overlap)
        .with_state(admin)
}

fn recipient_of(caller: &Caller) -> Result<&RecipientInfo, AdminError> {
    match &caller.principal {
        Principal::Recipient(recipient) => Ok(recipient),
        _ => Err(AuthError::InvalidToken.into()),
    }
}

async fn account(State(admin): State<Admin>, caller: Caller) -> Result<Json<Value>, AdminError> {
    let recipient = recipient_of(&caller)?;
    let view = admin.control(Freshness::Linearizable).await?;
    let token = view.token(recipient.token_id)?.ok_or(AuthError::InvalidToken)?;
    let may_rotate = caller.allows_also(Action::SharingRotateToken, &Resource::Server).await?;
    let tokens = admin.tokens_with_uses(&view, token.recipient)?;
    let previous = tokens.in_overlap_with(token.id).and_then(|old| old.expires);
    Ok(Json(json!({
        "provider": SHARING_PROVIDER_NAME.get(&view),
        "recipient": recipient.recipient_name,
        "endpoint": caller.endpoint(&view),
        "type": token.kind.as_str(),
        "expiresAt": token.expires.map(print_time),
        "replaced": token.is_replaced(),
        "awaitsLink": token.pending_overlap.is_some(),
        "previousExpiresAt": previous.map(print_time),
        "vendsCredentials": admin.gateway.may_vend(&caller.context()),
        "mayRotate": may_rotate && tokens.is_rotatable(token.id, &caller.principal.name()),
        "mayEndOverlap": may_rotate,
    })))
}

/// Of the last seven days. The rows of the audit log also have sources and addresses, which stay here.
async fn usage(State(admin): State<Admin>, caller: Caller) -> Result<Json<Value>, AdminError> {
    let recipient = recipient_of(&caller)?;
    // With claims, one recipient stands for tenants that must not learn of each other.
    if recipient.subject.is_some() {
        return Err(AdminError::new(
            ErrorClass::Forbidden,
            "AccessDenied",
            "usage is not shown for a token of an identity provider",
        ));
    }
    let query = AuditQuery {
        since: Some("7d".to_owned()),
        events: vec![AuditEvent::Query, AuditEvent::Read],
        recipient: Some(
            recipient
                .recipient_name
                .as_ref()
                .map_or(recipient.token_id, |_| recipient.recipient_id)
                .to_string(),
        ),
        ..AuditQuery::default()
    };
    let _turn = tokio::time::timeout(SEARCH_WAIT, SEARCHES.acquire(&Party::current(), 1))
        .await
        .map_err(|_| AdminError::unavailable("the server is busy"))?;
    let filter =
        Filter::new(query, admin.gateway.clock().wall().0).map_err(AdminError::internal)?;
    let view = admin.control(Freshness::Confirmed).await?;
    let (rows, warnings) = admin.audit.summarize(&view, filter, None).await?;
    let tables = rows.iter().filter(|row| row.queries + row.reads > 0).map(|row| {
        json!({"share": row.share, "schema": row.schema, "name": row.table, "queries": row.queries, "bytes": row.bytes, "lastAt": row.last_at})
    });
    Ok(Json(
        json!({"tables": Vec::from_iter(tables), "complete": warnings.is_empty() && AUDIT_ENABLED.get(&view)}),
    ))
}

/// A rotation has no options. The new token ends the old one, so that a lost response locks nobody out.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rotation {}

async fn authorize_rotation(caller: &Caller) -> Result<&RecipientInfo, AdminError> {
    caller.authorize(&Resource::Server).await.map_err(|denied| {
        AdminError::from(denied).with_remedy("ask the provider for a new profile")
    })?;
    recipient_of(caller)
}

async fn rotate(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<Rotation>,
) -> Result<Json<Option<Profile>>, AdminError> {
    let own = authorize_rotation(&caller).await?;
    body.parse_or_default()?;
    Ok(Json(admin.rotate_own(&caller, own).await?.profile))
}

async fn end_overlap(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<Value>, AdminError> {
    admin.end_overlap(authorize_rotation(&caller).await?).await?;
    Ok(Json(json!({})))
}
