//! Gives the columns of a Parquet file the ids that an Iceberg table knows them by, or takes those of another table away.
//!
//! Readers of Iceberg look for ids, not for names, also in a Delta table that is shared with them: its files must have
//! none. They stand in the schema at the end of a file: so that end is written again, nothing in it is changed but the ids,
//! and all that lies before it stays as it is. Only that a column holds UUIDs is added where it is missing: Arrow, which
//! has written some of the files, can't say it.
//!
//! The schemas that Arrow and pandas embed in the footer are removed. Clients built on Arrow would take ids from the first, and
//! the second turns columns into an index, which Delta Sharing's Python client then returns as nulls.

use super::Content;
use super::prepare::DataFile;
use super::problem::Problem;
use crate::import::ImportError;
use bytes::Bytes;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::Type;
use serde_json::Value;

/// Files whose new ends are in memory at a time.
pub(super) const FILES_AT_ONCE: usize = 256;
const MAGIC: &[u8; 4] = b"PAR1";
/// Length and magic.
const END_BYTES: u64 = 8;
/// The schema among the fields of the metadata, and the id and the logical type among those of a part of the schema.
const SCHEMA: i16 = 2;
const ID: i16 = 9;
const LOGICAL_TYPE: i16 = 10;
/// The logical type of UUIDs: the fourteenth, which has no fields.
const UUID: [u8; 3] = [(14 << 4) | STRUCT, 0, 0];
/// The key-value metadata among the fields of the footer, and the keys that are removed from it.
const NOTES: i16 = 5;
const EMBEDDED_SCHEMAS: [&str; 2] = ["ARROW:schema", "pandas"];
/// Types of values in Thrift's compact protocol.
const I32: u8 = 5;
const STRUCT: u8 = 12;
/// Real metadata are five deep.
const DEPTH_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    id: Option<i32>,
    is_uuid: bool,
}

#[derive(Debug)]
struct End {
    /// Where it begins. All before stays.
    start: u64,
    bytes: Bytes,
}

/// A file with the ids of an Iceberg schema's `fields`, or with none for a table that has no such schema.
pub(super) fn content(file: &DataFile, fields: Option<&Value>) -> Result<Content, ImportError> {
    let display_path = || file.file.path().display().to_string();
    let readable = file.file.read_exact_at(&mut [], 0);
    readable.map_err(|error| ImportError::local(display_path(), error))?;
    let end = match fields {
        Some(fields) => with_ids(&file.file, file.size, fields),
        None => without_ids(&file.file, file.size),
    };
    let end = end.map_err(|cause| Problem::damaged(cause).in_file(&display_path()))?;
    Ok(Content { file: file.file.clone(), kept: end.start, end: end.bytes })
}

/// The end of a file, with the ids of an Iceberg schema's `fields`.
fn with_ids(file: &impl ChunkReader, size: u64, fields: &Value) -> Result<End, String> {
    // The whole has no id.
    let mut marks = vec![Mark::default()];
    let fields = fields.as_array().map(Vec::as_slice).unwrap_or_default();
    add_fields(read(file)?.file_metadata().schema(), fields, &mut marks)
        .ok_or_else(|| "its columns are not those of the table".to_owned())?;
    with_marks(file, size, &marks)
}

/// The end of a file without ids and embedded schemas: nothing new if it has none.
fn without_ids(file: &impl ChunkReader, size: u64) -> Result<End, String> {
    let metadata = read(file)?;
    let metadata = metadata.file_metadata();
    let (n_parts, has_ids) = count(metadata.schema());
    let mut pairs = metadata.key_value_metadata().into_iter().flatten();
    match has_ids || pairs.any(|pair| EMBEDDED_SCHEMAS.contains(&pair.key.as_str())) {
        true => with_marks(file, size, &vec![Mark::default(); n_parts]),
        false => Ok(End { start: size, bytes: Bytes::new() }),
    }
}

fn read(file: &impl ChunkReader) -> Result<ParquetMetaData, String> {
    let metadata = ParquetMetaDataReader::new().parse_and_finish(file);
    metadata.map_err(|error| error.to_string())
}

