//! Opens shared tables for the protocols, which have no other way to their schemas and files.

use crate::erased_record::{explain_erased, lacks_erased_file, skipped_versions};
use crate::mapper::Mapper;
use crate::source_files::SourceFiles;
use crate::view::TableView;
use futures::future::BoxFuture;
use lakeport_gateway::Attributes;
use lakeport_metadata::control::{ControlView, Publishing, SharedTable, TableSource};
use lakeport_sharing_files::{ChangesView, Resources};
use lakeport_sharing_history::{ListedVersions, Reading, Reads, ResolvedTable, Versions};
use lakeport_sharing_policy::{Arguments, delta_table_ref, today};
use lakeport_table_read::{
    At, Changed, ChangesOf, Commits, Error, FileAction, ListingId, Position, Subject, TableReader,
    TableSnapshot, UndoContext,
};
use lakeport_table_store::CatalogTable;
use std::sync::Arc;
use uuid::Uuid;

/// Resolves shared tables for recipients, and opens their versions.
pub struct Tables {
    pub(crate) resources: Arc<Resources>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) mapper: Arc<Mapper>,
}

impl Tables {
    /// Binds a table of a share to a recipient, and finds its published version. Fails with
    /// [`Error::Parameter`] or [`Error::NotPublished`] if either is impossible.
    pub fn resolve<'a>(
        &'a self,
        view: &'a ControlView,
        share: Uuid,
        mut table: SharedTable,
        recipient: &'a Attributes,
    ) -> BoxFuture<'a, Result<ResolvedTable, Error>> {
        Box::pin(async move {
            let arguments = Arguments::new(
                &table.options,
                Some(recipient),
                today(&self.resources.cache.gateway),
            )?;
            let rules = self.versions.rules(view, share, &table, arguments).await?;
            if let (Publishing::Delayed(_), Some(head)) = (&table.publishing, &rules.head)
                && view.table(share, &table.schema, &table.name)?.as_ref() == Some(&table)
            {
                self.reads.record_visible(view, &table, head.version).await?;
            }
            if let Some(cluster) = self.resources.cluster.get().filter(|_| table.is_filtered()) {
                cluster.count_nodes(view)?;
            }
            if table.serves_reference() {
                (table.history, table.start_version) = (false, 0);
            }
            Ok(ResolvedTable::new(table, rules, recipient.epoch))
        })
    }

    /// Opens a version of a shared table. Fails with [`Error::NotATable`] also for a table that
    /// left the catalog.
    pub fn open<'a>(
        self: &'a Arc<Self>,
        table: &'a ResolvedTable,
        at: At,
    ) -> BoxFuture<'a, Result<SourceTable, Error>> {
        Box::pin(async move {
            let snapshot = self.versions.published_snapshot(table, at).await?;
            Ok(self.source_table(table, Subject::Snapshot(snapshot)))
        })
    }

    /// Returns the subject of a cached listing of this table, so that a page need not open it again.
    pub fn listed(self: &Arc<Self>, table: &ResolvedTable, id: ListingId) -> Option<SourceTable> {
        Some(self.source_table(table, self.resources.reader.listed(id)?))
    }

    fn source_table(self: &Arc<Self>, table: &ResolvedTable, subject: Subject) -> SourceTable {
        SourceTable { tables: Arc::clone(self), table: Arc::new(table.clone()), subject }
    }

    /// Returns what a recipient sees of a snapshot, or of commits. `head` is the snapshot whose metadata begins the response.
    pub(crate) async fn view(
        &self,
        table: &ResolvedTable,
        head: &Arc<TableSnapshot>,
        changes: Option<(&Arc<Commits>, ChangesView)>,
    ) -> Result<TableView, Error> {
        let mapping = self.mapper.open(table, head, changes).await?;
        Ok(TableView::new(&self.resources.reader, head, changes, mapping))
    }

    /// Records that a view's versions are listed, and gives their files lasting ids. `is_named` says that the request names its
    /// versions, as a stream's does.
    pub async fn record_listing(
        &self,
        reading: Reading<'_>,
        view: &mut TableView,
        first: u64,
        last: u64,
        is_named: bool,
    ) -> Result<(), Error> {
        let listed = ListedVersions {
            source: view.source(),
            first,
            last,
            is_named,
            has_commits: view.has_commits(),
            is_feed: view.is_feed,
            is_plain: view.is_plain(),
        };
        if let Some(slots) = self.mapper.streams.record_listing(reading, listed).await? {
            view.set_slots(slots);
        }
        Ok(())
    }
}

/// A version of a shared table, or a range of its commits, before its restrictions are applied. Its schema and its files
/// can be read only through its [`Self::view`].
#[derive(Clone)]
pub struct SourceTable {
    tables: Arc<Tables>,
    table: Arc<ResolvedTable>,
    subject: Subject,
}

