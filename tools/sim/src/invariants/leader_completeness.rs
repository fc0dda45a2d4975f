use super::{Event, Invariant, Scene};

/// A leader has everything that was committed before it. (Raft, figure 3, "Leader Completeness".)
pub(super) struct LeaderCompleteness;

impl Invariant for LeaderCompleteness {
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String> {
        let Event::Voted(vote) = event else {
            return Ok(());
        };
        // A vote is stored as committed by a leader when a quorum has given it, and by others when they hear of it.
        if !vote.committed || vote.leader_id.node_id != scene.node.0 {
            return Ok(());
        }
        // It may have been elected long ago, and its drive was slow: then others have committed since.
        let committed = scene.known.committed_by.iter().rev();
        let mut earlier = committed.filter(|(_, by)| *by < vote.leader_id);
        // What stands before it follows by log matching.
        match earlier.next() {
            Some((last, _)) if !scene.replica.holds(last) => Err(format!(
                "leader completeness: {} leads without {last}, which was committed",
                vote.leader_id
            )),
            _ => Ok(()),
        }
    }
}
