//! Scans the files of a Delta table, and writes its Iceberg manifests.

use super::footer::{AT_ONCE, DataFile, Described, read_footers};
use super::hidden::HiddenColumns;
use super::manifests::{Manifests, for_each_earlier};
use super::metadata::metadata;
use super::table::{ConversionOptions, ConvertedFiles, ConvertedTable, NameOfFile, digest, number};
use crate::replacements::{Form, Replacement, Replacements};
use futures::future::BoxFuture;
use lakeport_iceberg_format::NewDataFile;
use lakeport_table_read::low_level::{Cancel, Files, NAME_MAPPING, SHOW_DEADLINE, explain_store};
use lakeport_table_read::{ColumnMapping, Error, FileBatch, FileRow, TableReader, TableSnapshot};
use lakeport_table_write::iceberg_schema::stored_entry;
use std::collections::HashSet;
use std::sync::Arc;

/// A hash of the URI and size of a file.
type FileHash = [u8; 16];

/// The most files whose entries are reused, which take about 60 MB. The footers of others are read again.
const KNOWN_MAX: usize = 2_000_000;

/// Files that are sorted in memory. Their manifests must fit there too, which is the lower limit.
const SORTED_MAX: usize = 500_000;

/// Writes Iceberg metadata for a version of a Delta table. `table` is [`ConvertedTable::of`] that
/// version. Dropping the call stops the work; nothing references what was written by then. Fails
/// with [`Error::Unsupported`] if a reader would find other rows than those of the table.
pub fn write_iceberg_metadata<'a>(
    reader: &'a TableReader,
    snapshot: &Arc<TableSnapshot>,
    mut table: ConvertedTable,
    options: ConversionOptions,
) -> BoxFuture<'a, Result<ConvertedFiles, Error>> {
    if !table.is_reproducible {
        // The order of its files depends on which earlier conversion is reused.
        let id = digest(&[&table.head, &options.id.to_string()]);
        table.snapshot_id = (number(&id) >> 1).cast_signed();
    }
    let files = reader.files_in(snapshot.table.clone());
    let snapshot = Arc::clone(snapshot);
    let work =
        move |cancel: &Cancel| convert(&files.until(cancel), &snapshot, &table, &options, cancel);
    Box::pin(reader.run_blocking(SHOW_DEADLINE, work))
}

fn convert(
    files: &Files,
    snapshot: &TableSnapshot,
    table: &ConvertedTable,
    options: &ConversionOptions,
    cancel: &Cancel,
) -> Result<ConvertedFiles, Error> {
    let mut walk = Walk {
        files,
        table,
        options,
        manifests: Manifests::new(files, table, options),
        known: known(files, options),
        kept: HashSet::new(),
        new: Vec::new(),
        hidden: HiddenColumns::announced(snapshot, &table.columns)?,
    };
    if let Some(mapping) = &options.earlier_mapping {
        walk.hidden.add_mapping(mapping)?;
    }
    snapshot.scan_files(cancel, |batch| walk.add(batch))?;
    walk.new.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    walk.add_new()?;
    if let Some(earlier) = options.earlier.as_deref().filter(|_| !walk.kept.is_empty()) {
        for_each_earlier(files, earlier, |entry, is_vague| {
            let file = &entry.file;
            if walk.kept.remove(&hash(file.path, file.size)) {
                walk.manifests.keep(entry, is_vague)
            } else {
                Ok(())
            }
        })?;
    }
    if !walk.kept.is_empty() {
        let what = "manifests of an earlier version have changed".to_owned();
        return Err(Error::invalid_metadata(what));
    }
    let (list, totals) = walk.manifests.finish()?;
    let mut metadata = metadata(table, &options.location, &list, totals)?;
    metadata["properties"][NAME_MAPPING] = walk.hidden.extend_mapping(&table.names)?.into();
    Ok(ConvertedFiles { metadata, has_vague_times: totals.has_vague_times })
}

fn hash(uri: &str, size: u64) -> FileHash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&size.to_be_bytes());
    hasher.update(uri.as_bytes());
    let mut hash = FileHash::default();
    hash.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    hash
}

/// Returns the files of the earlier conversion, or none if its manifests can't be read.
fn known(files: &Files, options: &ConversionOptions) -> HashSet<FileHash> {
    let mut known = HashSet::new();
    let Some(earlier) = &options.earlier else {
        return known;
    };
    let seen = for_each_earlier(files, earlier, |entry, _| {
        if known.len() < KNOWN_MAX {
            known.insert(hash(entry.file.path, entry.file.size));
        }
        Ok(())
    });
    match seen {
        Ok(()) => known,
        Err(error) => {
            tracing::info!(%error, earlier, "cannot reuse the Iceberg metadata of an earlier version");
            HashSet::new()
        }
    }
}

struct Walk<'a> {
    files: &'a Files,
    table: &'a ConvertedTable,
    options: &'a ConversionOptions,
    manifests: Manifests<'a>,
    /// The files of the earlier conversion.
    known: HashSet<FileHash>,
    /// The files whose entries are reused.
    kept: HashSet<FileHash>,
    /// Files whose footers have yet to be read.
    new: Vec<NewFile<'a>>,
    hidden: HiddenColumns,
}

