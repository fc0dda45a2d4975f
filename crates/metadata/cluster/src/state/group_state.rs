use super::intake::Transfer;
use super::rows::GroupRows;
use super::snapshot::{SnapshotData, Source, Staged};
use crate::blocking::blocking;
use crate::error::Error;
use crate::fatal::FatalHook;
use crate::format::{Applied, FormatError};
use crate::keys;
use crate::log::SpaceRetry;
use crate::types::{
    BatchOutcome, COMMAND_POSITION_BITS, CommandBatch, Entry, LogId, Payload, SnapshotMeta,
    StoredMembership,
};
use lakeport_kv::{Direction, Durability, Kv, Rows, WriteBatch};
use lakeport_metadata::{ApplyContext, ApplyError, Overlay, Plane, StateMachine, next_stamp};
use lakeport_types::TimestampMs;
use parking_lot::{Mutex, RwLock};
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Bytes of changes after which they are written, in the middle of an entry if need be: one entry of
/// a megabyte can change a hundred times as much, and the store takes no batch above 64 MiB. What
/// one command changes comes on top, and is far less than the rest.
const CHANGES_BYTES: usize = 16 * 1024 * 1024;

const _: () = assert!(3 * CHANGES_BYTES < lakeport_kv::MAX_BATCH_BYTES);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ViewError {
    #[error(transparent)]
    Kv(#[from] lakeport_kv::Error),
    #[error(transparent)]
    Format(#[from] FormatError),
}

/// The rows of a group and its state machine. Shared by what applies and what asks.
pub(crate) struct GroupState {
    plane: Plane,
    kv: Arc<dyn Kv>,
    machine: Arc<dyn StateMachine>,
    /// The mark as it was last written.
    pub(super) applied: Mutex<Applied>,
    /// Generation of the rows in use. Held for reading while a view is made, for writing while a
    /// snapshot takes the place of the rows: a view never looks at the wrong ones.
    generation: RwLock<u32>,
    pub(super) space_retry: SpaceRetry,
    /// Whether a snapshot is being taken in.
    pub(super) staging: Arc<AtomicBool>,
    pub(super) transfer: Mutex<Option<Transfer>>,
    fatal: Arc<FatalHook>,
}

impl GroupState {
    /// Opens the state of a group, and removes what a broken-off snapshot left.
    pub(crate) fn open(
        plane: Plane,
        kv: Arc<dyn Kv>,
        machine: Arc<dyn StateMachine>,
        fatal: Arc<FatalHook>,
    ) -> Result<Arc<Self>, Error> {
        let applied = match kv.rows(keys::ROWS).get(&keys::applied(plane))? {
            Some(row) => {
                Applied::decode(plane, &row).map_err(|source| Error::Damaged { plane, source })?
            }
            None => Applied::default(),
        };
        let state = Self {
            plane,
            kv,
            machine,
            generation: RwLock::new(applied.generation),
            applied: Mutex::new(applied),
            space_retry: SpaceRetry::default(),
            staging: Arc::default(),
            transfer: Mutex::default(),
            fatal,
        };
        state.clean_up()?;
        Ok(Arc::new(state))
    }

    /// Removes rows of other generations. Where there are none nothing is written, so that a start
    /// needs no space for it.
    pub(super) fn clean_up(&self) -> Result<(), lakeport_kv::Error> {
        let live = *self.generation.read();
        let rows = self.kv.rows(keys::ROWS);
        let mut batch = WriteBatch::new();
        for (from, to) in self.other_generations(live) {
            let bounds = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
            let mut scan = rows.scan(bounds.0, bounds.1, Direction::Forward);
            if scan.next().transpose()?.is_some() {
                batch.delete_range(keys::ROWS, &from, &to);
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.kv.write(batch, Durability::Buffered)
    }

    pub(crate) fn plane(&self) -> Plane {
        self.plane
    }

    pub(crate) fn machine(&self) -> &dyn StateMachine {
        &*self.machine
    }

    pub(crate) fn kv(&self) -> &dyn Kv {
        &*self.kv
    }

    /// About the disk space of the group's rows, if the store knows. Blocks.
    pub(crate) fn stored_bytes(&self) -> Option<u64> {
        let from = keys::prefix(self.plane);
        let to = keys::after(&from)?;
        self.kv.stored_bytes(keys::ROWS, Some((&from[..], &to[..])))
    }

    /// Applying no longer waits while the store has no space, but fails. For the end of the node.
    pub(crate) fn stop_waiting(&self) {
        self.space_retry.give_up();
    }

    pub(crate) fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let applied = self.applied.lock();
        (applied.log_id, applied.membership.clone())
    }

    /// The stamp of the last commands applied.
    pub(crate) fn stamp(&self) -> TimestampMs {
        self.applied.lock().stamp
    }

    /// A view of the rows that stays as they are now. Blocks.
    pub(crate) fn view(&self) -> Result<Arc<dyn Rows>, lakeport_kv::Error> {
        let generation = self.generation.read();
        let rows = self.kv.snapshot(keys::ROWS)?;
        Ok(Arc::new(GroupRows::new(rows, self.plane, *generation)))
    }

    /// As [`Self::view`], with the index of the last entry in it. Blocks.
    pub(crate) fn indexed_view(&self) -> Result<(Arc<dyn Rows>, u64), ViewError> {
        let (rows, applied) = self.marked_view()?;
        Ok((rows, applied.log_id.map_or(0, |id| id.index)))
    }

    fn marked_view(&self) -> Result<(Arc<GroupRows>, Applied), ViewError> {
        let rows = self.kv.snapshot(keys::ROWS)?;
        let applied = match rows.get(&keys::applied(self.plane))? {
            Some(mark) => Applied::decode(self.plane, &mark)?,
            None => Applied::default(),
        };
        let rows = GroupRows::new(rows, self.plane, applied.generation);
        Ok((Arc::new(rows), applied))
    }

    /// Applies entries in order and returns an outcome for each.
    ///
    /// A command is atomic: what it changes is written in one batch, with the mark that counts it.
    /// An entry is not: it may be written in several batches, and a crash in between leaves its
    /// first commands applied, which the mark says, and the others to be applied from the log.
    /// Outcomes of commands that an earlier incarnation applied are empty; nobody waits for them.
    /// While the store has no space, this waits. A command that can't be applied and a failure of
    /// the store are final for this node, and reported.
    ///
    /// # Durability
    /// Rows and mark are in the store, in order with everything before, but not synced: the log
    /// holds the entries.
    pub(crate) fn apply(&self, entries: &[Entry]) -> io::Result<Vec<BatchOutcome>> {
        let result = catch_unwind(AssertUnwindSafe(|| self.try_apply(entries)));
        let error = match result {
            Ok(Ok(outcomes)) => return Ok(outcomes),
            // A lack of space is waited out, except by a node that is ending anyway.
            Ok(Err(ApplyError::Kv(e @ lakeport_kv::Error::OutOfSpace { .. }))) => {
                return Err(io::Error::other(e));
            }
            Ok(Err(e)) => e.to_string(),
            Err(panic) => format!("the state machine panicked: {}", panic_text(&*panic)),
        };
        self.fatal.report(Some(self.plane), error.clone());
        Err(io::Error::other(error))
    }

    fn try_apply(&self, entries: &[Entry]) -> Result<Vec<BatchOutcome>, ApplyError> {
        let mut applied = self.applied.lock().clone();
        let rows = GroupRows::new(self.kv.rows(keys::ROWS), self.plane, applied.generation);
        let mut overlay = Overlay::new(&rows);
        let mut outcomes = Vec::with_capacity(entries.len());
        for entry in entries {
            let mut outcome = BatchOutcome::default();
            match &entry.payload {
                Payload::Blank => {}
                Payload::Normal(batch) => {
                    applied.stamp = next_stamp(applied.stamp, batch.stamp());
                    outcome = self.apply_batch(&mut overlay, entry, batch, &applied)?;
                }
                Payload::Membership(membership) => {
                    let id = Some(entry.log_id);
                    applied.membership = StoredMembership::new(id, membership.clone());
                }
            }
            applied.log_id = Some(entry.log_id);
            applied.commands_of_next = 0;
            outcomes.push(outcome);
        }
        self.write_changes(&mut overlay, &applied)?;
        Ok(outcomes)
    }

    /// Writes what was changed so far, with the mark that says how far that is.
    fn write_changes(
        &self,
        overlay: &mut Overlay<'_>,
        applied: &Applied,
    ) -> Result<(), lakeport_kv::Error> {
        let mut batch = WriteBatch::new();
        let prefix = keys::rows(self.plane, applied.generation);
        for (key, value) in overlay.take_changes() {
            let key = [&prefix[..], &key].concat();
            match value {
                Some(value) => batch.put(keys::ROWS, key, value),
                None => batch.delete(keys::ROWS, key),
            }
        }
        self.space_retry.run(|| self.write_mark(applied, batch.clone(), Durability::Buffered))
    }

    fn apply_batch(
        &self,
        overlay: &mut Overlay<'_>,
        entry: &Entry,
        batch: &CommandBatch,
        applied: &Applied,
    ) -> Result<BatchOutcome, ApplyError> {
        let done = applied.commands_of_next as usize;
        let mut outcomes = Vec::with_capacity(batch.len());
        outcomes.resize(done, Vec::new());
        let first = entry.log_id.index << COMMAND_POSITION_BITS;
        for (position, command) in (0u32..).zip(batch.commands()).skip(done) {
            if overlay.bytes() >= CHANGES_BYTES {
                let within = Applied { commands_of_next: position, ..applied.clone() };
                self.write_changes(overlay, &within)?;
            }
            let context = ApplyContext {
                index: first + u64::from(position),
                term: entry.log_id.leader_id.term,
                stamp: applied.stamp,
            };
            outcomes.push(self.machine.apply(overlay, context, &command)?);
        }
        Ok(BatchOutcome { outcomes })
    }

    /// Writes rows together with the mark, and makes the mark known.
    fn write_mark(
        &self,
        applied: &Applied,
        mut batch: WriteBatch,
        durability: Durability,
    ) -> Result<(), lakeport_kv::Error> {
        let mark = applied.encode(self.plane);
        batch.put(keys::ROWS, keys::applied(self.plane), mark);
        self.kv.write(batch, durability)?;
        *self.applied.lock() = applied.clone();
        Ok(())
    }

    /// The state as it is now: rows and mark of one moment. Blocks.
    pub(super) fn snapshot(&self) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let (rows, applied) = self.marked_view().map_err(io::Error::other)?;
        let meta = SnapshotMeta {
            last_log_id: applied.log_id,
            last_membership: applied.membership.clone(),
        };
        let source = Source::View { plane: self.plane, rows, applied };
        Ok((meta, SnapshotData(source)))
    }

    /// Replaces the state by a snapshot.
    ///
    /// # Durability
    /// On `Ok` the new state is synced. A crash before leaves the old one; what was received is
    /// removed at the next start.
    pub(super) fn install(&self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let old = self.applied.lock().clone();
        let staged = match data.0 {
            Source::Staged(staged) => staged,
            _ => blocking(|| self.receive(meta, data.into_frames()))?,
        };
        let Staged { generation, applied: received, guard: _guard } = staged;
        if generation != old.generation.wrapping_add(1) {
            return Err(io::Error::other("the snapshot was staged for an earlier state"));
        }
        let applied = Applied {
            log_id: meta.last_log_id,
            membership: meta.last_membership.clone(),
            stamp: received.stamp,
            generation,
            commands_of_next: received.commands_of_next,
        };
        let mut batch = WriteBatch::new();
        for (from, to) in self.other_generations(generation) {
            batch.delete_range(keys::ROWS, from, to);
        }
        let replace = || -> Result<(), lakeport_kv::Error> {
            let mut in_use = self.generation.write();
            self.write_mark(&applied, batch.clone(), Durability::Synced)?;
            *in_use = generation;
            Ok(())
        };
        blocking(|| self.space_retry.run(replace)).map_err(|e| self.fail(e))
    }

    /// A store that fails a write has failed for good. A lack of space is waited out, except by a node that is ending
    /// anyway.
    pub(super) fn fail(&self, error: lakeport_kv::Error) -> io::Error {
        if !matches!(error, lakeport_kv::Error::OutOfSpace { .. }) {
            self.fatal.report(Some(self.plane), error.to_string());
        }
        io::Error::other(error)
    }

    /// Where rows of all generations but one lie: from, and up to.
    fn other_generations(&self, live: u32) -> [(Vec<u8>, Vec<u8>); 2] {
        let live_rows = keys::rows(self.plane, live);
        let behind = keys::after(&live_rows).expect("a plane is no 255");
        let end = keys::after(&keys::prefix(self.plane)).expect("a plane is no 255");
        let first = keys::rows(self.plane, 0);
        [(first.to_vec(), live_rows.to_vec()), (behind, end)]
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}
