//! Recognises writers that commit to a staging branch and then point `main` at it, which discards
//! the compactions that `main` has had since the branch began.

use crate::expiry::Ancestry;
use crate::refs::MAIN;
use crate::table::TableMetadata;
use std::collections::{HashMap, HashSet};

impl TableMetadata {
    /// If the snapshot log shows that a move of `main` has discarded a compaction, returns the
    /// branches that have the snapshot to which it last did so. They may all have been dropped.
    pub fn undone_by(&self) -> Option<Vec<&str>> {
        let ancestry = Ancestry::of(self);
        let branches = self.refs.iter().filter(|(name, head)| *name != MAIN && !head.is_tag);
        let heads: HashSet<i64> = branches.map(|(_, head)| head.snapshot_id).collect();
        let mut moves = self.snapshot_log.windows(2).rev();
        let to = moves.find_map(|pair| {
            let from = pair[0].snapshot_id;
            let to = pair[1].snapshot_id;
            ancestry.ancestors(from).next().filter(|s| s.operation() == Some("replace"))?;
            let descends =
                |id: i64, ancestor: i64| ancestry.ancestors(id).any(|s| s.id == ancestor);
            // A sync without new rows moves `main` back too, but to the head of its branch.
            let is_rollback = || descends(from, to) && !heads.contains(&to);
            (!descends(to, from) && !is_rollback()).then_some(to)
        })?;
        Some(self.branches_from(to).into_iter().map(|(name, _)| name).collect())
    }

    /// The other branches that have all of the rows that were committed to `main`, each with whether
    /// it has later changes. Pointing `main` at one of them loses only compactions.
    pub fn staging_branches(&self) -> Vec<(&str, bool)> {
        let Some(head) = self.current_snapshot_id() else {
            return Vec::new();
        };
        let ancestry = Ancestry::of(self);
        let compactions = ancestry.ancestors(head).take_while(|s| s.operation() == Some("replace"));
        self.branches_from(compactions.last().and_then(|s| s.parent_id).unwrap_or(head))
    }

    /// The branches other than `main` that descend from a snapshot, each with whether it has changed
    /// rows since. Those with the oldest heads come first.
    fn branches_from(&self, base: i64) -> Vec<(&str, bool)> {
        let mut later = HashMap::from([(base, 0)]);
        let mut changed = HashSet::new();
        // A snapshot is added after its parent.
        for (order, snapshot) in (1_usize..).zip(&self.snapshots) {
            if let Some(parent) = snapshot.parent_id.filter(|id| later.contains_key(id)) {
                later.insert(snapshot.id, order);
                if changed.contains(&parent) || snapshot.operation() != Some("replace") {
                    changed.insert(snapshot.id);
                }
            }
        }
        let branches = self.refs.iter().filter(|(name, head)| {
            *name != MAIN && !head.is_tag && later.contains_key(&head.snapshot_id)
        });
        let mut branches: Vec<_> = branches.map(|(name, head)| (name, head.snapshot_id)).collect();
        branches.sort_by_key(|(_, head)| later[head]);
        branches.into_iter().map(|(name, head)| (name.as_str(), changed.contains(&head))).collect()
    }
}
