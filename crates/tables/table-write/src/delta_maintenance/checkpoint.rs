use super::{DeltaMaintenance, MaintenanceError, STEP_DEADLINE, temporary_file};
use crate::delta_encryption::of_log;
use lakeport_table_read::low_level::CheckpointError;
use lakeport_table_read::{At, Content, Payload, StoreError, WriteMode};
use serde_json::json;

/// Names the last checkpoint, so that readers needn't look for it.
const HINT: &str = "_delta_log/_last_checkpoint";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpointed {
    pub version: u64,
    /// Live files in it, and its bytes; `None` when it was there already.
    pub written: Option<(u64, u64)>,
}

impl DeltaMaintenance {
    /// Writes a checkpoint of the last version, if there is none. What goes wrong on the way is seen by
    /// nobody: readers take a checkpoint when it is whole.
    pub async fn checkpoint(&self) -> Result<Checkpointed, MaintenanceError> {
        let snapshot = self.reader.open(&self.table, At::Latest).await?;
        let version = snapshot.version;
        let log = snapshot.log()?.clone();
        let name = format!("_delta_log/{version:020}.checkpoint.parquet");
        let bucket = &self.table.bucket;
        let key = self.table.key(&name);
        // The reader may know the version from before there was one.
        let is_there = match self.store.head(bucket, &key).await {
            Err(StoreError::NotFound { .. }) => log.has_checkpoint(),
            head => head.map(|_| true)?,
        };
        if is_there {
            let written = None;
            return Ok(Checkpointed { version, written });
        }
        // The kernel drops expired tombstones by the system clock, which can't be replaced.
        self.guarded_time()?;
        let source = of_log(&*self.store, &snapshot).await?;
        self.store.check_write(bucket, &key, &source).await?;
        let local = temporary_file(&self.scratch)?;
        let file = local.clone();
        let write = move |_: &_| Ok(log.write_checkpoint(&file));
        let made = self.reader.run_blocking(STEP_DEADLINE, write).await?;
        let made = made.map_err(|error| match error {
            CheckpointError::Table(error) => error.into(),
            CheckpointError::Unsupported(what) => MaintenanceError::refused(format!(
                "cannot write a checkpoint of this table ({what}): write it with an engine"
            )),
            CheckpointError::Local(error) => MaintenanceError::local(&self.scratch, error),
        })?;
        let files = [(Content::of_local(local), key.clone())];
        if let Err(error) = self.store.upload(bucket, &files, &source, &|_| ()).await {
            // Another writer may have been faster.
            self.store.head(bucket, &key).await.map_err(|_| error)?;
            let written = None;
            return Ok(Checkpointed { version, written });
        }
        // One that somebody else wrote of a later version must stay the last.
        if self.reader.hinted_checkpoint(&self.table).await? <= Some(version) {
            let hint = json!({
                "version": version,
                "size": made.n_actions,
                "sizeInBytes": made.size,
                "numOfAddFiles": made.n_files,
            });
            let key = self.table.key(HINT);
            let hint = Payload::from(hint.to_string()).derived_from(source);
            self.store.write(bucket, &key, hint, WriteMode::Overwrite).await?;
        }
        Ok(Checkpointed { version, written: Some((made.n_files.unsigned_abs(), made.size)) })
    }
}
