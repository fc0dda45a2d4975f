use super::{Event, Invariant, Scene};
use crate::replica::Group;
use lakeport_types::NodeId;
use std::collections::BTreeMap;

/// A node never goes back on a vote, a restart included: so no leader id is ever won twice, and what is logged
/// under it is one log. (Raft, §5.2 and "persistent state" in figure 2. openraft orders votes by term and
/// node, so within a term a node may go on to a higher one.)
#[derive(Default)]
pub(super) struct VotesRise(BTreeMap<(NodeId, Group), (u64, u64, bool)>);

impl Invariant for VotesRise {
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String> {
        if !matches!(event, Event::Voted(_) | Event::Reopened) {
            return Ok(());
        }
        let vote = scene.replica.vote.map(|vote| {
            let leader = vote.leader_id;
            (leader.term, leader.node_id, vote.committed)
        });
        let vote = vote.unwrap_or_default();
        let highest = self.0.entry((scene.node, scene.group)).or_default();
        if vote < *highest {
            return Err(format!("votes rise: {vote:?} after {highest:?}"));
        }
        *highest = vote;
        Ok(())
    }
}
