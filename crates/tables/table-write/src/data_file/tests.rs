//! Writes rows by the specification of a table, and checks the files and their statistics.
#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::metrics::Mode;
use super::*;
use arrow::array::{
    ArrayRef, AsArray, Decimal128Array, Float64Array, Int64Array, RecordBatch, StringArray,
    StructArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{Field, Int64Type};
use bytes::Bytes;
use lakeport_iceberg_format::{ColumnFacts, TableMetadata};
use lakeport_table_read::TableMetadata as DeltaMetadata;
use lakeport_table_read::low_level::murmur3;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::ParquetMetaDataReader;
use parquet::file::statistics::Statistics;
use serde_json::{Value, json};
use std::sync::Arc;

fn delta_table(columns: Value, partitions: &[&str], properties: Value) -> DeltaMetadata {
    let field = |pair: &Value| json!({ "name": pair[0], "type": pair[1], "nullable": true });
    let fields: Vec<Value> = columns.as_array().unwrap().iter().map(field).collect();
    DeltaMetadata {
        schema_string: json!({ "type": "struct", "fields": fields }).to_string(),
        partition_columns: partitions.iter().map(|name| (*name).to_owned()).collect(),
        configuration: serde_json::from_value(properties).unwrap(),
        ..DeltaMetadata::default()
    }
}

/// A table with the columns `n`, `text` and `x`.
fn iceberg(partitions: Value, properties: Value) -> Result<WriteSpec, WriteError> {
    let field = |id, name, kind| json!({ "id": id, "name": name, "type": kind, "required": false });
    let fields = [field(1, "n", "long"), field(2, "text", "string"), field(3, "x", "double")];
    let table = json!({
        "format-version": 2, "table-uuid": "9c12d441-03fe-4693-9a96-a0705ddf69c1", "location": "s3://lake/t",
        "last-sequence-number": 0, "last-updated-ms": 1, "last-column-id": 3, "current-schema-id": 0,
        "schemas": [{ "type": "struct", "schema-id": 0, "fields": fields }],
        "default-spec-id": 0, "partition-specs": [{ "spec-id": 0, "fields": partitions }], "last-partition-id": 1_000,
        "default-sort-order-id": 0, "sort-orders": [{ "order-id": 0, "fields": [] }], "properties": properties,
    });
    WriteSpec::iceberg(&TableMetadata::parse(table.to_string().as_bytes()).unwrap())
}

fn batch<const N: usize>(columns: [(&str, ArrayRef); N]) -> RecordBatch {
    let columns = columns.map(|(name, column)| (name, column, true));
    RecordBatch::try_from_iter_with_nullable(columns).unwrap()
}

fn longs(values: impl IntoIterator<Item = i64>) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(values))
}

fn write(spec: &WriteSpec, rows: &RecordBatch) -> Result<Vec<WrittenFile<Vec<u8>>>, WriteError> {
    let mut writer = PartitionedWriter::new(spec, rows.schema_ref(), || Ok(Vec::new()))?;
    writer.write(rows)?;
    writer.finish()
}

/// The values of a file's first column.
fn read(file: &WrittenFile<Vec<u8>>) -> Vec<i64> {
    assert_eq!(file.size, file.sink.len() as u64);
    let reader = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(file.sink.clone()));
    let batches = reader.unwrap().build().unwrap().map(Result::unwrap);
    let values = |rows: RecordBatch| rows.column(0).as_primitive::<Int64Type>().values().to_vec();
    batches.flat_map(values).collect()
}

