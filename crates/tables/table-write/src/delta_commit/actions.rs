//! The actions of a Delta log entry.

use super::row_ids::FreshRowIds;
use crate::delta_features::RowTracking;
use bytes::Bytes;
use lakeport_env::{Mutant, Randomness, SystemRandom};
use lakeport_table_read::{DeletionVector, FileRow, TableMetadata, TableSnapshot};
use lakeport_types::TimestampMs;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Begins the tags in which Spark records which files were clustered together, and by which columns.
const CLUSTER_TAG: &str = "ZCUBE_";

/// The values of the partition columns, by their physical names.
pub(crate) type Partition = BTreeMap<String, Option<String>>;

/// A stored data file that no version of the table has yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AddFile {
    /// Relative to the table, and encoded like a URL.
    pub path: String,
    pub size: u64,
    pub partition_values: Partition,
    /// JSON.
    pub stats: String,
}

/// A live file, as the log has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OldFile {
    pub path: String,
    pub size: u64,
    pub modified_ms: i64,
    pub(crate) tags: BTreeMap<String, Option<String>>,
    pub(crate) vector: Option<OldVector>,
    pub(crate) base_row_id: Option<i64>,
    pub(crate) default_row_commit_version: Option<i64>,
    pub(crate) clustering_provider: Option<String>,
    /// Whether compaction has found that older readers reject its footer.
    pub(crate) needs_repair: bool,
}

/// Its deletion vector, as the log has it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OldVector {
    pub(crate) storage_type: String,
    pub(crate) path_or_inline_dv: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) offset: Option<i32>,
    pub(crate) size_in_bytes: i32,
    pub(crate) cardinality: i64,
}

/// Files that are removed and added together, or not at all.
#[derive(Debug, Default)]
pub struct Change {
    /// The partition of the removed files.
    pub partition: Partition,
    pub removed: Vec<OldFile>,
    pub added: Vec<AddFile>,
}

pub enum Operation {
    /// Creates the table with this `protocol` and `metaData`.
    Create { protocol: Value, metadata: Value },
    /// Adds rows, and with a `metaData` action columns or properties.
    Write {
        /// Whether the rows replace all that the table has at the time of the commit.
        is_overwrite: bool,
        metadata: Option<Value>,
    },
    /// Converts columns, sets descriptions or undoes an import. `name` is Spark's for such an operation.
    Correct { name: &'static str, is_overwrite: bool, metadata: Option<Value> },
    /// Returns to an earlier version. `added` are the `add` actions of its files, which a failure must not delete.
    Restore { version: u64, metadata: Option<Value>, added: Vec<Value> },
    /// Moves rows into other files.
    Optimize { target_bytes: u64 },
}

impl Change {
    pub fn adding(added: Vec<AddFile>) -> Self {
        Self { added, ..Self::default() }
    }
}

/// The log entry that follows `base`, which is `None` for a new table. `commitInfo` comes first, as in-commit timestamps
/// require, and its `txnId` tells the entry from any other.
pub(super) fn entry(
    base: Option<&TableSnapshot>,
    operation: &Operation,
    changes: &[Change],
    now: TimestampMs,
    earliest_commit_ms: Option<i64>,
    row_ids: Option<&FreshRowIds>,
) -> Bytes {
    let now_ms = i64::try_from(now.0).unwrap_or(i64::MAX);
    let mut info = commit_info(base, operation, changes);
    info["timestamp"] = now_ms.into();
    info["engineInfo"] = concat!("Lakeport/", env!("CARGO_PKG_VERSION")).into();
    info["txnId"] = json!(Uuid::from_bytes(SystemRandom.uuid_bytes()));
    if let Some(base) = base {
        info["readVersion"] = base.version.into();
    }
    // Only a correction that overwrites the table copies rows without their ids.
    if base.is_some_and(|base| RowTracking::of(base) == RowTracking::Enabled) {
        let is_preserved = !matches!(operation, Operation::Correct { is_overwrite: true, .. });
        info["tags"] = json!({ "delta.rowTracking.preserved": is_preserved.to_string() });
    }
    if let Some(earliest_ms) = earliest_commit_ms {
        info["inCommitTimestamp"] = now_ms.max(earliest_ms).into();
    }
    let mut text = String::new();
    let mut line = |name: &str, action: &Value| text += &format!("{{\"{name}\":{action}}}\n");
    line("commitInfo", &info);
    match operation {
        Operation::Create { protocol, metadata } => {
            line("protocol", protocol);
            line("metaData", metadata);
        }
        Operation::Write { metadata: Some(metadata), .. }
        | Operation::Restore { metadata: Some(metadata), .. }
        | Operation::Correct { metadata: Some(metadata), .. } => line("metaData", metadata),
        _ => {}
    }
    if let Some(row_ids) = row_ids {
        line("domainMetadata", &row_ids.domain_metadata());
    }
    let is_data_change = !matches!(operation, Operation::Optimize { .. });
    for change in changes {
        for file in change.removed.iter().filter(|_| !Mutant::KeptInputs.is_on()) {
            let remove = file.remove(&change.partition, now_ms, is_data_change);
            line("remove", &remove);
        }
        for file in &change.added {
            let mut add = json!({
                "path": file.path,
                "partitionValues": file.partition_values,
                "size": file.size,
                "modificationTime": now_ms,
                "dataChange": is_data_change,
                "stats": file.stats,
            });
            if let Some(row_ids) = row_ids {
                row_ids.annotate(file, &mut add);
            }
            if let (false, [source]) = (is_data_change, &change.removed[..]) {
                source.copy_clustering(&mut add);
            }
            line("add", &add);
        }
    }
    if let Operation::Restore { added, .. } = operation {
        for add in added {
            line("add", add);
        }
    }
    text.into()
}

fn commit_info(base: Option<&TableSnapshot>, operation: &Operation, changes: &[Change]) -> Value {
    let write = |mode: &str, columns: &Value| {
        json!({
            "operation": "WRITE",
            "operationParameters": { "mode": mode, "partitionBy": columns.to_string() },
            "isBlindAppend": mode != "Overwrite",
        })
    };
    match operation {
        Operation::Create { metadata, .. } => write("ErrorIfExists", &metadata["partitionColumns"]),
        Operation::Write { is_overwrite, .. } => {
            let columns = base.map(|base| &base.metadata.partition_columns);
            let mode = if *is_overwrite { "Overwrite" } else { "Append" };
            write(mode, &json!(columns))
        }
        Operation::Correct { name, is_overwrite, .. } => {
            let parameters = if *is_overwrite { json!({ "mode": "Overwrite" }) } else { json!({}) };
            json!({ "operation": name, "operationParameters": parameters, "isBlindAppend": false })
        }
        Operation::Restore { version, .. } => {
            let parameters = json!({ "version": version.to_string() });
            json!({ "operation": "RESTORE", "operationParameters": parameters, "isBlindAppend": false })
        }
        Operation::Optimize { target_bytes } => {
            let removed = changes.iter().flat_map(|change| &change.removed);
            let added = changes.iter().flat_map(|change| &change.added);
            json!({
                "operation": "OPTIMIZE",
                "operationParameters": { "predicate": "[]", "targetSize": target_bytes.to_string() },
                "operationMetrics": {
                    "numRemovedFiles": removed.clone().count().to_string(),
                    "numRemovedBytes": removed.map(|file| file.size).sum::<u64>().to_string(),
                    "numAddedFiles": added.clone().count().to_string(),
                    "numAddedBytes": added.map(|file| file.size).sum::<u64>().to_string(),
                },
                "isolationLevel": "SnapshotIsolation",
                "isBlindAppend": false,
            })
        }
    }
}

/// A partition value or a tag.
pub fn owned(name: &str, value: Option<&str>) -> (String, Option<String>) {
    (name.to_owned(), value.map(str::to_owned))
}

impl OldFile {
    /// A file without a deletion vector, tags or row ids.
    pub fn plain(path: String, size: u64) -> Self {
        Self { path, size, ..Self::default() }
    }

