//! Looks up shares, schemas and tables on behalf of a recipient.

use crate::client::Defects;
use crate::delta::{Audience, DeltaTable};
use crate::endpoint::Endpoint;
use crate::forms::FileForms;
use lakeport_catalog::extension::{CatalogRequest, Error, Kind, Warehouse, no_such_namespace};
use lakeport_gateway::{Principal, RecipientInfo, Resource};
use lakeport_metadata::control::{
    ControlView, Schema, Share, SharedTable, TableLocations, ViewState,
};
use lakeport_proto::control::EntryRow;
use lakeport_sharing_history::has_own_snapshots;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// A request for a view that has changed waits five seconds for its share to follow it.
const VIEW_CHECKS_MAX: usize = 50;
const VIEW_CHECK_EVERY: Duration = Duration::from_millis(100);

pub(crate) struct FoundTable {
    pub(crate) share: Uuid,
    /// The terms on which the table is shared.
    pub(crate) table: SharedTable,
    pub(crate) source: Source,
}

pub(crate) enum Source {
    Iceberg { warehouse: Warehouse, row: Box<EntryRow> },
    Delta(DeltaTable),
}

/// A recipient's request, with the endpoint that serves it.
pub(crate) struct ShareRequest {
    pub(crate) api: Arc<Endpoint>,
    pub(crate) http: CatalogRequest,
}

impl Deref for ShareRequest {
    type Target = CatalogRequest;

    fn deref(&self) -> &CatalogRequest {
        &self.http
    }
}

impl ShareRequest {
    pub(crate) fn recipient(&self) -> Result<&RecipientInfo, Error> {
        let Principal::Recipient(recipient) = &self.caller.principal else {
            let message = "a share can only be read with a recipient's bearer token";
            return Err(Error::new(Kind::Forbidden, message));
        };
        Ok(recipient)
    }

    /// Returns the forms in which the sender gets the files of an unrestricted table.
    pub(crate) fn forms(&self, view: &ControlView, found: &FoundTable) -> FileForms {
        FileForms {
            listings: Arc::clone(&self.api.listings),
            share: found.share,
            table: found.table.clone(),
            defects: Defects::of(self, view, &found.table),
        }
    }

    /// Looks up a share by name or ID, and authorises the route's action on it. A share that does
    /// not exist and one that is not granted to the caller give the same error.
    pub(crate) async fn share(&self, view: &ControlView, name: &str) -> Result<Share, Error> {
        let absent = || {
            let message = format!("Share does not exist: {name}");
            Error::new(Kind::NoSuchWarehouse, message)
        };
        let share = match (view.share(name)?, Uuid::parse_str(name)) {
            (None, Ok(id)) => view.share_by_id(id)?,
            (share, _) => share,
        };
        let share = share.ok_or_else(absent)?;
        match self.caller.authorize(&Resource::Share(share.id)).await {
            Ok(()) => Ok(share),
            Err(denied) if denied.is_unavailable => Err(denied.into()),
            Err(_) => Err(absent()),
        }
    }

    /// Looks up the share and schema in the request path. The share is checked as in
    /// [`Self::share`].
    pub(crate) async fn schema(&self, view: &ControlView) -> Result<(Share, Schema), Error> {
        let share = self.share(view, self.param("prefix")).await?;
        let name = self.param("namespace");
        let schema = view.schema(share.id, name)?;
        let schema = schema.ok_or_else(|| no_such_namespace(&[name.to_owned()]))?;
        Ok((share, schema))
    }

    /// Looks up the shared table for a request that gives access to rows, and waits until its view is open.
    pub(crate) async fn table_to_read(&self) -> Result<(ControlView, FoundTable), Error> {
        for _ in 0..VIEW_CHECKS_MAX {
            let view = self.api.catalog.view().await?;
            let found = self.shared_table(&view).await?;
            let state = view.view_state(&found.table)?;
            if state == ViewState::Open {
                return Ok((view, found));
            }
            if state.is_closed() {
                let message = "the table is closed, because its view or the view's table has changed: ask its provider";
                return Err(Error::new(Kind::Invalid, message));
            }
            drop(view);
            tokio::time::sleep(VIEW_CHECK_EVERY).await;
        }
        Err(Error::new(Kind::NotNow, "the table is being replaced, try again"))
    }

    /// Looks up the shared table in the request path. The share is checked as in [`Self::share`].
    /// Also fails if the provider removed the table's source.
    pub(crate) async fn shared_table(&self, view: &ControlView) -> Result<FoundTable, Error> {
        let share = self.share(view, self.param("prefix")).await?.id;
        let schema = self.param("namespace");
        let name = self.param("table");
        let Some(table) =
            view.table(share, schema, name)?.filter(|table| !table.awaits_publishing())
        else {
            let message = format!("Table does not exist: {schema}.{name}");
            return Err(Error::new(Kind::NoSuchTable, message));
        };
        if view.is_ahead_of_data(table.data_revision()) {
            return Err(Error::new(
                Kind::NotNow,
                "this standby has not received the table yet, try again",
            ));
        }
        if view.lost_bucket(&table)?.is_some() {
            let message = format!(
                "Table does not exist: the bucket of {schema}.{name} was removed by its provider. Ask the provider to share it again"
            );
            return Err(Error::new(Kind::NoSuchTable, message));
        }
        let removed = || {
            let message = format!(
                "Table does not exist: {schema}.{name} was removed by its provider. Ask the provider to share it again"
            );
            Error::new(Kind::NoSuchTable, message)
        };
        if view.has_lost_entry(&table.source)? {
            return Err(removed());
        }
        if let Some(delta) = DeltaTable::of(&table.source, Audience::Recipients) {
            return Ok(FoundTable { share, table, source: Source::Delta(delta) });
        }
        let (warehouse, row) = view.entry_for_recipients(&table)?.ok_or_else(removed)?;
        Ok(FoundTable {
            share,
            source: Source::Iceberg { warehouse: Warehouse::of(warehouse)?, row: Box::new(row) },
            table,
        })
    }
}

impl FoundTable {
    /// Returns the locations of all files that readers of the table need.
    pub(crate) fn locations(&self) -> Result<TableLocations, Error> {
        match &self.source {
            Source::Iceberg { row, .. } => Ok(TableLocations::of(row)),
            Source::Delta(table) => Ok(TableLocations::single(&table.converted_folder()?.url())),
        }
    }
}

/// Whether recipients of an unrestricted Iceberg table read its own manifests.
pub(crate) fn serves_own_manifests(view: &ControlView, table: &SharedTable) -> bool {
    table.has_all_versions() || has_own_snapshots(view, table)
}
