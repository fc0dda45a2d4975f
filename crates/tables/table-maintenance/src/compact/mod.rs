//! Compaction: small files of a table become large ones, and what was deleted of them is gone.
//!
//! [`plan`] says which files go together, the table engine writes them again, and [`Replace`] puts the new files
//! into their place by one commit. Readers see the same rows before and after, and whoever writes at the same time
//! is not held up. Nothing is lost when it is cut off: new files that no commit has named are found by the sweep.

mod conflicts;
mod folders;
mod left;
mod plan;
mod replace;

use super::config::Config;
use super::exemption_from;
use super::progress::{Amount, Progress};
use super::runs::Counts;
use super::said::target_file_bytes;
use crate::observe;
use folders::owned_folder;
use lakeport_catalog::extension::{
    CatalogApi, Error, Kind, Loaded, Place, Site, Updates, Warehouse, owned_places, place_of,
};
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::{TableLocations, table_path};
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Number;
use lakeport_table_read::{EngineTableStore, TableRef};
use lakeport_table_write::{
    FileIo, Folder, RewriteMode, RewriteOptions, Rewritten, Selection, Survey, SurveyedFile,
    rewrite_files, survey_files,
};
use lakeport_types::{ErrorClass, HasClass};
use left::Left;
use plan::{plan, small_bytes};
use replace::{Replace, Try};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

const MB: u64 = 1024 * 1024;

/// Longest run over one table, about: the others wait for it. What is left is done by the next run.
const RUN_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// Bytes that a run writes again, about: a tenth of what a fast drive takes in that time.
const RUN_BYTES_MAX: u64 = 256 * 1024 * MB;

/// After so long what is done is committed: the longer it waits, the sooner somebody deletes rows of it. Far below
/// the day after which the sweep may take a new file for a lost one.
const PASS_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// Passes in a row without a commit after which a rewrite of all files gives way to the table's writers.
const STALLS_MAX: usize = 3;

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
    /// Gets to know what was put together, too.
    pub(super) progress: &'a Arc<Progress>,
}

/// What one pass has come to.
#[derive(Default)]
struct Pass {
    bytes: u64,
    /// Whether it has left files for the next pass.
    has_more: bool,
    has_committed: bool,
}

/// What the groups of one pass have in common.
struct Setup<'a> {
    /// The start of the names of the run's files.
    run: &'a str,
    /// Where files may be read.
    locations: TableRef,
    /// The URL of the folder for new data files.
    data: String,
    target_bytes: u64,
    /// Bytes of old files after which the pass ends.
    bytes_max: u64,
}

/// New files on their way into the table.
#[derive(Default)]
struct Written {
    groups: Vec<Rewritten>,
    /// Bytes of their old ones.
    bytes: u64,
    /// Whether there was no time for all.
    is_cut_off: bool,
    /// Why nothing more can be written now.
    failure: Option<Error>,
}

