use super::crash::{Survival, survivor};
use super::disk::Disk;
use super::file::Change;
use crate::{AlignedBuf, DriveIo, FileId, IoFuture, Space};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// A drive in memory, for tests. Cloning gives another handle to the same drive.
///
/// Operations take effect when they are called, complete when their future does, and become
/// durable by a sync called after that.
#[derive(Clone)]
pub struct SimDrive {
    disk: Arc<Mutex<Disk>>,
}

impl SimDrive {
    /// An empty drive of `capacity` bytes.
    pub fn new(capacity: u64) -> Self {
        Self::over(Disk::new(capacity))
    }

    fn over(disk: Disk) -> Self {
        Self { disk: Arc::new(Mutex::new(disk)) }
    }

    /// Changing operations begun so far.
    pub fn ops(&self) -> u64 {
        self.disk.lock().ops
    }

    /// Syncs begun so far.
    pub fn syncs(&self) -> u64 {
        self.disk.lock().syncs
    }

    /// Cuts the power before the changing operation with this number, counted from 0 as by
    /// [`SimDrive::ops`]. From then on everything fails.
    pub fn cut_power_at(&self, op: u64) {
        self.disk.lock().faults.cut_at = Some(op);
    }

    pub fn cut_power(&self) {
        self.disk.lock().off = true;
    }

    pub fn is_off(&self) -> bool {
        self.disk.lock().off
    }

    /// The drive as the next start finds it; this handle's drive is off from now on. The way of
    /// survival follows from the seed, see [`Survival::from_seed`].
    pub fn crash(&self, seed: u64) -> SimDrive {
        self.crash_with(Survival::from_seed(seed))
    }

    /// As [`SimDrive::crash`], with the way of survival named.
    pub fn crash_with(&self, survival: Survival) -> SimDrive {
        let mut disk = self.disk.lock();
        disk.off = true;
        Self::over(survivor(&disk, survival))
    }

    /// Makes the changing operation with this number fail with an I/O error. Of a failed write
    /// some sectors get through.
    pub fn fail_op(&self, op: u64) {
        self.disk.lock().faults.fail_ops.insert(op);
    }

    /// Makes the sync with this number fail, counted from 0 as by [`SimDrive::syncs`]. What it
    /// covered is durable or forgotten at random, and later syncs don't tell.
    pub fn fail_sync(&self, nth: u64) {
        self.disk.lock().faults.fail_syncs.insert(nth);
    }

    /// Makes reads that touch a range of a file fail, as a bad sector does.
    pub fn fail_reads_of(&self, name: &str, range: Range<u64>) {
        let mut disk = self.disk.lock();
        disk.faults.bad_ranges.push((name.to_owned(), range));
    }

    /// Makes syncs succeed without doing anything, or honest again.
    pub fn lie_about_sync(&self, lie: bool) {
        self.disk.lock().faults.lying_sync = lie;
    }

    /// Makes punching unsupported, as on file systems without holes.
    pub fn forbid_punch(&self) {
        self.disk.lock().faults.no_punch = true;
    }

    /// Changes the drive's size in bytes; below what is used nothing more can be created.
    pub fn set_capacity(&self, bytes: u64) {
        self.disk.lock().capacity = bytes;
    }

    /// Lets operations complete out of order: each after up to `max_yields` turns of other tasks.
    pub fn shuffle(&self, seed: u64, max_yields: u32) {
        let mut disk = self.disk.lock();
        disk.rng = StdRng::seed_from_u64(seed);
        disk.max_delay = max_yields;
    }

