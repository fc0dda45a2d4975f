//! Keeps shared views in step with their definitions.
//!
//! Queries of a changed view wait for this, so it has its own job, which no listing delays.

use super::{ShareDiscovery, TICK};
use crate::error::{AdminError, of_storage};
use crate::shares::iceberg_views::{Definition, compare, metadata_location, options, report};
use crate::shares::terms::Terms;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::limits::TABLE_OPTIONS_BYTES_MAX;
use lakeport_metadata::control::{
    ControlView, SharedTable, SharedView, TableOptions, TableSource, ViewState,
};
use lakeport_proto::control::{AlterTable, EntryRow, UpdateShare, WarehouseRow};
use lakeport_types::{ErrorClass, HasClass};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The pause between rounds while any view is shared.
const SHORT_TICK: Duration = Duration::from_millis(200);
/// Characters of the description of a change, which is stored in the table's row.
const PENDING_CHARS_MAX: usize = 1_000;

/// The warehouse of a shared view, and its name and metadata location.
type WatchedView = (String, SharedView);

#[derive(Default)]
struct Watched {
    shares_revision: u64,
    /// That of the last round that left nothing to do.
    catalog_revision: Option<u64>,
    /// The revision and the views of each share.
    shares: BTreeMap<Uuid, (u64, Vec<WatchedView>)>,
    has_views: bool,
}

impl Watched {
    /// Reads the tables of the shares that have changed.
    fn refresh(&mut self, control: &ControlView) -> Result<(), AdminError> {
        if self.shares_revision == control.shares_revision() {
            return Ok(());
        }
        let mut known = std::mem::take(self).shares;
        for share in control.shares(None, usize::MAX)? {
            let views = match known.remove(&share.id) {
                Some((revision, views)) if revision == share.revision => views,
                _ => {
                    let tables = control.tables(share.id, None, usize::MAX)?;
                    tables.into_iter().filter_map(watched_view).collect()
                }
            };
            self.has_views |= !views.is_empty();
            self.shares.insert(share.id, (share.revision, views));
        }
        self.shares_revision = control.shares_revision();
        Ok(())
    }
}

fn watched_view(table: SharedTable) -> Option<WatchedView> {
    let SharedView { uuid, namespace, name, metadata_location, .. } = table.options.view?;
    let view = SharedView { uuid, namespace, name, metadata_location, ..SharedView::default() };
    Some((table.source.bucket().to_owned(), view))
}

/// The catalog's rows of a shared view, if it has a new metadata file.
fn changed_entry(
    control: &ControlView,
    warehouse: &str,
    view: &SharedView,
) -> Result<Option<(WarehouseRow, EntryRow)>, AdminError> {
    let found = control.iceberg_view(warehouse, &view.namespace, &view.name)?;
    Ok(found.filter(|(_, entry)| {
        entry.uuid == view.uuid && metadata_location(entry) != view.metadata_location
    }))
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(PENDING_CHARS_MAX) {
        Some((end, _)) => format!("{} (and more)", &text[..end]),
        None => text.to_owned(),
    }
}

impl ShareDiscovery {
    pub(super) fn start_following_views(
        self: &Arc<Self>,
        jobs: &mut JobSet,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    ) {
        let state = (Arc::clone(self), is_leader);
        jobs.spawn("shared-views", &state, |(discovery, is_leader), job| async move {
            job.allow_long_rounds();
            let mut watched = Watched::default();
            loop {
                let is_ready = watched.has_views && watched.catalog_revision.is_some();
                let pause = if is_ready && is_leader() { SHORT_TICK } else { TICK };
                job.round_after(pause, async {
                    if is_leader() {
                        Box::pin(discovery.poll_views(&mut watched)).await
                    } else {
                        Ok(())
                    }
                })
                .await;
            }
        });
    }

