//! Finds the rows that may pass each of many filters, with one lookup per row.

use super::eval::for_each_value;
use super::literal::{Cell, Key, Literal};
use super::{Condition, Expr};
use arrow::array::ArrayRef;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::Comparison;
use std::collections::HashMap;

/// Filters by the values that they require of one column, with `=` or `IN`. It only saves work: a filter still decides on each
/// of its candidates.
#[derive(Default)]
pub struct FilterIndex<'a> {
    column: &'a [usize],
    filters: HashMap<Key<'a>, Vec<usize>>,
    is_indexed: Vec<bool>,
}

/// The column and the values of a condition that no other value of it satisfies.
fn required(condition: &Condition) -> Option<(&[usize], Vec<Key<'_>>)> {
    let (path, literals) = match &condition.expr {
        Expr::Compare(path, Comparison::Equal, literal) => (path, std::slice::from_ref(literal)),
        Expr::In(path, literals) => (path, literals.as_slice()),
        _ => return None,
    };
    Some((path.as_slice(), literals.iter().map(Literal::key).collect::<Option<_>>()?))
}

impl<'a> FilterIndex<'a> {
    /// On the column of which the filters name the most values.
    pub fn new(filters: &[&'a [Condition]]) -> Self {
        let conditions = filters.iter().copied().flatten();
        let mut columns: Vec<&[usize]> = conditions.filter_map(required).map(|c| c.0).collect();
        columns.sort_unstable();
        columns.dedup();
        let indexes = columns.into_iter().map(|column| Self::on(column, filters));
        let best = indexes.max_by_key(|index| index.filters.len());
        best.unwrap_or_else(|| Self { is_indexed: vec![false; filters.len()], ..Self::default() })
    }

    fn on(column: &'a [usize], filters: &[&'a [Condition]]) -> Self {
        let mut index = Self { column, ..Self::default() };
        for (at, filter) in filters.iter().copied().enumerate() {
            let found = filter.iter().filter_map(required).find(|(path, _)| *path == column);
            index.is_indexed.push(found.is_some());
            for key in found.into_iter().flat_map(|(_, keys)| keys) {
                let users = index.filters.entry(key).or_default();
                if users.last() != Some(&at) {
                    users.push(at);
                }
            }
        }
        index
    }

    /// Returns for each filter the rows that may pass it, in order; `None` if any row may.
    pub fn candidates(
        &self,
        columns: &'a [Option<ArrayRef>],
    ) -> Result<Vec<Option<Vec<u64>>>, Error> {
        let mut rows = vec![Vec::new(); self.is_indexed.len()];
        if !self.filters.is_empty() {
            for_each_value(columns, self.column, |row, cell| {
                let users = match cell {
                    Cell::Whole(value) => self.filters.get(&Key::Whole(value)),
                    Cell::Text(text) => self.filters.get(&Key::Text(text)),
                    Cell::Float(_) => None,
                };
                users.into_iter().flatten().for_each(|at| rows[*at].push(row));
            })?;
        }
        Ok(self.is_indexed.iter().zip(rows).map(|(has, rows)| has.then_some(rows)).collect())
    }
}
