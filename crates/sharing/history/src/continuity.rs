//! Lets a recipient continue a read where it stopped (`docs/internals/adr/0024-share-history.md`).

use crate::reads::{Reader, Reads, from_version};
use crate::resets::{Upgrade, n_resets};
use crate::resolved::{Reading, ResolvedTable};
use crate::slots::{Slots, has_variable_filter, scope_of};
use crate::stream::{Epoch, Stream};
use crate::versions::Versions;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_gateway::Gateway;
use lakeport_metadata::control::limits::READER_BYTES_MAX;
use lakeport_metadata::control::{ControlView, ERASED_CHANGES};
use lakeport_proto::control::{DayLease, ListingScope, PromiseKind, ReaderRow, RecordRead};
use lakeport_table_read::{Error, TableSnapshot};
use std::sync::Arc;

/// The different filters under which one recipient's promised versions can have been listed.
const SCOPES_MAX: usize = 32;

/// A recipient's queries of one table that keep their date past midnight.
const LEASES_MAX: usize = 64;

const DAY_MS: u64 = 86_400_000;

/// The versions that a response lists.
#[derive(Clone, Copy)]
pub struct ListedVersions<'a> {
    /// The snapshot whose metadata begins the response.
    pub source: &'a TableSnapshot,
    pub first: u64,
    pub last: u64,
    /// Whether the request names its versions, as a stream's does.
    pub is_named: bool,
    /// Whether the response has changes instead of a snapshot.
    pub has_commits: bool,
    /// Whether those are the change data feed.
    pub is_feed: bool,
    /// Whether the recipient gets plain Parquet.
    pub is_plain: bool,
}

fn is_same_scope(old: &ListingScope, new: &ListingScope) -> bool {
    ListingScope { last_version: new.last_version, ..old.clone() } == *new
}

/// Notes that versions are listed under `scope`. Returns `false` if a scope of a version from `needed` on had to be dropped.
fn add_scope(scopes: &mut Vec<ListingScope>, scope: &ListingScope, needed: u64) -> bool {
    if scopes.iter().any(|old| old.last_version >= scope.last_version && is_same_scope(old, scope))
    {
        return true;
    }
    // Only the last one can be extended: another would come before scopes under which these versions were listed.
    scopes.pop_if(|last| is_same_scope(last, scope));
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

/// Records what streams have listed, so that they can continue.
pub struct Streams {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) reads: Arc<Reads>,
}

