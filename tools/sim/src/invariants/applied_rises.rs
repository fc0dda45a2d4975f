use super::{Event, Invariant, Scene};
use crate::replica::Group;
use lakeport_metadata::STEP_MAX;
use lakeport_types::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// While a process lives, its state machines go forward only; and so does committed time, whatever the clocks of
/// leaders did, unless it returns from the future. (Raft, "volatile state" in figure 2: lastApplied increases monotonically.)
#[derive(Default)]
pub(super) struct AppliedRises(BTreeMap<(NodeId, Group), (u64, u64)>);

impl Invariant for AppliedRises {
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String> {
        let at = (scene.node, scene.group);
        match event {
            Event::Reopened | Event::Left => {
                self.0.remove(&at);
            }
            Event::Applied { mark, .. } => {
                let new = (mark.upto.map_or(0, |id| id.index), mark.stamp.0);
                let old = self.0.insert(at, new).unwrap_or_default();
                // A snapshot may show the return together with some minutes of later entries.
                let fell = Duration::from_millis(old.1.saturating_sub(new.1));
                if new.0 < old.0 || (!fell.is_zero() && fell < STEP_MAX) {
                    return Err(format!(
                        "applied rises: index and stamp are {new:?} after {old:?}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
