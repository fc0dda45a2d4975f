//! One attempt at a restore: data files, then what names them.

use super::source::{LATEST, Page, Source, time};
use super::{retrying, tables};
use crate::error::{Error, Result};
use crate::node::{Replication, run_all};
use crate::wire::{BucketRef, Call, Item};
use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use lakeport_admin_api as api;
use lakeport_metadata::control::past_catalog::PastWarehouse;
use lakeport_metadata::index::{log_folder, pointer_folder};
use lakeport_object::{BucketHandle, ListObjects};
use lakeport_proto::control::{ErasureRow, Lane};
use lakeport_types::{BucketName, ObjectKey};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Each holds a few megabytes.
const OBJECTS_AT_ONCE: usize = 16;
/// Entries in each list of a report. The log has all failures.
const LISTED_MAX: usize = 1_000;
/// Folders that a run remembers: those of Delta tables, and those with failures.
const FOLDERS_MAX: usize = 100_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) bucket: String,
    /// Empty, a prefix that ends in a slash, or a key.
    pub(super) prefix: String,
}

impl Place {
    pub(super) fn parse(path: &str) -> Result<Self> {
        let path = path.strip_prefix("s3://").unwrap_or(path);
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        BucketName::new(bucket).map_err(|why| Error::invalid(format!("'{bucket}': {why}")))?;
        if !prefix.is_empty() {
            ObjectKey::new(prefix).map_err(Error::invalid)?;
        }
        Ok(Self { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }

    pub(super) fn is_key(&self) -> bool {
        !self.prefix.is_empty() && !self.prefix.ends_with('/')
    }

    /// A bucket alone keeps the keys as they are.
    pub(super) fn destination(&self, to: Option<&str>) -> Result<Self> {
        let mut to = to.map_or_else(|| Ok(self.clone()), Self::parse)?;
        match (self.is_key(), to.is_key()) {
            _ if to.prefix.is_empty() => to.prefix.clone_from(&self.prefix),
            (true, false) => to.prefix += self.prefix.rsplit('/').next().unwrap_or_default(),
            (false, true) => to.prefix.push('/'),
            _ => {}
        }
        Ok(to)
    }
}

/// The order in which files are restored. A data file that is younger than its manifest would look overwritten.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Data,
    Manifests,
    Pointers,
}

impl Pass {
    fn of(key: &str) -> Self {
        if pointer_folder(key).is_some() {
            Self::Pointers
        } else if key.rsplit('/').nth(1) == Some("metadata") {
            Self::Manifests
        } else {
            Self::Data
        }
    }
}

/// A place of the source, and where it goes.
pub(super) struct Area {
    pub(super) from: Place,
    pub(super) to: Place,
    pub(super) source: BucketRef,
    /// `None` in a dry run that would create it.
    pub(super) target: Option<BucketHandle>,
    /// Whether this restore creates the target.
    pub(super) is_new: bool,
    /// When the source's bucket was created.
    pub(super) created_ms: u64,
    /// The source's bucket keys by their ids.
    pub(super) keys: BTreeMap<Bytes, Bytes>,
    /// Those that the source may not have carried out yet.
    erasures: Vec<ErasureRow>,
    /// The source's folders in which an object has failed; `None` if that may be any.
    failed: Mutex<Option<BTreeSet<String>>>,
    pub(super) shared: tables::SharedFolders,
}

impl Area {
    pub(super) fn key_of(&self, source_key: &str) -> String {
        match source_key.strip_prefix(&self.from.prefix) {
            Some(rest) => format!("{}{rest}", self.to.prefix),
            None => source_key.to_owned(),
        }
    }

    pub(super) fn mark_failed(&self, source_key: Option<&str>) {
        let mut failed = self.failed.lock();
        match (failed.as_mut(), source_key) {
            (Some(folders), Some(key)) if folders.len() < FOLDERS_MAX => {
                folders.insert(key[..key.rfind('/').map_or(0, |at| at + 1)].to_owned());
            }
            _ => *failed = None,
        }
    }

