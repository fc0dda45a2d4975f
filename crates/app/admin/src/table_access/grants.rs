//! Granting and revoking.

use super::target::{Namespace, Target};
use super::{admit, grantee, review, words};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use lakeport_admin_api::{GrantLevel, TableGrantChange, TableGrantResult};
use lakeport_gateway::{Caller, Denied, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, Grantee, TABLE_GRANTS, TableGrant, has_same_target, ldap_dn,
};
use lakeport_proto::control::{ChangeTableGrants, change_table_grants, command};
use lakeport_types::ErrorClass;

pub(super) async fn grant(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableGrantChange>,
) -> Result<Json<TableGrantResult>, AdminError> {
    admit(&caller).await?;
    let change = body.parse()?;
    let write = is_write(change.access.as_ref().unwrap_or(&GrantLevel::default()))?;
    let (view, target) = authorized_target(&admin, &caller, &change).await?;
    if let Target::Unknown(unknown) = &target {
        return Err(unknown.not_in_catalog(&admin).await);
    }
    Box::pin(authorize_holding(&admin, &caller, &view, &target, write)).await?;
    let grantee = grantee::find(&admin, &view, &change.grantee, true).await?;
    let grant = stored_form(&target, &caller, write);
    let held = grantee::held(&view, &grantee)?;
    let previous = match held.iter().find(|one| has_same_target(one, &grant)) {
        Some(one) if view.granted(one)?.is_some() => Some(one.write),
        _ => None,
    };
    let mut result = result_of(&grantee, &target, previous, Some(write));
    if previous != Some(write) {
        propose(&admin, &grantee, vec![grant], Vec::new()).await?;
    }
    // Membership is recorded only for the directory's groups that have permissions.
    if held.is_empty() && matches!(&grantee, Grantee::Group(name) if ldap_dn(name).is_some()) {
        Box::pin(admin.sync_ldap()).await;
    }
    result.warnings = Box::pin(review::of_grant(&admin, &grantee, &target, write)).await;
    if previous == Some(true) && !write {
        let remaining = review::of_revocation(&admin, &grantee, &target, true);
        result.warnings.extend(Box::pin(remaining).await);
    }
    Ok(Json(result))
}

pub(super) async fn revoke(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableGrantChange>,
) -> Result<Json<TableGrantResult>, AdminError> {
    admit(&caller).await?;
    let change = body.parse()?;
    let keeps_reading = is_write(change.access.as_ref().unwrap_or(&GrantLevel::Read))?;
    let (view, target) = authorized_target(&admin, &caller, &change).await?;
    let grantee = grantee::find(&admin, &view, &change.grantee, false).await?;
    let grant = stored_form(&target, &caller, false);
    let held = grantee::held(&view, &grantee)?;
    let held = held.iter().find(|one| has_same_target(one, &grant));
    if let (Target::Unknown(unknown), None) = (&target, held) {
        return Err(unknown.missing().with_remedy(
            "`lakeport admin user info` and `admin group info` list the grants. One on a dropped table is named WAREHOUSE/UUID",
        ));
    }
    let previous = held.map(|one| one.write);
    // A grant without effect can't be lowered, since that would make it anew.
    let stays = keeps_reading && held.map(|one| view.granted(one)).transpose()?.flatten().is_some();
    let mut result = result_of(&grantee, &target, previous, stays.then_some(false));
    match previous {
        Some(true) if stays => propose(&admin, &grantee, vec![grant], Vec::new()).await?,
        Some(_) if !stays => propose(&admin, &grantee, Vec::new(), vec![grant]).await?,
        _ => {}
    }
    result.warnings =
        Box::pin(review::of_revocation(&admin, &grantee, &target, keeps_reading)).await;
    Ok(Json(result))
}

fn is_write(level: &GrantLevel) -> Result<bool, AdminError> {
    match level {
        GrantLevel::Read => Ok(false),
        GrantLevel::Write => Ok(true),
        GrantLevel::Other(_) => Err(AdminError::invalid("access must be read or write")),
    }
}

