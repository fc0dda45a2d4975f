//! Garbage goes; nothing else does, whatever drives say.

use crate::bytes::pattern;
use crate::world::{Shape, World, key};
use lakeport_env::Clock;
use lakeport_metadata::{Fault, Freshness, MetadataClient};
use lakeport_object::maintenance::GarbageWalk;
use lakeport_object::{CreateUpload, PutPart, UploadId, body_of};
use lakeport_shard::testing::ReadFault;
use std::time::Duration;

const MIB: usize = 1024 * 1024;
const HOUR: Duration = Duration::from_secs(3_600);
/// Parts of an upload: more than a few commands queue on their way.
const PARTS: u64 = 60;

async fn step(world: &World, grace: Duration) -> (usize, usize) {
    let mut walk = GarbageWalk::new(world.bucket.group, grace);
    let step = world.engine.garbage_step(&mut walk, 100).await.unwrap();
    (step.dropped, step.kept)
}

async fn pass_fence(world: &World) {
    for _ in 0..3 {
        world.write_ids.renew_all().await.unwrap();
    }
}

#[tokio::test]
async fn garbage_waits_for_its_grace() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, MIB)).await.unwrap();
    world.put("o", &pattern(2, MIB)).await.unwrap();
    pass_fence(&world).await;
    assert_eq!(step(&world, HOUR).await, (0, 0));
    world.clock.advance(HOUR * 2);
    let before = world.shards.all_shards().len();
    assert_eq!(step(&world, HOUR).await, (1, 0));
    assert_eq!(world.shards.all_shards().len() * 2, before);
    assert_eq!(step(&world, HOUR).await, (0, 0));
    assert!(world.get("o").await.unwrap() == pattern(2, MIB));
}

#[tokio::test]
async fn a_clock_jump_does_not_end_the_grace() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, MIB)).await.unwrap();
    world.delete("o").await.unwrap();
    pass_fence(&world).await;
    world.clock.set_wall(world.clock.wall().plus(HOUR * 1_000));
    assert_eq!(step(&world, HOUR).await, (0, 0));
    world.clock.advance(HOUR / 2);
    assert_eq!(step(&world, HOUR).await, (0, 0));
    world.metadata.confirm_clock();
    assert_eq!(step(&world, HOUR).await, (1, 0));
}

#[tokio::test]
async fn a_silent_drive_keeps_its_garbage_queued() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, MIB)).await.unwrap();
    world.delete("o").await.unwrap();
    pass_fence(&world).await;
    world.clock.advance(HOUR * 2);
    world.shards.read_fault(world.drives[1], Some(ReadFault::Failed));
    assert_eq!(step(&world, HOUR).await, (0, 1));
    world.shards.end_faults();
    assert_eq!(step(&world, HOUR).await, (1, 0));
    world.assert_no_bytes();
}

/// Garbage with a shard on a dead drive filled the first page of the queue for as long as the drive
/// was dead, and everything queued later stayed on the drives.
#[tokio::test]
async fn garbage_of_a_dead_drive_holds_nothing_up() {
    let world = Shape::new(2, 1).drives(6).groups(6).build().await;
    for n in 0..60 {
        let name = format!("{n}");
        world.put(&name, &pattern(n, 100_000)).await.unwrap();
        world.delete(&name).await.unwrap();
        world.clock.advance(Duration::from_millis(10));
    }
    pass_fence(&world).await;
    world.clock.advance(HOUR * 2);
    let dead = world.drives[0];
    world.shards.read_fault(dead, Some(ReadFault::Failed));
    let mut walk = GarbageWalk::new(world.bucket.group, HOUR);
    let mut dropped = 0;
    let mut kept = 0;
    loop {
        let step = world.engine.garbage_step(&mut walk, 5).await.unwrap();
        dropped += step.dropped;
        kept += step.kept;
        if !step.more {
            break;
        }
    }
    assert_eq!(dropped + kept, 60);
    assert!(kept >= 10 && dropped >= 10, "{dropped} dropped, {kept} kept");
    assert!(world.shards.all_shards().iter().all(|(d, _)| *d == dead));
    world.shards.end_faults();
    assert_eq!(step(&world, HOUR).await, (kept, 0));
    world.assert_no_bytes();
}

/// While a drive was away the healthy ones were asked every minute to delete what they had deleted
/// before.
#[tokio::test]
async fn a_walk_goes_on_where_the_last_one_was_held_up() {
    let world = Shape::new(2, 1).build().await;
    for name in ["a", "b"] {
        world.put(name, &pattern(1, MIB)).await.unwrap();
    }
    pass_fence(&world).await;
    let view = world.metadata.control(Freshness::Linearizable).await;
    let map = view.unwrap().map().unwrap().unwrap();
    let home = world.bucket.group;

    world.delete("a").await.unwrap();
    world.clock.advance(HOUR * 2);
    world.shards.read_fault(world.drives[0], Some(ReadFault::Failed));
    let mut walk = GarbageWalk::new(home, HOUR);
    let first = world.engine.garbage_step(&mut walk, 100).await.unwrap();
    assert_eq!((first.dropped, first.kept), (0, 1));
    assert!(world.engine.is_held_up(&walk, &map));

    let passed = world.clock.wall();
    world.clock.advance(Duration::from_secs(1));
    world.delete("b").await.unwrap();
    world.clock.advance(HOUR * 2);
    let mut next = walk.behind(passed, HOUR);
    let second = world.engine.garbage_step(&mut next, 100).await.unwrap();
    assert_eq!((second.dropped, second.kept), (0, 1), "not the first again");
    let waiting = world.engine.garbage_queue(home).await.unwrap();
    assert_eq!(waiting.writes, 2);
    assert!(waiting.oldest.is_some_and(|oldest| oldest < passed));

    world.shards.end_faults();
    assert!(!world.engine.is_held_up(&next, &map));
    assert_eq!(step(&world, HOUR).await, (2, 0));
    world.assert_no_bytes();
    assert_eq!(world.engine.garbage_queue(home).await.unwrap().writes, 0);
}

