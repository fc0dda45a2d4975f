//! Replaces a table that is shared by name once another table has taken its name or path.
//!
//! The successor is a new row with a new id, so no URL, token or credential of its predecessor opens it.

use super::{READING_MAX, REMOVALS_MAX, ShareDiscovery, next_rest};
use crate::error::AdminError;
use crate::shares::lineage;
use crate::shares::terms::Terms;
use crate::table_check::new_row;
use lakeport_jobs::Failure;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::limits::COMMAND_BYTES_MAX;
use lakeport_metadata::control::{ControlView, IcebergSource, SharedTable, TableSource};
use lakeport_proto::control::{NewTable, TableName, UpdateShare};
use lakeport_table_read::Error as TableError;
use lakeport_types::{ErrorClass, HasClass};
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The pause after a Delta table could not be read.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The shares, as far as they have tables that are shared by name.
#[derive(Default)]
pub(super) struct Followed {
    sharing_revision: u64,
    shares: BTreeMap<Uuid, Watched>,
}

#[derive(Clone, Copy)]
struct Watched {
    /// Of the share.
    revision: u64,
    has_delta: bool,
    has_iceberg: bool,
    /// That of the catalog at the last round that left nothing to do.
    catalog_revision: Option<u64>,
    due: Instant,
    rest: Duration,
}

/// Discovery itself replaces the Iceberg tables of a source.
fn is_followed(table: &SharedTable) -> bool {
    table.options.by_name && (is_delta(table) || !table.discovered)
}

fn is_delta(table: &SharedTable) -> bool {
    matches!(table.source, TableSource::Delta { .. })
}

/// Whether the same request may succeed later.
fn is_temporary(error: &TableError) -> bool {
    !matches!(error.class(), ErrorClass::InvalidInput | ErrorClass::NotFound)
}

impl Followed {
    /// Reads the tables of the shares that have changed.
    fn refresh(&mut self, view: &ControlView) -> Result<(), AdminError> {
        if self.sharing_revision == view.sharing_revision() {
            return Ok(());
        }
        let mut shares = BTreeMap::new();
        for share in view.shares(None, usize::MAX)? {
            let known = self.shares.get(&share.id);
            let watched = match known.filter(|known| known.revision == share.revision) {
                Some(known) => *known,
                None => {
                    let mut tables = view.tables(share.id, None, usize::MAX)?;
                    tables.retain(is_followed);
                    Watched {
                        revision: share.revision,
                        has_delta: tables.iter().any(is_delta),
                        has_iceberg: !tables.iter().all(is_delta),
                        catalog_revision: None,
                        due: Instant::now(),
                        rest: Duration::ZERO,
                    }
                }
            };
            shares.insert(share.id, watched);
        }
        (self.shares, self.sharing_revision) = (shares, view.sharing_revision());
        Ok(())
    }
}

impl ShareDiscovery {
    /// Runs a round for each share whose tables may have been replaced.
    pub(super) async fn poll_successors(&self, followed: &mut Followed) -> Result<(), Failure> {
        let metadata = self.gateway.metadata();
        let view = metadata.control(Freshness::Confirmed).await?;
        followed.refresh(&view)?;
        let catalog_revision = Some(view.catalog_revision());
        drop(view);
        for (share, watched) in &mut followed.shares {
            let began = Instant::now();
            let has_changed = watched.has_iceberg && watched.catalog_revision != catalog_revision;
            if !has_changed && (!watched.has_delta || began < watched.due) {
                continue;
            }
            let outcome = self.follow(*share, false).await;
            watched.rest = next_rest(watched.rest, began.elapsed());
            let mut rest = watched.rest;
            if let Err(error) = &outcome {
                tracing::warn!(%error, %share, "failed to replace the tables that are shared by name");
                rest = rest.max(RETRY_AFTER);
            }
            watched.due = began + rest;
            // A share with Delta tables is due again anyway.
            let is_done = outcome.unwrap_or(watched.has_delta);
            watched.catalog_revision = catalog_revision.filter(|_| is_done);
        }
        Ok(())
    }

