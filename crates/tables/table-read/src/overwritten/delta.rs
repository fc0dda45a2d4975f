//! Checks the past versions and the changes of Delta tables.

use super::{BOUNDS_MAX, ListedFile, Lookups, changes_overwritten, has_uuid_in_name, written};
use crate::changes::{ChangesOf, Commits};
use crate::error::Error;
use crate::file_stream::scan_all;
use crate::iceberg::files::{Files, explain_store};
use crate::kernel::{Cancel, FileAction, FileBatch, FileRow, read_commit_files};
use crate::limits::COMMITS_DEADLINE;
use crate::log_files::commit_path;
use crate::published::Head;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use crate::store::{KeyContent, ListFrom};
use crate::table_ref::TableRef;
use delta_kernel::Engine;
use futures::future::BoxFuture;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use uuid::Uuid;

/// Checks the files of one request.
struct DeltaCheck {
    /// Reads the log.
    log: Files,
    /// For the table's own bucket, and then for the others that a shallow clone has files in.
    buckets: Vec<Lookups>,
    /// Whether it has met a file without a UUID in its name.
    has_reusable_names: bool,
    /// Whether one of those is named unlike a data file, so that the store may not note its deletion.
    has_odd_names: bool,
    /// Whether those files are known to have been the listed ones, and to be unchanged since.
    are_names_checked: bool,
    /// By the hash of its key, the first version that has a file which arrived after its commit, and whose original is unknown.
    late: HashMap<u64, u64>,
}

