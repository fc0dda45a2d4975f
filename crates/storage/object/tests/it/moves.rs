//! Positions that move to another drive while objects are written, read and healed.

use crate::bytes::{in_pieces, pattern};
use crate::world::{Shape, World, key, put_request, uuid_bytes};
use crate::writes::set_state;
use bytes::Bytes;
use futures::StreamExt;
use lakeport_metadata::{MemoryMetadata, MetadataClient};
use lakeport_object::maintenance::{Depth, ShardFinding};
use lakeport_object::{BodyStream, Error, GetRequest};
use lakeport_proto::control::{
    DriveState, MovePosition, ReleasePrevious, SetDriveState, command, outcome,
};
use lakeport_shard::testing::ReadFault;
use lakeport_shard::{Error as ShardError, Purpose, ShardPlacement, ShardStore};
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId};
use std::sync::Arc;

const MIB: usize = 1024 * 1024;
const GROUP: PlacementGroupId = PlacementGroupId(0);

async fn propose(metadata: &MemoryMetadata, command: command::Kind) {
    let outcome = metadata.propose_control(command).await.unwrap();
    assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
}

pub async fn move_to(metadata: &MemoryMetadata, epoch: u64, position: u32, drive: DriveId) {
    let command = command::Kind::MovePosition(MovePosition {
        placement_group: GROUP.0,
        based_on_epoch: epoch,
        position,
        to_drive_id: uuid_bytes(drive.0),
    });
    propose(metadata, command).await;
}

pub async fn release(metadata: &MemoryMetadata, epoch: u64, position: u32) {
    let command = command::Kind::ReleasePrevious(ReleasePrevious {
        placement_group: GROUP.0,
        based_on_epoch: epoch,
        position,
    });
    propose(metadata, command).await;
}

/// Writes shard 0 of the only write to where it belongs now.
async fn heal_first(world: &World) {
    let home = world.bucket.group;
    let page = world.engine.references(home, GROUP, None, 10, false).await.unwrap();
    let healed = world.engine.rebuild_write(&page.writes[0], 1).await.unwrap();
    assert_eq!((healed.healed, healed.left), (1, 0));
}

#[tokio::test]
async fn a_moving_shard_is_read_from_either_drive() {
    let world = Shape::new(2, 1).drives(4).build().await;
    let old = world.drives[0];
    let new = world.drives[3];
    let bytes = pattern(1, 5 * MIB);
    world.put("o", &bytes).await.unwrap();
    move_to(&world.metadata, 1, 0, new).await;
    let others = [ReadFault::Absent, ReadFault::Unknown];
    for fault in others {
        // The parity is not needed: the drive moved away from still has the shard.
        world.shards.read_fault(world.drives[2], Some(fault));
        assert!(world.get("o").await.unwrap() == bytes);
    }
    world.shards.end_faults();
    let home = world.bucket.group;
    let page = world.engine.references(home, GROUP, None, 10, false).await.unwrap();
    let found = world.engine.census(&page.writes[0], Depth::Verify).await.unwrap();
    assert_eq!((found[0].drive, found[0].finding), (new, ShardFinding::OnPrevious));
    assert_eq!(found[1].finding, ShardFinding::Good);
    heal_first(&world).await;
    let found = world.engine.census(&page.writes[0], Depth::Verify).await.unwrap();
    assert_eq!(found[0].finding, ShardFinding::Good);
    world.shards.remove(old);
    world.shards.read_fault(world.drives[2], Some(ReadFault::Absent));
    assert!(world.get("o").await.unwrap() == bytes);
}

#[tokio::test]
async fn drives_are_told_the_epochs_of_their_groups() {
    let world = Shape::new(2, 1).drives(4).build().await;
    assert_eq!(world.engine.tell_epochs().await, Ok(Vec::new()));
    world.put("o", &pattern(1, 5 * MIB)).await.unwrap();
    move_to(&world.metadata, 1, 0, world.drives[3]).await;
    assert_eq!(world.engine.tell_epochs().await, Ok(Vec::new()));
    let (_, shard) = world.shards.all_shards()[0];
    for drive in &world.drives {
        let place = ShardPlacement { placement_group: GROUP, group_epoch: 1 };
        let begun = world.shards.begin(*drive, shard, place, Purpose::Client).await;
        let stale = ShardError::StaleEpoch { drive: *drive, seen: 2 };
        assert_eq!(begun.err(), Some(stale));
    }
    // Writes by the new map go on.
    world.put("p", &pattern(2, 5 * MIB)).await.unwrap();
    assert!(world.get("p").await.unwrap() == pattern(2, 5 * MIB));
}

/// A body in whose middle the map changes.
fn with_change(bytes: &Bytes, change: impl Future<Output = ()> + Send + 'static) -> BodyStream {
    let middle = bytes.len() / 2;
    let before = in_pieces(&bytes.slice(..middle), 100_000);
    let after = in_pieces(&bytes.slice(middle..), 100_000);
    let change = futures::stream::once(async move {
        change.await;
        Ok(Bytes::new())
    });
    Box::pin(before.chain(change).chain(after))
}

