//! Decodes a footer after checking the depth of its schema and the counts that it states.

use super::invalid;
use super::thrift::Shape::{Binary, Bool, Byte, Integer, Struct, Structs};
use super::thrift::{Shape, Thrift};
use bytes::Bytes;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::errors::Result;
use parquet::file::FOOTER_SIZE;
use parquet::file::metadata::{
    FooterTail, ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader,
};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::SchemaDescriptor;
use std::sync::Arc;

/// Most names in a column's path. A Delta schema has up to 64 levels, a list or map takes two names, and a shredded
/// variant adds a few.
const DEPTH_MAX: usize = 144;
/// The Arrow schema in a footer is ignored beyond this depth, at which Arrow's own reader of it fails.
const ARROW_SCHEMA_DEPTH_MAX: usize = 60;
/// Most groups and columns of a schema: a table has up to 65,536 fields, and a list adds a group.
const ELEMENTS_MAX: usize = 1 << 18;
/// Memory for the paths of all columns. Each has its own copy of the names of its ancestors.
const PATH_BYTES_MAX: usize = 64 << 20;
/// Most column chunks of a file. Each takes about 500 bytes of memory.
const CHUNKS_MAX: usize = 1_000_000;
/// Fewest bytes in which a row group or a column chunk can be encoded.
const ENTRY_BYTES_MIN: usize = 7;
/// Longest footer: that of [`CHUNKS_MAX`] chunks with statistics.
const FOOTER_BYTES_MAX: usize = 256 << 20;

const SCHEMA: i16 = 2;
const ROW_GROUPS: i16 = 4;
const NAME: i16 = 4;
const NUM_CHILDREN: i16 = 5;

/// The other fields of `FileMetaData`.
const FILE: &[(i16, Shape)] = &[
    (1, Integer),
    (3, Integer),
    (5, Structs(&[(1, Binary), (2, Binary)])),
    (6, Binary),
    (7, Structs(&[(1, EMPTY), (2, EMPTY), (3, EMPTY)])),
];
/// The other fields of `SchemaElement`.
const ELEMENT: &[(i16, Shape)] = &[
    (1, Integer),
    (2, Integer),
    (3, Integer),
    (6, Integer),
    (7, Integer),
    (8, Integer),
    (9, Integer),
    (10, Struct(LOGICAL_TYPE)),
];
const LOGICAL_TYPE: &[(i16, Shape)] = &[
    (1, EMPTY),
    (2, EMPTY),
    (3, EMPTY),
    (4, EMPTY),
    (5, Struct(&[(1, Integer), (2, Integer)])),
    (6, EMPTY),
    (7, TIME),
    (8, TIME),
    (10, Struct(&[(1, Byte), (2, Bool)])),
    (11, EMPTY),
    (12, EMPTY),
    (13, EMPTY),
    (14, EMPTY),
    (15, EMPTY),
    (16, Struct(&[(1, Byte)])),
    (17, Struct(&[(1, Binary)])),
    (18, Struct(&[(1, Binary), (2, Integer)])),
    (19, EMPTY),
];
const TIME: Shape = Struct(&[(1, Bool), (2, Struct(&[(1, EMPTY), (2, EMPTY), (3, EMPTY)]))]);
const EMPTY: Shape = Struct(&[]);

/// Reads the footer of a file, and derives its Arrow schema. Page indexes are never loaded.
pub fn open_parquet(
    file: &impl ChunkReader,
    mut options: ArrowReaderOptions,
) -> Result<ArrowReaderMetadata> {
    let footer = read_footer(file)?;
    let leaves = footer.file_metadata().schema_descr().columns();
    if leaves.iter().any(|leaf| leaf.path().parts().len() > ARROW_SCHEMA_DEPTH_MAX) {
        options = options.with_skip_arrow_metadata(true);
    }
    ArrowReaderMetadata::try_new(Arc::new(footer), options)
}

/// Reads the footer of a file, without page indexes.
pub fn read_footer(file: &impl ChunkReader) -> Result<ParquetMetaData> {
    decode_footer(&footer_bytes(file)?.1)
}

/// Returns the position of a file's footer, and the footer with the statistics of page encodings, which [`read_footer`]
/// reduces to a form that can't be written back.
pub fn read_footer_to_rewrite(file: &impl ChunkReader) -> Result<(u64, ParquetMetaData)> {
    let (start, footer) = footer_bytes(file)?;
    let options = ParquetMetaDataOptions::new().with_encoding_stats_as_mask(false);
    Ok((start, decode(&footer, Some(&options))?))
}

fn footer_bytes(file: &impl ChunkReader) -> Result<(u64, Bytes)> {
    let end = file.len().checked_sub(FOOTER_SIZE as u64);
    let end = end.ok_or_else(|| invalid("the file is too short to have a footer"))?;
    let tail = FooterTail::try_from(&file.get_bytes(end, FOOTER_SIZE)?[..])?;
    if tail.is_encrypted_footer() {
        return Err(invalid("the file has an encrypted footer, which is not supported"));
    }
    let len = tail.metadata_length();
    let start = end.checked_sub(len as u64);
    let start = start.ok_or_else(|| invalid("its footer is stated to be longer than the file"))?;
    if len > FOOTER_BYTES_MAX {
        return Err(invalid(format!(
            "its footer is larger than {} MiB; write smaller files",
            FOOTER_BYTES_MAX >> 20
        )));
    }
    Ok((start, file.get_bytes(start, len)?))
}

