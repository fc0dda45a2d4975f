//! Selects the data files whose deletes are converted, and the delete files that then leave the table.

use super::Converted;
use crate::PartitionTuple;
use crate::iceberg_rewrite::deleted::target_of;
use crate::iceberg_rewrite::survey::{FILES_MAX, begin, skip_reason, target};
use crate::iceberg_rewrite::{RewriteMode, Survey, SurveyedFile};
use lakeport_iceberg_format::{DataFile, Entry, ManifestReader, TableMetadata};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Applicable, DeleteFile, Files, explain};
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// Position delete files are merged when a data file or a partition has so many. Each costs every
/// reader a request, and each merge writes all earlier positions again.
const POSITION_FILES_MIN: usize = 5;

/// No more data files get a delete file of their own, which keeps a table well below the number of
/// delete files that sharing and compaction can read.
const FILES_WITH_DELETES_MAX: usize = 300_000;

/// Limits of a batch, whose bitmaps are in memory together: 32 MiB at one bit for each row.
const BATCH_FILES_MAX: usize = 1_000;
const BATCH_ROWS_MAX: u64 = 1 << 28;

/// Identifies a delete file, or one of the deletion vectors in a Puffin file.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DeleteId {
    uri: Box<str>,
    /// The data file of a deletion vector.
    vector_of: Option<Box<str>>,
    sequence_number: i64,
}

/// The delete files of a table's `main` branch, and the data files that they apply to.
pub struct DeleteSurvey {
    /// Its files are those whose deletes are due for conversion.
    pub data: Arc<Survey>,
    /// The partition of each of those files.
    pub(super) partitions: Vec<PartitionTuple>,
    /// Paths that have several live entries. A position delete could not tell them apart.
    pub(super) duplicates: HashSet<Box<str>>,
    /// The deletes that all other data files need.
    needed: DeleteSet,
}

/// What a conversion does to the delete files of the surveyed snapshot.
#[derive(Debug, Default)]
pub struct DeleteChanges {
    /// Those that no data file needs afterwards.
    pub removed: HashSet<DeleteId>,
    /// Those that the new files were made from, which must still be in the table.
    pub sources: HashSet<DeleteId>,
    pub n_equality_files_left: u64,
}

/// Entries of one survey's delete index, by their addresses.
#[derive(Clone, Default)]
struct DeleteSet(HashSet<usize>);

impl DeleteSet {
    fn add(&mut self, deletes: &Applicable) {
        let all = deletes.vector.iter().chain(&deletes.positions).chain(&deletes.equalities);
        self.0.extend(all.map(|file| Arc::as_ptr(file).addr()));
    }

    fn has(&self, file: &Arc<DeleteFile>) -> bool {
        self.0.contains(&Arc::as_ptr(file).addr())
    }
}

impl DeleteId {
    pub fn of(entry: &Entry<'_>) -> Self {
        let DataFile { path, vector, referenced_data_file, .. } = &entry.file;
        Self {
            uri: (*path).into(),
            vector_of: vector.and(*referenced_data_file).map(Into::into),
            sequence_number: entry.sequence_number,
        }
    }
}

pub(super) fn survey(
    files: &Files,
    table: Arc<TableMetadata>,
) -> Result<Option<DeleteSurvey>, Error> {
    let Some((mut data, mut manifests)) = begin(files, table, RewriteMode::Compact)? else {
        return Ok(None);
    };
    manifests.retain(|one| !data.deletes.is_empty() && !one.has_deletes && !one.is_empty());
    let mut partitions = Vec::new();
    let mut needed = DeleteSet::default();
    let hasher = RandomState::new();
    let mut paths = HashSet::new();
    let mut duplicates = HashSet::new();
    let mut n_with_deletes = data.deletes.vectors.len() + data.deletes.by_path.len();
    for manifest in &manifests {
        let explain = |error| explain(&manifest.path, error);
        let path: Arc<str> = manifest.path.as_str().into();
        let mut reader = ManifestReader::open(files.open(&path)?, manifest).map_err(explain)?;
        let spec_id = reader.spec_id();
        let avro_type: Arc<str> = reader.partition_type().map_err(explain)?.into();
        while let Some(entry) = reader.next_entry().map_err(explain)? {
            let file = &entry.file;
            if !entry.is_live() {
                continue;
            }
            if !paths.insert(hasher.hash_one(file.path)) {
                duplicates.insert(Box::from(file.path));
            }
            let scope = (spec_id, file.partition().map_err(explain)?);
            let mut deletes = data.deletes.of(&target(file, entry.sequence_number, &scope))?;
            deletes.equalities.retain(|values| values.may_match(file, &data.columns));
            let n_own = data.deletes.by_path.get(file.path).map(Vec::len);
            let n_shared = data.deletes.by_partition.get(&scope).map(|all| all.positions.len());
            let has_many = n_own.max(n_shared) >= Some(POSITION_FILES_MIN);
            let is_first = n_own.is_none() && deletes.vector.is_none();
            let is_due = (!deletes.equalities.is_empty()
                || has_many && !deletes.positions.is_empty())
                && !(is_first && n_with_deletes >= FILES_WITH_DELETES_MAX)
                && skip_reason(files, file).is_none();
            if !is_due || data.files.len() == FILES_MAX {
                data.has_more |= is_due;
                needed.add(&deletes);
                continue;
            }
            n_with_deletes += usize::from(is_first);
            partitions.push(PartitionTuple::of(file, scope.clone(), &avro_type));
            data.files.push(SurveyedFile::of(&entry, scope, &path, true));
        }
    }
    Ok(Some(DeleteSurvey { data: Arc::new(data), partitions, duplicates, needed }))
}

