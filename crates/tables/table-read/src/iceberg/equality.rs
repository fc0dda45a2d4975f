//! Equality deletes: a row is deleted when its values in some columns are among those of a delete file
//! that is younger than the row.

use super::deletes::{DeleteFile, DeleteTarget};
use super::files::Files;
use super::footers::NameMapping;
use super::keys::{KeyFile, Keys};
use crate::error::Error;
use crate::limits::{DELETED_KEYS_BYTES_MAX, VECTOR_BYTES_MAX};
use arrow::array::{ArrayRef, AsArray, Float64Array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Float64Type, TimeUnit};
use arrow::error::ArrowError;
use lakeport_iceberg_format::{DeletedRows, SimpleType};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[cfg(test)]
mod tests;

/// Rows of [`Found::later`], which take 16 MiB.
const LATER_ROWS_MAX: usize = 1 << 20;

/// A column whose values are compared.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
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
    /// Deletions up to this age are not told apart.
    since: i64,
    /// For a value that is deleted again after `since`, its other ages in descending order. At most the last one is up to
    /// `since`.
    earlier: HashMap<Box<[u8]>, Vec<i64>>,
    /// The types that they are compared in; empty until the first delete file is open.
    kinds: Vec<DataType>,
    bytes: usize,
    of_all: Arc<KeyBytes>,
}

/// The deleted rows of a data file.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Found {
    /// Those that were deleted up to the age that [`DeletedKeys::read`] was given.
    pub(super) rows: DeletedRows,
    pub(super) later: Vec<LaterRow>,
}

#[derive(Debug, PartialEq)]
pub(super) struct LaterRow {
    pub(super) position: u64,
    /// That of the oldest delete file that removes it.
    pub(super) sequence_number: i64,
}

/// Bytes that deleted values take in all queries together.
#[derive(Debug, Default)]
pub(crate) struct KeyBytes(AtomicUsize);

