//! Registers tables from an existing metadata file, such as those of another catalog or
//! unregistered ones.

use super::answer::{self, TableResponse, tag};
use super::validated::{self, facts, file_of, swap};
use crate::access::{Access, etag_suffix};
use crate::api::Warehouse;
use crate::body::Body;
use crate::change::{Changed, Plan, Request};
use crate::dry_run;
use crate::error::{Error, Kind};
use crate::files::{Loaded, NewFile, Origin};
use crate::location::Location;
use crate::owned_locations::OwnedLocations;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use crate::table_files::{FileStatus, Target};
use async_trait::async_trait;
use axum::response::Response;
use bytes::Bytes;
use lakeport_gateway::{Principal, Resource};
use lakeport_iam::Action as A;
use lakeport_iceberg_format::{TableMetadata, TableUpdate};
use lakeport_metadata::control::limits::TABLE_LOCATIONS_MAX;
use lakeport_metadata::control::{ControlView, TableLocations};
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::{
    ChangeLocations, CreateEntry, DeltaVersionRow, EntryChange, EntryFacts, EntryRow, TableLocation,
};
use std::sync::Arc;
use uuid::Uuid;

/// How many earlier versions a registration imports. Each takes a row with the name of the metadata
/// file, and all must fit into one command.
const HISTORY_MAX: usize = 500;

/// `POST …/register`
pub(crate) async fn register_table(req: CatalogRequest) -> Result<Response, Error> {
    register(req, false).await
}

/// `POST …/register/dry-run`
pub(crate) async fn check_table(req: CatalogRequest) -> Result<Response, Error> {
    register(req, true).await
}

async fn register(req: CatalogRequest, is_dry_run: bool) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let body = req.parsed(Body::parse).await?;
    let name = Name::table(&levels, body.text("name")?);
    let file = Location::parse(body.text("metadata-location")?)?;
    let url = file.url();
    let overwrite = body.flag("overwrite")?;
    let on = On::Registered(warehouse.name(), &name, &url);
    req.may(A::RegisterTable, on).await?;

    file.check_warehouse(warehouse.name())?;
    let bucket = req.api.bucket(&warehouse).await?;
    let loaded =
        req.api.files.read(&bucket, &url, Origin::Foreign, TableMetadata::parse_foreign).await?;
    let (location, earlier) = check_locations(&loaded.metadata, &file)?;
    location.check_warehouse(warehouse.name())?;
    let there = view.entry(warehouse.id, &levels, name.name)?;
    let owned = there.and_then(|row| OwnedLocations::of(&row).ok());
    let is_owned = |location: &Location| owned.as_ref().is_some_and(|owned| owned.own(location));
    if !is_owned(&location) {
        req.authorize_files(&location).await?;
    }
    let mut added = Vec::new();
    for location in earlier.iter().filter(|location| !is_owned(location)) {
        added.push(req.added_location(location, false).await?);
    }
    let loaded = req.api.files.with_uuid(loaded, || req.api.new_uuid()).await?;
    let registration = Registration {
        req: &req,
        warehouse: &warehouse,
        name,
        uuid: loaded.metadata.uuid().unwrap_or_default(),
        url,
        location,
        earlier,
        added,
        loaded: &loaded,
        overwrite,
        expected: body.optional_text("expected-metadata-location")?,
    };
    if is_dry_run {
        return Box::pin(registration.dry_run()).await;
    }
    let once = req.once.as_ref();
    let principal = req.principal();
    let changed = req.api.change(&warehouse, &principal, once, &registration);
    let row = match changed.await? {
        Changed::Now(_, rows) => rows.into_iter().next_back(),
        Changed::Before(rows) => return answer::replay(&req, &warehouse, rows).await,
        Changed::Unchanged(row) => row,
    };
    // The table is committed, so nothing below may return an error.
    let mut access = Access::default();
    if let Some(row) = row {
        let files = &req.api.files;
        files.keep_table(file_of(&row), row.revision, Arc::clone(&loaded));
        access = Access::to(&req, &registration.name, &TableLocations::of(&row)).await;
        access.record_credentials(&warehouse, &row);
    }
    Ok(answer::table(&TableResponse {
        file: Some(&registration.url),
        json: &loaded.json,
        tag: Some(tag(&registration.url, "all", &etag_suffix(&req))),
        access,
    }))
}