impl TableReader {
    /// Refuses a past version if one of its data files was overwritten.
    ///
    /// Returns whether it has looked up names that writers may reuse, and that result holds until an object of the table is
    /// replaced or deleted. Until then, `are_names_checked` saves those lookups.
    pub fn check_not_overwritten<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
        head: Option<&'a Head>,
        client: Uuid,
        are_names_checked: bool,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let version = snapshot.version;
            let Source::Log(log) = snapshot.source.clone() else {
                return self.check_iceberg_version(snapshot, head, client).await.map(|()| false);
            };
            if log.head.is_some() || head.is_some_and(|head| head.version == version) {
                return Ok(false);
            }
            let mut check = DeltaCheck { are_names_checked, ..self.delta_check(snapshot, head) };
            let index = self.delta_index(snapshot).await;
            let reader = Arc::clone(self);
            let snapshot = Arc::clone(snapshot);
            let scan = move |cancel: &Cancel| {
                check.cancel_with(cancel);
                let Some(commit) = check.lister_of(version)? else {
                    return Ok(false);
                };
                let has_unique_names = || {
                    log.has_unique_names.load(Relaxed)
                        || index.as_ref().is_some_and(|index| index.has_unique_names())
                };
                if !check.find_changed(Some(&commit))? && (are_names_checked || has_unique_names())
                {
                    return Ok(false);
                }
                let mut found = Ok(false);
                let compare = |batch: FileBatch| {
                    found = check.has_overwritten(&batch, version, |_| Ok(Some(commit)));
                    matches!(found, Ok(false))
                };
                match index {
                    Some(index) => index.scan(compare)?,
                    None => scan_all(&reader, &snapshot, cancel, compare)?,
                }
                if matches!(found, Ok(false)) && !check.has_reusable_names {
                    log.has_unique_names.store(true, Relaxed);
                }
                if found? || check.find_reused(&*log.engine, cancel)?.is_some() {
                    return Err(Error::FilesOverwritten { version });
                }
                Ok(log.commit.is_some() && check.has_lasting_lookups())
            };
            let _permit = self.scan_limits.take(client).await?;
            self.pool.run(COMMITS_DEADLINE, scan).await
        })
    }

    /// The same for the changes of a Delta table. Those of an Iceberg table are checked when they are found.
    pub fn check_changes_not_overwritten<'a>(
        &'a self,
        commits: &'a Commits,
        wanted: ChangesOf,
        published: Option<&'a Head>,
        client: Uuid,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (listed, actions) = commits.with_files();
            if listed.is_empty() {
                return Ok(());
            }
            let reader = self.commit_reader(&commits.first)?;
            let mut check = self.delta_check(&commits.first, published);
            let scan = move |cancel: &Cancel| {
                check.cancel_with(cancel);
                check.find_changed(None)?;
                reader.read_files(&listed, cancel, |at, lines| {
                    for action in actions[at] {
                        let version = listed[at].version;
                        let is_removed = *action == FileAction::Remove;
                        let is_read = !is_removed || wanted == ChangesOf::Rows;
                        let Some(batch) = FileBatch::of_action(lines, *action)?.filter(|_| is_read)
                        else {
                            continue;
                        };
                        // A removed file belongs to the version before, unless that was cleaned up.
                        let lister = |check: &DeltaCheck| {
                            let before = version.checked_sub(1).filter(|_| is_removed);
                            match before.map(|before| check.lister_of(before)).transpose()? {
                                Some(Some(found)) => Ok(Some(found)),
                                _ => check.lister_of(version),
                            }
                        };
                        let listed_in = version.saturating_sub(is_removed.into());
                        if check.has_overwritten(&batch, listed_in, lister)? {
                            return Err(changes_overwritten(version));
                        }
                    }
                    Ok(true)
                })?;
                match check.find_reused(&*reader.engine, cancel)? {
                    Some(version) => Err(changes_overwritten(version.max(listed[0].version))),
                    None => Ok(()),
                }
            };
            let _permit = self.scan_limits.take(client).await?;
            self.pool.run(COMMITS_DEADLINE, scan).await
        })
    }

    fn delta_check(&self, snapshot: &TableSnapshot, head: Option<&Head>) -> DeltaCheck {
        let table = &snapshot.table;
        let published = head.map_or_else(|| table.clone(), |head| head.locate(table.clone()));
        let others: BTreeSet<&str> = table.other_buckets().collect();
        let others = others.into_iter().map(|bucket| Lookups {
            is_in_other_bucket: true,
            ..Lookups::new(self.files_in(published.whole_bucket(bucket)))
        });
        let own = Lookups::new(self.served_files(table, head));
        DeltaCheck {
            log: self.files_in(table.with_views(table.log_view, table.log_view)),
            buckets: [own].into_iter().chain(others).collect(),
            has_reusable_names: false,
            has_odd_names: false,
            are_names_checked: false,
            late: HashMap::new(),
        }
    }

    /// The objects that recipients download, which for a pinned or delayed table are the published ones.
    pub(crate) fn served_files(&self, table: &TableRef, head: Option<&Head>) -> Files {
        self.files_in(head.unwrap_or(&Head::default()).locate_in_bucket(table.clone()))
    }
}

impl DeltaCheck {
    fn cancel_with(&mut self, cancel: &Cancel) {
        for files in self.buckets.iter_mut().map(|one| &mut one.files).chain([&mut self.log]) {
            files.cancel = cancel.clone();
        }
    }

    /// Whether it has looked up reusable names, and no new object or commit can change what it has found.
    fn has_lasting_lookups(&self) -> bool {
        self.has_reusable_names
            && !self.are_names_checked
            && !self.has_odd_names
            && self.late.is_empty()
            && !self.buckets.iter().any(|one| one.has_missing)
    }

    /// The commit of a version, or its checkpoint if the commit was cleaned up.
    fn lister_of(&self, version: u64) -> Result<Option<KeyContent>, Error> {
        let log = &self.log;
        let key = self.log.table.key(&commit_path(version));
        if let Some(commit) = written(log, &key)? {
            return Ok(Some(commit));
        }
        let bucket = &log.table.bucket;
        let prefix = key.trim_end_matches("json");
        let first = ListFrom { bucket, prefix, is_recursive: false, after: "", max: 1 };
        let page = log.wait(log.store.list(&first)).map_err(explain_store)?;
        page.objects.first().map_or(Ok(None), |object| written(log, &object.key))
    }

