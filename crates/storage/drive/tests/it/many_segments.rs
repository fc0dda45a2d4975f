//! Open files, the work of a start and idle work do not grow with the number of segments, and files
//! that don't match the extent map are found all the same.

use crate::rig::{
    SEGMENT, assert_gone, assert_here, expect, format, get, id, maintenance, put, settings,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Answer, Damage, Drive, DriveState};
use lakeport_env::sim::SimDrive;
use lakeport_env::{AlignedBuf, DriveIo, FileId, IoFuture, Space};
use lakeport_kv::{Durability, Family, Kv, MemKv, WriteBatch};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::io;
use std::sync::Arc;

/// More than a start samples.
const N_SEGMENTS: u64 = 200;
/// Each segment has three.
const N_SHARDS: u64 = 3 * N_SEGMENTS;
/// Not in the sample, which is every fourth from the newest.
const UNSAMPLED: u64 = 10;

#[derive(Default)]
struct Counts {
    open: usize,
    most_open: usize,
    opens: usize,
    reads: usize,
    listings: usize,
    /// Written since their last sync.
    dirty: HashSet<FileId>,
    closed_dirty: usize,
}

/// A device that counts what is done to it.
struct Counted {
    disk: SimDrive,
    counts: Arc<Mutex<Counts>>,
}

impl Counted {
    fn opening<T: Send + 'static>(&self, work: IoFuture<io::Result<T>>) -> IoFuture<io::Result<T>> {
        let counts = self.counts.clone();
        Box::pin(async move {
            let opened = work.await?;
            let mut counts = counts.lock();
            counts.opens += 1;
            counts.open += 1;
            counts.most_open = counts.most_open.max(counts.open);
            Ok(opened)
        })
    }
}

type Transferred = IoFuture<(io::Result<()>, AlignedBuf)>;

impl DriveIo for Counted {
    fn backend(&self) -> &'static str {
        "counted"
    }

    fn create(&self, name: &str, len: u64) -> IoFuture<io::Result<FileId>> {
        self.opening(self.disk.create(name, len))
    }

    fn open(&self, name: &str) -> IoFuture<io::Result<(FileId, u64)>> {
        self.opening(self.disk.open(name))
    }

    fn close(&self, file: FileId) -> IoFuture<io::Result<()>> {
        let mut counts = self.counts.lock();
        counts.open -= 1;
        counts.closed_dirty += usize::from(counts.dirty.remove(&file));
        self.disk.close(file)
    }

    fn list(&self) -> IoFuture<io::Result<Vec<(String, u64)>>> {
        self.counts.lock().listings += 1;
        self.disk.list()
    }

    fn remove(&self, name: &str) -> IoFuture<io::Result<()>> {
        self.disk.remove(name)
    }

    fn write_at(&self, file: FileId, offset: u64, buf: AlignedBuf) -> Transferred {
        self.counts.lock().dirty.insert(file);
        self.disk.write_at(file, offset, buf)
    }

    fn read_at(&self, file: FileId, offset: u64, buf: AlignedBuf) -> Transferred {
        self.counts.lock().reads += 1;
        self.disk.read_at(file, offset, buf)
    }

    fn sync(&self, file: FileId) -> IoFuture<io::Result<()>> {
        self.counts.lock().dirty.remove(&file);
        self.disk.sync(file)
    }

    fn punch(&self, file: FileId, offset: u64, len: u64) -> IoFuture<io::Result<()>> {
        self.disk.punch(file, offset, len)
    }

    fn space(&self) -> IoFuture<io::Result<Space>> {
        self.disk.space()
    }
}

/// One boot of a drive.
struct Boot {
    disk: SimDrive,
    kv: MemKv,
    drive: Arc<Drive>,
    counts: Arc<Mutex<Counts>>,
}

