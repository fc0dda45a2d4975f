#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::*;
use arrow::array::{
    ArrayRef, Float32Array, Float64Array, Int64Array, RecordBatch, StringArray, StructArray,
};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::data_type::{Int96, Int96Type};
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaDataReader};
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use parquet::file::properties::WriterProperties;
use parquet::schema::parser::parse_message_type;
use std::sync::Arc;

/// Has pages of two rows.
fn properties() -> WriterProperties {
    let builder = WriterProperties::builder().set_bloom_filter_enabled(true);
    builder.set_data_page_row_count_limit(2).set_write_batch_size(2).build()
}

fn batch(values: &[Option<f64>]) -> RecordBatch {
    let doubles: ArrayRef = Arc::new(Float64Array::from(values.to_vec()));
    let floats: ArrayRef = Arc::new(Float32Array::from(vec![0.0; values.len()]));
    RecordBatch::try_from_iter([("double", doubles), ("float", floats)]).unwrap()
}

/// Checks that the file has these rows and only `TYPE_ORDER`, and returns its footer with the page indexes.
fn check(file: Vec<u8>, rows: &RecordBatch) -> Arc<ParquetMetaData> {
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Optional);
    let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(Bytes::from(file), options);
    let reader = reader.unwrap();
    let footer = Arc::clone(reader.metadata());
    assert_eq!(footer.file_metadata().column_orders().unwrap().len(), rows.num_columns());
    assert!(!has_new_column_order(&footer));
    assert_eq!(reader.build().unwrap().next().unwrap().unwrap().columns(), rows.columns());
    footer
}

fn written(values: &[Option<f64>]) -> Arc<ParquetMetaData> {
    let rows = batch(values);
    let options = ArrowWriterOptions::new().with_properties(properties());
    let mut writer = RowWriter::new(Vec::new(), rows.schema(), options).unwrap();
    writer.write(&rows).unwrap();
    let finished = writer.finish().unwrap();
    assert_eq!(finished.size, writer.sink().len() as u64);
    let file = std::mem::take(writer.sink());
    let footer = check(file.clone(), &rows);
    for index in footer.row_group(0).columns().iter().filter_map(|chunk| chunk.column_index_range())
    {
        assert_eq!(file[usize::try_from(index.start).unwrap() + 1] & 0x0f, OF_BOOLEANS);
    }
    assert_eq!(finished.footer().unwrap().row_groups(), footer.row_groups());
    footer
}

/// Returns the file of the `parquet` crate with its footer written again.
#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
fn rewritten(values: &[Option<f64>]) -> Arc<ParquetMetaData> {
    let rows = batch(values);
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties())).unwrap();
    writer.write(&rows).unwrap();
    let file = Bytes::from(writer.into_inner().unwrap());
    let mut reader = ParquetMetaDataReader::new();
    reader.try_parse(&file).unwrap();
    let start = file.len() - reader.metadata_size().unwrap();
    let footer = reader.finish().unwrap();
    assert!(has_new_column_order(&footer));
    check([&file[..start], &write_footer(&footer, start as u64).unwrap()].concat(), &rows)
}

/// The bounds of the first column as text, which tells -0 from +0.
fn chunk_bounds(footer: &ParquetMetaData) -> String {
    let stats = footer.row_group(0).column(0).statistics().unwrap();
    let number = |bytes: &[u8]| f64::from_le_bytes(bytes.try_into().unwrap());
    format!("{:?} {:?}", stats.min_bytes_opt().map(number), stats.max_bytes_opt().map(number))
}

fn page_bounds(footer: &ParquetMetaData) -> Option<String> {
    let pages = footer.page_index_for_row_group(0);
    let ColumnIndexMetaData::DOUBLE(index) = pages.column_index(0)? else {
        panic!("the first column has doubles");
    };
    let lower: Vec<_> = index.min_values_iter().flatten().collect();
    let upper: Vec<_> = index.max_values_iter().flatten().collect();
    Some(format!("{lower:?} {upper:?}"))
}

