//! Files as byte records, which can be sorted and compressed. They never leave the process.

use super::columns::{FileBatch, FileRow, StringMap, Vectors};
use crate::error::Error;
use arrow::array::{
    Array, Int32Builder, Int64Builder, MapBuilder, NullBufferBuilder, StringBuilder,
};

/// The length that stands for a missing text.
const NULL: u32 = u32::MAX;

type Pairs = MapBuilder<StringBuilder, StringBuilder>;

fn put_text(out: &mut Vec<u8>, text: Option<&str>) {
    // Arrow's texts have less than 2 GiB.
    let len = text.and_then(|text| u32::try_from(text.len()).ok());
    out.extend(len.unwrap_or(NULL).to_le_bytes());
    out.extend_from_slice(text.unwrap_or_default().as_bytes());
}

fn put_number(out: &mut Vec<u8>, number: Option<i64>) {
    out.push(number.is_some().into());
    if let Some(number) = number {
        out.extend(number.to_le_bytes());
    }
}

fn put_pairs<'a>(out: &mut Vec<u8>, pairs: impl Iterator<Item = (&'a str, Option<&'a str>)>) {
    for (key, value) in pairs {
        put_text(out, Some(key));
        put_text(out, value);
    }
    put_text(out, None);
}

impl FileRow<'_> {
    pub(crate) fn write_record(&self, out: &mut Vec<u8>) {
        put_text(out, Some(self.path()));
        put_number(out, i64::try_from(self.size()).ok());
        put_number(out, Some(self.modification_time()));
        put_text(out, self.stats());
        put_pairs(out, self.partition_values());
        put_pairs(out, self.tags());
        put_number(out, self.base_row_id());
        put_number(out, self.default_row_commit_version());
        put_text(out, self.clustering_provider());
        let vector = self.deletion_vector();
        put_text(out, vector.map(|vector| vector.storage_type));
        if let Some(vector) = vector {
            put_text(out, Some(vector.path_or_inline));
            put_number(out, vector.offset.map(i64::from));
            put_number(out, Some(vector.size_in_bytes.into()));
            put_number(out, Some(vector.cardinality));
            out.push(vector.is_virtual.into());
        }
    }
}

/// The rest of a record.
struct Fields<'a>(&'a [u8]);

fn damaged() -> Error {
    Error::Internal { what: "a cached file record is invalid".to_owned() }
}

impl<'a> Fields<'a> {
    fn bytes<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(damaged)?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn flag(&mut self) -> Result<bool, Error> {
        Ok(self.bytes::<1>()? != [0])
    }

    fn text(&mut self) -> Result<Option<&'a str>, Error> {
        let len = u32::from_le_bytes(self.bytes()?);
        if len == NULL {
            return Ok(None);
        }
        let (text, rest) = self.0.split_at_checked(len as usize).ok_or_else(damaged)?;
        self.0 = rest;
        str::from_utf8(text).map(Some).map_err(|_| damaged())
    }

    fn long(&mut self) -> Result<Option<i64>, Error> {
        if self.flag()? { Ok(Some(i64::from_le_bytes(self.bytes()?))) } else { Ok(None) }
    }

    fn int(&mut self) -> Result<Option<i32>, Error> {
        let int = self.long()?.map(i32::try_from);
        int.transpose().map_err(|_| damaged())
    }

    fn pairs(&mut self, into: &mut Pairs) -> Result<(), Error> {
        while let Some(key) = self.text()? {
            into.keys().append_value(key);
            into.values().append_option(self.text()?);
        }
        into.append(true).map_err(|_| damaged())
    }
}

struct VectorColumns {
    present: NullBufferBuilder,
    are_virtual: bool,
    storage: StringBuilder,
    path: StringBuilder,
    offset: Int32Builder,
    size: Int32Builder,
    cardinality: Int64Builder,
}

