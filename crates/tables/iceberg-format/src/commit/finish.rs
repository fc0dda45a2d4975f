use super::draft::{Draft, refused};
use super::metadata_log::update_metadata_log;
use super::snapshots::stale;
use super::{Change, CommitContext, Committed, check_encryption};
use crate::error::Error;
use crate::partition::PartitionSpec;
use crate::refs::MAIN;
use crate::sinks::check_retention;
use crate::sort::SortOrder;
use crate::table::{TableMetadata, without_trailing_slash};

impl Draft<'_> {
    /// Validates the draft, and updates the snapshot log and the metadata log.
    pub(super) fn finish(mut self, context: &CommitContext<'_>) -> Result<Committed, Error> {
        self.fill_in_new_table(context)?;
        self.drop_removed_snapshots()?;
        self.check_removed_are_unused()?;
        self.check_rows()?;
        let table = &mut self.table;
        if self.base.is_some_and(|base| base == table) {
            return Ok(Committed::Unchanged);
        }
        table.check()?;
        check_retention(table, self.base)?;
        let versions = |t: &TableMetadata| {
            let ids = (t.current_schema_id, t.default_spec_id);
            (ids, t.default_sort_order_id)
        };
        if self.base.map(versions) != Some(versions(table)) {
            table.check_versions()?;
        }
        // The clock may go back; `last-updated-ms` must not.
        table.last_updated_ms = self.now_ms.max(table.last_updated_ms);
        let mut expired_metadata_files = Vec::new();
        if let (Some(base), Some(file)) = (self.base, context.metadata_location) {
            expired_metadata_files = update_metadata_log(table, base.last_updated_ms, file);
        }
        let base_snapshot = self.base.and_then(TableMetadata::current_snapshot_id);
        let base_schema = self.base.map(|b| b.current_schema_id);
        let json = table.to_json_after(self.base)?;
        Ok(Committed::Changed(Box::new(Change {
            json,
            is_data_changed: table.current_snapshot_id() != base_snapshot,
            is_schema_changed: Some(table.current_schema_id) != base_schema,
            metadata: self.table,
            expired_metadata_files,
        })))
    }

    /// Fills in what a create commit left out. Engines without partitioning or sorting may send no spec or sort order.
    fn fill_in_new_table(&mut self, context: &CommitContext<'_>) -> Result<(), Error> {
        let table = &mut self.table;
        table.uuid.get_or_insert(context.new_uuid);
        if self.base.is_some() {
            return Ok(());
        }
        if table.location.is_empty() {
            let Some(location) = context.new_location else {
                return Err(Error::invalid("updates", "a new table needs set-location"));
            };
            without_trailing_slash(location).clone_into(&mut table.location);
        }
        if table.schemas.is_empty() {
            return Err(Error::invalid("updates", "a new table needs add-schema"));
        }
        if table.specs.is_empty() {
            table.specs.push(PartitionSpec::unpartitioned());
        }
        let id = table.default_sort_order_id;
        if id == 0 && table.sort_orders.iter().all(|o| o.id() != 0) {
            table.sort_orders.push(SortOrder::unsorted());
        }
        check_encryption(&table.properties, table.format_version)
    }

    /// Drops removed snapshots with their statistics, branches and tags, and the part of the snapshot log that a gap
    /// would make wrong.
    fn drop_removed_snapshots(&mut self) -> Result<(), Error> {
        let table = &mut self.table;
        let positions = &self.snapshot_positions;
        let is_there = |id: i64| positions.contains_key(&id);
        if !self.removed_snapshots.is_empty() {
            if table.current_snapshot_id().is_some_and(|id| !is_there(id)) {
                // The table was rolled back to it after the client loaded the metadata, and would be left empty.
                let reason = format!("it removes the current snapshot of {MAIN}");
                return stale("remove-snapshots", reason);
            }
            let mut at = 0..;
            let mut is_kept = |id: i64| positions.get(&id).copied() == at.next();
            table.snapshots.retain(|s| is_kept(s.id));
            table.refs.retain(|_, r| is_there(r.snapshot_id));
            let removed = &self.removed_snapshots;
            let is_left = |id: i64| !removed.contains(&id) || is_there(id);
            table.statistics.retain(|s| is_left(s.snapshot_id));
            table.partition_statistics.retain(|s| is_left(s.snapshot_id));
            let log = &mut table.snapshot_log;
            if let Some(gap) = log.iter().rposition(|e| !is_there(e.snapshot_id)) {
                log.drain(..=gap);
            }
        }
        table.hide_expired_parents(is_there);
        // No reader saw an intermediate snapshot of this commit.
        let current = table.current_snapshot_id();
        self.new_heads.retain(|id| Some(*id) != current);
        if !self.new_heads.is_empty() {
            let log = &mut table.snapshot_log;
            log.retain(|e| !self.new_heads.contains(&e.snapshot_id));
        }
        Ok(())
    }

    fn check_removed_are_unused(&self) -> Result<(), Error> {
        let table = &self.table;
        let schemas = &self.removed_schemas;
        let used = table.snapshots.iter().filter_map(|s| s.schema_id);
        if let Some(id) = used.filter(|id| schemas.contains(id)).min() {
            let reason = format!("schema {id} is used by a snapshot");
            return refused("remove-schemas", reason);
        }
        let of_snapshots = table.snapshots.iter().filter_map(|s| s.key_id());
        let of_keys = table.encryption_keys.iter();
        let of_keys = of_keys.filter_map(|k| k.encrypted_by.as_deref());
        let mut used = of_snapshots.chain(of_keys);
        if let Some(id) = used.find(|id| self.removed_keys.contains(*id)) {
            let reason = format!("key {id:?} is used by a snapshot or another key");
            return refused("remove-encryption-key", reason);
        }
        Ok(())
    }
}
