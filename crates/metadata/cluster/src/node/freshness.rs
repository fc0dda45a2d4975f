use crate::group::{GroupDeps, RaftGroup};
use crate::network::PeerTransport;
use lakeport_env::{Clock, Mutant};
use lakeport_jobs::Job;
use lakeport_metadata::control::{ControlCache, ControlView, ReadError};
use lakeport_metadata::{ClockGuard, MetadataError, Plane};
use lakeport_proto::control::NodeState;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// A round of confirmation every 200 ms (ARCHITECTURE.md §5).
const ROUND: Duration = Duration::from_millis(200);

/// How old a confirmation may be that a yes rests on (ARCHITECTURE.md §5): with the round trip of a request
/// behind it, a revocation is known everywhere within a second.
const CONFIRMED_MAX: Duration = Duration::from_millis(800);

/// How long one round may take before the next one is tried.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// Control state as it was confirmed last.
#[derive(Clone)]
struct Confirmed {
    /// Monotonic time before the round was sent: everything acknowledged before is in the view.
    at: Duration,
    view: ControlView,
}

/// Keeps a confirmed view of the control plane.
pub(crate) struct ControlFreshness {
    group: Arc<RaftGroup>,
    clock: Arc<dyn Clock>,
    clock_guard: Arc<ClockGuard>,
    /// Told where the nodes are whenever the map changes.
    transport: Arc<dyn PeerTransport>,
    told: AtomicU64,
    cache: ControlCache,
    confirmed: watch::Sender<Option<Confirmed>>,
}

impl ControlFreshness {
    pub(crate) fn new(group: Arc<RaftGroup>, deps: &GroupDeps) -> Arc<Self> {
        Arc::new(Self {
            group,
            clock: deps.clock.clone(),
            clock_guard: deps.clock_guard.clone(),
            transport: deps.transport.clone(),
            told: AtomicU64::new(0),
            cache: ControlCache::default(),
            confirmed: watch::channel(None).0,
        })
    }

    /// Confirms for ever. The view kept is replaced each time: an old one would hold on to old
    /// versions of every row of the store.
    pub(crate) async fn run(self: Arc<Self>, job: Job) {
        loop {
            job.round(async {
                let at = self.clock.monotonic();
                self.group.confirm(ROUND_TIMEOUT).await?;
                let view = self.view_now()?;
                self.tell_addresses(&view);
                self.keep(at, &view);
                Ok(())
            })
            .await;
            let is_rare = Mutant::RareConfirmation.is_on();
            tokio::time::sleep(if is_rare { ROUND * 8 } else { ROUND }).await;
        }
    }

    fn tell_addresses(&self, view: &ControlView) {
        let Ok(Some(map)) = view.map() else { return };
        if self.told.swap(map.revision, Ordering::Relaxed) == map.revision {
            return;
        }
        let nodes = map.nodes.values();
        let nodes = nodes.filter(|node| node.state != NodeState::NodeRemoved);
        let addresses = nodes.map(|node| (node.id, node.cluster_address.clone()));
        self.transport.set_addresses(addresses.collect());
    }

    /// Age of the last confirmation.
    pub(crate) fn age(&self) -> Option<Duration> {
        let at = self.confirmed.borrow().as_ref().map(|c| c.at)?;
        Some(self.clock.monotonic().saturating_sub(at))
    }

    /// A view confirmed less than 800 ms before this call; waits for one until `allowed` is over.
    ///
    /// The age counts up to the call, not the return: on an overloaded node every round takes longer than that.
    pub(crate) async fn confirmed(&self, allowed: Duration) -> Result<ControlView, MetadataError> {
        let asked = self.clock.monotonic();
        let mut confirmed = self.confirmed.subscribe();
        let deadline = tokio::time::Instant::now() + allowed;
        loop {
            let latest = confirmed.borrow_and_update().clone();
            let is_unbound = Mutant::UnboundedFreshness.is_on() || Mutant::RareConfirmation.is_on();
            let fresh = latest.filter(|c| is_unbound || asked.saturating_sub(c.at) < CONFIRMED_MAX);
            if let Some(fresh) = fresh {
                return Ok(fresh.view);
            }
            match tokio::time::timeout_at(deadline, confirmed.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => {
                    return Err(MetadataError::Unavailable {
                        plane: Plane::Control,
                        reason: "not_confirmed",
                    });
                }
            }
        }
    }

    /// A view that holds everything acknowledged before this call. It is kept as the confirmed one,
    /// so that what looks several things up, some here and some there, never goes back in time.
    pub(crate) async fn linearizable(
        &self,
        allowed: Duration,
    ) -> Result<ControlView, MetadataError> {
        let at = self.clock.monotonic();
        self.group.confirm(allowed).await?;
        let view = self.view_now()?;
        self.keep(at, &view);
        Ok(view)
    }

    /// Keeps the later of two views and the later of two confirmations: the later view holds all
    /// that the other one does, so both confirmations are true of it.
    fn keep(&self, at: Duration, view: &ControlView) {
        self.confirmed.send_if_modified(|kept| {
            let (at, view) = match kept.take() {
                Some(old) if old.view.index() > view.index() => (at.max(old.at), old.view),
                Some(old) => (at.max(old.at), view.clone()),
                None => (at, view.clone()),
            };
            *kept = Some(Confirmed { at, view });
            true
        });
    }

    fn view_now(&self) -> Result<ControlView, MetadataError> {
        let (rows, index) = self.group.indexed_view()?;
        let view = ControlView::with_cache(rows, index, &self.cache).map_err(|e| read_error(&e))?;
        Ok(view.with_clock(&self.clock_guard))
    }
}

fn read_error(error: &ReadError) -> MetadataError {
    MetadataError::Corrupt { plane: Plane::Control, what: error.to_string() }
}
