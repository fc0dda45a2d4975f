//! An unpartitioned Iceberg table of the copies that a recipient gets. The same input gives the same bytes.

use super::added::AddedManifests;
use super::manifests::Totals;
use super::metadata::metadata;
use super::table::ConvertedTable;
use bytes::Bytes;
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::explain;
use lakeport_table_read::{Error, TableSnapshot};
use std::collections::HashMap;

pub(crate) struct CopiedTable {
    /// The table metadata, as JSON text.
    pub(crate) metadata: String,
    /// The manifests and their list, by name.
    pub(crate) manifests: HashMap<String, Bytes>,
}

fn table_at(view: &TableSnapshot, location: &str, id: [u8; 16]) -> Result<ConvertedTable, Error> {
    let mut table = ConvertedTable::with_identity(view, &hex::encode(id))?;
    // Engines cache by UUID, and one source can be shared under several rules.
    let own = blake3::hash(location.as_bytes());
    table.uuid = uuid::Uuid::from_slice(&own.as_bytes()[..16]).map_err(internal)?;
    Ok(table)
}

fn metadata_of(table: &ConvertedTable, location: &str, list: &str) -> Result<String, Error> {
    let mut metadata = metadata(table, location, list, Totals::default())?;
    // The files have field ids, so they need no name mapping.
    metadata["properties"] = serde_json::json!({});
    if let Some(summary) = metadata["snapshots"][0]["summary"].as_object_mut() {
        let unknown = ["total-data-files", "total-records", "total-files-size"];
        summary.retain(|name, _| !unknown.contains(&name.as_str()));
    }
    Ok(metadata.to_string())
}

fn list_name(id: [u8; 16]) -> String {
    format!("snap-{}.avro", hex::encode(id))
}

impl CopiedTable {
    /// The metadata that [`Self::new`] gives for this `id`. It needs no copy.
    pub(crate) fn metadata_only(
        view: &TableSnapshot,
        id: [u8; 16],
        location: &str,
        uri_of: impl Fn(&str) -> String,
    ) -> Result<String, Error> {
        metadata_of(&table_at(view, location, id)?, location, &uri_of(&list_name(id)))
    }

    /// `files` has the URI, size and metrics of each copy, and `uri_of` gives a manifest's URI for its name.
    /// `id` identifies the snapshot and names its manifest list.
    pub(crate) fn new(
        view: &TableSnapshot,
        mut files: Vec<(String, u64, String)>,
        id: [u8; 16],
        location: &str,
        uri_of: impl Fn(&str) -> String,
    ) -> Result<Self, Error> {
        // A name begins with the copy's id, so the order does not depend on the bytes of copies.
        files.sort_unstable_by(|a, b| a.0.rsplit('/').cmp(b.0.rsplit('/')));
        let table = table_at(view, location, id)?;
        let mut manifests = HashMap::new();
        let mut listed = Vec::new();
        let mut keep = |bytes: Vec<u8>, name: Option<String>| {
            let name =
                name.unwrap_or_else(|| format!("{}.avro", &blake3::hash(&bytes).to_hex()[..32]));
            manifests.insert(name.clone(), Bytes::from(bytes));
            uri_of(&name)
        };
        let mut added = AddedManifests::of(table.clone(), id);
        for (path, size, metrics) in files {
            added.add_copy(path, size, &metrics)?;
        }
        for (bytes, mut manifest) in added.finish() {
            manifest.manifest.path = keep(bytes, None);
            listed.push(manifest);
        }
        let list = table.manifest_list().write(&listed, id);
        let list =
            keep(list.map_err(|error| explain("a manifest list", error))?, Some(list_name(id)));
        let metadata = metadata_of(&table, location, &list)?;
        Ok(Self { metadata, manifests })
    }
}
