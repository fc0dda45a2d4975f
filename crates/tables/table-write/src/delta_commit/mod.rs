//! Commits to Delta tables. A version is one conditional write of its log entry.
//!
//! A commit that loses a race is rebased on the winner, unless the protocol or the metadata changed. A change whose
//! removed files are no longer live is left out. The added files of a change are deleted only when it is certain that no
//! version will name them. An overwrite removes the files of the version that it follows, whoever wrote them.

mod actions;
mod row_ids;
#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use actions::OldVector;
pub use actions::{AddFile, Change, OldFile, Operation, metadata_action, owned};
pub(crate) use actions::{Partition, identity};

use crate::OVERWRITE_FILES_MAX;
use crate::delta_encryption::of_last_commit;
use crate::retry::{COMMIT_TRIES, back_off};
use actions::entry;
use bytes::Bytes;
use lakeport_env::Clock;
use lakeport_table_read::{
    At, DELETE_KEYS_MAX, Error, Payload, SourceEncryption, StoreError, TableReader, TableRef,
    TableSnapshot, TableStore, WriteMode, commit_path,
};
use row_ids::FreshRowIds;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// How often an entry is sent while the store reports a conflict with an entry that does not exist.
const RESENDS_MAX: u32 = 10;
const IN_COMMIT_TIMESTAMPS: &str = "delta.enableInCommitTimestamps";

/// Except after [`CommitError::Unknown`], the table is unchanged.
#[derive(Debug)]
pub enum CommitError {
    /// The log can't be read, or the store rejected the entry.
    Table(Error),
    /// What another writer did.
    Conflict(String),
    /// Why the protocol allows no next version.
    Unsupported(&'static str),
    /// The entry may exist, or may still arrive.
    Unknown { version: u64, cause: String },
}

impl From<Error> for CommitError {
    fn from(error: Error) -> Self {
        Self::Table(error)
    }
}

#[derive(Debug, Default)]
pub struct Committed {
    /// `None` if no change was left.
    pub version: Option<u64>,
    pub applied: Vec<Change>,
    /// Changes that were left out, because another writer removed one of their files or deleted rows from it.
    pub conflicting: Vec<Change>,
}

/// Commits changes that were all prepared from one snapshot.
pub struct Committer<'a> {
    store: &'a dyn TableStore,
    clock: &'a dyn Clock,
    reader: &'a Arc<TableReader>,
    base: &'a TableSnapshot,
    /// From `base` up to this version, only this committer wrote to the table.
    own_until: u64,
    /// How the files are encrypted whose statistics the entries hold.
    pub source: SourceEncryption,
    /// Whether any commit of another writer is a conflict.
    pub is_exclusive: bool,
}

impl<'a> Committer<'a> {
    pub fn new(
        store: &'a dyn TableStore,
        clock: &'a dyn Clock,
        reader: &'a Arc<TableReader>,
        base: &'a TableSnapshot,
    ) -> Self {
        Self {
            store,
            clock,
            reader,
            base,
            own_until: base.version,
            source: SourceEncryption::default(),
            is_exclusive: false,
        }
    }

    /// Writes version 0 of a table.
    pub async fn create(
        store: &dyn TableStore,
        clock: &dyn Clock,
        table: &TableRef,
        operation: &Operation,
        changes: &[Change],
        source: &SourceEncryption,
    ) -> Result<(), CommitError> {
        let entry = entry(None, operation, changes, clock.wall(), None, None);
        if write_version(store, table, 0, entry, source).await? {
            return Ok(());
        }
        delete_added(store, table, changes).await;
        Err(CommitError::Conflict("the table exists".to_owned()))
    }

    /// Writes the next version. Changes of several calls must not remove the same file.
    pub async fn commit(
        &mut self,
        operation: &Operation,
        changes: Vec<Change>,
    ) -> Result<Committed, CommitError> {
        let mut done = Committed { applied: changes, ..Committed::default() };
        let result = self.commit_with_retries(operation, &mut done).await;
        let table = &self.base.table;
        delete_added(self.store, table, &done.conflicting).await;
        if let Err(
            CommitError::Conflict(_)
            | CommitError::Unsupported(_)
            | CommitError::Table(Error::Store(StoreError::Refused { .. })),
        ) = result
        {
            delete_added(self.store, table, &done.applied).await;
        }
        result.map(|()| done)
    }

    async fn commit_with_retries(
        &mut self,
        operation: &Operation,
        done: &mut Committed,
    ) -> Result<(), CommitError> {
        let base = self.base;
        for n_tries in 0..COMMIT_TRIES {
            // Also before the first attempt: the table may have been replaced, or its log cleaned up, which would
            // leave the key of the version after `base` free.
            let latest = self.reader.open(&base.table, At::Latest).await?;
            if (&latest.protocol, &latest.metadata) != (&base.protocol, &base.metadata) {
                let what = "the schema or properties of the table changed";
                return Err(CommitError::Conflict(what.to_owned()));
            }
            let is_alone = latest.version == self.own_until;
            if self.is_exclusive && !is_alone {
                return Err(CommitError::Conflict("another writer committed first".to_owned()));
            }
            if matches!(
                operation,
                Operation::Write { is_overwrite: true, .. }
                    | Operation::Correct { is_overwrite: true, .. }
            ) {
                done.applied.retain(|change| change.removed.is_empty());
                done.applied.extend(self.remove_all(&latest).await?);
            } else if !is_alone {
                self.drop_conflicting(&latest, done).await?;
            }
            if done.applied.is_empty() {
                return Ok(());
            }
            let earliest_ms = earliest_commit_ms(&latest)?;
            let row_ids = FreshRowIds::assign(self.reader, &latest, &done.applied).await?;
            let entry = entry(
                Some(&latest),
                operation,
                &done.applied,
                self.clock.wall(),
                earliest_ms,
                row_ids.as_ref(),
            );
            let version = latest.version + 1;
            let source = of_last_commit(self.store, &latest).await;
            let mut source = source.map_err(Error::from)?;
            source.merge(self.source.clone());
            if write_version(self.store, &base.table, version, entry, &source).await? {
                self.own_until += u64::from(is_alone);
                done.version = Some(version);
                return Ok(());
            }
            back_off(n_tries).await;
        }
        let what = format!("other writers committed first {COMMIT_TRIES} times");
        Err(CommitError::Conflict(what))
    }

