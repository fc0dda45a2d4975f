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
use lakeport_metadata::control::{
    ControlView, Group, User, ldap_dn, ldap_name, ldap_name_of_namesake, normalize_dn,
};
use lakeport_proto::control::{GroupRow, LdapGroup, PutGroup, command};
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

/// A user as the directory has them now, with their stored name.
pub(crate) async fn find_user(
    admin: &Admin,
    view: &ControlView,
    user: &str,
) -> Result<(String, LdapUser), AdminError> {
    admin.gateway.find_ldap_user(view, bare(user)).await?.ok_or_else(|| no_such_user(user))
}

/// The stored name of the user who was last found at a DN.
pub(crate) fn user_at(view: &ControlView, dn: &str) -> Result<Option<String>, AdminError> {
    let Some(dn) = normalize_dn(bare(dn)) else {
        return Ok(None);
    };
    let has_it = |user: &User| !user.is_missing() && user.dn().as_ref() == Some(&dn);
    let holder = match view.user(&ldap_name(&dn))?.filter(has_it) {
        None => view.find_ldap_user(has_it)?,
        named => named,
    };
    Ok(holder.map(|user| user.name))
}

/// The stored name for a name in a path. If no user has it, `ldap:DN` stands for the one who has moved to that DN.
pub(crate) fn stored_name(view: &ControlView, name: String) -> Result<String, AdminError> {
    if ldap_dn(&name).is_none() || view.user(&name)?.is_some() {
        return Ok(name);
    }
    Ok(user_at(view, &name)?.unwrap_or(name))
}

/// The user at a DN, or else the one who had it first.
fn stored_user(view: &ControlView, dn: &str) -> Result<Option<String>, AdminError> {
    let first = name_of(dn).map(|name| view.user(&name)).transpose()?.flatten();
    Ok(user_at(view, dn)?.or(first.map(|user| user.name)))
}

/// The stored name for a user name or DN. A known DN needs no directory, so access can be revoked during an outage.
pub(crate) async fn resolve_user(admin: &Admin, user: &str) -> Result<String, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    match stored_user(&view, user)? {
        _ if ldap_dn(user).is_some() && view.user(user)?.is_some() => Ok(user.to_owned()),
        Some(name) => Ok(name),
        None => Ok(find_user(admin, &view, user).await?.0),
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
        let Some((name, found)) = admin.gateway.find_ldap_user(&view, bare(user)).await? else {
            return stored_user(&view, user)?.ok_or_else(|| no_such_user(user));
        };
        if let Some(update) = admin.gateway.ldap_user_update(&view, &name, &found)? {
            propose(admin, update, user).await?;
        }
        Ok(name)
    };
    Box::pin(retry_if_stale(ATTEMPTS, attempt)).await
}

async fn get_user(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::LdapUser>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let (stored, found) = find_user(&admin, &view, &name).await?;
    let groups = if found.is_disabled {
        Vec::new()
    } else {
        admin.gateway.all_ldap_groups(&view, &found).await?
    };
    let mut policies: BTreeSet<String> =
        view.user(&stored)?.into_iter().flat_map(|user| user.policies).collect();
    for name in &found.groups {
        let group = view.group(name)?.filter(|group| group.enabled);
        policies.extend(group.into_iter().flat_map(|group| group.policies));
    }
    Ok(Json(api::LdapUser {
        enabled: !found.is_disabled,
        dn: found.dn,
        groups,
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
            let name = if change.attach.is_empty() {
                resolve_user(admin, &change.user).await?
            } else {
                register_user(admin, &change.user).await?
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

/// The stored name of a group, and its entry if the directory was asked. A known group needs no directory, so its policies
/// can be changed during an outage.
async fn resolve_group(
    admin: &Admin,
    view: &ControlView,
    dn: &str,
    is_adding: bool,
) -> Result<(String, Option<LdapGroup>), AdminError> {
    let unknown = || {
        AdminError::no_such("NoSuchGroup", "directory group", dn)
            .with_remedy("pass the full DN of a group below group_search_base_dn; an organisational unit is no group")
    };
    let name = name_of(dn).ok_or_else(unknown)?;
    let all = view.ldap_groups()?;
    let first = all.iter().find(|group| group.name == name);
    let present = all.iter().find(|group| {
        !group.is_missing() && group.has_permissions() && group.dn().as_deref() == Some(bare(&name))
    });
    // `ldap:DN` is a stored name, and a DN alone means the group that has it now.
    let known = if ldap_dn(dn).is_some() { first.or(present) } else { present.or(first) };
    let known = known.map(|group| (group.name.clone(), None));
    if let Some(known) = known.clone().filter(|_| !is_adding) {
        return Ok(known);
    }
    let entry = match admin.gateway.find_ldap_group(view, bare(dn)).await {
        Ok(Some(entry)) => entry,
        Ok(None) => return known.ok_or_else(unknown),
        Err(error) => return known.ok_or_else(|| error.into()),
    };
    let id_of =
        |group: &Group| group.ldap.clone().map(|entry| entry.entry_id).filter(|id| !id.is_empty());
    let name = match all.iter().find(|group| id_of(group).as_ref() == Some(&entry.entry_id)) {
        Some(same) => same.name.clone(),
        None if first.and_then(id_of).is_some() => {
            ldap_name_of_namesake(bare(&name), &entry.entry_id)
        }
        None => name,
    };
    Ok((name, Some(entry)))
}

/// The stored name of a group that is to get or lose a grant. One that is to get it is stored with its entry.
pub(crate) async fn group_for_grant(
    admin: &Admin,
    dn: &str,
    is_granting: bool,
) -> Result<String, AdminError> {
    let attempt = || async move {
        let view = admin.control(Freshness::Linearizable).await?;
        let (name, entry) = resolve_group(admin, &view, dn, is_granting).await?;
        let stored = view.group(&name)?;
        if is_granting && entry.is_some() && entry != stored.as_ref().and_then(|g| g.ldap.clone()) {
            let based_on = basis(stored.as_ref().map_or(0, |group| group.revision));
            let group = Some(GroupRow { ldap: entry, ..user_groups::row_of(&name, stored) });
            let put = PutGroup { group, based_on, expected_members: None };
            propose(admin, command::Kind::PutGroup(put), &name).await?;
        }
        Ok(name)
    };
    Box::pin(retry_if_stale(ATTEMPTS, attempt)).await
}

async fn change_group(
    admin: &Admin,
    change: &api::LdapPolicyChange,
) -> Result<api::LdapPolicies, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    let (name, entry) =
        resolve_group(admin, &view, &change.group, !change.attach.is_empty()).await?;
    let stored = view.group(&name)?;
    let entry =
        entry.filter(|entry| stored.as_ref().and_then(|group| group.ldap.as_ref()) != Some(entry));
    let is_bound = entry.is_some() && !change.attach.is_empty();
    let based_on = basis(stored.as_ref().map_or(0, |group| group.revision));
    let mut row = user_groups::row_of(&name, stored);
    let before = row.policies.clone();
    apply(change, &mut row.policies);
    let policies = row.policies.clone();
    if policies != before || is_bound {
        row.ldap = entry;
        propose(
            admin,
            command::Kind::PutGroup(PutGroup {
                group: Some(row),
                based_on,
                expected_members: None,
            }),
            &name,
        )
        .await?;
    }
    // Membership is recorded only for groups that have permissions.
    if (before.is_empty() || is_bound) && !policies.is_empty() {
        admin.sync_ldap().await;
    }
    Ok(api::LdapPolicies { name, policies })
}
