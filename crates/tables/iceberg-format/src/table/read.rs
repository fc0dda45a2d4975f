use super::{FORMAT_VERSION_MAX, MetadataLogEntry, SnapshotLogEntry, TableMetadata, version1};
use crate::error::Error;
use crate::json::{Json, Object};
use crate::limits::{LOG_MAX, REFS_MAX, SNAPSHOTS_MAX, VERSIONS_MAX};
use crate::partition::PartitionSpec;
use crate::refs::{MAIN, SnapshotRef};
use crate::schema::Schema;
use crate::snapshot::{EncryptionKey, Snapshot, StatisticsFile, texts};
use crate::sort::SortOrder;
use std::collections::BTreeMap;
use std::sync::Arc;

impl TableMetadata {
    /// Reads an uncompressed metadata file. Fields that older format versions omit get the specification's defaults.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        Self::read(Json::parse_object(text)?)
    }

    pub(super) fn read(json: Object) -> Result<Self, Error> {
        let table = Self::read_unchecked(json)?;
        table.check()?;
        Ok(table)
    }

    /// Reads the fields, and leaves it to the caller to [check](Self::check) that they fit together.
    pub(super) fn read_unchecked(mut json: Object) -> Result<Self, Error> {
        let format_version = check_format_version(json.need("format-version")?)?;
        if format_version == 1 {
            version1::complete(&mut json)?;
        }
        let json = &mut json;
        let schemas = json.take_list("schemas", VERSIONS_MAX, Schema::read)?;
        let specs = json.take_list("partition-specs", VERSIONS_MAX, PartitionSpec::read)?;
        let default_sort_order_id = json.find("default-sort-order-id")?.unwrap_or(0);
        let mut sort_orders = json.take_list("sort-orders", VERSIONS_MAX, SortOrder::read)?;
        if default_sort_order_id == 0 && sort_orders.iter().all(|o| o.id() != 0) {
            sort_orders.push(SortOrder::unsorted());
        }
        // A new column must never get a field id that files already use for another.
        let highest_column_id = schemas.iter().map(Schema::column_id_max);
        let highest_partition_id = specs.iter().map(PartitionSpec::field_id_max);
        let statistics = StatisticsFile::read;
        Ok(Self {
            format_version,
            uuid: match format_version {
                1 => json.find("table-uuid")?,
                _ => Some(json.need("table-uuid")?),
            },
            location: without_trailing_slash(json.need("location")?).to_owned(),
            last_sequence_number: json.need("last-sequence-number")?,
            last_updated_ms: json.need("last-updated-ms")?,
            last_column_id: highest_column_id.fold(json.need("last-column-id")?, i32::max),
            schemas,
            current_schema_id: json.need("current-schema-id")?,
            last_partition_id: highest_partition_id.fold(json.need("last-partition-id")?, i32::max),
            specs,
            default_spec_id: json.need("default-spec-id")?,
            sort_orders,
            default_sort_order_id,
            properties: read_properties(json)?,
            refs: read_refs(json)?,
            next_row_id: match format_version {
                3.. => json.need("next-row-id")?,
                _ => 0,
            },
            snapshots: json.take_list("snapshots", SNAPSHOTS_MAX, Snapshot::read)?,
            snapshot_log: json.take_list("snapshot-log", LOG_MAX, snapshot_log_entry)?,
            metadata_log: json.take_list("metadata-log", LOG_MAX, metadata_log_entry)?,
            statistics: json.take_list("statistics", SNAPSHOTS_MAX, statistics)?,
            partition_statistics: json.take_list(
                "partition-statistics",
                SNAPSHOTS_MAX,
                statistics,
            )?,
            encryption_keys: json.take_list(
                "encryption-keys",
                VERSIONS_MAX,
                EncryptionKey::read,
            )?,
            other: without_known(std::mem::take(json)),
        })
    }
}

/// Removes the remaining fields that [`TableMetadata`] represents itself. `schema` and `partition-spec` are copies for
/// readers of format version 1, and are generated when that version is written.
fn without_known(mut json: Object) -> Object {
    for name in [
        "format-version",
        "table-uuid",
        "location",
        "last-sequence-number",
        "last-updated-ms",
        "last-column-id",
        "schema",
        "current-schema-id",
        "partition-spec",
        "default-spec-id",
        "last-partition-id",
        "default-sort-order-id",
        "properties",
        "current-snapshot-id",
        "refs",
        "next-row-id",
    ] {
        json.take(name);
    }
    json
}

pub(crate) fn check_format_version(version: i32) -> Result<u8, Error> {
    match u8::try_from(version) {
        Ok(version @ 1..=FORMAT_VERSION_MAX) => Ok(version),
        _ => {
            let reason = format!("{version} is not supported: expected 1 to {FORMAT_VERSION_MAX}");
            Err(Error::invalid("format-version", reason))
        }
    }
}

/// `s3://lake/t/` and `s3://lake/t` are the same location.
pub(crate) fn without_trailing_slash(location: &str) -> &str {
    let mut location = location;
    while let Some(shorter) = location.strip_suffix('/') {
        if shorter.ends_with(":/") {
            break;
        }
        location = shorter;
    }
    location
}

pub(crate) fn read_properties(json: &Object) -> Result<BTreeMap<String, String>, Error> {
    match json.find::<&Object>("properties")? {
        Some(properties) => {
            let properties = texts(properties).map_err(|e| e.within("properties"))?;
            Ok(properties.into_iter().collect())
        }
        None => Ok(BTreeMap::new()),
    }
}

/// Snapshot references. Old tables have only `current-snapshot-id`, where -1 means none.
fn read_refs(json: &Object) -> Result<BTreeMap<String, SnapshotRef>, Error> {
    let mut refs = BTreeMap::new();
    if let Some(stored) = json.find::<&Object>("refs")? {
        if stored.iter().len() > REFS_MAX {
            return Err(Error::TooMany {
                path: "refs".to_owned(),
                found: stored.iter().len(),
                max: REFS_MAX,
            });
        }
        for (name, value) in stored.iter() {
            let read = match value.as_object() {
                Some(value) => SnapshotRef::read(value.clone()),
                None => Err(Error::invalid("", "expected an object")),
            };
            let read = read.map_err(|e| e.within(format_args!("refs.{name}")))?;
            refs.insert(name.to_owned(), read);
        }
    }
    let current = json.find::<i64>("current-snapshot-id")?;
    let current = current.filter(|id| *id != -1);
    let main = refs.get(MAIN).map(|main| main.snapshot_id);
    match (current, main) {
        (Some(current), None) => {
            refs.insert(MAIN.to_owned(), SnapshotRef::branch(current));
        }
        (current, main) if current != main => {
            let rendered =
                |id: Option<i64>| id.map_or_else(|| "none".to_owned(), |id| id.to_string());
            let current = rendered(current);
            let main = rendered(main);
            let reason = format!("{current} is not the snapshot of branch main, which has {main}");
            return Err(Error::invalid("current-snapshot-id", reason));
        }
        _ => {}
    }
    Ok(refs)
}

fn snapshot_log_entry(json: Object) -> Result<SnapshotLogEntry, Error> {
    Ok(SnapshotLogEntry {
        timestamp_ms: json.need("timestamp-ms")?,
        snapshot_id: json.need("snapshot-id")?,
        json: Arc::new(json),
    })
}

fn metadata_log_entry(json: Object) -> Result<MetadataLogEntry, Error> {
    Ok(MetadataLogEntry {
        timestamp_ms: json.need("timestamp-ms")?,
        file: json.need::<&str>("metadata-file")?.into(),
        json: Arc::new(json),
    })
}
