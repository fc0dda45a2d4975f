//! Hashes the rows of a data file, so that a row has the same hash in the files of all writers.
//!
//! The order and the case of column names, the unit of timestamps, and whether a null column is stored make no difference. Rows
//! that differ in another way, such as by a widened type, count as deleted and inserted, which is still right.

use super::actions::{Digest, digest};
use super::row_files::DataFile;
use arrow::array::{Array, ArrayRef, AsArray, StructArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use lakeport_table_read::Error;
use lakeport_table_read::worker::{Host, Task};
use lakeport_table_write::ParquetReader;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The bytes of a row in a message: its hash, and its position in big-endian order.
pub(super) const HASHED_BYTES: usize = size_of::<Digest>() + size_of::<u64>();

/// Sends the hashes of a file's live rows, and returns their number.
#[derive(Serialize, Deserialize)]
pub(super) struct HashRows {
    pub(super) file: DataFile,
    pub(super) partition: Digest,
    /// The names of the stored columns that are not part of a row.
    pub(super) ignored: Vec<String>,
}

impl Task for HashRows {
    const NAME: &'static str = "mirror-hash-rows";
    type Output = u64;

    fn run(self, host: &Host) -> Result<u64, Error> {
        let deleted = self.file.deleted_rows(host.files())?;
        let stored = self.file.stored();
        let reader = ParquetReader::open(host.files(), &stored)?;
        let is_ignored =
            |name: &str| self.ignored.iter().any(|other| other.eq_ignore_ascii_case(name));
        let columns = reader.columns().iter().enumerate();
        let roots: Vec<usize> =
            columns.filter(|(_, column)| !is_ignored(column.name())).map(|(at, _)| at).collect();
        let mut n_rows = 0;
        let mut row = Vec::new();
        reader.read(&roots, None, None, &mut |first, batch| {
            let len = batch.num_rows();
            let rows: ArrayRef = Arc::new(StructArray::from(batch));
            let encoder = Encoder::new(&rows)
                .map_err(|error| Error::invalid_metadata(format!("'{}': {error}", stored.key)))?;
            let mut hashed = Vec::with_capacity(len * HASHED_BYTES);
            for (at, position) in
                (0..len).zip(first..).filter(|(_, position)| !deleted.contains(*position))
            {
                row.clear();
                row.extend(self.partition);
                encoder.encode(at, &mut row);
                hashed.extend(digest(&row));
                hashed.extend(position.to_be_bytes());
                n_rows += 1;
            }
            host.send(&(), &hashed)
        })?;
        Ok(n_rows)
    }
}

/// Writes the values of an array as bytes that are equal only for equal values.
struct Encoder {
    nulls: Option<NullBuffer>,
    values: Values,
}

enum Values {
    /// The fields, ordered by the hashes of their names.
    Struct(Vec<(Digest, Encoder)>),
    List(OffsetBuffer<i32>, Box<Encoder>),
    /// The keys and the values.
    Map(OffsetBuffer<i32>, Box<[Encoder; 2]>),
    /// The hash of the type, and the values.
    Leaf(Digest, Rows),
}

fn range_of(offsets: &OffsetBuffer<i32>, row: usize) -> std::ops::Range<usize> {
    offsets[row].unsigned_abs() as usize..offsets[row + 1].unsigned_abs() as usize
}

impl Encoder {
    fn new(array: &ArrayRef) -> Result<Self, ArrowError> {
        let values = match array.data_type() {
            DataType::Struct(fields) => {
                let mut encoders = Vec::new();
                for (field, column) in fields.iter().zip(array.as_struct().columns()) {
                    encoders.push((digest(field.name().to_lowercase()), Self::new(column)?));
                }
                encoders.sort_by_key(|(name, _)| *name);
                Values::Struct(encoders)
            }
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                Values::List(list.offsets().clone(), Box::new(Self::new(list.values())?))
            }
            DataType::Map(..) => {
                let map = array.as_map();
                let entries = [Self::new(map.keys())?, Self::new(map.values())?];
                Values::Map(map.offsets().clone(), Box::new(entries))
            }
            DataType::Timestamp(_, zone) => {
                let micros =
                    cast(array, &DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))?;
                Self::leaf("timestamp", cast(&micros, &DataType::Int64)?)?
            }
            other => Self::leaf(&other.to_string(), Arc::clone(array))?,
        };
        Ok(Self { nulls: array.logical_nulls(), values })
    }

    fn leaf(type_name: &str, array: ArrayRef) -> Result<Values, ArrowError> {
        let converter = RowConverter::new(vec![SortField::new(array.data_type().clone())])?;
        Ok(Values::Leaf(digest(type_name), converter.convert_columns(&[array])?))
    }

    fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    /// A byte before each value tells whether it is null, and one before each field or element whether there is another.
    fn encode(&self, row: usize, out: &mut Vec<u8>) {
        out.push(self.is_null(row).into());
        if self.is_null(row) {
            return;
        }
        match &self.values {
            Values::Struct(fields) => {
                for (name, field) in fields.iter().filter(|(_, field)| !field.is_null(row)) {
                    out.push(1);
                    out.extend(name);
                    field.encode(row, out);
                }
            }
            Values::List(offsets, elements) => {
                for at in range_of(offsets, row) {
                    out.push(1);
                    elements.encode(at, out);
                }
            }
            Values::Map(offsets, entries) => {
                for at in range_of(offsets, row) {
                    out.push(1);
                    entries[0].encode(at, out);
                    entries[1].encode(at, out);
                }
            }
            Values::Leaf(kind, values) => {
                out.extend(kind);
                out.extend_from_slice(values.row(row).data());
            }
        }
        out.push(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{
        Int32Array, Int64Array, ListArray, TimestampMicrosecondArray, TimestampNanosecondArray,
    };
    use arrow::datatypes::Int64Type;

    fn encoded(columns: Vec<(&str, ArrayRef)>) -> Vec<u8> {
        let rows: ArrayRef = Arc::new(StructArray::try_from(columns).unwrap());
        let mut out = Vec::new();
        Encoder::new(&rows).unwrap().encode(0, &mut out);
        out
    }

    fn long(value: Option<i64>) -> ArrayRef {
        Arc::new(Int64Array::from(vec![value]))
    }

    #[test]
    fn a_row_is_the_same_in_the_layouts_of_two_writers() {
        let micros: ArrayRef =
            Arc::new(TimestampMicrosecondArray::from(vec![7]).with_timezone("UTC"));
        let nanos: ArrayRef = Arc::new(TimestampNanosecondArray::from(vec![7_000]));
        assert_eq!(
            encoded(vec![("id", long(Some(1))), ("at", micros)]),
            encoded(vec![("at", nanos), ("added", long(None)), ("ID", long(Some(1)))]),
        );
    }

    #[test]
    fn other_values_names_and_types_differ() {
        let list = |values: Option<Vec<Option<i64>>>| -> ArrayRef {
            Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>([values]))
        };
        let rows = [
            encoded(vec![("a", long(Some(1))), ("b", long(None))]),
            encoded(vec![("a", long(None)), ("b", long(Some(1)))]),
            encoded(vec![("a", long(Some(0)))]),
            encoded(vec![("a", Arc::new(Int32Array::from(vec![1])) as ArrayRef)]),
            encoded(vec![("a", list(None))]),
            encoded(vec![("a", list(Some(vec![])))]),
            encoded(vec![("a", list(Some(vec![None])))]),
            encoded(vec![("a", list(Some(vec![Some(1)])))]),
        ];
        assert_eq!(std::collections::HashSet::from(rows.clone()).len(), rows.len());
    }
}
