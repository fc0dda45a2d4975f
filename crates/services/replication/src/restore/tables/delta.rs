//! Restores a Delta table: with a new commit if its log can be continued, and otherwise by writing the earlier log.

use super::files::{AT_ONCE, etag};
use super::shares::Restored;
use super::{Run, Tables};
use crate::error::{Error, Result};
use crate::node::run_all;
use crate::wire::{BucketRef, Item};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_metadata::control::CatalogName;
use lakeport_object::{ListObjects, ReadView};
use lakeport_table_read::{
    DELETE_KEYS_MAX, Error as TableError, MemoryTableStore, Payload, Settings, TableReader,
    TableRef, TableStore, WriteMode, commit_name,
};
use lakeport_table_store::EngineTableStore;
use lakeport_table_write::restore::{DeltaState, Failure, Rollback, Step};
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use std::collections::BTreeMap;
use std::sync::Arc;

const LOG: &str = "_delta_log/";
const HINT: &str = "_last_checkpoint";
/// The names of a log are held in memory.
const LOG_FILES_MAX: usize = 1_000_000;
/// So are its last checkpoint and the commits after it, while they are replayed.
const REPLAYED_BYTES_MAX: u64 = 1 << 30;
/// The reader of an earlier log opens one snapshot.
const CACHE_BYTES: u64 = 64 << 20;

/// ETags by the names in a log's folder.
type Log = BTreeMap<String, String>;

fn version_of(name: &str) -> Option<u64> {
    name.split_once('.').filter(|(digits, _)| digits.len() == 20)?.0.parse().ok()
}

pub(super) fn commit_key(root: &str, version: u64) -> String {
    format!("{root}{LOG}{}", commit_name(version))
}

/// Whether adding the missing files to `live` gives `past`.
fn is_part_of(live: &Log, past: &Log) -> bool {
    live.iter().all(|(name, etag)| version_of(name).is_none() || past.get(name) == Some(etag))
}

/// The groups in which files are written. The newest commit comes first, so that no reader ever takes an older version for
/// the latest. The oldest comes last, because shares take its time for the beginning of the log.
fn write_order<'a>(names: impl DoubleEndedIterator<Item = &'a String>) -> Vec<Vec<&'a String>> {
    let (versions, mut others): (Vec<_>, Vec<_>) =
        names.rev().partition(|name| version_of(name).is_some());
    let hint = others.extract_if(.., |name| *name == HINT).collect();
    let mut groups: Vec<_> = others.chunks(AT_ONCE).map(<[_]>::to_vec).collect();
    let (newest, versions) = versions.split_at(versions.len().min(1));
    groups.push(newest.to_vec());
    for run in versions
        .split_inclusive(|name| name.contains(".checkpoint.") || version_of(name) == Some(0))
    {
        // A checkpoint or the first commit makes a version readable, so all later commits must be there.
        let (commits, base) = run.split_at(run.len() - 1);
        groups.extend(commits.chunks(AT_ONCE).chain([base]).map(<[_]>::to_vec));
    }
    groups.push(hint);
    groups
}

fn check_size(log: &Log) -> Result<()> {
    let message = format!("its log has more than {LOG_FILES_MAX} files");
    if log.len() > LOG_FILES_MAX { Err(Error::invalid(message)) } else { Ok(()) }
}

/// Whether this was the folder of a Delta table.
pub(super) async fn has_log(run: &Run, bucket: &BucketRef, root: &str) -> Result<bool> {
    let prefix = format!("{root}{LOG}0");
    let mut cursor = Bytes::new();
    loop {
        let page = run.source.list(bucket, run.at_ms, &prefix, cursor).await?;
        if !page.items.is_empty() || page.next.is_empty() {
            return Ok(!page.items.is_empty());
        }
        cursor = page.next;
    }
}

/// What has become of a Delta log.
pub(super) struct Outcome {
    step: Step,
    /// The restored version. `None` if the step needs `--overwrite`, and was not taken.
    version: Option<u64>,
}

