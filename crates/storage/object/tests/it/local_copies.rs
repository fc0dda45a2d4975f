//! What was read twice comes from a local copy, which is never trusted and always gives way.

use crate::bytes::pattern;
use crate::multipart::{begin, complete, named, small_parts, upload_part};
use crate::world::{Shape, World, key, put_request};
use bytes::Bytes;
use lakeport_env::Priority;
use lakeport_object::{
    CustomerKey, GetRequest, LocalCopyDrive, LocalCopySweep, RangeSpec, Settings, Sse, body_of,
    with_local_copies,
};
use lakeport_shard::testing::{ReadFault, WriteFault};
use lakeport_types::Secret;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const MIB: usize = 1024 * 1024;
const AMPLE: usize = 100 * MIB;

struct Holder {
    world: World,
    drives: Vec<LocalCopyDrive>,
    _folder: tempfile::TempDir,
}

impl Holder {
    async fn new(block_cache_bytes: usize) -> Self {
        // Hedged reads would upset the counts.
        let never = Duration::from_secs(60);
        let settings = Settings {
            block_cache_bytes,
            hedge_floor: never,
            hedge_ceiling: never,
            ..small_parts()
        };
        let world = Shape::new(6, 3).settings(settings).build().await;
        let folder = tempfile::tempdir().unwrap();
        let drive = |n: usize| LocalCopyDrive {
            drive: Some(world.drives[n]),
            directory: folder.path().join(n.to_string()),
            capacity_bytes: Some(0),
        };
        let drives = vec![drive(0), drive(1)];
        let holder = Self { world, drives, _folder: folder };
        holder.maintain(AMPLE).await;
        holder
    }

    async fn maintain(&self, limit: usize) -> usize {
        let used = self.world.engine.maintain_local_copies(&self.drives, limit as u64).await;
        used.unwrap().iter().sum::<u64>() as usize
    }

