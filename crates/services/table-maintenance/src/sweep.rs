//! Removes unreferenced files from a table's locations by mark and sweep.
//!
//! One run marks the files that are unreferenced and too old to belong to a commit in progress
//! (`unreferencedDays`). A later run deletes those that were marked long enough ago
//! (`noncurrentDays`) and are still unreferenced. The delay lets readers finish that started while
//! the table had the file, including those with a share's URL. All ages are measured by the clock
//! that timestamped the files.
//!
//! A file is deleted only when it is known to be unneeded. The sweep keeps files that are not named
//! as table writers name them, files that predate the table, and files that another table may use.
//! It deletes nothing if any of the table's metadata can't be read. Files that Object Lock protects
//! stay marked, and the first run after their locks end deletes them.

use crate::config::Config;
use crate::erase::{expire_history, is_metadata};
use crate::progress::{Amount, Progress};
use crate::runs::Counts;
use crate::{cluster_time, exemption, reading_time};
use lakeport_catalog::extension::{
    Borrowed, CatalogApi, Eraser, Error, Folders, Kind, Location, MARKS, Mark, Needed, OtherTables,
    Site, Warehouse, delete_exact_version, file_of, owned_locations,
};
use lakeport_metadata::is_future;
use lakeport_object::{ListObjects, ObjectInfo};
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Number;
use lakeport_types::TimestampMs;
use std::collections::{HashMap, HashSet};
use uuid::Uuid;

/// The most marks in one location, at a few hundred bytes each. Further files are marked once these
/// are deleted.
const MARKS_MAX: usize = 100_000;

/// The page size for listing, which is also the engine's limit for a bulk delete.
const PAGE: u32 = 1_000;

/// The most attempts to catch up with a table that keeps changing. Each reads only what is new.
const STATES_MAX: usize = 16;

const DAY_MS: u64 = 24 * 3_600_000;

/// A stopped sink's checkpoint names files that it has written but not committed, and it commits
/// them when it resumes. They were written within this time before or after its last commit.
const PENDING_MS: u64 = 6 * 3_600_000;

/// A run over the files of one table.
pub(crate) struct Sweep<'a> {
    pub(crate) api: &'a CatalogApi,
    pub(crate) warehouse: &'a Warehouse,
    pub(crate) table: Uuid,
    pub(crate) site: Site<'a>,
    pub(crate) config: &'a Config,
    pub(crate) now: TimestampMs,
    /// Also receives the counts of deleted files.
    pub(crate) progress: &'a Progress,
}

struct TableState<'a> {
    needed: Needed<'a>,
    /// The metadata file up to which `needed` is complete.
    state: String,
    /// The locations that the table owns.
    locations: &'a [Location],
    folders: Folders,
    /// When the table was created or registered.
    created_ms: u64,
    /// When the sinks that may still resume last committed, in ascending order.
    sink_commits_ms: Vec<u64>,
    /// The number of unreferenced files that are kept for another table, and an example.
    spared: (u64, String),
    /// The number of files that are kept because another table can't be read, and that table's
    /// name.
    doubtful: (u64, String),
    /// In an erasure, the files of the snapshots before their expiry. No writer is about to commit these.
    committed: Option<Needed<'a>>,
    /// What an erasure has to leave: snapshots, files that may be uncommitted, and files that the table has not written.
    n_left: [u64; 3],
}

#[derive(Default)]
struct Found {
    /// Files whose marks are old enough for deletion.
    old: Vec<ObjectInfo>,
    /// The marks to store for the next run.
    marks: Vec<Mark>,
}

