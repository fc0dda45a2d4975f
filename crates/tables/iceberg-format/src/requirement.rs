use crate::error::Error;
use crate::json::Object;
use crate::table::TableMetadata;
use uuid::Uuid;

/// A requirement of a commit, as clients send it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableRequirement {
    /// `assert-create`: the table does not exist.
    Create,
    /// `assert-table-uuid`
    Uuid(Uuid),
    /// `assert-ref-snapshot-id`: a branch or tag points at a snapshot, or does not exist.
    RefSnapshotId(String, Option<i64>),
    /// `assert-last-assigned-field-id`
    LastAssignedFieldId(i32),
    /// `assert-current-schema-id`
    CurrentSchemaId(i32),
    /// `assert-last-assigned-partition-id`
    LastAssignedPartitionId(i32),
    /// `assert-default-spec-id`
    DefaultSpecId(i32),
    /// `assert-default-sort-order-id`
    DefaultSortOrderId(i32),
}

impl TableRequirement {
    pub(crate) fn read(json: &Object) -> Result<Self, Error> {
        let kind: &str = json.need("type")?;
        Ok(match kind.to_ascii_lowercase().as_str() {
            "assert-create" => Self::Create,
            "assert-table-uuid" => Self::Uuid(json.need("uuid")?),
            "assert-ref-snapshot-id" => {
                let name: &str = json.need("ref")?;
                Self::RefSnapshotId(name.to_owned(), json.find("snapshot-id")?)
            }
            "assert-last-assigned-field-id" => {
                Self::LastAssignedFieldId(json.need("last-assigned-field-id")?)
            }
            "assert-current-schema-id" => Self::CurrentSchemaId(json.need("current-schema-id")?),
            "assert-last-assigned-partition-id" => {
                Self::LastAssignedPartitionId(json.need("last-assigned-partition-id")?)
            }
            "assert-default-spec-id" => Self::DefaultSpecId(json.need("default-spec-id")?),
            "assert-default-sort-order-id" => {
                Self::DefaultSortOrderId(json.need("default-sort-order-id")?)
            }
            _ => {
                let kind = kind.to_owned();
                return Err(Error::UnknownRequirement { kind });
            }
        })
    }

    /// Checks the requirement against the current metadata. Fails with
    /// [`Error::RequirementFailed`], or with [`Error::AlreadyExists`] for `assert-create`.
    pub fn check(&self, table: &TableMetadata) -> Result<(), Error> {
        match self {
            Self::Create => Err(Error::AlreadyExists),
            Self::Uuid(expected) => same_uuid("UUID", *expected, table.uuid.unwrap_or_default()),
            Self::RefSnapshotId(name, expected) => same_ref(table, name, *expected),
            Self::LastAssignedFieldId(id) => {
                same_id("last assigned field id", *id, table.last_column_id)
            }
            Self::CurrentSchemaId(id) => same_id("current schema", *id, table.current_schema_id),
            Self::LastAssignedPartitionId(id) => {
                same_id("last assigned partition id", *id, table.last_partition_id)
            }
            Self::DefaultSpecId(id) => {
                same_id("default partition spec", *id, table.default_spec_id)
            }
            Self::DefaultSortOrderId(id) => {
                same_id("default sort order", *id, table.default_sort_order_id)
            }
        }
    }
}

pub(crate) fn same_uuid(what: &str, expected: Uuid, found: Uuid) -> Result<(), Error> {
    if expected == found {
        return Ok(());
    }
    let reason = format!("{what} does not match: expected {expected} != {found}");
    Err(Error::RequirementFailed { reason })
}

fn same_id(what: &str, expected: i32, found: i32) -> Result<(), Error> {
    if expected == found {
        return Ok(());
    }
    let reason = format!("{what} changed: expected id {expected} != {found}");
    Err(Error::RequirementFailed { reason })
}

/// `expected` is `None` for a branch or tag that must not exist.
fn same_ref(table: &TableMetadata, name: &str, expected: Option<i64>) -> Result<(), Error> {
    let found = table.refs.get(name);
    let kind = if found.is_some_and(|found| found.is_tag) { "tag" } else { "branch" };
    let reason = match (expected, found.map(|found| found.snapshot_id)) {
        (None, Some(_)) => format!("{kind} {name} was created concurrently"),
        (Some(expected), None) => format!("branch or tag {name} is missing, expected {expected}"),
        (Some(expected), Some(found)) if expected != found => {
            format!("{kind} {name} has changed: expected id {expected} != {found}")
        }
        _ => return Ok(()),
    };
    Err(Error::RequirementFailed { reason })
}
