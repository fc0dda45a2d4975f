//! Restores a Delta table of the catalog: its files, in whichever bucket, and then its entry.
//!
//! **Invariant:** an entry returns only to the table that it named, because its grants open whatever lies in its folder.

use super::{Tables, delta, entries};
use crate::restore::retrying;
use futures::FutureExt;
use lakeport_metadata::control::past_catalog::PastEntry;
use lakeport_metadata::control::{CatalogName, DELTA_ENTRIES};
use lakeport_table_write::restore::{Failure, Step};

type Done = Result<Option<(Step, String)>, Failure>;

impl Tables<'_> {
    pub(super) async fn restore_delta_entry(
        &self,
        name: &str,
        warehouse: &str,
        past: &PastEntry,
    ) -> Done {
        let run = self.run;
        let place = entries::place_of(&past.row);
        if place.bucket == self.area.from.bucket {
            return self.restore_log_and_entry(name, warehouse, past).await;
        }
        let area = retrying(|| run.open(place.clone(), place.clone()).boxed()).await?;
        run.copy_all(&area).boxed().await?;
        run.check_time(&area).await?;
        let tables = Tables::new(run, &area).await?;
        let done = tables.restore_log_and_entry(name, warehouse, past).await;
        tables.resume_folders().await?;
        done
    }

    async fn restore_log_and_entry(&self, name: &str, warehouse: &str, entry: &PastEntry) -> Done {
        let run = self.run;
        let past = &entry.row;
        let catalog = run.node.catalog.get().ok_or("this node has no catalog")?;
        let root = entries::place_of(past).prefix;
        let past_name = CatalogName { warehouse, namespace: &past.levels, table: &past.name };
        let location = past.facts.as_ref().map_or("", |facts| &facts.location);
        let live = run.node.view().await?.delta_entry_at(location)?;
        let live = live.map(|(_, row)| row).filter(|row| row.uuid == past.uuid);
        let planned = catalog.plan(self, warehouse, past).await.and_then(|step| {
            let is_allowed = self.may(name, step)?;
            if is_allowed && live.as_ref().is_none_or(|live| live.levels != past.levels) {
                self.check_entry_shares(past_name, entry, live.is_none())?;
            }
            Ok((step, is_allowed))
        });
        // A table that is named by its entry is restored with it or not at all. Otherwise its files are worth having alone.
        let planned = if run.spec.table.is_some() { Ok(planned?) } else { planned };
        if !delta::has_log(run, &self.area.source, &root).await? {
            return match planned? {
                (Step::Nothing, _) => Ok(None),
                _ => Err("its folder had no Delta log at that time; choose another time".into()),
            };
        }
        let log = self.restore_delta(name, &root, Some(past_name)).boxed().await?;
        let (step, is_allowed) = planned?;
        if step == Step::Nothing || !is_allowed || log.leaves_other_table() {
            return Ok(log.done());
        }
        if !run.node.view().await?.has_level(DELTA_ENTRIES)? {
            return Err(format!(
                "its files are restored, but its name needs feature level {DELTA_ENTRIES}; upgrade all nodes, and \
                 restore it again"
            )
            .into());
        }
        if !run.spec.dry_run {
            catalog.restore(self, warehouse, past, step, &run.owner).await?;
        }
        let what = match step {
            Step::RollBack => "has its earlier name and properties",
            Step::Replace => "is in the catalog again, and the table with its name is dropped",
            Step::Recreate | Step::Nothing => "is in the catalog again",
        };
        run.note(format!("Table '{name}' {what}."));
        Ok(log.done())
    }
}