impl Outcome {
    /// The step that was taken, and where it has led.
    pub(super) fn done(self) -> Option<(Step, String)> {
        self.version.map(|version| (self.step, format!("version {version}")))
    }

    /// Whether the folder keeps the log of a table that has replaced the earlier one.
    pub(super) fn leaves_other_table(&self) -> bool {
        self.step == Step::Replace && self.version.is_none()
    }
}

impl Tables<'_> {
    /// `past_name` is that of the catalog entry which is restored with it.
    pub(super) async fn restore_delta(
        &self,
        name: &str,
        root: &str,
        past_name: Option<CatalogName<'_>>,
    ) -> Result<Outcome, Failure> {
        let run = self.run;
        if !root.starts_with(&self.area.from.prefix) && !self.is_in_place() {
            return Err("a log is not copied without its table; name the table's folder".into());
        }
        let table =
            TableRef::new(&self.area.to.bucket, self.area.key_of(root).trim_end_matches('/'));
        let past = self.past_log(root).await?;
        let mut live = self.live_log(&table).await?;
        let version = past.keys().filter_map(|name| version_of(name)).max().unwrap_or(0);
        let state = self.replay(root, &past, &table).await?;
        let (step, rollback) = self.plan(&table, &past, &live, state.as_ref()).await?;
        if !self.may(name, step)? {
            return Ok(Outcome { step, version: None });
        }
        let url = format!("s3://{}/{}", table.bucket, table.prefix);
        let registered = run.node.view().await?.delta_entry_at(&url)?;
        let live_name = registered.as_ref().map(|(warehouse, row)| CatalogName {
            warehouse: &warehouse.name,
            namespace: &row.levels,
            table: &row.name,
        });
        let names: Vec<_> = past_name.into_iter().chain(live_name).collect();
        let is_last = Box::pin(self.is_last_commit(root, version, &past)).await?;
        let restored =
            Restored::Delta { root, location: &table.prefix, names: &names, version, is_last };
        self.check_shares(restored, step).await?;
        if rollback.is_none() && step != Step::Nothing {
            self.check_undelayed(restored, &table, version).await?;
        }
        match &state {
            Some(state) if state.require_files(self).await? == 0 => {}
            _ if run.has_failed_under(self.area, root) => {
                return Err("some of its files were not restored; remove the cause, and restore it again".into());
            }
            Some(_) => run.note(format!("Table '{name}' has files in other buckets, which are not checked.")),
            None => run.note(format!("The log of '{name}' is of a kind that can't be read here, so its files are not checked.")),
        }
        if let Some(rollback) = rollback {
            if !run.spec.dry_run {
                rollback.commit(&self.store(), &**run.node.deps.gateway.clock()).await?;
            }
        } else if step != Step::Nothing {
            if !is_part_of(&live, &past) {
                self.check_unprotected(restored)?;
                self.set_aside(&table, &std::mem::take(&mut live)).await?;
            }
            self.renumber_shares(restored).await?;
            if let Some(state) = state.as_ref().filter(|_| !run.spec.dry_run) {
                self.rewind_bindings(restored, &state.snapshot.metadata.id, version).await?;
            }
            if run.spec.dry_run {
                let n_missing = past.keys().filter(|name| !live.contains_key(*name)).count();
                run.report(|report| report.restored += n_missing as u64);
                run.did(format!("{}/{}", table.bucket, table.key(LOG)), "restore");
            } else {
                self.write_log(root, &table, &past, &live).await?;
            }
        }
        self.resume_shares(restored, step).await?;
        Ok(Outcome { step, version: Some(version) })
    }

    /// Whether this store knows that the log has had no other commit from `version` on since the restored time.
    async fn is_last_commit(&self, root: &str, version: u64, past: &Log) -> Result<bool> {
        let run = self.run;
        let area = self.area;
        let is_same_bucket = area.is_new
            || area
                .target
                .as_ref()
                .is_none_or(|target| target.id.0 == self.shares.former_bucket_id);
        if run.spec.from.is_some()
            || run.spec.copy.is_some()
            || !self.is_in_place()
            || !is_same_bucket
        {
            return Ok(false);
        }
        let view = ReadView::Newest { removed_after: TimestampMs(0) };
        let bucket = run.node.past_handle(&area.source, view).await?;
        let newest =
            |version| run.node.past_item(&bucket, &area.source, commit_key(root, version), false);
        let own = newest(version).await?;
        let is_restored =
            past.get(&commit_name(version)).is_some_and(|restored| restored == etag(&own));
        Ok(is_restored && newest(version + 1).await?.object.is_none())
    }

    /// One file of a log is restored only below a commit that the store still has. Otherwise it could make an earlier
    /// version the latest, name missing files, or join the log of another table.
    pub(super) async fn check_fills_gap(&self, root: &str) -> Result<()> {
        let table = TableRef::new(&self.area.to.bucket, root.trim_end_matches('/'));
        let past = self.past_log(root).await?;
        let live = self.live_log(&table).await?;
        match past.keys().filter_map(|name| version_of(name)).max().map(commit_name) {
            Some(last) if past.get(&last).is_none_or(|etag| live.get(&last) != Some(etag)) => {
                Err(Error::conflict(
                    "it is a file of a Delta log whose last commit of that time is gone or replaced",
                    "restore the table with BUCKET --table FOLDER, or the file to another place with --to",
                ))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn check_vacant(&self) -> Result<()> {
        let place = &self.area.from;
        let table = TableRef::new(&place.bucket, place.prefix.trim_end_matches('/'));
        if is_part_of(&self.live_log(&table).await?, &self.past_log(&place.prefix).await?) {
            return Ok(());
        }
        Err(Error::conflict(
            format!("another table is at '{}/{}' by now", table.bucket, table.prefix),
            "drop that one first",
        ))
    }

    fn store(&self) -> EngineTableStore {
        let store = EngineTableStore::new(self.run.node.deps.engine.clone());
        self.area.target.iter().cloned().fold(store, EngineTableStore::in_bucket)
    }

    async fn plan(
        &self,
        table: &TableRef,
        past: &Log,
        live: &Log,
        then: Option<&DeltaState>,
    ) -> Result<(Step, Option<Rollback>), Failure> {
        let spec = &self.run.spec;
        if past == live {
            return Ok((Step::Nothing, None));
        }
        let is_part = is_part_of(live, past);
        let (Some(then), Some(catalog), false) =
            (then, self.run.node.catalog.get(), live.is_empty())
        else {
            return Ok((if is_part { Step::Recreate } else { Step::Replace }, None));
        };
        let now = match DeltaState::open(catalog.table_reader(), table).await {
            Ok(now) => now,
            Err(error) if !is_damage(&error) => return Err(error.into()),
            Err(_) if is_part || spec.table.is_some() || spec.overwrite => {
                return Ok((Step::Recreate, None));
            }
            Err(error) => {
                return Err(format!(
                    "its log is damaged ({error}); pass --overwrite to set that aside"
                )
                .into());
            }
        };
        let last = commit_name(then.snapshot.version);
        let has_last = past.get(&last).is_some_and(|etag| live.get(&last) == Some(etag));
        Ok(match now.snapshot.version {
            version if has_last && version == then.snapshot.version => (Step::Nothing, None),
            _ if is_part => (Step::Recreate, None),
            _ if !has_last && now.snapshot.metadata.id != then.snapshot.metadata.id => {
                (Step::Replace, None)
            }
            _ if spec.table.is_none() && !spec.overwrite => (Step::RollBack, None),
            _ => match now.rollback_to(then).await? {
                None => (Step::Nothing, None),
                rollback => (Step::RollBack, rollback),
            },
        })
    }

    async fn past_log(&self, root: &str) -> Result<Log> {
        let prefix = format!("{root}{LOG}");
        let mut log = Log::new();
        let mut cursor = Bytes::new();
        loop {
            let page =
                self.run.source.list(&self.area.source, self.run.at_ms, &prefix, cursor).await?;
            // It may be the last commit.
            if let Some((name, error)) = page.damaged.into_iter().next() {
                return Err(error.about(name));
            }
            for item in &page.items {
                log.extend(
                    item.key.strip_prefix(&prefix).map(|name| (name.into(), etag(item).into())),
                );
            }
            check_size(&log)?;
            if page.next.is_empty() {
                return Ok(log);
            }
            cursor = page.next;
        }
    }

    async fn live_log(&self, table: &TableRef) -> Result<Log> {
        let prefix = table.key(LOG);
        let mut log = Log::new();
        let mut next = Some(String::new());
        while let (Some(bucket), Some(after)) = (&self.area.target, next) {
            let request = ListObjects { after, ..ListObjects::new(bucket, prefix.clone(), 1_000) };
            let page = self.run.node.deps.engine.list_objects(&request).await?;
            log.extend(
                page.objects.into_iter().map(|o| (o.key[prefix.len()..].to_owned(), o.etag)),
            );
            check_size(&log)?;
            next = page.next_after;
        }
        Ok(log)
    }

    /// Opens the earlier log as if it were at its destination. `None` if it may be valid, but can't be read here.
    async fn replay(
        &self,
        root: &str,
        log: &Log,
        table: &TableRef,
    ) -> Result<Option<DeltaState>, Failure> {
        let names: Vec<_> = log.keys().rev().filter(|name| version_of(name).is_some()).collect();
        if names.is_empty() || self.run.node.catalog.get().is_none() {
            return Ok(None);
        }
        let memory = Arc::new(MemoryTableStore::new());
        let settings = Settings { threads: 1, cache_bytes: CACHE_BYTES, ..Settings::default() };
        let reader = TableReader::new(
            Arc::clone(&memory) as _,
            settings,
            tokio::runtime::Handle::current(),
        )?;
        let mut wanted: Vec<_> = log.keys().filter(|name| name.starts_with("_sidecars/")).collect();
        let mut room = REPLAYED_BYTES_MAX;
        let mut cause = "it has no checkpoint and no first commit".to_owned();
        let versions: Vec<_> = names.chunk_by(|a, b| version_of(a) == version_of(b)).collect();
        for files in versions {
            wanted.extend(files);
            if !files.iter().any(|name| name.contains(".checkpoint.") || **name == commit_name(0)) {
                continue;
            }
            for name in std::mem::take(&mut wanted) {
                let item = self.item(&format!("{root}{LOG}{name}"), self.run.at_ms).await?;
                if item.size > room || has_customer_key(&item) {
                    return Ok(None);
                }
                let bytes = self.run.read(self.area, item, room).await?;
                room = room.saturating_sub(bytes.len() as u64);
                // A checksum that seems older than its commit is ignored: it may be left from another table.
                let time =
                    TimestampMs(version_of(name).is_some_and(|v| *name == commit_name(v)).into());
                memory.put(&table.bucket, &table.key(&format!("{LOG}{name}")), bytes, time);
            }
            match DeltaState::open(&reader, table).await {
                Ok(state) => return Ok(Some(state)),
                Err(TableError::Unsupported { .. }) => return Ok(None),
                Err(error) if is_damage(&error) => cause = error.to_string(),
                Err(error) => return Err(error.into()),
            }
        }
        Err(format!("it was no valid table at that time ({cause}); choose an earlier time").into())
    }

    /// Moves a log to a folder that readers and vacuums ignore. The oldest files go first, so no earlier version shows.
    async fn set_aside(&self, table: &TableRef, log: &Log) -> Result<(), Failure> {
        let store = self.store();
        let bucket = &table.bucket;
        let folder = table.key("_replaced_logs");
        self.run.note(format!(
            "The present log of '{bucket}/{}' is moved below '{folder}/'.",
            table.prefix
        ));
        if self.run.spec.dry_run {
            return Ok(());
        }
        let now_ms = self.run.node.now_ms();
        let mut keys = Vec::new();
        for name in log.keys() {
            let key = table.key(&format!("{LOG}{name}"));
            let encryption = store.encryption(bucket, &key).await?;
            let bytes = store.read_all(bucket, &key, REPLAYED_BYTES_MAX).await?;
            let payload = Payload::from(bytes).derived_from(encryption);
            store
                .write(bucket, &format!("{folder}/{now_ms}/{name}"), payload, WriteMode::Create)
                .await?;
            keys.push(key);
        }
        for keys in keys.chunks(DELETE_KEYS_MAX) {
            store.delete_all(bucket, keys).await?;
        }
        Ok(())
    }

    async fn write_log(
        &self,
        root: &str,
        table: &TableRef,
        past: &Log,
        live: &Log,
    ) -> Result<(), Failure> {
        const BUSY: &str =
            "another writer is using its log; stop that writer, and restore the table again";
        if !is_part_of(&self.live_log(table).await?, past) {
            return Err(BUSY.into());
        }
        let is_hint_stale = live.get(HINT).is_some_and(|etag| past.get(HINT) != Some(etag));
        if is_hint_stale {
            self.store().delete_all(&table.bucket, &[table.key(&format!("{LOG}{HINT}"))]).await?;
        }
        let groups = write_order(
            past.keys()
                .filter(|name| !live.contains_key(*name) || (is_hint_stale && *name == HINT)),
        );
        for group in groups {
            let mut copies = Vec::new();
            for name in group {
                copies.push(self.copy_log_file(format!("{root}{LOG}{name}")).boxed());
            }
            run_all(AT_ONCE, copies).await?;
        }
        if is_part_of(past, &self.live_log(table).await?) { Ok(()) } else { Err(BUSY.into()) }
    }

    async fn copy_log_file(&self, key: String) -> Result<()> {
        if self
            .run
            .copy_unless_withheld(self.area, self.item(&key, self.run.at_ms).await?, true)
            .await
        {
            Ok(())
        } else {
            Err(Error::conflict(
                format!("its log is incomplete, because '{key}' was not restored"),
                "remove the cause, and restore the table again",
            ))
        }
    }
}

fn has_customer_key(item: &Item) -> bool {
    item.object.iter().flat_map(|object| &object.encryption).any(|sse| !sse.key_check.is_empty())
}

fn is_damage(error: &TableError) -> bool {
    !matches!(error, TableError::Unsupported { .. })
        && matches!(
            error.class(),
            ErrorClass::InvalidInput | ErrorClass::NotFound | ErrorClass::Corruption
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(commits: &[(u64, &str)]) -> Log {
        commits.iter().map(|(version, etag)| (commit_name(*version), (*etag).to_owned())).collect()
    }

    #[test]
    fn only_the_same_log_is_completed() {
        let past = log(&[(0, "a"), (1, "b")]);
        let lives = [log(&[]), log(&[(1, "b")]), log(&[(0, "x")]), log(&[(1, "b"), (2, "c")])];
        assert_eq!(lives.map(|live| is_part_of(&live, &past)), [true, true, false, false]);
    }

    #[test]
    fn no_earlier_version_is_ever_the_latest() {
        let mut past = log(&[(0, ""), (1, ""), (2, ""), (3, "")]);
        let checkpoint = format!("{:020}.checkpoint.parquet", 2);
        past.extend(
            [HINT, "_sidecars/a", &checkpoint].map(|name| (name.to_owned(), String::new())),
        );
        let groups = write_order(past.keys());
        let groups: Vec<Vec<String>> =
            groups.iter().map(|g| g.iter().copied().cloned().collect()).collect();
        let expected = [
            vec!["_sidecars/a".to_owned()],
            vec![commit_name(3)],
            vec![commit_name(2)],
            vec![checkpoint],
            vec![commit_name(1)],
            vec![commit_name(0)],
            vec![HINT.to_owned()],
        ];
        assert_eq!(groups, expected);
    }
}
