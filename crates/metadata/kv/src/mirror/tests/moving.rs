//! Copies are added and retired while the store serves.

use super::super::{CopyState, MirrorOptions, MirroredKv};
use super::script::{F, G};
use super::world::{Fault, World};
use crate::{Durability, Error, Kv, WriteBatch};

/// Opens the store over the first `n` disks.
fn open(world: &World, n: usize) -> Result<MirroredKv, Error> {
    let options =
        MirrorOptions { initialize_if_blank: true, inline: true, ..MirrorOptions::default() };
    let locations = world.locations()[..n].to_vec();
    Ok(MirroredKv::open_locations(locations, world.witnesses(), &[F, G], options)?.0)
}

fn write(kv: &MirroredKv, n: u8) -> Result<(), Error> {
    let mut batch = WriteBatch::new();
    batch.put(F, [n], [n]);
    kv.write(batch, Durability::Synced)
}

/// Moves the only copy from disk 0 to disks 1 and 2, and counts the writes acknowledged on the way.
fn move_away(world: &World, acked: &mut u8) -> Result<(), Error> {
    let kv = open(world, 1)?;
    let locations = world.locations();
    for (location, is_wanted) in [(0, true), (1, true), (0, false), (2, true)] {
        kv.set_location(locations[location].clone(), is_wanted)?;
        kv.maintain()?;
        write(&kv, *acked)?;
        *acked += 1;
    }
    Ok(())
}

#[test]
fn a_move_loses_nothing_wherever_the_power_is_cut() {
    let world = World::new(3, None).with_witness();
    move_away(&world, &mut 0).unwrap();
    let has_copy = world.disks.iter().map(|disk| disk.records().0.is_some());
    assert_eq!(has_copy.collect::<Vec<_>>(), [false, true, true]);
    for step in 0..world.steps() {
        for done in [false, true] {
            let world = World::new(3, Some((step, Fault::PowerCut { done }))).with_witness();
            let mut acked = 0;
            // The power cut may interrupt the move at any step.
            let _ = move_away(&world, &mut acked);
            world.restart(usize::MAX);
            let kv = open(&world, 3).unwrap_or_else(|error| panic!("step {step}: {error}"));
            for n in 0..acked {
                assert!(kv.rows(F).get(&[n]).unwrap().is_some(), "step {step}");
            }
        }
    }
}

#[test]
fn the_last_copy_is_never_retired() {
    let world = World::new(2, None);
    let kv = open(&world, 2).unwrap();
    let locations = world.locations();
    for location in locations {
        kv.set_location(location, false).unwrap();
    }
    kv.maintain().unwrap();
    assert_eq!(kv.report().n_live(), 2);
}

#[test]
fn a_copy_of_another_store_is_not_deleted() {
    let world = World::new(2, None);
    let other = World::new(1, None);
    drop(open(&other, 1).unwrap());
    world.disks[1].take_from(&other.disks[0]);
    let kv = open(&world, 1).unwrap();
    kv.set_location(world.locations()[1].clone(), false).unwrap();
    kv.maintain().unwrap();
    let state = &kv.report().copies[1].state;
    assert!(matches!(state, CopyState::Refused { .. }));
    assert!(world.disks[1].records().0.is_some());
}
