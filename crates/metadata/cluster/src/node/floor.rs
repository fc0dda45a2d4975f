//! Raises an older store to [`OLDEST_FEATURE_LEVEL`] before its node serves.
//!
//! The raise needs a quorum of the control group, but not every node, and it ignores the hold. A
//! node is *outdated* while its last start was on a version below that level. Such a version would
//! misread newer entries, so the transport addresses outdated nodes in a way that only this version
//! accepts. When one returns on its old version, it gets no entries and no incarnation.

use super::beginning::start_timeout;
use super::cluster_node::local_map;
use super::groups::Groups;
use crate::error::Error;
use crate::settings::Settings;
use futures::future::join_all;
use lakeport_env::Backoff;
use lakeport_metadata::control::{ClusterMap, OLDEST_FEATURE_LEVEL};
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{NodeState, RaiseFeatureLevel, command::Kind as Command};
use lakeport_types::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The pause between attempts, each of which may call every node.
const RETRY: Backoff = Backoff::constant(Duration::from_millis(250));

/// The result of one attempt at the raise.
enum Attempt {
    Reached,
    /// A raise was proposed, and the next attempt reads its effect.
    Proposed,
    /// The store is at `level`, and these running nodes would halt at a forced raise.
    Blocked {
        level: u32,
        older: Vec<NodeId>,
    },
}

/// Returns the members whose last start was on a version below [`OLDEST_FEATURE_LEVEL`].
pub(super) fn outdated_nodes(map: &ClusterMap) -> BTreeSet<NodeId> {
    let members = map.nodes.values().filter(|node| node.state != NodeState::NodeRemoved);
    members.filter(|node| node.feature_level < OLDEST_FEATURE_LEVEL).map(|node| node.id).collect()
}

fn has_oldest_level(map: &ClusterMap) -> bool {
    map.cluster.feature_level >= OLDEST_FEATURE_LEVEL
}

impl Groups {
    /// Returns when this node's control replica is at [`OLDEST_FEATURE_LEVEL`] or higher.
    pub(super) async fn reach_oldest_level(&self, settings: &Settings) -> Result<(), Error> {
        // The level never falls, so a stale replica is proof enough.
        let local = self.local(Plane::Control).and_then(|control| local_map(control.state()));
        if local.is_some_and(|map| has_oldest_level(&map)) {
            return Ok(());
        }
        let started = Instant::now();
        let mut retries = RETRY.within(settings.start_timeout).start();
        let mut reported = Vec::new();
        loop {
            self.control.publish_outdated();
            let error = match self.try_raise().await {
                Ok(Attempt::Reached) => return Ok(()),
                Ok(Attempt::Proposed) => continue,
                Ok(Attempt::Blocked { level, older }) => {
                    let nodes: Vec<String> = older.iter().map(NodeId::to_string).collect();
                    let error = Error::NeedsFullStop { level, nodes: nodes.join(", ") };
                    if older != reported {
                        tracing::error!("waiting to start: {error}");
                        reported = older;
                    }
                    error
                }
                Err(MetadataError::Fatal { plane, reason }) => {
                    return Err(Error::Raft { plane, reason });
                }
                Err(error) => {
                    tracing::info!(%error, "waiting to read or raise the store's feature level");
                    start_timeout(started, error)
                }
            };
            if !retries.wait().await {
                return Err(error);
            }
        }
    }

    async fn try_raise(&self) -> Result<Attempt, MetadataError> {
        let plane = Plane::Control;
        let map = self.control(Freshness::Linearizable).await?.map()?;
        let map = map.ok_or(MetadataError::Unavailable { plane, reason: "starting" })?;
        if has_oldest_level(&map) {
            return Ok(Attempt::Reached);
        }
        let level = map.cluster.feature_level;
        let raise = RaiseFeatureLevel { feature_level: OLDEST_FEATURE_LEVEL };
        // Nodes of 0.3.0 may be running at a held level. They understand only the ordinary raise.
        let mut outdated = outdated_nodes(&map);
        outdated.retain(|node| !map.nodes[node].lost);
        let command = if outdated.is_empty() {
            Command::RaiseFeatureLevel(raise)
        } else {
            let older = self.running_older_nodes(&map).await;
            if !older.is_empty() {
                return Ok(Attempt::Blocked { level, older });
            }
            Command::ForceFeatureLevel(raise)
        };
        if let Outcome::Refused(refused) = self.propose_control(command).await? {
            // A node has gone back to an older version since the map was read.
            tracing::warn!(reason = refused.detail, "the feature level was not raised");
            return Err(MetadataError::Unavailable { plane, reason: "starting" });
        }
        tracing::warn!(
            "raised the feature level from {level} to {OLDEST_FEATURE_LEVEL}, the lowest that this version supports, \
             regardless of any hold: releases before 0.3.0 can no longer run this store"
        );
        Ok(Attempt::Proposed)
    }

    async fn running_older_nodes(&self, map: &ClusterMap) -> Vec<NodeId> {
        let members = map.nodes.values().filter(|node| node.state != NodeState::NodeRemoved);
        let others = members.map(|node| node.id).filter(|node| *node != self.node);
        let probes = others.map(|node| async move {
            self.transport.runs_older_version(node).await.then_some(node)
        });
        join_all(probes).await.into_iter().flatten().collect()
    }
}
