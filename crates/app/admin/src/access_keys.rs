//! Access keys of users and of the root: the secret is made here, shown once, and stored sealed.

use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{
    Caller, FILE_KEY_PREFIX, Principal, Resource, TEMPORARY_KEY_PREFIX, access_key_purpose,
};
use lakeport_iam::{Action, Policy};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    AccessKey, ControlView, basis_absent, basis_revision, check_access_key_id, ldap_dn,
};
use lakeport_proto::control::{
    AccessKeyRow, Basis, DeleteAccessKey, PutAccessKey, SetKeyStatus, command,
};
use lakeport_types::{ErrorClass, TimestampMs};
use serde::Deserialize;
use serde_json::value::RawValue;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_ACCESS_KEY, create)
        .on(&api::LIST_ACCESS_KEYS, list)
        .on(&api::GET_ACCESS_KEY, get)
        .on(&api::PUT_ACCESS_KEY_POLICY, put_policy)
        .on(&api::DELETE_ACCESS_KEY_POLICY, delete_policy)
        .on(&api::SET_ACCESS_KEY_STATUS, set_status)
        .on(&api::DELETE_ACCESS_KEY, remove)
}

/// Shortest secret a caller may choose, in characters (S3 clients ask for 8).
const SECRET_MIN: usize = 8;

/// The policy of a request as it was written. Parsed into a map, a repeated field would silently lose a value.
#[derive(Deserialize)]
struct WrittenPolicy {
    policy: Box<RawValue>,
}

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    Path(user): Path<String>,
    body: Body<api::AccessKeySpec>,
) -> Result<(StatusCode, Json<api::AccessKeyIssued>), AdminError> {
    authorize_issuing(&caller, Action::CreateAccessKey, &user).await?;
    let spec = body.parse_or_default()?;
    let ttl = crate::tokens::lifetime(&admin, "expires", spec.expires.as_deref())?;
    let expires = ttl.map(|ttl| admin.gateway.clock().wall().plus(ttl));
    let user = registered(&admin, user).await?;
    let has_policy = spec.policy.is_some();
    let (mut row, issued) = new_key(&admin, user, spec, expires)?;
    if has_policy {
        let written: WrittenPolicy =
            serde_json::from_slice(body.bytes()).map_err(invalid_policy)?;
        row.policy = checked_policy(written.policy.get())?;
    }
    store_key(&admin, row, basis_absent()).await?;
    Ok((StatusCode::CREATED, Json(issued)))
}

/// The stored name of a new key's owner. `ldap:NAME` and `ldap:DN` are looked up in the directory.
pub(crate) async fn registered(admin: &Admin, owner: String) -> Result<String, AdminError> {
    match ldap_dn(&owner) {
        Some(user) => crate::ldap::register_user(admin, user).await,
        None => Ok(owner),
    }
}

/// Authorises an action on the keys of `owner`. Directory users manage their own unless a policy denies it. To create or
/// change one they must have signed in with their password, so that a stolen key can't outlive its own removal.
pub(crate) async fn authorize_for(
    caller: &Caller,
    action: Action,
    owner: &str,
) -> Result<(), AdminError> {
    let principal = &caller.principal;
    let is_own = ldap_dn(owner).is_some() && principal.name() == owner;
    let grants_nothing = matches!(action, Action::ListAccessKeys | Action::RemoveAccessKey);
    if is_own
        && (principal.is_ldap_sign_in()
            || (grants_nothing && matches!(principal, Principal::User { .. })))
    {
        return Ok(caller.refuse_if_denied(action, &Resource::Server, &caller.context()).await?);
    }
    Ok(caller.authorize_also(action, &Resource::Server).await?)
}

/// Authorises the route's action on a key. If that depends on its owner, returns the basis for a change to it.
pub(crate) async fn authorize_key(
    admin: &Admin,
    caller: &Caller,
    id: &str,
) -> Result<Option<Basis>, AdminError> {
    let key = if ldap_dn(&caller.principal.name()).is_some() {
        admin.control(Freshness::Linearizable).await?.access_key(id)?
    } else {
        None
    };
    let owner = key.as_ref().and_then(|key| key.user.as_deref()).unwrap_or_default();
    authorize_for(caller, caller.action(), owner).await?;
    Ok(key.and_then(|key| basis_revision(key.revision)))
}

/// A secret of somebody else puts all that they may do into the caller's hands.
pub(crate) async fn authorize_issuing(
    caller: &Caller,
    action: Action,
    user: &str,
) -> Result<(), AdminError> {
    authorize_for(caller, action, user).await?;
    if user == AccessKey::ROOT && !caller.principal.acts_for_root() {
        let message = "only the root can create or change an access key of the root";
        let error = AdminError::new(ErrorClass::Forbidden, "AccessDenied", message);
        return Err(error.with_remedy("use the root credentials, or a key of a user"));
    }
    if caller.principal.name() != user {
        caller.authorize_also(Action::AttachPolicy, &Resource::Server).await?;
    }
    Ok(())
}

