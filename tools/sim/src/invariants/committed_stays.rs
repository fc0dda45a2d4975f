use super::{Event, Invariant, Scene};

/// No log gives up an entry that was committed, unless it has applied it. (Raft, §5.4: what is committed is in
/// the logs of all later leaders, so nobody ever overwrites it.)
pub(super) struct CommittedStays;

impl Invariant for CommittedStays {
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String> {
        let Event::Removed(id) = event else {
            return Ok(());
        };
        // A node that left the group keeps nothing of it but its vote.
        let has_left = scene.replica.applied.upto.is_none() && scene.replica.log.is_empty();
        let is_committed = scene.known.committed.get(&id.index) == Some(id);
        if is_committed && !has_left && !scene.replica.holds(id) {
            return Err(format!("committed stays: {id} was taken away"));
        }
        Ok(())
    }
}
