use crate::append::Lanes;
use crate::audit::Audit;
use crate::delete::Unapplied;
use crate::device::Device;
use crate::error::Error;
use crate::extent::MacKey;
use crate::hardware::Hardware;
use crate::health::{DriveState, Health};
use crate::keyring::Keyring;
use crate::limits::{MAX_BYTES_IN_FLIGHT, MAX_HOLDING_WRITERS};
use crate::losses::Losses;
use crate::map::{ExtentMap, MapIdentity};
use crate::numbers::{MAX_BOOTS, Numbers};
use crate::reclaim::ReclaimState;
use crate::recovery::recover;
use crate::segment_table::SegmentTable;
use crate::settings::{Expect, Identity, Settings, Sizes};
use crate::space::{DriveSpace, SpaceWatch};
use crate::superblock::Superblock;
use crate::superblock_file::SuperblockFile;
use futures::future::BoxFuture;
use lakeport_env::{ALIGN, DriveIo, Randomness};
use lakeport_jobs::JobSet;
use lakeport_kv::Kv;
use lakeport_types::{ErrorClass, HasClass, PlacementGroupId, ShardId};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;

/// One drive, open.
///
/// Shards are written with [`Drive::begin`], read with [`Drive::read`], deleted with
/// [`Drive::delete`]. All methods may be called at the same time from many tasks.
pub struct Drive {
    identity: Identity,
    pub(crate) device: Device,
    pub(crate) health: Arc<Health>,
    pub(crate) map: Arc<ExtentMap>,
    pub(crate) keyring: Keyring,
    pub(crate) settings: Settings,
    pub(crate) sizes: Sizes,
    pub(crate) superblock: tokio::sync::Mutex<SuperblockFile>,
    pub(crate) epochs: RwLock<BTreeMap<PlacementGroupId, u64>>,
    pub(crate) segments: SegmentTable,
    pub(crate) lanes: Lanes,
    pub(crate) space: SpaceWatch,
    pub(crate) numbers: Numbers,
    /// How many times the drive has been opened, this time included.
    pub(crate) boot: u32,
    pub(crate) audit: Mutex<Audit>,
    pub(crate) losses: Mutex<Losses>,
    pub(crate) hardware: RwLock<Option<Arc<Hardware>>>,
    /// One permit for each page on its way to the device.
    pub(crate) in_flight: Arc<Semaphore>,
    /// One permit for each writer that holds data back.
    pub(crate) holding: Arc<Semaphore>,
    /// Rises before bytes that were live once are given away.
    pub(crate) moves: AtomicU64,
    /// Bytes appended since the last checkpoint.
    pub(crate) appended: AtomicU64,
    pub(crate) maintenance_due: Arc<Notify>,
    pub(crate) sealing: tokio::sync::Mutex<()>,
    /// Held while a segment's file is made.
    pub(crate) making: tokio::sync::Mutex<()>,
    pub(crate) reclaim: tokio::sync::Mutex<ReclaimState>,
    pub(crate) unapplied: Mutex<Vec<Unapplied>>,
    unfinished: Mutex<Vec<(ShardId, u64)>>,
    tasks: Mutex<JoinSet<()>>,
    pub(crate) jobs: Mutex<JobSet>,
    should_reopen: AtomicBool,
}