#[test]
fn a_column_of_unique_values_has_a_dictionary_only_by_its_property() {
    let with_dictionary = |n_rows: i32, properties| {
        let texts = StringArray::from_iter((0..n_rows).map(|n| (n % 3 > 0).then(|| n.to_string())));
        let few = Float64Array::from_iter_values((0..n_rows).map(|n| f64::from(n % 5_000)));
        let ids = longs(0..i64::from(n_rows));
        let rows = batch([("n", ids), ("text", Arc::new(texts)), ("x", Arc::new(few))]);
        let file = write(&iceberg(json!([]), properties).unwrap(), &rows).unwrap().remove(0);
        assert_eq!(read(&file), Vec::from_iter(0..i64::from(n_rows)));
        let footer = ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(file.sink));
        let footer = footer.unwrap();
        let chunks = footer.row_group(0).columns().iter();
        Vec::from_iter(chunks.map(|chunk| chunk.dictionary_page_offset().is_some()))
    };
    assert_eq!(with_dictionary(10_000, json!({})), [false, false, true]);
    assert_eq!(with_dictionary(100, json!({})), [true, true, true]);
    let demanded = json!({ "write.parquet.dict-encoding-enabled.column.text": "true" });
    assert_eq!(with_dictionary(10_000, demanded), [false, true, true]);
}

#[test]
fn delta_statistics_are_exact_and_nested() {
    let inner = json!({ "type": "struct", "fields": [{ "name": "x", "type": "double" }] });
    let columns = json!([["price", "decimal(20,2)"], ["at", "timestamp"], ["s", inner]]);
    let prices = Decimal128Array::from(vec![Some(-1), Some(12_345_678_901_234_567_891), None]);
    let times = TimestampMicrosecondArray::from(vec![-1, 0, i64::MAX]).with_timezone("+00:00");
    let x: ArrayRef = Arc::new(Float64Array::from(vec![0.5, f64::NAN, 1.5]));
    let field = Arc::new(Field::new("x", x.data_type().clone(), true));
    let rows = batch([
        ("price", Arc::new(prices.with_precision_and_scale(20, 2).unwrap())),
        ("at", Arc::new(times)),
        ("s", Arc::new(StructArray::from(vec![(field, x)]))),
    ]);
    let spec = WriteSpec::delta(&delta_table(columns, &[], json!({}))).unwrap();
    let expected = concat!(
        r#"{"numRecords":3,"minValues":{"at":"1969-12-31T23:59:59.999999Z","price":-0.01,"s":{"x":0.5}},"#,
        r#""maxValues":{"price":123456789012345678.91},"nullCount":{"at":0,"price":1,"s":{"x":0}},"tightBounds":true}"#
    );
    assert_eq!(spec.delta_stats(&write(&spec, &rows).unwrap()[0].stats), expected);
}

#[test]
fn delta_properties_choose_the_columns_with_statistics() {
    let list = json!({ "type": "array", "elementType": "long" });
    let fields = json!([{ "name": "a", "type": "long" }, { "name": "B", "type": "long" }]);
    let inner = json!({ "type": "struct", "fields": fields });
    let columns = json!([["p", "long"], ["l", list], ["s", inner], ["a.b, c", "long"]]);
    for (name, value, expected) in [
        ("NumIndexedCols", "2", "l s.a"),
        ("NumIndexedCols", "0", ""),
        ("NumIndexedCols", "-1", "l s.a s.B a.b, c"),
        ("StatsColumns", "S", "s.a s.B"),
        ("StatsColumns", "s.b, `a.b, c`", "s.B a.b, c"),
    ] {
        let properties = json!({ format!("delta.dataSkipping{name}"): value });
        let spec = WriteSpec::delta(&delta_table(columns.clone(), &["p"], properties)).unwrap();
        let chosen = spec.columns.iter().filter(|c| c.mode != Mode::None);
        let chosen: Vec<String> = chosen.map(|c| c.path.join(".")).collect();
        assert_eq!(chosen.join(" "), expected, "{name} {value}");
    }
}

