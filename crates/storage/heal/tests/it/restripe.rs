//! Objects of a former layout are written again as new ones are, and nobody notices.

use crate::world::{World, drive, put_request};
use bytes::Bytes;
use futures::StreamExt;
use lakeport_heal::{JobKind, JobState, Settings};
use lakeport_metadata::MetadataClient;
use lakeport_object::{
    BodyChecks, CompleteUpload, CopyRequest, CopySource, CreateUpload, GetRequest, NamedPart,
    ObjectInfo, ObjectMeta, Precondition, PutPart, ReadConditions, body_of,
};
use lakeport_proto::{control, index};
use lakeport_types::{ErrorClass, Geometry, HasClass, ObjectKey, PlacementGroupId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;
const CHUNK: usize = 100_000;
/// Groups of the first layout, and of the second one.
const FORMER: std::ops::Range<u32> = 1..4;
const NEW: std::ops::Range<u32> = 4..10;

fn key(name: &str) -> ObjectKey {
    ObjectKey::new(name).unwrap()
}

fn pattern(seed: u8, len: usize) -> Bytes {
    let runs: Vec<[u8; 251]> = (0..len.div_ceil(251)).map(|run| [seed ^ run as u8; 251]).collect();
    Bytes::copy_from_slice(&runs.as_flattened()[..len])
}

/// Objects of every kind, by name.
async fn fill(world: &World) -> BTreeMap<String, Bytes> {
    let mut all = BTreeMap::new();
    for (n, len) in [(1, 300), (2, 100_000), (3, 500_000), (4, 3 * MIB + 7)] {
        all.insert(format!("o{n}"), pattern(n, len));
    }
    for (name, bytes) in &all {
        world.put(name, bytes).await;
    }
    for n in 5..25 {
        let name = format!("o{n}");
        let bytes = pattern(n, 40_000);
        world.put_in(&world.other, &name, &bytes).await;
    }
    copy(world, "o3", "copy").await;
    all.insert("copy".to_owned(), all["o3"].clone());
    all.insert("parts".to_owned(), of_parts(world, "parts").await);
    all
}

async fn copy(world: &World, from: &str, to: &str) {
    let request = CopyRequest {
        source: CopySource {
            bucket: &world.bucket,
            key: key(from),
            version_id: None,
            conditions: ReadConditions::default(),
        },
        bucket: &world.bucket,
        key: key(to),
        replace_metadata: None,
        replace_tags: None,
        owner: "alice".to_owned(),
        storage_class: String::new(),
        checksum: None,
        precondition: Precondition::default(),
        retry: None,
        encryption: None,
        lock: None,
    };
    world.engine.copy(&request).await.unwrap();
}

async fn of_parts(world: &World, name: &str) -> Bytes {
    let (complete, whole) = upload_parts(world, name).await;
    world.engine.complete_upload(complete).await.unwrap();
    whole
}

async fn upload_parts<'a>(world: &'a World, name: &str) -> (CompleteUpload<'a>, Bytes) {
    let create = CreateUpload {
        bucket: &world.bucket,
        key: key(name),
        meta: ObjectMeta::default(),
        checksum: None,
    };
    let upload = world.engine.create_upload(create).await.unwrap();
    let mut parts = Vec::new();
    let mut whole = Vec::new();
    for (number, len) in [(1, 5 * MIB), (2, 6 * MIB), (5, 200_000)] {
        let bytes = pattern(number, len);
        let part = PutPart {
            bucket: &world.bucket,
            key: key(name),
            upload,
            number: number.into(),
            size: Some(len as u64),
            checks: BodyChecks::default(),
            customer_key: None,
        };
        let done = world.engine.put_part(part, body_of(bytes.clone())).await;
        parts.push(NamedPart {
            number: number.into(),
            etag: done.unwrap().etag,
            checksums: Vec::new(),
        });
        whole.extend_from_slice(&bytes);
    }
    let complete = CompleteUpload {
        bucket: &world.bucket,
        key: key(name),
        upload,
        parts,
        precondition: Precondition::default(),
        expected_checksum: None,
        expected_size: None,
    };
    (complete, whole.into())
}

async fn info(world: &World, name: &str) -> ObjectInfo {
    let request = GetRequest::new(&world.bucket, key(name));
    world.engine.head(&request).await.unwrap().info
}

/// Bytes of the writes that lie in some groups, by geometry.
async fn stored(world: &World, groups: std::ops::Range<u32>) -> BTreeMap<Geometry, u64> {
    let mut bytes = BTreeMap::new();
    for group in groups.map(PlacementGroupId) {
        for home in [world.bucket.group, world.other.group] {
            let page = world.engine.references(home, group, None, 1_000, false);
            for write in page.await.unwrap().writes {
                *bytes.entry(write.geometry()).or_default() += write.size();
            }
        }
    }
    bytes
}

