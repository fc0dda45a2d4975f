use super::cluster_node::local_map;
use super::floor::outdated_nodes;
use crate::group::{GroupDeps, RaftGroup};
use crate::network::PeerTransport;
use lakeport_env::{Clock, Mutant};
use lakeport_jobs::Job;
use lakeport_metadata::control::{ControlCache, ControlView, ReadError};
use lakeport_metadata::{CONFIRMED_MAX, ClockGuard, MetadataError, Plane};
use lakeport_proto::control::NodeState;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The interval between confirmations (ARCHITECTURE.md §5).
const ROUND: Duration = Duration::from_millis(200);

/// A round waits for the leader's regular heartbeat for at most this long, and only if the last
/// confirmation is younger than this. Twice this time leaves a round trip before [`CONFIRMED_MAX`].
const HEARTBEAT_WAIT: Duration = Duration::from_millis(250);

/// How long one round may take before the next one is tried.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Confirmed {
    /// The monotonic time at which the round began. The view holds everything acknowledged earlier.
    at: Duration,
    view: ControlView,
}

pub(crate) struct ControlFreshness {
    group: Arc<RaftGroup>,
    clock: Arc<dyn Clock>,
    clock_guard: Arc<ClockGuard>,
    /// Receives the nodes' addresses whenever the map changes.
    transport: Arc<dyn PeerTransport>,
    published_revision: AtomicU64,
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
            published_revision: AtomicU64::new(0),
            cache: ControlCache::default(),
            confirmed: watch::channel(None).0,
        })
    }

    /// Confirms control state in a loop. Each round replaces the cached view, because an old one
    /// would pin old versions of every row in the store.
    pub(crate) async fn run(self: Arc<Self>, job: Job) {
        // Once the store serves, no further node becomes outdated.
        let mut has_outdated = true;
        loop {
            has_outdated = has_outdated && self.publish_outdated();
            let is_rare = Mutant::RareConfirmation.is_on();
            let next = job.pause(if is_rare { ROUND * 8 } else { ROUND });
            job.round(async {
                let at = self.confirm().await?;
                let view = self.view_now()?;
                self.publish_addresses(&view);
                self.keep(at, &view);
                Ok(())
            })
            .await;
            next.await;
        }
    }

    /// Returns a time before which everything acknowledged is applied here. Asking for a heartbeat
    /// in each round would make the leader's messages grow with the square of the number of nodes.
    async fn confirm(&self) -> Result<Duration, MetadataError> {
        let now = self.clock.monotonic();
        let last = self.confirmed.borrow().as_ref().map(|c| (c.at, c.view.index()));
        if let Some((at, index)) = last.filter(|(at, _)| now.saturating_sub(*at) < HEARTBEAT_WAIT) {
            // Changes that have arrived already don't wait for the heartbeat.
            if self.group.state().applied().0.is_some_and(|id| id.index > index) {
                let view = self.view_now()?;
                self.publish_addresses(&view);
                self.keep(at, &view);
            }
            let confirming = self.group.confirm_at_heartbeat(&*self.transport);
            if let Ok(Some(())) = timeout(HEARTBEAT_WAIT, confirming).await {
                return Ok(now);
            }
        }
        let now = self.clock.monotonic();
        self.group.confirm(ROUND_TIMEOUT).await?;
        Ok(now)
    }

    /// Tells the transport which nodes are outdated, and returns whether any may be. This uses the
    /// unconfirmed local replica, because the leader may be one that has been upgraded since.
    pub(super) fn publish_outdated(&self) -> bool {
        let Some(map) = local_map(self.group.state()) else {
            return true;
        };
        let outdated = outdated_nodes(&map);
        let has_outdated = !outdated.is_empty();
        self.transport.set_outdated(outdated);
        has_outdated
    }

    fn publish_addresses(&self, view: &ControlView) {
        let Ok(Some(map)) = view.map() else { return };
        if self.published_revision.swap(map.revision, Ordering::Relaxed) == map.revision {
            return;
        }
        let nodes = map.nodes.values();
        let nodes = nodes.filter(|node| node.state != NodeState::NodeRemoved);
        let addresses = nodes.map(|node| (node.id, node.cluster_address.clone()));
        self.transport.set_addresses(addresses.collect());
    }

    pub(crate) fn age(&self) -> Option<Duration> {
        let at = self.confirmed.borrow().as_ref().map(|c| c.at)?;
        Some(self.clock.monotonic().saturating_sub(at))
    }

    /// Returns a view that was confirmed less than 800 ms before this call, waiting up to `allowed`
    /// for one.
    ///
    /// The age is measured at the call rather than the return, because on an overloaded node every
    /// round takes longer than 800 ms.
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

    /// Returns a view with everything acknowledged before this call. It also becomes the confirmed
    /// view, so that a caller who mixes both kinds of read never goes back in time.
    pub(crate) async fn linearizable(
        &self,
        allowed: Duration,
    ) -> Result<ControlView, MetadataError> {
        let at = self.clock.monotonic();
        self.group.confirm(allowed).await?;
        let view = self.view_now()?;
        // Under load, these reads would otherwise keep the view fresh and hide the mutant.
        if !Mutant::RareConfirmation.is_on() {
            self.keep(at, &view);
        }
        Ok(view)
    }

    /// Keeps the newer view and the later confirmation time. The newer view includes the older one,
    /// so both confirmations hold for it.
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