    fn find_changed(&mut self, lister: Option<&KeyContent>) -> Result<bool, Error> {
        let metadata_folder = "_delta_log/";
        self.buckets.iter_mut().try_fold(false, |any, one| {
            Ok(one.find_changed(&self.log.table, metadata_folder, lister)? || any)
        })
    }

    /// Asks for the lister only if one of the files has to be looked up.
    fn has_overwritten(
        &mut self,
        batch: &FileBatch,
        version: u64,
        lister: impl FnOnce(&Self) -> Result<Option<KeyContent>, Error>,
    ) -> Result<bool, Error> {
        let mut listed: Vec<Vec<ListedFile>> = self.buckets.iter().map(|_| Vec::new()).collect();
        for row in batch.rows() {
            let Some((at, key)) = self.locate(row.path()) else { continue };
            let has_unique_name = has_uuid_in_name(&key);
            self.has_reusable_names |= !has_unique_name;
            let is_doubtful = !has_unique_name && !self.are_names_checked;
            self.has_odd_names |=
                is_doubtful && (!key.ends_with(".parquet") || key.contains("_delta_log/"));
            if is_doubtful || self.buckets[at].has_changed(&key) {
                listed[at].push(listed_file(&row, key, has_unique_name));
            }
        }
        if listed.iter().all(Vec::is_empty) {
            return Ok(false);
        }
        let Some(lister) = lister(self)? else { return Ok(false) };
        for (lookups, listed) in self.buckets.iter_mut().zip(listed) {
            if !listed.is_empty() && lookups.has_overwritten(&lister, &listed, false)? {
                return Ok(true);
            }
            for key in lookups.late.drain(..) {
                let hash = self.late.hasher().hash_one(key.as_str());
                self.late.entry(hash).or_insert(version);
            }
        }
        Ok(false)
    }

    /// Finds a version with a late file whose name a later commit adds again. The object then belongs to that commit.
    fn find_reused(&self, engine: &dyn Engine, cancel: &Cancel) -> Result<Option<u64>, Error> {
        let Some(first) = self.late.values().min() else {
            return Ok(None);
        };
        let mut later = Vec::new();
        for version in first + 1.. {
            if written(&self.log, &self.log.table.key(&commit_path(version)))?.is_none() {
                break;
            }
            later.push(version);
        }
        let mut reused = None;
        read_commit_files(engine, &later, cancel, |at, lines| {
            let Some(batch) = FileBatch::of_action(lines, FileAction::Add)? else {
                return Ok(true);
            };
            // A commit that deletes rows with a vector adds the same file again.
            let added = batch.rows().filter(|row| row.deletion_vector().is_none());
            reused = added
                .filter_map(|row| self.locate(row.path()))
                .filter_map(|(_, key)| {
                    self.late.get(&self.late.hasher().hash_one(key.as_str())).copied()
                })
                .find(|version| *version < later[at]);
            Ok(reused.is_none())
        })?;
        Ok(reused)
    }

    /// The index in `buckets` and the key of a path. `None` if it is outside the table, which the query itself reports.
    fn locate(&self, path: &str) -> Option<(usize, String)> {
        let Some((bucket, key)) = self.log.table.in_other_bucket(path) else {
            return Some((0, self.log.table.resolve(path).ok()?));
        };
        Some((self.buckets.iter().position(|one| one.files.table.bucket == bucket)?, key))
    }
}

fn listed_file(row: &FileRow<'_>, key: String, has_unique_name: bool) -> ListedFile {
    // With a deletion vector, bounds may describe only the remaining rows.
    let stats = row.stats().filter(|_| row.deletion_vector().is_none());
    let stats: Value = stats.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let bounds = stats["minValues"].as_object().into_iter().flatten().filter_map(|(name, min)| {
        Some((name.clone(), min.as_i64()?..=stats["maxValues"][name.as_str()].as_i64()?))
    });
    let n_rows = stats["numRecords"].as_u64();
    let bounds = bounds.take(BOUNDS_MAX).collect();
    ListedFile { key, size: row.size(), has_unique_name, n_rows, bounds }
}
