//! The Iceberg metadata of a converted table, which has a single snapshot.

use super::manifests::{SEQUENCE_NUMBER, Totals};
use super::table::ConvertedTable;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use serde_json::{Value, json};

/// The metadata of a table whose manifests are in the list at `manifest_list`. All names that readers get lie in
/// `location`.
pub(super) fn metadata(
    table: &ConvertedTable,
    location: &str,
    manifest_list: &str,
    totals: Totals,
) -> Result<Value, Error> {
    let part = |text: &str| -> Result<Value, Error> {
        serde_json::from_str(text).map_err(|error| Error::Internal {
            what: format!("the generated metadata is invalid: {error}"),
        })
    };
    let id = table.snapshot_id;
    let ms = table.timestamp;
    let snapshot = json!({
        "snapshot-id": id,
        "sequence-number": SEQUENCE_NUMBER,
        "timestamp-ms": ms,
        "manifest-list": manifest_list,
        "schema-id": 0,
        "summary": {
            "operation": "append",
            "total-data-files": totals.files.to_string(),
            "total-records": totals.rows.to_string(),
            "total-files-size": totals.bytes.to_string(),
            "total-delete-files": "0",
            "total-position-deletes": "0",
            "total-equality-deletes": "0",
        },
    });
    let mut metadata = json!({
        "format-version": 2,
        "table-uuid": table.uuid,
        "location": location,
        "last-sequence-number": SEQUENCE_NUMBER,
        "last-updated-ms": ms,
        "last-column-id": table.last_column_id,
        "schemas": [part(&table.schema)?],
        "current-schema-id": 0,
        "partition-specs": [{"spec-id": 0, "fields": part(&table.spec_fields)?}],
        "default-spec-id": 0,
        "last-partition-id": table.partitions.last_id(),
        "sort-orders": [{"order-id": 0, "fields": []}],
        "default-sort-order-id": 0,
        "properties": {"schema.name-mapping.default": table.names},
        "current-snapshot-id": id,
        "refs": {"main": {"snapshot-id": id, "type": "branch"}},
        "snapshots": [snapshot],
        "snapshot-log": [{"snapshot-id": id, "timestamp-ms": ms}],
        "metadata-log": [],
    });
    // As in a table that was just upgraded, the manifests keep version 2 and the rows have no ids.
    if table.columns.iter().any(Field::has_variant_or_geo) {
        metadata["format-version"] = 3.into();
        metadata["next-row-id"] = 0.into();
        // Otherwise Spark chooses its vectorized reader, which fails on shredded files.
        metadata["properties"]["write.parquet.shred-variants"] = "true".into();
    }
    Ok(metadata)
}
