//! Lets operators inspect and transfer the groups that this node leads.

use super::groups::Groups;
use crate::group::RaftGroup;
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The status of a metadata group, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedGroup {
    pub plane: Plane,
    /// If two nodes both claim to lead the group, the one with the higher term is right.
    pub term: u64,
    pub voters: Vec<NodeId>,
    /// The voters that lag behind the leader, and so can't contribute to a quorum.
    pub behind: Vec<NodeId>,
}

impl LedGroup {
    pub(crate) fn of(group: &RaftGroup, behind: Vec<NodeId>) -> Self {
        Self {
            plane: group.plane(),
            term: group.metrics().current_term,
            voters: group.voters(),
            behind,
        }
    }
}

impl Groups {
    /// Returns the status of every group that this node leads. Takes a second if a voter is behind.
    pub(super) async fn led_groups(&self) -> Vec<LedGroup> {
        let led = self.all().into_iter().filter(|group| group.leads());
        let looks = led.map(|group| async move {
            let behind = group.voters_behind().await;
            // Another node may have become the leader meanwhile, and its view is newer.
            group.leads().then(|| LedGroup::of(&group, behind))
        });
        let looks = futures::future::join_all(looks).await;
        let mut led: Vec<LedGroup> = looks.into_iter().flatten().collect();
        led.sort_by_key(|group| crate::keys::prefix(group.plane));
        led
    }

    pub(super) async fn hand_on(&self, plane: Plane, to: NodeId) -> Result<(), String> {
        let group = self.led(plane)?;
        if to == self.node {
            return Ok(());
        }
        if !group.voters().contains(&to) {
            return Err(format!("node {to} is not a voter of {plane}"));
        }
        if !group.is_caught_up(to) {
            return Err(format!("node {to} is still behind in {plane}"));
        }
        if group.hand_over_to(to).await {
            Ok(())
        } else {
            Err(format!("node {to} did not become the leader of {plane}"))
        }
    }

    /// Replaces a voter of the control plane. The new voter already has a replica, as all nodes do.
    pub(super) async fn exchange_vote(&self, from: NodeId, to: NodeId) -> Result<(), String> {
        let group = self.led(Plane::Control)?;
        if !group.votes_are_settled().await {
            return Err("a change of the control plane's voters is already in progress".to_owned());
        }
        let mut voters: BTreeSet<NodeId> = group.voters().into_iter().collect();
        if !voters.remove(&from) {
            return Err(format!("node {from} is not a voter of the control plane"));
        }
        if !voters.insert(to) {
            return Err(format!("node {to} is already a voter of the control plane"));
        }
        if from == self.node {
            return Err(format!("node {from} leads the control plane: transfer leadership first"));
        }
        if !group.is_caught_up(to) {
            return Err(format!("node {to} is still behind in the control plane"));
        }
        // The change runs in a task, so that it completes even if the caller is cancelled. If it
        // stopped between its two steps, the group would keep needing both the old and the new
        // majority.
        let change = tokio::spawn(async move { group.change_voters(&voters).await });
        change.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    fn led(&self, plane: Plane) -> Result<Arc<RaftGroup>, String> {
        let group = self.local(plane).filter(|group| group.leads());
        group.ok_or_else(|| format!("node {} no longer leads {plane}", self.node))
    }
}
