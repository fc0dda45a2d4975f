//! Equality deletes: a row is deleted when its values in some columns are among those of a delete file
//! that is younger than the row.

use super::columns::{ColumnReader, WantedColumn};
use super::deletes::{DeleteFile, DeleteTarget};
use super::fallbacks::NAME_MAPPING;
use super::files::Files;
use super::footers::NameMapping;
use crate::error::Error;
use crate::limits::DELETED_KEYS_BYTES_MAX;
use arrow::array::{ArrayRef, AsArray, Float64Array, UInt32Array, new_null_array};
use arrow::compute::{CastOptions, cast_with_options, take};
use arrow::datatypes::{DataType, Float64Type, TimeUnit};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use lakeport_iceberg_format::{DeletedRows, SimpleType};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[cfg(test)]
mod tests;

/// A column whose values are compared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KeyColumn {
    /// Its type; [`SimpleType::Other`] for a dropped column that had unrelated types. Values are then
    /// compared in the type that the delete files have.
    pub kind: SimpleType,
    /// Whether it has a value in the rows of files that lack it.
    pub(crate) has_default: bool,
}

/// All columns of a table, dropped ones too: what was deleted by them stays deleted.
pub type KeyColumns = HashMap<i32, KeyColumn>;

/// What a table knows of the columns of a data file that does not say it itself.
#[derive(Default)]
pub struct Told<'a> {
    /// What its names mean, if it has no ids.
    pub mapping: Option<&'a NameMapping>,
    /// The values that all its rows have in columns that it lacks, by the ids of these: arrays of one row. Where there
    /// is none it is null.
    pub values: HashMap<i32, ArrayRef>,
}

/// The values of some columns that are deleted, each with the age of its youngest deletion.
#[derive(Debug)]
pub struct DeletedKeys {
    ages: HashMap<Box<[u8]>, i64>,
    /// The types that they are compared in; empty until the first delete file is open.
    kinds: Vec<DataType>,
    bytes: usize,
    of_all: Arc<KeyBytes>,
}

/// Bytes that deleted values take in all queries together.
#[derive(Debug, Default)]
pub(crate) struct KeyBytes(AtomicUsize);

impl Drop for DeletedKeys {
    fn drop(&mut self) {
        self.of_all.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Reads values of some columns in the form in which equal ones have equal bytes.
struct Keys<'a> {
    uri: &'a str,
    reader: ColumnReader,
    kinds: Vec<DataType>,
    /// Of the columns that the file lacks, the values of all rows that are not null.
    lacking: Vec<Option<ArrayRef>>,
    converter: RowConverter,
}

impl DeletedKeys {
    /// Gathers the values of delete files that compare the same columns.
    pub(crate) fn read(
        files: &Files,
        deletes: &[Arc<DeleteFile>],
        columns: &KeyColumns,
        of_all: Arc<KeyBytes>,
    ) -> Result<Self, Error> {
        let mut this = Self::empty(of_all);
        for file in deletes {
            let mut keys = Keys::of_deletes(files, file, columns, &this.kinds)?;
            this.kinds.clone_from(&keys.kinds);
            while let Some(rows) = keys.next()? {
                for row in &rows {
                    this.add(row.as_ref(), file.sequence_number)?;
                }
            }
        }
        Ok(this)
    }