/// Returns the location of a table that is being registered, and the earlier ones in which it still
/// has manifest lists or statistics. Every other path, including the metadata file, must be in its
/// location, because files elsewhere could belong to anyone.
fn check_locations(
    table: &TableMetadata,
    file: &Location,
) -> Result<(Location, Vec<Location>), Error> {
    let location = Location::parse(table.location())?;
    location.inside(&file.url())?;
    let snapshots = table.snapshots().iter();
    let of_snapshots = snapshots.flat_map(|s| s.manifest_list().into_iter().chain(s.manifests()));
    let statistics = table.statistics().iter().chain(table.partition_statistics());
    let mut earlier = Vec::new();
    for path in of_snapshots.chain(statistics.map(|s| s.path())) {
        let Err(outside) = location.inside(path) else {
            continue;
        };
        let folder =
            path.rsplit_once("/metadata/").and_then(|(folder, _)| Location::parse(folder).ok());
        let folder = folder.filter(|f| f.bucket() == location.bucket() && f.inside(path).is_ok());
        match folder {
            Some(folder) if earlier.contains(&folder) => {}
            Some(folder) if earlier.len() < TABLE_LOCATIONS_MAX => earlier.push(folder),
            _ => return Err(outside),
        }
    }
    let properties = table.properties().clone().into_iter().collect();
    location.check_updates(&[TableUpdate::SetProperties(properties)])?;
    Ok((location, earlier))
}

struct Registration<'a> {
    req: &'a CatalogRequest,
    warehouse: &'a Warehouse,
    name: Name<'a>,
    uuid: Uuid,
    url: String,
    location: Location,
    /// Locations that the table had before.
    earlier: Vec<Location>,
    /// The earlier locations that the table does not own. It gets only read access to them, because
    /// nothing proves that all files there are its own.
    added: Vec<TableLocation>,
    loaded: &'a Arc<Loaded<TableMetadata>>,
    overwrite: bool,
    /// The metadata file that an overwritten table must still have.
    expected: Option<&'a str>,
}

#[async_trait]
impl Request for Registration<'_> {
    /// The table's row, if it already points to this metadata file.
    type Validated = Option<EntryRow>;

    async fn validate(&self, view: &ControlView) -> Result<Plan<Self::Validated>, Error> {
        let Name { levels, name, .. } = self.name;
        if view.namespace(self.warehouse.id, levels)?.is_none() {
            return Err(crate::names::no_such_namespace(levels));
        }
        let table = &self.loaded.metadata;
        let facts = facts(table, &self.location, &self.url);
        let mut files = Vec::new();
        let change = match view.entry(self.warehouse.id, levels, name)? {
            None => {
                crate::names::check_new([name])?;
                self.check_files(view, None).await?;
                files.extend(self.arrival().await?);
                let api = &self.req.api;
                files.push(api.registration_marker(&self.location, self.uuid)?);
                self.creation(view, facts).await?
            }
            Some(row) if !self.overwrite || row.kind() != self.name.kind => {
                return Err(self.name.is_taken_by(row.kind()));
            }
            Some(row) if row.uuid != self.uuid.as_bytes()[..] => {
                let taken = self.name.is_taken_by(row.kind());
                let message =
                    format!("{taken}. It has another UUID and can't be overwritten: drop it first");
                return Err(Error::new(taken.kind, message));
            }
            Some(row) => {
                let on = On::Entry(self.warehouse.name(), &row);
                self.req.may(A::UpdateTable, on).await?;
                if file_of(&row) == self.url {
                    return Ok(Plan {
                        files: Vec::new(),
                        changes: Vec::new(),
                        validated: Some(row),
                    });
                }
                if self.expected.is_some_and(|file| file != file_of(&row)) {
                    let message = "Cannot overwrite: the table has changed meanwhile";
                    return Err(Error::new(Kind::CommitFailed, message));
                }
                self.check_files(view, Some(&row)).await?;
                // Recipients that poll by time may have passed the time of its snapshot.
                let data_ms = facts.data_ms.max(self.req.api.now().0.cast_signed());
                swap(&row, EntryFacts { data_ms, ..facts }, true)
            }
        };
        let mut changes = vec![change];
        if !self.added.is_empty() {
            let locations = ChangeLocations {
                uuid: Bytes::copy_from_slice(self.uuid.as_bytes()),
                add: self.added.clone(),
                remove: Vec::new(),
            };
            changes.push(validated::change(&self.name, Change::Locations(locations)));
        }
        Ok(Plan { files, changes, validated: None })
    }
}

