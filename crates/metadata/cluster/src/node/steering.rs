//! What operators see and decide of the groups that this node leads.

use super::groups::Groups;
use crate::group::RaftGroup;
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A group of the metadata, as the node sees it that leads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedGroup {
    pub plane: Plane,
    /// Of two nodes that both say that they lead it, the one with the higher term does.
    pub term: u64,
    /// Who votes.
    pub voters: Vec<NodeId>,
    /// Voters that lack what this node has, and so can't help to decide.
    pub behind: Vec<NodeId>,
}

impl LedGroup {
    /// A group as it is now.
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
    /// Looks at every group that this node leads. Takes a second where somebody is behind.
    pub(super) async fn led_groups(&self) -> Vec<LedGroup> {
        let led = self.all().into_iter().filter(|group| group.leads());
        let looks = led.map(|group| async move {
            let behind = group.voters_behind().await;
            // Another one may have taken over meanwhile, and knows better.
            group.leads().then(|| LedGroup::of(&group, behind))
        });
        let looks = futures::future::join_all(looks).await;
        let mut led: Vec<LedGroup> = looks.into_iter().flatten().collect();
        led.sort_by_key(|group| crate::keys::prefix(group.plane));
        led
    }

    /// Has another voter lead a group in the place of this node.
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
        match group.hand_over_to(to).await {
            true => Ok(()),
            false => Err(format!("node {to} did not become the leader of {plane}")),
        }
    }

    /// Gives a vote in the control plane to another node, which has a copy of it like all.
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
        // To its end, whoever still waits: cut off between its two steps it would go on to need both majorities, of the
        // old voters and of the new ones.
        let change = tokio::spawn(async move { group.change_voters(&voters).await });
        change.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    fn led(&self, plane: Plane) -> Result<Arc<RaftGroup>, String> {
        let group = self.local(plane).filter(|group| group.leads());
        group.ok_or_else(|| format!("node {} no longer leads {plane}", self.node))
    }
}
