//! Compares the files of a Delta table with an earlier conversion, and writes its Iceberg manifests.

use super::contents::{Contents, FileId, FileSet, KnownBatches};
use super::footer::AT_ONCE;
use super::hidden::HiddenColumns;
use super::manifests::{Job, Manifests, Totals};
use super::metadata::metadata;
use super::new_files::{FileNames, NewFile, describe};
use super::reuse::reuse_manifests;
use super::table::{ConversionOptions, ConvertedFiles, ConvertedTable, digest, number};
use futures::future::BoxFuture;
use lakeport_catalog::protocol;
use lakeport_table_read::low_level::{Cancel, Files, NAME_MAPPING, SHOW_DEADLINE, explain_store};
use lakeport_table_read::{BatchId, Error, FileBatch, TableReader, TableSnapshot};
use lakeport_types::ReadView;
use std::sync::Arc;
use tokio::time::Instant;

/// How many new files are collected before their footers are read. They take about 40 MB.
const NEW_MAX: usize = 100_000;

/// Files that are sorted in memory. Their manifests must fit there too, which is the lower limit.
const SORTED_MAX: usize = 500_000;

/// Writes Iceberg metadata for a version of a Delta table. `table` is [`ConvertedTable::of`] that
/// version. Dropping the call stops the work; nothing references what was written by then. Fails
/// with [`Error::Unsupported`] if a reader would find other rows than those of the table.
pub fn write_iceberg_metadata<'a>(
    reader: &'a Arc<TableReader>,
    snapshot: &'a Arc<TableSnapshot>,
    mut table: ConvertedTable,
    options: ConversionOptions,
) -> BoxFuture<'a, Result<ConvertedFiles, Error>> {
    if !table.is_reproducible {
        // The order of its files depends on which earlier conversion is reused.
        let id = digest(&[&table.head, &options.id.to_string()]);
        table.snapshot_id = (number(&id) >> 1).cast_signed();
    }
    let files = reader.files_in(snapshot.table.clone());
    let live = reader.files_in(snapshot.table.with_views(ReadView::Live, ReadView::Live));
    let source = Arc::clone(snapshot);
    let begin = move |_: &Cancel| Walk::new(files, live, &source, table, options).map(Box::new);
    Box::pin(async move {
        let began = Instant::now();
        let time_left = || SHOW_DEADLINE.saturating_sub(began.elapsed());
        let mut walk = reader.run_blocking(time_left(), begin).await?;
        // A scan takes a thread of the reader too, so no thread is held while it is awaited.
        let mut batches = reader.files(snapshot).await?;
        loop {
            let id = batches.next_id();
            if id.is_some_and(|id| walk.passes_over(id)) {
                batches.skip();
                continue;
            }
            let Some(batch) = batches.next().await.transpose()? else {
                break;
            };
            walk.add(id, &batch)?;
            if walk.new.len() >= NEW_MAX && !walk.table.is_reproducible {
                let write = move |cancel: &Cancel| walk.write_entries(cancel).map(|()| walk);
                walk = reader.run_blocking(time_left(), write).await?;
            }
        }
        reader.run_blocking(time_left(), move |cancel: &Cancel| walk.finish(cancel)).await
    })
}

/// Returns the data files that the manifests of a version would list. It reads no footer.
pub(crate) async fn list_files(
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
    table: &ConvertedTable,
    names: FileNames<'_>,
) -> Result<Contents, Error> {
    let files = reader.files_in(snapshot.table.clone());
    let mut contents = Contents::default();
    let mut batches = reader.files(snapshot).await?;
    while let Some(batch) = batches.next().await.transpose()? {
        for row in batch.rows() {
            contents.files.extend(NewFile::of(&files, table, names, &row)?.map(|file| file.id()));
        }
        check_sortable(contents.files.len())?;
    }
    Ok(contents.sorted())
}

fn check_sortable(n_files: usize) -> Result<(), Error> {
    if n_files > SORTED_MAX {
        let what = format!("it has more than {SORTED_MAX} files, and is converted in memory");
        return Err(Error::Unsupported { what });
    }
    Ok(())
}

struct Walk {
    /// Reads the version's data files, which may only be retained.
    files: Files,
    /// Reads manifests, which are written after a version was published.
    live: Files,
    table: ConvertedTable,
    options: ConversionOptions,
    manifests: Manifests,
    /// The files of the earlier conversion that have not been found in this version.
    unseen: FileSet,
    /// The files whose footers have yet to be read.
    new: Vec<NewFile>,
    batches: KnownBatches,
    /// The hidden columns that no manifest states.
    hidden: HiddenColumns,
}

