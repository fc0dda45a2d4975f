use super::partition_key::PartitionKey;
use super::reader::Inherited;
use super::write::{ColumnFacts, NewDataFile};
use crate::avro::{Cursor, Field, Node, NodeId, Schema, write_long};
use crate::file_error::FileError;
use std::collections::HashSet;

/// The `status` of a manifest entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryStatus {
    /// An earlier snapshot added the file.
    Existing,
    /// The snapshot added the file.
    Added,
    /// The snapshot deleted the file. Scans ignore the entry; snapshot expiration uses it.
    Deleted,
}

/// The `content` of a data file or delete file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileContent {
    Data,
    /// A position delete file or a deletion vector.
    PositionDeletes,
    EqualityDeletes,
}

impl FileContent {
    pub(super) fn number(self) -> i64 {
        match self {
            Self::Data => 0,
            Self::PositionDeletes => 1,
            Self::EqualityDeletes => 2,
        }
    }
}

/// A manifest entry, with inherited values filled in.
#[derive(Clone, Debug)]
pub struct Entry<'a> {
    pub status: EntryStatus,
    /// The snapshot that added or deleted the file.
    pub snapshot_id: Option<i64>,
    /// The data sequence number. It decides which delete files apply to which data files.
    pub sequence_number: i64,
    /// The file sequence number: that of the snapshot that added the file. The data sequence number if the writer
    /// recorded none.
    pub file_sequence_number: i64,
    pub file: DataFile<'a>,
}

/// The position of a deletion vector in its Puffin file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DeletedAs {
    /// `content_offset`
    pub offset: u64,
    /// `content_size_in_bytes`
    pub len: u64,
}

#[derive(Clone, Debug)]
pub struct DataFile<'a> {
    pub content: FileContent,
    /// `file_path`: a URI.
    pub path: &'a str,
    /// `file_format`: `parquet`, `avro`, `orc` or `puffin`, in any case.
    pub format: &'a str,
    /// `record_count`, deleted rows included; for a deletion vector, its cardinality.
    pub n_records: u64,
    /// `file_size_in_bytes`
    pub size: u64,
    /// Bytes on disk, by field id.
    pub column_sizes: Vec<(i32, i64)>,
    /// Values, including nulls and NaNs, by field id.
    pub value_counts: Vec<(i32, i64)>,
    /// `null_value_counts`
    pub null_counts: Vec<(i32, i64)>,
    /// `nan_value_counts`
    pub nan_counts: Vec<(i32, i64)>,
    /// Lower bounds by field id, in the single-value serialization: see [`crate::SingleValue`].
    pub lower_bounds: Vec<(i32, &'a [u8])>,
    /// Upper bounds by field id.
    pub upper_bounds: Vec<(i32, &'a [u8])>,
    /// Whether it has `key_metadata`.
    pub is_encrypted: bool,
    /// Offsets at which a scan can split the file.
    pub split_offsets: Vec<i64>,
    /// The field ids that an equality delete file compares.
    pub equality_ids: Vec<i32>,
    /// The sort order that its rows have.
    pub sort_order_id: Option<i32>,
    /// The row id of its first row. Since format version 3.
    pub first_row_id: Option<i64>,
    /// The data file that all of its deletes reference, if there is only one.
    pub referenced_data_file: Option<&'a str>,
    /// Where its deletion vector is, if the entry is one.
    pub vector: Option<DeletedAs>,
    partition: RawPartition<'a>,
}

#[derive(Clone, Copy, Debug)]
struct RawPartition<'a> {
    schema: &'a Schema,
    fields: &'a [Field],
    bytes: &'a [u8],
}

impl<'a> DataFile<'a> {
    /// Its partition tuple, Avro-encoded as in the manifest: see [`crate::ManifestReader::partition_type`].
    pub fn raw_partition(&self) -> &'a [u8] {
        self.partition.bytes
    }

    /// Its partition tuple. Fails if a value is not of a primitive type.
    pub fn partition(&self) -> Result<PartitionKey, FileError> {
        let RawPartition { schema, fields, bytes } = self.partition;
        let mut cursor = Cursor::new(schema, bytes);
        let mut values = Vec::with_capacity(fields.len());
        for field in fields {
            let mut value = Vec::new();
            cursor.canonical(field.node, &mut value)?;
            values.push((field.id, value));
        }
        // Writers may order the fields differently.
        values.sort_by_key(|(id, _)| *id);
        let values: Vec<u8> = values.into_iter().flat_map(|(_, value)| value).collect();
        Ok(PartitionKey::from_bytes(values))
    }

    /// Encodes its partition tuple with nulls for the partition fields with these ids.
    pub(super) fn partition_without(&self, ids: &[i32]) -> Result<Vec<u8>, FileError> {
        let RawPartition { schema, fields, bytes } = self.partition;
        let mut cursor = Cursor::new(schema, bytes);
        let mut out = Vec::new();
        for field in fields {
            let value = cursor.raw(field.node)?;
            if field.id.is_none_or(|id| !ids.contains(&id)) {
                out.extend_from_slice(value);
                continue;
            }
            let null = match schema.node(field.node) {
                Node::Union(branches) => (0..)
                    .zip(branches)
                    .find_map(|(at, id)| matches!(schema.node(*id), Node::Null).then_some(at)),
                _ => None,
            };
            let required =
                || FileError::invalid("a dropped column's partition value can't be null");
            write_long(&mut out, null.ok_or_else(required)?);
        }
        Ok(out)
    }

    /// Replaces its partition tuple by another of the same type.
    pub(super) fn set_partition(&mut self, bytes: &'a [u8]) {
        self.partition.bytes = bytes;
    }

    /// Describes another file in the same partition.
    pub(super) fn replaced_by(&self, file: &'a NewDataFile) -> Self {
        let partition = self.partition;
        Self { partition, ..Self::of_new(file, partition.schema, partition.bytes) }
    }

    /// Removes the metrics of all columns but those with these ids.
    pub(super) fn retain_metrics(&mut self, ids: &HashSet<i32>) {
        let Self { column_sizes, value_counts, null_counts, nan_counts, .. } = self;
        for counts in [column_sizes, value_counts, null_counts, nan_counts] {
            counts.retain(|(id, _)| ids.contains(id));
        }
        for bounds in [&mut self.lower_bounds, &mut self.upper_bounds] {
            bounds.retain(|(id, _)| ids.contains(id));
        }
    }
}

