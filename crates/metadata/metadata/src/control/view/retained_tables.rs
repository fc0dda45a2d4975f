//! Dropped tables that can be undropped.

use super::ControlView;
use crate::control::keys as key;
use crate::control::read_error::ReadError;
use crate::control::rows::{lookup, scan_uuids};
use lakeport_proto::control::{DroppedTableRow, RetainedTableRow};
use uuid::Uuid;

impl ControlView {
    /// A dropped table that has not been released.
    pub fn retained_table(
        &self,
        warehouse: Uuid,
        table: Uuid,
    ) -> Result<Option<RetainedTableRow>, ReadError> {
        let row_key = key::uuid_pair(key::RETAINED_TABLE, warehouse, table);
        lookup(self.rows(), "dropped table", &row_key)
    }

    /// Those of a warehouse in the order of their UUIDs, from behind `after`.
    pub fn retained_tables(
        &self,
        warehouse: Uuid,
        after: Option<Uuid>,
        n_max: usize,
    ) -> Result<Vec<RetainedTableRow>, ReadError> {
        let prefix = key::uuid(key::RETAINED_TABLE, warehouse);
        let after = after.as_ref().map(|id| id.as_bytes().as_slice());
        self.list::<RetainedTableRow, _>("dropped table", &prefix, after, n_max)
    }

    /// One that had the object at `path` (`s3://…`) in any of its locations.
    pub fn retained_table_at(
        &self,
        warehouse: Uuid,
        path: &str,
    ) -> Result<Option<RetainedTableRow>, ReadError> {
        if self.counters().n_retained_tables == 0 {
            return Ok(None);
        }
        let folders = path.match_indices('/').map(|(end, _)| &path[..end]);
        // The first two slashes are those of `s3://`.
        for location in folders.skip(2).chain([path]) {
            let prefix = key::retained_at(warehouse, location);
            let found = scan_uuids(self.rows(), "dropped location", &prefix, None, 1)?;
            if let Some(table) = found.first() {
                return self.retained_table(warehouse, *table);
            }
        }
        Ok(None)
    }

    /// The record of a table's last drop from the warehouse of this name, unless it is back or forgotten.
    pub fn last_drop(
        &self,
        warehouse: &str,
        table: Uuid,
    ) -> Result<Option<DroppedTableRow>, ReadError> {
        lookup(self.rows(), "dropped table", &key::dropped_table(warehouse, table))
    }
}
