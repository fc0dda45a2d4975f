//! A scheduled run: compaction, then a checkpoint. Its record is stored in the table's folder, where every node finds it.

use super::{DeltaMaintenance, MaintenanceError};
use crate::data_file::spark_size;
use crate::delta_encryption::of_last_commit;
use lakeport_table_read::{
    At, Payload, ReadOnlyStore, SourceEncryption, StoreError, TableRef, TableStore, WriteMode,
};
use lakeport_types::TimestampMs;
use serde::{Deserialize, Serialize};

/// The leading dot hides it from engines and from their VACUUM.
const RECORD: &str = ".lakeport-maintenance.json";
/// A larger object is not a record.
const RECORD_BYTES_MAX: u64 = 64 * 1024;
/// Characters of a message in it.
const MESSAGE_MAX: usize = 2_000;
/// The table property with the size of compacted files.
const TARGET_PROPERTY: &str = "delta.targetFileSize";

/// The last scheduled run on a table (docs/internals/formats/maintenance.md).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScheduledRun {
    /// Milliseconds since the epoch.
    pub started_ms: u64,
    /// `None` while it runs, or if its node stopped.
    pub ended_ms: Option<u64>,
    /// Files that compaction replaced.
    pub removed_files: u64,
    pub removed_bytes: u64,
    /// Files in their place.
    pub added_files: u64,
    /// Replaced files whose footer older readers reject. `None` if the run did not look for them, as in releases up to 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repaired_files: Option<u64>,
    /// The version of the checkpoint that it wrote or found.
    pub checkpoint: Option<u64>,
    /// Whether nothing is left to do while the table stays at that version.
    pub complete: bool,
    /// What it left undone on purpose.
    pub warning: Option<String>,
    pub error: Option<String>,
}

impl ScheduledRun {
    /// The size of compacted files, unless the caller or the table sets another.
    pub const TARGET_BYTES: u64 = 256 << 20;

    /// The record of a table; `None` if it has no valid one.
    pub async fn read(store: &ReadOnlyStore, table: &TableRef) -> Result<Option<Self>, StoreError> {
        let key = table.key(RECORD);
        match store.read_all(&table.bucket, &key, RECORD_BYTES_MAX).await {
            Err(StoreError::NotFound { .. } | StoreError::TooLarge { .. }) => Ok(None),
            read => Ok(serde_json::from_slice(&read?).ok()),
        }
    }

    /// A run that failed before it could begin.
    pub fn failed(error: &str, now: TimestampMs) -> Self {
        Self {
            started_ms: now.0,
            ended_ms: Some(now.0),
            error: Some(shortened(error)),
            ..Self::default()
        }
    }

    /// Stores it as the record of a table, encrypted like `source` if that is possible.
    pub async fn write(
        &self,
        store: &dyn TableStore,
        table: &TableRef,
        source: &SourceEncryption,
    ) -> Result<(), StoreError> {
        let json = serde_json::to_vec(self).expect("numbers and strings");
        store
            .write(
                &table.bucket,
                &table.key(RECORD),
                Payload::from(json).derived_from(source.clone()),
                WriteMode::Bookkeeping,
            )
            .await
    }
}

impl DeltaMaintenance {
    /// Compacts the table and writes a checkpoint, one file at a time, and records both the start
    /// and the result. Fails only if the record can't be written. Other failures are in the result.
    /// `target_bytes` overrides the table's own file size.
    pub async fn run_scheduled(
        mut self,
        target_bytes: Option<u64>,
    ) -> Result<ScheduledRun, StoreError> {
        self.files_at_once = 1;
        let mut run = ScheduledRun { started_ms: self.clock.wall().0, ..ScheduledRun::default() };
        let source = match self.reader.open(&self.table, At::Latest).await {
            Ok(snapshot) => of_last_commit(&*self.store, &snapshot).await?,
            // The steps below report it.
            Err(_) => SourceEncryption::default(),
        };
        run.write(&*self.store, &self.table, &source).await?;
        // A table that can't be compacted still gets its checkpoint.
        let compacted = self.compact_scheduled(&mut run, target_bytes).await;
        let checkpoint = self.checkpoint().await.map(|made| made.version);
        run.checkpoint = checkpoint.as_ref().ok().copied();
        run.complete = matches!((&compacted, &checkpoint), (Ok(Some(a)), Ok(b)) if a == b);
        let error = compacted.err().or(checkpoint.err());
        run.error = error.map(|error| shortened(&error.to_string()));
        run.ended_ms = Some(self.clock.wall().0);
        run.write(&*self.store, &self.table, &source).await?;
        Ok(run)
    }

    /// Returns the version that needs no more compaction, if there is one.
    async fn compact_scheduled(
        &self,
        run: &mut ScheduledRun,
        target_bytes: Option<u64>,
    ) -> Result<Option<u64>, MaintenanceError> {
        let snapshot = self.reader.open(&self.table, At::Latest).await?;
        run.repaired_files = Some(0);
        let target =
            target_bytes.or_else(|| snapshot.property(TARGET_PROPERTY).and_then(target_size));
        let mut plan =
            match self.plan_compaction(target.unwrap_or(ScheduledRun::TARGET_BYTES)).await {
                Err(MaintenanceError::Refused { what }) => {
                    run.warning = Some(shortened(&format!("not compacted: {what}")));
                    return Ok(Some(snapshot.version));
                }
                other => other?,
            };
        plan.skip_dominant_files();
        let planned = plan.snapshot.version;
        let is_partial = plan.is_partial;
        let done = self.compact(plan, |_| {}).await?;
        (run.removed_files, run.removed_bytes) = (done.n_removed, done.removed_bytes);
        run.added_files = done.n_added;
        run.repaired_files = Some(done.n_repaired);
        run.warning = done.skipped.first().map(|file| {
            let n = done.skipped.len();
            let path = &file.path;
            let reason = &file.reason;
            shortened(&format!("{n} files were not compacted, such as '{path}': {reason}"))
        });
        done.check()?;
        // Files that others committed in between were not in the plan.
        let version = done.version.unwrap_or(planned);
        Ok((!is_partial && done.n_left == 0 && version <= planned + 1).then_some(version))
    }
}

/// Limited to the range of `table optimize`.
fn target_size(text: &str) -> Option<u64> {
    Some(spark_size(text)?.clamp(1 << 20, 4 << 30))
}

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_record_is_read() {
        let stored = include_str!("../../tests/golden/scheduled-run.json").trim_end();
        let run: ScheduledRun = serde_json::from_str(stored).unwrap();
        assert_eq!((run.removed_files, run.checkpoint, run.complete), (12, Some(13), true));
        assert_eq!(serde_json::to_string(&run).unwrap(), stored);
    }

    #[test]
    fn sizes() {
        let sizes = ["104857600", "100mb", "100M", "1", "9999g", "large"].map(target_size);
        let hundred = Some(100 << 20);
        assert_eq!(sizes, [hundred, hundred, hundred, Some(1 << 20), Some(4 << 30), None]);
    }
}
