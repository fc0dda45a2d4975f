//! Gives the columns of a Parquet file the ids that an Iceberg table knows them by, or takes those of another table away.
//!
//! Readers of Iceberg look for ids, not for names, also in a Delta table that is shared with them: its files must have
//! none. The ids are in the footer, so only that is written again. UUID columns also get their logical type, which Arrow's
//! writer omits. A footer that older readers reject is written again in any case.
//!
//! The schemas that Arrow and pandas embed in the footer are removed. Clients built on Arrow would take ids from the first, and
//! the second turns columns into an index, which Delta Sharing's Python client then returns as nulls. Any other entry that is
//! not known to be harmless goes too: it may list categories or attributes of rows that the file does not have.

use super::Content;
use super::prepare::DataFile;
use super::problem::Problem;
use crate::ImportError;
use bytes::Bytes;
use lakeport_table_read::low_level::{has_new_column_order, read_footer_to_rewrite, write_footer};
use lakeport_table_write::low_level::is_harmless;
use parquet::basic::LogicalType;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{FileMetaData, KeyValue, ParquetMetaData};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};
use serde_json::Value;
use std::sync::Arc;

/// Files whose new ends are in memory at a time.
pub(super) const FILES_AT_ONCE: usize = 256;
/// The keys that are removed from the key-value metadata, whatever they hold.
const EMBEDDED_SCHEMAS: [&str; 2] = ["ARROW:schema", "pandas"];

/// What the table's schema adds to one node of a file's schema.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    id: Option<i32>,
    is_uuid: bool,
}

/// The footer of a file.
struct Footer {
    start: u64,
    metadata: ParquetMetaData,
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
fn with_ids(file: &impl ChunkReader, size: u64, fields: &Value) -> Result<End> {
    let footer = Footer::read(file, size)?;
    // The root has no id.
    let mut marks = vec![Mark::default()];
    let fields = fields.as_array().map(Vec::as_slice).unwrap_or_default();
    add_fields(footer.metadata.file_metadata().schema(), fields, &mut marks).ok_or_else(|| {
        ParquetError::General("its columns are not those of the table".to_owned())
    })?;
    footer.with_marks(marks)
}

/// The end of a file without ids and embedded schemas. It is empty if the file can stay as it is.
fn without_ids(file: &impl ChunkReader, size: u64) -> Result<End> {
    let footer = Footer::read(file, size)?;
    let head = footer.metadata.file_metadata();
    let mut pairs = head.key_value_metadata().into_iter().flatten();
    if pairs.any(|pair| !is_kept(head, pair))
        || has_ids(head.schema())
        || has_new_column_order(&footer.metadata)
    {
        footer.with_marks(Vec::new())
    } else {
        Ok(End { start: size, bytes: Bytes::new() })
    }
}

fn is_kept(head: &FileMetaData, pair: &KeyValue) -> bool {
    !EMBEDDED_SCHEMAS.contains(&pair.key.as_str())
        && is_harmless(head, &pair.key, pair.value.as_deref().unwrap_or_default())
}

fn has_ids(node: &Type) -> bool {
    node.get_basic_info().has_id()
        || node.is_group() && node.get_fields().iter().any(|field| has_ids(field))
}

impl Footer {
    fn read(file: &impl ChunkReader, size: u64) -> Result<Self> {
        if file.len() != size {
            return Err(ParquetError::General("its size has changed".to_owned()));
        }
        let (start, metadata) = read_footer_to_rewrite(file)?;
        Ok(Self { start, metadata })
    }