impl Drive {
    /// Makes an empty drive a drive of a cluster. Refused when it is one already, when segments
    /// without a superblock are on it, and when it can't be read whether it is one.
    ///
    /// # Durability
    /// When `Ok`, also after a power cut. A crash before leaves the drive formatted or not, never
    /// half; a drive that is not can be formatted again.
    pub fn format<'a>(
        io: Arc<dyn DriveIo>,
        kv: Arc<dyn Kv>,
        identity: Identity,
        settings: &'a Settings,
        random: &'a dyn Randomness,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let label = identity.drive.to_string();
            let health = Arc::new(Health::starting(label.clone()));
            let device = Device::new(io, health.clone(), &label);
            let sizes = settings.sizes(device.space().await?)?;
            let mut key = [0; 32];
            random.fill(&mut key);
            let first = Superblock {
                identity,
                mac_key: MacKey::new(key),
                generation: 1,
                boot: 0,
                unchecked: false,
                sizes,
                epochs: BTreeMap::new(),
            };
            SuperblockFile::format(&device, first).await?;
            // What is in the store is of another time; an open would see that too.
            let empty = MapIdentity { drive: identity.drive, complete: true };
            let map = ExtentMap::new(kv, health);
            map.change(move |map| map.reset(empty)).await
        })
    }

    /// Opens a drive. Returns as soon as it is known to be the one expected; the map is brought up
    /// to date after that, and until then reads answer [`crate::Answer::Unknown`] and writes are
    /// refused. [`Drive::ready`] waits for it.
    ///
    /// `kv` holds the extent map and is opened with [`crate::FAMILIES`]. It may be empty, older
    /// than the drive, or of another drive: the map is then made again. With a
    /// [`lakeport_kv::DeferredKv`] the drive only serves reads, until maintenance finds room for
    /// the map. No other process may have the drive open. Needs a tokio runtime. Fails with [`Error::Unformatted`] only for an empty
    /// drive, never for one that can't be read.
    pub fn open(
        io: Arc<dyn DriveIo>,
        kv: Arc<dyn Kv>,
        expect: Expect,
        settings: Settings,
    ) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            let probe = Arc::new(Health::starting("unknown".into()));
            let device = Device::new(io.clone(), probe, "unknown");
            let mut superblock = SuperblockFile::open(&device).await?;
            let identity = superblock.current().identity;
            let is_expected = identity.cluster == expect.cluster
                && expect.drive.is_none_or(|drive| drive == identity.drive);
            if !is_expected {
                return Err(Error::Foreign { cluster: identity.cluster, drive: identity.drive });
            }
            let label = identity.drive.to_string();
            let health = Arc::new(Health::starting(label.clone()));
            let device = Device::new(io, health.clone(), &label);
            // Before any number of this boot is given out. Repairs a damaged copy, too.
            superblock.update(&device, |s| s.boot += 1).await?;
            let current = superblock.current().clone();
            if current.boot >= MAX_BOOTS {
                return Err(Error::Corrupt { what: "the superblock's start counter" });
            }
            let drive = Arc::new(Self {
                identity,
                map: ExtentMap::new(kv, health.clone()),
                device,
                health,
                keyring: Keyring { drive: identity.drive, mac_key: current.mac_key },
                sizes: current.sizes,
                superblock: tokio::sync::Mutex::new(superblock),
                epochs: RwLock::new(current.epochs),
                segments: SegmentTable::default(),
                lanes: Lanes::default(),
                space: SpaceWatch::new(current.sizes),
                numbers: Numbers::of_boot(current.boot),
                boot: current.boot,
                audit: Mutex::default(),
                losses: Mutex::new(Losses::new(current.unchecked)),
                hardware: RwLock::default(),
                in_flight: Arc::new(Semaphore::new(MAX_BYTES_IN_FLIGHT / ALIGN)),
                holding: Arc::new(Semaphore::new(MAX_HOLDING_WRITERS)),
                moves: AtomicU64::new(0),
                appended: AtomicU64::new(0),
                maintenance_due: Arc::new(Notify::new()),
                sealing: tokio::sync::Mutex::default(),
                making: tokio::sync::Mutex::default(),
                reclaim: tokio::sync::Mutex::default(),
                unapplied: Mutex::default(),
                unfinished: Mutex::default(),
                tasks: Mutex::default(),
                jobs: Mutex::new(settings.runner.job_set()),
                should_reopen: AtomicBool::new(false),
                settings,
            });
            drive.start();
            Ok(drive)
        })
    }

    fn start(self: &Arc<Self>) {
        let drive = self.clone();
        tokio::spawn(async move {
            match recover(&drive).await {
                Ok(()) => {
                    tracing::debug!(drive = %drive.label(), "drive is ready");
                    drive.health.set_ready();
                }
                Err(error) => {
                    let is_full = error.class() == ErrorClass::OutOfSpace;
                    drive.should_reopen.store(is_full, Ordering::Relaxed);
                    drive.health.fail(format!("start: {error}"));
                }
            }
        });
        if let Some(every) = self.settings.maintenance_every {
            self.start_maintenance(every);
        }
    }

    /// Waits until the start has ended. Cancel safe. Fails with [`Error::Failed`] if it did not end
    /// well.
    pub async fn ready(&self) -> Result<(), Error> {
        self.health.started().await
    }

    /// Whether it has failed in a way that opening it again may cure: its start lacked space, or its
    /// extent map must be rebuilt.
    pub fn should_reopen(&self) -> bool {
        self.should_reopen.load(Ordering::Relaxed)
    }

    pub(crate) fn fail_until_reopened(&self, reason: String) {
        // Never after a failed flush: that must stay visible.
        if self.health.failure().is_none() {
            self.should_reopen.store(true, Ordering::Relaxed);
        }
        self.health.fail(reason);
    }

    /// Ends the work of a drive: seals what is open and brings the map up to date, so that the
    /// next start has nothing to scan. Skipping it, or an error, costs that start some reading,
    /// nothing else. Shards being written should be finished before.
    pub fn close(self: &Arc<Self>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let was_writable = self.health.check_writable();
            self.health.set_closed();
            was_writable?;
            let mut left = Vec::new();
            for lane in self.lanes.all() {
                left.extend(lane.lock().await.take());
            }
            let mut tasks = std::mem::take(&mut *self.tasks.lock());
            // What the map refused keeps its segments from being sealed. When it refuses again,
            // they stay as they are, and nobody waits for them: the next start scans them.
            if let Err(error) = self.take_up_left_over().await {
                tasks.shutdown().await;
                return Err(error);
            }
            while tasks.join_next().await.is_some() {}
            for segment in left {
                if segment.is_empty() {
                    continue;
                }
                self.seal(&segment).await?;
            }
            self.remove_ready().await?;
            self.checkpoint().await
        })
    }

    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// How it is. Asks nobody, so it answers for a drive that hangs too.
    pub fn state(&self) -> DriveState {
        let waiting = self.device.owes_answer_for();
        self.health.state_when_waiting(waiting, self.settings.slow_after)
    }

    /// How much there is and how much of it is in use, as of the last look.
    pub fn space(&self) -> DriveSpace {
        let census = self.map.census();
        self.space.totals(census.live, census.dead)
    }

    /// The space of segments that is allocated, and that the map has not seen written yet.
    pub fn preallocated_bytes(&self) -> u64 {
        let rows = self
            .segments
            .unsealed()
            .into_iter()
            .filter_map(|segment| self.map.segment((segment.number(), segment.incarnation())));
        rows.map(|row| self.sizes.segment_bytes.saturating_sub(row.live + row.dead())).sum()
    }

    pub(crate) fn label(&self) -> String {
        self.identity.drive.to_string()
    }

    /// Runs something beside; [`Drive::close`] waits for it.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(work);
    }

    /// A shard is complete on the drive and the map did not take it: maintenance tries again.
    pub(crate) fn finish_later(&self, shard: ShardId, instance: u64) {
        self.unfinished.lock().push((shard, instance));
    }

    /// Tries again what the map did not take.
    async fn take_up_left_over(self: &Arc<Self>) -> Result<(), Error> {
        let mut state = self.reclaim.lock().await;
        self.take_up(&mut state).await
    }

    /// As maintenance does first of all.
    pub(crate) async fn take_up(self: &Arc<Self>, state: &mut ReclaimState) -> Result<(), Error> {
        let drive = self.clone();
        // In one piece, so that nothing is left between two hands when the future is dropped.
        let taking_up = self.map.change(move |_| {
            drive.finish_left_over()?;
            drive.apply_tombstones()
        });
        taking_up.await?;
        self.move_copies(state).await
    }

    /// Waits for the map's store.
    fn finish_left_over(&self) -> Result<(), Error> {
        loop {
            let Some((shard, instance)) = self.unfinished.lock().pop() else {
                return Ok(());
            };
            if let Err(error) = self.map.finish(shard, instance) {
                self.finish_later(shard, instance);
                return Err(error);
            }
        }
    }
}