/// How many parts a schema has, the whole among them, and whether any has an id.
fn count(part: &Type) -> (usize, bool) {
    let (mut n_parts, mut has_ids) = (1, part.get_basic_info().has_id());
    if part.is_group() {
        for (n_inner, have_ids) in part.get_fields().iter().map(|part| count(part)) {
            n_parts += n_inner;
            has_ids |= have_ids;
        }
    }
    (n_parts, has_ids)
}

/// The end of a file with one mark for each part of its schema.
fn with_marks(file: &impl ChunkReader, size: u64, marks: &[Mark]) -> Result<End, String> {
    let unreadable = |error: parquet::errors::ParquetError| error.to_string();
    let damaged = || "its footer is damaged".to_owned();
    let end_start = size.checked_sub(END_BYTES).ok_or_else(damaged)?;
    let end = file.get_bytes(end_start, 8).map_err(unreadable)?;
    let end = <[u8; 8]>::try_from(&end[..]).map_err(|_| damaged())?;
    let [a, b, c, d, magic @ ..] = end;
    let len = u64::from(u32::from_le_bytes([a, b, c, d]));
    let start = end_start.checked_sub(len).filter(|_| magic == *MAGIC);
    let start = start.ok_or_else(damaged)?;
    let metadata = file.get_bytes(start, usize::try_from(len).map_err(|_| damaged())?);
    let metadata = metadata.map_err(unreadable)?;
    let mut bytes = rewrite(&metadata, marks).ok_or_else(damaged)?;
    let len = u32::try_from(bytes.len()).map_err(|_| damaged())?;
    bytes.extend_from_slice(&len.to_le_bytes());
    bytes.extend_from_slice(MAGIC);
    Ok(End { start, bytes: bytes.into() })
}

/// The marks of a group's parts, in the order in which the schema lists them.
fn add_fields(group: &Type, fields: &[Value], marks: &mut Vec<Mark>) -> Option<()> {
    for part in group.get_fields() {
        let field = fields.iter().find(|field| field["name"] == part.name())?;
        add(part, &field["id"], &field["type"], marks)?;
    }
    Some(())
}

fn add(part: &Type, id: &Value, kind: &Value, marks: &mut Vec<Mark>) -> Option<()> {
    marks.push(Mark { id: Some(i32::try_from(id.as_i64()?).ok()?), is_uuid: *kind == "uuid" });
    if !part.is_group() {
        return Some(());
    }
    if kind["type"] == "struct" {
        return add_fields(part, kind["fields"].as_array()?, marks);
    }
    // Lists and maps have a group between them and what is in them, which no table knows.
    let [entries] = part.get_fields() else {
        return None;
    };
    if !entries.is_group() {
        return None;
    }
    marks.push(Mark::default());
    match entries.get_fields() {
        [element] => add(element, &kind["element-id"], &kind["element"], marks),
        [key, value] => {
            add(key, &kind["key-id"], &kind["key"], marks)?;
            add(value, &kind["value-id"], &kind["value"], marks)
        }
        _ => None,
    }
}

/// Metadata with other marks, one for each part of the schema, and without embedded schemas.
fn rewrite(metadata: &[u8], marks: &[Mark]) -> Option<Vec<u8>> {
    let mut input = Input { rest: metadata };
    let mut last = 0;
    loop {
        let (field, kind) = input.field(&mut last)??;
        if field == SCHEMA {
            break;
        }
        input.skip(kind, 0)?;
    }
    let (n_parts, kind) = input.list()?;
    if kind != STRUCT || n_parts != marks.len() {
        return None;
    }
    let mut out = metadata[..metadata.len() - input.rest.len()].to_vec();
    for mark in marks {
        rewrite_part(&mut input, *mark, &mut out)?;
    }
    copy_without_note(&mut input, &mut out)?;
    Some(out)
}

/// Rewrites any bytes as a footer with a schema of up to seven parts, and returns whether they are one.
///
/// # Panics
/// If a second rewrite changes the result of the first.
pub fn fuzz_footer(metadata: &[u8]) -> bool {
    let marks = (0..7).map(|n| Mark { id: (n % 3 > 0).then_some(n * 100), is_uuid: n == 2 });
    let marks: Vec<Mark> = marks.collect();
    (1..=marks.len()).any(|n| {
        let Some(once) = rewrite(metadata, &marks[..n]) else {
            return false;
        };
        assert_eq!(rewrite(&once, &marks[..n]).as_ref(), Some(&once));
        true
    })
}

