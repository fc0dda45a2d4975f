//! What a recipient's hints may prune a source file by, before it is copied.
//!
//! **Invariant:** statistics that describe withheld rows too prune nothing, so neither a response nor its duration depends on
//! them. If the owner allows it, they prune the files whose copies the hints would prune anyway.

use crate::plan::Plan;
use lakeport_table_read::delta_schema::{Field, LocalTimes, find};
use lakeport_table_read::low_level::IcebergFacts;
use lakeport_table_read::{PartitionSource, TableSchema, TableSnapshot, Withheld};
use std::collections::{HashMap, HashSet};

impl Plan {
    /// The columns of the source that hints are evaluated on. They have the recipient's names, and the physical names of the source.
    pub fn schema_for_hints(
        &self,
        source: &TableSnapshot,
        prunes_before_copy: bool,
    ) -> TableSchema {
        let projection = &self.projection;
        let facts = source.iceberg_facts().ok().flatten();
        let withheld = self.withheld(facts);
        let mut schema = source.schema.clone();
        let of_copies = self.spec.bound_lengths().collect::<HashMap<_, _>>();
        let whole = projection.shared.iter().filter(|at| projection.is_whole(**at));
        let whole = whole.map(|at| (self.fields[*at].name.as_str(), &self.fields[*at]));
        let whole = whole.collect::<HashMap<_, _>>();
        let specs = facts.iter().flat_map(|facts| facts.table.partition_specs());
        let mut partition_ids = HashSet::<i32>::new();
        for spec in specs {
            spec.fields().iter().for_each(|field| partition_ids.extend(&field.source_ids));
        }
        schema.columns.retain_mut(|column| {
            let Some(field) = whole.get(column.path[0].as_str()) else {
                return false;
            };
            let is_retyped = column.type_name == "variant"
                || (column.type_name == "timestamp_ntz" && self.times == LocalTimes::AsUtc);
            let id = field_id(field, &column.path[1..]).filter(|id| partition_ids.contains(id));
            if let Some((facts, id)) = facts.zip(id) {
                column.partitions = PartitionSource::all(facts, id);
            }
            column.path[0] = projection.shared_name(&column.path[0]);
            column.withheld = withheld.clone();
            if prunes_before_copy {
                column.subset_prefix = of_copies.get(&column.path[..]).copied().flatten();
            }
            !is_retyped
        });
        schema
    }

    /// The files that the filters or deletes may take some rows of.
    fn withheld(&self, facts: Option<&IcebergFacts>) -> Withheld {
        let filtered = self.conditions.iter().flat_map(|condition| &condition.columns);
        let filtered: Vec<usize> = filtered.map(|path| path[0]).collect();
        if filtered.iter().all(|at| self.partitions.contains(at)) {
            return Withheld::Deleted;
        }
        let mut whole_specs = Vec::new();
        if let Some(facts) = facts {
            whole_specs.extend(facts.table.partition_specs().iter().map(|spec| spec.id()));
            for at in filtered {
                let sources = self.fields[at].id.map(|id| PartitionSource::all(facts, id));
                let sources = sources.unwrap_or_default();
                whole_specs
                    .retain(|id| sources.iter().any(|s| s.spec_id == *id && s.is_identity()));
            }
        }
        Withheld::Filtered { whole_specs }
    }
}

/// The Iceberg field id of the column at a path inside `field`.
fn field_id(mut field: &Field, path: &[String]) -> Option<i32> {
    for name in path {
        field = &field.children()[find(field.children(), name)?];
    }
    field.id
}
