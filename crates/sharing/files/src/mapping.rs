//! Maps each file of the source to what recipients get for it: itself, a splice, a copy, or nothing.

mod cached;
mod erased;
mod stored;

use crate::cache::name_of;
use crate::changes::{ChangesView, Pairs, survey};
use crate::context::Context;
use crate::copier::Copier;
use crate::erased::{ErasedFiles, Standing};
use crate::job::Job;
use crate::mapped::{Basis, Draft, Mapped};
use crate::plan::Plan;
use crate::progress::Progress;
use crate::screen::Screen;
use crate::source_file::SourceFile;
use crate::unchanged::Unchanged;
use cached::{CacheUse, Lookup, Vacancy};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use lakeport_fair_queue::Party;
use lakeport_sharing_policy::{binding, internal};
use lakeport_table_read::low_level::ViewFile;
use lakeport_table_read::{
    ChangesOf, Commits, Error, FileAction, FileBatch, FileRow, StoreError, TableSnapshot, Totals,
    rewrites_files,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio_util::task::AbortOnDropHandle;

/// The listed size of a file that is gone. Spark would skip an empty one without an error.
const LOST_FILE_BYTES: u64 = 1_024;

/// A table's size is exact if that takes rewriting no more than this. Clients ask for it before every read.
const COUNTED_MAX: Totals = Totals { n_files: 64, bytes: 32 << 20 };

/// The values of a file's partition columns, by physical name.
pub type Partition = [(String, Option<String>)];

/// Tells whether a recipient has rows in a partition of the table's latest version. An erased file may be listed with such a
/// partition, although nobody can tell any more whether the file had rows for the recipient.
pub trait KnownPartitions: Send + Sync {
    fn contains<'a>(&'a self, partition: &'a Partition) -> BoxFuture<'a, Result<bool, Error>>;
}

/// The view of a table whose recipients don't get it as it is.
pub struct Mapping {
    copier: Arc<Copier>,
    pub context: Arc<Context>,
    pub source: Arc<TableSnapshot>,
    pub snapshot: Arc<TableSnapshot>,
    pub head: Arc<Plan>,
    /// The plans of changes that are read with the schema of their own version.
    plans: BTreeMap<u64, Arc<Plan>>,
    pairs: Pairs,
    unchanged: Unchanged,
    erased: ErasedFiles,
    /// Whether deleted rows are taken out of files, so that no deletion vector is listed.
    pub applies_vectors: bool,
    /// Whether the client reads the rows of removed files.
    pub reads_removed: bool,
    known_partitions: Option<Box<dyn KnownPartitions>>,
    progress: Arc<Progress>,
    is_of_snapshot: bool,
    cache_use: CacheUse,
    /// Whether the cache had all files of the last batch.
    was_cached: AtomicBool,
}

/// A file that has to be looked at.
struct Wanted {
    version: u64,
    action: Option<FileAction>,
    is_for_stream: bool,
    batch: Arc<FileBatch>,
    at: usize,
}

impl Mapping {
    /// Plans a version, or a range of commits. `source` is the snapshot whose metadata begins the response.
    pub async fn open(
        copier: &Arc<Copier>,
        context: Arc<Context>,
        source: &Arc<TableSnapshot>,
        changes: Option<(&Arc<Commits>, ChangesView)>,
        erased: ErasedFiles,
        known_partitions: Option<Box<dyn KnownPartitions>>,
    ) -> Result<Arc<Self>, Error> {
        let mut head = context.plan(source).await?;
        let mut plans = BTreeMap::new();
        let mut pairs = Pairs::default();
        if let Some((commits, request)) = changes {
            (plans, pairs) = survey(&context, commits, request, &mut head).await?;
        }
        add_screens(&context, source, &mut head, &mut plans).await?;
        let options = &context.options;
        let applies_vectors = head.is_plain || options.applies_vectors();
        let snapshot = if head.is_plain || head.is_filtered {
            let mut protocol = head.protocol(&source.protocol);
            // A later version may add a column whose type needs a feature.
            for plan in plans.values().filter(|plan| plan.is_plain) {
                protocol = protocol.union(&plan.protocol(&source.protocol));
            }
            let uses_vectors = !applies_vectors
                && changes.is_none()
                && context.reader.uses_deletion_vectors(source).await?;
            Arc::new(source.as_view(protocol, head.metadata(options)?, uses_vectors)?)
        } else {
            Arc::clone(source)
        };
        let mut mapping = Self {
            copier: Arc::clone(copier),
            progress: copier.running.begin(
                options.table_id.filter(|_| head.is_plain),
                options.is_for_iceberg,
                source,
            ),
            unchanged: Unchanged::default(),
            reads_removed: changes.is_none_or(|(_, request)| request.wanted == ChangesOf::Rows),
            source: Arc::clone(source),
            snapshot,
            applies_vectors,
            head: Arc::new(head),
            context,
            plans,
            pairs,
            erased,
            known_partitions,
            is_of_snapshot: changes.is_none(),
            cache_use: CacheUse::default(),
            was_cached: AtomicBool::new(false),
        };
        if let Some((commits, request)) =
            changes.filter(|_| mapping.head.is_plain && !mapping.head.conditions.is_empty())
        {
            let candidate =
                |version, action, row: &FileRow<'_>| mapping.candidate(version, Some(action), row);
            mapping.unchanged =
                Unchanged::survey(&mapping.context, commits, request.client, &candidate).await?;
        }
        Ok(Arc::new(mapping))
    }

    /// Whether recipients get the table's own metadata, and all its files or trimmed ones in their place.
    pub fn keeps_table(&self) -> bool {
        !self.head.is_plain && !self.head.is_filtered
    }

    /// Whether the last batch needed no lookup of a file, so that the next one is likely to be quick.
    pub fn was_cached(&self) -> bool {
        self.was_cached.load(Relaxed)
    }

    /// Returns the plan with which the files of a version are read.
    pub fn plan_of(&self, version: u64) -> &Arc<Plan> {
        let found = self.plans.range(..=version).next_back();
        found.map_or(&self.head, |(_, plan)| plan)
    }

    /// The source file, unless it is known to have no row for recipients, and whether all of its rows pass the filters.
    fn candidate(
        &self,
        version: u64,
        action: Option<FileAction>,
        row: &FileRow<'_>,
    ) -> Result<Option<(SourceFile, bool)>, Error> {
        let plan = self.plan_of(version);
        let mut file = SourceFile::of(row, action);
        // A missing partition value would be taken for null, and could pass a filter.
        let is_removed = action == Some(FileAction::Remove);
        if is_removed
            && !self.keeps_table()
            && plan.iceberg.is_none()
            && !plan.has_partitions_of(&file)
        {
            let why = "it changes the partition columns, or does not record the partitions of removed files; request changes from a later version";
            return Err(Error::ChangesUnavailable { version, why: why.to_owned() });
        }
        match self.pairs.opposite(version, action, row.path()) {
            Some(None) => return Ok(None),
            Some(Some(vector)) => file.only = Some(vector.clone()),
            None => {}
        }

        Ok(plan.all_pass(&file, row)?.map(|all_pass| (file, all_pass)))
    }

    /// Makes `mapped` describe a file with the names and types of the shared columns. Returns `false` if no row is left.
    async fn list_plain(
        &self,
        plan: &Arc<Plan>,
        mut file: SourceFile,
        row: &FileRow<'_>,
        mapped: &mut Draft,
    ) -> Result<bool, Error> {
        let context = &self.context;
        mapped.basis = Basis::Source;
        if Box::pin(context.is_ruled_out(plan, &file)).await? {
            return Ok(false);
        }
        let all_pass = Box::pin(context.decide(plan, &mut file, row)).await?;
        if all_pass
            && let Some(found) = context.plain_object(plan, &file).await?
            && !context.has_surplus(plan, &file, &found).await?
            && (plan.screen.times.are_safe(row.stats())
                || !self.is_misread(plan, &file, &found).await?)
        {
            return self.list_unchanged(&file, row, mapped);
        }
        let cause = if file.deleted.is_some() || file.only.is_some() {
            stored::HAS_DELETED_ROWS
        } else if binding::is_needed(&context.options) {
            "the table is restricted"
        } else {
            "this client can't read it as it is stored"
        };
        let to_splice = all_pass.then(|| row.stats().unwrap_or_default());
        self.list_generated(&Job::new(context, plan, file).await?, to_splice, cause, mapped).await
    }

    /// Makes `mapped` describe the copy of a file, which `cause` explains. Returns `false` if no row is left. A file that comes
    /// with its statistics in the log is spliced instead, if it can be.
    async fn list_generated(
        &self,
        job: &Arc<Job>,
        to_splice: Option<&str>,
        cause: &'static str,
        mapped: &mut Draft,
    ) -> Result<bool, Error> {
        let spliced = match to_splice {
            Some(stats) => Box::pin(job.spliced(stats)).await?,
            None => None,
        };
        let (id, entry, is_stored) = match spliced {
            Some(spliced) => spliced,
            None if self.context.options.forbids_copies() => {
                return Err(Error::CopyRefused { cause });
            }
            None => {
                let (entry, is_stored) = self.copier.entry(job).await?;
                (job.id.clone(), entry, is_stored)
            }
        };
        let name = self.context.url_name(&id, &entry, is_stored)?;
        mapped.file.path = ViewFile::rewritten_path(&name);
        (mapped.file.size, mapped.file.stats) = (entry.served_size(), entry.stats);
        mapped.content = Some(entry.etag);
        mapped.basis = if is_stored {
            Basis::Entry { name: name_of(&self.context.source, &id), stored: entry.stored }
        } else {
            Basis::Transient
        };
        Ok(entry.size > 0)
    }

    /// Maps one file, and caches the result if it has a place for that.
    async fn file(
        self: Arc<Self>,
        wanted: Wanted,
        vacancy: Option<Vacancy>,
    ) -> Result<Option<Arc<Mapped>>, Error> {
        let row = wanted.batch.row(wanted.at);
        let candidate = self.candidate(wanted.version, wanted.action, &row)?;
        let mut draft = Draft::default();
        let has_rows = match &candidate {
            Some((file, all_pass)) => {
                self.map_candidate(&wanted, file, *all_pass, &mut draft).await?
            }
            None => false,
        };
        let Draft { file, content, basis } = draft;
        let mapped = has_rows.then(|| Arc::new(Mapped::new(file, content.as_deref())));
        if let Some(vacancy) = vacancy {
            let source = candidate.map(|(file, _)| file);
            Box::pin(self.remember(vacancy, source, mapped.clone(), basis)).await;
        }
        Ok(mapped)
    }

    /// Makes `mapped` describe what recipients get for a file. Returns `false` if that is nothing.
    async fn map_candidate(
        &self,
        wanted: &Wanted,
        file: &SourceFile,
        all_pass: bool,
        mapped: &mut Draft,
    ) -> Result<bool, Error> {
        let Wanted { version, action, is_for_stream, .. } = *wanted;
        let plan = self.plan_of(version);
        let row = wanted.batch.row(wanted.at);
        let source = match Box::pin(self.standing(version, action, file)).await? {
            Standing::WithoutRows => return Ok(false),
            Standing::Substitute(rows) => *rows,
            Standing::Stored | Standing::Lost => file.clone(),
        };
        if self.unchanged.contains(&self.context, plan, &self.erased, version, action, file).await?
        {
            return Ok(false);
        }
        let value = |field| file.partition_value(field).map(str::to_owned);
        mapped.file.partition_values = if plan.is_plain {
            let partitions = plan.listed_partitions();
            partitions.map(|f| (plan.projection.shared_name(&f.name), value(f))).collect()
        } else {
            file.partition_values.clone()
        };
        let has_rows = if plan.is_plain {
            Box::pin(self.list_plain(plan, source, &row, mapped)).await
        } else {
            Box::pin(self.list_stored(plan, source, all_pass, &row, mapped)).await
        };
        let has_rows = match has_rows {
            Err(Error::Store(StoreError::NotFound { key })) => {
                if self.reads_removed || action != Some(FileAction::Remove) {
                    // A stream lists its last batch again at each start, and reads none of it, so it gets a URL that
                    // fails. The partition of a file that may have no rows for the recipient must not be revealed.
                    let may_reveal = !all_pass && !mapped.file.partition_values.is_empty();
                    if !is_for_stream || may_reveal && !self.knows_partition(file).await? {
                        if self.erased.covers(version, action) {
                            return Err(Error::RowsErased { version });
                        }
                        tracing::warn!(
                            version,
                            key,
                            "a data file of a shared table was deleted, usually by a vacuum"
                        );
                        return Err(Error::FilesDeleted { version });
                    }
                    mapped.file.size = LOST_FILE_BYTES;
                } else if !all_pass {
                    mapped.file.partition_values.iter_mut().for_each(|(_, value)| *value = None);
                }
                // Of a removed file, a stream only has to learn that there was one.
                let name = self.context.hash(&[file.path.as_bytes()]).to_hex();
                mapped.file.path = ViewFile::rewritten_path(&name);
                mapped.content = Some(String::new());
                mapped.basis = Basis::Transient;
                true
            }
            found => found?,
        };
        if matches!(action, Some(FileAction::Remove | FileAction::Cdc)) {
            mapped.file.stats.clear();
        }
        Ok(has_rows)
    }

    async fn knows_partition(&self, file: &SourceFile) -> Result<bool, Error> {
        match &self.known_partitions {
            Some(known) => known.contains(&file.partition_values).await,
            None => Ok(false),
        }
    }

    /// Maps some rows of a batch, in their order. A file without rows for the recipient becomes `None`.
    pub async fn files(
        self: Arc<Self>,
        version: u64,
        action: Option<FileAction>,
        batch: &FileBatch,
        rows: &[usize],
        is_for_stream: bool,
    ) -> Result<Vec<Option<Arc<Mapped>>>, Error> {
        let lookups = self.look_up(version, action, batch, rows).await;
        let mut files = Vec::with_capacity(rows.len());
        let mut missing = Vec::new();
        let batch = Arc::new(batch.clone());
        for (lookup, &at) in lookups.into_iter().zip(rows) {
            match lookup {
                Lookup::Hit(file) => {
                    self.progress.count_file();
                    files.push(file);
                }
                Lookup::Miss(vacancy) => {
                    let batch = Arc::clone(&batch);
                    let wanted = Wanted { version, action, is_for_stream, batch, at };
                    missing.push((files.len(), wanted, vacancy));
                    files.push(None);
                }
            }
        }
        self.was_cached.store(missing.is_empty(), Relaxed);
        if missing.is_empty() {
            return Ok(files);
        }
        metrics::counter!("lakeport_sharing_snapshot_cache_misses_total", "kind" => "mapping")
            .increment(missing.len() as u64);
        let resources = Arc::clone(&self.context.resources);
        let mapped = stream::iter(missing).map(move |(place, wanted, vacancy)| {
            let file = Arc::clone(&self).file(wanted, vacancy);
            let progress = Arc::clone(&self.progress);
            file.inspect(move |_| progress.count_file()).map_ok(move |file| (place, file)).boxed()
        });
        // In any order, so that one large file does not leave the other nodes idle.
        let mapped = mapped.buffer_unordered(resources.files_at_once());
        // In a task of its own: a client that stops reading must not keep a permit that others wait for.
        let mapped = Party::current().scope(mapped.try_collect::<Vec<_>>());
        let task = AbortOnDropHandle::new(tokio::spawn(mapped));
        for (place, file) in task.await.map_err(internal)?? {
            files[place] = file;
        }
        resources.mappings.report();
        Ok(files)
    }

    /// Returns the totals for recipients, or [`Totals::UNKNOWN`] if that would take rewriting a large table.
    pub async fn count(self: Arc<Self>) -> Result<Totals, Error> {
        let version = self.source.version;
        // The size of the stored files will do where only a client's needs change them.
        let is_plain = rewrites_files(&self.context.options);
        let is_restricted = binding::is_needed(&self.context.options);
        let mut files = self.context.reader.files(&self.source).await?;
        let mut totals = Totals::default();
        let mut small = Some(Vec::new());
        while let Some(batch) = files.next().await.transpose()? {
            let mut rows = Vec::new();
            for (at, row) in batch.rows().enumerate() {
                if let Some((_, all_pass)) = self.candidate(version, None, &row)? {
                    if !all_pass && !is_plain {
                        return Ok(Totals::UNKNOWN);
                    }
                    totals.n_files += 1;
                    totals.bytes = totals.bytes.saturating_add(row.size());
                    if is_plain && is_restricted && totals.n_files > COUNTED_MAX.n_files {
                        return Ok(Totals::UNKNOWN);
                    }
                    rows.push(at);
                }
            }
            if totals.n_files > COUNTED_MAX.n_files || totals.bytes > COUNTED_MAX.bytes {
                small = None;
            }
            match &mut small {
                Some(small) if is_plain && !rows.is_empty() => small.push((batch, rows)),
                None if is_plain && is_restricted => return Ok(Totals::UNKNOWN),
                _ => {}
            }
            tokio::task::yield_now().await;
        }
        let Some(small) = small.filter(|_| is_plain) else {
            return Ok(totals);
        };
        let mut totals = Totals::default();
        for (batch, rows) in small {
            let files = match Arc::clone(&self).files(version, None, &batch, &rows, false).await {
                Err(Error::CopyRefused { .. }) => return Ok(Totals::UNKNOWN),
                files => files?,
            };
            for mapped in files.iter().flatten() {
                totals.n_files += 1;
                totals.bytes += mapped.file.size;
            }
        }
        Ok(totals)
    }

    /// Whether a commit removed a file and added it again with another deletion vector.
    pub fn is_pair(&self, version: u64, action: Option<FileAction>, path: &str) -> bool {
        self.pairs.opposite(version, action, path).is_some()
    }
}

/// Gives each plan what its files are screened for. `source` is the snapshot of `head`, and the first one of `plans`.
async fn add_screens(
    context: &Context,
    source: &TableSnapshot,
    head: &mut Plan,
    plans: &mut BTreeMap<u64, Arc<Plan>>,
) -> Result<(), Error> {
    let rules = &context.options;
    let facts = source.iceberg_facts()?;
    let mut dropped = None;
    // Plain files have only the shared columns anyway.
    if rules.withholds_deleted && !head.is_plain {
        dropped = Some(context.reader.dropped_columns(source).await?);
    }
    head.screen = Arc::new(Screen::new(head, rules, facts, dropped.clone()));
    for plan in plans.values_mut().map(Arc::make_mut) {
        dropped = dropped
            .map(|earlier| earlier.after(&plan.source_metadata).map(Arc::new))
            .transpose()?;
        plan.screen = Arc::new(Screen::new(plan, rules, facts, dropped.clone()));
    }
    Ok(())
}
