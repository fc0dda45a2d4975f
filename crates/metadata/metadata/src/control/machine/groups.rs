use super::change::{Applied, Area, Change, check_basis, done, refuse};
use super::check;
use super::policies::{check_attached, put_holdings};
use crate::control::keys::{self as key, Holding};
use crate::control::ldap::check_stored_name;
use crate::control::limits::GROUPS_MAX;
use crate::control::rows::scan;
use lakeport_proto::control::{DeleteGroup, GroupRow, PutGroup, Reason};

/// Makes a group, or replaces what is known of one. Its members are named by the users.
pub(super) fn put_group(change: &mut Change<'_>, command: PutGroup) -> Applied {
    let mut row = command.group.ok_or_else(|| check::invalid("the group is missing"))?;
    check::named("group", &row.name, check_stored_name(&row.name))?;
    check::description(&row.description)?;
    check_attached(change, &row.policies)?;
    let row_key = key::name(key::GROUP, &row.name);
    let there: Option<GroupRow> = change.lookup("group", &row_key)?;
    let current = there.as_ref().map(|r| r.revision);
    check_basis(command.based_on.as_ref(), current, "the group")?;
    if let Some(expected) = command.expected_members {
        let prefix = key::holders(Holding::GroupOfUser, &row.name);
        let members = scan(change.rows(), &prefix, None, expected.names.len() + 1)?;
        if !members
            .iter()
            .map(|(key, _)| &key[prefix.len()..])
            .eq(expected.names.iter().map(String::as_bytes))
        {
            return Err(refuse(Reason::StaleRevision, "the members of the group have changed"));
        }
    }
    row.ldap = row.ldap.or_else(|| there.as_ref()?.ldap.clone());
    if there.is_none() {
        change.grow(|c| &mut c.n_groups, GROUPS_MAX, "groups")?;
    }
    row.created_ms = there.as_ref().map_or(change.now_ms(), |r| r.created_ms);
    row.updated_ms = change.now_ms();
    row.revision = change.revise(Area::Iam);
    let before = there.unwrap_or_default();
    row.table_grants = before.table_grants;
    put_holdings(change, Holding::PolicyOfGroup, &row.name, &before.policies, &row.policies);
    change.put(&row_key, &row);
    Ok(done(row.revision))
}

/// Deletes a group without members.
pub(super) fn delete_group(change: &mut Change<'_>, command: &DeleteGroup) -> Applied {
    let name = &command.name;
    let row_key = key::name(key::GROUP, name);
    let row: GroupRow = change.get("group", &row_key, Reason::NoSuchGroup, name)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the group")?;
    if change.count(&key::holders(Holding::GroupOfUser, name), 1)? > 0 {
        return Err(refuse(Reason::InUse, format!("group {name} has members")));
    }
    let revision = change.revise(Area::Iam);
    put_holdings(change, Holding::PolicyOfGroup, name, &row.policies, &[]);
    change.shrink(|c| &mut c.n_groups);
    change.delete(&row_key);
    Ok(done(revision))
}
