//! Which deletes apply to which data file.

use super::equality::KeyColumn;
use super::file_schema::digest;
use super::files::{Files, explain};
use crate::error::Error;
use crate::limits::DELETE_FILES_MAX;
use lakeport_iceberg_format::{
    DataFile, DeletedAs, Entry, FileContent, ManifestFile, ManifestReader, PartitionKey, SimpleType,
};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The column that names data files in files of positions.
const PATH_COLUMN: i32 = 2_147_483_546;
/// Most bytes of the paths, partitions and bounds of a snapshot's delete files, whose manifests are compressed.
const ENTRIES_BYTES_MAX: usize = DELETE_FILES_MAX * 768;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub struct DeleteFile {
    /// Names the set of only this file. Workers don't get it.
    #[serde(skip)]
    pub(super) id: SetId,
    pub uri: Box<str>,
    pub(crate) size: u64,
    pub sequence_number: i64,
    /// What it deletes, at most.
    pub n_records: u64,
    pub(crate) vector: Option<DeletedAs>,
    /// Columns that are compared, for equality deletes.
    pub columns: BTreeSet<i32>,
    ranges: Vec<Range>,
    scope: Scope,
    is_global: bool,
}

/// Names a set of delete files, whatever their order: the sum of their digests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct SetId(u128);

impl SetId {
    /// The sets must be disjoint.
    pub(super) fn union(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }
}

pub(super) fn set_id<'a>(files: impl IntoIterator<Item = &'a Arc<DeleteFile>>) -> SetId {
    files.into_iter().fold(SetId::default(), |id, file| id.union(file.id))
}

/// Whether a delete manifest can apply to data files whose lowest sequence number is `oldest`. Deletes apply to no file that
/// is younger than they are, and zero is also a missing sequence number.
pub(super) fn may_apply(manifest: &ManifestFile, oldest: i64) -> bool {
    manifest.sequence_number == 0 || manifest.sequence_number >= oldest
}

/// What a column of a delete file holds.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Range {
    column: i32,
    /// `None` when that is not known.
    has_nulls: Option<bool>,
    bounds: Option<Bounds>,
}

/// The least value and the greatest one, or what is beyond them.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Bounds {
    low: Box<[u8]>,
    high: Box<[u8]>,
}

/// A data file, as far as deletes look at it.
pub struct DeleteTarget<'a> {
    pub uri: &'a str,
    pub size: u64,
    /// Its rows, including deleted ones.
    pub n_records: u64,
    pub sequence_number: i64,
    pub spec_id: i32,
    pub partition: PartitionKey,
}

impl<'a> DeleteTarget<'a> {
    pub(super) fn of_entry(entry: &Entry<'a>, spec_id: i32) -> Result<Self, Error> {
        let file = &entry.file;
        Ok(Self {
            uri: file.path,
            size: file.size,
            n_records: file.n_records,
            sequence_number: entry.sequence_number,
            spec_id,
            partition: file.partition().map_err(|error| explain(file.path, error))?,
        })
    }
}

#[derive(Debug, Default)]
pub struct DeleteIndex {
    /// By the data file that each refers to.
    pub vectors: HashMap<Box<str>, Arc<DeleteFile>>,
    /// Positions in a single data file.
    pub by_path: HashMap<Box<str>, Vec<Arc<DeleteFile>>>,
    /// By partition spec and partition.
    pub by_partition: HashMap<Scope, Group>,
    /// For the whole table.
    pub everywhere: Vec<Arc<DeleteFile>>,
    n_files: usize,
    /// The bytes of their paths, partitions and bounds.
    n_bytes: usize,
}

pub type Scope = (i32, PartitionKey);

/// The delete files of one partition.
#[derive(Debug, Default)]
pub struct Group {
    pub positions: Vec<Arc<DeleteFile>>,
    pub equalities: Vec<Arc<DeleteFile>>,
}

#[derive(Debug, Default)]
pub struct Applicable {
    pub vector: Option<Arc<DeleteFile>>,
    pub positions: Vec<Arc<DeleteFile>>,
    pub equalities: Vec<Arc<DeleteFile>>,
}

impl DeleteIndex {
    /// Reads all delete manifests of a snapshot. `global_specs` are those without partitions: their
    /// equality deletes are for the whole table.
    pub fn load(
        files: &Files,
        manifests: &[ManifestFile],
        global_specs: &BTreeSet<i32>,
    ) -> Result<Self, Error> {
        let mut this = Self::default();
        for manifest in manifests.iter().filter(|m| m.has_deletes && !m.is_empty()) {
            let body = files.open(&manifest.path)?;
            let explain = |error| explain(&manifest.path, error);
            let mut reader = ManifestReader::open(body, manifest).map_err(explain)?;
            let spec_id = reader.spec_id();
            while let Some(entry) = reader.next_entry().map_err(explain)? {
                if entry.is_live() {
                    let partition = entry.file.partition().map_err(explain)?;
                    this.add(&entry, (spec_id, partition), global_specs)?;
                }
            }
        }
        Ok(this)
    }