#[tokio::test(start_paused = true)]
async fn objects_leave_a_former_layout() {
    let world = World::new(Settings::default()).await;
    let all = fill(&world).await;
    let before = stored(&world, FORMER).await;
    let mut infos = Vec::new();
    for name in all.keys() {
        infos.push(info(&world, name).await);
    }
    world.expand(NEW).await;
    world.set(lakeport_settings::REBALANCE.name(), "off").await;
    world.run(5 * MINUTE).await;
    assert_eq!(stored(&world, FORMER).await, before, "not against the will of operators");
    world.set(lakeport_settings::REBALANCE.name(), "on").await;
    world.run(5 * MINUTE).await;

    assert_eq!(stored(&world, FORMER).await, BTreeMap::new());
    assert_eq!(n_former(&world).await, 0, "garbage does not delay the retirement");
    // The copy shares its bytes as before.
    let new = Geometry::new(3, 1).unwrap();
    let bytes = before.into_values().sum();
    assert_eq!(stored(&world, NEW).await, BTreeMap::from([(new, bytes)]));
    for (name, before) in all.keys().zip(&infos) {
        assert_eq!(info(&world, name).await, *before);
    }
    let jobs = world.healer.jobs();
    let jobs = jobs.iter().filter(|job| job.kind == JobKind::Restripe);
    let jobs: Vec<_> = jobs.collect();
    assert_eq!(jobs.len(), 2, "one for each home");
    for job in &jobs {
        assert_eq!((job.state.clone(), job.message.as_str()), (JobState::Done, ""));
        assert_eq!(job.groups_done, job.groups_total);
    }
    assert_eq!(jobs.iter().map(|job| job.bytes).sum::<u64>(), bytes);

    // The former bytes are garbage, and nobody misses them.
    world.grow_old(2 * 60 * MINUTE).await;
    world.run(2 * MINUTE).await;
    let shards = world.shards.all_shards().into_iter();
    let writes: BTreeSet<_> = shards.map(|(_, shard)| shard.write).collect();
    assert_eq!(writes.len(), 3 + 3 + 20, "of objects, parts, and the other bucket");
    for (name, bytes) in &all {
        assert!(world.get(name).await.unwrap() == *bytes, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn objects_come_and_go_meanwhile() {
    let world = World::new(Settings::default()).await;
    let bytes = pattern(9, 60_000);
    for n in 0..100 {
        world.put(&format!("o{n}"), &bytes).await;
    }
    world.expand(NEW).await;
    let clients = async {
        tokio::time::sleep(MINUTE).await;
        for n in 0..100 {
            match n % 3 {
                0 => world.delete(&format!("o{n}")).await,
                1 => world.put(&format!("o{n}"), &pattern(n, 70_000)).await,
                _ => tokio::task::yield_now().await,
            }
        }
    };
    tokio::join!(world.run(5 * MINUTE), clients);
    assert_eq!(stored(&world, FORMER).await, BTreeMap::new());
    for n in 0..100 {
        let found = world.get(&format!("o{n}")).await;
        match n % 3 {
            0 => assert!(found.is_err()),
            1 => assert!(found.unwrap() == pattern(n, 70_000)),
            _ => assert!(found.unwrap() == bytes),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_leaves_objects_behind_has_failed() {
    let world = World::new(Settings::default()).await;
    for name in ["a", "b"] {
        world.put(name, &pattern(9, 60_000)).await;
    }
    let shards = world.shards.all_shards().into_iter();
    let lost = shards.clone().next().unwrap().1.write;
    for (drive, shard) in shards.filter(|(_, shard)| shard.write == lost) {
        assert!(world.shards.lose(drive, shard));
    }
    world.expand(NEW).await;
    world.run(3 * MINUTE).await;
    let jobs = world.healer.jobs();
    let jobs: Vec<_> = jobs.iter().filter(|job| job.kind == JobKind::Restripe).collect();
    assert!(jobs.len() > 1, "it is tried again");
    for job in &jobs {
        assert_eq!(job.state, JobState::Failed);
        assert!(job.message.contains("damaged"), "{}", job.message);
    }
    assert_eq!(jobs.iter().map(|job| job.writes).sum::<u64>(), 1);
    assert_eq!(n_former(&world).await, 1, "only the damaged object's group stays");
}

/// The groups of the first layout that are not retired yet.
async fn n_former(world: &World) -> usize {
    world.map().await.placement_groups.keys().filter(|id| FORMER.contains(&id.0)).count()
}

/// A PUT whose client sends a chunk every ten seconds.
async fn slow_put(world: &World, name: &str, minutes: u32) -> Result<(), ErrorClass> {
    let body = futures::stream::iter(0..minutes * 6).then(|n| async move {
        tokio::time::sleep(Duration::from_secs(10) * n.min(1)).await;
        Ok(pattern(7, CHUNK))
    });
    let put = world.engine.put(put_request(&world.bucket, name), Box::pin(body)).await;
    put.map(drop).map_err(|error| error.class())
}

#[tokio::test(start_paused = true)]
async fn an_upload_from_before_the_expansion_is_kept_or_told_to_retry() {
    let world = World::new(Settings::default()).await;
    let operator = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.expand(NEW).await;
        world.run(14 * MINUTE).await;
        assert_eq!(n_former(&world).await, 0);
    };
    let (slow, endless, ()) =
        tokio::join!(slow_put(&world, "slow", 5), slow_put(&world, "endless", 15), operator);
    assert_eq!((slow, endless), (Ok(()), Err(ErrorClass::Unavailable)));
    assert!(world.get("slow").await.unwrap() == pattern(7, CHUNK).repeat(5 * 6));
    assert!(world.get("endless").await.is_err());
    assert_eq!(stored(&world, FORMER).await, BTreeMap::new());
}

#[tokio::test(start_paused = true)]
async fn an_open_upload_and_an_open_download_outlive_their_layout() {
    let world = World::new(Settings::default()).await;
    let (complete, whole) = upload_parts(&world, "open").await;
    world.put("read", &whole).await;
    let request = GetRequest::new(&world.bucket, key("read"));
    let download = world.engine.get(&request).await.unwrap();
    // The geometry stays, as when a single node of four drives becomes four nodes.
    world.expand_to(NEW, 2).await;
    world.run(3 * MINUTE).await;
    assert_eq!(n_former(&world).await, 0);
    assert!(download.body.collect(u64::MAX).await.unwrap() == whole);

    world.grow_old(2 * 60 * MINUTE).await;
    world.run(2 * MINUTE).await;
    world.engine.complete_upload(complete).await.unwrap();
    assert!(world.get("open").await.unwrap() == whole);
}

#[tokio::test(start_paused = true)]
async fn a_notice_says_what_a_closed_layout_waits_for() {
    let world = World::new(Settings::default()).await;
    let notices = Arc::default();
    world.healer.report_layouts_to(Arc::clone(&notices));
    world.put("a", &pattern(1, 60_000)).await;
    world.set(lakeport_settings::REBALANCE.name(), "off").await;
    world.expand(NEW).await;
    world.run(3 * MINUTE).await;
    let text = notices.read().concat();
    assert!(text.contains("with 1 of its") && text.contains("rebalance on"), "{text}");
    world.set(lakeport_settings::REBALANCE.name(), "on").await;
    world.run(3 * MINUTE).await;
    assert!(notices.read().is_empty());
}

#[tokio::test(start_paused = true)]
async fn orphans_are_freed_in_a_group_that_was_retired_during_a_move() {
    let world =
        World::with_groups(Settings::default(), Arc::new(lakeport_heal::Everything), 1).await;
    world.put("a", &pattern(1, 500_000)).await;
    world.delete("a").await;
    world.grow_old(2 * 60 * MINUTE).await;
    // The index forgets the write, so its shards are orphans.
    let write = world.shards.all_shards()[0].1.write;
    let forget = index::DropGarbage { write_ids: vec![write.to_bytes().to_vec().into()] };
    world
        .metadata
        .propose_index(write.group, index::command::Kind::DropGarbage(forget))
        .await
        .unwrap();
    world.add(drive(9)).await;
    world.move_position(1, 0, drive(9)).await;
    world.expand(NEW).await;
    let retire = control::RetirePlacementGroups { placement_groups: vec![1] };
    world.propose(control::command::Kind::RetirePlacementGroups(retire)).await;

    world.set(lakeport_settings::ORPHANS_EVERY.name(), "1h").await;
    world.run(62 * MINUTE).await;
    world.grow_old(2 * 60 * MINUTE).await;
    world.run(2 * MINUTE).await;
    assert!(world.shards.all_shards().is_empty());
}

/// The index remembers two expansions that a recovery has removed from control state.
#[tokio::test(start_paused = true)]
async fn groups_that_are_open_after_a_rollback_take_writes_again() {
    let world = World::new(Settings::default()).await;
    let fenced: Vec<_> = FORMER.chain(NEW).map(PlacementGroupId).collect();
    let homes: Vec<_> = world.map().await.index_groups.keys().copied().collect();
    for home in &homes {
        world.engine.fence_groups(*home, &fenced).await.unwrap();
    }
    let body = pattern(1, CHUNK);
    let refused = world.engine.put(put_request(&world.bucket, "a"), body_of(body.clone())).await;
    assert!(refused.is_err());
    world.run(MINUTE).await;
    world.put("a", &body).await;

    world.expand(NEW).await;
    world.run(20 * MINUTE).await;
    world.put("b", &body).await;
    assert_eq!(n_former(&world).await, 0);
    assert!(world.get("a").await.unwrap() == body);
    for home in homes {
        let n_reopened = world.engine.reopen_groups(home, fenced[0]).await.unwrap();
        assert_eq!(n_reopened, 0, "the fences of retired groups stay");
    }
}
