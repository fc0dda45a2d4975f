//! Applies new manifests to a state of the table: the manifest list, the snapshot, and the request that commits it.

use super::summary::Changes;
use super::{SnapshotError, SnapshotOperation};
use crate::FileIo;
use lakeport_env::Randomness;
use lakeport_iceberg_format::{
    FileError, Json, ListedManifest, MAIN, ManifestFile, ManifestList, TableMetadata,
    read_listed_manifests,
};
use lakeport_table_read::low_level::MANIFESTS_MAX;
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

/// A snapshot whose manifests are stored. It keeps its id across attempts, so the table tells whether a commit without a
/// response took effect.
pub struct StagedSnapshot {
    pub(super) id: i64,
    pub(super) operation: SnapshotOperation,
    pub(super) folder: String,
    pub(super) random: Arc<dyn Randomness>,
    pub(super) manifests: Vec<ListedManifest>,
    pub(super) replaced: HashMap<String, Option<i64>>,
    pub(super) changes: Changes,
}

/// One attempt to commit a snapshot.
#[derive(Debug)]
pub struct SnapshotCommit {
    /// The body of the REST catalog's commit. It requires that `main`, the schema and the default spec are unchanged.
    pub request: Value,
    /// The URLs of the new manifests and of their list.
    pub files: Vec<String>,
}

/// The manifests of a table's current snapshot that have live files.
pub async fn current_manifests(
    table: &TableMetadata,
    io: &FileIo,
) -> Result<Vec<ListedManifest>, SnapshotError> {
    let Some(snapshot) = table.current_snapshot() else {
        return Ok(Vec::new());
    };
    let Some(path) = snapshot.manifest_list() else {
        // Old snapshots of format version 1 name their manifests themselves, without counts.
        let listed = snapshot.manifests().into_iter().map(|path| ListedManifest {
            manifest: ManifestFile::without_list(path),
            ..ListedManifest::default()
        });
        return Ok(listed.collect());
    };
    let bytes = io.read(path).await?;
    let read = tokio::task::spawn_blocking(move || read_listed_manifests(&*bytes, MANIFESTS_MAX));
    let read = read.await.map_err(|error| FileError::Read(error.into()));
    let mut list =
        read.flatten().map_err(|error| FileError::Invalid { what: format!("{path}: {error}") })?;
    list.retain(|listed| !listed.manifest.is_empty());
    Ok(list)
}

impl StagedSnapshot {
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Whether it changes no manifest.
    pub fn is_empty(&self) -> bool {
        self.manifests.is_empty()
    }

    /// The numbers of delete files that it removes and adds.
    pub fn n_delete_files(&self) -> (u64, u64) {
        (self.changes.get("removed-delete-files"), self.changes.get("added-delete-files"))
    }

    /// Whether all manifests that it replaces are among these, with the same row ids. The first
    /// snapshot after an upgrade to format version 3 assigns ids to existing manifests.
    pub fn applies_to(&self, current: &[ListedManifest]) -> bool {
        let current = current.iter().map(|l| (&*l.manifest.path, l.manifest.first_row_id));
        let current: HashMap<&str, Option<i64>> = current.collect();
        self.replaced.iter().all(|(path, first_row_id)| current.get(&**path) == Some(first_row_id))
    }

