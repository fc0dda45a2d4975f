use super::Move;
use super::pool::{Load, Pool, is_clearly_fuller};
use std::collections::BinaryHeap;

/// Adds moves from the fullest drives to the emptiest, while both gain clearly.
pub(super) fn plan(pool: &mut Pool, moves: &mut Vec<Move>, max: usize) {
    let givers = pool.by_load.iter().map(|(_, drive)| *drive);
    let mut givers: BinaryHeap<(Load, usize)> =
        givers.map(|drive| (pool.drives[drive].load_with_one_less(), drive)).collect();
    while moves.len() < max
        && let Some((load, from)) = givers.pop()
        && let Some((emptiest, _)) = pool.by_load.first()
        && is_clearly_fuller(load, *emptiest)
    {
        // A drive that can give nothing now is not asked again.
        if let Some((group, position, to)) = relief(pool, from) {
            moves.push(pool.start(group, position, to));
            givers.push((pool.drives[from].load_with_one_less(), from));
        }
    }
}

/// The emptiest drive that can take something from this one, and the position that suits it best.
fn relief(pool: &Pool, from: usize) -> Option<(usize, u8, usize)> {
    let giver = &pool.drives[from];
    let load = giver.load_with_one_less();
    let groups = giver.groups.iter().copied();
    let groups = groups.filter(|group| !pool.groups[*group].is_busy);
    let positions = groups.filter_map(|group| Some((group, position_of(pool, group, from)?)));
    let positions: Vec<(usize, u8)> = positions.collect();
    if positions.is_empty() {
        return None;
    }
    let takers = pool.by_load.iter();
    let mut takers = takers.take_while(|(taker, _)| is_clearly_fuller(load, *taker));
    takers.find_map(|(_, to)| {
        let open = positions.iter().filter(|(group, _)| {
            pool.may_move(*group, from, *to) && !pool.crowds_zone(*group, from, *to)
        });
        let best = open.min_by_key(|(group, position)| pool.mismatch(*group, *position, *to));
        best.map(|(group, position)| (*group, *position, *to))
    })
}

fn position_of(pool: &Pool, group: usize, drive: usize) -> Option<u8> {
    let mut members = (0..=u8::MAX).zip(&pool.groups[group].members);
    members.find_map(|(position, member)| (*member == drive).then_some(position))
}
