//! `mc admin policy`.

use super::encrypted::{self, Password};
use super::{Error, Query};
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::{policies, user_groups, users};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use lakeport_admin_api::{PolicyDocument, UserGroupChange};
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ldap_dn};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) async fn put(
    admin: State<Admin>,
    caller: Caller,
    query: Query,
    body: Body<PolicyDocument>,
) -> Result<StatusCode, Error> {
    policies::put(admin, caller, query.subject("name"), HeaderMap::new(), body).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn remove(
    admin: State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<StatusCode, Error> {
    policies::remove(admin, caller, query.subject("name")).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn get(
    admin: State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<Json<Value>, Error> {
    let Json(policy) = policies::get(admin, caller, Path(query.one("name"))).await?;
    Ok(Json(match query.one("v").as_str() {
        "2" => {
            json!({ "PolicyName": policy.name, "Policy": policy.document, "UpdateDate": policy.updated_at })
        }
        _ => policy.document,
    }))
}

pub(super) async fn list(admin: State<Admin>, caller: Caller) -> Result<Json<Value>, Error> {
    let Json(list) = policies::list(admin, caller).await?;
    Ok(Json(list.policies.into_iter().map(|policy| (policy.name, policy.document)).collect()))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Association {
    pub(super) policies: Vec<String>,
    pub(super) user: String,
    pub(super) group: String,
}

impl Association {
    pub(super) fn response(&self, admin: &Admin, attaches: bool) -> Value {
        let field = if attaches { "policiesAttached" } else { "policiesDetached" };
        json!({ field: self.policies, "updatedAt": print_time(admin.gateway.clock().wall()) })
    }

    /// Changes the policies of its user or group.
    async fn edit(
        &self,
        admin: &Admin,
        caller: &Caller,
        change: &(dyn Fn(&mut Vec<String>) + Sync),
    ) -> Result<(), AdminError> {
        match (self.user.as_str(), self.group.as_str()) {
            ("", name) => {
                let mut group = user_groups::find(admin, name).await?;
                change(&mut group.policies);
                let headers =
                    HeaderMap::from_iter([(http::header::IF_MATCH, group.revision.into())]);
                let change = UserGroupChange {
                    policies: Some(group.policies),
                    ..UserGroupChange::default()
                };
                user_groups::change(admin, caller, name, &headers, change).await
            }
            (name, "") => {
                let changed = users::edit(admin, name, &|row| change(&mut row.policies)).await;
                lakeport_gateway::audit::detail(&format_args!(
                    "user={name} policies={}",
                    self.policies.join(",")
                ));
                changed
            }
            _ => Err(AdminError::invalid("name either a user or a group")),
        }
    }
}

pub(super) async fn attach(
    State(admin): State<Admin>,
    caller: Caller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Vec<u8>, Error> {
    associate(&admin, &caller, &headers, body, true).await
}

pub(super) async fn detach(
    State(admin): State<Admin>,
    caller: Caller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Vec<u8>, Error> {
    associate(&admin, &caller, &headers, body, false).await
}

async fn associate(
    admin: &Admin,
    caller: &Caller,
    headers: &HeaderMap,
    body: Bytes,
    attaches: bool,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    let password = Password::of(admin, caller, headers).await?;
    let wanted: Association = password.read(body).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    for name in &wanted.policies {
        view.policy(name)?.ok_or_else(|| AdminError::no_such("NoSuchPolicy", "policy", name))?;
    }
    let change = |held: &mut Vec<String>| {
        for name in &wanted.policies {
            held.retain(|other| other != name);
            held.extend(attaches.then(|| name.clone()));
        }
    };
    wanted.edit(admin, caller, &change).await?;
    Ok(password.write(admin, &wanted.response(admin, attaches)).await?)
}

/// The call of older clients, which names all policies.
pub(super) async fn replace(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<StatusCode, Error> {
    caller.authorize(&Resource::Server).await?;
    let policies = query
        .one("policyName")
        .split(',')
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    let mut wanted = Association { policies, ..Association::default() };
    match query.one("isGroup").as_str() {
        "true" => wanted.group = query.one("userOrGroup"),
        _ => wanted.user = query.one("userOrGroup"),
    }
    wanted.edit(&admin, &caller, &|held| held.clone_from(&wanted.policies)).await?;
    Ok(StatusCode::OK)
}

/// Who has which policies. Without parameters it lists all that are attached.
pub(super) async fn entities(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    caller.authorize_also(Action::ListGroups, &Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let holders = Holder::all(&view, |name| ldap_dn(name).is_none().then_some(name))?;
    let named = ["user", "group", "policy"].map(|name| query.all(name));
    encrypted::response(&admin, &caller, &headers, &mappings(&admin, &holders, &named)).await
}

/// A user or group.
#[derive(Default)]
pub(super) struct Holder {
    policies: Vec<String>,
    pub(super) groups: Vec<String>,
}

/// Users and groups, by the names that mc shows.
type Holders = [BTreeMap<String, Holder>; 2];

impl Holder {
    /// Those for whose stored name `shown` returns a name.
    pub(super) fn all(
        view: &ControlView,
        shown: fn(&str) -> Option<&str>,
    ) -> Result<Holders, AdminError> {
        let entry = |name: &str, policies: Vec<String>, groups: &[String]| {
            let groups =
                groups.iter().filter_map(|group| shown(group)).map(str::to_owned).collect();
            Some((shown(name)?.to_owned(), Self { policies, groups }))
        };
        let users = view.users(None, usize::MAX)?;
        let groups = view.groups(None, usize::MAX)?;
        Ok([
            users
                .into_iter()
                .filter_map(|user| entry(&user.name, user.policies, &user.groups))
                .collect(),
            groups
                .into_iter()
                .filter_map(|group| entry(&group.name, group.policies, &[]))
                .collect(),
        ])
    }
}

/// The policies of the named users and groups, and the holders of the named policies.
pub(super) fn mappings(admin: &Admin, all: &Holders, named: &[Vec<String>; 3]) -> Value {
    let [users, groups] = all;
    let [named_users, named_groups, named_policies] = named;
    let of_groups = |names: &[String]| -> Value {
        let named = groups
            .iter()
            .filter(|(name, group)| names.contains(name) && !group.policies.is_empty());
        named.map(|(name, group)| json!({ "group": name, "policies": group.policies })).collect()
    };
    let of_users = users.iter().filter(|(name, _)| named_users.contains(name));
    let of_users: Value = of_users.map(|(name, user)| json!({ "user": name, "policies": user.policies, "memberOfMappings": of_groups(&user.groups) })).collect();
    let mut holders: BTreeMap<&String, [Vec<&String>; 2]> = BTreeMap::new();
    for (kind, of_kind) in all.iter().enumerate() {
        for (name, holder) in of_kind {
            for policy in &holder.policies {
                holders.entry(policy).or_default()[kind].push(name);
            }
        }
    }
    let wants_all = named.iter().all(Vec::is_empty);
    holders.retain(|policy, _| wants_all || named_policies.contains(policy));
    let of_policies: Value = holders.iter().map(|(policy, [users, groups])| json!({ "policy": policy, "users": users, "groups": groups })).collect();
    json!({
        "timestamp": print_time(admin.gateway.clock().wall()),
        "userMappings": of_users,
        "groupMappings": of_groups(named_groups),
        "policyMappings": of_policies,
    })
}
