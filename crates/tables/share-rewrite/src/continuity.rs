//! Lets a recipient continue a read where it stopped, or tells it that it can't (`docs/internals/adr/0024-share-history.md`).

use crate::reads::{Reader, from_version};
use crate::rewriter::Rewriter;
use crate::rules::ResolvedTable;
use crate::slots::{Slots, has_variable_filter, scope_of};
use crate::view::TableView;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::limits::READER_BYTES_MAX;
use lakeport_proto::control::{
    DayLease, ListingScope, PromiseKind, ReaderRow, RecordRead, ShareHistory,
};
use lakeport_table_read::{Error, rewrites_files};

/// The different filters under which one recipient's promised versions can have been listed.
const SCOPES_MAX: usize = 32;
/// A recipient's queries of one table that keep their date past midnight.
const LEASES_MAX: usize = 64;
const DAY_MS: u64 = 86_400_000;

/// The events after which a recipient's checkpoints were no longer valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamLineage {
    fork_revision: u64,
    n_resets: u64,
}

impl StreamLineage {
    /// What replaces the table's id, if there were any. Spark refuses a checkpoint that has another id.
    pub fn table_id(self, id: &str) -> Option<String> {
        (self != Self::default()).then(|| {
            let hash =
                blake3::hash(format!("{id} {} {}", self.fork_revision, self.n_resets).as_bytes());
            let bytes = std::array::from_fn(|at| hash.as_bytes()[at]);
            uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
        })
    }
}

/// What is known of a client that keeps a position in a version's files.
#[derive(Clone)]
pub(crate) struct Stream {
    lineage: StreamLineage,
    /// Whether the files would still be listed as they were before the store kept a history.
    has_former_order: bool,
    /// The last version that it has listed under a filter.
    last_filtered: Option<u64>,
}

/// Whether nothing has changed that the ids of files depended on before the store kept a history.
fn has_former_order(
    (view, history): (&ControlView, ShareHistory),
    table: &ResolvedTable,
    (reader, row): (Reader, &ReaderRow),
) -> Result<bool, Error> {
    let mut changed = table.generation;
    if !table.rules.arguments.properties.is_empty() {
        changed = changed.max(view.recipient(reader.recipient)?.map_or(0, |found| found.revision));
    }
    if rewrites_files(&table.options) || row.first_ordered_version > Some(0) {
        // Each site has its own sealing key.
        let site = view.site()?;
        let promoted = if site.epoch > 0 { site.revision } else { 0 };
        let moved = if view.is_read_only() { u64::MAX } else { promoted };
        changed = changed.max(view.sealing_key()?.revision).max(moved);
    }
    Ok(table.timeline.epoch == 0 && table.day().is_none() && changed < history.since_revision)
}

/// Whether a stream may have a position in a list that can't be produced any more.
fn needs_reset(table: &ResolvedTable, row: &ReaderRow, has_former_order: bool) -> bool {
    table.timeline.epoch == 0 && !row.is_migrated && !has_former_order
}

/// Notes that versions are listed under `scope`. Returns `false` if a scope of a version from `needed` on had to be dropped.
fn add_scope(scopes: &mut Vec<ListingScope>, scope: &ListingScope, needed: u64) -> bool {
    let is_same = |old: &ListingScope| {
        ListingScope { last_version: scope.last_version, ..old.clone() } == *scope
    };
    if scopes.iter().any(|old| old.last_version >= scope.last_version && is_same(old)) {
        return true;
    }
    // Only the last one can be extended: another would come before scopes under which these versions were listed.
    scopes.pop_if(|last| is_same(last));
    scopes.push(scope.clone());
    let bytes =
        |s: &ListingScope| s.partition_filter.len() + s.row_filter.len() + s.properties.len();
    while scopes.len() > SCOPES_MAX
        || scopes.iter().map(bytes).sum::<usize>() > READER_BYTES_MAX / 2
    {
        let Some(at) = scopes.iter().position(|old| old.last_version < needed) else {
            scopes.clear();
            return false;
        };
        scopes.remove(at);
    }
    true
}

impl ResolvedTable {
    pub fn stream_lineage(&self) -> StreamLineage {
        self.stream.as_ref().map(|stream| stream.lineage).unwrap_or_default()
    }

    /// Prepares for listing the versions from `first` on, whose order may depend on filters that have been removed.
    pub fn list_from(&mut self, first: u64) {
        let last_filtered = self.stream.as_ref().and_then(|stream| stream.last_filtered);
        self.rules.needs_partitions = last_filtered >= Some(first);
    }

    /// Whether [`Self::list_from`] has changed how an Iceberg table's files are described.
    pub fn needs_partitions(&self) -> bool {
        self.rules.needs_partitions
    }
}

