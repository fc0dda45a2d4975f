//! The oldest map of each placement group that a commit may rely on.
//!
//! A writer checks its shards against the cluster map and then proposes its record, which a stall or
//! an election can delay for any time. The rebuild of a replaced drive raises this fence before its
//! last pass, so a record that counts a shard on the lost drive is either in that pass or refused.
//! A group of a superseded layout is fenced for all epochs before it is retired.

use super::{Step, Stop, Tx};
use crate::index::keys;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{
    Done, FencePlacement, PlacementFence, PlacementFences, PlacementGroups, Reason, Striped,
};

/// A fence that no epoch reaches.
pub(crate) const CLOSED: u64 = u64::MAX;

pub(super) fn close(tx: &mut Tx<'_, '_>, c: &PlacementGroups) -> Step<Outcome> {
    for placement_group in c.ids.iter().copied() {
        raise(tx, &FencePlacement { placement_group, group_epoch: CLOSED })?;
    }
    Ok(Outcome::Done(Done {}))
}

pub(super) fn raise(tx: &mut Tx<'_, '_>, c: &FencePlacement) -> Step<Outcome> {
    let key = keys::placement_fence(c.placement_group);
    let row = fence_of(tx, c.placement_group)?;
    if row.group_epoch == CLOSED {
        tx.put(key, &PlacementFence { revision: row.revision + 1, ..row });
    } else if c.group_epoch > row.group_epoch {
        tx.put(key, &PlacementFence { group_epoch: c.group_epoch, ..row });
    }
    Ok(Outcome::Done(Done {}))
}

/// Skips a fence that got any command since the proposer read it, so a delayed or repeated command undoes no later one.
pub(super) fn reopen(tx: &mut Tx<'_, '_>, c: &PlacementFences) -> Step<Outcome> {
    for fence in &c.fences {
        let row = fence_of(tx, fence.placement_group)?;
        if row.group_epoch == CLOSED && row.revision == fence.revision {
            let reopened = PlacementFence { revision: row.revision + 1, ..*fence };
            tx.put(keys::placement_fence(fence.placement_group), &reopened);
        }
    }
    Ok(Outcome::Done(Done {}))
}

/// Refuses a new write that was last checked against a map older than the fence.
pub(super) fn check(tx: &Tx<'_, '_>, write: &Striped) -> Step<()> {
    let group = write.placement_group;
    let epoch = write.group_epoch;
    let fence = fence_of(tx, group)?.group_epoch;
    if fence == CLOSED {
        let detail =
            format!("a new layout replaced placement group {group} during the write; retry");
        return Err(Stop::refused(Reason::BelowFence, detail));
    }
    if epoch < fence {
        return Err(Stop::refused(
            Reason::BelowFence,
            format!(
                "a drive of placement group {group} was replaced during the write \
                 (epoch {epoch}, now {fence}); retry"
            ),
        ));
    }
    Ok(())
}

fn fence_of(tx: &Tx<'_, '_>, placement_group: u32) -> Step<PlacementFence> {
    let key = keys::placement_fence(placement_group);
    let row: Option<PlacementFence> = tx.get(&key, "placement fence row")?;
    Ok(row.unwrap_or(PlacementFence { placement_group, group_epoch: 0, revision: 0 }))
}
