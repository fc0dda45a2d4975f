//! A commit that races with the replacement of one of its drives.

use crate::hooked::Hooked;
use crate::whole::{assert_nothing_is_missed, fill};
use crate::world::{World, drive, put_request, run_workers};
use bytes::Bytes;
use futures::StreamExt;
use lakeport_heal::{Everything, Settings};
use lakeport_object::{Deps, Engine, Error, body_of};
use lakeport_proto::index::command;
use lakeport_types::DriveId;
use std::sync::Arc;
use std::time::Duration;

/// The writer checks the map, then its commit is delayed until the lost drive has been released. An upload that
/// merely spans a replacement succeeds.
#[tokio::test(start_paused = true)]
async fn a_commit_that_arrives_after_the_release_does_not_count_on_the_lost_drive() {
    let world = Arc::new(World::with_groups(Settings::default(), Arc::new(Everything), 1).await);
    fill(&world).await;
    let theirs = Hooked::new(world.metadata.clone());
    let deps = Deps {
        metadata: theirs.clone(),
        shards: Arc::new(world.watched.clone()),
        write_ids: world.write_ids.clone(),
        clock: world.clock.clone(),
        random: Arc::new(lakeport_env::SeededRandom::new(3)),
    };
    let engine = Engine::new(lakeport_object::Settings::default(), deps);
    let replace = |world: Arc<World>, lost: DriveId, new: DriveId| async move {
        world.lose(lost).await;
        world.replace(lost, new).await;
        while world.n_moving().await > 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let is_commit = |c: &command::Kind| matches!(c, command::Kind::CommitVersion(_));
    theirs.before_index(is_commit, replace(world.clone(), world.drives[2], drive(11)));
    // More than one cell, so that the shard on the lost drive has bytes.
    let bytes = Bytes::from(vec![7; 1_500_000]);
    let putting = async {
        let late = put_request(&world.bucket, "late");
        let delayed = engine.put(late, body_of(bytes.clone())).await;
        assert_nothing_is_missed(&world).await;
        assert!(matches!(delayed, Err(Error::Unavailable { .. })), "{delayed:?}");

        let changed = world.clone();
        let rest = bytes.slice(500_000..);
        let rest = futures::stream::once(async move {
            replace(changed, drive(11), drive(12)).await;
            Ok(rest)
        });
        let body = body_of(bytes.slice(..500_000)).chain(rest);
        let again = put_request(&world.bucket, "late");
        engine.put(again, Box::pin(body)).await.unwrap();
    };
    tokio::select! {
        () = run_workers(&world.healer) => {}
        () = putting => {}
    }
    assert_nothing_is_missed(&world).await;
    assert!(world.get("late").await.unwrap() == bytes);
}
