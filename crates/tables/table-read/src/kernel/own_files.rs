//! Files of tables that have no log of Delta's, in the columns that the kernel would make of one.

use super::columns::{FileBatch, StringMap, Vectors};
use crate::error::Error;
use crate::iceberg::VirtualVector;
use arrow::array::{Array, Int32Array, Int64Array, MapBuilder, StringArray, StringBuilder};
use arrow::buffer::NullBuffer;

pub(crate) struct OwnFile {
    /// Encoded like a URL; relative to the table, or absolute in a further location.
    pub(crate) path: String,
    /// Bytes.
    pub(crate) size: i64,
    /// Milliseconds since the epoch.
    pub(crate) modified: i64,
    /// JSON.
    pub(crate) stats: String,
    pub(crate) vector: Option<OwnVector>,
}

pub(crate) struct OwnVector {
    path_or_inline: String,
    /// Only those have one that are fetched.
    offset: Option<i32>,
    size_in_bytes: i32,
    cardinality: i64,
}

impl OwnFile {
    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        let vector = self.vector.as_ref();
        let vector = vector.map_or(0, |vector| vector.path_or_inline.len() + 64);
        self.path.len() + self.stats.len() + vector + 64
    }
}

impl OwnVector {
    /// One that stands in the line of its file. `len` is that of the vector alone, in bytes.
    pub(crate) fn inline(text: String, len: u64, n_rows: u64) -> Result<Self, Error> {
        Self::new(text, None, len, n_rows)
    }

    /// One that is fetched, behind the version that begins Delta's files.
    pub(crate) fn virtual_one(
        vector: &VirtualVector,
        len: u64,
        n_rows: u64,
    ) -> Result<Self, Error> {
        Self::new(vector.to_string(), Some(1), len, n_rows)
    }

    pub(super) fn new(
        path_or_inline: String,
        offset: Option<i32>,
        len: u64,
        n_rows: u64,
    ) -> Result<Self, Error> {
        let too_long =
            || Error::Unsupported { what: "a deletion vector is too large for Delta".to_owned() };
        Ok(Self {
            path_or_inline,
            offset,
            size_in_bytes: i32::try_from(len).map_err(|_| too_long())?,
            cardinality: i64::try_from(n_rows).map_err(|_| too_long())?,
        })
    }
}

impl FileBatch {
    /// Files of a table that has no log.
    pub(crate) fn of_own(files: &[OwnFile]) -> Self {
        let nothing = || Int64Array::new_null(files.len());
        let has_vectors = files.iter().any(|file| file.vector.is_some());
        Self {
            path: StringArray::from_iter_values(files.iter().map(|file| &file.path)),
            size: files.iter().map(|file| file.size).collect::<Vec<_>>().into(),
            modified: files.iter().map(|file| file.modified).collect::<Vec<_>>().into(),
            stats: StringArray::from_iter_values(files.iter().map(|file| &file.stats)),
            vectors: has_vectors
                .then(|| Vectors::of_own(files.iter().map(|file| file.vector.as_ref()))),
            partition_values: None,
            tags: None,
            base_row_id: nothing(),
            default_row_commit_version: nothing(),
            clustering_provider: StringArray::new_null(files.len()),
            sources: None,
            bytes: files.iter().map(OwnFile::memory).sum(),
        }
    }

    /// The same files with partition values: for each file, one value for each key.
    pub(crate) fn with_partition_values(
        mut self,
        keys: &[String],
        files: &[Vec<Option<String>>],
    ) -> Result<Self, Error> {
        let mut map = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
        for values in files {
            for (key, value) in keys.iter().zip(values) {
                map.keys().append_value(key);
                map.values().append_option(value.as_deref());
            }
            map.append(true).map_err(|error| Error::Internal { what: error.to_string() })?;
        }
        let map = map.finish();
        self.bytes += map.get_array_memory_size();
        self.partition_values = StringMap::new(&map);
        Ok(self)
    }
}

impl FileBatch {
    /// The same files, each with one tag.
    pub(crate) fn with_tag(mut self, name: &str, values: &[String]) -> Result<Self, Error> {
        let files: Vec<_> = values.iter().map(|tag| vec![Some(tag.clone())]).collect();
        let partition_values = self.partition_values.take();
        let mut batch = self.with_partition_values(&[name.to_owned()], &files)?;
        batch.tags = std::mem::replace(&mut batch.partition_values, partition_values);
        Ok(batch)
    }
}

impl Vectors {
    pub(super) fn of_own<'a>(all: impl Iterator<Item = Option<&'a OwnVector>> + Clone) -> Self {
        let vectors = || all.clone();
        let text = |of: fn(&OwnVector) -> &str| -> StringArray {
            vectors().map(|vector| vector.map(of)).collect()
        };
        let numbers: Int64Array = vectors().map(|v| v.map(|v| v.cardinality)).collect();
        let sizes: Int32Array = vectors().map(|v| v.map(|v| v.size_in_bytes)).collect();
        Self {
            missing: Some(NullBuffer::from_iter(vectors().map(|v| v.is_some()))),
            are_virtual: true,
            storage: text(|vector| match vector.offset {
                Some(_) => "p",
                None => "i",
            }),
            path: text(|vector| &vector.path_or_inline),
            offset: vectors().map(|v| v.and_then(|v| v.offset)).collect(),
            size: sizes,
            cardinality: numbers,
        }
    }
}
