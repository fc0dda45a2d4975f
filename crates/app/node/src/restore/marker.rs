//! `restore.json` on every drive that a restore has used. See `docs/internals/formats/backup.md`.

use crate::layout::Layout;
use anyhow::Result;
use lakeport_backup::restore::Plan;
use lakeport_env::{DEFAULT_MODE, replace_file};
use lakeport_types::{PlacementGroupId, WriteId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const FILE: &str = "restore.json";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Marker {
    /// Applying this plan again would hand out the same IDs again.
    pub(super) plan: String,
    /// Writes of a lower incarnation were made before the restore.
    first_incarnation: u64,
    index_groups: BTreeSet<u32>,
    /// Placement groups that the drives know and the backup does not.
    unknown_placement_groups: BTreeSet<u32>,
    /// Whether the shards of groups that the backup lacks are deleted from this drive.
    pub(super) is_swept: bool,
}

impl Marker {
    pub(super) fn new(plan: &Plan, index_groups: Vec<u32>) -> Self {
        Self {
            plan: plan.id(),
            first_incarnation: plan.rows.counters.last_incarnation + 1,
            index_groups: index_groups.into_iter().collect(),
            unknown_placement_groups: plan.findings.unknown_placement_groups.clone(),
            is_swept: false,
        }
    }

    /// Whether a write was made between the backup and the restore, in a group that the backup does not have.
    pub(super) fn is_stray(&self, group: PlacementGroupId, write: WriteId) -> bool {
        let is_unknown = self.unknown_placement_groups.contains(&group.0)
            || !self.index_groups.contains(&write.group.0);
        is_unknown && write.incarnation < self.first_incarnation
    }

    /// `None` if there is none that can be read.
    pub(super) fn read(layout: &Layout) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(layout.node().join(FILE)).ok()?).ok()
    }

    /// Durable when it returns.
    pub(super) fn write(&self, layout: &Layout) -> Result<()> {
        let path = layout.node().join(FILE);
        let content = serde_json::to_vec(self)?;
        Ok(replace_file(&path, &content, DEFAULT_MODE)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::IndexGroupId;

    #[test]
    fn only_earlier_writes_in_unknown_groups_are_stray() {
        let golden = include_str!("../../tests/data/v1/restore.json").trim_end();
        let marker: Marker = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&marker).unwrap(), golden);
        let is_stray = |placement_group, index_group, incarnation| {
            let write =
                WriteId { group: IndexGroupId(index_group), epoch: 1, incarnation, counter: 1 };
            marker.is_stray(PlacementGroupId(placement_group), write)
        };
        assert!(is_stray(65, 1, 999) && is_stray(1, 3, 999));
        assert!(!is_stray(1, 1, 999) && !is_stray(65, 3, 1_000));
    }
}