    /// Adds the delete files of later manifests, as if all had been loaded together.
    pub(super) fn append(&mut self, other: &Self) -> Result<(), Error> {
        self.count(other.n_files, other.n_bytes)?;
        for (path, vector) in &other.vectors {
            self.add_vector(path, Arc::clone(vector))?;
        }
        for (path, files) in &other.by_path {
            self.by_path.entry(path.clone()).or_default().extend_from_slice(files);
        }
        for (scope, group) in &other.by_partition {
            let own = self.by_partition.entry(scope.clone()).or_default();
            own.positions.extend_from_slice(&group.positions);
            own.equalities.extend_from_slice(&group.equalities);
        }
        self.everywhere.extend_from_slice(&other.everywhere);
        Ok(())
    }

    fn count(&mut self, n_files: usize, n_bytes: usize) -> Result<(), Error> {
        self.n_files += n_files;
        self.n_bytes += n_bytes;
        if self.n_bytes > ENTRIES_BYTES_MAX {
            let what = format!(
                "a table whose delete files have more than {ENTRIES_BYTES_MAX} bytes of paths and bounds (its owner can apply them with an engine's rewrite_data_files)"
            );
            return Err(Error::Unsupported { what });
        }
        if self.n_files > DELETE_FILES_MAX {
            let what = format!(
                "a table with more than {DELETE_FILES_MAX} delete files (its owner can apply them with an engine's rewrite_data_files)"
            );
            return Err(Error::Unsupported { what });
        }
        Ok(())
    }

    fn add_vector(&mut self, path: &str, vector: Arc<DeleteFile>) -> Result<(), Error> {
        if self.vectors.insert(path.into(), vector).is_some() {
            return Err(Error::invalid_metadata(format!("'{path}' has two deletion vectors")));
        }
        Ok(())
    }

    fn add(
        &mut self,
        entry: &Entry<'_>,
        scope: Scope,
        global_specs: &BTreeSet<i32>,
    ) -> Result<(), Error> {
        let file = &entry.file;
        if file.is_encrypted {
            return Err(Error::Inaccessible { what: "an encrypted delete file".to_owned() });
        }
        let format = file.format.to_ascii_lowercase();
        let expected = if file.vector.is_some() { "puffin" } else { "parquet" };
        if format != expected {
            let what = format!("a delete file of format {format}");
            return Err(Error::Unsupported { what });
        }
        let is_global = global_specs.contains(&scope.0);
        let deletes = Arc::new(DeleteFile::new(entry, scope.clone(), is_global));
        self.count(1, deletes.heap_bytes() + referenced(file).map_or(0, str::len))?;
        match file.content {
            FileContent::Data => {
                let what = "a delete manifest lists a data file".to_owned();
                return Err(Error::invalid_metadata(what));
            }
            FileContent::PositionDeletes => match referenced(file) {
                Some(path) if deletes.vector.is_some() => self.add_vector(path, deletes)?,
                None if deletes.vector.is_some() => {
                    let what = "a deletion vector names no data file".to_owned();
                    return Err(Error::invalid_metadata(what));
                }
                Some(path) => self.by_path.entry(path.into()).or_default().push(deletes),
                None => {
                    let group = self.by_partition.entry(scope).or_default();
                    group.positions.push(deletes);
                }
            },
            FileContent::EqualityDeletes if deletes.columns.is_empty() => {
                let what = "an equality delete file names no columns".to_owned();
                return Err(Error::invalid_metadata(what));
            }
            FileContent::EqualityDeletes if is_global => self.everywhere.push(deletes),
            FileContent::EqualityDeletes => {
                let group = self.by_partition.entry(scope).or_default();
                group.equalities.push(deletes);
            }
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.n_files == 0
    }

    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        self.n_files * 384 + self.n_bytes
    }

    /// The deletes that apply to a data file. Fails if its deletion vector is older than the file,
    /// or of another partition: what is deleted is then unknown.
    pub fn of(&self, target: &DeleteTarget<'_>) -> Result<Applicable, Error> {
        let mut found = Applicable::default();
        if self.is_empty() {
            return Ok(found);
        }
        let scope = (target.spec_id, target.partition.clone());
        let is_younger = |file: &Arc<DeleteFile>| file.sequence_number >= target.sequence_number;
        let group = self.by_partition.get(&scope);
        if let Some(vector) = self.vectors.get(target.uri) {
            if !is_younger(vector) || vector.scope != scope {
                let what =
                    format!("the deletion vector of '{}' references another file", target.uri);
                return Err(Error::invalid_metadata(what));
            }
            found.vector = Some(Arc::clone(vector));
        } else {
            let for_it = self.by_path.get(target.uri).into_iter().flatten();
            let for_it = for_it.filter(|file| is_younger(file));
            if for_it.clone().any(|file| file.scope != scope) {
                let what = format!("the deletes of '{}' belong to another partition", target.uri);
                return Err(Error::invalid_metadata(what));
            }
            let for_all = group.iter().flat_map(|group| &group.positions);
            let positions = for_all.filter(|file| is_younger(file)).chain(for_it);
            found.positions = positions.cloned().collect();
        }
        let in_group = group.iter().flat_map(|group| &group.equalities);
        let equalities = self.everywhere.iter().chain(in_group);
        let applies = |file: &&Arc<DeleteFile>| file.sequence_number > target.sequence_number;
        found.equalities = equalities.filter(applies).cloned().collect();
        Ok(found)
    }

