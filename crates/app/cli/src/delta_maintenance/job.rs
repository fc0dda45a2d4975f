use super::store_clock::StoreClock;
use crate::admin::human_bytes;
use crate::confirm::ask;
use crate::import::Progress;
use crate::s3::RemoteTables;
use crate::{Advice, ClientError, Output};
use futures::future::LocalBoxFuture;
use lakeport_table_read::{Error, StoreError, TableRef};
use lakeport_table_write::{COMMIT_TIME, DeltaMaintenance, Garbage, MaintenanceError, SkippedFile};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Threads for requests: they mostly wait.
const REQUEST_THREADS: usize = 2;

#[derive(Clone, Copy)]
pub(super) enum Work {
    Optimize { target_bytes: u64, is_dry: bool },
    Checkpoint,
    Vacuum(Sweep),
    Erase { is_dry: bool, takes_uncommitted: bool },
}

#[derive(Clone, Copy)]
pub(super) struct Sweep {
    /// How long removed ones are kept; else as the table says.
    pub(super) retain: Option<Duration>,
    /// What is too short for it.
    pub(super) at_least: Option<Duration>,
    pub(super) is_dry: bool,
    pub(super) is_agreed: bool,
    pub(super) is_forced: bool,
    /// Whether files go too that jobs may be about to commit.
    pub(super) takes_uncommitted: bool,
}

pub(super) struct Job {
    pub(super) store: Arc<RemoteTables>,
    pub(super) table: TableRef,
    pub(super) clock: Arc<StoreClock>,
    /// As the user wrote it.
    pub(super) name: String,
    /// For files on their way.
    pub(super) scratch: PathBuf,
    pub(super) out: Output,
}