    fn slow_down(&self) {
        for drive in &self.world.drives {
            self.world.shards.read_fault(*drive, Some(ReadFault::Slow(Duration::from_millis(200))));
        }
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries = self.drives.iter().flat_map(|drive| fs::read_dir(&drive.directory)).flatten();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    async fn take_shard_blocks(&self) -> u64 {
        while self.world.engine.is_filling_local_copies() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let blocks = self.world.drives.iter().map(|d| self.world.shards.counters(*d).blocks).sum();
        self.world.shards.reset_counters();
        blocks
    }

    /// Checks the bytes, and returns how many blocks came from shards.
    async fn read(&self, name: &str, bytes: &[u8]) -> u64 {
        self.read_range(name, bytes, 0, bytes.len() - 1).await
    }

    async fn read_range(&self, name: &str, bytes: &[u8], first: usize, last: usize) -> u64 {
        let get = self.world.get_range(name, RangeSpec::FromTo(first as u64, last as u64));
        assert!(with_local_copies(true, get).await.unwrap() == bytes[first..=last], "{name}");
        self.take_shard_blocks().await
    }

    async fn put_and_copy(&self, name: &str, seed: u64, len: usize) -> Bytes {
        let bytes = pattern(seed, len);
        self.world.put(name, &bytes).await.unwrap();
        for _ in 0..2 {
            assert!(self.read(name, &bytes).await > 0);
        }
        assert_eq!(self.read(name, &bytes).await, 0, "{len} bytes");
        bytes
    }
}

#[tokio::test]
async fn a_copy_serves_every_range_with_and_without_the_block_cache() {
    for block_cache in [0, 16 * MIB] {
        let holder = Holder::new(block_cache).await;
        for len in [20_000, 200_001, 4 * MIB + 17, 33 * MIB + 1] {
            let bytes = holder.put_and_copy("o", len as u64, len).await;
            let ranges = [
                (0, len - 1),
                (0, 0),
                (len / 3, len / 2),
                (len / 8 * 7, len - 2),
                (len - 8, len - 1),
            ];
            for (first, last) in ranges.repeat(2) {
                assert_eq!(holder.read_range("o", &bytes, first, last).await, 0);
            }
        }
    }
}

#[tokio::test]
async fn ranges_are_kept_at_their_second_read_and_charged_for_their_blocks_also_after_a_restart() {
    let holder = Holder::new(0).await;
    let bytes = pattern(1, 6 * MIB);
    holder.world.put("o", &bytes).await.unwrap();
    for expected in [(16, 0), (16, MIB + 4096), (0, MIB + 4096)] {
        assert_eq!(
            (holder.read_range("o", &bytes, 5, MIB - 7).await, holder.maintain(2 * MIB).await),
            expected
        );
    }
    holder.world.engine.maintain_local_copies(&[], AMPLE as u64).await.unwrap();
    assert_eq!(holder.maintain(AMPLE).await / (MIB / 8), 8);
    assert_eq!(holder.read_range("o", &bytes, 0, MIB - 1).await, 0);
    let prepared = Priority::Background.scope(holder.read_range("o", &bytes, MIB, 2 * MIB - 1));
    assert_eq!(prepared.await, 16);
    holder.slow_down();
    let (one, other) = tokio::join!(holder.read("o", &bytes), holder.read("o", &bytes));
    assert_eq!(one + other, 64);
    assert_eq!(holder.read("o", &bytes).await, 0);
}

#[tokio::test]
async fn parts_are_copied_even_while_a_drive_is_lost() {
    let holder = Holder::new(0).await;
    let bytes = pattern(1, 8 * MIB);
    let world = &holder.world;
    let mut parts = Vec::new();
    world.shards.write_fault(world.drives[1], Some(WriteFault::RefuseBegin));
    let upload = begin(world, "o", None).await;
    for (number, range) in (1..).zip([0..100, 100..7 * MIB + 3, 7 * MIB + 3..8 * MIB]) {
        parts.push(named(
            number,
            &upload_part(world, "o", upload, number, &bytes.slice(range)).await,
        ));
    }
    world.engine.complete_upload(complete(&world.bucket, "o", upload, parts)).await.unwrap();
    for is_local in [false, false, true] {
        assert_eq!(holder.read("o", &bytes).await == 0, is_local);
    }
}

#[tokio::test(start_paused = true)]
async fn simultaneous_readers_share_their_fetches_also_if_the_first_one_leaves() {
    let world = Shape::new(6, 3).build().await;
    let bytes = pattern(1, 3 * MIB);
    world.put("o", &bytes).await.unwrap();
    for drive in &world.drives {
        world.shards.read_fault(*drive, Some(ReadFault::Slow(Duration::from_millis(8))));
    }
    let leaving = tokio::time::timeout(Duration::from_millis(2), world.get("o"));
    let (left, all) =
        futures::join!(leaving, futures::future::join_all((0..40).map(|_| world.get("o"))));
    assert!(left.is_err() && all.into_iter().all(|read| read.unwrap() == bytes));
    assert_eq!(world.drives.iter().map(|d| world.shards.counters(*d).blocks).sum::<u64>(), 48);
}

#[tokio::test]
async fn a_damaged_or_outdated_copy_is_not_served_and_is_filled_again() {
    let holder = Holder::new(0).await;
    holder.put_and_copy("o", 1, MIB).await;
    let old_file = holder.files().remove(0);
    let bytes = holder.put_and_copy("o", 2, MIB).await;
    let file = holder.files().into_iter().find(|file| *file != old_file).unwrap();
    let intact = fs::read(&file).unwrap();
    let changed = |change: fn(&mut Vec<u8>)| {
        let mut contents = intact.clone();
        change(&mut contents);
        Some(contents)
    };
    for contents in [
        None,
        fs::read(&old_file).ok(),
        changed(|file| file[9] ^= 1),
        changed(|file| file[MIB] ^= 1),
        changed(|file| file[..4096].fill(0)),
        changed(|file| file[4096..].fill(0)),
        changed(|file| file.truncate(100_001)),
        changed(|file| {
            file[..16].rotate_left(8);
            file[4096..][..2 << 16].rotate_left(1 << 16);
        }),
    ] {
        contents.map_or_else(|| fs::remove_file(&file), |all| fs::write(&file, all)).unwrap();
        // A range, so that the object's own CRC does not help.
        assert!(holder.read_range("o", &bytes, 1, MIB - 1).await > 0);
        assert_eq!(holder.read("o", &bytes).await, 0);
    }
}

#[tokio::test]
async fn other_reads_neither_fill_nor_use_copies() {
    let holder = Holder::new(0).await;
    holder.world.put("o", &pattern(1, MIB)).await.unwrap();
    holder.world.get("o").await.unwrap();
    assert_eq!(holder.maintain(AMPLE).await, 0);
    holder.put_and_copy("o", 2, MIB).await;
    for drive in &holder.world.drives {
        holder.world.shards.read_fault(*drive, Some(ReadFault::Absent));
    }
    assert!(holder.world.get("o").await.is_err());
}

#[tokio::test]
async fn the_copy_of_an_encrypted_object_needs_its_key() {
    let holder = Holder::new(0).await;
    let bytes = Bytes::from(b"a secret".repeat(300_000));
    let world = &holder.world;
    let secret = CustomerKey(Secret::new([3; 32]));
    let mut put = put_request(&world.bucket, "o", Some(bytes.len() as u64));
    put.meta.encryption = Some(Sse::Customer(secret.clone()));
    world.engine.put(put, body_of(bytes.clone())).await.unwrap();
    let mut get = GetRequest::new(&world.bucket, key("o"));
    get.conditions.customer_key = Some(secret);
    for is_local in [false, false, true] {
        let answer = with_local_copies(true, world.engine.get(&get)).await.unwrap();
        assert!(answer.body.collect(u64::MAX).await.unwrap() == bytes);
        assert_eq!(holder.take_shard_blocks().await == 0, is_local);
    }
    assert!(!fs::read(&holder.files()[0]).unwrap().windows(8).any(|text| text == b"a secret"));
    assert!(with_local_copies(true, world.get("o")).await.is_err());
}

#[tokio::test]
async fn copies_end_with_their_objects() {
    let holder = Holder::new(0).await;
    holder.put_and_copy("deleted", 1, MIB).await;
    holder.put_and_copy("replaced", 2, MIB).await;
    let bytes = holder.put_and_copy("replaced", 3, MIB).await;
    holder.world.delete("deleted").await.unwrap();
    assert!(with_local_copies(true, holder.world.get("deleted")).await.is_err());
    holder.world.engine.sweep_local_copies(&mut LocalCopySweep::default()).await.unwrap();
    holder.maintain(AMPLE).await;
    assert_eq!(holder.files().len(), 1);
    assert_eq!(holder.read("replaced", &bytes).await, 0);
}

#[tokio::test]
async fn a_scan_beyond_the_limit_keeps_its_start_until_that_is_idle() {
    let holder = Holder::new(0).await;
    let bytes = pattern(1, MIB);
    holder.maintain(4 * MIB).await;
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        holder.world.put(name, &bytes).await.unwrap();
        holder.read(name, &bytes).await;
        holder.read(name, &bytes).await;
    }
    for name in names.repeat(2) {
        assert_eq!(holder.read(name, &bytes).await == 0, name < "d", "{name}");
    }
    holder.world.clock.advance(Duration::from_secs(3_600));
    for (name, is_local) in
        [("a", true), ("d", false), ("e", false), ("a", true), ("d", true), ("e", true)]
    {
        assert_eq!(holder.read(name, &bytes).await == 0, is_local, "{name}");
    }
    for (limit, n_files) in [(4 * MIB, 3), (2 * MIB, 1), (0, 0)] {
        assert!(holder.maintain(limit).await <= limit);
        assert_eq!(holder.files().len(), n_files);
    }
}