impl TableState<'_> {
    /// Whether a file belongs to the table, going by its name and folder. The folder of a
    /// registered table may hold unrelated files, so older files count only in the folders where
    /// tables keep their own.
    fn is_of_table(&self, name: &str, object: &ObjectInfo) -> bool {
        self.folders.is_written(&object.key)
            || self.folders.is_migrated(name)
            || self.folders.is_table_like(name) && object.modified.0 >= self.created_ms
    }

    /// Whether a stopped sink may commit this file when it resumes.
    fn may_be_pending(&self, object: &ObjectInfo) -> bool {
        let commits = &self.sink_commits_ms;
        let written_ms = object.modified.0;
        let first = commits.partition_point(|ms| *ms < written_ms.saturating_sub(PENDING_MS));
        commits.get(first).is_some_and(|ms| ms.abs_diff(written_ms) <= PENDING_MS)
    }

    /// Whether a file must be kept because another table may use it. Such files are counted.
    fn spares(&mut self, object: &ObjectInfo, borrowed: &Borrowed, is_nested: bool) -> bool {
        let ((n_files, example), name) = if is_nested || borrowed.has(&object.key) {
            (&mut self.spared, object.key.as_str())
        } else if let Some(table) = borrowed.unreadable_user(object) {
            (&mut self.doubtful, table)
        } else {
            return false;
        };
        *n_files += 1;
        if example.is_empty() {
            name.clone_into(example);
        }
        true
    }

    /// Describes the files that the run could not delete.
    fn warning(&self, n_locked: u64) -> String {
        let (n_spared, example) = &self.spared;
        let (n_doubtful, table) = &self.doubtful;
        let reasons = [
            (
                *n_spared,
                format!("such as '{example}', which another table uses or has in its folder"),
            ),
            (*n_doubtful, format!("because {}", Borrowed::unreadable_message(table))),
            (
                n_locked,
                "which Object Lock protects: a later run deletes them when their locks have ended"
                    .to_owned(),
            ),
        ];
        let reasons = reasons.iter().filter(|(n_files, _)| *n_files > 0);
        let reasons = reasons
            .map(|(n_files, why)| format!("not deleted: {n_files} unreferenced files, {why}"));
        let left = self.n_left.iter().zip([
            "other snapshots, of tags, branches, staged commits, pinned or delayed shares, or a sink's last commit: remove them, publish the shares, or let the sink commit",
            "unreferenced files that a running job may still commit: if nobody is writing, pass --uncommitted",
            "unreferenced files that the table has not written itself: delete them",
        ]);
        let left = left.filter(|(n, _)| **n > 0).map(|(n, what)| format!("{n} {what}"));
        reasons.chain(left).collect::<Vec<_>>().join("; ")
    }
}

