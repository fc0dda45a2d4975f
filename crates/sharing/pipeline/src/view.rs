//! The view of one request. [`TableView::list`] turns files of the source into the files that a recipient gets, for both protocols.

use crate::batch::SourceBatch;
use crate::columns;
use futures::future::BoxFuture;
use lakeport_gateway::audit;
use lakeport_sharing_files::{ChangesView, Mapped, Mapping, Placeholder};
use lakeport_sharing_history::{Label, Slots};
use lakeport_sharing_policy::{binding, internal};
use lakeport_table_read::{
    ChangesOf, Commits, Error, Feature, FileAction, FileBatch, Pruning, TableMetadata,
    TableProtocol, TableReader, TableSnapshot, Totals,
};
use std::sync::Arc;

/// How many times the files that are rewritten at once are listed together. Cores idle while the last ones finish.
const ROUNDS_PER_CHUNK: usize = 4;

/// Files that are listed together where most need only a check, or are in other partitions.
const CHECKED_PER_CHUNK: usize = 1_024;

/// Files that are listed together, at least, while the cache has them. Each chunk of a response costs a write to its socket.
const CACHED_PER_CHUNK: usize = 256;

/// Some rows of a batch of a recipient's files.
pub struct ListedFiles {
    pub batch: FileBatch,
    pub rows: Vec<usize>,
    /// The label of each row of the batch. Empty if ids are the plain hashes of the listed paths.
    pub labels: Vec<Label>,
}

/// A table as its recipients see it.
#[derive(Clone)]
pub struct TableView {
    reader: Arc<TableReader>,
    source: Arc<TableSnapshot>,
    commits: Option<Arc<Commits>>,
    /// Whether those are listed as the change data feed.
    pub(crate) is_feed: bool,
    /// `None` if recipients get the source as it is.
    mapping: Option<Arc<Mapping>>,
    slots: Option<Arc<Slots>>,
}

impl TableView {
    /// `source` is the snapshot whose metadata begins the response.
    pub(crate) fn new(
        reader: &Arc<TableReader>,
        source: &Arc<TableSnapshot>,
        changes: Option<(&Arc<Commits>, ChangesView)>,
        mapping: Option<Arc<Mapping>>,
    ) -> Self {
        Self {
            reader: Arc::clone(reader),
            source: Arc::clone(source),
            commits: changes.map(|(commits, _)| Arc::clone(commits)),
            is_feed: changes.is_some_and(|(_, request)| request.wanted == ChangesOf::Rows),
            mapping,
            slots: None,
        }
    }

    /// Whether [`Self::list`] may return other files than it is given.
    pub fn may_replace_files(&self) -> bool {
        self.mapping.is_some()
    }

    /// Whether recipients get the table's own metadata, and all its files or trimmed ones in their place.
    pub fn keeps_table(&self) -> bool {
        self.mapping.as_ref().is_none_or(|mapping| mapping.keeps_table())
    }

    fn applies_vectors(&self) -> bool {
        self.mapping.as_ref().is_some_and(|mapping| mapping.applies_vectors)
    }

    pub fn source(&self) -> &Arc<TableSnapshot> {
        &self.source
    }

    /// Names the visible, masked and withheld columns in the audit record of the current request.
    pub fn audit_columns(&self) {
        audit::columns(match &self.mapping {
            Some(mapping) => columns::of_policy(&mapping.head),
            None => columns::of_snapshot(&self.source),
        });
    }

    pub(crate) fn has_commits(&self) -> bool {
        self.commits.is_some()
    }

    pub(crate) fn set_slots(&mut self, slots: Slots) {
        self.slots = (self.may_replace_files() || !slots.are_plain()).then(|| Arc::new(slots));
    }

    /// Runs [`TableReader::check_distinct_files`] on the source.
    pub fn check_distinct_files(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.reader.check_distinct_files(&self.source)
    }

    /// Whether recipients get plain Parquet, for which files may have to be copied.
    pub fn is_plain(&self) -> bool {
        self.mapping.as_ref().is_some_and(|m| m.head.is_plain)
    }

    /// The protocol, metadata and schema for recipients. Unless the view [keeps the table](Self::keeps_table), it lists no files.
    pub fn snapshot(&self) -> &Arc<TableSnapshot> {
        self.mapping.as_ref().map_or(&self.source, |m| &m.snapshot)
    }