    /// All equality deletes for the same files as this one that compare the same columns, older ones
    /// too. The youngest comes first.
    pub(crate) fn siblings(&self, file: &DeleteFile) -> Vec<Arc<DeleteFile>> {
        let all = if file.is_global {
            Some(&self.everywhere)
        } else {
            self.by_partition.get(&file.scope).map(|group| &group.equalities)
        };
        let is_same = |f: &&Arc<DeleteFile>| f.columns == file.columns;
        let mut siblings: Vec<_> = all.into_iter().flatten().filter(is_same).cloned().collect();
        siblings.sort_by_key(|file| Reverse(file.sequence_number));
        siblings
    }
}

impl DeleteFile {
    /// Whether it is for the whole table, not for one partition.
    pub fn is_global(&self) -> bool {
        self.is_global
    }

    pub(super) fn is_equality(&self) -> bool {
        !self.columns.is_empty()
    }

    /// Whether two equality delete files that apply to one data file are [siblings](DeleteIndex::siblings).
    pub(super) fn is_sibling(&self, other: &Self) -> bool {
        self.is_global == other.is_global && self.columns == other.columns
    }

    /// Whether a value of the data file may be equal to one of the delete file, in every column.
    pub fn may_match(&self, data: &DataFile<'_>, types: &HashMap<i32, KeyColumn>) -> bool {
        self.ranges.iter().all(|range| {
            // Old files lack new columns, whose values are then null or a default.
            let Some(nulls) = find(&data.null_counts, range.column) else {
                return true;
            };
            if nulls > 0 && range.has_nulls != Some(false) {
                return true;
            }
            let Some(Bounds { low, high }) = &range.bounds else {
                return true;
            };
            let kind = types.get(&range.column);
            let kind = kind.map_or(SimpleType::Other, |column| column.kind);
            // The order of these is not the same everywhere.
            if matches!(kind, SimpleType::Uuid | SimpleType::Float | SimpleType::Double) {
                return true;
            }
            let is_less = |a: &[u8], b: &[u8]| {
                let order = kind.read(a).zip(kind.read(b)).and_then(|(a, b)| a.compare(&b));
                order == Some(std::cmp::Ordering::Less)
            };
            let least = find(&data.lower_bounds, range.column);
            let greatest = find(&data.upper_bounds, range.column);
            !least.is_some_and(|least| is_less(high, least))
                && !greatest.is_some_and(|greatest| is_less(greatest, low))
        })
    }

    fn heap_bytes(&self) -> usize {
        let bounds = self.ranges.iter().filter_map(|range| range.bounds.as_ref());
        let bounds: usize = bounds.map(|bounds| bounds.low.len() + bounds.high.len()).sum();
        self.uri.len()
            + self.scope.1.as_bytes().len()
            + self.ranges.len() * size_of::<Range>()
            + bounds
    }

    fn new(entry: &Entry<'_>, scope: Scope, is_global: bool) -> Self {
        let file = &entry.file;
        let range = |column: &i32| Range {
            column: *column,
            has_nulls: find(&file.null_counts, *column).map(|nulls| nulls > 0),
            bounds: find(&file.lower_bounds, *column)
                .zip(find(&file.upper_bounds, *column))
                .map(|(low, high)| Bounds { low: low.into(), high: high.into() }),
        };
        let is_equality = file.content == FileContent::EqualityDeletes;
        let columns = file.equality_ids.iter().copied().filter(|_| is_equality);
        let columns: BTreeSet<i32> = columns.collect();
        let offset = file.vector.map(|vector| vector.offset);
        Self {
            id: SetId(u128::from_le_bytes(digest(&(file.path, offset, entry.sequence_number)))),
            uri: file.path.into(),
            size: file.size,
            sequence_number: entry.sequence_number,
            n_records: file.n_records,
            vector: file.vector,
            ranges: columns.iter().map(range).collect(),
            columns,
            scope,
            is_global,
        }
    }
}

/// The only data file that a file of positions is about: named, or the least and the greatest of all
/// that it names.
fn referenced<'a>(file: &DataFile<'a>) -> Option<&'a str> {
    if file.referenced_data_file.is_some() {
        return file.referenced_data_file;
    }
    let low = find(&file.lower_bounds, PATH_COLUMN)?;
    let high = find(&file.upper_bounds, PATH_COLUMN)?;
    std::str::from_utf8(low).ok().filter(|_| low == high)
}

fn find<T: Copy>(list: &[(i32, T)], id: i32) -> Option<T> {
    let found = list.iter().find(|(column, _)| *column == id);
    found.map(|(_, value)| *value)
}
