//! Identity providers whose tokens give temporary credentials. They are asked who they are before they are
//! added, so that a wrong URL is reported to the person who typed it and not to the first user.

use crate::condition::basis_seen;
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, ProviderFound, Resource, check_jwks, role_arn};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{IdentityProvider, check_identity_name};
use lakeport_proto::control::{
    DeleteIdentityProvider, GroupPolicy, IdentityProviderRow, PutIdentityProvider, command,
};
use std::collections::BTreeMap;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_IDENTITY_PROVIDERS, list)
        .on(&api::GET_IDENTITY_PROVIDER, get)
        .on(&api::PUT_IDENTITY_PROVIDER, put)
        .on(&api::DELETE_IDENTITY_PROVIDER, remove)
}

/// The default claim that names policies, as in MinIO.
const POLICY_CLAIM: &str = "policy";

async fn put(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body<api::IdentityProviderSpec>,
) -> Result<Json<api::IdentityProvider>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    // Whoever signs tokens says who has which policies.
    let attach = Action::AttachPolicy;
    caller.authorize_also(attach, &Resource::Server).await?;
    check_identity_name(&name)
        .map_err(|e| AdminError::invalid(format!("identity provider '{name}': {e}")))?;
    let spec = body.parse()?;
    check_guards(&name, &spec)?;
    let view = admin.control(Freshness::Linearizable).await?;
    let there = view.identity_provider(&name)?;
    let seen = there.as_ref().map(|provider| provider.revision);
    let based_on = basis_seen(&headers, seen, &name)?;
    // An update never makes an existing provider grant more.
    let group_paths = there.as_ref().is_none_or(|there| there.group_paths);
    let mut row = row(&admin, name.clone(), spec, there).await?;
    row.group_paths = group_paths;
    let command =
        command::Kind::PutIdentityProvider(PutIdentityProvider { provider: Some(row), based_on });
    admin.propose(command, &name).await?;
    view_of(&admin, &name).await.map(Json)
}

/// Whoever adds a provider says what it may give, or to whom: nothing is open because it was forgotten.
fn check_guards(name: &str, spec: &api::IdentityProviderSpec) -> Result<(), AdminError> {
    let has_role = !spec.role_policies.is_empty();
    let has_groups = !spec.group_policies.is_empty();
    let (missing, remedy) = if has_groups && (has_role || !spec.allowed_policies.is_empty()) {
        (
            "group_policy can't be combined with allowed_policies or role_policy",
            "pass only group_policy=GROUP=POLICY, once for each group",
        )
    } else if spec.group_policies.values().any(Vec::is_empty) {
        ("a group has no policy", "list its policies, or leave the group out")
    } else if !has_role && !has_groups && spec.allowed_policies.is_empty() {
        (
            "allowed_policies is missing: the policies that its tokens may name",
            "pass allowed_policies=NAME,… (* is a wildcard); \"allowed_policies=*\" lets tokens name \
             every policy, consoleAdmin too",
        )
    } else if has_role && spec.subjects.is_empty() {
        (
            "subjects is missing: the identities that are granted role_policy",
            "pass subjects=PATTERN,… to match the sub claim, such as \"subjects=repo:acme/*\"; \
             \"subjects=*\" accepts every identity of the provider",
        )
    } else {
        return Ok(());
    };
    let message = format!("identity provider '{name}': {missing}");
    Err(AdminError::invalid(message).with_remedy(remedy))
}

/// The URL of a provider's discovery document, and its issuer. One that is known already may be down.
async fn locate(
    admin: &Admin,
    name: &str,
    spec: &api::IdentityProviderSpec,
    there: Option<&IdentityProvider>,
) -> Result<ProviderFound, AdminError> {
    let invalid = |why: &str| AdminError::invalid(format!("identity provider '{name}': {why}"));
    if !spec.jwks.is_empty() {
        check_jwks(&spec.jwks).map_err(|why| {
            invalid(why).with_remedy("pass the document at the provider's jwks_uri as jwks_file")
        })?;
        let issuer = match there {
            Some(there) if there.config_url == spec.config_url => &there.issuer,
            _ => &spec.config_url,
        };
        let config_url = spec.config_url.clone();
        let issuer = issuer.clone();
        return Ok(ProviderFound { config_url, issuer, access_token_issuer: None });
    }
    let known = there.filter(|there| there.config_url == spec.config_url && there.jwks.is_empty());
    let known = known.map(|known| ProviderFound {
        config_url: known.config_url.clone(),
        issuer: known.issuer.clone(),
        access_token_issuer: None,
    });
    match known {
        // Disabling one must not wait for its timeout.
        Some(known) if !spec.enabled => Ok(known),
        known => match (admin.gateway.find_provider(&spec.config_url).await, known) {
            (Ok(found), _) => Ok(found),
            (Err(_), Some(known)) => Ok(known),
            (Err(why), None) => Err(invalid(&why).with_remedy(
                "set config_url to the URL of the issuer or of its discovery document; it must be reachable from the \
                 server, if need be through --identity-proxy. Or pass its keys as jwks_file",
            )),
        },
    }
}

