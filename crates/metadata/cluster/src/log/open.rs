use super::GroupLog;
use super::group_log::State;
use crate::error::Error;
use crate::format::{decode_entry, decode_log_id, decode_vote, encode_vote};
use crate::guard::GuardedGroup;
use crate::keys::{self, MetaTag};
use crate::types::LogId;
use lakeport_env::Mutant;
use lakeport_kv::{Direction, Durability, Kv, WriteBatch};
use lakeport_metadata::Plane;
use std::ops::Bound;
use std::sync::Arc;

/// Entries checked at a start below what is applied. The rest is checked when it is read: it was
/// applied and can't change what this node answers, only what it could send to others.
const CHECKED_ENTRIES: u64 = 1024;
/// And at most so many bytes of them, so that a start takes milliseconds for each group.
const CHECKED_BYTES: usize = 16 * 1024 * 1024;

impl GroupLog {
    /// Opens the log of a group: reads its marks, finds its end, and checks every entry that is not
    /// yet applied and a stretch below. Fails with [`Error::Damaged`] or [`Error::Hole`] rather
    /// than skip anything.
    pub(crate) fn open(
        plane: Plane,
        kv: &dyn Kv,
        applied: Option<&LogId>,
    ) -> Result<Arc<Self>, Error> {
        let damaged = |source| Error::Damaged { plane, source };
        let meta = kv.rows(keys::META);
        let read = |tag| meta.get(&keys::meta(plane, tag));
        let vote = match read(MetaTag::Vote)? {
            Some(row) => Some(decode_vote(plane, &row).map_err(damaged)?),
            None => None,
        };
        let mark = |tag| -> Result<Option<LogId>, Error> {
            let row = read(tag)?;
            let id = row.map(|row| decode_log_id(plane, tag, &row)).transpose();
            id.map_err(damaged)
        };
        let purged = mark(MetaTag::Purged)?;
        let committed = mark(MetaTag::Committed)?;
        let mut state = State { vote, committed, purged, last: purged, ..State::default() };
        check_start(plane, kv, purged.as_ref())?;
        let applied_next = applied.map_or(0, |id| id.index + 1);
        read_end(plane, kv, applied_next, &mut state)?;
        Ok(Self::new(plane, kv, state))
    }
}

/// The first entry must follow what was purged.
fn check_start(plane: Plane, kv: &dyn Kv, purged: Option<&LogId>) -> Result<(), Error> {
    let expected = purged.map_or(0, |id| id.index + 1);
    let from = keys::log(plane, 0);
    let to = keys::log(plane, u64::MAX);
    let rows = kv.rows(keys::LOG);
    let mut scan = rows.scan(Bound::Included(&from), Bound::Included(&to), Direction::Forward);
    let Some(row) = scan.next() else {
        return Ok(());
    };
    match keys::log_index(&row?.0) {
        Some(first) if first == expected => Ok(()),
        found => Err(Error::Hole { plane, missing: expected, beyond: found.unwrap_or(u64::MAX) }),
    }
}

/// Walks back from the newest entry.
fn read_end(plane: Plane, kv: &dyn Kv, applied_next: u64, state: &mut State) -> Result<(), Error> {
    let first = state.purged.map_or(0, |id| id.index + 1);
    let from = keys::log(plane, first);
    let to = keys::log(plane, u64::MAX);
    let rows = kv.rows(keys::LOG);
    let scan = rows.scan(Bound::Included(&from), Bound::Included(&to), Direction::Reverse);
    let mut expected: Option<u64> = None;
    let mut n = 0;
    let mut bytes = 0;
    for row in scan {
        let (key, value) = row?;
        let index = keys::log_index(&key).unwrap_or(u64::MAX);
        if let Some(expected) = expected.filter(|e| *e != index) {
            return Err(Error::Hole { plane, missing: expected, beyond: expected + 1 });
        }
        let entry = decode_entry(plane, index, &value)
            .map_err(|source| Error::Damaged { plane, source })?;
        if expected.is_none() {
            state.last = Some(entry.entry.log_id);
            state.last_log_bytes = entry.log_bytes;
        }
        n += 1;
        bytes += value.len();
        let enough = n >= CHECKED_ENTRIES || bytes >= CHECKED_BYTES;
        if index == first || (enough && index <= applied_next) {
            return Ok(());
        }
        expected = Some(index - 1);
    }
    match expected {
        // The walk ended above the first entry.
        Some(missing) => Err(Error::Hole { plane, missing, beyond: missing + 1 }),
        None => Ok(()),
    }
}

/// Holds a log against what the guard remembers of it, and returns what the guard is to say from
/// now on.
///
/// A vote that only the guard knows is taken over: keeping a promise is always right. A log that
/// ends before the guard's mark, or holds another entry in its place, has lost entries that were
/// acknowledged. That fails with [`Error::Amnesiac`], unless the loss is accepted.
pub(crate) fn check_against_guard(
    log: &GroupLog,
    kv: &dyn Kv,
    guarded: GuardedGroup,
    accept_loss: bool,
) -> Result<GuardedGroup, Error> {
    let plane = log.plane();
    let (_, last) = log.ends();
    let is_lost = |recorded: &LogId| !holds(log, recorded) && !Mutant::SkippedGuard.is_on();
    if let Some(recorded) = guarded.flushed.filter(is_lost) {
        let error = Error::Amnesiac {
            plane,
            found: last.map_or("nothing".into(), |id| id.to_string()),
            recorded: recorded.to_string(),
        };
        if !accept_loss {
            return Err(error);
        }
        tracing::error!(%error, "log loss accepted: acknowledged changes may be lost");
    }
    let vote = match (log.vote(), guarded.vote) {
        (Some(own), Some(guarded)) if own >= guarded => Some(own),
        (own, guarded) => guarded.or(own),
    };
    if let Some(vote) = vote.filter(|vote| Some(*vote) != log.vote()) {
        tracing::warn!(%plane, %vote, "restored the vote from the Raft vote file");
        let mut batch = WriteBatch::new();
        let key = keys::meta(plane, MetaTag::Vote);
        batch.put(keys::META, key, encode_vote(plane, &vote));
        kv.write(batch, Durability::Synced)?;
        log.set_vote(vote);
    }
    Ok(GuardedGroup { vote, flushed: last })
}

/// Whether a log still holds an entry, or has purged it.
fn holds(log: &GroupLog, recorded: &LogId) -> bool {
    let (purged, _) = log.ends();
    if let Some(purged) = purged.filter(|p| p.index >= recorded.index) {
        return purged >= *recorded;
    }
    match log.read(recorded.index, recorded.index + 1, usize::MAX) {
        Ok(entries) => entries.first().is_some_and(|e| e.log_id == *recorded),
        Err(e) => {
            tracing::error!(plane = %log.plane(), error = %e, "entry marked as flushed");
            false
        }
    }
}
