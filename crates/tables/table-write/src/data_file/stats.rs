//! The statistics of a data file, from its Parquet footer, as Iceberg metrics or Delta statistics.
//!
//! The footer may be any writer's: what it leaves open stays open. A bound may be too wide but never too narrow, which
//! would hide rows.

mod trimmed;

use super::metrics::{ColumnSpec, Mode};
use super::value::{shortest, text, truncate};
use lakeport_iceberg_format::{ColumnFacts, NewDataFile, SimpleType, SingleValue};
use parquet::basic::{ColumnOrder, ConvertedType, LogicalType, TimeUnit, Type as Physical};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use parquet::schema::types::ColumnDescriptor;
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};

/// What a footer says about the rows of a file.
#[derive(Clone, Debug, Default)]
pub struct FileStats {
    pub n_rows: i64,
    /// Where the row groups begin.
    split_offsets: Vec<i64>,
    columns: Vec<Leaf>,
}

#[derive(Clone, Debug)]
struct Leaf {
    path: Vec<String>,
    kind: SimpleType,
    /// Its field id is the file's own, or 0. Bounds are in Iceberg's single-value serialization.
    facts: ColumnFacts,
}

impl FileStats {
    pub fn of(footer: &ParquetMetaData) -> Self {
        let file = footer.file_metadata();
        let groups = footer.row_groups();
        let leaves = file.schema_descr().columns().iter().enumerate();
        let columns = leaves.filter_map(|(at, leaf)| {
            let chunks = groups.iter().map(|group| group.columns().get(at));
            let is_ordered = file.column_order(at) != ColumnOrder::UNKNOWN;
            let chunks: Vec<_> = chunks.collect::<Option<_>>()?;
            Some(Leaf::of(leaf, &chunks, is_ordered))
        });
        let start = |group: &RowGroupMetaData| {
            let first = group.columns().first()?;
            let offsets = [first.dictionary_page_offset(), Some(first.data_page_offset())];
            offsets.into_iter().flatten().filter(|at| *at > 0).min()
        };
        let starts: Option<Vec<i64>> = groups.iter().map(start).collect();
        let starts = starts.filter(|starts| starts.is_sorted_by(|a, b| a < b));
        let rows = groups.iter().map(RowGroupMetaData::num_rows);
        Self {
            n_rows: rows.fold(0, i64::saturating_add),
            split_offsets: starts.unwrap_or_default(),
            columns: columns.collect(),
        }
    }

    /// The file's leaves that are among `columns`, with as much as their modes allow.
    fn restricted(&self, columns: &[ColumnSpec]) -> Vec<Leaf> {
        let specs: HashMap<_, _> = columns.iter().map(|spec| (&spec.path, spec)).collect();
        let leaves = self.columns.iter().filter_map(|leaf| {
            let spec = specs.get(&leaf.path).filter(|s| s.mode != Mode::None)?;
            let (id, kind) = spec.field.unwrap_or((0, leaf.kind));
            let bound = |bound: &Option<Vec<u8>>, is_upper| match spec.mode {
                // Engines differ in the order of UUIDs.
                _ if kind == SimpleType::Uuid => None,
                Mode::None | Mode::Counts => None,
                Mode::Truncate(length) => truncate(kind, bound.as_ref()?, length, is_upper),
                Mode::Full => bound.clone(),
            };
            let facts = ColumnFacts {
                id,
                lower_bound: bound(&leaf.facts.lower_bound, false),
                upper_bound: bound(&leaf.facts.upper_bound, true),
                ..leaf.facts
            };
            let path = leaf.path.clone();
            Some(Leaf { path, kind, facts })
        });
        leaves.collect()
    }