impl Drop for DeletedKeys {
    fn drop(&mut self) {
        self.of_all.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl DeletedKeys {
    /// Gathers the values of delete files that compare the same columns, the youngest file first. The deletions after the
    /// sequence number `since` are told apart. Workers decode the files.
    pub(super) fn read(
        files: &Files,
        deletes: &[Arc<DeleteFile>],
        since: i64,
        columns: &KeyColumns,
        of_all: Arc<KeyBytes>,
    ) -> Result<Self, Error> {
        let mut this = Self::empty(of_all);
        this.since = since;
        let told = Told::default();
        for file in deletes {
            let settled = std::mem::take(&mut this.kinds);
            let keys = KeyFile::of_deletes(file, columns, &told, &settled);
            this.kinds = keys.read_in_worker(files, |key| this.add(key, file.sequence_number))?;
        }
        Ok(this)
    }

    /// Hands the same values to `apply` in as many parts as the memory limit requires. A row is deleted if any part has
    /// its values. It decodes the files itself, so only a worker may call it.
    pub fn in_parts(
        files: &Files,
        deletes: &[Arc<DeleteFile>],
        columns: &KeyColumns,
        mut apply: impl FnMut(&Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut part = Self::empty(Arc::default());
        let told = Told::default();
        for file in deletes {
            let settled = part.kinds.clone();
            let mut keys = Keys::open(files, &KeyFile::of_deletes(file, columns, &told, &settled))?;
            part.kinds.clone_from(&keys.kinds);
            while let Some(rows) = keys.next()? {
                // The next rows still fit into the other half.
                if part.bytes > DELETED_KEYS_BYTES_MAX / 2 {
                    apply(&part)?;
                    part = Self::empty(Arc::default());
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
        Self {
            ages: HashMap::new(),
            since: i64::MAX,
            earlier: HashMap::new(),
            kinds: Vec::new(),
            bytes: 0,
            of_all,
        }
    }

    /// If an age is after `since`, all must come in descending order.
    fn add(&mut self, key: &[u8], age: i64) -> Result<(), Error> {
        let entry_bytes = key.len() + 64;
        let Some(youngest) = self.ages.get_mut(key) else {
            self.charge(entry_bytes)?;
            self.ages.insert(key.into(), age);
            return Ok(());
        };
        if *youngest <= self.since || *youngest == age {
            *youngest = age.max(*youngest);
            return Ok(());
        }
        let Some(earlier) = self.earlier.get_mut(key) else {
            self.charge(entry_bytes + 64)?;
            self.earlier.insert(key.into(), vec![age]);
            return Ok(());
        };
        if earlier.last().is_some_and(|last| *last <= self.since || *last == age) {
            return Ok(());
        }
        earlier.push(age);
        self.charge(2 * size_of::<i64>())
    }

    /// The age of the first deletion of a value after `age`. If that is up to `since`, it may return another such one.
    fn first_after(&self, key: &[u8], age: i64) -> Option<i64> {
        let youngest = self.ages.get(key).copied().filter(|youngest| *youngest > age)?;
        let earlier = self.earlier.get(key).map_or(&[][..], Vec::as_slice);
        let later = &earlier[..earlier.partition_point(|earlier| *earlier > age)];
        Some(later.last().copied().unwrap_or(youngest))
    }

    fn charge(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        let in_all = self.of_all.0.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if in_all > 2 * DELETED_KEYS_BYTES_MAX {
            return Err(Error::Busy);
        }
        if self.bytes > DELETED_KEYS_BYTES_MAX {
            let what = "it has too many equality deletes to apply while sharing; compacting it removes them";
            return Err(Error::Unsupported { what: what.to_owned() });
        }
        Ok(())
    }

    pub(super) fn tells_ages_apart(&self) -> bool {
        self.since < i64::MAX
    }

    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }

    /// Finds the rows of a data file that they delete. It decodes the compared columns itself, so only a worker may
    /// call it.
    pub fn find_in(
        &self,
        files: &Files,
        target: &DeleteTarget<'_>,
        compared: &BTreeSet<i32>,
        columns: &KeyColumns,
        told: &Told<'_>,
    ) -> Result<DeletedRows, Error> {
        let mut keys = Keys::open(files, &self.keys_of(target, compared, columns, told))?;
        let mut search = Search::new(self, target);
        while let Some(rows) = keys.next()? {
            rows.iter().try_for_each(|row| search.add(row.as_ref()))?;
        }
        Ok(search.found.rows)
    }

    /// As [`Self::find_in`], for the node: a worker decodes the file.
    pub(super) fn find_by_worker(
        &self,
        files: &Files,
        target: &DeleteTarget<'_>,
        compared: &BTreeSet<i32>,
        columns: &KeyColumns,
        told: &Told<'_>,
    ) -> Result<Found, Error> {
        let mut search = Search::new(self, target);
        let keys = self.keys_of(target, compared, columns, told);
        keys.read_in_worker(files, |key| search.add(key))?;
        Ok(search.found)
    }

    fn keys_of<'a>(
        &'a self,
        target: &DeleteTarget<'a>,
        compared: &'a BTreeSet<i32>,
        columns: &'a KeyColumns,
        told: &'a Told<'a>,
    ) -> KeyFile<'a> {
        let DeleteTarget { uri, size, .. } = *target;
        KeyFile { uri, size, is_delete_file: false, compared, columns, told, settled: &self.kinds }
    }
}

/// Looks up the keys of a data file, row by row.
struct Search<'a> {
    deleted: &'a DeletedKeys,
    /// The data sequence number of the file.
    age: i64,
    n_rows: u64,
    found: Found,
}

impl<'a> Search<'a> {
    /// The size of the result is checked once in this many rows.
    const CHECKED_ROWS: u64 = 1 << 20;

    fn new(deleted: &'a DeletedKeys, target: &DeleteTarget<'_>) -> Self {
        Self { deleted, age: target.sequence_number, n_rows: 0, found: Found::default() }
    }

    fn add(&mut self, key: &[u8]) -> Result<(), Error> {
        match self.deleted.first_after(key, self.age) {
            None => {}
            Some(age) if age <= self.deleted.since => self.found.rows.insert(self.n_rows),
            Some(_) if self.found.later.len() == LATER_ROWS_MAX => {
                let what =
                    format!("a data file loses more than {LATER_ROWS_MAX} rows in one range");
                return Err(Error::Unsupported { what });
            }
            Some(sequence_number) => {
                self.found.later.push(LaterRow { position: self.n_rows, sequence_number });
            }
        }
        self.n_rows += 1;
        if self.n_rows.is_multiple_of(Self::CHECKED_ROWS)
            && self.found.rows.memory() as u64 > VECTOR_BYTES_MAX
        {
            let what = format!("a deletion vector of more than {VECTOR_BYTES_MAX} bytes");
            return Err(Error::Unsupported { what });
        }
        Ok(())
    }
}

impl<'a> KeyFile<'a> {
    fn of_deletes(
        file: &'a DeleteFile,
        columns: &'a KeyColumns,
        told: &'a Told<'a>,
        settled: &'a [DataType],
    ) -> Self {
        let DeleteFile { uri, size, columns: compared, .. } = file;
        Self { uri, size: *size, is_delete_file: true, compared, columns, told, settled }
    }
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
pub(super) fn comparison_type(stored: &DataType) -> Option<DataType> {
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
pub(super) fn is_comparable(stored: &DataType, kind: &DataType) -> bool {
    use DataType as D;
    matches!(
        (stored, kind),
        (D::Null, _)
            | (D::Date32 | D::Timestamp(..), D::Timestamp(..))
            | (D::Time64(_), D::Time64(_))
    ) || comparison_type(stored) == comparison_type(kind)
}

pub(super) fn as_common(column: &ArrayRef, kind: &DataType) -> Result<ArrayRef, ArrowError> {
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
