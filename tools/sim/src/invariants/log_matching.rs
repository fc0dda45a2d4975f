use super::{Event, Invariant, Scene};
use crate::replica::Group;
use lakeport_cluster::LogId;
use std::collections::BTreeMap;

/// Two logs that hold an entry of the same leader and index are the same up to it. (Raft, figure 3, "Log
/// Matching"; with one log for each leader id this is "Election Safety" too.)
///
/// By induction: an entry with an id has one content and one entry before it, everywhere.
#[derive(Default)]
pub(super) struct LogMatching(BTreeMap<EntryName, (blake3::Hash, Option<LogId>)>);

/// Group, term and node of the leader, and index.
type EntryName = (Group, u64, u64, u64);

impl Invariant for LogMatching {
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String> {
        let Event::Appended { entry, before } = event else {
            return Ok(());
        };
        let leader = entry.id.leader_id;
        let id = (scene.group, leader.term, leader.node_id, entry.id.index);
        let content = blake3::hash(&entry.content);
        let known = self.0.entry(id).or_insert((content, *before));
        if known.0 != content {
            return Err(format!("log matching: two entries are {}", entry.id));
        }
        match (known.1, *before) {
            (Some(known), Some(before)) if known != before => {
                Err(format!("log matching: {} stands behind {known} and behind {before}", entry.id))
            }
            (None, Some(_)) => {
                known.1 = *before;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
