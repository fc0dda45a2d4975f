//! Vacuum: finds and deletes the files of a Delta table that no retained version needs.
//!
//! A deletion can't be undone, so each way of mistaking a needed file for garbage has a guard:
//!
//! - **A clock that is ahead** makes every file look old. Ages are measured by the guarded time of a
//!   [`GuardedClock`](super::GuardedClock), and nothing is deleted while that is in doubt. The
//!   dates of removals are those that the writers have put in the log.
//! - **A job that has not committed yet** has files that no version names. They are kept for
//!   [`COMMIT_TIME`].
//! - **A commit during the run** may add a listed file again, so the log is read again before the
//!   deletion.
//! - **Checkpoints forget removals** after the table's own retention, so a longer one is refused.
//! - **Misread paths, unknown features and other tables in the folder** would make live files look
//!   unreferenced. Such a table is refused, and tables in subfolders are skipped.
//!
//! Nothing here knows of readers of old versions, or of shallow clones: the retention must cover
//! them.

use super::needed::Needed;
use super::refusals::check_sweepable;
use super::{DeltaMaintenance, MaintenanceError, temporary_file};
use lakeport_table_read::{
    At, DELETE_KEYS_MAX, ListFrom, LocalFile, ObjectFacts, TableKind, TableSnapshot,
    table_of_marker,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufWriter, Write};
use std::path::Path;
use std::time::Duration;

/// Objects that are asked for in one page.
const LIST_PAGE: u32 = 1_000;
/// How long a table keeps what it no longer has, when it does not say.
const RETENTION: Duration = Duration::from_hours(7 * 24);
/// How long a job may take from its first file to its commit: files that no version names are kept for so long, unless
/// somebody knows that nobody writes to the table. Iceberg's own tools draw the line there too.
pub const COMMIT_TIME: Duration = Duration::from_hours(24);
/// Where it says so.
const RETENTION_PROPERTY: &str = "delta.deletedFileRetentionDuration";
/// Lists other formats in which the table can be read.
const UNIFORM: &str = "delta.universalFormat.enabledFormats";
/// The folder of the log.
const LOG: &str = "_delta_log/";

/// Files of a table that can be deleted. They are listed in a file of this machine.
pub struct Garbage {
    pub n_files: u64,
    pub bytes: u64,
    /// Files that stay since somebody may be about to commit them.
    pub n_uncommitted: u64,
    list: LocalFile,
    /// Folders of other tables, which are left alone.
    others: BTreeSet<String>,
    /// The version that was looked at, and from which time on earlier ones are kept.
    version: u64,
    cutoff_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbageFile {
    pub key: String,
    /// Bytes.
    pub size: u64,
}

#[derive(Serialize, Deserialize)]
struct Found {
    file: GarbageFile,
    /// Whether somebody may be about to commit it.
    is_uncommitted: bool,
}

impl Garbage {
    /// The files, in the order of their keys.
    pub fn files(&self) -> impl Iterator<Item = io::Result<GarbageFile>> + '_ {
        let found = self.found();
        let found = found.filter(|found| !found.as_ref().is_ok_and(|found| found.is_uncommitted));
        found.map(|found| found.map(|found| found.file))
    }

    fn count(&mut self) -> io::Result<()> {
        let mut n_files = 0;
        let mut bytes = 0;
        let mut n_uncommitted = 0;
        for found in self.found() {
            let found = found?;
            if found.is_uncommitted {
                n_uncommitted += 1;
                continue;
            }
            n_files += 1;
            bytes += found.file.size;
        }
        (self.n_files, self.bytes, self.n_uncommitted) = (n_files, bytes, n_uncommitted);
        Ok(())
    }

    fn found(&self) -> impl Iterator<Item = io::Result<Found>> + '_ {
        let lines = self.list.reader(0).lines();
        let read =
            |line: io::Result<String>| -> io::Result<Found> { Ok(serde_json::from_str(&line?)?) };
        // Folders of others are known only when all was seen.
        let is_own = |found: &Found| {
            let mut others = self.others.iter();
            !others.any(|other| found.file.key.starts_with(other))
        };
        let found = lines.map(read);
        found.filter(move |found| found.as_ref().map_or(true, is_own))
    }
}

impl DeltaMaintenance {
    /// How long the table keeps files that it no longer has.
    pub async fn retention(&self) -> Result<Duration, MaintenanceError> {
        let snapshot = self.reader.open(&self.table, At::Latest).await?;
        retention_of(&snapshot)
    }

    /// Looks for files that no version of the last `retention` needs. Nothing is deleted. Files
    /// that no version names at all are among them when they are older than `commit_time` too: it
    /// should be [`COMMIT_TIME`], and may be less only while nobody writes to the table. Fails with
    /// [`MaintenanceError::Refused`] if it can't be known which files are needed.
    pub async fn find_garbage(
        &self,
        retention: Duration,
        commit_time: Duration,
    ) -> Result<Garbage, MaintenanceError> {
        self.find(Some(retention), commit_time).await
    }

