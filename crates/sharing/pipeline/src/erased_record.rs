//! Finds the record that an erasure has left for a recipient's filter. Format: `docs/internals/formats/erased-changes.md`.

use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_sharing_files::{ErasedFiles, ErasureKeys, Plan};
use lakeport_sharing_history::{ResolvedTable, Versions, locations_of};
use lakeport_sharing_policy::filter::FixedFilter;
use lakeport_table_read::{Error, StoreError, TableSnapshot};
use serde_json::json;
use std::collections::BTreeSet;

/// The first half of the ids of records. An erasure replaces all records of its folder, also those of tables that are no longer shared.
pub(crate) type FolderId = [u8; 16];

pub(crate) fn folder_id(view: &ControlView, bucket: &str, location: &str) -> FolderId {
    ErasureKeys::new(view.share_history()).hash(&json!([bucket, location.trim_end_matches('/')]))
}

/// Names the records of one shared table.
pub(crate) struct RecordIds {
    keys: ErasureKeys,
    pub(crate) folder: FolderId,
    /// All that decides what the table's version numbers mean.
    versions: serde_json::Value,
}

impl RecordIds {
    pub(crate) fn new(
        view: &ControlView,
        table: &SharedTable,
        source: &TableSnapshot,
    ) -> Result<Self, Error> {
        let (bucket, location) = locations_of(view, table)?.into_iter().next().unwrap_or_default();
        let fork = view.share_history().unwrap_or_default().fork_revision;
        let numbering = [table.timeline.epoch, fork, view.version_offset(table).get()];
        Ok(Self {
            keys: ErasureKeys::new(view.share_history()),
            folder: folder_id(view, &bucket, &location),
            versions: json!([table.id.to_string(), source.metadata.id, numbering]),
        })
    }

    pub(crate) fn of(&self, filter: &FixedFilter) -> Vec<u8> {
        [self.folder, self.keys.hash(&json!([self.versions, filter]))].concat()
    }
}

fn needs_record(table: &ResolvedTable, start: u64) -> bool {
    table.timeline.erased_below > 0 && start <= table.timeline.erased_below
}

/// Returns what a listing must know of a table's erasures. `start` is the first version of its changes; `None` for a snapshot.
pub(crate) async fn erased_files(
    versions: &Versions,
    table: &ResolvedTable,
    source: &TableSnapshot,
    start: Option<u64>,
) -> Result<ErasedFiles, Error> {
    let mut row = None;
    if start.is_some_and(|start| needs_record(table, start)) {
        let view = versions.catalog().await?;
        let filter = FixedFilter::of_request(&table.rules.options, &table.rules.arguments);
        let id = RecordIds::new(&view, table, source)?.of(&filter);
        row = view.erased_changes(&id)?;
    }
    Ok(ErasedFiles::new(&table.rules, table.timeline.erased_below, row))
}

/// Returns the versions of an Iceberg table that are left out of a recipient's changes from `start` on.
pub(crate) async fn skipped_versions(
    versions: &Versions,
    table: &ResolvedTable,
    latest: &TableSnapshot,
    start: u64,
) -> Result<BTreeSet<u64>, Error> {
    if !needs_record(table, start) {
        return Ok(BTreeSet::new());
    }
    let erased = erased_files(versions, table, latest, Some(start)).await?;
    // The view of the changes reports rules that don't fit.
    let plan = Plan::unbound(latest, &table.rules);
    Ok(plan.map(|plan| erased.skipped_versions(&plan)).unwrap_or_default())
}

/// Whether commits from `start` on can't be read for want of a file that may have been erased.
pub(crate) fn lacks_erased_file(table: &ResolvedTable, start: u64, error: &Error) -> bool {
    needs_record(table, start)
        && matches!(
            error,
            Error::Store(StoreError::NotFound { .. }) | Error::InvalidMetadata { .. }
        )
}

/// Names the erasure as the cause if promised commits from `start` on lack their metadata or their delete files.
pub(crate) fn explain_erased(table: &ResolvedTable, start: u64, error: Error) -> Error {
    let is_promised = table.rules.promised.from_version.is_some_and(|first| first <= start);
    let is_expired = matches!(
        error,
        Error::CleanedUp { .. } | Error::ChangesExpired { .. } | Error::Expired { .. }
    );
    if lacks_erased_file(table, start, &error)
        || (is_expired && is_promised && needs_record(table, start))
    {
        tracing::info!(%error, table = table.name, "an erasure has removed what a reader of changes needs");
        return Error::RowsErased { version: start };
    }
    error
}
