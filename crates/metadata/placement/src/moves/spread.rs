use super::Move;
use super::pool::Pool;

/// Adds moves out of zones that hold too many positions of a group. Waits until every node has a label: moves for a half
/// labelled pool would have to be undone.
pub(super) fn plan(pool: &mut Pool, moves: &mut Vec<Move>, max: usize) {
    if !pool.is_labelled {
        return;
    }
    for group in 0..pool.groups.len() {
        if moves.len() >= max {
            return;
        }
        if !pool.groups[group].is_busy
            && let Some((position, to)) = relief(pool, group)
        {
            moves.push(pool.start(group, position, to));
        }
    }
}

/// The position on the fullest drive of a crowded zone, and the emptiest drive elsewhere that can take it.
fn relief(pool: &Pool, group: usize) -> Option<(u8, usize)> {
    let most = pool.groups[group].most_per_zone?;
    let members = (0..=u8::MAX).zip(pool.groups[group].members.iter().copied());
    // A move from a drive that is down could not finish.
    let crowded =
        members.filter(|(_, d)| pool.drives[*d].may_take && pool.in_zone(group, *d) > most);
    let (position, from) = crowded.max_by_key(|(_, drive)| pool.drives[*drive].load())?;
    let mut takers = pool.by_load.iter().map(|(_, drive)| *drive);
    let to =
        takers.find(|to| pool.in_zone(group, *to) < most && pool.may_move(group, from, *to))?;
    Some((position, to))
}
