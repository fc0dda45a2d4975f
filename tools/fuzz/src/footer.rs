//! The Thrift footer of a Parquet file, as `table import` rewrites it.

use crate::Target;
use arrow::array::{ArrayRef, Int64Array, ListArray, RecordBatch, StringArray};
use arrow::datatypes::Int32Type;
use parquet::arrow::ArrowWriter;
use std::sync::Arc;

pub(crate) const TARGET: Target =
    Target { name: "footer", run: lakeport_table_write::import::fuzz_footer, seeds };

fn seeds() -> Vec<Vec<u8>> {
    let list = ListArray::from_iter_primitive::<Int32Type, _, _>([Some([Some(1), None])]);
    let columns: [(&str, ArrayRef); 3] = [
        ("n", Arc::new(Int64Array::from(vec![1]))),
        ("s", Arc::new(StringArray::from(vec!["a"]))),
        ("l", Arc::new(list)),
    ];
    let batch = RecordBatch::try_from_iter(columns).expect("the columns have one row each");
    let file = write(&batch).expect("the batch can be written");
    let (rest, end) = file.split_last_chunk::<8>().expect("a file has an end");
    let len = u32::from_le_bytes([end[0], end[1], end[2], end[3]]) as usize;
    vec![rest[rest.len() - len..].to_vec()]
}

fn write(batch: &RecordBatch) -> parquet::errors::Result<Vec<u8>> {
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None)?;
    writer.write(batch)?;
    writer.into_inner()
}
