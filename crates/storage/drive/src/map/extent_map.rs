use super::access::ThreadPermits;
use super::attempt::Attempt;
use super::change::Change;
use super::lookup::View;
use super::memory::State;
use super::rows::{MapIdentity, SegmentRow, ShardRow};
use super::segments::Sums;
use crate::error::Error;
use crate::health::Health;
use crate::keys;
use lakeport_kv::{Durability, Kv, Rows, WriteBatch};
use lakeport_types::ShardId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The extent map of a drive.
///
/// Its methods wait for as long as the store takes, but for those in `memory`: who serves requests
/// goes through [`ExtentMap::look`], [`ExtentMap::ask`] and [`ExtentMap::change`].
pub(crate) struct ExtentMap {
    pub(super) kv: Arc<dyn Kv>,
    pub(super) rows: View,
    pub(super) in_memory: Option<View>,
    pub(super) staged: Arc<dyn Rows>,
    pub(super) permits: ThreadPermits,
    /// Held from the first look of a change to its end: the order of all changes.
    pub(super) guard: Mutex<()>,
    /// What is kept in memory. Never held while the store is asked, as everybody waits for it.
    pub(super) state: Mutex<State>,
    pub(super) sums: Arc<Sums>,
    health: Arc<Health>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finished {
    /// The shard can be read: these bytes, or those of a later attempt.
    Live,
    /// It was deleted meanwhile.
    Deleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// The map points to it.
    Live,
    /// Of a shard that is being written.
    Open,
    /// Of nothing any more.
    Dead,
}

impl ExtentMap {
    pub(crate) fn new(kv: Arc<dyn Kv>, health: Arc<Health>) -> Arc<Self> {
        let state = State::default();
        Arc::new(Self {
            rows: View::whole(&*kv),
            in_memory: View::in_memory(&*kv),
            staged: kv.rows(keys::STAGED),
            permits: ThreadPermits::default(),
            guard: Mutex::default(),
            sums: state.segments.sums(),
            state: Mutex::new(state),
            kv,
            health,
        })
    }

    /// Empties the map and says that it is being made for a drive.
    pub(crate) fn reset(&self, identity: MapIdentity) -> Result<(), Error> {
        let _guard = self.guard.lock();
        let mut batch = WriteBatch::new();
        for family in keys::FAMILIES {
            batch.delete_range(family, [], keys::END);
        }
        batch.put(keys::META, keys::IDENTITY_KEY, identity.encode());
        self.write(batch, Durability::Synced)?;
        self.state.lock().segments.clear();
        Ok(())
    }

    /// Which drive the map is of; `None` for an empty store or one that can't be understood.
    pub(crate) fn identity(&self) -> Result<Option<MapIdentity>, Error> {
        let row = self.kv.rows(keys::META).get(keys::IDENTITY_KEY)?;
        Ok(row.and_then(|row| MapIdentity::decode(&row)))
    }

    /// The last boot in which the map had a row for every segment file.
    pub(crate) fn boot(&self) -> Result<Option<u32>, Error> {
        let row = self.kv.rows(keys::META).get(keys::BOOT_KEY)?;
        let bytes = row.and_then(|row| row[..].try_into().ok());
        Ok(bytes.map(u32::from_le_bytes))
    }

    /// Sets [`Self::boot`], durably. `None` makes the next start check every segment file.
    pub(crate) fn set_boot(&self, boot: Option<u32>) -> Result<(), Error> {
        let mut batch = WriteBatch::new();
        match boot {
            Some(boot) => batch.put(keys::META, keys::BOOT_KEY, boot.to_le_bytes()),
            None => batch.delete(keys::META, keys::BOOT_KEY),
        }
        self.write(batch, Durability::Synced)
    }

    /// Stores the row of a segment that is about to be used, in place of any other of its number.
    ///
    /// # Durability
    /// When `Ok`, this and every earlier change is durable.
    pub(crate) fn put_segment(&self, number: u32, row: SegmentRow) -> Result<(), Error> {
        let guard = self.guard.lock();
        let mut batch = WriteBatch::new();
        batch.put(keys::SEGMENTS, keys::segment(number), row.encode());
        self.write(batch, Durability::Buffered)?;
        self.add_segment(number, row);
        drop(guard);
        self.flush()
    }

    /// The rows of the segments; `None` when one can't be understood.
    pub(crate) fn load_segments(&self) -> Result<Option<BTreeMap<u32, SegmentRow>>, Error> {
        let rows = self.kv.rows(keys::SEGMENTS);
        let mut segments = Vec::new();
        for item in rows.scan(Bound::Unbounded, Bound::Unbounded, lakeport_kv::Direction::Forward) {
            let (key, value) = item?;
            let number = key.first_chunk::<4>().map(|n| u32::from_be_bytes(*n));
            match number.zip(SegmentRow::decode(&value)) {
                Some((number, row)) => segments.push((number, row)),
                None => return Ok(None),
            }
        }
        // Built at once, the tree has full nodes and takes half the memory.
        Ok(Some(segments.into_iter().collect()))
    }

