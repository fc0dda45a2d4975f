//! The workers, and the handle by which they are asked.

use crate::batch::{Batch, BatchReport};
use crate::duties::Duties;
use crate::job::{JobId, JobView, Jobs, NotStopped};
use crate::moves::{DriveLocks, REFILLED_AT_ONCE};
use crate::pace::Pace;
use crate::settings::Settings;
use crate::workers::{BatchPeers, Workers};
use futures::future::BoxFuture;
use lakeport_env::Clock;
use lakeport_jobs::JobSet;
use lakeport_metadata::MetadataClient;
use lakeport_object::{Engine, Error, HealNotes};
use lakeport_types::NodeId;
use lakeport_types::{DriveId, PlacementGroupId, ShardId};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};

/// Placement groups that are filled at a time; the others wait for writes to be over, or for their turn.
const FILLED_AT_ONCE: usize = 4;

pub(crate) struct Shared {
    pub(crate) engine: Engine,
    pub(crate) metadata: Arc<dyn MetadataClient>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settings: Settings,
    pub(crate) duties: Arc<dyn Duties>,
    pub(crate) jobs: Jobs,
    pub(crate) garbage_hold: std::sync::OnceLock<crate::GarbageHold>,
    pub(crate) workers: Workers,
    /// The heal that runs.
    pub(crate) slot: Mutex<HealRun>,
    /// Notes of reads that are in the heal backlog, and are healed without waiting for its next round.
    pub(crate) recorded_notes: HealNotes,
    /// Degraded writes are looked for at once.
    pub(crate) backlog_due: Notify,
    /// The census that runs.
    pub(crate) census: Mutex<Option<JobId>>,
    /// Who takes leftovers off a drive.
    pub(crate) drive_locks: DriveLocks,
    pub(crate) filling: Semaphore,
    /// A drive has taken the place of a lost one.
    pub(crate) replaced: Notify,
    pub(crate) refilling: Semaphore,
    /// Of heal, moves and scrub together.
    pub(crate) pace: Pace,
    /// Of scrub alone, which has time.
    pub(crate) scrub_pace: Pace,
}

/// At most one heal runs. One that is asked for meanwhile may be about what the running one has
/// passed already, so that one goes round again.
#[derive(Default)]
pub(crate) struct HealRun {
    pub(crate) running: Option<JobId>,
    pub(crate) again: bool,
}

/// Looks after the drives. Cheap to clone.
#[derive(Clone)]
pub struct Healer {
    shared: Arc<Shared>,
}

impl Healer {
    /// A healer that does nothing by itself yet. `duties` says what of the routine work is this
    /// node's; [`crate::Everything`] for one that is alone.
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
                workers: Workers::default(),
                slot: Mutex::default(),
                recorded_notes: HealNotes::default(),
                backlog_due: Notify::new(),
                census: Mutex::default(),
                drive_locks: DriveLocks::default(),
                filling: Semaphore::new(FILLED_AT_ONCE),
                replaced: Notify::new(),
                refilling: Semaphore::new(REFILLED_AT_ONCE),
                pace: Pace::default(),
                scrub_pace: Pace::default(),
            }),
        }
    }

    /// Says which incarnation of its node this is: its jobs are named after it. To be said before it runs.
    #[must_use]
    pub fn in_incarnation(self, incarnation: u64) -> Self {
        self.shared.jobs.set_incarnation(incarnation);
        self
    }

    /// Has this node share out its passes over the cluster, and run batches of other nodes on the current runtime.
    pub fn join_cluster(&self, node: NodeId, peers: Arc<dyn BatchPeers>) {
        self.shared.workers.join(node, peers);
    }

    /// Runs a batch of a pass that another node coordinates.
    ///
    /// # Errors
    /// Why it can't be done here now, for the log.
    pub fn run_batch(&self, batch: Batch) -> BoxFuture<'static, Result<BatchReport, String>> {
        Box::pin(Arc::clone(&self.shared).serve_batch(batch))
    }

    /// Keeps garbage beyond its grace while there is room. Only the first call counts.
    pub fn hold_garbage(&self, hold: crate::GarbageHold) {
        self.shared.garbage_hold.get_or_init(|| hold);
    }

    /// Starts the workers. Every step can be cut off anywhere.
    pub fn start(&self, jobs: &mut JobSet) {
        let shared = &self.shared;
        jobs.spawn_finite("small-object-packing", shared, |shared, job| async move {
            job.idle(shared.engine.enable_packing()).await;
        });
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
    }

    /// Starts to look at every shard and to write again what is missing or damaged. When such a heal is
    /// at it already, that one goes round once more and its job is answered.
    pub fn start_heal(&self) -> JobId {
        Arc::clone(&self.shared).start_heal()
    }

    /// Starts to read every shard of every write and to count what is there, what is not, and how much more
    /// each write may lose. Damage goes into the heal backlog. When a census is at it already, its job is answered.
    pub fn start_census(&self) -> JobId {
        Arc::clone(&self.shared).start_census()
    }

    /// Heals degraded writes at once: a drive came back, here or elsewhere, and writes may have gone on without it.
    pub fn drive_came_back(&self) {
        self.shared.backlog_due.notify_one();
    }

    /// Has this node's part of a drive filled at once that took the place of a lost one, here or elsewhere. Without
    /// this the node sees it on the map a little later.
    pub fn drive_was_replaced(&self) {
        self.shared.replaced.notify_one();
    }

    /// Compares what a drive lists with all writes of its placement groups, and puts what it lacks into the heal backlog.
    /// Reads no shard. Returns the number of missing shards.
    ///
    /// # Errors
    /// When the check is incomplete. Safe to repeat.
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

    /// Stops a heal or a census that was asked for; what it has done stays. One that has ended is left as it is.
    ///
    /// # Errors
    /// When there is no such job here, or nobody asked for it.
    pub fn stop(&self, id: JobId) -> Result<(), NotStopped> {
        self.shared.jobs.stop(id)
    }
}
