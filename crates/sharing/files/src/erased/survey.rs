//! Reads the files that an erasure is about to delete, under the filters of all recipients at once.
//!
//! Every step leaves a valid state, in which whatever was not examined counts as lost. So a survey can be cut short at any time.

use super::commit::{Commit, CommitListing, CommitReader, Entry, Rows, object_key};
use super::keys::ErasureKeys;
use super::record::{Record, Standing};
use super::row_sums::{RowSum, SumRows};
use super::survivors::{Finder, Survivors};
use super::unless_unreadable;
use super::verdict::{Audience, Bound, Verdict, Writer};
use crate::checks::Digest;
use crate::context::Context;
use crate::job::Job;
use crate::plan::{Constants, Plan};
use crate::source_file::{Decision, SourceFile};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use lakeport_sharing_policy::filter::FixedFilter;
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use lakeport_table_read::{Error, FileAction, TableSnapshot};
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

/// The files that a survey holds, with about a kilobyte each: those of commits, and as many live ones.
const FILES_MAX: usize = 50_000;

/// The pairs of a file and a filter with rows in it that a survey holds, with about 50 bytes each.
const SUMS_MAX: usize = 2_000_000;

/// The most sums in the result of one task.
const SUMS_PER_TASK: usize = 50_000;

/// One source of an entry of a commit, by positions.
#[derive(Clone, Copy)]
struct Place {
    commit: usize,
    entry: usize,
    source: usize,
}

/// Runs the tasks of a survey.
#[derive(Clone)]
struct Tasks {
    context: Arc<Context>,
    plan: Arc<Plan>,
    row_key: [u8; 32],
    filters: Arc<Vec<FixedFilter>>,
}

impl Tasks {
    /// Returns `None` if the file or its deletion vector can't be read.
    async fn job(&self, file: &SourceFile) -> Result<Option<Arc<Job>>, Error> {
        unless_unreadable(Box::pin(Job::new(&self.context, &self.plan, file.clone())).await)
    }

    async fn sums(
        &self,
        job: &Job,
        groups: Vec<Vec<Range<u64>>>,
    ) -> Result<Option<Vec<RowSum>>, Error> {
        let filters = Vec::clone(&self.filters);
        let _permit = self.context.resources.permits.rewrite().await;
        let work = job.on_file(SumRows { key: self.row_key, filters, groups });
        unless_unreadable(Box::pin(work.run(REWRITE_DEADLINE)).await)
    }

    fn sums_of_file(
        &self,
        file: SourceFile,
    ) -> BoxFuture<'static, Result<Option<Vec<RowSum>>, Error>> {
        let tasks = self.clone();
        Box::pin(async move {
            let Some(job) = tasks.job(&file).await? else { return Ok(None) };
            let all_rows = std::iter::once(0..u64::MAX).collect();
            tasks.sums(&job, vec![all_rows]).await
        })
    }
}

/// Finds out what an erasure takes from each filter's changes.
pub struct ErasureSurvey {
    tasks: Tasks,
    keys: ErasureKeys,
    latest: Arc<TableSnapshot>,
    audiences: Vec<Bound>,
    /// The [`object_key`]s of the files that outlive the erasure.
    live: HashSet<u64>,
    /// Those of the files that appends have added. No earlier file had their rows.
    appended: HashSet<u64>,
    /// The commits that need erased files, from the newest.
    commits: Vec<Commit>,
    n_examined: usize,
    /// The oldest version that was added.
    first: u64,
    n_files: usize,
    n_sums: usize,
}