impl Registration<'_> {
    async fn dry_run(&self) -> Result<Response, Error> {
        let after = dry_run::registered(self.req, self).await?;
        let row = after.entry(self.warehouse.id, self.name.levels, self.name.name)?;
        let locations = TableLocations::of(&row.ok_or_else(|| self.name.is_missing())?);
        let table = &self.loaded.metadata;
        let found = dry_run::check_files(self.req, self.warehouse, table, &locations).await?;
        Ok(answer::json(&found))
    }

    /// Builds the change that creates the table. Its UUID comes from the metadata file, and may be
    /// that of a dropped table that was shared. The table returns to those shares only if the
    /// caller could have added it to them.
    async fn creation(&self, view: &ControlView, facts: EntryFacts) -> Result<EntryChange, Error> {
        let table = CreateEntry {
            uuid: Bytes::copy_from_slice(self.uuid.as_bytes()),
            facts: Some(facts),
            history: history(&self.loaded.metadata, &self.url),
        };
        let caller = &self.req.caller;
        let action = A::DeltaSharingUpdateShare;
        // A policy may allow it on the store, and deny it on some shares.
        let mut may_share = caller.allows_also(action, &Resource::Server).await?;
        if may_share && !matches!(caller.principal, Principal::Root) {
            for share in view.shares(None, usize::MAX)? {
                may_share &= caller.allows_also(action, &Resource::NamedShare(share.name)).await?;
            }
        }
        let change = if may_share { Change::Restore(table) } else { Change::Create(table) };
        Ok(validated::change(&self.name, change))
    }

    /// Checks that the metadata file and the current manifest list exist and are safe from sweeps.
    /// `row` is the table that is being overwritten.
    async fn check_files(&self, view: &ControlView, row: Option<&EntryRow>) -> Result<(), Error> {
        let api = &self.req.api;
        let warehouse = self.warehouse;
        let table = match row {
            // The current metadata may be lost, which the overwrite repairs.
            Some(row) => api.table(warehouse, row).await.ok(),
            None => None,
        };
        let snapshot = self.loaded.metadata.current_snapshot();
        let list = snapshot.and_then(|snapshot| snapshot.manifest_list());
        for file in std::iter::once(self.url.as_str()).chain(list) {
            let mut locations = std::iter::once(&self.location).chain(&self.earlier);
            let location = locations.find(|location| location.inside(file).is_ok());
            let location = location.unwrap_or(&self.location);
            let target = Target {
                api,
                view,
                warehouse,
                location,
                table: table.as_deref().map(|loaded| &loaded.metadata),
            };
            let message = match target.file_status(&location.inside(file)?).await? {
                FileStatus::Stays => continue,
                FileStatus::Missing => format!("Location does not exist: {file}"),
                FileStatus::Swept => {
                    format!(
                        "{file} was unreferenced for too long, and maintenance has deleted it or is about to"
                    )
                }
            };
            return Err(Error::new(Kind::NoSuchFile, message));
        }
        Ok(())
    }

    /// Returns an arrival marker if another table has used the location since this one did.
    async fn arrival(&self) -> Result<Option<NewFile>, Error> {
        let api = &self.req.api;
        let bucket = api.bucket(self.warehouse).await?;
        let arrivals = api.arrivals(&bucket, &self.location, self.uuid).await?;
        let arrival = || api.arrival(&self.location, self.uuid);
        arrivals.is_outdated().then(arrival).transpose()
    }
}