    pub(super) fn check_erasures(&self, item: &Item) -> Result<()> {
        let modified_ms = item.object.as_ref().map_or(0, |record| record.modified_ms);
        if self.erasures.iter().any(|row| row.covers(&item.key) && modified_ms <= row.at_ms) {
            Err(Error::conflict(
                "an erasure covers it that the replica has not carried out yet",
                "let replication catch up, and repeat the restore",
            ))
        } else {
            Ok(())
        }
    }
}

pub(super) struct Run {
    pub(super) node: Arc<Replication>,
    pub(super) source: Box<dyn Source>,
    pub(super) spec: api::RestoreSpec,
    pub(super) at_ms: u64,
    pub(super) owner: String,
    pub(super) started_ms: u64,
    /// The name of its record and its progress.
    pub(super) id: String,
    /// The report of an undrop, which has no record and replaces no object.
    pub(super) undrop: Option<Mutex<api::RestoreReport>>,
    /// The warehouse that the path names, as it was.
    pub(super) warehouse: OnceCell<Option<PastWarehouse>>,
}

impl Run {
    pub(super) fn report<T>(&self, change: impl FnOnce(&mut api::RestoreReport) -> T) {
        if let Some(report) = &self.undrop {
            change(&mut report.lock());
        } else if let Some(progress) = self.node.progress.lock().get_mut(&self.id) {
            change(progress.restore.get_or_insert_default());
        }
    }

    pub(super) fn note(&self, text: impl Display) {
        self.report(|report| push(&mut report.notes, text.to_string()));
    }

    pub(super) fn did(&self, name: impl Display, action: impl Display) {
        let item = api::RestoreItem { name: name.to_string(), action: action.to_string() };
        self.report(|report| push(&mut report.items, item));
    }

    pub(super) fn fail(&self, name: impl Display, error: &Error) {
        let name = name.to_string();
        let error = error.to_string();
        tracing::warn!(restore = self.id, dry_run = self.spec.dry_run, name, error, "not restored");
        self.report(|report| {
            report.failed += 1;
            push(&mut report.failures, api::RestoreFailure { name, error });
        });
    }

    pub(super) fn has_failed_under(&self, area: &Area, source_prefix: &str) -> bool {
        area.failed.lock().as_ref().is_none_or(|folders| {
            let first = folders.range(source_prefix.to_owned()..).next();
            first.is_some_and(|folder| folder.starts_with(source_prefix))
        })
    }

    /// The source and the destination.
    pub(super) async fn places(&self) -> Result<(Place, Place)> {
        if self.spec.table.is_some() {
            return Box::pin(tables::locate(self)).await;
        }
        let from = Place::parse(&self.spec.path)?;
        let to = from.destination(self.spec.to.as_deref())?;
        Ok((from, to))
    }

    pub(super) async fn run(&self) -> Result<()> {
        let (from, to) = retrying(|| self.places().boxed()).await?;
        let first = retrying(|| self.first_object(&from).boxed()).await?;
        let area = retrying(|| self.open(from.clone(), to.clone()).boxed()).await?;
        if let Some(item) = first.filter(|_| from.is_key()) {
            return self.restore_key(&area, item).await;
        }
        let delta_roots = self.copy_all(&area).await?;
        self.check_time(&area).await?;
        Box::pin(tables::finish(self, &area, delta_roots)).await?;
        Box::pin(self.settle_all_newer(&area)).await?;
        self.check_time(&area).await
    }

    /// Keeps a mistyped path from looking like a success.
    async fn first_object(&self, from: &Place) -> Result<Option<Item>> {
        let bucket = BucketRef::from(&self.source.bucket(&from.bucket, self.at_ms).await?);
        if from.prefix.is_empty() {
            return Ok(None);
        }
        let mut next = (!from.is_key()).then(Bytes::new);
        while let Some(cursor) = next {
            let mut page = self.page(&bucket, &from.prefix, cursor).await?;
            if !page.items.is_empty() || !page.damaged.is_empty() {
                return Ok(page.items.pop());
            }
            next = Some(page.next).filter(|next| !next.is_empty());
        }
        self.source.get(&bucket, self.at_ms, &from.prefix).await?.map(Some).ok_or_else(|| {
            Error::new(
                "NoSuchKey",
                format!(
                    "the source has nothing at {}/{} as of {}",
                    from.bucket,
                    from.prefix,
                    time(self.at_ms)
                ),
                if from.is_key() {
                    "choose another time, or end the path with '/' if it is a prefix"
                } else {
                    "check the path, or choose another time"
                },
            )
        })
    }

