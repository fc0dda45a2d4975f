//! Opens a shared table without its restrictions, and passes its commits to the survey of an erasure.

use crate::table::{SourceTable, Tables};
use lakeport_metadata::control::{ControlView, SharedTable, TableOptions};
use lakeport_object::ReadView;
use lakeport_sharing_files::{CommitListing, Context, ErasureSurvey, unless_unreadable};
use lakeport_sharing_history::ResolvedTable;
use lakeport_sharing_policy::Arguments;
use lakeport_table_read::{At, ChangesOf, Commits, Error, TableSnapshot};
use std::sync::Arc;
use uuid::Uuid;

/// A time by which every retained file was deleted, in milliseconds since the epoch.
const END_OF_TIME_MS: u64 = u64::MAX / 4;

/// All rows and columns of a shared table, with the survey that reads them.
pub(super) struct SurveyedTable {
    pub(super) survey: ErasureSurvey,
    tables: Arc<Tables>,
    table: ResolvedTable,
    /// The latest version, with the files that are retained for promises.
    with_retained: SourceTable,
    /// The same with only those that outlive the erasure.
    without_retained: SourceTable,
    /// The oldest version that the survey has.
    first: u64,
}

async fn commit(
    source: &SourceTable,
    version: u64,
    wanted: ChangesOf,
) -> Result<Option<Arc<Commits>>, Error> {
    unless_unreadable(source.checked_commits(version, version, wanted, Uuid::nil()).await)
}

impl SurveyedTable {
    pub(super) async fn open(
        tables: &Arc<Tables>,
        view: &ControlView,
        share: Uuid,
        shared: &SharedTable,
    ) -> Result<Self, Error> {
        let mut rules = tables.versions.rules(view, share, shared, Arguments::default()).await?;
        rules.options = TableOptions {
            rewrite: true,
            self_contained: true,
            allowed_locations: shared.options.allowed_locations.clone(),
            ..TableOptions::default()
        };
        rules.mask_key = None;
        let table = ResolvedTable::new(shared.clone(), rules, 0);
        let with_retained = tables.open(&table, At::Latest).await?;
        let mut live = table.clone();
        live.rules.promised.deleted_after_ms = END_OF_TIME_MS;
        let without_retained = tables.open(&live, At::Latest).await?;

        let latest = with_retained.snapshot();
        let files = latest.table.with_views(ReadView::Live, ReadView::WITH_RETAINED);
        let context = Context::new(
            &tables.resources,
            &table.source,
            &table.rules,
            &latest.with_files_of(&files),
        );
        Ok(Self {
            survey: ErasureSurvey::new(context, Arc::clone(latest)).await?,
            first: latest.version + 1,
            tables: Arc::clone(tables),
            table,
            with_retained,
            without_retained,
        })
    }

    pub(super) fn latest(&self) -> &TableSnapshot {
        self.with_retained.snapshot()
    }

    pub(super) fn first_version(&self) -> u64 {
        self.first
    }

    async fn listing(&self, version: u64) -> Result<CommitListing, Error> {
        let mut files = commit(&self.without_retained, version, ChangesOf::Files).await?;
        let needs_erased_metadata = files.is_none();
        if needs_erased_metadata {
            files = commit(&self.with_retained, version, ChangesOf::Files).await?;
        }
        let has_change_data = files.as_ref().is_some_and(|commits| {
            matches!(commits.first.iceberg_facts(), Ok(None))
                && commits.first.metadata.is_on("delta.enableChangeDataFeed")
        });
        let mut feed = None;
        if has_change_data {
            feed = commit(&self.with_retained, version, ChangesOf::Rows).await?;
        }
        Ok(CommitListing { version, files, feed, needs_erased_metadata })
    }

    /// Adds the versions down to `first` to the survey, and reads their files.
    pub(super) async fn examine_from(&mut self, first: u64) -> Result<(), Error> {
        let known = self.first;
        while let Some(version) = self.survey.next_version().filter(|version| *version >= first) {
            let listing = self.listing(version).await?;
            self.survey.add_commit(listing).await?;
            self.first = version;
        }
        if self.first == known {
            return Ok(());
        }
        let mut base = None;
        if let Some(version) = self.first.checked_sub(1) {
            base = unless_unreadable(self.tables.open(&self.table, At::Version(version)).await)?;
        }
        self.survey.examine(base.map(|base| Arc::clone(base.snapshot()))).await
    }
}