/// Returns the table's versions as recipients of a share count them: each snapshot of `main` that
/// still exists, followed by the current state.
pub(super) fn history(table: &TableMetadata, file: &str) -> Vec<DeltaVersionRow> {
    let current = table.current_schema().id();
    let version = |snapshot_id, schema_id, timestamp_ms: i64| DeltaVersionRow {
        committed_ms: 0,
        snapshot_id,
        schema_id,
        timestamp_ms: u64::try_from(timestamp_ms).unwrap_or(0),
        metadata_location: file.to_owned(),
    };
    let log = table.snapshot_log().iter();
    let there = log.filter_map(|entry| Some((entry, table.snapshot(entry.snapshot_id)?)));
    let mut versions: Vec<_> = there
        .map(|(entry, snapshot)| {
            let schema = snapshot.schema_id.unwrap_or(current);
            version(Some(snapshot.id), schema, entry.timestamp_ms)
        })
        .collect();
    let now = (table.current_snapshot_id(), current);
    if versions.last().map(|v| (v.snapshot_id, v.schema_id)) != Some(now) {
        versions.push(version(now.0, now.1, table.last_updated_ms()));
    }
    versions.split_off(versions.len().saturating_sub(HISTORY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn table(extra: &Value) -> TableMetadata {
        let snapshot = |id: i64, schema: i64| {
            json!({"snapshot-id": id, "timestamp-ms": 1_000 * id, "sequence-number": id, "schema-id": schema,
                "manifest-list": format!("s3://w/t/metadata/snap-{id}.avro"), "summary": {"operation": "append"}})
        };
        let schema = |id: i64| json!({"type": "struct", "schema-id": id, "fields": []});
        let mut text = json!({
            "format-version": 2, "table-uuid": Uuid::from_u128(1), "location": "s3://w/t",
            "last-sequence-number": 3, "last-updated-ms": 9_000, "last-column-id": 0,
            "schemas": [schema(0), schema(1)], "current-schema-id": 1,
            "partition-specs": [{"spec-id": 0, "fields": []}], "default-spec-id": 0, "last-partition-id": 999,
            "sort-orders": [{"order-id": 0, "fields": []}], "default-sort-order-id": 0,
            "snapshots": [snapshot(2, 0), snapshot(3, 0)], "current-snapshot-id": 3,
            "snapshot-log": [{"snapshot-id": 2, "timestamp-ms": 2_000}, {"snapshot-id": 3, "timestamp-ms": 3_000}],
        });
        for (name, value) in extra.as_object().unwrap() {
            text[name] = value.clone();
        }
        TableMetadata::parse(text.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn history_lists_snapshots_and_the_current_state() {
        let of = |extra: Value| -> Vec<_> {
            let versions = history(&table(&extra), "s3://w/t/metadata/3.json").into_iter();
            versions.map(|v| (v.snapshot_id, v.schema_id, v.timestamp_ms)).collect()
        };
        // The schema changed after the last snapshot.
        let expected = [(Some(2), 0, 2_000), (Some(3), 0, 3_000), (Some(3), 1, 9_000)];
        assert_eq!(of(json!({})), expected);
        assert_eq!(of(json!({"current-schema-id": 0})), expected[..2]);
        let empty = json!({"snapshots": [], "snapshot-log": [], "current-snapshot-id": null});
        assert_eq!(of(empty), [(None, 1, 9_000)]);
    }

    #[test]
    fn paths_outside_the_location_are_refused() {
        let check = |extra: Value, file: &str, is_good| {
            let checked = check_locations(&table(&extra), &Location::parse(file).unwrap());
            assert_eq!(checked.is_ok(), is_good, "{extra} {file}");
        };
        let file = "s3://w/t/metadata/3.json";
        check(json!({}), file, true);
        check(json!({}), "s3://w/t2/metadata/3.json", false);
        check(json!({"location": "s3://w/other"}), file, false);
        check(json!({"location": "s3://w"}), file, false);
        for property in ["write.data.path", "write.metadata.path"] {
            check(json!({"properties": {property: "s3://w/t/x"}}), file, true);
            check(json!({"properties": {property: "s3://w/secret"}}), file, false);
        }
        let statistics = json!([{"snapshot-id": 3, "statistics-path": "s3://w/secret/x",
            "file-size-in-bytes": 1, "file-footer-size-in-bytes": 1, "blob-metadata": []}]);
        check(json!({"statistics": statistics}), file, false);
        check(json!({"partition-statistics": statistics}), file, false);
    }
}