async fn authorized_target(
    admin: &Admin,
    caller: &Caller,
    change: &TableGrantChange,
) -> Result<(ControlView, Target), AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    let target = Target::find(&view, &change.target)?;
    target.authorize(admin, caller, Action::PutTablePolicy).await?;
    if !view.has_level(TABLE_GRANTS)? {
        let message = format!("grants need feature level {TABLE_GRANTS}");
        return Err(AdminError::new(ErrorClass::PreconditionFailed, "WrongState", message)
            .with_remedy("upgrade every node first; `lakeport admin info ALIAS` shows the level"));
    }
    match &target {
        Target::Entry(entry) if entry.is_view() => {
            Err(AdminError::invalid(format!("'{}' is a view, which has no grants", entry.path()))
                .with_remedy("use a grant on its namespace, and on the tables that it reads"))
        }
        _ => Ok((view, target)),
    }
}

/// Checks that the caller has all that the grant would give.
async fn authorize_holding(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
    target: &Target,
    write: bool,
) -> Result<(), AdminError> {
    let refusal = |denied: Denied| {
        if denied.is_unavailable {
            return denied.into();
        }
        let message = format!("{denied}, and you can grant only what you have yourself");
        AdminError::new(ErrorClass::Forbidden, "AccessDenied", message)
            .with_remedy("ask an administrator to make this grant, or to make it to you first")
    };
    let gateway = &admin.gateway;
    let who = &caller.principal;
    let context = caller.context();
    match target {
        Target::Entry(entry) => gateway
            .authorize_table_grant(who, &context, &entry.warehouse, &entry.row, write)
            .await
            .map_err(refusal),
        Target::Namespace(namespace @ Namespace { warehouse, levels }) if !who.is_root() => {
            let in_catalog =
                gateway.authorize_namespace_grant(who, &context, warehouse, levels, write);
            in_catalog.await.map_err(refusal)?;
            let mut tables = namespace.tables(view)?;
            loop {
                let batch = tables.next_batch()?;
                if batch.is_empty() {
                    return Ok(());
                }
                for table in batch {
                    let files = gateway.authorize_granted_files(who, &context, &table.row, write);
                    files.await.map_err(refusal)?;
                }
                tokio::task::yield_now().await;
            }
        }
        Target::Namespace(_) | Target::Unknown(_) => Ok(()),
    }
}

fn stored_form(target: &Target, caller: &Caller, write: bool) -> TableGrant {
    let (warehouse, namespace, table_uuid) = match target {
        Target::Entry(entry) => (&entry.warehouse, Vec::new(), entry.row.uuid.clone()),
        Target::Namespace(one) => (&one.warehouse, one.levels.clone(), Bytes::new()),
        Target::Unknown(one) => match one.uuid {
            Some(uuid) => (&one.bucket, Vec::new(), Bytes::copy_from_slice(uuid.as_bytes())),
            None => (&one.bucket, one.names.clone(), Bytes::new()),
        },
    };
    TableGrant {
        warehouse: warehouse.clone(),
        namespace,
        table_uuid,
        write,
        granted_by: caller.principal.name(),
        ..TableGrant::default()
    }
}

/// Also describes the request in its audit record. `previous` and `now` say whether the grant allows writing.
fn result_of(
    grantee: &Grantee,
    target: &Target,
    previous: Option<bool>,
    now: Option<bool>,
) -> TableGrantResult {
    let (target, target_kind) = target.to_api();
    let access = now.map(words::level);
    let level = access.as_ref().map_or("none", GrantLevel::as_str);
    audit::detail(&format_args!("{grantee}: {} access={level}", target.path));
    let (grantee_kind, grantee) = words::identity(grantee);
    let previous_access = previous.map(words::level);
    let warnings = Vec::new();
    TableGrantResult {
        grantee_kind,
        grantee,
        target,
        target_kind,
        previous_access,
        access,
        warnings,
    }
}

async fn propose(
    admin: &Admin,
    grantee: &Grantee,
    put: Vec<TableGrant>,
    remove: Vec<TableGrant>,
) -> Result<(), AdminError> {
    let (name, grantee) = match grantee {
        Grantee::User(name) => (name, change_table_grants::Grantee::User(name.clone())),
        Grantee::Group(name) => (name, change_table_grants::Grantee::Group(name.clone())),
    };
    let change = ChangeTableGrants { grantee: Some(grantee), put, remove };
    Box::pin(admin.propose(command::Kind::ChangeTableGrants(change), name)).await.map(drop)
}