    /// The same for all files that the latest version does not have, whatever dates their writers have given them.
    pub async fn find_history(&self, commit_time: Duration) -> Result<Garbage, MaintenanceError> {
        self.find(None, commit_time).await
    }

    async fn find(
        &self,
        retention: Option<Duration>,
        commit_time: Duration,
    ) -> Result<Garbage, MaintenanceError> {
        let snapshot = self.reader.open(&self.table, At::Latest).await?;
        check_sweepable(&snapshot)?;
        if retention > Some(retention_of(&snapshot)?) {
            return Err(MaintenanceError::refused(format!(
                "the retention is longer than the table's log records removed files: raise the property {RETENTION_PROPERTY} first"
            )));
        }
        let now_ms = i64::try_from(self.guarded_time()?.0).unwrap_or(i64::MAX);
        let before = |age: Duration| {
            let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            now_ms.saturating_sub(age_ms)
        };
        let cutoff_ms = retention.map_or(i64::MAX, before);
        let uncommitted_ms = before(commit_time);
        let needed = self.needed(&snapshot, cutoff_ms, uncommitted_ms);
        let needed = needed.await?;
        let list = temporary_file(&self.scratch)?;
        let mut survey = Survey {
            prefix: self.table.key(""),
            partitions: partition_folders(&snapshot),
            uniform: snapshot.property(UNIFORM).unwrap_or_default().to_lowercase(),
            cutoff_ms,
            uncommitted_ms,
            needed,
            out: BufWriter::new(list.clone()),
            others: BTreeSet::new(),
            cohabitant: None,
        };
        self.look_at_all(&mut survey, list.path()).await?;
        let others = survey.finish(list.path())?;
        let mut garbage = Garbage {
            n_files: 0,
            bytes: 0,
            n_uncommitted: 0,
            list,
            others,
            version: snapshot.version,
            cutoff_ms,
        };
        let counted = garbage.count();
        counted.map_err(|error| MaintenanceError::local(garbage.list.path(), error))?;
        Ok(garbage)
    }

    async fn look_at_all(&self, survey: &mut Survey, list: &Path) -> Result<(), MaintenanceError> {
        let prefix = survey.prefix.clone();
        let log = format!("{prefix}{LOG}");
        let mut after = String::new();
        loop {
            let request = ListFrom {
                bucket: &self.table.bucket,
                prefix: &prefix,
                is_recursive: true,
                after: &after,
                max: LIST_PAGE,
            };
            let page = self.store.list(&request).await?;
            for object in &page.objects {
                let looked = survey.look(object);
                looked.map_err(|error| MaintenanceError::local(list, error))?;
            }
            match page.next_after {
                None => return Ok(()),
                // The log may be long, and nothing in it is looked for. Behind a slash comes a zero.
                Some(next) if next.starts_with(&log) => after = format!("{prefix}_delta_log0"),
                Some(next) => after = next,
            }
        }
    }

    /// Deletes what was found. Should the table have got a version since, what that needs stays. `seen`
    /// is told the bytes of deleted files. Returns how many files went, and their bytes.
    pub async fn delete(
        &self,
        garbage: &Garbage,
        seen: impl Fn(u64),
    ) -> Result<(u64, u64), MaintenanceError> {
        let latest = self.reader.open(&self.table, At::Latest).await?;
        let needed = if latest.version == garbage.version {
            Needed::default()
        } else {
            // What is gone was found out before.
            let cutoff_ms = garbage.cutoff_ms;
            self.needed(&latest, cutoff_ms, cutoff_ms).await?
        };
        let mut n_files = 0;
        let mut bytes = 0;
        let mut files = garbage.files().peekable();
        while files.peek().is_some() {
            self.guarded_time()?;
            let part = files.by_ref().take(DELETE_KEYS_MAX);
            let part: io::Result<Vec<GarbageFile>> = part.collect();
            let mut part =
                part.map_err(|error| MaintenanceError::local(garbage.list.path(), error))?;
            part.retain(|file| !needed.has(&file.key));
            let keys: Vec<String> = part.iter().map(|file| file.key.clone()).collect();
            if !keys.is_empty() {
                self.store.delete_all(&self.table.bucket, &keys).await?;
            }
            let gone: u64 = part.iter().map(|file| file.size).sum();
            seen(gone);
            n_files += part.len() as u64;
            bytes += gone;
        }
        Ok((n_files, bytes))
    }
}

/// What the table says, or what everybody takes when it says nothing.
fn retention_of(snapshot: &TableSnapshot) -> Result<Duration, MaintenanceError> {
    let Some(configured) = snapshot.property(RETENTION_PROPERTY) else {
        return Ok(RETENTION);
    };
    let read = snapshot.log()?.deleted_file_retention();
    read.ok_or_else(|| {
        MaintenanceError::refused(format!(
            "table property {RETENTION_PROPERTY} is '{configured}', which is invalid: use a value such as 'interval 7 days'"
        ))
    })
}

