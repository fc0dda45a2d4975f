use super::CommitContext;
use crate::error::Error;
use crate::table::{FORMAT_VERSION_DEFAULT, TableMetadata, check_format_version};
use crate::update::TableUpdate;
use std::collections::{HashMap, HashSet};

/// Table metadata between two updates of a commit. It need not be valid before the last one.
pub(super) struct Draft<'a> {
    pub(super) base: Option<&'a TableMetadata>,
    pub(super) table: TableMetadata,
    pub(super) now_ms: i64,
    pub(super) last_added: LastAdded,
    pub(super) next_ids: NextIds,
    /// From the client's id of a schema in this commit to the assigned one: a concurrent commit may have taken the id.
    pub(super) schema_ids: HashMap<i32, i32>,
    /// Positions of the snapshots that are not removed. The others are dropped at the end, so that ten thousand single
    /// removals don't shift the list ten thousand times.
    pub(super) snapshot_positions: HashMap<i64, usize>,
    pub(super) added_snapshots: HashSet<i64>,
    pub(super) removed_snapshots: HashSet<i64>,
    /// Snapshots of this commit that `main` has pointed to, even if only between two updates.
    pub(super) new_heads: HashSet<i64>,
    pub(super) removed_schemas: HashSet<i32>,
    pub(super) removed_keys: HashSet<Box<str>>,
}

/// What the id -1 refers to.
#[derive(Default)]
pub(super) struct LastAdded {
    pub(super) schema: Option<i32>,
    pub(super) spec: Option<i32>,
    pub(super) order: Option<i32>,
}

/// Ids only increase during a commit, so that an id that it removes is not reused.
pub(super) struct NextIds {
    pub(super) schema: i32,
    pub(super) spec: i32,
    pub(super) order: i32,
}

impl<'a> Draft<'a> {
    pub(super) fn of_existing(base: &'a TableMetadata, context: &CommitContext<'_>) -> Self {
        Self::new(Some(base), base.clone(), context)
    }

    /// Starts with nothing but the format version, which any of the updates may set.
    pub(super) fn of_new_table(
        updates: &[TableUpdate],
        context: &CommitContext<'_>,
    ) -> Result<Self, Error> {
        let version = updates.iter().find_map(|update| match update {
            TableUpdate::UpgradeFormatVersion(version) => Some(*version),
            _ => None,
        });
        let version = match version {
            Some(version) => check_format_version(version)?,
            None => FORMAT_VERSION_DEFAULT,
        };
        let mut table = TableMetadata::empty(version, context.new_uuid, context.now);
        table.uuid = None;
        Ok(Self::new(None, table, context))
    }

    fn new(
        base: Option<&'a TableMetadata>,
        table: TableMetadata,
        context: &CommitContext<'_>,
    ) -> Self {
        let next_ids = NextIds {
            schema: after(table.schemas.iter().map(|s| s.id())),
            spec: after(table.specs.iter().map(|s| s.id())),
            // Order id 0 is reserved for the unsorted order.
            order: after(table.sort_orders.iter().map(|s| s.id())).max(1),
        };
        let positions = table.snapshots.iter().enumerate();
        Self {
            now_ms: i64::try_from(context.now.0).unwrap_or(i64::MAX),
            last_added: LastAdded::default(),
            next_ids,
            schema_ids: HashMap::new(),
            snapshot_positions: positions.map(|(at, s)| (s.id, at)).collect(),
            added_snapshots: HashSet::new(),
            removed_snapshots: HashSet::new(),
            new_heads: HashSet::new(),
            removed_schemas: HashSet::new(),
            removed_keys: HashSet::new(),
            base,
            table,
        }
    }

    pub(super) fn apply(&mut self, update: &TableUpdate) -> Result<(), Error> {
        match update {
            TableUpdate::AssignUuid(uuid) => self.assign_uuid(*uuid),
            TableUpdate::UpgradeFormatVersion(version) => self.upgrade_format_version(*version),
            TableUpdate::AddSchema(schema) => self.add_schema(schema),
            TableUpdate::SetCurrentSchema(id) => self.set_current_schema(*id),
            TableUpdate::AddPartitionSpec(spec) => self.add_partition_spec(spec),
            TableUpdate::SetDefaultPartitionSpec(id) => self.set_default_partition_spec(*id),
            TableUpdate::AddSortOrder(order) => self.add_sort_order(order),
            TableUpdate::SetDefaultSortOrder(id) => self.set_default_sort_order(*id),
            TableUpdate::AddSnapshot(snapshot) => self.add_snapshot(snapshot),
            TableUpdate::SetSnapshotRef(name, target) => self.set_ref(name, target),
            TableUpdate::RemoveSnapshots(ids) => self.remove_snapshots(ids),
            TableUpdate::RemoveSnapshotRef(name) => self.remove_ref(name),
            TableUpdate::SetLocation(location) => self.set_location(location),
            TableUpdate::SetProperties(properties) => self.set_properties(properties),
            TableUpdate::RemoveProperties(names) => self.remove_properties(names),
            TableUpdate::SetStatistics(file) => self.set_statistics(file),
            TableUpdate::RemoveStatistics(id) => self.remove_statistics(*id),
            TableUpdate::SetPartitionStatistics(file) => self.set_partition_statistics(file),
            TableUpdate::RemovePartitionStatistics(id) => self.remove_partition_statistics(*id),
            TableUpdate::RemovePartitionSpecs(ids) => self.remove_partition_specs(ids),
            TableUpdate::RemoveSchemas(ids) => self.remove_schemas(ids),
            TableUpdate::AddEncryptionKey(key) => self.add_encryption_key(key),
            TableUpdate::RemoveEncryptionKey(id) => self.remove_encryption_key(id),
        }
    }
}

fn after(ids: impl Iterator<Item = i32>) -> i32 {
    ids.max().map_or(0, |id| id.saturating_add(1))
}

pub(super) fn refused<T>(action: &'static str, reason: impl Into<String>) -> Result<T, Error> {
    Err(Error::Refused { action, reason: reason.into() })
}
