#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::*;
use crate::data_file::trim::{self, Trim};
use arrow::array::{
    ArrayRef, BooleanArray, DictionaryArray, Float64Array, ListArray, RecordBatch, StringArray,
};
use arrow::datatypes::Int32Type;
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader};
use parquet::file::properties::WriterProperties;
use parquet::file::properties::{EnabledStatistics, WriterPropertiesBuilder};

#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
fn write(columns: Vec<ArrayRef>, properties: WriterPropertiesBuilder) -> Bytes {
    let named = columns.into_iter().enumerate().map(|(n, column)| (format!("c{n}"), column));
    let rows = RecordBatch::try_from_iter(named).unwrap();
    let mut writer =
        ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties.build())).unwrap();
    writer.write(&rows).unwrap();
    writer.into_inner().unwrap().into()
}

fn strings(values: &[&str]) -> Vec<ArrayRef> {
    vec![Arc::new(StringArray::from(values.to_vec()))]
}

fn footer(file: &Bytes) -> ParquetMetaData {
    ParquetMetaDataReader::new().parse_and_finish(file).unwrap()
}

fn has_surplus(file: &Bytes) -> bool {
    in_pages(&Arc::new(file.clone()), &footer(file)).unwrap()
}

fn copy(file: &Bytes) -> Bytes {
    let mut copy = Vec::new();
    let source = Arc::new(file.clone());
    trim::copy(&source, &footer(file), &Trim::default(), &[], &|_| true, &mut copy).unwrap();
    copy.into()
}

fn rows(file: &Bytes) -> Vec<RecordBatch> {
    ParquetRecordBatchReader::try_new(file.clone(), 1 << 20).unwrap().map(Result::unwrap).collect()
}

fn places(file: &[u8], text: &str) -> Vec<usize> {
    (0..file.len()).filter(|at| file[*at..].starts_with(text.as_bytes())).collect()
}

fn with_all_indexes() -> WriterPropertiesBuilder {
    WriterProperties::builder()
        .set_bloom_filter_enabled(true)
        .set_write_page_header_statistics(true)
}

#[test]
fn an_ordinary_file_has_none_and_its_copy_has_the_same_rows() {
    let all = || (0..3_000).map(|n| (n % 7 > 0).then_some(n));
    let columns: Vec<ArrayRef> = vec![
        Arc::new(StringArray::from_iter(all().map(|n| Some(format!("{}{}", n?, "é".repeat(50)))))),
        Arc::new(Float64Array::from_iter_values(all().map(|n| n.map_or(0.0, f64::from)))),
        Arc::new(BooleanArray::from_iter(all().map(|n| Some(n? % 2 == 0)))),
        Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>(all().map(|n| Some([n, None])))),
    ];
    let small = with_all_indexes().set_dictionary_page_size_limit(2_000).set_write_batch_size(100);
    let file = write(columns, small.set_data_page_row_count_limit(300));
    assert!(!has_surplus(&file));
    assert_eq!(rows(&copy(&file)), rows(&file));
}

#[test]
fn a_bound_that_no_row_has_is_found_in_each_place() {
    let file = write(strings(&["acme-1", "acme-2"]), with_all_indexes());
    let places = places(&file, "acme-2");
    assert!(places.len() >= 4, "the dictionary, a page header, the column index and the footer");
    for at in &places[1..] {
        let mut changed = file.to_vec();
        changed[*at..at + 6].copy_from_slice(b"globex");
        let changed = Bytes::from(changed);
        assert!(has_surplus(&changed), "at {at}");
        assert!(self::places(&copy(&changed), "globex").is_empty());
    }
}

#[test]
fn an_unused_dictionary_entry_is_found() {
    let bare = WriterProperties::builder().set_statistics_enabled(EnabledStatistics::None);
    let file = write(strings(&["acme", "globex"]), bare);
    let (start, len) = footer(&file).row_group(0).column(0).byte_range();
    let mut changed = file.to_vec();
    // The last byte has the dictionary indexes of both rows.
    changed[usize::try_from(start + len).unwrap() - 1] = 0;
    let changed = Bytes::from(changed);
    assert_eq!(rows(&changed)[0].columns(), strings(&["acme", "acme"]));
    assert!(has_surplus(&changed));
    assert!(places(&copy(&changed), "globex").is_empty());
}

#[test]
fn a_bloom_filter_of_other_values_is_found() {
    let only_filter = with_all_indexes().set_statistics_enabled(EnabledStatistics::None);
    let mut file = write(strings(&["globex"]), only_filter).to_vec();
    let at = places(&file, "globex")[0];
    file[at..at + 6].copy_from_slice(b"acme-1");
    assert!(has_surplus(&file.into()));
}

#[test]
fn a_row_group_that_the_footer_omits_is_found() {
    let single_rows = WriterProperties::builder().set_max_row_group_row_count(Some(1));
    let file = write(strings(&["globex", "acme"]), single_rows);
    let whole = footer(&file);
    let second =
        ParquetMetaData::new(whole.file_metadata().clone(), whole.row_groups()[1..].into());
    assert!(in_pages(&Arc::new(file), &second).unwrap());
}

#[test]
fn the_library_that_is_trusted_writes_only_the_categories_of_its_rows() {
    let categories: DictionaryArray<Int32Type> = ["acme", "globex"].into_iter().collect();
    let file = write(vec![Arc::new(categories.slice(0, 1))], with_all_indexes());
    assert_eq!((by_footer(&footer(&file)), has_surplus(&file)), (Some(false), false));
}

#[test]
fn only_known_notes_pass() {
    let spark = "org.apache.spark.sql.parquet.row.metadata";
    for (key, value, expected) in [
        ("org.apache.spark.version", "3.5.7", None),
        (spark, r#"{"fields":[{"name":"metadata","metadata":{"comment":"x"}}]}"#, None),
        (spark, r#"{"fields":[{"metadata":{"ml_attr":{"vals":["globex"]}}}]}"#, Some(true)),
        ("pandas", r#"{"index_columns":[{"stop":1}],"attributes":{}}"#, None),
        ("pandas", r#"{"index_columns":[{"stop":9}]}"#, Some(true)),
        ("pandas", r#"{"attributes":{"largest":"globex"}}"#, Some(true)),
        ("tenants", "globex", Some(true)),
    ] {
        let notes = vec![KeyValue::new(key.to_owned(), value.to_owned())];
        let other = WriterProperties::builder().set_created_by("DuckDB".to_owned());
        let file = write(strings(&["acme"]), other.set_key_value_metadata(Some(notes)));
        assert_eq!(by_footer(&footer(&file)), expected, "{value}");
        assert!(places(&copy(&file), "globex").is_empty());
    }
}
