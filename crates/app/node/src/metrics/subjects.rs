//! Drops the series whose labels name something that is gone. The recorder itself forgets none.

use crate::drive_set::DriveSet;
use lakeport_cluster::ClusterNode;
use lakeport_metadata::Plane;
use lakeport_metadata::control::replicated::EVENT_TARGET_PREFIX;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_proto::control::NodeState;
use lakeport_replication::REPLICA;
use std::collections::HashSet;

/// The label value of a series that is about all subjects together.
const ALL: &str = "all";

/// The values that each label may have now. A label whose subjects are unknown is not listed, and keeps its series.
pub(super) struct Subjects {
    labels: Vec<(&'static str, HashSet<String>)>,
    /// Only a leader records the term of its group.
    led_groups: HashSet<String>,
}

impl Subjects {
    pub(super) fn of(
        node: &ClusterNode,
        drives: &DriveSet,
        view: Option<&ControlView>,
        map: Option<&ClusterMap>,
    ) -> Self {
        let groups = node.index_groups().into_iter().map(Plane::Index).chain([Plane::Control]);
        let led = groups.clone().filter(|group| node.leads(*group));
        let led_groups = led.map(|group| group.to_string()).collect();
        let groups = groups.map(|group| group.to_string()).chain([ALL.to_owned()]);
        let mut labels = vec![("group", groups.collect())];
        if let Some(map) = map {
            let own = map.drives.values().filter(|d| d.node == node.node() && !d.is_gone());
            let recorded = own.map(|drive| [drive.id.to_string(), drive.label.clone()]);
            let open = drives.open_drives().into_iter();
            let open = open.map(|(id, at)| [id.to_string(), at.mount.display().to_string()]);
            labels.push(("drive", recorded.chain(open).flatten().collect()));
            let peers = map.nodes.values().filter(|n| n.state != NodeState::NodeRemoved && !n.lost);
            let peers = peers.map(|peer| peer.id.to_string()).chain([ALL.to_owned()]);
            labels.push(("peer", peers.collect()));
        }
        if let Some(secrets) = view.and_then(|view| view.sealed_secrets().ok()) {
            for (label, prefix) in [("replica", REPLICA), ("webhook", EVENT_TARGET_PREFIX)] {
                let names = secrets.iter().filter_map(|secret| secret.name.strip_prefix(prefix));
                labels.push((label, names.map(str::to_owned).collect()));
            }
        }
        Self { labels, led_groups }
    }

    /// Filters metrics in the text format.
    pub(super) fn filter(&self, text: &str) -> String {
        text.split_inclusive('\n').filter(|line| self.is_current(line)).collect()
    }

    fn is_current(&self, line: &str) -> bool {
        let Some((name, rest)) = line.split_once('{') else {
            return true;
        };
        // An escaped value can't be compared, and may contain what looks like another label.
        if rest.contains('\\') {
            return true;
        }
        let mut pairs = rest.split("\",").filter_map(|pair| pair.split_once("=\""));
        pairs.all(|(label, value)| {
            let value = value.split('"').next().unwrap_or_default();
            if name == "lakeport_raft_term" {
                return self.led_groups.contains(value);
            }
            let known = self.labels.iter().find(|(known, _)| *known == label);
            known.is_none_or(|(_, values)| values.contains(value))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_series_of_unknown_values_are_dropped() {
        let set = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect();
        let subjects = Subjects {
            labels: vec![("peer", set(&["2"])), ("drive", set(&["/a,b"]))],
            led_groups: set(&["index-1"]),
        };
        let kept = r#"# TYPE a gauge
a 1
a{op="read",peer="2"} 1
a{drive="/a,b",op="read"} 1
a{replica="unknown"} 1
a{drive="/\"a"} 1
lakeport_raft_term{group="index-1"} 4
"#;
        let gone = r#"a{op="read",peer="3"} 1
a{drive="/a",op="read"} 1
lakeport_raft_term{group="control"} 3
"#;
        assert_eq!(subjects.filter(&format!("{gone}{kept}")), kept);
    }
}
