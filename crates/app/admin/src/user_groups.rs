//! Groups of users. A group has policies; who is in it is stored with each user.

use crate::condition::basis_seen;
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use crate::table_access::words::grant_views;
use crate::users;
use axum::Json;
use axum::extract::{Path, State};
use http::{HeaderMap, StatusCode};
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Grantee, Group, check_holder_name, ldap_dn};
use lakeport_proto::control::{DeleteGroup, GroupRow, Names, PutGroup, UserRow, command};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_USER_GROUPS, list)
        .on(&api::GET_USER_GROUP, get)
        .on(&api::PUT_USER_GROUP, put)
        .on(&api::DELETE_USER_GROUP, remove)
}

/// Members that one request adds and removes, each with a command of its own.
const CHANGED_MEMBERS_MAX: usize = 1_000;

fn to_api(view: &ControlView, group: Group) -> Result<api::UserGroup, AdminError> {
    Ok(api::UserGroup {
        ldap_dn: group.dn().filter(|dn| Some(dn.as_str()) != ldap_dn(&group.name)),
        members: view.members(&group.name, None, usize::MAX)?,
        table_grants: grant_views(
            view,
            &[(Grantee::Group(group.name.clone()), group.table_grants)],
        )?,
        name: group.name,
        enabled: group.enabled,
        policies: group.policies,
        description: group.description,
        updated_at: print_time(group.updated),
        revision: group.revision,
    })
}

pub(crate) async fn find(admin: &Admin, name: &str) -> Result<api::UserGroup, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    to_api(
        &view,
        view.group(name)?.ok_or_else(|| AdminError::no_such("NoSuchGroup", "group", name))?,
    )
}

pub(crate) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::UserGroupList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let groups = view.groups(None, usize::MAX)?.into_iter().map(|group| to_api(&view, group));
    Ok(Json(api::UserGroupList { groups: groups.collect::<Result<_, _>>()? }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::UserGroup>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    find(&admin, &name).await.map(Json)
}

async fn put(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body<api::UserGroupChange>,
) -> Result<Json<api::UserGroup>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    change(&admin, &caller, &name, &headers, body.parse()?).await?;
    find(&admin, &name).await.map(Json)
}

/// A group as it is, or as a new one starts.
pub(crate) fn row_of(name: &str, group: Option<Group>) -> GroupRow {
    let (enabled, policies, description) = group
        .map_or((true, Vec::new(), String::new()), |group| {
            (group.enabled, group.policies, group.description)
        });
    GroupRow { name: name.to_owned(), enabled, policies, description, ..GroupRow::default() }
}

/// Authorises each part of a change, and applies it. Repeating one that failed half way completes it.
pub(crate) async fn change(
    admin: &Admin,
    caller: &Caller,
    name: &str,
    headers: &HeaderMap,
    change: api::UserGroupChange,
) -> Result<(), AdminError> {
    check_holder_name(name).map_err(|e| AdminError::invalid(format!("group '{name}': {e}")))?;
    let added = &change.add_members;
    let removed = &change.remove_members;
    if ldap_dn(name).is_some() && added.len() + removed.len() > 0 {
        let error =
            AdminError::invalid(format!("group '{name}' gets its members from the directory"));
        return Err(error.with_remedy("change them there"));
    }
    if added.len() + removed.len() > CHANGED_MEMBERS_MAX {
        return Err(AdminError::invalid(format!(
            "one request can add and remove at most {CHANGED_MEMBERS_MAX} members"
        )));
    }
    let view = admin.control(Freshness::Linearizable).await?;
    let there = view.group(name)?;
    let based_on = basis_seen(headers, there.as_ref().map(|group| group.revision), name)?;
    let before = row_of(name, there.clone());
    let after = GroupRow {
        enabled: change.enabled.unwrap_or(before.enabled),
        policies: change.policies.unwrap_or_else(|| before.policies.clone()),
        description: change.description.unwrap_or_else(|| before.description.clone()),
        ..before.clone()
    };
    let needed = [
        (Action::AddUserToGroup, there.is_none() || !added.is_empty()),
        (Action::RemoveUserFromGroup, !removed.is_empty()),
        (Action::AttachPolicy, after.policies != before.policies),
        (Action::EnableGroup, after.enabled && !before.enabled),
        (Action::DisableGroup, before.enabled && !after.enabled),
    ];
    for (action, _) in needed.into_iter().filter(|(_, is_needed)| *is_needed) {
        caller.authorize_also(action, &Resource::Server).await?;
    }
    for user in added.iter().chain(removed) {
        users::find(&view, user)?;
    }
    let mut expected = change.expected_members;
    if let Some(names) = &mut expected {
        names.sort();
        if *names != view.members(name, None, usize::MAX)? {
            return Err(AdminError::stale(&format!("group '{name}'"))
                .with_changes(vec!["its members have changed".to_owned()]));
        }
    }
    let expected_members = expected.map(|names| Names { names });
    drop(view);
    let detail = format!(
        "group={name} enabled={} policies={} added={} removed={}",
        after.enabled,
        after.policies.join(","),
        added.join(","),
        removed.join(",")
    );
    let applying = async {
        if there.is_none() || after != before || expected_members.is_some() {
            let group = Some(after);
            let put = command::Kind::PutGroup(PutGroup { group, based_on, expected_members });
            admin.propose(put, name).await?;
        }
        for user in added.iter().chain(removed) {
            let edit = |row: &mut UserRow| {
                row.groups.retain(|group| group != name);
                row.groups.extend((!removed.contains(user)).then(|| name.to_owned()));
                row.groups.sort();
            };
            users::edit(admin, user, &edit).await?;
        }
        Ok(())
    };
    let result = applying.await;
    audit::detail(&detail);
    result
}

pub(crate) async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize_also(Action::RemoveUserFromGroup, &Resource::Server).await?;
    let command = command::Kind::DeleteGroup(DeleteGroup { name: name.clone(), based_on: None });
    admin.propose(command, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
