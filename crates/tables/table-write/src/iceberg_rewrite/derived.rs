//! The partition values that transforms derive from columns, and their check against a file's rows.

use super::readers::{IcebergReader, StoredFile};
use super::scan::RowFilter;
use super::target::find_field;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Files, IcebergOrigin, Transform, fields_by_id};

/// A file's value of a partition field that is derived from a column.
pub struct DerivedValue {
    /// The column's field id.
    pub column: i32,
    /// Whether the bounds in the file's manifest agree with it. Otherwise the manifest has none.
    pub is_confirmed: bool,
    transform: Transform,
    /// As in a partition key.
    bytes: Vec<u8>,
}

impl DerivedValue {
    /// Whether the file may have values below, at and above the first of `values`. A number is followed by its predecessor.
    pub fn orders(&self, values: &ArrayRef) -> Option<[bool; 3]> {
        let derived = self.transform.apply(values).ok()?;
        let is_bucket = matches!(self.transform, Transform::Bucket(_));
        let (order, is_lowest) = match derived.as_primitive_opt::<Int64Type>() {
            Some(numbers) => {
                // Early writers rounded times before 1970 upward.
                let own = Some(i64::from_le_bytes(self.bytes[..].try_into().ok()?))
                    .filter(|own| *own > 0 || is_bucket)?;
                (
                    own.cmp(&numbers.value(0)),
                    numbers.values().get(1).is_some_and(|before| *before < own),
                )
            }
            None => {
                (self.bytes[..].cmp(derived.as_string_opt::<i32>()?.value(0).as_bytes()), false)
            }
        };
        Some([is_bucket || order.is_le() && !is_lowest, order.is_eq(), is_bucket || order.is_ge()])
    }

    /// Whether each row has this partition value in its column; `None` for null. Fails for a type that is not compared.
    fn matches(&self, rows: &RecordBatch) -> Result<Vec<Option<bool>>, Error> {
        let unknown = || Error::Unsupported { what: "a partition can't be computed".to_owned() };
        let (positions, _) =
            find_field(rows.schema_ref().fields(), self.column).ok_or_else(unknown)?;
        let mut column = rows.column(positions[0]);
        for position in &positions[1..] {
            column = column.as_struct_opt().ok_or_else(unknown)?.column(*position);
        }
        let derived = self.transform.apply(column).map_err(|_| unknown())?;
        if let Some(numbers) = derived.as_primitive_opt::<Int64Type>() {
            return Ok(numbers.iter().map(|n| Some(self.bytes == n?.to_le_bytes())).collect());
        }
        match derived.as_string_opt::<i32>() {
            Some(texts) => {
                Ok(texts.iter().map(|text| Some(text?.as_bytes() == self.bytes)).collect())
            }
            // `orders` does not use the values of other types.
            None => Ok(vec![Some(true); derived.len()]),
        }
    }
}

/// Wants the rows that have another partition value than their file. No comparison holds for null, so nulls don't matter.
struct Strays(Vec<DerivedValue>);

impl RowFilter for Strays {
    fn may_pass(&self, lower: RecordBatch, upper: RecordBatch) -> Result<Vec<bool>, Error> {
        let mut may_stray = vec![false; lower.num_rows()];
        for value in &self.0 {
            let is_ordered = !matches!(value.transform, Transform::Bucket(_));
            let bounds = value.matches(&lower)?.into_iter().zip(value.matches(&upper)?);
            for (may_stray, bounds) in may_stray.iter_mut().zip(bounds) {
                *may_stray |= !is_ordered || bounds != (Some(true), Some(true));
            }
        }
        Ok(may_stray)
    }

    fn count(&self, rows: RecordBatch) -> Result<usize, Error> {
        let mut is_stray = vec![false; rows.num_rows()];
        for value in &self.0 {
            for (is_stray, matches) in is_stray.iter_mut().zip(value.matches(&rows)?) {
                *is_stray |= matches == Some(false);
            }
        }
        Ok(is_stray.iter().filter(|is_stray| **is_stray).count())
    }
}

impl IcebergReader {
    /// A file's partition values that transforms derive from the columns, unless they are null or its bounds contradict them.
    pub fn derived_values(&self, origin: &IcebergOrigin) -> Option<Vec<DerivedValue>> {
        let spec = self.table.partition_specs().iter().find(|spec| spec.id() == origin.spec_id)?;
        let fields = fields_by_id(spec);
        let partition = origin.partition()?;
        let values = partition.values().filter(|values| values.len() == fields.len())?;
        let placement = origin.placement();
        let derived =
            fields.into_iter().zip(values).enumerate().filter_map(|(at, (field, value))| {
                match (Transform::parse(&field.transform)?, &field.source_ids[..]) {
                    (Transform::Identity | Transform::Void, _) => None,
                    (transform, &[column]) if !placement.is_contradicted(at) => {
                        Some(DerivedValue {
                            column,
                            is_confirmed: placement.is_confirmed(at),
                            transform,
                            bytes: value?.to_vec(),
                        })
                    }
                    _ => None,
                }
            });
        Some(derived.collect())
    }

    /// Whether the rows of a file have the derived partition values of the columns that are read. The bounds in its footer
    /// decide where they can.
    pub fn is_in_partition(
        &self,
        files: &Files,
        file: &StoredFile,
        origin: &IcebergOrigin,
    ) -> Result<bool, Error> {
        let mut values = self.derived_values(origin).unwrap_or_default();
        values.retain(|value| self.ids.contains(&value.column));
        let strays = Strays(values);
        let mut has_strays = false;
        let filter = (&self.ids, &strays as &dyn RowFilter);
        let read = self.read(files, file, origin, Some(filter), None, &mut |_, rows| {
            has_strays = strays.count(rows)? > 0;
            if has_strays { Err(Error::Cancelled) } else { Ok(()) }
        });
        if has_strays { Ok(false) } else { read.map(|()| true) }
    }
}
