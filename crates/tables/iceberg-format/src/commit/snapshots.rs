//! Updates of snapshots and snapshot references (branches and tags).

use super::draft::{Draft, refused};
use crate::error::Error;
use crate::growth::TableLimit;
use crate::limits::CLOCK_SKEW_MS;
use crate::refs::{MAIN, SnapshotRef};
use crate::snapshot::Snapshot;
use crate::table::SnapshotLogEntry;

const ADD: &str = "add-snapshot";

impl Draft<'_> {
    pub(super) fn add_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        if snapshot.id < 0 {
            // Many tables use -1 for "no snapshot".
            return refused(ADD, "a snapshot id must not be negative");
        }
        if self.snapshot_positions.contains_key(&snapshot.id) {
            return refused(ADD, format!("snapshot {} already exists", snapshot.id));
        }
        TableLimit::SNAPSHOTS.check_room(ADD, self.snapshot_positions.len())?;
        if snapshot.timestamp_ms > self.now_ms.saturating_add(CLOCK_SKEW_MS) {
            let reason = "its time is more than a minute ahead: check the writer's clock";
            return refused(ADD, reason);
        }
        self.check_parent(snapshot)?;
        let mut snapshot = match self.table.format_version {
            1 => snapshot.without_sequence_number()?,
            _ => self.advance_sequence_number(snapshot)?,
        };
        let schema = snapshot.schema_id.and_then(|id| self.schema_ids.get(&id));
        if let Some(id) = schema.filter(|id| snapshot.schema_id != Some(**id)) {
            snapshot = snapshot.with_schema_id(*id);
        }
        if self.table.format_version >= 3 {
            self.advance_next_row_id(&snapshot)?;
        }
        self.snapshot_positions.insert(snapshot.id, self.table.snapshots.len());
        self.added_snapshots.insert(snapshot.id);
        self.table.snapshots.push(snapshot);
        Ok(())
    }

    /// The parent snapshot must exist. If it has expired meanwhile, the writer must refresh.
    fn check_parent(&self, snapshot: &Snapshot) -> Result<(), Error> {
        match snapshot.parent_id {
            Some(parent) if !self.snapshot_positions.contains_key(&parent) => {
                stale(ADD, format!("its parent, snapshot {parent}, does not exist"))
            }
            _ => Ok(()),
        }
    }

    /// Checks what format version 2 requires of a snapshot, and advances `last-sequence-number`.
    ///
    /// A snapshot without a parent may have an old sequence number, as in the reference implementation: a table
    /// replacement can't know of concurrent writes, and needs no order between its files and theirs.
    fn advance_sequence_number(&mut self, snapshot: &Snapshot) -> Result<Snapshot, Error> {
        if snapshot.manifest_list().is_none() || snapshot.operation().is_none() {
            return refused(ADD, "it needs a manifest-list and a summary with an operation");
        }
        let number = snapshot.sequence_number;
        let last = self.table.last_sequence_number;
        if number < 1 {
            return refused(ADD, "it needs a sequence-number");
        }
        if number <= last && snapshot.parent_id.is_some() {
            return stale(
                ADD,
                format!(
                    "sequence number {number} is not greater than the last sequence number, {last}"
                ),
            );
        }
        self.table.last_sequence_number = last.max(number);
        Ok(snapshot.clone())
    }

    /// Row lineage: advances `next-row-id` past the snapshot's rows, on any branch.
    fn advance_next_row_id(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let (Some(first), Some(added @ 0..)) = (snapshot.first_row_id, snapshot.added_rows) else {
            return refused(ADD, "version 3 needs first-row-id and added-rows");
        };
        let next = self.table.next_row_id;
        if first < next {
            return stale(
                ADD,
                format!("first-row-id {first} is already assigned: next-row-id is {next}"),
            );
        }
        match first.checked_add(added) {
            Some(next) => self.table.next_row_id = next,
            None => return refused(ADD, "its row ids would overflow"),
        }
        Ok(())
    }

    pub(super) fn set_ref(&mut self, name: &str, target: &SnapshotRef) -> Result<(), Error> {
        const ACTION: &str = "set-snapshot-ref";
        let Some(&position) = self.snapshot_positions.get(&target.snapshot_id) else {
            return refused(ACTION, format!("snapshot {} does not exist", target.snapshot_id));
        };
        if name.is_empty() || (name == MAIN && target.is_tag) {
            return refused(ACTION, "main must be a branch, and a branch or tag must have a name");
        }
        if !self.table.refs.contains_key(name) {
            TableLimit::REFS.check_room(ACTION, self.table.refs.len())?;
        }
        if name == MAIN && self.table.current_snapshot_id() != Some(target.snapshot_id) {
            self.log_current_snapshot(position)?;
        }
        self.table.refs.insert(name.to_owned(), target.clone());
        Ok(())
    }

    /// Adds an entry to the snapshot log: with the snapshot's timestamp if it is new, or with the current time for a
    /// rollback.
    fn log_current_snapshot(&mut self, position: usize) -> Result<(), Error> {
        let snapshot = &self.table.snapshots[position];
        let last_ms = self.table.snapshot_log.last().map_or(0, |e| e.timestamp_ms);
        let is_new = self.added_snapshots.contains(&snapshot.id);
        let at_ms = if is_new {
            self.new_heads.insert(snapshot.id);
            snapshot.timestamp_ms
        } else {
            self.now_ms.max(last_ms)
        };
        if at_ms < last_ms.saturating_sub(CLOCK_SKEW_MS) {
            let reason = "the snapshot's time is more than a minute before that of the last \
                          snapshot of main: check the writer's clock";
            return refused("set-snapshot-ref", reason);
        }
        let entry = SnapshotLogEntry::new(at_ms, snapshot.id);
        self.table.snapshot_log.push(entry);
        Ok(())
    }

    pub(super) fn remove_ref(&mut self, name: &str) -> Result<(), Error> {
        self.table.refs.remove(name);
        Ok(())
    }

    /// Unknown ids are ignored.
    pub(super) fn remove_snapshots(&mut self, ids: &[i64]) -> Result<(), Error> {
        for id in ids {
            if self.snapshot_positions.remove(id).is_some() {
                self.removed_snapshots.insert(*id);
            }
        }
        Ok(())
    }
}

pub(super) fn stale<T>(action: &'static str, reason: String) -> Result<T, Error> {
    Err(Error::Stale { action, reason })
}
