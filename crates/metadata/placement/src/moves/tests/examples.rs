use super::*;

/// Plans for a pool that is written in one line: a word for each node, in it a letter for each drive. `o` is
/// ok, `x` leaves, `-` is down. A group is a list of drive numbers; negative ones are moving.
fn plan(nodes: &str, most_per_node: u8, on_one_node: bool, groups: &[&[i32]]) -> MovePlan {
    let mut world = world_of(nodes, most_per_node, on_one_node, groups);
    let plan = plan_moves(&world.drives, &world.groups, 10, false);
    for begun in &plan.moves {
        world.start(begun);
    }
    plan
}

/// Such a pool.
fn world_of(nodes: &str, most_per_node: u8, on_one_node: bool, groups: &[&[i32]]) -> World {
    let mut world = World::default();
    for (node, letters) in (1..).zip(nodes.split(' ')) {
        for letter in letters.chars() {
            world.join(node, &[TIB]);
            let drive = world.drives.last_mut().unwrap();
            drive.may_take = letter == 'o';
            drive.leaves = letter == 'x';
        }
    }
    for members in groups {
        let ids = members.iter().map(|drive| id(drive.unsigned_abs() as usize));
        world.add_group(&ids.collect::<Vec<_>>(), most_per_node, on_one_node);
        let positions = &mut world.groups.last_mut().unwrap().positions;
        for (position, drive) in positions.iter_mut().zip(*members) {
            position.is_moving = *drive < 0;
        }
    }
    world
}

/// What becomes of one group: the moves as (position, drive), how many wait, what is stuck.
#[test]
fn where_positions_go() {
    type Stucks<'a> = &'a [(usize, WhyStuck)];
    let check =
        |nodes, s, one_node, group: &[i32], moves: &[(u8, usize)], waiting, stuck: Stucks<'_>| {
            let stuck =
                stuck.iter().map(|(positions, why)| Stuck { positions: *positions, why: *why });
            let moves = moves.iter().map(|(position, to)| Move {
                group: PlacementGroupId(0),
                position: *position,
                from: id(group[usize::from(*position)].unsigned_abs() as usize),
                to: id(*to),
            });
            let expected = MovePlan { moves: moves.collect(), waiting, stuck: stuck.collect() };
            assert_eq!(plan(nodes, s, one_node, &[group]), expected, "{nodes} {group:?}");
        };
    use WhyStuck::*;
    check("ooo ooo", 2, false, &[0, 1, 3], &[], 0, &[]);
    // Rather to the same node, though others are open too.
    check("xoo ooo ooo", 2, false, &[0, 3], &[(0, 1)], 0, &[]);
    check("ooo oox ooo", 2, false, &[0, 5], &[(1, 3)], 0, &[]);
    // The other drive of the node is in the group, or down, or leaves too.
    check("xo o o", 2, false, &[0, 1, 2], &[(0, 3)], 0, &[]);
    check("x- o o", 1, false, &[0, 2], &[(0, 3)], 0, &[]);
    check("xx o o", 1, false, &[0, 2], &[(0, 3)], 0, &[]);
    // One after the other.
    check("xx oo o", 2, false, &[0, 1, 2], &[(0, 4)], 1, &[]);
    check("xo oo o", 2, false, &[0, -2], &[], 1, &[]);
    check("xo oo o", 2, false, &[-0, 2], &[(0, 1)], 0, &[]);
    check("oxo oo", 2, false, &[-1, 3], &[], 1, &[]);
    // No way out, for some or for all.
    check("x o", 1, false, &[0, 1], &[], 0, &[(1, NoFreeDrive)]);
    check("x- o", 1, false, &[0, 2], &[], 0, &[(1, NoFreeDrive)]);
    check("x oo", 1, false, &[0, 1], &[], 0, &[(1, NodesAreFull)]);
    check("xx oo", 2, false, &[0, 1, 2], &[(0, 3)], 0, &[(1, NoFreeDrive)]);
    // The second position is the one that can go, and it takes the only place.
    check("x xo", 1, false, &[0, 1], &[(1, 2)], 0, &[(1, NoFreeDrive)]);
    // What was laid out on one node stays there.
    check("xooo oo", 1, true, &[0, 1, 2], &[(0, 3)], 0, &[]);
    check("xoo oo", 1, true, &[0, 1, 2], &[], 0, &[(1, NoFreeDriveOnItsNode)]);
    check("xx- oo", 1, true, &[0, 1], &[], 0, &[(2, NoFreeDriveOnItsNode)]);
    check("xxx oooo", 1, true, &[0, 1, 2], &[], 0, &[(3, ItsNodeLeaves)]);
    // A drive that nobody listed.
    check("xo o", 1, false, &[0, 9], &[(0, 1)], 0, &[]);
}

