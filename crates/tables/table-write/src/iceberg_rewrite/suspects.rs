//! Picks the files whose manifest entries suggest that they are outdated, so that only their footers are read.

use lakeport_iceberg_format::{Column, ColumnType, DataFile, Json, SimpleType, TableMetadata};
use std::collections::{HashMap, HashSet};

/// Footers that one survey reads: each costs a request to the store.
const FOOTERS_MAX: usize = 10_000;

/// Bytes of a date's bound. That of a timestamp has eight.
const DATE_BYTES: usize = 4;

pub(super) struct Suspects {
    /// By partition spec: the current columns that are not null in a file that lacks them.
    valued: HashMap<i32, Vec<i32>>,
    timestamps: HashSet<i32>,
    n_admitted: usize,
}

impl Suspects {
    pub(super) fn new(table: &TableMetadata) -> Self {
        let columns = table.current_schema().columns();
        let has_default = |c: &Column<'_>| c.initial_default.is_some_and(|v| *v != Json::Null);
        let valued = table.partition_specs().iter().map(|spec| {
            let fields = spec.fields().iter();
            let identities = fields.filter(|f| f.transform.eq_ignore_ascii_case("identity"));
            let sources: HashSet<i32> = identities.flat_map(|f| f.source_ids.clone()).collect();
            let valued = columns.iter();
            let valued = valued.filter(|c| has_default(c) || sources.contains(&c.id));
            (spec.id(), valued.map(|column| column.id).collect())
        });
        let is_timestamp = |column: &&Column<'_>| {
            matches!(column.kind, ColumnType::Simple(name)
                if matches!(SimpleType::parse(name), SimpleType::Timestamp | SimpleType::TimestampNs))
        };
        Self {
            valued: valued.collect(),
            timestamps: columns.iter().filter(is_timestamp).map(|c| c.id).collect(),
            n_admitted: 0,
        }
    }

    /// Whether the file's footer is to be read. One survey reads a limited number.
    pub(super) fn admit(&mut self, file: &DataFile<'_>, spec_id: i32) -> bool {
        let has_metrics = |id: &i32| {
            let mut metrics = file.column_sizes.iter().chain(&file.value_counts);
            metrics.any(|(column, _)| column == id)
        };
        let mut valued = self.valued.get(&spec_id).into_iter().flatten();
        let mut bounds = file.lower_bounds.iter();
        let is_suspect = !valued.all(has_metrics)
            || bounds.any(|(id, bound)| bound.len() == DATE_BYTES && self.timestamps.contains(id));
        let is_admitted = is_suspect && self.n_admitted < FOOTERS_MAX;
        self.n_admitted += usize::from(is_admitted);
        is_admitted
    }
}
