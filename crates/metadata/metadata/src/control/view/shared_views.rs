//! Whether a shared Iceberg view is still what its row in the share was derived from.

use super::ControlView;
use crate::control::model::{SharedTable, TableSource};
use crate::control::read_error::ReadError;
use crate::control::replicated::WITHHELD_GENERATION;
use lakeport_proto::control::{EntryKind, EntryRow, WarehouseRow};
use uuid::Uuid;

/// Whether the columns and the row filter that a share has taken from a view may be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewState {
    /// They may, or the table is not shared through a view.
    Open,
    /// The view has a new metadata file, which may withhold more. New queries wait until the share
    /// has been compared with it.
    Outdated,
    /// The view's definition waits for the share's owner.
    Unapproved,
    /// The view was dropped or renamed. Another one may have its name.
    ViewGone,
    /// The same for its base table.
    TableGone,
}

impl ViewState {
    /// Whether nothing may be served, even through URLs and credentials that were issued before.
    pub fn is_closed(self) -> bool {
        !matches!(self, Self::Open | Self::Outdated)
    }
}

impl ControlView {
    /// The Iceberg view that has a name, with its warehouse.
    pub fn iceberg_view(
        &self,
        warehouse: &str,
        namespace: &[String],
        name: &str,
    ) -> Result<Option<(WarehouseRow, EntryRow)>, ReadError> {
        let Some(warehouse) = self.warehouse(warehouse)? else {
            return Ok(None);
        };
        let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
        let entry = self.entry(id, namespace, name)?;
        let entry = entry.filter(|entry| entry.kind() == EntryKind::EntryView);
        Ok(entry.map(|entry| (warehouse, entry)))
    }

    /// The state of the view through which a table is shared.
    pub fn view_state(&self, table: &SharedTable) -> Result<ViewState, ReadError> {
        let (Some(shared), TableSource::Uniform(base)) = (&table.options.view, &table.source)
        else {
            return Ok(ViewState::Open);
        };
        let found = self.iceberg_view(&base.warehouse, &shared.namespace, &shared.name)?;
        let Some((_, entry)) = found.filter(|(_, entry)| entry.uuid == shared.uuid) else {
            return Ok(ViewState::ViewGone);
        };
        // A replica got it before its data. Following the view would give it a generation that is served.
        if table.generation == WITHHELD_GENERATION {
            return Ok(ViewState::Unapproved);
        }
        if entry.facts.is_none_or(|facts| facts.metadata_location != shared.metadata_location) {
            return Ok(ViewState::Outdated);
        }
        if shared.closed {
            return Ok(ViewState::Unapproved);
        }
        let has_name = self.shared_entry(base)?.is_some_and(|(_, entry)| {
            entry.levels == shared.table_namespace && entry.name == shared.table
        });
        Ok(if has_name { ViewState::Open } else { ViewState::TableGone })
    }
}
