//! Compaction merges the small files of a table into large ones, and applies their deletes. It
//! then converts the [`deletes`] of the other files, and merges small [`manifests`].
//!
//! [`plan`] groups the files, `lakeport_table_write` rewrites each group, and [`Replace`] swaps the
//! new files in with one commit. Readers see the same rows before and after, and concurrent writers
//! are not blocked. An interrupted run loses nothing: the sweep removes new files that were never
//! committed.

mod conflicts;
mod deletes;
mod folders;
mod left;
mod manifests;
mod plan;
mod replace;

use super::config::Config;
use super::exemption_from;
use super::job_config::target_file_bytes;
use super::progress::{Amount, Progress};
use super::runs::Counts;
use crate::observe;
use folders::owned_folder;
use lakeport_catalog::extension::{
    CatalogApi, Error, Kind, Loaded, Location, Site, Updates, Warehouse, location_of,
    owned_locations,
};
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::{TableLocations, table_path};
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Number;
use lakeport_table_read::TableRef;
use lakeport_table_store::EngineTableStore;
use lakeport_table_write::{
    FileIo, Folder, FooterCheck, RewriteMode, RewriteOptions, Rewritten, Selection, Survey,
    SurveyedFile, rewrite_files, survey_files,
};
use lakeport_types::{ErrorClass, HasClass};
use left::LeftFiles;
use plan::{plan, small_bytes};
use replace::{Attempt, Change, Replace};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

const MB: u64 = 1024 * 1024;

/// The approximate time limit of a run, because other tables wait for it. The next run continues.
const RUN_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// The approximate byte limit of a run: a tenth of what a fast drive writes in [`RUN_TIME_MAX`].
const RUN_BYTES_MAX: u64 = 256 * 1024 * MB;

/// A pass commits its work after this time, because the risk of a conflicting delete grows while it
/// waits. This is far below the one day after which the sweep may mark a new file as an orphan.
const PASS_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// A rewrite of all files yields to the table's writers after this many consecutive passes without
/// a commit.
const STALLS_MAX: usize = 3;

/// A commit whose preparation took this long is prepared again, up to [`PREPARATIONS_MAX`] times,
/// so that few commits of other writers remain to be checked while they wait for the lock.
const CATCH_UP_AFTER: Duration = Duration::from_secs(1);
const PREPARATIONS_MAX: usize = 3;

/// Memory for sorting the rows of a table that has a sort order.
const SORT_BYTES_MAX: usize = 96 * 1024 * 1024;

/// A run over one table.
pub(super) struct Compaction<'a> {
    pub(super) api: &'a CatalogApi,
    pub(super) warehouse: &'a Warehouse,
    pub(super) table: Uuid,
    pub(super) site: Site<'a>,
    pub(super) config: &'a Config,
    pub(super) mode: RewriteMode,
    /// Also receives the counts of compacted files.
    pub(super) progress: &'a Arc<Progress>,
}

#[derive(Default)]
struct Pass {
    bytes: u64,
    /// Whether it has left files for the next pass.
    has_more: bool,
    has_committed: bool,
}

/// The parameters that all groups of a pass share.
struct Setup<'a> {
    /// The prefix of the names of the run's new files.
    run: &'a str,
    /// The locations from which files may be read.
    locations: TableRef,
    /// The URL of the folder for new data files.
    data: String,
    target_bytes: u64,
    /// The pass ends after this many input bytes.
    bytes_max: u64,
}

/// The new files of a pass, before they are committed.
#[derive(Default)]
struct Written {
    groups: Vec<Rewritten>,
    /// The size of their input files.
    bytes: u64,
    /// Whether the pass reached its time or byte limit before all groups were written.
    is_cut_off: bool,
    /// The error that stopped the pass early.
    failure: Option<Error>,
}

