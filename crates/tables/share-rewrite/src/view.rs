//! The view of one request: maps each file of the source to what recipients get for it.

use crate::changes::{Pairs, survey};
use crate::copies::Job;
use crate::files::SourceBatch;
use crate::known_partitions::KnownPartitions;
use crate::placeholder::Placeholder;
use crate::plan::Plan;
use crate::progress::Progress;
use crate::rewriter::{Context, Rewriter};
use crate::rules::ResolvedTable;
use crate::slots::{Label, Slots};
use crate::source::SourceFile;
use crate::unchanged::Unchanged;
use crate::{binding, internal};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use lakeport_table_read::low_level::{VectorContent, ViewFile, ViewVector};
use lakeport_table_read::{
    ChangesOf, Commits, DeletionVector, Error, Feature, FileAction, FileBatch, FileRow, Pruning,
    Readability, StoreError, TableMetadata, TableProtocol, TableReader, TableSnapshot, Totals,
    needs_view,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

/// How many times the files that are rewritten at once are listed together. Cores idle while the last ones finish.
const ROUNDS_PER_CHUNK: usize = 4;
/// The listed size of a file that is gone. Spark would skip an empty one without an error.
const LOST_FILE_BYTES: u64 = 1_024;
/// Files that are listed together where most need only a check, or are in other partitions.
const CHECKED_PER_CHUNK: usize = 1_024;
/// A table's size is exact if that takes rewriting no more than this. Clients ask for it before every read.
const COUNTED_MAX: Totals = Totals { n_files: 64, bytes: 32 << 20 };

/// A request for changes, as far as a view depends on it.
#[derive(Clone, Copy, Debug)]
pub struct ChangesView {
    pub wanted: ChangesOf,
    /// Whether the client gets the metadata of every version. Otherwise it reads all files with one schema.
    pub with_metadata: bool,
    /// Whose share of the threads is used.
    pub client: Uuid,
}

/// Some rows of a batch of a recipient's files.
pub struct ListedFiles {
    pub batch: FileBatch,
    pub rows: Vec<usize>,
    /// Of each row of the batch. Empty if ids are the plain hashes of the listed paths.
    pub labels: Vec<Label>,
}

/// A file for recipients.
#[derive(Default)]
struct Mapped {
    file: ViewFile,
    /// What identifies its bytes, unless it is the source file.
    content: Option<String>,
}

/// A table as its recipients see it.
#[derive(Clone)]
pub struct TableView {
    reader: Arc<TableReader>,
    source: Arc<TableSnapshot>,
    commits: Option<Arc<Commits>>,
    /// `None` if recipients get the source as it is.
    mapping: Option<Arc<TableMapping>>,
    slots: Option<Arc<Slots>>,
}

impl TableView {
    /// `head` is the snapshot whose metadata begins the response.
    pub(crate) async fn open(
        rewriter: &Arc<Rewriter>,
        table: &ResolvedTable,
        head: &Arc<TableSnapshot>,
        changes: Option<(&Arc<Commits>, ChangesView)>,
    ) -> Result<Self, Error> {
        let mut mapping = None;
        if needs_view(&table.options) || head.is_for_rewrite() {
            let rules = Box::pin(rewriter.rules_for_renewal(table, head)).await?;
            let context = rewriter.context(&table.source, &rules, head);
            mapping =
                Some(TableMapping::open(context, head, changes, KnownPartitions::of(table)).await?);
        }
        Ok(Self {
            reader: Arc::clone(&rewriter.reader),
            source: Arc::clone(head),
            commits: changes.map(|(commits, _)| Arc::clone(commits)),
            slots: None,
            mapping,
        })
    }

    /// Whether recipients get the source table as it is.
    pub fn is_identity(&self) -> bool {
        self.mapping.is_none()
    }

    pub(crate) fn source(&self) -> &Arc<TableSnapshot> {
        &self.source
    }

    pub(crate) fn has_commits(&self) -> bool {
        self.commits.is_some()
    }

    pub(crate) fn set_slots(&mut self, slots: Slots) {
        self.slots = (!self.is_identity() || !slots.are_plain()).then(|| Arc::new(slots));
    }

    /// As [`TableReader::check_distinct_files`].
    pub fn check_distinct_files(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.reader.check_distinct_files(&self.source)
    }

    /// Whether recipients get plain Parquet, for which files may have to be copied.
    pub fn is_plain(&self) -> bool {
        self.mapping.as_ref().is_some_and(|m| m.head.is_plain)
    }

    /// The protocol, metadata and schema for recipients. Unless the view is the identity, it lists no files.
    pub fn snapshot(&self) -> &Arc<TableSnapshot> {
        self.mapping.as_ref().map_or(&self.source, |m| &m.snapshot)
    }

    /// Whether a live file that recipients get may have a deletion vector.
    pub fn uses_deletion_vectors(&self) -> BoxFuture<'_, Result<bool, Error>> {
        self.reader.uses_deletion_vectors(self.snapshot())
    }

    /// As [`TableReader::for_power_bi`], for the files that recipients get.
    pub async fn for_power_bi(&self) -> Result<Readability, Error> {
        if !self.is_identity() && self.uses_deletion_vectors().await? {
            return Ok(Readability::Unreadable(Readability::VECTORS_ARE_NO_FILES));
        }
        self.reader.for_power_bi(&self.source).await
    }

    /// As [`TableReader::for_tableau`], for the table's own files.
    pub fn for_tableau(&self) -> BoxFuture<'_, Readability> {
        self.reader.for_tableau(&self.source)
    }

    /// A protocol under which recipients read all of its commits correctly, and the features that these use.
    pub fn requirements(&self) -> (TableProtocol, Vec<Feature>) {
        let head = self.snapshot();
        let Some(commits) = self.commits.as_ref().filter(|_| !self.is_plain()) else {
            return (head.protocol.clone(), head.schema_features());
        };
        let mut features = commits.features.clone();
        let of_head = self.source.schema_features().into_iter();
        features.extend(of_head.filter(|feature| !commits.features.contains(feature)));
        (self.source.protocol.union(&commits.protocol), features)
    }

    pub(crate) fn protocol(&self, of_source: TableProtocol) -> TableProtocol {
        if self.is_plain() { self.snapshot().protocol.clone() } else { of_source }
    }

    /// The metadata that recipients get instead of that of a version of the source.
    pub(crate) fn metadata(
        &self,
        version: u64,
        of_source: TableMetadata,
    ) -> Result<TableMetadata, Error> {
        match &self.mapping {
            Some(mapping) => mapping.plan_of(version).metadata(&mapping.context.options),
            None => Ok(of_source),
        }
    }

    /// A client's hints for files of the source, which saves rewriting them. What it skips reveals no withheld value, except by
    /// the response's duration if the share `prunes_before_copy`.
    pub fn source_pruning(
        &self,
        sql_hints: &[String],
        json_hints: Option<&str>,
        prunes_before_copy: bool,
    ) -> Pruning {
        let mapped = self
            .mapping
            .as_ref()
            .map(|m| m.head.schema_for_hints(&m.source, &m.context.options, prunes_before_copy));
        Pruning::new(mapped.as_ref().unwrap_or(&self.source.schema), sql_hints, json_hints)
    }

    /// The rows of a file by its statistics, if the view is the identity.
    pub fn n_rows(&self, batch: &SourceBatch, at: usize) -> Option<u64> {
        self.is_identity().then(|| batch.files.row(at).n_rows())?
    }

    /// How many files to pass to [`Self::files`] at a time. A query with a limit names how many it has passed: it starts
    /// with one and doubles, so that it rewrites little that it does not list.
    pub fn files_at_once(&self, n_before: Option<usize>) -> usize {
        let most = match &self.mapping {
            Some(m) if self.is_plain() => ROUNDS_PER_CHUNK * m.context.rewriter.files_at_once(),
            Some(_) => CHECKED_PER_CHUNK,
            None => return usize::MAX,
        };
        n_before.map_or(most, |n| most.min(n + 1))
    }

    /// The files that recipients get for some files of a batch, in order: for each, itself, its rewritten copy, or
    /// nothing. They are the given rows of the result.
    pub fn files(
        &self,
        batch: SourceBatch,
        rows: Vec<usize>,
    ) -> BoxFuture<'static, Result<(FileBatch, Vec<usize>), Error>> {
        self.list(batch, rows).map_ok(|listed| (listed.batch, listed.rows)).boxed()
    }

    /// The same with their labels, and with a placeholder in each of a stream's slots that has no rows.
    pub fn list(
        &self,
        batch: SourceBatch,
        rows: Vec<usize>,
    ) -> BoxFuture<'static, Result<ListedFiles, Error>> {
        let mapping = self.mapping.clone();
        let slots = self.slots.clone();
        let is_for_stream = slots.as_ref().is_some_and(|slots| slots.is_for_stream);
        Box::pin(async move {
            if mapping.is_none() && slots.is_none() {
                return Ok(ListedFiles { batch: batch.files, rows, labels: Vec::new() });
            }
            let version = batch.version;
            let action = batch.commit.map(|(_, action)| action);
            let mut batch = batch.files.take(&rows)?;
            let mut labels = Vec::new();
            if let Some(mapping) = mapping {
                let mut files = Arc::clone(&mapping)
                    .files(version, action, batch.clone(), is_for_stream)
                    .await?;
                if let Some(slots) = slots {
                    labels = mapping.fill_slots(&slots, version, action, &batch, &mut files)?;
                }
                let listed = batch.rows().zip(&files).filter(|(_, file)| file.is_some());
                let sources = listed.map(|(row, _)| row.path().to_owned()).collect();
                let files = files.into_iter().flatten().map(|mapped| mapped.file).collect();
                batch = FileBatch::of_view(files, sources)?;
            } else if let Some(slots) = slots {
                let label = |row| slots.label(version, action, &row)?.ok_or_else(lacks_slot);
                labels = batch.rows().map(label).collect::<Result<_, _>>()?;
            }
            Ok(ListedFiles { rows: (0..batch.len()).collect(), batch, labels })
        })
    }

    /// The totals for recipients, which [`TableSnapshot::known_totals`] of [`Self::snapshot`] has afterwards. They are
    /// [`Totals::UNKNOWN`] if counting would take rewriting a large table.
    pub fn count(&self) -> BoxFuture<'_, Result<Totals, Error>> {
        Box::pin(async move {
            let Some(mapping) = &self.mapping else {
                return self.reader.totals(&self.source).await;
            };
            let totals = Arc::clone(mapping).count().await?;
            mapping.snapshot.set_view_totals(totals);
            Ok(totals)
        })
    }
}