    /// What the source released meanwhile was missing from its listing.
    pub(super) async fn check_time(&self, area: &Area) -> Result<()> {
        let bucket = retrying(|| self.source.bucket(&area.from.bucket, self.at_ms)).await;
        let same = bucket.and_then(|bucket| {
            if BucketRef::from(&bucket) == area.source {
                Ok(())
            } else {
                Err(Error::conflict(
                    "the source has deleted the bucket meanwhile",
                    "repeat the restore with a time before the deletion",
                ))
            }
        });
        same.map_err(|error| error.about("objects may be missing from this restore"))
    }

    /// Creates the destination's bucket if there is none.
    pub(super) async fn open(&self, from: Place, to: Place) -> Result<Area> {
        let bucket = self.source.bucket(&from.bucket, self.at_ms).await?;
        let erasures = self.pending_erasures(&from).await?;
        let is_missing = self.node.view().await?.bucket(&to.bucket)?.is_none();
        let target = Box::pin(self.target(&to.bucket, &bucket.row)).await?;
        let is_new =
            is_missing || target.as_ref().is_none_or(|own| own.created.0 > self.started_ms);
        let source = BucketRef::from(&bucket);
        let created_ms = bucket.listed_ms;
        let ids = bucket.row.settings.unwrap_or_default().keys.into_iter().map(|key| key.id);
        let keys = ids.zip(bucket.keys).collect();
        let failed = Mutex::new(Some(BTreeSet::new()));
        let shared = tables::SharedFolders::default();
        Ok(Area { from, to, source, target, is_new, created_ms, keys, erasures, failed, shared })
    }

    async fn pending_erasures(&self, from: &Place) -> Result<Vec<ErasureRow>> {
        let view = self.node.view().await?;
        let mut rows = view.erasures(0)?;
        rows.retain(|row| {
            row.bucket == from.bucket
                && (row.covers(&from.prefix) || row.prefix.starts_with(&from.prefix))
                && (row.at_ms >= self.at_ms || self.at_ms == LATEST)
        });
        for row in rows.iter().filter(|_| self.at_ms != LATEST) {
            let bucket = &row.bucket;
            let prefix = &row.prefix;
            let at = time(row.at_ms);
            self.note(format!("What was erased of {bucket}/{prefix} at {at} is not restored."));
        }
        let Some(replica) = self.spec.from.as_ref().filter(|_| !rows.is_empty()) else {
            return Ok(Vec::new());
        };
        let link = self.node.link(&view, replica)?;
        let state = link.target.call(0, Call::State(Lane::Catalog.into())).await;
        let erased = state.map_or(0, |state| state.checkpoint.erased);
        rows.retain(|row| row.id > erased);
        Ok(rows)
    }

    async fn page(&self, bucket: &BucketRef, prefix: &str, cursor: Bytes) -> Result<Page> {
        retrying(|| self.source.list(bucket, self.at_ms, prefix, cursor.clone())).await
    }

