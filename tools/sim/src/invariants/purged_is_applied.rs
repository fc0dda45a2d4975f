use super::{Event, Invariant, Scene};

/// A log is only cut where the state machine has been: what is gone from both could never be had again. (Raft,
/// §7.) It holds after a power cut too, where the state machine may have lost its last steps.
pub(super) struct PurgedIsApplied;

impl Invariant for PurgedIsApplied {
    fn check(&mut self, scene: &Scene<'_>, _: &Event) -> Result<(), String> {
        let purged = scene.replica.purged;
        let applied = scene.replica.applied.upto;
        if purged.map(|id| id.index) > applied.map(|id| id.index) {
            return Err(format!("purged is applied: {purged:?} is beyond {applied:?}"));
        }
        Ok(())
    }
}
