//! What the store knows about `lakeport table mirror`, which is a client process.
//!
//! Mirrors [`report`] to any node, which keeps the [`records`] in the audit archive's hidden bucket. Every node derives the
//! tables' states from a [`snapshot`] of them, and the control leader [sweeps](sweep) them.
//!
//! **Invariant:** a table's source and error reach only those who may read the table, and never a control row.

mod list;
mod records;
mod report;
mod snapshot;
mod summary;
mod sweep;

pub(crate) use list::may_see;
pub(crate) use snapshot::{Place, Snapshot};

use crate::error::AdminError;
use crate::routes::Routes;
use lakeport_admin_api as api;
use lakeport_gateway::Gateway;
use lakeport_jobs::{Failure, JobSet, Round};
use lakeport_metadata::Freshness;
use lakeport_object::Engine;
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Arc;
use std::time::Duration;
use sweep::Sweep;
use tokio::sync::watch;

/// How often a node reads the records, for its health and metrics.
const READ_EVERY: Duration = Duration::from_secs(3);
/// How long the state of a share waits for the records. After that, its tables keep their recorded conditions.
const READ_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::REPORT_MIRROR, report::take)
        .on(&api::LIST_MIRRORED_TABLES, list::list)
        .on(&api::END_MIRRORS, report::end)
}

/// A node's access to the records of mirrors.
pub struct Mirrors {
    gateway: Arc<Gateway>,
    engine: Engine,
    /// The last snapshot, whose documents the next one reuses unless they have changed.
    last: watch::Sender<Arc<Snapshot>>,
}

/// The parts of a node that the job uses.
#[derive(Clone)]
struct Node {
    mirrors: Arc<Mirrors>,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    set_problems: Arc<dyn Fn(Vec<String>) + Send + Sync>,
}

impl Mirrors {
    pub fn new(gateway: Arc<Gateway>, engine: Engine) -> Arc<Self> {
        Arc::new(Self { gateway, engine, last: watch::Sender::default() })
    }

    /// Starts the job that gives health its lines and reports the gauges. It also sweeps whenever `is_leader` holds.
    pub fn start(
        self: &Arc<Self>,
        jobs: &mut JobSet,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
        set_problems: Arc<dyn Fn(Vec<String>) + Send + Sync>,
    ) {
        let node = Node { mirrors: Arc::clone(self), is_leader, set_problems };
        jobs.spawn("table-mirrors", &node, |node, job| async move {
            let mut sweep = Sweep::default();
            loop {
                let work = async {
                    let snapshot = node.mirrors.read().await?;
                    (node.set_problems)(summary::problems(&snapshot));
                    job.report(summary::gauges(&snapshot));
                    if (node.is_leader)() {
                        return sweep.round(&node.mirrors, &snapshot).await;
                    }
                    sweep = Sweep::default();
                    Ok(())
                };
                let mut has_failed = false;
                job.round(Box::pin(async {
                    let watched = work.await;
                    has_failed = watched.is_err();
                    outcome(watched)
                }))
                .await;
                if has_failed {
                    // The store may have refused reports too, so that time does not count as silence.
                    sweep = Sweep::default();
                }
                job.pause(READ_EVERY).await;
            }
        });
    }

    /// Reads the records as they are now.
    pub(crate) async fn read(&self) -> Result<Arc<Snapshot>, AdminError> {
        let view = self.gateway.metadata().control(Freshness::Confirmed).await?;
        let last = self.last();
        let now_ms = self.gateway.clock().wall().0;
        let snapshot = Box::pin(Snapshot::read(&self.engine, &view, &last, now_ms)).await?;
        let snapshot = Arc::new(snapshot);
        self.last.send_replace(Arc::clone(&snapshot));
        Ok(snapshot)
    }

    /// Reads the records, if that is possible within a moment.
    pub(crate) async fn try_read(&self) -> Option<Arc<Snapshot>> {
        tokio::time::timeout(READ_TIME_MAX, self.read()).await.ok()?.ok()
    }

    fn last(&self) -> Arc<Snapshot> {
        Arc::clone(&self.last.borrow())
    }
}

/// Health already has the cause when the store is unavailable or full.
fn outcome(watched: Result<(), AdminError>) -> Result<Round, Failure> {
    let Err(error) = watched else {
        return Ok(Round::Done);
    };
    if error.class().is_retryable() || error.class() == ErrorClass::OutOfSpace {
        tracing::debug!(%error, "the records of mirrors are unavailable; retrying");
        return Ok(Round::Pending);
    }
    Err(error.into())
}
