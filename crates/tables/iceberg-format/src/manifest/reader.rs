use super::entry::{DataFile, Entry, EntryStatus, FileContent};
use super::list::ManifestFile;
use crate::avro::{self, Block, Container, Cursor, Position};
use crate::file_error::FileError;
use crate::json::{Json, Object, parsed_size};
use crate::schema::Schema;
use std::io::Read;

/// Most memory of the parsed table schema in a header.
const SCHEMA_MEMORY_MAX: usize = 64 * 1024 * 1024;

pub struct ManifestReader<R> {
    file: Container<R>,
    /// Its `n_values` counts the entries that are left.
    block: Block,
    /// `None` at the start of the block.
    position: Option<Position>,
    inherited: Inherited,
    spec_id: i32,
}

/// The values that entries inherit from the manifest list.
#[derive(Debug)]
pub(super) struct Inherited {
    pub(super) snapshot_id: Option<i64>,
    sequence_number: i64,
    next_row_id: Option<i64>,
}

impl<R: Read> ManifestReader<R> {
    /// Reads the header of the manifest that `manifest` describes.
    pub fn open(input: R, manifest: &ManifestFile) -> Result<Self, FileError> {
        let file = Container::open(input)?;
        let spec_id = match manifest.spec_id {
            Some(spec_id) => spec_id,
            None => match file.metadata.get("partition-spec-id") {
                None => 0,
                Some(text) => {
                    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(
                        || FileError::invalid("its partition spec id is missing or invalid"),
                    )?
                }
            },
        };
        Ok(Self {
            file,
            block: Block { n_values: 0, bytes: Vec::new() },
            position: None,
            inherited: Inherited::of(manifest),
            spec_id,
        })
    }

    /// The partition spec of all files in it.
    pub fn spec_id(&self) -> i32 {
        self.spec_id
    }

    /// Returns a value of its Avro header.
    pub fn metadata(&self, key: &str) -> Option<&[u8]> {
        self.file.metadata.get(key).map(Vec::as_slice)
    }

    /// The table schema that the writer of the manifest had, if the header has a valid one.
    pub fn table_schema(&self) -> Option<Schema> {
        let text = self.file.metadata.get("schema")?;
        let json = (parsed_size(text) <= SCHEMA_MEMORY_MAX).then(|| Json::parse(text))?.ok()?;
        Schema::read(json.as_object()?.clone()).ok()
    }

    /// The Avro type of its partition tuples, as JSON. With it, a tuple can be copied into another manifest without
    /// decoding: see [`DataFile::raw_partition`].
    pub fn partition_type(&self) -> Result<String, FileError> {
        let unknown = || FileError::invalid("its partition type is missing");
        let schema = self.file.metadata.get("avro.schema").ok_or_else(unknown)?;
        let schema = Json::parse(schema).map_err(|_| unknown())?;
        let file = type_of_field(&schema, 2).ok_or_else(unknown)?;
        match type_of_field(file, 102) {
            Some(partition @ Json::Object(_)) => Ok(partition.to_string()),
            _ => Err(unknown()),
        }
    }

    /// The next entry, or `None` at the end. The reader must not be used after an error.
    pub fn next_entry(&mut self) -> Result<Option<Entry<'_>>, FileError> {
        while self.block.n_values == 0 {
            let Some(block) = self.file.next_block()? else {
                return Ok(None);
            };
            self.block = block;
        }
        self.block.n_values -= 1;
        let schema = &self.file.schema;
        let is_last = self.block.n_values == 0;
        read_entry(schema, &self.block.bytes, &mut self.position, is_last, &mut self.inherited)
            .map(Some)
    }

    /// Decompresses a manifest of which no entry has been read. `None` if that takes more than `bytes_max`.
    pub fn decode(mut self, bytes_max: usize) -> Result<Option<DecodedManifest>, FileError> {
        let mut blocks = Vec::new();
        let mut bytes = 0;
        while let Some(mut block) = self.file.next_block()? {
            bytes += size_of::<Block>() + block.bytes.len();
            if bytes > bytes_max {
                return Ok(None);
            }
            block.bytes.shrink_to_fit();
            blocks.push(block);
        }
        let bytes = bytes + self.file.schema.memory_bytes();
        Ok(Some(DecodedManifest { schema: self.file.schema, blocks, spec_id: self.spec_id, bytes }))
    }
}