    /// Flips bits of a stored byte, in cache and on the medium.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn flip(&self, name: &str, offset: u64, mask: u8) {
        let mut disk = self.disk.lock();
        let file = disk.named(name);
        for pages in [&mut file.now, &mut file.safe] {
            let mut byte = [0];
            pages.read(offset, &mut byte);
            pages.write(offset, &[byte[0] ^ mask]);
        }
    }

    /// Overwrites stored bytes, in cache and on the medium, behind the back of the program.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn poke(&self, name: &str, offset: u64, bytes: &[u8]) {
        let mut disk = self.disk.lock();
        let file = disk.named(name);
        file.now.write(offset, bytes);
        file.safe.write(offset, bytes);
    }

    /// The stored bytes of a range, as a running program would read them.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn peek(&self, name: &str, offset: u64, len: usize) -> Vec<u8> {
        let mut out = vec![0; len];
        self.disk.lock().named(name).now.read(offset, &mut out);
        out
    }

    /// Exchanges two ranges of `len` bytes, as a drive that misdirects does.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn swap(&self, name_a: &str, offset_a: u64, name_b: &str, offset_b: u64, len: usize) {
        let first = self.peek(name_a, offset_a, len);
        let second = self.peek(name_b, offset_b, len);
        self.poke(name_a, offset_a, &second);
        self.poke(name_b, offset_b, &first);
    }

    /// Names and lengths of the files, sorted.
    pub fn files(&self) -> Vec<(String, u64)> {
        let disk = self.disk.lock();
        let files = disk.names.iter();
        files.map(|(name, inode)| (name.clone(), disk.files[inode].len)).collect()
    }

    fn delay(&self) -> u32 {
        self.disk.lock().delay()
    }
}

async fn yields(n: u32) {
    for _ in 0..n {
        tokio::task::yield_now().await;
    }
}

impl DriveIo for SimDrive {
    fn backend(&self) -> &'static str {
        "sim"
    }

    fn create(&self, name: &str, len: u64) -> IoFuture<io::Result<FileId>> {
        let result = self.disk.lock().create(name, len).map(FileId);
        let delay = self.delay();
        Box::pin(async move {
            yields(delay).await;
            result
        })
    }

    fn open(&self, name: &str) -> IoFuture<io::Result<(FileId, u64)>> {
        let result = self.disk.lock().open(name);
        Box::pin(async move { result.map(|(handle, len)| (FileId(handle), len)) })
    }

    fn close(&self, file: FileId) -> IoFuture<io::Result<()>> {
        let result = self.disk.lock().close(file.0);
        Box::pin(async move { result })
    }

    fn list(&self) -> IoFuture<io::Result<Vec<(String, u64)>>> {
        let power = self.disk.lock().check_power();
        let files = self.files();
        Box::pin(async move { power.map(|()| files) })
    }

    fn remove(&self, name: &str) -> IoFuture<io::Result<()>> {
        let result = self.disk.lock().remove(name);
        let delay = self.delay();
        Box::pin(async move {
            yields(delay).await;
            result
        })
    }

    fn write_at(
        &self,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> IoFuture<(io::Result<()>, AlignedBuf)> {
        let bytes = buf.whole().to_vec();
        let started = self.disk.lock().change(file.0, Change::Write { offset, bytes });
        let delay = self.delay();
        let disk = self.disk.clone();
        Box::pin(async move {
            yields(delay).await;
            let result = started.and_then(|started| disk.lock().complete(started));
            (result, buf)
        })
    }

    fn read_at(
        &self,
        file: FileId,
        offset: u64,
        mut buf: AlignedBuf,
    ) -> IoFuture<(io::Result<()>, AlignedBuf)> {
        let result = self.disk.lock().read(file.0, offset, buf.whole_mut());
        let delay = self.delay();
        Box::pin(async move {
            yields(delay).await;
            (result, buf)
        })
    }

    fn sync(&self, file: FileId) -> IoFuture<io::Result<()>> {
        let started = self.disk.lock().start_sync(file.0);
        let delay = self.delay();
        let disk = self.disk.clone();
        Box::pin(async move {
            yields(delay).await;
            started.and_then(|(inode, covered)| disk.lock().finish_sync(inode, &covered))
        })
    }

    fn punch(&self, file: FileId, offset: u64, len: u64) -> IoFuture<io::Result<()>> {
        let started = self.disk.lock().change(file.0, Change::Punch { offset, len });
        let delay = self.delay();
        let disk = self.disk.clone();
        Box::pin(async move {
            yields(delay).await;
            started.and_then(|started| disk.lock().complete(started))
        })
    }

    fn space(&self) -> IoFuture<io::Result<Space>> {
        let disk = self.disk.lock();
        let result = disk.check_power().map(|()| disk.space());
        drop(disk);
        Box::pin(async move { result })
    }
}
