//! What heal, scrub and garbage collection ask.

use super::missing;
use crate::ApplyError;
use crate::index::apply::{CLOSED, load_group};
use crate::index::keys::{self, table};
use crate::index::limits::{MAX_CHECKED_WRITES, MAX_INTERNAL_PAGE, SCAN_BUDGET_ROWS};
use crate::index::rows::{incarnation_rows, read_message, scan_from, scan_prefix};
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{
    CheckWrites, Garbage, GarbagePage, ListDegraded, ListGarbage, Occupied, PlacementFence,
    PlacementFences, PlacementGroups, Reason, Reference, ReferencePage, ScanReferences, Status,
    WriteState, WriteStates,
};
use lakeport_types::{IndexGroupId, WriteId};
use prost::Message;

const WHAT: &str = "write row";

pub(super) fn write_row(rows: &dyn Rows, id: &WriteId) -> Result<Option<Reference>, ApplyError> {
    read_message(rows, &keys::write(id), WHAT)
}

fn clamp(requested: u32) -> usize {
    usize::try_from(requested).unwrap_or(usize::MAX).clamp(1, MAX_INTERNAL_PAGE)
}

/// Writes whose shards may go: without a holder (read again here), below the fence, and queued
/// longer ago than the grace. Oldest first, behind `after`: what can't be removed, because a drive
/// does not answer, must not hold up what was queued later.
pub(super) fn list_garbage(rows: &dyn Rows, q: &ListGarbage) -> Result<AnswerKind, ApplyError> {
    let group = load_group(rows)?;
    let max = clamp(q.max);
    let mut page = GarbagePage { releasing: group.n_releasing > 0, ..GarbagePage::default() };
    let from = match WriteId::from_bytes(&q.after_write_id) {
        Some(write) => [keys::garbage(q.after_queued_ms, &write), vec![0]].concat(),
        None => vec![table::GARBAGE],
    };
    let mut last = None;
    for (n, row) in scan_from(rows, &from, &[table::GARBAGE]).enumerate() {
        let (key, _) = row?;
        let corrupt = || ApplyError::corrupt_row("garbage row", &key);
        let (queued_ms, id) = keys::parse_garbage(&key).ok_or_else(corrupt)?;
        if queued_ms.saturating_add(q.grace_ms) > q.now_ms {
            break;
        }
        if page.items.len() == max || n == SCAN_BUDGET_ROWS {
            page.truncated = true;
            break;
        }
        last = Some((queued_ms, id));
        if id.epoch >= group.fence {
            continue;
        }
        match write_row(rows, &id)? {
            Some(row) if row.n_holders == 0 && row.queued_ms == queued_ms => {
                page.items.push(Garbage { write: row.write, queued_ms });
            }
            _ => return Err(corrupt()),
        }
    }
    if let Some((queued_ms, id)) = last.filter(|_| page.truncated) {
        page.next_queued_ms = queued_ms;
        page.next_write_id = id.to_bytes().to_vec().into();
    }
    Ok(AnswerKind::Garbage(page))
}

/// Referenced writes of a placement group in order of their ids, or only those that lack shards.
pub(super) fn scan_references(
    rows: &dyn Rows,
    q: &ScanReferences,
) -> Result<AnswerKind, ApplyError> {
    let table = if q.only_degraded { table::DEGRADED } else { table::REFERENCED };
    let head = keys::of_placement_group(table, q.placement_group);
    let from = if q.after_write_id.is_empty() {
        head.clone()
    } else {
        [&head, q.after_write_id.as_ref(), &[0]].concat()
    };
    page_of(rows, &from, &head, clamp(q.max))
}

/// Those of the placement groups that have a referenced write, whatever holds it.
pub(super) fn find_occupied(
    rows: &dyn Rows,
    q: &PlacementGroups,
) -> Result<AnswerKind, ApplyError> {
    let has_row =
        |prefix: &[u8]| scan_prefix(rows, prefix).next().transpose().map(|row| row.is_some());
    let mut found = Occupied { ids: Vec::new(), has_foreign_bodies: has_row(&[table::FOREIGN])? };
    for id in &q.ids {
        if has_row(&keys::of_placement_group(table::REFERENCED, *id))? {
            found.ids.push(*id);
        }
    }
    Ok(AnswerKind::Occupied(found))
}