impl ErasureSurvey {
    /// The rules of `context` must give all rows and columns as plain Parquet. `latest` is the last version that recipients see.
    pub fn new(
        context: Arc<Context>,
        latest: Arc<TableSnapshot>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let keys = ErasureKeys::new(context.options.share_history);
            let plan = Arc::new(Plan::unbound(&latest, &context.options)?);
            let mut live = HashSet::new();
            let mut files = context.reader.files(&latest).await?;
            while let Some(batch) = files.next().await.transpose()? {
                // An erasure rewrites the files that have deleted rows.
                for row in batch.rows().filter(|row| row.deletion_vector().is_none()) {
                    live.insert(object_key(&keys, &context, &SourceFile::of(&row, None))?);
                }
                tokio::task::yield_now().await;
            }
            drop(files);
            let row_key = keys.hash(&"rows".into());
            Ok(Self {
                tasks: Tasks { context, plan, row_key, filters: Arc::default() },
                first: latest.version + 1,
                audiences: Vec::new(),
                appended: HashSet::new(),
                commits: Vec::new(),
                n_examined: 0,
                n_files: 0,
                n_sums: 0,
                keys,
                latest,
                live,
            })
        })
    }

    /// Returns the position of its verdict. Fails if its filter does not fit the table. Call it before any commit is added.
    pub fn add_audience(&mut self, audience: Audience) -> Result<usize, Error> {
        let Audience { filter, is_plain, may_copy, earlier } = audience;
        let conditions = filter.conditions(&self.tasks.plan.fields)?;
        let condition_keys = self.keys.of_conditions(&self.tasks.plan, &conditions);
        let earlier = earlier.map(Record::new).filter(|record| record.holds_for(&condition_keys));
        let earlier = earlier.unwrap_or_default();
        Arc::make_mut(&mut self.tasks.filters).push(filter);
        self.audiences.push(Bound { is_plain, may_copy, conditions, condition_keys, earlier });
        Ok(self.audiences.len() - 1)
    }

    /// Returns the version that [`Self::add_commit`] takes next; `None` after version 0, or if there is no room for more.
    pub fn next_version(&self) -> Option<u64> {
        self.first.checked_sub(1).filter(|_| self.n_files < FILES_MAX && self.n_sums < SUMS_MAX)
    }

    pub fn add_commit(&mut self, listing: CommitListing) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let reader = CommitReader {
                context: &self.tasks.context,
                plan: &self.tasks.plan,
                keys: self.keys,
                live: &self.live,
            };
            let read = unless_unreadable(reader.read(&listing, &mut self.appended).await)?;
            if let Some(mut commit) =
                read.unwrap_or_else(|| Some(Commit::unlisted(listing.version)))
            {
                let audiences = self.audiences.iter().enumerate();
                let known = audiences.filter(|(_, one)| one.earlier.is_unchanged(listing.version));
                commit.unchanged_for = known.map(|(at, _)| at).collect();
                self.n_files += commit.entries().len() + 1;
                self.commits.push(commit);
            }
            self.first = listing.version;
            Ok(())
        })
    }

    /// Reads the files of the commits that were added since the last call. `base` is the version before them, if it can be opened.
    pub fn examine(
        &mut self,
        base: Option<Arc<TableSnapshot>>,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let commits = self.n_examined..self.commits.len();
            self.n_examined = commits.end;
            self.sum_files(commits.clone()).boxed().await?;
            let mut wanted = Vec::new();
            for commit in commits {
                self.find_unchanged(commit);
                wanted.extend(self.sources_with_needed_rows(commit));
                tokio::task::yield_now().await;
            }
            if wanted.is_empty() {
                return Ok(());
            }
            let successors = self.successors(base).boxed().await?;
            let mut rest = &wanted[..];
            while !rest.is_empty() {
                let n_done = self.find_survivors(rest, &successors).boxed().await?;
                rest = &rest[n_done..];
            }
            Ok(())
        })
    }

    fn entry(&self, place: Place) -> &Entry {
        &self.commits[place.commit].entries()[place.entry]
    }

    fn entry_mut(&mut self, place: Place) -> &mut Entry {
        &mut self.commits[place.commit].entries.get_or_insert_default()[place.entry]
    }

    /// Sums the rows of the erased files, and of the live files that are compared with them.
    async fn sum_files(&mut self, commits: Range<usize>) -> Result<(), Error> {
        let mut reads = Vec::new();
        for at in commits.filter(|at| self.commits[*at].has_current_columns) {
            let commit = &self.commits[at];
            let is_compared = commit.removes_files();
            for (entry, one) in commit.entries().iter().enumerate() {
                if one.is_erased || is_compared {
                    let place = Place { commit: at, entry, source: 0 };
                    let sums = self.tasks.sums_of_file(one.file.clone());
                    reads.push(sums.map(move |sums| (place, sums)).boxed());
                }
            }
        }
        let n_at_once = self.tasks.context.resources.permits.n_rewrites;
        let mut reads = stream::iter(reads).buffered(n_at_once.max(1));
        let mut unread = Vec::new();
        while self.n_sums < SUMS_MAX
            && let Some((place, sums)) = reads.next().await
        {
            let Some(sums) = sums? else {
                unread.push(place);
                continue;
            };
            self.n_sums += sums.len();
            let entry = self.entry_mut(place);
            let rows = |sum: &RowSum| (sum.filter, Rows { sum: sum.digest(), ..Rows::default() });
            entry.rows = sums.iter().map(rows).collect();
            entry.sources = vec![entry.file.clone()];
            entry.is_complete = true;
        }
        drop(reads);
        for place in unread {
            self.sum_substitutes(place).boxed().await?;
        }
        Ok(())
    }

    /// Takes the rows of a file that is already gone from the records of the last erasure.
    async fn sum_substitutes(&mut self, place: Place) -> Result<(), Error> {
        let Entry { key, action, .. } = *self.entry(place);
        let mut substitutes = Vec::<(SourceFile, Vec<usize>)>::new();
        for at in 0..self.audiences.len() {
            let standing = self.audiences[at].earlier.standing(&self.tasks.context, key, action);
            match unless_unreadable(standing.await)?.unwrap_or(Standing::Lost) {
                Standing::WithoutRows => {
                    self.entry_mut(place).rows.insert(at, Rows::default());
                }
                Standing::Substitute(file) => {
                    match substitutes.iter_mut().find(|(known, _)| *known == *file) {
                        Some((_, users)) => users.push(at),
                        None => substitutes.push((*file, vec![at])),
                    }
                }
                Standing::Stored | Standing::Lost => {}
            }
        }
        for (file, users) in substitutes {
            let Some(sums) = self.tasks.sums_of_file(file.clone()).await? else { continue };
            let entry = self.entry_mut(place);
            let source = entry.sources.len();
            entry.sources.push(file);
            for sum in sums.iter().filter(|sum| users.binary_search(&sum.filter).is_ok()) {
                entry.rows.insert(sum.filter, Rows { sum: sum.digest(), source, survivors: None });
            }
        }
        self.n_sums += self.entry(place).rows.len();
        Ok(())
    }

    fn constants_of(&self, commit: &Commit) -> Vec<Option<Constants>> {
        let plan = &self.tasks.plan;
        // A missing partition value would be taken for null.
        let of = |entry: &Entry| {
            let is_known = plan.iceberg.is_some() || plan.has_partitions_of(&entry.file);
            plan.constants(&entry.file).ok().filter(|_| is_known)
        };
        commit.entries().iter().map(of).collect()
    }

    /// Finds the filters whose rows a commit removed and added again. Their listings must have left its files out already, since a
    /// stream may be in the middle of them.
    fn find_unchanged(&mut self, at: usize) {
        let commit = &self.commits[at];
        if !commit.removes_files() {
            return;
        }
        let constants = self.constants_of(commit);
        let is_unchanged = |filter: &usize| {
            let audience = &self.audiences[*filter];
            let mut balance: Digest = 0;
            let mut has_rows = false;
            let mut is_compared = false;
            let entries = commit.entries().iter().zip(&constants);
            for (entry, constants) in entries.filter(|(entry, _)| entry.is_in_stream) {
                let Some(sum) = entry.sum(*filter) else { return false };
                let is_added = entry.action == FileAction::Add;
                balance = balance.wrapping_add(if is_added { sum } else { sum.wrapping_neg() });
                has_rows |= sum != 0;
                is_compared |= sum != 0 && audience.decide(constants.as_ref()).is_none();
            }
            balance == 0 && (!has_rows || (is_compared && audience.is_plain))
        };
        let found: Vec<usize> = (0..self.audiences.len()).filter(is_unchanged).collect();
        self.commits[at].unchanged_for.extend(found);
    }

    /// Whether a filter still needs a substitute for its rows in one source of an entry.
    fn needs(&self, place: Place, filter: usize) -> bool {
        let commit = &self.commits[place.commit];
        let entry = self.entry(place);
        let is_open =
            |rows: &Rows| rows.sum != 0 && rows.source == place.source && rows.survivors.is_none();
        entry.is_erased
            && !commit.becomes_unlisted
            && (entry.action == FileAction::Cdc || !commit.unchanged_for.contains(&filter))
            && self.audiences[filter].can_substitute(entry)
            && entry.rows.get(&filter).is_some_and(is_open)
    }

    fn is_needed(&self, place: Place) -> bool {
        self.entry(place).rows.keys().any(|filter| self.needs(place, *filter))
    }

    fn sources_with_needed_rows(&self, commit: usize) -> Vec<Place> {
        let mut places = Vec::new();
        for (entry, one) in self.commits[commit].entries().iter().enumerate() {
            places.extend((0..one.sources.len()).map(|source| Place { commit, entry, source }));
        }
        places.retain(|place| self.is_needed(*place));
        places
    }

    /// Returns the files of the latest version that may have rows of files which were removed after `base`.
    async fn successors(&self, base: Option<Arc<TableSnapshot>>) -> Result<Vec<SourceFile>, Error> {
        let context = &self.tasks.context;
        let mut earlier = HashSet::new();
        if let Some(base) = base {
            let list = async {
                let mut files = context.reader.files(&base).await?;
                while let Some(batch) = files.next().await.transpose()? {
                    for row in batch.rows() {
                        earlier.insert(object_key(
                            &self.keys,
                            context,
                            &SourceFile::of(&row, None),
                        )?);
                    }
                    tokio::task::yield_now().await;
                }
                Ok::<_, Error>(())
            };
            unless_unreadable(list.await)?;
        }
        let mut found = Vec::new();
        let mut files = context.reader.files(&self.latest).await?;
        while let Some(batch) = files.next().await.transpose()? {
            for row in batch.rows() {
                let file = SourceFile::of(&row, None);
                let key = object_key(&self.keys, context, &file)?;
                // In a dry run, a file with deleted rows stands for the one that will replace it.
                let is_new = !earlier.contains(&key) && !self.appended.contains(&key);
                if (is_new || file.deleted.is_some()) && found.len() < FILES_MAX {
                    found.push(file);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(found)
    }

    /// Looks for the rows of the first of some sources in live files. Returns how many sources it has taken, at least one.
    async fn find_survivors(
        &mut self,
        wanted: &[Place],
        successors: &[SourceFile],
    ) -> Result<usize, Error> {
        let tasks = self.tasks.clone();
        let finder = Finder::new(tasks.row_key);
        let mut n_taken = 0;
        while n_taken < wanted.len() && !finder.is_full() {
            let place = wanted[n_taken];
            if let Some(job) = tasks.job(&self.entry(place).sources[place.source]).await? {
                let number = u32::try_from(n_taken).map_err(internal)?;
                unless_unreadable(finder.add(number, &job).await)?;
            }
            n_taken += 1;
        }
        let wanted = &wanted[..n_taken];
        tasks.context.reader.run_blocking(REWRITE_DEADLINE, finder.sorter()).await?;
        for file in successors {
            if !wanted.iter().any(|place| self.is_needed(*place)) {
                break;
            }
            let Some(job) = tasks.job(file).await? else { continue };
            let matches = unless_unreadable(finder.find_in(&job).await)?.unwrap_or_default();
            self.accept(wanted, &job, matches).boxed().await?;
        }
        Ok(n_taken)
    }

    /// Makes the matched rows of a live file the substitute of each filter whose rows they have exactly.
    async fn accept(
        &mut self,
        wanted: &[Place],
        job: &Job,
        matches: BTreeMap<u32, Vec<Range<u64>>>,
    ) -> Result<(), Error> {
        let mut groups = Vec::new();
        // Another object under the same name would have other rows at these positions.
        let decision = Some(Decision { confirmed_by: Some(job.identity), ..Decision::default() });
        for (number, ranges) in matches {
            let file = SourceFile { deleted: None, decision: decision.clone(), ..job.file.clone() };
            groups.push((wanted[number as usize], Arc::new(Survivors { file, ranges })));
        }
        groups.retain(|(place, _)| self.is_needed(*place));
        for groups in groups.chunks((SUMS_PER_TASK / self.audiences.len().max(1)).max(1)) {
            let ranges: Vec<_> = groups.iter().map(|group| group.1.ranges.clone()).collect();
            for sum in self.tasks.sums(job, ranges).await?.unwrap_or_default() {
                let group = groups.get(sum.group);
                let (place, survivors) = group.ok_or_else(|| internal("a sum has no group"))?;
                if self.entry(*place).sum(sum.filter) == Some(sum.digest())
                    && self.needs(*place, sum.filter)
                    && let Some(rows) = self.entry_mut(*place).rows.get_mut(&sum.filter)
                {
                    rows.survivors = Some(Arc::clone(survivors));
                }
            }
        }
        Ok(())
    }

    /// Returns the verdict of each audience, with a record of at most `bytes_max`.
    pub fn finish(self, bytes_max: usize) -> BoxFuture<'static, Result<Vec<Verdict>, Error>> {
        Box::pin(async move {
            let mut writers = Vec::new();
            for (position, audience) in self.audiences.iter().enumerate() {
                writers.push(Writer::new(audience, position, self.first, bytes_max));
            }
            // Only an Iceberg table's versions can be listed without the ones between them.
            let can_skip = self.tasks.plan.iceberg.is_some();
            for commit in &self.commits {
                let constants = self.constants_of(commit);
                for writer in &mut writers {
                    writer.add(commit, &constants, can_skip)?;
                    tokio::task::coop::consume_budget().await;
                }
            }
            Ok(writers.into_iter().map(Writer::finish).collect())
        })
    }
}
