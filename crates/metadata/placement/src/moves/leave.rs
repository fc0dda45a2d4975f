use super::pool::{Pool, is_clearly_fuller};
use super::stuck::{Stuck, WhyStuck};
use super::{Move, MovePlan};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Most drives that are compared for one position. Each costs some thousand steps, and more would hardly
/// mix better.
const MAX_CANDIDATES: usize = 16;

/// Plans moves away from drives that leave. Groups with most such positions come first: where the drives
/// are dead, these are nearest to losing data.
pub(super) fn plan(pool: &mut Pool, max: usize) -> MovePlan {
    let groups = (0..pool.groups.len()).map(|group| (group, pool.leaving(group).count()));
    let mut groups: Vec<(usize, usize)> = groups.filter(|(_, n)| *n > 0).collect();
    groups.sort_by_key(|(_, n_leaving)| Reverse(*n_leaving));

    let mut plan = MovePlan::default();
    let mut stuck: BTreeMap<WhyStuck, usize> = BTreeMap::new();
    for (group, n_leaving) in groups {
        if pool.groups[group].is_busy {
            plan.waiting += n_leaving;
            continue;
        }
        let room = pool.loosened_room(group, n_leaving);
        if room < n_leaving {
            *stuck.entry(why(pool, group, room)).or_default() += n_leaving - room;
        }
        plan.waiting += room;
        if room > 0
            && plan.moves.len() < max
            && let Some(begun) = begin(pool, group)
        {
            plan.moves.push(begun);
            plan.waiting -= 1;
        }
    }
    let stuck = stuck.into_iter();
    plan.stuck = stuck.map(|(why, positions)| Stuck { positions, why }).collect();
    plan
}

/// Moves the first position of a group that can leave now. While there is room, one can. A zone is crowded only as
/// the last resort: redundancy comes first, and a later move spreads the group again.
fn begin(pool: &mut Pool, group: usize) -> Option<Move> {
    let find = |may_crowd| {
        let mut leaving = pool.leaving(group);
        leaving.find_map(|position| Some((position, refuge(pool, group, position, may_crowd)?)))
    };
    let (position, to) = find(false).or_else(|| find(true))?;
    Some(pool.start(group, position, to))
}

/// The drive for a position that must leave: one on the same node, since no other node's count changes
/// then, unless balance would move the position on from there; else one of the emptiest.
fn refuge(pool: &Pool, group: usize, position: u8, may_crowd: bool) -> Option<usize> {
    let from = pool.groups[group].members[usize::from(position)];
    let open = |to: &usize| {
        pool.may_move(group, from, *to) && (may_crowd || !pool.crowds_zone(group, from, *to))
    };
    let with_one_more = |drive: &usize| pool.drives[*drive].load_with_one_more();

    let emptiest = pool.by_load.iter().map(|(_, drive)| *drive).find(open)?;
    let limit = with_one_more(&emptiest);
    let neighbours = pool.nodes[pool.drives[from].node].iter().copied();
    let nearest = neighbours.filter(open).min_by_key(with_one_more);
    if let Some(nearest) = nearest
        && !is_clearly_fuller(pool.drives[nearest].load(), limit)
    {
        return Some(nearest);
    }
    let candidates = pool.by_load.iter().map(|(_, drive)| *drive).filter(open);
    candidates
        .take(MAX_CANDIDATES)
        .filter(|drive| pool.drives[*drive].load().0 <= limit.0)
        .min_by_key(|drive| pool.mismatch(group, position, *drive))
}

/// What keeps those positions of a group for which there is no room.
fn why(pool: &Pool, group: usize, room: usize) -> WhyStuck {
    let members = &pool.groups[group].members;
    if pool.groups[group].on_one_node {
        let home = members.first().map_or(0, |member| pool.drives[*member].node);
        let leaves = |drive: &usize| pool.drives[*drive].leaves;
        return if pool.nodes[home].iter().all(leaves) {
            WhyStuck::ItsNodeLeaves
        } else {
            WhyStuck::NoFreeDriveOnItsNode
        };
    }
    let mut free = pool.by_load.iter().filter(|(_, drive)| !members.contains(drive));
    match free.nth(room) {
        Some(_) => WhyStuck::NodesAreFull,
        None => WhyStuck::NoFreeDrive,
    }
}
