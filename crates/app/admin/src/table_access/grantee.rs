//! Finds the user or group that a request to grant or revoke names.

use crate::error::AdminError;
use crate::ldap;
use crate::router::Admin;
use lakeport_metadata::control::{AccessKey, ControlView, Grantee, TableGrant, ldap_dn};

/// Which kinds of grantee a name may mean.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    User,
    Group,
    Either,
}

/// With `is_granting`, a user or group of the directory that is not stored yet gets its row.
pub(super) async fn find(
    admin: &Admin,
    view: &ControlView,
    text: &str,
    is_granting: bool,
) -> Result<Grantee, AdminError> {
    let (wanted, name) = match text.split_once(':') {
        Some(("user", name)) => (Wanted::User, name),
        Some(("group", name)) => (Wanted::Group, name),
        _ => (Wanted::Either, text),
    };
    let is_user = wanted != Wanted::Group && view.user(name)?.is_some();
    let is_group = wanted != Wanted::User && view.group(name)?.is_some();
    match (is_user, is_group) {
        (true, true) => Err(AdminError::invalid(format!("'{name}' is both a user and a group"))
            .with_remedy(format!("write user:{name} or group:{name}"))),
        _ if ldap_dn(name).is_some() => {
            let wanted = if is_user { Wanted::User } else { wanted };
            Box::pin(in_directory(admin, name, wanted, is_granting)).await
        }
        (true, false) => Ok(Grantee::User(name.to_owned())),
        (false, true) => Ok(Grantee::Group(name.to_owned())),
        (false, false) => Err(unknown(name, wanted)),
    }
}

async fn in_directory(
    admin: &Admin,
    name: &str,
    wanted: Wanted,
    is_granting: bool,
) -> Result<Grantee, AdminError> {
    if wanted != Wanted::User {
        match ldap::group_for_grant(admin, name, is_granting).await {
            // A known user needs no directory.
            Err(_) if wanted == Wanted::Either => {}
            found => return found.map(Grantee::Group),
        }
    }
    let view = admin.control(lakeport_metadata::Freshness::Linearizable).await?;
    let name = if is_granting && view.user(name)?.is_none() {
        ldap::register_user(admin, name).await?
    } else {
        ldap::resolve_user(admin, name).await?
    };
    Ok(Grantee::User(name))
}

fn unknown(name: &str, wanted: Wanted) -> AdminError {
    if name == AccessKey::ROOT {
        return AdminError::invalid("the root has access to every table, and has no grants");
    }
    let (code, what) = match wanted {
        Wanted::User => ("NoSuchUser", "user"),
        Wanted::Group => ("NoSuchGroup", "group"),
        Wanted::Either => ("NoSuchUser", "user or group"),
    };
    AdminError::no_such(code, what, name).with_remedy(
        "see `lakeport admin user list ALIAS` and `admin group list ALIAS`. Write ldap:USERNAME or ldap:DN for a directory's \
         user or group. Recipients get tables through shares",
    )
}

/// The grants in the row of a user or group, including those without effect.
pub(super) fn held(view: &ControlView, grantee: &Grantee) -> Result<Vec<TableGrant>, AdminError> {
    let grants = match grantee {
        Grantee::User(name) => view.user(name)?.map(|user| user.table_grants),
        Grantee::Group(name) => view.group(name)?.map(|group| group.table_grants),
    };
    Ok(grants.unwrap_or_default())
}
