use super::ControlView;
use crate::control::grants::{self, Granted};
use crate::control::keys as key;
use crate::control::limits::ONCE_KEPT_MS;
use crate::control::locations::{self, DeltaId};
use crate::control::model::{IcebergSource, Publishing, SharedTable, TableSource};
use crate::control::read_error::ReadError;
use crate::control::rows::{corrupt, decode, lookup, lookup_uuid, scan};
use crate::control::table_locations::{AddedLocation, LocationKind, TableLocations};
use lakeport_proto::control::{
    DeltaVersionRow, DroppedTableRow, EntryKind, EntryRow, NamespaceRow, OnceRow, TableGrant,
    WarehouseRow,
};
use lakeport_types::BucketId;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The kinds of entry, which share one space of names.
pub(crate) const ENTRY_KINDS: [EntryKind; 3] =
    [EntryKind::EntryTable, EntryKind::EntryView, EntryKind::EntryDelta];

/// The kinds of entry that are tables.
pub const TABLE_KINDS: [EntryKind; 2] = [EntryKind::EntryTable, EntryKind::EntryDelta];

impl ControlView {
    /// A warehouse by its name. Its bucket is the one with the row's id, not one that has its name
    /// since.
    pub fn warehouse(&self, name: &str) -> Result<Option<WarehouseRow>, ReadError> {
        let name_key = key::name(key::WAREHOUSE_NAME, name);
        match lookup_uuid(self.rows(), "warehouse name", &name_key)? {
            Some(id) => {
                let row = self.warehouse_by_id(id)?;
                row.map(Some).ok_or_else(|| corrupt("warehouse name", &name_key))
            }
            None => Ok(None),
        }
    }

    pub fn warehouse_by_id(&self, id: Uuid) -> Result<Option<WarehouseRow>, ReadError> {
        self.get::<WarehouseRow, _>("warehouse", &key::uuid(key::WAREHOUSE, id))
    }

    /// Warehouses in name order, from behind the name `after`.
    pub fn warehouses(
        &self,
        after: Option<&str>,
        n_max: usize,
    ) -> Result<Vec<WarehouseRow>, ReadError> {
        let prefix = key::single(key::WAREHOUSE_NAME);
        let mut warehouses = Vec::new();
        for (name_key, value) in scan(self.rows(), &prefix, after.map(str::as_bytes), n_max)? {
            let bad = || corrupt("warehouse name", &name_key);
            let id = Uuid::from_slice(&value).map_err(|_| bad())?;
            warehouses.push(self.warehouse_by_id(id)?.ok_or_else(bad)?);
        }
        Ok(warehouses)
    }

    /// A namespace by its levels, from the outermost one.
    pub fn namespace(
        &self,
        warehouse: Uuid,
        levels: &[String],
    ) -> Result<Option<NamespaceRow>, ReadError> {
        self.get::<NamespaceRow, _>("namespace", &key::namespace(warehouse, levels))
    }

    /// Namespaces directly in `parent` (no levels: those of the warehouse itself) in name order,
    /// from behind the one whose last level is `after`. Whether there is such a parent is not asked.
    pub fn namespaces(
        &self,
        warehouse: Uuid,
        parent: &[String],
        after: Option<&str>,
        n_max: usize,
    ) -> Result<Vec<NamespaceRow>, ReadError> {
        let prefix = key::namespaces_in(warehouse, parent);
        self.list::<NamespaceRow, _>("namespace", &prefix, after.map(str::as_bytes), n_max)
    }

