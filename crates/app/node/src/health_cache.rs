//! Caches the health summary until its inputs change. Computing it visits every placement group, of
//! which a large cluster has tens of thousands, and probes ask for it every second.

use lakeport_admin::{Behind, Disks, HealBacklog, HealthSummary, RecoveredVoters, Redundancy};
use lakeport_metadata::control::ClusterMap;
use lakeport_types::{DriveId, NodeId};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// What a node has observed of the cluster, in addition to the map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Known {
    /// Who votes in the control plane.
    pub(crate) control_voters: Vec<NodeId>,
    /// Votes that don't count now; `None` while that is not known.
    pub(crate) behind: Option<Behind>,
    pub(crate) recovered_voters: RecoveredVoters,
    /// Drives that answer.
    pub(crate) usable: BTreeSet<DriveId>,
    /// Writes that lack shards; `None` while that is not known.
    pub(crate) backlog: Option<HealBacklog>,
    /// What drives and metadata copies are stored on.
    pub(crate) disks: Disks,
}

impl Known {
    fn summary(&self, map: &ClusterMap) -> HealthSummary {
        let mut map = Cow::Borrowed(map);
        for (id, voters) in &self.recovered_voters {
            if let Some(group) = map.to_mut().index_groups.get_mut(id) {
                group.voters.clone_from(voters);
            }
        }
        let store = Redundancy {
            map: &map,
            control_voters: &self.control_voters,
            behind: self.behind.clone().unwrap_or_default(),
            usable: self.usable.clone(),
        };
        let mut summary = HealthSummary::of(&store, self.backlog.as_ref());
        if let (Some(backlog), Some(left)) = (&self.backlog, summary.left) {
            summary.disks_left = self.disks.tolerated(&store, backlog, left.drives);
        }
        if self.behind.is_none() {
            // Of a node that was just started the copies may be behind: it must not say that another one can be spared.
            summary.left = None;
            let message = "it is not known yet whether copies of the metadata are behind";
            summary.problems.push(message.to_owned());
        }
        summary
    }
}

/// The last summary, with the map revision and the observations that it was computed from.
#[derive(Default)]
pub(crate) struct HealthCache(Mutex<Option<(u64, Known, HealthSummary)>>);

impl HealthCache {
    /// Returns the current summary. Concurrent callers wait for one computation and share it.
    pub(crate) fn of(&self, map: &ClusterMap, known: Known) -> HealthSummary {
        let mut last = self.0.lock();
        if let Some((revision, before, summary)) = &*last
            && (*revision, before) == (map.revision, &known)
        {
            return summary.clone();
        }
        let summary = known.summary(map);
        *last = Some((map.revision, known, summary.clone()));
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_metadata::control::{ClusterInfo, Node};
    use lakeport_proto::control::{NodeRow, NodeState};
    use lakeport_types::{ClusterId, TimestampMs};
    use std::collections::BTreeMap;
    use uuid::Uuid;

    fn map() -> ClusterMap {
        let row = NodeRow { node_id: 1, state: NodeState::NodeUp.into(), ..NodeRow::default() };
        let node = Node::try_from(row).unwrap();
        ClusterMap {
            cluster: ClusterInfo {
                id: ClusterId(Uuid::from_u128(1)),
                bootstrapped: TimestampMs(0),
                feature_level: 1,
            },
            revision: 1,
            nodes: BTreeMap::from([(node.id, node)]),
            drives: BTreeMap::new(),
            pools: BTreeMap::new(),
            placement_groups: BTreeMap::new(),
            index_groups: BTreeMap::new(),
            unbegun_groups: BTreeMap::new(),
            retired_groups: BTreeMap::new(),
        }
    }

    #[test]
    fn only_what_has_changed_is_looked_at_again() {
        let last = HealthCache::default();
        let mut map = map();
        let known = Known {
            control_voters: vec![NodeId(1)],
            behind: Some(Behind::default()),
            backlog: Some(HealBacklog::default()),
            ..Known::default()
        };
        let says = |map: &ClusterMap, known: &Known, words: &str| {
            let summary = last.of(map, known.clone());
            summary.problems.iter().any(|message| message.contains(words))
        };
        assert!(!says(&map, &known, "voters"));
        // It would not be the same revision, and is not looked at.
        map.nodes.clear();
        assert!(!says(&map, &known, "voters"));
        map.revision += 1;
        assert!(says(&map, &known, "voters"));

        let unrequested = Known { behind: None, ..known.clone() };
        assert!(says(&map, &unrequested, "copies of the metadata"));
        assert_eq!(last.of(&map, unrequested).left, None);
        let uncounted = Known { backlog: None, ..known.clone() };
        assert!(says(&map, &uncounted, "lack shards"));
        assert!(!says(&map, &known, "lack shards"));
    }
}
