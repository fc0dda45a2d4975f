//! Policies: checked when they are put, so that a stored one can always be read.

use crate::condition::basis_seen;
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::{HeaderMap, StatusCode};
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::{Action, BUILT_IN_POLICIES, Policy};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{PolicyDocument, check_identity_name};
use lakeport_proto::control::{DeletePolicy, PutPolicy, command};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_POLICIES, list)
        .on(&api::GET_POLICY, get)
        .on(&api::PUT_POLICY, put)
        .on(&api::DELETE_POLICY, remove)
}

/// Policies of one list.
const LIST_MAX: usize = 10_000;

fn to_api(policy: &PolicyDocument) -> api::Policy {
    api::Policy {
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
    body: Body<api::PolicyDocument>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    check_identity_name(&name).map_err(|e| AdminError::invalid(format!("policy '{name}': {e}")))?;
    let document = std::str::from_utf8(body.bytes())
        .map_err(|_| AdminError::invalid("a policy document must be UTF-8"))?;
    let malformed = |error: lakeport_iam::Error| {
        AdminError::invalid(format!("policy '{name}' is invalid: {error}"))
    };
    let policy = Policy::parse(document).map_err(malformed)?;
    let there = admin.control(Freshness::Linearizable).await?.policy(&name)?;
    let there = there.filter(|policy| !policy.built_in);
    // Scripts put their policies at each start: one that was taken once is taken again.
    let is_policy = |stored: &PolicyDocument| {
        Policy::parse(&stored.document).is_ok_and(|stored| stored == policy)
    };
    let is_new = !there.as_ref().is_some_and(is_policy);
    if is_new {
        Policy::parse_new(document).map_err(malformed)?;
    }
    // Whoever has a policy that is changed has another one from then on.
    if there.is_some() {
        let attach = Action::AttachPolicy;
        caller.authorize_also(attach, &Resource::Server).await?;
    }
    if is_new {
        confirm_open_listings(document)?;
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

/// Requires a confirmation for a Deny that would hide a bucket's keys in MinIO, and does not here.
fn confirm_open_listings(document: &str) -> Result<(), AdminError> {
    let buckets = lakeport_iam::minio::listed_only_in_minio(document, "Deny");
    let sentences = Vec::from_iter(buckets.iter().map(|bucket| {
        format!(
            "Unlike in MinIO, \"{bucket}/*\" does not deny listing the bucket, so its keys stay visible. To deny that, add \
             the resource \"{bucket}\". To leave it, deny only actions on objects."
        )
    }));
    if sentences.is_empty() { Ok(()) } else { crate::request::confirm(sentences.join(" ")) }
}

pub(crate) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::Policy>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let policy = view.policy(&name)?.as_ref().map(to_api);
    let policy = policy.ok_or_else(|| AdminError::no_such("NoSuchPolicy", "policy", &name))?;
    Ok(Json(policy))
}

pub(crate) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::PolicyList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut policies = Vec::new();
    for built_in in BUILT_IN_POLICIES {
        let policy = view.policy(built_in.name)?.filter(|policy| policy.built_in);
        policies.extend(policy.as_ref().map(to_api));
    }
    policies.extend(view.policies(None, LIST_MAX)?.iter().map(to_api));
    Ok(Json(api::PolicyList { policies }))
}

pub(crate) async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let command = command::Kind::DeletePolicy(DeletePolicy { name: name.clone(), based_on: None });
    admin.propose(command, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
