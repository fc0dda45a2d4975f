//! The part of MinIO's admin API that `mc admin info|user|group|policy|accesskey`, `mc idp ldap` and `mc quota` use.
//!
//! It changes the same state with the same permissions as Lakeport's own API. Every other call gets an error that names the
//! `lakeport` command for it.

mod access_keys;
mod encrypted;
mod groups;
mod info;
mod ldap;
mod policies;
mod users;

use crate::buckets;
use crate::error::{AdminError, of_auth};
use crate::router::Admin;
use axum::extract::{FromRequestParts, Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, any};
use axum::{Json, Router};
use bytes::Bytes;
use http::request::Parts;
use http::{StatusCode, Uri};
use lakeport_gateway::{Caller, Proof, Routes, audit};
use lakeport_iam::Action as A;
use lakeport_types::ErrorClass;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;

/// Words in the path of a call that is not implemented, with what to use instead.
const REPLACEMENTS: [(&str, &str); 17] = [
    ("revoke-tokens", "lakeport admin user update --disable"),
    ("/kms/", "lakeport admin kms"),
    ("idp", "lakeport admin idp"),
    ("heal", "lakeport admin heal"),
    ("config", "lakeport admin config"),
    ("pools", "lakeport admin node decommission"),
    ("rebalance", "lakeport admin job"),
    ("job", "lakeport admin job"),
    ("trace", "lakeport admin audit"),
    ("log", "lakeport admin audit"),
    ("metrics", "lakeport admin prometheus generate"),
    ("service", "lakeport admin cluster"),
    ("update", "lakeport admin cluster"),
    ("accountinfo", "lakeport admin usage"),
    ("export", "lakeport admin backup"),
    ("import", "lakeport admin backup"),
    ("top", "lakeport admin cluster info"),
];

#[allow(clippy::too_many_lines, reason = "a table of routes")]
pub(crate) fn router(admin: Admin) -> Router {
    use MethodFilter as M;
    let at = |path: &str| format!("/minio/admin/v3/{path}");
    Routes::new(Arc::clone(&admin.gateway), Proof::Signed, |error, _| {
        Error(of_auth(error)).into_response()
    })
    .on(M::GET, &at("info"), A::ServerInfo, info::get)
    .on(M::GET, &at("datausageinfo"), A::DataUsageInfo, info::usage)
    .on(M::GET, &at("get-bucket-quota"), A::GetBucketQuota, get_quota)
    .on(M::PUT, &at("set-bucket-quota"), A::SetBucketQuota, set_quota)
    .on(M::PUT, &at("add-user"), A::CreateUser, users::add)
    .on(M::DELETE, &at("remove-user"), A::DeleteUser, users::remove)
    .on(M::GET, &at("list-users"), A::ListUsers, users::list)
    .on(M::GET, &at("user-info"), A::GetUser, users::get)
    .on(M::PUT, &at("set-user-status"), A::EnableUser, users::set_status)
    .on(M::PUT, &at("update-group-members"), A::AddUserToGroup, groups::update_members)
    .on(M::GET, &at("group"), A::GetGroup, groups::get)
    .on(M::GET, &at("groups"), A::ListGroups, groups::list)
    .on(M::PUT, &at("set-group-status"), A::EnableGroup, groups::set_status)
    .on(M::PUT, &at("add-canned-policy"), A::CreatePolicy, policies::put)
    .on(M::DELETE, &at("remove-canned-policy"), A::DeletePolicy, policies::remove)
    .on(M::GET, &at("info-canned-policy"), A::GetPolicy, policies::get)
    .on(M::GET, &at("list-canned-policies"), A::ListPolicies, policies::list)
    .on(M::PUT, &at("set-user-or-group-policy"), A::AttachPolicy, policies::replace)
    .on(M::POST, &at("idp/builtin/policy/attach"), A::AttachPolicy, policies::attach)
    .on(M::POST, &at("idp/builtin/policy/detach"), A::AttachPolicy, policies::detach)
    .on(M::GET, &at("idp/builtin/policy-entities"), A::ListUsers, policies::entities)
    .on(M::PUT, &at("add-service-account"), A::CreateAccessKey, access_keys::add)
    .on(M::POST, &at("update-service-account"), A::UpdateAccessKey, access_keys::update)
    .on(M::DELETE, &at("delete-service-account"), A::RemoveAccessKey, access_keys::remove)
    .on(M::GET, &at("list-service-accounts"), A::ListAccessKeys, access_keys::list)
    .on(M::GET, &at("list-access-keys-bulk"), A::ListAccessKeys, access_keys::list_bulk)
    .on(M::GET, &at("info-service-account"), A::ListAccessKeys, access_keys::get)
    .on(M::GET, &at("info-access-key"), A::ListAccessKeys, access_keys::get)
    .on(M::GET, &at("idp-config/ldap"), A::ConfigGet, ldap::list_configs)
    .on(M::GET, &at("idp-config/ldap/_"), A::ConfigGet, ldap::get_config)
    .on(M::PUT, &at("idp-config/ldap/_"), A::ConfigUpdate, ldap::set_config)
    .on(M::POST, &at("idp-config/ldap/_"), A::ConfigUpdate, ldap::set_config)
    .on(M::DELETE, &at("idp-config/ldap/_"), A::ConfigUpdate, ldap::remove_config)
    .on(M::POST, &at("idp/ldap/policy/attach"), A::AttachPolicy, ldap::associate)
    .on(M::POST, &at("idp/ldap/policy/detach"), A::AttachPolicy, ldap::associate)
    .on(M::GET, &at("idp/ldap/policy-entities"), A::ListUsers, ldap::entities)
    .on(M::PUT, &at("idp/ldap/add-service-account"), A::CreateAccessKey, access_keys::add)
    .on(M::GET, &at("idp/ldap/list-access-keys"), A::ListAccessKeys, ldap::list_keys)
    .on(M::GET, &at("idp/ldap/list-access-keys-bulk"), A::ListAccessKeys, ldap::list_keys_bulk)
    .with_state(admin)
    .route("/minio/admin/{*call}", any(not_implemented))
    .route("/minio/kms/{*call}", any(not_implemented))
}