    /// Restores everything but Delta logs, and returns the source's folders that have one.
    pub(super) async fn copy_all(&self, area: &Area) -> Result<BTreeSet<String>> {
        let mut roots = BTreeSet::new();
        let mut needed = BTreeSet::from([Pass::Data]);
        for pass in [Pass::Data, Pass::Manifests, Pass::Pointers] {
            let mut next = needed.contains(&pass).then(Bytes::new);
            while let Some(cursor) = next {
                let page = self.page(&area.source, &area.from.prefix, cursor).await?;
                next = Some(page.next).filter(|next| !next.is_empty());
                for (name, error) in page.damaged.iter().filter(|_| pass == Pass::Data) {
                    area.mark_failed(name.strip_prefix(&format!("{}/", area.from.bucket)));
                    self.fail(name, error);
                }
                let mut work = Vec::new();
                for item in page.items {
                    if tables::is_skipped(&item.key)
                        || self.undrop.is_some() && tables::is_marker(&item.key)
                        || self.is_own_write(area, &item)
                    {
                        continue;
                    }
                    if let Some(log) = log_folder(&item.key) {
                        roots.extend(log.strip_suffix("_delta_log/").map(str::to_owned));
                    } else if Pass::of(&item.key) == pass {
                        work.push(self.copy_in_turn(area, item).map(Ok).boxed());
                    } else {
                        needed.insert(Pass::of(&item.key));
                    }
                }
                if roots.len() > FOLDERS_MAX {
                    let message = format!("a restore takes at most {FOLDERS_MAX} Delta tables");
                    return Err(Error::new("InvalidArgument", message, "restore longer prefixes"));
                }
                run_all(OBJECTS_AT_ONCE, work).await?;
                if self.node.recent_view().await.is_ok_and(|view| view.is_read_only()) {
                    return Err(super::read_only());
                }
            }
        }
        Ok(roots)
    }

    /// A replica's latest state soon has what the restore writes. If that is under the path, it would be copied again and again.
    fn is_own_write(&self, area: &Area, item: &Item) -> bool {
        area.from.bucket == area.to.bucket
            && area.to.prefix.len() > area.from.prefix.len()
            && item.key.starts_with(&area.to.prefix)
            && item.object.as_ref().is_some_and(|record| record.modified_ms >= self.started_ms)
    }

    /// Withholds Iceberg metadata whose files may be missing.
    async fn copy_in_turn(&self, area: &Area, item: Item) {
        let table = pointer_folder(&item.key).and_then(|folder| folder.strip_suffix("metadata/"));
        if table.is_some_and(|table| self.has_failed_under(area, table)) {
            let error = Error::conflict("other files of its table were not restored", "");
            return self.fail(item.path(), &error);
        }
        self.copy_unless_withheld(area, item, false).await;
    }

    /// Finds the keys that were created between the time and the start of the restore.
    async fn settle_all_newer(&self, area: &Area) -> Result<()> {
        let is_rewind = area.from == area.to && self.at_ms != LATEST && self.spec.table.is_none();
        let Some(bucket) = area.target.as_ref().filter(|_| is_rewind) else {
            return Ok(());
        };
        if self.node.view().await?.warehouse(&area.to.bucket)?.is_some() {
            return Ok(());
        }
        if self.spec.delete_newer && self.has_failed_under(area, "") {
            self.note("No newer key is deleted, because some objects were not restored.");
            return Ok(());
        }
        // A key whose former object was erased only seems new.
        let mut erasures = self.node.view().await?.erasures(0)?;
        erasures.retain(|row| {
            row.bucket == area.from.bucket
                && row.at_ms >= self.at_ms
                && !(row.only_deleted && row.live_bucket_id == area.source.id)
        });
        if self.spec.delete_newer && !erasures.is_empty() {
            self.note("Keys that a later erasure covers are not deleted, because they may have existed then.");
        }
        let mut list = ListObjects::new(bucket, area.to.prefix.clone(), u32::MAX);
        loop {
            let engine = &self.node.deps.engine;
            let page =
                retrying(|| engine.list_objects(&list).map_err(super::of_engine).boxed()).await?;
            let mut work = Vec::new();
            for live in page.objects {
                if (self.at_ms + 1..=self.started_ms).contains(&live.modified.0)
                    && !tables::is_skipped(&live.key)
                    && !erasures.iter().any(|row| row.covers(&live.key))
                {
                    let settle = async move {
                        let settled = retrying(|| self.settle_newer(area, bucket, &live).boxed());
                        if let Err(error) = settled.await {
                            self.fail(format!("{}/{}", bucket.name, live.key), &error);
                        }
                    };
                    work.push(settle.map(Ok).boxed());
                }
            }
            run_all(OBJECTS_AT_ONCE, work).await?;
            match page.next_after {
                Some(after) => list.after = after,
                None => return Ok(()),
            }
        }
    }
}

fn push<T: PartialEq>(list: &mut Vec<T>, entry: T) {
    if list.len() < LISTED_MAX && !list.contains(&entry) {
        list.push(entry);
    }
}