impl SourceTable {
    /// Fails with [`Error::FilesOverwritten`] if this past version would be served with other rows than it had.
    pub async fn check_not_overwritten(&self, client: Uuid) -> Result<(), Error> {
        let Subject::Snapshot(snapshot) = &self.subject else {
            return Ok(());
        };
        let head = self.table.rules.head.as_deref();
        self.tables.resources.check_not_overwritten(snapshot, head, client).await
    }

    pub(crate) fn snapshot(&self) -> &Arc<TableSnapshot> {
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

    /// Returns the value of `current_date`, if a filter uses it.
    pub fn day(&self) -> Option<i32> {
        self.table.day()
    }

    /// The id in the table's metadata.
    pub fn table_id(&self) -> &str {
        &self.snapshot().metadata.id
    }

    /// Returns the id of one of its listings. See [`TableSnapshot::listing_id`].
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
            let commits = self.checked_commits(start, end, wanted, client).await;
            let commits = commits.map_err(|error| explain_erased(&self.table, start, error))?;
            let latest = self.snapshot().with_files_of(&commits.first.table);
            Ok(self.with_subject(Subject::Commits(commits, latest)))
        })
    }

    /// Reads commits, and refuses them if one of their files was overwritten.
    pub(crate) fn checked_commits(
        &self,
        start: u64,
        end: u64,
        wanted: ChangesOf,
        client: Uuid,
    ) -> BoxFuture<'_, Result<Arc<Commits>, Error>> {
        Box::pin(async move {
            let commits = match self.read_commits(start, end, wanted, client).await {
                // The layout of an Iceberg table's own files is read from their footers. Plain files need none.
                Err(error) if lacks_erased_file(&self.table, start, &error) => {
                    let mut table = ResolvedTable::clone(&self.table);
                    table.rules.options.rewrite = true;
                    let plain = Self { table: Arc::new(table), ..self.clone() };
                    Box::pin(plain.read_commits(start, end, wanted, client)).await?
                }
                commits => commits?,
            };
            let head = self.table.rules.head.as_deref();
            let reader = &self.tables.resources.reader;
            reader.check_changes_not_overwritten(&commits, wanted, head, client).await?;
            Ok(commits)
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
            let mut changes = self.tables.resources.reader.changes_for(&commits, client).await?;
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
        let reader = &self.tables.resources.reader;
        let latest = self.snapshot();
        let table = &self.table;
        if let TableSource::Delta { bucket, location, .. } = &table.source {
            let live = delta_table_ref(bucket, location, &table.options);
            let source = self.tables.versions.logs.delta_source(live, &table.rules, start).await?;
            return reader.commits_for(&source, start..=end, wanted, client).await;
        }
        let skipped =
            Box::pin(skipped_versions(&self.tables.versions, table, latest, start)).await?;
        let find = |found: CatalogTable<'_>| {
            let keeps_positions = table.is_streamed() || table.rules.is_for_iceberg;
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
            let undo = UndoContext { readable, refused_until, skipped: skipped.clone() };
            Ok((described_by, ((before, undo), states.collect::<Vec<_>>())))
        };
        let read = |latest, ((before, undo), versions)| {
            reader.iceberg_commits_for(latest, before, undo, versions, wanted, client)
        };
        match self.tables.versions.read_iceberg(&table.source, find, read).await {
            Err(Error::Expired { .. }) => {
                let later = |found: CatalogTable<'_>| {
                    found.with_promised(&table.rules.promised).states_from(start.saturating_sub(1))
                };
                let mut states = self.tables.versions.in_catalog(&table.source, later).await?;
                states.retain(|state| !table.is_held_back() || state.version <= latest.version);
                Err(reader.explain_expired_changes(start, states).await)
            }
            read => read,
        }
    }

    /// Returns the recipient's view of it. `changes` is the request, if these are commits. Fails with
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
        Box::pin(self.tables.view(&self.table, head, changes))
    }

    /// Streams the files in any order, for a client who gets no more than its share of the threads. With
    /// `is_repeatable`, every node gives the files of a snapshot in the same order. Errors other
    /// than [`Error::Busy`] come out of the stream.
    pub fn files(
        &self,
        client: Uuid,
        is_repeatable: bool,
    ) -> BoxFuture<'_, Result<SourceFiles, Error>> {
        let reader = &self.tables.resources.reader;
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

    /// Streams the files in the order of pages, from a position on. Also returns the table as the listing has it, with known totals.
    pub fn list_from(
        &self,
        id: ListingId,
        from: Position,
        client: Uuid,
    ) -> BoxFuture<'_, Result<(Self, SourceFiles), Error>> {
        let reader = &self.tables.resources.reader;
        Box::pin(async move {
            let cursor = reader.list_from(id, &self.subject, from, client).await?;
            let listed = self.with_subject(cursor.subject().clone());
            Ok((listed, SourceFiles::of_listing(cursor)))
        })
    }
}