    /// Whether the store takes changes, for all that space has to do with it.
    pub(crate) fn check_space(&self) -> Result<(), Error> {
        self.kv.check_space().map_err(|error| self.record_error(error))
    }

    /// Makes durable what a start on a full drive has kept in memory. Until then [`Self::check_space`] fails.
    pub(crate) fn write_deferred(&self) -> Result<(), Error> {
        Ok(self.kv.write_deferred()?)
    }

    /// Makes a shard readable, all of whose extents are durable. After an error the attempt stays
    /// open, because on the drive it is complete: its space must not be given away.
    pub(crate) fn finish(&self, shard: ShardId, instance: u64) -> Result<Finished, Error> {
        let guard = self.guard.lock();
        let id = (shard, instance);
        let (extents, deleted_by, unneeded) = {
            let state = self.state.lock();
            let Some(open) = state.open.get(&id) else {
                return Err(Error::Misuse { rule: "an attempt is finished once" });
            };
            let unneeded = state.staged_only_by(id);
            (open.extents.clone(), open.deleted_by, unneeded)
        };
        let (attempt, _) = Attempt::of(instance, extents);
        if attempt.complete_len().is_none() {
            return Err(Error::Corrupt { what: "a finished shard is missing an extent" });
        }
        let mut change = Change::new(self, &guard);
        let mut row = change.load(shard)?;
        change.settle(shard, &mut row, vec![attempt], deleted_by)?;
        for key in unneeded {
            change.batch.delete(keys::STAGED, key);
        }
        let live = row.live.is_some_and(|live| live.instance >= instance);
        change.store(shard, &row);
        change.commit()?;
        self.state.lock().end(id);
        Ok(if live { Finished::Live } else { Finished::Deleted })
    }

    /// Those of the shards that a delete has to write a tombstone for: that are here, or being
    /// written.
    pub(crate) fn deletable(&self, shards: &[ShardId]) -> Result<Vec<ShardId>, Error> {
        let distinct: BTreeSet<ShardId> = shards.iter().copied().collect();
        let mut found = Vec::new();
        for shard in distinct {
            let is_open = self.state.lock().open_attempts(shard).next().is_some();
            if is_open || self.load_shard(shard)?.is_some_and(|row| row.live.is_some()) {
                found.push(shard);
            }
        }
        Ok(found)
    }

    /// Applies a durable tombstone. Can be repeated.
    ///
    /// A shard that is being written has no row yet that could keep the tombstone, and on the drive
    /// it may be complete already. So the tombstone is staged for it, in the same batch: a start
    /// behind whose mark it lies must not find the shard alive.
    pub(crate) fn delete(&self, shards: &[ShardId], tombstone: u64) -> Result<(), Error> {
        for some in shards.chunks(crate::limits::STEP_ROWS) {
            let guard = self.guard.lock();
            let awaiting = self.state.lock().note_delete(some, tombstone);
            let mut change = Change::new(self, &guard);
            for shard in some {
                let mut row = change.load(*shard)?;
                change.settle(*shard, &mut row, Vec::new(), Some(tombstone))?;
                change.store(*shard, &row);
            }
            for (shard, _) in &awaiting {
                let key = keys::staged_tombstone(*shard, tombstone);
                change.batch.put(keys::STAGED, key, []);
            }
            change.commit()?;
            let mut state = self.state.lock();
            for id in awaiting {
                // One given up meanwhile leaves its row to the next start.
                if let Some(open) = state.open.get_mut(&id) {
                    open.staged.insert(keys::staged_tombstone(id.0, tombstone));
                }
            }
        }
        Ok(())
    }

    pub(super) fn load_shard(&self, shard: ShardId) -> Result<Option<ShardRow>, Error> {
        self.rows.shard(shard).map_err(|error| match error {
            Error::Map(error) => self.record_error(error),
            error => error,
        })
    }

    /// Writes a batch. A store that has failed makes the drive failed: what is finished from then
    /// on could not be found.
    pub(super) fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        self.kv.write(batch, durability).map_err(|e| self.record_error(e))
    }

    /// Makes all changes so far durable.
    pub(crate) fn flush(&self) -> Result<(), Error> {
        self.kv.flush().map_err(|e| self.record_error(e))
    }

    fn record_error(&self, error: lakeport_kv::Error) -> Error {
        if error.is_final() {
            self.health.fail(format!("extent map: {error}"));
        }
        Error::Map(error)
    }
}
