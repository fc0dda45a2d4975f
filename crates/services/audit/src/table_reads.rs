//! Decides which of the users' reads are recorded: the first of each user, table and hour.

use crate::audit::Audit;
use crate::owners::Owners;
use futures::FutureExt;
use lakeport_gateway::audit::{Event, TableRead, Through};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

pub(crate) const HOUR_MS: u64 = 3_600_000;
/// Reads that are remembered, in about 4 MiB. One that is forgotten is recorded again.
const REMEMBERED_MAX: usize = 65_536;

/// The hash of a user, a table and an hour. It is keyed, so nobody can hide a read behind a collision.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ReadId(u64);

pub(crate) struct TableReads {
    owners: Arc<Owners>,
    recorded: Cache<ReadId, ()>,
    hasher: RandomState,
    /// The last confirmed control state, for the moments in which a read would have to wait for a newer one.
    view: Mutex<Option<ControlView>>,
}

impl TableReads {
    pub(crate) fn new() -> Self {
        Self {
            owners: Arc::new(Owners::new()),
            recorded: Cache::new(REMEMBERED_MAX),
            hasher: RandomState::new(),
            view: Mutex::default(),
        }
    }

    pub(crate) fn follow(&self, view: &ControlView) {
        *self.view.lock() = Some(view.clone());
        // A read reports the failure, when it tries again.
        let _ = self.owners.follow_shares(view);
    }

    /// Lets the metadata store close.
    pub(crate) fn release_view(&self) {
        *self.view.lock() = None;
    }

    /// `None` for a read that is recorded each time.
    pub(crate) fn id(&self, event: &Event) -> Option<ReadId> {
        let read = event.table.as_ref().filter(|read| read.through != Through::Preview)?;
        let table = read.source.id.as_ref().unwrap_or(&read.source.name);
        let hour = event.time_ms / HOUR_MS;
        let parts = (&event.principal, table, read.through, read.schema_id, hour);
        Some(ReadId(self.hasher.hash_one(parts)))
    }

    pub(crate) fn is_recorded(&self, id: ReadId) -> bool {
        self.recorded.get(&id).is_some()
    }

    pub(crate) fn remember(&self, id: ReadId) {
        self.recorded.insert(id, ());
    }

    /// Lets the next read replace a record that was dropped.
    pub(crate) fn forget(&self, id: ReadId) {
        self.recorded.remove(&id);
    }
}

/// Control state can't be read, so it is unknown whether an object belongs to a table.
pub(crate) struct OwnerUnknown;

impl Audit {
    /// Adds the table of the event's object, if it has one. Never waits.
    pub(crate) fn find_table(&self, event: &mut Event) -> Result<(), OwnerUnknown> {
        let (None, Some((bucket, key))) = (&event.table, &event.object) else {
            return Ok(());
        };
        let reads = &self.0.table_reads;
        let confirmed = self.0.gateway.metadata().control(Freshness::Confirmed).now_or_never();
        let view = confirmed.and_then(Result::ok).or_else(|| reads.view.lock().clone());
        let source = reads.owners.find(&view.ok_or(OwnerUnknown)?, bucket, key);
        event.table = source.map_err(|_| OwnerUnknown)?.map(|source| TableRead {
            source,
            through: Through::Files,
            schema_id: 0,
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_gateway::audit::Source;

    fn read(user: &str, table: &str, time_ms: u64) -> Event {
        let source = Arc::new(Source::folder("lake", table));
        Event {
            principal: Some(user.to_owned()),
            table: Some(TableRead { source, through: Through::Files, schema_id: 0 }),
            time_ms,
            ..Event::default()
        }
    }

    #[test]
    fn only_the_same_user_table_and_hour_is_a_repeat() {
        let reads = TableReads::new();
        let is_repeat = |event| reads.is_recorded(reads.id(&event).unwrap());
        reads.remember(reads.id(&read("ann", "t", HOUR_MS)).unwrap());
        assert!(is_repeat(read("ann", "t", 2 * HOUR_MS - 1)));
        assert!(!is_repeat(read("ann", "t", 2 * HOUR_MS)));
        assert!(!is_repeat(read("ann", "u", HOUR_MS)));
        assert!(!is_repeat(read("bob", "t", HOUR_MS)));
    }

    #[test]
    fn beyond_the_bound_no_new_read_is_taken_for_a_repeat() {
        let reads = TableReads::new();
        for table in 0..2 * REMEMBERED_MAX {
            let id = reads.id(&read("ann", &table.to_string(), 0)).unwrap();
            assert!(!reads.is_recorded(id));
            reads.remember(id);
        }
        assert!(reads.recorded.len() <= REMEMBERED_MAX);
    }
}