impl Compaction<'_> {
    /// Rewrites files until none is left that the mode asks for. Returns which ones had to stay as they are, and why.
    ///
    /// # Errors
    /// The table can't be compacted, some of its files are damaged, or all were to be rewritten and some stay. What
    /// could be done is done.
    pub(super) async fn run(&self) -> Result<String, Error> {
        let (run, mut left) = (self.api.new_uuid().to_string(), Left::default());
        self.progress.count(compacted(&Try::default()));
        if self.mode == RewriteMode::Compact {
            self.compact(&run, &mut left).await?;
            return left.end();
        }
        self.rewrite_all(&run, &mut left).await?;
        match left.end()? {
            warning if warning.is_empty() => Ok(warning),
            warning => Err(Error::invalid(warning)),
        }
    }

    async fn compact(&self, run: &str, left: &mut Left) -> Result<(), Error> {
        let (began, mut bytes) = (Instant::now(), 0);
        while began.elapsed() < RUN_TIME_MAX && bytes < RUN_BYTES_MAX {
            let pass = self.pass(run, RUN_BYTES_MAX - bytes, left).await?;
            bytes += pass.bytes;
            if !(pass.has_more && pass.has_committed) {
                break;
            }
        }
        Ok(())
    }

    /// It has no limit of time or bytes: the next run would not know where this one stopped.
    async fn rewrite_all(&self, run: &str, left: &mut Left) -> Result<(), Error> {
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
    async fn pass(&self, run: &str, bytes_max: u64, left: &mut Left) -> Result<Pass, Error> {
        let (row, base) = self.state().await?;
        (left.table, left.n_overtaken) = (table_path(&row), 0);
        let configured = self.config.get(Number::TargetFileSizeMb) * MB;
        let setup = Setup {
            run,
            locations: readable(&row),
            data: owned_folder(&owned_places(&row)?, &base.metadata, Folder::Data)?,
            target_bytes: target_file_bytes(&base.metadata).unwrap_or(configured),
            bytes_max,
        };
        let selection = Selection {
            mode: self.mode,
            small_bytes: small_bytes(setup.target_bytes),
            run: run.to_owned(),
        };
        let table = Arc::new(base.metadata.clone());
        let survey = survey_files(self.api.reader(), &setup.locations, table, selection);
        let Some(survey) = survey.await.map_err(|error| left.explain(&error))? else {
            return Ok(Pass::default());
        };
        left.skipped.clone_from(&survey.skipped);
        let store = EngineTableStore::new(self.site.engine.clone());
        let store = store.in_bucket(self.site.bucket.clone()).owned_by(self.site.owner);
        let files = Arc::new(FileIo::new(Arc::new(store)));
        let written = self.write(&survey, &setup, &files, left).await;
        let has_more = survey.has_more || written.is_cut_off;
        let n_rewritten: usize = written.groups.iter().map(|group| group.old.len()).sum();
        let n_replaced = self.commit(&row, &base, survey, written.groups, &files).await?;
        left.n_overtaken = (n_rewritten as u64).saturating_sub(n_replaced);
        match written.failure {
            Some(error) => Err(error),
            None => Ok(Pass { bytes: written.bytes, has_more, has_committed: n_replaced > 0 }),
        }
    }

    fn options(&self, setup: &Setup<'_>, group_bytes: u64) -> RewriteOptions {
        // A little more is no reason for a second, small file.
        let generous = setup.target_bytes / 2 * 3;
        let (_, group) = self.api.new_uuid().as_u64_pair();
        let progress = Arc::clone(self.progress);
        RewriteOptions {
            bytes_max: match group_bytes > generous {
                true => setup.target_bytes,
                false => generous,
            },
            folder: setup.data.clone(),
            name: format!("{}-{group:016x}", setup.run),
            sort_bytes_max: SORT_BYTES_MAX,
            progress: Arc::new(move |bytes| progress.advance(bytes)),
        }
    }

    /// Writes one group after the other. Where files have to stay as they are, those that were to go with them may go
    /// with others: it plans again without them.
    async fn write(
        &self,
        survey: &Arc<Survey>,
        setup: &Setup<'_>,
        store: &Arc<FileIo>,
        left: &mut Left,
    ) -> Written {
        let (began, files) = (Instant::now(), &survey.files);
        let (target_bytes, bytes_max) = (setup.target_bytes, setup.bytes_max);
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
                let (reader, store) = (self.api.reader(), Arc::clone(store));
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
                    // It may be the fault of these files alone.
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

    /// The table as it is now.
    async fn state(&self) -> Result<(EntryRow, Arc<Loaded<TableMetadata>>), Error> {
        let view = self.api.view().await?;
        let row = view.entry_by_uuid(self.warehouse.id, self.table)?;
        let is_here = |row: &EntryRow| place_of(row).is_ok_and(|place| place == *self.site.place);
        let gone = || Error::new(Kind::NoSuchTable, "the table no longer exists");
        let row = row.filter(is_here).ok_or_else(gone)?;
        drop(view);
        let loaded = self.api.table(self.warehouse, &row).await?;
        if let Some(why) = exemption_from(self.mode, &loaded.metadata) {
            return Err(Error::invalid(why));
        }
        Ok((row, loaded))
    }

    /// Puts new files into the place of old ones, and deletes those for which it is too late. Returns how many
    /// old files were replaced.
    async fn commit(
        &self,
        row: &EntryRow,
        base: &Loaded<TableMetadata>,
        survey: Arc<Survey>,
        groups: Vec<Rewritten>,
        files: &FileIo,
    ) -> Result<u64, Error> {
        let replace = Replace {
            api: self.api,
            site: self.site,
            places: &owned_places(row)?,
            survey,
            groups: Arc::new(groups),
            format_version: base.metadata.format_version(),
            schema_id: base.metadata.current_schema().id(),
            files,
            state: Default::default(),
        };
        let committed = match replace.groups.is_empty() {
            true => Ok(()),
            false => self.edit(&replace).await,
        };
        if let Err(error) = &committed
            && !error.is_surely_not_made()
        {
            // The table may need all of them. If not, the sweep finds them.
            return committed.map(|()| 0);
        }
        let done = replace.last_try().await.filter(|_| committed.is_ok());
        let needed = done.iter().flat_map(|done| &done.needed);
        let needed: HashSet<&str> = needed.map(String::as_str).collect();
        let mut others = files.created();
        others.retain(|url| !needed.contains(url.as_str()));
        let others: Vec<Place> = others.iter().flat_map(|url| Place::parse(url)).collect();
        self.api.discard(self.site.bucket, &others, self.site.owner).await;
        committed?;
        if let Some(done) = &done {
            observe::compacted(&row.name, done.n_old, done.n_new, done.bytes);
            self.progress.count(compacted(done));
        }
        Ok(done.map_or(0, |done| done.n_old))
    }

    async fn edit(&self, replace: &Replace<'_>) -> Result<(), Error> {
        // What takes long is done before others have to wait until it is their turn to commit.
        let (row, now) = self.state().await?;
        replace.of(&now.metadata).await?;
        let by = (self.site.owner, None);
        self.api.edit(self.warehouse, &row, by, replace).await
    }
}

/// Files by their places in a survey.
fn amount(files: &[SurveyedFile], wanted: &[usize]) -> Amount {
    Amount::of(wanted.iter().map(|at| files[*at].size))
}

/// What a commit has done.
fn compacted(done: &Try) -> Counts {
    Counts {
        files: Some(done.n_old),
        bytes: Some(done.bytes),
        new_files: Some(done.n_new),
        new_bytes: Some(done.new_bytes),
        ..Counts::default()
    }
}

/// All locations of a table: compaction reads added ones too.
fn readable(row: &EntryRow) -> TableRef {
    let locations = TableLocations::of(row);
    let others = locations.iter().skip(1).map(|(key, _)| key.to_owned());
    TableRef::new(locations.bucket(), locations.current()).with_locations(others)
}
