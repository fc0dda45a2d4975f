//! Checks the files of an earlier version of a Delta table, and returns to it with a new commit.

use super::{Failure, PastFiles};
use crate::OVERWRITE_FILES_MAX;
use crate::delta_commit::{
    Change, CommitError, Committer, OldFile, Operation, Partition, metadata_action, owned,
};
use crate::delta_features::{WRITER_VERSION_MAX, is_preserved};
use lakeport_env::Clock;
use lakeport_table_read::{
    At, Error, FileRow, TableMetadata, TableReader, TableRef, TableSnapshot, TableStore,
    VectorLocation,
};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;

/// Properties that describe the log and not the rows, so they keep their present values.
const OF_THE_LOG: [&str; 6] = [
    "delta.enableInCommitTimestamps",
    "delta.inCommitTimestamp",
    "delta.checkpointPolicy",
    "delta.columnMapping.maxColumnId",
    "delta.requireCheckpointProtectionBeforeVersion",
    "delta.rowTracking.",
];

/// The last version of a log that can be read to its end.
pub struct DeltaState {
    reader: Arc<TableReader>,
    pub snapshot: Arc<TableSnapshot>,
}

/// The commit that gives a table its earlier files and metadata.
pub struct Rollback {
    base: DeltaState,
    operation: Operation,
    removed: Vec<Change>,
}

fn no_commit(why: &str) -> Failure {
    format!("it can't be rolled back, because {why}; restore it to another folder with --to").into()
}

impl DeltaState {
    pub async fn open(reader: &Arc<TableReader>, table: &TableRef) -> Result<Self, Error> {
        let snapshot = reader.open(table, At::Latest).await?;
        let mut files = reader.files(&snapshot).await?;
        while files.next().await.transpose()?.is_some() {}
        Ok(Self { reader: Arc::clone(reader), snapshot })
    }

    /// Requires its data files and deletion vectors. Returns how many are in other buckets, and so were not checked.
    pub async fn require_files(&self, files: &dyn PastFiles) -> Result<u64, Failure> {
        let table = self.snapshot.table.clone().with_locations([String::new()]);
        let mut batches = self.reader.files(&self.snapshot).await?;
        let mut n_outside = 0;
        while let Some(batch) = batches.next().await {
            let mut keys = Vec::new();
            for row in batch?.rows() {
                let vector = row.deletion_vector().map(|vector| table.resolve_vector(&vector));
                let data = table.resolve(row.path()).map(VectorLocation::Object);
                for file in vector.into_iter().chain([data]) {
                    match file {
                        Ok(VectorLocation::Object(key)) => keys.push(key),
                        Ok(_) => {}
                        Err(Error::OutsidePath { .. }) => n_outside += 1,
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            files.require(keys).await?;
        }
        Ok(n_outside)
    }

    /// What `describe` makes of each file that is not among `known`.
    async fn files_but<T>(
        &self,
        known: &HashSet<String>,
        describe: fn(&FileRow<'_>) -> T,
    ) -> Result<Vec<T>, Failure> {
        let mut batches = self.reader.files(&self.snapshot).await?;
        let mut found = Vec::new();
        while let Some(batch) = batches.next().await {
            for row in batch?.rows().filter(|row| !known.contains(&identity(row))) {
                found.push(describe(&row));
            }
            if found.len() > OVERWRITE_FILES_MAX {
                return Err(no_commit("it has too many files for one commit"));
            }
        }
        Ok(found)
    }

    /// `None` if the table has the files and the metadata of `past`.
    pub async fn rollback_to(self, past: &Self) -> Result<Option<Rollback>, Failure> {
        let none = HashSet::new();
        let live = HashSet::from_iter(self.files_but(&none, identity).await?);
        let added = past.files_but(&live, add).await?;
        drop(live);
        let earlier = HashSet::from_iter(past.files_but(&none, identity).await?);
        let removed = self.files_but(&earlier, remove).await?;
        let now = &self.snapshot;
        let then = &past.snapshot;
        let metadata = restored_metadata(&now.metadata, &then.metadata);
        let metadata = (metadata != now.metadata).then(|| metadata_action(&metadata));
        if added.is_empty() && removed.is_empty() && metadata.is_none() {
            return Ok(None);
        }
        if now.is_on("delta.appendOnly") && !removed.is_empty() {
            return Err(no_commit("it is append-only"));
        }
        if now.protocol.min_writer_version > WRITER_VERSION_MAX
            || now.protocol.union(&then.protocol) != now.protocol.union(&now.protocol)
        {
            return Err(no_commit("its protocol is unknown or has lost a feature"));
        }
        for feature in now.protocol.writer_features.iter().flatten().map(String::as_str) {
            let lacks_row_ids = || added.iter().any(|add| add["baseRowId"].is_null());
            if !is_preserved(feature) || (feature == "rowTracking" && lacks_row_ids()) {
                return Err(no_commit(&format!("it has the table feature {feature}")));
            }
        }
        let operation = Operation::Restore { version: then.version, metadata, added };
        Ok(Some(Rollback { base: self, operation, removed }))
    }
}

impl Rollback {
    /// Fails if another writer has committed since it was prepared.
    pub async fn commit(
        mut self,
        store: &dyn TableStore,
        clock: &dyn Clock,
    ) -> Result<(), Failure> {
        let mut committer = Committer::new(store, clock, &self.base.reader, &self.base.snapshot);
        committer.is_exclusive = true;
        // Without any change, nothing would be committed.
        self.removed.push(Change::default());
        Err(match committer.commit(&self.operation, self.removed).await {
            Ok(_) => return Ok(()),
            Err(CommitError::Table(error)) => error.into(),
            Err(CommitError::Unsupported(why)) => no_commit(why),
            Err(CommitError::Conflict(what)) => {
                format!("{what}; stop the table's writers, and restore it again").into()
            }
            Err(CommitError::Unknown { version, cause }) => {
                format!("it is unknown whether version {version} was committed ({cause}); it is safe to restore it again").into()
            }
        })
    }
}

fn restored_metadata(now: &TableMetadata, then: &TableMetadata) -> TableMetadata {
    let stays = |name: &String| OF_THE_LOG.iter().any(|prefix| name.starts_with(prefix));
    let mut metadata = then.clone();
    metadata.configuration.retain(|name, _| !stays(name));
    metadata.configuration.extend(now.configuration.clone().into_iter().filter(|(n, _)| stays(n)));
    metadata
}

fn identity(row: &FileRow<'_>) -> String {
    crate::delta_commit::identity(row.path(), row.deletion_vector())
}

fn remove(row: &FileRow<'_>) -> Change {
    let partition = row.partition_values().map(|(name, value)| owned(name, value)).collect();
    Change { partition, removed: vec![OldFile::of(row)], added: Vec::new() }
}

fn add(row: &FileRow<'_>) -> Value {
    let file = OldFile::of(row);
    let partition = row.partition_values().map(|(name, value)| owned(name, value));
    let mut add = json!({
        "path": file.path,
        "partitionValues": partition.collect::<Partition>(),
        "size": file.size,
        "modificationTime": file.modified_ms,
        "dataChange": true,
        "stats": row.stats(),
        "tags": Some(&file.tags).filter(|tags| !tags.is_empty()),
        "deletionVector": file.vector,
        "baseRowId": row.base_row_id(),
        "defaultRowCommitVersion": row.default_row_commit_version(),
        "clusteringProvider": row.clustering_provider(),
    });
    if let Some(fields) = add.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    add
}