#[tokio::test]
async fn a_write_begun_before_a_move_counts_what_the_map_still_names() {
    // Positions moved and released under the write, what is owed then, and whether it commits.
    for (released, backlogged, commits) in [(0, 0, true), (1, 0b1, true), (2, 0, false)] {
        let world = Shape::new(2, 2).drives(6).build().await;
        let bytes = pattern(1, 6 * MIB);
        let metadata: Arc<MemoryMetadata> = world.metadata.clone();
        let spares = [world.drives[4], world.drives[5]];
        let change = async move {
            let mut epoch = 1;
            for (position, spare) in (0u32..).zip(spares) {
                move_to(&metadata, epoch, position, spare).await;
                epoch += 1;
                if position < released {
                    release(&metadata, epoch, position).await;
                    epoch += 1;
                }
            }
        };
        let request = put_request(&world.bucket, "o", None);
        let done = world.engine.put(request, with_change(&bytes, change)).await;
        if !commits {
            assert!(matches!(done, Err(Error::Unavailable { .. })), "{done:?}");
            world.settle().await;
            assert!(matches!(world.get("o").await, Err(Error::NoSuchKey { .. })));
            continue;
        }
        done.unwrap();
        assert!(world.get("o").await.unwrap() == bytes);
        let home = world.bucket.group;
        let page = world.engine.references(home, GROUP, None, 10, false).await.unwrap();
        assert_eq!(page.writes[0].backlog(), backlogged);
    }
}

/// While a node is down fewer shards make a write. It came back under one, a position moved, and the write was refused.
#[tokio::test]
async fn a_write_begun_with_a_drive_down_commits_when_it_is_back() {
    let world = Shape::new(4, 2).most_per_node(2).drives(7).build().await;
    let drive = world.drives[1];
    let spare = world.drives[6];
    set_state(&world, drive, DriveState::DriveDown).await;
    let bytes = pattern(1, 6 * MIB);
    let metadata = world.metadata.clone();
    let change = async move {
        let back = command::Kind::SetDriveState(SetDriveState {
            drive_id: uuid_bytes(drive.0),
            state: DriveState::DriveOk.into(),
            ..SetDriveState::default()
        });
        propose(&metadata, back).await;
        move_to(&metadata, 1, 0, spare).await;
    };
    let request = put_request(&world.bucket, "o", None);
    let done = world.engine.put(request, with_change(&bytes, change)).await;
    done.unwrap();
    assert!(world.get("o").await.unwrap() == bytes);
}

#[tokio::test]
async fn a_read_that_would_fail_looks_at_the_map_again() {
    let world = Shape::new(2, 1).drives(4).build().await;
    let bytes = pattern(1, 16 * MIB);
    world.put("o", &bytes).await.unwrap();
    let request = GetRequest::new(&world.bucket, key("o"));
    let body = world.engine.get(&request).await.unwrap().body;
    move_to(&world.metadata, 1, 0, world.drives[3]).await;
    heal_first(&world).await;
    release(&world.metadata, 2, 0).await;
    world.shards.remove(world.drives[0]);
    world.shards.read_fault(world.drives[1], Some(ReadFault::Absent));
    assert!(body.collect(u64::MAX).await.unwrap() == bytes);
}

/// A copy costs one read, a rebuild k.
#[tokio::test]
async fn a_shard_comes_home_from_the_previous_drive_if_it_is_good_there() {
    let faults = [
        None,
        Some(ReadFault::FlippedByte),
        Some(ReadFault::FlippedHash),
        Some(ReadFault::Misdirected),
        Some(ReadFault::Absent),
        Some(ReadFault::Unknown),
    ];
    // A data shard and a parity shard, whose trailer has the hashes of all.
    for (position, fault) in [0u8, 3].into_iter().flat_map(|p| faults.map(|f| (p, f))) {
        let world = Shape::new(2, 2).drives(5).build().await;
        let bytes = pattern(1, 9 * MIB + 5);
        world.put("o", &bytes).await.unwrap();
        world.put("p", &pattern(2, 9 * MIB + 5)).await.unwrap();
        let old = world.drives[usize::from(position)];
        let new = world.drives[4];
        move_to(&world.metadata, 1, position.into(), new).await;
        world.shards.read_fault(old, fault);
        world.shards.reset_counters();
        let page =
            world.engine.references(world.bucket.group, GROUP, None, 10, false).await.unwrap();
        let write = &page.writes[0];
        let healed = world.engine.rebuild_write(write, 1 << position).await;
        assert_eq!(healed.unwrap().healed, 1 << position, "{fault:?}");
        let others = world.drives.iter().filter(|d| **d != old && **d != new);
        let reads: u64 = others.map(|d| world.shards.counters(*d).blocks).sum();
        assert_eq!(reads == 0, fault.is_none(), "{position} {fault:?}: {reads}");
        world.shards.end_faults();
        world.shards.remove(old);
        let found = world.engine.census(write, Depth::Verify).await.unwrap();
        assert!(found.iter().all(|f| f.finding == ShardFinding::Good));
        assert!(world.get("o").await.unwrap() == bytes);
        assert_eq!(world.shards.open_writers(), 0);
    }
}

#[tokio::test]
async fn writes_are_over_when_every_home_has_fenced_them() {
    let world = Shape::new(2, 1).build().await;
    let mut none = world.engine.begun_writes().await.unwrap();
    assert_eq!(none.homes().count(), 2);
    let held = [
        world.write_ids.next(IndexGroupId(0)).await.unwrap(),
        world.write_ids.next(IndexGroupId(1)).await.unwrap(),
    ];
    let mut begun = world.engine.begun_writes().await.unwrap();
    let renew = async || {
        for _ in 0..3 {
            world.write_ids.renew_all().await.unwrap();
        }
    };
    for held in held {
        renew().await;
        assert!(!world.engine.are_over(&mut begun).await.unwrap());
        drop(held);
    }
    renew().await;
    assert!(world.engine.are_over(&mut begun).await.unwrap());
    assert!(world.engine.are_over(&mut none).await.unwrap());
}
