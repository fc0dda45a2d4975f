//! Builds the metadata file and the control state changes of a validated commit.

use crate::api::{Warehouse, id_of};
use crate::error::{Error, Kind};
use crate::files::{Loaded, NewFile, again_if_gone, next_name};
use crate::location::Location;
use crate::rights::Name;
use bytes::Bytes;
use lakeport_iceberg_format::TableMetadata;
use lakeport_object::Exemption;
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::{
    CreateEntry, DeltaVersionRow, EntryChange, EntryFacts, EntryKind, EntryRow, SwapPointer,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The metadata that a table has after a validated commit.
#[derive(Clone)]
pub(crate) struct Validated {
    pub(crate) loaded: Arc<Loaded<TableMetadata>>,
    /// The URL of the metadata file.
    pub(crate) file: String,
    /// Earlier metadata files that the table's properties say to delete after the commit.
    pub(crate) expired: Vec<Location>,
}

/// Chooses the location and compression of the next metadata file of a table or view. Fails if
/// `write.metadata.path` is outside `location`.
pub(crate) fn next_file(
    location: &Location,
    properties: &BTreeMap<String, String>,
    current: Option<&str>,
    uuid: Uuid,
    text: Bytes,
) -> Result<NewFile, Error> {
    let folder = match properties.get("write.metadata.path") {
        Some(path) => location.inside(path)?,
        None => location.join("metadata")?,
    };
    let codec = properties.get("write.metadata.compression-codec");
    let is_compressed = codec.is_some_and(|codec| codec.eq_ignore_ascii_case("gzip"));
    Ok(NewFile {
        location: folder.join(&next_name(current, uuid, is_compressed))?,
        text,
        is_compressed,
        sources: Some(current.map(str::to_owned).into_iter().collect()),
        exemption: Exemption::None,
    })
}

/// Extracts the fields of a table's metadata that control state stores.
pub(crate) fn facts(table: &TableMetadata, location: &Location, file: &str) -> EntryFacts {
    let summary = table.summary();
    let snapshot = table.current_snapshot();
    EntryFacts {
        metadata_location: file.to_owned(),
        location: location.url(),
        format_version: summary.format_version.into(),
        current_snapshot_id: summary.current_snapshot_id,
        last_sequence_number: summary.last_sequence_number,
        next_row_id: summary.next_row_id,
        current_schema_id: summary.current_schema_id,
        data_ms: snapshot.map_or(summary.last_updated_ms, |s| s.timestamp_ms),
    }
}

/// Builds the change that creates a table or view. `history` lists the table's earlier versions.
pub(crate) fn create(
    name: &Name<'_>,
    uuid: Uuid,
    facts: EntryFacts,
    history: Vec<DeltaVersionRow>,
) -> EntryChange {
    let create =
        CreateEntry { uuid: Bytes::copy_from_slice(uuid.as_bytes()), facts: Some(facts), history };
    change(name, Change::Create(create))
}

/// Builds the change that moves the pointer of a table or view, if it is still as in `row`.
pub(crate) fn swap(row: &EntryRow, facts: EntryFacts, new_version: bool) -> EntryChange {
    let swap = SwapPointer {
        uuid: row.uuid.clone(),
        expected_metadata_location: file_of(row).to_owned(),
        facts: Some(facts),
        new_version,
    };
    change(&Name::of(row), Change::Swap(swap))
}

pub(crate) fn change(name: &Name<'_>, change: Change) -> EntryChange {
    EntryChange {
        kind: name.kind.into(),
        levels: name.levels.to_vec(),
        name: name.name.to_owned(),
        change: Some(change),
    }
}

pub fn file_of(row: &EntryRow) -> &str {
    row.facts.as_ref().map_or("", |f| &f.metadata_location)
}

pub fn location_of(row: &EntryRow) -> Result<Location, Error> {
    let location = row.facts.as_ref().map_or("", |f| &f.location);
    match row.kind() {
        EntryKind::EntryDelta => Location::parse_delta(location),
        _ => Location::parse(location),
    }
}

impl crate::api::CatalogApi {
    /// Loads the metadata that a table's row points to, through the cache.
    pub async fn table(
        &self,
        warehouse: &Warehouse,
        row: &EntryRow,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        let bucket = self.bucket(warehouse).await?;
        let uuid = id_of("entry", &row.uuid)?;
        self.files.table(&bucket, file_of(row), row.revision, uuid).await
    }

    /// Loads the metadata that the table of this row has now.
    pub async fn latest_table(
        &self,
        warehouse: &Warehouse,
        row: &EntryRow,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        let uuid = id_of("entry", &row.uuid)?;
        let load = || async move {
            let row = self.view().await?.entry_by_uuid(warehouse.id, uuid)?;
            let row =
                row.ok_or_else(|| Error::new(Kind::NoSuchTable, "the table no longer exists"))?;
            self.table(warehouse, &row).await
        };
        again_if_gone(load).await
    }

    /// Like [`Self::table`], but loads the latest metadata if commits have deleted the row's file.
    pub async fn table_or_later(
        &self,
        warehouse: &Warehouse,
        row: &EntryRow,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        match self.table(warehouse, row).await {
            Err(error) if error.kind == Kind::Gone => {
                Box::pin(self.latest_table(warehouse, row)).await
            }
            loaded => loaded,
        }
    }
}