/// Copies what stands behind the schema.
fn copy_without_note(input: &mut Input<'_>, out: &mut Vec<u8>) -> Option<()> {
    let behind = input.rest;
    let mut last = SCHEMA;
    while let Some((field, kind)) = input.field(&mut last)? {
        if field != NOTES {
            input.skip(kind, 0)?;
            continue;
        }
        out.extend_from_slice(&behind[..behind.len() - input.rest.len()]);
        let (count, kind) = input.list()?;
        let mut kept = Vec::with_capacity(count.min(input.rest.len()));
        for _ in 0..count {
            let before = input.rest;
            input.skip_item(kind, 1)?;
            let note = &before[..before.len() - input.rest.len()];
            if !is_embedded_schema(note) {
                kept.push(note);
            }
        }
        match u8::try_from(kept.len()).ok().filter(|n| *n < 15) {
            Some(few) => out.push((few << 4) | kind),
            None => {
                out.push(0xf0 | kind);
                write_varint(out, u32::try_from(kept.len()).ok()?);
            }
        }
        out.extend(kept.concat());
        out.extend_from_slice(input.rest);
        return Some(());
    }
    out.extend_from_slice(behind);
    Some(())
}

/// Whether an encoded key-value pair has one of the keys that are removed. Its first field is the key.
fn is_embedded_schema(pair: &[u8]) -> bool {
    let mut input = Input { rest: pair };
    let key = input.field(&mut 0).and_then(|_| {
        let len = input.length()?;
        input.take(len)
    });
    EMBEDDED_SCHEMAS.iter().any(|name| key == Some(name.as_bytes()))
}

fn rewrite_part(input: &mut Input<'_>, mark: Mark, out: &mut Vec<u8>) -> Option<()> {
    let mut fields = Vec::new();
    let mut last = 0;
    while let Some((field, kind)) = input.field(&mut last)? {
        let before = input.rest;
        input.skip(kind, 0)?;
        let value = &before[..before.len() - input.rest.len()];
        if field != ID {
            fields.push((field, kind, value.to_vec()));
        }
    }
    let has_type = fields.iter().any(|(field, ..)| *field == LOGICAL_TYPE);
    if mark.is_uuid && !has_type {
        fields.push((LOGICAL_TYPE, STRUCT, UUID.to_vec()));
    }
    if let Some(id) = mark.id {
        let mut value = Vec::new();
        write_varint(&mut value, ((id << 1) ^ (id >> 31)).cast_unsigned());
        fields.push((ID, I32, value));
    }
    fields.sort_by_key(|(field, ..)| *field);
    let mut last = 0;
    for (field, kind, value) in fields {
        // Fields further apart would be written in another way, and there are none.
        let step = u8::try_from(field - last).ok().filter(|s| (1..=15).contains(s))?;
        out.push((step << 4) | kind);
        out.extend_from_slice(&value);
        last = field;
    }
    out.push(0);
    Some(())
}

fn write_varint(out: &mut Vec<u8>, mut number: u32) {
    while number >= 0x80 {
        let [low, ..] = number.to_le_bytes();
        out.push(low | 0x80);
        number >>= 7;
    }
    let [last, ..] = number.to_le_bytes();
    out.push(last);
}