impl Boot {
    async fn on(disk: SimDrive, kv: MemKv) -> Self {
        let counts = Arc::<Mutex<Counts>>::default();
        let io = Counted { disk: disk.clone(), counts: counts.clone() };
        let drive = Drive::open(Arc::new(io), Arc::new(kv.clone()), expect(), settings());
        let drive = drive.await.unwrap();
        drive.ready().await.unwrap();
        Self { disk, kv, drive, counts }
    }

    async fn filled() -> Self {
        let disk = SimDrive::new(2 * N_SEGMENTS * SEGMENT);
        // So that released segments are used again.
        disk.forbid_punch();
        let kv = MemKv::with_crashes();
        format(&disk, &kv, &settings()).await.unwrap();
        let boot = Self::on(disk, kv).await;
        for n in 0..N_SHARDS {
            put(&boot.drive, id(n), BLOCK).await.unwrap();
        }
        boot
    }

    /// Filled and closed.
    async fn at_rest() -> (SimDrive, MemKv) {
        let boot = Self::filled().await;
        boot.drive.close().await.unwrap();
        (boot.disk.crash(0), boot.kv.crash())
    }

    async fn crash(self) -> Self {
        Self::on(self.disk.crash(0), self.kv.crash()).await
    }

    /// Rounds of maintenance for a whole audit. Returns why the drive asks to be reopened, if it does.
    async fn audit(&self) -> Option<String> {
        for _ in 0..2 * N_SEGMENTS {
            let _ = self.drive.maintenance_once().await;
            if let DriveState::Failed { reason } = self.drive.state() {
                assert!(self.drive.should_reopen());
                return Some(reason);
            }
        }
        None
    }
}

fn name(number: u64) -> String {
    format!("segment.{number:08x}")
}

#[tokio::test]
async fn few_files_are_open_and_none_is_closed_before_its_flush() {
    let boot = Boot::filled().await;
    for n in 0..N_SHARDS {
        assert_here(&boot.drive, id(n), BLOCK).await;
    }
    let most: Vec<_> = (0..90).filter(|n| n % 9 != 0).map(id).collect();
    boot.drive.delete(&most).await.unwrap();
    maintenance(&boot.drive).await.unwrap();
    {
        let counts = boot.counts.lock();
        assert!(counts.most_open <= 12, "{} files", counts.most_open);
        assert_eq!(counts.closed_dirty, 0);
    }
    let rebuilt = Boot::on(boot.disk.crash(0), MemKv::with_crashes()).await;
    assert_here(&rebuilt.drive, id(9), BLOCK).await;
    let most_open = rebuilt.counts.lock().most_open;
    assert!(most_open <= 12, "{most_open} files while rebuilding");
}

#[tokio::test]
async fn a_start_after_a_crash_lists_nothing_and_an_idle_drive_reads_nothing() {
    let boot = Boot::filled().await.crash().await;
    {
        let counts = boot.counts.lock();
        assert_eq!(counts.listings, 0);
        assert!(counts.opens < 80, "{} files were opened", counts.opens);
    }
    for n in 0..N_SHARDS {
        assert_here(&boot.drive, id(n), BLOCK).await;
    }
    assert_eq!(boot.audit().await, None);
    let work = || {
        let counts = boot.counts.lock();
        (counts.listings, counts.opens, counts.reads)
    };
    let before = work();
    assert_eq!(before.0, 1);
    assert_eq!(boot.audit().await, None);
    assert_eq!(work(), before);
}

/// A release without quick starts makes segment files before their rows, and leaves the boot that
/// the map states behind.
#[tokio::test]
async fn a_map_that_another_release_kept_is_checked_against_every_file() {
    let (disk, kv) = Boot::at_rest().await;
    let mut batch = WriteBatch::new();
    batch.put(Family("drive_meta"), b"life", 0_u32.to_le_bytes());
    kv.write(batch, Durability::Synced).unwrap();
    let boot = Boot::on(disk, kv).await;
    assert!(boot.counts.lock().opens > N_SEGMENTS as usize);
    let boot = boot.crash().await;
    assert_eq!(boot.counts.lock().listings, 0);
}