    pub fn of(row: &FileRow<'_>) -> Self {
        Self {
            path: row.path().to_owned(),
            size: row.size(),
            modified_ms: row.modification_time(),
            tags: row.tags().map(|(name, value)| owned(name, value)).collect(),
            vector: row.deletion_vector().map(|vector| OldVector {
                storage_type: vector.storage_type.to_owned(),
                path_or_inline_dv: vector.path_or_inline.to_owned(),
                offset: vector.offset,
                size_in_bytes: vector.size_in_bytes,
                cardinality: vector.cardinality,
            }),
            base_row_id: row.base_row_id(),
            default_row_commit_version: row.default_row_commit_version(),
            clustering_provider: row.clustering_provider().map(str::to_owned),
            needs_repair: false,
        }
    }

    /// Whether compaction rewrites the file even if it is large, or alone.
    pub(crate) fn is_due(&self) -> bool {
        self.vector.is_some() || self.needs_repair
    }

    /// Completes the `add` action of a file that has only rows of this one, in their order, and so is as clustered.
    fn copy_clustering(&self, add: &mut Value) {
        if let Some(provider) = &self.clustering_provider {
            add["clusteringProvider"] = json!(provider);
            for (name, value) in self.tags.iter().filter(|(name, _)| name.starts_with(CLUSTER_TAG))
            {
                add["tags"][name] = json!(value);
            }
        }
    }

    pub(super) fn identity(&self) -> String {
        identity(&self.path, self.vector.as_ref().map(OldVector::as_row))
    }

    fn remove(&self, partition: &Partition, now_ms: i64, is_data_change: bool) -> Value {
        let mut remove = json!({
            "path": self.path,
            "deletionTimestamp": now_ms,
            "dataChange": is_data_change,
            "extendedFileMetadata": true,
            "partitionValues": partition,
            "size": self.size,
        });
        if !self.tags.is_empty() {
            remove["tags"] = json!(self.tags);
        }
        if let Some(vector) = &self.vector {
            remove["deletionVector"] = json!(vector);
        }
        if let Some(id) = self.base_row_id {
            remove["baseRowId"] = id.into();
        }
        if let Some(version) = self.default_row_commit_version {
            remove["defaultRowCommitVersion"] = version.into();
        }
        remove
    }
}

impl OldVector {
    pub(crate) fn as_row(&self) -> DeletionVector<'_> {
        DeletionVector {
            is_virtual: false,
            storage_type: &self.storage_type,
            path_or_inline: &self.path_or_inline_dv,
            offset: self.offset,
            size_in_bytes: self.size_in_bytes,
            cardinality: self.cardinality,
        }
    }
}

/// The key of a logical file: with another deletion vector it is another file.
pub(crate) fn identity(path: &str, vector: Option<DeletionVector<'_>>) -> String {
    match vector {
        None => path.to_owned(),
        Some(vector) => {
            let offset = vector.offset.unwrap_or_default();
            format!("{path}\n{}{}@{offset}", vector.storage_type, vector.path_or_inline)
        }
    }
}

/// The `metaData` action.
pub fn metadata_action(table: &TableMetadata) -> Value {
    let mut action = json!({
        "id": table.id,
        "name": table.name,
        "description": table.description,
        "format": { "provider": table.format_provider, "options": table.format_options },
        "schemaString": table.schema_string,
        "partitionColumns": table.partition_columns,
        "configuration": table.configuration,
        "createdTime": table.created_time,
    });
    if let Some(fields) = action.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    action
}
