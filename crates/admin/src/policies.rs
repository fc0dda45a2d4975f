//! Policies: checked when they are put, so that a stored one can always be read.

use crate::condition::basis_seen;
use crate::error::AdminError;
use crate::json::print_time;
use crate::router::Admin;
use crate::schema::{Kind, Schema};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::{Action, BUILT_IN_POLICIES, Policy};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{PolicyDocument, check_identity_name};
use lakeport_proto::control::{DeletePolicy, PutPolicy, command};
use serde::Serialize;

/// Policies of one list.
const LIST_MAX: usize = 10_000;

/// A policy as it is shown.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PolicyView {
    name: String,
    built_in: bool,
    document: serde_json::Value,
    /// For `if-match` of a change; 0 for a built-in one.
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    updated_at: Option<String>,
}

pub(crate) const POLICY: Schema = Schema {
    name: "Policy",
    fields: &[
        ("name", Kind::Text),
        ("builtIn", Kind::Flag),
        ("document", Kind::One(&DOCUMENT)),
        ("revision", Kind::Number),
        ("updatedAt?", Kind::Text),
    ],
};

pub(crate) const POLICIES: Schema = Schema {
    name: "PolicyList",
    fields: &[("policies", Kind::Many(&POLICY))],
};

/// As AWS writes it.
pub(crate) const DOCUMENT: Schema = Schema {
    name: "PolicyDocument",
    fields: &[
        ("Version?", Kind::Text),
        ("Id?", Kind::Text),
        ("Statement", Kind::Any),
    ],
};

fn shown(policy: &PolicyDocument) -> PolicyView {
    PolicyView {
        name: policy.name.clone(),
        built_in: policy.built_in,
        revision: policy.revision,
        document: serde_json::from_str(&policy.document).unwrap_or_default(),
        updated_at: (!policy.built_in).then(|| print_time(policy.updated)),
    }
}

pub(crate) async fn put(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    check_identity_name(&name).map_err(|e| AdminError::invalid(format!("policy '{name}': {e}")))?;
    let document = std::str::from_utf8(&body)
        .map_err(|_| AdminError::invalid("a policy document must be UTF-8"))?;
    let malformed = |error: lakeport_iam::Error| {
        AdminError::invalid(format!("policy '{name}' is invalid: {error}"))
    };
    let policy = Policy::parse(document).map_err(malformed)?;
    let there = admin
        .control(Freshness::Linearizable)
        .await?
        .policy(&name)?;
    let there = there.filter(|policy| !policy.built_in);
    // Scripts put their policies at each start: one that was taken once is taken again.
    let is_policy = |stored: &PolicyDocument| {
        Policy::parse(&stored.document).is_ok_and(|stored| stored == policy)
    };
    if !there.as_ref().is_some_and(is_policy) {
        Policy::parse_new(document).map_err(malformed)?;
    }
    // Whoever has a policy that is changed has another one from then on.
    if there.is_some() {
        let attach = Action::AttachPolicy;
        caller.authorize_also(attach, &Resource::Server).await?;
    }
    let seen = there.map(|policy| policy.revision);
    let command = command::Kind::PutPolicy(PutPolicy {
        name: name.clone(),
        document: document.to_owned(),
        based_on: basis_seen(&headers, seen, &name)?,
    });
    admin.propose(command, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<PolicyView>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let policy = view.policy(&name)?.as_ref().map(shown);
    let policy = policy.ok_or_else(|| AdminError::no_such("NoSuchPolicy", "policy", &name))?;
    Ok(Json(policy))
}

pub(crate) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<serde_json::Value>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut policies = Vec::new();
    for built_in in BUILT_IN_POLICIES {
        let policy = view.policy(built_in.name)?.filter(|policy| policy.built_in);
        policies.extend(policy.as_ref().map(shown));
    }
    policies.extend(view.policies(None, LIST_MAX)?.iter().map(shown));
    Ok(Json(serde_json::json!({ "policies": policies })))
}

pub(crate) async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let command = command::Kind::DeletePolicy(DeletePolicy {
        name: name.clone(),
        based_on: None,
    });
    admin.propose(command, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
