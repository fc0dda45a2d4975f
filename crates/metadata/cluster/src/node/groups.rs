//! The groups that run on a node.

use super::capacities::Capacities;
use super::clock_watch::ClockError;
use super::freshness::ControlFreshness;
use super::readiness::{GroupReadiness, Readiness};
use super::routing::Hints;
use crate::fatal::FatalHook;
use crate::group::{GroupDeps, RaftGroup};
use crate::network::{PeerService, PeerTransport};
use lakeport_kv::Kv;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_types::{IndexGroupId, NodeId};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The Raft groups of a node, which together implement [`MetadataClient`].
pub(crate) struct Groups {
    pub(super) running: RwLock<HashMap<Plane, Arc<RaftGroup>>>,
    pub(crate) control: Arc<ControlFreshness>,
    pub(crate) node: NodeId,
    pub(crate) read_timeout: Duration,
    pub(crate) propose_timeout: Duration,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) hints: Hints,
    pub(crate) clock_error: ClockError,
    pub(super) capacities: Capacities,
    /// The nodes to contact before control state is available.
    pub(crate) first_contacts: Vec<NodeId>,
    pub(crate) hedges: tokio::sync::Semaphore,
    pub(crate) leader_lookups: tokio::sync::Semaphore,
    pub(crate) n_spread_lookups: std::sync::atomic::AtomicUsize,
    /// Kept for groups that start later.
    pub(super) deps: GroupDeps,
    pub(super) kv: Arc<dyn Kv>,
    pub(super) service: PeerService,
    pub(super) fatal: Arc<FatalHook>,
}

impl Groups {
    pub(crate) fn local(&self, plane: Plane) -> Option<Arc<RaftGroup>> {
        self.running.read().get(&plane).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<RaftGroup>> {
        self.running.read().values().cloned().collect()
    }

    pub(super) async fn hand_over(&self) {
        for group in self.all().into_iter().filter(|group| group.leads()) {
            group.hand_over().await;
        }
    }

    /// Returns the cluster's index groups, including those without a local replica.
    pub(super) async fn all_index_groups(&self) -> Result<Vec<IndexGroupId>, MetadataError> {
        let map = self.control(Freshness::Confirmed).await?.map()?;
        Ok(map.map_or_else(Vec::new, |map| map.index_groups.keys().copied().collect()))
    }

    pub(super) fn index_groups(&self) -> Vec<IndexGroupId> {
        let running = self.running.read();
        let mut groups: Vec<_> = running
            .keys()
            .filter_map(|plane| match plane {
                Plane::Index(group) => Some(*group),
                Plane::Control => None,
            })
            .collect();
        groups.sort();
        groups
    }

    pub(super) fn readiness(&self) -> Readiness {
        let control_age = self.control.age();
        let fatal = self.fatal.get().map(ToString::to_string);
        let clock_error = self.clock_error.get();
        let fresh = control_age.is_some_and(|age| age < Readiness::AGE_MAX);
        let mut groups = self.all();
        groups.sort_by_key(|group| crate::keys::prefix(group.plane()));
        let (takes_writes, write_problems) = self.write_status();
        Readiness {
            takes_writes,
            write_problems,
            ready: fresh && fatal.is_none() && clock_error.is_none(),
            control_age,
            clock_error,
            clock_paused: control_age.and(self.deps.clock_guard.now().err()),
            groups: groups
                .into_iter()
                .map(|group| GroupReadiness {
                    plane: group.plane(),
                    leads: group.leads(),
                    has_leader: group.has_leader(),
                })
                .collect(),
            fatal,
        }
    }
}