impl Compaction<'_> {
    /// Rewrites the files that the mode selects, and returns a warning that lists those left
    /// unchanged. Fails if the table can't be compacted, if some files are damaged, or if all files
    /// were to be rewritten and some were not. Work that was committed is kept.
    pub(super) async fn run(&self) -> Result<String, Error> {
        let run = self.api.new_uuid().to_string();
        let mut left = LeftFiles::default();
        self.progress.count(compacted(&Attempt::default()));
        if self.mode == RewriteMode::Compact {
            // A data file that can't be rewritten must not let delete files and manifests pile up.
            let data = match self.config.erasure {
                Some(_) => Box::pin(self.rewrite_all(&run, &mut left)).await,
                None => Box::pin(self.compact(&run, &mut left)).await,
            };
            let deletes = Box::pin(self.compact_deletes(&run, &mut left)).await;
            data.and(deletes)?;
            return left.end();
        }
        self.rewrite_all(&run, &mut left).await?;
        match left.end()? {
            warning if warning.is_empty() => Ok(warning),
            warning => Err(Error::invalid(warning)),
        }
    }

    async fn compact(&self, run: &str, left: &mut LeftFiles) -> Result<(), Error> {
        let began = Instant::now();
        let mut bytes = 0;
        while began.elapsed() < RUN_TIME_MAX && bytes < RUN_BYTES_MAX {
            let pass = self.pass(run, RUN_BYTES_MAX - bytes, left).await?;
            bytes += pass.bytes;
            if !(pass.has_more && pass.has_committed) {
                break;
            }
        }
        Ok(())
    }

    /// Has no time or byte limit, because the next run would not know where this one stopped.
    async fn rewrite_all(&self, run: &str, left: &mut LeftFiles) -> Result<(), Error> {
        let mut n_stalls = 0;
        while n_stalls < STALLS_MAX {
            let pass = self.pass(run, u64::MAX, left).await?;
            if !pass.has_more && left.n_overtaken == 0 {
                break;
            }
            n_stalls = if pass.has_committed { 0 } else { n_stalls + 1 };
        }
        Ok(())
    }

    /// Rewrites some groups of files, and commits them together.
    async fn pass(&self, run: &str, bytes_max: u64, left: &mut LeftFiles) -> Result<Pass, Error> {
        let (row, base) = self.state().await?;
        (left.table, left.n_overtaken) = (table_path(&row), 0);
        let setup = self.setup(run, &row, &base.metadata, bytes_max)?;
        let store = self.store();
        let mut footers = None;
        if self.config.erasure.is_none() {
            let loaded = FooterCheck::load(&store, &setup.locations).await;
            footers = Some(Arc::new(loaded.map_err(|error| left.explain(&error.into()))?));
        }
        let selection = Selection {
            mode: self.mode,
            small_bytes: if self.config.erasure.is_some() {
                0
            } else {
                small_bytes(setup.target_bytes)
            },
            takes_any_delete: self.config.erasure.is_some(),
            footers: footers.clone(),
            run: run.to_owned(),
        };
        let table = Arc::new(base.metadata.clone());
        let survey = survey_files(self.api.reader(), &setup.locations, table, selection);
        let Some(survey) = survey.await.map_err(|error| left.explain(&error))? else {
            return Ok(Pass::default());
        };
        if let Some(footers) = footers {
            footers.save(&store, &setup.locations).await;
        }
        left.skipped.clone_from(&survey.skipped);
        let files = Arc::new(self.file_io());
        let written = self.write(&survey, &setup, &files, left).await;
        let has_more = survey.has_more || written.is_cut_off;
        let n_rewritten: usize = written.groups.iter().map(|group| group.old.len()).sum();
        let change = Change::Data(written.groups);
        let n_replaced = self.commit(&row, &base, survey, change, &files).await?.n_old;
        left.n_overtaken = (n_rewritten as u64).saturating_sub(n_replaced);
        match written.failure {
            Some(error) => Err(error),
            None => Ok(Pass { bytes: written.bytes, has_more, has_committed: n_replaced > 0 }),
        }
    }

    fn setup<'r>(
        &self,
        run: &'r str,
        row: &EntryRow,
        table: &TableMetadata,
        bytes_max: u64,
    ) -> Result<Setup<'r>, Error> {
        let configured = self.config.get(Number::TargetFileSizeMb) * MB;
        Ok(Setup {
            run,
            locations: readable(row),
            data: owned_folder(&owned_locations(row)?, table, Folder::Data)?,
            target_bytes: target_file_bytes(table).unwrap_or(configured),
            bytes_max,
        })
    }

    fn store(&self) -> EngineTableStore {
        let store = EngineTableStore::new(self.site.engine.clone());
        store.in_bucket(self.site.bucket.clone()).owned_by(self.site.owner)
    }

    fn file_io(&self) -> FileIo {
        FileIo::new(Arc::new(self.store()))
    }

    fn options(&self, setup: &Setup<'_>, group_bytes: u64) -> RewriteOptions {
        // A slight excess over the target size does not justify a second, small file.
        let generous = setup.target_bytes / 2 * 3;
        let (_, group) = self.api.new_uuid().as_u64_pair();
        let progress = Arc::clone(self.progress);
        RewriteOptions {
            bytes_max: if group_bytes > generous { setup.target_bytes } else { generous },
            folder: setup.data.clone(),
            name: format!("{}-{group:016x}", setup.run),
            sort_bytes_max: SORT_BYTES_MAX,
            progress: Arc::new(move |bytes| progress.advance(bytes)),
        }
    }

    /// Writes the groups one at a time. If some files can't be rewritten, it plans again without
    /// them, because the rest of their groups may fit with other files.
    async fn write(
        &self,
        survey: &Arc<Survey>,
        setup: &Setup<'_>,
        store: &Arc<FileIo>,
        left: &mut LeftFiles,
    ) -> Written {
        let began = Instant::now();
        let files = &survey.files;
        let target_bytes = setup.target_bytes;
        let bytes_max = setup.bytes_max;
        let known = files.iter().enumerate().filter(|(_, file)| left.has(file));
        let mut done: HashSet<usize> = known.map(|(at, _)| at).collect();
        let mut written = Written::default();
        loop {
            let mut begins_again = false;
            let groups = plan(files, &done, target_bytes);
            let all = amount(files, &groups.concat());
            let has_more = survey.has_more || written.bytes.saturating_add(all.bytes) > bytes_max;
            self.progress.plan(all, has_more);
            for group in groups {
                if began.elapsed() > PASS_TIME_MAX || written.bytes >= bytes_max {
                    written.is_cut_off = true;
                    return written;
                }
                let of_group = amount(files, &group);
                let options = self.options(setup, of_group.bytes);
                self.progress.begin_step(of_group.bytes);
                let reader = self.api.reader();
                let store = Arc::clone(store);
                let rewrite =
                    rewrite_files(reader, &setup.locations, survey, group.clone(), options, store);
                let rewritten = rewrite.await;
                self.progress.end_step(of_group);
                match rewritten {
                    Ok(rewritten) => {
                        begins_again |= !rewritten.left.is_empty();
                        for (at, why) in &rewritten.left {
                            left.add(&files[*at], why);
                            done.insert(*at);
                        }
                        done.extend(&rewritten.old);
                        let old = rewritten.old.iter().map(|at| files[*at].size);
                        written.bytes += old.sum::<u64>();
                        let groups = &mut written.groups;
                        groups.extend((!rewritten.old.is_empty()).then_some(rewritten));
                    }
                    // The error may be specific to these files, so the other groups continue.
                    Err(error) if error.class() == ErrorClass::InvalidInput => {
                        left.fail(group.iter().map(|at| &files[*at]), &error);
                        done.extend(group);
                    }
                    Err(error) => {
                        written.failure = Some(left.explain(&error));
                        return written;
                    }
                }
            }
            if !begins_again {
                return written;
            }
        }
    }

    /// Loads the current table, and fails if it was dropped, has moved or has become exempt.
    async fn state(&self) -> Result<(EntryRow, Arc<Loaded<TableMetadata>>), Error> {
        let view = self.api.view().await?;
        let row = view.entry_by_uuid(self.warehouse.id, self.table)?;
        let is_here =
            |row: &EntryRow| location_of(row).is_ok_and(|location| location == *self.site.location);
        let gone = || Error::new(Kind::NoSuchTable, "the table no longer exists");
        let row = row.filter(is_here).ok_or_else(gone)?;
        drop(view);
        let loaded = self.api.table_or_later(self.warehouse, &row).await?;
        if let Some(why) = exemption_from(self.mode, &loaded.metadata) {
            return Err(Error::invalid(why));
        }
        Ok((row, loaded))
    }

    /// Commits the change and deletes the new files that the commit did not use.
    async fn commit(
        &self,
        row: &EntryRow,
        base: &Loaded<TableMetadata>,
        survey: Arc<Survey>,
        change: Change,
        files: &FileIo,
    ) -> Result<Attempt, Error> {
        let is_empty = matches!(&change, Change::Data(groups) if groups.is_empty());
        let replace = Replace {
            api: self.api,
            site: self.site,
            locations: &owned_locations(row)?,
            readable: readable(row),
            inputs: Arc::new(change.inputs(&survey)),
            survey,
            change,
            format_version: base.metadata.format_version(),
            schema_id: base.metadata.current_schema().id(),
            files,
            state: Default::default(),
        };
        let committed = if is_empty { Ok(()) } else { self.edit(&replace).await };
        if let Err(error) = &committed
            && !error.is_surely_not_made()
        {
            // The commit may have succeeded, so all new files stay. If not, the sweep removes them.
            return committed.map(|()| Attempt::default());
        }
        let done =
            if committed.is_ok() { replace.last_attempt().await } else { Attempt::default() };
        let needed: HashSet<&str> = done.needed.iter().map(String::as_str).collect();
        let mut others = files.created();
        others.retain(|url| !needed.contains(url.as_str()));
        let others: Vec<Location> = others.iter().flat_map(|url| Location::parse(url)).collect();
        self.api.discard(self.site.bucket, &others, self.site.owner).await;
        committed?;
        if done.n_old > 0 {
            observe::compacted(&row.name, done.n_old, done.n_new, done.bytes);
        }
        self.progress.count(compacted(&done));
        Ok(done)
    }

    async fn edit(&self, replace: &Replace<'_>) -> Result<(), Error> {
        // Do the slow preparation before taking the commit lock, which blocks other writers.
        let mut n_rounds = 0;
        loop {
            let began = Instant::now();
            let (row, now) = self.state().await?;
            if replace.of(&now.metadata).await?.is_empty() {
                return Ok(());
            }
            n_rounds += 1;
            if began.elapsed() < CATCH_UP_AFTER || n_rounds == PREPARATIONS_MAX {
                return self.api.edit(self.warehouse, &row, self.site.owner, None, replace).await;
            }
        }
    }
}

fn amount(files: &[SurveyedFile], wanted: &[usize]) -> Amount {
    Amount::of(wanted.iter().map(|at| files[*at].size))
}

fn compacted(done: &Attempt) -> Counts {
    let (delete_files, new_delete_files) =
        Some(done.n_delete_files).filter(|n| *n != (0, 0)).unzip();
    Counts {
        delete_files,
        new_delete_files,
        manifests: (done.n_manifests > 0).then_some(done.n_manifests),
        repaired_files: (done.n_repaired > 0).then_some(done.n_repaired),
        files: Some(done.n_old),
        bytes: Some(done.bytes),
        new_files: Some(done.n_new),
        new_bytes: Some(done.new_bytes),
        ..Counts::default()
    }
}

/// Returns all locations of a table, because compaction also reads the added ones.
fn readable(row: &EntryRow) -> TableRef {
    let locations = TableLocations::of(row);
    let others = locations.iter().skip(1).map(|(key, _)| key.to_owned());
    TableRef::new(locations.bucket(), locations.current()).with_locations(others)
}