    /// Stores the manifest list that follows the current snapshot of `table`, whose manifests are `current`.
    pub async fn apply(
        &self,
        table: &TableMetadata,
        current: Vec<ListedManifest>,
        now: TimestampMs,
        io: &FileIo,
    ) -> Result<SnapshotCommit, SnapshotError> {
        let parent = table.current_snapshot();
        let head = ManifestList {
            format_version: table.format_version(),
            snapshot_id: self.id,
            parent_id: parent.map(|parent| parent.id),
            // Format version 1 has no sequence numbers, and reads all as 0.
            sequence_number: match table.format_version() {
                1 => 0,
                _ => table.last_sequence_number() + 1,
            },
        };
        let mut list = self.manifest_list(current, head.sequence_number)?;
        let name = Uuid::from_bytes(self.random.uuid_bytes());
        let url = format!("{}/snap-{}-1-{name}.avro", self.folder, self.id);
        // History must not run backwards, whatever the clock says. After a rollback the log is later than the parent.
        let logged_ms = table.snapshot_log().last().map(|entry| entry.timestamp_ms);
        let earliest_ms = logged_ms.max(parent.map(|parent| parent.timestamp_ms));
        let mut snapshot = json!({
            "snapshot-id": self.id,
            "timestamp-ms": earliest_ms.max(i64::try_from(now.0).ok()),
            "manifest-list": url,
            "summary": self.changes.summary(self.operation, parent, &list),
            "schema-id": table.current_schema().id(),
        });
        if let Some(id) = head.parent_id {
            snapshot["parent-snapshot-id"] = id.into();
        }
        if head.format_version >= 2 {
            snapshot["sequence-number"] = head.sequence_number.into();
        }
        if head.format_version >= 3 {
            let first = table.next_row_id();
            let next = ListedManifest::give_row_ids(&mut list, first)?;
            snapshot["first-row-id"] = first.into();
            snapshot["added-rows"] = (next - first).into();
        }
        let bytes = head.write(&list, self.random.uuid_bytes())?;
        io.write(&url, bytes.into()).await?;
        let files = self.manifests.iter().map(|new| new.manifest.path.clone());
        Ok(SnapshotCommit {
            request: self.request(table, &snapshot),
            files: files.chain([url]).collect(),
        })
    }

    fn manifest_list(
        &self,
        mut kept: Vec<ListedManifest>,
        sequence_number: i64,
    ) -> Result<Vec<ListedManifest>, FileError> {
        // Else removed rows would stay, or rows that another writer removed would return.
        if !self.applies_to(&kept) {
            let what = "another writer replaced a manifest that the snapshot rewrites".to_owned();
            return Err(FileError::Invalid { what });
        }
        kept.retain(|listed| !self.replaced.contains_key(&listed.manifest.path));
        // The new list would lose its key.
        if kept.iter().any(|listed| listed.manifest.is_encrypted) {
            let what = "an encrypted manifest".to_owned();
            return Err(FileError::Unsupported { what });
        }
        let mut list = self.manifests.clone();
        for new in &mut list {
            new.manifest.sequence_number = sequence_number;
            new.min_sequence_number = new.min_sequence_number.min(sequence_number);
        }
        list.append(&mut kept);
        Ok(list)
    }

    fn request(&self, table: &TableMetadata, snapshot: &Value) -> Value {
        let schema = table.current_schema();
        let spec = table.default_partition_spec();
        let mut requirements = vec![
            json!({ "type": "assert-ref-snapshot-id", "ref": MAIN, "snapshot-id": table.current_snapshot_id() }),
            json!({ "type": "assert-current-schema-id", "current-schema-id": schema.id() }),
            json!({ "type": "assert-default-spec-id", "default-spec-id": spec.id() }),
        ];
        let uuid = table.uuid();
        requirements.extend(uuid.map(|uuid| json!({ "type": "assert-table-uuid", "uuid": uuid })));
        // The branch keeps its retention settings.
        let main = table.refs().get(MAIN);
        let main = main.map(|main| Json::Object(main.json().clone()).to_string());
        let main = main.and_then(|text| serde_json::from_str::<Value>(&text).ok());
        let mut branch = main.unwrap_or_default();
        branch["action"] = "set-snapshot-ref".into();
        branch["ref-name"] = MAIN.into();
        branch["type"] = "branch".into();
        branch["snapshot-id"] = self.id.into();
        json!({
            "requirements": requirements,
            "updates": [{ "action": "add-snapshot", "snapshot": snapshot }, branch],
        })
    }
}
