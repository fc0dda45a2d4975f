//! Checks that the rows of `main` stay readable across schema evolution.

use super::draft::{Draft, refused};
use crate::error::Error;
use crate::schema::{Schema, check_readable, dates_promoted_to_timestamps};
use crate::snapshot::Snapshot;
use crate::table::TableMetadata;

/// Transforms that give the same result for a date and for its midnight as a timestamp.
const SAME_FOR_TIMESTAMPS: [&str; 4] = ["year", "month", "day", "void"];

impl Draft<'_> {
    /// Checks that the current schema can read the rows of `main`. Only the end of the commit
    /// counts: engines that replace a table remove `main` and give old field ids other types, in
    /// any order. Fails only if this commit makes the rows unreadable: a table that was unreadable
    /// before can still be written to and repaired.
    pub(super) fn check_rows(&self) -> Result<(), Error> {
        let table = &self.table;
        let Some(current) = table.schema(table.current_schema_id) else {
            return Ok(());
        };
        let mut head = table.current_snapshot_id();
        let mut checked = vec![current.id()];
        let added = table.snapshots.iter().rev();
        for snapshot in added.take_while(|s| self.added_snapshots.contains(&s.id)) {
            if Some(snapshot.id) != head {
                continue;
            }
            let written = snapshot.schema_id.and_then(|id| table.schema(id));
            if let Some(written) = written.filter(|schema| !checked.contains(&schema.id())) {
                checked.push(written.id());
                let read = check_readable(written, current, table.format_version);
                read.or_else(|reason| refused("add-snapshot", reason))?;
            }
            if !snapshot.has_earlier_files() {
                return Ok(());
            }
            head = snapshot.parent_id;
        }
        match (self.base, head) {
            (Some(base), Some(head)) => self.check_earlier_rows(base, head, current),
            _ => Ok(()),
        }
    }

    /// The same for rows from before the commit, in snapshot `head`. Rows that a concurrent writer is about to add with
    /// the old schema don't count: a column with a mistaken type can be corrected until it has values.
    fn check_earlier_rows(
        &self,
        base: &TableMetadata,
        head: i64,
        current: &Schema,
    ) -> Result<(), Error> {
        let before = base.current_schema();
        let version = self.table.format_version;
        let is_schema_changed = before.id() != current.id();
        if !is_schema_changed && base.current_snapshot_id() == Some(head) {
            return Ok(());
        }
        let Some(rows) = base.snapshot(head).filter(|s| s.has_files()) else {
            return Ok(());
        };
        let schema_of = |rows: &Snapshot| {
            let schema = rows.schema_id.and_then(|id| base.schema(id));
            schema.unwrap_or(before)
        };
        let rows_before = base.current_snapshot().map(schema_of);
        let read_before = rows_before.map(|written| check_readable(written, before, version));
        if matches!(read_before, Some(Err(_))) {
            return Ok(());
        }
        let written = schema_of(rows);
        if let Err(reason) = check_readable(written, current, version) {
            if is_schema_changed {
                return refused("set-current-schema", reason);
            }
            let id = written.id();
            let remedy = format!("make schema {id} current in the same commit");
            return refused("set-snapshot-ref", format!("{reason}; {remedy}"));
        }
        check_partitions(base, current)
    }
}

/// When a date is promoted to a timestamp, old files keep partition values that were computed from dates. Partition
/// fields that are added in this commit or later are computed from timestamps.
fn check_partitions(base: &TableMetadata, current: &Schema) -> Result<(), Error> {
    let changed = dates_promoted_to_timestamps(base.current_schema(), current);
    let mut fields = base.specs.iter().flat_map(|s| s.fields());
    let other = fields.find(|field| {
        let transform = field.transform.to_ascii_lowercase();
        !SAME_FOR_TIMESTAMPS.contains(&transform.as_str())
            && field.source_ids.iter().any(|id| changed.contains(id))
    });
    match other {
        None => Ok(()),
        Some(field) => {
            let name = &field.name;
            let transform = &field.transform;
            let reason = format!(
                "partition field {name:?} applies {transform} to a date, which would give different values for a \
                 timestamp"
            );
            refused("set-current-schema", reason)
        }
    }
}