impl Rewriter {
    /// Marks a table as read by a stream.
    pub fn open_stream<'a>(
        &'a self,
        table: &'a mut ResolvedTable,
        reader: Reader,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let view = self.history_view().await?;
            let Some(history) = view.share_history().filter(|_| table.history) else {
                return Ok(());
            };
            // A stream that waits for a commit lists its last batch again when it restarts.
            let renewal = RecordRead { renews: true, ..RecordRead::default() };
            self.record_promise((&view, &table.table, reader), renewal).await?;
            let row = reader.of_streams().row(&view, table)?;
            let has_former_order = has_former_order((&view, history), table, (reader, &row))?;
            let n_resets = row.n_resets + u64::from(needs_reset(table, &row, has_former_order));
            let filtered = row
                .scopes
                .iter()
                .filter(|s| !s.partition_filter.is_empty() || !s.row_filter.is_empty());
            table.stream = Some(Stream {
                lineage: StreamLineage { fork_revision: history.fork_revision, n_resets },
                last_filtered: filtered.map(|scope| scope.last_version).max(),
                has_former_order,
            });
            Ok(())
        })
    }

    /// Records that these versions are listed, and gives their files lasting ids. `is_named` says that the request names
    /// its versions, as a stream's does.
    pub fn record_listing<'a>(
        &'a self,
        (view, table, reader): (&'a ControlView, &'a ResolvedTable, Reader),
        listed: &'a mut TableView,
        (versions, is_named): ((u64, u64), bool),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(history) = view.share_history() else {
                return Ok(());
            };
            let stream = table.stream.as_ref().filter(|_| is_named);
            if stream.is_some() || listed.has_commits() {
                let kind =
                    if listed.has_commits() { PromiseKind::Changes } else { PromiseKind::Snapshot };
                self.record_promise((view, &table.table, reader), from_version(versions.0, kind))
                    .await?;
            }
            if has_missed_fork(view, table, reader)? {
                let mark = |row: &mut ReaderRow| row.fork_revision = history.fork_revision;
                self.update_reader(table, reader, mark).await?;
            }
            // A snapshot is a reload.
            let (followed, id) =
                (reader.row(view, table)?.followed_id, &listed.source().metadata.id);
            if table.stream.is_none() && !followed.is_empty() && followed != *id {
                self.update_reader(table, reader, |row| row.followed_id.clone_from(id)).await?;
            }
            let mut slots = Slots::new(history, &table.rules, listed.source());
            if let Some(stream) = stream {
                let asked = (view, table, reader.of_streams());
                let row = self.record_scope(asked, stream, listed, versions).await?;
                let first_ordered = row.first_ordered_version.filter(|_| stream.has_former_order);
                slots.follow(
                    &table.rules,
                    listed.source(),
                    &row.scopes,
                    (versions.0, first_ordered.unwrap_or(0)),
                )?;
            }
            listed.set_slots(slots);
            Ok(())
        })
    }

    async fn record_scope(
        &self,
        (view, table, reader): (&ControlView, &ResolvedTable, Reader),
        stream: &Stream,
        listed: &TableView,
        (first, last): (u64, u64),
    ) -> Result<ReaderRow, Error> {
        let mut first_ordered = 0;
        if stream.has_former_order
            && (listed.is_plain() || has_variable_filter(&table.rules))
            && reader.row(view, table)?.first_ordered_version.is_none()
        {
            let since_ms = view.share_history().unwrap_or_default().since_ms;
            let former = self.committed_by(table, since_ms.cast_signed()).await?;
            first_ordered = former.map_or(0, |version| version + 1);
        }
        let (scope, source_id) = (scope_of(&table.rules, last), &listed.source().metadata.id);
        let needed = view.promised(table)?.from_version.unwrap_or(first).min(first);
        let edit = |row: &mut ReaderRow| {
            if needs_reset(table, row, stream.has_former_order) {
                row.n_resets += 1;
                row.first_ordered_version = Some(0);
            }
            row.is_migrated |= first >= *row.first_ordered_version.get_or_insert(first_ordered);
            if row.source_id != *source_id {
                row.source_id.clone_from(source_id);
                row.scopes.clear();
            }
            row.n_resets += u64::from(!add_scope(&mut row.scopes, &scope, needed));
        };
        let (row, ()) = self.update_reader(table, reader, edit).await?;
        if row.n_resets != stream.lineage.n_resets {
            let why = "the table's filters have changed too often for a stream to keep its position: start it again \
                       with a new checkpoint";
            return Err(Error::ChangesUnavailable { version: first, why: why.to_owned() });
        }
        // Only a listing shows that a table is rewritten automatically, so that its order depended on the sealing key.
        if let Some(history) = view.share_history().filter(|_| !view.is_read_only())
            && stream.has_former_order
            && needs_reset(table, &row, has_former_order((view, history), table, (reader, &row))?)
        {
            let why = "the order of the table's files has changed since the provider's store was upgraded: start the \
                       stream again with a new checkpoint";
            return Err(Error::ChangesUnavailable { version: first, why: why.to_owned() });
        }
        Ok(row)
    }

    /// Refuses changes to a recipient who may have read a commit, up to version `known`, that a restore or a promotion lost.
    pub fn check_fork<'a>(
        &'a self,
        (view, table, reader): (&'a ControlView, &'a ResolvedTable, Reader),
        (first, known): (u64, Option<u64>),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let common_ms = view.share_history().unwrap_or_default().common_ms;
            if !has_missed_fork(view, table, reader)?
                || !has_missed_fork(&self.history_view().await?, table, reader)?
                || known <= self.committed_by(table, common_ms.cast_signed()).await?
            {
                return Ok(());
            }
            let why = "the provider's store was restored or has failed over, and may have lost commits that you have \
                       read: reload the table as a snapshot, or start the stream again with a new checkpoint";
            Err(Error::ChangesUnavailable { version: first, why: why.to_owned() })
        })
    }

    /// Records which table a recipient follows under this name, and refuses to continue from a version of another one.
    /// Streams compare the table's id themselves.
    pub fn check_followed<'a>(
        &'a self,
        (view, table, reader): (&'a ControlView, &'a ResolvedTable, Reader),
        source_id: &'a str,
        (first, known): (u64, Option<u64>),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if table.stream.is_some()
                || view.share_history().is_none()
                || reader.row(view, table)?.followed_id == source_id
            {
                return Ok(());
            }
            let follow = |row: &mut ReaderRow| {
                if row.followed_id.is_empty() || known < Some(table.start_version) {
                    source_id.clone_into(&mut row.followed_id);
                }
            };
            if self.update_reader(table, reader, follow).await?.0.followed_id == source_id {
                return Ok(());
            }
            let why = "another table has replaced the one whose changes you have read: reload the table as a snapshot";
            Err(Error::ChangesUnavailable { version: first, why: why.to_owned() })
        })
    }

    /// For a client that renews its URLs by repeating `request`: while they are valid, the query keeps its `current_date`,
    /// past one midnight at most.
    pub fn keep_day<'a>(
        &'a self,
        view: &'a ControlView,
        (table, reader): (&'a mut ResolvedTable, Reader),
        request: u128,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(today) = table.day() else {
                return Ok(());
            };
            let now_ms = self.cache.gateway.clock().wall().0;
            let until_ms = now_ms + self.cache.gateway.sharing_url_ttl(view).as_secs() * 1_000;
            let request = Bytes::copy_from_slice(&request.to_be_bytes());
            let edit = |row: &mut ReaderRow| {
                row.leases
                    .retain(|old| old.until_ms > now_ms && (today - 1..=today).contains(&old.day));
                let own = row.leases.iter().position(|old| old.request == request);
                let day = own.map_or(today, |at| row.leases.remove(at).day);
                if u64::try_from(day) != Ok(until_ms / DAY_MS) {
                    row.leases.insert(0, DayLease { request: request.clone(), day, until_ms });
                    row.leases.truncate(LEASES_MAX);
                }
                day
            };
            let (_, day) = self.update_reader(table, reader, edit).await?;
            table.rules.arguments.day = Some(day);
            Ok(())
        })
    }
}