/// Decodes a footer, given without its length and the magic.
pub fn decode_footer(footer: &[u8]) -> Result<ParquetMetaData> {
    decode(footer, None)
}

fn decode(footer: &[u8], options: Option<&ParquetMetaDataOptions>) -> Result<ParquetMetaData> {
    let mut thrift = Thrift(footer);
    let mut last_id = 0;
    let n_columns = check_schema(&mut thrift, &mut last_id)?;
    check_row_groups(&mut thrift, &mut last_id, n_columns)?;
    #[expect(clippy::disallowed_methods, reason = "the footer is checked")]
    let footer = ParquetMetaDataReader::decode_metadata_with_options(footer, options)?;
    check_signs(&footer)?;
    Ok(footer)
}

/// Decodes only the schema, for which the start of a footer is enough.
pub fn decode_schema(footer: &[u8]) -> Result<Arc<SchemaDescriptor>> {
    check_schema(&mut Thrift(footer), &mut 0)?;
    #[expect(clippy::disallowed_methods, reason = "the schema is checked")]
    ParquetMetaDataReader::decode_schema(footer)
}

/// A group of the schema whose children are being read.
struct OpenGroup {
    children_left: i64,
    path_bytes: usize,
}

/// Reads a footer to the end of its schema, and returns the number of its leaf columns.
fn check_schema(thrift: &mut Thrift<'_>, last_id: &mut i16) -> Result<usize> {
    loop {
        match thrift.field(last_id)? {
            Some(field) if field.id == SCHEMA => break,
            Some(field) if field.id != ROW_GROUPS => thrift.skip(field, FILE)?,
            _ => return Err(invalid("its footer has no schema")),
        }
    }
    let (_, n_elements) = thrift.list()?;
    if n_elements > ELEMENTS_MAX {
        return Err(invalid(format!("its schema has more than {ELEMENTS_MAX} fields")));
    }
    let mut open: Vec<OpenGroup> = Vec::new();
    let mut n_columns = 0;
    let mut all_path_bytes = 0;
    for _ in 0..n_elements {
        if open.len() > DEPTH_MAX {
            return Err(invalid(format!(
                "its schema is nested more than {DEPTH_MAX} levels deep; flatten the columns"
            )));
        }
        let element = Element::read(thrift)?;
        let mut path_bytes = 0;
        if let Some(parent) = open.last_mut() {
            parent.children_left -= 1;
            path_bytes = parent.path_bytes + size_of::<String>() + element.name_bytes;
        }
        if element.n_children > 0 {
            open.push(OpenGroup { children_left: element.n_children, path_bytes });
            continue;
        }
        n_columns += usize::from(element.has_type && !open.is_empty());
        all_path_bytes += path_bytes;
        while open.pop_if(|group| group.children_left == 0).is_some() {}
    }
    if all_path_bytes > PATH_BYTES_MAX {
        return Err(invalid(format!(
            "the paths of its columns take more than {} MiB; shorten their names",
            PATH_BYTES_MAX >> 20
        )));
    }
    Ok(n_columns)
}

#[derive(Default)]
struct Element {
    has_type: bool,
    name_bytes: usize,
    n_children: i64,
}

impl Element {
    fn read(thrift: &mut Thrift<'_>) -> Result<Self> {
        let mut element = Self::default();
        let mut last_id = 0;
        while let Some(field) = thrift.field(&mut last_id)? {
            element.has_type |= field.id == 1;
            match field.id {
                NAME => element.name_bytes = thrift.binary()?.len(),
                NUM_CHILDREN => element.n_children = thrift.integer()?,
                _ => thrift.skip(field, ELEMENT)?,
            }
        }
        Ok(element)
    }
}

/// Reads on from the schema to the stated number of row groups.
fn check_row_groups(thrift: &mut Thrift<'_>, last_id: &mut i16, n_columns: usize) -> Result<()> {
    loop {
        match thrift.field(last_id)? {
            Some(field) if field.id == ROW_GROUPS => break,
            Some(field) => thrift.skip(field, FILE)?,
            None => return Err(invalid("its footer has no list of row groups")),
        }
    }
    let (_, n_groups) = thrift.list()?;
    let n_chunks = n_groups.saturating_mul(n_columns.max(1));
    if n_chunks > thrift.0.len() / ENTRY_BYTES_MIN {
        return Err(invalid(format!(
            "its footer is too short for the {n_groups} row groups that it states"
        )));
    }
    if n_chunks > CHUNKS_MAX {
        return Err(invalid(format!(
            "it has more than {CHUNKS_MAX} column chunks; write smaller files or larger row groups"
        )));
    }
    Ok(())
}

/// The `parquet` crate panics on a negative offset or size, and takes a negative count for a huge one.
fn check_signs(footer: &ParquetMetaData) -> Result<()> {
    let groups = footer.row_groups();
    let of_chunks = groups.iter().flat_map(|group| group.columns()).flat_map(|chunk| {
        let start = chunk.dictionary_page_offset().unwrap_or_else(|| chunk.data_page_offset());
        [start, chunk.compressed_size(), chunk.num_values()]
    });
    let mut numbers = groups.iter().map(|group| group.num_rows()).chain(of_chunks);
    if footer.file_metadata().num_rows() < 0 || numbers.any(i64::is_negative) {
        return Err(invalid("its footer states a negative count, size or offset"));
    }
    match groups.iter().try_fold(0_i64, |sum, group| sum.checked_add(group.num_rows())) {
        Some(_) => Ok(()),
        None => Err(invalid("its footer states an impossible number of rows")),
    }
}