    /// The manifest entry of the file, which claims no sort order.
    pub(crate) fn to_iceberg(&self, uri: String, size: u64, columns: &[ColumnSpec]) -> NewDataFile {
        let facts = self.restricted(columns).into_iter().map(|mut leaf| {
            // Engines take a missing NaN count for zero, and may then delete a file by its lower bound alone.
            if is_float(leaf.kind) && leaf.facts.n_nans.is_none() {
                leaf.facts.lower_bound = None;
            }
            leaf.facts
        });
        NewDataFile {
            path: uri,
            n_records: self.n_rows,
            size: i64::try_from(size).unwrap_or(i64::MAX),
            columns: facts.collect(),
            split_offsets: self.split_offsets.clone(),
            sort_order_id: None,
        }
    }

    /// The JSON of an `add` action. It is written by hand, since a decimal must not pass through a float.
    pub(super) fn to_delta(&self, columns: &[ColumnSpec]) -> String {
        let leaves = self.restricted(columns);
        let object = |value: fn(&Leaf) -> Option<String>| {
            let values = leaves.iter();
            json_object(values.filter_map(|leaf| Some((&leaf.path[..], value(leaf)?))))
        };
        format!(
            r#"{{"numRecords":{},"minValues":{},"maxValues":{},"nullCount":{},"tightBounds":true}}"#,
            self.n_rows,
            object(|leaf| delta_bound(leaf.kind, leaf.facts.lower_bound.as_ref()?)),
            object(|leaf| delta_bound(leaf.kind, leaf.facts.upper_bound.as_ref()?)),
            object(|leaf| Some(leaf.facts.n_nulls?.to_string())),
        )
    }
}

impl Leaf {
    fn of(leaf: &ColumnDescriptor, chunks: &[&ColumnChunkMetaData], is_ordered: bool) -> Self {
        let total = |number: fn(&ColumnChunkMetaData) -> Option<i64>| {
            let mut chunks = chunks.iter();
            chunks.try_fold(0_i64, |sum, chunk| sum.checked_add(number(chunk)?))
        };
        let kind = type_of(leaf);
        let info = leaf.self_type().get_basic_info();
        let mut facts = ColumnFacts {
            id: if info.has_id() { info.id() } else { 0 },
            size: total(|chunk| Some(chunk.compressed_size())),
            ..ColumnFacts::default()
        };
        // A value in a list or a map is not one of a row.
        if leaf.max_rep_level() == 0 {
            facts.n_values = total(|chunk| Some(chunk.num_values()));
            facts.n_nulls = total(n_nulls);
            facts.n_nans = total(n_nans).filter(|_| is_float(kind));
            if is_ordered {
                facts.lower_bound = extreme(kind, chunks, Ordering::Less);
            }
            // To most engines NaN is greater than all numbers, and no bound includes it.
            if is_ordered && (!is_float(kind) || facts.n_nans == Some(0)) {
                facts.upper_bound = extreme(kind, chunks, Ordering::Greater);
            }
        }
        let path = leaf.path().parts().to_vec();
        Self { path, kind, facts }
    }
}

fn is_float(kind: SimpleType) -> bool {
    matches!(kind, SimpleType::Float | SimpleType::Double)
}

fn n_nulls(chunk: &ColumnChunkMetaData) -> Option<i64> {
    chunk.statistics()?.null_count_opt()?.try_into().ok()
}

fn n_nans(chunk: &ColumnChunkMetaData) -> Option<i64> {
    if n_nulls(chunk) == Some(chunk.num_values()) {
        Some(0)
    } else {
        chunk.statistics()?.nan_count_opt()?.try_into().ok()
    }
}

