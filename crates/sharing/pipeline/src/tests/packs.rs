//! Copies that are written together have the bytes that each has alone, and a URL reaches only its own.

use super::oracle::Filter;
use super::tables::Table;
use super::world::{BUCKET, World};
use super::{Dice, Received, Restriction};
use futures::TryStreamExt;
use futures::future::join_all;
use lakeport_fair_queue::FairQueue;
use lakeport_metadata::control::SharedTable;
use lakeport_sharing_files::Context;
use lakeport_sharing_files::Job;
use lakeport_sharing_files::Plan;
use lakeport_sharing_files::SourceFile;
use lakeport_sharing_files::{Entry, FILES};
use lakeport_sharing_files::{Memory, split};
use lakeport_table_read::At;
use lakeport_table_read::low_level::{Cancel, REWRITE_DEADLINE};
use lakeport_types::ByteRange;
use std::sync::Arc;

/// A table with shares that have different row filters, and their jobs for one file.
struct Tenants {
    table: Table,
    shares: Vec<(Restriction, SharedTable)>,
    jobs: Vec<Arc<Job>>,
}

impl Tenants {
    async fn new(world: &World, seed: u64) -> Self {
        let dice = Dice::new(seed);
        let mut table = Table::random(&dice);
        for file in &mut table.files {
            file.deleted = (1..file.rows.len() as u64).filter(|_| dice.one_in(5)).collect();
        }
        world.create(&table);
        let (snapshot, batches) = world.source(&table).await;
        let mut shares = Vec::new();
        let mut jobs = Vec::new();
        for _ in 0..8 + dice.below(16) {
            let row_filter = Some(Filter::random(&dice, &table.columns));
            let restriction =
                Restriction { columns: Vec::new(), row_filter, partition_filter: None };
            let shared = world.share(&table, restriction.options(&table)).await;
            let rules = world.resolve(&shared).await.rules;
            let plan = Arc::new(Plan::of(&snapshot, &rules).unwrap());
            let context =
                Context::new(&world.pipeline.resources, &shared.source, &rules, &snapshot);
            let file = SourceFile::of(&batches[0].row(0), None);
            jobs.push(Job::new(&context, &plan, file).await.unwrap());
            shares.push((restriction, shared));
        }
        Self { table, shares, jobs }
    }

    async fn write(&self, world: &World) -> Vec<Entry> {
        let written = world.pipeline.copier.write_copies(self.jobs.clone(), false).await;
        written.into_iter().map(Result::unwrap).collect()
    }

    /// Downloads a copy with a range that is far too long.
    async fn check_download(&self, world: &World, at: usize, entry: &Entry) {
        let name = self.jobs[at].context.url_name(&self.jobs[at].id, entry, true).unwrap();
        let granted = world.granted(&self.shares[at].1).await;
        let file = world.pipeline.downloads.download(granted, &name).await.unwrap();
        let body = file.read(ByteRange { start: 0, end: 1 << 30 }).await.unwrap();
        let bytes = body.try_collect::<Vec<_>>().await.unwrap().concat();
        assert_eq!(format!("{}-2", &blake3::hash(&bytes).to_hex()[..32]), entry.etag);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_packed_copy_has_its_own_bytes_before_and_after_an_eviction() {
    let world = World::new().await;
    let mut n_packed = 0;
    for seed in 1_200..1_220 {
        let tenants = Tenants::new(&world, seed).await;
        let entries = tenants.write(&world).await;
        n_packed += entries.iter().filter(|entry| entry.pack.is_some()).count();
        for (restriction, shared) in &tenants.shares {
            let received = Received::at(&world, &tenants.table, shared, At::Latest).await;
            received.check(&tenants.table, restriction, seed);
        }
        let downloads = || {
            let listed = entries.iter().enumerate().filter(|(_, entry)| entry.size > 0);
            Vec::from_iter(listed.map(|(at, e)| Box::pin(tenants.check_download(&world, at, e))))
        };
        // From the pack, restored together, and restored one by one.
        for _ in 0..2 {
            join_all(downloads()).await;
            world.pipeline.resources.cache.sweep(0).await.unwrap();
            world.pipeline.resources.cache.trim_entries(0).await.unwrap();
        }
        for download in downloads() {
            download.await;
        }
    }
    assert!(n_packed > 50, "{n_packed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_that_is_short_of_memory_completes_its_first_copies() {
    let world = World::new().await;
    let mut n_partial = 0;
    for seed in 1_200..1_210 {
        let mut jobs = Tenants::new(&world, seed).await.jobs;
        let read = jobs[0].plan.read.clone();
        jobs.retain(|job| job.plan.read == read);
        for n_bytes in [0, 3_000, 10_000, 1 << 30] {
            let all = jobs.clone();
            let mut memory = Memory::new(n_bytes, &FairQueue::with_reserve("test", 0, 0));
            let work = move |cancel: &Cancel| split(&all, &mut memory, cancel);
            let files = world.pipeline.reader.run_blocking(REWRITE_DEADLINE, work).await.unwrap();
            n_partial += usize::from((1..jobs.len()).contains(&files.len()));
            for (job, file) in jobs.iter().zip(files) {
                let written = (file.bytes.len() as u64, file.etag, file.stats);
                let alone = job.measure().await.unwrap();
                assert_eq!(written, (alone.size, alone.etag, alone.stats), "seed {seed}");
            }
        }
    }
    assert!(n_partial > 3, "{n_partial}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_has_no_url_and_ends_with_its_source() {
    let world = World::new().await;
    let mut n_packs = 0;
    let pipeline = &world.pipeline;
    for seed in 1_200..1_205 {
        let tenants = Tenants::new(&world, seed).await;
        let Some(pack) = tenants.write(&world).await.into_iter().find_map(|entry| entry.pack)
        else {
            continue;
        };
        n_packs += 1;
        pipeline.history.erasure.erase_orphans().await.unwrap();
        let stored = pipeline.resources.cache.head(FILES, &pack.name).await.unwrap().unwrap();
        let (_, id) = pack.name.split_once('/').unwrap();
        for name in [id.to_owned(), format!("{id}-"), format!("{id}-{}", stored.etag)] {
            let granted = world.granted(&tenants.shares[0].1).await;
            assert!(
                pipeline.downloads.download(granted, &format!("{name}.parquet")).await.is_err()
            );
        }
        world.store.delete(BUCKET, &tenants.jobs[0].object.key);
        pipeline.history.erasure.erase_orphans().await.unwrap();
        assert!(pipeline.resources.cache.head(FILES, &pack.name).await.unwrap().is_none());
    }
    assert!(n_packs > 0);
}