/// Whether a recipient may have read a table before the last restore or promotion, and has not since.
fn has_missed_fork(
    view: &ControlView,
    table: &ResolvedTable,
    reader: Reader,
) -> Result<bool, Error> {
    let history = view.share_history().unwrap_or_default();
    if !table.history || history.fork_revision <= table.timeline.epoch {
        return Ok(false);
    }
    // A job may have got a new token in the meantime.
    let new_ms = history.fork_ms + view.history_window_ms();
    Ok(reader.row(view, table)?.fork_revision != history.fork_revision
        && view.recipient(reader.recipient)?.is_none_or(|found| found.created.0 < new_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(filter: impl ToString, last_version: u64) -> ListingScope {
        ListingScope { row_filter: filter.to_string(), last_version, ..ListingScope::default() }
    }

    #[test]
    fn a_version_keeps_the_scopes_that_it_was_listed_under() {
        let mut scopes = Vec::new();
        for (filter, last) in [("a", 1), ("a", 3), ("b", 5), ("a", 2), ("a", 5)] {
            assert!(add_scope(&mut scopes, &scope(filter, last), 0));
        }
        assert_eq!(scopes, [scope("a", 3), scope("b", 5), scope("a", 5)]);
    }

    #[test]
    fn only_scopes_of_versions_that_are_not_promised_give_way() {
        let mut scopes: Vec<_> = (0..SCOPES_MAX as u64).map(|n| scope(n, n)).collect();
        assert!(add_scope(&mut scopes, &scope("a", 99), 1));
        assert_eq!((scopes.len(), &scopes[0]), (SCOPES_MAX, &scope(1, 1)));
        assert!(!add_scope(&mut scopes, &scope("b", 99), 1));
    }
}
