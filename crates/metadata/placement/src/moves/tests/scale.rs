use super::*;
use std::time::{Duration, Instant};

/// 65,536 groups of 16 over 1,000 nodes of 24 drives, evenly.
fn largest() -> World {
    const NODES: usize = 1000;
    const DRIVES: usize = 24 * NODES;
    // Without a common factor with the number of nodes, so that each walk over the drives meets every node
    // in another order.
    const STRIDES: [usize; 8] = [1, 3, 7, 9, 11, 13, 17, 19];
    let mut world = World::default();
    for node in 0..NODES {
        world.join(node as u64, &[TIB; DRIVES / NODES]);
    }
    let mut slots = (0..).map(|slot: usize| {
        let walk = slot / DRIVES;
        let at = slot % DRIVES;
        let node = at * STRIDES[walk % STRIDES.len()] % NODES;
        id(node * (DRIVES / NODES) + at / NODES)
    });
    for _ in 0..crate::MAX_GROUPS {
        let members: Vec<DriveId> = slots.by_ref().take(16).collect();
        world.add_group(&members, 1, false);
    }
    world
}

/// Prints how long plans of 1,000 moves take in the largest pool that there may be.
#[test]
fn a_plan_for_the_largest_pool() {
    let mut world = largest();
    let measure = |what: &str, world: &World, n_moves: usize| {
        let mut best = Duration::MAX;
        for _ in 0..5 {
            let begun = Instant::now();
            let plan = plan_moves(&world.drives, &world.groups, 1000, true);
            best = best.min(begun.elapsed());
            assert_eq!(plan.moves.len(), n_moves, "{what}");
        }
        println!("{what}: {n_moves} moves in {best:?}");
    };
    measure("nothing changed", &world, 0);
    for drive in &mut world.drives[..48] {
        drive.leaves = true;
    }
    measure("two nodes leave", &world, 1000);
    for drive in &mut world.drives[..48] {
        drive.leaves = false;
    }
    for node in 0..50 {
        world.join(2000 + node, &[TIB; 24]);
    }
    measure("fifty nodes join", &world, 1000);
}