/// A page of the closed fences from a placement group on. Only the last page is empty.
pub(super) fn closed_fences(rows: &dyn Rows, from: u32) -> Result<AnswerKind, ApplyError> {
    let mut fences = Vec::new();
    for row in scan_from(rows, &keys::placement_fence(from), &[table::PLACEMENT_FENCE]) {
        let (key, value) = row?;
        let fence = PlacementFence::decode(&value[..])
            .map_err(|_| ApplyError::corrupt_row("placement fence row", &key))?;
        if fence.group_epoch == CLOSED {
            fences.push(fence);
        }
        if fences.len() == MAX_INTERNAL_PAGE {
            break;
        }
    }
    Ok(AnswerKind::ClosedFences(PlacementFences { fences }))
}

/// Referenced writes that lack shards, wherever they lie.
pub(super) fn list_degraded(rows: &dyn Rows, q: &ListDegraded) -> Result<AnswerKind, ApplyError> {
    let from = match WriteId::from_bytes(&q.after_write_id) {
        Some(write) => {
            let last = keys::in_placement_group(table::DEGRADED, q.after_placement_group, &write);
            [last, vec![0]].concat()
        }
        None => vec![table::DEGRADED],
    };
    page_of(rows, &from, &[table::DEGRADED], clamp(q.max))
}

fn page_of(
    rows: &dyn Rows,
    from: &[u8],
    prefix: &[u8],
    max: usize,
) -> Result<AnswerKind, ApplyError> {
    let mut page = ReferencePage::default();
    for row in scan_from(rows, from, prefix) {
        let (key, _) = row?;
        if page.items.len() == max {
            page.truncated = true;
            break;
        }
        let corrupt = || ApplyError::corrupt_row("reference of a placement group", &key);
        let id = keys::parse_in_placement_group(&key).ok_or_else(corrupt)?;
        match write_row(rows, &id)? {
            Some(row) if row.n_holders > 0 => page.items.push(row),
            _ => return Err(corrupt()),
        }
    }
    Ok(AnswerKind::References(page))
}

/// The state of each write. Only what is below the fence and unknown is an orphan.
pub(super) fn check_writes(
    rows: &dyn Rows,
    home: IndexGroupId,
    q: &CheckWrites,
) -> Result<AnswerKind, ApplyError> {
    if q.write_ids.len() > MAX_CHECKED_WRITES {
        return Ok(missing(Reason::InvalidCommand));
    }
    let fence = load_group(rows)?.fence;
    let states: Result<Vec<i32>, ApplyError> = q
        .write_ids
        .iter()
        .map(|bytes| {
            let id = WriteId::from_bytes(bytes).filter(|id| id.group == home);
            let Some(id) = id else {
                return Ok(WriteState::Unspecified.into());
            };
            let state = match write_row(rows, &id)? {
                Some(row) if row.n_holders > 0 => WriteState::Referenced,
                Some(_) => WriteState::Garbage,
                None if id.epoch < fence => WriteState::Orphan,
                None => WriteState::InFlight,
            };
            Ok(state.into())
        })
        .collect();
    Ok(AnswerKind::WriteStates(WriteStates { states: states? }))
}

pub(super) fn status(rows: &dyn Rows) -> Result<AnswerKind, ApplyError> {
    let group = load_group(rows)?;
    let incarnation_rows = incarnation_rows(rows)?;
    Ok(AnswerKind::Status(Status {
        fence: group.fence,
        next_epoch: group.next_epoch,
        n_objects: group.n_objects,
        n_garbage: group.n_garbage,
        n_releasing: group.n_releasing,
        last_stamp_ms: group.last_stamp_ms,
        last_order: group.last_order,
        incarnations: incarnation_rows.iter().map(|incarnation| incarnation.incarnation).collect(),
        incarnation_rows,
    }))
}