impl Sweep<'_> {
    /// Marks files, and deletes those that were marked before. Returns a warning if files were kept
    /// for other tables or are locked. Fails if the table's references can't be determined, or if a
    /// file can't be deleted. The remaining files are left for the next run.
    pub(crate) async fn run(&self, row: &EntryRow) -> Result<String, Error> {
        let locations = owned_locations(row)?;
        let mut known = TableState {
            needed: Needed::new(self.site),
            state: String::new(),
            locations: &locations,
            folders: Folders::new(&locations, None),
            created_ms: row.created_ms,
            sink_commits_ms: Vec::new(),
            spared: (0, String::new()),
            doubtful: (0, String::new()),
            committed: None,
            n_left: [0; 3],
        };
        self.catch_up(&mut known).await?;
        if self.config.erasure.is_some() {
            known.n_left[0] = expire_history(self.api, self.warehouse, row).await? as u64;
            known.committed = Some(std::mem::replace(&mut known.needed, Needed::new(self.site)));
            known.state.clear();
            self.catch_up(&mut known).await?;
        }
        for location in &locations {
            self.sweep(Site { location, ..self.site }, &mut known).await?;
        }
        Ok(known.warning(self.progress.counts().locked_files.unwrap_or(0)))
    }

    /// Sweeps one location, which has its own marks.
    async fn sweep(&self, site: Site<'_>, known: &mut TableState<'_>) -> Result<(), Error> {
        let api = self.api;
        let own = api.arrivals(site.bucket, site.location, self.table).await?.own;
        let others =
            OtherTables::find(api, site, self.table, &known.folders, own..=u64::MAX).await?;
        if let Some((kind, file)) = &others.sharing {
            return Err(Error::invalid(format!(
                "another table ({}, see '{}') is in the same folder and may need any file there: delete its \
                 metadata if it is no longer used, or disable this job",
                kind.name(),
                file.key
            )));
        }
        let marked: Vec<Mark> = site.read(MARKS).await?;
        let mut found = self.classify(site, known, &marked, own, &others).await?;
        let sizes = |old: &[ObjectInfo]| Amount::of(old.iter().map(|object| object.size));
        self.progress.count(Counts {
            files: Some(0),
            bytes: Some(0),
            marked_files: Some(found.marks.len() as u64),
            ..Counts::default()
        });
        self.progress.plan(sizes(&found.old), false);
        let mut locked = HashSet::new();
        for old in found.old.chunks(PAGE as usize) {
            // Commits continue during the sweep, also to other tables, so check again.
            let borrowed = self.borrowed(site).await?;
            self.catch_up(known).await?;
            cluster_time(self.api).await?;
            let free = old.iter().filter(|o| !known.spares(o, &borrowed, false));
            let free: Vec<_> = free.collect();
            locked.extend(self.delete(&free, &known.needed, own).await?);
            self.progress.end_step(sizes(old));
        }
        if !locked.is_empty() {
            self.progress
                .count(Counts { locked_files: Some(locked.len() as u64), ..Counts::default() });
            let waiting = marked.iter().filter(|mark| locked.contains(&mark.commit_order));
            found.marks.extend(waiting.cloned());
        }
        if found.marks != marked && self.config.erasure.is_none() {
            site.write(MARKS, &found.marks).await?;
        }
        Ok(())
    }

    async fn borrowed(&self, site: Site<'_>) -> Result<Borrowed, Error> {
        Borrowed::find(self.api, self.warehouse, site, self.table).await
    }

    fn mark(&self, object: &ObjectInfo) -> Mark {
        Mark { key: object.key.clone(), commit_order: object.commit_order, since_ms: self.now.0 }
    }

    /// Adds the references of the table's current metadata to `known`.
    async fn catch_up(&self, known: &mut TableState<'_>) -> Result<(), Error> {
        let gone = || Error::new(Kind::NoSuchTable, "the table no longer exists");
        for _ in 0..STATES_MAX {
            let view = self.api.view().await?;
            let row = view.entry_by_uuid(self.warehouse.id, self.table)?;
            let row = row.ok_or_else(gone)?;
            if owned_locations(&row)? != known.locations {
                return Err(gone());
            }
            if file_of(&row) == known.state {
                return Ok(());
            }
            let loaded = self.api.table_or_later(self.warehouse, &row).await?;
            let table = &loaded.metadata;
            if let Some(why) = exemption(table) {
                return Err(Error::invalid(why));
            }
            known.needed.add(file_of(&row), table).await?;
            let versions = view.delta_versions(self.warehouse.id, self.table, 0, usize::MAX)?;
            known.needed.add_versions(&versions, table)?;
            let sinks = table.sink_positions(self.now.0.cast_signed()).positions;
            known.sink_commits_ms =
                sinks.iter().map(|sink| sink.snapshot.timestamp_ms.unsigned_abs()).collect();
            known.sink_commits_ms.sort_unstable();
            known.folders = Folders::new(known.locations, Some(table));
            file_of(&row).clone_into(&mut known.state);
        }
        let message = "the table changes faster than its manifests can be read; run the job again when there are fewer commits";
        Err(Error::new(Kind::NotNow, message))
    }

    /// Lists a location and classifies its files. The table's own files start at commit order
    /// `own`.
    async fn classify(
        &self,
        site: Site<'_>,
        known: &mut TableState<'_>,
        marked: &[Mark],
        own: u64,
        others: &OtherTables,
    ) -> Result<Found, Error> {
        let unreferenced_days = self.config.get(Number::UnreferencedDays);
        let wait_ms = waiting_ms(self.api, self.config, self.now).await?;
        let Site { bucket, location, .. } = site;
        let age_ms = unreferenced_days.saturating_mul(DAY_MS);
        let is_past = |from_ms: u64, ms: u64| from_ms.saturating_add(ms) <= self.now.0;

        let marks: HashMap<&str, &Mark> = marked.iter().map(|m| (m.key.as_str(), m)).collect();
        let mut room = MARKS_MAX.saturating_sub(marked.len());
        let mut found = Found::default();
        let mut borrowed = None;
        let mut request = ListObjects::new(bucket, format!("{}/", location.key()), PAGE);
        loop {
            let page = site.engine.list_objects(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
            for object in page.objects {
                // An object without a date may be of any age.
                let is_old = object.modified.0 > 0 && is_past(object.modified.0, age_ms);
                let name = known.folders.name_in(location, &object.key);
                let is_own = own <= object.commit_order
                    && name.is_some_and(|name| known.is_of_table(name, &object));
                let mut is_due = is_old && !known.may_be_pending(&object);
                if known.needed.has(&object.key) {
                    continue;
                }
                if let Some((erasure, committed)) =
                    self.config.erasure.zip(known.committed.as_ref())
                {
                    if is_metadata(&object.key) {
                        continue;
                    }
                    let was_committed = committed.has(&object.key);
                    is_due |= was_committed || erasure.takes_uncommitted;
                    known.n_left[1] += u64::from(is_own && !is_due);
                    known.n_left[2] += u64::from(!is_own && was_committed);
                }
                if !is_own || !is_due {
                    continue;
                }
                let borrowed = match &mut borrowed {
                    Some(borrowed) => borrowed,
                    none => none.insert(self.borrowed(site).await?),
                };
                if known.spares(&object, borrowed, others.is_nested(&object.key)) {
                    continue;
                }
                let mark = marks.get(object.key.as_str());
                // A mark with a future timestamp came from a wrong clock, and is replaced.
                let mark = mark.filter(|mark| !is_future(mark.since_ms, self.now));
                match mark.filter(|mark| mark.commit_order == object.commit_order) {
                    _ if self.config.erasure.is_some() => found.old.push(object),
                    Some(mark) if is_past(mark.since_ms, wait_ms) => found.old.push(object),
                    Some(mark) => found.marks.push(Mark::clone(mark)),
                    None if room > 0 => {
                        room -= 1;
                        found.marks.push(self.mark(&object));
                    }
                    None => {}
                }
            }
            match page.next_after {
                Some(next) => request.after = next,
                None => return Ok(found),
            }
        }
    }

    /// Deletes files permanently, with their noncurrent versions that belong to the table. Objects
    /// that users have deleted stay, because they were never marked. Returns the commit orders of
    /// the locked files.
    async fn delete(
        &self,
        old: &[&ObjectInfo],
        needed: &Needed<'_>,
        own: u64,
    ) -> Result<Vec<u64>, Error> {
        let old = old.iter().copied().filter(|object| !needed.has(&object.key));
        let (locked, old): (Vec<_>, Vec<_>) =
            old.partition(|object| self.site.engine.is_locked(object));
        let mut locked: Vec<u64> = locked.iter().map(|object| object.commit_order).collect();
        let (items, old): (Vec<_>, Vec<&ObjectInfo>) = old
            .into_iter()
            .filter_map(|object| Some((delete_exact_version(object)?, object)))
            .unzip();
        let Site { engine, bucket, owner, .. } = self.site;
        let eraser = Eraser { engine, bucket, owner };
        let failed = |error| Error::of_file(&error, &self.site.location.url());
        let outcomes = engine.delete_many(bucket, items, owner).await;
        for (outcome, object) in outcomes.map_err(failed)?.into_iter().zip(old) {
            match outcome {
                Ok(_) => {
                    self.progress.count(Counts {
                        files: Some(1),
                        bytes: Some(object.size),
                        ..Counts::default()
                    });
                    if eraser.keeps_versions() {
                        let former = own..=object.commit_order;
                        let erased = eraser.file(&object.key, former).await;
                        erased.map_err(failed)?;
                    }
                }
                Err(lakeport_object::Error::Locked { .. }) => locked.push(object.commit_order),
                // The file was deleted or overwritten concurrently.
                Err(
                    lakeport_object::Error::PreconditionFailed
                    | lakeport_object::Error::NoSuchKey { .. },
                ) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(locked)
    }
}

/// Returns the time between marking a file and deleting it, in milliseconds.
pub(crate) async fn waiting_ms(
    api: &CatalogApi,
    config: &Config,
    now: TimestampMs,
) -> Result<u64, Error> {
    let reading = reading_time(api, now).await?;
    let reading_ms = u64::try_from(reading.as_millis()).unwrap_or(u64::MAX);
    let noncurrent_days = config.get(Number::NoncurrentDays);
    Ok(reading_ms.max(noncurrent_days.saturating_mul(DAY_MS)))
}