    /// The Iceberg table, view or Delta table with this name.
    pub fn entry(
        &self,
        warehouse: Uuid,
        levels: &[String],
        name: &str,
    ) -> Result<Option<EntryRow>, ReadError> {
        for kind in ENTRY_KINDS {
            let entry_key = key::entry(warehouse, levels, kind, name);
            if let Some(row) = self.get::<EntryRow, _>("entry", &entry_key)? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// A table or view by its uuid, whatever it is called now.
    pub fn entry_by_uuid(
        &self,
        warehouse: Uuid,
        uuid: Uuid,
    ) -> Result<Option<EntryRow>, ReadError> {
        let uuid_key = key::uuid_pair(key::ENTRY_UUID, warehouse, uuid);
        let Some(suffix) = self.rows().get(&uuid_key)? else {
            return Ok(None);
        };
        let row = self.get::<EntryRow, _>("entry", &key::entry_with_suffix(warehouse, &suffix))?;
        row.map(Some).ok_or_else(|| corrupt("uuid of an entry", &uuid_key))
    }

    /// The table behind a shared one, with its warehouse. `None` when it was removed, be there another one of its
    /// name or not, and when the warehouse's bucket was deleted and another one made.
    pub fn shared_entry(
        &self,
        shared: &IcebergSource,
    ) -> Result<Option<(WarehouseRow, EntryRow)>, ReadError> {
        let Some(warehouse) = self.warehouse(&shared.warehouse)? else {
            return Ok(None);
        };
        let bucket = self.bucket(&shared.warehouse)?;
        if bucket.is_none_or(|bucket| bucket.id != BucketId(warehouse.bucket_id)) {
            return Ok(None);
        }
        let bad = |_| corrupt("warehouse", &warehouse.warehouse_id);
        let id = Uuid::from_slice(&warehouse.warehouse_id).map_err(bad)?;
        let entry = match shared.uuid {
            Some(uuid) => self.entry_by_uuid(id, uuid)?,
            None => self.entry(id, &shared.namespace, &shared.table)?,
        };
        let entry = entry.filter(|entry| entry.kind() == EntryKind::EntryTable);
        // Whoever creates a table chooses its UUID, which may be that of a dropped table that was shared.
        let is_meant = |entry: &EntryRow| {
            shared.uuid.is_none() || entry.created_revision <= shared.shared_revision
        };
        let entry = entry.filter(is_meant);
        Ok(entry.map(|entry| (warehouse, entry)))
    }

    /// A table that was dropped without a purge while a pinned or delayed share had it, with its last versions.
    pub fn dropped_entry(
        &self,
        shared: &IcebergSource,
    ) -> Result<Option<(WarehouseRow, EntryRow, Vec<DeltaVersionRow>)>, ReadError> {
        let (Some(uuid), Some(warehouse)) = (shared.uuid, self.warehouse(&shared.warehouse)?)
        else {
            return Ok(None);
        };
        let row_key = key::dropped_table(&shared.warehouse, uuid);
        let row: Option<DroppedTableRow> = lookup(self.rows(), "dropped table", &row_key)?;
        let Some(DroppedTableRow { entry: Some(mut entry), versions, .. }) = row else {
            return Ok(None);
        };
        let bucket = self.bucket(&shared.warehouse)?;
        let is_meant = entry.created_revision <= shared.shared_revision
            && bucket.is_some_and(|bucket| bucket.id == BucketId(warehouse.bucket_id));
        entry.first_delta_version = (entry.delta_version + 1).saturating_sub(versions.len() as u64);
        Ok(is_meant.then_some((warehouse, entry, versions)))
    }

    /// [`Self::shared_entry`], or else [`Self::dropped_entry`].
    pub fn published_entry(
        &self,
        shared: &IcebergSource,
    ) -> Result<Option<(WarehouseRow, EntryRow)>, ReadError> {
        match self.shared_entry(shared)? {
            None => Ok(self.dropped_entry(shared)?.map(|(warehouse, entry, _)| (warehouse, entry))),
            found => Ok(found),
        }
    }

    /// The Iceberg table that recipients read. Only a pinned or delayed one outlives its drop.
    pub fn entry_for_recipients(
        &self,
        table: &SharedTable,
    ) -> Result<Option<(WarehouseRow, EntryRow)>, ReadError> {
        let TableSource::Uniform(source) = &table.source else {
            return Ok(None);
        };
        match table.publishing {
            Publishing::Manual | Publishing::Delayed(_) => self.published_entry(source),
            Publishing::Immediate | Publishing::Reference(_) => self.shared_entry(source),
        }
    }

    /// The tables, or the views, directly in a namespace in name order, from behind the name `after`.
    /// Whether there is such a namespace is not asked.
    pub fn entries(
        &self,
        warehouse: Uuid,
        levels: &[String],
        kind: EntryKind,
        after: Option<&str>,
        n_max: usize,
    ) -> Result<Vec<EntryRow>, ReadError> {
        let prefix = key::entries_in(warehouse, levels, kind);
        self.list::<EntryRow, _>("entry", &prefix, after.map(str::as_bytes), n_max)
    }

    /// As [`Self::entries`], for several kinds together.
    pub fn entries_of_kinds(
        &self,
        warehouse: Uuid,
        levels: &[String],
        kinds: &[EntryKind],
        after: Option<&str>,
        n_max: usize,
    ) -> Result<Vec<EntryRow>, ReadError> {
        let mut rows = Vec::new();
        for kind in kinds {
            rows.extend(self.entries(warehouse, levels, *kind, after, n_max)?);
        }
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        rows.truncate(n_max);
        Ok(rows)
    }

    /// The Delta table whose location is or holds this path (`s3://…`), with its warehouse.
    pub fn delta_entry_at(
        &self,
        path: &str,
    ) -> Result<Option<(WarehouseRow, EntryRow)>, ReadError> {
        match locations::delta_around(self.rows(), path)? {
            Some(id) => self.delta_entry(id),
            None => Ok(None),
        }
    }

    /// The Delta tables at or inside a location (`s3://…`), at most `n_max`, with their warehouses.
    pub fn delta_entries_within(
        &self,
        location: &str,
        n_max: usize,
    ) -> Result<Vec<(WarehouseRow, EntryRow)>, ReadError> {
        let ids = locations::delta_within(self.rows(), location, n_max)?;
        ids.into_iter().filter_map(|id| self.delta_entry(id).transpose()).collect()
    }

    /// Returns `None` on a replica that has the table's bucket without its warehouse.
    fn delta_entry(&self, id: DeltaId) -> Result<Option<(WarehouseRow, EntryRow)>, ReadError> {
        Ok(self.warehouse_by_id(id.warehouse)?.zip(self.entry_by_uuid(id.warehouse, id.table)?))
    }

    /// Looks up the table or namespace of a grant. Returns `None` while the grant is without effect.
    pub fn granted(&self, grant: &TableGrant) -> Result<Option<Granted>, ReadError> {
        grants::resolve(self.rows(), grant)
    }

    /// The Iceberg table or view whose location is or holds this path (`s3://…`), compared by whole
    /// segments: `s3://lake/a` does not hold `s3://lake/ab`.
    pub fn entry_at(&self, warehouse: Uuid, path: &str) -> Result<Option<EntryRow>, ReadError> {
        match locations::around(self.rows(), warehouse, path)? {
            Some(uuid) => {
                let row = self.entry_by_uuid(warehouse, uuid)?;
                row.map(Some).ok_or_else(|| corrupt("location", &key::location(warehouse, path)))
            }
            None => Ok(None),
        }
    }

    /// Whether a table of either format or a view lies at this location (`s3://…`), in it or around it.
    pub fn is_taken(&self, warehouse: Uuid, location: &str) -> Result<bool, ReadError> {
        locations::is_taken(self.rows(), Some(warehouse), location)
    }

    /// The Iceberg tables and views with a location at or inside this one (`s3://…`), at most `n_max`.
    pub fn entries_within(
        &self,
        warehouse: Uuid,
        location: &str,
        n_max: usize,
    ) -> Result<Vec<EntryRow>, ReadError> {
        let mut entries = Vec::new();
        for uuid in locations::within(self.rows(), warehouse, location, n_max)? {
            let row = self.entry_by_uuid(warehouse, uuid)?;
            entries.push(row.ok_or_else(|| corrupt("location", uuid.as_bytes()))?);
        }
        Ok(entries)
    }

    /// The locations that any table of the warehouse has added at, inside or around this one (`s3://…`).
    pub fn added_locations_overlapping(
        &self,
        warehouse: Uuid,
        location: &str,
    ) -> Result<Vec<AddedLocation>, ReadError> {
        let location = location.strip_suffix('/').unwrap_or(location);
        let mut found = locations::added_around(self.rows(), warehouse, location)?;
        let within = key::added_within(warehouse, location);
        found.extend(locations::added(self.rows(), &within)?);
        Ok(found)
    }

    /// The tables that may read the object at `path` (`s3://…`) through an added location.
    pub fn tables_reading(&self, warehouse: Uuid, path: &str) -> Result<Vec<EntryRow>, ReadError> {
        let mut added = locations::added_around(self.rows(), warehouse, path)?;
        added.extend(locations::added(self.rows(), &key::added_at(warehouse, path))?);
        let mut tables = Vec::new();
        for uuid in added.iter().map(|added| added.table).collect::<BTreeSet<_>>() {
            let row = self.entry_by_uuid(warehouse, uuid)?;
            let row = row.ok_or_else(|| corrupt("added location", uuid.as_bytes()))?;
            if self.may_read(warehouse, &row, path)? {
                tables.push(row);
            }
        }
        Ok(tables)
    }

    /// Whether the object at `path` (`s3://…`) is in one of a table's locations. A location that was added around
    /// another table does not include that table's files: it may have been created there later.
    pub fn may_read(
        &self,
        warehouse: Uuid,
        table: &EntryRow,
        path: &str,
    ) -> Result<bool, ReadError> {
        let locations = TableLocations::of(table);
        let Some(key) = locations.in_bucket(path) else {
            return Ok(false);
        };
        if locations.kind_of(key) != Some(LocationKind::Added) {
            return Ok(locations.kind_of(key).is_some());
        }
        let Some(owner) = self.entry_at(warehouse, path)? else {
            return Ok(true);
        };
        let owner = TableLocations::of(&owner);
        let mut added = locations.holding(key);
        Ok(added.any(|added| owner.owns_folder(added)))
    }

    /// What a table was at a version that recipients of a share were told of; `None` when there was
    /// no such version, or when it is no longer kept: [`EntryRow::delta_version`] is the last one
    /// given out.
    pub fn delta_version(
        &self,
        warehouse: Uuid,
        uuid: Uuid,
        version: u64,
    ) -> Result<Option<DeltaVersionRow>, ReadError> {
        let version_key = key::delta_version(warehouse, uuid, version);
        self.get::<DeltaVersionRow, _>("table version", &version_key)
    }

    /// The versions that are kept of a table with their numbers, in order, `from` and later ones.
    /// Between the first and the last none is missing.
    pub fn delta_versions(
        &self,
        warehouse: Uuid,
        uuid: Uuid,
        from: u64,
        n_max: usize,
    ) -> Result<Vec<(u64, DeltaVersionRow)>, ReadError> {
        let prefix = key::uuid_pair(key::DELTA_VERSION, warehouse, uuid);
        let before = from.checked_sub(1).map(u64::to_be_bytes);
        let before = before.as_ref().map(<[u8; 8]>::as_slice);
        let mut versions = Vec::new();
        for (version_key, value) in scan(self.rows(), &prefix, before, n_max)? {
            let number = key::last_number(&version_key);
            let number = number.ok_or_else(|| corrupt("table version", &version_key))?;
            versions.push((number, decode("table version", &version_key, value)?));
        }
        Ok(versions)
    }

    /// What a request with this idempotency key was answered, as long as that is kept. `None` is no
    /// proof that the request came to nothing: it may still be on its way. To propose it again with
    /// the same key tells for sure. `warehouse` is nil for requests that make or remove one.
    pub fn once(
        &self,
        warehouse: Uuid,
        principal: &str,
        key: Uuid,
    ) -> Result<Option<OnceRow>, ReadError> {
        let row = self.get::<OnceRow, OnceRow>("answer", &key::once(warehouse, principal, key))?;
        let now_ms = self.committed_time().0;
        Ok(row.filter(|row| now_ms < row.done_ms.saturating_add(ONCE_KEPT_MS)))
    }
}
