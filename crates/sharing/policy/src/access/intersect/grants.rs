//! Grants on tables and namespaces.
//!
//! Only grants on the same table or namespace are compared: which tables a namespace holds may differ between the states.

use super::{Merge, Result, Side, key_of, name_in};
use lakeport_metadata::control::replicated::tag;
use lakeport_proto::control::{GroupRow, TableGrant};
use std::collections::BTreeMap;
use uuid::Uuid;

fn target(grant: &TableGrant) -> (&str, &[String], &[u8]) {
    (&grant.warehouse, &grant.namespace, &grant.table_uuid)
}

impl Merge<'_> {
    /// Whether one of these groups gives its members a grant.
    pub(super) fn any_grants(&self, side: Side, groups: &[String]) -> Result<bool> {
        for name in groups {
            let group = self.get::<GroupRow>(side, &key_of(tag::GROUP, name))?;
            if group.is_some_and(|group| group.enabled && !group.table_grants.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Limits the new grants of the user or group under `key` to the old ones, and notes each that permits less.
    pub(super) fn common_grants(
        &mut self,
        key: &[u8],
        old: &[TableGrant],
        new: &[TableGrant],
    ) -> Result<Vec<TableGrant>> {
        let old: BTreeMap<_, _> = old.iter().map(|grant| (target(grant), grant)).collect();
        let mut both = Vec::new();
        for grant in new {
            let kept = old.get(&target(grant)).map(|old| self.limited(old, grant)).transpose()?;
            if kept.as_ref() != Some(grant) {
                let name = self.name_of_grant(key, grant)?;
                self.note(tag::ENTRY, name, kept.is_none());
            }
            both.extend(kept);
        }
        Ok(both)
    }

    fn limited(&self, old: &TableGrant, new: &TableGrant) -> Result<TableGrant> {
        // A later revision also opens a table or namespace that has replaced the one of the old grant.
        let opens_more = old.revision < new.revision && self.new.path_of(old)?.is_none();
        let revision = if opens_more { old.revision } else { new.revision };
        Ok(TableGrant { write: old.write && new.write, revision, ..new.clone() })
    }

    fn name_of_grant(&self, key: &[u8], grant: &TableGrant) -> Result<String> {
        let warehouse = &grant.warehouse;
        let path = match (self.new.path_of(grant)?, Uuid::from_slice(&grant.table_uuid)) {
            (Some(path), _) => path,
            (None, Ok(uuid)) => format!("table {uuid} in {warehouse}"),
            (None, Err(_)) => format!("{warehouse}/{}", grant.namespace.join(".")),
        };
        let access = if grant.write { "write" } else { "read" };
        let kind = if key[0] == tag::USER { "user" } else { "group" };
        Ok(format!("{access} on {path} for {kind} {}", name_in(key)))
    }
}
