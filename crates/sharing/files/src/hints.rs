//! What a recipient's hints may prune a source file by, before it is copied.
//!
//! **Invariant:** statistics that describe withheld rows too prune nothing, so neither a response nor its duration depends on
//! them. If the owner allows it, they prune the files whose copies the hints would prune anyway.

use crate::plan::Plan;
use lakeport_table_read::delta_schema::{LocalTimes, find};
use lakeport_table_read::low_level::IcebergFacts;
use lakeport_table_read::{PartitionSource, TableSchema, TableSnapshot, Withheld};
use std::collections::HashMap;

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
        schema.columns.retain_mut(|column| {
            let is_shared = projection
                .shared
                .iter()
                .any(|at| projection.is_whole(*at) && self.fields[*at].name == column.path[0]);
            let is_retyped = column.type_name == "variant"
                || (column.type_name == "timestamp_ntz" && self.times == LocalTimes::AsUtc);
            if let Some((facts, id)) = facts.zip(self.field_id(&column.path)) {
                column.partitions = PartitionSource::all(facts, id);
            }
            column.path[0] = projection.shared_name(&column.path[0]);
            column.withheld = withheld.clone();
            if prunes_before_copy {
                column.subset_prefix = of_copies.get(&column.path[..]).copied().flatten();
            }
            is_shared && !is_retyped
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

    /// The Iceberg field id of the source's column with this path.
    fn field_id(&self, path: &[String]) -> Option<i32> {
        let (first, rest) = path.split_first()?;
        let mut field = &self.fields[find(&self.fields, first)?];
        for name in rest {
            field = &field.children()[find(field.children(), name)?];
        }
        field.id
    }
}