/// Finds the URI under which clients read each data file.
#[derive(Clone, Copy)]
pub(crate) struct FileNames<'a> {
    pub(crate) name_of: &'a NameOfFile,
    pub(crate) replacements: &'a Replacements,
    /// The location of the converted table.
    pub(crate) location: &'a str,
}

/// A file that no earlier version had.
pub(super) struct NewFile<'a> {
    key: String,
    size: u64,
    /// The URI of the file or of its replacement.
    uri: String,
    replacement: Option<&'a Replacement>,
    pub(super) partition: Vec<u8>,
}

impl<'a> NewFile<'a> {
    /// Returns `None` for a file whose rows are all deleted.
    pub(super) fn of(
        files: &Files,
        table: &ConvertedTable,
        names: FileNames<'a>,
        row: &FileRow<'_>,
    ) -> Result<Option<Self>, Error> {
        let unsupported = |what: &str| Error::Unsupported { what: what.to_owned() };
        let key = files.table.resolve(row.path())?;
        let replacement = match names.replacements.form_of(&key) {
            Form::Omitted => return Ok(None),
            Form::Replaced(replacement) => Some(replacement),
            Form::Stored if row.deletion_vector().is_none() => None,
            Form::Stored => {
                return Err(unsupported("some of its rows are deleted by deletion vectors"));
            }
        };
        let uri = replacement.map(|one| one.uri(names.location)).or_else(|| (names.name_of)(&key));
        let uri = uri.ok_or_else(|| unsupported("the names of some files are too long"))?;
        let partition = table.partitions.of_file(row)?;
        Ok(Some(Self { key, size: row.size(), uri, replacement, partition }))
    }

    fn served_size(&self) -> u64 {
        self.replacement.map_or(self.size, |replacement| replacement.size)
    }

    /// Builds its manifest entry. A replacement has the Parquet types of the described file.
    fn entry(&self, stored: Described) -> Result<NewDataFile, Error> {
        let path = self.uri.clone();
        let Some(replacement) = self.replacement else {
            return Ok(NewDataFile { path, ..stored.entry });
        };
        if let Some(stats) = replacement.stats()? {
            return Ok(stored_entry(path, replacement.size, &stats, stored.measured));
        }
        let size = i64::try_from(replacement.size).unwrap_or(i64::MAX);
        Ok(NewDataFile { path, size, split_offsets: Vec::new(), ..stored.entry })
    }
}

/// Reads the footers of up to [`AT_ONCE`] files. Returns the manifest entry of each, and whether it
/// has vague times. Their hidden columns are added to `hidden`.
pub(super) fn describe(
    files: &Files,
    table: &ConvertedTable,
    new: &[NewFile<'_>],
    replacements: &Replacements,
    hidden: &mut HiddenColumns,
) -> Result<Vec<(NewDataFile, bool)>, Error> {
    let wanted = new.iter().map(|file| DataFile {
        key: file.key.clone(),
        size: file.size,
        is_replaced: file.replacement.is_some(),
    });
    let stored = read_footers(files, table, wanted.collect(), hidden)?;
    let described = new.iter().zip(stored).map(|(file, stored)| {
        let needs = file.replacement.map(|_| replacements.needs).unwrap_or_default();
        let gains_columns = needs.ignores_partition_values && !file.partition.is_empty();
        if gains_columns && table.mapping == ColumnMapping::None && stored.has_ids {
            let what = "its files have field ids, and its partition columns have none".to_owned();
            return Err(Error::Unsupported { what });
        }
        let is_vague = stored.has_vague_times || stored.has_int96 && !needs.misreads_int96_zone;
        Ok((file.entry(stored)?, is_vague))
    });
    described.collect()
}

impl Walk<'_> {
    fn add(&mut self, batch: &FileBatch) -> Result<(), Error> {
        let ConversionOptions { name_of, replacements, location, .. } = self.options;
        let names = FileNames { name_of, replacements, location };
        for row in batch.rows() {
            let Some(file) = NewFile::of(self.files, self.table, names, &row)? else {
                continue;
            };
            let hash = hash(&file.uri, file.served_size());
            if self.known.contains(&hash) {
                self.kept.insert(hash);
            } else {
                self.new.push(file);
            }
        }
        // A checkpoint changes the order of the log's files, but not a reproducible snapshot id.
        let is_sorted = self.table.is_reproducible;
        if is_sorted && self.new.len() > SORTED_MAX {
            let what = format!("it has more than {SORTED_MAX} files, and is converted in memory");
            return Err(Error::Unsupported { what });
        }
        if is_sorted { Ok(()) } else { self.add_new() }
    }

    fn add_new(&mut self) -> Result<(), Error> {
        for new in std::mem::take(&mut self.new).chunks(AT_ONCE) {
            let described = describe(
                self.files,
                self.table,
                new,
                &self.options.replacements,
                &mut self.hidden,
            )?;
            // Manifests have the bounds of these files, so they take their encryption.
            let bucket = &self.files.table.bucket;
            let uris = new.iter().map(|file| format!("s3://{bucket}/{}", file.key));
            let uris: Vec<String> = uris.collect();
            let uris: Vec<&str> = uris.iter().map(String::as_str).collect();
            let inherited = self.files.wait(self.options.store.inherit(&uris));
            inherited.map_err(explain_store)?;
            for (file, (facts, is_vague)) in new.iter().zip(described) {
                self.manifests.add(&facts, &file.partition, is_vague)?;
            }
        }
        Ok(())
    }
}