struct Error(AdminError);

impl<E: Into<AdminError>> From<E> for Error {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let body = self.0.body();
        // Scripts and providers for MinIO compare these.
        let code = match body.code.as_str() {
            "NoSuchUser" => "XMinioAdminNoSuchUser",
            "NoSuchGroup" => "XMinioAdminNoSuchGroup",
            "NoSuchPolicy" => "XMinioAdminNoSuchPolicy",
            "NoSuchAccessKey" => "XMinioAdminServiceAccountNotFound",
            own => own,
        };
        let message = match body.remedy.as_str() {
            "" => body.message.clone(),
            remedy => format!("{}: {remedy}", body.message),
        };
        (self.0.status(), Json(json!({ "Code": code, "Message": message }))).into_response()
    }
}

fn unsupported(message: &str, remedy: &str) -> Error {
    Error(
        AdminError::new(ErrorClass::NotImplemented, "NotImplemented", message).with_remedy(remedy),
    )
}

async fn not_implemented(uri: Uri) -> Error {
    let found = REPLACEMENTS.iter().find(|(word, _)| uri.path().contains(word));
    let remedy = match found {
        Some((_, command)) => format!("use `{command}`"),
        None => "see `lakeport admin --help` for what it offers".to_owned(),
    };
    unsupported("Lakeport does not implement this call of MinIO's admin API", &remedy)
}

struct Query(Vec<(String, String)>);

impl Query {
    /// Empty if it is missing.
    fn one(&self, name: &str) -> String {
        self.all(name).into_iter().next().unwrap_or_default()
    }

    fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(found, _)| found == name).map(|(_, value)| value.clone()).collect()
    }

    /// The parameter that names what is changed. The path doesn't, so it is noted for the audit log.
    fn subject(&self, name: &str) -> Path<String> {
        audit::detail(&format_args!("{name}={}", self.one(name)));
        Path(self.one(name))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let query = parts.uri.query().unwrap_or_default();
        Ok(Self(url::form_urlencoded::parse(query.as_bytes()).into_owned().collect()))
    }
}

/// The error doesn't quote the body, which may hold a secret.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, AdminError> {
    serde_json::from_slice(body)
        .map_err(|_| AdminError::invalid("the request body is not the JSON of this call"))
}

fn is_enabled(status: &str) -> Result<bool, AdminError> {
    match status {
        "enabled" | "on" => Ok(true),
        "disabled" | "off" => Ok(false),
        _ => Err(AdminError::invalid("the status must be enabled or disabled")),
    }
}

fn status(is_enabled: bool) -> &'static str {
    if is_enabled { "enabled" } else { "disabled" }
}

async fn get_quota(
    admin: State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<Json<Value>, Error> {
    let bytes = buckets::get_quota(admin, caller, Path(query.one("bucket"))).await?.bytes;
    Ok(Json(
        json!({ "quota": bytes, "size": bytes, "quotatype": if bytes > 0 { "hard" } else { "" } }),
    ))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Quota {
    quota: u64,
    size: u64,
    rate: u64,
    requests: u64,
}

async fn set_quota(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let bytes = parse(&body).and_then(|wanted: Quota| match (wanted.rate, wanted.requests) {
        (0, 0) => Ok(wanted.size.max(wanted.quota)),
        _ => Err(AdminError::invalid("a quota limits only the size of a bucket")),
    });
    let _ = buckets::set_quota(&admin, &caller, &query.one("bucket"), bytes).await?;
    Ok(StatusCode::OK)
}