    /// Changes that remove every live file, each with its deletion vector.
    async fn remove_all(&self, latest: &Arc<TableSnapshot>) -> Result<Vec<Change>, CommitError> {
        let mut partitions: BTreeMap<Partition, Vec<OldFile>> = BTreeMap::new();
        let mut n_files = 0;
        let mut files = self.reader.files(latest).await?;
        while let Some(batch) = files.next().await {
            for row in batch?.rows() {
                let partition =
                    row.partition_values().map(|(name, value)| owned(name, value)).collect();
                partitions.entry(partition).or_default().push(OldFile::of(&row));
                n_files += 1;
            }
            if n_files > OVERWRITE_FILES_MAX {
                let why = "it has too many files for one overwrite; compact it first";
                return Err(CommitError::Unsupported(why));
            }
        }
        let changes = partitions.into_iter().map(|(partition, removed)| Change {
            partition,
            removed,
            added: Vec::new(),
        });
        Ok(changes.collect())
    }

    /// Moves the changes whose removed files are not all live in `latest` to `conflicting`.
    async fn drop_conflicting(
        &self,
        latest: &Arc<TableSnapshot>,
        done: &mut Committed,
    ) -> Result<(), Error> {
        // Enabling row tracking adds files again with row ids, which their removal must repeat.
        let key = |file: &OldFile| (file.identity(), file.base_row_id);
        let mut missing = HashSet::new();
        for change in &done.applied {
            missing.extend(change.removed.iter().map(key));
        }
        if missing.is_empty() {
            return Ok(());
        }
        let mut files = self.reader.files(latest).await?;
        while let Some(batch) = files.next().await {
            for row in batch?.rows() {
                missing.remove(&(identity(row.path(), row.deletion_vector()), row.base_row_id()));
            }
        }
        let conflicts = |change: &mut Change| {
            let mut removed = change.removed.iter();
            removed.any(|file| missing.contains(&key(file)))
        };
        done.conflicting.extend(done.applied.extract_if(.., conflicts));
        Ok(())
    }
}

/// The least in-commit timestamp of the next version, if the table has them: they increase whatever the clock says.
fn earliest_commit_ms(latest: &TableSnapshot) -> Result<Option<i64>, CommitError> {
    match (latest.is_on(IN_COMMIT_TIMESTAMPS), latest.timestamp) {
        (false, _) => Ok(None),
        (true, Some(last_ms)) => Ok(Some(last_ms.saturating_add(1))),
        (true, None) => Err(CommitError::Unsupported(
            "the table has in-commit timestamps enabled, but its latest version has none",
        )),
    }
}

/// Writes the entry of a version; `false` if another writer has that version.
///
/// Unless the write plainly succeeds, the stored entry decides: the response may be lost, or a proxy may have sent the
/// request twice. While no entry is stored, this one may still arrive, so only the same bytes may be sent again.
async fn write_version(
    store: &dyn TableStore,
    table: &TableRef,
    version: u64,
    entry: Bytes,
    source: &SourceEncryption,
) -> Result<bool, CommitError> {
    let bucket = &table.bucket;
    let key = table.key(&commit_path(version));
    let unknown = |cause: String| CommitError::Unknown { version, cause };
    for n_sent in 0..RESENDS_MAX {
        let payload = Payload::from(entry.clone()).derived_from(source.clone());
        let written = store.write(bucket, &key, payload, WriteMode::Create);
        let Err(error) = written.await else {
            return Ok(true);
        };
        match (store.read_all(bucket, &key, entry.len() as u64).await, error) {
            (Ok(stored), _) => return Ok(stored == entry),
            (Err(StoreError::TooLarge { .. }), _) => return Ok(false),
            // S3 may reject both of two simultaneous conditional writes.
            (Err(StoreError::NotFound { .. }), StoreError::Exists { .. }) => back_off(n_sent).await,
            (Err(unread), StoreError::Exists { .. }) => return Err(unknown(unread.to_string())),
            (Err(_), StoreError::OutcomeUnknown { what }) => return Err(unknown(what)),
            (Err(_), rejected) if n_sent > 0 => return Err(unknown(rejected.to_string())),
            (Err(_), rejected) => return Err(Error::from(rejected).into()),
        }
    }
    let cause = "the store reports a conflict, but the log entry does not exist";
    Err(unknown(cause.to_owned()))
}

/// Deletes the added files of changes that no version will have. Vacuum finds what remains.
async fn delete_added(store: &dyn TableStore, table: &TableRef, changes: &[Change]) {
    let mut keys = Vec::new();
    for change in changes {
        keys.extend(change.added.iter().flat_map(|f| table.resolve(&f.path)));
    }
    for keys in keys.chunks(DELETE_KEYS_MAX) {
        let _ = store.delete_all(&table.bucket, keys).await;
    }
}