/// A drive kept one write of a group waiting for ever, and with it the parts of large objects that
/// were still to be queued.
#[tokio::test]
async fn parts_are_queued_though_a_drive_is_silent() {
    let world = Shape::new(2, 1).build().await;
    world.put("o", &pattern(1, MIB)).await.unwrap();
    world.delete("o").await.unwrap();
    let uploads = [upload_of_parts(&world).await, upload_of_parts(&world).await];
    pass_fence(&world).await;
    world.clock.advance(HOUR * 2);
    for upload in uploads {
        let name = key("m");
        let aborted = world.engine.abort_upload(&world.bucket, &name, upload);
        aborted.await.unwrap();
    }
    let silent = world.drives[0];
    world.shards.read_fault(silent, Some(ReadFault::Failed));
    let mut walk = GarbageWalk::new(world.bucket.group, HOUR);
    let engine = &world.engine;
    while engine.garbage_step(&mut walk, 100).await.unwrap().more {}
    let queue = engine.garbage_queue(world.bucket.group).await;
    assert_eq!(queue.unwrap().writes, 1 + 2 * PARTS);
}

async fn upload_of_parts(world: &World) -> UploadId {
    let request = CreateUpload {
        bucket: &world.bucket,
        key: key("m"),
        meta: Default::default(),
        checksum: None,
    };
    let upload = world.engine.create_upload(request).await.unwrap();
    for number in 1..=PARTS {
        let part = PutPart {
            bucket: &world.bucket,
            key: key("m"),
            upload,
            number: u32::try_from(number).unwrap(),
            size: None,
            checks: Default::default(),
            customer_key: None,
        };
        let body = body_of(pattern(number, 20_000));
        world.engine.put_part(part, body).await.unwrap();
    }
    upload
}

#[tokio::test]
async fn drives_that_lie_or_are_silent_lose_nothing() {
    // As in the tales of stores that deleted what they could not read: more than m drives are away
    // or answer nonsense while every collector runs.
    let world = Shape::new(3, 2).build().await;
    for n in 0..20 {
        world.put(&format!("{n}"), &pattern(n, 100_000)).await.unwrap();
    }
    let before = world.shards.all_shards();
    for fault in [
        ReadFault::Absent,
        ReadFault::Deleted,
        ReadFault::Unknown,
        ReadFault::Failed,
        ReadFault::Corrupt,
        ReadFault::FlippedByte,
    ] {
        for drive in &world.drives[..4] {
            world.shards.read_fault(*drive, Some(fault));
        }
        for n in 0..20 {
            assert!(world.get(&format!("{n}")).await.is_err());
        }
        world.collect_garbage().await;
        world.shards.end_faults();
        assert_eq!(world.shards.all_shards(), before, "{fault:?}");
    }
    for n in 0..20 {
        assert!(world.get(&format!("{n}")).await.unwrap() == pattern(n, 100_000));
    }
}

#[tokio::test]
async fn orphans_are_those_below_the_fence() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, MIB)).await.unwrap();
    world.metadata.inject(Fault::UnknownLost);
    world.put("p", &pattern(2, MIB)).await.unwrap_err();
    let group = lakeport_types::PlacementGroupId(0);
    let look = || world.engine.orphan_step(world.drives[0], group, None, 1_000);
    let found = look().await.unwrap();
    assert_eq!((found.looked_at, found.reported), (2, 0), "it might still be committed");
    pass_fence(&world).await;
    let found = look().await.unwrap();
    assert_eq!((found.looked_at, found.reported), (2, 1));
    assert_eq!(look().await.unwrap().reported, 0, "it is queued already");
    let page = world.engine.orphan_step(world.drives[0], group, None, 1).await.unwrap();
    let next = page.next_after.unwrap();
    let page = world.engine.orphan_step(world.drives[0], group, Some(next), 1).await.unwrap();
    assert_eq!(page.looked_at, 1);
    world.collect_garbage().await;
    assert!(world.get("o").await.unwrap() == pattern(1, MIB));
    assert_eq!(world.shards.all_shards().len(), 5, "those of the one that was committed");
}

#[tokio::test]
async fn a_drive_that_was_given_up_holds_nothing_up() {
    use lakeport_proto::control::{DriveState, SetDriveState, command};
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, 4 * MIB)).await.unwrap();
    world.delete("o").await.unwrap();
    pass_fence(&world).await;
    world.clock.advance(HOUR * 2);
    world.shards.remove(world.drives[2]);
    assert_eq!(step(&world, HOUR).await, (0, 1));
    let failed = command::Kind::SetDriveState(SetDriveState {
        drive_id: crate::world::uuid_bytes(world.drives[2].0),
        state: DriveState::DriveFailed.into(),
        reason: "on fire".to_owned(),
        based_on: None,
    });
    world.metadata.propose_control(failed).await.unwrap();
    assert_eq!(step(&world, HOUR).await, (1, 0));
}
