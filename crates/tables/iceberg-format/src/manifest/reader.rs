use super::entry::{DataFile, Entry, EntryStatus, FileContent};
use super::list::ManifestFile;
use crate::avro::{Block, Container, Cursor, Position};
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
            inherited: Inherited {
                snapshot_id: manifest.added_snapshot_id,
                sequence_number: manifest.sequence_number,
                next_row_id: manifest.first_row_id.filter(|_| !manifest.has_deletes),
            },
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
            (self.block, self.position) = (block, None);
        }
        let schema = &self.file.schema;
        let fields = schema.fields(schema.root());
        let fields = fields.ok_or_else(|| FileError::invalid("its Avro schema is not a record"))?;
        let mut cursor = match self.position {
            Some(position) => Cursor::resume(schema, &self.block.bytes, position),
            None => Cursor::new(schema, &self.block.bytes),
        };
        let entry = Entry::read(&mut cursor, schema, fields, &mut self.inherited)?;
        self.position = Some(cursor.position());
        self.block.n_values -= 1;
        if self.block.n_values == 0 {
            cursor.finish()?;
        }
        Ok(Some(entry))
    }
}

/// The type of a record's field, by field id.
fn type_of_field(record: &Json, id: i32) -> Option<&Json> {
    let fields: &[Json] = record.as_object()?.find("fields").ok()??;
    let mut fields = fields.iter().filter_map(Json::as_object);
    let is_it = |field: &&Object| field.find::<i32>("field-id").ok().flatten() == Some(id);
    fields.find(is_it)?.get("type")
}

impl Inherited {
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
