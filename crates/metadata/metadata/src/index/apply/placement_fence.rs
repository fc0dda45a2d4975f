//! The oldest map of each placement group that a commit may rely on.
//!
//! A writer checks its shards against the cluster map and then proposes its record, which a stall or
//! an election can delay for any time. The rebuild of a replaced drive raises this fence before its
//! last pass, so a record that counts a shard on the lost drive is either in that pass or refused.
//! A group of a superseded layout is fenced for all epochs before it is retired.

use super::{Step, Stop, Tx};
use crate::index::keys;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{Done, FencePlacement, PlacementGroups, Reason, Striped};

/// A fence that no epoch reaches.
const CLOSED: u64 = u64::MAX;

pub(super) fn close(tx: &mut Tx<'_, '_>, c: &PlacementGroups) -> Outcome {
    for placement_group in c.ids.iter().copied() {
        let row = FencePlacement { placement_group, group_epoch: CLOSED };
        tx.put(keys::placement_fence(placement_group), &row);
    }
    Outcome::Done(Done {})
}

pub(super) fn raise(tx: &mut Tx<'_, '_>, c: &FencePlacement) -> Step<Outcome> {
    if c.group_epoch > fence_of(tx, c.placement_group)? {
        tx.put(keys::placement_fence(c.placement_group), c);
    }
    Ok(Outcome::Done(Done {}))
}

/// Refuses a new write that was last checked against a map older than the fence.
pub(super) fn check(tx: &Tx<'_, '_>, write: &Striped) -> Step<()> {
    let (group, epoch) = (write.placement_group, write.group_epoch);
    let fence = fence_of(tx, group)?;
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

fn fence_of(tx: &Tx<'_, '_>, placement_group: u32) -> Step<u64> {
    let key = keys::placement_fence(placement_group);
    let row: Option<FencePlacement> = tx.get(&key, "placement fence row")?;
    Ok(row.map_or(0, |row| row.group_epoch))
}
