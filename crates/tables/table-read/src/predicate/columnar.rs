//! The bounds of one column for many files, in a form that is compared without parsing anything.
//!
//! The distinct bounds are sorted once, and each file has the ranks of its two. A comparison finds the rank of its
//! literal by binary search, and compares only ranks after that.

use super::bounds::{FileFacts, PrunedColumn, Values};
use super::eval::{MayBe, verdict};
use super::literal::LiteralRange;
use super::{Comparison, Kind, Value};
use crate::kernel::FileBatch;
use arrow::array::{Array, StringArray};
use std::cmp::Ordering;
use std::sync::Arc;

/// The rank of a bound that is not known.
const UNKNOWN: u16 = u16::MAX;

/// What each file of a batch guarantees about one column.
pub(crate) struct ColumnBounds {
    sorted: Sorted,
    files: Box<[FileBounds]>,
    /// Encloses the bounds of all files.
    whole: FileBounds,
}

/// What a predicate is evaluated for.
#[derive(Clone, Copy)]
pub(super) enum Extent {
    /// The batch as if it were one file. What is ruled out for that is ruled out for each file.
    Whole,
    EachFile,
}

struct FileBounds {
    min: u16,
    max: u16,
    may_be_null: bool,
    may_be_value: bool,
    may_be_nan: bool,
}

impl FileBounds {
    fn enclosing(files: &[Self]) -> Self {
        let with_values = || files.iter().filter(|file| file.may_be_value);
        let min = with_values().map(|file| (file.min != UNKNOWN).then_some(file.min)).min();
        Self {
            min: min.flatten().unwrap_or(UNKNOWN),
            // No rank is as high as an unknown one.
            max: with_values().map(|file| file.max).max().unwrap_or(UNKNOWN),
            may_be_null: files.iter().any(|file| file.may_be_null),
            may_be_value: files.iter().any(|file| file.may_be_value),
            may_be_nan: files.iter().any(|file| file.may_be_nan),
        }
    }
}

/// Distinct values in rising order. The common kinds are stored compactly.
enum Sorted {
    Integers(Box<[i64]>, fn(i64) -> Value),
    Strings(StringArray),
    Others(Box<[Value]>),
}

/// Where a literal is among sorted values.
#[derive(Clone, Copy)]
struct Rank {
    n_less: usize,
    n_less_or_equal: usize,
}

impl ColumnBounds {
    /// One for each of the columns.
    pub(crate) fn of(batch: &FileBatch, columns: &[PrunedColumn]) -> Vec<Arc<Self>> {
        let needs_stats = columns.iter().any(|column| !column.is_partition);
        let mut values = vec![Vec::new(); columns.len()];
        for row in batch.rows() {
            let file = FileFacts::new(&row, needs_stats);
            for (column, values) in columns.iter().zip(&mut values) {
                values.push(column.sortable_values(&file));
            }
        }
        let both = columns.iter().zip(&values);
        both.map(|(column, files)| Arc::new(Self::new(column.kind, files))).collect()
    }

    fn new(kind: Kind, files: &[Values]) -> Self {
        let order = |a: &Value, b: &Value| a.compare(b).unwrap_or(Ordering::Equal);
        let bounds = files.iter().flat_map(|file| [&file.min, &file.max]);
        let mut sorted: Vec<&Value> = bounds.flatten().collect();
        sorted.sort_unstable_by(|a, b| order(a, b));
        sorted.dedup_by(|a, b| order(a, b).is_eq());
        let rank = |bound: Option<&Value>| {
            let bound = bound?;
            let found = sorted.binary_search_by(|value| order(value, bound));
            u16::try_from(found.ok()?).ok()
        };
        let files = files.iter().map(|file| FileBounds {
            min: rank(file.min.as_ref()).unwrap_or(UNKNOWN),
            max: rank(file.max.as_ref()).unwrap_or(UNKNOWN),
            may_be_null: file.may_be_null,
            may_be_value: file.may_be_value,
            may_be_nan: file.may_be_nan,
        });
        let files: Box<[FileBounds]> = files.collect();
        Self { whole: FileBounds::enclosing(&files), files, sorted: Sorted::new(kind, &sorted) }
    }

