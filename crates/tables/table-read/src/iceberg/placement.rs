//! Compares the partition values of a data file with the bounds in its manifest entry.
//!
//! Writers put files into wrong partitions, for example by computing `day(ts)` in their session's time zone. So a partition
//! value decides nothing about a file whose bounds contradict it.

#[cfg(test)]
mod tests;

use super::files::explain;
use super::inventory::for_each_listed;
use super::manifests::manifests_of;
use super::state::{IcebergState, key_columns_of};
use super::transform::{Transform, bucket_of, shortest};
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::SURVEY_DEADLINE;
use crate::reader::TableReader;
use futures::future::BoxFuture;
use lakeport_iceberg_format::{
    DataFile, PartitionField, PartitionKey, PartitionSpec, Schema, SimpleType, SingleValue,
    TableMetadata,
};
use std::collections::{BTreeMap, BTreeSet};

/// The length to which writers truncate the bounds of strings, unless the table sets another.
const TRUNCATED_LENGTH: usize = 16;
/// The bytes that are lost when a bound is truncated by bytes and within a character.
const SPLIT_CHARACTER_BYTES: usize = 3;
const UUID_BYTES: usize = 16;
/// The number of files that [`MisplacedFiles`] names.
const NAMED_FILES_MAX: usize = 10;

/// Checks the files of one table.
#[derive(Clone, Debug, Default, Hash)]
pub struct PartitionCheck {
    /// The fields of each spec, in the order of [`PartitionKey::values`]. `None` for one that can't be checked.
    specs: BTreeMap<i32, Vec<Option<CheckedField>>>,
}

#[derive(Clone, Debug, Hash)]
struct CheckedField {
    name: Box<str>,
    /// The field id and the type of its source column.
    column: i32,
    kind: SimpleType,
    transform: Transform,
    /// A bound of this length may be truncated.
    truncated_length: usize,
}

/// The result for one file: a bit for each position in [`PartitionKey::values`]. A value has neither bit if the manifest
/// lacks the bounds of its column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    pub(super) confirmed: u64,
    pub(super) contradicted: u64,
}

/// The metrics of one column in a manifest entry.
#[derive(Clone, Copy, Default)]
struct Metrics<'a> {
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    n_nulls: Option<i64>,
    n_nans: Option<i64>,
    n_rows: u64,
}

/// The files of a snapshot whose bounds contradict their partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MisplacedFiles {
    pub n_files: u64,
    /// The URIs of the first ones.
    pub examples: Vec<String>,
    /// The names of the partition fields with wrong values.
    pub fields: BTreeSet<String>,
}

/// The fields of a spec in the order of [`PartitionKey::values`].
pub fn fields_by_id(spec: &PartitionSpec) -> Vec<&PartitionField> {
    let mut fields = Vec::from_iter(spec.fields());
    fields.sort_by_key(|field| field.id);
    fields
}

impl Placement {
    /// The positions from 63 on share a bit.
    fn bit(position: usize) -> u64 {
        1 << position.min(63)
    }

    pub fn is_misplaced(self) -> bool {
        self.contradicted != 0
    }

    pub fn is_contradicted(self, position: usize) -> bool {
        self.contradicted & Self::bit(position) != 0
    }

    /// Whether the file has both bounds, and they agree with the value.
    pub fn is_confirmed(self, position: usize) -> bool {
        position < 63 && self.confirmed & Self::bit(position) != 0
    }

    /// The result for the files of both.
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            confirmed: self.confirmed & other.confirmed,
            contradicted: self.contradicted | other.contradicted,
        }
    }
}

impl PartitionCheck {
    /// Prepares to check files whose columns have the types of `schema`.
    pub fn new(table: &TableMetadata, schema: &Schema) -> Self {
        let columns = key_columns_of(table, schema);
        let modes = table.properties().iter();
        let modes = modes.filter(|(name, _)| name.starts_with("write.metadata.metrics."));
        let lengths = modes.filter_map(|(_, mode)| {
            let mode = mode.trim().to_ascii_lowercase();
            mode.strip_prefix("truncate(")?.strip_suffix(')')?.parse::<usize>().ok()
        });
        let truncated_length = lengths.fold(TRUNCATED_LENGTH, usize::min);
        let checked = |field: &PartitionField| {
            let transform = Transform::parse(&field.transform).filter(|t| *t != Transform::Void)?;
            let [column] = field.source_ids[..] else {
                return None;
            };
            let kind = columns.get(&column)?.kind;
            let name = field.name.clone();
            Some(CheckedField { name, column, kind, transform, truncated_length })
        };
        let of_spec = |spec: &PartitionSpec| {
            (spec.id(), fields_by_id(spec).into_iter().map(&checked).collect::<Vec<_>>())
        };
        Self { specs: table.partition_specs().iter().map(of_spec).collect() }
    }