/// Bytes in Thrift's compact protocol. After a `None` the rest has no meaning.
struct Input<'a> {
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn length(&mut self) -> Option<usize> {
        usize::try_from(self.varint()?).ok()
    }

    /// The number and type of the next field of a struct; the inner `None` at its end.
    fn field(&mut self, last: &mut i16) -> Option<Option<(i16, u8)>> {
        let head = self.byte()?;
        if head == 0 {
            return Some(None);
        }
        *last = match head >> 4 {
            0 => {
                let number = i64::try_from(self.varint()?).ok()?;
                i16::try_from((number >> 1) ^ -(number & 1)).ok()?
            }
            step => last.checked_add(step.into())?,
        };
        Some(Some((*last, head & 0x0f)))
    }

    /// How many items a list has, and of which type.
    fn list(&mut self) -> Option<(usize, u8)> {
        let head = self.byte()?;
        let count = match head >> 4 {
            15 => self.length()?,
            few => few.into(),
        };
        Some((count, head & 0x0f))
    }

    fn skip(&mut self, kind: u8, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        match kind {
            // The type of a boolean field is its value.
            1 | 2 => Some(()),
            3 => self.byte().map(drop),
            4..=6 => self.varint().map(drop),
            7 => self.take(8).map(drop),
            8 => {
                let len = self.length()?;
                self.take(len).map(drop)
            }
            9 | 10 => {
                let (count, kind) = self.list()?;
                (0..count).try_for_each(|_| self.skip_item(kind, depth + 1))
            }
            11 => {
                let count = self.length()?;
                let kinds = if count == 0 { 0 } else { self.byte()? };
                (0..count).try_for_each(|_| {
                    self.skip_item(kinds >> 4, depth + 1)?;
                    self.skip_item(kinds & 0x0f, depth + 1)
                })
            }
            STRUCT => {
                let mut last = 0;
                while let Some((_, kind)) = self.field(&mut last)? {
                    self.skip(kind, depth + 1)?;
                }
                Some(())
            }
            _ => None,
        }
    }

    fn skip_item(&mut self, kind: u8, depth: usize) -> Option<()> {
        match kind {
            1 | 2 => self.byte().map(drop),
            kind => self.skip(kind, depth),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::columns::Kind;
    use super::super::footer::tests::{file, footer};
    use super::*;
    use arrow::array::{
        ArrayRef, FixedSizeBinaryArray, Int64Array, ListArray, RecordBatch, StringArray,
        StructArray,
    };
    use arrow::datatypes::{DataType, Field, Int64Type, Schema};
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
    use parquet::arrow::{ArrowWriter, PARQUET_FIELD_ID_META_KEY};
    use parquet::file::metadata::KeyValue;
    use serde_json::json;
    use std::collections::HashMap;
    use std::fs::File;
    use std::os::unix::fs::FileExt;
    use std::sync::Arc;

    fn ids_in(part: &Type, found: &mut Vec<(String, i32)>) {
        let info = part.get_basic_info();
        if info.has_id() {
            found.push((part.name().to_owned(), info.id()));
        }
        if part.is_group() {
            part.get_fields().iter().for_each(|p| ids_in(p, found));
        }
    }

    fn sample() -> File {
        let ids: ArrayRef = Arc::new(Int64Array::from(vec![1, 2, 3]));
        let lists = [Some(vec![Some(1)]), None, Some(vec![])];
        let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists));
        let names: ArrayRef = Arc::new(StringArray::from(vec!["a", "b", "c"]));
        let name = Arc::new(Field::new("name", DataType::Utf8, true));
        let who: ArrayRef = Arc::new(StructArray::from(vec![(name, names)]));
        file(vec![("id", ids), ("lists", lists), ("who", who)])
    }

    fn fields() -> Value {
        json!([
            { "id": 300, "name": "id", "type": "long" },
            { "id": 2, "name": "who", "type": { "type": "struct", "fields": [
                { "id": 5, "name": "name", "type": "string" }] } },
            { "id": 3, "name": "lists", "type": {
                "type": "list", "element-id": 4, "element": "long" } },
        ])
    }

    #[test]
    fn only_ids_are_new() {
        let file = sample();
        let size = file.metadata().unwrap().len();
        let end = with_ids(&file, size, &fields()).unwrap();
        let mut whole = vec![0; usize::try_from(end.start).unwrap()];
        file.read_exact_at(&mut whole, 0).unwrap();
        whole.extend_from_slice(&end.bytes);
        let whole = Bytes::from(whole);
        let metadata = ParquetMetaDataReader::new().parse_and_finish(&whole);
        let metadata = metadata.unwrap();
        let mut found = Vec::new();
        ids_in(metadata.file_metadata().schema(), &mut found);
        let found: Vec<_> = found.iter().map(|(name, id)| (name.as_str(), *id)).collect();
        assert_eq!(found.len(), 5, "{found:?}");
        for expected in [("id", 300), ("who", 2), ("name", 5), ("lists", 3)] {
            assert!(found.contains(&expected), "{expected:?} in {found:?}");
        }
        let rows = ParquetRecordBatchReaderBuilder::try_new(whole).unwrap();
        let rows: usize = rows.build().unwrap().map(|b| b.unwrap().num_rows()).sum();
        assert_eq!(rows, 3);
        let plain = ParquetMetaDataReader::new().parse_and_finish(&file).unwrap();
        assert_eq!(plain.row_groups().len(), metadata.row_groups().len());
        assert_eq!(footer(&file).n_rows, 3);
    }

    /// Who reads a Delta table as an Iceberg table would take one column for another.
    #[test]
    fn ids_of_another_table_go() {
        let file = sample();
        let size = || file.metadata().unwrap().len();
        let put = |end: End| {
            file.set_len(end.start).unwrap();
            file.write_all_at(&end.bytes, end.start).unwrap();
        };
        put(with_ids(&file, size(), &fields()).unwrap());
        let end = without_ids(&file, size()).unwrap();
        assert!(end.start < size());
        put(end);
        let mut found = Vec::new();
        ids_in(read(&file).unwrap().file_metadata().schema(), &mut found);
        assert!(found.is_empty(), "{found:?}");
        assert_eq!(footer(&file).n_rows, 3);
    }

    /// `PyIceberg` went by the ids in Arrow's note when the columns had none, and took one column for another.
    #[test]
    fn ids_in_the_note_go() {
        let field = Field::new("n", DataType::Int64, true);
        let id = (PARQUET_FIELD_ID_META_KEY.to_owned(), "7".to_owned());
        let schema = Arc::new(Schema::new(vec![field.with_metadata(HashMap::from([id]))]));
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1]));
        let batch = RecordBatch::try_new(Arc::clone(&schema), vec![numbers]).unwrap();
        let file = tempfile::tempfile().unwrap();
        let mut writer = ArrowWriter::try_new(file.try_clone().unwrap(), schema, None).unwrap();
        writer.write(&batch).unwrap();
        writer.append_key_value_metadata(KeyValue::new("mine".to_owned(), "kept".to_owned()));
        writer.append_key_value_metadata(KeyValue::new("pandas".to_owned(), "{}".to_owned()));
        writer.close().unwrap();
        let end = without_ids(&file, file.metadata().unwrap().len()).unwrap();
        file.set_len(end.start).unwrap();
        file.write_all_at(&end.bytes, end.start).unwrap();
        let metadata = read(&file).unwrap();
        let notes = metadata.file_metadata().key_value_metadata().unwrap();
        let notes: Vec<_> = notes.iter().map(|note| note.key.as_str()).collect();
        assert_eq!(notes, ["mine"]);
        assert_eq!(footer(&file).n_rows, 1);
        let again = without_ids(&file, file.metadata().unwrap().len()).unwrap();
        assert!(again.bytes.is_empty());
    }

    /// Arrow writes them as any sixteen bytes, and some engines go by what the file says.
    #[test]
    fn uuid_columns_are_annotated() {
        let keys = [Some([7_u8; 16]), None].into_iter();
        let keys = FixedSizeBinaryArray::try_from_sparse_iter_with_size(keys, 16).unwrap();
        let plain = file(vec![("key", Arc::new(keys) as ArrayRef)]);
        assert_eq!(footer(&plain).columns[0].kind, Kind::Fixed(16));
        let size = plain.metadata().unwrap().len();
        let fields = json!([{ "id": 1, "name": "key", "type": "uuid" }]);
        let end = with_ids(&plain, size, &fields).unwrap();
        plain.set_len(end.start).unwrap();
        plain.write_all_at(&end.bytes, end.start).unwrap();
        assert_eq!(footer(&plain).columns[0].kind, Kind::Uuid);
        let size = plain.metadata().unwrap().len();
        assert_eq!(with_ids(&plain, size, &fields).unwrap().bytes, end.bytes);
    }

    #[test]
    fn other_columns_are_refused() {
        let file = sample();
        let size = file.metadata().unwrap().len();
        let fewer = json!([{ "id": 1, "name": "id", "type": "long" }]);
        assert!(with_ids(&file, size, &fewer).is_err());
        assert!(with_ids(&file, 4, &fields()).is_err());
        assert!(with_ids(&file, size - 1, &fields()).is_err());
    }
}