    fn of_extent(&self, extent: Extent) -> &[FileBounds] {
        match extent {
            Extent::Whole => std::slice::from_ref(&self.whole),
            Extent::EachFile => &self.files,
        }
    }

    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        let sorted = match &self.sorted {
            Sorted::Integers(values, _) => size_of_val(&**values),
            Sorted::Strings(values) => values.get_buffer_memory_size(),
            Sorted::Others(values) => size_of_val(&**values),
        };
        sorted + size_of_val(&*self.files) + 256
    }

    /// The result of `IS NULL` for each file.
    pub(super) fn null_tests(&self, extent: Extent) -> Vec<MayBe> {
        let test = |file: &FileBounds| MayBe::new(file.may_be_null, file.may_be_value);
        self.of_extent(extent).iter().map(test).collect()
    }

    /// The result of a comparison for each file.
    pub(super) fn compare(
        &self,
        extent: Extent,
        comparison: Comparison,
        literal: &LiteralRange,
    ) -> Vec<MayBe> {
        let high = self.sorted.rank(&literal.high);
        let low = self.sorted.rank(&literal.low);
        let test = |file: &FileBounds| {
            if file.may_be_value {
                verdict(
                    order_of(file.min, high),
                    order_of(file.max, low),
                    file.may_be_nan,
                    comparison,
                )
            } else {
                MayBe::NULL
            }
        };
        self.of_extent(extent).iter().map(test).collect()
    }
}

/// How a bound compares with a literal.
fn order_of(bound: u16, literal: Option<Rank>) -> Option<Ordering> {
    let literal = literal.filter(|_| bound != UNKNOWN)?;
    let is_greater = usize::from(bound) >= literal.n_less_or_equal;
    let is_less = usize::from(bound) < literal.n_less;
    Some(is_greater.cmp(&is_less))
}

impl Sorted {
    fn new(kind: Kind, values: &[&Value]) -> Self {
        let integers = |value_of: fn(i64) -> Value| {
            let integers = values.iter().map(|value| match value {
                Value::Int(n) | Value::Timestamp(n) => Some(*n),
                _ => None,
            });
            Some(Self::Integers(integers.collect::<Option<_>>()?, value_of))
        };
        let strings = || {
            let strings = values.iter().map(|value| match value {
                Value::String(text) => Some(text),
                _ => None,
            });
            let strings = strings.collect::<Option<Vec<_>>>()?;
            Some(Self::Strings(StringArray::from_iter_values(strings)))
        };
        let compact = match kind {
            Kind::Int => integers(Value::Int),
            Kind::Timestamp | Kind::TimestampNtz => integers(Value::Timestamp),
            Kind::String => strings(),
            _ => None,
        };
        compact.unwrap_or_else(|| Self::Others(values.iter().copied().cloned().collect()))
    }

    fn len(&self) -> usize {
        match self {
            Self::Integers(values, _) => values.len(),
            Self::Strings(values) => values.len(),
            Self::Others(values) => values.len(),
        }
    }

    fn compare(&self, at: usize, literal: &Value) -> Option<Ordering> {
        match (self, literal) {
            (Self::Integers(values, value_of), _) => value_of(values[at]).compare(literal),
            (Self::Strings(values), Value::String(text)) => {
                Some(values.value(at).cmp(text.as_str()))
            }
            (Self::Strings(_), _) => None,
            (Self::Others(values), _) => values[at].compare(literal),
        }
    }

    /// `None` when the literal can't be compared with these values.
    fn rank(&self, literal: &Value) -> Option<Rank> {
        let count = |is_before: fn(Ordering) -> bool| {
            let mut low = 0;
            let mut high = self.len();
            while low < high {
                let middle = low.midpoint(high);
                if is_before(self.compare(middle, literal)?) {
                    low = middle + 1;
                } else {
                    high = middle;
                }
            }
            Some(low)
        };
        Some(Rank { n_less: count(Ordering::is_lt)?, n_less_or_equal: count(Ordering::is_le)? })
    }
}