impl<'a> Entry<'a> {
    pub(super) fn read(
        cursor: &mut Cursor<'a>,
        schema: &'a Schema,
        fields: &'a [Field],
        inherited: &mut Inherited,
    ) -> Result<Self, FileError> {
        let mut status = None;
        let mut file = None;
        let mut snapshot_id = None;
        let mut sequence = None;
        let mut file_sequence = None;
        for field in fields {
            let node = field.node;
            match field.id {
                Some(0) => status = cursor.long(node)?,
                Some(1) => snapshot_id = cursor.long(node)?,
                Some(2) => file = Some(DataFile::read(cursor, schema, node)?),
                Some(3) => sequence = cursor.long(node)?,
                Some(4) => file_sequence = cursor.long(node)?,
                _ => cursor.skip(node)?,
            }
        }
        let status = match status {
            Some(0) => EntryStatus::Existing,
            Some(1) => EntryStatus::Added,
            Some(2) => EntryStatus::Deleted,
            _ => return Err(FileError::invalid("a manifest entry has an unknown status")),
        };
        let mut file =
            file.ok_or_else(|| FileError::invalid("a manifest entry has no data_file"))?;
        if status != EntryStatus::Deleted {
            inherited.inherit_first_row_id(&mut file)?;
        }
        let sequence_number = inherited.sequence_number(sequence, status)?;
        let file_sequence_number = match file_sequence {
            None if status != EntryStatus::Added => sequence_number,
            own => inherited.sequence_number(own, status)?,
        };
        Ok(Self {
            status,
            snapshot_id: snapshot_id.or(inherited.snapshot_id),
            sequence_number,
            file_sequence_number,
            file,
        })
    }

    /// Whether the entry is live: its status is `ADDED` or `EXISTING`.
    pub fn is_live(&self) -> bool {
        self.status != EntryStatus::Deleted
    }
}

impl<'a> DataFile<'a> {
    fn read(cursor: &mut Cursor<'a>, schema: &'a Schema, node: NodeId) -> Result<Self, FileError> {
        // `data_file` is required, so it is never a union.
        let fields = schema.fields(node);
        let fields =
            fields.ok_or_else(|| FileError::invalid("a manifest entry has no data_file"))?;
        let mut file = Self::empty(schema);
        let mut offset = None;
        let mut len = None;
        for field in fields {
            let node = field.node;
            match field.id {
                Some(134) => file.content = content(cursor.long(node)?)?,
                Some(100) => file.path = cursor.text(node)?.unwrap_or_default(),
                Some(101) => file.format = cursor.text(node)?.unwrap_or_default(),
                Some(102) => {
                    file.partition.fields = schema.fields(node).unwrap_or_default();
                    file.partition.bytes = cursor.raw(node)?;
                }
                Some(103) => file.n_records = positive(cursor.long(node)?)?,
                Some(104) => file.size = positive(cursor.long(node)?)?,
                Some(108) => file.column_sizes = numbers(cursor, schema, node)?,
                Some(109) => file.value_counts = numbers(cursor, schema, node)?,
                Some(110) => file.null_counts = numbers(cursor, schema, node)?,
                Some(137) => file.nan_counts = numbers(cursor, schema, node)?,
                Some(125) => file.lower_bounds = bounds(cursor, schema, node)?,
                Some(128) => file.upper_bounds = bounds(cursor, schema, node)?,
                Some(131) => file.is_encrypted = cursor.bytes(node)?.is_some(),
                Some(132) => cursor.items(node, |cursor, node| {
                    file.split_offsets.extend(cursor.long(node)?);
                    Ok(())
                })?,
                Some(140) => file.sort_order_id = cursor.int(node)?,
                Some(135) => cursor.items(node, |cursor, node| {
                    file.equality_ids.extend(cursor.int(node)?);
                    Ok(())
                })?,
                Some(142) => file.first_row_id = cursor.long(node)?,
                Some(143) => file.referenced_data_file = cursor.text(node)?,
                Some(144) => offset = cursor.long(node)?,
                Some(145) => len = cursor.long(node)?,
                _ => cursor.skip(node)?,
            }
        }
        if file.path.is_empty() {
            return Err(FileError::invalid("a file has no path"));
        }
        if offset.is_some() {
            let offset = positive(offset)?;
            let len = positive(len)?;
            file.vector = Some(DeletedAs { offset, len });
        }
        Ok(file)
    }

