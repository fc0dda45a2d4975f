//! Repeats the revocations of grants on tables and namespaces.
//!
//! The rows are edited directly: the command that changes grants looks their tables up, and the replay has no catalog.

use super::{Step, Subject, Work};
use lakeport_admin_api::{Access, AccessObject as Object, GrantedAccess};
use lakeport_metadata::ApplyError;
use lakeport_metadata::control::{Grantee, edits};
use lakeport_proto::control::{GroupRow, TableGrant, UserRow};
use prost::Message;
use uuid::Uuid;

fn grantee_of(grant: &GrantedAccess) -> Option<Grantee> {
    grant.user.clone().map(Grantee::User).or_else(|| grant.group.clone().map(Grantee::Group))
}

/// The grantee of a recorded grant, and a key of its table or namespace that no rename changes.
pub(super) fn identify(access: &Access) -> Option<(String, String)> {
    let grant = access.table_grant.as_ref()?;
    let target = format!("{:?}", (&grant.warehouse, &grant.namespace, &grant.table_id));
    Some((grantee_of(grant)?.to_string(), target))
}

fn is_same(stored: &TableGrant, recorded: &GrantedAccess) -> bool {
    let table_id = recorded.table_id.as_deref().and_then(|id| Uuid::parse_str(id).ok());
    (&stored.warehouse, &stored.namespace) == (&recorded.warehouse, &recorded.namespace)
        && Uuid::from_slice(&stored.table_uuid).ok() == table_id
}

impl Work<'_> {
    pub(super) fn table_grant(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let recorded = subject.seen.as_ref().and_then(|seen| seen.table_grant.as_ref());
        let Some((recorded, grantee)) = recorded.zip(recorded.and_then(grantee_of)) else {
            return Ok(());
        };
        let last = last.and_then(|last| last.table_grant.as_ref());
        let is_changed = self.edit_grants(&grantee, |grants| match last {
            None => grants.retain(|grant| !is_same(grant, recorded)),
            Some(last) => {
                for grant in grants.iter_mut().filter(|grant| is_same(grant, recorded)) {
                    grant.write &= last.write;
                }
            }
        })?;
        if is_changed {
            let change = if last.is_some() { "limited to reading" } else { "revoked" };
            self.list(&subject.object, &format!("{} for {grantee}", subject.name), change, true);
        }
        Ok(())
    }

    pub(super) fn revoke_all_of_group(&mut self, name: &str, why: &str) -> Step {
        if self.edit_grants(&Grantee::Group(name.to_owned()), Vec::clear)? {
            self.list(&Object::Group, name, &format!("table grants revoked, because {why}"), true);
        }
        Ok(())
    }

    /// Returns whether the grantee exists and has changed.
    fn edit_grants(
        &mut self,
        grantee: &Grantee,
        edit: impl FnOnce(&mut Vec<TableGrant>),
    ) -> Result<bool, ApplyError> {
        let view = self.view()?;
        let changes = |grants: &mut Vec<TableGrant>| {
            let before = grants.clone();
            edit(grants);
            *grants != before
        };
        let (object, value) = match grantee {
            Grantee::User(name) => {
                let row = view.user(name)?.map(UserRow::from);
                let value = row.and_then(|mut row| {
                    changes(&mut row.table_grants).then(|| row.encode_to_vec())
                });
                (edits::Object::User(name.clone()), value)
            }
            Grantee::Group(name) => {
                let row = view.group(name)?.map(GroupRow::from);
                let value = row.and_then(|mut row| {
                    changes(&mut row.table_grants).then(|| row.encode_to_vec())
                });
                (edits::Object::Group(name.clone()), value)
            }
        };
        let Some(value) = value else {
            return Ok(false);
        };
        self.control.change(object.key(), Some(value.into()))?;
        Ok(true)
    }
}