    /// Hands the same values to `apply` part by part, for who has more of them than memory takes. What is in
    /// no part is not deleted, so the parts can be applied one after the other.
    pub(crate) fn in_parts(
        files: &Files,
        deletes: &[Arc<DeleteFile>],
        columns: &KeyColumns,
        of_all: &Arc<KeyBytes>,
        mut apply: impl FnMut(&Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut part = Self::empty(Arc::clone(of_all));
        for file in deletes {
            let mut keys = Keys::of_deletes(files, file, columns, &part.kinds)?;
            part.kinds.clone_from(&keys.kinds);
            while let Some(rows) = keys.next()? {
                // The next rows still fit into the other half.
                if part.bytes > DELETED_KEYS_BYTES_MAX / 2 {
                    apply(&part)?;
                    part = Self::empty(Arc::clone(of_all));
                    part.kinds.clone_from(&keys.kinds);
                }
                for row in &rows {
                    part.add(row.as_ref(), file.sequence_number)?;
                }
            }
        }
        if part.ages.is_empty() { Ok(()) } else { apply(&part) }
    }

    fn empty(of_all: Arc<KeyBytes>) -> Self {
        Self { ages: HashMap::new(), kinds: Vec::new(), bytes: 0, of_all }
    }

    fn add(&mut self, key: &[u8], age: i64) -> Result<(), Error> {
        if let Some(known) = self.ages.get_mut(key) {
            *known = age.max(*known);
            return Ok(());
        }
        let bytes = key.len() + 64;
        self.bytes += bytes;
        let in_all = self.of_all.0.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if in_all > 2 * DELETED_KEYS_BYTES_MAX {
            return Err(Error::Busy);
        }
        if self.bytes > DELETED_KEYS_BYTES_MAX {
            let what = "it has too many equality deletes to apply while sharing; compacting it removes them";
            return Err(Error::Unsupported { what: what.to_owned() });
        }
        self.ages.insert(key.into(), age);
        Ok(())
    }

    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }

    /// Finds the rows of a data file that they delete. Reads only the columns that are compared.
    pub fn find_in(
        &self,
        files: &Files,
        target: &DeleteTarget<'_>,
        compared: &BTreeSet<i32>,
        columns: &KeyColumns,
        told: &Told<'_>,
    ) -> Result<DeletedRows, Error> {
        let mut keys =
            Keys::open(files, target.uri, target.size, compared, columns, told, &self.kinds)?;
        let mut found = DeletedRows::default();
        let mut at = 0;
        while let Some(rows) = keys.next()? {
            for row in &rows {
                let key: &[u8] = row.as_ref();
                let age = self.ages.get(key);
                if age.is_some_and(|age| *age > target.sequence_number) {
                    found.insert(at);
                }
                at += 1;
            }
        }
        Ok(found)
    }
}

impl<'a> Keys<'a> {
    /// The values of a delete file, which must have all columns that it compares.
    fn of_deletes(
        files: &Files,
        file: &'a DeleteFile,
        columns: &KeyColumns,
        kinds: &[DataType],
    ) -> Result<Self, Error> {
        let told = Told::default();
        let keys = Self::open(files, &file.uri, file.size, &file.columns, columns, &told, kinds)?;
        if !keys.reader.has_all() {
            let what = format!("'{}' lacks its equality columns", file.uri);
            return Err(Error::invalid_metadata(what));
        }
        Ok(keys)
    }

    /// Opens a file, given by its URI and size. `settled` are the types to compare in, if another file
    /// has settled them.
    fn open(
        files: &Files,
        uri: &'a str,
        size: u64,
        compared: &BTreeSet<i32>,
        columns: &KeyColumns,
        told: &Told<'_>,
        settled: &[DataType],
    ) -> Result<Self, Error> {
        let wanted = compared.iter().map(|id| WantedColumn { id: *id, name: None });
        let wanted: Vec<WantedColumn> = wanted.collect();
        let reader = ColumnReader::open(files, uri, size, &wanted, told.mapping)?;
        if !reader.has_ids() && told.mapping.is_none() {
            let what = format!(
                "equality deletes can't be applied, because '{uri}' has no field ids; if it is a data \
                 file, set the table property {NAME_MAPPING}"
            );
            return Err(Error::Unsupported { what });
        }
        let mut kinds = Vec::new();
        let mut lacking = Vec::new();
        for (at, id) in compared.iter().enumerate() {
            let unsupported = |problem: String| Error::Unsupported {
                what: format!("equality deletes compare the column with id {id}, which {problem}"),
            };
            // A dropped column may be in none of the schemas that the table still has.
            let column = columns.get(id);
            let stored = reader.stored_type(at);
            let kind = settled.get(at).cloned();
            let kind = kind.or_else(|| common_type(column?.kind));
            let kind = kind.or_else(|| comparison_type(stored?));
            let kind =
                kind.ok_or_else(|| unsupported(format!("has no primitive type in '{uri}'")))?;
            if let Some(stored) = stored.filter(|stored| !is_comparable(stored, &kind)) {
                return Err(unsupported(format!("is {kind}, but {stored} in '{uri}'")));
            }
            let value = told.values.get(id).filter(|_| stored.is_none());
            if value.is_none() && stored.is_none() && column.is_some_and(|c| c.has_default) {
                return Err(unsupported(format!("has a default value that '{uri}' lacks")));
            }
            let value = value.map(|value| as_common(value, &kind)).transpose();
            lacking.push(value.map_err(|error| broken(uri, &error))?);
            kinds.push(kind);
        }
        let fields = kinds.iter().cloned().map(SortField::new).collect();
        Ok(Self {
            uri,
            reader,
            kinds,
            lacking,
            converter: RowConverter::new(fields).map_err(|error| broken(uri, &error))?,
        })
    }

