//! The state that the background jobs share, and the handle that starts and controls them.

use crate::batch::{Batch, BatchReport};
use crate::damage::SCANS_PER_NODE;
use crate::duties::Duties;
use crate::job::{JobId, JobView, Jobs, NotStopped};
use crate::moves::DriveLocks;
use crate::pace::Pace;
use crate::settings::Settings;
use crate::workers::{BatchPeers, Slots, Workers};
use futures::future::BoxFuture;
use lakeport_env::Clock;
use lakeport_jobs::JobSet;
use lakeport_metadata::MetadataClient;
use lakeport_object::{Engine, Error, HealNotes};
use lakeport_types::NodeId;
use lakeport_types::{DriveId, PlacementGroupId, ShardId};
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};

pub(crate) struct Shared {
    pub(crate) engine: Engine,
    pub(crate) metadata: Arc<dyn MetadataClient>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settings: Settings,
    pub(crate) duties: Arc<dyn Duties>,
    pub(crate) jobs: Jobs,
    pub(crate) garbage_hold: std::sync::OnceLock<crate::GarbageHold>,
    pub(crate) layout_notices: std::sync::OnceLock<Arc<RwLock<Vec<String>>>>,
    pub(crate) workers: Workers,
    pub(crate) slot: Mutex<HealRun>,
    /// Damage that reads found. It is already in the heal backlog, and is healed without waiting
    /// for the next round.
    pub(crate) recorded_notes: HealNotes,
    /// Starts a round of the heal backlog early.
    pub(crate) backlog_due: Notify,
    /// Bounds the index scans of all drive checks. It is never closed.
    pub(crate) drive_scans: Semaphore,
    pub(crate) census: Mutex<Option<JobId>>,
    /// Orders the removal of leftovers from a drive with the filling of that drive.
    pub(crate) drive_locks: DriveLocks,
    pub(crate) filling: Slots,
    /// Signals that a lost drive was replaced.
    pub(crate) replaced: Notify,
    pub(crate) refilling: Slots,
    /// The rate limit that heal, moves and scrub share.
    pub(crate) pace: Pace,
    /// The additional limit that spreads a scrub over its interval.
    pub(crate) scrub_pace: Pace,
}

/// At most one manual heal runs. A request that arrives meanwhile may concern writes that were
/// already checked, so it makes the running heal do another pass.
#[derive(Default)]
pub(crate) struct HealRun {
    pub(crate) running: Option<JobId>,
    pub(crate) again: bool,
}

/// The handle to a node's drive maintenance. It is cheap to clone.
#[derive(Clone)]
pub struct Healer {
    shared: Arc<Shared>,
}