    pub fn placement(
        &self,
        spec_id: i32,
        file: &DataFile<'_>,
        partition: &PartitionKey,
    ) -> Placement {
        let mut placement = Placement::default();
        let Some(fields) = self.specs.get(&spec_id).filter(|fields| !fields.is_empty()) else {
            return placement;
        };
        let values = partition.values().filter(|values| values.len() == fields.len());
        for (position, (field, value)) in fields.iter().zip(values.unwrap_or_default()).enumerate()
        {
            match field.as_ref().and_then(|f| f.agrees(value, Metrics::of(file, f.column))) {
                Some(true) => placement.confirmed |= Placement::bit(position),
                Some(false) => placement.contradicted |= Placement::bit(position),
                None => {}
            }
        }
        placement
    }

    fn contradicted_names(&self, spec_id: i32, placement: Placement) -> impl Iterator<Item = &str> {
        let fields = self.specs.get(&spec_id).into_iter().flatten().enumerate();
        let fields = fields.filter(move |(position, _)| placement.is_contradicted(*position));
        fields.filter_map(|(_, field)| Some(&*field.as_ref()?.name))
    }
}

impl<'a> Metrics<'a> {
    fn of(file: &DataFile<'a>, column: i32) -> Self {
        fn find<T: Copy>(all: &[(i32, T)], column: i32) -> Option<T> {
            all.iter().find(|(id, _)| *id == column).map(|(_, value)| *value)
        }
        Self {
            lower: find(&file.lower_bounds, column),
            upper: find(&file.upper_bounds, column),
            n_nulls: find(&file.null_counts, column),
            n_nans: find(&file.nan_counts, column),
            n_rows: file.n_records,
        }
    }
}

impl CheckedField {
    /// Whether the metrics agree with a partition value. `None` if they don't tell.
    fn agrees(&self, value: Option<&[u8]>, metrics: Metrics<'_>) -> Option<bool> {
        let Some(value) = value else {
            // Some writers record empty bounds for a column of nulls, so the count goes first.
            return match metrics.n_nulls.and_then(|n| u64::try_from(n).ok()) {
                Some(n_nulls) => Some(n_nulls >= metrics.n_rows),
                None => metrics.lower.filter(|bound| !bound.is_empty()).map(|_| false),
            };
        };
        let is_nan = matches!(self.kind, SimpleType::Float | SimpleType::Double)
            && value.try_into().is_ok_and(|bytes| f64::from_le_bytes(bytes).is_nan());
        if metrics.n_nulls > Some(0) || (metrics.n_nans > Some(0) && !is_nan) {
            return Some(false);
        }
        let lower = metrics.lower.and_then(|bound| self.fits(value, bound, false));
        let upper = metrics.upper.and_then(|bound| self.fits(value, bound, true));
        match (lower, upper) {
            (Some(false), _) | (_, Some(false)) => Some(false),
            (Some(true), Some(true)) => Some(true),
            _ => None,
        }
    }