#[tokio::test]
async fn a_missing_segment_is_never_absent_and_has_the_map_rebuilt() {
    let (disk, kv) = Boot::at_rest().await;
    disk.remove(&name(UNSAMPLED)).await.unwrap();
    let boot = Boot::on(disk, kv).await;
    let lost = id(3 * UNSAMPLED);
    let answer = get(&boot.drive, lost).await.unwrap_err();
    assert_eq!(answer, Answer::corrupt(Damage::SegmentLost));
    // The audit needs no read to find it.
    let boot = boot.crash().await;
    let reason = boot.audit().await.unwrap();
    assert!(reason.contains("segment.0000000a is missing"), "{reason}");
    let boot = boot.crash().await;
    assert_gone(&boot.drive, lost).await;
    assert_here(&boot.drive, id(0), BLOCK).await;
    assert_eq!(boot.crash().await.audit().await, None);
}

/// The file is an older use of the same segment, or the map is older than the file.
#[tokio::test]
async fn a_stale_segment_is_found_and_not_reclaimed() {
    // The test adds segments, which shifts the sample.
    const STALE: u64 = UNSAMPLED + 1;
    let (disk, kv) = Boot::at_rest().await;
    let old = disk.peek(&name(STALE), 0, SEGMENT as usize);
    let boot = Boot::on(disk, kv).await;
    let shards: Vec<_> = (3 * STALE..3 * STALE + 3).map(id).collect();
    boot.drive.delete(&shards).await.unwrap();
    maintenance(&boot.drive).await.unwrap();
    let later: Vec<_> = (1_000..1_012).map(id).collect();
    for shard in &later {
        put(&boot.drive, *shard, BLOCK).await.unwrap();
    }
    boot.drive.close().await.unwrap();
    let disk = boot.disk.crash(0);
    let kv = boot.kv.crash();
    assert!(disk.peek(&name(STALE), 0, 4096) != old[..4096], "used again");
    disk.poke(&name(STALE), 0, &old);
    let boot = Boot::on(disk, kv).await;
    assert_eq!(boot.counts.lock().listings, 0, "it is in the sample");
    boot.drive.delete(&later).await.unwrap();
    let reason = boot.audit().await.unwrap();
    assert!(reason.contains("segment.0000000b is older"), "{reason}");
    assert!(boot.disk.peek(&name(STALE), 0, old.len()) == old);
}

#[tokio::test]
async fn a_copy_of_the_map_from_the_same_life_is_noticed_at_the_start() {
    let boot = Boot::filled().await;
    boot.drive.checkpoint().await.unwrap();
    let mut copy = WriteBatch::new();
    for family in lakeport_drive::FAMILIES {
        let all = std::ops::Bound::Unbounded;
        let rows = boot.kv.rows(family);
        for row in rows.scan(all, all, lakeport_kv::Direction::Forward) {
            let (key, value) = row.unwrap();
            copy.put(family, &key[..], &value[..]);
        }
    }
    for n in 1_000..1_030 {
        put(&boot.drive, id(n), BLOCK).await.unwrap();
    }
    let old = MemKv::with_crashes();
    old.write(copy, Durability::Synced).unwrap();
    let boot = Boot::on(boot.disk.crash(0), old).await;
    for n in 1_000..1_030 {
        assert_here(&boot.drive, id(n), BLOCK).await;
    }
}

#[tokio::test]
async fn foreign_files_are_left_alone_and_their_numbers_skipped() {
    let (disk, kv) = Boot::at_rest().await;
    let foreign = name(N_SEGMENTS + 2);
    disk.create(&foreign, SEGMENT).await.unwrap();
    disk.poke(&foreign, 0, &[7; 3 * 4096]);
    let boot = Boot::on(disk, kv).await;
    assert_eq!(boot.audit().await, None);
    for n in 1_000..1_012 {
        put(&boot.drive, id(n), BLOCK).await.unwrap();
    }
    assert!(boot.disk.peek(&foreign, 0, 3 * 4096) == [7; 3 * 4096]);
}
