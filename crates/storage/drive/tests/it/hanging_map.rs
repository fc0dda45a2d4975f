//! The extent map lies on the drive and hangs with it. Who asks it waits, and nobody else.

use crate::rig::{
    CAPACITY, assert_gone, assert_here, contents, expect, hashes, id, identity, maintenance, place,
    put, settings,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, DriveState, Purpose};
use lakeport_env::sim::SimDrive;
use lakeport_env::{AlignedBuf, SeededRandom};
use lakeport_kv::{Direction, Durability, Error, Family, Kv, MemKv, RowIter, Rows, WriteBatch};
use parking_lot::{Condvar, Mutex};
use std::ops::Bound;
use std::sync::Arc;
use std::thread::ThreadId;
use tokio::task::JoinSet;

/// A store that is on a disk, as far as its callers can tell: whoever asks it may have to wait.
#[derive(Clone)]
struct DiskKv {
    inner: MemKv,
    disk: Arc<Disk>,
}

struct Disk {
    /// The thread of the test's runtime: it serves requests, and may not wait.
    serving: ThreadId,
    state: Mutex<DiskState>,
    changed: Condvar,
}

#[derive(Default)]
struct DiskState {
    hangs: bool,
    waiting: usize,
    requested_where_served: bool,
}

impl DiskKv {
    /// To be made on the thread that serves.
    fn new(inner: MemKv) -> Self {
        let disk = Disk {
            serving: std::thread::current().id(),
            state: Mutex::default(),
            changed: Condvar::new(),
        };
        Self { inner, disk: Arc::new(disk) }
    }

    /// Keeps everybody waiting who asks, until what it returns is dropped.
    fn hang(&self) -> Hanging {
        self.disk.state.lock().hangs = true;
        Hanging(self.disk.clone())
    }

    /// Lets every task have a turn, and more of them until one is kept waiting.
    async fn until_somebody_waits(&self) {
        loop {
            tokio::task::yield_now().await;
            if self.disk.state.lock().waiting > 0 {
                return;
            }
        }
    }

    fn assert_requested_elsewhere(&self) {
        let state = self.disk.state.lock();
        assert!(!state.requested_where_served, "a request waited for the disk");
    }
}

struct Hanging(Arc<Disk>);

impl Drop for Hanging {
    fn drop(&mut self) {
        self.0.state.lock().hangs = false;
        self.0.changed.notify_all();
    }
}

impl Disk {
    fn answer(&self) {
        let mut state = self.state.lock();
        if std::thread::current().id() == self.serving {
            state.requested_where_served = true;
            return;
        }
        state.waiting += 1;
        self.changed.wait_while(&mut state, |state| state.hangs);
        state.waiting -= 1;
    }
}

impl Kv for DiskKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        Arc::new(DiskRows { inner: self.inner.rows(family), disk: self.disk.clone() })
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        self.inner.snapshot(family)
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        self.disk.answer();
        self.inner.write(batch, durability)
    }

    fn flush(&self) -> Result<(), Error> {
        self.disk.answer();
        self.inner.flush()
    }
}

struct DiskRows {
    inner: Arc<dyn Rows>,
    disk: Arc<Disk>,
}

impl Rows for DiskRows {
    fn get(&self, key: &[u8]) -> Result<Option<bytes::Bytes>, Error> {
        self.disk.answer();
        self.inner.get(key)
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        self.disk.answer();
        self.inner.scan(from, to, dir)
    }
}

async fn open(disk: &SimDrive, kv: &DiskKv) -> Arc<Drive> {
    let io = Arc::new(disk.clone());
    let kv = Arc::new(kv.clone());
    let drive = Drive::open(io, kv, expect(), settings()).await.unwrap();
    drive.ready().await.unwrap();
    drive
}

async fn formatted(disk: &SimDrive, kv: &DiskKv) -> Arc<Drive> {
    let io = Arc::new(disk.clone());
    let map = Arc::new(kv.clone());
    let random = SeededRandom::new(5);
    Drive::format(io, map, identity(), &settings(), &random).await.unwrap();
    open(disk, kv).await
}

/// Begins a shard, appends a cell, and gives up.
async fn begin_and_abort(drive: &Arc<Drive>) {
    let bytes = contents(id(900), BLOCK);
    let mut writer = drive.begin(id(900), place(), Purpose::Client).unwrap();
    let cell = AlignedBuf::from_slice(&bytes);
    writer.append(cell, hashes(id(900), &bytes)).await.unwrap();
    writer.abort().await;
}

/// Everything that asks the map, in one boot and a start after a crash.
#[tokio::test]
async fn requests_never_wait_for_the_disk_where_they_are_served() {
    let disk = SimDrive::new(CAPACITY);
    let kv = DiskKv::new(MemKv::with_crashes());
    let drive = formatted(&disk, &kv).await;
    for n in 0..12 {
        put(&drive, id(n), BLOCK).await.unwrap();
    }
    put(&drive, id(20), 3 * BLOCK).await.unwrap();
    begin_and_abort(&drive).await;
    let some: Vec<_> = (0..8).map(id).collect();
    drive.delete(&some).await.unwrap();
    drive.checkpoint().await.unwrap();
    maintenance(&drive).await.unwrap();
    assert_gone(&drive, id(0)).await;
    assert_here(&drive, id(20), 3 * BLOCK).await;
    kv.assert_requested_elsewhere();

    let disk = disk.crash(0);
    let kv = DiskKv::new(kv.inner.crash());
    let drive = open(&disk, &kv).await;
    // Seals what the crash left open.
    maintenance(&drive).await.unwrap();
    assert_gone(&drive, id(0)).await;
    assert_here(&drive, id(20), 3 * BLOCK).await;
    drive.close().await.unwrap();
    kv.assert_requested_elsewhere();
}

/// Readers come, give up, and come again, and each look of theirs stands still. They take a few
/// threads, not all that the process has, and what needs no map goes on.
#[tokio::test]
async fn a_map_that_hangs_holds_up_nobody_else() {
    let disk = SimDrive::new(CAPACITY);
    let kv = DiskKv::new(MemKv::with_crashes());
    let drive = formatted(&disk, &kv).await;
    put(&drive, id(1), BLOCK).await.unwrap();
    let hanging = kv.hang();
    for _ in 0..10 {
        let mut readers = JoinSet::new();
        for _ in 0..20 {
            let drive = drive.clone();
            readers.spawn(async move { drive.read(id(1), 0, 1).await.map(drop) });
        }
        kv.until_somebody_waits().await;
        readers.shutdown().await;
    }
    let waiting = kv.disk.state.lock().waiting;
    assert!(waiting <= 16, "{waiting} threads wait for one drive");
    let writing = tokio::spawn({
        let drive = drive.clone();
        async move { put(&drive, id(2), BLOCK).await }
    });
    begin_and_abort(&drive).await;
    assert!(drive.space().live_bytes > 0);
    assert_eq!(drive.state(), DriveState::Ok);
    assert!(!writing.is_finished());
    drop(hanging);
    writing.await.unwrap().unwrap();
    assert_here(&drive, id(1), BLOCK).await;
    assert_here(&drive, id(2), BLOCK).await;
    kv.assert_requested_elsewhere();
}