impl DeleteSurvey {
    /// Returns batches of indexes into the survey's files. The batches of one inner list share
    /// delete files, which can be removed only after all of them: they are a partition, or the
    /// whole table if it has global deletes. Those with the oldest deletes come first.
    pub fn batches(&self) -> Vec<Vec<Vec<usize>>> {
        let files = &self.data.files;
        let scope = |at: &usize| (files[*at].spec_id, &files[*at].partition);
        let mut all: Vec<usize> = (0..files.len()).collect();
        all.sort_by_key(scope);
        let is_global = !self.data.deletes.everywhere.is_empty();
        let mut lists: Vec<_> = all.chunk_by(|a, b| is_global || scope(a) == scope(b)).collect();
        lists.sort_by_cached_key(|list| {
            let (spec_id, partition) = scope(&list[0]);
            let deletes = self.data.deletes.by_partition.get(&(spec_id, partition.clone()));
            deletes.and_then(|all| all.equalities.iter().map(|file| file.sequence_number).min())
        });
        let split = |list: &[usize]| {
            let mut batches = Vec::<Vec<usize>>::new();
            let mut n_rows = 0_u64;
            for at in list {
                n_rows = n_rows.saturating_add(files[*at].n_records);
                match batches.last_mut() {
                    Some(last) if last.len() < BATCH_FILES_MAX && n_rows <= BATCH_ROWS_MAX => {
                        last.push(*at);
                    }
                    _ => {
                        batches.push(vec![*at]);
                        n_rows = files[*at].n_records;
                    }
                }
            }
            batches
        };
        lists.into_iter().map(split).collect()
    }

    /// Returns the deletes that apply to this file alone, if that is a single file or vector.
    pub(super) fn own_deletes(&self, at: usize) -> Result<Applicable, Error> {
        let file = &self.data.files[at];
        let index = &self.data.deletes;
        let mut deletes = index.of(&target_of(file))?;
        let own = index.by_path.get(&file.uri).map(Vec::as_slice);
        deletes.positions.retain(|one| matches!(own, Some([only]) if Arc::ptr_eq(only, one)));
        deletes.equalities.clear();
        Ok(deletes)
    }

    /// Returns the effect of committing `converted`, with the new deletes of only the `replaced`
    /// files. Blocks.
    pub fn changes(
        &self,
        converted: &Converted,
        replaced: &HashSet<usize>,
    ) -> Result<DeleteChanges, Error> {
        let index = &self.data.deletes;
        let mut needed = self.needed.clone();
        let mut sources = DeleteSet::default();
        for (at, file) in self.data.files.iter().enumerate() {
            if replaced.contains(&at) {
                sources.add(&index.of(&target_of(file))?);
            } else if converted.unchanged.contains(&at) {
                needed.add(&self.own_deletes(at)?);
            } else {
                needed.add(&index.of(&target_of(file))?);
            }
        }
        let shared = index.by_partition.values();
        let shared = shared.flat_map(|all| all.positions.iter().chain(&all.equalities));
        let files = index.by_path.values().flatten().chain(shared).chain(&index.everywhere);
        let vectors = index.vectors.iter().map(|(data, vector)| (vector, Some(data.clone())));
        let mut changes = DeleteChanges::default();
        let mut kept = HashSet::new();
        for (file, vector_of) in files.map(|file| (file, None)).chain(vectors) {
            let uri = file.uri.clone();
            let sequence_number = file.sequence_number;
            let id = DeleteId { uri, vector_of, sequence_number };
            if sources.has(file) {
                changes.sources.insert(id.clone());
            }
            if needed.has(file) {
                changes.n_equality_files_left += u64::from(!file.columns.is_empty());
                kept.insert(id);
            } else {
                changes.removed.insert(id);
            }
        }
        // One file may be listed for several partitions.
        changes.removed.retain(|id| !kept.contains(id));
        Ok(changes)
    }
}
