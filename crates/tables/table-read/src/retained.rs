//! Reads versions that are promised to recipients after their writers have deleted them.
//!
//! A Delta log is read through a view of the store that includes retained objects. The snapshots that an Iceberg table has
//! expired are taken from the metadata files of their versions, or of later ones.

use crate::error::Error;
use crate::iceberg::IcebergState;
use crate::iceberg::appends::{AppendCache, Candidate};
use crate::iceberg::files::{Files, explain, split_uri};
use crate::iceberg::manifests::manifests_of;
use crate::iceberg::metadata_file::{read_metadata, read_newest_metadata};
use crate::kernel::Cancel;
use crate::limits::{SNAPSHOT_DEADLINE, SURVEY_DEADLINE};
use crate::log_files::commit_path;
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use crate::store::{ObjectFacts, StoreError};
use crate::table_ref::TableRef;
use futures::future::BoxFuture;
use lakeport_iceberg_format::{ManifestFile, ManifestReader, Snapshot, TableMetadata};
use lakeport_proto::control::DeltaVersionRow;
use lakeport_types::{ReadView, TimestampMs};
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use uuid::Uuid;

#[cfg(test)]
mod tests;

/// Files of the promised versions of one Iceberg table. Their hashes take about 150 MB.
const PROMISED_FILES_MAX: usize = 14_000_000;

/// The *anchors* of a version are the next multiples of these numbers. Each metadata file repeats all unexpired snapshots, so
/// retaining one for each commit of a streaming writer would take far more space than its data. Only the file of the farthest
/// anchor that has a version's snapshots is retained. Readers rely on that, so no number may be removed.
pub const ANCHOR_SPACINGS: [u64; 4] = [4096, 512, 64, 8];

/// A version may be promised when its own file and its anchors' have left the metadata log and are deleted. It is then looked
/// for in the first surviving file of every so many versions, which is fewer than the 100 of a default log.
pub const SURVIVOR_SPACING: u64 = 64;
/// How many versions later that file may be: more than the catalog keeps of a table without promises.
pub const SURVIVOR_DISTANCE_MAX: u64 = 16_384;

/// Reads an earlier metadata file of a table, unless it is lost.
type ReadEarlier<'a> = &'a dyn Fn(&str) -> Result<Option<TableMetadata>, Error>;

/// The time from the first commit of a Delta log until that of the next log in the same folder. Logs have the same file
/// names, so a view must never span two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LogLife {
    /// Zero if the first commit is gone. It is retained as long as any file of an earlier log.
    pub from: TimestampMs,
    pub to: TimestampMs,
}

impl Default for LogLife {
    fn default() -> Self {
        Self { from: TimestampMs(0), to: TimestampMs(u64::MAX) }
    }
}

impl LogLife {
    pub fn is_last(self) -> bool {
        self.to == Self::default().to
    }

    #[must_use]
    pub fn until(self, time: TimestampMs) -> Self {
        Self { to: self.to.min(time.max(self.from)), ..self }
    }

    /// Of each key, the last object that existed in this time.
    pub fn view(self) -> ReadView {
        ReadView::AsOf { at: self.to, removed_after: self.from }
    }
}

/// Where the expired snapshots of some versions of an Iceberg table are found.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct EarlierVersions {
    /// In ascending order.
    pub versions: Vec<(u64, DeltaVersionRow)>,
    /// Some later metadata files, since a version's own may have been deleted before it was promised.
    pub later_files: Vec<String>,
    /// The metadata files of their [anchors](ANCHOR_SPACINGS) and possible [survivors](SURVIVOR_SPACING), by version.
    pub anchors: BTreeMap<u64, String>,
    /// From this version on, each may be pinned. A pin needs its own file, because the catalog may forget its anchors.
    pub first_pinnable: Option<u64>,
    /// If set, only these versions keep all their files.
    pub snapshots: Option<Vec<u64>>,
    /// Files that were deleted by then are not read.
    pub deleted_after: TimestampMs,
}