#[test]
fn iceberg_metrics_cover_all_row_groups() {
    let properties = json!({
        "write.parquet.row-group-limit": "2", "write.metadata.metrics.column.text": "truncate(2)",
    });
    let spec = iceberg(json!([]), properties).unwrap();
    let texts = StringArray::from(vec![Some("bcd"), Some("abc"), None, None, Some("b")]);
    let zeros = Float64Array::from(vec![Some(0.0), None, None, None, Some(-0.0)]);
    let rows =
        batch([("n", longs([5, 3, 9, 7, 4])), ("text", Arc::new(texts)), ("x", Arc::new(zeros))]);
    let entry = spec.iceberg_entry(String::new(), 1, &write(&spec, &rows).unwrap()[0].stats);
    assert_eq!((entry.n_records, entry.split_offsets.len()), (5, 3));
    let check = |found: &ColumnFacts, counts, lower: &[u8], upper: &[u8]| {
        assert_eq!((found.id, found.n_nulls, found.n_nans), counts);
        assert_eq!(found.lower_bound.as_deref(), Some(lower));
        assert_eq!(found.upper_bound.as_deref(), Some(upper));
    };
    let three = 3_i64.to_le_bytes();
    let nine = 9_i64.to_le_bytes();
    check(&entry.columns[0], (1, Some(0), None), &three, &nine);
    check(&entry.columns[1], (2, Some(2), None), b"ab", b"bd");
    let minus = (-0.0_f64).to_le_bytes();
    let plus = 0.0_f64.to_le_bytes();
    check(&entry.columns[2], (3, Some(3), Some(0)), &minus, &plus);
}

/// Other writers count no NaNs, and the first ones compared bytes as if they had signs.
#[test]
fn what_a_foreign_footer_leaves_open_stays_open() {
    let spec = iceberg(json!([]), json!({})).unwrap();
    let rows = batch([("x", Arc::new(Float64Array::from(vec![1.0, 2.0])))]);
    let bytes = Bytes::from(write(&spec, &rows).unwrap().remove(0).sink);
    for (is_deprecated, lower) in [(false, json!({ "x": 1.0 })), (true, json!({}))] {
        let footer = ParquetMetaDataReader::new().parse_and_finish(&bytes).unwrap();
        let foreign = Statistics::double(Some(1.0), Some(2.0), None, None, is_deprecated);
        let mut group = footer.row_group(0).clone();
        let chunk = group.column(0).clone().into_builder().set_statistics(foreign);
        group.columns_mut()[0] = chunk.build().unwrap();
        let stats = FileStats::of(&footer.into_builder().set_row_groups(vec![group]).build());
        let x = spec.iceberg_entry(String::new(), 1, &stats).columns.remove(0);
        assert_eq!((x.n_values, x.n_nulls, x.n_nans), (Some(2), None, None));
        assert_eq!((x.lower_bound, x.upper_bound), (None, None));
        let delta: Value = serde_json::from_str(&spec.delta_stats(&stats)).unwrap();
        assert_eq!((&delta["minValues"], &delta["maxValues"]), (&lower, &json!({})));
    }
}