impl Job {
    /// Does the work, on a thread that may wait.
    /// Returns what an erasure has left.
    pub(super) fn run(&self, work: Work) -> Result<Vec<String>, ClientError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(REQUEST_THREADS)
            .enable_all()
            .build()
            .map_err(|e| ClientError::local("the runtime", e))?;
        let maintenance = DeltaMaintenance::new(
            Arc::clone(&self.store) as _,
            self.table.clone(),
            Arc::clone(&self.clock) as _,
            self.scratch.clone(),
            runtime.handle().clone(),
        );
        let maintenance = maintenance.map_err(|e| ClientError::local("threads", e))?;
        let work: LocalBoxFuture<'_, _> = Box::pin(async {
            match work {
                Work::Optimize { target_bytes, is_dry } => {
                    self.optimize(&maintenance, target_bytes, is_dry).await
                }
                Work::Checkpoint => self.checkpoint(&maintenance).await,
                Work::Vacuum(sweep) => self.vacuum(&maintenance, sweep).await,
                Work::Erase { is_dry, takes_uncommitted } => {
                    return self
                        .erase(&maintenance, is_dry, takes_uncommitted)
                        .await
                        .map_err(|error| self.explain(&error));
                }
            }
            .map(|()| Vec::new())
        });
        runtime.block_on(work)
    }

    /// Rewrites the files that have deletion vectors, and deletes all files that the latest version does not have.
    async fn erase(
        &self,
        maintenance: &DeltaMaintenance,
        is_dry: bool,
        takes_uncommitted: bool,
    ) -> Result<Vec<String>, MaintenanceError> {
        let mut left = Vec::new();
        let verb = if is_dry { "would be" } else { "are" };
        while maintenance.has_deletion_vectors().await? {
            let plan = maintenance.plan_erasure().await?;
            self.out.note(&format!(
                "{} files ({}) {verb} rewritten without their deleted rows",
                plan.n_files(),
                human_bytes(plan.bytes())
            ));
            if is_dry {
                break;
            }
            let has_more = plan.is_partial;
            let progress = Progress::new(plan.bytes(), self.out);
            let done = maintenance.compact(plan, |bytes| progress.add(bytes)).await?;
            done.check()?;
            if done.n_removed == 0 || !has_more {
                left.extend(done.skipped.first().map(|file| {
                    format!(
                        "rows behind the deletion vectors of {} files that can't be rewritten: {}",
                        done.skipped.len(),
                        file.reason
                    )
                }));
                left.extend((done.n_left > 0).then(|| format!("rows behind the deletion vectors of {} files that another writer has changed meanwhile", done.n_left)));
                break;
            }
        }
        self.clock.wait_out_rounding(Duration::ZERO).await;
        let garbage = maintenance
            .find_history(if takes_uncommitted { Duration::ZERO } else { COMMIT_TIME })
            .await?;
        self.out.note(&format!(
            "{} files ({}) of earlier versions {verb} deleted",
            garbage.n_files,
            human_bytes(garbage.bytes)
        ));
        left.extend((garbage.n_uncommitted > 0).then(|| {
            format!("{} unreferenced files that a running job may still commit: if nobody is writing, pass --uncommitted", garbage.n_uncommitted)
        }));
        if !is_dry {
            let progress = Progress::new(garbage.bytes, self.out);
            let n_kept = garbage.n_files
                - maintenance.delete(&garbage, |bytes| progress.add(bytes)).await?.0;
            left.extend(
                (n_kept > 0).then(|| format!("{n_kept} files that a new version has added again")),
            );
        }
        Ok(left)
    }

    async fn optimize(
        &self,
        maintenance: &DeltaMaintenance,
        target_bytes: u64,
        is_dry: bool,
    ) -> Result<(), ClientError> {
        let plan = maintenance.plan_compaction(target_bytes).await;
        let plan = plan.map_err(|error| self.explain(&error))?;
        let n_files = plan.n_files();
        let bytes = plan.bytes();
        if is_dry {
            let n_new = plan.n_new_files();
            let n_repairs = plan.n_repairs();
            let object = json!({ "files": n_files, "bytes": bytes, "newFiles": n_new, "repairedFiles": n_repairs });
            let size = human_bytes(bytes);
            let mut text =
                format!("Table '{}': {n_files} files ({size}) would become {n_new}.", self.name);
            if n_repairs > 0 {
                text +=
                    &format!(" {n_repairs} of them would be repaired for older Parquet readers.");
            }
            return self.say("OptimizePlan", object, &text);
        }
        let has_more = plan.is_partial;
        let progress = Progress::new(bytes, self.out);
        let done = maintenance.compact(plan, |bytes| progress.add(bytes)).await;
        drop(progress);
        let done = done.map_err(|error| self.explain(&error))?;
        if done.n_left > 0 {
            let n_left = done.n_left;
            let text = format!(
                "{n_left} files were not compacted because another writer changed some of them: run the command again"
            );
            self.out.note(&text);
        }
        self.warn_of_skipped(&done.skipped);
        if let Err(error) = done.check() {
            if let Some(version) = done.version {
                let n_files = done.n_removed;
                self.out.note(&format!("{n_files} other files were compacted, version {version}"));
            }
            return Err(self.explain(&error));
        }
        if has_more {
            self.out.note("there are more files to compact or check: run the command again");
        }
        let object = json!({
            "version": done.version,
            "removedFiles": done.n_removed,
            "removedBytes": done.removed_bytes,
            "addedFiles": done.n_added,
            "addedBytes": done.added_bytes,
            "repairedFiles": done.n_repaired,
            "leftFiles": done.n_left,
            "skippedFiles": done.skipped.len(),
        });
        let mut text = match done.version {
            None if !done.skipped.is_empty() => format!("Table '{}' is unchanged.", self.name),
            None => format!("Table '{}' has no files to compact.", self.name),
            Some(version) => format!(
                "Table '{}' optimized: {} files ({}) became {} ({}), version {version}.",
                self.name,
                done.n_removed,
                human_bytes(done.removed_bytes),
                done.n_added,
                human_bytes(done.added_bytes),
            ),
        };
        if done.n_repaired > 0 {
            text += &format!(" {} files were repaired for older Parquet readers.", done.n_repaired);
        }
        self.say("TableOptimized", object, &text)
    }

    /// One warning for each reason, with one of its files.
    fn warn_of_skipped(&self, skipped: &[SkippedFile]) {
        let mut reasons: BTreeMap<&str, (&str, usize)> = BTreeMap::new();
        for file in skipped {
            reasons.entry(&file.reason).or_insert((&file.path, 0)).1 += 1;
        }
        for (reason, (path, n_files)) in reasons {
            self.out.warn(
                Advice::FilesLeft,
                match n_files {
                    1 => format!("'{path}' was not optimized: {reason}"),
                    _ => format!("'{path}' and {} more were not optimized: {reason}", n_files - 1),
                },
            );
        }
    }

    async fn checkpoint(&self, maintenance: &DeltaMaintenance) -> Result<(), ClientError> {
        let made = maintenance.checkpoint().await;
        let made = made.map_err(|error| self.explain(&error))?;
        let version = made.version;
        let name = &self.name;
        let object = json!({
            "version": version,
            "isNew": made.written.is_some(),
            "files": made.written.map(|(n_files, _)| n_files),
            "bytes": made.written.map(|(_, bytes)| bytes),
        });
        let text = match made.written {
            None => format!("Table '{name}' already has a checkpoint of version {version}."),
            Some((n_files, bytes)) => format!(
                "Checkpoint of table '{name}' written: version {version}, {n_files} files, {}.",
                human_bytes(bytes)
            ),
        };
        self.say("TableCheckpoint", object, &text)
    }

    async fn vacuum(
        &self,
        maintenance: &DeltaMaintenance,
        sweep: Sweep,
    ) -> Result<(), ClientError> {
        let configured = maintenance.retention().await;
        let configured = configured.map_err(|error| self.explain(&error))?;
        let retention = sweep.retain.unwrap_or(configured);
        if let Some(least) = sweep.at_least.filter(|least| retention < *least) {
            let kept = format_duration(retention);
            let least = format_duration(least);
            let what = format!(
                "recipients of shares may still read files that were removed {kept} ago: nothing was deleted"
            );
            let remedy = format!("keep them for {least} (--retain {least}), or pass --force");
            return Err(ClientError::usage(what, remedy));
        }
        let commit_time = if sweep.takes_uncommitted { Duration::ZERO } else { COMMIT_TIME };
        self.clock.wait_out_rounding(retention).await;
        let garbage = maintenance.find_garbage(retention, commit_time).await;
        let garbage = garbage.map_err(|error| self.explain(&error))?;
        self.tell_of_uncommitted(&garbage, retention.max(commit_time));
        let size = human_bytes(garbage.bytes);
        let many = format!("{} files ({size})", garbage.n_files);
        if sweep.is_dry {
            self.list(&garbage)?;
            self.out.note(&format!("{many} would be deleted"));
            return Ok(());
        }
        if garbage.n_files > 0 && !sweep.is_agreed {
            let kept = format_duration(retention);
            let risk = if retention.max(commit_time) < COMMIT_TIME {
                "Files that running jobs have not committed yet are deleted too, so nothing may be writing to the table. "
            } else {
                ""
            };
            let name = &self.name;
            ask(&format!(
                "{risk}Delete {many} of table '{name}', which no version of the last {kept} needs?"
            ))
            .await?;
        }
        let progress = Progress::new(garbage.bytes, self.out);
        let gone = maintenance.delete(&garbage, |bytes| progress.add(bytes)).await;
        drop(progress);
        let (n_files, bytes) = gone.map_err(|error| self.explain(&error))?;
        if n_files < garbage.n_files {
            let n_kept = garbage.n_files - n_files;
            self.out.note(&format!(
                "{n_kept} files are kept: a new version needs them, or one that a share publishes"
            ));
        }
        let object = json!({ "deletedFiles": n_files, "deletedBytes": bytes });
        let size = human_bytes(bytes);
        let text = format!("Table '{}': {n_files} files ({size}) deleted.", self.name);
        self.say("TableVacuumed", object, &text)
    }

    /// Says what becomes of files that jobs may be about to commit, before anything is done or asked. `kept` is how
    /// long they stay.
    fn tell_of_uncommitted(&self, garbage: &Garbage, kept: Duration) {
        if garbage.n_uncommitted > 0 {
            let n_files = garbage.n_uncommitted;
            let kept = format_duration(kept);
            self.out.note(&format!(
                "{n_files} uncommitted files are kept until they are {kept} old: jobs may be about to commit them"
            ));
        }
    }

    fn list(&self, garbage: &Garbage) -> Result<(), ClientError> {
        let failed = |error| ClientError::local("the list of files", error);
        for file in garbage.files() {
            let file = file.map_err(failed)?;
            self.out.result("UnneededFile", &file, || file.key.clone())?;
        }
        Ok(())
    }

    fn say(&self, kind: &str, mut object: Value, text: &str) -> Result<(), ClientError> {
        object["table"] = self.name.as_str().into();
        self.out.done(kind, &object, text)
    }

    /// What went wrong, in the store's own words where it refused something.
    fn explain(&self, error: &MaintenanceError) -> ClientError {
        let (status, code, remedy) = match error {
            MaintenanceError::Unknown { version, .. } => {
                let remedy =
                    format!("check whether the table has version {version} before you try again");
                return self.refused(500, "OutcomeUnknown", error, &remedy);
            }
            MaintenanceError::Refused { .. } => (501, "UnsupportedTable", ""),
            MaintenanceError::Overtaken { .. } => {
                (409, "Changed", "run the command again when the table has fewer writers")
            }
            MaintenanceError::ClockInDoubt { .. } => (412, "WrongState", ""),
            MaintenanceError::File { .. } => (500, "DamagedTable", ""),
            MaintenanceError::Local { .. } => (500, "LocalFile", ""),
            MaintenanceError::Table(Error::NotATable { .. }) => (
                404,
                "NoSuchTable",
                "write ALIAS/BUCKET/PATH of a Delta table; for an Iceberg table of the catalog, use `lakeport table \
                 maintenance run ALIAS/WAREHOUSE/NAMESPACE/TABLE --type icebergCompaction`",
            ),
            MaintenanceError::Table(Error::Store(StoreError::Refused { .. })) => {
                (400, "EncryptionConflict", "")
            }
            MaintenanceError::Table(error) => match error.class() {
                ErrorClass::Unavailable | ErrorClass::Throttled | ErrorClass::OutcomeUnknown => {
                    if let Some(refusal) = self.store.take_refusal() {
                        return refusal;
                    }
                    (503, "Unavailable", "")
                }
                _ => (500, "DamagedTable", ""),
            },
        };
        self.refused(status, code, error, remedy)
    }

    fn refused(
        &self,
        status: u16,
        code: &str,
        error: &MaintenanceError,
        remedy: &str,
    ) -> ClientError {
        ClientError::refused(status, code, &format!("{}: {error}", self.name)).with_remedy(remedy)
    }
}

/// A duration as users write it, in the largest unit that fits.
pub(crate) fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let unit = units.iter().find(|(unit, _)| seconds.is_multiple_of(*unit));
    unit.map_or_else(|| format!("{seconds}s"), |(unit, name)| format!("{}{name}", seconds / unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for text in ["7d", "3h", "26h", "90m", "45s"] {
            let duration = lakeport_types::parse_duration(text).unwrap();
            assert_eq!(format_duration(duration), text);
        }
    }
}
