//! The schemas of Parquet data files, read from their footers and cached.

use super::files::{Files, explain_store};
use crate::error::Error;
use crate::low_level::decode_schema;
use crate::matching::{children, field_id};
use crate::store::StoreError;
use crate::variant;
use arrow::datatypes::{DataType, Field, Fields};
use futures::{StreamExt, TryStreamExt, stream};
use parquet::arrow::parquet_to_arrow_schema;
use parquet::basic::Type as PhysicalType;
use parquet::errors::ParquetError;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde_json::value::RawValue;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Files whose schema is cached, at about 64 bytes each.
pub(super) const CACHED_FILES: usize = 500_000;
/// Bytes of distinct schemas that are cached.
const CACHED_SCHEMA_BYTES: u64 = 32 * 1024 * 1024;
/// Distinct schemas that the cache's index is sized for.
const CACHED_SCHEMAS: usize = 256;
/// Bytes read from the start of a longer footer, where the schema is: enough for about 20,000 columns.
const SCHEMA_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// Footers that one query reads concurrently.
const CONCURRENT_READS: usize = 16;

/// A collision-resistant name for a value, valid within this process.
pub(crate) type Digest = [u8; 16];

/// The columns of a Parquet file, as its Parquet schema alone describes them.
#[derive(Debug)]
pub(super) struct FileSchema {
    pub(super) fields: Fields,
    /// Whether its timestamps use the legacy INT96 type, which `fields` shows as nanoseconds.
    pub(super) has_int96: bool,
    /// Whether Spark has marked its calendar.
    pub(super) has_spark_marks: bool,
    /// Whether any field has a field id.
    pub(super) has_ids: bool,
    /// Whether a struct field has none, so that it can only be found by name.
    pub(super) lacks_ids: bool,
    /// Top-level fields that pandas wrote from the index of a DataFrame, and restores as one.
    pub(super) pandas_index: Vec<String>,
    pub(super) digest: Digest,
}

pub(super) struct FileRef {
    /// Differs between any two files, also if one replaced the other at the same key.
    pub(super) identity: Digest,
    pub(super) key: String,
    pub(super) size: u64,
}

/// Data files never change, so an entry holds for every snapshot.
pub(super) struct SchemaCache {
    files: Cache<Digest, Digest>,
    schemas: Cache<Digest, Arc<FileSchema>, ByMemory>,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Digest, Arc<FileSchema>> for ByMemory {
    fn weight(&self, _: &Digest, schema: &Arc<FileSchema>) -> u64 {
        schema.memory() as u64
    }
}

impl Default for SchemaCache {
    fn default() -> Self {
        Self {
            files: Cache::new(CACHED_FILES),
            schemas: Cache::with_weighter(CACHED_SCHEMAS, CACHED_SCHEMA_BYTES, ByMemory),
        }
    }
}

impl SchemaCache {
    /// The schemas of some files, in the same order. Footers are cached as they arrive, so a query that
    /// runs out of time leaves less for the next one.
    pub(super) fn read(
        &self,
        files: &Files,
        wanted: &[&FileRef],
    ) -> Result<Vec<Arc<FileSchema>>, Error> {
        let reads = stream::iter(wanted).map(|file| self.read_one(files, file));
        let all = reads.buffered(CONCURRENT_READS).try_collect();
        let all = files.wait(async { Ok::<_, StoreError>(all.await) });
        all.map_err(explain_store)?
    }

