#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::*;
use ColumnSource::{Constant, Stored};
use arrow::array::{
    ArrayRef, BooleanArray, Date32Array, Decimal128Array, Int64Array, ListArray, RecordBatch,
    StringArray, StructArray, new_null_array,
};
use arrow::datatypes::{DataType, Int64Type};
use lakeport_table_read::arrays::repeat;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::file::metadata::{ColumnChunkMetaDataBuilder, KeyValue, PageIndexPolicy};
use parquet::file::properties::WriterProperties;
use parquet::schema::parser::parse_message_type;
use std::sync::Arc;

fn batch(columns: &[(&str, &ArrayRef)]) -> RecordBatch {
    let columns = columns.iter().map(|(name, values)| (*name, Arc::clone(values), true));
    RecordBatch::try_from_iter_with_nullable(columns).unwrap()
}

fn numbers(n_rows: i64) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(0..n_rows))
}

/// The bytes in front of the footer, and the footer.
fn stored(rows: &RecordBatch, group_rows: usize) -> (Vec<u8>, ParquetMetaData) {
    let properties = WriterProperties::builder()
        .set_bloom_filter_enabled(true)
        .set_data_page_row_count_limit(1_000)
        .set_max_row_group_row_count(Some(group_rows))
        .set_key_value_metadata(Some(vec![KeyValue::new("note".to_owned(), "secret".to_owned())]));
    let mut bytes = Vec::new();
    let mut writer =
        ArrowWriter::try_new(&mut bytes, rows.schema(), Some(properties.build())).unwrap();
    writer.write(rows).unwrap();
    let footer = writer.close().unwrap();
    let tail = bytes.split_off(bytes.len() - 8);
    bytes.truncate(bytes.len() - u32::from_le_bytes(tail[..4].try_into().unwrap()) as usize);
    (bytes, footer)
}

/// Checks that the spliced file has these rows, and returns its bytes.
fn check(
    file: &(Vec<u8>, ParquetMetaData),
    columns: &[ColumnSource],
    expected: &RecordBatch,
) -> Bytes {
    let (bytes, footer) = file;
    let target = ArrowSchemaConverter::new().convert(&expected.schema()).unwrap();
    let offsets = OffsetIndexes::read(&Bytes::from(bytes.clone()), footer).unwrap();
    let splice =
        Splice::of(footer, bytes.len() as u64, &target, columns, (&offsets, None)).unwrap();
    let at = |offset: u64| usize::try_from(offset).unwrap();
    let parts = splice.parts.iter().map(|part| match part {
        Part::Generated(own) => &own[..],
        Part::Stored(range) => &bytes[at(range.start)..at(range.end)],
    });
    let file = Bytes::from(parts.collect::<Vec<_>>().concat());
    assert_eq!(file.len() as u64, splice.size);
    // This reader finds the pages by the offset index.
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Required);
    let reader =
        ParquetRecordBatchReaderBuilder::try_new_with_options(file.clone(), options).unwrap();
    assert!(reader.metadata().row_group(0).column(0).offset_index_offset().is_some());
    let mut reader = reader.with_batch_size(expected.num_rows()).build().unwrap();
    assert_eq!(reader.next().unwrap().unwrap(), *expected);
    file
}

#[test]
fn nothing_of_other_columns_and_fields_is_left() {
    let ids: ArrayRef = numbers(9);
    let secrets: ArrayRef = Arc::new(StringArray::from(vec!["secret"; 9]));
    let lists = (0..9).map(|n| (n != 4).then(|| (0..n).map(Some)));
    let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists));
    let nested =
        |fields: &[(&str, &ArrayRef)]| Arc::new(StructArray::from(batch(fields))) as ArrayRef;
    let whole = nested(&[("secret_field", &secrets), ("list", &lists)]);
    let source = stored(&batch(&[("secret_name", &ids), ("secret", &secrets), ("s", &whole)]), 4);
    let columns = [Stored(2, vec![Stored(1, vec![Stored(0, vec![])])]), Stored(0, vec![])];
    let file =
        check(&source, &columns, &batch(&[("s", &nested(&[("list", &lists)])), ("id", &ids)]));
    assert!(!file.windows(6).any(|word| word == b"secret" || word == b"ARROW:"));
}

#[test]
fn constants_fill_every_page() {
    let source = stored(&batch(&[("id", &numbers(70_001))]), 70_000);
    let decimal =
        |digits| Decimal128Array::from(vec![-125]).with_precision_and_scale(digits, 2).unwrap();
    let values: [ArrayRef; 9] = [
        Arc::new(StringArray::from(vec!["é"])),
        Arc::new(BooleanArray::from(vec![true])),
        Arc::new(BooleanArray::from(vec![false])),
        Arc::new(Date32Array::from(vec![-3])),
        Arc::new(decimal(5)),
        Arc::new(decimal(12)),
        Arc::new(decimal(25)),
        new_null_array(&DataType::Float64, 1),
        new_null_array(&DataType::new_list(DataType::Utf8, true), 1),
    ];
    for value in values {
        let expected = batch(&[("c", &repeat(&value, 70_001).unwrap())]);
        check(&source, &[Constant(value)], &expected);
    }
}

#[test]
fn a_chunk_that_reaches_other_bytes_is_refused() {
    let (bytes, footer) = stored(&batch(&[("a", &numbers(9)), ("b", &numbers(9))]), 9);
    let passes =
        |at: usize, edit: &dyn Fn(ColumnChunkMetaDataBuilder) -> ColumnChunkMetaDataBuilder| {
            let mut group = footer.row_group(0).clone();
            group.columns_mut()[at] =
                edit(group.column(at).clone().into_builder()).build().unwrap();
            is_consistent(
                &ParquetMetaData::new(footer.file_metadata().clone(), vec![group]),
                bytes.len() as u64,
            )
        };
    let first = footer.row_group(0).column(0);
    let end = i64::try_from(bytes.len()).unwrap();
    assert!(passes(0, &|chunk| chunk));
    for size in [first.compressed_size() + 1, 0, -1, i64::MAX] {
        assert!(
            (0..2).all(|at| !passes(at, &|chunk| chunk.set_total_compressed_size(size))),
            "{size}"
        );
    }
    let filter = first.bloom_filter_offset().unwrap();
    let index = first.column_index_offset().unwrap();
    for start in [-1, 0, 4, filter, index, end, end + 1_000] {
        assert!(
            !passes(1, &|chunk| chunk.set_dictionary_page_offset(None).set_data_page_offset(start)),
            "{start}"
        );
    }
    assert!(!passes(0, &|chunk| chunk.set_file_path("other.parquet".to_owned())));
    assert!(!passes(0, &|chunk| chunk.set_num_values(8)));
}

#[test]
fn legacy_lists_and_empty_groups_are_refused() {
    let list = |inner: &str| format!("optional group a (LIST) {{ repeated {inner} }}");
    let parse = |fields: &str| parse_message_type(&format!("message m {{ {fields} }}")).unwrap();
    let standard = list("group list { optional int64 element; }");
    let columns = [Stored(0, vec![Stored(0, vec![])])];
    let fits = |fields: &str| schema::splice(&parse(fields), &parse(&standard), &columns).is_some();
    assert!(fits(&standard) && fits(&list("group bag { required int64 item; }")));
    assert!(!fits(&list("int64 element;")) && !fits("repeated int64 a;"));
    assert!(!fits(&list("group array { optional int64 x; }")));
    assert!(!fits(&format!("{standard} optional group nothing {{ }}")));
}