impl Streams {
    /// Marks a table as read by a client that is, or may be, a stream.
    pub fn open_stream<'a>(
        &'a self,
        table: &'a mut ResolvedTable,
        reader: Reader,
        is_recognised: bool,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let view = self.reads.history_view().await?;
            if !view
                .share_history()
                .is_some_and(|history| is_recognised || history.unknown_streams_revision > 0)
            {
                return Ok(());
            }
            let row = reader.of_streams().row(&view, table)?;
            let upgrade = Upgrade::of(&view, table, &table.rules, reader, is_recognised)?;
            let filtered = row
                .scopes
                .iter()
                .filter(|s| !s.partition_filter.is_empty() || !s.row_filter.is_empty());
            table.stream = Some(Stream {
                epoch: Epoch::of(&view, table, n_resets(&row, is_recognised)),
                last_filtered: filtered
                    .map(|scope| scope.last_version)
                    .max()
                    .filter(|_| table.history),
                is_recognised,
                upgrade,
            });
            Ok(())
        })
    }

    /// Renews the last promise to a stream that waits for a commit, because it lists its last batch again when it restarts.
    pub fn renew_promise<'a>(&'a self, reading: Reading<'a>) -> BoxFuture<'a, Result<(), Error>> {
        let Reading { view, table, reader } = reading;
        Box::pin(async move {
            if table.stream.is_none() || !table.history {
                return Ok(());
            }
            self.reads
                .record_promise(
                    view,
                    &table.table,
                    reader,
                    RecordRead { renews: true, ..RecordRead::default() },
                )
                .await
        })
    }

    /// Records that these versions are listed, and returns the slots that give their files lasting ids, if the store keeps
    /// a share history.
    pub fn record_listing<'a>(
        &'a self,
        reading: Reading<'a>,
        listed: ListedVersions<'a>,
    ) -> BoxFuture<'a, Result<Option<Slots>, Error>> {
        let ListedVersions { first, is_named, .. } = listed;
        let Reading { view, table, reader } = reading;
        Box::pin(async move {
            let Some(history) = view.share_history() else {
                return Ok(None);
            };
            let stream = table.stream.as_ref().filter(|_| is_named);
            if stream.is_some() || listed.has_commits {
                let kind =
                    if listed.has_commits { PromiseKind::Changes } else { PromiseKind::Snapshot };
                self.reads
                    .record_promise(view, &table.table, reader, from_version(first, kind))
                    .await?;
            }
            self.reads.record_followed(reading, &listed.source.metadata.id).await?;
            let mut slots = Slots::new(history, &table.rules, listed.source);
            if let Some(stream) = stream {
                let row = self.record_scope(reading, stream, listed).await?;
                slots = slots.for_stream(&table.rules, listed.source, &row.scopes, first)?;
            } else if listed.has_commits {
                self.record_position(reading, listed.last, listed.is_feed).await;
            }
            Ok(Some(slots))
        })
    }

    /// Records up to which version a client has got a table's changes. Only the plan of an erasure uses that, so a failure does not
    /// fail the read.
    pub fn record_position<'a>(
        &'a self,
        reading: Reading<'a>,
        last: u64,
        is_feed: bool,
    ) -> BoxFuture<'a, ()> {
        let Reading { view, table, reader } = reading;
        let reader = reader.of_streams();
        let record = async move {
            let known = reader.row(view, table)?;
            let is_recorded = known.last_listed == Some(last) && known.follows_feed == is_feed;
            if !is_recorded && view.has_level(ERASED_CHANGES)? {
                let edit = |row: &mut ReaderRow| {
                    row.last_listed = Some(last);
                    row.follows_feed = is_feed;
                };
                self.reads.update_reader(table, reader, edit).await?;
            }
            Ok::<_, Error>(())
        };
        Box::pin(async move {
            if let Err(error) = record.await {
                tracing::warn!(%error, "failed to record how far a recipient has read a shared table");
            }
        })
    }

    async fn record_scope(
        &self,
        reading: Reading<'_>,
        stream: &Stream,
        listed: ListedVersions<'_>,
    ) -> Result<ReaderRow, Error> {
        let ListedVersions { first, last, .. } = listed;
        let Reading { view, table, reader } = reading;
        let upgrade = stream.upgrade;
        let known = reader.of_streams().row(view, table)?;
        let mut scope = scope_of(&table.rules, last);
        let source_id = &listed.source.metadata.id;
        let mut first_valid = 0;
        if !upgrade.is_recorded(&known)
            && let Some(last_before) =
                self.versions.committed_by(table, upgrade.at_ms.cast_signed()).await?
        {
            // A table's own files under one fixed filter have always been listed in the order of their slots.
            let keeps_order = !upgrade.is_edited
                && !listed.is_plain
                && !has_variable_filter(&table.rules)
                && known.scopes.iter().all(|old| is_same_scope(old, &scope));
            if keeps_order {
                scope.last_version = last.max(last_before);
            } else {
                first_valid = last_before + 1;
            }
        }
        let needed = view.promised(table)?.from_version.unwrap_or(first).min(first);
        // An unknown client that reads a snapshot may only be travelling in time.
        let is_following =
            (listed.has_commits || stream.is_recognised) && view.has_level(ERASED_CHANGES)?;
        let edit = |row: &mut ReaderRow| {
            upgrade.record(row, first, first_valid);
            if row.source_id != *source_id {
                row.source_id.clone_from(source_id);
                row.scopes.clear();
                row.last_listed = None;
            }
            // A stream lists its earlier batches again, and its position costs no command of its own.
            if is_following && row.last_listed < Some(last) {
                row.last_listed = Some(last);
                row.follows_feed = listed.is_feed;
            }
            let has_room = add_scope(&mut row.scopes, &scope, needed);
            row.n_resets += u64::from(!has_room);
            has_room
        };
        let (row, has_room) = self.reads.update_reader(table, reader.of_streams(), edit).await?;
        if n_resets(&row, stream.is_recognised) == stream.epoch.n_resets {
            return Ok(row);
        }
        let cause = if has_room {
            "the order of the table's files has changed since the provider's store was upgraded"
        } else {
            "the table's filters have changed too often for a stream to keep its position"
        };
        let why = format!(
            "{cause}: start a stream again with a new checkpoint, and repeat any other query"
        );
        Err(Error::ChangesUnavailable { version: first, why })
    }

    /// Serves a client that renews its URLs by repeating `request`: while they are valid, the query keeps its `current_date`,
    /// past one midnight at most.
    pub fn keep_day<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a mut ResolvedTable,
        reader: Reader,
        request: u128,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(today) = table.day() else {
                return Ok(());
            };
            let now_ms = self.gateway.clock().wall().0;
            let until_ms = now_ms + self.gateway.sharing_url_ttl(view).as_secs() * 1_000;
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
            let (_, day) = self.reads.update_reader(table, reader, edit).await?;
            table.rules.arguments.day = Some(day);
            Ok(())
        })
    }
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
