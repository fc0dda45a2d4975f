use super::TableMetadata;
use crate::partition::PartitionSpec;
use crate::refs::{MAIN, SnapshotRef};
use crate::snapshot::Snapshot;
use crate::sort::SortOrder;
use std::collections::HashSet;

impl TableMetadata {
    /// The snapshots from `last` back to, but without, its ancestor `before`. `None` if that is no ancestor, or if one of
    /// them has expired.
    pub fn ancestors_after(
        &self,
        before: Option<i64>,
        last: Option<i64>,
    ) -> Option<Vec<&Snapshot>> {
        let mut chain = Vec::new();
        let mut next = last;
        while next != before {
            let snapshot = self.snapshot(next?).filter(|_| chain.len() < self.snapshots.len())?;
            chain.push(snapshot);
            next = snapshot.parent_id;
        }
        Some(chain)
    }

    /// Takes back expired snapshots of an earlier metadata file, and its schemas and partition specs. The result is only
    /// fit for reading.
    pub fn restore(&mut self, earlier: &Self, snapshots: &[&Snapshot]) {
        for snapshot in snapshots {
            if self.snapshot(snapshot.id).is_none() {
                let age = |one: &Snapshot| (one.sequence_number, one.timestamp_ms);
                let at = self.snapshots.partition_point(|other| age(other) < age(snapshot));
                self.snapshots.insert(at, (*snapshot).clone());
            }
        }
        for schema in &earlier.schemas {
            if self.schema(schema.id()).is_none() {
                let at = self.schemas.partition_point(|other| other.id() < schema.id());
                self.schemas.insert(at, schema.clone());
            }
        }
        for spec in &earlier.specs {
            if self.specs.iter().all(|other| other.id() != spec.id()) {
                let at = self.specs.partition_point(|other| other.id() < spec.id());
                self.specs.insert(at, spec.clone());
            }
        }
    }

    /// The table with an earlier snapshot and schema as its current ones, and without later schemas. It is only fit for
    /// [`Self::for_readers`] without history. `None` if either has expired.
    pub fn as_of(&self, snapshot_id: Option<i64>, schema_id: i32) -> Option<Self> {
        let snapshot = match snapshot_id {
            Some(id) => Some(self.snapshot(id)?),
            None => None,
        };
        let mut table = self.clone();
        table.refs =
            snapshot.iter().map(|s| (MAIN.to_owned(), SnapshotRef::branch(s.id))).collect();
        table.snapshot_log.retain(|entry| Some(entry.snapshot_id) == snapshot_id);
        table.last_sequence_number = snapshot.map_or(0, |s| s.sequence_number);
        let logged = table.snapshot_log.last().map(|entry| entry.timestamp_ms);
        table.last_updated_ms =
            logged.or(snapshot.map(|s| s.timestamp_ms)).unwrap_or(self.last_updated_ms);
        if schema_id == self.current_schema_id {
            return Some(table);
        }
        let current: HashSet<i32> =
            self.schema(schema_id)?.columns().iter().map(|c| c.id).collect();
        let last_schema = snapshot.and_then(|s| s.schema_id).unwrap_or(0).max(schema_id);
        table.schemas.retain(|schema| schema.id() <= last_schema);
        table.current_schema_id = schema_id;
        table.last_column_id =
            table.schemas.iter().flat_map(|s| s.columns()).map(|c| c.id).max().unwrap_or(0);
        // Engines bind specs and the sort order to the schema, even to read.
        let sources = |spec: &PartitionSpec| -> Vec<i32> {
            spec.fields().iter().flat_map(|f| f.source_ids.iter().copied()).collect()
        };
        table.specs.retain(|spec| sources(spec).iter().all(|id| *id <= table.last_column_id));
        let fitting =
            table.specs.iter().rfind(|spec| sources(spec).iter().all(|id| current.contains(id)));
        table.default_spec_id = fitting.or(table.specs.last())?.id();
        (table.sort_orders, table.default_sort_order_id) = (vec![SortOrder::unsorted()], 0);
        Some(table)
    }
}