    /// A new data file, whose `partition` tuple is encoded with `schema`.
    pub(super) fn of_new(file: &'a NewDataFile, schema: &'a Schema, partition: &'a [u8]) -> Self {
        let positive = |number: i64| u64::try_from(number).unwrap_or(0);
        let numbers = |number: fn(&ColumnFacts) -> Option<i64>| -> Vec<(i32, i64)> {
            let columns = file.columns.iter();
            columns.filter_map(|c| Some((c.id, number(c)?))).collect()
        };
        let bounds = |bound: fn(&ColumnFacts) -> Option<&[u8]>| -> Vec<(i32, &'a [u8])> {
            let columns = file.columns.iter();
            columns.filter_map(|c| Some((c.id, bound(c)?))).collect()
        };
        Self {
            path: &file.path,
            format: "PARQUET",
            n_records: positive(file.n_records),
            size: positive(file.size),
            column_sizes: numbers(|column| column.size),
            value_counts: numbers(|column| column.n_values),
            null_counts: numbers(|column| column.n_nulls),
            nan_counts: numbers(|column| column.n_nans),
            lower_bounds: bounds(|column| column.lower_bound.as_deref()),
            upper_bounds: bounds(|column| column.upper_bound.as_deref()),
            split_offsets: file.split_offsets.clone(),
            sort_order_id: file.sort_order_id,
            partition: RawPartition {
                schema,
                fields: schema.fields(schema.root()).unwrap_or_default(),
                bytes: partition,
            },
            ..Self::empty(schema)
        }
    }

    fn empty(schema: &'a Schema) -> Self {
        Self {
            content: FileContent::Data,
            path: "",
            format: "",
            n_records: 0,
            size: 0,
            column_sizes: Vec::new(),
            value_counts: Vec::new(),
            null_counts: Vec::new(),
            nan_counts: Vec::new(),
            lower_bounds: Vec::new(),
            upper_bounds: Vec::new(),
            is_encrypted: false,
            split_offsets: Vec::new(),
            equality_ids: Vec::new(),
            sort_order_id: None,
            first_row_id: None,
            referenced_data_file: None,
            vector: None,
            partition: RawPartition { schema, fields: &[], bytes: &[] },
        }
    }
}

fn content(number: Option<i64>) -> Result<FileContent, FileError> {
    match number.unwrap_or(0) {
        0 => Ok(FileContent::Data),
        1 => Ok(FileContent::PositionDeletes),
        2 => Ok(FileContent::EqualityDeletes),
        other => {
            let what = format!("file content type {other}");
            Err(FileError::Unsupported { what })
        }
    }
}

fn positive(number: Option<i64>) -> Result<u64, FileError> {
    let number = number.and_then(|n| u64::try_from(n).ok());
    number.ok_or_else(|| {
        FileError::invalid("a file's record count, size or offset is missing or negative")
    })
}

fn numbers(
    cursor: &mut Cursor<'_>,
    schema: &Schema,
    node: NodeId,
) -> Result<Vec<(i32, i64)>, FileError> {
    let mut out = Vec::new();
    by_column(cursor, schema, node, |cursor, column, node| {
        let number = cursor.long(node)?;
        out.extend(number.map(|number| (column, number)));
        Ok(())
    })?;
    Ok(out)
}

fn bounds<'a>(
    cursor: &mut Cursor<'a>,
    schema: &Schema,
    node: NodeId,
) -> Result<Vec<(i32, &'a [u8])>, FileError> {
    let mut out = Vec::new();
    by_column(cursor, schema, node, |cursor, column, node| {
        let bytes = cursor.bytes(node)?;
        out.extend(bytes.map(|bytes| (column, bytes)));
        Ok(())
    })?;
    Ok(out)
}

/// Iterates over a map from field ids, which is encoded as an array of key-value records.
fn by_column<'a>(
    cursor: &mut Cursor<'a>,
    schema: &Schema,
    node: NodeId,
    mut read: impl FnMut(&mut Cursor<'a>, i32, NodeId) -> Result<(), FileError>,
) -> Result<(), FileError> {
    cursor.items(node, |cursor, item| {
        let Some([key, value]) = schema.fields(item) else {
            return Err(FileError::invalid("a map entry has fields other than key and value"));
        };
        let column = cursor.int(key.node)?;
        let column = column.ok_or_else(|| FileError::invalid("a map has a null key"))?;
        read(cursor, column, value.node)
    })
}
