//! Commits that the server itself makes, through the same path as those of clients.

use crate::api::{CatalogApi, Warehouse};
use crate::change::{Changed, OnceKey, Plan, Request};
use crate::error::{Error, Kind};
use crate::published::Published;
use crate::tables::validated::{Validated, file_of};
use crate::tables::{Commits, Step};
use async_trait::async_trait;
use lakeport_iceberg_format::{TableCommit, TableMetadata, TableRequirement, TableUpdate};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::EntryRow;
use std::sync::Arc;
use uuid::Uuid;

/// Computes the updates of a server-side commit.
#[async_trait]
pub trait Updates: Send + Sync {
    /// Returns the updates for this state of the table, or none if it needs no change.
    async fn of(&self, table: &TableMetadata) -> Result<Vec<TableUpdate>, Error>;
}

#[async_trait]
impl<F> Updates for F
where
    F: Fn(&TableMetadata) -> Vec<TableUpdate> + Send + Sync,
{
    async fn of(&self, table: &TableMetadata) -> Result<Vec<TableUpdate>, Error> {
        Ok(self(table))
    }
}

impl CatalogApi {
    /// Commits the updates that `updates` computes. They are computed again for each attempt, so a
    /// concurrent commit is not overwritten. After an error the outcome may be unknown: see
    /// [`Error::is_surely_not_made`].
    pub async fn edit<U: Updates>(
        &self,
        warehouse: &Warehouse,
        table: &EntryRow,
        principal: &str,
        once: Option<&OnceKey>,
        updates: &U,
    ) -> Result<(), Error> {
        let name = (&table.levels[..], &table.name[..]);
        let commit_lock =
            self.lock_for_commit(warehouse.id, &[name], std::future::ready(false)).await?;
        let edit =
            Edit { api: self, warehouse, table: crate::api::id_of("entry", &table.uuid)?, updates };
        let changed = self.change(warehouse, principal, once, &edit).await?;
        drop(commit_lock);
        let Changed::Now(Some(validated), rows) = changed else {
            return Ok(());
        };
        if let Some(row) = rows.first() {
            let loaded = Arc::clone(&validated.loaded);
            self.files.keep_table(file_of(row), row.revision, loaded);
        }
        if !validated.expired.is_empty()
            && let Ok(bucket) = self.bucket(warehouse).await
        {
            let files = &self.files;
            files.delete_files(&bucket, &validated.expired, principal).await;
        }
        Ok(())
    }
}

struct Edit<'a, U> {
    api: &'a CatalogApi,
    warehouse: &'a Warehouse,
    table: Uuid,
    updates: &'a U,
}

#[async_trait]
impl<U: Updates> Request for Edit<'_, U> {
    /// The table's new metadata, if anything changes.
    type Validated = Option<Validated>;

    async fn validate(&self, view: &ControlView) -> Result<Plan<Self::Validated>, Error> {
        let row = view.entry_by_uuid(self.warehouse.id, self.table)?;
        let row = row.ok_or_else(|| Error::new(Kind::NoSuchTable, "the table no longer exists"))?;
        let base = self.api.table(self.warehouse, &row).await?;
        let commit = Arc::new(TableCommit {
            identifier: None,
            requirements: vec![TableRequirement::Uuid(self.table)],
            updates: self.updates.of(&base.metadata).await?,
        });
        Published::check(view, self.warehouse.name(), &row, &base.metadata, &commit.updates)?;
        let step = Commits::validate_existing(self.api, view, &commit, row, base).await?;
        Ok(match step {
            Step::Unchanged { .. } => {
                Plan { files: Vec::new(), changes: Vec::new(), validated: None }
            }
            Step::Changed { files, change, validated } => {
                Plan { files, changes: vec![change], validated: Some(validated) }
            }
        })
    }
}
