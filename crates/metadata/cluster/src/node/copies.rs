//! Keeps the index replicas on this node in line with the cluster map.
//!
//! A node that is assigned as a voter creates an empty replica, which the group's leader fills. A
//! former voter keeps its replica until the leader has removed it from the group and control state
//! records that. The node's Raft vote is kept forever, so that it never votes twice in a term even
//! if it becomes a member again.

use super::adding;
use super::boot;
use super::groups::Groups;
use super::identity::IdentityRow;
use super::leading::Leading;
use crate::blocking::blocking;
use crate::error::Error;
use crate::group::RaftGroup;
use lakeport_jobs::Job;
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{Freshness, MetadataClient, Plane};
use lakeport_proto::control::NodeState;
use std::sync::Arc;
use std::time::Duration;

/// How often the replicas are compared with the map.
const EVERY: Duration = Duration::from_millis(500);

/// Runs on every node, until it is removed from the cluster.
pub(super) async fn run(groups: Arc<Groups>, job: Job) {
    let mut leading = Leading::default();
    let mut is_removed = false;
    while !is_removed {
        job.round_after(EVERY, async {
            let view = groups.control(Freshness::Confirmed).await?;
            let Some(map) = view.map()? else {
                return Ok(());
            };
            let me = map.nodes.get(&groups.node);
            is_removed = me.is_some_and(|node| node.state == NodeState::NodeRemoved);
            if is_removed {
                groups.fatal.report_taken_out();
                return Ok(());
            }
            for row in map.index_groups.values() {
                match groups.local(Plane::Index(row.id)) {
                    Some(group) if group.leads() => {
                        leading.reconcile(&groups, &group, row, &map).await
                    }
                    _ => leading.follows(row.id),
                }
            }
            let followed = follow(&groups, &map).await;
            adding::step(&groups, &map).await;
            Ok(followed?)
        })
        .await;
    }
}

/// Creates and removes local replicas to match the map.
async fn follow(groups: &Groups, map: &ClusterMap) -> Result<(), Error> {
    for row in map.index_groups.values() {
        let plane = Plane::Index(row.id);
        let is_here = groups.local(plane).is_some();
        let votes = row.voters.contains(&groups.node);
        if votes && !is_here {
            groups.open_copy(plane).await?;
        } else if is_here && !votes && !row.former_voters.contains(&groups.node) {
            groups.close_copy(plane).await?;
        }
    }
    Ok(())
}

impl Groups {
    /// Starts an empty replica of a group. A crash midway may leave an empty replica, which the
    /// leader fills in the same way.
    pub(super) async fn open_copy(&self, plane: Plane) -> Result<(), Error> {
        let (log, state) = blocking(|| {
            self.update_planes(|planes| planes.push(plane))?;
            boot::open_group(plane, &self.kv, &self.fatal)
        })?;
        let group = Arc::new(RaftGroup::start(log, state, &self.deps).await?);
        self.running.write().insert(plane, Arc::clone(&group));
        self.service.add(group);
        tracing::info!(%plane, "adding a replica on this node");
        Ok(())
    }

    /// Stops and deletes the local replica of a group that no longer needs it.
    pub(super) async fn close_copy(&self, plane: Plane) -> Result<(), Error> {
        let Some(group) = self.running.write().remove(&plane) else {
            return Ok(());
        };
        self.service.remove(plane);
        group.shutdown().await;
        let forgotten = self.deps.writer.forget(plane).await;
        forgotten.map_err(|e| Error::Raft { plane, reason: e.to_string() })?;
        blocking(|| self.update_planes(|planes| planes.retain(|known| *known != plane)))?;
        tracing::info!(%plane, "removed a replica from this node");
        Ok(())
    }

    /// Durably changes the list of groups that a start opens.
    fn update_planes(&self, change: impl FnOnce(&mut Vec<Plane>)) -> Result<(), Error> {
        let mut row = IdentityRow::load(&*self.kv)?.ok_or(Error::NotBootstrapped)?;
        let before = row.groups.clone();
        change(&mut row.groups);
        row.groups.sort_by_key(|plane| crate::keys::prefix(*plane));
        row.groups.dedup();
        if row.groups == before { Ok(()) } else { row.store(&*self.kv) }
    }
}