impl EarlierVersions {
    /// The snapshots that a version's commit has added, or only its last one unless the version before it is wanted too.
    fn complete<'a>(&self, at: usize, table: &'a TableMetadata) -> Option<Vec<&'a Snapshot>> {
        let (version, row) = &self.versions[at];
        table.schema(row.schema_id)?;
        let Some(id) = row.snapshot_id else {
            return Some(Vec::new());
        };
        let own = table.snapshot(id)?;
        match self.versions[..at].last() {
            Some((number, before)) if number + 1 == *version => {
                table.ancestors_after(before.snapshot_id, Some(id)).or_else(|| {
                    // A branch swap has undone compactions.
                    let (_, added) = table.snapshots_between(before.snapshot_id, Some(id))?;
                    Some(added).filter(|added| !added.is_empty())
                })
            }
            _ => Some(vec![own]),
        }
    }

    /// As [`Self::complete`], or else the version's own snapshot, as after a rollback.
    fn available<'a>(&self, at: usize, table: &'a TableMetadata) -> Vec<&'a Snapshot> {
        let own = || table.snapshot(self.versions[at].1.snapshot_id?);
        self.complete(at, table).unwrap_or_else(|| own().into_iter().collect())
    }

    /// Calls `found` for each of the ascending positions in `wanted` with a file that has its snapshots: the farthest such
    /// anchor's, or else the first survivor's. Returns the positions for which there is none.
    fn find_in_anchors<'a>(
        &'a self,
        read: ReadEarlier<'_>,
        mut wanted: Vec<usize>,
        mut found: impl FnMut(&'a str, &TableMetadata, &[&Snapshot]),
    ) -> Result<Vec<usize>, Error> {
        for spacing in ANCHOR_SPACINGS {
            let anchor = |at: &usize| self.versions[*at].0.next_multiple_of(spacing);
            let mut missing: Vec<usize> = Vec::new();
            for group in wanted.chunk_by(|a, b| anchor(a) == anchor(b)) {
                let file = self.anchors.get(&anchor(&group[0])).map(String::as_str);
                let Some((file, table)) = file.zip(file.map(read).transpose()?.flatten()) else {
                    missing.extend(group);
                    continue;
                };
                for at in group {
                    match self.complete(*at, &table) {
                        Some(snapshots) => found(file, &table, &snapshots),
                        None => missing.push(*at),
                    }
                }
            }
            wanted = missing;
        }
        let mut candidates = self
            .anchors
            .iter()
            .filter(|(version, _)| version.is_multiple_of(SURVIVOR_SPACING))
            .peekable();
        let mut survivor = None::<(u64, &str, TableMetadata)>;
        let mut missing = Vec::new();
        for at in wanted {
            let version = self.versions[at].0;
            survivor.take_if(|(number, ..)| *number < version);
            while survivor.is_none()
                && let Some((number, file)) =
                    candidates.next_if(|(number, _)| **number <= version + SURVIVOR_DISTANCE_MAX)
            {
                if *number >= version {
                    survivor = read(file)?.map(|table| (*number, file.as_str(), table));
                }
            }
            if let Some((_, file, table)) = &survivor
                && let Some(snapshots) = self.complete(at, table)
            {
                found(file, table, &snapshots);
            } else {
                missing.push(at);
            }
        }
        Ok(missing)
    }

    /// The metadata files that [`Self::restore`] needs, for all of these versions or for some.
    fn needed_files(&self, read: ReadEarlier<'_>) -> Result<HashSet<&str>, Error> {
        let mut needed: HashSet<&str> = self.later_files.iter().map(String::as_str).collect();
        let all = 0..self.versions.len();
        let missing = self.find_in_anchors(read, all.clone().collect(), |file, _, _| {
            needed.insert(file);
        })?;
        let pinnable =
            all.filter(|at| self.first_pinnable.is_some_and(|first| first <= self.versions[*at].0));
        for at in pinnable.chain(missing) {
            needed.insert(self.versions[at].1.metadata_location.as_str());
        }
        Ok(needed)
    }

    fn restore(&self, read: ReadEarlier<'_>, table: &mut TableMetadata) -> Result<(), Error> {
        let expired: Vec<usize> =
            (0..self.versions.len()).filter(|at| self.complete(*at, table).is_none()).collect();
        let missing = self.find_in_anchors(read, expired, |_, anchor, snapshots| {
            table.restore(anchor, snapshots);
        })?;
        let mut last = None::<TableMetadata>;
        let mut later = self.later_files.iter().rev();
        // The newest go first, because one file usually has the snapshots of many versions before it.
        for at in missing.into_iter().rev() {
            if self.complete(at, table).is_some() {
                continue;
            }
            let mut own = Some(&self.versions[at].1.metadata_location);
            loop {
                if let Some(last) = &last {
                    table.restore(last, &self.available(at, last));
                }
                let is_enough = self.complete(at, table).is_some()
                    || own.is_none() && !self.available(at, table).is_empty();
                let next = if is_enough { None } else { own.take().or_else(|| later.next()) };
                let Some(file) = next else {
                    break;
                };
                last = read(file)?.or(last);
            }
        }
        Ok(())
    }
}

