//! Rows of a scan, read where the kernel's columns lie.

use crate::error::Error;
use arrow::array::{
    Array, AsArray, BooleanArray, Int32Array, Int64Array, MapArray, RecordBatch, StringArray,
    StructArray,
};
use arrow::buffer::NullBuffer;
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Int32Type, Int64Type};

/// Some files of a table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct FileBatch {
    pub(super) path: StringArray,
    pub(super) size: Int64Array,
    pub(super) modified: Int64Array,
    pub(super) stats: StringArray,
    pub(super) vectors: Option<Vectors>,
    pub(super) partition_values: Option<StringMap>,
    pub(super) tags: Option<StringMap>,
    pub(super) base_row_id: Int64Array,
    pub(super) default_row_commit_version: Int64Array,
    pub(super) clustering_provider: StringArray,
    /// For the files of a view, the paths of the table's files that they stand for.
    pub(super) sources: Option<StringArray>,
    pub(super) bytes: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Vectors {
    /// Which files have none.
    pub(super) missing: Option<NullBuffer>,
    /// Whether their paths are those of virtual ones. A log can't say so.
    pub(super) are_virtual: bool,
    pub(super) storage: StringArray,
    pub(super) path: StringArray,
    pub(super) offset: Int32Array,
    pub(super) size: Int32Array,
    pub(super) cardinality: Int64Array,
}

#[derive(Clone, Debug)]
pub(super) struct StringMap {
    map: MapArray,
    keys: StringArray,
    values: StringArray,
}

/// A deletion vector as the log describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletionVector<'a> {
    /// Whether the path is that of a [`crate::VirtualVector`], whatever the storage type.
    pub is_virtual: bool,
    /// `u`, `p` or `i`.
    pub storage_type: &'a str,
    /// What it means depends on the storage type.
    pub path_or_inline: &'a str,
    /// Where it begins in its file.
    pub offset: Option<i32>,
    pub size_in_bytes: i32,
    /// Rows deleted.
    pub cardinality: i64,
}

#[derive(Clone, Copy)]
pub struct FileRow<'a> {
    batch: &'a FileBatch,
    row: usize,
}

pub(super) fn column<'a>(of: &'a StructArray, name: &'static str) -> Result<&'a dyn Array, Error> {
    let found = of.column_by_name(name);
    found.map(AsRef::as_ref).ok_or_else(|| unexpected(name))
}

pub(super) fn unexpected(name: &str) -> Error {
    Error::Internal { what: format!("the scan has no column '{name}' of the right type") }
}

pub(super) fn strings(of: &StructArray, name: &'static str) -> Result<StringArray, Error> {
    let array = column(of, name)?.as_string_opt::<i32>();
    array.cloned().ok_or_else(|| unexpected(name))
}

pub(super) fn longs(of: &StructArray, name: &'static str) -> Result<Int64Array, Error> {
    let array = column(of, name)?.as_primitive_opt::<Int64Type>();
    array.cloned().ok_or_else(|| unexpected(name))
}

fn ints(of: &StructArray, name: &'static str) -> Result<Int32Array, Error> {
    let array = column(of, name)?.as_primitive_opt::<Int32Type>();
    array.cloned().ok_or_else(|| unexpected(name))
}

fn string_map(of: &StructArray, name: &'static str) -> Result<StringMap, Error> {
    let map = column(of, name)?.as_map_opt();
    map.and_then(StringMap::new).ok_or_else(|| unexpected(name))
}

impl StringMap {
    /// `None` unless keys and values are strings.
    pub(super) fn new(map: &MapArray) -> Option<Self> {
        Some(Self {
            keys: map.keys().as_string_opt::<i32>()?.clone(),
            values: map.values().as_string_opt::<i32>()?.clone(),
            map: map.clone(),
        })
    }

    fn row(&self, row: usize) -> impl Iterator<Item = (&str, Option<&str>)> {
        let offsets = self.map.value_offsets();
        let is_null = self.map.is_null(row);
        let at = |n: usize| {
            if is_null { 0 } else { usize::try_from(offsets[n]).unwrap_or(0) }
        };
        (at(row)..at(row + 1)).map(|n| {
            let value = (!self.values.is_null(n)).then(|| self.values.value(n));
            (self.keys.value(n), value)
        })
    }
}

impl FileBatch {
    /// The selected rows of a batch of the kernel's scan.
    pub(crate) fn new(batch: &RecordBatch, selected: Option<Vec<bool>>) -> Result<Self, Error> {
        let filtered;
        let batch = match selected {
            Some(selected) if !selected.iter().all(|s| *s) => {
                let failed = |e: arrow::error::ArrowError| Error::Internal { what: e.to_string() };
                filtered =
                    filter_record_batch(batch, &BooleanArray::from(selected)).map_err(failed)?;
                &filtered
            }
            _ => batch,
        };
        let bytes = batch.get_array_memory_size();
        let all = StructArray::from(batch.clone());
        let constants = column(&all, "fileConstantValues")?;
        let constants =
            constants.as_struct_opt().ok_or_else(|| unexpected("fileConstantValues"))?;
        Self::of_columns(&all, constants, bytes)?.checked()
    }

