//! The users and groups of the LDAP directory, and their policies. They are stored like local ones, named `ldap:DN`.

pub(crate) mod config;

use crate::condition::{basis, retry_if_stale};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use crate::{user_groups, users};
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, LdapUser, Resource, audit};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ldap_dn, ldap_name, normalize_dn};
use lakeport_proto::control::{PutGroup, command};
use std::collections::BTreeSet;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GET_LDAP, config::get)
        .on(&api::PUT_LDAP, config::put)
        .on(&api::DELETE_LDAP, config::remove)
        .on(&api::GET_LDAP_USER, get_user)
        .on(&api::CHANGE_LDAP_POLICIES, post_policies)
        .on(&api::SYNC_LDAP, sync)
}

/// Attempts of a change that sign-ins or the periodic check keep overtaking.
const ATTEMPTS: usize = 8;

/// Removes the prefix `ldap:`, if there is one.
pub(crate) fn bare(name: &str) -> &str {
    ldap_dn(name).unwrap_or(name)
}

/// The stored name for a DN, however that is spelt.
pub(crate) fn name_of(dn: &str) -> Option<String> {
    normalize_dn(bare(dn)).map(|dn| ldap_name(&dn))
}

fn no_such_user(user: &str) -> AdminError {
    AdminError::no_such("NoSuchUser", "directory user", bare(user)).with_remedy(
        "pass a user name or DN that user_dn_search_filter finds below user_dn_search_base_dn",
    )
}

pub(crate) async fn find_user(admin: &Admin, user: &str) -> Result<LdapUser, AdminError> {
    admin.gateway.find_ldap_user(bare(user)).await?.ok_or_else(|| no_such_user(user))
}

async fn stored_user(admin: &Admin, dn: &str) -> Result<Option<String>, AdminError> {
    let Some(name) = name_of(dn) else {
        return Ok(None);
    };
    Ok(admin.control(Freshness::Linearizable).await?.user(&name)?.map(|_| name))
}

/// The stored name for a user name or DN. A known DN needs no directory, so access can be revoked during an outage.
pub(crate) async fn resolve_user(admin: &Admin, user: &str) -> Result<String, AdminError> {
    match stored_user(admin, user).await? {
        Some(name) => Ok(name),
        None => Ok(ldap_name(&find_user(admin, user).await?.dn)),
    }
}

/// A row that another request has just created is a reason to try again.
async fn propose(admin: &Admin, put: command::Kind, name: &str) -> Result<(), AdminError> {
    match admin.propose(put, name).await {
        Err(error) if error.body().code == "AlreadyExists" => Err(AdminError::stale(name)),
        result => result.map(drop),
    }
}

/// Creates or refreshes a user's row from the directory, and returns its name. A stored user may be missing there.
pub(crate) async fn register_user(admin: &Admin, user: &str) -> Result<String, AdminError> {
    let attempt = || async move {
        // The row is read first, so that an old response of the directory can't undo a newer suspension.
        let view = admin.control(Freshness::Linearizable).await?;
        let Some(found) = admin.gateway.find_ldap_user(bare(user)).await? else {
            return stored_user(admin, user).await?.ok_or_else(|| no_such_user(user));
        };
        if let Some(update) = admin.gateway.ldap_user_update(&view, &found)? {
            propose(admin, update, user).await?;
        }
        Ok(ldap_name(&found.dn))
    };
    Box::pin(retry_if_stale(ATTEMPTS, attempt)).await
}

async fn get_user(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::LdapUser>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let found = find_user(&admin, &name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut policies: BTreeSet<String> =
        view.user(&ldap_name(&found.dn))?.into_iter().flat_map(|user| user.policies).collect();
    for dn in &found.groups {
        let group = view.group(&ldap_name(dn))?.filter(|group| group.enabled);
        policies.extend(group.into_iter().flat_map(|group| group.policies));
    }
    Ok(Json(api::LdapUser {
        enabled: !found.is_disabled,
        dn: found.dn,
        groups: found.groups,
        policies: policies.into_iter().collect(),
    }))
}

async fn sync(State(admin): State<Admin>, caller: Caller) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.try_sync_ldap().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn post_policies(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::LdapPolicyChange>,
) -> Result<Json<api::LdapPolicies>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    change_policies(&admin, &body.parse()?).await.map(Json)
}

fn apply(change: &api::LdapPolicyChange, held: &mut Vec<String>) {
    held.extend_from_slice(&change.attach);
    held.retain(|policy| !change.detach.contains(policy));
    held.sort();
    held.dedup();
}

/// The caller has authorised it.
pub(crate) async fn change_policies(
    admin: &Admin,
    change: &api::LdapPolicyChange,
) -> Result<api::LdapPolicies, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    for name in change.attach.iter().chain(&change.detach) {
        view.policy(name)?.ok_or_else(|| AdminError::no_such("NoSuchPolicy", "policy", name))?;
    }
    drop(view);
    let changed = match (change.user.is_empty(), change.group.is_empty()) {
        (false, true) => {
            let name = match change.attach.is_empty() {
                true => resolve_user(admin, &change.user).await?,
                false => register_user(admin, &change.user).await?,
            };
            users::edit(admin, &name, &|row| apply(change, &mut row.policies)).await?;
            let user = users::find(&admin.control(Freshness::Linearizable).await?, &name)?;
            api::LdapPolicies { name, policies: user.policies }
        }
        (true, false) => Box::pin(retry_if_stale(ATTEMPTS, || change_group(admin, change))).await?,
        _ => return Err(AdminError::invalid("name either a user or a group")),
    };
    audit::detail(&format_args!("{} policies={}", changed.name, changed.policies.join(",")));
    Ok(changed)
}

async fn change_group(
    admin: &Admin,
    change: &api::LdapPolicyChange,
) -> Result<api::LdapPolicies, AdminError> {
    let unknown = || {
        AdminError::no_such("NoSuchGroup", "directory group", &change.group)
            .with_remedy("pass the full DN of a group below group_search_base_dn")
    };
    let name = name_of(&change.group).ok_or_else(unknown)?;
    let stored = admin.control(Freshness::Linearizable).await?.group(&name)?;
    if stored.is_none() && !admin.gateway.ldap_group_exists(bare(&name)).await? {
        return Err(unknown());
    }
    let based_on = basis(stored.as_ref().map_or(0, |group| group.revision));
    let mut row = user_groups::row_of(&name, stored);
    let before = row.policies.clone();
    apply(change, &mut row.policies);
    let policies = row.policies.clone();
    if policies != before {
        propose(admin, command::Kind::PutGroup(PutGroup { group: Some(row), based_on }), &name)
            .await?;
    }
    // Membership is recorded only for groups that have policies.
    if before.is_empty() && !policies.is_empty() {
        admin.sync_ldap().await;
    }
    Ok(api::LdapPolicies { name, policies })
}
