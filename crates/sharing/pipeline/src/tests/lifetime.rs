//! Copies end with their source, and are served while they can't be stored.

use super::tables::Table;
use super::world::{BUCKET, ListedFile, World};
use super::{Dice, Received, Restriction};
use futures::TryStreamExt;
use lakeport_metadata::control::{SharedTable, TableOptions};
use lakeport_sharing_files::{Context, Entry, Job, Plan, UnstoredFile};
use lakeport_table_read::At;
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) fn refuse_writes(world: &World) {
    let for_an_hour = Instant::now() + Duration::from_secs(3_600);
    *world.pipeline.resources.cache.write_failed.lock() = Some(for_an_hour);
}

/// A table that is shared with a mask, and has rewritten files.
pub(super) async fn filtered(
    world: &World,
    seeds: std::ops::Range<u64>,
) -> (Table, SharedTable, Vec<ListedFile>) {
    for seed in seeds {
        let table = Table::random(&Dice::new(seed));
        world.create(&table);
        let options = TableOptions {
            masks: [(table.columns[table.columns.len() - 1].name.clone(), "null".to_owned())]
                .into(),
            ..TableOptions::default()
        };
        let shared = world.share(&table, options).await;
        let files = world.query(&shared, At::Latest).await.files;
        if files.len() > 1 && files.iter().all(|file| file.rewritten.is_some()) {
            return (table, shared, files);
        }
    }
    panic!("no table has several rewritten files");
}