    /// Whether a live file that recipients get may have a deletion vector.
    pub fn uses_deletion_vectors(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            Ok(!self.applies_vectors()
                && self.reader.uses_deletion_vectors(self.snapshot()).await?)
        })
    }

    /// Whether the client gets some timestamps converted, as far as a few files tell. It says nothing of a restricted table.
    pub fn converts_timestamps(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            match self.mapping.as_ref().filter(|m| !binding::is_needed(&m.context.options)) {
                Some(mapping) => mapping.converts_timestamps().await,
                None => Ok(false),
            }
        })
    }

    /// Fails with [`Error::CopyRefused`] if the table's metadata shows that listing all files of the snapshot would.
    pub fn check_copies(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            match &self.mapping {
                Some(mapping) => mapping.check_copies().await,
                None => Ok(()),
            }
        })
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
        features.retain(|feature| *feature != Feature::DeletionVectors || !self.applies_vectors());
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
        match self.mapping.as_ref().filter(|mapping| !mapping.keeps_table()) {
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
        let has_hints = !sql_hints.is_empty() || json_hints.is_some();
        let withholds = |m: &&Arc<Mapping>| !m.keeps_table() || m.context.options.withholds_deleted;
        let mapped = self
            .mapping
            .as_ref()
            .filter(|_| has_hints)
            .filter(withholds)
            .map(|m| m.head.schema_for_hints(&m.source, prunes_before_copy));
        Pruning::new(mapped.as_ref().unwrap_or(&self.source.schema), sql_hints, json_hints)
    }

    /// The rows of a file by its statistics, if the view replaces no file.
    pub fn n_rows(&self, batch: &SourceBatch, at: usize) -> Option<u64> {
        self.mapping.is_none().then(|| batch.files.row(at).n_rows())?
    }

    /// How many files to pass to [`Self::list`] at a time. A query with a limit names how many it has passed: it starts
    /// with one and doubles, so that it rewrites little that it does not list.
    pub fn files_at_once(&self, n_before: Option<usize>) -> usize {
        let most = match &self.mapping {
            Some(m) if self.is_plain() => {
                let rewritten = ROUNDS_PER_CHUNK * m.context.resources.files_at_once();
                if m.was_cached() { rewritten.max(CACHED_PER_CHUNK) } else { rewritten }
            }
            Some(_) => CHECKED_PER_CHUNK,
            None => return usize::MAX,
        };
        n_before.map_or(most, |n| most.min(n + 1))
    }

    /// Returns the files that the recipient gets for some files of a batch, in order and with their labels. Each source file
    /// becomes itself, a generated file, or nothing. A stream gets a placeholder in each slot that has no rows.
    pub fn list(
        &self,
        batch: SourceBatch,
        rows: Vec<usize>,
    ) -> BoxFuture<'static, Result<ListedFiles, Error>> {
        let mapping = self.mapping.clone();
        let slots = self.slots.clone();
        let is_for_stream = slots.as_ref().is_some_and(|slots| slots.is_for_stream);
        Box::pin(async move {
            let version = batch.version;
            let action = batch.commit.map(|(_, action)| action);
            let mapping = mapping.filter(|m| !m.are_stored(version, action, &batch.files, &rows));
            if mapping.is_none() && slots.as_ref().is_none_or(|slots| slots.are_plain()) {
                return Ok(ListedFiles { batch: batch.files, rows, labels: Vec::new() });
            }
            let source = batch.files;
            let mut labels = Vec::new();
            let batch = if let Some(mapping) = mapping {
                let mut files = Arc::clone(&mapping)
                    .files(version, action, &source, &rows, is_for_stream)
                    .await?;
                if let Some(slots) = slots {
                    labels =
                        fill_slots(&mapping, &slots, version, action, &source, &rows, &mut files)?;
                }
                let listed = rows
                    .iter()
                    .zip(&files)
                    .filter_map(|(at, mapped)| Some((source.row(*at), &mapped.as_ref()?.file)));
                FileBatch::of_view(&Vec::from_iter(listed))?
            } else {
                let batch = source.take(&rows)?;
                if let Some(slots) = slots {
                    let label = |row| slots.label(version, action, &row)?.ok_or_else(lacks_slot);
                    labels = batch.rows().map(label).collect::<Result<_, _>>()?;
                }
                batch
            };
            Ok(ListedFiles { rows: (0..batch.len()).collect(), batch, labels })
        })
    }

    /// The totals for recipients, which [`TableSnapshot::known_totals`] of [`Self::snapshot`] has afterwards. They are
    /// [`Totals::UNKNOWN`] if counting would take rewriting a large table.
    pub fn count(&self) -> BoxFuture<'_, Result<Totals, Error>> {
        Box::pin(async move {
            let Some(mapping) = self.mapping.as_ref().filter(|mapping| !mapping.keeps_table())
            else {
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

/// Adds the placeholders to the files that some rows of a batch were mapped to, and returns the labels of all.
fn fill_slots(
    mapping: &Mapping,
    slots: &Slots,
    version: u64,
    action: Option<FileAction>,
    batch: &FileBatch,
    rows: &[usize],
    files: &mut [Option<Arc<Mapped>>],
) -> Result<Vec<Label>, Error> {
    // Only a stream of the change data feed counts removed files. Others stop at them.
    let is_counted =
        slots.is_for_stream && (mapping.reads_removed || action != Some(FileAction::Remove));
    let plan = mapping.plan_of(version);
    let is_change_data = action == Some(FileAction::Cdc);
    let placeholder = (is_counted && files.iter().any(Option::is_none))
        .then(|| Placeholder::new(plan, &mapping.context.options, is_change_data))
        .transpose()?;
    let mut labels = Vec::with_capacity(rows.len());
    let rows = rows.iter().map(|at| batch.row(*at));
    for (row, file) in rows.zip(files).filter(|(_, file)| is_counted || file.is_some()) {
        let mut label = match slots.label(version, action, &row)? {
            Some(label) => label,
            None if file.is_some() => return Err(lacks_slot()),
            None => continue,
        };
        if let (None, Some(placeholder)) = (&file, &placeholder) {
            *file = Some(Arc::new(placeholder.in_slot(&label.id, action)));
        }
        if let Some(Mapped { content: Some(content), .. }) = file.as_deref() {
            // The two sides of a pair have one path, and their order must not depend on their bytes.
            if mapping.is_pair(version, action, row.path()) {
                label.id.push(if action == Some(FileAction::Add) { '0' } else { '1' });
            }
            label.id.push_str(content);
        }
        labels.push(label);
    }
    Ok(labels)
}
