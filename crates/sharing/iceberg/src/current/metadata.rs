//! Turns a table's metadata into that of a table whose only snapshot adds all its files.

use super::copies::ManifestCopies;
use super::snapshot::{ServedSnapshot, site};
use crate::chain::SnapshotChain;
use crate::endpoint::Endpoint;
use crate::errors::unnamed;
use crate::forms::FileForms;
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Kind, Location, Warehouse};
use lakeport_gateway::GENERATED_FOLDER;
use lakeport_iceberg_format::{
    ListedManifest, ManifestCounts, ManifestFile, ManifestList, TableMetadata,
};
use lakeport_metadata::control::ControlView;
use serde_json::{Value, json};

/// Returns the metadata of an Iceberg table for recipients of its current snapshot. `json` is the
/// output of [`TableMetadata::for_readers`].
pub(crate) async fn metadata(
    api: &Endpoint,
    view: &ControlView,
    forms: &FileForms,
    warehouse: &Warehouse,
    table: &TableMetadata,
    json: &str,
) -> Result<String, Error> {
    let mut json: Value = serde_json::from_str(json)
        .map_err(|error| Error::new(Kind::Internal, error.to_string()))?;
    if let Some(fields) = json.as_object_mut() {
        // Engines merge earlier statistics into these files.
        fields.retain(|name, _| !matches!(name.as_str(), "statistics" | "partition-statistics"));
    }
    let Some(snapshot) = table.current_snapshot() else {
        return Ok(json.to_string());
    };
    let Some(list) = snapshot.manifest_list() else {
        let message = "Iceberg clients can't read a snapshot without a manifest list while the table's history is withheld. \
                       Use Delta Sharing, with the endpoint in the same profile";
        return Err(Error::new(Kind::Forbidden, message));
    };
    let bucket = api.catalog.bucket(warehouse).await.map_err(unnamed)?;
    let location = Location::parse(table.location()).map_err(unnamed)?;
    let site = site(api, &bucket, &location);
    // The metadata of a damaged snapshot is still served, but its credentials open no files.
    let Some(served) = ServedSnapshot::open(api, view, forms, site, table, snapshot).await? else {
        return Ok(json.to_string());
    };
    let schema_id = table.current_schema().id();
    // With an earlier schema, a column that the replacements lack would be read as nulls.
    if served.replaced.as_ref().is_some_and(|one| one.schema_id != schema_id) {
        return Err(Error::new(Kind::Gone, "the table changed while it was loaded"));
    }
    let served = &served;
    let copies = ManifestCopies { api, view, site, table, schema_id, snapshot, list, served };
    json["snapshots"][0]["manifest-list"] =
        Box::pin(copies.prepare()).await.map_err(unnamed)?.into();
    let has_delete_files = served.served.has_delete_files;
    let serves_delete_files = served.serves_delete_files();
    make_first_snapshot(&mut json, copies.snapshot_id(), serves_delete_files);
    if served.replaced.is_some() {
        correct_totals(&mut json["snapshots"][0]["summary"], has_delete_files);
    }
    if serves_delete_files {
        refuse_streams(&mut json, copies.snapshot_id() ^ 1, &location);
    }
    Ok(json.to_string())
}

/// Removes the totals that replacements change from a snapshot's summary.
fn correct_totals(summary: &mut Value, has_delete_files: bool) {
    let is_kept = |name: &str| {
        name == "operation"
            || !has_delete_files && matches!(name, "total-records" | "total-data-files")
    };
    if let Some(fields) = summary.as_object_mut() {
        fields.retain(|name, _| is_kept(name));
    }
    for name in ["total-delete-files", "total-position-deletes", "total-equality-deletes"] {
        summary[name] = "0".into();
    }
}

/// Turns the only snapshot of a table's metadata into its first one.
fn make_first_snapshot(table: &mut Value, id: i64, has_delete_files: bool) {
    for path in [
        "/current-snapshot-id",
        "/refs/main/snapshot-id",
        "/snapshot-log/0/snapshot-id",
        "/snapshots/0/snapshot-id",
    ] {
        if let Some(field) = table.pointer_mut(path) {
            *field = id.into();
        }
    }
    let snapshot = &mut table["snapshots"][0];
    let mut summary = snapshot["summary"].as_object().cloned().unwrap_or_default();
    summary.retain(|name, _| name.starts_with("total-"));
    // Streams apply no delete files to an append, and would return deleted rows.
    let operation = if has_delete_files { "overwrite" } else { "append" };
    summary.insert("operation".to_owned(), json!(operation));
    snapshot["summary"] = summary.into();
    if let Some(fields) = snapshot.as_object_mut() {
        fields.retain(|name, _| name != "parent-snapshot-id");
    }
}

/// An incremental scan skips an `overwrite` without an error. This gives it a parent on which the scan fails.
/// Delete files are served only while the cluster's feature level is too low to replace files.
fn refuse_streams(table: &mut Value, id: i64, location: &Location) {
    let mut current = table["snapshots"][0].take();
    let list = format!("{}/{GENERATED_FOLDER}/{}{id}.avro", location.url(), SnapshotChain::REFUSAL);
    let base = SnapshotChain::base_of(&current, id, list);
    current["parent-snapshot-id"] = id.into();
    table["snapshots"] = json!([base, current]);
}

/// Generates the manifest list of such a parent, whose name ends with `rest`. Spark names a missing manifest, but not a missing list.
pub(crate) fn refusing_list(bucket: &str, key: &str, rest: &str) -> Option<Bytes> {
    let snapshot_id: i64 = rest.strip_suffix(".avro")?.parse().ok()?;
    let manifest = ManifestFile {
        path: format!("s3://{bucket}/{}-manifest.avro", key.strip_suffix(".avro")?),
        spec_id: Some(0),
        added_snapshot_id: Some(snapshot_id),
        ..ManifestFile::default()
    };
    // Clients would skip an empty one.
    let counts = Some(ManifestCounts { files: [1, 0, 0], rows: [1, 0, 0] });
    let listed = ListedManifest { manifest, len: 1_024, counts, ..ListedManifest::default() };
    let list = ManifestList { format_version: 2, snapshot_id, parent_id: None, sequence_number: 0 };
    list.write(&[listed], [0; 16]).ok().map(Bytes::from)
}