    /// The next rows, each as the bytes of its values.
    fn next(&mut self) -> Result<Option<Rows>, Error> {
        let Some(batch) = self.reader.next() else {
            return Ok(None);
        };
        let (n_rows, columns) = batch?;
        let columns = columns.into_iter().zip(&self.kinds).zip(&self.lacking);
        let columns = columns.map(|((column, kind), lacking)| match (column, lacking) {
            (Some(column), _) => as_common(&column, kind),
            (None, Some(value)) => take(value, &UInt32Array::from(vec![0; n_rows]), None),
            (None, None) => Ok(new_null_array(kind, n_rows)),
        });
        let columns: Result<Vec<ArrayRef>, ArrowError> = columns.collect();
        let rows = columns.and_then(|columns| self.converter.convert_columns(&columns));
        rows.map(Some).map_err(|error| broken(self.uri, &error))
    }
}

fn broken(uri: &str, error: &ArrowError) -> Error {
    Error::invalid_metadata(format!("the values of '{uri}' can't be compared: {error}"))
}

/// The type in which values of a column are compared: files may have narrower ones.
pub fn common_type(kind: SimpleType) -> Option<DataType> {
    Some(match kind {
        SimpleType::Boolean => DataType::Boolean,
        SimpleType::Int | SimpleType::Long => DataType::Int64,
        SimpleType::Float | SimpleType::Double => DataType::Float64,
        SimpleType::Decimal { scale, .. } => DataType::Decimal128(38, scale.try_into().ok()?),
        SimpleType::Date => DataType::Date32,
        SimpleType::Time => DataType::Time64(TimeUnit::Microsecond),
        SimpleType::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
        SimpleType::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        SimpleType::TimestampNs => DataType::Timestamp(TimeUnit::Nanosecond, None),
        SimpleType::TimestampTzNs => DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into())),
        SimpleType::String => DataType::Utf8,
        SimpleType::Uuid | SimpleType::Fixed | SimpleType::Binary => DataType::Binary,
        SimpleType::Other => return None,
    })
}

/// The same for a column of which only the stored type is known.
fn comparison_type(stored: &DataType) -> Option<DataType> {
    use DataType as D;
    Some(match stored {
        integer if integer.is_integer() => D::Int64,
        D::Float32 | D::Float64 => D::Float64,
        D::Decimal128(_, scale) => D::Decimal128(38, *scale),
        D::Utf8 | D::Binary | D::FixedSizeBinary(_) => D::Binary,
        D::Time32(_) => D::Time64(TimeUnit::Microsecond),
        D::Boolean | D::Date32 | D::Time64(_) | D::Timestamp(..) => stored.clone(),
        _ => return None,
    })
}

/// Whether a cast keeps different values apart. Arrow also casts `"007"` to 7 and 1.2 to 1.
fn is_comparable(stored: &DataType, kind: &DataType) -> bool {
    use DataType as D;
    matches!(
        (stored, kind),
        (D::Null, _)
            | (D::Date32 | D::Timestamp(..), D::Timestamp(..))
            | (D::Time64(_), D::Time64(_))
    ) || comparison_type(stored) == comparison_type(kind)
}

fn as_common(column: &ArrayRef, kind: &DataType) -> Result<ArrayRef, ArrowError> {
    // What does not fit is an error, not a null that equals others.
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let column = cast_with_options(column, kind, &strict)?;
    Ok(match column.as_primitive_opt::<Float64Type>() {
        // All that are no numbers are equal.
        Some(floats) => {
            let floats: Float64Array = floats.unary(|f| if f.is_nan() { f64::NAN } else { f });
            Arc::new(floats)
        }
        None => column,
    })
}
