//! Compares the files of a Delta table with an earlier conversion, and writes its Iceberg manifests.

use super::contents::FileSet;
use super::footer::AT_ONCE;
use super::hidden::HiddenColumns;
use super::manifests::{Job, Manifests, Totals};
use super::metadata::metadata;
use super::new_files::{FileNames, NewFile, describe};
use super::reuse::{KeptEntries, KeptFile, reuse_manifests};
use super::table::{ConversionOptions, ConvertedFiles, ConvertedTable, digest, number};
use futures::future::BoxFuture;
use lakeport_catalog::protocol;
use lakeport_table_read::low_level::{Cancel, Files, NAME_MAPPING, SHOW_DEADLINE, explain_store};
use lakeport_table_read::{Error, FileBatch, TableReader, TableSnapshot};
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
    let source = Arc::clone(snapshot);
    let begin = move |_: &Cancel| Walk::new(files, &source, table, options).map(Box::new);
    Box::pin(async move {
        let began = Instant::now();
        let time_left = || SHOW_DEADLINE.saturating_sub(began.elapsed());
        let mut walk = reader.run_blocking(time_left(), begin).await?;
        // A scan takes a thread of the reader too, so no thread is held while it is awaited.
        let mut batches = reader.files(snapshot).await?;
        while let Some(batch) = batches.next().await.transpose()? {
            walk.add(&batch)?;
            if walk.new.len() >= NEW_MAX && !walk.table.is_reproducible {
                let write = move |cancel: &Cancel| walk.write_entries(cancel).map(|()| walk);
                walk = reader.run_blocking(time_left(), write).await?;
            }
        }
        reader.run_blocking(time_left(), move |cancel: &Cancel| walk.finish(cancel)).await
    })
}

struct Walk {
    files: Files,
    table: ConvertedTable,
    options: ConversionOptions,
    manifests: Manifests,
    /// The files of the earlier conversion that have not been found in this version.
    unseen: FileSet,
    /// The files that have been found, if the conversion is reproducible and so copies all entries.
    kept: Vec<KeptFile>,
    /// The files whose footers have yet to be read.
    new: Vec<NewFile>,
    hidden: HiddenColumns,
}

impl Walk {
    fn new(
        files: Files,
        snapshot: &TableSnapshot,
        table: ConvertedTable,
        options: ConversionOptions,
    ) -> Result<Self, Error> {
        let mut hidden = HiddenColumns::announced(snapshot, &table.columns)?;
        if let Some(mapping) = &options.earlier.name_mapping {
            hidden.add_mapping(mapping)?;
        }
        Ok(Self {
            manifests: Manifests::default(),
            unseen: FileSet::of(&options.earlier.manifests),
            kept: Vec::new(),
            new: Vec::new(),
            files,
            table,
            options,
            hidden,
        })
    }

    fn add(&mut self, batch: &FileBatch) -> Result<(), Error> {
        let ConversionOptions { name_of, replacements, location, earlier, .. } = &self.options;
        let names = FileNames { name_of, replacements, location };
        for row in batch.rows() {
            let Some(file) = NewFile::of(&self.files, &self.table, names, &row)? else {
                continue;
            };
            let id = file.id();
            let is_overwritten = !earlier.overwritten.is_empty()
                && earlier.overwritten.contains(&protocol::name_of(&file.key));
            let known = if is_overwritten { None } else { self.unseen.take(id) };
            match known {
                Some(is_vague) if self.table.is_reproducible => {
                    self.kept.push(KeptFile { key: file.key, id, is_vague });
                }
                Some(_) => {}
                None => self.new.push(file),
            }
        }
        if self.table.is_reproducible && self.new.len() + self.kept.len() > SORTED_MAX {
            let what = format!("it has more than {SORTED_MAX} files, and is converted in memory");
            return Err(Error::Unsupported { what });
        }
        Ok(())
    }

    /// Writes the entries of the collected files, sorted by key: a checkpoint changes the order of
    /// the log's files, but not a reproducible snapshot id.
    fn write_entries(&mut self, cancel: &Cancel) -> Result<(), Error> {
        let files = &self.files.until(cancel);
        let job = Job { files, table: &self.table, options: &self.options };
        let mut kept = KeptEntries::new(job, std::mem::take(&mut self.kept));
        let mut new = std::mem::take(&mut self.new);
        new.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        for new in new.chunks(AT_ONCE) {
            let replacements = &job.options.replacements;
            let described = describe(files, job.table, new, replacements, &mut self.hidden)?;
            // Manifests have the bounds of these files, so they take their encryption.
            let bucket = &files.table.bucket;
            let uris = new.iter().map(|file| format!("s3://{bucket}/{}", file.key));
            let uris: Vec<String> = uris.collect();
            let uris: Vec<&str> = uris.iter().map(String::as_str).collect();
            files.wait(job.options.store.inherit(&uris)).map_err(explain_store)?;
            for (file, (facts, is_vague)) in new.iter().zip(described) {
                kept.copy_before(Some(&file.key), &mut self.manifests)?;
                self.manifests.add(job, &facts, &file.partition, is_vague)?;
            }
        }
        kept.copy_before(None, &mut self.manifests)
    }

    fn finish(mut self, cancel: &Cancel) -> Result<ConvertedFiles, Error> {
        self.write_entries(cancel)?;
        let Self { files, table, options, mut manifests, unseen, hidden, .. } = self;
        let files = files.until(cancel);
        let job = Job { files: &files, table: &table, options: &options };
        let reused = if table.is_reproducible {
            Vec::new()
        } else {
            reuse_manifests(job, &mut manifests, unseen)?
        };
        let (list, manifests) = manifests.finish(job, reused)?;
        let totals = Totals::of(&manifests);
        let mut metadata = metadata(&table, &options.location, &list, totals)?;
        metadata["properties"][NAME_MAPPING] = hidden.extend_mapping(&table.names)?.into();
        Ok(ConvertedFiles { metadata, manifests, has_vague_times: totals.has_vague_times })
    }
}