    async fn poll_views(&self, watched: &mut Watched) -> Result<(), Failure> {
        let control = self.gateway.metadata().control(Freshness::Confirmed).await?;
        if control.is_read_only() {
            *watched = Watched::default();
            return Ok(());
        }
        watched.refresh(&control)?;
        let revision = Some(control.catalog_revision());
        if watched.catalog_revision == revision {
            return Ok(());
        }
        let mut is_done = true;
        let mut failure = None;
        for (share, (_, views)) in &watched.shares {
            if views.iter().all(|one| matches!(changed_entry(&control, &one.0, &one.1), Ok(None))) {
                continue;
            }
            match self.follow_views(*share).await {
                Ok(is_current) => is_done &= is_current,
                Err(error) => (is_done, failure) = (false, Some(error)),
            }
        }
        watched.catalog_revision = revision.filter(|_| is_done);
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Updates the views of a share that have changed. `false` if another round has more to do.
    pub(crate) async fn follow_views(&self, share: Uuid) -> Result<bool, AdminError> {
        let control = crate::request::control(&self.gateway, Freshness::Linearizable).await?;
        let mut is_done = true;
        let mut failure = None;
        for table in control.tables(share, None, usize::MAX)? {
            if control.view_state(&table)? != ViewState::Outdated {
                continue;
            }
            let schema = &table.schema;
            let name = &table.name;
            // A failure must not hold up the other views.
            match Box::pin(self.follow_view(share, schema, name)).await {
                Ok(is_committed) => is_done &= is_committed,
                Err(error) => failure = Some(error.about(&format!("view '{schema}.{name}'"))),
            }
        }
        failure.map_or(Ok(is_done), Err)
    }

    /// `false` if the share has changed meanwhile.
    async fn follow_view(&self, share: Uuid, schema: &str, name: &str) -> Result<bool, AdminError> {
        let control = crate::request::control(&self.gateway, Freshness::Linearizable).await?;
        let found = (control.share_by_id(share)?, control.table(share, schema, name)?);
        let (Some(share), Some(table)) = found else {
            return Ok(true);
        };
        let Some(old) = &table.options.view else {
            return Ok(true);
        };
        let Some(entry) = changed_entry(&control, table.source.bucket(), old)? else {
            return Ok(true);
        };
        let options = match self.followed_options(&control, &table, old, &entry).await {
            Ok(options) => options,
            Err(error) if error.class() == ErrorClass::InvalidInput => {
                // It keeps the last definition that was served, with which the next one is compared.
                let view = SharedView {
                    metadata_location: metadata_location(&entry.1).to_owned(),
                    pending: shortened(report::cause_of(&error.body().message)),
                    closed: true,
                    ..old.clone()
                };
                TableOptions { view: Some(view), ..table.options.clone() }
            }
            Err(error) => return Err(error),
        };
        let alter_tables = vec![AlterTable {
            schema: table.schema,
            table: table.name,
            history: table.history,
            start_version: table.start_version,
            description: table.description,
            options: Some(options),
        }];
        let update = UpdateShare { alter_tables, ..UpdateShare::default() };
        self.commit(&control, &share, schema, update).await
    }

    /// The options under the view's new definition. Fails with [`ErrorClass::InvalidInput`] if that
    /// closes the view.
    async fn followed_options(
        &self,
        control: &ControlView,
        table: &SharedTable,
        old: &SharedView,
        entry: &(WarehouseRow, EntryRow),
    ) -> Result<TableOptions, AdminError> {
        let Definition { view, base, .. } =
            Definition::read(&self.metadata, control, entry).await?;
        let shared = match &table.source {
            TableSource::Uniform(source) => control.shared_entry(source)?,
            TableSource::Delta { .. } => None,
        };
        if shared.is_none_or(|(_, shared)| shared.uuid != base.uuid) {
            let namespace = base.levels.join(".");
            let name = base.name;
            return Err(AdminError::invalid(format!("it reads another table, {namespace}.{name}")));
        }
        let mut view = compare::narrowed(old, view).map_err(AdminError::invalid)?;
        compare::refuse_probing(old, &table.options, &view.row_filter)
            .map_err(AdminError::invalid)?;
        view.pending = shortened(&view.pending);
        let is_same = view.columns == old.columns && view.row_filter == old.row_filter;
        let mut new = options::with_view(Terms::of_table(table), Some(view))?.options;
        options::validate(&new)?;
        if !is_same {
            // The comparison went by names, so it holds only while they mean the same columns.
            let earlier = &table.options.schema_binding;
            let carried =
                self.sharing.validator.carry_binding(&table.source, &new, None, earlier).await;
            new.schema_binding = carried.map_err(of_storage)?;
        }
        if new.encoded_len() > TABLE_OPTIONS_BYTES_MAX {
            return Err(AdminError::invalid("its columns and filter are too long"));
        }
        Ok(new)
    }
}
