//! Opens shared tables for the sharing API, which has no other way to them.

use crate::files::SourceFiles;
use crate::internal;
use crate::rewriter::Rewriter;
use crate::rules::{ResolvedTable, Rules};
use crate::view::{ChangesView, TableView};
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{TableOptions, TableSource};
use lakeport_table_read::{
    At, CatalogTable, Changed, ChangesOf, Commits, Error, FileAction, IcebergState, ListingId,
    Position, StoreError, Subject, TableReader, TableRef, TableSnapshot, UndoContext,
};
use std::sync::Arc;
use uuid::Uuid;

/// Attempts to read an Iceberg table. Between the lookup of its metadata file and the read, a commit may replace that
/// file and delete it.
const READS_MAX: usize = 8;

/// A version of a shared table, or a range of its commits, before its restrictions are applied. Its schema and its files
/// can be read only through its [`Self::view`].
#[derive(Clone)]
pub struct SourceTable {
    rewriter: Arc<Rewriter>,
    table: Arc<ResolvedTable>,
    subject: Subject,
}

/// Where a Delta table and the files that it may refer to are.
pub(crate) fn delta_table_ref(bucket: &str, location: &str, options: &TableOptions) -> TableRef {
    TableRef::new(bucket, location).allowing(&options.allowed_locations)
}

impl Rewriter {
    /// Opens a version of a shared table. Fails with [`Error::NotATable`] also for a table that
    /// left the catalog.
    pub fn open<'a>(
        self: &'a Arc<Self>,
        table: &'a ResolvedTable,
        at: At,
    ) -> BoxFuture<'a, Result<SourceTable, Error>> {
        Box::pin(async move {
            let snapshot = self.published_snapshot(table, at).await?;
            Ok(self.source_table(table, Subject::Snapshot(snapshot)))
        })
    }

    /// For recipients, versions after the published one don't exist.
    pub(crate) async fn published_snapshot(
        &self,
        table: &ResolvedTable,
        at: At,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let open = |at| {
            let state = move |found: CatalogTable<'_>| table.rules.catalog(found).state(at);
            Box::pin(self.snapshot(&table.source, &table.rules, at, state))
        };
        // A branch or tag has no history, so only a signed token names one of its versions.
        if table.rules.head.as_ref().is_none_or(|head| head.is_reference) {
            return open(at).await;
        }
        let head = open(At::Latest).await.map_err(|error| match error {
            Error::CleanedUp { .. } | Error::NoSuchVersion { .. } | Error::Expired { .. } if table.published.is_some() => {
                Error::NotPublished { why: "its published version was erased; its provider must publish the share again" }
            }
            error => error,
        })?;
        let published = table.published.as_ref().filter(|p| !p.table_id.is_empty());
        if published.is_some_and(|published| published.table_id != head.metadata.id) {
            return Err(Error::NotPublished {
                why: "it was replaced since its share was published",
            });
        }
        let latest = head.version;
        match at {
            At::Version(version) if version > latest => {
                Err(Error::NoSuchVersion { version, latest })
            }
            At::Version(version) if version < latest => open(at).await,
            At::Timestamp(time) if head.timestamp.is_none_or(|committed| time < committed) => {
                let found = open(at).await?;
                Ok(if found.version < latest { found } else { head })
            }
            _ => Ok(head),
        }
    }

    /// What a cached listing of this table lists, so that a page need not open it again.
    pub fn listed(self: &Arc<Self>, table: &ResolvedTable, id: ListingId) -> Option<SourceTable> {
        Some(self.source_table(table, self.reader.listed(id)?))
    }

    pub fn latest_version<'a>(
        &'a self,
        table: &'a ResolvedTable,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let published = table.rules.head.as_ref().map(|head| head.version);
            let TableSource::Delta { bucket, location } = &table.source else {
                return self
                    .in_catalog(&table.source, |t| {
                        published.map_or_else(|| Ok(t.state(At::Latest)?.version), Ok)
                    })
                    .await;
            };
            let mut table_ref = delta_table_ref(bucket, location, &table.options);
            if let Some(head) = &table.rules.head {
                table_ref = head.locate(table_ref);
            }
            Ok(published.unwrap_or(self.reader.open(&table_ref, At::Latest).await?.version))
        })
    }

    /// The first version of a shared table at or after a time, in milliseconds since the epoch.
    /// Fails with [`Error::NoSuchTimestamp`] if there is none.
    pub fn version_from<'a>(
        &'a self,
        table: &'a ResolvedTable,
        timestamp: i64,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let found = match &table.source {
                TableSource::Delta { bucket, location } => {
                    let live = delta_table_ref(bucket, location, &table.options);
                    self.delta_version_from(live, &table.rules, timestamp).await
                }
                source @ TableSource::Uniform(_) => {
                    let find = |found: CatalogTable<'_>| {
                        if found.is_dropped() && table.rules.head.is_none() {
                            Err(Error::NotATable { table: table.name.clone() })
                        } else {
                            found.version_from(timestamp)
                        }
                    };
                    self.in_catalog(source, find).await
                }
            };
            match (found, &table.rules.head) {
                (Ok(version), Some(head)) if version <= head.version => Ok(version),
                // The same whether or not there are unpublished commits.
                (Ok(_) | Err(Error::NoSuchTimestamp { .. }), Some(_)) => {
                    let reason = "it is after the latest version".to_owned();
                    Err(Error::NoSuchTimestamp { timestamp, reason })
                }
                (found, _) => found,
            }
        })
    }

    fn source_table(self: &Arc<Self>, table: &ResolvedTable, subject: Subject) -> SourceTable {
        SourceTable { rewriter: Arc::clone(self), table: Arc::new(table.clone()), subject }
    }

    /// A Delta table at `at`, or an Iceberg table in the state that `state` finds for that.
    pub(crate) async fn snapshot(
        &self,
        source: &TableSource,
        options: &Rules,
        at: At,
        state: impl Fn(CatalogTable<'_>) -> Result<IcebergState, Error>,
    ) -> Result<Arc<TableSnapshot>, Error> {
        if let TableSource::Delta { bucket, location } = source {
            return Box::pin(self.open_delta(
                delta_table_ref(bucket, location, options),
                options,
                at,
            ))
            .await;
        }
        let find = |found: CatalogTable<'_>| Ok((state(found)?, ()));
        let read = |state: IcebergState, ()| -> BoxFuture<'_, _> {
            Box::pin(async move { self.reader.open_iceberg(&state).await })
        };
        self.read_iceberg(source, find, read).await
    }

    /// Finds a state of an Iceberg table and reads it; again if that fails and the table has changed meanwhile.
    pub(crate) async fn read_iceberg<'a, More, T>(
        &self,
        source: &TableSource,
        find: impl Fn(CatalogTable<'_>) -> Result<(IcebergState, More), Error> + Copy,
        read: impl Fn(IcebergState, More) -> BoxFuture<'a, Result<T, Error>>,
    ) -> Result<T, Error> {
        let (mut state, mut more) = self.in_catalog(source, find).await?;
        let mut n_reads = 0;
        loop {
            let metadata_location = state.metadata_location.clone();
            let error = match read(state, more).await {
                Ok(read) => return Ok(read),
                Err(error) => error,
            };
            n_reads += 1;
            (state, more) = self.in_catalog(source, find).await?;
            if n_reads == READS_MAX || state.metadata_location == metadata_location {
                return Err(error);
            }
        }
    }

    /// Looks at a table of the catalog. Its last version is control state, so the read is linearizable.
    pub(crate) async fn in_catalog<T>(
        &self,
        source: &TableSource,
        look: impl FnOnce(CatalogTable<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let TableSource::Uniform(source) = source else {
            return Err(internal("a Delta table is not in the catalog"));
        };
        let metadata = self.cache.gateway.metadata();
        let view = metadata.control(Freshness::Linearizable).await;
        let view = view
            .map_err(|error| StoreError::Unavailable { what: format!("the catalog: {error}") })?;
        let absent = || Error::NotATable { table: source.to_string() };
        look(CatalogTable::find_published(&view, source)?.ok_or_else(absent)?)
    }
}