/// How folders of partitions begin, by all names that their columns have.
fn partition_folders(snapshot: &TableSnapshot) -> Vec<String> {
    let columns = snapshot.schema.columns.iter().filter(|c| c.is_partition);
    let names = columns.flat_map(|c| c.path.first().into_iter().chain(c.physical.first()));
    names.map(|name| format!("{name}=")).collect()
}

/// Goes through the objects of a table's folder.
struct Survey {
    /// Of all keys.
    prefix: String,
    partitions: Vec<String>,
    /// Formats whose metadata the table's own writers keep, for the same data files.
    uniform: String,
    cutoff_ms: i64,
    /// From when on a file that no version names may be one that somebody is about to commit.
    uncommitted_ms: i64,
    needed: Needed,
    out: BufWriter<LocalFile>,
    others: BTreeSet<String>,
    /// Another table in the same folder.
    cohabitant: Option<TableKind>,
}

impl Survey {
    fn look(&mut self, object: &ObjectFacts) -> io::Result<()> {
        let Some(name) = object.key.strip_prefix(&self.prefix) else {
            return Ok(());
        };
        if self.needed.has_seen(&object.key) || name.starts_with(LOG) {
            return Ok(());
        }
        if let Some((folder, kind)) = table_of_marker(name) {
            if !folder.is_empty() {
                self.others.insert(format!("{}{folder}", self.prefix));
            } else if !self.uniform.contains(&kind.name().to_lowercase()) {
                self.cohabitant = Some(kind);
            }
            return Ok(());
        }
        let modified_ms = i64::try_from(object.modified.0).unwrap_or(i64::MAX);
        let is_old = modified_ms < self.cutoff_ms;
        if is_old && is_data(name) && !is_hidden(name, &self.partitions) {
            let found = Found {
                file: GarbageFile { key: object.key.clone(), size: object.size },
                is_uncommitted: modified_ms >= self.uncommitted_ms
                    && !self.needed.is_gone(&object.key),
            };
            serde_json::to_writer(&mut self.out, &found)?;
            self.out.write_all(b"\n")?;
        }
        Ok(())
    }

    /// Returns the folders of other tables. When files that the table has were not seen, either they are
    /// lost or they have other names than it seemed, and then the rest may be needed too.
    fn finish(mut self, list: &Path) -> Result<BTreeSet<String>, MaintenanceError> {
        let n_unseen = self.needed.n_unseen();
        if n_unseen > 0 {
            return Err(MaintenanceError::refused(format!(
                "{n_unseen} files of the table are missing from its folder: nothing is deleted while the table is damaged"
            )));
        }
        if let Some(kind) = self.cohabitant {
            let article = if kind == TableKind::Iceberg { "an" } else { "a" };
            return Err(MaintenanceError::refused(format!(
                "{article} {} table is stored in the same folder, and needs files that the Delta log does not list: delete \
                 its metadata if it is no longer used",
                kind.name()
            )));
        }
        let written = self.out.flush();
        written.map_err(|error| MaintenanceError::local(list, error))?;
        Ok(self.others)
    }
}

/// Whether a file is called as writers of Delta tables call theirs: data, changes, deletion vectors.
fn is_data(name: &str) -> bool {
    let file = name.rsplit('/').next().unwrap_or(name);
    let is_vector = file.starts_with("deletion_vector_") && file.ends_with(".bin");
    is_vector || file.ends_with(".parquet")
}

/// Whether a file is none of the table's business: its name or that of a folder begins with a dot or a
/// line. Changes are in such a folder all the same, and a partition column may be called so.
fn is_hidden(name: &str, partitions: &[String]) -> bool {
    let is_partition = |part: &str| partitions.iter().any(|p| part.starts_with(p.as_str()));
    let is_hidden =
        |part: &str| part.starts_with(['.', '_']) && part != "_change_data" && !is_partition(part);
    name.split('/').any(is_hidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn which_files_are_looked_at() {
        let partitions = ["_day=".to_owned()];
        let check = |name: &str, expected: bool| {
            let found = is_data(name) && !is_hidden(name, &partitions);
            assert_eq!(found, expected, "{name}");
        };
        check("part-0.parquet", true);
        check("p=1/part-0.snappy.parquet", true);
        check("_day=1/part-0.parquet", true);
        check("_change_data/cdc-0.parquet", true);
        check("ab/deletion_vector_1.bin", true);
        check("_tmp/part-0.parquet", false);
        check("p=1/.part-0.parquet", false);
        check("_delta_index/x.parquet", false);
        check("p=1/_SUCCESS", false);
        check("notes.txt", false);
        check("model.bin", false);
    }
}