#[test]
fn a_property_that_cannot_be_followed_is_named() {
    for (name, value) in [
        ("write.parquet.compression-codec", "lzo"),
        ("write.parquet.compression-level", "99"),
        ("write.parquet.row-group-size-bytes", "0"),
        ("write.target-file-size-bytes", "large"),
        ("write.metadata.metrics.default", "truncate(0)"),
        ("write.format.default", "orc"),
        ("encryption.key-id", "k"),
    ] {
        let error = iceberg(json!([]), json!({ name: value })).unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }
    for (name, value) in [
        ("delta.parquet.compression.codec", "lzo"),
        ("delta.targetFileSize", "1 parsec"),
        ("delta.dataSkippingStatsColumns", "`n"),
    ] {
        let table = delta_table(json!([["n", "long"]]), &[], json!({ name: value }));
        let error = WriteSpec::delta(&table).unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[test]
fn a_shared_copy_survives_an_invalid_property_without_statistics() {
    let properties = json!({ "delta.dataSkippingNumIndexedCols": "few", "owner": "me" });
    let table = delta_table(json!([["n", "long"]]), &[], properties);
    let fields = lakeport_table_read::delta_schema::parse(&table.schema_string, Default::default());
    let spec = WriteSpec::shared_copy(&table, &fields.unwrap(), None);
    assert_eq!(spec.properties().len(), 1);
    let files = write(&spec, &batch([("n", longs([1]))])).unwrap();
    let stats: Value = serde_json::from_str(&spec.delta_stats(&files[0].stats)).unwrap();
    assert_eq!((&stats["numRecords"], &stats["minValues"]), (&json!(1), &json!({})));
}

#[test]
fn a_file_is_copied_only_if_it_meets_the_properties() {
    let zstd = [Compression::ZSTD(ZstdLevel::default())];
    for (name, value, is_copied) in [
        ("write.parquet.compression-codec", "ZSTD", true),
        ("write.parquet.compression-codec", "gzip", false),
        ("write.parquet.page-size-bytes", "1000", false),
        ("write.metadata.metrics.default", "none", true),
        ("write.target-file-size-bytes", "900", true),
        ("write.target-file-size-bytes", "500", false),
    ] {
        let spec = iceberg(json!([]), json!({ name: value })).unwrap();
        assert_eq!(spec.objection(&zstd, 1_000).is_none(), is_copied, "{name} {value}");
    }
}

#[test]
fn mixed_rows_give_one_file_per_partition_in_little_memory() {
    let field =
        json!([{ "source-id": 1, "field-id": 1_000, "name": "t", "transform": "bucket[7]" }]);
    let spec = iceberg(field, json!({})).unwrap();
    let rows = batch([("n", longs(0..5_000))]);
    let mut writer = PartitionedWriter::new(&spec, rows.schema_ref(), || Ok(Vec::new())).unwrap();
    writer.buffer_bytes = 8_000;
    for start in (0..5_000).step_by(250) {
        writer.write(&rows.slice(start, 250)).unwrap();
    }
    let files = writer.finish().unwrap();
    let mut all = Vec::new();
    assert_eq!(files.len(), 7);
    for file in &files {
        let values = read(file);
        let entry = spec.iceberg_entry(String::new(), file.size, &file.stats);
        assert!(values.is_sorted() && entry.split_offsets.len() > 1);
        for n in &values {
            let bucket = (murmur3(&n.to_le_bytes()) & 0x7fff_ffff) % 7;
            assert_eq!(file.partition.folder, format!("t={bucket}/"));
        }
        all.extend(values);
    }
    all.sort_unstable();
    assert_eq!(all, (0..5_000).collect::<Vec<_>>());
}

#[test]
fn delta_partitions_are_in_the_log_and_files_have_the_target_size() {
    let columns = json!([["p", "string"], ["n", "long"]]);
    let table = delta_table(columns, &["p"], json!({ "delta.targetFileSize": "4kb" }));
    let spec = WriteSpec::delta(&table).unwrap();
    let texts: StringArray = (0..6_000).map(|n| (n > 0).then_some("a/b c")).collect();
    let files = write(&spec, &batch([("p", Arc::new(texts)), ("n", longs(0..6_000))])).unwrap();
    let (null, rest) = files.split_first().unwrap();
    assert_eq!(null.partition.folder, "p=__HIVE_DEFAULT_PARTITION__/");
    assert_eq!((read(null), &null.partition.values["p"]), (vec![0], &None));
    assert!(rest.len() > 2 && rest.iter().all(|file| file.size < 8_192));
    assert_eq!(rest[0].partition.folder, "p=a%2Fb%20c/");
    assert_eq!(rest[0].partition.values["p"].as_deref(), Some("a/b c"));
    assert!(rest.iter().flat_map(read).eq(1..6_000));

    let empty = batch([("p", Arc::new(StringArray::from(vec![""]))), ("n", longs([1]))]);
    assert!(write(&spec, &empty).unwrap_err().to_string().contains("'p'"));
}
