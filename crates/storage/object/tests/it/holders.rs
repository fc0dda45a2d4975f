//! Which nodes hold the data of an object on drives of their own.

use crate::bytes::pattern;
use crate::world::{Shape, World, uuid_bytes};
use lakeport_metadata::MetadataClient;
use lakeport_proto::control::{DriveState, MovePosition, SetDriveState, command, outcome};
use lakeport_types::DriveId;

const KIB: usize = 1024;

/// Asks about one key. Node n has the n-th drive.
async fn holders(world: &World, key: &str) -> Vec<u64> {
    let keys = [key.to_owned()];
    let found = world.engine.holders(&world.bucket, &keys).await.unwrap();
    assert_eq!(found.len(), 1);
    found[0].iter().map(|node| node.0).collect()
}

async fn propose(world: &World, command: command::Kind) {
    let outcome = world.metadata.propose_control(command).await.unwrap();
    assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
}

async fn set_state(world: &World, drive: DriveId, state: DriveState) {
    let command = command::Kind::SetDriveState(SetDriveState {
        drive_id: uuid_bytes(drive.0),
        state: state.into(),
        ..Default::default()
    });
    propose(world, command).await;
}

#[tokio::test]
async fn an_object_is_held_where_its_data_shards_have_bytes() {
    let world = Shape::new(3, 1).build().await;
    for (size, expected) in [
        // In its record.
        (0, &[][..]),
        (16 * KIB, &[]),
        // One cell, two cells, and all three shards.
        (17 * KIB, &[1]),
        (32 * KIB, &[1]),
        (64 * KIB, &[1, 2]),
        (64 * KIB + 1, &[1, 2]),
        (129 * KIB, &[1, 2, 3]),
        (9_000 * KIB, &[1, 2, 3]),
    ] {
        let name = size.to_string();
        world.put(&name, &pattern(1, size)).await.unwrap();
        for _ in 0..2 {
            assert_eq!(holders(&world, &name).await, expected, "{size}");
        }
    }
    assert!(holders(&world, "never").await.is_empty());
}

#[tokio::test]
async fn many_keys_are_answered_in_their_order() {
    let world = Shape::new(1, 1).drives(4).groups(4).build().await;
    for n in 0..20 {
        let name = format!("{n}");
        world.put(&name, &pattern(n, 20 * KIB)).await.unwrap();
    }
    let mut one_by_one = Vec::new();
    let keys: Vec<String> = (0..2_300).map(|n| format!("{}", n % 23)).collect();
    for key in &keys[..23] {
        one_by_one.push(holders(&world, key).await);
    }
    let found = world.engine.holders(&world.bucket, &keys).await.unwrap();
    assert_eq!(found.len(), keys.len());
    for (n, nodes) in found.iter().enumerate() {
        let nodes: Vec<u64> = nodes.iter().map(|node| node.0).collect();
        assert_eq!(nodes, one_by_one[n % 23], "{n}");
    }
    one_by_one.sort();
    one_by_one.dedup();
    assert!(one_by_one.len() > 2, "all in one place: {one_by_one:?}");
}

#[tokio::test]
async fn what_is_down_holds_nothing_and_what_moves_is_where_it_was() {
    let world = Shape::new(2, 1).drives(4).build().await;
    world.put("o", &pattern(1, 300 * KIB)).await.unwrap();
    let to_fourth = command::Kind::MovePosition(MovePosition {
        placement_group: 0,
        based_on_epoch: 1,
        position: 1,
        to_drive_id: uuid_bytes(world.drives[3].0),
    });
    propose(&world, to_fourth).await;
    assert_eq!(holders(&world, "o").await, [1, 2]);
    set_state(&world, world.drives[1], DriveState::DriveDown).await;
    assert_eq!(holders(&world, "o").await, [1, 4]);
    set_state(&world, world.drives[0], DriveState::DriveDown).await;
    assert_eq!(holders(&world, "o").await, [4]);
    set_state(&world, world.drives[3], DriveState::DriveDown).await;
    assert!(holders(&world, "o").await.is_empty());
}