#[test]
fn bounds_include_both_zeros() {
    let footer = written(&[Some(0.0), Some(1.0), None, None, Some(2.0), Some(3.0)]);
    assert_eq!(chunk_bounds(&footer), "Some(-0.0) Some(3.0)");
    assert_eq!(page_bounds(&footer).unwrap(), "[-0.0, 2.0] [1.0, 3.0]");
    let stats = footer.row_group(0).column(0).statistics().unwrap();
    assert_eq!([stats.null_count_opt(), stats.nan_count_opt()], [Some(2), Some(0)]);
    let floats = footer.row_group(0).column(1).statistics().unwrap();
    assert_eq!(floats.min_bytes_opt().unwrap(), (-0.0_f32).to_le_bytes());

    let footer = written(&[Some(-1.0), Some(-0.0)]);
    assert_eq!(chunk_bounds(&footer), "Some(-1.0) Some(0.0)");
    assert_eq!(page_bounds(&footer).unwrap(), "[-1.0] [0.0]");
}

#[test]
fn a_chunk_with_nan_has_only_counts() {
    for values in [[Some(1.0), Some(f64::NAN), None], [Some(f64::NAN), Some(-f64::NAN), None]] {
        for footer in [written(&values), rewritten(&values)] {
            assert_eq!(chunk_bounds(&footer), "None None");
            assert_eq!(page_bounds(&footer), None);
            let chunk = footer.row_group(0).column(0);
            assert_eq!(chunk.statistics().unwrap().null_count_opt(), Some(1));
            assert!(chunk.statistics().unwrap().nan_count_opt() > Some(0));
            assert!(chunk.offset_index_offset().is_some() && chunk.bloom_filter_offset().is_some());
        }
    }
}

#[test]
fn a_stored_index_in_the_total_order_stays_unless_it_may_have_a_zero() {
    let footer = rewritten(&[Some(1.0), Some(2.0), Some(3.0)]);
    assert_eq!(page_bounds(&footer).unwrap(), "[1.0, 3.0] [2.0, 3.0]");
    let footer = rewritten(&[Some(-1.0), Some(-2.0), Some(0.0), Some(1.0)]);
    assert_eq!(chunk_bounds(&footer), "Some(-2.0) Some(1.0)");
    assert_eq!(page_bounds(&footer), None);
}

#[test]
fn int96_has_no_bounds() {
    let schema = Arc::new(parse_message_type("message m { required int96 at; }").unwrap());
    let mut file = Vec::new();
    let mut writer = ChunkWriter::new(&mut file, schema, properties()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    let times = [Int96::from(vec![1, 0, 2_460_000])];
    column.typed::<Int96Type>().write_batch(&times, None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    assert_eq!(writer.finish().unwrap().size, file.len() as u64);
    let footer = ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(file)).unwrap();
    assert!(!has_new_column_order(&footer));
    let chunk = footer.row_group(0).column(0);
    assert_eq!(chunk.statistics().unwrap().min_bytes_opt(), None);
    assert_eq!(chunk.column_index_offset(), None);
}

#[test]
fn row_groups_are_those_of_the_library_on_any_number_of_cores() {
    let numbers = || (0..30_000_i64).map(|n| n * n % 9_973);
    let longs: ArrayRef = Arc::new(Int64Array::from_iter_values(numbers()));
    let texts = numbers().map(|n| (n % 7 > 0).then(|| n.to_string()));
    let texts: ArrayRef = Arc::new(StringArray::from_iter(texts));
    let pair = [("long", longs), ("text", texts)];
    let nested: ArrayRef = Arc::new(StructArray::try_from(pair.to_vec()).unwrap());
    let rows = RecordBatch::try_from_iter([("nested", nested)].into_iter().chain(pair)).unwrap();
    let batches = [rows.slice(0, 10), rows.slice(10, 0), rows.slice(10, 29_990)];
    for (rows_max, bytes_max) in [(None, None), (Some(7_000), None), (Some(20_000), Some(150_000))]
    {
        let properties = WriterProperties::builder()
            .set_max_row_group_row_count(rows_max)
            .set_max_row_group_bytes(bytes_max)
            .build();
        let mut library =
            ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties.clone())).unwrap();
        for rows in &batches {
            library.write(rows).unwrap();
        }
        library.flush().unwrap();
        library.sync().unwrap();
        for uses_all_cores in [false, true] {
            let options = ArrowWriterOptions::new().with_properties(properties.clone());
            let mut writer = RowWriter::new(Vec::new(), rows.schema(), options).unwrap();
            if uses_all_cores {
                writer.use_all_cores();
            }
            for rows in &batches {
                writer.write(rows).unwrap();
            }
            writer.end_row_group().unwrap();
            writer.sync().unwrap();
            assert!(*writer.sink() == *library.inner(), "{rows_max:?} {bytes_max:?}");
        }
    }
}