fn read_earlier(
    files: &Files,
    file: &str,
    uuid: Option<Uuid>,
) -> Result<Option<TableMetadata>, Error> {
    let is_same = |read: &TableMetadata| read.uuid().is_none() || read.uuid() == uuid;
    Ok(unless_lost(read_metadata(files, file))?.filter(is_same))
}

fn unless_lost<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(Error::InvalidMetadata { .. } | Error::OutsidePath { .. }) => Ok(None),
        read => read.map(Some),
    }
}

impl IcebergState {
    /// The table's newest metadata, with the snapshots of [`Self::earlier`] that can still be found.
    pub(crate) fn read_metadata(&self, files: &Files) -> Result<TableMetadata, Error> {
        let mut table = read_newest_metadata(files, &self.metadata_location)?;
        if let Some(earlier) = &self.earlier {
            let uuid = table.uuid();
            earlier.restore(&|file| read_earlier(files, file, uuid), &mut table)?;
        }
        Ok(table)
    }
}

/// Limits files to those that these snapshots have added.
type AddedBy<'a> = Option<&'a HashSet<i64>>;

/// The keys of the files that some versions of an Iceberg table need.
#[derive(Default)]
pub struct IcebergFiles {
    keys: HashSet<u64>,
    hasher: RandomState,
}

impl IcebergFiles {
    pub fn contains(&self, key: &str) -> bool {
        self.keys.contains(&self.hasher.hash_one(key))
    }

    pub fn n_files(&self) -> usize {
        self.keys.len()
    }

    /// Returns whether it is new.
    fn add(&mut self, uri: &str) -> bool {
        split_uri(uri).is_some_and(|(_, key)| self.keys.insert(self.hasher.hash_one(key)))
    }

    fn add_entries(
        &mut self,
        files: &Files,
        manifest: &ManifestFile,
        added_by: AddedBy<'_>,
    ) -> Result<(), Error> {
        let explain = |error| explain(&manifest.path, error);
        let mut reader =
            ManifestReader::open(files.open(&manifest.path)?, manifest).map_err(explain)?;
        while let Some(entry) = reader.next_entry().map_err(explain)? {
            if entry.is_live()
                && added_by.zip(entry.snapshot_id).is_none_or(|(ids, id)| ids.contains(&id))
            {
                self.add(entry.file.path);
            }
            if self.keys.len() > PROMISED_FILES_MAX {
                let what =
                    format!("its promised versions have more than {PROMISED_FILES_MAX} files");
                return Err(Error::Unsupported { what });
            }
        }
        Ok(())
    }

    fn add_snapshot(
        &mut self,
        files: &Files,
        snapshot: &Snapshot,
        added_by: AddedBy<'_>,
    ) -> Result<(), Error> {
        if snapshot.manifest_list().is_some_and(|list| !self.add(list)) {
            return Ok(());
        }
        for manifest in unless_lost(manifests_of(files, snapshot))?.unwrap_or_default().iter() {
            if self.add(&manifest.path) {
                unless_lost(self.add_entries(files, manifest, added_by))?;
            }
        }
        Ok(())
    }

    fn read(files: &Files, state: &IcebergState, cache: &AppendCache) -> Result<Self, Error> {
        let mut all = Self::default();
        let table = state.read_metadata(files)?;
        let earlier = state.earlier.clone().unwrap_or_default();
        all.add(&state.metadata_location);
        for file in earlier.needed_files(&|file| read_earlier(files, file, table.uuid()))? {
            all.add(file);
        }
        let in_order = |at: usize| {
            let mut snapshots = earlier.available(at, &table);
            snapshots.sort_by_key(|snapshot| (snapshot.sequence_number, snapshot.timestamp_ms));
            snapshots
        };
        let by_version: Vec<_> = (0..earlier.versions.len()).map(in_order).collect();
        let false_appends = match earlier.snapshots {
            Some(_) => cache.false_appends(files, &Candidate::all(&table, &by_version.concat()))?,
            None => HashSet::new(),
        };
        // Each manifest is read once, so the snapshots that keep all their files go first.
        let mut others = Vec::new();
        let mut appends = HashSet::new();
        let mut previous = None::<&Snapshot>;
        for ((version, _), snapshots) in earlier.versions.iter().zip(by_version) {
            let is_whole = earlier.snapshots.as_ref().is_none_or(|all| all.contains(version));
            for snapshot in snapshots {
                let follows =
                    previous.is_some_and(|previous| snapshot.parent_id == Some(previous.id));
                match snapshot.operation().filter(|_| follows && !is_whole) {
                    Some("append") if !false_appends.contains(&snapshot.id) => {
                        appends.insert(snapshot.id);
                    }
                    Some("replace") => {}
                    // The rows that a delete has removed can be in any file.
                    _ => {
                        for whole in previous.into_iter().chain([snapshot]) {
                            all.add_snapshot(files, whole, None)?;
                        }
                    }
                }
                others.push(snapshot);
                previous = Some(snapshot);
            }
            if let Some(snapshot) = previous.filter(|_| is_whole) {
                all.add_snapshot(files, snapshot, None)?;
            }
        }
        for snapshot in others {
            all.add_snapshot(files, snapshot, Some(&appends))?;
        }
        Ok(all)
    }
}