/// Validates or generates an ID and a secret. The row has no policy, and is not stored yet.
pub(crate) fn new_key(
    admin: &Admin,
    user: String,
    spec: api::AccessKeySpec,
    expires: Option<TimestampMs>,
) -> Result<(AccessKeyRow, api::AccessKeyIssued), AdminError> {
    let id = spec.access_key.unwrap_or_else(|| random_text(admin, 20, ID_ALPHABET));
    check_access_key_id(&id).map_err(|e| AdminError::invalid(format!("access key '{id}': {e}")))?;
    let is_kept = [FILE_KEY_PREFIX, TEMPORARY_KEY_PREFIX];
    let is_kept = is_kept.iter().any(|prefix| id.starts_with(prefix));
    if is_kept || id == admin.gateway.root_access_key() {
        return Err(AdminError::invalid(format!("access key '{id}' is reserved")));
    }
    let secret = spec.secret_key.unwrap_or_else(|| random_text(admin, 40, SECRET_ALPHABET));
    if secret.len() < SECRET_MIN {
        return Err(AdminError::invalid("a secret key must have at least 8 characters"));
    }
    let row = AccessKeyRow {
        access_key_id: id.clone(),
        user: user.clone(),
        secret: Some(admin.gateway.sealer().sealed(&access_key_purpose(&id), secret.as_bytes())),
        enabled: true,
        description: spec.description,
        expires_ms: expires.map_or(0, |at| at.0),
        ..AccessKeyRow::default()
    };
    let issued = api::AccessKeyIssued {
        access_key: id,
        secret_key: secret,
        user,
        expires_at: expires.map(print_time),
    };
    Ok((row, issued))
}

pub(crate) async fn store_key(
    admin: &Admin,
    row: AccessKeyRow,
    based_on: Option<Basis>,
) -> Result<(), AdminError> {
    let id = row.access_key_id.clone();
    let key = Some(row);
    let put = command::Kind::PutAccessKey(PutAccessKey { key, based_on });
    admin.propose(put, &id).await.map(drop)
}

const ID_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const SECRET_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Text of random characters. Alphabets have a power of two of them, so each is equally likely.
fn random_text(admin: &Admin, n: usize, alphabet: &[u8]) -> String {
    debug_assert!(alphabet.len().is_power_of_two());
    let mut bytes = vec![0; n];
    admin.gateway.random().fill(&mut bytes);
    bytes.iter().map(|b| char::from(alphabet[usize::from(*b) % alphabet.len()])).collect()
}

fn invalid_policy(error: impl std::fmt::Display) -> AdminError {
    AdminError::invalid(format!("the access key's policy is invalid: {error}"))
}

pub(crate) fn checked_policy(document: &str) -> Result<String, AdminError> {
    Policy::parse_new(document).map_err(invalid_policy)?;
    Ok(document.to_owned())
}

/// A key and its owner. The root credentials are not found.
pub(crate) fn find(view: &ControlView, id: &str) -> Result<(AccessKey, String), AdminError> {
    let found = view.access_key(id)?;
    let found = found.and_then(|key| key.user.clone().map(|user| (key, user)));
    found.ok_or_else(|| AdminError::no_such("NoSuchAccessKey", "access key", id))
}

pub(crate) fn owned_by(view: &ControlView, user: &str) -> Result<Vec<AccessKey>, AdminError> {
    if user != AccessKey::ROOT {
        crate::users::find(view, user)?;
    }
    Ok(view.access_keys_of(user)?)
}

fn to_api(key: AccessKey) -> api::AccessKey {
    api::AccessKey {
        revision: key.revision,
        access_key: key.id,
        user: key.user.unwrap_or_default(),
        enabled: key.enabled,
        description: key.description,
        created_at: print_time(key.created),
        expires_at: key.expires.map(print_time),
        policy: key.policy.map(|text| serde_json::from_str(&text).unwrap_or_else(|_| text.into())),
    }
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<api::AccessKeyList>, AdminError> {
    authorize_for(&caller, caller.action(), &user).await?;
    let keys = owned_by(&admin.control(Freshness::Linearizable).await?, &user)?;
    let keys = keys.into_iter().map(to_api).collect();
    Ok(Json(api::AccessKeyList { keys }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<api::AccessKey>, AdminError> {
    authorize_key(&admin, &caller, &id).await?;
    let (key, _) = find(&admin.control(Freshness::Linearizable).await?, &id)?;
    Ok(Json(to_api(key)))
}

async fn put_policy(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
    body: Body<api::PolicyDocument>,
) -> Result<StatusCode, AdminError> {
    authorize_key(&admin, &caller, &id).await?;
    let policy = checked_policy(std::str::from_utf8(body.bytes()).map_err(invalid_policy)?)?;
    set_policy(&admin, &caller, &id, Some(policy)).await
}

async fn delete_policy(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    authorize_key(&admin, &caller, &id).await?;
    set_policy(&admin, &caller, &id, None).await
}

/// Another policy can give the key's holder as much as a new key would, so it needs the same permissions.
async fn set_policy(
    admin: &Admin,
    caller: &Caller,
    id: &str,
    policy: Option<String>,
) -> Result<StatusCode, AdminError> {
    let (key, user) = find(&admin.control(Freshness::Linearizable).await?, id)?;
    authorize_issuing(caller, Action::CreateAccessKey, &user).await?;
    let based_on = basis_revision(key.revision);
    store_key(admin, AccessKey { policy, ..key }.into(), based_on).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn set_status(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
    body: Body<api::AccessKeyStatus>,
) -> Result<StatusCode, AdminError> {
    let based_on = authorize_key(&admin, &caller, &id).await?;
    let status = body.parse()?;
    let command = command::Kind::SetKeyStatus(SetKeyStatus {
        access_key_id: id.clone(),
        enabled: status.enabled,
        based_on,
    });
    admin.propose(command, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    let based_on = authorize_key(&admin, &caller, &id).await?;
    let command =
        command::Kind::DeleteAccessKey(DeleteAccessKey { access_key_id: id.clone(), based_on });
    admin.propose(command, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
