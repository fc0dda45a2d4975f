use super::tampered::{Hand, SmallFolder, Tampered};
use crate::rig::{CAPACITY, expect, identity, settings};
use lakeport_drive::{Drive, Error, FAMILIES, Settings};
use lakeport_env::sim::{SimDrive, Survival};
use lakeport_env::{DriveIo, SeededRandom};
use lakeport_kv::{Kv, MemKv};
use lakeport_kv_rocksdb::{RocksKv, RocksMemory, RocksOptions};
use lakeport_uring::{Choice, open_drive_io};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Far above what anything here takes on a loaded machine: who gets there hangs.
const HANGING_AFTER: Duration = Duration::from_secs(120);

/// A drive under test, and where it lives.
pub(super) struct Subject {
    home: Home,
    memory: RocksMemory,
    hand: Mutex<Hand>,
    settings: Settings,
}

enum Home {
    Simulated(Mutex<(SimDrive, MemKv)>),
    Folder { dir: TempDir, choice: Choice },
}

impl Subject {
    /// A formatted drive in memory.
    pub(super) fn simulated() -> Self {
        let home = (SimDrive::new(CAPACITY), MemKv::with_crashes());
        Self::formatted(Home::Simulated(Mutex::new(home)))
    }

    /// A formatted drive in a folder of the disk.
    pub(super) fn folder(choice: Choice) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("data")).unwrap();
        Self::formatted(Home::Folder { dir, choice })
    }

    fn formatted(home: Home) -> Self {
        let subject = Self {
            home,
            memory: RocksMemory::new(8 << 20, 8 << 20),
            hand: Mutex::new(Hand::new(None)),
            settings: settings(),
        };
        subject.renew_hand();
        subject.format().unwrap();
        subject
    }

    /// The same drive, run in another way.
    pub(super) fn with(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self
    }

    /// Tries to make it a drive.
    pub(super) fn format(&self) -> Result<(), Error> {
        runtime().block_on(async {
            let random = SeededRandom::new(5);
            let io = self.device();
            let kv = self.map();
            Drive::format(io, kv, identity(), &self.settings, &random).await
        })
    }

    /// One boot of the drive: opens it, waits until it is ready, does some work, and is killed.
    pub(super) fn boot<T>(&self, work: impl AsyncFnOnce(&Arc<Drive>) -> T) -> T {
        self.try_boot(work).unwrap()
    }

    /// As [`Subject::boot`]; an error when the drive does not get ready.
    pub(super) fn try_boot<T>(&self, work: impl AsyncFnOnce(&Arc<Drive>) -> T) -> Result<T, Error> {
        self.raw_boot(async |drive| {
            drive.ready().await?;
            Ok(work(drive).await)
        })
    }

    /// As [`Subject::boot`], without waiting for the start to end.
    pub(super) fn raw_boot<T>(
        &self,
        work: impl AsyncFnOnce(&Arc<Drive>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut result = None;
        let living = async {
            let io = self.device();
            let kv = self.map();
            let opened = Drive::open(io, kv, expect(), self.settings.clone()).await;
            result = Some(match opened {
                Ok(drive) => work(&drive).await,
                Err(error) => Err(error),
            });
        };
        live(pin!(living));
        self.end_of_boot();
        result.expect("a life that has ended")
    }

    fn end_of_boot(&self) {
        if let Home::Simulated(home) = &self.home {
            let mut home = home.lock();
            // The process dies, the kernel lives on.
            let kv = home.1.crash_keeping(home.1.n_buffered());
            *home = (home.0.crash_with(Survival::Everything), kv);
        }
        self.renew_hand();
    }

    fn renew_hand(&self) {
        let small = self.data().map(|folder| SmallFolder { folder, capacity: CAPACITY });
        *self.hand.lock() = Hand::new(small);
    }

    /// What can be done to the device in this boot, or the next one when none is under way.
    pub(super) fn hand(&self) -> Hand {
        self.hand.lock().clone()
    }

    fn device(&self) -> Arc<dyn DriveIo> {
        let inner: Arc<dyn DriveIo> = match &self.home {
            Home::Simulated(home) => Arc::new(home.lock().0.clone()),
            Home::Folder { dir, choice } => {
                let opened = open_drive_io(&dir.path().join("data"), *choice).unwrap();
                opened.io
            }
        };
        Arc::new(Tampered::new(inner, self.hand()))
    }

    fn map(&self) -> Arc<dyn Kv> {
        match &self.home {
            Home::Simulated(home) => Arc::new(home.lock().1.clone()),
            Home::Folder { dir, .. } => {
                let options = RocksOptions {
                    memory: self.memory.clone(),
                    // These tests are not about the space of the machine they run on.
                    free_floor_bytes: Some(0),
                    ..RocksOptions::default()
                };
                let kv = RocksKv::open(&dir.path().join("map"), &FAMILIES, options);
                Arc::new(kv.unwrap())
            }
        }
    }

    /// The map is lost between two lives.
    pub(super) fn lose_map(&self) {
        match &self.home {
            Home::Simulated(home) => home.lock().1 = MemKv::with_crashes(),
            Home::Folder { dir, .. } => {
                let map = dir.path().join("map");
                if map.exists() {
                    std::fs::remove_dir_all(map).unwrap();
                }
            }
        }
    }

    /// The folder with the drive's files, if there is one.
    pub(super) fn data(&self) -> Option<PathBuf> {
        match &self.home {
            Home::Simulated(_) => None,
            Home::Folder { dir, .. } => Some(dir.path().join("data")),
        }
    }

    /// Names of the segment files.
    pub(super) fn segments(&self) -> Vec<String> {
        let files = self.image().into_iter().map(|(name, _)| name);
        files.filter(|name| name.starts_with("segment.")).collect()
    }

    /// Bytes that the drive's files take on the medium.
    pub(super) fn allocated(&self) -> u64 {
        match &self.home {
            Home::Simulated(home) => {
                let disk = home.lock().0.clone();
                let space = runtime().block_on(disk.space()).unwrap();
                space.total - space.free
            }
            Home::Folder { dir, .. } => {
                let folder = dir.path().join("data");
                let capacity = CAPACITY;
                SmallFolder { folder, capacity }.used()
            }
        }
    }

    /// All files of the drive with their bytes, by name.
    pub(super) fn image(&self) -> Vec<(String, Vec<u8>)> {
        let mut files = Vec::new();
        match &self.home {
            Home::Simulated(home) => {
                let disk = &home.lock().0;
                for (name, len) in disk.files() {
                    let bytes = disk.peek(&name, 0, usize::try_from(len).unwrap());
                    files.push((name, bytes));
                }
            }
            Home::Folder { dir, .. } => {
                for file in std::fs::read_dir(dir.path().join("data")).unwrap() {
                    let file = file.unwrap();
                    let name = file.file_name().into_string().unwrap();
                    if !name.starts_with('.') {
                        files.push((name, std::fs::read(file.path()).unwrap()));
                    }
                }
            }
        }
        files.sort();
        files
    }

    /// Flips bits of a stored byte between two lives.
    pub(super) fn flip(&self, name: &str, offset: u64, mask: u8) {
        match &self.home {
            Home::Simulated(home) => home.lock().0.flip(name, offset, mask),
            Home::Folder { dir, .. } => {
                use std::os::unix::fs::FileExt;
                let path = dir.path().join("data").join(name);
                let mut options = std::fs::OpenOptions::new();
                let file = options.read(true).write(true).open(path).unwrap();
                let mut byte = [0];
                file.read_exact_at(&mut byte, offset).unwrap();
                file.write_all_at(&[byte[0] ^ mask], offset).unwrap();
                file.sync_all().unwrap();
            }
        }
    }
}

/// Runs a boot to its end. Of one type for all of them: a runtime is much to compile, and there are
/// many lives.
fn live(boot: Pin<&mut dyn Future<Output = ()>>) {
    let living = async { tokio::time::timeout(HANGING_AFTER, boot).await };
    // With the runtime all tasks of the drive are gone, in the middle of what they did.
    runtime().block_on(living).expect("something hangs");
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}
