//! Buckets on which control state and the index disagree after a recovery.

use crate::bytes::pattern;
use crate::key_ranges::{begin_move, reclaim, shift};
use crate::multipart::{begin, upload_part};
use crate::world::{Shape, World, make_bucket};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_object::{Error, RangeSelector, Versioning};
use lakeport_proto::control::command::Kind as Control;
use lakeport_proto::control::{ErasureRow, FinishDeleteBucket};
use lakeport_proto::index::{self, command::Kind as Command};
use lakeport_types::TimestampMs;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_secs(1);

/// A bucket with a window, an upload and three objects, and a time at which it had them.
async fn filled() -> (World, TimestampMs) {
    let world = Shape::new(2, 1).build().await;
    world.engine.set_recovery_window(&world.bucket, WINDOW).await.unwrap();
    for key in ["a", "y", "z"] {
        world.put(key, &pattern(1, 100_000)).await.unwrap();
    }
    let upload = begin(&world, "x", None).await;
    upload_part(&world, "x", upload, 1, &pattern(2, 100_000)).await;
    world.clock.advance(TICK);
    let at = lakeport_env::Clock::wall(&*world.clock);
    world.clock.advance(TICK);
    (world, at)
}

/// Ends the bucket in control state alone.
async fn lose(world: &World, command: fn(FinishDeleteBucket) -> Control) {
    let named = FinishDeleteBucket { name: "first".to_owned(), bucket_id: world.bucket.id.0 };
    world.metadata.propose_control(command(named)).await.unwrap();
    world.clock.advance(TICK);
}

async fn record(world: &World, prefix: &str, only_deleted: bool) -> ErasureRow {
    let bucket = "first".to_owned();
    let prefix = prefix.to_owned();
    let mut row = ErasureRow { bucket, prefix, only_deleted, ..Default::default() };
    world.engine.date_erasure(&mut row).await.unwrap();
    row.id = world.engine.record_erasure(row.clone(), Vec::new()).await.unwrap();
    world.clock.advance(TICK);
    row
}

async fn erase(world: &World, prefix: &str, only_deleted: bool) -> Result<u64, Error> {
    let row = record(world, prefix, only_deleted).await;
    Ok(world.engine.apply_erasure(&row).await?.objects)
}

async fn assert_gone(world: &World) {
    let view = world.metadata.control(Freshness::Linearizable).await.unwrap();
    assert!(view.deleted_buckets().unwrap().is_empty());
    assert!(world.engine.orphaned_buckets().await.unwrap().is_empty());
    reclaim(world).await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn objects_of_a_deleted_bucket_can_be_restored_until_they_are_erased_or_expire() {
    for is_split in [false, true] {
        let (world, at) = filled().await;
        if is_split {
            shift(&world, &world.bucket, RangeSelector::From("m")).await;
        }
        lose(&world, Control::HideBucket).await;
        record(&world, "a", false).await;
        assert_eq!(erase(&world, "y", false).await, Ok(2), "with the erasure that was lost");
        assert_eq!(world.engine.expire_windows().await.unwrap().objects, 1);
        let past = world.engine.bucket_as_of("first", at).await.unwrap();
        assert_eq!(world.engine.recovery_window(&past).await.unwrap().check(at), Ok(()));
        assert!(world.get_from(&past, "z").await.is_ok());
        assert!(world.get_from(&past, "y").await.is_err());
        world.clock.advance(WINDOW);
        world.engine.expire_windows().await.unwrap();
        assert_gone(&world).await;
    }
}

#[tokio::test]
async fn a_bucket_with_writes_after_its_deletion_goes_only_on_request() {
    let (world, _) = filled().await;
    lose(&world, Control::HideBucket).await;
    world.put("later", &pattern(3, 10)).await.unwrap();
    world.clock.advance(WINDOW);
    assert!(matches!(world.engine.expire_windows().await, Err(Error::BucketNotEmpty { .. })));
    assert_eq!(erase(&world, "", false).await, Ok(0));
    assert!(world.get("a").await.is_ok() && world.get("later").await.is_ok());
    assert_eq!(erase(&world, "", true).await, Ok(4));
    assert_gone(&world).await;
}

#[tokio::test]
async fn an_orphan_goes_only_on_request_at_any_step_of_a_move() {
    for n_steps in 0..12 {
        let (world, _) = filled().await;
        begin_move(&world.engine, &world.bucket, RangeSelector::From("m")).await;
        for _ in 0..n_steps {
            world.engine.advance_move("first").await.unwrap();
        }
        lose(&world, Control::FinishDeleteBucket).await;
        let namesake = make_bucket(&world.engine, "first", Versioning::Unversioned).await;
        world.put_in(&namesake, "a", &pattern(3, 10)).await.unwrap();
        world.clock.advance(WINDOW);
        world.engine.expire_windows().await.unwrap();
        erase(&world, "", false).await.unwrap();
        erase(&world, "y", true).await.unwrap();
        assert!(world.get("a").await.is_ok());
        erase(&world, "", true).await.unwrap();
        assert_gone(&world).await;
        assert!(world.get_from(&namesake, "a").await.is_ok());
    }
}

#[tokio::test]
async fn only_a_recorded_deletion_overrides_a_lock_and_never_compliance() {
    use index::RetentionMode::{Compliance, Governance};
    use index::set_bucket_settings::Change;
    let hold = index::ObjectLock { legal_hold: index::LegalHold::On.into(), ..Default::default() };
    let retention = |mode: index::RetentionMode| index::ObjectLock {
        mode: mode.into(),
        retain_until_ms: 4_000_000_000_000,
        legal_hold: 0,
    };
    for (lock, is_recorded, stays) in [
        (hold, true, false),
        (retention(Governance), true, false),
        (retention(Compliance), true, true),
        (hold, false, true),
        (retention(Governance), false, true),
    ] {
        let (world, _) = filled().await;
        let bucket_id = world.bucket.id.0;
        let set = |change| {
            Command::SetBucketSettings(index::SetBucketSettings {
                bucket_id,
                based_on_revision: 0,
                change: Some(change),
            })
        };
        for command in [
            set(Change::Versioning(index::Versioning::Enabled.into())),
            set(Change::ObjectLock(Default::default())),
            Command::SetObjectLock(index::SetObjectLock {
                bucket_id,
                range_epoch: lakeport_metadata::index::limits::INITIAL_RANGE_EPOCH,
                key: "a".to_owned(),
                lock: Some(lock),
                ..Default::default()
            }),
        ] {
            let done = world.metadata.propose_index(world.bucket.group, command).await.unwrap();
            assert!(!matches!(done, index::outcome::Kind::Refused(_)), "{done:?}");
        }
        lose(&world, if is_recorded { Control::HideBucket } else { Control::FinishDeleteBucket })
            .await;
        let erased = erase(&world, "", true).await;
        if stays {
            assert!(matches!(erased, Err(Error::Locked { .. })), "{erased:?}");
            assert!(world.get("a").await.is_ok());
        } else {
            assert_gone(&world).await;
        }
    }
}