fn lacks_slot() -> Error {
    internal("a file that passes the filters has no slot")
}

/// The view of a table whose recipients don't get it as it is.
struct TableMapping {
    context: Arc<Context>,
    source: Arc<TableSnapshot>,
    snapshot: Arc<TableSnapshot>,
    head: Arc<Plan>,
    /// For changes that are read with the schema of their own version.
    plans: BTreeMap<u64, Arc<Plan>>,
    pairs: Pairs,
    unchanged: Unchanged,
    /// Whether the client reads the rows of removed files.
    reads_removed: bool,
    known_partitions: Option<Box<KnownPartitions>>,
    progress: Arc<Progress>,
}

impl TableMapping {
    async fn open(
        context: Arc<Context>,
        source: &Arc<TableSnapshot>,
        changes: Option<(&Arc<Commits>, ChangesView)>,
        known_partitions: Option<Box<KnownPartitions>>,
    ) -> Result<Arc<Self>, Error> {
        let mut head = context.plan(source).await?;
        let mut plans = BTreeMap::new();
        let mut pairs = Pairs::default();
        let mut uses_vectors = false;
        match changes {
            Some((commits, request)) => {
                (plans, pairs) = survey(&context, commits, request, &mut head).await?;
            }
            None if head.is_plain => {}
            None => uses_vectors = context.reader.uses_deletion_vectors(source).await?,
        }
        let mut protocol = head.protocol(&source.protocol);
        let options = &context.options;
        // A later version may add a column whose type needs a feature.
        for plan in plans.values().filter(|plan| plan.is_plain) {
            protocol = protocol.union(&plan.protocol(&source.protocol));
        }
        let snapshot = source.as_view(protocol, head.metadata(options)?, uses_vectors)?;
        let mut mapping = Self {
            progress: context.rewriter.running.begin(
                options.table_id.filter(|_| head.is_plain),
                options.is_for_iceberg,
                source,
            ),
            unchanged: Unchanged::default(),
            reads_removed: changes.is_none_or(|(_, request)| request.wanted == ChangesOf::Rows),
            source: Arc::clone(source),
            snapshot: Arc::new(snapshot),
            head: Arc::new(head),
            context,
            plans,
            pairs,
            known_partitions,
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

    fn plan_of(&self, version: u64) -> &Arc<Plan> {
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
        if is_removed && plan.iceberg.is_none() && !plan.has_partitions_of(&file) {
            return Err(Error::Unsupported {
                what: format!(
                    "version {version} changes the partition columns, or does not record the partitions of removed \
                     files; request changes from a later version"
                ),
            });
        }
        match self.pairs.opposite(version, action, row.path()) {
            Some(None) => return Ok(None),
            Some(Some(vector)) => file.only = Some(vector.clone()),
            None => {}
        }
        if !plan.is_plain {
            return Ok(plan.decide_unread(&file)?.then_some((file, true)));
        }
        Ok(plan.all_pass(&file, row)?.map(|all_pass| (file, all_pass)))
    }

    /// A file of the table with its own vector, but without the vectors of other files that share an object with it.
    fn as_it_is(&self, file: SourceFile, row: &FileRow<'_>) -> Result<ViewFile, Error> {
        file.locate(&self.context.table)?;
        let of_vector = |vector: DeletionVector<'_>| {
            let content = match self.context.table.own_record(&vector)? {
                Some(location) => VectorContent::Virtual(location),
                None => VectorContent::Inline(vector.path_or_inline.to_owned()),
            };
            Ok::<_, Error>(ViewVector {
                content,
                size: vector.size_in_bytes.max(0).unsigned_abs().into(),
                cardinality: vector.cardinality.max(0).unsigned_abs(),
            })
        };
        Ok(ViewFile {
            vector: row.deletion_vector().map(of_vector).transpose()?,
            path: file.path,
            size: row.size(),
            modified: row.modification_time(),
            stats: row.stats().unwrap_or_default().to_owned(),
            partition_values: file.partition_values,
        })
    }

    /// The table's own file, or a copy of it without surplus, which takes the same deletion vector.
    async fn with_stored_schema(
        &self,
        plan: &Arc<Plan>,
        file: SourceFile,
        row: &FileRow<'_>,
    ) -> Result<Mapped, Error> {
        let has_surplus = match self.context.has_surplus(plan, &file, None).await {
            // Streams list removed files that a vacuum has deleted.
            Err(Error::Store(StoreError::NotFound { .. })) => false,
            checked => checked?,
        };
        let whole = has_surplus.then(|| SourceFile { deleted: None, ..file.clone() });
        let mut mapped = Mapped { file: self.as_it_is(file, row)?, ..Mapped::default() };
        if let Some(whole) = whole {
            Box::pin(self.list_copy(plan, whole, None, &mut mapped)).await?;
            if row.stats().is_none() {
                mapped.file.stats.clear();
            }
        }
        Ok(mapped)
    }

    /// Makes `mapped` describe the copy of a file. Returns `false` if no row is left. A file that comes with its
    /// statistics in the log is spliced instead, if it can be.
    async fn list_copy(
        &self,
        plan: &Arc<Plan>,
        file: SourceFile,
        to_splice: Option<&str>,
        mapped: &mut Mapped,
    ) -> Result<bool, Error> {
        let job = Job::new(&self.context, plan, file).await?;
        let spliced = match to_splice {
            Some(stats) => Box::pin(job.spliced(stats)).await?,
            None => None,
        };
        let (id, entry, is_stored) = match spliced {
            Some(spliced) => spliced,
            None => {
                job.entry().await.map(|(entry, is_stored)| (job.id.clone(), entry, is_stored))?
            }
        };
        let name = self.context.url_name(&id, &entry, is_stored)?;
        mapped.file.path = ViewFile::rewritten_path(&name);
        (mapped.file.size, mapped.file.stats) = (entry.served_size(), entry.stats);
        mapped.content = Some(entry.etag);
        Ok(entry.size > 0)
    }

    async fn file(
        self: Arc<Self>,
        version: u64,
        action: Option<FileAction>,
        batch: Arc<FileBatch>,
        at: usize,
        is_for_stream: bool,
    ) -> Result<Option<Mapped>, Error> {
        let plan = self.plan_of(version);
        let row = batch.row(at);
        let Some((file, all_pass)) = self.candidate(version, action, &row)? else {
            return Ok(None);
        };
        if !plan.is_plain {
            return self.with_stored_schema(plan, file, &row).await.map(Some);
        }
        if self.unchanged.contains(&self.context, plan, version, action, &file).await? {
            return Ok(None);
        }
        let value = |field| file.partition_value(field).map(str::to_owned);
        let partitions = plan.listed_partitions();
        let listed = ViewFile {
            modified: row.modification_time(),
            partition_values: partitions
                .map(|f| (plan.projection.shared_name(&f.name), value(f)))
                .collect(),
            ..ViewFile::default()
        };
        let mut mapped = Mapped { file: listed, ..Mapped::default() };
        let has_rows = async {
            let mut file = file.clone();
            let all_pass = Box::pin(self.context.decide(plan, &mut file, &row)).await?;
            if all_pass
                && let Some(found) = self.context.plain_object(plan, &file).await?
                && !self.context.has_surplus(plan, &file, Some(found)).await?
            {
                mapped.file.path.clone_from(&file.path);
                mapped.file.size = row.size();
                row.stats().unwrap_or_default().clone_into(&mut mapped.file.stats);
                return Ok(true);
            }
            let to_splice = all_pass.then(|| row.stats().unwrap_or_default());
            self.list_copy(plan, file, to_splice, &mut mapped).await
        };
        let has_rows = match has_rows.await {
            Err(Error::Store(StoreError::NotFound { key })) => {
                if self.reads_removed || action != Some(FileAction::Remove) {
                    // A stream lists its last batch again at each start, and reads none of it, so it gets a URL that
                    // fails. The partition of a file that may have no rows for the recipient must not be revealed.
                    let may_reveal = !all_pass && !mapped.file.partition_values.is_empty();
                    if !is_for_stream || may_reveal && !self.knows_partition(&file).await? {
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
                true
            }
            found => found?,
        };
        if matches!(action, Some(FileAction::Remove | FileAction::Cdc)) {
            mapped.file.stats.clear();
        }
        Ok(has_rows.then_some(mapped))
    }

    async fn knows_partition(&self, file: &SourceFile) -> Result<bool, Error> {
        match &self.known_partitions {
            Some(known) => known.contains(&self.context.rewriter, &file.partition_values).await,
            None => Ok(false),
        }
    }

    /// Adds the placeholders to the files that a batch was mapped to, and returns the labels of all.
    fn fill_slots(
        &self,
        slots: &Slots,
        version: u64,
        action: Option<FileAction>,
        batch: &FileBatch,
        files: &mut [Option<Mapped>],
    ) -> Result<Vec<Label>, Error> {
        // Only a stream of the change data feed counts removed files. Others stop at them.
        let is_counted =
            slots.is_for_stream && (self.reads_removed || action != Some(FileAction::Remove));
        let plan = self.plan_of(version);
        let is_change_data = action == Some(FileAction::Cdc);
        let placeholder = (is_counted && files.iter().any(Option::is_none))
            .then(|| Placeholder::new(plan, &self.context.options, is_change_data))
            .transpose()?;
        let mut labels = Vec::new();
        for (row, file) in batch.rows().zip(files).filter(|(_, file)| is_counted || file.is_some())
        {
            let mut label = match slots.label(version, action, &row)? {
                Some(label) => label,
                None if file.is_some() => return Err(lacks_slot()),
                None => continue,
            };
            if let (None, Some(placeholder)) = (&file, &placeholder) {
                let (empty, content) = placeholder.in_slot(&label, action);
                *file = Some(Mapped { file: empty, content });
            }
            if let Some(Mapped { content: Some(content), .. }) = file {
                // The two sides of a pair have one path, and their order must not depend on their bytes.
                if self.pairs.opposite(version, action, row.path()).is_some() {
                    label.id.push(if action == Some(FileAction::Add) { '0' } else { '1' });
                }
                label.add_content(content);
            }
            labels.push(label);
        }
        Ok(labels)
    }

    async fn files(
        self: Arc<Self>,
        version: u64,
        action: Option<FileAction>,
        batch: FileBatch,
        is_for_stream: bool,
    ) -> Result<Vec<Option<Mapped>>, Error> {
        let n_files = batch.len();
        let batch = Arc::new(batch);
        let at_once = self.context.rewriter.files_at_once();
        let file = move |at| {
            let file =
                Arc::clone(&self).file(version, action, Arc::clone(&batch), at, is_for_stream);
            let progress = Arc::clone(&self.progress);
            file.inspect(move |_| progress.count_file()).map_ok(move |file| (at, file)).boxed()
        };
        // In any order, so that one large file does not leave the other nodes idle.
        let files = stream::iter(0..n_files).map(file).buffer_unordered(at_once);
        // In a task of its own: a client that stops reading must not keep a permit that others wait for.
        let task = AbortOnDropHandle::new(tokio::spawn(files.try_collect::<BTreeMap<_, _>>()));
        Ok(task.await.map_err(internal)??.into_values().collect())
    }

    async fn count(self: Arc<Self>) -> Result<Totals, Error> {
        let version = self.source.version;
        let is_plain = self.head.is_plain;
        let is_restricted = binding::is_needed(&self.context.options);
        let mut files = self.context.reader.files(&self.source).await?;
        let mut totals = Totals::default();
        let mut small = Some(Vec::new());
        while let Some(batch) = files.next().await.transpose()? {
            let mut rows = Vec::new();
            for (at, row) in batch.rows().enumerate() {
                if self.candidate(version, None, &row)?.is_some() {
                    totals.n_files += 1;
                    totals.bytes = totals.bytes.saturating_add(row.size());
                    rows.push(at);
                }
            }
            if totals.n_files > COUNTED_MAX.n_files || totals.bytes > COUNTED_MAX.bytes {
                small = None;
            }
            match &mut small {
                Some(small) if is_plain && !rows.is_empty() => small.push(batch.take(&rows)?),
                None if is_plain && is_restricted => return Ok(Totals::UNKNOWN),
                _ => {}
            }
            tokio::task::yield_now().await;
        }
        let Some(small) = small.filter(|_| is_plain) else {
            return Ok(totals);
        };
        let mut totals = Totals::default();
        for batch in small {
            for Mapped { file, .. } in
                Arc::clone(&self).files(version, None, batch, false).await?.iter().flatten()
            {
                totals.n_files += 1;
                totals.bytes += file.size;
            }
        }
        Ok(totals)
    }
}