    /// Replaces the tables of a share that have a successor. `false` if another round has more to do. A table that
    /// was published by hand stays until its share is published again.
    pub(crate) async fn follow(
        &self,
        share: Uuid,
        is_publishing: bool,
    ) -> Result<bool, AdminError> {
        let metadata = self.gateway.metadata();
        let view = metadata.control(Freshness::Linearizable).await?;
        let Some(share) = view.share_by_id(share)? else {
            return Ok(true);
        };
        let (mut command, mut is_done) = (UpdateShare::default(), true);
        let (began, mut failure) = (Instant::now(), None);
        let tables = view.tables(share.id, None, usize::MAX)?;
        for table in tables
            .into_iter()
            .filter(|table| is_followed(table) && (is_publishing || table.published.is_none()))
        {
            let n_replaced = command.add_tables.len();
            if n_replaced >= REMOVALS_MAX
                || command.encoded_len() > COMMAND_BYTES_MAX / 4
                || (n_replaced > 0 && began.elapsed() > READING_MAX)
            {
                is_done = false;
                break;
            }
            match self.successor(&view, &table).await {
                Ok(Some(successor)) => {
                    let (schema, table) = (table.schema, table.name);
                    command.remove_tables.push(TableName { schema, table });
                    command.add_tables.push(successor);
                }
                Ok(None) => {}
                // It must not hold up the other tables.
                Err(error) => failure = Some(error),
            }
        }
        let is_committed = self.commit(&view, &share, "*", command).await?;
        failure.map_or(Ok(is_committed && is_done), Err)
    }

    /// The table that has taken the place of a shared one, with the id in its metadata and its latest version.
    async fn find_successor(
        &self,
        view: &ControlView,
        table: &SharedTable,
    ) -> Result<Option<(TableSource, String, u64)>, AdminError> {
        if view.lost_bucket(table)?.is_some() {
            return Ok(None);
        }
        if let TableSource::Uniform(source) = &table.source {
            return Ok(view.successor(source)?.map(|entry| {
                let source = TableSource::Uniform(IcebergSource {
                    uuid: Some(Uuid::from_slice(&entry.uuid).unwrap_or_default()),
                    shared_revision: u64::MAX,
                    ..source.clone()
                });
                (source, lineage::id_of_entry(&entry), entry.delta_version)
            }));
        }
        match self.rewriter.identify(&table.source, &table.options).await {
            Ok((id, _)) if lineage::own_id(table).as_ref() == Some(&id) => Ok(None),
            Ok((id, version)) => Ok(Some((table.source.clone(), id, version))),
            Err(error) if is_temporary(&error) => Err(unreadable(table, &error)),
            Err(_) => Ok(None),
        }
    }

    /// The row that replaces that of a table, if it has a successor.
    async fn successor(
        &self,
        view: &ControlView,
        table: &SharedTable,
    ) -> Result<Option<NewTable>, AdminError> {
        let Some((source, id, version)) = self.find_successor(view, table).await? else {
            return Ok(None);
        };
        let (mut terms, mut lineage) = (Terms::of_table(table), lineage::inherited(view, table)?);
        let options = &mut terms.options;
        if table.restrictions().withholds_columns_or_rows() {
            // A table that returns is bound as it was before.
            let earlier = lineage::bindings(&lineage.relatives).remove(&id);
            let bound = earlier.as_deref().unwrap_or_default();
            let carried = self.rewriter.carry_binding(&source, options, bound).await;
            match carried {
                Ok(binding) => options.schema_binding = binding,
                Err(error) if is_temporary(&error) => return Err(unreadable(table, &error)),
                // Neither that binding nor its predecessor's fits it, so it is closed.
                Err(_) => {
                    options.schema_binding =
                        earlier.unwrap_or_else(|| table.options.schema_binding.clone())
                }
            }
        }
        if terms.start_version > 0 || options.start_was_current {
            (terms.start_version, options.start_was_current) = (version, true);
        }
        (lineage.table_id, lineage.is_successor) = (id, true);
        (options.lineage, options.numbering) = (Some(lineage), None);
        let id = Uuid::from_bytes(self.gateway.random().uuid_bytes());
        Ok(Some(NewTable {
            description: table.description.clone(),
            discovered: table.discovered,
            ..new_row(id, table.schema.clone(), table.name.clone(), source, &terms)
        }))
    }
}

fn unreadable(table: &SharedTable, error: &TableError) -> AdminError {
    let (schema, name) = (&table.schema, &table.name);
    AdminError::unavailable(format!("table '{schema}.{name}' can't be read now: {error}"))
}