    async fn read_one(&self, files: &Files, file: &FileRef) -> Result<Arc<FileSchema>, Error> {
        let known = self.files.get(&file.identity);
        if let Some(schema) = known.and_then(|digest| self.schemas.get(&digest)) {
            return Ok(schema);
        }
        let schema = read_footer(files, file).await?;
        self.files.insert(file.identity, schema.digest);
        let digest = schema.digest;
        self.schemas.get_or_insert_with(&digest, || Ok(Arc::new(schema)))
    }
}

async fn read_footer(files: &Files, file: &FileRef) -> Result<FileSchema, Error> {
    let invalid = |what: &str| Error::invalid_metadata(format!("data file '{}': {what}", file.key));
    let footer = files.footer(&file.key, file.size, SCHEMA_BYTES_MAX).await;
    match footer.map_err(explain_store)? {
        Some((footer, _)) => {
            FileSchema::decode(&footer).map_err(|error| invalid(&error.to_string()))
        }
        None => Err(invalid("no Parquet footer at the size that the manifest states")),
    }
}

impl FileSchema {
    fn decode(footer: &[u8]) -> Result<Self, ParquetError> {
        let descriptor = decode_schema(footer)?;
        let schema = parquet_to_arrow_schema(&descriptor, None)?;
        let mut leaves = descriptor.columns().iter();
        let has_int96 = leaves.any(|leaf| leaf.physical_type() == PhysicalType::INT96);
        let fields = without_shredding_schemas(schema.fields());
        let pandas_index = pandas_index(footer).unwrap_or_default();
        let mut has_ids = false;
        let mut lacks_ids = false;
        let mut left: Vec<(&Field, bool)> = fields.iter().map(|f| (&**f, true)).collect();
        while let Some((field, is_named)) = left.pop() {
            has_ids |= field_id(field).is_some();
            lacks_ids |= is_named && field_id(field).is_none();
            let is_struct = matches!(field.data_type(), DataType::Struct(_));
            left.extend(children(field.data_type()).iter().map(|f| (&**f, is_struct)));
        }
        let has_spark_marks = memchr::memmem::find(footer, b"org.apache.spark.").is_some();
        Ok(Self {
            digest: digest(&(&fields, has_int96, has_spark_marks, &pandas_index)),
            has_spark_marks,
            fields,
            has_int96,
            has_ids,
            lacks_ids,
            pandas_index,
        })
    }

    /// Approximate bytes of memory.
    pub(super) fn memory(&self) -> usize {
        self.fields.size() + 128
    }
}

/// Writers may shred each file's variants differently. Only the fact is kept, so that such files have one schema.
fn without_shredding_schemas(fields: &Fields) -> Fields {
    let parts = [(variant::METADATA, DataType::Binary), (variant::TYPED_VALUE, DataType::Null)];
    let parts = parts.into_iter().map(|(name, kind)| Field::new(name, kind, true));
    let shredded = DataType::Struct(parts.collect());
    let fields = fields.iter().map(|field| {
        let kind = variant::replace_shredded(field.data_type(), &shredded);
        field.as_ref().clone().with_data_type(kind)
    });
    fields.collect()
}

/// Finds the key-value entry `pandas` by its bytes, so that the row groups before it need not be decoded.
fn pandas_index(footer: &[u8]) -> Option<Vec<String>> {
    /// The key in Thrift's compact encoding, and the header of its value.
    const KEY: &[u8] = b"\x18\x06pandas\x18";

    #[derive(serde::Deserialize)]
    struct Pandas<'a> {
        #[serde(borrow)]
        index_columns: Vec<&'a RawValue>,
    }

    let entry = &footer[memchr::memmem::rfind(footer, KEY)? + KEY.len()..];
    // The value's length is a varint, whose last byte lacks the high bit.
    let value = &entry[entry.iter().position(|byte| *byte < 0x80)? + 1..];
    let pandas: Pandas<'_> =
        serde_json::Deserializer::from_slice(value).into_iter().next()?.ok()?;
    // A range index is an object here, and no field of the file.
    let names = pandas.index_columns.iter().map(|name| serde_json::from_str(name.get()));
    Some(names.filter_map(Result::ok).collect())
}

pub(crate) fn digest(value: &impl Hash) -> Digest {
    struct Blake(blake3::Hasher);

    impl Hasher for Blake {
        fn write(&mut self, bytes: &[u8]) {
            self.0.update(bytes);
        }

        fn finish(&self) -> u64 {
            let mut first = [0; 8];
            self.0.finalize_xof().fill(&mut first);
            u64::from_le_bytes(first)
        }
    }

    let mut hasher = Blake(blake3::Hasher::new());
    value.hash(&mut hasher);
    let mut digest = Digest::default();
    hasher.0.finalize_xof().fill(&mut digest);
    digest
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::datatypes::Schema;
    use parquet::arrow::ArrowWriter;
    use parquet::file::metadata::KeyValue;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    fn the_index_of_a_data_frame_is_found() {
        let index = |key: &str, value: String| {
            let schema = Schema::new(vec![Field::new("pandas", DataType::Int64, true)]);
            let mut writer = ArrowWriter::try_new(Vec::new(), Arc::new(schema), None).unwrap();
            writer.append_key_value_metadata(KeyValue::new(key.to_owned(), value));
            pandas_index(&writer.into_inner().unwrap())
        };
        for padding in [0, 100, 20_000] {
            let other = "x".repeat(padding);
            let value = format!(r#"{{"a":"{other}","index_columns":[{{"kind":"range"}},"day"]}}"#);
            assert_eq!(index("pandas", value.clone()), Some(vec!["day".to_owned()]));
            assert_eq!(index("other", value), None);
        }
        assert_eq!(index("pandas", "{".to_owned()), None);
    }
}
