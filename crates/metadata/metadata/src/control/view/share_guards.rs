//! Whether a shared table or volume is still what its owner shared, and whether a folder would open what a share withholds.

use super::{ControlView, TABLE_KINDS};
use crate::control::model::{
    Bucket, CatalogName, SharedTable, SharedTableRef, TableSource, Volume,
};
use crate::control::read_error::ReadError;
use crate::control::table_locations::TableLocations;
use lakeport_proto::control::{EntryKind, EntryRow, WarehouseRow};
use lakeport_types::TimestampMs;
use uuid::Uuid;

/// Whether a bucket was created after a row that records no bucket id.
fn is_later(bucket: &Bucket, added: TimestampMs, generation: u64) -> bool {
    // Committed time stands still while the clock is behind it.
    (bucket.created, bucket.revision) > (added, generation)
}

/// Whether one of two folders (`s3://BUCKET/PREFIX`) is the other, or lies in it.
pub fn folders_overlap(a: &str, b: &str) -> bool {
    folder_contains(a, b) || folder_contains(b, a)
}

/// Whether the folder `inner` is the folder `outer`, or lies in it.
pub fn folder_contains(outer: &str, inner: &str) -> bool {
    let rest = inner.strip_prefix(outer.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl ControlView {
    /// The name of a bucket of a shared table that was deleted since the table was shared. A later bucket of that name may
    /// have another owner, so nothing of the table may be served.
    pub fn lost_bucket(&self, table: &SharedTable) -> Result<Option<String>, ReadError> {
        for bound in &table.buckets {
            let bucket = self.bucket(&bound.name)?;
            if bucket.is_none_or(|bucket| bucket.id.0 != bound.bucket_id) {
                return Ok(Some(bound.name.clone()));
            }
        }
        let own = table.source.bucket();
        if table.buckets.iter().any(|bound| bound.name == own) {
            return Ok(None);
        }
        let later = self.bucket(own)?;
        let later = later.filter(|bucket| is_later(bucket, table.added, table.generation));
        Ok(later.map(|bucket| bucket.name))
    }

    /// Whether a Delta table was shared as an entry of the catalog that has been dropped since. Its files may still be
    /// there, but nothing of it may be served.
    pub fn has_lost_entry(&self, table: &TableSource) -> Result<bool, ReadError> {
        Ok(table.delta_entry().is_some() && self.entry_behind(table)?.is_none())
    }

    /// The entry of the catalog behind a shared table of either format, with its warehouse. For a Delta table that is
    /// shared by location, this is the entry that is registered there now.
    pub fn entry_behind(
        &self,
        table: &TableSource,
    ) -> Result<Option<(WarehouseRow, EntryRow)>, ReadError> {
        let found = match table {
            TableSource::Uniform(source) => return self.shared_entry(source),
            TableSource::Delta { entry: None, .. } => {
                self.delta_entry_at(&table.folder().unwrap_or_default())?
            }
            TableSource::Delta { entry: Some(entry), .. } => {
                let Some(warehouse) = self.warehouse(&entry.warehouse)? else {
                    return Ok(None);
                };
                let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
                self.entry_by_uuid(id, entry.uuid)?.map(|row| (warehouse, row))
            }
        };
        Ok(found.filter(|(_, row)| {
            row.kind() == EntryKind::EntryDelta
                && row.facts.as_ref().map(|facts| &facts.location) == table.folder().as_ref()
        }))
    }

    /// The table of either format that has a name now.
    pub fn table_named(&self, name: CatalogName<'_>) -> Result<Option<EntryRow>, ReadError> {
        let Some(warehouse) = self.warehouse(name.warehouse)? else {
            return Ok(None);
        };
        let bucket = self.bucket(name.warehouse)?;
        if bucket.is_none_or(|bucket| bucket.id.0 != warehouse.bucket_id) {
            return Ok(None);
        }
        let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
        let entry = self.entry(id, name.namespace, name.table)?;
        Ok(entry.filter(|entry| TABLE_KINDS.contains(&entry.kind())))
    }

    /// Whether the bucket of a volume was deleted since it was shared.
    pub fn has_lost_bucket(&self, volume: &Volume) -> Result<bool, ReadError> {
        let bucket = self.bucket(&volume.bucket)?;
        Ok(bucket.is_none_or(|bucket| match volume.bucket_id {
            0 => is_later(&bucket, volume.added, volume.generation),
            id => bucket.id.0 != id,
        }))
    }

    /// Whether a share has the table or volume with this id and generation, in the buckets that it was shared from.
    pub fn is_shared(&self, share: Uuid, id: Uuid, generation: u64) -> Result<bool, ReadError> {
        if self.is_ahead_of_data(generation) {
            return Ok(false);
        }
        let is_meant = |table_ref: &SharedTableRef| {
            (table_ref.share, table_ref.generation) == (share, generation)
        };
        if let Some(table_ref) = self.table_by_id(id)?.filter(is_meant)
            && let Some(table) = self.table(share, &table_ref.schema, &table_ref.name)?
        {
            return Ok(self.lost_bucket(&table)?.is_none()
                && !self.has_lost_entry(&table.source)?
                && !self.view_state(&table)?.is_closed());
        }
        if let Some(table_ref) = self.volume_by_id(id)?.filter(is_meant)
            && let Some(volume) = self.volume(share, &table_ref.schema, &table_ref.name)?
        {
            return Ok(!self.has_lost_bucket(&volume)?);
        }
        Ok(false)
    }

    /// The table of the same format that has taken the name in the catalog under which a table was shared.
    pub fn successor(&self, shared: &TableSource) -> Result<Option<EntryRow>, ReadError> {
        let named = shared.catalog_name().map(|name| self.table_named(name)).transpose()?;
        let is_alike = |row: &EntryRow| (row.kind() == EntryKind::EntryDelta) == shared.is_delta();
        let Some(named) = named.flatten().filter(is_alike) else {
            return Ok(None);
        };
        let own = self.entry_behind(shared)?;
        let is_other = own.is_none_or(|(_, own)| own.uuid != named.uuid);
        Ok(is_other.then_some(named))
    }

    /// The folders (`s3://BUCKET/PREFIX`) in which a shared table may have files. A dropped Iceberg table has none.
    pub fn folders_of(&self, table: &SharedTable) -> Result<Vec<String>, ReadError> {
        let mut folders = table.options.allowed_locations.clone();
        match &table.source {
            TableSource::Delta { bucket, location, .. } => {
                folders.insert(0, format!("s3://{bucket}/{location}"));
            }
            TableSource::Uniform(source) => {
                if let Some((_, entry)) = self.shared_entry(source)? {
                    let locations = TableLocations::of(&entry);
                    let bucket = locations.bucket();
                    let keys = locations.iter();
                    folders.extend(keys.map(|(key, _)| format!("s3://{bucket}/{key}")));
                }
            }
        }
        Ok(folders)
    }

    /// A filtered table of a share whose own files credentials for these folders would open.
    pub fn filtered_table_in(
        &self,
        share: Uuid,
        opened: &[String],
    ) -> Result<Option<SharedTable>, ReadError> {
        let tables = self.tables(share, None, usize::MAX)?;
        for table in tables.into_iter().filter(|t| t.is_filtered() || t.is_held_back()) {
            let is_opened = |own: &String| opened.iter().any(|one| folders_overlap(one, own));
            if self.folders_of(&table)?.iter().any(is_opened) && self.lost_bucket(&table)?.is_none()
            {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_overlap_by_whole_segments() {
        for (a, b, expected) in [
            ("s3://lake/", "s3://lake/a/b", true),
            ("s3://lake", "s3://lake/", true),
            ("s3://lake/a/", "s3://lake/a", true),
            ("s3://lake/a", "s3://lake/ab", false),
            ("s3://lake", "s3://lake2/a", false),
        ] {
            assert_eq!(folders_overlap(a, b), expected, "{a} {b}");
            assert_eq!(folders_overlap(b, a), expected, "{b} {a}");
        }
    }
}