impl VectorColumns {
    fn new() -> Self {
        Self {
            present: NullBufferBuilder::new(0),
            are_virtual: false,
            storage: texts(),
            path: texts(),
            offset: Int32Builder::with_capacity(0),
            size: Int32Builder::with_capacity(0),
            cardinality: longs(),
        }
    }

    fn add(&mut self, fields: &mut Fields<'_>) -> Result<(), Error> {
        let storage = fields.text()?;
        self.present.append(storage.is_some());
        self.storage.append_option(storage);
        if storage.is_none() {
            self.path.append_null();
            self.offset.append_null();
            self.size.append_null();
            self.cardinality.append_null();
            return Ok(());
        }
        self.path.append_option(fields.text()?);
        self.offset.append_option(fields.int()?);
        self.size.append_option(fields.int()?);
        self.cardinality.append_option(fields.long()?);
        self.are_virtual |= fields.flag()?;
        Ok(())
    }

    fn finish(mut self) -> Option<Vectors> {
        let storage = self.storage.finish();
        (storage.null_count() < storage.len()).then(|| Vectors {
            missing: self.present.finish(),
            are_virtual: self.are_virtual,
            storage,
            path: self.path.finish(),
            offset: self.offset.finish(),
            size: self.size.finish(),
            cardinality: self.cardinality.finish(),
        })
    }
}

fn texts() -> StringBuilder {
    StringBuilder::with_capacity(0, 0)
}

fn longs() -> Int64Builder {
    Int64Builder::with_capacity(0)
}

impl FileBatch {
    /// The files of these records, which must all be of one table.
    pub(crate) fn of_records<'a>(records: impl Iterator<Item = &'a [u8]>) -> Result<Self, Error> {
        let records: Vec<&[u8]> = records.collect();
        let n_files = records.len();
        let bytes = records.iter().map(|record| record.len()).sum();
        let pairs = || MapBuilder::with_capacity(None, texts(), texts(), n_files);
        let longs = || Int64Builder::with_capacity(n_files);
        // Paths and statistics are most of a record.
        let long_texts = || StringBuilder::with_capacity(n_files, bytes / 2);
        let mut path = long_texts();
        let mut stats = long_texts();
        let mut provider = texts();
        let mut size = longs();
        let mut modified = longs();
        let mut row_id = longs();
        let mut version = longs();
        let mut partition_values = pairs();
        let mut tags = pairs();
        let mut vectors = VectorColumns::new();
        for record in records {
            let mut fields = Fields(record);
            path.append_option(fields.text()?);
            size.append_option(fields.long()?);
            modified.append_option(fields.long()?);
            stats.append_option(fields.text()?);
            fields.pairs(&mut partition_values)?;
            fields.pairs(&mut tags)?;
            row_id.append_option(fields.long()?);
            version.append_option(fields.long()?);
            provider.append_option(fields.text()?);
            vectors.add(&mut fields)?;
        }
        Ok(Self {
            path: path.finish(),
            size: size.finish(),
            modified: modified.finish(),
            stats: stats.finish(),
            vectors: vectors.finish(),
            partition_values: StringMap::new(&partition_values.finish()),
            tags: StringMap::new(&tags.finish()),
            base_row_id: row_id.finish(),
            default_row_commit_version: version.finish(),
            clustering_provider: provider.finish(),
            sources: None,
            bytes,
        })
    }

    /// The same files, all with this modification time if there is one.
    pub(crate) fn modified_at(mut self, time: Option<i64>) -> Self {
        if let Some(time) = time {
            self.modified = vec![time; self.len()].into();
        }
        self
    }

    /// Some of its files, by their indexes in rising order.
    pub fn take(&self, rows: &[usize]) -> Result<Self, Error> {
        if rows.len() == self.len() {
            return Ok(self.clone());
        }
        let record = |row: &usize| {
            let mut record = Vec::new();
            self.row(*row).write_record(&mut record);
            record
        };
        let records: Vec<Vec<u8>> = rows.iter().map(record).collect();
        Self::of_records(records.iter().map(Vec::as_slice))
    }
}