    /// Whether a row of this partition can have given the file this bound. `None` if either can't be read.
    fn fits(&self, value: &[u8], bound: &[u8], is_upper: bool) -> Option<bool> {
        let number = || Some(i64::from_le_bytes(value.try_into().ok()?));
        Some(match (self.kind.read(bound)?, self.transform) {
            (SingleValue::Number(n), _) => self.transform.of_number(self.kind, n)? == number()?,
            (SingleValue::Decimal(digits), Transform::Bucket(n)) => {
                bucket_of(shortest(&digits.to_be_bytes()), n) == number()?
            }
            (SingleValue::Decimal(digits), Transform::Truncate(width)) => {
                let lowest = digits.checked_sub(digits.rem_euclid(width.into()))?;
                self.kind.read(value)? == SingleValue::Decimal(lowest)
            }
            (bound @ (SingleValue::Decimal(_) | SingleValue::Boolean(_)), Transform::Identity) => {
                self.kind.read(value)? == bound
            }
            (SingleValue::Double(n), Transform::Identity) if !n.is_nan() => {
                SimpleType::Double.read(value)? == SingleValue::Double(n)
            }
            (SingleValue::Bytes(_), _) if self.kind == SimpleType::Uuid => match self.transform {
                _ if bound.len() != UUID_BYTES => return None,
                Transform::Bucket(n) => bucket_of(bound, n) == number()?,
                _ => (value.len() == UUID_BYTES).then_some(value)? == bound,
            },
            // A truncated bound has another hash than its value, so it contradicts no bucket.
            (SingleValue::Text(_) | SingleValue::Bytes(_), Transform::Bucket(n)) => {
                bucket_of(bound, n) == number()? || self.may_be_truncated(bound)
            }
            (SingleValue::Text(text), _) => {
                let units = |text: &str| text.chars().map(u32::from).collect::<Vec<_>>();
                let own = std::str::from_utf8(value).ok()?;
                own == text || self.fits_prefix(&units(own), &units(text), bound, is_upper)
            }
            (SingleValue::Bytes(_), _) => {
                let units = |bytes: &[u8]| bytes.iter().copied().map(u32::from).collect::<Vec<_>>();
                self.fits_prefix(&units(value), &units(bound), bound, is_upper)
            }
            _ => return None,
        })
    }

    fn may_be_truncated(&self, bound: &[u8]) -> bool {
        bound.len() + SPLIT_CHARACTER_BYTES >= self.truncated_length
            && (bound.len() >= self.truncated_length || !bound.is_ascii())
    }

    /// As [`Self::fits`] for the identity or a prefix, in characters or bytes. `stored` is the bound as the manifest has it.
    fn fits_prefix(&self, value: &[u32], bound: &[u32], stored: &[u8], is_upper: bool) -> bool {
        let width = match self.transform {
            Transform::Truncate(width) => width as usize,
            _ => usize::MAX,
        };
        if bound[..bound.len().min(width)] == *value {
            return true;
        }
        // A truncated bound is shorter than the row's value. Most writers increment the end of an upper one.
        let may_be_longer = value.len() > bound.len() || value.len() == width;
        let is_incremented = bound.split_last().is_some_and(|(last, rest)| {
            value.starts_with(rest) && value.get(rest.len()).is_some_and(|own| own + 1 == *last)
        });
        may_be_longer
            && self.may_be_truncated(stored)
            && (value.starts_with(bound) || (is_upper && is_incremented))
    }
}

impl TableReader {
    /// Finds the files of a version whose bounds contradict their partition. `None` if the table was never partitioned. Reads
    /// all its data manifests.
    pub fn misplaced_files<'a>(
        &'a self,
        state: &'a IcebergState,
    ) -> BoxFuture<'a, Result<Option<MisplacedFiles>, Error>> {
        Box::pin(async move {
            let files = self.files_in(state.table_ref()?);
            let state = state.clone();
            let find = move |cancel: &Cancel| {
                let files = files.until(cancel);
                let table = state.read_metadata(&files)?;
                let schema = table.schema(state.schema_id).unwrap_or(table.current_schema());
                let check = PartitionCheck::new(&table, schema);
                if check.specs.values().all(Vec::is_empty) {
                    return Ok(None);
                }
                let mut found = MisplacedFiles::default();
                let Some(snapshot) = state.snapshot_id.and_then(|id| table.snapshot(id)) else {
                    return Ok(Some(found));
                };
                let manifests = manifests_of(&files, snapshot)?;
                for manifest in manifests.iter().filter(|one| !one.has_deletes && !one.is_empty()) {
                    for_each_listed(&files, manifest, |spec_id, entry| {
                        found.add(&check, spec_id, &entry.file)
                    })?;
                }
                Ok(Some(found))
            };
            self.pool.run(SURVEY_DEADLINE, find).await
        })
    }
}

impl MisplacedFiles {
    /// Counts a file if it is misplaced.
    fn add(
        &mut self,
        check: &PartitionCheck,
        spec_id: i32,
        file: &DataFile<'_>,
    ) -> Result<(), Error> {
        let partition = file.partition().map_err(|error| explain(file.path, error))?;
        let placement = check.placement(spec_id, file, &partition);
        if placement.is_misplaced() {
            self.n_files += 1;
            self.fields.extend(check.contradicted_names(spec_id, placement).map(str::to_owned));
            if self.examples.len() < NAMED_FILES_MAX {
                self.examples.push(file.path.to_owned());
            }
        }
        Ok(())
    }
}