/// Four nodes with a shard each could never become three, and the first node of a store that had grown could never be
/// switched off.
#[test]
fn closed_groups_stand_closer_where_drives_can_t_be_emptied_otherwise() {
    // To which nodes positions go, and how many are stuck.
    let check = |nodes: &str, on_one_node, at_worst, group: &[i32], expected: &[u64], n_stuck| {
        let mut world = world_of(nodes, 1, on_one_node, &[group]);
        world.groups[0].at_worst = at_worst;
        let mut went = Vec::new();
        let plan = loop {
            let plan = plan_moves(&world.drives, &world.groups, 10, false);
            let Some(begun) = plan.moves.first() else {
                break plan;
            };
            world.start(begun);
            world.end_moves(|| true);
            went.push(world.drive(begun.to).location.node.0);
        };
        let stuck: usize = plan.stuck.iter().map(|stuck| stuck.positions).sum();
        went.sort_unstable();
        assert_eq!((went.as_slice(), stuck), (expected, n_stuck), "{nodes}");
    };
    let one_on_each = [0, 1, 3, 5];
    check("x oo oo oo", false, None, &one_on_each, &[], 1);
    check("x oo o- o-", false, Some(2), &one_on_each, &[2], 0);
    // As close as it takes, and not more than the group can lose.
    check("x x o- ooo", false, Some(2), &[0, 1, 2, 4], &[4], 1);
    check("x x o- ooo", false, Some(3), &[0, 1, 2, 4], &[4, 4], 0);
    // Where there is a free node, they go there.
    check("x oo oo oo o", false, Some(2), &one_on_each, &[5], 0);
    let first_node = [0, 1, 2, 3];
    check("xxxx oo oo", true, None, &first_node, &[], 4);
    check("xxxx oo oo", true, Some(2), &first_node, &[2, 2, 3, 3], 0);
    // One of its drives leaves: rather to another one there.
    check("xoooo o", true, Some(2), &first_node, &[1], 0);
    check("xooo o", true, Some(2), &first_node, &[2], 0);
}

/// A node of many drives that loses most of them must not heap their positions on the rest.
#[test]
fn a_neighbour_is_not_overfilled() {
    let mut world = World::equal(20, 6);
    for drive in &mut world.drives[..5] {
        drive.leaves = true;
    }
    let plan = plan_moves(&world.drives, &world.groups, usize::MAX, false);
    assert!(plan.moves.len() > 140 && plan.stuck.is_empty());
    for begun in &plan.moves {
        world.start(begun);
    }
    let loads = world.loads();
    assert!(loads[5..].iter().all(|load| (31..=36).contains(load)), "{loads:?}");
}

/// Where drives are dead, the groups that lost most are nearest to losing data.
#[test]
fn groups_with_most_to_give_away_come_first() {
    let groups: [&[i32]; 3] = [&[0, 3], &[0, 1], &[1, 4]];
    let plan = plan("xxo ooo ooo", 2, false, &groups);
    let order: Vec<u32> = plan.moves.iter().map(|begun| begun.group.0).collect();
    assert_eq!(order, [1, 0, 2]);
    assert_eq!(plan.waiting, 1);
}

#[test]
fn operators_are_told() {
    let stuck = |positions, why| Stuck { positions, why }.to_string();
    assert_eq!(
        stuck(1, WhyStuck::NoFreeDrive),
        "1 position has nowhere to go: every other drive has a shard of the same objects; \
         add drives, or create new placement groups on the remaining drives"
    );
    assert!(stuck(7, WhyStuck::ItsNodeLeaves).starts_with("7 positions have nowhere to go: "));
}
