//! One bucket over several index groups.

use crate::bytes::{in_pieces, pattern};
use crate::copies::copy;
use crate::multipart::{assemble, begin, complete, named, small_parts, upload_part};
use crate::world::{Shape, World, make_bucket, put_request};
use bytes::Bytes;
use futures::StreamExt;
use lakeport_env::SeededRandom;
use lakeport_metadata::{Fault, MetadataClient};
use lakeport_object::{
    BucketHandle, Deps, Engine, Error, Exemption, GetRequest, ListObjects, ListUploads,
    ListVersions, RangeSelector, Settings, SettingsChange, Versioning, body_of,
};
use lakeport_proto::control::{SetSetting, command, outcome};
use lakeport_types::IndexGroupId;
use std::sync::Arc;
use std::time::Duration;

const KEYS: [&str; 9] = ["a", "b/1", "b/2", "b/3/x", "c", "d/1", "d/2", "e/1", "f"];

async fn world() -> World {
    Shape::new(3, 2).settings(small_parts()).build().await
}

/// A second node. It learns of moves only by being refused.
fn other_node(world: &World) -> Engine {
    let deps = Deps {
        metadata: world.metadata.clone(),
        shards: Arc::new(world.shards.clone()),
        write_ids: world.write_ids.clone(),
        clock: world.clock.clone(),
        random: Arc::new(SeededRandom::new(8)),
    };
    Engine::new(Settings::default(), deps)
}

pub async fn begin_move(engine: &Engine, bucket: &BucketHandle, keys: RangeSelector<'_>) {
    let map = engine.range_map(bucket).await.unwrap();
    let (start, end) = keys.span(&map);
    let target = IndexGroupId(1 - map.group_of(&start).0);
    let begun = engine.begin_move(bucket.name.as_str(), &start, &end, target);
    begun.await.unwrap();
}

/// Moves keys to the other of the two groups, behind the back of the world's engine.
pub async fn shift(world: &World, bucket: &BucketHandle, keys: RangeSelector<'_>) {
    let mover = other_node(world);
    begin_move(&mover, bucket, keys).await;
    while mover.advance_move(bucket.name.as_str()).await.unwrap() {}
}

/// As [`shift`], and the world's engine looks the bucket up again, as each request does.
async fn split(world: &World, keys: RangeSelector<'_>) {
    shift(world, &world.bucket, keys).await;
    world.engine.bucket(&world.bucket.name).await.unwrap();
}

pub async fn reclaim(world: &World) {
    for _ in 0..4 {
        world.engine.deliver_releases().await.unwrap();
        world.collect_garbage().await;
    }
}

/// Keys and common prefixes of all pages of objects, of versions and of uploads.
async fn listings(
    engine: &Engine,
    bucket: &BucketHandle,
    delimiter: &str,
    page_size: u32,
) -> [Vec<String>; 3] {
    let mut all = [Vec::new(), Vec::new(), Vec::new()];
    let mut add = |kind: usize, mut page: Vec<String>, prefixes: Vec<String>| {
        page.extend(prefixes);
        assert!(page.len() <= page_size as usize);
        page.sort();
        all[kind].extend(page);
    };
    let mut next = Some(String::new());
    while let Some(after) = next {
        let request = ListObjects {
            delimiter: delimiter.to_owned(),
            after,
            ..ListObjects::new(bucket, String::new(), page_size)
        };
        let page = engine.list_objects(&request).await.unwrap();
        add(0, page.objects.into_iter().map(|o| o.key).collect(), page.common_prefixes);
        next = page.next_after;
    }
    let mut next = Some((String::new(), String::new()));
    while let Some((key_marker, version_marker)) = next {
        let request = ListVersions {
            bucket,
            prefix: String::new(),
            delimiter: delimiter.to_owned(),
            key_marker,
            version_marker,
            max_keys: page_size,
        };
        let page = engine.list_versions(&request).await.unwrap();
        add(1, page.versions.into_iter().map(|o| o.key).collect(), page.common_prefixes);
        next = page.next;
    }
    let mut next = Some((String::new(), None));
    while let Some((key_marker, upload_marker)) = next {
        let request = ListUploads {
            bucket,
            prefix: String::new(),
            delimiter: delimiter.to_owned(),
            key_marker,
            upload_marker,
            max_uploads: page_size,
        };
        let page = engine.list_uploads(&request).await.unwrap();
        add(2, page.uploads.into_iter().map(|o| o.key).collect(), page.common_prefixes);
        next = page.next;
    }
    all
}

