//! Restores the catalog entry of an Iceberg table or view.

use super::Tables;
use super::shares::Restored;
use lakeport_metadata::control::past_catalog::PastEntry;
use lakeport_table_write::restore::{Failure, PastTable, Step};

pub(super) const IMMOVABLE: &str =
    "Iceberg metadata has absolute paths, so its tables can be restored only where they were";

impl Tables<'_> {
    pub(super) async fn restore_iceberg(
        &self,
        name: &str,
        warehouse: &str,
        entry: &PastEntry,
    ) -> Result<Option<(Step, String)>, Failure> {
        let catalog = self.run.node.catalog.get().ok_or("this node has no catalog")?;
        let later = PastTable { row: entry.row.clone(), until_ms: entry.until_ms };
        let past = catalog.rewind(self, later.clone()).await?;
        let step = catalog.plan(self, warehouse, &past.row).await?;
        if !self.may(name, step)? {
            return Ok(None);
        }
        let restored = Restored::Iceberg { past: &past, later: &later };
        self.check_shares(restored, step).await?;
        catalog.require_files(self, &past.row).await?;
        if step != Step::Nothing && !self.run.spec.dry_run {
            catalog.restore(self, warehouse, &past.row, step, &self.run.owner).await?;
        }
        self.resume_shares(restored, step).await?;
        let snapshot = past.row.facts.and_then(|facts| facts.current_snapshot_id);
        let to =
            snapshot.map_or("its state of that time".to_owned(), |id| format!("snapshot {id}"));
        Ok(Some((step, to)))
    }
}