/// A manifest in memory, whose entries can be read again without parsing its header or decompressing it.
pub struct DecodedManifest {
    schema: avro::Schema,
    blocks: Vec<Block>,
    spec_id: i32,
    bytes: usize,
}

impl DecodedManifest {
    /// The partition spec of all files in it.
    pub fn spec_id(&self) -> i32 {
        self.spec_id
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Its entries, which inherit from `manifest`. The iterator must not be used after an error.
    pub fn entries<'a>(
        &'a self,
        manifest: &ManifestFile,
    ) -> impl Iterator<Item = Result<Entry<'a>, FileError>> + use<'a> {
        let mut inherited = Inherited::of(manifest);
        let mut position = None;
        let places = self.blocks.iter().flat_map(|block| {
            (0..block.n_values).map(move |at| (&block.bytes[..], at + 1 == block.n_values))
        });
        places.map(move |(bytes, is_last)| {
            read_entry(&self.schema, bytes, &mut position, is_last, &mut inherited)
        })
    }
}

/// Reads the entry at `position` of a block, and advances that. It is `None` before the first entry and after the last.
fn read_entry<'a>(
    schema: &'a avro::Schema,
    block: &'a [u8],
    position: &mut Option<Position>,
    is_last: bool,
    inherited: &mut Inherited,
) -> Result<Entry<'a>, FileError> {
    let fields = schema.fields(schema.root());
    let fields = fields.ok_or_else(|| FileError::invalid("its Avro schema is not a record"))?;
    let mut cursor = match position.take() {
        Some(position) => Cursor::resume(schema, block, position),
        None => Cursor::new(schema, block),
    };
    let entry = Entry::read(&mut cursor, schema, fields, inherited)?;
    if is_last {
        cursor.finish()?;
    } else {
        *position = Some(cursor.position());
    }
    Ok(entry)
}

/// The type of a record's field, by field id.
fn type_of_field(record: &Json, id: i32) -> Option<&Json> {
    let fields: &[Json] = record.as_object()?.find("fields").ok()??;
    let mut fields = fields.iter().filter_map(Json::as_object);
    let is_it = |field: &&Object| field.find::<i32>("field-id").ok().flatten() == Some(id);
    fields.find(is_it)?.get("type")
}

impl Inherited {
    fn of(manifest: &ManifestFile) -> Self {
        Self {
            snapshot_id: manifest.added_snapshot_id,
            sequence_number: manifest.sequence_number,
            next_row_id: manifest.first_row_id.filter(|_| !manifest.has_deletes),
        }
    }

    /// Sequence number inheritance: only added entries may lack one, and entries of version 1 manifests.
    pub(super) fn sequence_number(
        &self,
        own: Option<i64>,
        status: EntryStatus,
    ) -> Result<i64, FileError> {
        match own {
            Some(own) => Ok(own),
            None if status == EntryStatus::Added || self.sequence_number == 0 => {
                Ok(self.sequence_number)
            }
            None => Err(FileError::invalid("an existing file has no sequence number")),
        }
    }

    /// First row id inheritance: data files without a `first_row_id` get consecutive ranges.
    pub(super) fn inherit_first_row_id(
        &mut self,
        file: &mut DataFile<'_>,
    ) -> Result<(), FileError> {
        if file.content != FileContent::Data || file.first_row_id.is_some() {
            return Ok(());
        }
        let Some(next) = self.next_row_id else {
            return Ok(());
        };
        file.first_row_id = Some(next);
        let n_records = i64::try_from(file.n_records).ok();
        let next = n_records.and_then(|n| next.checked_add(n));
        self.next_row_id = Some(next.ok_or_else(|| FileError::invalid("row ids overflow"))?);
        Ok(())
    }
}