#[tokio::test]
async fn a_drive_that_is_short_of_space_loses_its_copies_to_the_others() {
    let mut holder = Holder::new(0).await;
    let bytes = holder.put_and_copy("first", 1, MIB).await;
    holder.put_and_copy("second", 1, MIB).await;
    // No file system has 15 % of this free.
    holder.drives[0].capacity_bytes = Some(1 << 60);
    holder.maintain(AMPLE).await;
    for (name, is_local) in [("second", true), ("first", false), ("first", true)] {
        assert_eq!(holder.read(name, &bytes).await == 0, is_local);
    }
    assert!(holder.files().iter().all(|file| file.starts_with(&holder.drives[1].directory)));
}

#[tokio::test]
async fn reads_go_around_a_copy_that_hangs() {
    let holder = Holder::new(0).await;
    let bytes = holder.put_and_copy("o", 1, MIB).await;
    let file = holder.files().remove(0);
    // Opening a pipe blocks until it has a writer.
    fs::remove_file(&file).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, &file, rustix::fs::Mode::RWXU).unwrap();
    for n in 0..20 {
        assert!(holder.read("o", &bytes).await > 0);
        holder.put_and_copy("other", n, 100_000).await;
    }
    fs::File::options().read(true).write(true).open(&file).unwrap();
}
