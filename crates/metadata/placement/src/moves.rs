//! Which positions of placement groups move to which drives, as drives come and go.
//!
//! The planner is called again and again on the newest map, while others carry out a few moves at a
//! time. So it remembers nothing, and every move that it plans brings the map nearer to one for which
//! it plans none:
//!
//! - A position on a drive that leaves goes to one that stays, which happens once.
//! - A position leaves a zone that holds too many of its group for one that has room. No move for balance crowds a zone.
//! - A position moves for balance only while the drive that it leaves is afterwards still clearly fuller
//!   than the one that it joins. That lowers the sum of (positions² / capacity) over the drives,
//!   which can't fall for ever, so no position goes back and forth.

mod balance;
mod leave;
mod pool;
mod spread;
mod stuck;

#[cfg(test)]
mod tests;

use crate::groups::DriveLocation;
use lakeport_types::{DriveId, PlacementGroupId};
use pool::Pool;
pub use stuck::{Stuck, WhyStuck};

/// A drive as a planner sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolDrive {
    pub location: DriveLocation,
    /// It may get positions: it is up, ok, and not leaving.
    pub may_take: bool,
    /// It must give all its positions away.
    pub leaves: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedGroup {
    pub group: PlacementGroupId,
    /// s: the most positions on one node.
    pub most_per_node: u8,
    /// m, which bounds the positions in one zone.
    pub parity: u8,
    /// It was laid out on a single node: any number of its positions may be there, and none elsewhere.
    pub on_one_node: bool,
    /// Of a group that takes no writes any more: how many positions may be on a node where drives can't be emptied
    /// otherwise. It may then also spread from the one node that it was laid out on.
    pub at_worst: Option<u8>,
    /// In the order of shard numbers.
    pub positions: Vec<PlacedPosition>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacedPosition {
    /// The drive; while the position moves, the one that it moves to.
    pub drive: DriveId,
    /// A move of it has begun and has not ended.
    pub is_moving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    pub group: PlacementGroupId,
    /// The shard number.
    pub position: u8,
    pub from: DriveId,
    pub to: DriveId,
}

/// What should move now, and what can't.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MovePlan {
    /// At most one for each group, those that matter most first.
    pub moves: Vec<Move>,
    /// Positions on leaving drives that a later plan will move: another move of their group comes
    /// first, or `moves` is full. Where it moves to a leaving drive itself, that move must end or be
    /// turned back first.
    pub waiting: usize,
    /// Positions on leaving drives that have nowhere to go, counted by reason.
    pub stuck: Vec<Stuck>,
}

/// Plans up to `max` moves: first away from drives that leave, then, with `balance` and when nothing
/// is left waiting, out of crowded zones, and then such that drives which may take positions have them in proportion to their
/// capacity.
///
/// A group in which a move is under way gets no other, so that its redundancy is at stake only once.
/// No move puts two positions of a group on a drive, nor more than the group's `most_per_node` on a
/// node, unless that is the only way off a drive that leaves and the group's `at_worst` allows it. A zone
/// gets more than [`crate::most_per_zone`] only if there is no other way off a drive that leaves. A position
/// on a drive that is not listed stays there. The answer depends on the sets of drives and groups, not on their
/// order; each is listed once.
pub fn plan_moves(
    drives: &[PoolDrive],
    groups: &[PlacedGroup],
    max: usize,
    balance: bool,
) -> MovePlan {
    let mut pool = Pool::new(drives, groups);
    let mut plan = leave::plan(&mut pool, max);
    // Positions that wait will fill the emptiest drives; what moved there before them would move twice.
    if balance && plan.waiting == 0 {
        spread::plan(&mut pool, &mut plan.moves, max);
        balance::plan(&mut pool, &mut plan.moves, max);
    }
    plan
}
