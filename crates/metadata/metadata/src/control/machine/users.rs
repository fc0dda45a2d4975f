use super::access_keys::{delete_keys_of, disable_keys_of};
use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::nodes::feature_level;
use super::policies::{check_attached, put_holdings};
use crate::control::keys::{self as key, Holding};
use crate::control::ldap::{check_stored_name, ldap_dn};
use crate::control::level::SESSIONS_STAY_ENDED;
use crate::control::limits::{GROUPS_PER_USER_MAX, LDAP_GROUPS_MAX, USERS_MAX};
use crate::control::names::NameProblem;
use lakeport_proto::control::{DeleteUser, LdapAccount, LdapState, PutUser, Reason, UserRow};

/// Names of principals that are no users; an owner or a retry token by such a name must never mean
/// a user.
const RESERVED: [&str; 2] = ["root", "anonymous"];

pub(super) fn put_user(change: &mut Change<'_>, command: PutUser) -> Applied {
    let mut row = command.user.ok_or_else(|| check::invalid("the user is missing"))?;
    check_name(&row.name)?;
    check::description(&row.description)?;
    check_attached(change, &row.policies)?;
    let is_ldap = ldap_dn(&row.name).is_some();
    check_groups(change, &row.groups, is_ldap)?;
    let row_key = key::name(key::USER, &row.name);
    let there: Option<UserRow> = change.lookup("user", &row_key)?;
    let current = there.as_ref().map(|r| r.revision);
    check_basis(command.based_on.as_ref(), current, "the user")?;
    if there.is_none() {
        change.grow(|c| &mut c.n_users, USERS_MAX, "users")?;
    }
    row.created_ms = there.as_ref().map_or(change.now_ms(), |r| r.created_ms);
    row.updated_ms = change.now_ms();
    row.revision = change.revise(Area::Iam);
    let before = there.unwrap_or_default();
    row.table_grants.clone_from(&before.table_grants);
    let account = row.ldap.take().or_else(|| before.ldap.clone());
    row.ldap = is_ldap.then(|| account.unwrap_or_default());
    row.enabled_revision = before.enabled_revision;
    if row.enabled && !before.enabled && feature_level(change)? >= SESSIONS_STAY_ENDED {
        row.enabled_revision = row.revision;
        if let Some(account) = row.ldap.as_mut().filter(|_| current.is_some()) {
            renew_session_id(account, row.revision);
        }
    }
    if let (Some(old), Some(new)) = (&before.ldap, &row.ldap)
        && is_another_entry(old, new)
    {
        disable_keys_of(change, &row.name)?;
    }
    put_all_holdings(change, &row.name, &before, &row);
    change.put(&row_key, &row);
    Ok(done(row.revision))
}

/// Ends the sessions that an LDAP user started with their password. The ID is no secret, and only has to be a new one.
fn renew_session_id(account: &mut LdapAccount, revision: u64) {
    let mut id = account.session_id.to_vec();
    if let Some(head) = id.first_chunk_mut() {
        *head = revision.to_be_bytes();
    }
    account.session_id = id.into();
}

/// Whether the DN may now belong to another person, whose rights the former one's keys must not get. From feature level 19 on,
/// an entry with another ID gets its own row, so this concerns only directories that show no IDs.
fn is_another_entry(old: &LdapAccount, new: &LdapAccount) -> bool {
    if old.entry_id.is_empty() {
        old.state() == LdapState::LdapMissing && new.state != old.state
    } else {
        old.entry_id != new.entry_id
    }
}

/// Deletes a user and, in the same entry, their access keys.
pub(super) fn delete_user(change: &mut Change<'_>, command: &DeleteUser) -> Applied {
    let row_key = key::name(key::USER, &command.name);
    let row: UserRow = change.get("user", &row_key, Reason::NoSuchUser, &command.name)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the user")?;
    let revision = change.revise(Area::Iam);
    delete_keys_of(change, &row.name)?;
    put_all_holdings(change, &row.name, &row, &UserRow::default());
    change.shrink(|c| &mut c.n_users);
    change.delete(&row_key);
    Ok(done(revision))
}

fn put_all_holdings(change: &mut Change<'_>, name: &str, before: &UserRow, after: &UserRow) {
    let policies = (&before.policies, &after.policies);
    put_holdings(change, Holding::PolicyOfUser, name, policies.0, policies.1);
    let groups = (&before.groups, &after.groups);
    put_holdings(change, Holding::GroupOfUser, name, groups.0, groups.1);
}

fn check_name(name: &str) -> Result<(), Stop> {
    let verdict = check_stored_name(name);
    let verdict = if RESERVED.contains(&name) { Err(NameProblem::Reserved) } else { verdict };
    check::named("user", name, verdict)
}

fn check_groups(change: &Change<'_>, groups: &[String], is_ldap: bool) -> Result<(), Stop> {
    check::distinct("groups", groups, if is_ldap { LDAP_GROUPS_MAX } else { GROUPS_PER_USER_MAX })?;
    for name in groups {
        if !change.exists(&key::name(key::GROUP, name))? {
            return Err(refuse(Reason::NoSuchGroup, format!("group {name} does not exist")));
        }
        if ldap_dn(name).is_some() != is_ldap {
            return Err(check::invalid(
                "local and LDAP users can't be members of each other's groups",
            ));
        }
    }
    Ok(())
}
