//! Grants on tables and namespaces, which the rows of users and groups hold.
//!
//! A grant outlives the drop of its table or namespace, and is without effect until that one is restored. Nothing that
//! is created later inherits it, even with the same name or UUID.

use super::keys as key;
use super::read_error::ReadError;
use super::rows::{lookup, lookup_uuid};
use lakeport_kv::Rows;
use lakeport_proto::control::{EntryKind, EntryRow, NamespaceRow, TableGrant};
use std::fmt;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Grantee {
    User(String),
    Group(String),
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Group(name) => write!(f, "group {name}"),
        }
    }
}

/// The table or namespace of a grant, as it is now.
#[derive(Clone, Debug, PartialEq)]
pub enum Granted {
    Table(Box<EntryRow>),
    Namespace(NamespaceRow),
}

impl Granted {
    /// Its name on the command line, after the alias.
    pub fn path(&self, warehouse: &str) -> String {
        match self {
            Self::Table(entry) => super::entry_path(warehouse, entry),
            Self::Namespace(namespace) => format!("{warehouse}/{}", namespace.levels.join(".")),
        }
    }
}

/// Whether two grants name the same table or namespace.
pub fn has_same_target(a: &TableGrant, b: &TableGrant) -> bool {
    a.warehouse == b.warehouse && a.namespace == b.namespace && a.table_uuid == b.table_uuid
}

/// Looks up what a grant is on. Returns `None` if that is gone, or was created after the grant.
pub(super) fn resolve(rows: &dyn Rows, grant: &TableGrant) -> Result<Option<Granted>, ReadError> {
    let name_key = key::name(key::WAREHOUSE_NAME, &grant.warehouse);
    let Some(warehouse) = lookup_uuid(rows, "warehouse name", &name_key)? else {
        return Ok(None);
    };
    let Ok(table) = Uuid::from_slice(&grant.table_uuid) else {
        let row_key = key::namespace(warehouse, &grant.namespace);
        let row: Option<NamespaceRow> = lookup(rows, "namespace", &row_key)?;
        let row = row.filter(|row| row.created_revision <= grant.revision);
        return Ok(row.map(Granted::Namespace));
    };
    let Some(suffix) = rows.get(&key::uuid_pair(key::ENTRY_UUID, warehouse, table))? else {
        return Ok(None);
    };
    let row: Option<EntryRow> = lookup(rows, "entry", &key::entry_with_suffix(warehouse, &suffix))?;
    let row = row
        .filter(|row| row.kind() != EntryKind::EntryView && row.created_revision <= grant.revision);
    Ok(row.map(|row| Granted::Table(Box::new(row))))
}
