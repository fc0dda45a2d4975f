//! Hashes the rows of a source file in a worker, with all their columns.

use crate::checks::Digest;
use crate::located::Located;
use crate::note::pipe;
use crate::output::{self, Decoded};
use crate::selection::Selection;
use crate::source_file::INSERT;
use crate::tasks::Operation;
use arrow::array::{Array, ArrayRef, AsArray, UInt64Array};
use arrow::compute::take;
use arrow::row::{RowConverter, SortField};
use lakeport_sharing_policy::filter::{Condition, FilterIndex, FixedFilter};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_table_read::worker::Host;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;

/// The bytes that [`HashRows`] sends for a row: its position, and then the low half of its hash.
pub(super) const ROW_BYTES: usize = 16;

/// Returns the hash of each row of a batch, and 0 for a row that is not selected.
///
/// An insert in a change data file has the hash of the row that it inserts. Other changes have hashes that no data file has.
fn hashes(
    key: &[u8; 32],
    source: &Located<'_>,
    selection: &Selection,
    batch: &Decoded,
) -> Result<Vec<Digest>, Error> {
    let written = source.plan.written.iter().filter_map(|at| batch.columns[*at].clone());
    let columns: Vec<ArrayRef> = written.collect();
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone()));
    let rows = RowConverter::new(fields.collect()).and_then(|all| all.convert_columns(&columns));
    let rows = rows.map_err(internal)?;
    if rows.num_rows() != batch.n_rows {
        return Err(internal("a table has no column to hash"));
    }
    let changes = batch.change_type.as_ref().map(|column| column.as_string::<i32>());
    let mut all = vec![0; batch.n_rows];
    for (at, row) in rows.iter().enumerate() {
        if !selection.contains(batch.first + at as u64) {
            continue;
        }
        let mut hash = blake3::keyed_hash(key, row.data());
        if changes.is_some_and(|changes| changes.is_null(at) || changes.value(at) != INSERT) {
            hash = blake3::keyed_hash(hash.as_bytes(), b"change");
        }
        all[at] = Digest::from_le_bytes(std::array::from_fn(|byte| hash.as_bytes()[byte]));
    }
    Ok(all)
}

/// Returns the rows of a batch that pass all conditions, in order. `candidates` must include them.
fn passing(
    conditions: &[Condition],
    batch: &Decoded,
    candidates: Option<Vec<u64>>,
) -> Result<Vec<usize>, Error> {
    let rows = UInt64Array::from(candidates.unwrap_or_else(|| (0..batch.n_rows as u64).collect()));
    let mut passes = vec![true; rows.len()];
    if !rows.is_empty() {
        let mut columns: Vec<Option<ArrayRef>> = vec![None; batch.columns.len()];
        for path in conditions.iter().flat_map(|condition| &condition.columns) {
            if let (None, Some(values)) = (&columns[path[0]], &batch.columns[path[0]]) {
                columns[path[0]] = Some(take(values, &rows, None).map_err(internal)?);
            }
        }
        conditions.iter().try_for_each(|condition| condition.apply(&columns, &mut passes))?;
    }
    let rows = rows.values().iter().zip(passes).filter(|(_, passes)| *passes);
    rows.map(|(row, _)| usize::try_from(*row).map_err(internal)).collect()
}

/// The [`Digest`] of the rows of one group that pass one filter.
#[derive(Serialize, Deserialize)]
pub(crate) struct RowSum {
    pub(super) group: usize,
    pub(super) filter: usize,
    bytes: [u8; 16],
}

impl RowSum {
    pub(super) fn digest(&self) -> Digest {
        Digest::from_le_bytes(self.bytes)
    }
}

/// Sums the selected rows of a file for each group and filter. The result leaves out those without a row.
#[derive(Serialize, Deserialize)]
pub(crate) struct SumRows {
    /// It names nothing and grants nothing.
    pub(super) key: [u8; 32],
    pub(super) filters: Vec<FixedFilter>,
    /// The positions of each group's rows, in ascending order.
    pub(super) groups: Vec<Vec<Range<u64>>>,
}

impl SumRows {
    /// Returns the ranges that have rows of a batch, each with its group.
    fn ranges_in(&self, batch: &Decoded) -> Vec<(usize, &Range<u64>)> {
        let end = batch.first + batch.n_rows as u64;
        let mut found = Vec::new();
        for (group, ranges) in self.groups.iter().enumerate() {
            let later = &ranges[ranges.partition_point(|range| range.end <= batch.first)..];
            found
                .extend(later.iter().take_while(|range| range.start < end).map(|one| (group, one)));
        }
        found
    }
}

impl Operation for SumRows {
    const NAME: &'static str = "row sums";
    type Output = Vec<RowSum>;

    fn run(
        self,
        source: &Located<'_>,
        selection: &Selection,
        _: &Host,
    ) -> Result<Vec<RowSum>, Error> {
        let bound = self.filters.iter().map(|filter| filter.conditions(&source.plan.fields));
        let bound = bound.collect::<Result<Vec<_>, _>>()?;
        let filters: Vec<&[Condition]> = bound.iter().map(Vec::as_slice).collect();
        let index = FilterIndex::new(&filters);
        let mut sums = BTreeMap::<(usize, usize), Digest>::new();
        output::decode(source, Vec::new(), &mut |batch| {
            let ranges = self.ranges_in(&batch);
            if ranges.is_empty() {
                return Ok(());
            }
            let hashes = hashes(&self.key, source, selection, &batch)?;
            for (filter, candidates) in index.candidates(&batch.columns)?.into_iter().enumerate() {
                let rows = passing(filters[filter], &batch, candidates)?;
                let n_before =
                    |end: u64| rows.partition_point(|row| batch.first + (*row as u64) < end);
                for (group, range) in ranges.iter().take_while(|_| !rows.is_empty()) {
                    let inside = &rows[n_before(range.start)..n_before(range.end)];
                    if !inside.is_empty() {
                        let sum = sums.entry((*group, filter)).or_default();
                        *sum = inside.iter().fold(*sum, |sum, row| sum.wrapping_add(hashes[*row]));
                    }
                }
            }
            Ok(())
        })?;
        let sums = sums.into_iter().filter(|(_, sum)| *sum != 0);
        Ok(sums
            .map(|((group, filter), sum)| RowSum { group, filter, bytes: sum.to_le_bytes() })
            .collect())
    }
}

/// Sends [`ROW_BYTES`] to the node for each selected row of a file.
#[derive(Serialize, Deserialize)]
pub(crate) struct HashRows {
    /// It names nothing and grants nothing.
    pub(super) key: [u8; 32],
}

impl Operation for HashRows {
    const NAME: &'static str = "row hashes";
    type Output = ();

    fn run(self, source: &Located<'_>, selection: &Selection, host: &Host) -> Result<(), Error> {
        let mut node = pipe(host);
        output::decode(source, Vec::new(), &mut |batch| {
            let hashes = hashes(&self.key, source, selection, &batch)?;
            for (position, hash) in (batch.first..).zip(hashes).filter(|(_, hash)| *hash != 0) {
                let row = (hash << 64) | Digest::from(position);
                node.write_all(&row.to_le_bytes()).map_err(internal)?;
            }
            Ok(())
        })?;
        node.flush().map_err(internal)
    }
}