    /// A scan keeps some of the columns apart, as constants of their files.
    pub(super) fn of_columns(
        files: &StructArray,
        constants: &StructArray,
        bytes: usize,
    ) -> Result<Self, Error> {
        let vectors = column(files, "deletionVector")?.as_struct_opt();
        let vectors = vectors.ok_or_else(|| unexpected("deletionVector"))?;
        let has_vectors = vectors.null_count() < vectors.len();
        Ok(Self {
            path: strings(files, "path")?,
            size: longs(files, "size")?,
            modified: longs(files, "modificationTime")?,
            stats: strings(files, "stats")?,
            vectors: has_vectors.then(|| Vectors::new(vectors)).transpose()?,
            partition_values: Some(string_map(constants, "partitionValues")?),
            tags: Some(string_map(constants, "tags")?).filter(|t| t.map.null_count() < t.map.len()),
            base_row_id: longs(constants, "baseRowId")?,
            default_row_commit_version: longs(constants, "defaultRowCommitVersion")?,
            clustering_provider: strings(constants, "clusteringProvider")?,
            sources: None,
            bytes,
        })
    }

    /// Refuses files that nobody could find or read.
    pub(super) fn checked(self) -> Result<Self, Error> {
        let is_whole = (0..self.len())
            .all(|n| !self.path.is_null(n) && self.size.is_valid(n) && self.size.value(n) >= 0);
        if !is_whole {
            let what = "a file without a path or a size".to_owned();
            return Err(Error::InvalidLog { what });
        }
        Ok(self)
    }

    pub fn len(&self) -> usize {
        self.path.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn rows(&self) -> impl Iterator<Item = FileRow<'_>> {
        (0..self.len()).map(|row| self.row(row))
    }

    /// One of the files, counted from 0. There must be so many.
    pub fn row(&self, row: usize) -> FileRow<'_> {
        FileRow { batch: self, row }
    }

    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }
}

impl Vectors {
    fn new(of: &StructArray) -> Result<Self, Error> {
        Ok(Self {
            storage: strings(of, "storageType")?,
            path: strings(of, "pathOrInlineDv")?,
            offset: ints(of, "offset")?,
            size: ints(of, "sizeInBytes")?,
            cardinality: longs(of, "cardinality")?,
            missing: of.nulls().cloned(),
            are_virtual: false,
        })
    }
}

fn text(of: &StringArray, row: usize) -> Option<&str> {
    of.is_valid(row).then(|| of.value(row))
}

impl<'a> FileRow<'a> {
    pub(super) fn batch(&self) -> &'a FileBatch {
        self.batch
    }

    /// The path, as the log has it: encoded like a URL, relative or absolute.
    pub fn path(&self) -> &'a str {
        self.batch.path.value(self.row)
    }

    /// Bytes.
    pub fn size(&self) -> u64 {
        self.batch.size.value(self.row).unsigned_abs()
    }

    /// When it was made, or removed where that is what a commit did with it, in milliseconds since the epoch; 0 when
    /// the log does not say.
    pub fn modification_time(&self) -> i64 {
        if self.batch.modified.is_valid(self.row) { self.batch.modified.value(self.row) } else { 0 }
    }

    /// Statistics, as JSON. Keys are physical names.
    pub fn stats(&self) -> Option<&'a str> {
        text(&self.batch.stats, self.row).filter(|s| !s.is_empty())
    }

    /// Values of the partition columns, by their physical names.
    pub fn partition_values(&self) -> impl Iterator<Item = (&'a str, Option<&'a str>)> + use<'a> {
        self.batch.partition_values.iter().flat_map({
            let row = self.row;
            move |values| values.row(row)
        })
    }

    pub fn tags(&self) -> impl Iterator<Item = (&'a str, Option<&'a str>)> + use<'a> {
        self.batch.tags.iter().flat_map({
            let row = self.row;
            move |tags| tags.row(row)
        })
    }

    /// First row id, with row tracking.
    pub fn base_row_id(&self) -> Option<i64> {
        let array = &self.batch.base_row_id;
        array.is_valid(self.row).then(|| array.value(self.row))
    }

    /// Version in which the rows were added, with row tracking.
    pub fn default_row_commit_version(&self) -> Option<i64> {
        let array = &self.batch.default_row_commit_version;
        array.is_valid(self.row).then(|| array.value(self.row))
    }

    /// Who clustered the file.
    pub fn clustering_provider(&self) -> Option<&'a str> {
        text(&self.batch.clustering_provider, self.row)
    }

    /// The path of the table's file that this one is, or is derived from. Not for recipients: it may contain withheld values.
    pub fn source_path(&self) -> &'a str {
        self.batch.sources.as_ref().unwrap_or(&self.batch.path).value(self.row)
    }

    /// Which rows of it are deleted.
    pub fn deletion_vector(&self) -> Option<DeletionVector<'a>> {
        let vectors = self.batch.vectors.as_ref()?;
        let row = self.row;
        if vectors.missing.as_ref().is_some_and(|m| m.is_null(row)) {
            return None;
        }
        Some(DeletionVector {
            is_virtual: vectors.are_virtual && vectors.offset.is_valid(row),
            storage_type: text(&vectors.storage, row)?,
            path_or_inline: text(&vectors.path, row)?,
            offset: vectors.offset.is_valid(row).then(|| vectors.offset.value(row)),
            size_in_bytes: vectors.size.value(row),
            cardinality: vectors.cardinality.value(row),
        })
    }

    /// `numRecords` of the statistics, less the rows deleted.
    pub fn n_rows(&self) -> Option<u64> {
        let n_records = n_records(self.stats()?)?;
        let deleted = self.deletion_vector().map_or(0, |v| v.cardinality.max(0).unsigned_abs());
        Some(n_records.saturating_sub(deleted))
    }
}

/// The number of rows in a file's statistics.
pub(crate) fn n_records(stats: &str) -> Option<u64> {
    serde_json::from_str::<NumRecords>(stats).ok()?.num_records
}

#[derive(serde::Deserialize)]
struct NumRecords {
    #[serde(rename = "numRecords")]
    num_records: Option<u64>,
}