#[tokio::test]
async fn listings_do_not_change_with_the_ranges() {
    let world = world().await;
    let engine = &world.engine;
    let bucket = &world.bucket;
    let versioned = SettingsChange::Versioning(Versioning::Enabled);
    engine.set_bucket_settings(bucket, 0, versioned).await.unwrap();
    for name in KEYS.iter().chain(&KEYS[1..4]) {
        world.put(name, &pattern(1, 10)).await.unwrap();
        begin(&world, name, None).await;
    }
    world.delete("d/1").await.unwrap();
    let whole =
        [listings(engine, bucket, "", 1_000).await, listings(engine, bucket, "/", 1_000).await];
    assert_eq!(whole[1][0], ["a", "b/", "c", "d/", "e/", "f"]);
    for at in ["b/2", "c", "d/2", "dd", "de", "f"] {
        shift(&world, bucket, RangeSelector::From(at)).await;
        for page_size in [1, 2, 3, 1_000] {
            assert_eq!(listings(engine, bucket, "", page_size).await, whole[0], "{at} {page_size}");
            assert_eq!(
                listings(engine, bucket, "/", page_size).await,
                whole[1],
                "{at} {page_size}"
            );
        }
    }
    assert_eq!(engine.range_map(bucket).await.unwrap().ranges().count(), 7);
}