impl TableReader {
    /// The object of a commit, if the table's view of its log has it.
    pub fn find_commit<'a>(
        &'a self,
        table: &'a TableRef,
        version: u64,
    ) -> BoxFuture<'a, Result<Option<ObjectFacts>, Error>> {
        Box::pin(async move {
            let key = table.key(&commit_path(version));
            match self.store.with_view(table.log_view).head(&table.bucket, &key).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                found => Ok(Some(found?)),
            }
        })
    }

    /// If the commit of a snapshot's checkpoint was deleted and written again, a retained checkpoint may be of the earlier
    /// one. Returns the table without all that was deleted by then.
    pub(crate) async fn without_stale_checkpoint(
        &self,
        snapshot: &TableSnapshot,
    ) -> Result<Option<TableRef>, Error> {
        let table = &snapshot.table;
        let (ReadView::AsOf { at: to, removed_after: from }, Some(version)) =
            (table.log_view, snapshot.checkpoint())
        else {
            return Ok(None);
        };
        let commit = self.find_commit(table, version).await?;
        let Some(commit) = commit.filter(|commit| commit.modified > from) else {
            return Ok(None);
        };
        let during = |from, to| table.with_views(LogLife { from, to }.view(), table.files_view);
        let earlier =
            self.find_commit(&during(from, TimestampMs(commit.modified.0 - 1)), version).await?;
        Ok(earlier.filter(|earlier| *earlier != commit).map(|_| during(commit.modified, to)))
    }

    /// The log that the folder had before `next`, or its last one. It may have no files.
    pub fn log_before<'a>(
        &'a self,
        table: &'a TableRef,
        next: Option<LogLife>,
    ) -> BoxFuture<'a, Result<LogLife, Error>> {
        Box::pin(async move {
            let to = TimestampMs(next.map_or(u64::MAX, |next| next.from.0.saturating_sub(1)));
            let all = LogLife::default().until(to);
            let first = self.find_commit(&table.with_views(all.view(), ReadView::Live), 0).await?;
            // A store that retains nothing ignores the view.
            let from = first.map(|commit| commit.modified).filter(|from| *from <= to);
            Ok(LogLife { from: from.unwrap_or(all.from), to })
        })
    }

    /// The metadata of a state that has all promised versions.
    pub fn promised_metadata(
        &self,
        state: IcebergState,
    ) -> BoxFuture<'_, Result<TableMetadata, Error>> {
        Box::pin(async move {
            let files = self.files_in(state.table_ref()?);
            let read = move |cancel: &Cancel| {
                Ok(state.read_metadata(&files.until(cancel))?.with_uuid(state.uuid))
            };
            self.pool.run(SNAPSHOT_DEADLINE, read).await
        })
    }

    /// The manifest lists, manifests and live files of some snapshots of the Iceberg table in `folder`.
    pub fn files_of_snapshots(
        &self,
        folder: TableRef,
        snapshots: Vec<Snapshot>,
    ) -> BoxFuture<'_, Result<IcebergFiles, Error>> {
        let files = self.files_in(folder);
        let read = move |cancel: &Cancel| {
            let mut all = IcebergFiles::default();
            let files = files.until(cancel);
            snapshots.iter().try_for_each(|snapshot| all.add_snapshot(&files, snapshot, None))?;
            Ok(all)
        };
        Box::pin(self.pool.run(SURVEY_DEADLINE, read))
    }

    /// The files of a state that has all promised versions.
    pub fn promised_iceberg_files(
        &self,
        state: IcebergState,
    ) -> BoxFuture<'_, Result<IcebergFiles, Error>> {
        Box::pin(async move {
            let files = self.files_in(state.table_ref()?);
            let caches = Arc::clone(&self.deletes);
            let read = move |cancel: &Cancel| {
                IcebergFiles::read(&files.until(cancel), &state, &caches.appends)
            };
            self.pool.run(SURVEY_DEADLINE, read).await
        })
    }
}