impl Walk {
    fn new(
        files: Files,
        live: Files,
        snapshot: &TableSnapshot,
        table: ConvertedTable,
        mut options: ConversionOptions,
    ) -> Result<Self, Error> {
        options.earlier.manifests.retain(|manifest| manifest.kind().is_some());
        Ok(Self {
            manifests: Manifests::default(),
            unseen: FileSet::of(&options.earlier.manifests),
            new: Vec::new(),
            batches: KnownBatches::default(),
            hidden: HiddenColumns::announced(snapshot, &table.columns)?,
            files,
            live,
            table,
            options,
        })
    }

    /// Whether the earlier conversion is known to have all files of a batch. If so, they count as found.
    fn passes_over(&mut self, id: BatchId) -> bool {
        let earlier = &self.options.earlier;
        let known = earlier.batches.0.get(&id).filter(|_| earlier.overwritten.is_empty());
        let Some(files) = known.filter(|files| self.unseen.take_all(files)) else {
            return false;
        };
        self.batches.0.insert(id, Arc::clone(files));
        true
    }

    fn add(&mut self, batch_id: Option<BatchId>, batch: &FileBatch) -> Result<(), Error> {
        let ConversionOptions {
            name_of, replacements, generated_location: location, earlier, ..
        } = &self.options;
        let names = FileNames { name_of, replacements, location };
        let mut ids = Vec::<FileId>::with_capacity(batch.len());
        for row in batch.rows() {
            let Some(file) = NewFile::of(&self.files, &self.table, names, &row)? else {
                continue;
            };
            let id = file.id();
            let is_overwritten = !earlier.overwritten.is_empty()
                && earlier.overwritten.contains(&protocol::name_of(&file.key));
            if is_overwritten || !self.unseen.take(id) {
                self.new.push(file);
            }
            ids.push(id);
        }
        self.batches.0.extend(batch_id.map(|id| (id, ids.into())));
        if self.table.is_reproducible { check_sortable(self.new.len()) } else { Ok(()) }
    }

    /// Writes the entries of the collected files, sorted by key: a checkpoint changes the order of
    /// the log's files, but not a reproducible snapshot id.
    fn write_entries(&mut self, cancel: &Cancel) -> Result<(), Error> {
        let files = &self.files.until(cancel);
        let job =
            Job { files: &self.live.until(cancel), table: &self.table, options: &self.options };
        let mut new = std::mem::take(&mut self.new);
        new.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        for new in new.chunks(AT_ONCE) {
            let described = describe(files, job.table, new, &job.options.replacements)?;
            if !job.table.is_reproducible {
                // Manifests have the bounds of these files, so they take their encryption.
                let keys = Vec::from_iter(new.iter().map(|file| file.key.clone()));
                let source = files.wait(files.store.encryption_of(&files.table.bucket, &keys));
                job.options.store.add_source(source.map_err(explain_store)?);
            }
            for (file, (facts, mut kind)) in new.iter().zip(described) {
                if job.table.is_reproducible {
                    // These manifests are never reused, and all releases must generate the same bytes.
                    self.hidden.merge(&kind.hidden)?;
                    kind.hidden = Arc::default();
                }
                self.manifests.add(job, &facts, &file.partition, &kind)?;
            }
        }
        Ok(())
    }

    fn finish(mut self, cancel: &Cancel) -> Result<ConvertedFiles, Error> {
        self.write_entries(cancel)?;
        let Self { live, table, options, mut manifests, unseen, batches, mut hidden, .. } = self;
        let job = Job { files: &live.until(cancel), table: &table, options: &options };
        let reused = reuse_manifests(job, &mut manifests, unseen)?;
        let (list, manifests) = manifests.finish(job, reused)?;
        for own in manifests.iter().filter_map(|manifest| manifest.contents.hidden.as_ref()) {
            hidden.merge(own)?;
        }
        let mapping = hidden.extend_mapping(&table.names)?;
        // The names of removed files are no reason to refuse a version.
        let history_mapping = options.earlier.name_mapping.as_ref().and_then(|earlier| {
            hidden.add_mapping(earlier).ok()?;
            hidden.extend_mapping(&table.names).ok().filter(|all| *all != mapping)
        });
        let totals = Totals::of(&manifests);
        let mut metadata = metadata(&table, &options.location, &list, totals)?;
        metadata["properties"][NAME_MAPPING] = mapping.into();
        Ok(ConvertedFiles {
            metadata,
            history_mapping,
            manifests,
            batches: Arc::new(batches),
            has_vague_times: totals.has_vague_times,
        })
    }
}