async fn n_served(world: &World, shared: &SharedTable, files: &[ListedFile]) -> usize {
    let mut n_served = 0;
    for name in files.iter().filter_map(|file| file.rewritten.as_ref()) {
        match world.pipeline.downloads.download(world.granted(shared).await, name).await {
            Ok(_) => n_served += 1,
            Err(error) => assert_eq!(error.class(), ErrorClass::NotFound, "{error}"),
        }
    }
    n_served
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_serves_the_same_rows_without_writing() {
    let world = World::new().await;
    let mut n_rewritten = 0;
    let lister = world.other_node();
    let server = world.other_node();
    refuse_writes(&lister);
    refuse_writes(&server);
    for seed in 600..612 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        world.create(&table);
        let restriction = Restriction::random(&dice, &table);
        let shared = world.share(&table, restriction.options(&table)).await;
        let listing = lister.query(&shared, At::Latest).await;
        let received = Received::of(&server, &table, &shared, listing).await;
        received.check(&table, &restriction, seed);
        let erased = world.pipeline.history.erasure.erase_copies(&shared.source).await.unwrap();
        assert_eq!(erased.files, 0, "seed {seed}");

        // Clients match the files of two responses by the name before the entry.
        let stored = world.query(&shared, At::Latest).await.files;
        assert_eq!(stored.len(), received.listing.files.len());
        for name in received.listing.files.iter().filter_map(|f| f.rewritten.as_ref()) {
            let (name, _) = name.split_once('/').unwrap();
            assert!(stored.iter().any(|f| f.rewritten.as_deref() == Some(name)));
            n_rewritten += 1;
        }
    }
    assert!(n_rewritten > 5, "{n_rewritten}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streamed_range_completes_only_with_the_listed_bytes() {
    let world = World::new().await;
    let (table, shared, files) = filtered(&world, 620..660).await;
    let whole = world.download(&table, &shared, &files[0]).await;
    let (id, _) = files[0].rewritten.as_ref().unwrap().split_once('-').unwrap();
    let cache = &world.pipeline.resources.cache;
    let name = lakeport_sharing_files::name_of(&shared.source, id);
    let (entry, _) = cache.entry(&name).await.unwrap().unwrap();
    let (snapshot, _) = world.source(&table).await;
    let rules = world.rules(&shared.options);
    let plan = Arc::new(Plan::of(&snapshot, &rules).unwrap());
    let context = Context::new(&world.pipeline.resources, &shared.source, &rules, &snapshot);
    let job = Job::new(&context, &plan, entry.source.clone()).await.unwrap();
    let stream = |etag: &str, range| {
        // A file of this size is never kept in memory.
        let entry = Entry { etag: etag.to_owned(), size: 1 << 30, ..entry.clone() };
        let job = Box::pin(std::future::ready(Ok(Arc::clone(&job))));
        UnstoredFile::new(&world.pipeline.resources, id, &entry, job).read(range)
    };
    for (start, end) in [(0, whole.len()), (3, 9), (whole.len() - 8, whole.len())] {
        let range = start as u64..end as u64;
        let body = stream(&entry.etag, range.clone()).await.unwrap();
        let pieces = body.try_collect::<Vec<_>>().await.unwrap();
        assert_eq!(pieces.concat(), &whole[start..end]);
        let other = stream(&"0".repeat(32), range).await.unwrap();
        assert!(other.try_collect::<Vec<_>>().await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_drive_empties_the_cache_and_urls_keep_their_bytes() {
    let world = World::new().await;
    let (table, shared, files) = filtered(&world, 620..660).await;
    let before = world.download(&table, &shared, &files[0]).await;
    world.fill_drive().await;
    let cache = &world.pipeline.resources.cache;
    let limit = cache.affordable(cache.limit().await.unwrap());
    cache.sweep(limit).await.unwrap();
    let other = world.other_node();
    assert_eq!(other.download(&table, &shared, &files[0]).await, before);
    let left = world.pipeline.history.erasure.erase_copies(&shared.source).await.unwrap();
    assert_eq!(left.files, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_ends_with_its_source_file() {
    let world = World::new().await;
    let (table, shared, files) = filtered(&world, 620..660).await;
    let (_, other, other_files) = filtered(&world, 660..700).await;
    world.pipeline.history.erasure.erase_orphans().await.unwrap();
    assert_eq!(n_served(&world, &shared, &files).await, files.len());
    for (at, file) in table.files.iter().enumerate() {
        let key = format!("{}/{}", table.location, file.path);
        match at % 2 {
            0 => world.store.delete(BUCKET, &key),
            _ => world.store.put(BUCKET, &key, vec![0], TimestampMs(2)),
        }
    }
    assert_eq!(n_served(&world, &shared, &files).await, 0);
    world.pipeline.history.erasure.erase_orphans().await.unwrap();
    let left = world.pipeline.history.erasure.erase_copies(&shared.source).await.unwrap();
    assert_eq!(left.files, 0);

    assert_eq!(n_served(&world, &other, &other_files).await, other_files.len());
    let erased = world.pipeline.history.erasure.erase_copies(&other.source).await.unwrap();
    assert_eq!(erased.files, other_files.len() as u64);
    assert_eq!(n_served(&world, &other, &other_files).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_another_log_replaces_a_table() {
    let world = World::new().await;
    let (table, mut shared, _) = filtered(&world, 620..660).await;
    let recorded =
        world.pipeline.history.numbering.record_numbering(&shared.source, &mut shared.options);
    recorded.await.unwrap();
    let id = shared.options.numbering.clone().unwrap().table_id;
    shared.options.lineage.get_or_insert_default().table_id = id;
    let identities = &world.pipeline.history.versions.identities;
    let [protocol, mut metadata] = table.head();
    metadata["metaData"]["id"] = json!("another");
    // As CREATE OR REPLACE does.
    world.commit(&table, 1, std::slice::from_ref(&metadata));
    assert_eq!(identities.check_latest(&shared).await, Ok(()));

    let key = format!("{}/_delta_log/{:020}.json", table.location, 1);
    world.store.delete(BUCKET, &key);
    world.commit(&table, 0, &[protocol, metadata]);
    assert_eq!(identities.check_latest(&shared).await, Err(lakeport_table_read::Error::Replaced));
    assert!(identities.take_outdated().is_empty());
    shared.discovered = true;
    assert_eq!(
        identities.check_latest(&shared).await,
        Err(lakeport_table_read::Error::BeingReplaced)
    );
    assert_eq!(identities.take_outdated(), [shared.id].into());
}
