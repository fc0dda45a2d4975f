//! Changes the grants in the row of a user or group.

use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use super::nodes::require_level;
use crate::control::grants::{has_same_target, resolve};
use crate::control::keys as key;
use crate::control::level::TABLE_GRANTS;
use crate::control::limits::{TABLE_GRANTS_BYTES_MAX, TABLE_GRANTS_MAX};
use lakeport_proto::control::change_table_grants::Grantee;
use lakeport_proto::control::{ChangeTableGrants, GroupRow, Reason, TableGrant, UserRow};
use prost::Message;

pub(super) fn apply(change: &mut Change<'_>, command: ChangeTableGrants) -> Applied {
    require_level(change, TABLE_GRANTS)?;
    let ChangeTableGrants { grantee, put, remove } = command;
    check::at_most("the list of grants", put.len().max(remove.len()), TABLE_GRANTS_MAX)?;
    match grantee.ok_or_else(|| check::invalid("the user or group is missing"))? {
        Grantee::User(name) => {
            let row_key = key::name(key::USER, &name);
            let mut row: UserRow = change.get("user", &row_key, Reason::NoSuchUser, &name)?;
            if edit(change, &mut row.table_grants, put, &remove)? {
                row.updated_ms = change.now_ms();
                row.revision = change.revise(Area::Iam);
                change.put(&row_key, &row);
            }
            Ok(done(row.revision))
        }
        Grantee::Group(name) => {
            let row_key = key::name(key::GROUP, &name);
            let mut row: GroupRow = change.get("group", &row_key, Reason::NoSuchGroup, &name)?;
            if edit(change, &mut row.table_grants, put, &remove)? {
                row.updated_ms = change.now_ms();
                row.revision = change.revise(Area::Iam);
                change.put(&row_key, &row);
            }
            Ok(done(row.revision))
        }
    }
}

/// Returns whether the grants have changed.
fn edit(
    change: &mut Change<'_>,
    grants: &mut Vec<TableGrant>,
    put: Vec<TableGrant>,
    remove: &[TableGrant],
) -> Result<bool, Stop> {
    let before = grants.clone();
    grants.retain(|grant| !remove.iter().any(|removed| has_same_target(grant, removed)));
    for mut grant in put {
        check::present("the grantor", &grant.granted_by)?;
        if !grant.table_uuid.is_empty() {
            check::id("table", &grant.table_uuid)?;
        }
        if grant.table_uuid.is_empty() == grant.namespace.is_empty() {
            return Err(check::invalid("a grant is on either a table or a namespace"));
        }
        if let Some(held) = grants.iter().find(|held| has_same_target(held, &grant))
            && held.write == grant.write
            && resolve(change.rows(), held)?.is_some()
        {
            continue;
        }
        grant.revision = change.revise(Area::Iam);
        grant.granted_ms = change.now_ms();
        if resolve(change.rows(), &grant)?.is_none() {
            return Err(if grant.namespace.is_empty() {
                refuse(Reason::NoSuchEntry, "the table does not exist")
            } else {
                refuse(Reason::NoSuchNamespace, "the namespace does not exist")
            });
        }
        grants.retain(|held| !has_same_target(held, &grant));
        grants.push(grant);
    }
    make_room(change, grants)?;
    Ok(*grants != before)
}

/// Above the limits, removes the oldest grants whose tables or namespaces were dropped.
fn make_room(change: &Change<'_>, grants: &mut Vec<TableGrant>) -> Result<(), Stop> {
    let mut at = 0;
    let mut bytes: usize = grants.iter().map(Message::encoded_len).sum();
    while grants.len() > TABLE_GRANTS_MAX || bytes > TABLE_GRANTS_BYTES_MAX {
        let Some(grant) = grants.get(at) else {
            let detail = format!(
                "a user or group can have {TABLE_GRANTS_MAX} grants of {} KiB in all: grant namespaces instead of their tables",
                TABLE_GRANTS_BYTES_MAX / 1024
            );
            return Err(refuse(Reason::LimitReached, detail));
        };
        if resolve(change.rows(), grant)?.is_some() {
            at += 1;
        } else {
            bytes -= grants.remove(at).encoded_len();
        }
    }
    Ok(())
}