impl Healer {
    /// Creates a healer whose background jobs wait for [`Self::start`]. `duties` selects this
    /// node's share of the routine work; a single node passes [`crate::Everything`].
    pub fn new(
        settings: Settings,
        engine: Engine,
        metadata: Arc<dyn MetadataClient>,
        clock: Arc<dyn Clock>,
        duties: Arc<dyn Duties>,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                engine,
                metadata,
                clock,
                settings,
                duties,
                jobs: Jobs::default(),
                garbage_hold: std::sync::OnceLock::new(),
                layout_notices: std::sync::OnceLock::new(),
                workers: Workers::default(),
                slot: Mutex::default(),
                recorded_notes: HealNotes::default(),
                backlog_due: Notify::new(),
                drive_scans: Semaphore::new(SCANS_PER_NODE),
                census: Mutex::default(),
                drive_locks: DriveLocks::default(),
                filling: Slots::default(),
                replaced: Notify::new(),
                refilling: Slots::default(),
                pace: Pace::default(),
                scrub_pace: Pace::default(),
            }),
        }
    }

    /// Sets the node's incarnation, which is part of every job id. Call it before any job starts.
    #[must_use]
    pub fn in_incarnation(self, incarnation: u64) -> Self {
        self.shared.jobs.set_incarnation(incarnation);
        self
    }

    /// Lets this node distribute its passes over the cluster, and run other nodes' batches on the
    /// current runtime.
    pub fn join_cluster(&self, node: NodeId, peers: Arc<dyn BatchPeers>) {
        self.shared.workers.join(node, peers);
    }

    /// Runs a batch of a pass that another node coordinates. The error is a message for the
    /// coordinator's log.
    pub fn run_batch(&self, batch: Batch) -> BoxFuture<'static, Result<BatchReport, String>> {
        Box::pin(Arc::clone(&self.shared).serve_batch(batch))
    }

    /// Keeps garbage beyond its grace while there is room. Only the first call counts.
    pub fn hold_garbage(&self, hold: crate::GarbageHold) {
        self.shared.garbage_hold.get_or_init(|| hold);
    }

    /// Keeps `notices` up to date with what is left of closed layouts. Only the first call counts.
    pub fn report_layouts_to(&self, notices: Arc<RwLock<Vec<String>>>) {
        self.shared.layout_notices.get_or_init(|| notices);
    }

    /// Starts the background jobs. They can be interrupted at any point.
    pub fn start(&self, jobs: &mut JobSet) {
        let shared = &self.shared;
        jobs.spawn("damage-record", shared, Shared::record_notes);
        jobs.spawn("heal-queue", shared, Shared::heal_notes);
        jobs.spawn("heal-backlog", shared, Shared::heal_backlog);
        jobs.spawn("drive-rebuild", shared, Shared::refill_drives);
        jobs.spawn("garbage-collection", shared, Shared::collect_garbage);
        jobs.spawn("orphan-search", shared, Shared::find_orphans);
        jobs.spawn("move-planner", shared, Shared::plan_positions);
        jobs.spawn("shard-moves", shared, Shared::fill_positions);
        jobs.spawn("obsolete-shards", shared, Shared::remove_leftovers);
        jobs.spawn("scrub", shared, Shared::scrub);
        jobs.spawn("restripe", shared, Shared::restripe);
        jobs.spawn("layout-retirement", shared, Shared::retire_layouts);
    }

    /// Starts a heal that reads every shard and rebuilds those that are missing or corrupt. If one
    /// is already running, it does another pass and its id is returned.
    pub fn start_heal(&self) -> JobId {
        Arc::clone(&self.shared).start_heal()
    }

    /// Starts a census, which reads every shard and counts the findings and each write's remaining
    /// redundancy. Damage goes into the heal backlog. If a census is already running, its id is
    /// returned.
    pub fn start_census(&self) -> JobId {
        Arc::clone(&self.shared).start_census()
    }

    /// Processes the heal backlog early, because a drive on any node has returned and may have
    /// missed writes.
    pub fn drive_came_back(&self) {
        self.shared.backlog_due.notify_one();
    }

    /// Starts this node's share of rebuilding a replacement drive on any node. Without this call
    /// the node finds the replacement in the map a little later.
    pub fn drive_was_replaced(&self) {
        self.shared.replaced.notify_one();
    }

    /// Compares a drive's listing with all writes of its placement groups, and puts what it lacks
    /// into the heal backlog. It reads no shard, and returns the number of missing ones. Fails if
    /// the check is incomplete. It is safe to repeat.
    pub fn check_drive(&self, drive: DriveId) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(self.shared.check_drive(drive))
    }

    /// Puts shards that a drive has found corrupt into the heal backlog.
    pub fn report_corrupt(&self, shards: Vec<(PlacementGroupId, ShardId)>) -> BoxFuture<'_, ()> {
        let found = shards.into_iter();
        let found: Vec<_> = found.map(|(g, s)| (g, s.write, 1u32 << s.index)).collect();
        Box::pin(async move { self.shared.engine.report_damage(&found).await })
    }

    /// Jobs of this process, oldest first.
    pub fn jobs(&self) -> Vec<JobView> {
        self.shared.jobs.views()
    }

    /// Stops a manual heal or census. Its completed work is kept, and stopping a finished job has
    /// no effect.
    pub fn stop(&self, id: JobId) -> Result<(), NotStopped> {
        self.shared.jobs.stop(id)
    }
}