/// The least or greatest bound of all row groups; `None` if one has values and no bound.
fn extreme(kind: SimpleType, chunks: &[&ColumnChunkMetaData], side: Ordering) -> Option<Vec<u8>> {
    let mut extreme: Option<Vec<u8>> = None;
    for chunk in chunks {
        let n_others = [n_nulls(chunk), n_nans(chunk)].into_iter().flatten();
        if n_others.fold(0, i64::saturating_add) == chunk.num_values() {
            continue;
        }
        // The first writers compared bytes as if they had signs.
        let stats: &Statistics = chunk.statistics().filter(|s| !s.is_min_max_deprecated())?;
        let mut bound = match side {
            Ordering::Less => stats.min_bytes_opt()?.to_vec(),
            _ => stats.max_bytes_opt()?.to_vec(),
        };
        if matches!(kind, SimpleType::Decimal { .. }) {
            if matches!(chunk.column_type(), Physical::INT32 | Physical::INT64) {
                bound.reverse();
            }
            bound = shortest(&bound).to_vec();
        }
        // Writers and readers differ in which of the two zeros is the lesser one.
        if kind.read(&bound)? == SingleValue::Double(0.0) {
            *bound.last_mut()? = if side == Ordering::Less { 0x80 } else { 0 };
        }
        // NaN compares with nothing, not even with itself.
        let known = kind.read(extreme.as_ref().unwrap_or(&bound))?;
        if kind.read(&bound)?.compare(&known)? != side.reverse() {
            extreme = Some(bound);
        }
    }
    extreme
}

/// The type in which a column's bounds are read; [`SimpleType::Other`] if no table format can use them.
fn type_of(leaf: &ColumnDescriptor) -> SimpleType {
    use ConvertedType as As;
    if let Some(LogicalType::Timestamp(time)) = leaf.logical_type_ref() {
        return match (&time.unit, time.is_adjusted_to_u_t_c) {
            (TimeUnit::MICROS, true) => SimpleType::TimestampTz,
            (TimeUnit::MICROS, false) => SimpleType::Timestamp,
            (TimeUnit::NANOS, _) => SimpleType::TimestampNs,
            (TimeUnit::MILLIS, _) => SimpleType::Other,
        };
    }
    let digits = |n: i32| u8::try_from(n).unwrap_or(u8::MAX);
    match (leaf.converted_type(), leaf.physical_type()) {
        (As::DECIMAL, _) => SimpleType::Decimal {
            precision: digits(leaf.type_precision()),
            scale: digits(leaf.type_scale()),
        },
        (As::UTF8 | As::JSON, _) => SimpleType::String,
        (As::DATE, _) => SimpleType::Date,
        (As::TIME_MICROS, _) => SimpleType::Time,
        (As::TIMESTAMP_MICROS, _) => SimpleType::TimestampTz,
        (As::NONE | As::INT_8 | As::INT_16 | As::INT_32, Physical::INT32) => SimpleType::Int,
        (As::NONE | As::INT_64, Physical::INT64) => SimpleType::Long,
        (_, Physical::BOOLEAN) => SimpleType::Boolean,
        (_, Physical::FLOAT) => SimpleType::Float,
        (_, Physical::DOUBLE) => SimpleType::Double,
        (_, Physical::BYTE_ARRAY) => SimpleType::Binary,
        (As::NONE, Physical::FIXED_LEN_BYTE_ARRAY) => SimpleType::Fixed,
        _ => SimpleType::Other,
    }
}

/// A bound as JSON; `None` for what Delta keeps no bounds of.
fn delta_bound(kind: SimpleType, bound: &[u8]) -> Option<String> {
    let value = kind.read(bound)?;
    match (kind, value) {
        (_, SingleValue::Double(number)) if number.is_finite() => text(kind, value),
        (SimpleType::Int | SimpleType::Long | SimpleType::Decimal { .. }, _) => text(kind, value),
        (
            SimpleType::String | SimpleType::Date | SimpleType::Timestamp | SimpleType::TimestampTz,
            _,
        ) => Some(Value::from(text(kind, value)?).to_string()),
        _ => None,
    }
}

/// Nests JSON values by their paths.
fn json_object<'a>(values: impl Iterator<Item = (&'a [String], String)>) -> String {
    let mut members: BTreeMap<&str, Vec<(&[String], String)>> = BTreeMap::new();
    for (path, value) in values {
        if let Some((name, rest)) = path.split_first() {
            members.entry(name).or_default().push((rest, value));
        }
    }
    let members = members.into_iter().map(|(name, mut inner)| {
        let value = match inner[..] {
            [([], _), ..] => inner.swap_remove(0).1,
            _ => json_object(inner.into_iter()),
        };
        format!("{}:{value}", Value::from(name))
    });
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}
