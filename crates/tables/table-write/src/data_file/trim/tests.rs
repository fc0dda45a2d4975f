#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::*;
use arrow::array::{Int64Array, ListArray, RecordBatch, StringArray, StructArray};
use arrow::datatypes::{DataType, Int32Type};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use parquet::file::metadata::ParquetMetaDataReader;
use parquet::file::properties::WriterProperties;

const N_ROWS: i32 = 5_000;

fn table(numbers: &[i32]) -> RecordBatch {
    let all = || numbers.iter().map(|n| (n % 7 > 0).then_some(*n));
    let texts = |prefix: &str| -> ArrayRef {
        Arc::new(StringArray::from_iter(all().map(|n| Some(format!("{prefix}-{}.", n?)))))
    };
    let lists = all().map(|n| Some((0..n? % 3).map(move |_| n)));
    let secret = Arc::new(Field::new("ssn", DataType::Utf8, true));
    RecordBatch::try_from_iter([
        ("name", texts("name")),
        ("list", Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>(lists))),
        ("person", Arc::new(StructArray::from(vec![(secret, texts("secret"))]))),
    ])
    .unwrap()
}

#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
fn trimmed(trim: &Trim, constants: &[ArrayRef], is_kept: &dyn Fn(u64) -> bool) -> Bytes {
    let rows = table(&Vec::from_iter(0..N_ROWS));
    let properties = WriterProperties::builder().set_max_row_group_row_count(Some(2_000)).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties)).unwrap();
    writer.write(&rows).unwrap();
    let file = Bytes::from(writer.into_inner().unwrap());
    let footer = ParquetMetaDataReader::new().parse_and_finish(&file).unwrap();
    let mut bytes = Vec::new();
    let stats = copy(&Arc::new(file), &footer, trim, constants, is_kept, &mut bytes).unwrap();
    assert_eq!(stats.is_none(), bytes.is_empty());
    bytes.into()
}

fn read(file: Bytes) -> RecordBatch {
    ParquetRecordBatchReader::try_new(file, 1 << 20).unwrap().next().unwrap().unwrap()
}

#[test]
fn a_copy_has_the_kept_rows_of_flat_and_nested_columns() {
    let is_kept = |row: u64| !row.is_multiple_of(5) && !(2_000..4_000).contains(&row);
    let kept: Vec<i32> = (0..N_ROWS).filter(|n| is_kept(n.unsigned_abs().into())).collect();
    let copy = read(trimmed(&Trim::default(), &[], &is_kept));
    assert_eq!(copy.columns(), table(&kept).columns());
    assert!(trimmed(&Trim::default(), &[], &|_| false).is_empty());
}

#[test]
fn columns_are_dropped_blanked_and_added() {
    let trim = Trim {
        dropped: vec![1],
        blanked: vec![2],
        added: vec![AddedColumn { name: "day".into(), id: None, type_name: "long".into() }],
        ..Trim::default()
    };
    let copy = read(trimmed(&trim, &[Arc::new(Int64Array::from(vec![7]))], &|row| row < 3));
    let names: Vec<_> = copy.schema_ref().fields().iter().map(|f| f.name().as_str()).collect();
    assert_eq!(names, ["name", "person", "day"]);
    let person = StructArray::from(copy.column(1).to_data());
    assert_eq!((person.null_count(), person.column(0).null_count()), (0, 3));
    assert_eq!(copy.column(2).to_data(), Int64Array::from(vec![7; 3]).to_data());
}