async fn row(
    admin: &Admin,
    name: String,
    spec: api::IdentityProviderSpec,
    there: Option<IdentityProvider>,
) -> Result<IdentityProviderRow, AdminError> {
    let ProviderFound { config_url, issuer, access_token_issuer } =
        locate(admin, &name, &spec, there.as_ref()).await?;
    // An update never makes a provider accept another kind of token.
    let access_token_issuer = match &there {
        Some(there) if there.issuer == issuer => there.access_token_issuer.clone(),
        _ => access_token_issuer.unwrap_or_default(),
    };
    let mut group_policies = Vec::new();
    for (group, policies) in spec.group_policies {
        group_policies.extend(
            policies.into_iter().map(|policy| GroupPolicy { group: group.clone(), policy }),
        );
    }
    let policy_claim = match (spec.policy_claim.as_str(), spec.role_policies.as_slice()) {
        ("", []) => POLICY_CLAIM.to_owned(),
        _ => spec.policy_claim,
    };
    // Credentials carry the id, and the names that the claim had: what another issuer gave, or by another
    // claim, or by a group that has lost a policy, is over.
    let id = there.filter(|there| {
        there.issuer == issuer
            && there.policy_claim == policy_claim
            && there.group_policies.is_empty() == group_policies.is_empty()
            && there.group_policies.iter().all(|pair| group_policies.contains(pair))
    });
    let id = id.map_or_else(|| admin.gateway.random().uuid_bytes(), |there| there.id.into_bytes());
    Ok(IdentityProviderRow {
        name,
        provider_id: Bytes::copy_from_slice(&id),
        enabled: spec.enabled,
        config_url,
        issuer,
        access_token_issuer,
        audiences: spec.client_ids,
        policy_claim,
        allowed_policies: spec.allowed_policies,
        role_policies: spec.role_policies,
        subjects: spec.subjects,
        group_policies,
        jwks: spec.jwks,
        description: spec.description,
        ..IdentityProviderRow::default()
    })
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::IdentityProvider>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    view_of(&admin, &name).await.map(Json)
}

async fn view_of(admin: &Admin, name: &str) -> Result<api::IdentityProvider, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    let provider = view.identity_provider(name)?.map(to_api);
    provider.ok_or_else(|| AdminError::no_such("NoSuchIdentityProvider", "identity provider", name))
}

fn to_api(provider: IdentityProvider) -> api::IdentityProvider {
    let mut group_policies = BTreeMap::<_, Vec<_>>::new();
    for pair in provider.group_policies {
        group_policies.entry(pair.group).or_default().push(pair.policy);
    }
    api::IdentityProvider {
        group_policies,
        jwks: provider.jwks,
        role_arn: role_arn(&provider.name),
        name: provider.name,
        enabled: provider.enabled,
        config_url: provider.config_url,
        issuer: provider.issuer,
        client_ids: provider.audiences,
        policy_claim: provider.policy_claim,
        allowed_policies: provider.allowed_policies,
        role_policies: provider.role_policies,
        subjects: provider.subjects,
        description: provider.description,
        created_at: print_time(provider.created),
        updated_at: print_time(provider.updated),
        revision: provider.revision,
    }
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::IdentityProviderList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let identity_providers = view.identity_providers()?.into_iter().map(to_api).collect();
    Ok(Json(api::IdentityProviderList { identity_providers }))
}

async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let command = command::Kind::DeleteIdentityProvider(DeleteIdentityProvider {
        name: name.clone(),
        based_on: None,
    });
    admin.propose(command, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
