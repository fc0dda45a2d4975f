//! Finds the data files of an Iceberg snapshot that hold dropped columns, by their Parquet schemas.

use super::inventory::{DataManifests, FileGroup, paths_where};
use super::state::IcebergSnapshot;
use crate::dropped::{CurrentColumns, LeafUse, Suspects};
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::SNAPSHOT_DEADLINE;
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use lakeport_iceberg_format::TableMetadata;
use std::collections::HashSet;
use std::sync::Arc;

/// Whether files are partitioned by a column that is not among `ids`. Their paths then show its values.
fn has_dropped_partition(table: &TableMetadata, ids: &HashSet<i32>, group: &FileGroup) -> bool {
    let specs = table.partition_specs().iter().filter(|spec| spec.id() == group.spec_id);
    let fields = specs.flat_map(|spec| spec.fields()).filter(|field| &*field.transform != "void");
    fields.flat_map(|field| &field.source_ids).any(|id| !ids.contains(id))
}

impl TableReader {
    pub(crate) async fn suspects_in_manifests(
        &self,
        snapshot: &TableSnapshot,
        iceberg: &Arc<IcebergSnapshot>,
    ) -> Result<(CurrentColumns, Suspects), Error> {
        let table = Arc::clone(&iceberg.facts.table);
        let schema = iceberg.facts.schema()?;
        let columns = CurrentColumns::of_iceberg(&table, schema)?;
        let ids: HashSet<i32> = schema.columns().iter().map(|column| column.id).collect();
        let has_all_ids = i32::try_from(ids.len()) == Ok(table.last_column_id());
        if has_all_ids && iceberg.fallbacks.mapping.is_none() {
            return Ok((columns, Suspects::None));
        }
        let files = self.files_in(snapshot.table.clone());
        let caches = Arc::clone(&self.deletes);
        let iceberg = Arc::clone(iceberg);
        let find = move |cancel: &Cancel| {
            let manifests =
                DataManifests { own: &iceberg.manifests, other: &iceberg.other_manifests };
            let files = iceberg.cached(&files).until(cancel);
            let has_dropped = |group: &FileGroup| {
                let leaves = columns.leaves(&group.schema.fields)?;
                Ok(leaves.iter().any(|leaf| *leaf != LeafUse::Kept)
                    || has_dropped_partition(&table, &ids, group))
            };
            let caches = &caches.inventories;
            let check = &iceberg.fallbacks.partition_check;
            let found =
                paths_where(&files, manifests, caches, check, &iceberg.remedies, &has_dropped);
            let suspects = match found {
                Ok(paths) if paths.is_empty() => Suspects::None,
                Ok(paths) => Suspects::Paths(Arc::new(paths)),
                // The files have too many schemas, or need too many footers, to be grouped.
                Err(Error::NoCommonLayout { .. }) => Suspects::All,
                Err(error) => return Err(error),
            };
            Ok((columns, suspects))
        };
        self.pool.run(SNAPSHOT_DEADLINE, find).await
    }
}