    /// Writes the footer without embedded schemas. `marks` are in the order of the schema's nodes, and further nodes get no id.
    fn with_marks(self, marks: Vec<Mark>) -> Result<End> {
        let old = self.metadata.file_metadata();
        let schema = marked(old.schema(), &mut marks.into_iter())?;
        let mut pairs = old.key_value_metadata().cloned();
        if let Some(pairs) = &mut pairs {
            pairs.retain(|pair| is_kept(old, pair));
        }
        let head = FileMetaData::new(
            old.version(),
            old.num_rows(),
            old.created_by().map(str::to_owned),
            pairs,
            Arc::new(SchemaDescriptor::new(schema)),
            old.column_orders().cloned(),
        );
        let metadata = ParquetMetaData::new(head, self.metadata.into_builder().take_row_groups());
        Ok(End { start: self.start, bytes: write_footer(&metadata, self.start)?.into() })
    }
}

/// Copies a node and its descendants, each with the next mark.
fn marked(node: &Type, marks: &mut impl Iterator<Item = Mark>) -> Result<TypePtr> {
    let mark = marks.next().unwrap_or_default();
    let info = node.get_basic_info();
    let logical = info.logical_type_ref().cloned();
    let copy = match node {
        Type::PrimitiveType { physical_type, type_length, scale, precision, .. } => {
            Type::primitive_type_builder(info.name(), *physical_type)
                .with_repetition(info.repetition())
                .with_converted_type(info.converted_type())
                .with_logical_type(logical.or(mark.is_uuid.then_some(LogicalType::Uuid)))
                .with_length(*type_length)
                .with_precision(*precision)
                .with_scale(*scale)
                .with_id(mark.id)
                .build()
        }
        Type::GroupType { fields, .. } => {
            let fields = fields.iter().map(|field| marked(field, marks));
            let mut group = Type::group_type_builder(info.name())
                .with_converted_type(info.converted_type())
                .with_logical_type(logical)
                .with_fields(fields.collect::<Result<_>>()?)
                .with_id(mark.id);
            if info.has_repetition() {
                group = group.with_repetition(info.repetition());
            }
            group.build()
        }
    };
    copy.map(Arc::new)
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

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

    use super::super::columns::Kind;
    use super::super::footer::tests::{file, footer};
    use super::*;
    use arrow::array::{
        ArrayRef, FixedSizeBinaryArray, Int64Array, ListArray, RecordBatch, StringArray,
        StructArray,
    };
    use arrow::datatypes::{DataType, Field, Int64Type, Schema};
    use lakeport_table_read::low_level::read_footer;
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
    use parquet::arrow::{ArrowWriter, PARQUET_FIELD_ID_META_KEY};
    use serde_json::json;
    use std::collections::HashMap;
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    fn read(file: &File) -> Result<ParquetMetaData> {
        read_footer(file)
    }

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
        let metadata = read_footer(&whole);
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
        let plain = read_footer(&file).unwrap();
        for (old, new) in plain.row_group(0).columns().iter().zip(metadata.row_group(0).columns()) {
            assert_eq!(old.statistics(), new.statistics());
            assert_eq!(old.byte_range(), new.byte_range());
            assert_eq!(old.column_index_range(), new.column_index_range());
            assert_eq!(old.offset_index_range(), new.offset_index_range());
            assert_eq!(old.page_encoding_stats_mask(), new.page_encoding_stats_mask());
        }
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
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    fn ids_in_the_note_go() {
        let field = Field::new("n", DataType::Int64, true);
        let id = (PARQUET_FIELD_ID_META_KEY.to_owned(), "7".to_owned());
        let schema = Arc::new(Schema::new(vec![field.with_metadata(HashMap::from([id]))]));
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1]));
        let batch = RecordBatch::try_new(Arc::clone(&schema), vec![numbers]).unwrap();
        let file = tempfile::tempfile().unwrap();
        let mut writer = ArrowWriter::try_new(file.try_clone().unwrap(), schema, None).unwrap();
        writer.write(&batch).unwrap();
        for (key, value) in
            [("mine", "Globex"), ("pandas", "{}"), ("org.apache.spark.version", "4.1.0")]
        {
            writer.append_key_value_metadata(KeyValue::new(key.to_owned(), value.to_owned()));
        }
        writer.close().unwrap();
        let end = without_ids(&file, file.metadata().unwrap().len()).unwrap();
        file.set_len(end.start).unwrap();
        file.write_all_at(&end.bytes, end.start).unwrap();
        let metadata = read(&file).unwrap();
        let notes = metadata.file_metadata().key_value_metadata().unwrap();
        let notes: Vec<_> = notes.iter().map(|note| note.key.as_str()).collect();
        assert_eq!(notes, ["org.apache.spark.version"]);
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
