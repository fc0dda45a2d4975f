//! Pins a share that is delayed, or follows a branch or tag, at the versions that its recipients have.

use super::Edit;
use crate::error::{AdminError, of_storage};
use lakeport_metadata::control::{Publishing, SharedTable, TableSource};
use lakeport_proto::control::PublishedVersion;
use lakeport_table_read::Error as TableError;
use lakeport_table_store::CatalogTable;
use lakeport_types::{ErrorClass, HasClass};

impl Edit<'_> {
    /// Whether it pins a share that holds commits back already.
    pub(super) fn freezes(&self) -> bool {
        let is_held = self.existing.as_ref().is_some_and(|s| s.publishing != Publishing::Immediate);
        self.pins() && is_held
    }

    /// A table of which recipients have no version stays hidden.
    pub(super) async fn freeze(&mut self) -> Result<(), AdminError> {
        for table in self.view.tables(self.id, None, usize::MAX)? {
            if self.view.lost_bucket(&table)?.is_some() {
                continue;
            }
            let key = table.id.simple().to_string();
            if matches!(table.publishing, Publishing::Delayed(_)) {
                self.command.seen_until_ms.insert(key.clone(), table.timeline.visible_until_ms);
            }
            let mut pin = match self.pin_of(&table).await {
                Ok(Some(pin)) => pin,
                Ok(None) | Err(TableError::NotPublished { .. }) => continue,
                // A damaged table must not keep its owner from stopping the others.
                Err(error)
                    if matches!(error.class(), ErrorClass::InvalidInput | ErrorClass::NotFound) =>
                {
                    continue;
                }
                Err(error) => {
                    let about = format!("table '{}.{}'", table.schema, table.name);
                    return Err(of_storage(error).about(&about));
                }
            };
            if pin.is_reference {
                pin.files_order = self
                    .admin
                    .sharing
                    .history
                    .retention
                    .order_to_pin(self.view, table.source.bucket())
                    .await
                    .map_err(of_storage)?;
            }
            self.command.visible.insert(key.clone(), pin.version);
            self.command.frozen.insert(key, pin);
        }
        Ok(())
    }

    async fn pin_of(&self, table: &SharedTable) -> Result<Option<PublishedVersion>, TableError> {
        let sharing = &self.admin.sharing;
        let Some(head) = sharing.history.versions.head(self.view, table).await? else {
            return Ok(None);
        };
        let mut pin = head.pin();
        if let TableSource::Uniform(source) = &table.source {
            let Some(found) = CatalogTable::find_published(self.view, source)? else {
                return Ok(None);
            };
            pin.state = Some(found.with_head(Some(&head)).row_to_pin(head.version)?);
        } else if pin.table_id.is_empty() {
            pin.table_id = sharing.validator.identify(&table.source, &table.options).await?.0;
        }
        Ok(Some(pin))
    }
}
