//! Table commits: checks the requirements, applies the updates, and maintains the logs.

mod draft;
mod finish;
mod metadata_log;
mod properties;
mod rows;
mod schemas;
mod snapshots;
mod statistics;

pub use metadata_log::DELETE_OLD_METADATA;
pub(crate) use properties::check_encryption;

use crate::error::Error;
use crate::requirement::TableRequirement;
use crate::table::TableMetadata;
use crate::update::TableUpdate;
use draft::Draft;
use lakeport_types::TimestampMs;
use uuid::Uuid;

/// What the caller knows and this crate can't.
#[derive(Clone, Copy, Debug)]
pub struct CommitContext<'a> {
    pub now: TimestampMs,
    /// The location of the current metadata file, for the metadata log.
    pub metadata_location: Option<&'a str>,
    /// The UUID of a new table, if the commit assigns none.
    pub new_uuid: Uuid,
    /// The location of a new table, if the commit sets none.
    pub new_location: Option<&'a str>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Committed {
    /// The updates change nothing. The response is the current metadata, and no file is written.
    Unchanged,
    Changed(Box<Change>),
}

/// New metadata, and what the catalog must do with it.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub metadata: TableMetadata,
    /// The same as JSON: the content of the new metadata file.
    pub json: String,
    /// Whether the current snapshot of `main` changed.
    pub is_data_changed: bool,
    pub is_schema_changed: bool,
    /// Metadata files that left the metadata log, if the table has them deleted. Delete them
    /// only once the commit is durable, and only if nothing else needs them.
    pub expired_metadata_files: Vec<String>,
}

/// Builds the next metadata of a table: checks `requirements` against `current`, then applies
/// `updates` in order. `current` is `None` if the table does not exist; then only a commit with the
/// requirement `assert-create` creates it. The class of an [`Error`] says whether the client should
/// refresh and retry.
pub fn commit(
    current: Option<&TableMetadata>,
    requirements: &[TableRequirement],
    updates: &[TableUpdate],
    context: &CommitContext<'_>,
) -> Result<Committed, Error> {
    let is_create = requirements.contains(&TableRequirement::Create);
    let mut draft = if is_create {
        if requirements.iter().any(|r| *r != TableRequirement::Create) {
            let reason = "a commit that creates a table has no requirement but assert-create";
            return Err(Error::invalid("requirements", reason));
        }
        if current.is_some() {
            return Err(Error::AlreadyExists);
        }
        Draft::of_new_table(updates, context)?
    } else {
        let current = current.ok_or(Error::NotFound)?;
        requirements.iter().try_for_each(|r| r.check(current))?;
        Draft::of_existing(current, context)
    };
    for (at, update) in updates.iter().enumerate() {
        let applied = draft.apply(update);
        applied.map_err(|e| e.within(format_args!("updates[{at}]")))?;
    }
    draft.finish(context)
}
