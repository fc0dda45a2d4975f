//! Drives that fail while they are written, quorums, and outcomes that nobody knows.

use crate::bytes::{in_pieces, pattern};
use crate::world::{Shape, World, put_request};
use lakeport_metadata::{Fault, MetadataClient};
use lakeport_object::{Error, Settings, Spool, body_of};
use lakeport_proto::control::{DriveState, SetDriveState, command};
use lakeport_shard::testing::{ReadFault, WriteFault};
use lakeport_types::{DriveId, ErrorClass, HasClass, IndexGroupId, PlacementGroupId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

const MIB: usize = 1024 * 1024;

const FAULTS: [WriteFault; 9] = [
    WriteFault::RefuseBegin,
    WriteFault::FailAppend(0),
    WriteFault::FailAppend(1),
    WriteFault::HangAppend,
    WriteFault::FailFinish,
    WriteFault::FinishUnreported,
    WriteFault::HangFinish,
    WriteFault::SlowFinish(Duration::from_secs(30)),
    WriteFault::Full,
];

/// Shards that the record of the only write misses.
async fn backlog(world: &World) -> u32 {
    let mut backlog = 0;
    for home in 0..crate::world::INDEX_GROUPS {
        let page = world
            .engine
            .references(IndexGroupId(home), PlacementGroupId(0), None, 100, true)
            .await
            .unwrap();
        backlog |= page.writes.iter().fold(0, |bits, w| bits | w.backlog());
    }
    backlog
}

#[tokio::test(start_paused = true)]
async fn one_bad_drive_is_left_out_and_owed() {
    for fault in FAULTS {
        for bad in [0, 3, 5] {
            let world = Shape::new(4, 2).build().await;
            world.shards.write_fault(world.drives[bad], Some(fault));
            let bytes = pattern(1, 9 * MIB);
            let began = Instant::now();
            world.put("o", &bytes).await.unwrap_or_else(|e| panic!("{fault:?} {bad}: {e}"));
            assert!(began.elapsed() < Duration::from_secs(4), "{fault:?} {:?}", began.elapsed());
            assert_eq!(backlog(&world).await.count_ones(), 1, "{fault:?} {bad}");
            // The shard that is owed is not needed.
            world.shards.write_fault(world.drives[bad], None);
            world.shards.read_fault(world.drives[bad], Some(ReadFault::Absent));
            assert!(world.get("o").await.unwrap() == bytes, "{fault:?} {bad}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn below_the_quorum_nothing_is_written() {
    // 4+2 with s = 1: five shards must be flushed.
    for fault in FAULTS {
        let world = Shape::new(4, 2).build().await;
        for drive in &world.drives[..2] {
            world.shards.write_fault(*drive, Some(fault));
        }
        let bytes = pattern(1, 9 * MIB);
        let put = tokio::time::timeout(Duration::from_secs(60), world.put("o", &bytes));
        // A drive that hangs is waited for as long as the store lets it; nothing was acknowledged.
        if let Ok(done) = put.await {
            let slow = matches!(fault, WriteFault::SlowFinish(_));
            assert_eq!(done.is_ok(), slow, "{fault:?} {done:?}");
            if let Err(error) = done {
                let class = error.class();
                let expected = match fault {
                    WriteFault::Full => ErrorClass::OutOfSpace,
                    _ => ErrorClass::Unavailable,
                };
                assert_eq!(class, expected, "{fault:?} {error}");
                assert!(matches!(world.get("o").await, Err(Error::NoSuchKey { .. })));
            }
        }
        world.shards.end_faults();
        world.settle().await;
        world.delete("o").await.unwrap();
        world.collect_garbage().await;
        world.assert_no_bytes();
    }
}

/// Has the cluster map say so of a drive.
pub(crate) async fn set_state(world: &World, drive: DriveId, state: DriveState) {
    let change = command::Kind::SetDriveState(SetDriveState {
        drive_id: crate::world::uuid_bytes(drive.0),
        state: state.into(),
        reason: "test".to_owned(),
        based_on: None,
    });
    world.metadata.propose_control(change).await.unwrap();
}

/// Nodes with two shards of an object each: all six are wanted, and five when a drive is known to be down.
#[tokio::test(start_paused = true)]
async fn a_write_waits_until_silent_drives_are_known_to_be_down() {
    let world = Shape::new(4, 2).most_per_node(2).build().await;
    let silent = world.drives[1];
    for fault in [WriteFault::RefuseBegin, WriteFault::FailFinish] {
        world.shards.write_fault(silent, Some(fault));
        let bytes = pattern(1, 3 * MIB);
        let began = Instant::now();
        let lost = world.put("o", &bytes).await;
        assert!(matches!(lost, Err(Error::Unavailable { .. })), "{lost:?}");
        assert!(began.elapsed() >= Duration::from_secs(8));
        let noticed = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            set_state(&world, silent, DriveState::DriveDown).await;
        };
        let began = Instant::now();
        let (written, ()) = tokio::join!(world.put("o", &bytes), noticed);
        written.unwrap();
        assert!(began.elapsed() < Duration::from_secs(6));
        assert!(world.get("o").await.unwrap() == bytes);
        assert_eq!(backlog(&world).await.count_ones(), 1);
        set_state(&world, silent, DriveState::DriveOk).await;
        world.shards.write_fault(silent, None);
        world.delete("o").await.unwrap();
    }
}

/// A node with three shards of each object was recorded as down, because it was slow. Writes still waited for it, left a
/// drive out that was only busy, and then had too few.
#[tokio::test(start_paused = true)]
async fn nobody_waits_for_drives_that_are_known_to_be_down() {
    let world = Shape::new(8, 4).most_per_node(3).build().await;
    for drive in &world.drives[..3] {
        set_state(&world, *drive, DriveState::DriveDown).await;
        let hangs = Some(WriteFault::HangAppend);
        world.shards.write_fault(*drive, hangs);
    }
    let bytes = pattern(1, 40 * MIB);
    let began = Instant::now();
    world.put("o", &bytes).await.unwrap();
    assert!(began.elapsed() < Settings::default().append_stall);
    // Each of the nine others is needed, however busy it is.
    let busy = WriteFault::SlowAppend(Duration::from_secs(3));
    world.shards.write_fault(world.drives[5], Some(busy));
    world.put("p", &bytes).await.unwrap();
    for drive in &world.drives[..3] {
        assert_eq!(world.shards.counters(*drive).begins, 0);
    }
    assert_eq!(backlog(&world).await, 0b111);
    assert!(world.get("p").await.unwrap() == bytes);
}

/// A small object has bytes for few drives: those that it has none for don't count among the lost.
#[tokio::test(start_paused = true)]
async fn drives_that_get_no_bytes_may_be_down() {
    let world = Shape::new(8, 4).most_per_node(3).build().await;
    for drive in &world.drives[3..6] {
        set_state(&world, *drive, DriveState::DriveDown).await;
    }
    let fails = Some(WriteFault::RefuseBegin);
    world.shards.write_fault(world.drives[9], fails);
    world.put("o", &pattern(1, 20_000)).await.unwrap();
    assert_eq!(backlog(&world).await, 1 << 9);
}

/// Each write waited for half a second for a drive that answers late, for as long as it did.
#[tokio::test(start_paused = true)]
async fn a_drive_that_is_always_late_is_not_waited_for() {
    let world = Shape::new(4, 2).build().await;
    let wait = Settings::default().straggler_wait;
    let bytes = pattern(1, MIB);
    let slow = world.drives[2];
    let late = WriteFault::SlowFinish(wait * 4);
    let put = async |n: usize| {
        let began = Instant::now();
        for n in 0..n {
            world.put(&format!("{n}"), &bytes).await.unwrap();
        }
        began.elapsed()
    };
    world.shards.write_fault(slow, Some(late));
    assert!(put(1).await >= wait);
    put(9).await;
    let before = world.shards.counters(slow).begins;
    assert!(put(20).await < wait, "the others are enough");
    let since = world.shards.counters(slow).begins - before;
    assert_eq!(since, 20, "it is written to all the same");
    // It is tried out again and again, and then trusted.
    world.shards.write_fault(slow, None);
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_secs(2)).await;
        put(1).await;
    }
    let soon = WriteFault::SlowFinish(wait / 2);
    world.shards.write_fault(slow, Some(soon));
    assert!(put(1).await >= wait / 2, "it is waited for");
}

/// The cells that a hung drive does not take block a connection that the other drives of its node need.
#[tokio::test(start_paused = true)]
async fn a_late_shard_is_cancelled_only_if_it_is_large_and_remote() {
    for (is_far, size, n_open) in [(true, 8 * MIB, 0), (true, 100_000, 1), (false, 8 * MIB, 1)] {
        let world = Shape::new(4, 2).build().await;
        if is_far {
            world.shards.set_far(world.drives[5]);
        }
        world.shards.write_fault(world.drives[5], Some(WriteFault::HangFinish));
        world.put("o", &pattern(1, size)).await.unwrap();
        tokio::time::sleep(2 * Settings::default().straggler_wait).await;
        assert_eq!(world.shards.open_writers(), n_open, "{is_far}, {size}");
        assert_eq!(backlog(&world).await, 1 << 5);
    }
}

/// Shards that nobody waits for hold memory until their drives have taken them.
#[tokio::test(start_paused = true)]
async fn late_shards_take_a_bounded_amount_of_memory() {
    let settings = Settings { upload_memory_bytes: 32 * MIB, ..Settings::default() };
    let world = Shape::new(4, 2).settings(settings).build().await;
    let hangs = Some(WriteFault::HangFinish);
    world.shards.write_fault(world.drives[2], hangs);
    for n in 0..20 {
        let bytes = pattern(n, 4 * MIB);
        world.put(&format!("{n}"), &bytes).await.unwrap();
    }
    world.settle().await;
    let open = world.shards.open_writers();
    assert!((1..=6).contains(&open), "{open}");
}

#[tokio::test(start_paused = true)]
async fn draining_drives_are_written_to_before_nothing_is() {
    let world = Shape::new(4, 2).drives(7).groups(2).build().await;
    let bytes = pattern(1, 3 * MIB);
    let drained = world.drives[0];
    set_state(&world, drained, DriveState::DriveDraining).await;
    for n in 0..10 {
        world.put(&format!("{n}"), &bytes).await.unwrap();
    }
    let shards = world.shards.all_shards();
    assert!(shards.iter().all(|(drive, _)| *drive != drained));
    for drive in &world.drives {
        set_state(&world, *drive, DriveState::DriveDraining).await;
    }
    world.put("last", &bytes).await.unwrap();
    assert_eq!(backlog(&world).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_drive_known_down_lowers_the_quorum_with_margin() {
    let world = Shape::new(4, 2).build().await;
    for drive in &world.drives[..1] {
        set_state(&world, *drive, DriveState::DriveDown).await;
        world.shards.write_fault(*drive, Some(WriteFault::RefuseBegin));
        world.shards.read_fault(*drive, Some(ReadFault::Unknown));
    }
    let bytes = pattern(1, 3 * MIB);
    world.put("o", &bytes).await.unwrap();
    assert!(world.get("o").await.unwrap() == bytes);
    // W stays at k + 1: a second drive lost without being known down is one too many.
    world.shards.write_fault(world.drives[1], Some(WriteFault::RefuseBegin));
    assert!(matches!(world.put("p", &bytes).await, Err(Error::Unavailable { .. })));
}

#[tokio::test]
async fn impaired_groups_are_avoided() {
    let world = Shape::new(2, 1).drives(6).groups(6).build().await;
    let sick = world.drives[0];
    world.shards.read_fault(sick, Some(ReadFault::Failed));
    for n in 0..30 {
        world.put(&format!("{n}"), &pattern(n, 100_000)).await.unwrap();
    }
    assert_eq!(world.shards.counters(sick).begins, 0);
    assert_eq!(backlog(&world).await, 0);
}

/// Not every placement group is looked at for every write.
#[tokio::test]
async fn writes_of_a_large_store_spread_and_avoid_the_sick() {
    let world = Shape::new(2, 1).drives(30).groups(300).build().await;
    let sick = world.drives[7];
    world.shards.read_fault(sick, Some(ReadFault::Failed));
    for n in 0..150 {
        let bytes = pattern(n, 20_000);
        world.put(&format!("{n}"), &bytes).await.unwrap();
    }
    let begins = |drive: &DriveId| world.shards.counters(*drive).begins;
    assert_eq!(begins(&sick), 0);
    let n_used = world.drives.iter().filter(|d| begins(d) > 0).count();
    assert!(n_used >= 25, "{n_used}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_finish_is_waited_for_shortly() {
    let world = Shape::new(4, 2).build().await;
    let wait = Settings::default().straggler_wait;
    world.shards.write_fault(world.drives[2], Some(WriteFault::SlowFinish(wait / 2)));
    world.put("a", &pattern(1, MIB)).await.unwrap();
    assert_eq!(backlog(&world).await, 0, "a short wait saves a heal");
    world.shards.write_fault(world.drives[2], Some(WriteFault::SlowFinish(wait * 4)));
    let began = Instant::now();
    world.put("b", &pattern(2, MIB)).await.unwrap();
    assert!(began.elapsed() <= wait + Duration::from_millis(10));
    assert_eq!(backlog(&world).await.count_ones(), 1);
}

#[tokio::test(start_paused = true)]
async fn drives_that_are_all_busy_store_full_stripes() {
    for fault in [WriteFault::SlowFinish, WriteFault::SlowAppend] {
        let world = Shape::new(4, 2).build().await;
        for (drive, ms) in world.drives.iter().zip([800, 900, 1_000, 1_100, 1_200, 2_500]) {
            world.shards.write_fault(*drive, Some(fault(Duration::from_millis(ms))));
        }
        world.put("o", &pattern(1, 24 * MIB)).await.unwrap();
        assert_eq!(backlog(&world).await, 0);
    }
}

#[tokio::test]
async fn an_unknown_outcome_is_told_and_deletes_nothing() {
    for (fault, is_there) in [(Fault::UnknownApplied, true), (Fault::UnknownLost, false)] {
        for len in [100, MIB] {
            let world = Shape::new(2, 1).build().await;
            world.put("warm-up", &pattern(0, MIB)).await.unwrap();
            world.metadata.inject(fault);
            let bytes = pattern(1, len);
            let error = world.put("o", &bytes).await.unwrap_err();
            assert_eq!(error.class(), ErrorClass::OutcomeUnknown, "{error}");
            world.settle().await;
            if is_there {
                assert!(world.get("o").await.unwrap() == bytes)
            } else {
                assert!(matches!(world.get("o").await, Err(Error::NoSuchKey { .. })))
            }
            // What was lost is found as orphans, and only that.
            world.collect_garbage().await;
            if is_there {
                assert!(world.get("o").await.unwrap() == bytes);
                world.delete("o").await.unwrap();
            }
            world.delete("warm-up").await.unwrap();
            world.collect_garbage().await;
            world.assert_no_bytes();
        }
    }
}

#[tokio::test]
async fn what_was_not_proposed_leaves_nothing() {
    let world = Shape::new(2, 1).build().await;
    world.put("warm-up", &pattern(0, MIB)).await.unwrap();
    world.delete("warm-up").await.unwrap();
    world.metadata.inject(Fault::Unavailable);
    let error = world.put("o", &pattern(1, MIB)).await.unwrap_err();
    assert_eq!(error.class(), ErrorClass::Unavailable);
    world.settle().await;
    world.collect_garbage().await;
    world.assert_no_bytes();
}

/// Starts uploads that stop in their first stripe, with far more bytes than there is memory for.
async fn with_stalled_uploads(spool: Spool) -> (World, JoinSet<Result<(), Error>>) {
    let settings = Settings {
        upload_memory_bytes: 16 * MIB,
        body_idle: Duration::from_secs(3_600),
        spool,
        ..Settings::default()
    };
    let world = Shape::new(2, 1).settings(settings).build().await;
    let head = pattern(1, 100_000);
    let mut stalled = JoinSet::new();
    for _ in 0..50 {
        let engine = world.engine.clone();
        let bucket = world.bucket.clone();
        let body = crate::bytes::stuck_after(&head);
        stalled.spawn(async move {
            let request = put_request(&bucket, "stalled", None);
            engine.put(request, body).await.map(drop)
        });
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    (world, stalled)
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_give_up_their_memory() {
    let folders = Arc::new(Mutex::new(vec![std::env::temp_dir()]));
    let current = Arc::clone(&folders);
    let (world, mut stalled) =
        with_stalled_uploads(Spool::new(move || current.lock().clone())).await;
    // From here on an upload succeeds only if it gets memory.
    folders.lock().clear();
    let bytes = pattern(2, 5 * MIB);
    world.put_stream("o", in_pieces(&bytes, 100_000)).await.unwrap();
    assert!(world.get("o").await.unwrap() == bytes);
    assert!(stalled.try_join_next().is_none());
}

#[tokio::test(start_paused = true)]
async fn without_memory_and_spool_uploads_are_told_to_slow_down() {
    let (world, mut stalled) = with_stalled_uploads(Spool::new(Vec::new)).await;
    let put = || world.put_stream("o", in_pieces(&pattern(2, MIB), 100_000));
    assert!(matches!(put().await, Err(Error::Busy { .. })));
    // Small ones need no such memory.
    world.put("small", &pattern(2, 1_000)).await.unwrap();
    stalled.shutdown().await;
    put().await.unwrap();
}

#[tokio::test]
async fn a_refused_write_gives_its_bytes_back() {
    let world = Shape::new(2, 1).build().await;
    world.put("o", &pattern(1, 1_000)).await.unwrap();
    let mut request = put_request(&world.bucket, "o", Some(MIB as u64));
    request.precondition.if_none_match_any = true;
    let refused = world.engine.put(request, body_of(pattern(2, MIB))).await;
    assert_eq!(refused.unwrap_err(), Error::PreconditionFailed);
    world.settle().await;
    world.assert_no_bytes();
    assert!(world.get("o").await.unwrap() == pattern(1, 1_000));
}

#[tokio::test]
async fn a_storage_class_without_drives_is_refused() {
    let world = Shape::new(2, 1).build().await;
    let mut request = put_request(&world.bucket, "o", None);
    request.meta.storage_class = "GLACIER".to_owned();
    let refused = world.engine.put(request, body_of(pattern(2, MIB))).await;
    assert!(matches!(refused, Err(Error::InvalidRequest { .. })));
}

/// S3 knows this class, and tools ask for it. Objects above 16 KiB were refused.
#[tokio::test]
async fn reduced_redundancy_without_drives_of_its_own_is_as_safe_as_the_rest() {
    let world = Shape::new(2, 1).build().await;
    let bytes = pattern(2, MIB);
    let mut request = put_request(&world.bucket, "o", None);
    request.meta.storage_class = "REDUCED_REDUNDANCY".to_owned();
    let written = world.engine.put(request, body_of(bytes.clone())).await;
    written.unwrap();
    assert!(world.get("o").await.unwrap() == bytes);
}
