use super::{Event, Invariant, Scene};
use crate::replica::Group;
use lakeport_cluster::LogId;
use std::collections::BTreeMap;

/// All copies apply the same entry at an index, and are the same behind it, row by row; also when they got
/// there by a snapshot. (Raft, figure 3, "State Machine Safety".)
#[derive(Default)]
pub(super) struct StateMachineSafety(BTreeMap<(Group, u64), (LogId, u64)>);

impl Invariant for StateMachineSafety {
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String> {
        let Event::Applied { mark, digest, .. } = event else {
            return Ok(());
        };
        // In the middle of an entry copies may differ.
        let (Some(upto), 0) = (mark.upto, mark.commands_of_next) else {
            return Ok(());
        };
        let here = (upto, *digest);
        let known = *self.0.entry((scene.group, upto.index)).or_insert(here);
        let committed = scene.known.committed.get(&upto.index);
        if known.0 != upto || committed.is_some_and(|id| *id != upto) {
            let other = committed.copied().unwrap_or(known.0);
            return Err(format!("state machine safety: {upto} is applied where {other} was"));
        }
        if known.1 != *digest {
            return Err(format!("state machine safety: two states behind {upto}"));
        }
        Ok(())
    }
}