impl SourceTable {
    /// Fails with [`Error::FilesOverwritten`] if this past version would be served with other rows than it had.
    pub async fn check_not_overwritten(&self, client: Uuid) -> Result<(), Error> {
        let Subject::Snapshot(snapshot) = &self.subject else {
            return Ok(());
        };
        let head = self.table.rules.head.as_deref();
        self.rewriter.reader.check_not_overwritten(snapshot, head, client).await
    }

    fn snapshot(&self) -> &Arc<TableSnapshot> {
        let (Subject::Snapshot(snapshot) | Subject::Commits(_, snapshot)) = &self.subject;
        snapshot
    }

    fn with_subject(&self, subject: Subject) -> Self {
        Self { subject, ..self.clone() }
    }

    /// The version that was opened. For commits, the latest when they were first requested.
    pub fn version(&self) -> u64 {
        self.snapshot().version
    }

    /// As [`ResolvedTable::day`].
    pub fn day(&self) -> Option<i32> {
        self.table.day()
    }

    /// The id in the table's metadata.
    pub fn table_id(&self) -> &str {
        &self.snapshot().metadata.id
    }

    /// As [`lakeport_table_read::TableReader::is_renumbered`].
    pub fn is_renumbered(&self) -> BoxFuture<'_, Result<bool, Error>> {
        let reader = &self.rewriter.reader;
        reader.is_renumbered(self.snapshot(), &self.table.options)
    }

    /// As [`TableSnapshot::listing_id`].
    pub fn listing_id(&self, part: &str) -> ListingId {
        self.snapshot().listing_id(part)
    }

    /// The commits from a first to a last version. All are looked at, so that a fault of one is known before a response
    /// begins.
    pub fn commits(
        &self,
        start: u64,
        end: u64,
        wanted: ChangesOf,
        client: Uuid,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let commits = self.read_commits(start, end, wanted, client).await?;
            let head = self.table.rules.head.as_deref();
            self.rewriter
                .reader
                .check_changes_not_overwritten(&commits, wanted, head, client)
                .await?;
            let latest = self.snapshot().with_files_of(&commits.first.table);
            Ok(self.with_subject(Subject::Commits(commits, latest)))
        })
    }

    /// Whether the changes of a commit have rows of the version before it.
    pub fn changes_earlier_rows(
        &self,
        version: u64,
        wanted: ChangesOf,
        client: Uuid,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let commits = self.read_commits(version, version, wanted, client);
            let commits = commits.await?;
            let mut changes = self.rewriter.reader.changes_for(&commits, client).await?;
            while let Some(change) = changes.next().await.transpose()? {
                if let Changed::Files(FileAction::Remove | FileAction::Cdc, _) = change.what {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    async fn read_commits(
        &self,
        start: u64,
        end: u64,
        wanted: ChangesOf,
        client: Uuid,
    ) -> Result<Arc<Commits>, Error> {
        let reader = &self.rewriter.reader;
        let latest = self.snapshot();
        let table = &self.table;
        if let TableSource::Delta { bucket, location } = &table.source {
            let live = delta_table_ref(bucket, location, &table.options);
            let source = self.rewriter.delta_source(live, &table.rules, start).await?;
            return reader.commits_for(&source, start..=end, wanted, client).await;
        }
        let find = |found: CatalogTable<'_>| {
            let keeps_positions = table.stream.is_some() || table.rules.is_for_iceberg;
            let refused_until = if keeps_positions && table.timeline.epoch == 0 {
                found.last_before_history()?
            } else {
                None
            };
            let found = table.rules.catalog(found);
            let (described_by, states) =
                found.range(latest.version, start.saturating_sub(1)..=end)?;
            let mut states = states.into_iter();
            let before = if start > 0 { states.next() } else { None };
            let first = start.saturating_sub(TableReader::UNDONE_MAX).max(table.start_version);
            let snapshot_of = |n| Some((n, found.row_to_pin(n).ok()?.snapshot_id?));
            let readable = (first..end).filter_map(snapshot_of).collect();
            let undo = UndoContext { readable, refused_until };
            Ok((described_by, ((before, undo), states.collect::<Vec<_>>())))
        };
        let read = |latest, ((before, undo), versions)| {
            reader.iceberg_commits_for(latest, before, undo, versions, wanted, client)
        };
        match self.rewriter.read_iceberg(&table.source, find, read).await {
            Err(Error::Expired { .. }) => {
                let later = |found: CatalogTable<'_>| {
                    found.with_promised(&table.rules.promised).states_from(start.saturating_sub(1))
                };
                let mut states = self.rewriter.in_catalog(&table.source, later).await?;
                states.retain(|state| !table.is_held_back() || state.version <= latest.version);
                Err(reader.explain_expired_changes(start, states).await)
            }
            read => read,
        }
    }

    /// What recipients see of it. `changes` is the request, if these are commits. Fails with
    /// [`Error::InvalidView`] if a schema change has closed the table at one of the versions.
    pub fn view(&self, changes: Option<ChangesView>) -> BoxFuture<'_, Result<TableView, Error>> {
        let is_delta = matches!(self.table.source, TableSource::Delta { .. });
        let (head, changes) = match (&self.subject, changes) {
            (Subject::Commits(commits, latest), Some(request)) => {
                let head = if is_delta && !request.with_metadata { latest } else { &commits.first };
                (head, Some((commits, request)))
            }
            _ => (self.snapshot(), None),
        };
        Box::pin(TableView::open(&self.rewriter, &self.table, head, changes))
    }

    /// Its files in any order, for a client who gets no more than its share of the threads. With
    /// `is_repeatable`, every node gives the files of a snapshot in the same order. Errors other
    /// than [`Error::Busy`] come out of the stream.
    pub fn files(
        &self,
        client: Uuid,
        is_repeatable: bool,
    ) -> BoxFuture<'_, Result<SourceFiles, Error>> {
        let reader = &self.rewriter.reader;
        Box::pin(async move {
            match &self.subject {
                Subject::Snapshot(snapshot) => {
                    let files = if is_repeatable {
                        reader.first_files_for(snapshot, client).await?
                    } else {
                        reader.files_for(snapshot, client).await?
                    };
                    Ok(SourceFiles::of_snapshot(files, snapshot.version))
                }
                Subject::Commits(commits, _) => {
                    let changes = reader.changes_for(commits, client).await?;
                    Ok(SourceFiles::of_changes(changes))
                }
            }
        })
    }

    /// Its files in the order of pages, from a position on; and itself as the listing has it, with known totals.
    pub fn list_from(
        &self,
        id: ListingId,
        from: Position,
        client: Uuid,
    ) -> BoxFuture<'_, Result<(Self, SourceFiles), Error>> {
        let reader = &self.rewriter.reader;
        Box::pin(async move {
            let cursor = reader.list_from(id, &self.subject, from, client).await?;
            let listed = self.with_subject(cursor.subject().clone());
            Ok((listed, SourceFiles::of_listing(cursor)))
        })
    }
}