#[tokio::test]
async fn a_node_with_an_old_map_gives_no_false_answer() {
    let world = world().await;
    let bytes = pattern(1, 100_000);
    world.put("a", &bytes).await.unwrap();
    world.put("t/x", &bytes).await.unwrap();
    shift(&world, &world.bucket, RangeSelector::Prefix("t/")).await;

    let request = GetRequest::new(&world.bucket, crate::world::key("t/x"));
    assert_eq!(other_node(&world).head(&request).await.unwrap().info.size, 100_000);
    let mut create = put_request(&world.bucket, "t/x", None);
    create.precondition.if_none_match_any = true;
    let refused = other_node(&world).put(create, body_of(bytes.clone())).await;
    assert_eq!(refused, Err(Error::PreconditionFailed));

    assert!(world.delete("t/x").await.unwrap().existed);
    world.delete("a").await.unwrap();
    reclaim(&world).await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn a_put_commits_although_its_range_moves_under_it() {
    let world = world().await;
    let bytes = pattern(2, 9 << 20);
    let (reached, halfway) = tokio::sync::oneshot::channel();
    let (moved, go_on) = tokio::sync::oneshot::channel();
    let rest = bytes.slice(8 << 20..);
    let rest = futures::stream::once(async move {
        reached.send(()).unwrap();
        go_on.await.unwrap();
        Ok(rest)
    });
    let body = Box::pin(in_pieces(&bytes.slice(..8 << 20), 1 << 20).chain(rest));
    let (put, ()) = tokio::join!(world.put_stream("t/x", body), async {
        halfway.await.unwrap();
        shift(&world, &world.bucket, RangeSelector::Prefix("t/")).await;
        moved.send(()).unwrap();
    });
    put.unwrap();
    reclaim(&world).await;
    assert_eq!(world.get("t/x").await.unwrap(), bytes);
    world.delete("t/x").await.unwrap();
    reclaim(&world).await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn copies_across_ranges_share_bytes_and_outlive_their_source() {
    let world = world().await;
    let mut objects = vec![("parts", assemble(&world, "parts", &[100_000, 10, 200_000]).await)];
    for (name, len) in [("inline", 100), ("striped", 100_000)] {
        objects.push((name, pattern(3, len)));
        world.put(name, &pattern(3, len)).await.unwrap();
    }
    split(&world, RangeSelector::Prefix("t/")).await;
    let n_shards = world.shards.all_shards().len();
    for (name, bytes) in &objects {
        let there = format!("t/{name}");
        let back = format!("u/{name}");
        for (from, to) in [(*name, there.as_str()), (there.as_str(), back.as_str())] {
            world.engine.copy(&copy(&world.bucket, from, &world.bucket, to)).await.unwrap();
            world.delete(from).await.unwrap();
            reclaim(&world).await;
            assert_eq!(world.get(to).await.unwrap(), *bytes, "{to}");
            assert_eq!(world.shards.all_shards().len(), n_shards);
        }
    }
    for (name, _) in &objects {
        world.delete(&format!("u/{name}")).await.unwrap();
    }
    reclaim(&world).await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn uploads_and_multipart_objects_move_with_their_range() {
    let world = world().await;
    let whole = assemble(&world, "t/done", &[100_000, 200_000]).await;
    let upload = begin(&world, "t/open", None).await;
    let part = pattern(4, 100_000);
    let first = upload_part(&world, "t/open", upload, 1, &part).await;
    shift(&world, &world.bucket, RangeSelector::Prefix("t/")).await;
    let second = upload_part(&world, "t/open", upload, 2, &part).await;
    let parts = vec![named(1, &first), named(2, &second)];
    let request = complete(&world.bucket, "t/open", upload, parts);
    world.engine.complete_upload(request).await.unwrap();
    for _ in 0..2 {
        reclaim(&world).await;
        assert_eq!(world.get("t/done").await.unwrap(), whole);
        assert_eq!(world.get("t/open").await.unwrap(), [&part[..], &part[..]].concat());
        shift(&world, &world.bucket, RangeSelector::RangeOf("t/")).await;
    }
}

#[tokio::test]
async fn settings_and_the_quota_hold_in_all_ranges() {
    let world = world().await;
    let engine = &world.engine;
    let name = &world.bucket.name;
    world.put("t/old", &pattern(1, 300)).await.unwrap();
    split(&world, RangeSelector::Prefix("t/")).await;
    for change in [SettingsChange::Versioning(Versioning::Enabled), SettingsChange::Quota(1_000)] {
        engine.set_bucket_settings(&world.bucket, 0, change).await.unwrap();
    }
    let bucket = engine.bucket(name).await.unwrap();
    while !engine.count_usage(&bucket).await.unwrap() {}
    let put = world.put_in(&bucket, "t/x", &pattern(1, 300)).await;
    assert_eq!(put.unwrap().version_id.len(), 32);
    world.put_in(&bucket, "a", &pattern(1, 300)).await.unwrap();
    assert_eq!(engine.usage(&bucket).await.unwrap().unwrap().bytes, 900);
    for key in ["b", "t/y"] {
        let refused = world.put_in(&bucket, key, &pattern(1, 101)).await;
        assert_eq!(refused, Err(Error::QuotaExceeded), "{key}");
    }
    world.delete_version(&bucket, "t/old", Some("null")).await.unwrap();
    world.put_in(&bucket, "b", &pattern(1, 400)).await.unwrap();
}

#[tokio::test]
async fn an_interrupted_change_of_settings_converges() {
    let world = world().await;
    split(&world, RangeSelector::Prefix("t/")).await;
    world.metadata.inject(Fault::UnknownApplied);
    let change = SettingsChange::Versioning(Versioning::Enabled);
    let cut = world.engine.set_bucket_settings(&world.bucket, 0, change).await;
    assert!(matches!(cut, Err(Error::OutcomeUnknown { .. })), "{cut:?}");
    let map = world.engine.range_map(&world.bucket).await.unwrap();
    world.engine.reconcile_ranges(&map).await.unwrap();
    let put = world.put("t/x", &Bytes::new()).await.unwrap();
    assert_eq!(put.version_id.len(), 32);
}

#[tokio::test]
async fn a_deletion_seals_all_ranges_or_none() {
    let world = world().await;
    let engine = &world.engine;
    let name = &world.bucket.name;
    split(&world, RangeSelector::Prefix("t/")).await;
    let upload = begin(&world, "t/upload", None).await;
    for (kept, other) in [("t/x", "a"), ("a", "t/x")] {
        world.put(kept, &Bytes::new()).await.unwrap();
        let refused = engine.delete_bucket(name).await;
        assert!(matches!(refused, Err(Error::BucketNotEmpty { .. })), "{refused:?}");
        world.put(other, &Bytes::new()).await.unwrap();
        upload_part(&world, "t/upload", upload, 1, &pattern(1, 100_000)).await;
        world.delete(kept).await.unwrap();
        world.delete(other).await.unwrap();
    }
    engine.delete_bucket(name).await.unwrap();
    let late = world.put("t/x", &Bytes::new()).await;
    assert!(matches!(late, Err(Error::NoSuchBucket { .. })), "{late:?}");
    reclaim(&world).await;
    world.assert_no_bytes();
    let again = make_bucket(engine, name.as_str(), Versioning::Unversioned).await;
    assert!(engine.range_map(&again).await.unwrap().is_single());
}

#[tokio::test]
async fn a_marker_separates_earlier_from_later_commits_of_all_ranges() {
    let world = world().await;
    split(&world, RangeSelector::Prefix("t/data/")).await;
    let order = async |key: &str| world.put(key, &Bytes::new()).await.unwrap().commit_order;
    for (busy, marker) in [("t/data/x", "t/marker"), ("t/x", "t/data/marker")] {
        let mut before = 0;
        for _ in 0..10 {
            before = order(busy).await;
        }
        let request = put_request(&world.bucket, marker, Some(0));
        let put = world.engine.put_exempt(request, body_of(""), Exemption::Bookkeeping);
        let mark = put.await.unwrap().commit_order;
        assert!(before < mark && mark < order(busy).await);
        let last = order(busy).await;
        let map = world.engine.range_map(&world.bucket).await.unwrap();
        assert_eq!(world.engine.last_order(&map).await.unwrap(), last);
        assert!(order(marker).await > last);
    }
}

async fn set(world: &World, key: &str, value: &str) {
    let set = command::Kind::SetSetting(SetSetting {
        key: key.to_owned(),
        value: value.to_owned(),
        source: "admin".to_owned(),
        ..SetSetting::default()
    });
    let done = world.metadata.propose_control(set).await.unwrap();
    assert!(!matches!(done, outcome::Kind::Refused(_)), "{done:?}");
}

/// Whether a round of the balancer began a move, which is then executed.
async fn balance(world: &World) -> bool {
    let round = world.engine.balance_ranges(true, Duration::from_secs(1));
    let has_begun = round.await.unwrap();
    while world.engine.advance_move("first").await.unwrap() {}
    world.engine.bucket(&world.bucket.name).await.unwrap();
    has_begun
}

async fn fill_two_folders(world: &World) {
    for n in 0..80 {
        let key = format!("{}/{n}", ["a", "b"][n % 2]);
        world.put(&key, &Bytes::new()).await.unwrap();
    }
}

#[tokio::test]
async fn the_balancer_splits_by_size_or_load_only_when_it_is_on() {
    for limit in ["ranges.split_objects", "ranges.split_writes"] {
        let world = world().await;
        set(&world, limit, "50").await;
        fill_two_folders(&world).await;
        set(&world, "ranges.auto", "off").await;
        assert!(!balance(&world).await, "it is off");
        set(&world, "ranges.auto", "on").await;
        if limit == "ranges.split_writes" {
            assert!(!balance(&world).await, "no writes were sampled yet");
            fill_two_folders(&world).await;
        }
        assert!(balance(&world).await, "{limit}");
        let group_of = |key| world.engine.group_of(&world.bucket, key);
        assert_ne!(group_of("a/0"), group_of("b/1"), "{limit}");
        fill_two_folders(&world).await;
        assert!(!balance(&world).await, "it has settled");
    }
}

#[tokio::test]
async fn a_new_table_starts_in_the_least_loaded_group() {
    let world = world().await;
    let engine = &world.engine;
    let bucket = &world.bucket;
    engine.place_new_folder("first", "before").await;
    assert!(engine.range_map(bucket).await.unwrap().is_single());
    set(&world, "ranges.auto", "on").await;
    engine.place_new_folder("first", "table").await;
    let map = engine.range_map(bucket).await.unwrap();
    assert_ne!(map.group_of("table/data/x"), bucket.group);
    assert_eq!((map.group_of("table2/x"), map.moving.is_none()), (bucket.group, true));
}

#[tokio::test]
async fn on_demand_only_a_split_bucket_gives_new_tables_a_range() {
    let world = world().await;
    let engine = &world.engine;
    let bucket = &world.bucket;
    set(&world, "ranges.auto", "on-demand").await;
    engine.place_new_folder("first", "small").await;
    assert!(engine.range_map(bucket).await.unwrap().is_single());
    split(&world, RangeSelector::Prefix("large/")).await;
    engine.place_new_folder("first", "table").await;
    let map = engine.range_map(bucket).await.unwrap();
    assert_ne!(map.group_of("table/data/x"), bucket.group);
}

#[tokio::test]
async fn the_quota_counts_a_new_table_at_once() {
    let world = world().await;
    let engine = &world.engine;
    set(&world, "ranges.auto", "on").await;
    let quota = SettingsChange::Quota(1_000);
    engine.set_bucket_settings(&world.bucket, 0, quota).await.unwrap();
    engine.place_new_folder("first", "table").await;
    let bucket = engine.bucket(&world.bucket.name).await.unwrap();
    assert_ne!(engine.group_of(&bucket, "table/a"), bucket.group);
    let bytes = pattern(1, 600);
    world.put_in(&bucket, "table/a", &bytes).await.unwrap();
    for key in ["table/b", "other"] {
        let refused = world.put_in(&bucket, key, &bytes).await;
        assert_eq!(refused, Err(Error::QuotaExceeded), "{key}");
    }
}

#[tokio::test]
async fn empty_ranges_are_merged_once_there_are_many() {
    let world = world().await;
    for n in 0..20 {
        split(&world, RangeSelector::Prefix(&format!("t{n:02}/"))).await;
    }
    for key in ["t00/data", "t00x"] {
        world.put(key, &Bytes::new()).await.unwrap();
    }
    set(&world, "ranges.auto", "off").await;
    assert!(!balance(&world).await, "it is off");
    set(&world, "ranges.auto", "on-demand").await;
    while balance(&world).await {}
    let map = world.engine.range_map(&world.bucket).await.unwrap();
    assert_eq!(map.ranges().count(), 31);
    assert_ne!(map.group_of("t00/data"), map.group_of("t00x"));
}
