//! What of the store works, worked out again only when something has changed. That goes through all placement groups, of
//! which a large store has tens of thousands, and probes ask every second.

use lakeport_admin::{Behind, Disks, HealBacklog, Outlook, Strength};
use lakeport_metadata::control::ClusterMap;
use lakeport_types::{DriveId, NodeId};
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// What a node knows of the store beside the map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Known {
    /// Who votes in the control plane.
    pub(crate) control_voters: Vec<NodeId>,
    /// Votes that don't count now; `None` while that is not known.
    pub(crate) behind: Option<Behind>,
    /// Drives that answer.
    pub(crate) usable: BTreeSet<DriveId>,
    /// Writes that lack shards; `None` while that is not known.
    pub(crate) backlog: Option<HealBacklog>,
    /// What drives and metadata copies are stored on.
    pub(crate) disks: Disks,
}

impl Known {
    fn outlook(&self, map: &ClusterMap) -> Outlook {
        let store = Strength {
            map,
            control_voters: &self.control_voters,
            behind: self.behind.clone().unwrap_or_default(),
            usable: self.usable.clone(),
        };
        let mut outlook = Outlook::of(&store, self.backlog.as_ref());
        if let (Some(backlog), Some(left)) = (&self.backlog, outlook.left) {
            outlook.disks_left = self.disks.tolerated(&store, backlog, left.drives);
        }
        if self.behind.is_none() {
            // Of a node that was just started the copies may be behind: it must not say that another one can be spared.
            outlook.left = None;
            let said = "it is not known yet whether copies of the metadata are behind";
            outlook.complaints.push(said.to_owned());
        }
        outlook
    }
}

/// The last outlook, with the revision of the map and the knowledge that it rests on.
#[derive(Default)]
pub(crate) struct LastOutlook(Mutex<Option<(u64, Known, Outlook)>>);

impl LastOutlook {
    /// What works now. Whoever asks while that is worked out gets the same.
    pub(crate) fn of(&self, map: &ClusterMap, known: Known) -> Outlook {
        let mut last = self.0.lock();
        if let Some((revision, before, outlook)) = &*last
            && (*revision, before) == (map.revision, &known)
        {
            return outlook.clone();
        }
        let outlook = known.outlook(map);
        *last = Some((map.revision, known, outlook.clone()));
        outlook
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
        }
    }

    #[test]
    fn only_what_has_changed_is_looked_at_again() {
        let (last, mut map) = (LastOutlook::default(), map());
        let known = Known {
            control_voters: vec![NodeId(1)],
            behind: Some(Behind::default()),
            backlog: Some(HealBacklog::default()),
            ..Known::default()
        };
        let says = |map: &ClusterMap, known: &Known, words: &str| {
            let outlook = last.of(map, known.clone());
            outlook.complaints.iter().any(|said| said.contains(words))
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
