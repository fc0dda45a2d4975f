//! Deletes the files in a table's place that it does not need, in two steps.
//!
//! One run marks what nothing leads to and what is old enough to belong to no commit under way
//! (`unreferencedDays`). A later one deletes what was marked long enough ago (`noncurrentDays`) and still is
//! not needed: until then, whoever began to read while the table had the file comes to the end, by a URL of
//! a share too. All of this is counted by the clock that dated the files.
//!
//! Nothing goes on a guess. These stay: a file that writers of tables would not have named so, what was there before the
//! table, files that another table may use, and everything if anything that the table leads to can't be read.
//! Files that Object Lock protects stay marked, and go in the first run after their locks have ended.

use crate::config::Config;
use crate::progress::{Amount, Progress};
use crate::runs::Counts;
use crate::{cluster_time, exemption, reading_time};
use lakeport_catalog::extension::{
    Borrowed, CatalogApi, Eraser, Error, Folders, Kind, MARKS, Mark, Needed, OtherTables, Place,
    Site, Warehouse, file_of, owned_places, this_very,
};
use lakeport_metadata::is_future;
use lakeport_object::{ListObjects, ObjectInfo};
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Number;
use lakeport_types::TimestampMs;
use std::collections::{HashMap, HashSet};
use uuid::Uuid;

/// Files that are marked at a time, with some hundred bytes each. The others come when these are gone.
const MARKS_MAX: usize = 100_000;

/// Objects that are listed at a time, and most that the engine deletes at a time.
const PAGE: u32 = 1_000;

/// How often a table may have changed while it was read. Each time only what is new has to be read.
const STATES_MAX: usize = 16;

const DAY_MS: u64 = 24 * 3_600_000;

/// A run over the files of one table.
pub(crate) struct Sweep<'a> {
    pub(crate) api: &'a CatalogApi,
    pub(crate) warehouse: &'a Warehouse,
    pub(crate) table: Uuid,
    pub(crate) site: Site<'a>,
    pub(crate) config: &'a Config,
    pub(crate) now: TimestampMs,
    /// Gets to know what was deleted, too.
    pub(crate) progress: &'a Progress,
}

/// What a run knows of the table.
struct Known<'a> {
    needed: Needed<'a>,
    /// The metadata file up to which `needed` is complete.
    state: String,
    /// The locations that the table owns.
    places: &'a [Place],
    folders: Folders,
    /// When the table came into the catalog.
    created_ms: u64,
    /// How many unreferenced files stay for another table's sake, and one of them.
    spared: (u64, String),
    /// How many stay because another table can't be read, and its name.
    doubtful: (u64, String),
}

/// What a run has found in one location.
#[derive(Default)]
struct Found {
    /// Marked long enough ago.
    old: Vec<ObjectInfo>,
    /// What waits from now on.
    marks: Vec<Mark>,
}

impl Known<'_> {
    /// Whether a file is the table's, by its name and folder. Anybody's files may have been in the folder of a table
    /// that was registered, so those from before count only where tables keep their own.
    fn is_of_table(&self, name: &str, object: &ObjectInfo) -> bool {
        self.folders.is_written(&object.key)
            || self.folders.is_migrated(name)
            || self.folders.is_table_like(name) && object.modified.0 >= self.created_ms
    }

    /// Whether a file stays because another table uses it, or may. If so, that is counted.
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

    /// What the run left undone.
    fn warning(&self, n_locked: u64) -> String {
        let ((n_spared, example), (n_doubtful, table)) = (&self.spared, &self.doubtful);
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
        reasons.collect::<Vec<_>>().join("; ")
    }
}

impl Sweep<'_> {
    /// Marks files, and deletes those that were marked before. Returns a warning if files were spared for other tables, or are
    /// locked.
    ///
    /// # Errors
    /// It isn't known what the table needs, or a file could not be deleted: the rest stays for the next run.
    pub(crate) async fn run(&self, row: &EntryRow) -> Result<String, Error> {
        let places = owned_places(row)?;
        let mut known = Known {
            needed: Needed::new(self.site),
            state: String::new(),
            places: &places,
            folders: Folders::new(&places, None),
            created_ms: row.created_ms,
            spared: (0, String::new()),
            doubtful: (0, String::new()),
        };
        self.follow(&mut known).await?;
        for place in &places {
            self.sweep(Site { place, ..self.site }, &mut known).await?;
        }
        Ok(known.warning(self.progress.counts().locked_files.unwrap_or(0)))
    }

    /// Sweeps one location, which has its own marks.
    async fn sweep(&self, site: Site<'_>, known: &mut Known<'_>) -> Result<(), Error> {
        let api = self.api;
        let own = api.arrivals(site.bucket, site.place, self.table).await?.own;
        let table = (self.table, &known.folders);
        let others = OtherTables::find(api, site, table, own..=u64::MAX).await?;
        if let Some((kind, file)) = &others.sharing {
            return Err(Error::invalid(format!(
                "another table ({}, see '{}') is in the same folder and may need any file there: delete its \
                 metadata if it is no longer used, or disable this job",
                kind.name(),
                file.key
            )));
        }
        let marked: Vec<Mark> = site.read(MARKS).await?;
        let mut found = self.look(site, known, &marked, (own, &others)).await?;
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
            // Commits go on meanwhile, to other tables too.
            let borrowed = self.borrowed(site).await?;
            self.follow(known).await?;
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
        if found.marks != marked {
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

    /// Brings what is known up to the table as it is now.
    async fn follow(&self, known: &mut Known<'_>) -> Result<(), Error> {
        let gone = || Error::new(Kind::NoSuchTable, "the table no longer exists");
        for _ in 0..STATES_MAX {
            let view = self.api.view().await?;
            let row = view.entry_by_uuid(self.warehouse.id, self.table)?;
            let row = row.ok_or_else(gone)?;
            if owned_places(&row)? != known.places {
                return Err(gone());
            }
            if file_of(&row) == known.state {
                return Ok(());
            }
            let loaded = self.api.table(self.warehouse, &row).await?;
            let table = &loaded.metadata;
            if let Some(why) = exemption(table) {
                return Err(Error::invalid(why));
            }
            known.needed.add(file_of(&row), table).await?;
            let versions = view.delta_versions(self.warehouse.id, self.table, 0, usize::MAX)?;
            known.needed.add_versions(&versions, table)?;
            known.folders = Folders::new(known.places, Some(table));
            file_of(&row).clone_into(&mut known.state);
        }
        let message = "the table changes faster than its manifests can be read; run the job again when there are fewer commits";
        Err(Error::new(Kind::NotNow, message))
    }

    /// Lists a location. The table's own files begin at `own` in the order of the bucket.
    async fn look(
        &self,
        site: Site<'_>,
        known: &mut Known<'_>,
        marked: &[Mark],
        (own, others): (u64, &OtherTables),
    ) -> Result<Found, Error> {
        let unreferenced_days = self.config.get(Number::UnreferencedDays);
        let wait_ms = waiting_ms(self.api, self.config, self.now).await?;
        let Site { bucket, place, .. } = site;
        let age_ms = unreferenced_days.saturating_mul(DAY_MS);
        let is_past = |from_ms: u64, ms: u64| from_ms.saturating_add(ms) <= self.now.0;

        let marks: HashMap<&str, &Mark> = marked.iter().map(|m| (m.key.as_str(), m)).collect();
        let mut room = MARKS_MAX.saturating_sub(marked.len());
        let (mut found, mut borrowed) = (Found::default(), None);
        let mut request = ListObjects::new(bucket, format!("{}/", place.key()), PAGE);
        loop {
            let page = site.engine.list_objects(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &place.url()))?;
            for object in page.objects {
                // An object without a date may be of any age.
                let is_old = object.modified.0 > 0 && is_past(object.modified.0, age_ms);
                let name = known.folders.name_in(place, &object.key);
                let is_own = own <= object.commit_order
                    && name.is_some_and(|name| known.is_of_table(name, &object));
                if !is_own || !is_old || known.needed.has(&object.key) {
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
                // A mark that a wrong clock has dated is made again.
                let mark = mark.filter(|mark| !is_future(mark.since_ms, self.now));
                match mark.filter(|mark| mark.commit_order == object.commit_order) {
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

    /// Deletes files for good. Former versions of those that are the table's own go too, but not what users have
    /// deleted: that was never marked. Returns the commit orders of those that are locked.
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
        let (items, old): (Vec<_>, Vec<&ObjectInfo>) =
            old.into_iter().filter_map(|object| Some((this_very(object)?, object))).unzip();
        let Site { engine, bucket, owner, .. } = self.site;
        let eraser = Eraser { engine, bucket, owner };
        let failed = |error| Error::of_file(&error, &self.site.place.url());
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
                // Somebody has deleted or overwritten it.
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

/// How long a file waits once it is marked, in milliseconds.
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
